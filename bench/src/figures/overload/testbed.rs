//! A fresh cell for one run, and the fault that it suffers.
//!
//! A component is made slow by pausing its process (SIGSTOP) for most of each period. So it needs a process of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use rustix::process::Signal;

use crate::Settings;
use crate::cell::{self, Cell, Plan};
use crate::fleet::Fleet;
use crate::probe;

/// How long the slow store is paused, and how long it then runs.
const STORE_CYCLE: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(5));
/// The same for slow nodes: too short a pause for them to be suspected and avoided.
const NODE_CYCLE: (Duration, Duration) = (Duration::from_millis(450), Duration::from_millis(50));
/// One in this many nodes is slow.
const NODES_PER_SLOW_NODE: usize = 10;

/// The fault that accompanies a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    None,
    SlowStore,
    SlowNode,
    /// All daemons are killed and restarted before the load.
    Outage,
}

/// A cell, with the processes that run beside or instead of `mainstay dev`.
pub struct Testbed {
    fleet: Option<Fleet>,
    pub cell: Cell,
    pub slow_nodes: Vec<String>,
    /// The process to pause, and its cycle.
    slow: Option<(u32, (Duration, Duration))>,
}

impl Testbed {
    pub async fn start(settings: &Settings, fault: Fault) -> anyhow::Result<Testbed> {
        let slow_count = if fault == Fault::SlowNode { settings.nodes().div_ceil(NODES_PER_SLOW_NODE) } else { 0 };
        let normal_count = settings.nodes().saturating_sub(slow_count).max(1);
        let cell = Cell::settled(settings, Plan::fake(normal_count)).await?;
        let mut testbed = Testbed { fleet: None, cell, slow_nodes: Vec::new(), slow: None };
        match fault {
            Fault::None | Fault::Outage => {}
            Fault::SlowStore => {
                let store = match testbed.cell.etcd().and_then(|etcd| etcd.pids().pop()) {
                    Some(member) => member,
                    None => testbed.separate_store(settings, normal_count).await?,
                };
                testbed.slow = Some((store, STORE_CYCLE));
            }
            Fault::SlowNode => {
                testbed.slow_nodes = (1..=slow_count).map(|number| format!("slow-{number}")).collect();
                let mut fleet = Fleet::new(&settings.binary, testbed.cell.home(), &testbed.cell.rpc_address()?);
                fleet.agents("slow", &testbed.slow_nodes, "127.0.0.1", None).await?;
                testbed.cell.connected(normal_count + slow_count).await?;
                testbed.slow = Some((fleet.pid("slow")?, NODE_CYCLE));
                testbed.fleet = Some(fleet);
            }
        }
        Ok(testbed)
    }

    /// Restarts the cell with the embedded store in a process of its own, and returns that process.
    async fn separate_store(&mut self, settings: &Settings, nodes: usize) -> anyhow::Result<u32> {
        let (listen, liveness) = (self.cell.address().to_string(), cell::free_address().to_string());
        self.cell.kill().await?;
        let mut fleet = Fleet::new(&settings.binary, self.cell.home(), &liveness);
        fleet.serve("live", "liveness", &["--rpc-listen", &liveness]).await?;
        fleet.serve("store", "store", &[]).await?;
        fleet.serve("main", "api,coordinator,scheduler", &["--listen", &listen]).await?;
        let names: Vec<String> = (1..=nodes).map(|number| format!("node-{number}")).collect();
        fleet.agents("agents", &names, "127.0.0.1", None).await?;
        self.cell.connected(nodes).await?;
        self.fleet.insert(fleet).pid("store")
    }

    /// Slows the faulty component until the result is dropped.
    pub fn slow_down(&self) -> anyhow::Result<Option<Pauses>> {
        self.slow.map(|(pid, cycle)| Pauses::start(pid, cycle)).transpose()
    }

    fn daemons(&self) -> Vec<u32> {
        let mut pids = self.cell.daemons().unwrap_or_default();
        pids.extend(self.fleet.iter().flat_map(Fleet::pids));
        // The cell also finds the agents that the fleet has started.
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// The memory of all daemons, in bytes.
    pub fn memory(&self) -> anyhow::Result<u64> {
        self.daemons().into_iter().map(probe::memory).sum()
    }

    /// The CPU time of all daemons and of etcd, in milliseconds.
    pub fn cpu_ms(&self) -> anyhow::Result<f64> {
        let daemons = self.daemons().into_iter().map(|pid| probe::used(pid).map(|used| used.cpu_ms));
        Ok(daemons.sum::<anyhow::Result<f64>>()? + self.cell.store_used()?.cpu_ms)
    }

    pub async fn end(self) -> anyhow::Result<()> {
        drop(self.fleet);
        self.cell.end().await
    }
}

/// A thread that pauses and resumes a process. The process runs normally once this is dropped.
pub struct Pauses {
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Pauses {
    fn start(pid: u32, (paused, running): (Duration, Duration)) -> anyhow::Result<Pauses> {
        let stopped = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stopped);
        let cycle = move || {
            while !seen.load(Ordering::Relaxed) {
                harness::signal(pid, Signal::STOP);
                std::thread::park_timeout(paused);
                harness::signal(pid, Signal::CONT);
                if !seen.load(Ordering::Relaxed) {
                    std::thread::park_timeout(running);
                }
            }
        };
        let thread = std::thread::Builder::new().name("pauses".into()).spawn(cycle).context("cannot start a thread")?;
        Ok(Pauses { stopped, thread: Some(thread) })
    }
}

impl Drop for Pauses {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _panicked = thread.join();
        }
    }
}
