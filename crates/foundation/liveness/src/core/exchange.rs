//! The exchange between instances: each reports only the sessions that it holds, or whose end it observed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use names::{Listing, Observer, Version};
use pki::Role;

use super::record::{Phase, ProbeState, Record};
use super::{Core, Lock, Now, ProcessKey};

/// Orphaned sessions are checked this far apart, so that losing an instance with ten thousand sessions does not cause
/// as many probes at once.
const ORPHANS_APART: Duration = Duration::from_micros(200);

/// An instance's statement about a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The process's listing.
    pub listing: Arc<Listing>,
    /// Needed to resume the session.
    pub lock: Lock,
    /// The attempt with which the instance came to hold it.
    pub attempt: u64,
    /// The number of the newest change of facts.
    pub change: u64,
}

/// The precedence of statements, independent of arrival order: a later process of a name, then the end of a process,
/// then a later attempt. If partitioned instances gave two processes the same number, their locks decide.
type Strength = (u64, Lock, bool, u64);

impl Statement {
    fn strength(&self) -> Strength {
        (self.listing.session, self.lock, self.listing.status.is_final(), self.attempt)
    }
}

impl Record {
    fn strength(&self) -> Strength {
        (self.listing.session, self.lock, self.listing.status.is_final(), self.attempt)
    }
}

/// Statements, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatementBatch {
    /// These are all statements; otherwise they continue the earlier ones.
    pub whole: bool,
    /// The version after them.
    pub version: Version,
    /// The statements.
    pub statements: Vec<Statement>,
}

impl Core {
    /// The statements for another instance that has received everything up to `heard`.
    pub fn statements_since(&self, heard: Version) -> StatementBatch {
        let missed = self.log.missed(heard);
        let whole = missed.is_none();
        let statements = match missed {
            Some(missed) => {
                missed.into_iter().filter_map(|process| self.statement(self.records.get(process)?)).collect()
            }
            None => self.records.values().filter_map(|record| self.statement(record)).collect(),
        };
        StatementBatch { whole, version: self.version(), statements }
    }

    fn statement(&self, record: &Record) -> Option<Statement> {
        let of = |record: &Record| Statement {
            listing: Arc::clone(&record.listing),
            lock: record.lock,
            attempt: record.attempt,
            change: record.change,
        };
        (record.holder == self.own || record.objects).then(|| of(record))
    }

    /// Applies the statements of another instance.
    pub fn apply_statements(&mut self, now: Now, from: &Observer, batch: StatementBatch) {
        let was_lost = self.others.insert(from.clone(), true) == Some(false);
        let mut mentioned = BTreeSet::new();
        for statement in batch.statements {
            let process: ProcessKey =
                Arc::new((statement.listing.identity.role, statement.listing.identity.name.clone()));
            self.apply_statement(now, from, batch.whole, &process, statement);
            mentioned.insert(process);
        }
        if batch.whole {
            // It has restarted, and has lost the sessions that it held.
            self.orphan(now, from, |process| !mentioned.contains(process));
        } else if was_lost {
            self.restore(from);
        }
    }

    /// Restores the sessions of `from` after a reconnect without missed news: unchanged sessions are as before the
    /// connection was lost.
    fn restore(&mut self, from: &Observer) {
        let lost = self.records.iter().filter(|(_, record)| record.holder == *from && record.holder_listing.is_some());
        let lost: Vec<ProcessKey> = lost.map(|(process, _)| Arc::clone(process)).collect();
        for process in lost {
            self.move_to(&process, Phase::Elsewhere);
            self.sleep(&process);
            let saved = self.records.get_mut(&process).and_then(|record| record.holder_listing.take());
            if let Some(saved) = saved {
                self.update_listing(&process, |listing| *listing = (*saved).clone());
            }
        }
    }

    fn apply_statement(&mut self, now: Now, from: &Observer, whole: bool, process: &ProcessKey, statement: Statement) {
        if let Some(mine) = self.records.get(process) {
            let (theirs, own) = (statement.strength(), mine.strength());
            let holders = theirs == own && !statement.listing.status.is_final() && mine.holder == *from;
            // A restarted instance reuses session numbers; those of its earlier incarnation are obsolete.
            let restarted = whole && mine.holder == *from && !mine.listing.status.is_final();
            if !(theirs > own || holders || restarted) {
                self.object(process, &statement);
                return;
            }
            if self.holds_stream(process) {
                self.close(process);
            }
        }
        let is_final = statement.listing.status.is_final();
        self.leave_phase(process);
        let due = self.records.get(process).and_then(|record| record.due);
        let changed = self.get(process).is_none_or(|known| *known != statement.listing);
        let record = Record {
            listing: statement.listing,
            lock: statement.lock,
            attempt: statement.attempt,
            change: statement.change,
            holder: from.clone(),
            phase: if is_final { Phase::Over } else { Phase::Elsewhere },
            holder_listing: None,
            due,
            last_report: now.mono,
            asked: None,
            objects: false,
            held_index: 0,
        };
        if changed {
            self.log.note(process, &record.listing.roles);
        }
        self.records.insert(Arc::clone(process), record);
        if is_final {
            self.wake(now, process, self.settings.remember);
        } else {
            self.sleep(process);
        }
    }

    /// Republishes the local record of `process`, because another instance has made a statement that this record
    /// overrules. Usually only the holder makes statements, but the holder may have forgotten this one.
    fn object(&mut self, process: &ProcessKey, statement: &Statement) {
        let own = self.own.clone();
        let Some(mine) = self.records.get_mut(process) else { return };
        let overruled = (statement.listing.session, statement.lock, statement.listing.status.is_final())
            < (mine.listing.session, mine.lock, mine.listing.status.is_final());
        if overruled && mine.holder != own {
            mine.objects = true;
            self.log.note(process, &mine.listing.roles);
        }
    }

    /// Handles the loss of another instance. Its sessions may be resumed at any other; this alone marks no process as
    /// gone.
    pub fn lose_instance(&mut self, now: Now, instance: &Observer) {
        self.others.insert(instance.clone(), false);
        self.orphan(now, instance, |_| true);
    }

    fn orphan(&mut self, now: Now, instance: &Observer, which: impl Fn(&ProcessKey) -> bool) {
        let held = self.records.iter().filter(|(process, record)| {
            record.holder == *instance && record.phase == Phase::Elsewhere && which(process)
        });
        let mut candidates = [Role::Control, Role::Liveness].into_iter().flat_map(|role| self.of(role));
        let machine = candidates.find(|it| it.identity.to_string() == *instance).map(|it| it.machine.clone());
        drop(candidates);
        let same_machine = |record: &Record| machine.as_ref().is_some_and(|machine| *machine == record.listing.machine);
        let orphans: Vec<(ProcessKey, bool)> =
            held.map(|(process, record)| (Arc::clone(process), same_machine(record))).collect();
        for (index, (process, same_machine)) in orphans.iter().enumerate() {
            // Processes on the instance's machine may have failed with it, and are probed at once; the others only if
            // they do not reconnect.
            let wait = if *same_machine { Duration::ZERO } else { self.settings.grace };
            self.move_to(process, Phase::Lost(ProbeState::new(now.mono + wait)));
            if let Some(record) = self.records.get_mut(process) {
                record.holder_listing = Some(Arc::clone(&record.listing));
            }
            let spread = ORPHANS_APART.saturating_mul(u32::try_from(index).unwrap_or(u32::MAX));
            self.wake(now, process, wait + spread);
        }
    }
}
