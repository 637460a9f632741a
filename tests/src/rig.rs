//! A cell of many hosts on this machine.
//!
//! Each host is a network namespace with an address and a directory of its own; nothing is shared between them that hosts of
//! a data centre would not share. Control hosts have a member of the quorum (etcd), a server of the bus (NATS) and every
//! control role; nodes have an agent. They come into the cell as real ones do: with `init`, a token each, and `join`.
//!
//! A [`Rig`] ends with what started it, or is left running with [`Rig::leave`] and taken away later with [`Rig::remove`].
//! Deliberately absent: anything that a host does differently because it is none.

pub mod booted;
mod crowd;
pub mod doors;
mod guarded;
mod host;
pub mod losses;
pub mod moves;
mod net;
pub mod outside;
mod quorum;
pub mod roles;
pub mod site;
mod space;
mod words;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::process::{Process, signal};
use crate::wait::once_reached;
use crate::{Client, Cut, Signal, SmallDisk, binary, until};

pub use crowd::{Crowd, Tally};
use host::{API, ETCD_CLIENTS, JOIN, at};
pub use host::{Daemon, Host, Kind};
pub use losses::Measure;
pub use net::Net;

/// Debug builds on a busy machine, a cluster that elects a leader among them.
const READY_WITHIN: Duration = Duration::from_secs(90);

/// More than a rig writes: a member keeps its log in files of 64 MiB.
const QUORUM_DISK_MIB: u64 = 1024;

/// What a rig is made of.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Control hosts, 1 to 9.
    pub control: u8,
    /// Nodes, up to 99.
    pub nodes: u8,
    /// Whether nodes run real guests.
    pub real: bool,
    /// Whether members of the quorum have disks of their own, which can be filled, and are in memory. Not for a rig that is
    /// left running.
    pub small_disks: bool,
}

/// A cell of many hosts.
pub struct Rig {
    net: Net,
    dir: PathBuf,
    shape: Shape,
    running: BTreeMap<(Host, Daemon), Process>,
    /// Disks of their own, by host.
    disks: BTreeMap<Host, SmallDisk>,
    /// Whether it is taken away when it is dropped.
    owned: bool,
}

impl Rig {
    /// Makes the hosts and the cell, and waits until every node is there.
    ///
    /// # Panics
    /// Without root, etcd or NATS; and where something does not come up.
    pub fn build(number: u8, dir: &Path, shape: Shape, say: &mut dyn FnMut(&str)) -> Rig {
        let net = Net::make(number);
        let mut rig =
            Rig { net, dir: dir.to_path_buf(), shape, running: BTreeMap::new(), disks: BTreeMap::new(), owned: true };
        for host in rig.hosts() {
            std::fs::create_dir_all(rig.host_dir(&host)).expect("the rig's directory can be written");
            rig.net.plug(&host.name(), host.place());
            if shape.real && host.kind == Kind::Node {
                space::make(&rig.namespace(&host), &rig.host_dir(&host));
            }
        }
        rig.found(say);
        rig
    }

