//! A multi-host cell on this machine.
//!
//! Each host is a network namespace with its own address and directory; hosts share nothing that real hosts would not.
//! Control hosts run an etcd member, a NATS server and every control role; nodes run an agent. They enter the cell like
//! real hosts: with `init`, a token each, and `join`.
//!
//! A [`Rig`] is removed on drop, or left running with [`Rig::leave`] and removed later with [`Rig::remove`]. Simulated
//! hosts deliberately have no special behaviour.

pub mod booted;
pub mod command_lines;
pub mod external;
mod host;
pub mod manual;
mod mount_namespace;
mod net;
mod quorum;
pub mod site;
pub mod tenant;
mod wireguard;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::process::{Process, signal};
use crate::wait::retry_connect;
use crate::{Client, Partition, Signal, SmallDisk, binary, log_end, output, until};

use host::{API, ETCD_CLIENTS, JOIN, at};
pub use host::{Daemon, ETCD_PEERS, Host, HostRole, NATS};
pub use net::Net;

/// Allows for debug builds on a busy machine, and for a leader election.
pub const READY_WITHIN: Duration = Duration::from_secs(90);

/// More than a rig writes: etcd's WAL files are 64 MiB each.
const QUORUM_DISK_MIB: u64 = 1024;

/// The topology of a rig.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Control hosts, 1 to 9.
    pub control: u8,
    /// Nodes, up to 99.
    pub nodes: u8,
    /// Whether nodes run real guests.
    pub real: bool,
    /// Whether etcd members get dedicated in-memory disks that can be filled. Not for a rig that is left running.
    pub small_disks: bool,
}

/// A multi-host cell.
pub struct Rig {
    net: Net,
    dir: PathBuf,
    shape: Shape,
    running: BTreeMap<(Host, Daemon), Process>,
    /// Dedicated disks, by host.
    disks: BTreeMap<Host, SmallDisk>,
    /// Whether it is removed on drop.
    owned: bool,
}

impl Rig {
    /// Creates the hosts and the cell, and waits until every node is up.
    ///
    /// # Panics
    /// Without root, etcd or NATS, or if a daemon does not start.
    pub fn build(number: u8, dir: &Path, shape: Shape, progress: &mut dyn FnMut(&str)) -> Rig {
        let net = Net::create(number);
        let mut rig =
            Rig { net, dir: dir.to_path_buf(), shape, running: BTreeMap::new(), disks: BTreeMap::new(), owned: true };
        for host in rig.hosts() {
            std::fs::create_dir_all(rig.host_dir(&host)).expect("the rig's directory can be written");
            rig.net.plug(&host.name(), host.octet());
            if shape.real && host.kind == HostRole::Node {
                mount_namespace::create(&rig.namespace(&host), &rig.host_dir(&host));
            }
        }
        rig.set_up(progress);
        rig
    }

    /// Removes the rig `number` whose host directories are in `dir`: every process in its namespaces, their networks
    /// and guests, and the namespaces.
    pub fn remove(number: u8, dir: &Path) {
        let net = Net::of(number);
        for host in hosts_in(dir) {
            let namespace = net.namespace(&host);
            kill_all_in(&namespace, mount_namespace::holder_pid(&dir.join(&host)));
            let home = dir.join(&host).join("home");
            if home.join("agents").exists() {
                let enter = mount_namespace::enter(&namespace, &dir.join(&host));
                let mut down = Command::new(&enter[0]);
                down.args(&enter[1..]).arg(binary::path()).args(["down", "--home"]).arg(&home);
                if let Some(failed) = down.output().ok().filter(|output| !output.status.success()) {
                    eprint!("{}{}", String::from_utf8_lossy(&failed.stdout), String::from_utf8_lossy(&failed.stderr));
                }
            }
            kill_all_in(&namespace, None);
        }
        net.remove();
    }

    /// Lets it outlive this process.
    pub fn leave(mut self) {
        self.owned = false;
        std::mem::take(&mut self.running).into_values().for_each(Process::leave);
    }

    /// All hosts: control hosts first.
    pub fn hosts(&self) -> Vec<Host> {
        let of = |kind, count| (1..=count).map(move |number| Host { kind, number });
        of(HostRole::Control, self.shape.control).chain(of(HostRole::Node, self.shape.nodes)).collect()
    }

    /// The control hosts.
    pub fn control(&self) -> Vec<Host> {
        self.hosts().into_iter().filter(|host| host.kind == HostRole::Control).collect()
    }

    /// The network namespace of a host.
    pub fn namespace(&self, host: &Host) -> String {
        self.net.namespace(&host.name())
    }

