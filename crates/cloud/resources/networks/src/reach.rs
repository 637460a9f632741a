//! The reachability oracle: whether one port can open a connection to another, and why.
//!
//! A pure function of the records, independent of how nodes implement them (devices, firewall rules). Tests compare it
//! with random cells built from real namespaces, and operators use it to troubleshoot connectivity.
//!
//! Replies pass wherever the first packet did, so only the return route is checked. The exception is a port with
//! stateless groups, whose rules must also allow the replies.
//!
//! A subport of a trunk is on its parent's node. Neither the parent's rules nor its `admin_state_up` apply to it.

mod forwarded;
mod site;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use ipnet::IpNet;
use store::Reader;

use crate::address_group::AddressGroup;
use crate::error::NetError;
use crate::group::{self, Remote, RuleDirection, SecurityGroup, SecurityRule};
use crate::keys::PortTerm;
use crate::name::{GroupId, RouterId, RuleId};
use crate::network::Network;
use crate::plan;
use crate::port::{Holder, Port};
use crate::router::Router;
use crate::subnet::Subnet;
use crate::trunk;

pub use forwarded::{ask_forwarded, ask_inbound};
pub use site::{ask_site, assigns_addresses};

/// The source ports of clients, which replies are sent to: the default range of Linux.
pub const CLIENT_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// The traffic to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// A connection to this port.
    Tcp(u16),
    /// Datagrams to this port.
    Udp(u16),
    /// An ICMP or ICMPv6 message: type and code.
    Icmp(u8, u8),
    /// Another protocol, by number.
    Other(u8),
}

impl Traffic {
    /// An echo request, as `ping` sends it.
    pub fn ping(ipv6: bool) -> Traffic {
        Traffic::Icmp(if ipv6 { 128 } else { 8 }, 0)
    }

    fn number(self, ipv6: bool) -> u8 {
        match self {
            Traffic::Tcp(_) => 6,
            Traffic::Udp(_) => 17,
            Traffic::Icmp(..) => {
                if ipv6 {
                    58
                } else {
                    1
                }
            }
            Traffic::Other(number) => number,
        }
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Traffic::Tcp(port) => write!(f, "TCP port {port}"),
            Traffic::Udp(port) => write!(f, "UDP port {port}"),
            Traffic::Icmp(8 | 128, 0) => write!(f, "ping"),
            Traffic::Icmp(kind, code) => write!(f, "ICMP type {kind} code {code}"),
            Traffic::Other(number) => write!(f, "IP protocol {number}"),
        }
    }
}

/// Why a port allows traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// It has no port security, or belongs to a load balancer.
    Unsecured,
    /// This rule of a group allows it.
    Rule(GroupId, RuleId),
}

/// The path between the two ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficPath {
    /// Both ports are on one network.
    Direct,
    /// Through one router in each direction, usually the same.
    Routed {
        /// The forward router.
        there: RouterId,
        /// The return router.
        back: RouterId,
    },
    /// Through the site's own switches and routers, which are assumed to pass it.
    Site,
    /// Through the external gateway of this router, to a provider network.
    Gateway(RouterId),
}

/// The path between two ports, and its address translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The path.
    pub path: TrafficPath,
    /// The source address that the destination sees.
    pub source: IpAddr,
}

/// One end of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The source port.
    From,
    /// The destination port.
    To,
}

/// The first thing that blocks the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The port has no server that runs on a host.
    NoServer(End),
    /// The port or its network is administratively down.
    AdminDown(End),
    /// No rule of its groups allows the egress (`From`) or ingress (`To`).
    NoRule(End),
    /// Its groups are stateless, and no rule allows the replies in (`From`) or out (`To`).
    NoReplyRule(End),
    /// Its subnet has no router to the other end's network.
    NoRoute(End),
    /// A host lacks the overlay or the physical network that the path needs, for this reason.
    OtherHost(String),
}

/// The verdict for a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It succeeds.
    Yes {
        /// Why egress is allowed.
        out: Permit,
        /// Its path.
        path: TrafficPath,
        /// Why ingress is allowed.
        into: Permit,
    },
    /// It fails.
    No(Obstacle),
}

