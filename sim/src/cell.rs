//! A simulated cell for fault injection: control processes over one store, and agents over fake machines that outlive
//! them.
//!
//! The wiring is that of the binary, with the same constructors; its disks and sockets are simulated. Killing makes a
//! process inert, breaks its connections, discards its unsynced data, and only then drops it. A paused process keeps
//! its state; the others eventually consider it dead, and one that holds no locked file may be replaced by another of
//! its name meanwhile: when it resumes it is a stale owner.

mod admission;
mod blobs;
mod bootstrap;
pub(crate) mod clocks;
mod control;
pub(crate) mod extension;
mod faulty_driver;
mod importing;
mod latencies;
mod layout;
mod member;
mod node;
mod offers;
mod power;
mod scratch;
pub(crate) mod views;
mod web;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driver::StopCause;
use driver_fake::FakeMachine;
use nodes::NodeSessions;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use world::{BoxFuture, World};

use crate::disk::SimDisk;
use crate::epochs::NodeEpochs;
use crate::exec::{Exec, Process};
use crate::net::{KEEPALIVE_NANOS, Net};
use crate::rng::Rng;
use crate::store::StoreDisk;
use crate::store::etcd::SimEtcd;
use crate::store::paths::PathCounts;
use crate::store::unsure::Doubts;

use bootstrap::IMAGE_BYTES;

pub use blobs::{BLOBS, ImageDirs};
pub(crate) use bootstrap::sha256;
pub use bootstrap::{FLAVOR, IMAGE, INSTANCES, LARGER, PROJECT, caller, member_of};
pub use control::{Control, SnapshotError, create_image, tenant};
pub(crate) use control::{indexes, workflows};
pub use faulty_driver::StartTimes;
pub use layout::{Daemon, Shape, Size};
pub use offers::Offers;
pub(crate) use power::NoFencer;
pub use scratch::Scratch;

/// How long a client waits when no API process is available.
const RETRY_PAUSE: std::time::Duration = std::time::Duration::from_millis(200);

/// How a request to the API ended for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<T> {
    /// It was answered.
    Received(T),
    /// No API process was available.
    Down,
    /// The connection broke: the outcome is unknown.
    Broken,
}

struct Machine {
    disk: Arc<SimDisk>,
    /// The epochs under which its agent has begun commands.
    epochs: Arc<Mutex<NodeEpochs>>,
    nodes: Vec<String>,
    /// Raised when the machine is booted.
    boot: u64,
    /// Whether running guests are restarted after a boot.
    resumes: bool,
}

#[derive(Default)]
struct ProcessTable {
    /// The disks of the control hosts.
    disks: BTreeMap<Daemon, Arc<SimDisk>>,
    processes: BTreeMap<Daemon, Process>,
    /// Processes that stay down until the whole cell is restarted.
    gone: BTreeSet<Daemon>,
    /// Agents whose machines are switched off.
    off: BTreeSet<Daemon>,
    /// Stale processes, whose names were taken over while they were unresponsive.
    strays: Vec<(Daemon, Process)>,
    /// The control processes that have not finished their start.
    starting: BTreeSet<Process>,
    /// Whether the cell has its initial records.
    is_seeded: bool,
    /// The API frontends.
    fronts: BTreeMap<Daemon, Control>,
    /// The node sessions of each coordinator.
    node_sessions: BTreeMap<Daemon, Arc<NodeSessions>>,
    nodes: BTreeMap<String, Arc<agent::Node>>,
    /// The spans of each node that has run.
    node_rings: BTreeMap<String, Arc<telemetry::Ring>>,
    /// The recorders of all coordinators that have run.
    recorders: Vec<Arc<recording::Recorder>>,
    /// Counts of the activities that kills interrupted, by process kind and activity.
    interrupted: BTreeMap<String, u64>,
}

impl ProcessTable {
    /// Takes the handles of `daemon`; drop them only when it is dead.
    fn take_handles(&mut self, daemon: Daemon, nodes: &[String]) -> impl Sized + use<> {
        let nodes: Vec<_> = nodes.iter().filter_map(|name| self.nodes.remove(name)).collect();
        (self.fronts.remove(&daemon), self.node_sessions.remove(&daemon), nodes)
    }
}

