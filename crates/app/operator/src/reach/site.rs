//! The part of a reachability query that concerns provider networks: the uplinks of nodes, and hosts of the site.

use std::collections::BTreeSet;
use std::net::IpAddr;

use networks::reach::{self, End, Obstacle, Reach, Traffic, TrafficPath};
use networks::{NetError, Port, keys, plan, trunk};
use nodes::uplinks::{UplinkError, Uplinks};
use proto::operator::v1 as wire;
use store::Reader;

use super::endpoint::Endpoint;
use super::hosts::PortLocation;
use super::{Attempt, explain, permit};

pub(super) const SITE_PATH: &str = "the site's network carries it, if its switches, routers and firewalls allow that";

/// The connection of a port's network on its node.
enum Link {
    Uplink,
    /// It is on the overlay. For a provider network, this is the reason.
    Overlay(Option<String>),
    Broken(String),
}

impl Link {
    fn of(reader: &Reader<'_>, port: &Port) -> Result<Link, NetError> {
        let uplinks = Uplinks::of_port(reader, port)?;
        let Some(node) = trunk::node_of(reader, port)?.filter(|_| !uplinks.is_empty()) else {
            return Ok(Link::Overlay(None));
        };
        Ok(match uplinks.check_named(reader, &node) {
            Ok(()) => Link::Uplink,
            Err(error @ UplinkError::Unmapped(_)) => Link::Overlay(Some(format!("{node} {error}"))),
            Err(error @ (UplinkError::NoBridge(..) | UplinkError::NoVlans(_))) => {
                Link::Broken(format!("{node} {error}"))
            }
        })
    }

    /// Why a provider network does not reach the site.
    fn into_fault(self) -> Option<String> {
        match self {
            Link::Uplink => None,
            Link::Overlay(reason) => reason,
            Link::Broken(reason) => Some(reason),
        }
    }
}

/// Why the nodes of two ports cannot carry `path`, if so. `apart` answers that for the overlay.
pub(super) fn find_gap(
    reader: &Reader<'_>,
    from: &Port,
    to: &Port,
    path: TrafficPath,
    apart: &impl Fn(&str, &str) -> Option<String>,
) -> Result<Option<String>, NetError> {
    let Some((here, there)) = trunk::node_of(reader, from)?.zip(trunk::node_of(reader, to)?) else { return Ok(None) };
    Ok(match (path, Link::of(reader, from)?, Link::of(reader, to)?) {
        (TrafficPath::Routed { .. }, ..) | (TrafficPath::Direct, Link::Overlay(_), Link::Overlay(_)) => {
            apart(&here, &there)
        }
        (TrafficPath::Direct, ..) if here == there => None,
        (TrafficPath::Direct | TrafficPath::Site, from, to) => from.into_fault().or(to.into_fault()),
        (TrafficPath::Gateway(_), _, to) => to.into_fault(),
    })
}

/// `found`, unless it leads through the site and the node of `from` is not connected to that.
pub(super) fn check_uplink(reader: &Reader<'_>, from: &Port, found: Reach) -> Result<Reach, NetError> {
    if !matches!(found, Reach::Yes { path: TrafficPath::Site, .. }) {
        return Ok(found);
    }
    Ok(Link::of(reader, from)?.into_fault().map_or(found, |reason| Reach::No(Obstacle::OtherHost(reason))))
}

/// Rejects an address that another port of the network has: a verdict without that port's rules would be wrong.
fn require_site_host(reader: &Reader<'_>, port: &Port, peer: IpAddr) -> Result<(), NetError> {
    let subnets = plan::cached_subnets(reader, port.network)?;
    if subnets.iter().any(|(subnet, _)| reader.entry(&keys::address(subnet.id, peer)).is_some()) {
        return Err(NetError::Invalid(format!(
            "{peer} is an address of this cloud, not of the site. Name its server or load balancer instead"
        )));
    }
    Ok(())
}

/// The result for each port of `endpoint` on a provider network, as the `end` of a connection with the site's host `peer`.
pub(super) fn try_ports(
    reader: &Reader<'_>,
    endpoint: &Endpoint,
    end: End,
    peer: IpAddr,
    traffic: Option<Traffic>,
    pairs: &mut BTreeSet<(PortLocation, PortLocation)>,
) -> Result<Vec<wire::Reach>, NetError> {
    if endpoint.site_address.is_some() {
        return Err(NetError::Invalid(
            "Both ends are addresses. Name a server or a load balancer as one of them".into(),
        ));
    }
    let traffic = traffic.unwrap_or(Traffic::ping(peer.is_ipv6()));
    let balancer = endpoint.balancer.as_ref().filter(|_| end == End::To);
    let mut tries = Vec::new();
    // A load balancer listens only on its VIP port.
    for port in endpoint.ports.iter().filter(|port| balancer.is_none_or(|tree| tree.balancer.vip_port == port.id)) {
        let is_provider = !Uplinks::of_port(reader, port)?.is_empty();
        let Some(own) = reach::source(reader, port, peer)?.filter(|_| is_provider) else { continue };
        require_site_host(reader, port, peer)?;
        let found = match Link::of(reader, port)?.into_fault() {
            Some(reason) => Reach::No(Obstacle::OtherHost(reason)),
            None => reach::ask_site(reader, port, end, own, peer, traffic)?,
        };
        let (source, target) = if end == End::From { (own, peer) } else { (peer, own) };
        let because = match (&found, end) {
            (Reach::Yes { out, .. }, End::From) => vec![permit(reader, port, out, "out")?, SITE_PATH.to_owned()],
            (Reach::Yes { into, .. }, End::To) => vec![SITE_PATH.to_owned(), permit(reader, port, into, "in")?],
            (Reach::No(Obstacle::NoRoute(_)), _) => {
                vec![format!("the subnet of {own} has no route to {peer} through a router of the site")]
            }
            (Reach::No(_), _) => explain(reader, (port, source), (port, target), &found)?,
        };
        let result = Attempt { source, target, traffic, found, because }.conclude(reader, balancer, &[port])?;
        if result.reached {
            pairs.extend(PortLocation::of(reader, port)?.map(|location| (location.clone(), location)));
        }
        tries.push(result);
    }
    if tries.is_empty() {
        return Err(NetError::Invalid(format!(
            "{} has no port on a provider network with the IP version of {peer}. Name servers or load balancers instead",
            endpoint.summary.name
        )));
    }
    Ok(tries)
}
