//! Applies a router's desired state, apart from its interfaces.
//!
//! Remote ports and the router's other nodes change constantly, and are applied incrementally. Other changes are rare
//! and trigger a full sync against the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use driver::{PortLocation, PortTable, RemoteRouter, RouterState, Underlay};

use super::across::{self, Peer};
use super::announcer::Scope;
use super::tables::Tables;
use super::{
    Agent, Router, RouterRecord, SETTINGS, blocks, claims, floating, forwarding, neighbours, outside, redirects, relay,
    routes, shared,
};
use crate::error::NetError;
use crate::locations::Counts;
use crate::names::{ROUTER_OVERLAY, ROUTER_UPLINK, Tag};
use crate::netns;
use crate::overlay::same_transport;
use crate::rtnetlink::{self, Links};

/// All inputs of a router's devices, rules and routes, and the devices that already existed.
pub(super) struct AppliedState {
    desired: RemoteRouter,
    underlay: Arc<Underlay>,
    nodes: BTreeMap<u16, String>,
    peers: Vec<Peer>,
    is_direct: bool,
    has_overlay: bool,
    links: Links,
    addresses: Addresses,
}

impl AppliedState {
    /// Whether the overlay and the uplink are still connected. `links`: the router's current devices.
    pub(super) fn is_intact(&self, tag: &Tag, links: &Links) -> Result<bool, NetError> {
        let is_up = |name: &str| links.get(name).is_some_and(|link| link.up);
        if self.has_overlay && !is_up(ROUTER_OVERLAY) {
            return Ok(false);
        }
        let state = &self.desired.state.value;
        let Some(bridge) = state.gateway.as_ref().and_then(|gateway| gateway.bridge.as_ref()) else { return Ok(true) };
        if !rtnetlink::link(None, bridge)?.is_some_and(|link| link.is_bridge) {
            return Ok(!self.is_direct);
        }
        // A bridge can be replaced so quickly that the cell sends no new description.
        let outer = rtnetlink::link(None, &tag.uplink(&state.id))?;
        Ok(is_up(ROUTER_UPLINK) && outer.is_some_and(|link| link.is_up_on(bridge)))
    }
}

/// The addresses of remote ports, each with its node.
type Addresses = Counts<(IpAddr, Arc<str>)>;

fn addresses_of(location: PortLocation) -> impl Iterator<Item = (IpAddr, Arc<str>)> {
    location.addresses.into_iter().map(move |address| (address, Arc::clone(&location.node)))
}

/// The entries of `all` for the `wanted` addresses.
fn select(all: &Addresses, wanted: &BTreeSet<IpAddr>) -> Vec<(IpAddr, Arc<str>)> {
    let mut selected = Vec::new();
    for address in wanted {
        let following = all.keys_from((*address, Arc::default())..);
        selected.extend(following.take_while(|(other, _)| other == address).cloned());
    }
    selected
}

