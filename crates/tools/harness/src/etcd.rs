//! The settings that every etcd member of a test shares with those of an installed cell.

const UNIT: &str = include_str!("../../../../packaging/systemd/mainstay-etcd.service");

/// The timing and the quota of the product's unit, as flags. As in the unit, `ETCD_` variables override them.
pub fn unit_flags() -> Vec<String> {
    let settings = UNIT.lines().filter_map(|line| line.strip_prefix("Environment=ETCD_")?.split_once('='));
    // Later releases of etcd rename these. They ignore an unknown variable, but exit for an unknown flag.
    let settings = settings.filter(|(name, _)| !name.starts_with("EXPERIMENTAL_"));
    let settings = settings.filter(|(name, _)| std::env::var_os(format!("ETCD_{name}")).is_none());
    settings.map(|(name, value)| format!("--{}={value}", name.to_lowercase().replace('_', "-"))).collect()
}
