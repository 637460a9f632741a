//! The monitor and the manager of a control host.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use proto::operator::v1::GetCephAccessResponse;
use serde::Deserialize;

use super::{CephError, MONITOR_PORT, cluster, conf, programs};

const MONITOR_UNIT: &str = "mainstay-ceph-mon.service";
const MANAGER_UNIT: &str = "mainstay-ceph-mgr.service";
/// In the directory of the first monitor, until the configuration has it.
const FSID_FILE: &str = "mainstay-fsid";
const QUORUM_TIMEOUT: Duration = Duration::from_secs(90);
const SOCKET_TIMEOUT: Duration = Duration::from_secs(5);

fn locate(node: &str) -> String {
    format!("/var/lib/ceph/mon/ceph-{node}")
}

fn locate_manager(node: &str) -> String {
    format!("/var/lib/ceph/mgr/ceph-{node}")
}

/// Whether this host has a monitor.
pub fn exists() -> bool {
    conf::read().ok().flatten().is_some_and(|own| Path::new(&locate(&own.node)).exists())
}

/// Creates a new cluster, whose only monitor is on this host. An interrupted call has chosen its id already.
pub fn create_cluster(node: &str, address: IpAddr, new_fsid: &str) -> Result<(), CephError> {
    let dir = locate(node);
    let endpoint = SocketAddr::new(address, MONITOR_PORT);
    if !Path::new(&dir).exists() {
        let admin_key = programs::run("ceph-authtool", &["--gen-print-key"])?;
        conf::write_keyring(conf::ADMIN_KEYRING, "client.admin", &admin_key)?;
        format(node, |staging| {
            let keyring = format!("{staging}/keyring");
            programs::run(
                "ceph-authtool",
                &["--create-keyring", &keyring, "--gen-key", "--name", "mon.", "--cap", "mon", "allow *"],
            )?;
            programs::run("ceph-authtool", &[&keyring, "--import-keyring", conf::ADMIN_KEYRING])?;
            let mut admin = vec![&*keyring, "--name", "client.admin"];
            admin.extend(["mon", "osd", "mgr"].into_iter().flat_map(|service| ["--cap", service, "allow *"]));
            programs::run("ceph-authtool", &admin)?;
            let map = format!("{staging}/map");
            programs::run(
                "monmaptool",
                &["--create", "--fsid", new_fsid, "--addv", node, &format!("[v2:{endpoint}]"), &map],
            )?;
            Ok(new_fsid.to_owned())
        })?;
    }
    // A monitor that someone else has created lacks this file.
    let file = format!("{dir}/{FSID_FILE}");
    let fsid = std::fs::read_to_string(&file).map_err(CephError::of_file(&file))?;
    let admin_key = cluster::read_key(conf::ADMIN_KEYRING, "client.admin")?;
    let monitors = [(node.to_owned(), endpoint.to_string())].into();
    conf::write(node, &GetCephAccessResponse { fsid, monitors, admin_key, client_key: String::new() })
}

/// Starts this host's monitor, if it has one. A purge of the package disables it.
pub fn resume() -> Result<(), CephError> {
    if exists() { programs::enable(MONITOR_UNIT) } else { Ok(()) }
}

/// Creates the monitor's directory atomically. `prepare` writes `keyring` and `map` into a directory, and returns the cluster's id.
fn format(node: &str, prepare: impl FnOnce(&str) -> Result<String, CephError>) -> Result<(), CephError> {
    let dir = locate(node);
    let staging = format!("{dir}.new");
    programs::run("rm", &["-rf", &staging])?;
    programs::run("install", &["-d", "-m", "700", &staging])?;
    let fsid = prepare(&staging)?;
    let [data, map, keyring] = ["data", "map", "keyring"].map(|name| format!("{staging}/{name}"));
    let options = ["--mon-data", &data, "--monmap", &map, "--keyring", &keyring, "--log-file", ""];
    programs::run("ceph-mon", &[&["--mkfs", "--conf", "/dev/null", "--id", node], &options[..]].concat())?;
    conf::write_file(&format!("{data}/{FSID_FILE}"), &fsid, 0o644)?;
    programs::give_to_ceph(&data)?;
    qemu::files::rename_synced(Path::new(&data), Path::new(&dir)).map_err(CephError::of_file(&dir))?;
    programs::run("rm", &["-rf", &staging]).map(drop)
}

/// Runs a monitor in the quorum, and a manager. A new monitor adds itself to the map, so a failed start costs no quorum.
pub(super) fn ensure(node: &str) -> Result<(), CephError> {
    resume()?;
    let members = cluster::read_monitors()?;
    if !members.monitors.contains_key(node) {
        // A monitor that was removed refuses to start.
        discard(node)?;
    }
    if !exists() {
        format(node, |staging| {
            cluster::run(&["auth", "get", "mon.", "--out-file", &format!("{staging}/keyring")])?;
            cluster::run(&["mon", "getmap", "--out-file", &format!("{staging}/map")])?;
            Ok(members.fsid)
        })?;
    }
    programs::enable(MONITOR_UNIT)?;
    wait_for_quorum(node)?;
    let name = format!("mgr.{node}");
    let key = cluster::run(&[
        "auth",
        "get-or-create-key",
        &name,
        "mon",
        "allow profile mgr",
        "osd",
        "allow *",
        "mds",
        "allow *",
    ])?;
    let dir = locate_manager(node);
    conf::write_keyring(&format!("{dir}/keyring"), &name, &key)?;
    programs::give_to_ceph(&dir)?;
    programs::enable(MANAGER_UNIT)
}

