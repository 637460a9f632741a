//! Connections to the forwarded ports of a floating IP.

use std::net::IpAddr;

use store::Reader;

use super::{
    End, Obstacle, Permit, Reach, Route, Traffic, TrafficPath, next_hop, passes_replies, permit, routes_to, site,
};
use crate::error::NetError;
use crate::floating::forwarding::Transport;
use crate::floating::{self, FloatingIp, Target};
use crate::group::RuleDirection;
use crate::keys::PortTerm;
use crate::name::RouterId;
use crate::network::Network;
use crate::plan;
use crate::port::{Holder, Port};
use crate::router::{Router, gateway_port};

/// The forwarding's target for `traffic` to `ip`, and the traffic that arrives there.
fn translate(ip: &FloatingIp, traffic: Traffic) -> Option<(&Target, Traffic)> {
    let (protocol, port, arriving): (_, _, fn(u16) -> Traffic) = match traffic {
        Traffic::Tcp(port) => (Transport::Tcp, port, Traffic::Tcp),
        Traffic::Udp(port) => (Transport::Udp, port, Traffic::Udp),
        Traffic::Icmp(..) | Traffic::Other(_) => return None,
    };
    let mut forwardings = ip.forwardings.iter().filter(|it| it.ports.protocol == protocol);
    forwardings.find_map(|it| Some((&it.target, arriving(it.ports.translate(port)?))))
}

/// Why a port passes no traffic at all.
pub(super) fn inactive(reader: &Reader<'_>, port: &Port, end: End) -> Result<Option<Obstacle>, NetError> {
    let is_up = port.admin_state_up && reader.get::<Network>(&port.network)?.is_some_and(|(it, _)| it.admin_state_up);
    let is_bound = crate::trunk::node_of(reader, port)?.is_some();
    Ok(if is_bound { (!is_up).then_some(Obstacle::AdminDown(end)) } else { Some(Obstacle::NoServer(end)) })
}

/// Why the target accepts `traffic` from `peer`, or why it does not.
fn arrive(
    reader: &Reader<'_>,
    peer: IpAddr,
    target: &Target,
    traffic: Traffic,
) -> Result<Result<Permit, Obstacle>, NetError> {
    let Some((port, _)) = reader.get::<Port>(&target.port)? else { return Ok(Err(Obstacle::NoServer(End::To))) };
    if let Some(obstacle) = inactive(reader, &port, End::To)? {
        return Ok(Err(obstacle));
    }
    if !routes_to(reader, target.router, &port, target.fixed.into())? {
        return Ok(Err(Obstacle::NoRoute(End::To)));
    }
    let Some(into) = permit(reader, &port, RuleDirection::Ingress, peer, traffic)? else {
        return Ok(Err(Obstacle::NoRule(End::To)));
    };
    let has_replies = passes_replies(reader, &port, RuleDirection::Egress, peer, traffic)?;
    Ok(if has_replies { Ok(into) } else { Err(Obstacle::NoReplyRule(End::To)) })
}

/// Whether the external address `peer` reaches a server by sending `traffic` to `ip`. `None` if that is not forwarded.
pub fn ask_inbound(
    reader: &Reader<'_>,
    peer: IpAddr,
    ip: &FloatingIp,
    traffic: Traffic,
) -> Result<Option<Result<Permit, Obstacle>>, NetError> {
    translate(ip, traffic).map(|(target, arriving)| arrive(reader, peer, target, arriving)).transpose()
}

/// The same for a server's port that sends from `source`. Also returns the target of the forwarding, and
/// the source address at the end that decides the verdict.
///
/// From a provider network an association counts too, because that is the only route to other networks.
pub fn ask_forwarded<'ip>(
    reader: &Reader<'_>,
    (from, source): (&Port, IpAddr),
    ip: &'ip FloatingIp,
    traffic: Traffic,
) -> Result<Option<(&'ip Target, IpAddr, Reach)>, NetError> {
    let is_from_site = site::carries_to(reader, from, source, ip)?;
    let associated = ip.target.as_ref().filter(|_| is_from_site).map(|target| (target, traffic));
    let Some((target, arriving)) = translate(ip, traffic).or(associated) else { return Ok(None) };
    let stopped = |obstacle: Obstacle| Ok(Some((target, source, Reach::No(obstacle))));
    if let Some(obstacle) = inactive(reader, from, End::From)? {
        return stopped(obstacle);
    }
    let Some(out) = permit(reader, from, RuleDirection::Egress, ip.address.into(), traffic)? else {
        return stopped(Obstacle::NoRule(End::From));
    };
    let Route { path, source: seen } = if is_from_site {
        Route { path: TrafficPath::Site, source }
    } else {
        let router = next_router(reader, from, source, ip.address.into())?;
        let is_connected = |it: &Router| it.admin_state_up && it.gateway.is_some_and(|it| it.network == ip.network);
        let Some(router) = router.filter(is_connected) else { return stopped(Obstacle::NoRoute(End::From)) };
        Route {
            path: TrafficPath::Routed { there: router.id, back: target.router },
            source: external_source(reader, (from, source), &router, Some(target.router))?,
        }
    };
    let into = match arrive(reader, seen, target, arriving)? {
        Ok(into) => into,
        Err(obstacle) => return Ok(Some((target, seen, Reach::No(obstacle)))),
    };
    if !passes_replies(reader, from, RuleDirection::Ingress, ip.address.into(), traffic)? {
        return stopped(Obstacle::NoReplyRule(End::From));
    }
    Ok(Some((target, seen, Reach::Yes { out, path, into })))
}

/// The router to which `from` sends its packets from `source` to `target`.
pub(super) fn next_router(
    reader: &Reader<'_>,
    from: &Port,
    source: IpAddr,
    target: IpAddr,
) -> Result<Option<Router>, NetError> {
    let subnets = plan::subnets(reader, from.network)?;
    let own = subnets.iter().find(|(subnet, _)| subnet.cidr.contains(&source));
    let Some(hop) = own.and_then(|(subnet, _)| next_hop(subnet, target)) else { return Ok(None) };
    for (interface, _) in plan::ports(reader, PortTerm::Interfaces(from.network))? {
        let Holder::Router(id) = interface.holder else { continue };
        if interface.admin_state_up && interface.fixed_ips.iter().any(|fixed| fixed.address == hop) {
            return Ok(reader.get::<Router>(&id)?.map(|(router, _)| router));
        }
    }
    Ok(None)
}

/// The source address that the target sees. Behind the target's own router, that is always the router's.
pub(super) fn external_source(
    reader: &Reader<'_>,
    (from, source): (&Port, IpAddr),
    router: &Router,
    target_router: Option<RouterId>,
) -> Result<IpAddr, NetError> {
    if Some(router.id) != target_router {
        let mappings = floating::of_port(reader, from.id)?;
        if let Some((address, ..)) = mappings.into_iter().find(|(_, fixed, by)| source == *fixed && *by == router.id) {
            return Ok(address.into());
        }
        if router.gateway.is_some_and(|gateway| !gateway.snat) {
            return Ok(source);
        }
    }
    let addresses = gateway_port(reader, router.id)?.map(|port| port.fixed_ips).unwrap_or_default();
    Ok(addresses.iter().map(|fixed| fixed.address).find(IpAddr::is_ipv4).unwrap_or(source))
}
