//! A router's routes.
//!
//! Internal routes come first. Local ports are reached through the interfaces, and each remote port has a host route to
//! its node, which overrides the interface route. Addresses of unknown location are resolved on the interface; a node
//! without that interface forwards them to a node that resolves them. All other traffic is external and uses fallback
//! routing tables. Only the difference from the kernel's state is applied.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::Router;
use super::across::{LINKS, link_address};
use super::outside::Uplink;
use super::shared::BY_GATEWAY_NODE;
use crate::error::NetError;
use crate::names::{ROUTER_OVERLAY, ROUTER_UPLINK};
use crate::rtnetlink::{self, Change, MAIN_TABLE, Route, RouteFilter, Verb};
use crate::sys::has_ipv6;

/// A routing table, by its kernel id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Table(u32);

/// The kernel's main table.
const INSIDE: Table = Table(MAIN_TABLE);
/// For traffic that leaves through the gateway node although this node has its own uplink.
const GATEWAY_NODE: Table = Table(5021);
const OUTSIDE: Table = Table(5022);
/// The policy routing rules that apply when the main table has no route: priority, packet mark and table.
const POLICY_RULES: [(u32, Option<u32>, Table); 2] =
    [(40_000, Some(BY_GATEWAY_NODE), GATEWAY_NODE), (40_001, None, OUTSIDE)];

/// A next hop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    /// Through a device, to this address or directly to the destination.
    Via(Option<IpAddr>, String),
    /// Rejected with ICMP unreachable.
    Unreachable,
}

/// Routes by destination.
pub(super) type Routes = BTreeMap<(Table, IpNet), Hop>;

/// All routes of a router. `linked`: it has an overlay to other nodes.
pub(super) fn all(router: &Router<'_>, linked: bool, outside: Option<&Uplink<'_>>) -> Routes {
    let mut routes = Routes::new();
    if linked {
        let (first, length) = LINKS;
        let links = IpNet::new(first.into(), length).expect("17 is a valid IPv4 prefix length");
        routes.insert((INSIDE, links), Hop::Via(None, ROUTER_OVERLAY.into()));
        let node_indices: BTreeMap<&str, u16> =
            router.nodes.iter().map(|(node_index, node)| (&**node, *node_index)).collect();
        for (address, node) in router.locations {
            let Some(node_index) = node_indices.get(&**node) else { continue };
            routes.insert((INSIDE, IpNet::from(*address)), to_node(*node_index, address.is_ipv6()));
        }
        let resolved_remotely = router.state.finders.iter().filter(|(range, node_index)| {
            router.nodes.contains_key(node_index) && router.interface_to(range.addr()).is_none()
        });
        for (range, node_index) in resolved_remotely {
            routes.entry((INSIDE, range.trunc())).or_insert_with(|| to_node(*node_index, range.addr().is_ipv6()));
        }
    }
    if let Some(outside) = outside {
        to_outside(&mut routes, outside, linked);
    }
    for (to, by) in &router.state.routes {
        let (table, hop) = match outside.filter(|outside| outside.has(*by)) {
            Some(outside) if outside.is_direct => (OUTSIDE, Hop::Via(Some(*by), ROUTER_UPLINK.into())),
            // The gateway node has this route.
            Some(_) => continue,
            None => (INSIDE, next_hop(router, &routes, *by)),
        };
        // A port's host route takes precedence over static routes.
        routes.entry((table, to.trunc())).or_insert(hop);
    }
    routes
}

fn to_node(node_index: u16, ipv6: bool) -> Hop {
    Hop::Via(Some(link_address(node_index, ipv6)), ROUTER_OVERLAY.into())
}

fn default_route(ipv6: bool) -> IpNet {
    if ipv6 { Ipv6Net::default().into() } else { Ipv4Net::default().into() }
}

