//! A new cell for one measurement: one node, whose volumes are on its disk or in a new Ceph pool.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};
use harness::ceph::{Ceph, POOL};
use tempfile::TempDir;

use super::options::Backend;
use super::requests::Requests;
use crate::api::Admin;
use crate::cell::{Cell, Plan};
use crate::fleet::Fleet;
use crate::peers::qemu::tool;
use crate::{Settings, probe};

/// The name of the node.
pub(super) const NODE: &str = "node-1";
/// The disk that it reports. Each thin volume and snapshot claims its full size.
const DISK_GIB: u64 = 1 << 20;
/// Memory that must stay available beside a pool, whose data is in memory.
const SPARE_BYTES: u64 = 2 << 30;

/// The fields are in the order in which they must be dropped.
pub(super) struct Testbed {
    agent: Fleet,
    pub(super) cell: Cell,
    pub(super) admin: Admin,
    pub(super) requests: Requests,
    pub(super) ceph: Option<Ceph>,
    dir: TempDir,
}

impl Testbed {
    /// Starts it, for volumes with `data_mib` of data in total.
    pub(super) async fn start(settings: &Settings, backend: Backend, data_mib: u64) -> anyhow::Result<Testbed> {
        let dir = tempfile::Builder::new().prefix("storage-").tempdir_in(&settings.dir)?;
        let ceph = (backend == Backend::Ceph).then(|| start_ceph(dir.path(), data_mib << 20)).transpose()?;
        let variable = ceph.as_ref().map(|ceph| ("CEPH_CONF", ceph.conf_anywhere()));
        let (cell, _) = Cell::new(settings, Plan::qemu(0)).await?;
        let mut agent = Fleet::new(&settings.binary, cell.home(), &cell.rpc_address()?);
        agent.real_agent(NODE, &["--disk-gib", &DISK_GIB.to_string()], variable).await?;
        cell.connected(1).await?;
        // Each repetition needs the space of the previous one.
        cell.disable_bin().await?;
        if ceph.is_some() {
            for key in ["volume.pools", "volume.pool"] {
                cell.run(&["config", "set", key, POOL]).await?;
            }
        }
        let mut admin = Admin::of(&cell).await?;
        admin.lift_volume_quotas().await?;
        let requests = Requests::new(&mut admin).await?;
        Ok(Testbed { agent, cell, admin, requests, ceph, dir })
    }

    /// Stops everything, and frees its space.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        drop(self.agent);
        self.cell.end().await
    }

    /// The PID of the agent.
    pub(super) fn agent(&self) -> anyhow::Result<u32> {
        self.agent.pid(NODE)
    }

    /// A path for a baseline's file.
    pub(super) fn scratch(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The command `rbd` with these arguments, on the pool.
    pub(super) fn rbd(&self, args: &[&str]) -> anyhow::Result<Command> {
        let ceph = self.ceph.as_ref().context("the cell has no pool")?;
        let mut command = Command::new("rbd");
        command.args(["--id", "mainstay"]).args(args).env("CEPH_CONF", ceph.conf_anywhere());
        Ok(command)
    }

    /// Runs it, and returns its duration in seconds.
    pub(super) fn time_rbd(&self, args: &[&str]) -> anyhow::Result<f64> {
        let (mut command, begun) = (self.rbd(args)?, Instant::now());
        tool(&mut command)?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Removes a baseline's image from the pool, with its snapshots. Returns the duration in seconds.
    pub(super) fn remove_from_pool(&self, image: &str) -> anyhow::Result<f64> {
        let purged = self.time_rbd(&["snap", "purge", "--no-progress", image])?;
        Ok(purged + self.time_rbd(&["rm", "--no-progress", image])?)
    }
}

fn start_ceph(dir: &Path, data_bytes: u64) -> anyhow::Result<Ceph> {
    let (available, _) = probe::machine_memory()?;
    let needed = data_bytes + data_bytes / 4 + SPARE_BYTES;
    ensure!(
        available >= needed,
        "the pool needs {} MiB of memory, and {} are available: choose smaller sizes, or `--storage local`",
        needed >> 20,
        available >> 20
    );
    Ok(Ceph::with_capacity(&dir.join("ceph"), "127.0.0.1", 2 * needed))
}

/// Creates a durable qcow2 file with these further arguments of `qemu-img create`. Returns the duration in seconds.
pub(super) fn time_qemu_img_create(file: &Path, args: &[&str]) -> anyhow::Result<f64> {
    let begun = Instant::now();
    tool(Command::new("qemu-img").args(["create", "-q", "-f", "qcow2"]).arg(file).args(args))?;
    std::fs::File::open(file)?.sync_all()?;
    Ok(begun.elapsed().as_secs_f64())
}
