//! Handles a silent process: which observers probe it, and the verdict.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use names::{Cause, DeathEvidence, Listing, Observer, Status};

use super::record::{Phase, ProbeState};
use super::{Core, Effect, Now, ProbeResult, ProcessKey};

/// Checks are scheduled this long after the answer to the kernel's next keepalive probe.
const LOOK_LATER: Duration = Duration::from_millis(50);
const LOOK_SOONEST: Duration = Duration::from_millis(100);
/// If the host is up, it acknowledges a nudge within this time. That settles most doubts without the help of others.
const NUDGED: Duration = Duration::from_millis(50);
/// An instance that hears no other, and doubts more than half of at least this many sessions, considers itself
/// partitioned.
const MANY: usize = 4;

impl Core {
    /// Runs all due checks, questions, probes and verdicts.
    pub fn tick(&mut self, now: Now) {
        let mut late = Duration::ZERO;
        while let Some((when, process)) = self.due.first().cloned() {
            if when > now.mono {
                return;
            }
            late = late.max(now.mono.since(when));
            self.due.pop_first();
            if let Some(record) = self.records.get_mut(&process) {
                record.due = None;
                self.check(now, &process, late > self.settings.pause_threshold);
            }
        }
    }

    fn check(&mut self, now: Now, process: &ProcessKey, was_paused: bool) {
        let Some(record) = self.records.get(process) else { return };
        match record.phase.clone() {
            Phase::Established => {
                let attempt = record.attempt;
                self.effects.push(Effect::Look(Arc::clone(process), attempt));
                self.ask_if_due(now, process, was_paused);
                self.wake(now, process, self.settings.doubt_after);
            }
            // Answers that seem late may be in this process's own buffers: start another round, and judge no process by this
            // one.
            Phase::Doubted(_) | Phase::Lost(_) if was_paused => {
                if let Some(Phase::Doubted(probes) | Phase::Lost(probes)) =
                    self.records.get_mut(process).map(|record| &mut record.phase)
                {
                    probes.since = probes.since.max(now.mono);
                }
                self.probe_again(now, process, self.settings.verdict_after);
            }
            Phase::Doubted(probes) => self.judge_doubted(now, process, &probes),
            Phase::Lost(probes) => self.judge_lost(now, process, &probes),
            Phase::Elsewhere => {}
            Phase::Over => {
                let roles = record.listing.roles.clone();
                self.records.remove(process);
                self.log.note(process, &roles);
            }
        }
    }

    /// Reports how long ago the host of `process` was heard on the stream of `attempt`; `None`: the host cannot fail
    /// independently.
    pub fn heard(&mut self, now: Now, process: &ProcessKey, attempt: u64, ago: Option<Duration>) {
        let Some(record) = self.records.get(process).filter(|record| record.attempt == attempt) else { return };
        if ago.is_none() && record.phase == Phase::Established {
            // Only the silence of the process itself matters.
            let quiet = now.mono.since(record.last_report);
            let next = match record.asked {
                Some(_) => self.settings.answer_within,
                None => self.settings.ask_every.saturating_sub(quiet).max(self.settings.answer_within),
            };
            self.wake(now, process, next);
            return;
        }
        let ago = ago.unwrap_or_default();
        let fresh = ago < self.settings.doubt_after;
        match &record.phase {
            Phase::Established if fresh => {
                let next = (self.settings.doubt_after + LOOK_LATER).saturating_sub(ago).max(LOOK_SOONEST);
                self.wake(now, process, next);
            }
            Phase::Established => {
                self.move_to(process, Phase::Doubted(ProbeState::new(now.mono)));
                self.effects.push(Effect::Nudge(Arc::clone(process)));
                self.wake(now, process, NUDGED);
            }
            Phase::Doubted(probes) if now.mono.since(probes.since) >= ago => {
                // The host was heard after the doubt had begun.
                self.move_to(process, Phase::Established);
                self.wake(now, process, LOOK_SOONEST);
            }
            Phase::Doubted(probes) => {
                let probes = probes.clone();
                self.doubt_holds(now, process, probes);
            }
            Phase::Lost(_) | Phase::Elsewhere | Phase::Over => {}
        }
    }

