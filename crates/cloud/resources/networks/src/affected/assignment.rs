//! Tracks the stored nodes of each router, and the nodes that have joined or left it since. The cost of a change does not
//! depend on the number of its nodes.
//!
//! A node's index is sent with the port locations of its networks. The router's description changes only for that node,
//! and for all if a role moves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use node_spec::RouterNodeUpdate;
use store::Revision;

use super::Tracker;
use super::changes::{ChangeSet, NodeName, Urgency};
use super::topics::{ChangedIndexes, Subject};
use crate::name::{NetworkId, RouterId};
use crate::router_nodes::{DedicatedGateway, KnownIndex, RouterNodes, indexes_of, page_of};

/// A page that a commit has written or removed, with its number.
pub(super) type ChangedPage = (u16, Option<(RouterNodes, Revision)>);

/// The stored nodes of a router.
#[derive(Debug, Default)]
pub(super) struct Assignment {
    /// The revision of each page.
    pub(super) pages: BTreeMap<u16, Revision>,
    pub(super) nodes: BTreeMap<u16, NodeName>,
    pub(super) indexes: BTreeMap<NodeName, u16>,
    /// The indexes that are stored in the first page although they belong to another.
    pub(super) unpaged: BTreeSet<u16>,
    /// The highest index that was used, and the free ones below it.
    pub(super) highest: u16,
    pub(super) free: BTreeSet<u16>,
    pub(super) gateway_node: Option<u16>,
    pub(super) dedicated_gateway: Option<DedicatedGateway>,
    pub(super) finders: BTreeMap<NetworkId, u16>,
    /// The nodes that run the router without an index, or have an index without running it.
    pub(super) unsettled: BTreeSet<NodeName>,
}

/// The nodes with a role, each with its index.
#[derive(PartialEq)]
struct Roles {
    gateway_node: Option<(u16, NodeName)>,
    finders: Vec<(NetworkId, (u16, NodeName))>,
}

/// An index with its previous and its new node.
type IndexChange = (u16, Option<NodeName>, Option<NodeName>);

impl Assignment {
    fn roles(&self) -> Roles {
        let node = |index: u16| Some((index, Arc::clone(self.nodes.get(&index)?)));
        let finders = self.finders.iter().filter_map(|(network, index)| Some((*network, node(*index)?)));
        Roles { gateway_node: self.gateway_node.and_then(node), finders: finders.collect() }
    }

    /// Applies the pages of one commit, between which nodes may move.
    fn apply(&mut self, pages: &[ChangedPage], intern: impl Fn(&str) -> NodeName) -> Vec<IndexChange> {
        let mut now: BTreeMap<u16, Option<&str>> = BTreeMap::new();
        for (number, _) in pages {
            let own = self.nodes.range(indexes_of(*number)).map(|(index, _)| index);
            let own = own.filter(|index| !self.unpaged.contains(index));
            now.extend(own.chain(self.unpaged.iter().filter(|_| *number == 0)).map(|index| (*index, None)));
        }
        for (number, stored) in pages {
            let page = stored.as_ref().map(|(page, _)| page);
            let nodes = || page.into_iter().flat_map(|page| &page.nodes);
            now.extend(nodes().map(|(index, node)| (*index, Some(node.as_str()))));
            match stored {
                Some((_, revision)) => self.pages.insert(*number, *revision),
                None => self.pages.remove(number),
            };
            if *number == 0 {
                self.unpaged = nodes().map(|(index, _)| *index).filter(|index| page_of(*index) > 0).collect();
                self.gateway_node = page.and_then(|page| page.gateway_node);
                self.dedicated_gateway = page.and_then(|page| page.dedicated_gateway.clone());
                self.finders = page.map(|page| page.finders.clone()).unwrap_or_default();
            }
        }
        now.retain(|index, node| self.nodes.get(index).map(|before| &**before) != *node);
        let changes: Vec<IndexChange> =
            now.into_iter().map(|(index, node)| (index, self.release(index), node.map(&intern))).collect();
        for (index, _, node) in &changes {
            if let Some(node) = node {
                self.occupy(*index, node);
            }
        }
        changes
    }

    fn release(&mut self, index: u16) -> Option<NodeName> {
        let node = self.nodes.remove(&index)?;
        self.indexes.remove(&node);
        self.free.insert(index);
        Some(node)
    }

    fn occupy(&mut self, index: u16, node: &NodeName) {
        self.free.extend((self.highest..index).skip(1));
        self.free.remove(&index);
        self.highest = self.highest.max(index);
        self.nodes.insert(index, Arc::clone(node));
        self.indexes.insert(Arc::clone(node), index);
    }
}

impl Tracker {
    /// Whether `node` has one of the router's networks.
    pub fn runs(&self, node: &str, router: RouterId) -> bool {
        self.joined_by(router).any(|network| self.has_network(node, network))
    }

    /// The stored gateway node of a router.
    pub fn gateway_node(&self, router: RouterId) -> Option<&NodeName> {
        let assignment = self.assignments.get(&router)?;
        assignment.nodes.get(&assignment.gateway_node?)
    }

    /// The stored node that resolves the virtual IPs of `network` for a router.
    pub fn finder(&self, router: RouterId, network: NetworkId) -> Option<&NodeName> {
        let assignment = self.assignments.get(&router)?;
        assignment.nodes.get(assignment.finders.get(&network)?)
    }

    /// The stored index of `node` in a router.
    pub fn known_index(&self, router: RouterId, node: &str) -> KnownIndex {
        self.assignments.get(&router).map_or_else(KnownIndex::default, |assignment| KnownIndex {
            revision: assignment.pages.get(&0).copied(),
            index: assignment.indexes.get(node).copied(),
        })
    }

