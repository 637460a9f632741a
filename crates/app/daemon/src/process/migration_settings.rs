//! Passes the configuration keys `migration.*` to the driver of a node.

use std::sync::Arc;

use config::{Networks, Settings, keys};
use driver_qemu::{MigrationNetwork, MigrationSettings, QemuDriver};

/// Makes `driver` read the settings at each migration.
pub fn follow(settings: &Arc<Settings>, driver: &QemuDriver) {
    let settings = Arc::clone(settings);
    driver.follow_migration_settings(move || MigrationSettings {
        auto_converge: settings.get(&keys::MIGRATION_AUTO_CONVERGE),
        bandwidth_mib: settings.get(&keys::MIGRATION_BANDWIDTH),
        channels: u16::try_from(settings.get(&keys::MIGRATION_CHANNELS)).unwrap_or(1),
        downtime_max: settings.get(&keys::MIGRATION_DOWNTIME_MAX),
        network: network(settings.get(&keys::MIGRATION_NETWORK)),
        timeout: settings.get(&keys::MIGRATION_TIMEOUT),
        forces_at_timeout: settings.get(&keys::MIGRATION_TIMEOUT_ACTION) == "force",
    });
}

/// An entry with a port matches no address, so a migration is refused with the entry in its error.
fn network(networks: Networks) -> Option<MigrationNetwork> {
    if networks == Networks::default() {
        return None;
    }
    Some(MigrationNetwork { text: networks.to_string(), contains: Arc::new(move |address| networks.has(address, 0)) })
}
