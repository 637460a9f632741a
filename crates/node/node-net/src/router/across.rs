//! A router's overlay to its other nodes: a VXLAN device in its namespace, with the router's own VNI.
//!
//! Both ends route, so a node needs no state for networks that only other nodes have. Each node of a router has an
//! index, from which this device's MAC and IP addresses derive, so no address resolution is needed. As with networks,
//! the host accepts only the router's own nodes, each with its own MAC address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{Agent, Router};
use crate::error::NetError;
use crate::guard;
use crate::names::{Mac, ROUTER_OVERLAY as DEVICE, router_node_mac};
use crate::overlay;
use crate::rtnetlink::Setting::{MacAddress, Mtu, Up};
use crate::rtnetlink::{self, Change, Verb, Vxlan};
use crate::sys::has_ipv6;

/// The IPv4 range on which a router's nodes reach each other: first address and prefix length.
pub(super) const LINKS: (Ipv4Addr, u8) = (Ipv4Addr::new(169, 254, 128, 0), 17);
/// The highest node index that has such an address.
const MAX_NODE_INDEX: u16 = 0x7fff;

/// Another node of a router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) node_index: u16,
    at: SocketAddr,
    pub(super) mac: Mac,
}

/// The next-hop address of a node index.
pub(super) fn link_address(node_index: u16, ipv6: bool) -> IpAddr {
    if ipv6 {
        return Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa, node_index).into();
    }
    Ipv4Addr::from_bits(LINKS.0.to_bits() | u32::from(node_index)).into()
}

/// The other nodes that are reachable.
pub(super) fn peers(router: &Router<'_>) -> Vec<Peer> {
    let Some(own) = router.underlay.own else { return Vec::new() };
    let others = router.nodes.iter().filter(|(node_index, _)| **node_index <= MAX_NODE_INDEX);
    let peer = |(node_index, node): (&u16, &String)| {
        let at = Some(router.underlay.peers.get(node)?.vxlan_endpoint).filter(|at| at.is_ipv4() == own.is_ipv4())?;
        Some(Peer { node_index: *node_index, at, mac: router_node_mac(&router.state.id, DEVICE, *node_index) })
    };
    others.filter_map(peer).collect()
}

/// The device and its MAC address, if this node can have one.
fn wanted(router: &Router<'_>) -> Option<(Vxlan, Mac)> {
    let node_index = router.state.node_index.filter(|node_index| *node_index <= MAX_NODE_INDEX)?;
    let (id, local) = router.state.segment.zip(router.underlay.own)?;
    Some((Vxlan { id, local }, router_node_mac(&router.state.id, DEVICE, node_index)))
}

/// Whether the router has an overlay to other nodes.
pub(super) fn has_overlay(router: &Router<'_>) -> bool {
    wanted(router).is_some()
}

/// Creates the device and programs its peers, or removes it.
pub(super) fn ensure(agent: &Agent<'_>, router: &Router<'_>, peers: &[Peer]) -> Result<(), NetError> {
    let (namespace, wanted) = (router.namespace, wanted(router));
    let existing = router.links.get(DEVICE);
    let fits = wanted.is_some() && existing.and_then(|link| link.vxlan.zip(link.mac)) == wanted;
    if let Some(link) = existing.filter(|_| !fits) {
        rtnetlink::apply(Some(namespace), &[Change::DeleteLink(DEVICE)])?;
        close(agent, link.vxlan)?;
    }
    let at = guard::vxlan_endpoint(agent.tag, router.underlay);
    let Some(((vxlan, mac), at)) = wanted.zip(at) else { return Ok(()) };
    let mtu = router.mtu();
    // A gateway node may have none of the router's large networks.
    agent.tunnel.raise_mtu(agent.tag, router.underlay, mtu)?;
    if !fits {
        overlay::create(namespace, DEVICE, mtu, vxlan, at.namespace.as_deref())?;
    }
    if !existing.is_some_and(|link| fits && link.up && link.mtu == u32::from(mtu)) {
        // Without any local address, the kernel rejects an IPv4 on-link next hop.
        let configure = Change::SetLink(DEVICE, vec![MacAddress(mac), Mtu(mtu.into()), Up]);
        rtnetlink::apply(Some(namespace), &[Change::SetLink("lo", vec![Up]), configure])?;
    }
    // The host accepts a peer's traffic before sending to it, so that replies pass.
    agent.guard.allow(agent.tag, at, vxlan.id, peers.iter().map(|peer| (peer.at.ip(), Some(peer.mac))))?;
    let found = Entries {
        fdb: rtnetlink::fdb(namespace, DEVICE, vxlan.local.port())?,
        neighbours: rtnetlink::neighbours(namespace, DEVICE)?,
    };
    program_peers(namespace, &found, &Entries::of(peers))
}

/// Changes the peers of the existing device from `had` to `peers`.
pub(super) fn update(agent: &Agent<'_>, router: &Router<'_>, had: &[Peer], peers: &[Peer]) -> Result<(), NetError> {
    let at = guard::vxlan_endpoint(agent.tag, router.underlay);
    let Some(((vxlan, _), at)) = wanted(router).zip(at) else { return Ok(()) };
    agent.guard.allow(agent.tag, at, vxlan.id, peers.iter().map(|peer| (peer.at.ip(), Some(peer.mac))))?;
    program_peers(router.namespace, &Entries::of(had), &Entries::of(peers))
}

/// Stops accepting traffic for a deleted device.
pub(super) fn close(agent: &Agent<'_>, vxlan: Option<Vxlan>) -> Result<(), NetError> {
    let Some(vxlan) = vxlan else { return Ok(()) };
    agent.guard.close(agent.tag, vxlan.local.is_ipv6(), vxlan.id)
}

/// The device's entries for its peers.
struct Entries {
    fdb: BTreeSet<(Mac, SocketAddr)>,
    neighbours: BTreeSet<(IpAddr, Mac)>,
}

impl Entries {
    fn of(peers: &[Peer]) -> Entries {
        let ipv6 = has_ipv6();
        let both = peers.iter().flat_map(|peer| [false, true].map(|v6| (link_address(peer.node_index, v6), peer.mac)));
        Entries {
            fdb: peers.iter().map(|peer| (peer.mac, peer.at)).collect(),
            neighbours: both.filter(|(address, _)| ipv6 || address.is_ipv4()).collect(),
        }
    }
}

fn program_peers(namespace: &str, found: &Entries, wanted: &Entries) -> Result<(), NetError> {
    let gone = found.fdb.difference(&wanted.fdb).map(|(mac, at)| Change::VxlanFdb(Verb::Delete, DEVICE, *mac, *at));
    let new = wanted.fdb.difference(&found.fdb).map(|(mac, at)| Change::VxlanFdb(Verb::Replace, DEVICE, *mac, *at));
    rtnetlink::apply(Some(namespace), &gone.chain(new).collect::<Vec<_>>())?;

    let addresses: BTreeSet<&IpAddr> = wanted.neighbours.iter().map(|(address, _)| address).collect();
    let gone = found.neighbours.iter().filter(|(address, _)| !addresses.contains(address));
    let gone = gone.map(|(address, mac)| Change::Neighbour(Verb::Delete, DEVICE, *address, *mac));
    let new = wanted.neighbours.difference(&found.neighbours);
    let new = new.map(|(address, mac)| Change::Neighbour(Verb::Replace, DEVICE, *address, *mac));
    rtnetlink::apply(Some(namespace), &gone.chain(new).collect::<Vec<_>>())
}
