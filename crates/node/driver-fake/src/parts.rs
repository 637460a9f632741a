//! The parts of nodes that guests hold. As on a real node, a guest holds them from its start until it is reconfigured or
//! removed.

use std::collections::BTreeMap;

use driver::{GuestId, GuestSpec, PartClaim};

/// A node, one of its parts, and a resource class.
pub(crate) type PartResource = (String, String, String);

/// The holdings of all guests.
#[derive(Default)]
pub(crate) struct PartTable {
    /// By guest and node.
    held: BTreeMap<GuestId, BTreeMap<String, Vec<PartClaim>>>,
    peaks: BTreeMap<PartResource, u64>,
}

impl PartTable {
    /// The parts that `guest` holds on `node`.
    pub(crate) fn of(&self, node: &str, guest: GuestId) -> Vec<PartClaim> {
        self.held.get(&guest).and_then(|nodes| nodes.get(node)).cloned().unwrap_or_default()
    }

    /// The most that guests have ever held at once.
    pub(crate) fn peaks(&self) -> BTreeMap<PartResource, u64> {
        self.peaks.clone()
    }

    pub(crate) fn hold(&mut self, node: &str, guest: &GuestSpec) {
        let claims = &guest.assignment.parts;
        if claims.is_empty() {
            return self.release(node, guest.id);
        }
        let PartTable { held, peaks } = self;
        held.entry(guest.id).or_default().insert(node.to_owned(), claims.clone());
        let mut totals = BTreeMap::<PartResource, u64>::new();
        for claim in held.values().filter_map(|nodes| nodes.get(node)).flatten() {
            for (class, amount) in &claim.resources {
                *totals.entry((node.to_owned(), claim.part.clone(), class.clone())).or_default() += amount;
            }
        }
        for (resource, total) in totals {
            let peak = peaks.entry(resource).or_default();
            *peak = total.max(*peak);
        }
    }

    pub(crate) fn release(&mut self, node: &str, guest: GuestId) {
        if let Some(nodes) = self.held.get_mut(&guest) {
            nodes.remove(node);
        }
    }
}
