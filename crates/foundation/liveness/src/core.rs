//! The failure detector of one liveness instance: a pure state machine that turns inputs into effects and news.
//!
//! Each session is held by one instance: the one that has the process's stream. The other instances repeat the holder's
//! statements, and judge for themselves only when the holder is gone. Four cases are distinguished that other systems
//! treat as one:
//!
//! - **The stream broke**: the peer's kernel closed it. The process is *suspected* at once, and its host is probed: if
//!   that refuses the connection, the process is *dead*.
//! - **The host is silent**: its kernel acknowledges nothing. Kernels send acknowledgements without their processes, so
//!   a starved or stopped process is never mistaken for this. Several observers try to connect; if none can, the
//!   process is *unreachable*.
//! - **The process does not answer**, though its host does: it hangs. It is *suspected*, and much later *unreachable*.
//! - **This instance itself was paused**: answers that seem late may be in its own buffers. It then judges no process.
//!
//! The idea that an observer has to doubt itself first is from Lifeguard (Dadgar, Phillips, Currey: "Lifeguard: Local Health
//! Awareness for More Accurate Failure Detection", 2018); that several have to agree, from SWIM and Rapid.

mod exchange;
mod judge;
mod log;
mod record;
mod sessions;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use names::{Listing, Observer, Status, Version};
use pki::Role;
use world::{Mono, Wall};

pub use exchange::{Statement, StatementBatch};
use log::Log;
pub use log::{News, WatchFilter};
use record::{Phase, Record};
pub use sessions::{Admission, Refusal, Report, SessionRequest};

/// The identity of a process, from its certificate.
pub type ProcessKey = Arc<(Role, String)>;

/// A process and its listing, if it is still listed.
pub type ChangedProcess<'a> = (ProcessKey, Option<&'a Arc<Listing>>);

/// The digest of a process's random secret, which is needed to resume its session.
pub type Lock = [u8; 32];

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// For decisions.
    pub mono: Mono,
    /// For display.
    pub wall: Wall,
}

/// The result of a connection probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// A process listens there.
    Connected,
    /// The host answers that no process listens there.
    Refused,
    /// No answer.
    Silent,
}

/// An action for the shell to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Find out how long ago the host of this session was last heard, and report it to [`Core::heard`].
    Look(ProcessKey, u64),
    /// Send something over its stream, so that its host has something to acknowledge.
    Nudge(ProcessKey),
    /// Send the process the question with this number.
    Ask(ProcessKey, u64),
    /// In this round, probe this endpoint, ask other observers to probe it too, and report the results to
    /// [`Core::handle_probe`].
    Try(ProcessKey, String, u64),
    /// Close the stream of this attempt: it has ended, or was superseded.
    Close(ProcessKey, u64),
}

/// The time limits of an instance.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// A host that was silent for this long is doubted. A kernel probes a quiet connection each second.
    pub doubt_after: Duration,
    /// After the doubt has begun or a stream has broken, others have this long to reach the process.
    pub verdict_after: Duration,
    /// A lost session may be resumed for this long before its process is judged.
    pub grace: Duration,
    /// How often a process is asked for an answer.
    pub ask_every: Duration,
    /// How long its answer may take.
    pub answer_within: Duration,
    /// A process that has not answered for this long, though its host does, is unreachable.
    pub silent_for: Duration,
    /// How long a process that is dead or has left stays listed.
    pub remember: Duration,
    /// If an instance's own clock task was late by this much, the instance itself was paused.
    pub pause_threshold: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            doubt_after: Duration::from_millis(1250),
            verdict_after: Duration::from_millis(500),
            grace: Duration::from_secs(3),
            ask_every: Duration::from_secs(15),
            answer_within: Duration::from_secs(5),
            silent_for: Duration::from_secs(30),
            remember: Duration::from_secs(24 * 3600),
            pause_threshold: Duration::from_millis(250),
        }
    }
}

/// One instance.
pub struct Core {
    own: Observer,
    settings: Settings,
    records: BTreeMap<ProcessKey, Record>,
    due: BTreeSet<(Mono, ProcessKey)>,
    log: Log,
    effects: Vec<Effect>,
    /// The other instances, and whether this one receives their news.
    others: BTreeMap<Observer, bool>,
    /// The last number used for a probe round or a question.
    numbers: u64,
    /// The sessions that this instance holds, unordered, for random selection; how many of them are doubted, and how
    /// many were then given up.
    held_sessions: Vec<ProcessKey>,
    doubted: usize,
    given_up: usize,
    /// Closed streams, by attempt number, whose ends have not been reported yet.
    closing: BTreeMap<(ProcessKey, u64), u32>,
}

