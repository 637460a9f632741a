//! Applies a router's desired state, apart from its interfaces.
//!
//! Remote port locations change constantly and are applied incrementally. Other changes are rare and trigger a full
//! sync against the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use driver::{PortLocation, PortTable, RemoteRouter, Underlay};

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
    if has_same_devices && update_locations(agent, known, desired, underlay)? {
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
        outside::ensure_mac(&router)?;
    }
    routes::ensure(&namespace, &routes::all(&router, across::has_overlay(&router), outside))?;
    known.announcer.set_scope(Scope::of(&router, outside));
    let has_overlay = across::has_overlay(&router);
    let (desired, underlay) = (desired.clone(), Arc::clone(underlay));
    known.applied = Some(AppliedState { desired, underlay, nodes, peers, is_direct, has_overlay, links, addresses });
    Ok(())
}

/// Applies changed port locations. Returns false if more has changed, or the previous state is unknown.
pub(super) fn update_locations(
    agent: &Agent<'_>,
    known: &mut RouterRecord,
    desired: &RemoteRouter,
    underlay: &Arc<Underlay>,
) -> Result<bool, NetError> {
    if desired.state.revision < known.revision {
        return Ok(true);
    }
    // The state counts as unknown until the update completes.
    let Some(mut before) = known.applied.take() else { return Ok(false) };
    if before.desired.locations.as_ref().map(Vec::len) != desired.locations.as_ref().map(Vec::len) {
        return Ok(false);
    }
    if before.desired.nodes != desired.nodes && before.nodes != desired.peers() {
        return Ok(false);
    }
    let (state, nodes) = (&*desired.state.value, &before.nodes);
    let namespace = agent.tag.router(&state.id);
    let router = Router { namespace: &namespace, state, nodes, underlay, locations: &[], links: &before.links };
    let peers = across::peers(&router);
    if before.desired.state != desired.state || before.peers != peers || !same_transport(&before.underlay, underlay) {
        return Ok(false);
    }
    let (mut removed, mut added) = (Vec::new(), Vec::new());
    for (had, now) in before.desired.locations.iter().flatten().zip(desired.locations.iter().flatten()) {
        let diff = now.differences(had);
        removed.extend(diff.removed.into_iter().flat_map(addresses_of));
        added.extend(diff.added.into_iter().flat_map(addresses_of));
    }
    let mut affected: BTreeSet<IpAddr> = removed.iter().chain(&added).map(|(address, _)| *address).collect();
    if !affected.is_empty() {
        // Static routes depend on the location of their next hops, and yield to host routes.
        affected.extend(desired.state.value.routes.iter().flat_map(|(to, by)| [to.addr(), *by]));
        let had = select(&before.addresses, &affected);
        removed.into_iter().for_each(|address| before.addresses.remove(address));
        added.into_iter().for_each(|address| before.addresses.add(address));
        let now = select(&before.addresses, &affected);
        let (had, now) = (Router { locations: &had, ..router }, Router { locations: &now, ..router });
        if !peers.is_empty() {
            claims::update(&namespace, &claims::all(&had, &peers), &claims::all(&now, &peers))?;
        }
        let outside = outside::local_uplink(&now, &peers, before.is_direct);
        let routes = |router| routes::all(router, across::has_overlay(router), outside.as_ref());
        routes::update(&namespace, &routes(&had), &routes(&now))?;
    }
    known.applied = Some(AppliedState { desired: desired.clone(), underlay: Arc::clone(underlay), ..before });
    Ok(true)
}
