//! Probes of a process: from its instance, from the other instances, and from two processes elsewhere.

use liveness::core::{ProbeResult, ProcessKey};

use super::net::{Host, MILLI};
use super::tcp::Side;
use super::{Action, Actor, Event, I, Lab, Message, P};

/// The connections of one probe, their spacing, and the probe's timeout.
const CONNECTIONS: u32 = 3;
const APART: u64 = 120 * MILLI;
const WITHIN: u64 = 420 * MILLI;
const WITHIN_OF_PROCESSES: u64 = 400 * MILLI;
/// Processes that are asked.
const ASKED: usize = 2;
const DRAWS: usize = 8;
/// Concurrent probes of one instance.
const AT_ONCE: usize = 256;

/// A probe in progress.
#[derive(Clone)]
pub(super) struct ProbeAttempt {
    target: P,
    round: u64,
    from: Host,
    /// The prober.
    by: Actor,
    /// The instance that receives the result, and its incarnation.
    report_to: (I, u64),
    until: u64,
    /// For processes: the question.
    question: u64,
}

impl Lab {
    pub(super) fn try_to_reach(&mut self, number: I, peer: &ProcessKey, target: P, round: u64) {
        let report_to = (number, self.instances[number].incarnation);
        let (by, from) = (self.this_instance(number), self.processes[number].host);
        self.checks.tries += 1;
        self.queue_try(number, ProbeAttempt { target, round, from, by, report_to, until: 0, question: 0 });
        for other in 0..self.plan.instances {
            let listed = self.processes[other].peer.clone();
            let alive = self.instances[number].core.get(&listed).is_some_and(|listing| listing.takes_calls());
            if other != number && alive && self.instances[other].running {
                let incarnation = self.instances[other].incarnation;
                if let Some(at) = self.call(number, other) {
                    self.queue.push(
                        at,
                        Event::Action(
                            Actor::Instance(other, incarnation),
                            Action::Reach(number, report_to.1, target, round),
                        ),
                    );
                }
            }
        }
        self.ask_processes(number, peer, target, round);
    }

    /// When a call from one instance to another arrives; `None` if it is unreachable.
    fn call(&mut self, from: I, to: I) -> Option<u64> {
        let (from, to) = (self.processes[from].host, self.processes[to].host);
        if !self.net.is_open(from, to) {
            return None;
        }
        let (mut at, mut pause) = (self.now, 200 * MILLI);
        while !self.net.passes(from, to) {
            at += pause;
            pause *= 2;
        }
        Some(at + self.net.latency(from, to))
    }

    pub(super) fn reach_for(&mut self, number: I, from: I, incarnation: u64, target: P, round: u64) {
        let (by, host) = (self.this_instance(number), self.processes[number].host);
        self.queue_try(
            number,
            ProbeAttempt { target, round, from: host, by, report_to: (from, incarnation), until: 0, question: 0 },
        );
    }

    fn queue_try(&mut self, number: I, probe: ProbeAttempt) {
        if self.instances[number].tries >= AT_ONCE {
            self.instances[number].tries_wait.push(probe);
            return;
        }
        self.instances[number].tries += 1;
        self.begin_try(ProbeAttempt { until: self.now + WITHIN, ..probe });
    }

    fn begin_try(&mut self, probe: ProbeAttempt) {
        for nth in 0..CONNECTIONS {
            self.queue.push(self.now + APART * u64::from(nth), Event::Probe(Box::new(probe.clone()), nth));
        }
        self.queue.push(probe.until, Event::Probe(Box::new(probe), CONNECTIONS));
    }

    /// One connection, or the end of all.
    pub(super) fn probe(&mut self, probe: ProbeAttempt, nth: u32) {
        let Some(there) = self.processes.get(probe.target) else { return };
        let (running, to, from) = (there.running, there.host, probe.from);
        if nth == CONNECTIONS {
            self.ends(probe, 0, ProbeResult::Silent);
        } else if self.net.answers(from, to) {
            let round = 2 * self.net.latency(from, to);
            if self.now + round <= probe.until {
                let tried = if running { ProbeResult::Connected } else { ProbeResult::Refused };
                self.ends(probe, round, tried);
            }
        }
    }

    fn ends(&mut self, probe: ProbeAttempt, after: u64, tried: ProbeResult) {
        let at = self.now + after;
        match probe.by {
            Actor::Process(..) => self.queue.push(at, Event::Action(probe.by, Action::Answer(probe.question, tried))),
            Actor::Instance(number, _) => {
                let by = super::shell::observer(number);
                let own = probe.report_to.0 == number;
                let result = Action::ProbeResult(probe.target, probe.round, by, tried);
                // On behalf of another instance: the result returns over the mesh.
                let (at, to) = if own {
                    (Some(at), probe.by)
                } else {
                    let back = self.call(number, probe.report_to.0).map(|arrives| arrives + after);
                    (back, Actor::Instance(probe.report_to.0, probe.report_to.1))
                };
                if let Some(at) = at {
                    self.queue.push(at, Event::Action(to, result));
                }
                // The timeout event always occurs, so the slot is released there.
                if tried == ProbeResult::Silent {
                    self.try_is_over(number);
                }
            }
        }
    }

    fn try_is_over(&mut self, number: I) {
        self.instances[number].tries = self.instances[number].tries.saturating_sub(1);
        if !self.instances[number].tries_wait.is_empty() {
            let next = self.instances[number].tries_wait.remove(0);
            self.queue_try(number, next);
        }
    }

    pub(super) fn probe_finished(&mut self, number: I, target: P, round: u64, by: &str, tried: ProbeResult) {
        let peer = self.processes[target].peer.clone();
        self.with(number, |core, now| core.handle_probe(now, &peer, round, &by.to_owned(), true, tried));
    }

    fn ask_processes(&mut self, number: I, peer: &ProcessKey, target: P, round: u64) {
        let mut asked = 0;
        for _ in 0..DRAWS {
            let drawn = self.rng.index(self.instances[number].core.held());
            let Some(one) = self.instances[number].core.observer(drawn).cloned() else { continue };
            let Some((_, link)) = self.instances[number].streams.get(&one).copied() else { continue };
            let drawn = self.links[link].process.0;
            let one = &self.processes[drawn];
            if asked < ASKED && drawn != number && drawn != target && one.host != self.processes[target].host {
                asked += 1;
                let instance = &mut self.instances[number];
                instance.questions += 1;
                let question = instance.questions | 1 << 63;
                instance.asked.insert(question, (peer.clone(), round));
                self.send(link, Side::Server, Message::Question(question, Some(target)));
            }
        }
    }

    /// A process probes on behalf of its instance.
    pub(super) fn try_for(&mut self, process: P, question: u64, target: P) {
        let one = &self.processes[process];
        let by = Actor::Process(process, one.incarnation);
        let probe = ProbeAttempt {
            target,
            round: 0,
            from: one.host,
            by,
            report_to: (0, 0),
            until: self.now + WITHIN_OF_PROCESSES,
            question,
        };
        self.begin_try(probe);
    }

    pub(super) fn answered(&mut self, number: I, by: &ProcessKey, question: u64, tried: ProbeResult) {
        if let Some((peer, round)) = self.instances[number].asked.remove(&question) {
            let name = format!("{}/{}", by.0, by.1);
            self.with(number, |core, now| core.handle_probe(now, &peer, round, &name, false, tried));
        }
    }
}
