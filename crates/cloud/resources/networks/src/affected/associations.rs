//! Floating IP associations, indexed in both directions.

use std::collections::{BTreeMap, BTreeSet};

use super::maps::remove;
use crate::name::{FloatingIpId, PortId, RouterId};

#[derive(Debug, Default)]
pub(super) struct Associations {
    targets: BTreeMap<FloatingIpId, (PortId, RouterId)>,
    to: BTreeMap<PortId, BTreeSet<FloatingIpId>>,
}

impl Associations {
    /// Records a floating IP's port and router. Returns the previous association.
    pub(super) fn note(&mut self, id: FloatingIpId, now: Option<(PortId, RouterId)>) -> Option<(PortId, RouterId)> {
        let before = self.targets.remove(&id);
        if let Some((port, _)) = before {
            remove(&mut self.to, &port, &id);
        }
        if let Some((port, router)) = now {
            self.targets.insert(id, (port, router));
            self.to.entry(port).or_default().insert(id);
        }
        before
    }

    /// A floating IP's port and router.
    pub(super) fn target(&self, id: FloatingIpId) -> Option<(PortId, RouterId)> {
        self.targets.get(&id).copied()
    }

    /// The floating IPs associated with a port, each with its router.
    pub(super) fn of_port(&self, port: PortId) -> impl Iterator<Item = (FloatingIpId, RouterId)> {
        let ids = self.to.get(&port).into_iter().flatten();
        ids.filter_map(|id| self.targets.get(id).map(|(_, router)| (*id, *router)))
    }
}
