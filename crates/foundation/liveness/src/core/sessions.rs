//! How sessions begin, are resumed, change, and end.

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use names::{Cause, Listing, Status};
use pki::Role;

use super::record::{Phase, ProbeState, Record};
use super::{Core, Effect, Lock, Now, ProcessKey};

/// A process's request for a session.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    /// Its advertised facts; its identity comes from its certificate.
    pub listing: Listing,
    /// Needed to resume the session.
    pub lock: Lock,
    /// Its assigned session number, or 0.
    pub session: u64,
    /// Incremented with each attempt.
    pub attempt: u64,
    /// The number of its newest change of facts.
    pub change: u64,
}

/// A session was begun or resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission {
    /// Its number.
    pub session: u64,
}

/// A session was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It claims a role that its certificate does not cover. Final.
    #[error("{process} may not play {role}: its certificate is for another role")]
    NotItsRole {
        /// The requesting process.
        process: String,
        /// The claimed role.
        role: Role,
    },
    /// A later attempt of the same process was served before. Final.
    #[error("superseded by a later attempt of the same process")]
    Superseded,
    /// The session has ended; its process begins a new one. Final.
    #[error("this session has ended ({0}); the process can begin a new one")]
    Over(&'static str),
    /// Another process has the name, and is alive. May be tried again.
    #[error(
        "the name is that of a process that is alive, on {machine} at {endpoint}; stop that one, or choose \
         another name"
    )]
    InUse {
        /// The machine of the other.
        machine: String,
        /// The address of the other.
        endpoint: String,
    },
}

/// A process's report about itself.
#[derive(Clone, Debug)]
pub struct Report {
    /// Its facts, if they changed, and the number of the change.
    pub facts: Option<(Listing, u64)>,
    /// The question that it answers.
    pub answers: Option<u64>,
}

/// The highest session number that a process may claim at an instance that has no record of it, so that it cannot
/// exhaust the numbers.
const SESSION_MAX: u64 = 1 << 48;

/// The roles that a certificate for `own` covers.
fn covers(own: Role, role: Role) -> bool {
    own == role || (own == Role::Control && Role::PARTS.contains(&role))
}

impl Core {
    /// Opens or resumes a session. A process that is refused because the name is in use may ask again when the name's listing
    /// has changed.
    ///
    /// # Errors
    /// As in [`Refusal`]. Nothing changed, except that the present owner of a name in use is checked.
    pub fn open_session(&mut self, now: Now, request: &SessionRequest) -> Result<Admission, Refusal> {
        let process: ProcessKey = Arc::new((request.listing.identity.role, request.listing.identity.name.clone()));
        if let Some(role) = request.listing.roles.iter().find(|role| !covers(process.0, **role)) {
            return Err(Refusal::NotItsRole { process: request.listing.identity.to_string(), role: *role });
        }
        let session = match self.records.get(&process) {
            None => request.session.clamp(1, SESSION_MAX),
            Some(existing) if existing.lock == request.lock => {
                if existing.attempt >= request.attempt {
                    return Err(Refusal::Superseded);
                }
                if existing.phase == Phase::Over || existing.listing.status.is_final() {
                    return Err(Refusal::Over(existing.listing.status.name()));
                }
                let session = existing.listing.session;
                if self.holds_stream(&process) {
                    self.close(&process);
                }
                session
            }
            Some(existing) if existing.listing.status == Status::Alive => {
                let endpoint = existing.listing.endpoints.get(Listing::RPC).cloned().unwrap_or_default();
                let in_use = Refusal::InUse { machine: existing.listing.machine.clone(), endpoint };
                self.question(now, &process);
                return Err(in_use);
            }
            Some(existing) => {
                let session = existing.listing.session;
                if self.holds_stream(&process) {
                    self.close(&process);
                }
                session.saturating_add(1)
            }
        };
        let listing = Listing { session, status: Status::Alive, ..request.listing.clone() };
        self.enter(now, &process, request, listing);
        Ok(Admission { session })
    }

    fn enter(&mut self, now: Now, process: &ProcessKey, request: &SessionRequest, listing: Listing) {
        self.leave_phase(process);
        let (due, change) = (self.records.get(process).and_then(|record| record.due), request.change);
        let record = Record {
            listing: Arc::new(listing),
            lock: request.lock,
            attempt: request.attempt,
            change,
            holder: self.own.clone(),
            phase: Phase::Established,
            holder_listing: None,
            due,
            last_report: now.mono,
            asked: None,
            objects: false,
            held_index: 0,
        };
        self.log.note(process, &record.listing.roles);
        self.records.insert(Arc::clone(process), record);
        self.add_held(process);
        self.wake(now, process, self.settings.doubt_after);
    }

    /// Whether this instance holds the stream of `process`.
    pub(super) fn holds_stream(&self, process: &ProcessKey) -> bool {
        self.records.get(process).is_some_and(|record| matches!(record.phase, Phase::Established | Phase::Doubted(_)))
    }

    /// Updates the counters when `process` is about to leave its phase.
    pub(super) fn leave_phase(&mut self, process: &ProcessKey) {
        match self.records.get(process).map(|record| &record.phase) {
            Some(Phase::Established) => self.remove_held(process),
            Some(Phase::Doubted(_)) => {
                self.remove_held(process);
                self.doubted -= 1;
            }
            Some(Phase::Lost(tries)) => self.given_up -= usize::from(tries.given_up),
            Some(Phase::Elsewhere | Phase::Over) | None => {}
        }
    }

    /// Adds `process` to the sessions that this instance holds.
    fn add_held(&mut self, process: &ProcessKey) {
        if let Some(record) = self.records.get_mut(process) {
            record.held_index = self.held_sessions.len();
            self.held_sessions.push(Arc::clone(process));
        }
    }

