//! A host's files in `/etc/ceph`. The addresses of the monitors in them are only a start: clients then follow Ceph's own map.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use node_storage::MANAGED_HEADING;
use proto::operator::v1::GetCephAccessResponse;

use super::CephError;

pub const PATH: &str = "/etc/ceph/ceph.conf";
pub(super) const ADMIN_KEYRING: &str = "/etc/ceph/ceph.client.admin.keyring";
/// For the package's units.
const ENV_FILE: &str = "/etc/ceph/mainstay.env";
const USER_PREFIX: &str = "mainstay-";

const SETTINGS: &str = "\
# All traffic is encrypted.
ms_bind_msgr1 = false
ms_client_mode = secure
ms_cluster_mode = secure
ms_service_mode = secure
ms_mon_client_mode = secure
ms_mon_cluster_mode = secure
ms_mon_service_mode = secure
auth_allow_insecure_global_id_reclaim = false
# A lost host pauses writes for about 15 seconds, and an election ends well within a node's lease.
osd_heartbeat_interval = 2
osd_heartbeat_grace = 10
osd_mon_report_interval = 1
osd_fast_shutdown_notify_mon = true
mon_osd_adjust_heartbeat_grace = false
mon_lease = 3
mon_election_timeout = 3
mon_client_ping_interval = 2
mon_client_ping_timeout = 6
mon_client_hunt_interval = 1
mon_mgr_beacon_grace = 10
# The node holds a reserve, so a monitor need not exit with 5 % free.
mon_data_avail_crit = 0
# The manager's modules do not load on Debian 13.
osd_pool_default_pg_autoscale_mode = off
mgr_initial_modules =
";

/// The identity of a host in a managed cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub fsid: String,
    /// The name of its node, its monitor and its bucket in CRUSH.
    pub node: String,
}

/// The name of a node's user, without `client.`.
pub fn name_user(node: &str) -> String {
    format!("{USER_PREFIX}{node}")
}

/// `None`: the host has no configuration. One that Mainstay has not written is an error.
pub fn read() -> Result<Option<Membership>, CephError> {
    match std::fs::read_to_string(PATH) {
        Ok(text) => parse(&text).map(Some).ok_or(CephError::Foreign),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CephError::of_file(PATH)(error)),
    }
}

fn parse(text: &str) -> Option<Membership> {
    let node = text.lines().next()?.strip_prefix(MANAGED_HEADING)?.strip_prefix(USER_PREFIX)?;
    let fsid = text.lines().find_map(|line| line.strip_prefix("fsid = "))?;
    Some(Membership { fsid: fsid.to_owned(), node: node.to_owned() })
}

fn render(node: &str, access: &GetCephAccessResponse) -> Result<String, CephError> {
    let fsid: world::ids::uuid::Uuid = access.fsid.parse().map_err(|_| CephError::Invalid("cluster id"))?;
    let monitors: Result<Vec<SocketAddr>, _> = access.monitors.values().map(|address| address.parse()).collect();
    let mut monitors = monitors.ok().filter(|all| !all.is_empty()).ok_or(CephError::Invalid("list of monitors"))?;
    monitors.sort();
    let is_ipv6 = monitors[0].is_ipv6();
    let monitors: Vec<String> = monitors.iter().map(|address| format!("[v2:{address}]")).collect();
    Ok(format!(
        "{MANAGED_HEADING}{}\n# Change other options with `ceph config set`.\n[global]\nfsid = {fsid}\nmon_host = {}\n\
         ms_bind_ipv4 = {}\nms_bind_ipv6 = {is_ipv6}\n{SETTINGS}\n[osd]\ncrush_location = root=default host={node}\n",
        name_user(node),
        monitors.join(","),
        !is_ipv6,
    ))
}

/// Writes the keys, and last the configuration.
pub fn write(node: &str, access: &GetCephAccessResponse) -> Result<(), CephError> {
    if let Some(own) = read()?.filter(|own| own.fsid != access.fsid) {
        return Err(CephError::OtherCluster { own: own.fsid, other: access.fsid.clone() });
    }
    let text = render(node, access)?;
    let user = format!("client.{}", name_user(node));
    // The first host has no key of its own until its monitor runs.
    if !access.client_key.is_empty() {
        write_keyring(&format!("/etc/ceph/ceph.{user}.keyring"), &user, &access.client_key)?;
    }
    if !access.admin_key.is_empty() {
        write_keyring(ADMIN_KEYRING, "client.admin", &access.admin_key)?;
    }
    write_file(ENV_FILE, &format!("NAME={node}\n"), 0o644)?;
    // Each guest's QEMU reads it as a user of its own.
    write_file(PATH, &text, 0o644)
}

pub(super) fn write_keyring(path: &str, name: &str, key: &str) -> Result<(), CephError> {
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte)) {
        return Err(CephError::Invalid("key"));
    }
    write_file(path, &format!("[{name}]\nkey = {key}\n"), 0o600)
}

/// Replaces a file atomically and durably, unless it has this content.
pub(super) fn write_file(path: &str, text: &str, mode: u32) -> Result<(), CephError> {
    if std::fs::read_to_string(path).is_ok_and(|found| found == text) {
        return Ok(());
    }
    let write = || {
        let dir = Path::new(path).parent().ok_or(std::io::ErrorKind::InvalidInput)?;
        std::fs::create_dir_all(dir)?;
        let mut staged = tempfile::NamedTempFile::new_in(dir)?;
        std::io::Write::write_all(&mut staged, text.as_bytes())?;
        staged.as_file().set_permissions(std::fs::Permissions::from_mode(mode))?;
        staged.as_file().sync_all()?;
        staged.persist(path)?;
        std::fs::File::open(dir)?.sync_all()
    };
    write().map_err(CephError::of_file(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_file_is_managed() {
        let fsid = "0c5e2f0e-8a43-4a53-9c0f-3f0b6d7f0a11".to_owned();
        let monitors = [("c1".to_owned(), "[fd00::1]:3300".to_owned())].into();
        let mut access = GetCephAccessResponse { fsid: fsid.clone(), monitors, ..GetCephAccessResponse::default() };
        let text = render("n-1", &access).unwrap();
        assert!(text.contains("mon_host = [v2:[fd00::1]:3300]\nms_bind_ipv4 = false\n"), "{text}");
        assert_eq!(parse(&text), Some(Membership { fsid: fsid.clone(), node: "n-1".to_owned() }));
        assert_eq!(parse(&format!("[global]\nfsid = {fsid}\n")), None);
        access.monitors.insert("c2".into(), "10.0.0.2:3300\nlog_file = /etc/passwd".into());
        render("n-1", &access).unwrap_err();
    }
}
