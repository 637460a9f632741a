//! The node's settings for load balancers.

use std::path::PathBuf;

use node_spec::GuestId;
use node_spec::balancer::BalancerId;
use qemu::{Cgroups, Result, refused};
use rustix::process::{Resource, getrlimit};

use crate::tls_files::TlsFiles;

/// The most sockets of the agent's health checks, unless that is over a quarter of its descriptors.
const CHECK_SOCKETS_MAX: u16 = 16_384;

/// The node's settings for load balancers.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory of their state, which is created when needed.
    pub dir: PathBuf,
    /// Their certificates and private keys.
    pub tls_files: TlsFiles,
    /// HAProxy, version 2.6 or later.
    pub haproxy: PathBuf,
    /// The node's control groups. They limit a balancer's processes, and list them after an agent restart.
    pub cgroups: Cgroups,
    /// The most old processes of a balancer that drain. Beyond it, the one with the fewest connections is killed.
    pub draining_max: usize,
    /// The most sockets of the agent's health checks, for all balancers together.
    pub check_sockets_max: u16,
}

impl Config {
    /// The settings for Debian's HAProxy.
    pub fn new(dir: PathBuf, cgroups: Cgroups) -> Config {
        let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4;
        let check_sockets_max = u16::try_from(share).unwrap_or(u16::MAX).min(CHECK_SOCKETS_MAX);
        let tls_files = TlsFiles::new(dir.join("tls"));
        Config { dir, tls_files, haproxy: "/usr/sbin/haproxy".into(), cgroups, draining_max: 32, check_sockets_max }
    }

    pub(crate) fn probe(&self) -> Result<()> {
        if !self.haproxy.is_file() {
            let program = self.haproxy.display();
            return Err(refused!("load balancers need {program}, which is missing: install the package haproxy"));
        }
        if !self.cgroups.is_available() {
            return Err(refused!("load balancers need control groups: mount them, and run the agent as root"));
        }
        Ok(())
    }

    pub(crate) fn dir_of(&self, id: BalancerId) -> PathBuf {
        self.dir.join(id.to_string())
    }
}

/// The name of a balancer's control groups, which are beside those of guests.
pub(crate) fn cgroup(id: BalancerId) -> GuestId {
    GuestId::from_uuid(*id.as_uuid())
}