/// A cell.
pub struct Cell {
    /// The executor.
    pub exec: Exec,
    /// Its processes.
    pub size: Size,
    /// The world of everything that is never killed: machines, clients, the scenario itself.
    pub outside: World,
    /// The process of that world.
    pub outside_process: Process,
    /// The network.
    pub net: Arc<Net>,
    /// The fake machine under the agents.
    pub machine: Arc<FakeMachine>,
    /// The limits on the rate at which nodes start guests.
    pub start_times: StartTimes,
    /// Exported disks, on the machines.
    pub scratch: Arc<Scratch>,
    /// The directories of the image services.
    pub blobs: ImageDirs,
    /// The store's disk.
    pub store: Arc<StoreDisk>,
    /// The store of a cluster.
    pub(crate) etcd: Option<Arc<SimEtcd>>,
    pub(crate) paths: Arc<PathCounts>,
    /// Controls the fate of commits with an unknown outcome.
    pub doubts: Arc<Doubts>,
    /// The faults and checks of views.
    pub(crate) views: views::Views,
    /// The data that faults have damaged.
    pub damage: Mutex<crate::content::Damage>,
    /// The devices that the operator has declared.
    pub offers: Offers,
    pub(crate) guards: clocks::Guards,
    pub(crate) extension: Mutex<Option<extension::Extension>>,
    machines: Mutex<Vec<Machine>>,
    table: Mutex<ProcessTable>,
    rng: Mutex<Rng>,
    exits: mpsc::UnboundedSender<Daemon>,
}

impl Cell {
    /// A cell in which nothing runs yet. Processes that exit by themselves are sent to the receiver.
    pub fn new(exec: &Exec, size: Size) -> (Arc<Cell>, mpsc::UnboundedReceiver<Daemon>) {
        let (outside_process, outside) = exec.process("outside", &SimDisk::new(exec.seed(), "outside"));
        let machine = FakeMachine::new(&outside);
        latencies::apply(&machine);
        let scratch = Scratch::new(exec.seed());
        let exports = Arc::clone(&scratch);
        machine.export_with(Arc::new(move |path: &std::path::Path, content: Vec<u8>| {
            exports.put(path, content.into());
            Ok(())
        }));
        let machines = (0..size.agents).map(|agent| {
            let disk = SimDisk::new(exec.seed(), &format!("agent{agent}"));
            let epochs: Arc<Mutex<NodeEpochs>> = Arc::default();
            let follower = Arc::clone(&epochs);
            disk.set_observer(Arc::new(move |records| follower.lock().follow(records)));
            let nodes = (0..size.nodes).map(|node| format!("n{agent}-{node}")).collect();
            Machine { disk, epochs, nodes, boot: 1, resumes: false }
        });
        let (exits, exited) = mpsc::unbounded_channel();
        let first = size.control.players(pki::Role::Api).swap_remove(0);
        let net = Net::new(exec, outside_process);
        let store = StoreDisk::new(exec);
        let doubts = Arc::default();
        let etcd = (size.control == Shape::Cluster).then(|| {
            store.audit_trail().expect_merging();
            let store = Arc::clone(&store);
            SimEtcd::new(exec, &net, &doubts, Box::new(move |batch| store.mirror(batch)))
        });
        let cell = Cell {
            net,
            scratch,
            blobs: ImageDirs::new(exec.seed(), (first, &sha256(IMAGE_BYTES).to_string(), IMAGE_BYTES), size.bucket),
            store,
            etcd,
            paths: Arc::default(),
            doubts,
            views: views::Views::default(),
            start_times: StartTimes::default(),
            machines: Mutex::new(machines.collect()),
            damage: Mutex::default(),
            offers: Offers::default(),
            guards: clocks::Guards::default(),
            extension: Mutex::default(),
            table: Mutex::default(),
            rng: Mutex::new(Rng::new(exec.seed(), "cell")),
            exec: exec.clone(),
            size,
            outside,
            outside_process,
            machine,
            exits,
        };
        (Arc::new(cell), exited)
    }

    /// Ends everything, which breaks the reference cycles between the network and its listeners.
    pub fn end(&self) {
        *self.extension.lock() = None;
        *self.views.auditor.lock() = None;
        self.exec.end();
        self.net.end();
    }

    /// Takes the recorders of all coordinators that have run.
    pub fn take_recorders(&self) -> Vec<Arc<recording::Recorder>> {
        std::mem::take(&mut self.table.lock().recorders)
    }

