//! The processes of a large cell: one control process, further API processes, several agent processes and the store.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::bail;

use crate::Settings;
use crate::cell::{self, Cell, Plan};
use crate::fleet::Fleet;
use crate::http_client::{Connection, Endpoint};
use crate::probe;

/// The physical network of the routers' gateways. Fake nodes create no devices, so nothing is sent there.
pub const PHYSNET: &str = "outer";
const CONTROL: &str = "main";
const NODES_PER_PROCESS: usize = 500;
const NODES_WITHIN: Duration = Duration::from_secs(900);
/// Listing the nodes takes at most one in this many parts of the time, because it competes for CPU.
const POLL_RATIO: u32 = 5;
const POLL_PAUSE_MAX: Duration = Duration::from_secs(3);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// A cell has settled when it uses less than this share of one CPU. An idle cell of the full size uses about half of it.
const SETTLED_CPU_SHARE: f64 = 0.4;
const SETTLED_FOR: Duration = Duration::from_secs(2);
const SETTLES_WITHIN: Duration = Duration::from_secs(120);
/// Tokens must outlast the run. Of the size limit, etcd's quota leaves 3.2 GiB.
const LIMITS: [(&str, &str); 2] = [("identity.token_hours", "24"), ("store.size_limit_mib", "4096")];

