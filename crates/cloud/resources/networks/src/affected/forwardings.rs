//! Tracks the floating IPs that have port forwardings, which are part of their router's description.

use super::Tracker;
use super::changes::{ChangeSet, Urgency};
use super::writes::Described;
use crate::name::{FloatingIpId, RouterId};

impl Tracker {
    /// The effect of a changed floating IP whose port forwardings are on the router `now`, or that has none.
    pub(super) fn forwardings_changed(&mut self, id: FloatingIpId, now: Option<RouterId>, out: &mut ChangeSet) {
        let before = match now {
            Some(router) => self.forwarding.insert(id, router),
            None => self.forwarding.remove(&id),
        };
        for router in before.into_iter().chain(now) {
            self.writes.note_part(Described::Router(router), self.revision);
            out.router(router, Urgency::Prompt);
        }
        if let Some(node) = now.filter(|_| before != now).and_then(|router| self.gateway_node(router).cloned()) {
            self.activations.add(&node, id.as_uuid(), out);
        }
    }
}
