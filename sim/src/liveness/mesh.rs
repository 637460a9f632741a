//! How instances follow each other: one stream for each direction of each pair.

use liveness::core::StatementBatch;
use names::Version;

use super::net::{MILLI, SECOND};
use super::shell::observer;
use super::tcp::{Side, Tcp};
use super::{Action, Actor, Event, I, Lab};

/// How often an instance checks that the machine of another is heard.
pub(super) const WATCH_EVERY: u64 = 500 * MILLI;
/// An instance that was silent for this long is presumed gone.
const DEAF_AFTER: u64 = 1500 * MILLI;
const PAUSE_FIRST: u64 = 50 * MILLI;
const PAUSE_MAX: u64 = 2 * SECOND;
/// The retransmission delay.
const RESEND: u64 = 200 * MILLI;

/// The state of one instance's stream from another.
pub(super) struct Follow {
    /// The version received so far.
    heard: Version,
    /// The incarnation of the other to which the stream is established.
    established: Option<u64>,
    /// Counts streams: data sent on an earlier one is ignored.
    stream: u64,
    /// The version that the other has sent, and when the last of it arrives.
    sent: Version,
    arrives: u64,
    /// A send is in progress or scheduled.
    sending: bool,
    first: bool,
    pause: u64,
    /// The connection, for its keepalives.
    tcp: Option<Tcp<()>>,
}

impl Default for Follow {
    fn default() -> Follow {
        Follow {
            heard: Version::default(),
            established: None,
            stream: 0,
            sent: Version::default(),
            arrives: 0,
            sending: false,
            first: true,
            pause: PAUSE_FIRST,
            tcp: None,
        }
    }
}

impl Lab {
    /// `number` calls `other`.
    pub(super) fn follow(&mut self, number: I, other: I) {
        let (here, there) = (self.processes[number].host, self.processes[other].host);
        let took = if self.net.is_open(here, there) { self.net.handshake(here, there) } else { None };
        let established = took.filter(|_| self.instances[other].running);
        let (incarnation, now) = (self.instances[other].incarnation, self.now);
        let follow = &mut self.instances[number].follows[other];
        follow.stream += 1;
        let Some(took) = established else {
            let waited = if took.is_some() { 0 } else { 3 * SECOND };
            let at = now + waited + follow.pause / 2 + self.rng.below(follow.pause / 2);
            follow.pause = (follow.pause * 2).min(PAUSE_MAX);
            let actor = self.this_instance(number);
            self.queue.push(at, Event::Action(actor, Action::Follow(other)));
            return;
        };
        follow.established = Some(incarnation);
        follow.pause = PAUSE_FIRST;
        follow.sent = follow.heard;
        follow.arrives = now + took;
        follow.sending = true;
        follow.first = true;
        follow.tcp = Some(Tcp::new(here, there, now));
        self.queue.push(now + took, Event::Mesh(other, number));
    }

    /// Schedules an update for every follower of `number`.
    pub(super) fn notify_followers(&mut self, number: I) {
        let incarnation = self.instances[number].incarnation;
        for other in 0..self.plan.instances {
            let follow = &mut self.instances[other].follows[number];
            if follow.established == Some(incarnation) && !follow.sending {
                follow.sending = true;
                self.queue.push(self.now, Event::Mesh(number, other));
            }
        }
    }

    /// `from` sends its changes to `to`, if it is reachable.
    pub(super) fn send_update(&mut self, from: I, to: I) {
        if !self.instances[from].running
            || self.instances[to].follows[from].established != Some(self.instances[from].incarnation)
        {
            return;
        }
        let (here, there) = (self.processes[from].host, self.processes[to].host);
        if self.processes[from].paused > self.now {
            self.queue.push(self.processes[from].paused, Event::Mesh(from, to));
            return;
        }
        if !self.net.answers(here, there) {
            self.queue.push(self.now + RESEND, Event::Mesh(from, to));
            return;
        }
        let (sent, first) = (self.instances[to].follows[from].sent, self.instances[to].follows[from].first);
        let update = self.instances[from].core.statements_since(sent);
        let arrives = (self.now + self.net.latency(here, there)).max(self.instances[to].follows[from].arrives);
        let actor = self.this_instance(to);
        let follow = &mut self.instances[to].follows[from];
        follow.sending = false;
        follow.sent = update.version;
        if !first && !update.whole && update.statements.is_empty() {
            return;
        }
        follow.first = false;
        follow.arrives = arrives;
        self.checks.traffic.statements += update.statements.len() as u64;
        let action = Action::Hear(from, follow.stream, Box::new(update));
        self.queue.push(arrives, Event::Action(actor, action));
    }

    pub(super) fn hear(&mut self, number: I, from: I, stream: u64, update: StatementBatch) {
        let follow = &mut self.instances[number].follows[from];
        if follow.stream != stream {
            return;
        }
        follow.heard = update.version;
        self.with(number, |core, now| core.apply_statements(now, &observer(from), update));
    }

    /// When `to` last heard the machine of `from`.
    pub(super) fn mesh_heard(&mut self, to: I, from: I) -> u64 {
        match &mut self.instances[to].follows[from].tcp {
            Some(tcp) => tcp.heard(Side::Client, &mut self.net, self.now).0,
            None => self.now,
        }
    }

    pub(super) fn watch_deaf(&mut self, number: I, other: I) {
        let actor = self.this_instance(number);
        self.queue.push(self.now + WATCH_EVERY, Event::Action(actor, Action::WatchDeaf(other)));
        let silent = self.now - self.mesh_heard(number, other);
        let Some(incarnation) = self.instances[number].follows[other].established else { return };
        // A machine that was down meanwhile does not know the connection, and resets it at the next keepalive.
        let open = self.net.is_open(self.processes[number].host, self.processes[other].host);
        let unknown = open && (self.instances[other].incarnation != incarnation || !self.instances[other].running);
        if unknown || silent > DEAF_AFTER {
            self.deaf(number, other);
        }
    }

    /// The stream over which `number` heard `other` is over.
    pub(super) fn deaf(&mut self, number: I, other: I) {
        let follow = &mut self.instances[number].follows[other];
        if follow.established.take().is_none() {
            return;
        }
        follow.tcp = None;
        follow.stream += 1;
        let at = self.now + follow.pause / 2 + self.rng.below(follow.pause / 2);
        follow.pause = (follow.pause * 2).min(PAUSE_MAX);
        let actor = self.this_instance(number);
        self.queue.push(at, Event::Action(actor, Action::Follow(other)));
        self.with(number, |core, now| core.lose_instance(now, &observer(other)));
    }

    /// The process of `other` has ended: its kernel closes the connection to `number`, if that is reachable.
    pub(super) fn mesh_ends(&mut self, number: I, other: I) {
        let (here, there) = (self.processes[number].host, self.processes[other].host);
        if number != other && self.instances[number].running && self.net.is_open(here, there) {
            let at = self.now + self.net.latency(there, here);
            let incarnation = self.instances[number].incarnation;
            self.queue.push(at, Event::Action(Actor::Instance(number, incarnation), Action::Deaf(other)));
        }
    }
}
