//! Tracks the subports of trunks, which are on the node of their parent port.
//!
//! A subport is pushed to each node that it gets, since it may be newer than the command that has created its guest there.

use std::collections::{BTreeMap, BTreeSet};

use super::Tracker;
use super::changes::{ChangeSet, NodeName, Urgency};
use super::maps::remove;
use crate::name::{PortId, TrunkId};
use crate::record::port::Subport;

/// The subports of all trunks, indexed in both directions.
#[derive(Debug, Default)]
pub(super) struct Subports {
    links: BTreeMap<PortId, Subport>,
    of_parent: BTreeMap<PortId, BTreeSet<PortId>>,
}

impl Subports {
    /// Records whether a port is a subport. Returns its previous state.
    pub(super) fn note(&mut self, id: PortId, now: Option<Subport>) -> Option<Subport> {
        let before = self.links.remove(&id);
        if let Some(before) = before {
            remove(&mut self.of_parent, &before.parent, &id);
        }
        if let Some(now) = now {
            self.links.insert(id, now);
            self.of_parent.entry(now.parent).or_default().insert(id);
        }
        before
    }
}

impl Tracker {
    /// The trunk that a port is a subport of.
    pub fn trunk_of(&self, port: PortId) -> Option<TrunkId> {
        self.subports.links.get(&port).map(|subport| subport.trunk)
    }

    /// Whether a port is bound to `node`. A subport is bound through its parent.
    pub fn is_port_on(&self, port: PortId, node: &str) -> bool {
        self.node_of(port).is_some_and(|bound| &*bound == node)
    }

    /// The node of a tracked port.
    pub(super) fn node_of(&self, port: PortId) -> Option<NodeName> {
        self.ports.get(&port)?.node.clone()
    }

    /// The effect of a port that may have joined or left a trunk.
    pub(super) fn subport_changed(&mut self, id: PortId, now: Option<Subport>, out: &mut ChangeSet) {
        let before = self.subports.note(id, now);
        if before == now {
            return;
        }
        if let Some(before) = before {
            self.push_trunk(before, None, out);
        }
        if let Some(now) = now {
            self.push_trunk(now, Some(id), out);
        }
    }

    /// Gives the subports of `parent` its new node.
    pub(super) fn follow_parent(&mut self, parent: PortId, out: &mut ChangeSet) {
        let Some(subports) = self.subports.of_parent.get(&parent).cloned() else { return };
        let node = self.node_of(parent);
        for id in subports {
            let Some((port, subport)) = self.ports.get(&id).zip(self.subports.links.get(&id).copied()) else {
                continue;
            };
            if port.node != node {
                let rebound = port.on(node.clone());
                self.replace_port(id, Some(rebound), out);
                self.push_trunk(subport, Some(id), out);
            }
        }
    }

    /// Sends the parent's node the parent, which lists its subports, and a subport that is new there.
    fn push_trunk(&mut self, subport: Subport, new: Option<PortId>, out: &mut ChangeSet) {
        let Some(node) = self.node_of(subport.parent) else { return };
        out.on(&node, Urgency::Prompt).ports.extend(new.into_iter().chain([subport.parent]));
        self.activations.add(&node, subport.trunk.as_uuid(), out);
        if let Some(id) = new {
            self.activations.add(&node, id.as_uuid(), out);
        }
    }
}
