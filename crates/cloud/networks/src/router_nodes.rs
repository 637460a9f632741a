//! The nodes that run a router, the index of each, and their roles: the gateway node, and the address resolver of each
//! network.
//!
//! Coordinators update this record as servers are created and deleted, so that all nodes get the same assignment.

use std::collections::{BTreeMap, BTreeSet};

use proto::network::state::v1 as pb;
use store::{About, Record, RecordLimit, WrittenBy};

use crate::name::{NetworkId, RouterId};
use crate::standard::{bits, uuid};

/// The nodes of a router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterNodes {
    /// The router.
    pub router: RouterId,
    /// The nodes by index, starting at 1.
    pub nodes: BTreeMap<u16, String>,
    /// The index of the node that answers for the router's external address.
    pub gateway_node: Option<u16>,
    /// Per network, the index of the node that resolves unbound addresses on behalf of nodes without that network.
    pub finders: BTreeMap<NetworkId, u16>,
}

impl RouterNodes {
    /// A router without nodes.
    pub fn none(router: RouterId) -> RouterNodes {
        RouterNodes { router, nodes: BTreeMap::new(), gateway_node: None, finders: BTreeMap::new() }
    }

    /// The index of a node.
    pub fn index_of(&self, node: &str) -> Option<u16> {
        self.nodes.iter().find(|(_, name)| *name == node).map(|(node_index, _)| *node_index)
    }

    /// The assignment for exactly `nodes`, which include `gateway_node` and `finders`. Existing nodes keep their index.
    pub fn with_nodes(
        &self,
        nodes: &BTreeSet<&str>,
        gateway_node: Option<&str>,
        finders: &BTreeMap<NetworkId, &str>,
    ) -> RouterNodes {
        let stays = |name: &String| nodes.contains(&**name);
        let mut by_index: BTreeMap<u16, String> = self
            .nodes
            .iter()
            .filter(|(_, name)| stays(name))
            .map(|(node_index, name)| (*node_index, name.clone()))
            .collect();
        let assigned: BTreeSet<&str> = self.nodes.values().map(String::as_str).collect();
        let mut indexes = 1..=u16::MAX;
        for new in nodes.iter().filter(|name| !assigned.contains(**name)) {
            if let Some(free) = indexes.find(|node_index| !by_index.contains_key(node_index)) {
                by_index.insert(free, (*new).to_owned());
            }
        }
        let mut next = RouterNodes { nodes: by_index, ..RouterNodes::none(self.router) };
        next.gateway_node = gateway_node.and_then(|node| next.index_of(node));
        next.finders = finders.iter().filter_map(|(network, node)| Some((*network, next.index_of(node)?))).collect();
        next
    }
}

impl Record for RouterNodes {
    const TABLE: &'static str = "seats/"; // compatibility
    const ABOUT: About<RouterNodes> =
        About::new("node assignment of a router", WrittenBy::Both, RecordLimit::Parent("one per router"));
    type Stored = pb::RouterNodes;

    fn id(&self) -> String {
        self.router.to_string()
    }

    fn to_stored(&self) -> pb::RouterNodes {
        pb::RouterNodes {
            router: bits(self.router.as_uuid()),
            nodes: self
                .nodes
                .iter()
                .map(|(node_index, node)| pb::RouterNode { number: (*node_index).into(), node: node.clone() })
                .collect(),
            gateway_node: self.gateway_node.unwrap_or_default().into(),
            finders: self
                .finders
                .iter()
                .map(|(network, node_index)| pb::Finder {
                    network: bits(network.as_uuid()),
                    node_index: (*node_index).into(),
                })
                .collect(),
        }
    }

    fn from_stored(stored: pb::RouterNodes) -> Result<RouterNodes, String> {
        let number = |number: u32| u16::try_from(number).map_err(|_| "a node index is too large");
        let nodes = stored.nodes.into_iter().map(|node_index| Ok((number(node_index.number)?, node_index.node)));
        let finder = |it: pb::Finder| Ok((NetworkId::from_uuid(uuid(&it.network)?), number(it.node_index)?));
        Ok(RouterNodes {
            router: RouterId::from_uuid(uuid(&stored.router)?),
            nodes: nodes.collect::<Result<_, String>>()?,
            gateway_node: Some(number(stored.gateway_node)?).filter(|node_index| *node_index > 0),
            finders: stored.finders.into_iter().map(finder).collect::<Result<_, String>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use world::ids::uuid::Uuid;

    use super::*;

    #[test]
    fn existing_nodes_keep_their_index() {
        let none = RouterNodes::none(RouterId::from_uuid(Uuid::from_u128(1)));
        let (one, other) = (NetworkId::from_uuid(Uuid::from_u128(2)), NetworkId::from_uuid(Uuid::from_u128(3)));
        let three = none.with_nodes(&["a", "b", "c"].into(), Some("b"), &[(one, "c"), (other, "a")].into());
        assert_eq!(
            (three.index_of("a"), three.index_of("b"), three.index_of("c"), three.gateway_node),
            (Some(1), Some(2), Some(3), Some(2))
        );
        assert_eq!(three.finders, [(one, 3), (other, 1)].into());
        assert_eq!(RouterNodes::decode(&three.encode()).unwrap(), three);
        let changed = three.with_nodes(&["d", "c"].into(), Some("gone"), &[(one, "c"), (other, "gone")].into());
        assert_eq!(
            (changed.index_of("c"), changed.index_of("d"), changed.index_of("a"), changed.gateway_node),
            (Some(3), Some(1), None, None)
        );
        assert_eq!(changed.finders, [(one, 3)].into());
    }
}
