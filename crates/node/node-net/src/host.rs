//! Host access to a network, over a routed (not bridged) link.
//!
//! The host is never on the guests' L2 segment: it has a point-to-point link to the network's namespace and routes to
//! the subnets. The namespace passes traffic that the ports' ingress rules allow, SNATs it to an address that guests
//! can reply to, and blocks new connections towards the host.
//!
//! If several agents share the machine, each has a part of the network. The first agent's link has the subnet routes;
//! the others have more specific routes to their own guests. While a guest migrates between two of the others, both
//! have a route to it and the newer one wins.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::devices;
use crate::error::NetError;
use crate::names::{HOST_LINK, HOST_PEER_V4, HOST_PEER_V6, HOST_V4, HOST_V6, Tag};
use crate::netns;
use crate::plan::Plan;
use crate::rtnetlink::Setting::{Mtu, Namespace};
use crate::rtnetlink::{self, Change, LinkType, MAIN_TABLE, Route, RouteFilter, Verb};
use crate::sys::has_ipv6;

/// Metric of the first route to a guest. Later routes override it with lower metrics.
const METRIC_FIRST: u32 = 1 << 30;
/// The addresses of the link's end on the host, and of its end in the network's namespace.
const HOST_ADDRESSES: [IpAddr; 2] = [IpAddr::V4(HOST_V4), IpAddr::V6(HOST_V6)];
const PEER_ADDRESSES: [IpAddr; 2] = [IpAddr::V4(HOST_PEER_V4), IpAddr::V6(HOST_PEER_V6)];

/// Creates the host link and routes, or removes them if the plan has no host access.
pub(crate) fn ensure(tag: &Tag, namespace: &str, plan: &Plan<'_>) -> Result<(), NetError> {
    let device = tag.host_link(plan.id());
    if !plan.spec.host_access {
        return remove(&device);
    }
    let mtu = plan.device_mtu();
    let mut outside = rtnetlink::link(None, &device)?;
    let mut inside = rtnetlink::link(Some(namespace), HOST_LINK)?;
    if outside.is_none() || inside.is_none() {
        let peer = LinkType::Veth(HOST_LINK, vec![Mtu(mtu.into()), Namespace(namespace)]);
        rtnetlink::apply(None, outside.map(|_| Change::DeleteLink(&device)).as_slice())?;
        rtnetlink::apply(None, &[Change::AddLink(&device, vec![Mtu(mtu.into())], peer)])?;
        (outside, inside) = (rtnetlink::link(None, &device)?, rtnetlink::link(Some(namespace), HOST_LINK)?);
    }
    // Also for an existing link: its creator may have been killed before this point. No autoconfiguration from this
    // link, and no DAD, since no other station can have its addresses.
    let of_host = ["accept_ra", "autoconf", "accept_redirects", "accept_dad", "disable_ipv6"];
    netns::clear_ipv6_settings(None, &device, &of_host)?;
    netns::clear_ipv6_settings(Some(namespace), HOST_LINK, &["accept_ra", "accept_dad", "disable_ipv6"])?;
    let own = HOST_ADDRESSES.into_iter().map(IpNet::from);
    let peer = PEER_ADDRESSES.into_iter().map(IpNet::from);
    let mut changes = devices::bring_up(HOST_LINK, &inside.unwrap_or_default(), mtu, peer);
    let returns = own.clone().filter(|host| host.addr().is_ipv4() || has_ipv6());
    changes.extend(returns.map(|host| Change::Route(Verb::Replace, Route::new(host, Some(HOST_LINK)))));
    rtnetlink::apply(Some(namespace), &changes)?;
    let mut changes = devices::bring_up(&device, &outside.unwrap_or_default(), mtu, own);
    changes.extend(routes(tag, plan, &device)?);
    rtnetlink::apply(None, &changes)
}

/// Removes the host link if it exists, along with its peer and routes.
pub(crate) fn remove(device: &str) -> Result<(), NetError> {
    if rtnetlink::link(None, device)?.is_none() {
        return Ok(());
    }
    rtnetlink::apply(None, &[Change::DeleteLink(device)])
}