    /// The time limit of a doubted process has passed: one more check decides.
    fn judge_doubted(&mut self, now: Now, process: &ProcessKey, probes: &ProbeState) {
        let nudged = probes.round == 0;
        if !nudged && now.mono.since(probes.since) < self.settings.verdict_after {
            self.wake(now, process, self.settings.verdict_after.saturating_sub(now.mono.since(probes.since)));
            return;
        }
        let Some(record) = self.records.get(process) else { return };
        self.effects.push(Effect::Look(Arc::clone(process), record.attempt));
        self.wake(now, process, self.settings.verdict_after);
    }

    /// The check shows that the host has been silent since the doubt began.
    fn doubt_holds(&mut self, now: Now, process: &ProcessKey, probes: ProbeState) {
        if probes.round == 0 {
            self.probe_again(now, process, self.settings.verdict_after);
            return;
        }
        if now.mono.since(probes.since) < self.settings.verdict_after {
            return;
        }
        // If the host answers this instance, the network works, and the transport retransmits lost packets. If it
        // answers others, a few rounds may be lost by chance.
        let patience = match (probes.reached.contains(&self.own), probes.reached.is_empty()) {
            (true, _) => self.settings.answer_within,
            (false, false) => self.settings.verdict_after * 3,
            (false, true) => Duration::ZERO,
        };
        if now.mono.since(probes.since) < patience {
            self.probe_again(now, process, self.settings.verdict_after);
            return;
        }
        self.close(process);
        let status = self.verdict(now, &probes, Cause::Partitioned);
        self.move_to(process, Phase::Lost(ProbeState { since: now.mono, given_up: true, ..probes }));
        self.set_verdict(process, status);
        self.probe_again(now, process, self.settings.verdict_after);
    }

    /// The verdict on a process that some observers could reach and others could not.
    fn verdict(&self, now: Now, probes: &ProbeState, reached: Cause) -> Status {
        let alone = !self.others.is_empty() && self.others.values().all(|heard| !heard);
        // Sessions that were given up count too: the first verdicts must not make the next ones easier.
        let (all, missed) = (self.held() + self.given_up, self.doubted + self.given_up);
        let is_partitioned = alone && all >= MANY && missed * 2 > all;
        if !probes.reached.is_empty() {
            return Status::Suspected { since: now.wall, cause: reached };
        }
        if is_partitioned {
            return Status::Suspected { since: now.wall, cause: Cause::Partitioned };
        }
        let mut by = probes.silent.clone();
        by.insert(self.own.clone());
        Status::Unreachable { since: now.wall, by }
    }

    /// Records the verdict. An unchanged verdict keeps its start time.
    fn set_verdict(&mut self, process: &ProcessKey, status: Status) {
        self.update_listing(process, |listing| {
            let same = match (&listing.status, &status) {
                (Status::Suspected { cause: one, .. }, Status::Suspected { cause: two, .. }) => one == two,
                (Status::Unreachable { by: one, .. }, Status::Unreachable { by: two, .. }) => one.is_superset(two),
                (one, two) => one == two,
            };
            if same {
                return;
            }
            let since = match (&listing.status, &status) {
                (Status::Unreachable { since, .. }, Status::Unreachable { .. }) => Some(*since),
                _ => None,
            };
            listing.status = status;
            if let (Some(earlier), Status::Unreachable { since, .. }) = (since, &mut listing.status) {
                *since = earlier;
            }
        });
    }

    /// Starts a new round of probes of `process`, and checks the result after `wait`.
    pub(super) fn probe_again(&mut self, now: Now, process: &ProcessKey, wait: Duration) {
        let round = self.number();
        let Some(record) = self.records.get_mut(process) else { return };
        let (Phase::Doubted(probes) | Phase::Lost(probes)) = &mut record.phase else { return };
        probes.next_round(round);
        let pause = probes.pause.max(wait).max(self.settings.verdict_after);
        if let Some(endpoint) = record.listing.endpoints.get(Listing::RPC) {
            self.effects.push(Effect::Try(Arc::clone(process), endpoint.clone(), round));
        }
        self.wake(now, process, pause);
    }

