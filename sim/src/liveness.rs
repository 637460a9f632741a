//! The liveness logic alone, on simulated machines: many processes, a few instances, and fault storms.
//!
//! The product's [`liveness::core::Core`] and [`names::Directory`] run here. Around them is a model of their shells
//! ([`client`], [`shell`], [`tries`], [`mesh`]) and of machines and networks ([`net`], [`tcp`]), as a plain event
//! queue: no tasks, no messages on a wire. It is cheap enough for a hundred thousand sessions, and for half an hour of
//! storm in seconds. The same seed gives the same run.
//!
//! - [`storm`]: the faults and their timing.
//! - [`check`]: the invariants at every event, and at the end.
//! - [`figures`]: failure detection latency, and idle cost.
//!
//! Out of scope: real sockets and real schedulers. Tests with whole processes cover the shell.

mod check;
mod client;
pub mod figures;
mod mesh;
mod net;
mod queue;
mod shell;
pub mod storm;
mod tcp;
#[cfg(test)]
mod tests;
mod tries;

use std::collections::BTreeSet;

use ::liveness::core::{News, ProbeResult, SessionRequest, StatementBatch};
use names::{Listing, Version};
use pki::Role;
use world::{Mono, Wall};

use crate::rng::Rng;
use check::Checks;
use client::Process;
use net::{Host, MILLI, Net, SECOND};
use queue::Queue;
use shell::Instance;
use tcp::{Side, Tcp};

pub use check::{Distribution, Outcome};

/// A process, by number: instances are processes too, and come first.
type P = usize;
/// An instance, by number.
type I = usize;
/// A connection, by number.
type C = usize;

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The random seed.
    pub seed: u64,
    /// Liveness instances, each on a machine of its own.
    pub instances: usize,
    /// Machines; the first are those of the instances, and processes are spread over all.
    pub machines: usize,
    /// Processes other than the instances.
    pub processes: usize,
    /// How many of them subscribe to all changes.
    pub watchers: usize,
    /// The packet latency between machines, in microseconds; it varies from half to one and a half times this.
    pub latency_us: u64,
}

/// A message on a session's connection.
enum Message {
    Connect(Box<SessionRequest>, Option<Version>),
    Head,
    Welcome(u64, u64),
    News(Box<News>),
    Question(u64, Option<P>),
    Nudge,
    Ended(bool),
    Refused,
    Report(Option<Box<(Listing, u64)>>, Option<(u64, ProbeResult)>),
    Leave,
    Ping,
    Pong,
    /// The other end was closed.
    End,
}

impl Message {
    /// Bytes on the wire without packet headers, estimated from HTTP/2 frames and TLS records.
    fn bytes(&self) -> u64 {
        match self {
            Message::Connect(..) => 600,
            Message::Head => 60,
            Message::Welcome(..) | Message::Ended(_) | Message::Refused => 70,
            Message::News(news) => 60 + 150 * news.changes.len() as u64,
            Message::Question(..) | Message::Nudge => 45,
            // The call, and the answer to it.
            Message::Report(facts, _) => 230 + if facts.is_some() { 150 } else { 0 },
            Message::Leave => 200,
            Message::Ping | Message::Pong => 39,
            Message::End => 24,
        }
    }
}

/// An incarnation of a process or of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Actor {
    Process(P, u64),
    Instance(I, u64),
}

/// An action of an actor, which waits while the actor is paused.
enum Action {
    /// A message arrived on a connection.
    Received(C, Side, Message),
    /// A process looks for an instance, after a pause.
    Reconnect(u64),
    /// A connection to an instance is established; or was refused, or failed.
    Connected(u64, I),
    Failed(u64),
    /// The response headers have timed out.
    HeadLate(u64),
    /// HTTP/2 pings.
    Ping(C, Side),
    PingLate(C, Side, u64),
    /// The process has finished a probe on behalf of an instance.
    Answer(u64, ProbeResult),
    /// A timer of an instance, set for this moment.
    Tick(u64),
    /// A probe has a result.
    ProbeResult(P, u64, String, ProbeResult),
    /// Another instance asks to reach a process.
    Reach(I, u64, P, u64),
    /// The mesh: another instance sent an update, or is silent, or is called again.
    Hear(I, u64, Box<StatementBatch>),
    Deaf(I),
    Follow(I),
    WatchDeaf(I),
}

