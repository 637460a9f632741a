//! The nodes that run a router, the index of each, and their roles: the gateway node, and the address resolver of each
//! network.
//!
//! Coordinators update this record as servers are created and deleted, so that all nodes get the same assignment.
//!
//! From format 3 on it is stored in pages, so that a change writes a bounded size. The first page has the roles, and is
//! written with every change: its revision is that of the whole. It also lists any further nodes that were stored
//! below format 3, until a coordinator has moved them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use proto::network::state::v1 as pb;
use store::{About, AuditClass, DecodeError, KeyRange, Reader, Record, RecordLimit, Redaction, Revision, WrittenBy};

use crate::name::{NetworkId, RouterId};
use crate::standard::{bits, uuid};

/// The number of consecutive indexes in a page. Persisted.
const PAGE_INDEXES: u16 = 32;

/// The page of an index.
pub(crate) fn page_of(index: u16) -> u16 {
    index.saturating_sub(1) / PAGE_INDEXES
}

/// The indexes of a page.
pub(crate) fn indexes_of(page: u16) -> RangeInclusive<u16> {
    let before = page.saturating_mul(PAGE_INDEXES);
    before.saturating_add(1)..=before.saturating_add(PAGE_INDEXES)
}

/// The id of a page's record.
pub(crate) fn page_id(router: RouterId, page: u16) -> String {
    if page == 0 { router.to_string() } else { format!("{router}/{page}") }
}

/// The router and the page that a record's id names.
pub(crate) fn parse_page_id(id: &str) -> Option<(RouterId, u16)> {
    let (router, page) = id.split_once('/').unwrap_or((id, "0"));
    Some((router.parse().ok()?, page.parse().ok()?))
}

/// A page of the nodes of a router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterNodes {
    /// The router.
    pub router: RouterId,
    /// The page's number. Only page 0 has roles.
    pub page: u16,
    /// The nodes by index, starting at 1.
    pub nodes: BTreeMap<u16, String>,
    /// The index of the node that answers for the router's external address.
    pub gateway_node: Option<u16>,
    /// Per network, the index of the node that resolves unbound addresses on behalf of nodes without that network.
    pub finders: BTreeMap<NetworkId, u16>,
    /// A node that runs the router because no node with its servers reaches the external network.
    pub dedicated_gateway: Option<DedicatedGateway>,
}

/// A node that runs a router without a server behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedicatedGateway {
    /// The node's name.
    pub node: String,
    /// The network of the router that the node joins. One is enough: it reaches the others through their nodes.
    pub network: NetworkId,
}

impl RouterNodes {
    /// A router without nodes.
    pub fn none(router: RouterId) -> RouterNodes {
        RouterNodes {
            router,
            page: 0,
            nodes: BTreeMap::new(),
            gateway_node: None,
            finders: BTreeMap::new(),
            dedicated_gateway: None,
        }
    }

    /// The index of a node of this page.
    pub fn index_of(&self, node: &str) -> Option<u16> {
        self.nodes.iter().find(|(_, name)| *name == node).map(|(node_index, _)| *node_index)
    }

    /// A single page that numbers `nodes` in their order. They include `gateway_node` and `finders`.
    pub fn numbered(
        router: RouterId,
        nodes: &BTreeSet<&str>,
        gateway_node: Option<&str>,
        finders: &BTreeMap<NetworkId, &str>,
    ) -> RouterNodes {
        let nodes = (1..=u16::MAX).zip(nodes).map(|(index, node)| (index, (*node).to_owned())).collect();
        let mut page = RouterNodes { nodes, ..RouterNodes::none(router) };
        page.gateway_node = gateway_node.and_then(|node| page.index_of(node));
        page.finders = finders.iter().filter_map(|(network, node)| Some((*network, page.index_of(node)?))).collect();
        page
    }
}

/// A node's index at one revision of a router's nodes, which saves a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownIndex {
    pub(crate) revision: Option<Revision>,
    pub(crate) index: Option<u16>,
}

/// Reads all pages of a router.
pub struct StoredNodes<'a> {
    reader: &'a Reader<'a>,
    /// The first page.
    pub first: Arc<RouterNodes>,
    revision: Revision,
}