fn wait_for_quorum(node: &str) -> Result<(), CephError> {
    let waited = steps::wait_for("the monitor to join the quorum", QUORUM_TIMEOUT, || {
        let status = read_status(node).map_err(|error| error.to_string());
        Ok(status.and_then(|status| if status.is_in_quorum() { Ok(()) } else { Err(status.state) }))
    });
    let hint = format!("Check that the hosts admit TCP port {MONITOR_PORT}, and `journalctl -u {MONITOR_UNIT}`");
    waited.map_err(|error| CephError::Timeout(format!("{error}. {hint}")))
}

/// Stops the monitor of a host that is no longer in the map, and deletes all keys that a plain node does not have.
pub(super) fn retire(node: &str) -> Result<(), CephError> {
    discard(node)?;
    programs::run("rm", &["-rf", &locate_manager(node), conf::ADMIN_KEYRING]).map(drop)
}

/// Stops a monitor that is not in the map, and deletes its store, which has every key of the cluster.
fn discard(node: &str) -> Result<(), CephError> {
    let dir = locate(node);
    if Path::new(&dir).exists() {
        [MANAGER_UNIT, MONITOR_UNIT].into_iter().try_for_each(programs::disable)?;
    }
    delete_store(&dir)
}

/// A kill never leaves part of the store at `dir`, where a monitor would start from it.
fn delete_store(dir: &str) -> Result<(), CephError> {
    let staging = format!("{dir}.new");
    programs::run("rm", &["-rf", &staging])?;
    if Path::new(dir).exists() {
        qemu::files::rename_synced(Path::new(dir), Path::new(&staging)).map_err(CephError::of_file(dir))?;
    }
    programs::run("rm", &["-rf", &staging]).map(drop)
}

/// Moves this host's monitor and manager to the address that their units have now.
pub fn move_to(node: &str, address: IpAddr) -> Result<(), CephError> {
    let endpoint = SocketAddr::new(address, MONITOR_PORT);
    if cluster::read_monitors()?.monitors.get(node) != Some(&endpoint.to_string()) {
        cluster::run(&["mon", "set-addrs", node, &format!("[v2:{endpoint}]")])?;
    }
    programs::run("systemctl", &["restart", MONITOR_UNIT, MANAGER_UNIT])?;
    wait_for_quorum(node)
}

/// A monitor's own view.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MonitorStatus {
    pub state: String,
    /// The ranks of its members.
    pub quorum: Vec<i64>,
    pub monmap: MonitorMap,
}

#[derive(Debug, Default, Deserialize)]
pub struct MonitorMap {
    pub mons: Vec<MappedMonitor>,
}

#[derive(Debug, Deserialize)]
pub struct MappedMonitor {
    pub rank: i64,
    pub name: String,
}

impl MonitorStatus {
    pub fn is_leader(&self) -> bool {
        self.state == "leader"
    }

    pub fn is_in_quorum(&self) -> bool {
        self.is_leader() || self.state == "peon"
    }

    /// The names of the monitors outside the quorum.
    pub fn list_missing(&self) -> Vec<&str> {
        self.monmap.mons.iter().filter(|it| !self.quorum.contains(&it.rank)).map(|it| it.name.as_str()).collect()
    }
}

/// Asks this host's monitor through its socket, which costs no process and needs no quorum.
pub fn read_status(node: &str) -> Result<MonitorStatus, CephError> {
    let path = format!("/run/ceph/ceph-mon.{node}.asok");
    let ask = || {
        let mut socket = UnixStream::connect(&path)?;
        socket.set_read_timeout(Some(SOCKET_TIMEOUT))?;
        socket.write_all(b"{\"prefix\": \"mon_status\"}\0")?;
        let mut length = [0; 4];
        socket.read_exact(&mut length)?;
        let mut reply = String::new();
        socket.take(u32::from_be_bytes(length).into()).read_to_string(&mut reply).map(|_| reply)
    };
    programs::parse("mon_status", &ask().map_err(CephError::of_file(&path))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_monitor_leaves_no_key() {
        // The last two are the states after a kill.
        for present in [&["ceph-c3"][..], &["ceph-c3.new"], &["ceph-c3", "ceph-c3.new"]] {
            let root = tempfile::tempdir().unwrap();
            for name in present {
                std::fs::create_dir(root.path().join(name)).unwrap();
                std::fs::write(root.path().join(name).join("keyring"), "[mon.]").unwrap();
            }
            delete_store(root.path().join("ceph-c3").to_str().unwrap()).unwrap();
            assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0, "{present:?}");
        }
    }
}
