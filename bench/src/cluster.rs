//! The cluster that the manual builds, on this machine: three control processes, and three etcd members with mutual TLS, users
//! and the flags of the package's unit. All fake nodes share one process.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use harness::{Process, free_port_on};
use serde_json::Value;
use tempfile::TempDir;

use crate::api::Admin;
use crate::cell::wait_until_ready;
use crate::http_client::{Connection, Endpoint};
use crate::{Settings, probe};

/// The default number of fake nodes.
pub const NODES: usize = 500;
pub const PROJECTS: usize = 20;
const STARTS_WITHIN: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(200);

/// The name and the addresses of a control host.
struct Host {
    name: String,
    etcd_clients: SocketAddr,
    etcd_peers: SocketAddr,
    etcd_metrics: SocketAddr,
    rpc: SocketAddr,
    join: SocketAddr,
    api: SocketAddr,
}

impl Host {
    fn new(number: u8) -> Host {
        let address = IpAddr::V4(Ipv4Addr::new(127, 0, 0, number));
        let reserve = || SocketAddr::new(address, free_port_on(address));
        Host {
            name: format!("c{number}"),
            etcd_clients: reserve(),
            etcd_peers: reserve(),
            etcd_metrics: reserve(),
            rpc: reserve(),
            join: reserve(),
            api: reserve(),
        }
    }
}

/// The CPU time of each kind of process, in milliseconds.
#[derive(Clone, Copy)]
pub struct CpuTimes {
    pub etcd: f64,
    pub control: f64,
    pub agents: f64,
}

/// A member of a project that has a network of its own.
pub struct Client {
    pub connection: Connection,
    /// The request for a server there.
    pub server: Bytes,
}

/// A running cluster. Its processes are killed on drop.
pub struct Cluster {
    members: Vec<Process>,
    controls: Vec<Process>,
    agents: Vec<Process>,
    hosts: [Host; 3],
    binary: PathBuf,
    // Dropped last: the processes write into it.
    dir: TempDir,
}

impl Cluster {
    /// Starts a new one, and waits until all its nodes are up.
    pub async fn start(settings: &Settings) -> anyhow::Result<Cluster> {
        let mut cluster = Cluster {
            members: Vec::new(),
            controls: Vec::new(),
            agents: Vec::new(),
            hosts: [1, 2, 3].map(Host::new),
            binary: settings.binary.clone(),
            dir: tempfile::Builder::new().prefix("mainstay-cluster-").tempdir_in(&settings.dir)?,
        };
        cluster.start_etcd().await?;
        cluster.start_controls().await?;
        cluster.start_agents(settings.nodes.unwrap_or(NODES)).await?;
        Ok(cluster)
    }

    async fn start_etcd(&mut self) -> anyhow::Result<()> {
        let first = &self.hosts[0];
        let store = format!("etcd:{}", self.list(|host| format!("https://{}", host.etcd_clients)));
        self.run(first, &["init", "--listen", &first.api.to_string(), "--driver", "fake", "--store", &store])?;
        let initial_cluster = self.list(|host| format!("{}=https://{}", host.name, host.etcd_peers));
        for host in &self.hosts {
            let dir = self.dir.path().join(format!("etcd-{}", host.name)).display().to_string();
            // Members call each other from the first address of loopback.
            let address = host.etcd_peers.ip().to_string();
            self.run(first, &["quorum", "member", "--host", &address, "--host", "127.0.0.1", "--to", &dir])?;
            let mut etcd = Command::new("etcd");
            etcd.args(harness::etcd::unit_flags()).args(list_member_flags(host, &dir, &initial_cluster));
            self.members.push(Process::spawn(etcd, &self.dir.path().join(format!("etcd-{}.log", host.name)))?);
        }
        retry(|| self.run(first, &["quorum", "users"])).await.map(drop)
    }

    async fn start_controls(&mut self) -> anyhow::Result<()> {
        let first = &self.hosts[0];
        for host in &self.hosts {
            if host.name != first.name {
                let token = self.run(first, &["token", "create", "--role", "control", "--name", &host.name])?;
                let at = first.join.to_string();
                self.run(host, &["join", "--at", &at, "--name", &host.name, "--token", token.trim()])?;
            }
            let mut serve = self.build_command(host, &["serve", "--name", &host.name]);
            serve.args([format!("--rpc-listen={}", host.rpc), format!("--join-listen={}", host.join)]);
            serve.arg(format!("--listen={}", host.api));
            let mut control = Process::spawn(serve, &self.dir.path().join(format!("{}.log", host.name)))?;
            wait_until_ready(&mut control).await?;
            self.controls.push(control);
        }
        Ok(())
    }