impl<'a> StoredNodes<'a> {
    /// The nodes of `router`; `None`: it has none.
    pub fn of(reader: &'a Reader<'a>, router: RouterId) -> Result<Option<StoredNodes<'a>>, DecodeError> {
        Ok(reader.shared::<RouterNodes>(&router)?.map(|(first, revision)| StoredNodes { reader, first, revision }))
    }

    /// The pages, each decoded when it is reached.
    pub fn pages(&self) -> impl Iterator<Item = Result<Arc<RouterNodes>, DecodeError>> {
        let further = KeyRange::prefix(format!("{}{}/", RouterNodes::TABLE, self.first.router).as_bytes());
        let further = self.reader.range(further).filter_map(|(_, entry)| entry.record());
        std::iter::once(Ok(Arc::clone(&self.first))).chain(further.map(|bytes| self.reader.decoded(bytes)))
    }

    /// The node with this index.
    pub fn name(&self, index: u16) -> Result<Option<String>, DecodeError> {
        if let Some(node) = self.first.nodes.get(&index) {
            return Ok(Some(node.clone()));
        }
        let page = self.reader.shared_by_text::<RouterNodes>(&page_id(self.first.router, page_of(index)))?;
        Ok(page.and_then(|(page, _)| page.nodes.get(&index).cloned()))
    }

    /// The index of a node. The pages are searched only if `known` is outdated.
    pub fn index_of(&self, node: &str, known: KnownIndex) -> Result<Option<u16>, DecodeError> {
        if known.revision == Some(self.revision) {
            return Ok(known.index);
        }
        if let Some(index) = known.index
            && self.name(index)?.as_deref() == Some(node)
        {
            return Ok(Some(index));
        }
        self.pages().find_map(|page| page.map(|page| page.index_of(node)).transpose()).transpose()
    }
}

impl Record for RouterNodes {
    const TABLE: &'static str = "seats/"; // compatibility
    const ABOUT: About<RouterNodes> =
        About::new("node assignment of a router", WrittenBy::Both, RecordLimit::Parent("one per 32 nodes of a router"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = pb::RouterNodes;
    /// It finds the first page; [`page_id`] names the others.
    type Id = RouterId;

    fn id(&self) -> String {
        page_id(self.router, self.page)
    }

    fn to_stored(&self) -> pb::RouterNodes {
        pb::RouterNodes {
            router: bits(self.router.as_uuid()),
            page: self.page.into(),
            nodes: self
                .nodes
                .iter()
                .map(|(node_index, node)| pb::RouterNode { number: (*node_index).into(), node: node.clone() })
                .collect(),
            gateway_node: self.gateway_node.unwrap_or_default().into(),
            dedicated_gateway: self.dedicated_gateway.as_ref().map(|gateway| pb::DedicatedGateway {
                node: gateway.node.clone(),
                network: bits(gateway.network.as_uuid()),
            }),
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
        let decode_gateway = |gateway: pb::DedicatedGateway| {
            Ok::<_, String>(DedicatedGateway {
                network: NetworkId::from_uuid(uuid(&gateway.network)?),
                node: gateway.node,
            })
        };
        Ok(RouterNodes {
            router: RouterId::from_uuid(uuid(&stored.router)?),
            page: number(stored.page)?,
            nodes: nodes.collect::<Result<_, String>>()?,
            gateway_node: Some(number(stored.gateway_node)?).filter(|node_index| *node_index > 0),
            finders: stored.finders.into_iter().map(finder).collect::<Result<_, String>>()?,
            dedicated_gateway: stored.dedicated_gateway.map(decode_gateway).transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use world::ids::uuid::Uuid;

    use super::*;

    #[test]
    fn pages_round_trip_and_cover_all_indexes() {
        let (router, network) = (RouterId::from_uuid(Uuid::from_u128(1)), NetworkId::from_uuid(Uuid::from_u128(2)));
        let first = RouterNodes::numbered(router, &["a", "b", "c"].into(), Some("b"), &[(network, "c")].into());
        assert_eq!((first.gateway_node, first.finders[&network]), (Some(2), 3));
        let dedicated_gateway = Some(DedicatedGateway { node: "b".to_owned(), network });
        for page in
            [RouterNodes { page: 7, ..first.clone() }, RouterNodes { dedicated_gateway, ..first.clone() }, first]
        {
            assert_eq!(RouterNodes::decode(&page.encode()).unwrap(), page);
            assert_eq!(parse_page_id(&page.id()), Some((router, page.page)));
        }
        assert!((1..=u16::MAX).all(|index| indexes_of(page_of(index)).contains(&index)));
    }
}