/// An event of the simulation.
enum Event {
    /// A packet arrives.
    Arrive(C, Side, u64),
    /// It is sent again.
    Again(C, Side, u64),
    /// A machine that does not know the connection has answered with a reset.
    Reset(C, Side),
    Action(Actor, Action),
    /// An attempt to connect to an instance.
    Syn(P, u64, I, u32),
    /// One connection of a probe; the last of them ends it.
    Probe(Box<tries::ProbeAttempt>, u32),
    /// Clients check whether their instances' machines are still heard.
    Callers,
    /// The next step of the storm.
    Storm(storm::Step),
    /// A reader that polls rarely.
    Reader(I),
    /// An abandoned attempt arrives late.
    Late(I, Box<SessionRequest>),
    LateEnd(I, u64, Box<SessionRequest>),
    /// An update between instances waits in the kernel until it is read.
    Mesh(I, I),
}

/// A connection between a process and an instance.
struct Link {
    tcp: Tcp<Message>,
    process: (P, u64),
    instance: (I, u64),
    /// Within one process nothing is sent over a network.
    local: bool,
    /// When each end last read something, and pings that are not answered.
    read: [u64; 2],
    pinged: [Option<u64>; 2],
}

/// A run.
pub struct Lab {
    plan: Plan,
    now: u64,
    queue: Queue<Event>,
    net: Net,
    rng: Rng,
    client_rng: Rng,
    storm_rng: Rng,
    processes: Vec<Process>,
    instances: Vec<Instance>,
    links: Vec<Link>,
    /// Links that are open at one end at least.
    open: BTreeSet<C>,
    checks: Checks,
    /// The wall clock skew of each instance, in microseconds.
    skew: Vec<i64>,
    storm: Option<storm::Storm>,
    rolling: usize,
}

/// The wall clock at the start, in microseconds.
const WALL_START: i64 = 1_800_000_000_000_000;
/// How often clients are checked.
const CALLERS_EVERY: u64 = 500 * MILLI;

impl Lab {
    /// Machines, instances and processes, none of which runs yet.
    pub fn new(plan: Plan) -> Lab {
        let mut lab = Lab {
            plan,
            now: 0,
            queue: Queue::new(),
            net: Net::new(plan.seed, plan.machines, plan.latency_us * 1000),
            rng: Rng::new(plan.seed, "liveness dice"),
            client_rng: Rng::new(plan.seed, "liveness clients"),
            storm_rng: Rng::new(plan.seed, "liveness storm"),
            processes: Vec::new(),
            instances: Vec::new(),
            links: Vec::new(),
            open: BTreeSet::new(),
            checks: Checks::new(),
            skew: vec![0; plan.instances],
            storm: None,
            rolling: 0,
        };
        for number in 0..plan.instances {
            lab.instances.push(Instance::new(number, plan.instances));
            lab.processes.push(Process::new(number, Role::Liveness, format!("i{number}"), number));
        }
        for number in 0..plan.processes {
            let (place, name) = (plan.instances + number, format!("n{number}"));
            let role = if number < plan.watchers { Role::Api } else { Role::Agent };
            lab.processes.push(Process::new(place, role, name, number % plan.machines));
        }
        lab
    }

    /// Starts the instances, and then the processes, `apart` nanoseconds from one to the next.
    pub fn start(&mut self, apart: u64) {
        for number in 0..self.plan.instances {
            self.start_instance(number);
            self.queue.push(self.now + SECOND, Event::Reader(number));
        }
        self.run_for(SECOND);
        for number in self.plan.instances..self.processes.len() {
            self.start_process(number);
            if apart > 0 {
                self.run_for(apart);
            }
        }
        self.queue.push(self.now + CALLERS_EVERY, Event::Callers);
    }

