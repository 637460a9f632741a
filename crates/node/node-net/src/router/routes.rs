//! A router's routes.
//!
//! Internal routes come first. Local ports are reached through the interfaces, and each remote port has a host route to
//! its node, which overrides the interface route. Addresses of unknown location are resolved on the interface; a node
//! without that interface forwards them to a node that resolves them. All other traffic is external and uses fallback
//! routing tables. Only the difference from the kernel's state is applied.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::Router;
use super::across::{LINKS, link_address};
use super::outside::Uplink;
use super::shared::BY_GATEWAY_NODE;
use crate::error::NetError;
use crate::names::{ROUTER_OVERLAY, ROUTER_UPLINK};
use crate::netlink::{Message, NetlinkSocket, routes};
use crate::netns;
use crate::sys::{has_ipv6, in_namespace};
use crate::tools::{self, Route};

/// A routing table, by its kernel id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Table(u32);

/// The kernel's main table.
const INSIDE: Table = Table(254);
/// For traffic that leaves through the gateway node although this node has its own uplink.
const GATEWAY_NODE: Table = Table(5021);
const OUTSIDE: Table = Table(5022);
/// Priorities of the policy routing rules, after the main table's.
const RULE_PRIORITIES: [u32; 2] = [40_000, 40_001];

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
            router.state.peers.iter().map(|(node_index, node)| (&**node, *node_index)).collect();
        for location in router.locations {
            let Some(node_index) = node_indices.get(&*location.node) else { continue };
            for address in &location.addresses {
                routes.insert((INSIDE, IpNet::from(*address)), to_node(*node_index, address.is_ipv6()));
            }
        }
        let by_others = router.state.finders.iter().filter(|(range, node_index)| {
            router.state.peers.contains_key(node_index) && router.interface_to(range.addr()).is_none()
        });
        for (range, node_index) in by_others {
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
    update(namespace, &read_routes(namespace, wanted)?, wanted)
}

/// Updates the namespace's routes from `had` to `wanted`.
pub(super) fn update(namespace: &str, had: &Routes, wanted: &Routes) -> Result<(), NetError> {
    let change = || {
        let mut kernel = NetlinkSocket::routing()?;
        let messages = changes(&kernel, had, wanted)?;
        kernel.send(messages)
    };
    if had == wanted {
        return Ok(());
    }
    in_namespace(&netns::path(namespace), change).map_err(NetError::io(format!("change the routes of {namespace}")))
}

/// Reads the existing routes, and adds the policy rules that the wanted tables need.
fn read_routes(namespace: &str, wanted: &Routes) -> Result<Routes, NetError> {
    let mut all = Routes::new();
    for (family, v6) in [("-4", false), ("-6", true)] {
        let found = tools::routes(Some(namespace), family, &["table", "all", "proto", "static"])?;
        all.extend(found.iter().filter_map(|route| read(route, v6)));
        if wanted.keys().any(|(table, to)| *table != INSIDE && matches!(to, IpNet::V6(_)) == v6) {
            add_policy_rules(namespace, family)?;
        }
    }
    Ok(all)
}

fn changes(kernel: &NetlinkSocket, had: &Routes, wanted: &Routes) -> io::Result<Vec<Message>> {
    let ipv6 = has_ipv6();
    let is_known = |to: &IpNet| ipv6 || matches!(to, IpNet::V4(_));
    let gone = had.keys().filter(|key| is_known(&key.1) && !wanted.contains_key(key));
    let gone = gone.map(|(table, to)| Ok(routes::delete(table.0, *to)));
    let new = wanted.iter().filter(|(key, hop)| is_known(&key.1) && had.get(key) != Some(hop));
    let new = new.map(|((table, to), hop)| {
        let by = match hop {
            Hop::Via(neighbour, device) => Some((kernel.ifindex(device)?, *neighbour)),
            Hop::Unreachable => None,
        };
        Ok(routes::replace(table.0, *to, by))
    });
    gone.chain(new).collect()
}

/// Adds policy rules that consult the external tables when the main table has no route.
fn add_policy_rules(namespace: &str, family: &str) -> Result<(), NetError> {
    let found = tools::rule_priorities(namespace, family)?;
    let [by_gateway_node, all] = RULE_PRIORITIES.map(|priority| priority.to_string());
    let (mark, gateway_node, outside) =
        (BY_GATEWAY_NODE.to_string(), GATEWAY_NODE.0.to_string(), OUTSIDE.0.to_string());
    let rules: [&[&str]; 2] = [
        &["priority", &by_gateway_node, "fwmark", &mark, "lookup", &gateway_node],
        &["priority", &all, "lookup", &outside],
    ];
    for (_, rule) in RULE_PRIORITIES.iter().zip(rules).filter(|(priority, _)| !found.contains(priority)) {
        tools::ip(&[&["-n", namespace, family, "rule", "add"], rule].concat())?;
    }
    Ok(())
}

fn read(route: &Route, v6: bool) -> Option<((Table, IpNet), Hop)> {
    let to = match &*route.dst {
        "default" => default_route(v6),
        to => to.parse().ok().or_else(|| to.parse::<IpAddr>().ok().map(IpNet::from))?,
    };
    let table = route.table.as_ref().and_then(|table| table.parse().ok()).map_or(INSIDE, Table);
    let hop = match (&route.kind, &route.dev) {
        (None, Some(device)) => Hop::Via(route.gateway, device.clone()),
        _ => Hop::Unreachable,
    };
    Some(((table, to), hop))
}
