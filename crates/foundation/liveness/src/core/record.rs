//! An instance's record of one session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use names::{Listing, Observer};
use world::Mono;

use super::Lock;

/// One session.
pub(super) struct Record {
    pub(super) listing: Arc<Listing>,
    pub(super) lock: Lock,
    pub(super) attempt: u64,
    pub(super) change: u64,
    /// The instance that holds its stream, or held it last.
    pub(super) holder: Observer,
    pub(super) phase: Phase,
    /// The last statement of its holder, if the holder cannot be heard: it is valid again as soon as the holder is heard.
    pub(super) holder_listing: Option<Arc<Listing>>,
    pub(super) due: Option<Mono>,
    /// When the process itself last sent something to this instance.
    pub(super) last_report: Mono,
    /// The question that it has not answered, and when it was asked.
    pub(super) asked: Option<(u64, Mono)>,
    /// This instance publishes it although another holds it, because it overrules a received statement.
    pub(super) objects: bool,
    /// Its index among the sessions that this instance holds, while it is one of them.
    pub(super) held_index: usize,
}

/// The state of a session, as this instance sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// This instance holds its stream.
    Established,
    /// This instance holds its stream, but its host has been silent for too long.
    Doubted(ProbeState),
    /// Its stream broke, or the instance that held it is gone.
    Lost(ProbeState),
    /// Another instance holds it.
    Elsewhere,
    /// It will never be alive again.
    Over,
}

/// The probes of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProbeState {
    /// Since when.
    pub(super) since: Mono,
    /// The present round.
    pub(super) round: u64,
    /// The observers that failed to reach it in this round.
    pub(super) silent: BTreeSet<Observer>,
    /// The observers that reached it in this round.
    pub(super) reached: BTreeSet<Observer>,
    /// This instance held its stream and gave it up, because its host was silent.
    pub(super) given_up: bool,
    /// The pause between this round and the next.
    pub(super) pause: Duration,
}

/// The initial and the maximum backoff between probe rounds.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

impl ProbeState {
    pub(super) fn new(since: Mono) -> ProbeState {
        ProbeState {
            since,
            round: 0,
            silent: BTreeSet::new(),
            reached: BTreeSet::new(),
            given_up: false,
            pause: PAUSE_FIRST,
        }
    }

    /// Forgets the results of the last round.
    pub(super) fn next_round(&mut self, round: u64) {
        self.round = round;
        self.silent.clear();
        self.reached.clear();
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }
}
