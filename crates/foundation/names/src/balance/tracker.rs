//! Tracks this process's calls in flight, by callee, and which processes have just refused one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pki::Identity;
use world::{Mono, World};

use super::choice::{choose, rank};
use crate::listing::Listing;

/// A process that has refused a call is avoided for this long if there are others. By then liveness knows more.
const AVOID: Duration = Duration::from_secs(1);
/// How many superfluous entries are kept before they are cleaned up.
const SLACK: usize = 64;

#[derive(Default)]
pub(super) struct CallTracker(Mutex<BTreeMap<Identity, Entry>>);

#[derive(Default)]
struct Entry {
    in_flight: usize,
    /// The session that has refused something, and until when that counts. It does not count for a new session.
    refuses: Option<(u64, Mono)>,
}

impl CallTracker {
    /// Chooses one of `known` and counts a call to it.
    pub(super) fn take(
        self: &Arc<Self>,
        mut known: Vec<Arc<Listing>>,
        zone: &str,
        world: &World,
    ) -> Option<InFlightCall> {
        let now = world.now();
        let mut entries = self.0.lock();
        let rank_of = |listing: &Arc<Listing>| {
            let entry = entries.get(&listing.identity);
            let in_flight = entry.map_or(0, |entry| entry.in_flight);
            rank(listing, zone, in_flight, entry.is_some_and(|entry| entry.refuses(listing.session, now)))
        };
        let ranks: Vec<_> = known.iter().map(rank_of).collect();
        let chosen = choose(&ranks, |below| world.random_below(below))?;
        if entries.len() > known.len() + SLACK {
            entries.retain(|_, entry| entry.in_flight > 0 || entry.refuses.is_some_and(|(_, until)| now < until));
        }
        let listing = known.swap_remove(chosen);
        entries.entry(listing.identity.clone()).or_default().in_flight += 1;
        Some(InFlightCall { tracker: Arc::clone(self), listing })
    }
}

impl Entry {
    fn refuses(&self, session: u64, now: Mono) -> bool {
        self.refuses.is_some_and(|(refused, until)| refused == session && now < until)
    }
}

/// A call that was assigned to a process; in flight until this is dropped.
pub(super) struct InFlightCall {
    tracker: Arc<CallTracker>,
    pub(super) listing: Arc<Listing>,
}

impl InFlightCall {
    /// The process that has it.
    pub(super) fn session(&self) -> (Identity, u64) {
        (self.listing.identity.clone(), self.listing.session)
    }

    /// The process refused it, at `now`.
    pub(super) fn avoid(&self, now: Mono) {
        if let Some(entry) = self.tracker.0.lock().get_mut(&self.listing.identity) {
            entry.refuses = Some((self.listing.session, now + AVOID));
        }
    }
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        let mut entries = self.tracker.0.lock();
        let Some(entry) = entries.get_mut(&self.listing.identity) else { return };
        entry.in_flight = entry.in_flight.saturating_sub(1);
        if entry.in_flight == 0 && entry.refuses.is_none() {
            entries.remove(&self.listing.identity);
        }
    }
}