    /// The address at which hosts reach this machine.
    pub fn machine(&self) -> std::net::Ipv4Addr {
        self.net.address(net::MACHINE)
    }

    /// The command prefix that enters a host.
    pub fn enter(&self, host: &Host) -> Vec<String> {
        mount_namespace::enter(&self.namespace(host), &self.host_dir(host))
    }

    /// The state directory of a host.
    pub fn host_dir(&self, host: &Host) -> PathBuf {
        self.dir.join(host.name())
    }

    /// The home of the cell on a host.
    pub fn home(&self, host: &Host) -> PathBuf {
        self.host_dir(host).join("home")
    }

    /// The address of a host.
    pub fn address(&self, host: &Host) -> std::net::Ipv4Addr {
        self.net.address(host.octet())
    }

    /// Where a control host accepts joins.
    pub fn join_address(&self, host: &Host) -> String {
        at(self.address(host), JOIN)
    }

    /// The client URL of the etcd member on a control host.
    pub fn etcd_url(&self, host: &Host) -> String {
        format!("https://{}", at(self.address(host), ETCD_CLIENTS))
    }

    /// The public API of a control host.
    pub fn url(&self, host: &Host) -> String {
        format!("https://{}", at(self.net.address(host.octet()), API))
    }

    /// An administrator at one control host's API.
    pub fn admin(&self, host: &Host) -> Client {
        Client::admin(&self.url(host), &self.home(&self.hosts()[0]))
    }

    /// Runs the binary on a host with that host's home. Returns its output on success.
    pub fn command(&self, host: &Host, words: &[&str]) -> Result<String, String> {
        self.program(host, &[words, &["--home", &self.home(host).display().to_string()]].concat())
    }

    /// Runs the binary on a host with exactly these arguments.
    pub fn program(&self, host: &Host, words: &[&str]) -> Result<String, String> {
        let enter = self.enter(host);
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(binary::path()).args(words);
        let output = command.output().map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() {
            return Ok(text(&output.stdout));
        }
        // `audit` prints its findings on stdout.
        Err(text(if output.stderr.is_empty() { &output.stdout } else { &output.stderr }))
    }

    /// The stdout of a command, regardless of its exit status.
    pub fn stdout_of(&self, host: &Host, words: &[&str]) -> String {
        let enter = self.enter(host);
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(binary::path()).args(words).arg("--home").arg(self.home(host));
        String::from_utf8_lossy(&command.output().expect("the binary exists").stdout).into_owned()
    }

    /// Runs an operator command with JSON output.
    pub fn operator(&self, host: &Host, words: &[&str]) -> Result<Value, String> {
        let text = self.command(host, &[words, &["--output", "json"]].concat())?;
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
    }

    /// Purges the recycle bin from a control host, and waits until its disks are erased.
    pub fn purge_bin(&self) {
        crate::recycle_bin::purge(|words| self.operator(&self.control()[0], words));
    }

    /// Starts a daemon of a host, without waiting for it.
    pub fn start(&mut self, host: &Host, daemon: Daemon) {
        let (program, words) = command_lines::of(self, host, daemon);
        let log = self.host_dir(host).join(format!("{daemon}.log"));
        let process = Process::start_behind(&self.enter(host), &self.namespace(host), &program, &words, &log);
        self.running.insert((host.clone(), daemon), process);
    }

    /// Starts a Mainstay daemon and waits until it reports ready.
    pub fn start_ready(&mut self, host: &Host, daemon: Daemon) {
        self.start(host, daemon);
        if let Some(process) = self.running.get_mut(&(host.clone(), daemon)) {
            process.ready();
        }
    }

    /// Hands a running daemon over to the caller, with the arguments that start it again, for example with another binary.
    ///
    /// # Panics
    /// If it does not run.
    pub fn detach(&mut self, host: &Host, daemon: Daemon) -> (Process, Vec<String>) {
        let process = self.running.remove(&(host.clone(), daemon)).expect("the daemon runs");
        (process, command_lines::of(self, host, daemon).1)
    }

    /// `kill -9`.
    pub fn kill(&mut self, host: &Host, daemon: Daemon) {
        if let Some(mut process) = self.running.remove(&(host.clone(), daemon)) {
            process.kill();
        }
    }

    /// Sends a signal.
    pub fn signal(&self, host: &Host, daemon: Daemon, which: Signal) {
        if let Some(process) = self.running.get(&(host.clone(), daemon)) {
            signal(process.id(), which);
        }
    }

    /// Whether a daemon runs.
    pub fn runs(&mut self, host: &Host, daemon: Daemon) -> bool {
        self.running.get_mut(&(host.clone(), daemon)).is_some_and(|process| !process.has_ended())
    }

