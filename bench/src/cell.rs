//! A benchmark cell: a [`harness::Cell`] with resource probes, and with waits that do not block the load generator.
//!
//! [`Cell::end`] kills its processes and removes its directory. Dropping it earlier also kills them, but leaves the
//! directory for debugging.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use harness::{Driver, Process, Signal, signal};
use serde_json::Value;
use test_servers::etcd::{Etcd, Options};
use world::os::OsHost;

use crate::probe::{self, Usage};
use crate::{Settings, StoreBackend};

const READY_WITHIN: Duration = Duration::from_secs(600);
const NODES_WITHIN: Duration = Duration::from_secs(300);
const ENDS_WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(2);

/// The guest image that `cargo xtask guest-image` builds, and the variable that names it to a cell.
const TINY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/guest/tiny.qcow2");
const TINY_VARIABLE: &str = "MAINSTAY_TINY";

/// etcd's backend quota: the default is less than a long benchmark writes between two compactions.
const QUOTA_BYTES: u64 = 8 << 30;

/// The configuration of a cell.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The hypervisor driver.
    pub driver: Driver,
    /// How many nodes.
    pub nodes: usize,
}

impl Plan {
    /// With fake nodes.
    pub fn fake(nodes: usize) -> Plan {
        Plan { driver: Driver::Fake, nodes }
    }

    /// With real guests.
    pub fn qemu(nodes: usize) -> Plan {
        Plan { driver: Driver::Qemu, nodes }
    }
}