    /// The spans of all nodes that have run.
    pub fn node_rings(&self) -> Vec<Arc<telemetry::Ring>> {
        self.table.lock().node_rings.values().cloned().collect()
    }

    /// Frees the simulator's own history, so that the heap shows the product's. Violations are retained.
    pub fn forget_history(&self) {
        self.exec.clear_lines();
        self.store.forget_history();
        self.machines.lock().iter().for_each(|machine| machine.epochs.lock().begun.clear());
    }

    /// All processes that a cell has.
    pub fn daemons(&self) -> Vec<Daemon> {
        let agents = (0..self.size.agents).map(Daemon::Agent);
        self.size.control.processes().into_iter().chain(agents).collect()
    }

    /// The names of all nodes.
    pub fn nodes(&self) -> Vec<String> {
        self.machines.lock().iter().flat_map(|machine| machine.nodes.clone()).collect()
    }

    /// The names of all processes and nodes that serve calls.
    pub fn names(&self) -> Vec<String> {
        let control = self.size.control.processes();
        control.iter().map(Daemon::to_string).chain(self.nodes()).collect()
    }

    pub(crate) fn nodes_of(&self, daemon: Daemon) -> Vec<String> {
        let Daemon::Agent(number) = daemon else { return Vec::new() };
        self.machines.lock()[number].nodes.clone()
    }

    /// Starts `daemon`, unless it runs, is permanently down, or has no power.
    pub fn start(self: &Arc<Self>, daemon: Daemon) {
        {
            let table = self.table.lock();
            if table.processes.contains_key(&daemon) || table.gone.contains(&daemon) || table.off.contains(&daemon) {
                return;
            }
        }
        let name = daemon.to_string();
        self.exec.note(&name, "start", "");
        let cell = Arc::clone(self);
        let (process, main): (Process, BoxFuture<'static, String>) = match daemon {
            Daemon::Store
            | Daemon::Control(_)
            | Daemon::Api(_)
            | Daemon::Coordinator(_)
            | Daemon::Scheduler
            | Daemon::Liveness(_) => {
                let disk = Arc::clone(
                    self.table.lock().disks.entry(daemon).or_insert_with(|| SimDisk::new(self.exec.seed(), &name)),
                );
                disk.crash();
                let (process, world) = self.exec.process(&name, &disk);
                let world = self.guards.resume(daemon, &world).world();
                (process, Box::pin(control::run(cell, daemon, process, world)))
            }
            Daemon::Agent(number) => {
                let (disk, nodes, boot) = {
                    let machines = self.machines.lock();
                    let machine = &machines[number];
                    (Arc::clone(&machine.disk), machine.nodes.clone(), machine.boot)
                };
                let (process, world) = self.exec.process(&name, &disk);
                (process, Box::pin(node::run(cell, process, world, nodes, format!("boot-{boot}"))))
            }
        };
        self.table.lock().processes.insert(daemon, process);
        let cell = Arc::clone(self);
        self.exec.spawn(
            process,
            Box::pin(async move {
                let reason = main.await;
                cell.exec.note(&daemon.to_string(), "exit", &reason);
                if cell.is(daemon, process) {
                    let _the_run_has_ended = cell.exits.send(daemon);
                }
                std::future::pending().await
            }),
        );
    }

    /// Restarts the processes that exit by themselves, as their units would.
    pub(crate) fn supervise(self: &Arc<Self>, mut exited: mpsc::UnboundedReceiver<Daemon>) {
        let supervised = Arc::clone(self);
        self.outside.spawn("supervisor", async move {
            while let Some(daemon) = exited.recv().await {
                supervised.kill(daemon);
                supervised.outside.sleep(std::time::Duration::from_secs(1)).await;
                supervised.start(daemon);
            }
        });
    }

    /// Ends `daemon` as `kill -9` and a power cut together would. Returns whether it was running.
    pub fn kill(&self, daemon: Daemon) -> bool {
        let (process, handles) = {
            let names = self.nodes_of(daemon);
            let mut table = self.table.lock();
            let Some(process) = table.processes.remove(&daemon) else { return false };
            (process, table.take_handles(daemon, &names))
        };
        let activities = self.activities(daemon, process);
        self.exec.note(&daemon.to_string(), "kill", &activities.join(", "));
        {
            let mut table = self.table.lock();
            let name = daemon.to_string();
            let kind = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
            for activity in activities {
                *table.interrupted.entry(format!("{kind} in {activity}")).or_default() += 1;
            }
        }
        // Make the process inert first; only then drop its tasks.
        self.exec.disable(process);
        self.net.died(process);
        match daemon {
            Daemon::Store => self.store.crash(),
            Daemon::Agent(number) => self.disk(number).crash(),
            Daemon::Control(_) | Daemon::Api(_) | Daemon::Coordinator(_) | Daemon::Scheduler | Daemon::Liveness(_) => {}
        }
        self.exec.drop_tasks(process);
        drop(handles);
        true
    }

