//! The cell of a scenario: nodes with their disks on a file system that can fail, and optionally pools.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use anyhow::ensure;
use harness::ceph::{self, Ceph};
use harness::{Cell, Driver};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use super::api::{Api, read_text, wait_for};
use super::file_faults::FileFaults;
use super::tally::Tally;
use super::{block, checker, fuse};
use crate::{isolation, run};

/// A server cannot migrate live to the node that exports its volume, so it needs a third.
pub(super) const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
pub(super) const FLAVOR: &str = "integrity";

/// A storage backend, and the volume type of the same name.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Backend {
    Local,
    Nfs,
    Ceph,
}

impl Backend {
    pub(super) const ALL: [Backend; 3] = [Backend::Local, Backend::Nfs, Backend::Ceph];

    pub(super) fn name(self) -> &'static str {
        match self {
            Backend::Local => "local",
            Backend::Nfs => "nfs",
            Backend::Ceph => "ceph",
        }
    }
}

pub(super) struct Site {
    /// Dropped before the cell's directory, which has its files.
    ceph: Option<Ceph>,
    pub(super) cell: Cell,
    pub(super) api: Api,
    pub(super) file_faults: FileFaults,
    pub(super) tally: Tally,
    /// Has the backing directories, named after their backends.
    pub(super) backing: PathBuf,
    mounts: Vec<PathBuf>,
}

impl Site {
    pub(super) fn start(image: &Path, nodes: usize, tally: Tally) -> anyhow::Result<Site> {
        prepare_namespaces()?;
        let mut cell =
            Cell::create(harness::binary::path(), &std::env::temp_dir().canonicalize()?, Driver::Qemu, nodes)?;
        let file_faults = FileFaults::default();
        let backing = cell.dir().join("backing");
        let agents = cell.path("agents");
        fuse::mount(&backing.join(Backend::Local.name()), &agents, file_faults.clone())?;
        cell.set_variable("MAINSTAY_TINY", image.as_ref());
        cell.set_variable("CEPH_CONF", cell.dir().join("ceph/clients.conf").as_ref());
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            cell.set_variable(name, "unchecked".as_ref());
        }
        cell.try_run()?;
        cell.try_nodes_up(nodes)?;
        let api = Api::log_in(&cell);
        prepare_project(&api)?;
        Ok(Site { ceph: None, cell, api, file_faults, tally, backing, mounts: vec![agents] })
    }

    /// Adds a Ceph pool, an NFS pool, and a volume type for each backend.
    pub(super) fn add_pools(&mut self) -> anyhow::Result<()> {
        self.ceph = Some(Ceph::start(&self.cell.dir().join("ceph"), "127.0.0.1"));
        self.configure("volume.pools", ceph::POOL)?;
        // Nodes accept any mount as a share if it is already initialized.
        let backing = self.backing.join(Backend::Nfs.name());
        fs::create_dir_all(backing.join("volumes"))?;
        fs::write(backing.join("mainstay-pool"), "nfs 1-a\n")?;
        let share = self.cell.dir().join("share");
        fuse::mount(&backing, &share, self.file_faults.clone())?;
        self.configure("volume.nfs_pools", &format!("nfs:{}", share.display()))?;
        self.mounts.push(share);
        for backend in Backend::ALL {
            let pool = if backend == Backend::Ceph { ceph::POOL } else { backend.name() };
            let fields = json!({ "name": backend.name(), "extra_specs": { "volume_backend_name": pool } });
            wait_for("the pool is usable", || self.api.post("/volume/v3/types", json!({ "volume_type": fields })))?;
        }
        Ok(())
    }

    /// Runs an operator's command that must succeed.
    pub(super) fn operate(&self, args: &[&str]) -> anyhow::Result<String> {
        let (has_succeeded, output) = self.cell.operator_text(args);
        ensure!(has_succeeded, "mainstay {}: {output}", args.join(" "));
        Ok(output)
    }

    pub(super) fn configure(&self, key: &str, value: &str) -> anyhow::Result<()> {
        self.operate(&["config", "set", key, value]).map(drop)
    }

    pub(super) fn await_clean_audit(&self) -> anyhow::Result<()> {
        wait_for("the audit is clean", || self.operate(&["audit"])).map(drop)
    }

    /// Prints the counts, and removes the cell. Its files are retained after a finding.
    pub(super) fn finish(mut self, result: anyhow::Result<()>) -> anyhow::Result<()> {
        self.tally.print();
        self.tally.log(&format!("the guests have reported {} fsyncs", checker::FSYNCS.load(Ordering::Relaxed)));
        if result.is_err() {
            println!("{}", self.cell.operator_text(&["operation", "list"]).1);
            println!("the cell's logs and disks are in {}", self.cell.retain_dir().display());
        }
        // Cgroups would outlive the namespaces.
        let removal = self.cell.take_down();
        let unmount = run::check(run::command("umount").arg("--lazy").args(&self.mounts));
        result.and(removal.map_err(Into::into)).and(unmount)
    }
}

fn prepare_namespaces() -> anyhow::Result<()> {
    isolation::prepare()?;
    // The file systems have a descriptor for each cached inode.
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

fn prepare_project(api: &Api) -> anyhow::Result<()> {
    let quotas = json!({ "volumes": -1, "snapshots": -1, "backups": -1, "gigabytes": -1, "backup_gigabytes": -1 });
    api.request("PUT", &format!("/volume/v3/os-quota-sets/{}", api.project), Some(&json!({ "quota_set": quotas })))?;
    let flavor = json!({ "id": FLAVOR, "name": FLAVOR, "vcpus": 1, "ram": 128, "disk": 1 });
    api.post("/compute/v2.1/flavors", json!({ "flavor": flavor }))?;
    let groups = api.get(&format!("/network/v2.0/security-groups?name=default&project_id={}", api.project))?;
    let rule = json!({
        "security_group_id": read_text(&groups, "/security_groups/0/id")?, "direction": "ingress",
        "protocol": "udp", "port_range_min": block::PORT, "port_range_max": block::PORT,
    });
    api.post("/network/v2.0/security-group-rules", json!({ "security_group_rule": rule })).map(drop)
}

/// The QEMU processes of a server, or the exporter of a volume. `/proc` shows only this scenario's processes.
pub(crate) fn find_qemus(id: &str) -> BTreeSet<u32> {
    let option = format!("\0-name\0guest={id}-");
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(&option)))
        .collect()
}
