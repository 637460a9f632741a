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
use crate::sys::has_ipv6;
use crate::tools::{self, Route};

/// Metric of the first route to a guest. Later routes override it with lower metrics.
const METRIC_FIRST: u32 = 1 << 30;

/// Creates the host link and routes, or removes them if the plan has no host access.
pub(crate) fn ensure(tag: &Tag, namespace: &str, plan: &Plan<'_>) -> Result<(), NetError> {
    let device = tag.host_link(plan.id());
    if !plan.spec.host_access {
        return remove(&device);
    }
    let mtu = plan.device_mtu();
    let mut outside = tools::link(None, &device)?;
    let mut inside = tools::link(Some(namespace), HOST_LINK)?;
    if outside.is_none() || inside.is_none() {
        let mut lines: Vec<String> = outside.iter().map(|_| format!("link delete dev {device}")).collect();
        lines.push(format!(
            "link add name {device} mtu {mtu} type veth peer name {HOST_LINK} mtu {mtu} netns {namespace}"
        ));
        tools::ip_batch(None, &lines)?;
        (outside, inside) = (tools::link(None, &device)?, tools::link(Some(namespace), HOST_LINK)?);
    }
    // Also for an existing link: its creator may have been killed before this point.
    host_settings(&device)?;
    netns::settings(namespace, &inside_settings())?;
    let lines = devices::configure_host(true, HOST_LINK, &inside.unwrap_or_default(), mtu);
    let ipv6 = has_ipv6().then_some(IpAddr::V6(HOST_V6));
    let hosts = std::iter::once(IpAddr::V4(HOST_V4)).chain(ipv6);
    let returns = hosts.map(|host| format!("route replace {host} dev {HOST_LINK} proto static"));
    tools::ip_batch(Some(namespace), &lines.into_iter().chain(returns).collect::<Vec<_>>())?;
    let mut lines = devices::configure_host(false, &device, &outside.unwrap_or_default(), mtu);
    lines.extend(routes(tag, plan, &device)?);
    tools::ip_batch(None, &lines)
}

/// Removes the host link if it exists, along with its peer and routes.
pub(crate) fn remove(device: &str) -> Result<(), NetError> {
    if tools::link(None, device)?.is_none() {
        return Ok(());
    }
    tools::ip_batch(None, &[format!("link delete dev {device}")])
}

/// Disables autoconfiguration from this link, and DAD, since no other station can have its addresses.
fn host_settings(device: &str) -> Result<(), NetError> {
    if !has_ipv6() {
        return Ok(());
    }
    for setting in ["accept_ra", "autoconf", "accept_redirects", "accept_dad"] {
        let path = format!("/proc/sys/net/ipv6/conf/{device}/{setting}");
        std::fs::write(&path, "0").map_err(NetError::io(format!("set {path}")))?;
    }
    let path = format!("/proc/sys/net/ipv6/conf/{device}/disable_ipv6");
    std::fs::write(&path, "0").map_err(NetError::io(format!("set {path}")))
}

fn inside_settings() -> Vec<(String, &'static str)> {
    let of_device = [("accept_ra", "0"), ("accept_dad", "0"), ("disable_ipv6", "0")];
    of_device.into_iter().map(|(setting, value)| (format!("ipv6/conf/{HOST_LINK}/{setting}"), value)).collect()
}

/// Rejects subnets that the host already routes elsewhere: our route would disconnect it from its own network, or reach
/// another cell's guests. Routes to other parts of the same network on this machine do not count.
pub(crate) fn check_ranges(tag: &Tag, plan: &Plan<'_>) -> Result<(), NetError> {
    if !plan.spec.host_access {
        return Ok(());
    }
    for family in ["-4", "-6"] {
        for route in tools::routes(None, family, &["table", "main"])? {
            let ours = route.dev.as_deref().is_some_and(|device| tag.is_link_to(device, plan.id()));
            let Some(existing) = range_of(&route).filter(|_| !ours) else { continue };
            let hit = plan.spec.subnets.iter().find(|subnet| overlap(subnet.cidr, existing));
            if let Some(subnet) = hit {
                let range = subnet.cidr.to_string();
                let route = format!("{} on {}", route.dst, route.dev.as_deref().unwrap_or("no single device"));
                return Err(NetError::HostRange { network: plan.id(), range, route });
            }
        }
    }
    Ok(())
}

/// All ranges and addresses that the host has or routes in any table, excluding default routes.
pub(crate) fn routed_ranges() -> Result<Vec<IpNet>, NetError> {
    let mut found = Vec::new();
    for family in ["-4", "-6"] {
        found.extend(tools::routes(None, family, &["table", "all"])?.iter().filter_map(range_of));
    }
    Ok(found)
}

/// The destination of a route; `None` for the default route, which overlaps everything and loses to any other, and
/// for the host ends of our own links.
fn range_of(route: &Route) -> Option<IpNet> {
    let range: IpNet = route.dst.parse().ok().or_else(|| route.dst.parse::<IpAddr>().ok().map(IpNet::from))?;
    (range.prefix_len() > 0).then_some(range)
}

fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other.addr()) && one.prefix_len() <= other.prefix_len()
        || other.contains(&one.addr()) && other.prefix_len() <= one.prefix_len()
}

/// Commands that add the host's routes to subnets or guests, and delete stale ones.
fn routes(tag: &Tag, plan: &Plan<'_>, device: &str) -> Result<Vec<String>, NetError> {
    let targets = targets(tag, plan);
    let mut lines = Vec::new();
    let ends: [(&str, IpAddr, IpAddr); 2] =
        [("-4", HOST_PEER_V4.into(), HOST_V4.into()), ("-6", HOST_PEER_V6.into(), HOST_V6.into())];
    let ipv6 = has_ipv6();
    for (family, peer, own) in ends.into_iter().filter(|(_, peer, _)| ipv6 || peer.is_ipv4()) {
        let of_family = |range: &&IpNet| range.addr().is_ipv4() == own.is_ipv4();
        let wanted: Vec<String> = targets.iter().filter(of_family).map(|range| devices::format_range(*range)).collect();
        let found = tools::routes(None, family, &["dev", device, "proto", "static"])?;
        let gone = found.iter().filter(|route| !wanted.contains(&route.dst));
        lines.extend(gone.map(|route| format!("route delete {} dev {device} proto static", route.dst)));
        let missing: Vec<&String> = wanted.iter().filter(|it| !found.iter().any(|route| route.dst == **it)).collect();
        let may_collide = !tag.is_alone() && !missing.is_empty();
        let others = if may_collide { tools::routes(None, family, &["proto", "static"])? } else { Vec::new() };
        for range in missing {
            let metric =
                if may_collide { format!(" metric {}", overriding_metric(&others, range)) } else { String::new() };
            lines.push(format!("route add {range} via {peer} dev {device} onlink src {own} proto static{metric}"));
        }
    }
    Ok(lines)
}

/// A metric that no route to `range` has, and that wins over the metrics assigned here earlier.
fn overriding_metric(routes: &[Route], range: &str) -> u32 {
    let taken = routes.iter().filter(|route| route.dst == range).filter_map(|route| route.metric);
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