    /// The process of a daemon.
    pub fn pid(&self, host: &Host, daemon: Daemon) -> Option<u32> {
        self.running.get(&(host.clone(), daemon)).map(Process::id)
    }

    /// Powers off a host: its link goes down and its daemons are killed.
    pub fn power_off(&mut self, host: &Host) {
        self.net.cable(&host.name(), false);
        host.daemons().iter().for_each(|daemon| self.kill(host, *daemon));
    }

    /// Powers on a host and starts its daemons, without waiting for them.
    pub fn power_on(&mut self, host: &Host) {
        self.net.cable(&host.name(), true);
        host.daemons().iter().for_each(|daemon| self.start(host, *daemon));
    }

    /// The network of a host that was powered off works again. Its daemons stay down.
    pub fn reconnect(&self, host: &Host) {
        self.net.cable(&host.name(), true);
    }

    /// Silently drops packets between `host` and all other hosts.
    pub fn partition(&self, host: &Host, cut: Partition) {
        let others: Vec<_> = self.hosts().into_iter().filter(|other| other != host).collect();
        let others: Vec<_> = others.iter().map(|other| self.net.address(other.octet())).collect();
        self.net.partition(&host.name(), cut, &others);
    }

    /// Stops dropping packets of `host`.
    pub fn heal(&self, host: &Host) {
        self.net.heal(&host.name());
    }

    /// Mounts a dedicated disk for a host's etcd member, which must not be running.
    fn mount_etcd_disk(&mut self, host: &Host, mebibytes: u64) {
        let disk = SmallDisk::mount(&self.host_dir(host).join("etcd"), mebibytes);
        self.disks.insert(host.clone(), disk);
    }

    /// The dedicated disk of a host.
    pub fn disk(&self, host: &Host) -> Option<&SmallDisk> {
        self.disks.get(host)
    }

    /// The tail of a daemon's log.
    pub fn log_end(&self, host: &Host, daemon: Daemon) -> String {
        log_end(&self.host_dir(host).join(format!("{daemon}.log")))
    }

    /// Waits until the control host `host` sees every node as up.
    pub fn all_nodes_up(&self, host: &Host) {
        until("every node is up", READY_WITHIN, || {
            output::check_nodes_up(&self.operator(host, &["node", "list"])?, usize::from(self.shape.nodes))
        });
    }

    /// Sets up the cell on empty hosts and joins every node.
    fn set_up(&mut self, progress: &mut dyn FnMut(&str)) {
        let control = self.control();
        let first = control[0].clone();
        self.must(&first, &command_lines::init(self, &first));
        for host in &control {
            self.must(&first, &command_lines::quorum_member(self, host));
            self.must(&first, &command_lines::bus_server(self, host));
        }
        progress(&format!("{} control hosts, {} nodes; the quorum starts", self.shape.control, self.shape.nodes));
        for host in &control {
            if self.shape.small_disks {
                self.mount_etcd_disk(host, QUORUM_DISK_MIB);
            }
            self.start(host, Daemon::Etcd);
            self.start(host, Daemon::Nats);
        }
        until("the quorum serves", READY_WITHIN, || self.command(&first, &["quorum", "users"]).map(drop));
        self.start_ready(&first, Daemon::Control);
        for host in self.hosts().into_iter().skip(1) {
            let token = self.must(&first, &command_lines::token(&host));
            self.must(&host, &command_lines::join(self, &host, &first, &token));
            progress(&format!("{} has joined as {}", host.name(), self.net.address(host.octet())));
            match host.kind {
                HostRole::Control => self.start_ready(&host, Daemon::Control),
                HostRole::Node => self.start(&host, Daemon::Agent),
            }
        }
        self.all_nodes_up(&first);
    }

    /// Runs a command on a host that must succeed, and returns its output.
    #[track_caller]
    pub fn must(&self, host: &Host, words: &[String]) -> String {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        retry_connect(|| self.command(host, &words))
            .unwrap_or_else(|text| panic!("{words:?} on {}: {text}", host.name()))
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        if self.owned {
            self.running.clear();
            Rig::remove(self.net.number(), &self.dir);
        }
    }
}

/// The hosts that have a directory in `dir`.
fn hosts_in(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Kills every process in one of the rig's namespaces, except `but`.
fn kill_all_in(namespace: &str, but: Option<u32>) {
    let output = Command::new("ip").args(["netns", "pids", namespace]).output().expect("iproute2 is installed");
    let pids = String::from_utf8_lossy(&output.stdout);
    let pids = pids.lines().filter_map(|pid| pid.trim().parse().ok());
    pids.filter(|pid| Some(*pid) != but).for_each(|pid| signal(pid, Signal::KILL));
}
