//! The resources that wait for a push to each node, from which its [`Confirmation`] is built.

use std::collections::{BTreeMap, BTreeSet};

use networks::affected::{NodeChanges, NodeName, ResourcesByNode};
use world::ids::uuid::Uuid;

use crate::confirmation::Confirmation;

#[derive(Default)]
struct NodeProgress {
    /// Whether the node has applied its complete state; `None`: no push of this session has ended yet.
    is_synced: Option<bool>,
    /// Resources, each with the revision that a push must include to confirm it.
    awaited: BTreeMap<Uuid, u64>,
}

/// The progress of all connected nodes.
#[derive(Default)]
pub(super) struct Progress {
    nodes: BTreeMap<NodeName, NodeProgress>,
    changed: BTreeSet<NodeName>,
}

impl Progress {
    /// Starts a session of `node`, in which nothing is confirmed.
    pub(super) fn connected(&mut self, node: &NodeName) {
        self.nodes.insert(NodeName::clone(node), NodeProgress::default());
        self.changed.insert(NodeName::clone(node));
    }

    /// Ends the session of `node`.
    pub(super) fn disconnected(&mut self, node: &NodeName) {
        self.nodes.remove(node);
        self.changed.insert(NodeName::clone(node));
    }

    /// Records the resources that the commit of `revision` has activated.
    pub(super) fn activated(&mut self, revision: u64, activated: ResourcesByNode) {
        for (node, ids) in activated {
            if let Some(progress) = self.change(&node) {
                progress.awaited.extend(ids.into_iter().map(|id| (id, revision)));
            }
        }
    }

    /// Records a successful push; `through`: it had all changes up to this revision.
    pub(super) fn applied(&mut self, node: &NodeName, through: u64) {
        if let Some(progress) = self.change(node) {
            progress.is_synced = Some(true);
            progress.awaited.retain(|_, revision| *revision > through);
        }
    }

    /// Records a failed push of the changes up to `through`. Its ports and routers are in an unknown state until the
    /// retry succeeds.
    pub(super) fn failed(&mut self, node: &NodeName, parts: &NodeChanges, through: u64) {
        let Some(progress) = self.change(node) else { return };
        progress.is_synced.get_or_insert(false);
        let ports = parts.ports.iter().map(|port| *port.as_uuid());
        for id in ports.chain(parts.routers.iter().map(|router| *router.as_uuid())) {
            progress.awaited.entry(id).or_insert(through);
        }
    }

    /// Removes and returns the nodes whose confirmation may have changed.
    pub(super) fn take_changed(&mut self) -> BTreeSet<NodeName> {
        std::mem::take(&mut self.changed)
    }

    /// The part of a node's confirmation that follows from pushes; `None`: none has ended in its current session.
    pub(super) fn confirmation(&self, node: &str) -> Option<Confirmation> {
        let progress = self.nodes.get(node)?;
        let unconfirmed = progress.awaited.keys().copied().collect();
        Some(Confirmation { is_synced: progress.is_synced?, unconfirmed, gateways: BTreeSet::new() })
    }

    fn change(&mut self, node: &NodeName) -> Option<&mut NodeProgress> {
        let progress = self.nodes.get_mut(node)?;
        self.changed.insert(NodeName::clone(node));
        Some(progress)
    }
}
