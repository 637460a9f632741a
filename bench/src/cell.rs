//! A benchmark cell: `mainstay dev` in its own directory, with the PIDs of all its processes.
//!
//! [`Cell::end`] kills its processes and removes its directory. Dropping it earlier also kills them, but leaves the
//! directory for debugging.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use tempfile::TempDir;
use test_servers::etcd::{Etcd, Options};
use world::os::OsHost;

use crate::probe::{self, Usage};
use crate::{Settings, StoreBackend};

const READY_WITHIN: Duration = Duration::from_secs(300);
const NODES_WITHIN: Duration = Duration::from_secs(300);
const ENDS_WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(2);

/// etcd's backend quota: the default is less than a long benchmark writes between two compactions.
const QUOTA_BYTES: u64 = 8 << 30;

/// The configuration of a cell.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The hypervisor driver: `fake` or `qemu`.
    pub driver: &'static str,
    /// How many nodes.
    pub nodes: usize,
}

impl Plan {
    /// With fake nodes.
    pub fn fake(nodes: usize) -> Plan {
        Plan { driver: "fake", nodes }
    }
}

/// An environment variable whose value is a path.
pub type Variable = (&'static str, PathBuf);

/// A cell whose processes run, or were killed.
pub struct Cell {
    dir: Option<TempDir>,
    home: PathBuf,
    binary: PathBuf,
    plan: Plan,
    variable: Option<Variable>,
    address: SocketAddr,
    dev: Option<Child>,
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
        let dir = tempfile::Builder::new().prefix("cell-").tempdir_in(&settings.dir)?;
        let home = dir.path().join("home");
        let address = free_address()?;
        let binary = settings.binary.clone();
        let etcd = (settings.store == StoreBackend::Etcd).then(|| start_etcd(dir.path()));
        let mut cell =
            Cell { home, binary, plan, variable, address, dev: None, agents: Vec::new(), etcd, dir: Some(dir) };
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
        self.address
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
        let parent = self.home.parent().context("a home has a parent directory")?;
        let log = File::options().create(true).append(true).open(parent.join("dev.log"))?;
        let mut command = Command::new(&self.binary);
        command.arg("dev").arg("--home").arg(&self.home).args(["--driver", self.plan.driver]);
        command.args(["--nodes", &self.plan.nodes.to_string(), "--listen", &self.address.to_string()]);
        if let Some(etcd) = &self.etcd {
            command.arg("--store").arg(format!("etcd:{}", etcd.endpoints().join(",")));
        }
        command.envs(self.variable.clone());
        let out = parent.join("dev.out");
        command.stdin(Stdio::null()).stdout(File::create(&out)?).stderr(log);
        let begun = Instant::now();
        self.dev = Some(command.spawn().with_context(|| format!("cannot start {}", self.binary.display()))?);
        loop {
            if std::fs::read_to_string(&out)?.lines().any(|line| line.starts_with("ready ")) {
                return Ok(begun.elapsed());
            }
            let ended = self.dev.as_mut().and_then(|dev| dev.try_wait().ok().flatten());
            if ended.is_some() || begun.elapsed() > READY_WITHIN {
                bail!("the cell did not become ready ({ended:?}): {}", self.log_end());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until all its nodes are connected.
    pub async fn nodes_up(&mut self) -> anyhow::Result<()> {
        self.connected(self.plan.nodes).await?;
        self.find_agents();
        Ok(())
    }

    /// Updates the PIDs of the agents that `mainstay dev` has started.
    pub fn find_agents(&mut self) {
        if self.dev.is_some() {
            self.agents = self.agents_noted();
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
                bail!("of {count} nodes there are {up:?}: {}", self.log_end());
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
        let mut command = tokio::process::Command::new(&self.binary);
        let output = command.args(args).arg("--home").arg(&self.home).output().await?;
        if !output.status.success() {
            bail!("{args:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(output.stdout)
    }

    /// The PID of the control process.
    pub fn control(&self) -> anyhow::Result<u32> {
        self.dev.as_ref().map(Child::id).context("the cell does not run")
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

    fn agents_noted(&self) -> Vec<u32> {
        let notes = std::fs::read_dir(self.home.join("run")).into_iter().flatten().flatten();
        let notes = notes.filter(|entry| entry.file_name().to_string_lossy().starts_with("agent-"));
        let pids = notes.filter_map(|entry| {
            let note: Value = serde_json::from_slice(&std::fs::read(entry.path()).ok()?).ok()?;
            u32::try_from(note["pid"].as_u64()?).ok()
        });
        // PIDs are reused: the process is ours only if its command line names our home.
        let ours = |pid: &u32| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&line).contains(&*self.home.to_string_lossy())
        };
        pids.filter(ours).collect()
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
        let (before, begun) = (self.agents_noted(), Instant::now());
        for pid in &before {
            signal(*pid, Signal::KILL);
        }
        while self.agents_noted().iter().filter(|pid| !before.contains(pid)).count() < before.len() {
            if begun.elapsed() > NODES_WITHIN {
                bail!("the agents were not restarted: {}", self.log_end());
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.nodes_up().await
    }

    fn kill_now(&mut self) {
        self.find_agents();
        // Kill the control process before the agents, or it would restart them.
        let mut dev = self.dev.take();
        if let Some(dev) = &mut dev {
            // It may have exited already.
            let _gone = dev.kill();
        }
        for pid in &self.agents {
            signal(*pid, Signal::KILL);
        }
        if let Some(dev) = &mut dev {
            let _status = dev.wait();
        }
    }

    /// Kills all its daemons and removes all its resources.
    pub async fn end(mut self) -> anyhow::Result<()> {
        self.kill().await?;
        self.take_guests_down();
        if let Some(dir) = self.dir.take() {
            dir.close()?;
        }
        Ok(())
    }

    /// Real guests and their networks outlive the daemons.
    fn take_guests_down(&self) {
        if self.plan.driver == "qemu" {
            let down = Command::new(&self.binary).args(["down", "--home"]).arg(&self.home).status();
            if !down.as_ref().is_ok_and(ExitStatus::success) {
                eprintln!("    guests in {} may still run: `mainstay down` exited with {down:?}", self.home.display());
            }
        }
    }

    /// The tail of its log.
    fn log_end(&self) -> String {
        let log = self.home.with_file_name("dev.log");
        let text = std::fs::read_to_string(log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        // After `end` there is no directory.
        let Some(dir) = self.dir.take() else { return };
        self.kill_now();
        self.take_guests_down();
        eprintln!("    the cell's directory is retained in {}", dir.keep().display());
    }
}

/// Starts a single plaintext member on loopback, which is not reachable from outside.
fn start_etcd(dir: &Path) -> Etcd {
    let world = OsHost::world(tokio::runtime::Handle::current(), dir);
    Etcd::start(&world, &Options::members(1).plain().quota_bytes(QUOTA_BYTES))
}

fn pid_of(pid: u32) -> Option<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw)
}

/// Whether a process that is not our child still exists.
fn runs(pid: u32) -> bool {
    pid_of(pid).is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Sends a signal to a process that this run started. A process that has already exited is ignored.
pub fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = pid_of(pid) {
        let _gone = kill_process(pid, signal);
    }
}

/// An unused loopback port below the kernel's ephemeral range.
pub fn free_address() -> anyhow::Result<SocketAddr> {
    let free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let start = u16::try_from(std::process::id() % 8_000)?;
    let port = (0..2_000).map(|at| 20_000 + start + at).find(free).context("no port of loopback is free")?;
    Ok((Ipv4Addr::LOCALHOST, port).into())
}