    /// Records `observer`'s probe of `process`. Only instances are trusted to report a death.
    pub fn handle_probe(
        &mut self,
        now: Now,
        process: &ProcessKey,
        round: u64,
        observer: &Observer,
        instance: bool,
        tried: ProbeResult,
    ) {
        let Some(record) = self.records.get_mut(process) else { return };
        let (Phase::Doubted(probes) | Phase::Lost(probes)) = &mut record.phase else { return };
        if probes.round != round {
            return;
        }
        match tried {
            ProbeResult::Connected => {
                probes.reached.insert(observer.clone());
                // An exiting process closes its sockets one by one: the next probe sees its end.
                let (soon, lost) = (probes.pause, matches!(record.phase, Phase::Lost(_)));
                if lost && *observer == self.own {
                    self.wake(now, process, soon);
                }
            }
            ProbeResult::Refused if instance => {
                if self.holds_stream(process) {
                    self.close(process);
                }
                let status = Status::Dead { since: now.wall, seen: DeathEvidence::Refused, by: observer.clone() };
                self.finish(now, process, status);
            }
            ProbeResult::Refused => {}
            ProbeResult::Silent => {
                probes.silent.insert(observer.clone());
            }
        }
    }

    /// Judges a process whose session is lost.
    fn judge_lost(&mut self, now: Now, process: &ProcessKey, probes: &ProbeState) {
        let Some(record) = self.records.get(process) else { return };
        let lost_for = now.mono.since(probes.since);
        let reached_here = probes.reached.contains(&self.own);
        // If its instance is gone and its host answers, it is not suspected for long.
        let orphan = record.holder != self.own;
        let patience = if orphan { self.settings.silent_for } else { self.settings.grace };
        // An orphan may be well, and connected to an instance that only this one cannot reach. The process of that
        // instance has no such excuse: it accepts this one's connections, and does not answer on them. The suspicion
        // comes first, so that the exchange has a round in which to resume after a partition.
        let is_hung_instance = record.listing.identity.to_string() == record.holder
            && self.others.get(&record.holder) == Some(&false)
            && matches!(record.listing.status, Status::Suspected { cause: Cause::Silent, .. });
        if probes.round == 0 {
            // Its instance is gone, and it has not reconnected to another.
        } else if !probes.reached.is_empty() {
            if reached_here && (!orphan || is_hung_instance) && lost_for >= self.settings.silent_for {
                let by = BTreeSet::from([self.own.clone()]);
                self.set_verdict(process, Status::Unreachable { since: now.wall, by });
            } else if lost_for >= patience {
                let cause = if reached_here { Cause::Silent } else { Cause::Partitioned };
                self.suspect_unless_unreachable(now, process, cause);
            }
        } else if probes.silent.contains(&self.own) && lost_for >= self.settings.verdict_after * 2 {
            let status = self.verdict(now, probes, Cause::Partitioned);
            self.set_verdict(process, status);
        }
        self.probe_again(now, process, Duration::ZERO);
    }

    fn suspect_unless_unreachable(&mut self, now: Now, process: &ProcessKey, cause: Cause) {
        let unreachable = self.get(process).is_some_and(|known| matches!(known.status, Status::Unreachable { .. }));
        if !unreachable {
            self.set_verdict(process, Status::Suspected { since: now.wall, cause });
        }
    }

    /// Sends `process` a liveness question, if this instance holds its stream and no question is pending.
    pub(super) fn question(&mut self, now: Now, process: &ProcessKey) {
        if !self.holds_stream(process) || self.records.get(process).is_none_or(|record| record.asked.is_some()) {
            return;
        }
        let number = self.number();
        if let Some(record) = self.records.get_mut(process) {
            record.asked = Some((number, now.mono));
            self.effects.push(Effect::Ask(Arc::clone(process), number));
        }
        self.wake(now, process, self.settings.doubt_after);
    }

    fn ask_if_due(&mut self, now: Now, process: &ProcessKey, was_paused: bool) {
        let settings = self.settings;
        let Some(record) = self.records.get_mut(process) else { return };
        match &mut record.asked {
            None if now.mono.since(record.last_report) >= settings.ask_every => self.question(now, process),
            None => {}
            Some((_, since)) if was_paused => *since = now.mono,
            Some((_, since)) => {
                let silent = now.mono.since(*since);
                if silent >= settings.silent_for {
                    self.close(process);
                    self.move_to(process, Phase::Lost(ProbeState::new(now.mono)));
                    let by = BTreeSet::from([self.own.clone()]);
                    self.set_verdict(process, Status::Unreachable { since: now.wall, by });
                    self.probe_again(now, process, Duration::ZERO);
                } else if silent >= settings.answer_within {
                    self.suspect_unless_unreachable(now, process, Cause::Silent);
                }
            }
        }
    }
}