    /// Takes away the rig `number` whose hosts' directories are in `dir`: every process in its namespaces, what these have
    /// made of networks and guests, and the namespaces.
    pub fn remove(number: u8, dir: &Path) {
        let net = Net::of(number);
        for host in hosts_in(dir) {
            let namespace = net.namespace(&host);
            kill_all_in(&namespace, space::keeper(&dir.join(&host)));
            let home = dir.join(&host).join("home");
            if home.join("agents").exists() {
                let enter = space::enter(&namespace, &dir.join(&host));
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

    /// Lets it run on when this process ends.
    pub fn leave(mut self) {
        self.owned = false;
        std::mem::take(&mut self.running).into_values().for_each(Process::leave);
    }

    /// All hosts: control hosts first.
    pub fn hosts(&self) -> Vec<Host> {
        let of = |kind, count| (1..=count).map(move |number| Host { kind, number });
        of(Kind::Control, self.shape.control).chain(of(Kind::Node, self.shape.nodes)).collect()
    }

    /// The control hosts.
    pub fn control(&self) -> Vec<Host> {
        self.hosts().into_iter().filter(|host| host.kind == Kind::Control).collect()
    }

    /// The namespace that is a host.
    pub fn namespace(&self, host: &Host) -> String {
        self.net.namespace(&host.name())
    }

    /// Where hosts reach this machine.
    pub fn machine(&self) -> std::net::Ipv4Addr {
        self.net.address(net::MACHINE)
    }

    /// The words that lead onto a host.
    pub fn enter(&self, host: &Host) -> Vec<String> {
        space::enter(&self.namespace(host), &self.host_dir(host))
    }

    /// Where a host keeps everything.
    pub fn host_dir(&self, host: &Host) -> PathBuf {
        self.dir.join(host.name())
    }

    /// The home of the cell on a host.
    pub fn home(&self, host: &Host) -> PathBuf {
        self.host_dir(host).join("home")
    }

    /// The address of a host.
    pub fn address(&self, host: &Host) -> std::net::Ipv4Addr {
        self.net.address(host.place())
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
        format!("https://{}", at(self.net.address(host.place()), API))
    }

    /// An administrator at one control host's API.
    pub fn admin(&self, host: &Host) -> Client {
        let first = self.home(&self.hosts()[0]);
        let password = std::fs::read_to_string(first.join("admin-password")).expect("the admin's password");
        Client::anonymous(&self.url(host), &first.join("pki/authority.crt")).login("admin", password.trim(), "admin")
    }

    /// A command of the program on a host, with its home: what it has said, if it has ended well.
    pub fn command(&self, host: &Host, words: &[&str]) -> Result<String, String> {
        self.program(host, &[words, &["--home", &self.home(host).display().to_string()]].concat())
    }

    /// The program on a host, with these words and no others.
    pub fn program(&self, host: &Host, words: &[&str]) -> Result<String, String> {
        let enter = self.enter(host);
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(binary::path()).args(words);
        let output = command.output().map_err(|error| error.to_string())?;
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(said(&output.stdout)) } else { Err(said(&output.stderr)) }
    }

    /// What a command prints, however it ends.
    pub fn said(&self, host: &Host, words: &[&str]) -> String {
        let enter = self.enter(host);
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(binary::path()).args(words).arg("--home").arg(self.home(host));
        String::from_utf8_lossy(&command.output().expect("the program is there").stdout).into_owned()
    }

    /// An operator's question, as JSON.
    pub fn operator(&self, host: &Host, words: &[&str]) -> Result<Value, String> {
        let said = self.command(host, &[words, &["--output", "json"]].concat())?;
        serde_json::from_str(&said).map_err(|error| format!("{error}: {said}"))
    }

    /// Starts a daemon of a host, without waiting for it.
    pub fn start(&mut self, host: &Host, daemon: Daemon) {
        let (program, words) = words::of(self, host, daemon);
        let log = self.host_dir(host).join(format!("{daemon}.log"));
        let process = Process::start_behind(&self.enter(host), &self.namespace(host), &program, &words, &log);
        self.running.insert((host.clone(), daemon), process);
    }

    /// Starts a daemon of ours and waits until it says that it is ready.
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
        (process, words::of(self, host, daemon).1)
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

    /// The host loses its power: its cable is dead, and whatever ran is gone.
    pub fn power_off(&mut self, host: &Host) {
        self.net.cable(&host.name(), false);
        host.daemons().iter().for_each(|daemon| self.kill(host, *daemon));
    }

    /// The host has power again; its daemons start, and nobody waits for them.
    pub fn power_on(&mut self, host: &Host) {
        self.net.cable(&host.name(), true);
        host.daemons().iter().for_each(|daemon| self.start(host, *daemon));
    }

    /// The network of a host that was powered off works again. Its daemons stay down.
    pub fn reconnect(&self, host: &Host) {
        self.net.cable(&host.name(), true);
    }

    /// From now on packets between `host` and all others are lost without a word.
    pub fn cut(&self, host: &Host, cut: Cut) {
        let others: Vec<_> = self.hosts().into_iter().filter(|other| other != host).collect();
        let others: Vec<_> = others.iter().map(|other| self.net.address(other.place())).collect();
        self.net.cut(&host.name(), cut, &others);
    }

    /// No packet of `host` is lost any more.
    pub fn heal(&self, host: &Host) {
        self.net.heal(&host.name());
    }

    /// Gives the member of the quorum on a host, which does not run, a disk of its own.
    fn give_quorum_disk(&mut self, host: &Host, mebibytes: u64) {
        let disk = SmallDisk::mount(&self.host_dir(host).join("etcd"), mebibytes);
        self.disks.insert(host.clone(), disk);
    }

    /// The disk that a host was given.
    pub fn disk(&self, host: &Host) -> Option<&SmallDisk> {
        self.disks.get(host)
    }

    /// The last of what a daemon has logged.
    pub fn log_end(&self, host: &Host, daemon: Daemon) -> String {
        let text = std::fs::read_to_string(self.host_dir(host).join(format!("{daemon}.log"))).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(25)..].join("\n")
    }

    /// Waits until every node takes servers, as the control host `host` sees it.
    pub fn all_nodes_up(&self, host: &Host) {
        until("every node is there", READY_WITHIN, || {
            let nodes = self.operator(host, &["node", "list"])?;
            let up = nodes.as_array().into_iter().flatten().filter(|node| node["up"] == true).count();
            if up == usize::from(self.shape.nodes) { Ok(()) } else { Err(nodes.to_string()) }
        });
    }

    /// From empty hosts to a cell with every node.
    fn found(&mut self, say: &mut dyn FnMut(&str)) {
        let control = self.control();
        let first = control[0].clone();
        self.must(&first, &words::init(self, &first));
        for host in &control {
            self.must(&first, &words::quorum_member(self, host));
            self.must(&first, &words::bus_server(self, host));
        }
        say(&format!("{} control hosts, {} nodes; the quorum starts", self.shape.control, self.shape.nodes));
        for host in &control {
            if self.shape.small_disks {
                self.give_quorum_disk(host, QUORUM_DISK_MIB);
            }
            self.start(host, Daemon::Etcd);
            self.start(host, Daemon::Nats);
        }
        until("the quorum serves", READY_WITHIN, || self.command(&first, &["quorum", "users"]).map(drop));
        self.start_ready(&first, Daemon::Control);
        for host in self.hosts().into_iter().skip(1) {
            let token = self.must(&first, &words::token(&host));
            self.must(&host, &words::join(self, &host, &first, &token));
            say(&format!("{} has joined as {}", host.name(), self.net.address(host.place())));
            match host.kind {
                Kind::Control => self.start_ready(&host, Daemon::Control),
                Kind::Node => self.start(&host, Daemon::Agent),
            }
        }
        self.all_nodes_up(&first);
    }

    #[track_caller]
    fn must(&self, host: &Host, words: &[String]) -> String {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        once_reached(|| self.command(host, &words))
            .unwrap_or_else(|said| panic!("{words:?} on {}: {said}", host.name()))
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

/// Ends what runs in a namespace of ours, but for one process.
fn kill_all_in(namespace: &str, but: Option<u32>) {
    let output = Command::new("ip").args(["netns", "pids", namespace]).output().expect("iproute2 is installed");
    let pids = String::from_utf8_lossy(&output.stdout);
    let pids = pids.lines().filter_map(|pid| pid.trim().parse().ok());
    pids.filter(|pid| Some(*pid) != but).for_each(|pid| signal(pid, Signal::KILL));
}