/// Fully syncs the router to its desired state.
pub(super) fn ensure(
    agent: &Agent<'_>,
    known: &mut RouterRecord,
    desired: &RemoteRouter,
    underlay: &Arc<Underlay>,
    tables: &mut Tables<'_>,
) -> Result<(), NetError> {
    let (state, revision) = (&*desired.state.value, desired.state.revision);
    if revision < known.revision {
        return Ok(());
    }
    let namespace = agent.tag.router(&state.id);
    let links = rtnetlink::links(Some(&namespace))?;
    if desired.locations.is_none() && [ROUTER_OVERLAY, ROUTER_UPLINK].iter().any(|device| links.contains_key(*device)) {
        // No locations received yet: keep the existing state.
        return Ok(());
    }
    known.revision = revision;
    let nodes = desired.peers();
    let router = Router { namespace: &namespace, state, nodes: &nodes, underlay, locations: &[], links: &links };
    let peers = across::peers(&router);
    let is_direct = outside::ensure(agent, &router)?;
    let has_same_devices = known.applied.as_ref().is_some_and(|it| it.is_direct == is_direct && it.links == links);
    if has_same_devices && update(agent, known, desired, underlay)? {
        return Ok(());
    }
    known.applied = None;
    let mut addresses = Addresses::default();
    let ports = desired.locations.iter().flatten().flat_map(PortTable::iter);
    ports.flat_map(addresses_of).for_each(|address| addresses.add(address));
    let locations: Vec<_> = addresses.keys().cloned().collect();
    let router = Router { locations: &locations, ..router };
    let outside = outside::local_uplink(&router, &peers, is_direct);
    let outside = outside.as_ref();
    // An earlier release may have created the namespace.
    netns::settings(&namespace, SETTINGS)?;
    tables.ensure(&neighbours::table())?;
    tables.ensure(&claims::table(&peers))?;
    if !peers.is_empty() {
        claims::fill(&namespace, &claims::all(&router, &peers))?;
    }
    // The announcer sends on the overlay, which a change of the index deletes.
    known.announcer.set_scope(None);
    across::ensure(agent, &router, &peers)?;
    // Rules before routes, so that no internal address leaks outside.
    tables.ensure(&outside::arp_table(outside))?;
    tables.ensure(&redirects::table(outside))?;
    let has_spare_blocks = outside.is_some_and(|it| it.has_redirects && it.is_direct && it.gateway.snat);
    if let Err(error) = tables.ensure(&blocks::load_table(has_spare_blocks, true)) {
        tracing::warn!(%error, "without the kernel module nft_connlimit, SNAT adds ports only for bursts of connections");
        tables.ensure(&blocks::load_table(has_spare_blocks, false))?;
    }
    tables.ensure(&shared::table(outside))?;
    tables.ensure(&floating::by_gateway_node(outside))?;
    tables.ensure(&forwarding::table(outside))?;
    tables.ensure(&relay::receiving_table(outside))?;
    tables.ensure(&relay::sending_table(&router, outside)?)?;
    if is_direct {
        outside::ensure_mac(&router, tables)?;
    }
    routes::ensure(&namespace, &routes::all(&router, across::has_overlay(&router), outside))?;
    known.announcer.set_scope(Scope::of(&router, outside));
    let has_overlay = across::has_overlay(&router);
    let (desired, underlay) = (desired.clone(), Arc::clone(underlay));
    known.applied = Some(AppliedState { desired, underlay, nodes, peers, is_direct, has_overlay, links, addresses });
    Ok(())
}

