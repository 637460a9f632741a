//! Counts the rare paths of the store that a run has reached. A run that passes says nothing about the others.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use store::View;
use store_etcd::{EngineEvent, EventCounts};

/// A request was answered before the view of its process was complete.
pub const ANSWERED_WHILE_LOADING: &str = "answered_while_loading";
/// A loading view has fetched a range ahead of its listing.
pub const FETCHED_WHILE_LOADING: &str = "fetched_while_loading";

/// The counts of all processes of a run, including dead ones.
#[derive(Default)]
pub(crate) struct PathCounts {
    engines: Mutex<Vec<EventCounts>>,
    others: Mutex<BTreeMap<&'static str, u64>>,
}

impl PathCounts {
    pub(super) fn add_engine(&self, events: EventCounts) {
        self.engines.lock().push(events);
    }

    pub(super) fn count(&self, path: &'static str) {
        *self.others.lock().entry(path).or_default() += 1;
    }

    /// Notes that a request has been answered from `view`.
    pub(crate) fn note_answer(&self, view: &View) {
        if !view.is_complete() {
            self.count(ANSWERED_WHILE_LOADING);
        }
    }

    /// The total of each path, by name.
    pub(crate) fn sum(&self) -> BTreeMap<&'static str, u64> {
        let mut totals = self.others.lock().clone();
        for engine in &*self.engines.lock() {
            for event in EngineEvent::ALL {
                *totals.entry(event.name()).or_default() += engine.get(event);
            }
        }
        totals
    }
}