    /// Keeps `daemon` down until the whole cell is restarted: others must take over its duties.
    pub fn keep_down(&self, daemon: Daemon) {
        self.exec.note(&daemon.to_string(), "gone", "it does not come back");
        self.table.lock().gone.insert(daemon);
    }

    /// The processes that are permanently down.
    pub fn gone(&self) -> BTreeSet<Daemon> {
        self.table.lock().gone.clone()
    }

    /// Ends `process`, whether it is the current one of its name or a stale one.
    pub fn kill_process(&self, process: Process) {
        let Some(daemon) = self.daemon_of(process) else { return };
        if self.is(daemon, process) {
            self.kill(daemon);
            return;
        }
        self.table.lock().strays.retain(|(_, stray)| *stray != process);
        self.end_stray(daemon, process);
    }

    /// Pauses `daemon` for a while, as `SIGSTOP` does. Returns whether it was running.
    pub fn pause(self: &Arc<Self>, daemon: Daemon, span_nanos: u64) -> bool {
        let Some(process) = self.table.lock().processes.get(&daemon).copied() else { return false };
        if self.exec.is_paused(process) {
            return false;
        }
        self.exec.note(&daemon.to_string(), "pause", &format!("for {} ms", span_nanos / 1_000_000));
        self.exec.pause(process);
        let cell = Arc::clone(self);
        let resume = async move {
            let unseen = span_nanos.min(KEEPALIVE_NANOS.0);
            cell.exec.sleep(cell.outside_process, unseen).await;
            if unseen < span_nanos && cell.exec.is_paused(process) {
                cell.net.unreachable(process);
                cell.exec.sleep(cell.outside_process, span_nanos - unseen).await;
            }
            cell.resume(daemon, process);
        };
        self.exec.spawn(self.outside_process, Box::pin(resume));
        true
    }

    /// Whether the current process of `daemon` is paused.
    pub(crate) fn is_paused(&self, daemon: Daemon) -> bool {
        let process = self.table.lock().processes.get(&daemon).copied();
        process.is_some_and(|process| self.exec.is_paused(process))
    }

    /// Resumes the paused processes whose names were taken over.
    pub fn wake_strays(&self) {
        let strays = self.table.lock().strays.clone();
        strays.into_iter().for_each(|(daemon, process)| self.resume(daemon, process));
    }

    fn resume(&self, daemon: Daemon, process: Process) {
        if self.exec.is_paused(process) {
            self.exec.note(&daemon.to_string(), "resume", if self.is(daemon, process) { "" } else { "a stale one" });
            self.exec.resume(process);
        }
    }

    /// Starts another process under the name of `daemon`, which keeps running but is presumed dead. Returns whether
    /// that is possible.
    pub fn replace(self: &Arc<Self>, daemon: Daemon) -> bool {
        if !daemon.can_be_doubled() {
            return false;
        }
        {
            let mut table = self.table.lock();
            let Some(process) = table.processes.remove(&daemon) else { return false };
            table.strays.push((daemon, process));
            // Drop the stale process's handles, so that its clients find the new one. Its own tasks hold the rest.
            let handles = table.take_handles(daemon, &[]);
            drop(table);
            drop(handles);
        }
        self.exec.note(&daemon.to_string(), "replace", "it is presumed dead");
        self.start(daemon);
        true
    }

    /// Ends the processes whose names were taken over.
    pub fn end_strays(&self) {
        let strays = std::mem::take(&mut self.table.lock().strays);
        strays.into_iter().for_each(|(daemon, process)| self.end_stray(daemon, process));
    }

    fn end_stray(&self, daemon: Daemon, process: Process) {
        self.exec.note(&daemon.to_string(), "kill", "the stale one");
        self.exec.disable(process);
        self.net.died(process);
        self.exec.drop_tasks(process);
    }

