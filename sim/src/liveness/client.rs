//! A model of the product's session client: it connects, resumes on another instance, and answers probes.

use std::sync::Arc;

use liveness::core::{Lock, ProcessKey, SessionRequest};
use names::{Directory, Listing};
use pki::{Identity, Role};

use super::check::Ending;
use super::net::{Host, MILLI, SECOND};
use super::tcp::Side;
use super::{Action, Actor, C, Event, I, Lab, Message, P};

/// The client's HTTP/2 ping interval and timeout.
pub(super) const PING_EVERY: u64 = 5 * SECOND;
pub(super) const PING_WITHIN: u64 = 3 * SECOND;
/// A client's connection ends when the other machine was silent for this long.
const SILENCE_MAX: u64 = 5 * SECOND;
/// The timeout for the connection and the response headers together.
const HEAD_WITHIN: u64 = 3 * SECOND;
const PAUSE_FIRST: u64 = 50 * MILLI;
const PAUSE_MAX: u64 = 2 * SECOND;
const SPREAD_LEAST: u64 = 20 * MILLI;

/// A process.
pub(super) struct Process {
    pub(super) number: P,
    pub(super) peer: ProcessKey,
    pub(super) host: Host,
    pub(super) incarnation: u64,
    /// When this incarnation began.
    pub(super) began: u64,
    pub(super) running: bool,
    /// It is paused until then.
    pub(super) paused: u64,
    /// It has announced its exit.
    pub(super) leaving: bool,
    pub(super) lock: Lock,
    session: u64,
    session_epoch: u64,
    change: u64,
    /// The connection of the current attempt, and whether the session is established.
    pub(super) link: Option<C>,
    pub(super) established: bool,
    /// The instance that it is connected to, or is trying.
    pub(super) with: I,
    attempt: u64,
    targets: Vec<I>,
    was_established: bool,
    last: Option<I>,
    pause: u64,
    spread: u64,
    /// The previous attempt, which may arrive late.
    pub(super) given_up: Option<SessionRequest>,
    pub(super) directory: Option<Arc<Directory>>,
}

impl Process {
    pub(super) fn new(number: P, role: Role, name: String, host: Host) -> Process {
        Process {
            number,
            peer: Arc::new((role, name)),
            host,
            incarnation: 0,
            began: 0,
            running: false,
            paused: 0,
            leaving: false,
            lock: [0; 32],
            session: 0,
            session_epoch: 0,
            change: 0,
            link: None,
            established: false,
            with: 0,
            attempt: 0,
            targets: Vec::new(),
            was_established: false,
            last: None,
            pause: PAUSE_FIRST,
            spread: SPREAD_LEAST,
            given_up: None,
            directory: (role == Role::Api).then(Directory::new),
        }
    }

    /// Its own listing. The release field identifies this incarnation, which the product could not know.
    pub(super) fn listing(&self) -> Listing {
        Listing {
            machine: format!("m{}", self.host),
            release: format!("{}.{}", self.number, self.incarnation),
            load: u32::try_from(self.change).unwrap_or(0),
            ..Listing::new(
                Identity { cell: "c".into(), role: self.peer.0, name: self.peer.1.clone() },
                [self.peer.0],
                self.number.to_string(),
            )
        }
    }

    fn connect_request(&self) -> SessionRequest {
        SessionRequest {
            listing: self.listing(),
            lock: self.lock,
            session: self.session,
            attempt: self.session_epoch,
            change: self.session_epoch << 32,
        }
    }
}

impl Lab {
    pub(super) fn start_process(&mut self, number: P) {
        let mut lock = [0; 32];
        self.client_rng.fill(&mut lock);
        let process = &mut self.processes[number];
        process.incarnation += 1;
        process.began = self.now;
        process.running = true;
        process.leaving = false;
        process.lock = lock;
        (process.session, process.session_epoch, process.change) = (0, 0, 0);
        process.given_up = None;
        (process.last, process.pause, process.spread) = (None, PAUSE_FIRST, SPREAD_LEAST);
        process.directory = process.directory.take().map(|_| Directory::new());
        self.look_for_instance(number);
    }

    /// The process dies; its kernel closes its connections.
    pub(super) fn kill_process(&mut self, number: P) {
        self.end_process(number, None);
        if let Some(link) = self.processes[number].link.take() {
            self.close(link, Side::Client);
        }
    }