/// An environment variable whose value is a path.
pub type Variable = (&'static str, PathBuf);

/// A cell whose processes run, or were killed.
pub struct Cell {
    inner: harness::Cell,
    home: PathBuf,
    nodes: usize,
    /// Whether [`Cell::end`] has completed.
    has_ended: bool,
    agents: Vec<u32>,
    /// The external store, if any. It keeps running while the cell is killed.
    etcd: Option<Etcd>,
}

impl Cell {
    /// Starts a new cell, and returns it with the time from exec to `ready`. Its nodes may not be connected yet.
    pub async fn new(settings: &Settings, plan: Plan) -> anyhow::Result<(Cell, Duration)> {
        Cell::with(settings, plan, None).await
    }

    /// The same, with a variable in the environment of its processes.
    pub async fn with(settings: &Settings, plan: Plan, variable: Option<Variable>) -> anyhow::Result<(Cell, Duration)> {
        let mut inner = harness::Cell::create(&settings.binary, &settings.dir, plan.driver, plan.nodes)?;
        // A binary looks for the image beside its own directory, so that of another revision would find none.
        if std::env::var_os(TINY_VARIABLE).is_none() && Path::new(TINY).is_file() {
            inner.set_variable(TINY_VARIABLE, std::ffi::OsStr::new(TINY));
        }
        if let Some((name, value)) = variable {
            inner.set_variable(name, value.as_os_str());
        }
        let etcd = start_etcd(settings.store, inner.dir())?;
        if let Some(etcd) = &etcd {
            inner.set_options(&["--store", &format!("etcd:{}", etcd.endpoints().join(","))]);
        }
        let home = inner.home();
        let mut cell = Cell { inner, home, nodes: plan.nodes, has_ended: false, agents: Vec::new(), etcd };
        let took = cell.start().await?;
        Ok((cell, took))
    }

    /// Starts a new cell and waits until all its nodes are connected.
    pub async fn settled(settings: &Settings, plan: Plan) -> anyhow::Result<Cell> {
        let (mut cell, _) = Cell::new(settings, plan).await?;
        cell.nodes_up().await?;
        Ok(cell)
    }

    /// The address of its public API.
    pub fn address(&self) -> SocketAddr {
        self.inner.address()
    }

    /// The address at which other processes reach its control process.
    pub fn rpc_address(&self) -> anyhow::Result<String> {
        let note: Value = serde_json::from_slice(&std::fs::read(self.home.join("run/control-main.json"))?)?;
        Ok(note["endpoint"].as_str().context("the control process has no endpoint")?.to_owned())
    }

    /// Its directory.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// The etcd that holds its store, if any.
    pub fn etcd(&self) -> Option<&Etcd> {
        self.etcd.as_ref()
    }

    /// Starts it and returns the time from exec to `ready`.
    pub async fn start(&mut self) -> anyhow::Result<Duration> {
        let begun = Instant::now();
        wait_until_ready(self.inner.spawn()?).await?;
        Ok(begun.elapsed())
    }

    /// Waits until all its nodes are connected.
    pub async fn nodes_up(&mut self) -> anyhow::Result<()> {
        self.connected(self.nodes).await?;
        self.find_agents();
        Ok(())
    }

    /// Updates the PIDs of the agents that `mainstay dev` has started.
    pub fn find_agents(&mut self) {
        if self.inner.is_started() {
            self.agents = harness::home::agent_pids(&self.home);
        }
    }

    /// Waits until this many nodes are connected, including those of other processes.
    pub async fn connected(&self, count: usize) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let up = self.nodes_connected().await;
            if up.as_ref().is_ok_and(|up| *up == count) {
                return Ok(());
            }
            if begun.elapsed() > NODES_WITHIN {
                bail!("of {count} nodes there are {up:?}: {}", self.inner.log_end());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The number of nodes that are up.
    pub async fn nodes_connected(&self) -> anyhow::Result<usize> {
        let nodes = self.operator(&["node", "list"]).await?;
        Ok(nodes.as_array().into_iter().flatten().filter(|node| node["up"] == true).count())
    }

    /// Runs an operator command with JSON output.
    pub async fn operator(&self, args: &[&str]) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.run(&[args, &["--output", "json"]].concat()).await?)?)
    }

    /// Runs an operator command that must succeed, and returns its output.
    pub async fn run(&self, args: &[&str]) -> anyhow::Result<Vec<u8>> {
        let output = tokio::process::Command::from(self.inner.command(args)).output().await?;
        if !output.status.success() {
            bail!("{args:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(output.stdout)
    }

    /// Makes deletions erase at once.
    pub async fn disable_bin(&self) -> anyhow::Result<()> {
        // A binary under comparison may be older than the recycle bin.
        if self.run(&["bin", "--help"]).await.is_ok() {
            self.run(&["bin", "retention", "off"]).await?;
        }
        Ok(())
    }

    /// The PID of the control process.
    pub fn control(&self) -> anyhow::Result<u32> {
        ensure!(self.inner.is_started(), "the cell does not run");
        Ok(self.inner.dev_pid())
    }

    /// The PIDs of its agents. All fake nodes share one process.
    pub fn agents(&self) -> &[u32] {
        &self.agents
    }

    /// All its daemons.
    pub fn daemons(&self) -> anyhow::Result<Vec<u32>> {
        Ok(std::iter::once(self.control()?).chain(self.agents.iter().copied()).collect())
    }

    /// The resource usage of its control process and of its agents.
    pub fn used(&self) -> anyhow::Result<(Usage, Usage)> {
        let mut agents = Usage::default();
        for pid in &self.agents {
            let used = probe::used(*pid)?;
            agents.cpu_ms += used.cpu_ms;
            agents.written_bytes += used.written_bytes;
        }
        Ok((probe::used(self.control()?)?, agents))
    }

    /// The resource usage of the store, if it runs in its own process.
    pub fn store_used(&self) -> anyhow::Result<Usage> {
        let mut used = Usage::default();
        for pid in self.etcd.iter().flat_map(Etcd::pids) {
            let one = probe::used(pid)?;
            used.cpu_ms += one.cpu_ms;
            used.written_bytes += one.written_bytes;
        }
        Ok(used)
    }

    /// The size of the store's files.
    pub fn store_bytes(&self) -> u64 {
        let dir = self.etcd.as_ref().map_or_else(|| self.home.join("store"), |etcd| etcd.dir().to_path_buf());
        probe::size(&dir)
    }

    /// Memory of all its daemons, in bytes.
    pub fn memory(&self) -> anyhow::Result<u64> {
        self.daemons()?.into_iter().map(probe::memory).sum()
    }

    /// `kill -9` of all its daemons at once; returns when they are gone.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.kill_now();
        let begun = Instant::now();
        while self.agents.iter().any(|pid| runs(*pid)) {
            if begun.elapsed() > ENDS_WITHIN {
                bail!("agents {:?} do not exit", self.agents);
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.agents.clear();
        Ok(())
    }

    /// `kill -9` of only its agents; returns when their replacements are connected.
    pub async fn restart_agents(&mut self) -> anyhow::Result<()> {
        let (before, begun) = (harness::home::agent_pids(&self.home), Instant::now());
        for pid in &before {
            signal(*pid, Signal::KILL);
        }
        while harness::home::agent_pids(&self.home).iter().filter(|pid| !before.contains(pid)).count() < before.len() {
            if begun.elapsed() > NODES_WITHIN {
                bail!("the agents were not restarted: {}", self.inner.log_end());
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.nodes_up().await
    }

    fn kill_now(&mut self) {
        self.find_agents();
        // The control process is killed before the agents, or it would restart them. It is awaited after them: a large
        // process takes long to exit, and the agents would notice.
        for pid in self.control().iter().chain(&self.agents) {
            signal(*pid, Signal::KILL);
        }
        self.inner.kill();
    }

    /// Kills all its daemons and removes all its resources.
    pub async fn end(mut self) -> anyhow::Result<()> {
        self.kill().await?;
        self.has_ended = true;
        Ok(())
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        self.kill_now();
        // Real guests and their networks outlive the daemons.
        if self.inner.is_real()
            && let Err(error) = self.inner.take_down()
        {
            eprintln!("    {error}");
        }
        if !self.has_ended {
            eprintln!("    the cell's directory is retained in {}", self.inner.retain_dir().display());
        }
    }
}

/// Waits for the `ready` line. Unlike [`Process::ready`], it is precise enough to time a start, and does not block the load.
pub async fn wait_until_ready(process: &mut Process) -> anyhow::Result<()> {
    let begun = Instant::now();
    while process.check_ready()?.is_none() {
        ensure!(begun.elapsed() < READY_WITHIN, "the process did not become ready: {}", process.log_end());
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Starts the member that `store` needs: in plain text on loopback, which is not reachable from outside.
fn start_etcd(store: StoreBackend, dir: &Path) -> anyhow::Result<Option<Etcd>> {
    let options = match store {
        StoreBackend::Embedded => return Ok(None),
        StoreBackend::Etcd => Options::members(1).quota_bytes(QUOTA_BYTES),
        StoreBackend::Cluster => bail!("only `cluster` and `mixed` run on a cluster"),
    };
    let world = OsHost::world(tokio::runtime::Handle::current(), dir);
    Ok(Some(Etcd::start(&world, &options.plain())))
}

/// Whether a process that is not our child still exists. Its threads may hold its files while its main thread is a zombie.
fn runs(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

/// An unused loopback address.
pub fn free_address() -> SocketAddr {
    SocketAddr::new(Ipv4Addr::LOCALHOST.into(), harness::free_port())
}