    fn is(&self, daemon: Daemon, process: Process) -> bool {
        self.table.lock().processes.get(&daemon) == Some(&process)
    }

    /// The daemon that `process` is an incarnation of, even if it is stale.
    pub fn daemon_of(&self, process: Process) -> Option<Daemon> {
        let table = self.table.lock();
        let present = table.processes.iter().map(|(daemon, process)| (*daemon, *process));
        present.chain(table.strays.iter().copied()).find(|(_, of)| *of == process).map(|(daemon, _)| daemon)
    }

    fn activities(&self, daemon: Daemon, process: Process) -> Vec<String> {
        let mut activities = self.net.busy_with(process);
        match daemon {
            Daemon::Store if self.store.is_busy() => activities.push("store sync".into()),
            Daemon::Agent(number) if self.disk(number).is_busy() => activities.push("log sync".into()),
            Daemon::Store
            | Daemon::Agent(_)
            | Daemon::Control(_)
            | Daemon::Api(_)
            | Daemon::Coordinator(_)
            | Daemon::Scheduler
            | Daemon::Liveness(_) => {}
        }
        activities
    }

    /// Reboots the machine under an agent: its guests stop, and its networks are lost.
    pub fn boot(&self, number: usize) {
        self.kill(Daemon::Agent(number));
        let nodes = {
            let machine = &mut self.machines.lock()[number];
            machine.boot += 1;
            machine.nodes.clone()
        };
        self.exec.note(&Daemon::Agent(number).to_string(), "boot", "the machine loses power");
        nodes.iter().for_each(|node| self.machine.boot(node));
    }

    /// The same, and the agent stays down until [`Cell::switch_on`].
    pub fn switch_off(&self, number: usize) {
        self.table.lock().off.insert(Daemon::Agent(number));
        self.boot(number);
    }

    /// The machine has power again.
    pub fn switch_on(self: &Arc<Self>, number: usize) {
        self.table.lock().off.remove(&Daemon::Agent(number));
        self.start(Daemon::Agent(number));
    }

    /// From its next start on, this agent restarts the guests that ran before a boot.
    pub fn resumes_guests(&self, number: usize) {
        self.machines.lock()[number].resumes = true;
    }

    /// All guests of `nodes` that run power themselves off.
    pub fn guests_end(&self, nodes: &[String]) {
        for node in nodes {
            for guest in self.machine.guests(node).into_keys() {
                if self.machine.end(node, guest, StopCause::PoweredOff) {
                    self.exec.note(node, "fault", &format!("guest {guest} ends by itself"));
                }
            }
        }
    }

    /// The disk of an agent's machine.
    pub fn disk(&self, number: usize) -> Arc<SimDisk> {
        Arc::clone(&self.machines.lock()[number].disk)
    }

    /// Restarts every process: some interrupted activities are only resolved then.
    pub fn restart(self: &Arc<Self>) {
        self.table.lock().gone.clear();
        for daemon in self.daemons() {
            self.kill(daemon);
            self.start(daemon);
        }
    }

    /// The invariants that were violated during the run: balanced accounts at every commit, no action under a stale
    /// epoch, and one audit log entry for each change.
    pub fn violations(&self) -> Vec<String> {
        let machines = self.machines.lock();
        let nodes = machines.iter().filter_map(|machine| machine.epochs.lock().first.clone());
        let commits = [self.store.unbalanced(), self.store.stale(), self.store.audit_trail().violation()];
        commits.into_iter().flatten().chain(nodes).collect()
    }

    /// Clears all faults and resumes all paused processes.
    pub fn heal(&self) {
        self.end_strays();
        let present: Vec<_> = self.table.lock().processes.iter().map(|(daemon, process)| (*daemon, *process)).collect();
        present.into_iter().for_each(|(daemon, process)| self.resume(daemon, process));
        self.net.heal();
        self.store.heal();
        self.etcd.iter().for_each(|etcd| etcd.heal());
        self.doubts.heal();
        self.blobs.heal();
        self.machines.lock().iter().for_each(|machine| machine.disk.heal());
        self.machine.faults(|faults| {
            faults.next.clear();
            faults.disk_full = false;
            faults.broken.clear();
        });
    }

    /// One of the processes that answer tenants, drawn from the seed.
    fn front(&self) -> Option<Control> {
        let table = self.table.lock();
        let fronts: Vec<&Control> = table.fronts.values().collect();
        (!fronts.is_empty()).then(|| (*self.rng.lock().pick(&fronts)).clone())
    }