/// Rejects subnets that the host already routes elsewhere: our route would disconnect it from its own network, or reach
/// another cell's guests. Routes to other parts of the same network on this machine do not count.
pub(crate) fn check_ranges(tag: &Tag, plan: &Plan<'_>) -> Result<(), NetError> {
    if !plan.spec.host_access {
        return Ok(());
    }
    for route in specific_routes()?.iter().filter(|route| route.table == MAIN_TABLE) {
        let (to, device) = (route.to, route.device.as_deref());
        let ours = device.is_some_and(|device| tag.is_link_to(device, plan.id()));
        if let Some(subnet) = plan.spec.subnets.iter().find(|subnet| !ours && overlap(subnet.cidr, to)) {
            let to = if to.prefix_len() == to.max_prefix_len() { to.addr().to_string() } else { to.to_string() };
            let route = format!("{to} on {}", device.unwrap_or("no single device"));
            return Err(NetError::HostRange { network: plan.id(), range: subnet.cidr.to_string(), route });
        }
    }
    Ok(())
}

/// The host's routes in all tables, except default routes, which overlap everything and lose to any other.
pub(crate) fn specific_routes() -> Result<Vec<Route>, NetError> {
    let [v4, v6] = [false, true].map(|ipv6| rtnetlink::routes(None, ipv6, RouteFilter::All));
    Ok(v4?.into_iter().chain(v6?).filter(|route| route.to.prefix_len() > 0).collect())
}

fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other.addr()) && one.prefix_len() <= other.prefix_len()
        || other.contains(&one.addr()) && other.prefix_len() <= one.prefix_len()
}

/// The changes that add the host's routes to subnets or guests, and delete stale ones.
fn routes(tag: &Tag, plan: &Plan<'_>, device: &str) -> Result<Vec<Change<'static>>, NetError> {
    let targets = targets(tag, plan);
    let mut changes = Vec::new();
    for (peer, own) in PEER_ADDRESSES.into_iter().zip(HOST_ADDRESSES).filter(|(peer, _)| peer.is_ipv4() || has_ipv6()) {
        let ipv6 = own.is_ipv6();
        let wanted: Vec<IpNet> = targets.iter().filter(|to| to.addr().is_ipv6() == ipv6).map(IpNet::trunc).collect();
        let found = rtnetlink::routes(None, ipv6, RouteFilter::StaticOn(device))?;
        let gone = found.iter().filter(|route| !wanted.contains(&route.to));
        changes.extend(gone.map(|route| Change::Route(Verb::Delete, Route::new(route.to, Some(device)))));
        let missing: Vec<IpNet> = wanted.into_iter().filter(|to| found.iter().all(|route| route.to != *to)).collect();
        let may_collide = !tag.is_alone() && !missing.is_empty();
        let others = may_collide.then(|| rtnetlink::routes(None, ipv6, RouteFilter::Static)).transpose()?;
        for to in missing {
            let metric = others.as_ref().map(|others| overriding_metric(others, to));
            let route = Route { gateway: Some(peer), source: Some(own), metric, ..Route::new(to, Some(device)) };
            changes.push(Change::Route(Verb::Add, route));
        }
    }
    Ok(changes)
}

/// A metric that no route to `range` has, and that wins over the metrics assigned here earlier.
fn overriding_metric(routes: &[Route], range: IpNet) -> u32 {
    let taken =
        routes.iter().filter(|route| route.table == MAIN_TABLE && route.to == range).filter_map(|route| route.metric);
    taken.filter(|metric| *metric > 1).min().map_or(METRIC_FIRST, |lowest| lowest - 1)
}

/// The destinations that the host routes over the link.
fn targets(tag: &Tag, plan: &Plan<'_>) -> Vec<IpNet> {
    let ranges = || plan.spec.subnets.iter().map(|subnet| subnet.cidr);
    if tag.is_alone() {
        return ranges().collect();
    }
    let addresses = plan.ports.iter().flat_map(|port| &port.state.addresses).map(IpNet::addr);
    let inside = |address: &IpAddr| ranges().any(|range| range.contains(address));
    addresses.filter(inside).map(IpNet::from).collect()
}