/// Whether `from`, sending from `source`, reaches `target`: an address of `to`, either its own or a virtual IP that it
/// currently has. `apart` returns the reason if their nodes are not connected.
pub fn ask(
    reader: &Reader<'_>,
    (from, source): (&Port, IpAddr),
    (to, target): (&Port, IpAddr),
    traffic: Traffic,
    apart: impl Fn(&str, &str) -> Option<String>,
) -> Result<Reach, NetError> {
    if let Some(port) = [from, to].into_iter().find(|port| port.is_direct) {
        return Err(NetError::Invalid(format!(
            "The port {} is direct: the physical network carries its traffic.",
            port.id
        )));
    }
    let Some(here) = trunk::node_of(reader, from)? else { return Ok(Reach::No(Obstacle::NoServer(End::From))) };
    let Some(there) = trunk::node_of(reader, to)? else { return Ok(Reach::No(Obstacle::NoServer(End::To))) };
    for (port, end) in [(from, End::From), (to, End::To)] {
        let network = reader.get::<Network>(&port.network)?;
        if !port.admin_state_up || !network.is_some_and(|(network, _)| network.admin_state_up) {
            return Ok(Reach::No(Obstacle::AdminDown(end)));
        }
    }
    let Some(out) = permit(reader, from, RuleDirection::Egress, target, traffic)? else {
        return Ok(Reach::No(Obstacle::NoRule(End::From)));
    };
    let Route { path, source } = match find_route(reader, from, source, to, target)? {
        Ok(route) => route,
        Err(end) => return Ok(Reach::No(Obstacle::NoRoute(end))),
    };
    if let Some(why) = apart(&here, &there) {
        return Ok(Reach::No(Obstacle::OtherHost(why)));
    }
    let Some(into) = permit(reader, to, RuleDirection::Ingress, source, traffic)? else {
        return Ok(Reach::No(Obstacle::NoRule(End::To)));
    };
    let replies = [(to, RuleDirection::Egress, source, End::To), (from, RuleDirection::Ingress, target, End::From)];
    for (port, direction, peer, end) in replies {
        if !passes_replies(reader, port, direction, peer, traffic)? {
            return Ok(Reach::No(Obstacle::NoReplyRule(end)));
        }
    }
    Ok(Reach::Yes { out, path, into })
}

/// The route from the address `source` of `from` to the address `target` of `to`, or the end that lacks one.
pub fn find_route(
    reader: &Reader<'_>,
    from: &Port,
    source: IpAddr,
    to: &Port,
    target: IpAddr,
) -> Result<Result<Route, End>, NetError> {
    if from.network == to.network {
        return Ok(Ok(Route { path: TrafficPath::Direct, source }));
    }
    let Some(there) = router(reader, (from, source), (to, target))? else {
        return site::find_route(reader, from, source, to, target);
    };
    let back = router(reader, (to, target), (from, source))?;
    Ok(back.map(|back| Route { path: TrafficPath::Routed { there, back }, source }).ok_or(End::To))
}

