//! Connections through the site's network: between provider networks, from a router's gateway to one, and with the site's
//! own hosts. The site's routes and firewalls are unknown, and assumed to pass the traffic.

use std::net::IpAddr;

use store::Reader;

use super::forwarded::{external_source, inactive, next_router};
use super::{End, Obstacle, Permit, Reach, Route, Traffic, TrafficPath, next_hop, passes_replies, permit};
use crate::error::NetError;
use crate::floating::FloatingIp;
use crate::group::RuleDirection;
use crate::name::NetworkId;
use crate::network::Network;
use crate::port::Port;
use crate::{plan, provider_ports};

/// How a port on a provider network sends to an address of the site.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hop {
    OnLink,
    SiteRouter,
}

/// Whether the site assigns the addresses of `port`.
pub fn assigns_addresses(reader: &Reader<'_>, port: &Port) -> Result<bool, NetError> {
    let network = reader.shared::<Network>(&port.network)?;
    network.map_or(Ok(false), |(network, _)| provider_ports::has_site_addresses(reader, &network))
}

fn is_provider(reader: &Reader<'_>, network: NetworkId) -> Result<bool, NetError> {
    Ok(reader.shared::<Network>(&network)?.is_some_and(|(network, _)| network.provider.is_some()))
}

/// `None` if the packets of `port` from `own` to `peer` do not enter the site's network directly.
fn find_hop(reader: &Reader<'_>, port: &Port, own: IpAddr, peer: IpAddr) -> Result<Option<Hop>, NetError> {
    if !is_provider(reader, port.network)? {
        return Ok(None);
    }
    let subnets = plan::cached_subnets(reader, port.network)?;
    let Some((subnet, _)) = subnets.iter().find(|(subnet, _)| subnet.cidr.contains(&own)) else {
        // Without a subnet, the site supplies the routes too.
        return Ok(subnets.is_empty().then_some(Hop::SiteRouter));
    };
    if subnet.cidr.contains(&peer) {
        return Ok(Some(Hop::OnLink));
    }
    let has_site_router = next_hop(subnet, peer).is_some() && next_router(reader, port, own, peer)?.is_none();
    Ok(has_site_router.then_some(Hop::SiteRouter))
}

/// Whether the site carries the packets of `from` to the floating IP `ip`, without a router of the cloud.
pub(super) fn carries_to(reader: &Reader<'_>, from: &Port, source: IpAddr, ip: &FloatingIp) -> Result<bool, NetError> {
    match find_hop(reader, from, source, ip.address.into())? {
        Some(Hop::SiteRouter) => is_provider(reader, ip.network),
        Some(Hop::OnLink) => Ok(from.network == ip.network),
        None => Ok(false),
    }
}

/// The route between ports of two networks that no router joins, or the end that lacks one.
pub(super) fn find_route(
    reader: &Reader<'_>,
    from: &Port,
    source: IpAddr,
    to: &Port,
    target: IpAddr,
) -> Result<Result<Route, End>, NetError> {
    if !is_provider(reader, to.network)? {
        return Ok(Err(End::From));
    }
    let (route, entry_network) = if find_hop(reader, from, source, target)? == Some(Hop::SiteRouter) {
        (Route { path: TrafficPath::Site, source }, from.network)
    } else if let Some(router) = next_router(reader, from, source, target)?
        && let Some(gateway) = router.gateway.filter(|_| router.admin_state_up)
        && is_provider(reader, gateway.network)?
    {
        // Routers translate only IPv4.
        let source = if source.is_ipv4() { external_source(reader, (from, source), &router, None)? } else { source };
        (Route { path: TrafficPath::Gateway(router.id), source }, gateway.network)
    } else {
        return Ok(Err(End::From));
    };
    let has_return_route = match find_hop(reader, to, target, route.source)? {
        Some(Hop::SiteRouter) => true,
        // Another network may have the same range.
        Some(Hop::OnLink) => entry_network == to.network,
        None => false,
    };
    Ok(if has_return_route { Ok(route) } else { Err(End::To) })
}

/// The verdict for a connection between the address `own` of `port`, which is its `end`, and the site's host `peer`. The
/// port's node is assumed to have the physical network.
pub fn ask_site(
    reader: &Reader<'_>,
    port: &Port,
    end: End,
    own: IpAddr,
    peer: IpAddr,
    traffic: Traffic,
) -> Result<Reach, NetError> {
    if let Some(obstacle) = inactive(reader, port, end)? {
        return Ok(Reach::No(obstacle));
    }
    if find_hop(reader, port, own, peer)?.is_none() {
        return Ok(Reach::No(Obstacle::NoRoute(end)));
    }
    let (requests, replies) = match end {
        End::From => (RuleDirection::Egress, RuleDirection::Ingress),
        End::To => (RuleDirection::Ingress, RuleDirection::Egress),
    };
    let Some(permit) = permit(reader, port, requests, peer, traffic)? else {
        return Ok(Reach::No(Obstacle::NoRule(end)));
    };
    if !passes_replies(reader, port, replies, peer, traffic)? {
        return Ok(Reach::No(Obstacle::NoReplyRule(end)));
    }
    Ok(match end {
        End::From => Reach::Yes { out: permit, path: TrafficPath::Site, into: Permit::Unsecured },
        End::To => Reach::Yes { out: Permit::Unsecured, path: TrafficPath::Site, into: permit },
    })
}