/// An amount for the control processes, the agents and etcd.
pub type ByKind = [(&'static str, f64); 3];

/// A running cell.
pub struct Testbed {
    // Dropped first, since the cell holds the directory.
    fleet: Fleet,
    cell: Cell,
    rpc_address: String,
    /// The address of each API process.
    apis: Vec<SocketAddr>,
    /// The nodes of each agent process.
    agents: Vec<(String, Vec<String>)>,
}

impl Testbed {
    /// Starts a cell with this many API processes, and without agents.
    pub async fn start(settings: &Settings, apis: usize) -> anyhow::Result<Testbed> {
        let mut cell = Cell::settled(settings, Plan::fake(1)).await?;
        cell.run(&["config", "set", "network.physnets", &format!("{PHYSNET}:br-ex")]).await?;
        for (key, value) in LIMITS {
            cell.run(&["config", "set", key, value]).await?;
        }
        let mut addresses: Vec<_> = (0..apis).map(|_| cell::free_address()).collect();
        let rpc_address = std::mem::replace(&mut addresses[0], cell.address()).to_string();
        cell.kill().await?;
        let fleet = Fleet::new(&settings.binary, cell.home(), &rpc_address);
        let mut testbed = Testbed { fleet, cell, rpc_address, apis: addresses, agents: Vec::new() };
        testbed.restart_control()?;
        testbed.fleet.ready(CONTROL).await?;
        for (number, address) in testbed.apis.iter().enumerate().skip(1) {
            let args = ["--rpc-listen", "127.0.0.1:0", "--listen", &address.to_string()];
            testbed.fleet.serve(&format!("api-{number}"), "api", &args).await?;
        }
        Ok(testbed)
    }

    /// The home and the store.
    pub fn cell(&self) -> &Cell {
        &self.cell
    }

    /// The API of each process that has one. The first is that of the process that is restarted.
    pub fn endpoints(&self) -> anyhow::Result<Vec<Endpoint>> {
        let authority = std::fs::read(self.cell.home().join("pki/authority.crt"))?;
        self.apis.iter().map(|address| Endpoint::new(*address, &authority)).collect()
    }

    /// Opens connections without a token, spread over the API processes.
    pub async fn connect(&self, clients: usize) -> anyhow::Result<Vec<Connection>> {
        let mut connections = Vec::new();
        for endpoint in self.endpoints()?.iter().cycle().take(clients) {
            connections.push(endpoint.connect(None).await?);
        }
        Ok(connections)
    }

    /// Starts a further process with all control roles.
    pub async fn add_control(&mut self) -> anyhow::Result<()> {
        let api = cell::free_address();
        let rpc = cell::free_address().to_string();
        let name = format!("control-{}", self.apis.len());
        self.fleet.add_bootstrap(&rpc);
        self.fleet.serve(&name, "control", &["--rpc-listen", &rpc, "--listen", &api.to_string()]).await?;
        self.apis.push(api);
        Ok(())
    }

    /// Waits until the cell's processes are nearly idle, so that one phase does not burden the next.
    pub async fn settle(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < SETTLES_WITHIN {
            let before = self.total_cpu_seconds()?;
            tokio::time::sleep(SETTLED_FOR).await;
            if self.total_cpu_seconds()? - before < SETTLED_CPU_SHARE * SETTLED_FOR.as_secs_f64() {
                return Ok(());
            }
        }
        eprintln!("        the cell is still busy after {} s", SETTLES_WITHIN.as_secs());
        Ok(())
    }

    /// The CPU time of all running processes so far.
    pub fn total_cpu_seconds(&self) -> anyhow::Result<f64> {
        Ok(self.cpu_ms()?.iter().map(|(_, ms)| ms / 1e3).sum())
    }

    /// Starts the agents of new nodes, and waits until all are up.
    pub async fn start_agents(&mut self, nodes: usize) -> anyhow::Result<()> {
        // The first is the node that the home was created with.
        let names: Vec<String> = (1..=nodes).map(|number| format!("node-{number}")).collect();
        let groups = names.chunks(NODES_PER_PROCESS.min(nodes.div_ceil(2))).enumerate();
        self.agents = groups.map(|(number, names)| (format!("agents-{number}"), names.to_vec())).collect();
        self.spawn_agents()?;
        self.wait_for_all_nodes().await
    }

    fn spawn_agents(&mut self) -> anyhow::Result<()> {
        self.agents.iter().try_for_each(|(name, nodes)| self.fleet.spawn_agents(name, nodes, "127.0.0.1", None))
    }

    /// Kills the control process, without waiting for its exit.
    pub fn kill_control(&self) -> anyhow::Result<()> {
        harness::signal(self.fleet.pid(CONTROL)?, harness::Signal::KILL);
        Ok(())
    }

    /// Kills the control process and starts another. Returns the time of its start.
    pub fn restart_control(&mut self) -> anyhow::Result<Instant> {
        self.fleet.kill(CONTROL);
        let (listen, begun) = (self.cell.address().to_string(), Instant::now());
        self.fleet.spawn_control(CONTROL, "control", &["--rpc-listen", &self.rpc_address, "--listen", &listen])?;
        Ok(begun)
    }

    /// Kills all agents, waits until the cell has noticed, and starts them all at once. Returns the time of that start.
    pub async fn restart_agents(&mut self) -> anyhow::Result<Instant> {
        for (name, _) in &self.agents {
            self.fleet.kill(name);
        }
        self.wait_for_nodes(0).await?;
        let begun = Instant::now();
        self.spawn_agents()?;
        Ok(begun)
    }

    /// Waits until all nodes are up.
    pub async fn wait_for_all_nodes(&mut self) -> anyhow::Result<()> {
        self.fleet.ready(CONTROL).await?;
        for (name, _) in &self.agents {
            self.fleet.ready(name).await?;
        }
        let count = self.agents.iter().map(|(_, nodes)| nodes.len()).sum();
        self.wait_for_nodes(count).await
    }

    async fn wait_for_nodes(&mut self, count: usize) -> anyhow::Result<()> {
        let (begun, mut printed) = (Instant::now(), Instant::now());
        loop {
            self.fleet.check_running()?;
            let polled = Instant::now();
            let up = self.cell.nodes_connected().await;
            if up.as_ref().is_ok_and(|up| *up == count) {
                return Ok(());
            }
            if begun.elapsed() > NODES_WITHIN {
                bail!("{count} nodes should be up, but the list has {up:?}");
            }
            if printed.elapsed() > PROGRESS_INTERVAL {
                let up = up.map_or_else(|error| format!("{error:#}"), |up| format!("{up} nodes are up"));
                eprintln!("        {:.0} s: {up}", begun.elapsed().as_secs_f64());
                printed = Instant::now();
            }
            tokio::time::sleep((polled.elapsed() * POLL_RATIO).min(POLL_PAUSE_MAX)).await;
        }
    }

    /// The CPU time so far, in milliseconds.
    pub fn cpu_ms(&self) -> anyhow::Result<ByKind> {
        self.by_kind(|pid| Ok(probe::used(pid)?.cpu_ms))
    }

    /// The memory in use, in bytes.
    pub fn memory(&self) -> anyhow::Result<ByKind> {
        self.by_kind(|pid| Ok(probe::memory(pid)? as f64))
    }

    /// The same as RSS, which is cheaper to read.
    pub fn resident(&self) -> anyhow::Result<ByKind> {
        self.by_kind(|pid| Ok(probe::resident(pid)? as f64))
    }

    fn by_kind(&self, amount: impl Fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<ByKind> {
        let agents = self.agents.iter().map(|(name, _)| self.fleet.pid(name)).collect::<anyhow::Result<Vec<_>>>()?;
        let control: Vec<u32> = self.fleet.pids().filter(|pid| !agents.contains(pid)).collect();
        let etcd: Vec<u32> = self.cell.etcd().into_iter().flat_map(|etcd| etcd.pids()).collect();
        let sum = |pids: Vec<u32>| pids.into_iter().try_fold(0.0, |sum, pid| amount(pid).map(|more| sum + more));
        Ok([("control", sum(control)?), ("agents", sum(agents)?), ("etcd", sum(etcd)?)])
    }

    /// Kills all processes and removes the directory.
    pub async fn end(self) -> anyhow::Result<()> {
        drop(self.fleet);
        self.cell.end().await
    }
}