/// Whether `port` passes the replies to `traffic`, to or from `peer`, for all of [`CLIENT_PORTS`].
fn passes_replies(
    reader: &Reader<'_>,
    port: &Port,
    direction: RuleDirection,
    peer: IpAddr,
    traffic: Traffic,
) -> Result<bool, NetError> {
    // A gap between the rules starts with the range, or after a rule's last port.
    let (mut is_stateless, mut starts) = (false, BTreeSet::from([*CLIENT_PORTS.start()]));
    for id in &port.groups {
        let Some((group, _)) = reader.get::<SecurityGroup>(id)? else { continue };
        is_stateless |= group.is_stateless;
        let following = group.rules.iter().filter_map(|rule| rule.port_max?.checked_add(1));
        starts.extend(following.filter(|start| CLIENT_PORTS.contains(start)));
    }
    if !is_stateless {
        return Ok(true);
    }
    let replies: Vec<Traffic> = match traffic {
        Traffic::Tcp(_) => starts.into_iter().map(Traffic::Tcp).collect(),
        Traffic::Udp(_) => starts.into_iter().map(Traffic::Udp).collect(),
        Traffic::Icmp(..) if traffic != Traffic::ping(peer.is_ipv6()) => Vec::new(),
        Traffic::Icmp(..) => vec![Traffic::Icmp(if peer.is_ipv6() { 129 } else { 0 }, 0)],
        Traffic::Other(_) => vec![traffic],
    };
    for reply in replies {
        if permit(reader, port, direction, peer, reply)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Why `port` allows `traffic` to or from `peer`. `None` if it does not.
fn permit(
    reader: &Reader<'_>,
    port: &Port,
    direction: RuleDirection,
    peer: IpAddr,
    traffic: Traffic,
) -> Result<Option<Permit>, NetError> {
    if !port.port_security || port.balancer().is_some() {
        return Ok(Some(Permit::Unsecured));
    }
    for id in &port.groups {
        let Some((group, _)) = reader.get::<SecurityGroup>(id)? else { continue };
        for rule in group.rules.iter().filter(|rule| rule.direction == direction) {
            if rule.ipv6 == peer.is_ipv6()
                && matches_traffic(rule, traffic)
                && matches_remote(reader, rule.remote, peer)?
            {
                return Ok(Some(Permit::Rule(group.id, rule.id)));
            }
        }
    }
    Ok(None)
}

fn matches_traffic(rule: &SecurityRule, traffic: Traffic) -> bool {
    let Some(protocol) = &rule.protocol else { return true };
    let (Some(number), (min, max)) = (group::protocol_number(protocol), (rule.port_min, rule.port_max)) else {
        return false;
    };
    // `icmp` is accepted for both IP versions.
    let number = if [1, 58].contains(&number) { Traffic::ping(rule.ipv6).number(rule.ipv6) } else { number };
    number == traffic.number(rule.ipv6)
        && match traffic {
            Traffic::Tcp(port) | Traffic::Udp(port) => (min.unwrap_or(0)..=max.unwrap_or(u16::MAX)).contains(&port),
            Traffic::Icmp(kind, code) => {
                min.is_none_or(|min| min == u16::from(kind)) && max.is_none_or(|max| max == u16::from(code))
            }
            Traffic::Other(_) => true,
        }
}

/// Whether `peer` matches a rule's remote.
fn matches_remote(reader: &Reader<'_>, remote: Remote, peer: IpAddr) -> Result<bool, NetError> {
    Ok(match remote.normalized() {
        Remote::Any => true,
        Remote::Prefix(prefix) => group::is_everything(&prefix) || prefix.contains(&peer),
        Remote::AddressGroup(id) => reader
            .get::<AddressGroup>(&id)?
            .is_some_and(|(group, _)| group.addresses.iter().any(|range| range.contains(&peer))),
        Remote::Group(id) => plan::ports(reader, PortTerm::Group(id))?.iter().any(|(member, _)| {
            member.fixed_ips.iter().any(|fixed| fixed.address == peer)
                || member.allowed_pairs.iter().any(|pair| pair.address.trunc().contains(&peer))
        }),
    })
}

/// The router that `from` uses for `target`, if it has an interface in the subnet of `target` on the network of `to`.
fn router(
    reader: &Reader<'_>,
    (from, source): (&Port, IpAddr),
    (to, target): (&Port, IpAddr),
) -> Result<Option<RouterId>, NetError> {
    let subnets = plan::subnets(reader, from.network)?;
    let Some((own, _)) = subnets.iter().find(|(subnet, _)| subnet.cidr.contains(&source)) else { return Ok(None) };
    let Some(hop) = next_hop(own, target) else { return Ok(None) };
    for (interface, _) in plan::ports(reader, PortTerm::Interfaces(from.network))? {
        let Holder::Router(id) = interface.holder else { continue };
        let is_hop = interface.fixed_ips.iter().any(|fixed| fixed.address == hop);
        if is_hop && interface.admin_state_up && routes_to(reader, id, to, target)? {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// The next hop of a guest of `subnet` for `target`, by longest prefix match.
fn next_hop(subnet: &Subnet, target: IpAddr) -> Option<IpAddr> {
    let routes = subnet.routes.iter().filter(|(range, _)| range.contains(&target));
    let narrowest = routes.max_by_key(|(range, _)| range.prefix_len()).map(|(_, hop)| *hop);
    narrowest.or(subnet.gateway)
}

fn routes_to(reader: &Reader<'_>, id: RouterId, to: &Port, target: IpAddr) -> Result<bool, NetError> {
    if !reader.get::<Router>(&id)?.is_some_and(|(router, _)| router.admin_state_up) {
        return Ok(false);
    }
    for (interface, _) in plan::ports(reader, PortTerm::Router(id))? {
        if interface.network != to.network || !interface.admin_state_up {
            continue;
        }
        for fixed in &interface.fixed_ips {
            let subnet = reader.get::<Subnet>(&fixed.subnet)?;
            if subnet.is_some_and(|(subnet, _)| subnet.cidr.contains(&target)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The source address of `from` for `target`: one in the same subnet if possible, else its first of that IP version.
/// An address from the site is unknown, and given as the unspecified one, which only rules for any peer match.
pub fn source(reader: &Reader<'_>, from: &Port, target: IpAddr) -> Result<Option<IpAddr>, NetError> {
    if site::assigns_addresses(reader, from)? {
        return Ok(Some(if target.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }));
    }
    let mut best = None;
    for fixed in from.fixed_ips.iter().filter(|fixed| fixed.address.is_ipv6() == target.is_ipv6()) {
        let subnet = reader.get::<Subnet>(&fixed.subnet)?;
        if subnet.is_some_and(|(subnet, _)| IpNet::contains(&subnet.cidr, &target)) {
            return Ok(Some(fixed.address));
        }
        best = best.or(Some(fixed.address));
    }
    Ok(best)
}
