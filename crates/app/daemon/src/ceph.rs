//! The Ceph cluster that Mainstay manages: the distribution's own daemons, run by the package's units.
//!
//! Ceph's maps are the only record of its members. Each function completes what is missing on this host, so it can be repeated
//! after a kill.
//!
//! - [`conf`]: the host's configuration and keys. [`monitor`] and [`osd`]: its daemons. [`disks`]: which disks are empty.
//! - [`cluster`]: the administrator's queries. [`health`]: their meaning.

pub mod cluster;
pub mod conf;
pub mod disks;
pub mod health;
pub mod monitor;
pub mod osd;
pub mod programs;

use std::path::{Path, PathBuf};

/// The pool of root disks and volumes.
pub const POOL: &str = "replicated";
pub const REPLICAS: usize = 3;
/// Ceph's default target of 4 GiB, which an OSD exceeds during a recovery.
pub const OSD_MEMORY_MIB: u64 = 5 << 10;
/// With its manager.
pub const MONITOR_MEMORY_MIB: u64 = 2 << 10;
pub const MONITOR_PORT: u16 = 3300;
/// The ports of OSDs and managers.
pub const DAEMON_PORTS: std::ops::RangeInclusive<u16> = 6800..=7568;
/// The home of the package's agent.
pub const NODE_HOME: &str = "/var/lib/mainstay-node";

#[derive(Debug, thiserror::Error)]
pub enum CephError {
    #[error(
        "{} belongs to a Ceph cluster that Mainstay does not manage. Use that one, or move the file away",
        conf::PATH
    )]
    Foreign,
    #[error("this host belongs to the Ceph cluster {own}, not to {other}")]
    OtherCluster { own: String, other: String },
    #[error("this host is not part of a managed Ceph cluster: run `mainstay storage setup` on a control host")]
    NotManaged,
    #[error("this host has no disk {0}")]
    NoDisk(String),
    #[error("the disk {path} {refusal}")]
    DiskRefused { path: String, refusal: String },
    #[error("osd.{0} of this host has another UUID. Repeat `mainstay storage setup`, which removes stale ones")]
    StaleOsd(u32),
    #[error("the request has an invalid {0}")]
    Invalid(&'static str),
    #[error("`{command}` has failed: {output}")]
    Program { command: String, output: String },
    #[error("cannot parse the output of `{command}`: {source}")]
    Output { command: String, source: serde_json::Error },
    #[error("cannot access {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("{0}")]
    Timeout(String),
}

impl CephError {
    fn of_file(path: impl AsRef<Path>) -> impl FnOnce(std::io::Error) -> CephError {
        let path = path.as_ref().to_owned();
        move |source| CephError::File { path, source }
    }
}

/// The parts of a host's state that its agent reads only at its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    is_managed: bool,
    has_lease: bool,
    has_monitor: bool,
    pub osds: usize,
}

impl Footprint {
    pub fn read() -> Footprint {
        Footprint {
            is_managed: conf::read().is_ok_and(|found| found.is_some()),
            has_lease: Path::new(node_net::lease::DIR).exists(),
            has_monitor: monitor::exists(),
            osds: osd::list().len(),
        }
    }

    pub fn memory_mib(self) -> u64 {
        estimate_memory_mib(self.osds, self.has_monitor)
    }
}

/// The memory that the scheduler reserves on a host.
pub fn estimate_memory_mib(osds: usize, has_monitor: bool) -> u64 {
    osds as u64 * OSD_MEMORY_MIB + u64::from(has_monitor) * MONITOR_MEMORY_MIB
}

/// The Debian packages that a host lacks.
pub fn list_missing_packages() -> Vec<String> {
    let programs =
        [("rbd", "ceph-common"), ("ceph-mgr", "ceph-mgr"), ("ceph-mon", "ceph-mon"), ("ceph-osd", "ceph-osd")];
    let missing = programs.into_iter().filter(|(program, _)| !Path::new("/usr/bin").join(program).exists());
    let has_driver =
        programs::run("qemu-img", &["--help"]).is_ok_and(|help| help.split_whitespace().any(|it| it == "rbd"));
    missing.map(|(_, package)| package).chain((!has_driver).then_some("qemu-block-extra")).map(str::to_owned).collect()
}

/// Makes this host a client of the cluster, with a lease, and a monitor if `access` has the administrator's key.
pub fn configure(node: &str, access: &proto::operator::v1::GetCephAccessResponse) -> Result<(), CephError> {
    conf::write(node, access)?;
    if !access.admin_key.is_empty() {
        monitor::ensure(node)?;
    } else if !access.monitors.contains_key(node) {
        monitor::retire(node)?;
    }
    programs::enable("mainstay-lease.service")
}
