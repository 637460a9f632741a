//! Three hosts that are installed as `docs/operator/cluster.md` says, each with one NIC and a closed firewall. A Ceph
//! cluster is on their LAN, or on their own disks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use harness::ceph::{self, Ceph};
use harness::rig::manual::Page;
use harness::rig::site::{Release, Site};
use tempfile::TempDir;

use super::status::Cause;
use crate::{paths, run};

pub(super) const HOSTS: [&str; 3] = ["c1", "c2", "c3"];
/// Distinguishes the hosts' cgroups from those of other suites.
const SITE_NUMBER: u8 = 34;

/// The bridge of `mainstay lan connect`.
pub(super) const BRIDGE: &str = "br-lan";
const DISK_BYTES: u64 = 24 << 30;
pub(super) const POOL_DISK_BYTES: u64 = 8 << 30;
/// The pool of `mainstay storage setup`.
pub(super) const REPLICATED: &str = "replicated";

/// A host's own ext4 file system, which a fault can fill.
struct HostDisk(PathBuf);

impl HostDisk {
    fn mount(dir: &Path) -> anyhow::Result<HostDisk> {
        let image = dir.with_extension("img");
        fs::create_dir(dir)?;
        fs::File::create(&image)?.set_len(DISK_BYTES)?;
        run::check(run::command("mkfs.ext4").args(["-q", "-E", "lazy_itable_init=1,lazy_journal_init=1"]).arg(&image))?;
        run::check(run::command("mount").args(["-o", "loop,noinit_itable"]).arg(&image).arg(dir))?;
        Ok(HostDisk(dir.to_owned()))
    }
}

impl Drop for HostDisk {
    fn drop(&mut self) {
        let _ends_with_the_namespace = run::command("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Dropping it saves the hosts' journals, and removes the hosts.
pub(super) struct Cluster {
    pub(super) site: Site,
    /// `None`: the hosts run `mainstay storage setup`.
    ceph: Option<Ceph>,
    _disks: Vec<HostDisk>,
    /// Last, because it has the files of the others.
    pub(super) dir: TempDir,
    /// The hosts' cgroups and the saved journals have fixed names.
    _lock: fs::File,
}

impl Cluster {
    pub(super) fn install(package: &Path, is_replicated: bool) -> anyhow::Result<Cluster> {
        let output = paths::target().join("outages");
        fs::create_dir_all(&output)?;
        let lock = fs::File::create(output.join("lock"))?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .context("another run of this suite is in progress")?;
        let dir = tempfile::Builder::new().prefix("site-").tempdir_in(output)?;
        let disks = HOSTS.into_iter().map(|name| HostDisk::mount(&dir.path().join(name))).collect::<Result<_, _>>()?;
        let site = Site::new(SITE_NUMBER, dir.path(), Release::BookwormNode, &HOSTS);
        let ceph = (!is_replicated).then(|| Ceph::start(&dir.path().join("ceph"), &site.net().address(1).to_string()));
        let mut cluster = Cluster { site, ceph, _disks: disks, dir, _lock: lock };
        for name in HOSTS {
            cluster.site.install(name, package);
            let Some(ceph) = &cluster.ceph else {
                cluster.site.host_mut(name).insert_disk(POOL_DISK_BYTES);
                continue;
            };
            for file in fs::read_dir(ceph.etc())? {
                let file = file?;
                cluster.site.host(name).put(&file.path(), &format!("/etc/ceph/{}", file.file_name().display()));
            }
        }
        cluster.site.form_cluster();
        let first = cluster.site.host(HOSTS[0]);
        let net = cluster.site.net();
        first.must(&format!(
            "mainstay lan connect --range {}-199 --gateway {} --share --yes",
            net.address(160),
            net.address(1)
        ));
        if is_replicated {
            println!(
                "{}",
                cluster.site.run_manual_block(&Page::read("operator/replicated-storage.md").find_commands("Set up"))
            );
        } else {
            first.must(&format!("mainstay config set volume.pools {}", ceph::POOL));
        }
        Ok(cluster)
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.ceph.is_none()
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
        }
        for name in hosts {
            self.site.host_mut(name).cut_power();
        }
    }

    pub(super) fn shut_down(&mut self, name: &str) {
        self.site.host_mut(name).shut_down();
    }

    /// Waits until all hosts have powered themselves off.
    pub(super) fn await_power_off(&mut self) {
        for name in HOSTS {
            self.site.host_mut(name).wait_off();
        }
    }

    pub(super) fn power_on(&mut self, name: &str) {
        self.site.host_mut(name).power_on(|| ());
    }

    /// Ceph and the prober share this namespace's link to the hosts.
    pub(super) fn set_ceph_reachable(&self, is_reachable: bool) -> anyhow::Result<()> {
        let block = "table inet ceph { chain input { type filter hook input priority 0; iif != lo tcp dport { 3300, 6789-7568 } drop; }; }";
        run::check(run::command("nft").arg(if is_reachable { "delete table inet ceph" } else { block }))
    }

    /// Returns a host to its address on the NIC, as if its old configuration had been restored.
    pub(super) fn remove_bridge(&self, name: &str) {
        let address = self.site.address(name);
        self.site.host(name).must(&format!("ip link delete {BRIDGE}; ip address add {address}/24 dev eth0"));
    }

    pub(super) fn add_bridge(&self, name: &str) {
        self.site.host(name).must(&format!("ip -4 address flush dev eth0; ifup --force {BRIDGE}"));
    }

    /// Kills the processes whose command line matches `pattern`, and returns their number. A host sees only its own.
    pub(super) fn kill_processes(&self, pattern: &str) -> usize {
        let script = format!("pids=$(pgrep --full '{pattern}'); kill -KILL $pids; echo $pids");
        let killed = HOSTS.into_iter().filter_map(|name| self.site.host(name).run(&script).ok());
        killed.map(|pids| pids.split_whitespace().count()).sum()
    }
}

/// Prints what distinguishes a guest that still boots from one that packets do not reach.
const SHOW_GUESTS: &str = "date; tail -v -n 60 /var/lib/mainstay-node/agents/*/guests/*/console.log; \
                           ip -all netns exec sh -c 'ip -brief address; ip neighbour'; true";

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
                host.freeze(false);
                for (suffix, script) in [("", "journalctl --merge --output short-precise"), ("-guests", SHOW_GUESTS)] {
                    let text = host.run(script).unwrap_or_else(|error| error);
                    let _only_for_diagnosis = fs::write(output.join(format!("{name}{suffix}.log")), text);
                }
                // After a panic, dropping the host would leave its cgroups behind.
                host.cut_power();
            }
        }
        println!("the hosts' journals and their guests' consoles are in {}", output.display());
    }
}