    /// The process ends: with its machine, or by itself.
    pub(super) fn end_process(&mut self, number: P, how: Option<Ending>) {
        let process = &mut self.processes[number];
        process.running = false;
        process.established = false;
        process.attempt += 1;
        process.paused = 0;
        let tag = process.listing().release;
        let own = if process.leaving { Ending::Left } else { Ending::Process };
        self.checks.ended(&tag, self.now, how.unwrap_or(own));
    }

    /// The process announces its exit, and ends a moment later.
    pub(super) fn leave(&mut self, number: P) {
        self.processes[number].leaving = true;
        if let Some(link) = self.processes[number].link.filter(|_| self.processes[number].established) {
            self.send(link, Side::Client, Message::Leave);
        }
    }

    /// Changes its own listing.
    pub(super) fn change_facts(&mut self, number: P) {
        let process = &mut self.processes[number];
        process.change = process.change.max(process.session_epoch << 32) + 1;
        let report = Message::Report(Some(Box::new((process.listing(), process.change))), None);
        if let Some(link) = process.link.filter(|_| process.established) {
            self.send(link, Side::Client, report);
        }
    }

    /// Another process, on another machine, claims the name of `number`.
    pub(super) fn claim(&mut self, number: P) -> P {
        let (role, name) = (*self.processes[number].peer).clone();
        let host = self.client_rng.index(self.plan.machines);
        let claimant = self.processes.len();
        self.processes.push(Process::new(claimant, role, name, host));
        if self.net.is_up(host) {
            self.start_process(claimant);
        }
        claimant
    }

    fn this(&self, number: P) -> Actor {
        Actor::Process(number, self.processes[number].incarnation)
    }

    fn look_for_instance(&mut self, number: P) {
        let many = self.plan.instances;
        let targets: Vec<I> = if number < many {
            vec![number]
        } else {
            let first = self.client_rng.index(many);
            let mut all: Vec<I> = (0..many).map(|step| (first + step) % many).collect();
            all.sort_by_key(|one| self.processes[number].last == Some(*one));
            all
        };
        self.processes[number].was_established = false;
        self.processes[number].targets = targets;
        self.next_target(number);
    }

    fn next_target(&mut self, number: P) {
        let process = &mut self.processes[number];
        if process.leaving || !process.running {
            return;
        }
        process.attempt += 1;
        let (attempt, was_established) = (process.attempt, process.was_established);
        if was_established || process.targets.is_empty() {
            process.pause = if was_established { PAUSE_FIRST } else { (process.pause * 2).min(PAUSE_MAX) };
            let most = if was_established { process.spread } else { process.pause.max(process.spread) };
            let at = self.now + self.client_rng.below(most);
            self.queue.push(at, Event::Action(self.this(number), Action::Reconnect(attempt)));
            return;
        }
        let instance = process.targets.remove(0);
        process.session_epoch += 1;
        process.change = process.change.max(process.session_epoch << 32);
        process.with = instance;
        if number == instance {
            self.connected(number, instance);
            return;
        }
        self.queue.push(self.now + HEAD_WITHIN, Event::Action(self.this(number), Action::HeadLate(attempt)));
        self.syn(number, attempt, instance, 0);
    }

    /// A SYN packet.
    pub(super) fn syn(&mut self, number: P, attempt: u64, instance: I, nth: u32) {
        let process = &self.processes[number];
        if !process.running || process.attempt != attempt {
            return;
        }
        let (here, there) = (process.host, self.processes[instance].host);
        let actor = self.this(number);
        if !self.net.answers(here, there) {
            self.queue.push(self.now + (SECOND << nth), Event::Syn(number, attempt, instance, nth + 1));
            return;
        }
        let round = 2 * self.net.latency(here, there);
        let action = if !self.instances[instance].running {
            Some((round, Action::Failed(attempt)))
        } else {
            self.net.handshake(here, there).map(|took| (round + took, Action::Connected(attempt, instance)))
        };
        if let Some((took, action)) = action {
            self.queue.push(self.now + took, Event::Action(actor, action));
        }
    }

