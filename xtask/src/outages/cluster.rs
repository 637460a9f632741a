//! Three hosts that are installed as `docs/operator/cluster.md` says, with a physical network and a Ceph cluster beside them.

use std::fs;
use std::path::Path;

use anyhow::Context;
use harness::ceph::{self, Ceph};
use harness::rig::external::{BRIDGE, ExternalNetwork};
use harness::rig::site::{Release, Site};
use tempfile::TempDir;

use super::status::Cause;
use crate::paths;

pub(super) const HOSTS: [&str; 3] = ["c1", "c2", "c3"];
/// Distinguishes the hosts' cgroups from those of other suites.
const SITE_NUMBER: u8 = 34;

/// Dropping it saves the hosts' journals, and removes the hosts.
pub(super) struct Cluster {
    pub(super) site: Site,
    pub(super) external: ExternalNetwork,
    ceph: Ceph,
    /// Last, because it has the files of the others.
    pub(super) dir: TempDir,
    /// The hosts' cgroups and the saved journals have fixed names.
    _lock: fs::File,
}

impl Cluster {
    pub(super) fn install(package: &Path) -> anyhow::Result<Cluster> {
        let output = paths::target().join("outages");
        fs::create_dir_all(&output)?;
        let lock = fs::File::create(output.join("lock"))?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .context("another run of this suite is in progress")?;
        let dir = tempfile::Builder::new().prefix("site-").tempdir_in(output)?;
        let site = Site::new(SITE_NUMBER, dir.path(), Release::BookwormNode, &HOSTS);
        let external = ExternalNetwork::beside(site.net());
        let ceph = Ceph::start(&dir.path().join("ceph"), &site.net().address(1).to_string());
        let cluster = Cluster { site, external, ceph, dir, _lock: lock };
        for name in HOSTS {
            cluster.external.plug(name);
            cluster.site.install(name, package);
            for file in fs::read_dir(cluster.ceph.etc())? {
                let file = file?;
                cluster.site.host(name).put(&file.path(), &format!("/etc/ceph/{}", file.file_name().display()));
            }
        }
        let first = cluster.site.host(HOSTS[0]);
        // The package may be of a revision that lacks these commands.
        if first.run("mainstay host --help").is_ok() {
            cluster.site.form_cluster();
        } else {
            cluster.site.form_released_cluster(package);
        }
        // The shared kernel may lack WireGuard.
        first.must("mainstay config set network.encryption off");
        first.must(&format!("mainstay config set network.physnets physnet1:{BRIDGE}"));
        first.must(&format!("mainstay config set volume.pools {}", ceph::POOL));
        Ok(cluster)
    }

    pub(super) fn list_running_hosts(&self) -> Vec<&'static str> {
        HOSTS.into_iter().filter(|name| self.site.host(name).is_on()).collect()
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.list_running_hosts().len() > HOSTS.len() / 2
    }

    pub(super) fn list_missing_members(&self) -> Vec<Cause> {
        let off = HOSTS.into_iter().filter(|name| !self.site.host(name).is_on());
        off.map(|name| Cause::MissingMember(self.site.address(name).to_string())).collect()
    }

    pub(super) fn cut_power(&mut self, hosts: &[&str]) {
        // The links go first: the kernel would close the connections of killed processes, and so notify their peers.
        for name in hosts {
            self.site.net().cable(name, false);
            self.external.unplug(name);
        }
        for name in hosts {
            self.site.host_mut(name).cut_power();
        }
    }

    pub(super) fn shut_down(&mut self, name: &str) {
        self.external.unplug(name);
        self.site.host_mut(name).shut_down();
    }

    /// Waits until all hosts have powered themselves off.
    pub(super) fn await_power_off(&mut self) {
        for name in HOSTS {
            self.external.unplug(name);
            self.site.host_mut(name).wait_off();
        }
    }

    pub(super) fn power_on(&mut self, name: &str) {
        self.site.host_mut(name).power_on(|| self.external.plug(name));
    }

    /// Ceph is behind this machine's link to the hosts. The prober uses the external network.
    pub(super) fn set_ceph_reachable(&self, is_reachable: bool) {
        self.site.net().cable("machine", is_reachable);
    }

    /// Kills the processes whose command line matches `pattern`, and returns their number. A host sees only its own.
    pub(super) fn kill_processes(&self, pattern: &str) -> usize {
        let script = format!("pids=$(pgrep --full '{pattern}'); kill -KILL $pids; echo $pids");
        let killed = HOSTS.into_iter().filter_map(|name| self.site.host(name).run(&script).ok());
        killed.map(|pids| pids.split_whitespace().count()).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let output = paths::target().join("outages");
        for name in HOSTS {
            let host = self.site.host_mut(name);
            if !host.is_on() && !std::thread::panicking() {
                // This machine may have no program that reads the journal.
                host.power_on(|| ());
            }
            if host.is_on() {
                let journal = host.run("journalctl --merge --output short-precise").unwrap_or_else(|error| error);
                let _only_for_diagnosis = fs::write(output.join(format!("{name}.log")), journal);
                // After a panic, dropping the host would leave its cgroups behind.
                host.cut_power();
            }
        }
        println!("the hosts' journals are in {}", output.display());
    }
}