fn to_outside(routes: &mut Routes, outside: &Uplink<'_>, linked: bool) {
    let gateway_node =
        outside.gateway.gateway_node.filter(|gateway_node| linked && outside.others.contains(gateway_node));
    if let Some(gateway_node) = gateway_node {
        let table = if outside.is_direct { GATEWAY_NODE } else { OUTSIDE };
        for ipv6 in [false, true] {
            routes.insert((table, default_route(ipv6)), to_node(gateway_node, ipv6));
        }
        // Guests may ping the router's external address.
        for own in &outside.gateway.addresses {
            routes.insert((OUTSIDE, IpNet::from(own.addr())), to_node(gateway_node, own.addr().is_ipv6()));
        }
    }
    if outside.is_direct {
        for range in &outside.gateway.addresses {
            routes.insert((OUTSIDE, range.trunc()), Hop::Via(None, ROUTER_UPLINK.into()));
        }
        for by in &outside.gateway.next_hops {
            routes.insert((OUTSIDE, default_route(by.is_ipv6())), Hop::Via(Some(*by), ROUTER_UPLINK.into()));
        }
    }
}

/// Resolves a static route's next hop. If it is on another node, packets go to that node, which has the same route.
fn next_hop(router: &Router<'_>, routes: &Routes, by: IpAddr) -> Hop {
    let remote = routes.get(&(INSIDE, IpNet::from(by))).cloned();
    let local = || router.interface_to(by).map(|interface| Hop::Via(Some(by), interface.to_owned()));
    let range = || router.state.finders.keys().find(|range| range.contains(&by));
    let resolved = || routes.get(&(INSIDE, range()?.trunc())).cloned();
    remote.or_else(local).or_else(resolved).unwrap_or(Hop::Unreachable)
}

/// Syncs the namespace's routes to `wanted`.
pub(super) fn ensure(namespace: &str, wanted: &Routes) -> Result<(), NetError> {
    ensure_policy_rules(namespace, wanted)?;
    update(namespace, &read_routes(namespace)?, wanted)
}

/// Updates the namespace's routes from `had` to `wanted`.
pub(super) fn update(namespace: &str, had: &Routes, wanted: &Routes) -> Result<(), NetError> {
    let ipv6 = has_ipv6();
    let is_supported = |to: &IpNet| ipv6 || matches!(to, IpNet::V4(_));
    let route = |(table, to): &(Table, IpNet), device| Route { table: table.0, ..Route::new(*to, device) };
    let gone = had.keys().filter(|key| is_supported(&key.1) && !wanted.contains_key(key));
    let mut changes: Vec<_> = gone.map(|key| Change::Route(Verb::Delete, route(key, None))).collect();
    for (key, hop) in wanted.iter().filter(|(key, hop)| is_supported(&key.1) && had.get(key) != Some(hop)) {
        let route = match hop {
            Hop::Via(gateway, device) => Route { gateway: *gateway, ..route(key, Some(device)) },
            Hop::Unreachable => route(key, None),
        };
        changes.push(Change::Route(Verb::Replace, route));
    }
    rtnetlink::apply_batch(namespace, "change the routes", &changes)
}

fn read_routes(namespace: &str) -> Result<Routes, NetError> {
    let mut all = Routes::new();
    for ipv6 in [false, true] {
        for route in rtnetlink::routes(Some(namespace), ipv6, RouteFilter::Static)? {
            let hop = route.device.map_or(Hop::Unreachable, |device| Hop::Via(route.gateway, device));
            all.insert((Table(route.table), route.to), hop);
        }
    }
    Ok(all)
}

/// Adds the policy rules that the wanted tables need.
pub(super) fn ensure_policy_rules(namespace: &str, wanted: &Routes) -> Result<(), NetError> {
    for ipv6 in [false, true] {
        if wanted.keys().any(|(table, to)| *table != INSIDE && matches!(to, IpNet::V6(_)) == ipv6) {
            let found = rtnetlink::rule_priorities(namespace, ipv6)?;
            let missing = POLICY_RULES.into_iter().filter(|(priority, ..)| !found.contains(priority));
            let rules = missing.map(|(priority, mark, Table(table))| Change::AddRule { ipv6, priority, mark, table });
            rtnetlink::apply(Some(namespace), &rules.collect::<Vec<_>>())?;
        }
    }
    Ok(())
}