/// Timers are rounded up to this, so that a thousand sessions do not wake the instance a thousand times a second.
const SLOT_NANOS: u64 = 50_000_000;

impl Core {
    /// The instance `own`. News are numbered under `instance`, a random id chosen at its start.
    pub fn new(own: Observer, instance: u64, settings: Settings) -> Core {
        Core {
            own,
            settings,
            records: BTreeMap::new(),
            due: BTreeSet::new(),
            log: Log::new(instance),
            effects: Vec::new(),
            others: BTreeMap::new(),
            numbers: 0,
            held_sessions: Vec::new(),
            doubted: 0,
            given_up: 0,
            closing: BTreeMap::new(),
        }
    }

    /// Its name.
    pub fn own(&self) -> &Observer {
        &self.own
    }

    /// The version of its newest news.
    pub fn version(&self) -> Version {
        self.log.version()
    }

    /// Sets new time limits.
    pub fn set(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// The present time limits.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The effects to carry out. Each is returned once.
    pub fn effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// When [`Core::tick`] has something to do.
    pub fn next(&self) -> Option<Mono> {
        self.due.first().map(|(when, _)| *when)
    }

    /// The number of sessions that it holds.
    pub fn held(&self) -> usize {
        self.held_sessions.len()
    }

    /// The session at index `drawn`, below [`Core::held`], if its process may be asked to probe another.
    pub fn observer(&self, drawn: usize) -> Option<&ProcessKey> {
        let process = self.held_sessions.get(drawn)?;
        let good = self.records.get(process).is_some_and(|record| {
            record.phase == Phase::Established && record.listing.status == Status::Alive && record.asked.is_none()
        });
        good.then_some(process)
    }

    /// All known processes.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Listing>> {
        self.records.values().map(|record| &record.listing)
    }

    /// All processes with a certificate for `role`, without looking at the others.
    pub fn of(&self, role: Role) -> impl Iterator<Item = &Arc<Listing>> {
        log::with_role(&self.records, role).map(|record| &record.listing)
    }

    /// Every process that may be an instance: those with a liveness certificate, and control processes with that role.
    pub fn instances(&self) -> impl Iterator<Item = &Arc<Listing>> {
        let may = self.of(Role::Control).chain(self.of(Role::Liveness));
        may.filter(|listing| listing.roles.contains(&Role::Liveness))
    }

    /// The listing of `process`.
    pub fn get(&self, process: &ProcessKey) -> Option<&Arc<Listing>> {
        self.records.get(process).map(|record| &record.listing)
    }

    /// The changes since `seen` of processes that match `wanted`.
    pub fn news(&self, seen: Version, wanted: &WatchFilter) -> News {
        self.log.news(&self.records, seen, wanted)
    }

    /// All processes that changed after number `after`, without a listing if they are no longer listed. `None` if the
    /// log does not reach back that far.
    pub fn changed_after(&self, after: u64) -> Option<Vec<ChangedProcess<'_>>> {
        let missed = self.log.missed(Version { number: after, ..self.version() })?;
        Some(missed.into_iter().map(|process| (Arc::clone(process), self.get(process))).collect())
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Schedules the next check of `process` for `after` from now.
    fn wake(&mut self, now: Now, process: &ProcessKey, after: Duration) {
        let Some(record) = self.records.get_mut(process) else { return };
        if let Some(earlier) = record.due.take() {
            self.due.remove(&(earlier, Arc::clone(process)));
        }
        let nanos = (now.mono + after).as_nanos().div_ceil(SLOT_NANOS).saturating_mul(SLOT_NANOS);
        let when = Mono::from_nanos(nanos);
        record.due = Some(when);
        self.due.insert((when, Arc::clone(process)));
    }

    fn sleep(&mut self, process: &ProcessKey) {
        let Some(record) = self.records.get_mut(process) else { return };
        if let Some(earlier) = record.due.take() {
            self.due.remove(&(earlier, Arc::clone(process)));
        }
    }
}
