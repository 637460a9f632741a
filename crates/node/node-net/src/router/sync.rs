//! Applies a router's desired state, apart from its interfaces.
//!
//! Remote port locations change constantly and are applied incrementally. Other changes are rare and trigger a full
//! sync against the kernel.

use std::sync::Arc;

use driver::{RemoteRouter, Underlay};

use super::across::{self, Peer};
use super::tables::Tables;
use super::{Agent, Router, RouterRecord, SETTINGS, claims, floating, neighbours, outside, routes, shared};
use crate::error::NetError;
use crate::locations::LocationDiff;
use crate::names::{ROUTER_OVERLAY, ROUTER_UPLINK};
use crate::netns;
use crate::overlay::same_transport;
use crate::rtnetlink::{self, Links};

/// All inputs of a router's devices, rules and routes, and the devices that already existed.
#[derive(PartialEq)]
pub(super) struct AppliedState {
    desired: RemoteRouter,
    underlay: Arc<Underlay>,
    peers: Vec<Peer>,
    is_direct: bool,
    links: Links,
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
    let locations = desired.locations.as_deref().unwrap_or_default();
    let router = Router { namespace: &namespace, state, underlay, locations, links: &links };
    let peers = across::peers(&router);
    let is_direct = outside::ensure(agent, &router)?;
    let outside = outside::local_uplink(&router, &peers, is_direct);
    let outside = outside.as_ref();
    let underlay = Arc::clone(underlay);
    let applied =
        AppliedState { desired: desired.clone(), underlay, peers: peers.clone(), is_direct, links: links.clone() };
    if known.applied.as_ref() == Some(&applied) {
        return Ok(());
    }
    known.applied = None;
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
    tables.ensure(&shared::table(outside))?;
    tables.ensure(&floating::by_gateway_node(outside))?;
    if is_direct {
        outside::ensure_mac(&router)?;
    }
    routes::ensure(&namespace, &routes::all(&router, across::has_overlay(&router), outside))?;
    known.applied = Some(applied);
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
    let Some(before) = known.applied.take() else { return Ok(false) };
    let (Some(had), Some(now)) = (&before.desired.locations, &desired.locations) else { return Ok(false) };
    let namespace = agent.tag.router(&desired.state.value.id);
    let with_locations = |locations| Router {
        namespace: &namespace,
        state: &desired.state.value,
        underlay,
        locations,
        links: &before.links,
    };
    let peers = across::peers(&with_locations(&[]));
    if before.desired.state != desired.state || before.peers != peers || !same_transport(&before.underlay, underlay) {
        return Ok(false);
    }
    // Static routes depend on the location of their next hops.
    let next_hops = desired.state.value.routes.iter().map(|(_, by)| *by);
    let diff = LocationDiff::between(had, now, next_hops);
    let (had, now) = (with_locations(&diff.before), with_locations(&diff.now));
    if !peers.is_empty() {
        claims::update(&namespace, &claims::all(&had, &peers), &claims::all(&now, &peers))?;
    }
    let outside = outside::local_uplink(&now, &peers, before.is_direct);
    let routes = |router| routes::all(router, across::has_overlay(router), outside.as_ref());
    routes::update(&namespace, &routes(&had), &routes(&now))?;
    known.applied = Some(AppliedState { desired: desired.clone(), underlay: Arc::clone(underlay), ..before });
    Ok(true)
}