    /// Removes `process` from the sessions that this instance holds; the last one takes its index.
    fn remove_held(&mut self, process: &ProcessKey) {
        let Some(index) =
            self.records.get(process).map(|record| record.held_index).filter(|index| *index < self.held_sessions.len())
        else {
            return;
        };
        self.held_sessions.swap_remove(index);
        if let Some(moved) = self.held_sessions.get(index).and_then(|moved| self.records.get_mut(moved)) {
            moved.held_index = index;
        }
    }

    pub(super) fn move_to(&mut self, process: &ProcessKey, phase: Phase) {
        self.leave_phase(process);
        match &phase {
            Phase::Established => self.add_held(process),
            Phase::Doubted(_) => {
                self.add_held(process);
                self.doubted += 1;
            }
            Phase::Lost(tries) => self.given_up += usize::from(tries.given_up),
            Phase::Elsewhere | Phase::Over => {}
        }
        if let Some(record) = self.records.get_mut(process) {
            record.phase = phase;
        }
    }

    /// Closes the stream of `process`, if this instance holds it.
    pub(super) fn close(&mut self, process: &ProcessKey) {
        let Some(attempt) = self.records.get(process).map(|record| record.attempt) else { return };
        *self.closing.entry((Arc::clone(process), attempt)).or_default() += 1;
        self.effects.push(Effect::Close(Arc::clone(process), attempt));
    }

    /// Changes the listing of `process`, and logs the change if there is one.
    pub(super) fn update_listing(&mut self, process: &ProcessKey, change: impl FnOnce(&mut Listing)) {
        let Some(record) = self.records.get_mut(process) else { return };
        let mut listing = (*record.listing).clone();
        change(&mut listing);
        if listing != *record.listing {
            record.listing = Arc::new(listing);
            self.log.note(process, &record.listing.roles);
        }
    }

    /// Applies a report from a process. Returns whether it has a session here with that secret.
    pub fn handle_report(&mut self, now: Now, process: &ProcessKey, lock: &Lock, report: Report) -> bool {
        let Some(record) = self.records.get_mut(process).filter(|record| record.lock == *lock) else { return false };
        if record.phase == Phase::Over {
            return false;
        }
        record.last_report = now.mono;
        if record.asked.is_some_and(|(number, _)| report.answers.is_some_and(|answer| answer >= number)) {
            record.asked = None;
        }
        let silent = matches!(record.listing.status, Status::Suspected { cause: Cause::Silent, .. });
        if silent && self.holds_stream(process) {
            self.update_listing(process, |listing| listing.status = Status::Alive);
        }
        if let Some((facts, change)) = report.facts {
            self.facts(process, facts, change);
        }
        true
    }

    fn facts(&mut self, process: &ProcessKey, facts: Listing, change: u64) {
        let Some(record) = self.records.get_mut(process).filter(|record| record.change < change) else { return };
        if facts.roles.iter().all(|role| covers(process.0, *role)) {
            record.change = change;
            let (session, status) = (record.listing.session, record.listing.status.clone());
            self.update_listing(process, |listing| {
                *listing = Listing { session, status, identity: listing.identity.clone(), ..facts }
            });
        }
    }

    /// A process announces that it is about to exit.
    pub fn leave(&mut self, now: Now, process: &ProcessKey, lock: &Lock) {
        let Some(record) = self.records.get(process).filter(|record| record.lock == *lock) else { return };
        if !record.listing.status.is_final() {
            if self.holds_stream(process) {
                self.close(process);
            }
            self.finish(now, process, Status::Left { since: now.wall });
        }
    }

    /// The stream ended because the process was removed from the cell: its name is free.
    pub fn removed(&mut self, now: Now, process: &ProcessKey, attempt: u64) {
        self.broken(now, process, attempt);
        if self.records.get(process).is_some_and(|record| record.attempt == attempt) {
            self.expel(now, process);
        }
    }

    /// The process was removed from the cell, whichever instance holds its session.
    pub fn expel(&mut self, now: Now, process: &ProcessKey) {
        if self.records.get(process).is_some_and(|record| !record.listing.status.is_final()) {
            self.finish(now, process, Status::Left { since: now.wall });
        }
    }

    /// Ends this session for good.
    pub(super) fn finish(&mut self, now: Now, process: &ProcessKey, status: Status) {
        let own = self.own.clone();
        if let Some(record) = self.records.get_mut(process) {
            record.holder = own;
            record.holder_listing = None;
        }
        self.move_to(process, Phase::Over);
        self.update_listing(process, |listing| listing.status = status);
        self.wake(now, process, self.settings.remember);
    }

    /// The stream of `process` from `attempt` has ended or was closed. Reported once for each stream.
    pub fn broken(&mut self, now: Now, process: &ProcessKey, attempt: u64) {
        // Every process counts its attempts from one, so a successor's stream may have the same number as a closed one.
        if let Entry::Occupied(mut closing) = self.closing.entry((Arc::clone(process), attempt)) {
            *closing.get_mut() -= 1;
            if *closing.get() == 0 {
                closing.remove();
            }
            return;
        }
        if self.records.get(process).is_none_or(|record| record.attempt != attempt) || !self.holds_stream(process) {
            return;
        }
        self.move_to(process, Phase::Lost(ProbeState::new(now.mono)));
        self.update_listing(process, |listing| {
            if !matches!(listing.status, Status::Unreachable { .. }) {
                listing.status = Status::Suspected { since: now.wall, cause: Cause::Broken };
            }
        });
        self.probe_again(now, process, Duration::ZERO);
    }
}
