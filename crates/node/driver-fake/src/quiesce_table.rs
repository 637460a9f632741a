//! The quiesces of a machine.

use std::collections::{BTreeMap, BTreeSet};

use driver::{GuestId, ObservedState, Quiesce, QuiesceId, VolumeId};
use world::Mono;

pub(crate) struct Hold {
    pub(crate) request: Quiesce,
    pub(crate) node: String,
    /// The guest's power state at the beginning.
    pub(crate) observed: ObservedState,
    pub(crate) deadline: Mono,
    /// Whether it has held; `None` until it has ended.
    pub(crate) has_held: Option<bool>,
    pub(crate) copies: u32,
}

impl Hold {
    /// A guest that does not run has no deadline.
    pub(crate) fn is_active(&self, now: Mono) -> bool {
        self.has_held.is_none() && (now < self.deadline || !matches!(self.observed, ObservedState::Running(_)))
    }
}

#[derive(Default)]
pub(crate) struct Quiesces {
    pub(crate) latest: BTreeMap<GuestId, Hold>,
    pub(crate) begun: BTreeSet<QuiesceId>,
    pub(crate) busy: Vec<(GuestId, VolumeId)>,
}

impl Quiesces {
    pub(crate) fn restart_agent(&mut self, node: &str) {
        self.latest.retain(|_, hold| hold.node != node);
    }
}
