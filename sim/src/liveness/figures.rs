//! Failure detection latency, and idle cost.

use std::sync::Arc;
use std::time::Duration;

use liveness::core::{Core, Effect, Now, Report, SessionRequest, Settings};
use names::Listing;
use pki::{Identity, Role};
use world::{Mono, Wall};

use super::check::{Outcome, Traffic};
use super::net::{MILLI, SECOND};
use super::tcp::PACKET_BYTES;
use super::{Lab, Plan};

/// The numbers of processes and of machines that fail, each at its own moment.
const ENDS: usize = 100;
const MACHINES: usize = 20;

/// A cell of this many sessions, with five instances and processes on each machine.
fn plan(seed: u64, sessions: usize) -> Plan {
    let machines = 5 + (sessions / 10).max(30);
    Plan { seed, instances: 5, machines, processes: sessions, watchers: 10, latency_us: 200 }
}

fn settled(seed: u64, sessions: usize) -> Lab {
    let mut lab = Lab::new(plan(seed, sessions));
    // All of them within ten seconds.
    lab.start(10 * SECOND / sessions as u64);
    lab.run_for(20 * SECOND);
    lab
}

/// Measures how long subscribers take to learn of process and machine failures among this many sessions.
pub fn ends(seed: u64, sessions: usize) -> Outcome {
    let mut lab = settled(seed, sessions);
    let (instances, watchers, machines) = (lab.plan.instances, lab.plan.watchers, lab.plan.machines);
    for _ in 0..ENDS {
        let number = instances + watchers + lab.storm_rng.index(sessions - watchers);
        lab.kill(number);
        let pause = lab.storm_rng.below(200 * MILLI);
        lab.run_for(pause);
    }
    for _ in 0..MACHINES {
        // The watchers and the instances are on the first machines.
        let least = instances + watchers;
        let host = least + lab.storm_rng.index(machines - least);
        lab.crash(host);
        let pause = lab.storm_rng.below(500 * MILLI);
        lab.run_for(pause);
    }
    lab.run_for(5 * SECOND);
    lab.finish(0, Vec::new())
}

/// Network traffic per second in an idle cell.
#[derive(Clone, Copy, Debug)]
pub struct IdleTraffic {
    /// Session messages: liveness questions, answers, pings.
    pub messages: f64,
    /// Packets, including keepalives and ACKs.
    pub packets: f64,
    /// Bytes of all of them.
    pub bytes: f64,
    /// Local checks of connections, which send nothing.
    pub looks: f64,
    /// Statements sent between instances.
    pub statements: f64,
}

/// Measures this many idle sessions for this many seconds.
pub fn quiet(seed: u64, sessions: usize, seconds: u64) -> IdleTraffic {
    let mut lab = settled(seed, sessions);
    lab.settle();
    let before = lab.checks.traffic;
    lab.run_for(seconds * SECOND);
    lab.settle();
    let Traffic { messages, bytes, probes, statements, looks } = lab.checks.traffic;
    let rate = |after: u64, before: u64| (after - before) as f64 / seconds as f64;
    IdleTraffic {
        messages: rate(messages, before.messages),
        packets: rate(2 * messages + probes, 2 * before.messages + before.probes),
        bytes: rate(bytes + probes * PACKET_BYTES, before.bytes + before.probes * PACKET_BYTES),
        looks: rate(looks, before.looks),
        statements: rate(statements, before.statements),
    }
}

/// How sessions recover after all instances have ended at once.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The most handshakes of one instance in one second.
    pub handshakes_max: u64,
    /// From the restart of the instances until every session is established, in milliseconds.
    pub all_ms: u64,
    /// The other results.
    pub outcome: Outcome,
}

/// Ends all instances at once and starts them a second later, with so many sessions.
pub fn back(seed: u64, sessions: usize) -> Recovery {
    let mut lab = settled(seed, sessions);
    lab.checks.forget_handshakes();
    for number in 0..lab.plan.instances {
        lab.kill(number);
    }
    lab.run_for(SECOND);
    for number in 0..lab.plan.instances {
        lab.start_instance(number);
    }
    let mut all_ms = 0;
    while lab.processes.iter().any(|process| !process.established) && all_ms < 120_000 {
        lab.run_for(10 * MILLI);
        all_ms += 10;
    }
    lab.run_for(60 * SECOND);
    let wrong = lab.deviations();
    let outcome = lab.finish(0, wrong);
    Recovery { handshakes_max: outcome.handshakes_max, all_ms, outcome }
}

/// One instance's logic alone, with all sessions on it: for measuring its cost.
pub struct SingleInstance {
    core: Core,
    now: u64,
}

impl SingleInstance {
    /// This many sessions, none of them silent.
    pub fn new(sessions: usize) -> SingleInstance {
        let mut instance = SingleInstance { core: Core::new("liveness/i0".into(), 1, Settings::default()), now: 0 };
        for number in 0..sessions {
            let listing = Listing {
                machine: format!("m{number}"),
                ..Listing::new(
                    Identity { cell: "c".into(), role: Role::Agent, name: format!("n{number}") },
                    [Role::Agent],
                    number.to_string(),
                )
            };
            let request = SessionRequest { listing, lock: [0; 32], session: 0, attempt: 1, change: 1 };
            instance.now += SECOND / sessions as u64;
            let _refused_or_not = instance.core.open_session(instance.clocks(), &request);
        }
        instance
    }

    fn clocks(&self) -> Now {
        Now { mono: Mono::from_nanos(self.now), wall: Wall::from_micros(self.now / 1000) }
    }

    /// Lets a second pass: every session is checked, and every question is answered. Returns the number of checks.
    pub fn second(&mut self) -> u64 {
        let (until, mut looks) = (self.now + SECOND, 0);
        while let Some(next) = self.core.next().map(Mono::as_nanos).filter(|next| *next <= until) {
            self.now = next.max(self.now);
            let now = self.clocks();
            self.core.tick(now);
            for effect in self.core.effects() {
                match effect {
                    Effect::Look(peer, session_epoch) => {
                        looks += 1;
                        self.core.heard(now, &peer, session_epoch, Some(Duration::from_millis(250)));
                    }
                    Effect::Ask(peer, number) => {
                        let report = Report { facts: None, answers: Some(number) };
                        self.core.handle_report(now, &Arc::clone(&peer), &[0; 32], report);
                    }
                    Effect::Nudge(_) | Effect::Try(..) | Effect::Close(..) => {}
                }
            }
        }
        self.now = until;
        looks
    }
}