/// Applies changed port locations and nodes. Returns false if more has changed, or the previous state is unknown.
pub(super) fn update(
    agent: &Agent<'_>,
    known: &mut RouterRecord,
    desired: &RemoteRouter,
    underlay: &Arc<Underlay>,
) -> Result<bool, NetError> {
    if desired.state.revision < known.revision {
        return Ok(true);
    }
    if known.applied.as_ref().is_some_and(|it| Arc::ptr_eq(&it.underlay, underlay) && it.desired == *desired) {
        return Ok(true);
    }
    // The state counts as unknown until the update completes.
    let Some(mut before) = known.applied.take() else { return Ok(false) };
    if before.desired.locations.as_ref().map(Vec::len) != desired.locations.as_ref().map(Vec::len)
        || !same_transport(&before.underlay, underlay)
    {
        return Ok(false);
    }
    let has_same_state = before.desired.state == desired.state;
    let new_nodes = (!has_same_state || before.desired.nodes != desired.nodes).then(|| desired.peers());
    let new_nodes = new_nodes.filter(|nodes| *nodes != before.nodes);
    let namespace = agent.tag.router(&desired.state.value.id);
    let had = Router {
        namespace: &namespace,
        state: &before.desired.state.value,
        nodes: &before.nodes,
        underlay: &before.underlay,
        locations: &[],
        links: &before.links,
    };
    let now = Router { state: &desired.state.value, nodes: new_nodes.as_ref().unwrap_or(had.nodes), underlay, ..had };
    let peers = across::peers(&now);
    // Only a router with peers has the table of claims.
    if before.peers.is_empty() != peers.is_empty() || !(has_same_state || differs_only_in_nodes(had.state, now.state)) {
        return Ok(false);
    }
    let mut removed = Vec::new();
    let mut added = Vec::new();
    for (had, now) in before.desired.locations.iter().flatten().zip(desired.locations.iter().flatten()) {
        let diff = now.differences(had);
        removed.extend(diff.removed.into_iter().flat_map(addresses_of));
        added.extend(diff.added.into_iter().flat_map(addresses_of));
    }
    let mut affected: BTreeSet<IpAddr> = removed.iter().chain(&added).map(|(address, _)| *address).collect();
    let has_other_nodes = !has_same_state || new_nodes.is_some() || before.peers != peers;
    if has_other_nodes {
        // A node's ports may arrive before its index and its endpoint, or stay longer.
        let changed = &list_nodes(&had, &before.peers) ^ &list_nodes(&now, &peers);
        let names: BTreeSet<&str> = changed.iter().map(|node| node.name).collect();
        let on_changed = before.addresses.keys().filter(|(_, node)| names.contains(&**node));
        affected.extend(on_changed.map(|(address, _)| *address));
    }
    if has_other_nodes || !affected.is_empty() {
        // Static routes depend on the location of their next hops, and yield to host routes.
        affected.extend(now.state.routes.iter().flat_map(|(to, by)| [to.addr(), *by]));
        let former_locations = select(&before.addresses, &affected);
        removed.into_iter().for_each(|address| before.addresses.remove(address));
        added.into_iter().for_each(|address| before.addresses.add(address));
        let locations = select(&before.addresses, &affected);
        let had = Router { locations: &former_locations, ..had };
        let now = Router { locations: &locations, ..now };
        let former_uplink = outside::local_uplink(&had, &before.peers, before.is_direct);
        let uplink = outside::local_uplink(&now, &peers, before.is_direct);
        // The order is that of a full sync.
        claims::update(&namespace, &claims::all(&had, &before.peers), &claims::all(&now, &peers))?;
        if before.peers != peers {
            across::update(agent, &now, &before.peers, &peers)?;
        }
        if let Some((former, uplink)) = former_uplink.as_ref().zip(uplink.as_ref())
            && (former.blocks != uplink.blocks || former.list_steering_nodes() != uplink.list_steering_nodes())
        {
            // No other table depends on the nodes.
            let mut tables = Tables::read(&namespace)?;
            tables.ensure(&shared::table(Some(uplink)))?;
            tables.ensure(&relay::sending_table(&now, Some(uplink))?)?;
        }
        let former_routes = routes::all(&had, before.has_overlay, former_uplink.as_ref());
        let routes = routes::all(&now, before.has_overlay, uplink.as_ref());
        if has_other_nodes {
            // The first route through the gateway node needs them.
            routes::ensure_policy_rules(&namespace, &routes)?;
        }
        routes::update(&namespace, &former_routes, &routes)?;
        known.announcer.set_scope(Scope::of(&now, uplink.as_ref()));
    }
    if let Some(nodes) = new_nodes {
        before.nodes = nodes;
    }
    known.revision = desired.state.revision;
    known.applied = Some(AppliedState { desired: desired.clone(), underlay: Arc::clone(underlay), peers, ..before });
    Ok(true)
}

/// Whether two states differ, and only in the router's other nodes.
fn differs_only_in_nodes(before: &RouterState, now: &RouterState) -> bool {
    let expected = RouterState { peers: now.peers.clone(), finders: now.finders.clone(), ..before.clone() };
    before != now && expected == *now
}

/// The facts about another node on which the routes and claims of its ports depend.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Node<'a> {
    index: u16,
    name: &'a str,
    is_reachable: bool,
}

fn list_nodes<'a>(router: &Router<'a>, peers: &[Peer]) -> BTreeSet<Node<'a>> {
    let reachable: BTreeSet<u16> = peers.iter().map(|peer| peer.node_index).collect();
    let nodes = router.nodes.iter();
    nodes.map(|(index, name)| Node { index: *index, name, is_reachable: reachable.contains(index) }).collect()
}
