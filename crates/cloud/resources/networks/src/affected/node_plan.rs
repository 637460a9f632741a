//! Plans the commit that brings the stored nodes of a router up to date.

use std::collections::{BTreeMap, BTreeSet};

use store::{Record, Revision, Txn};

use super::Tracker;
use super::assignment::Assignment;
use crate::name::{NetworkId, RouterId};
use crate::router_nodes::{DedicatedGateway, RouterNodes, indexes_of, page_id, page_of};

/// The most pages that one commit changes besides the first. Further changes follow in the next.
const PAGES_PER_COMMIT: usize = 32;

/// The next change of a router's stored nodes. Nodes keep their index, and a new one gets the lowest that is free.
pub struct NodePlan<'t> {
    router: RouterId,
    stored: &'t Assignment,
    left: BTreeSet<u16>,
    joined: BTreeMap<u16, &'t str>,
    /// The further pages to write.
    pages: BTreeSet<u16>,
    /// The dedicated gateway node afterwards. It gets its index in the next commit.
    pub dedicated_gateway: Option<DedicatedGateway>,
}

impl Tracker {
    /// Plans the next change of a router's nodes; `None`: it has none, and needs none.
    pub fn plan_nodes(&self, router: RouterId) -> Option<NodePlan<'_>> {
        let stored = self.assignments.get(&router)?;
        let mut plan = NodePlan {
            router,
            stored,
            left: BTreeSet::new(),
            joined: BTreeMap::new(),
            pages: BTreeSet::new(),
            dedicated_gateway: stored.dedicated_gateway.clone(),
        };
        let leaving = stored.unsettled.iter().filter_map(|node| stored.indexes.get(node).copied());
        let left: BTreeSet<u16> = leaving.filter(|index| plan.include(*index)).collect();
        let unused = (stored.highest..u16::MAX).map(|index| index + 1);
        let free = left.union(&stored.free).copied().chain(unused);
        let joining = stored.unsettled.iter().filter(|node| !stored.indexes.contains_key(*node));
        let joined = free.zip(joining).take_while(|(index, _)| plan.include(*index));
        let joined = joined.map(|(index, node)| (index, &**node)).collect();
        let _is_all = stored.unpaged.iter().all(|index| plan.include(*index));
        Some(NodePlan { left, joined, ..plan })
    }
}

impl NodePlan<'_> {
    /// Adds the page of `index` to the commit. Returns false if that is full.
    fn include(&mut self, index: u16) -> bool {
        let page = page_of(index);
        let is_included = page == 0 || self.pages.contains(&page);
        is_included || (self.pages.len() < PAGES_PER_COMMIT && self.pages.insert(page))
    }

    /// The revision of the first page that the plan starts from; `None`: there is none.
    pub fn revision(&self) -> Option<Revision> {
        self.stored.pages.get(&0).copied()
    }

    /// Whether it writes at most two pages, both of the usual size.
    pub fn is_small(&self) -> bool {
        self.pages.len() <= 1 && self.stored.unpaged.is_empty()
    }

    /// The index that a node of the router has afterwards.
    fn index_of(&self, node: &str) -> Option<u16> {
        let joined = || self.joined.iter().find(|(_, name)| **name == node).map(|(index, _)| *index);
        self.stored.indexes.get(node).copied().or_else(joined)
    }

    /// The nodes that these indexes have afterwards.
    fn nodes(&self, indexes: impl Iterator<Item = u16>) -> BTreeMap<u16, String> {
        let stays = |index: u16| self.stored.nodes.get(&index).filter(|_| !self.left.contains(&index));
        let node = |index: u16| self.joined.get(&index).copied().or_else(|| stays(index).map(|node| &**node));
        indexes.filter_map(|index| Some((index, node(index)?.to_owned()))).collect()
    }

    /// Adds the change to `txn`, with these roles among the nodes that run the router. Returns whether there is any.
    pub fn write(&self, txn: &mut Txn, gateway_node: Option<&str>, finders: &BTreeMap<NetworkId, &str>) -> bool {
        let gateway_node = gateway_node.and_then(|node| self.index_of(node));
        let finders = finders.iter().filter_map(|(network, node)| Some((*network, self.index_of(node)?))).collect();
        let has_same_nodes = self.left.is_empty() && self.joined.is_empty() && self.pages.is_empty();
        let dedicated_gateway = self.dedicated_gateway.clone();
        let has_same_gateway =
            gateway_node == self.stored.gateway_node && dedicated_gateway == self.stored.dedicated_gateway;
        if has_same_nodes && has_same_gateway && finders == self.stored.finders {
            return false;
        }
        let none = || RouterNodes::none(self.router);
        for page in &self.pages {
            let nodes = self.nodes(indexes_of(*page));
            let is_empty = nodes.is_empty();
            self.write_page(txn, &RouterNodes { page: *page, nodes, ..none() }, is_empty);
        }
        let further = self.stored.unpaged.iter().chain(self.joined.keys()).copied();
        let nodes = self.nodes(indexes_of(0).chain(further.filter(|index| !self.pages.contains(&page_of(*index)))));
        let is_empty = self.stored.nodes.len() + self.joined.len() == self.left.len();
        self.write_page(txn, &RouterNodes { nodes, gateway_node, finders, dedicated_gateway, ..none() }, is_empty);
        true
    }

    fn write_page(&self, txn: &mut Txn, page: &RouterNodes, is_empty: bool) {
        match (self.stored.pages.get(&page.page), is_empty) {
            (Some(revision), true) => txn.remove(page.key(), *revision),
            (Some(revision), false) => txn.replace(page.key(), *revision, page.encode()),
            (None, false) => txn.create(page.key(), page.encode()),
            (None, true) => txn,
        };
    }

    /// The ids of the first stored pages, as many as one commit can remove.
    pub fn stored_pages(&self) -> impl Iterator<Item = String> {
        self.stored.pages.keys().take(PAGES_PER_COMMIT).map(|page| page_id(self.router, *page))
    }
}