    async fn start_agents(&mut self, nodes: usize) -> anyhow::Result<()> {
        let first = &self.hosts[0];
        let bootstrap = self.list(|host| host.rpc.to_string());
        let mut agent = self.build_command(first, &["agent", "--driver", "fake", "--bootstrap", &bootstrap]);
        agent.args((1..=nodes).map(|number| format!("--node=node-{number}")));
        self.agents.push(Process::spawn(agent, &self.dir.path().join("agents.log"))?);
        retry(|| {
            let listed: Vec<Value> = serde_json::from_str(&self.run(first, &["node", "list", "--output", "json"])?)?;
            let up = listed.iter().filter(|node| node["up"] == true).count();
            anyhow::ensure!(up == nodes, "{up} of {nodes} nodes are up");
            Ok(())
        })
        .await
    }

    /// Logs in at the first address, and creates the clients of `settings` in equal shares of [`PROJECTS`].
    pub async fn connect(&self, settings: &Settings) -> anyhow::Result<(Admin, Vec<Client>)> {
        let home = self.locate_home(&self.hosts[0]);
        let mut admin = Admin::of_empty_cell(&home, self.hosts[0].api).await?;
        let mut projects = Vec::new();
        for tenant in admin.tenants("cluster", PROJECTS).await? {
            let network = admin.large_network_of(&tenant.project).await?;
            projects.push((tenant.token, admin.server(&network)));
        }
        let authority = std::fs::read(harness::home::authority(&home))?;
        let hosts = if settings.spread { &self.hosts[..] } else { &self.hosts[..1] };
        let mut clients = Vec::new();
        // The two counts have no common divisor, so each project uses every address.
        for ((token, server), host) in projects.iter().cycle().zip(hosts.iter().cycle()).take(settings.clients) {
            let connection = Endpoint::new(host.api, &authority)?.connect(Some(token)).await?;
            clients.push(Client { connection, server: server.clone() });
        }
        Ok((admin, clients))
    }

    pub fn read_cpu_times(&self) -> anyhow::Result<CpuTimes> {
        let sum = |all: &[Process]| all.iter().map(|it| Ok(probe::used(it.id())?.cpu_ms)).sum::<anyhow::Result<f64>>();
        Ok(CpuTimes { etcd: sum(&self.members)?, control: sum(&self.controls)?, agents: sum(&self.agents)? })
    }

    /// The Prometheus metrics of each etcd member.
    pub fn read_etcd_metrics(&self) -> std::io::Result<Vec<String>> {
        self.hosts.iter().map(|host| test_servers::etcd::read_metrics(host.etcd_metrics)).collect()
    }

    /// One value for each host, separated by commas.
    fn list(&self, describe: impl Fn(&Host) -> String) -> String {
        Vec::from_iter(self.hosts.iter().map(describe)).join(",")
    }

    fn locate_home(&self, host: &Host) -> PathBuf {
        self.dir.path().join(&host.name)
    }

    fn build_command(&self, host: &Host, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(args).env("MAINSTAY_HOME", self.locate_home(host));
        command
    }

    /// Returns the command's standard output.
    fn run(&self, host: &Host, args: &[&str]) -> anyhow::Result<String> {
        let output = self.build_command(host, args).output()?;
        if !output.status.success() {
            bail!("{args:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Describes the load of `settings` for a table.
pub fn describe_load(settings: &Settings) -> String {
    let addresses = if settings.spread { "three addresses" } else { "one address" };
    format!("{} clients at {addresses}, {} fake nodes", settings.clients, settings.nodes.unwrap_or(NODES))
}

/// The command line of the package's unit. `dir` has the member's certificates.
fn list_member_flags(host: &Host, dir: &str, initial_cluster: &str) -> Vec<String> {
    let mut flags = vec![
        format!("--name={}", host.name),
        format!("--data-dir={dir}/data"),
        format!("--listen-client-urls=https://{}", host.etcd_clients),
        format!("--advertise-client-urls=https://{}", host.etcd_clients),
        format!("--listen-peer-urls=https://{}", host.etcd_peers),
        format!("--initial-advertise-peer-urls=https://{}", host.etcd_peers),
        format!("--listen-metrics-urls=http://{}", host.etcd_metrics),
        format!("--initial-cluster={initial_cluster}"),
        "--snapshot-count=5000".to_owned(),
        "--auto-compaction-mode=revision".to_owned(),
        "--auto-compaction-retention=10000".to_owned(),
        "--peer-cert-allowed-cn=member".to_owned(),
    ];
    for prefix in ["--", "--peer-"] {
        flags.extend([
            format!("{prefix}trusted-ca-file={dir}/authority.crt"),
            format!("{prefix}cert-file={dir}/member.crt"),
            format!("{prefix}key-file={dir}/member.key"),
            format!("{prefix}client-cert-auth"),
        ]);
    }
    flags
}

/// Repeats `attempt` while the processes start.
async fn retry<T>(attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < STARTS_WITHIN => tokio::time::sleep(PAUSE).await,
            result => return result.context("the cluster has not started"),
        }
    }
}