    /// Lets `nanos` pass.
    pub fn run_for(&mut self, nanos: u64) {
        let until = self.now + nanos;
        while let Some((at, event)) = self.queue.pop(until) {
            self.now = at;
            self.handle(event);
        }
        self.now = until;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrive(link, side, upto) => self.arrive(link, side, upto),
            Event::Again(link, side, timer) => {
                if self.links[link].tcp.again(side, timer) {
                    self.transmit(link, side);
                }
            }
            Event::Reset(link, side) => self.is_closed(link, side),
            Event::Action(actor, action) => self.dispatch(actor, action),
            Event::Syn(process, attempt, instance, nth) => self.syn(process, attempt, instance, nth),
            Event::Probe(probe, nth) => self.probe(*probe, nth),
            Event::Callers => self.callers(),
            Event::Storm(step) => self.storm(step),
            Event::Reader(instance) => self.reader(instance),
            Event::Late(instance, request) => self.late(instance, *request),
            Event::LateEnd(instance, incarnation, request) => self.late_end(instance, incarnation, &request),
            Event::Mesh(from, to) => self.send_update(from, to),
        }
    }

    /// Runs `action` on `actor` at once, or as soon as it is resumed.
    fn dispatch(&mut self, actor: Actor, action: Action) {
        let (is_alive, paused) = match actor {
            Actor::Process(process, incarnation) => {
                let process = &self.processes[process];
                (process.running && process.incarnation == incarnation, process.paused)
            }
            Actor::Instance(instance, incarnation) => {
                let instance = &self.instances[instance];
                (instance.running && instance.incarnation == incarnation, self.processes[instance.number].paused)
            }
        };
        if !is_alive {
            return;
        }
        if paused > self.now {
            self.queue.push(paused, Event::Action(actor, action));
            return;
        }
        match actor {
            Actor::Process(process, _) => self.process_action(process, action),
            Actor::Instance(instance, _) => self.instance_action(instance, action),
        }
    }

    fn actor(&self, link: C, side: Side) -> Actor {
        let link = &self.links[link];
        match side {
            Side::Client => Actor::Process(link.process.0, link.process.1),
            Side::Server => Actor::Instance(link.instance.0, link.instance.1),
        }
    }

    /// Both clocks, as `instance` reads them.
    fn clocks(&self, instance: I) -> ::liveness::core::Now {
        let wall = WALL_START + i64::try_from(self.now / 1000).unwrap_or(0) + self.skew[instance];
        ::liveness::core::Now {
            mono: Mono::from_nanos(self.now),
            wall: Wall::from_micros(u64::try_from(wall).unwrap_or(0)),
        }
    }

    // Connections.

    fn connect(&mut self, process: P, instance: I) -> C {
        let (client, server) = (self.processes[process].host, self.processes[instance].host);
        let local = process == instance;
        self.links.push(Link {
            tcp: Tcp::new(client, server, self.now),
            process: (process, self.processes[process].incarnation),
            instance: (instance, self.instances[instance].incarnation),
            local,
            read: [self.now; 2],
            pinged: [None; 2],
        });
        let link = self.links.len() - 1;
        self.open.insert(link);
        if !local {
            for (side, every) in [(Side::Client, client::PING_EVERY), (Side::Server, shell::PING_EVERY)] {
                self.queue.push(self.now + every, Event::Action(self.actor(link, side), Action::Ping(link, side)));
            }
        }
        link
    }

    /// Sends a message from `side`.
    fn send(&mut self, link: C, side: Side, message: Message) {
        if self.links[link].local {
            let action = Action::Received(link, side.other(), message);
            self.queue.push(self.now, Event::Action(self.actor(link, side.other()), action));
            return;
        }
        self.checks.traffic.sent(message.bytes());
        self.links[link].tcp.push(side, message);
        self.transmit(link, side);
    }

    fn transmit(&mut self, link: C, side: Side) {
        let sent = self.links[link].tcp.send(side, &mut self.net, self.now);
        if let Some((at, upto)) = sent.arrives {
            self.queue.push(at, Event::Arrive(link, side.other(), upto));
        }
        if let Some((at, timer)) = sent.again {
            self.queue.push(at, Event::Again(link, side, timer));
        }
    }

    fn arrive(&mut self, link: C, side: Side, upto: u64) {
        let (tcp, now) = (&mut self.links[link].tcp, self.now);
        let (there, here) = (tcp.end(side.other()).host, tcp.end(side).host);
        if !self.net.is_up(here) {
            return;
        }
        let messages = tcp.arrive(side, upto, now);
        if !tcp.end(side).open {
            // This end no longer has the connection.
            if tcp.end(side.other()).open && self.net.passes(here, there) {
                let at = now + self.net.latency(here, there);
                self.queue.push(at, Event::Reset(link, side.other()));
            }
            return;
        }
        for message in messages {
            self.dispatch(self.actor(link, side), Action::Received(link, side, message));
        }
    }

    /// `side` closes its end: the data that it has sent still arrives.
    fn close(&mut self, link: C, side: Side) {
        if self.links[link].tcp.end(side).open {
            self.links[link].tcp.close(side);
            self.send(link, side, Message::End);
        }
        self.forget_if_closed(link);
    }

    /// The connection was ended by the peer or by the machine: notifies its owner.
    fn is_closed(&mut self, link: C, side: Side) {
        if self.links[link].tcp.end(side).open {
            let actor = self.actor(link, side);
            self.dispatch(actor, Action::Received(link, side, Message::End));
        }
    }

    fn forget_if_closed(&mut self, link: C) {
        let tcp = &self.links[link].tcp;
        if !tcp.end(Side::Client).open && !tcp.end(Side::Server).open {
            self.open.remove(&link);
        }
    }

    /// When `side` last heard the machine of the other.
    fn heard(&mut self, link: C, side: Side) -> u64 {
        let (heard, packets) = self.links[link].tcp.heard(side, &mut self.net, self.now);
        self.checks.traffic.probes += packets;
        heard
    }

    /// Evaluates the keepalives so far, before the network changes.
    fn settle(&mut self) {
        for link in self.open.clone() {
            self.heard(link, Side::Client);
            self.heard(link, Side::Server);
        }
        for to in 0..self.plan.instances {
            for from in 0..self.plan.instances {
                self.mesh_heard(to, from);
            }
        }
    }

    /// An HTTP/2 ping; the connection is closed if it is not answered.
    fn ping(&mut self, link: C, side: Side) {
        let (every, within) = match side {
            Side::Client => (client::PING_EVERY, client::PING_WITHIN),
            Side::Server => (shell::PING_EVERY, shell::PING_WITHIN),
        };
        if !self.links[link].tcp.end(side).open {
            return;
        }
        let (index, actor) = (side as usize, self.actor(link, side));
        let due = self.links[link].read[index] + every;
        if due > self.now {
            self.queue.push(due, Event::Action(actor, Action::Ping(link, side)));
            return;
        }
        self.links[link].pinged[index] = Some(self.now);
        self.send(link, side, Message::Ping);
        let late = Action::PingLate(link, side, self.now);
        self.queue.push(self.now + within, Event::Action(actor, late));
        self.queue.push(self.now + every, Event::Action(actor, Action::Ping(link, side)));
    }

    fn ping_late(&mut self, link: C, side: Side, since: u64) {
        if self.links[link].pinged[side as usize] == Some(since) {
            self.close(link, side);
            let actor = self.actor(link, side);
            self.dispatch(actor, Action::Received(link, side, Message::End));
        }
    }

    /// Records a read from `link`. Returns whether the message needs further handling.
    fn was_read(&mut self, link: C, side: Side, message: &Message) -> bool {
        self.links[link].read[side as usize] = self.now;
        self.links[link].pinged[side as usize] = None;
        match message {
            Message::Ping => {
                self.send(link, side, Message::Pong);
                false
            }
            Message::Pong => false,
            Message::Connect(..)
            | Message::Head
            | Message::Welcome(..)
            | Message::News(_)
            | Message::Question(..)
            | Message::Nudge
            | Message::Ended(_)
            | Message::Refused
            | Message::Report(..)
            | Message::Leave
            | Message::End => true,
        }
    }

    /// Closes the connections of a dead process whose machine is up, as its kernel would.
    fn kernel_closes(&mut self, which: impl Fn(&Link) -> bool, side: Side) {
        let links: Vec<C> = self.open.iter().copied().filter(|link| which(&self.links[*link])).collect();
        for link in links {
            self.close(link, side);
        }
    }

    /// The machine `host` is gone, with everything on it.
    fn lose_host(&mut self, host: Host) {
        for link in self.open.clone() {
            for side in [Side::Client, Side::Server] {
                if self.links[link].tcp.end(side).host == host {
                    self.links[link].tcp.lose(side);
                }
            }
            self.forget_if_closed(link);
        }
    }
}
