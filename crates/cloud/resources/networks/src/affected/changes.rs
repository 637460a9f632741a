//! The descriptions that commits may have changed, and how urgently nodes need them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::name::{GroupId, NetworkId, PortId, RouterId};

/// A node's name.
pub type NodeName = Arc<str>;

/// State that is the same for all nodes that need it, and that is sent as differences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The locations of a network's ports, and the indexes of its nodes in its routers.
    Network(NetworkId),
    /// The members of a security group, or the ranges of an address group.
    Group(GroupId),
}

impl Topic {
    /// Whether it is a group's.
    pub fn is_group(&self) -> bool {
        matches!(self, Topic::Group(_))
    }
}

/// How soon a change must reach a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// It follows from a server's creation or deletion or a host's boot, and may wait while the cell is busy.
    #[default]
    Batched,
    /// It concerns running guests.
    Prompt,
}

/// The newest revision and the highest urgency of some changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeMark {
    /// The revision.
    pub revision: u64,
    /// The urgency.
    pub urgency: Urgency,
}

impl ChangeMark {
    /// Includes further changes.
    pub fn merge(&mut self, other: ChangeMark) {
        self.revision = self.revision.max(other.revision);
        self.urgency = self.urgency.max(other.urgency);
    }
}

/// The state that may have to be resent to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeChanges {
    /// Networks, excluding their ports.
    pub networks: BTreeSet<NetworkId>,
    /// Ports of the node's guests.
    pub ports: BTreeSet<PortId>,
    /// Routers that join its networks.
    pub routers: BTreeSet<RouterId>,
    /// Routers that it has left, or whose dedicated gateway node it may no longer be. They may have been deleted.
    pub released: BTreeSet<RouterId>,
    /// Topics whose complete state it needs.
    pub complete: BTreeSet<Topic>,
    /// Ports that it probably has. A summary suffices, unless they are also in `ports`.
    pub summarized_ports: BTreeSet<PortId>,
    /// Topics that it probably has. A summary suffices, unless they are also in `complete`.
    pub summarized: BTreeSet<Topic>,
    /// Topics for which a difference suffices, unless they are also in `complete` or `summarized`.
    pub differences: BTreeSet<Topic>,
    /// Groups that its rules no longer reference.
    pub unreferenced: BTreeSet<GroupId>,
    /// Whether it needs its underlay description.
    pub underlay: bool,
    /// The revision and urgency of all these.
    pub mark: ChangeMark,
}

impl NodeChanges {
    /// Merges in a later change.
    pub fn merge(&mut self, later: NodeChanges) {
        self.networks.extend(later.networks);
        self.ports.extend(later.ports);
        self.routers.extend(later.routers);
        self.released.extend(later.released);
        later.unreferenced.into_iter().for_each(|group| self.forget_group(group));
        later.complete.into_iter().for_each(|topic| self.add_complete(topic));
        self.summarized_ports.extend(later.summarized_ports);
        self.summarized.extend(later.summarized);
        self.differences.extend(later.differences);
        self.underlay |= later.underlay;
        self.mark.merge(later.mark);
    }

    /// Removes and returns the complete and the summarized groups. Differences remain, and are valid after those.
    pub fn split_off_groups(&mut self) -> NodeChanges {
        NodeChanges {
            complete: self.complete.extract_if(.., Topic::is_group).collect(),
            summarized: self.summarized.extract_if(.., Topic::is_group).collect(),
            ..NodeChanges::default()
        }
    }

    pub(super) fn add_complete(&mut self, topic: Topic) {
        // The node still has its copy of that group, and has missed the urgent removals since its last reference.
        if let Topic::Group(group) = topic
            && self.unreferenced.remove(&group)
        {
            self.mark.urgency = Urgency::Prompt;
        }
        self.complete.insert(topic);
    }

    pub(super) fn forget_group(&mut self, group: GroupId) {
        self.complete.remove(&Topic::Group(group));
        self.summarized.remove(&Topic::Group(group));
        self.differences.remove(&Topic::Group(group));
        self.unreferenced.insert(group);
    }
}

/// The changes of a series of commits. Topics and routers are listed once, however many nodes need them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// Changes for single nodes.
    pub nodes: BTreeMap<NodeName, NodeChanges>,
    /// Topics that changed.
    pub topics: BTreeMap<Topic, ChangeMark>,
    /// Routers whose description changed.
    pub routers: BTreeMap<RouterId, ChangeMark>,
    /// Routers with a floating IP that was added to or removed from a port on a node. Their description changes only if
    /// that node has no uplink.
    pub floating: BTreeMap<(RouterId, NodeName), ChangeMark>,
    /// Routers with a node that has lost its index, and no longer runs them.
    pub departures: BTreeSet<(RouterId, NodeName)>,
    /// Routers whose set of nodes may have changed. This is stored, not pushed.
    pub router_nodes: BTreeSet<RouterId>,
    /// The revision of the commit that is being added.
    pub(super) revision: u64,
}

impl ChangeSet {
    /// Whether nothing has to be pushed.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
            && self.topics.is_empty()
            && self.routers.is_empty()
            && self.departures.is_empty()
            && self.floating.is_empty()
    }

    /// The changes for `node`, to which the current commit adds one.
    pub fn on(&mut self, node: &NodeName, urgency: Urgency) -> &mut NodeChanges {
        let parts = self.nodes.entry(Arc::clone(node)).or_default();
        parts.mark.merge(ChangeMark { revision: self.revision, urgency });
        parts
    }

    /// Records that the current commit changes the description of `router`.
    pub fn router(&mut self, router: RouterId, urgency: Urgency) {
        self.routers.entry(router).or_default().merge(ChangeMark { revision: self.revision, urgency });
    }

    pub(super) fn topic(&mut self, topic: Topic, urgency: Urgency) {
        self.topics.entry(topic).or_default().merge(ChangeMark { revision: self.revision, urgency });
    }

    /// Records a change of a floating IP whose port is on `node`, or unbound.
    pub(super) fn floating_ip(&mut self, router: RouterId, node: Option<&NodeName>) {
        let Some(node) = node else { return self.router(router, Urgency::Prompt) };
        let mark = ChangeMark { revision: self.revision, urgency: Urgency::Prompt };
        self.floating.insert((router, Arc::clone(node)), mark);
    }
}