    /// Control processes that are down or starting, and nodes that are not connected to every coordinator.
    pub fn absent(&self) -> Vec<String> {
        let table = self.table.lock();
        let mut absent = Vec::new();
        let there = |daemon: &Daemon| !table.gone.contains(daemon);
        for daemon in self.size.control.processes().into_iter().filter(there) {
            if table.processes.get(&daemon).is_none_or(|process| table.starting.contains(process)) {
                absent.push(format!("{daemon} does not run"));
            }
        }
        for daemon in self.size.control.players(pki::Role::Coordinator).into_iter().filter(there) {
            let connected = table.node_sessions.get(&daemon).map(|sessions| sessions.all()).unwrap_or_default();
            let missing = self.nodes().into_iter().filter(|node| !connected.contains(node));
            absent.extend(missing.map(|node| format!("{node} is not connected to {daemon}")));
        }
        for daemon in self.size.control.players(pki::Role::Api) {
            if !table.fronts.contains_key(&daemon) {
                absent.push(format!("{daemon} does not answer"));
            }
        }
        absent
    }

    /// The nodes that run now.
    pub fn running_nodes(&self) -> BTreeMap<String, Arc<agent::Node>> {
        self.table.lock().nodes.clone()
    }

    /// Replaces the devices of `node` with `count` devices whose names start with `prefix`.
    pub fn declare_devices(&self, node: &str, prefix: &str, count: usize) {
        self.exec.note("operator", "offer", &format!("{node}: {count} devices"));
        self.offers.declare(node, prefix, count, self.running_nodes().get(node).map(Arc::as_ref));
    }

    /// Replaces the parts of `node`.
    pub fn declare_parts(&self, node: &str, parts: Vec<driver::Part>) {
        self.exec.note("operator", "offer", &format!("{node}: {} parts", parts.len()));
        self.offers.replace(node, parts, self.running_nodes().get(node).map(Arc::as_ref));
    }

    /// The activities that kills interrupted, with counts.
    pub fn interrupted(&self) -> BTreeMap<String, u64> {
        self.table.lock().interrupted.clone()
    }

    /// Sends a request to the API and waits for its end, as a client over a network would.
    pub async fn ask<T: Send + 'static>(
        &self,
        request: impl FnOnce(Control) -> BoxFuture<'static, T> + Send,
    ) -> Answer<T> {
        self.travel().await;
        let Some(control) = self.front() else {
            self.outside.sleep(RETRY_PAUSE).await;
            return Answer::Down;
        };
        let process = control.process;
        let view = Arc::clone(control.servers.view());
        let request = world::origin::scope(self.store.audit_trail().next_origin(), request(control));
        let (reply, answer) = tokio::sync::oneshot::channel();
        self.exec.spawn(process, Box::pin(async move { drop(reply.send(request.await)) }));
        let Ok(value) = answer.await else {
            self.travel().await;
            return Answer::Broken;
        };
        self.paths.note_answer(&view);
        self.travel().await;
        // The answer may have been lost with its sender.
        if !self.exec.is_alive(process) && self.rng.lock().chance(1, 2) {
            return Answer::Broken;
        }
        Answer::Received(value)
    }

    /// The same for the image service.
    pub async fn ask_images<T: Send + 'static>(
        &self,
        request: impl FnOnce(Control, Arc<images::Images>) -> BoxFuture<'static, T> + Send,
    ) -> Answer<T> {
        self.ask(|control| {
            let images = Arc::clone(&control.images);
            request(control, images)
        })
        .await
    }

    async fn travel(&self) {
        let span = self.rng.lock().span_nanos(20, 3000);
        self.exec.sleep(self.outside_process, span).await;
    }

    fn register_frontend(&self, daemon: Daemon, control: Control) {
        if self.is(daemon, control.process) {
            self.table.lock().fronts.insert(daemon, control);
        }
    }

    fn register_sessions(&self, daemon: Daemon, process: Process, sessions: Arc<NodeSessions>) {
        if self.is(daemon, process) {
            self.table.lock().node_sessions.insert(daemon, sessions);
        }
    }

    fn node_runs(&self, name: &str, node: &Arc<agent::Node>) {
        self.offers.apply(node);
        self.table.lock().nodes.insert(name.to_owned(), Arc::clone(node));
    }
}