    fn connected(&mut self, number: P, instance: I) {
        if !self.instances[instance].running {
            self.next_target(number);
            return;
        }
        self.checks.handshake(instance, self.now / SECOND);
        let link = self.connect(number, instance);
        self.processes[number].link = Some(link);
        let request = self.processes[number].connect_request();
        let watches = self.processes[number].directory.as_ref().map(|directory| directory.version());
        self.processes[number].given_up = Some(request.clone());
        self.send(link, Side::Client, Message::Connect(Box::new(request), watches));
    }

    pub(super) fn process_action(&mut self, number: P, action: Action) {
        let attempt = self.processes[number].attempt;
        match action {
            Action::Received(link, side, message) => self.client_receives(number, link, side, message),
            Action::Reconnect(of) if of == attempt => self.look_for_instance(number),
            Action::Connected(of, instance) if of == attempt => self.connected(number, instance),
            Action::Failed(of) if of == attempt => self.next_target(number),
            Action::HeadLate(of) if of == attempt && !self.processes[number].established => {
                if let Some(link) = self.processes[number].link.take() {
                    self.close(link, Side::Client);
                }
                self.next_target(number);
            }
            Action::Ping(link, side) => self.ping(link, side),
            Action::PingLate(link, side, since) => self.ping_late(link, side, since),
            Action::Answer(question, tried) => {
                if let Some(link) = self.processes[number].link.filter(|_| self.processes[number].established) {
                    self.send(link, Side::Client, Message::Report(None, Some((question, tried))));
                }
            }
            Action::Reconnect(_) | Action::Connected(..) | Action::Failed(_) | Action::HeadLate(_) => {}
            Action::Tick(_)
            | Action::ProbeResult(..)
            | Action::Reach(..)
            | Action::Hear(..)
            | Action::Deaf(_)
            | Action::Follow(_)
            | Action::WatchDeaf(_) => {}
        }
    }

    fn client_receives(&mut self, number: P, link: C, side: Side, message: Message) {
        if !self.was_read(link, side, &message) || self.processes[number].link != Some(link) {
            return;
        }
        match message {
            // It waits for its name without a limit.
            Message::Head => self.processes[number].attempt += 1,
            Message::Welcome(session, spread) => {
                let process = &mut self.processes[number];
                process.attempt += 1;
                process.session = session;
                process.spread = spread.max(SPREAD_LEAST);
                process.established = true;
                process.was_established = true;
            }
            Message::News(news) => self.take(number, *news),
            Message::Question(question, None) => {
                self.send(
                    link,
                    Side::Client,
                    Message::Report(None, Some((question, liveness::core::ProbeResult::Connected))),
                );
            }
            Message::Question(question, Some(aim)) => self.try_for(number, question, aim),
            Message::Ended(over) => self.session_ended(number, over),
            Message::Refused | Message::End => self.session_ended(number, false),
            Message::Nudge
            | Message::Connect(..)
            | Message::Report(..)
            | Message::Leave
            | Message::Ping
            | Message::Pong => {}
        }
    }

    fn session_ended(&mut self, number: P, over: bool) {
        if let Some(link) = self.processes[number].link.take() {
            self.close(link, Side::Client);
        }
        if over {
            let mut lock = [0; 32];
            self.client_rng.fill(&mut lock);
            let process = &mut self.processes[number];
            process.lock = lock;
            (process.session, process.session_epoch) = (0, 0);
            process.was_established = true;
            self.checks.sessions_restarted += 1;
        }
        let process = &mut self.processes[number];
        if process.established {
            process.last = Some(process.with);
        }
        process.established = false;
        self.next_target(number);
    }

    /// Each client's machine closes its connections to silent machines.
    pub(super) fn callers(&mut self) {
        self.queue.push(self.now + super::CALLERS_EVERY, Event::Callers);
        if !self.net.had_faults {
            return;
        }
        for link in self.open.clone() {
            let client = self.links[link].tcp.end(Side::Client);
            if !client.open || self.links[link].local {
                continue;
            }
            if self.now - self.heard(link, Side::Client) > SILENCE_MAX {
                self.links[link].tcp.lose(Side::Client);
                self.forget_if_closed(link);
                let actor = self.actor(link, Side::Client);
                self.dispatch(actor, Action::Received(link, Side::Client, Message::End));
            }
        }
    }
}
