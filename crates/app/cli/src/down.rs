//! `mainstay down`: removes everything that a cell has set up on this machine.

mod installed;
mod purge;

use std::fs;
use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::home::{DriverKind, Home};
use daemon::process::agents;
use daemon::process::options::{Acceleration, CpuOptions, MachineShare};
use driver::Hypervisor;
use futures_util::future::join_all;
use rustix::process::geteuid;
use steps::Stages;
use world::os::OsHost;

use self::purge::Purge;
use super::args::{Down, Output};
use super::stdout;
use super::up::bridge::Bridge;
use super::up::{self, cell_dir, daemons};

/// Stops the cell's local processes and their guests, and removes their networks.
pub fn run(args: &Down) -> anyhow::Result<()> {
    let cell = cell_dir::choose(args.home.as_deref())?;
    if args.format.get() == Output::Json {
        let existed = cell.dir().exists();
        up::rerun_as_progress()?;
        let home = cell.dir().display().to_string();
        let value = serde_json::json!({ "home": home, "existed": existed, "purged": existed && args.purge });
        return stdout::print(Output::Json, "", &value);
    }
    if !cell.dir().exists() {
        if args.home.is_none() {
            installed::refuse_if_present(cell.dir())?;
        }
        println!("there is no cell in {}", cell.dir().display());
        return Ok(());
    }
    if let Some(seconds) = args.guest_shutdown_timeout {
        return guests(cell.dir(), Some(Duration::from_secs(seconds)));
    }
    if !geteuid().is_root() && fs::metadata(cell.dir()).is_ok_and(|dir| std::os::unix::fs::MetadataExt::uid(&dir) == 0)
    {
        return up::rerun_as_root(&cell, if args.purge { &["down", "--purge"] } else { &["down"] });
    }
    installed::refuse_if_running(cell.dir())?;
    let mut stages = Stages::new();
    stages.run("processes", || daemons::stop(&cell, |line| println!("{line}")))?;
    // A purge that is refused leaves the guests running.
    let purge = args.purge.then(|| Purge::prepare(&cell)).transpose()?;
    if cell.dir().join("cell.json").exists() {
        stages.run("guests and networks", || {
            guests(cell.dir(), None)?;
            networks(cell.dir())
        })?;
    }
    if let Some(purge) = purge {
        stages.run("home", || purge.run())?;
    }
    Ok(())
}

/// Stops the guests of all nodes of the home in `dir`. With `within`, a graceful shutdown is tried first, for all
/// guests concurrently.
fn guests(dir: &Path, within: Option<Duration>) -> anyhow::Result<()> {
    let home = Home::open(dir)?;
    let agents = home.path("agents");
    if home.cell.driver == DriverKind::Fake || !agents.exists() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
        let share = MachineShare {
            nodes_per_machine: NonZeroU32::MIN,
            vcpus: None,
            memory_mib: None,
            disk_gib: None,
            dedicated_cpus: None,
            reserved_memory_mib: None,
        };
        let mut failed = Vec::new();
        for entry in fs::read_dir(&agents).context("cannot list the agents")? {
            // Stopping does not depend on the boot id. No guest is started, so KVM need not be tested.
            let boot = String::new();
            let cpu = CpuOptions { acceleration: Acceleration::Tcg, ..CpuOptions::default() };
            let driver = agents::qemu_driver(&world, &home, &entry?.path(), boot, share.clone(), &cpu).await?;
            let ended = driver.find().await?.into_iter().map(|found| {
                let driver = &driver;
                async move {
                    driver.ensure_stopped(found.guest, within).await?;
                    driver.remove_groups(found.guest).await
                }
            });
            failed.extend(join_all(ended).await.into_iter().filter_map(Result::err));
            failed.extend(driver.stop_balancers().await.err());
            failed.extend(driver.stop_exports().await.err());
        }
        ensure!(failed.is_empty(), "not all guests have stopped: {}", failed[0]);
        Ok(())
    })
}

fn networks(dir: &Path) -> anyhow::Result<()> {
    let home = Home::open(dir)?;
    if home.cell.driver == DriverKind::Qemu && geteuid().is_root() {
        node_net::destroy_all(&home.cell.tag).context("cannot remove the networks")?;
        Bridge::of(&home.cell.tag).remove()?;
    }
    Ok(())
}