    /// Records the pages of a router that one commit has changed.
    pub(super) fn assign(&mut self, router: RouterId, pages: &[ChangedPage], out: &mut ChangeSet) {
        let mut assignment = self.assignments.remove(&router).unwrap_or_default();
        let (before, had_nodes) = (assignment.roles(), !assignment.nodes.is_empty());
        let changes = assignment.apply(pages, |node| self.node_name(node));
        let now = assignment.roles();
        if !assignment.pages.is_empty() || !assignment.unsettled.is_empty() {
            self.assignments.insert(router, assignment);
        }
        for (index, left, joined) in &changes {
            for node in left.iter().chain(joined) {
                self.index_changed(router, *index, node, out);
            }
            if let Some(node) = left.as_ref().filter(|node| !self.runs(node, router)) {
                out.departures.insert((router, Arc::clone(node)));
            }
            if let Some(node) = joined {
                self.activations.add(node, router.as_uuid(), out);
            }
        }
        if before != now {
            // Running guests depend on the nodes with a role.
            let has_moved = before.gateway_node != now.gateway_node
                || before.finders.iter().any(|finder| !now.finders.contains(finder));
            out.router(router, if has_moved && had_nodes { Urgency::Prompt } else { Urgency::Batched });
        }
        let [was, is] = [&before, &now].map(|roles| roles.gateway_node.as_ref().map(|(_, node)| node));
        if was != is {
            self.activations.move_gateway(router, (was, is), out);
        }
        self.follow_dedicated_gateway(router, out);
    }

    /// [`Tracker::assign`] for a new tracker, which needs no changes or activations for each of the nodes.
    pub(super) fn load_page(&mut self, page: RouterNodes, modified: Revision, out: &mut ChangeSet) {
        let router = page.router;
        let gateway_before = self.gateway_node(router).cloned();
        let mut assignment = self.assignments.remove(&router).unwrap_or_default();
        let changes = assignment.apply(&[(page.page, Some((page, modified)))], |node| self.node_name(node));
        self.assignments.insert(router, assignment);
        for node in changes.iter().flat_map(|(_, left, joined)| left.iter().chain(joined)) {
            self.compare_node(router, node);
        }
        let gateway = self.gateway_node(router).cloned();
        self.activations.move_gateway(router, (gateway_before.as_ref(), gateway.as_ref()), out);
        self.follow_dedicated_gateway(router, out);
    }

    /// The effect of an index that `node` has gained or lost.
    fn index_changed(&mut self, router: RouterId, index: u16, node: &NodeName, out: &mut ChangeSet) {
        self.compare_node(router, node);
        for network in self.interfaces.get(&router).into_iter().flat_map(BTreeMap::keys) {
            if self.topics.has_node(*network, node) {
                self.topics.record(*network, Subject::RouterNode(router, index), Urgency::Batched, out);
                out.on(node, Urgency::Batched).routers.insert(router);
            }
        }
    }

    /// The effect of a node's first or last port in `network`.
    pub(super) fn membership_changed(&mut self, network: NetworkId, node: &NodeName, out: &mut ChangeSet) {
        for router in self.routers_of(network).collect::<Vec<_>>() {
            out.router_nodes.insert(router);
            self.compare_node(router, node);
            if let Some(index) = self.known_index(router, node).index {
                self.topics.record(network, Subject::RouterNode(router, index), Urgency::Batched, out);
            }
        }
    }

    /// The effect of a router's first or last interface in `network`.
    pub(super) fn attachment_changed(&mut self, router: RouterId, network: NetworkId, out: &mut ChangeSet) {
        for node in self.topics.nodes(network).cloned().collect::<Vec<_>>() {
            self.compare_node(router, &node);
        }
        self.topics.record(network, Subject::Routers, Urgency::Prompt, out);
    }

    /// Notes whether the stored nodes of a router are right about `node`.
    fn compare_node(&mut self, router: RouterId, node: &NodeName) {
        let is_running = self.runs(node, router);
        let assignment = self.assignments.entry(router).or_default();
        if is_running == assignment.indexes.contains_key(node) {
            assignment.unsettled.remove(node);
        } else {
            assignment.unsettled.insert(Arc::clone(node));
        }
        if assignment.pages.is_empty() && assignment.unsettled.is_empty() {
            self.assignments.remove(&router);
        }
    }

    /// The indexes of the nodes of `network` in its routers: the `changed` ones, or all.
    pub(super) fn router_updates(&self, network: NetworkId, changed: ChangedIndexes) -> Vec<RouterNodeUpdate> {
        let all = |router: RouterId| {
            let indexes = self.assignments.get(&router).map(|assignment| &assignment.indexes);
            let mut nodes: Vec<(u16, &str)> =
                self.topics.nodes(network).filter_map(|node| Some((*indexes?.get(node)?, &**node))).collect();
            nodes.sort_unstable_by_key(|(index, _)| *index);
            RouterNodeUpdate::new(router.to_string(), nodes)
        };
        let Some(changed) = changed else { return self.routers_of(network).map(all).collect() };
        let current = |(router, index): &(RouterId, u16)| {
            let node = self.assignments.get(router).and_then(|assignment| assignment.nodes.get(index));
            (*index, node.filter(|node| self.has_network(node, network)).map_or("", |node| &**node))
        };
        let routers = changed.chunk_by(|one, other| one.0 == other.0);
        routers.map(|indexes| RouterNodeUpdate::new(indexes[0].0.to_string(), indexes.iter().map(current))).collect()
    }
}
