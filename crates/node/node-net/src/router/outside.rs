//! A router's uplink: its own device on the host's bridge for the physical network.
//!
//! The bridge itself is not changed. Every node with the physical network sends through its own device. One of them,
//! the gateway node, answers there for the router's address. A node without the physical network sends through the
//! gateway node.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};

use driver::Gateway;
use ipnet::IpNet;

use super::across::Peer;
use super::blocks::{Blocks, has_block};
use super::tables::{Table, Tables};
use super::{Agent, Router, RouterRecord, fencing};
use crate::error::NetError;
use crate::names::{Mac, ROUTER_UPLINK as DEVICE, router_node_mac};
use crate::physical_link::{self, PhysicalLink};
use crate::rtnetlink::Setting::MacAddress;
use crate::rtnetlink::{self, Change};
use crate::sys::{frame_socket, in_namespace};
use crate::{advert, devices, host, netns};

/// A router's uplink on this node.
pub(super) struct Uplink<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) node_index: Option<u16>,
    /// The node indices reachable from this node.
    pub(super) others: Vec<u16>,
    /// Whether this node has the physical network.
    pub(super) is_direct: bool,
    pub(super) blocks: Blocks,
    pub(super) has_redirects: bool,
}

impl Uplink<'_> {
    /// Whether this node is the router's gateway node.
    pub(super) fn is_gateway_node(&self) -> bool {
        self.is_direct && self.node_index.is_some() && self.gateway.gateway_node == self.node_index
    }

    /// The reachable nodes that rules name: those with SNAT ports, and the gateway node.
    pub(super) fn list_steering_nodes(&self) -> BTreeSet<u16> {
        let steers = |node_index: &u16| has_block(*node_index) || Some(*node_index) == self.gateway.gateway_node;
        self.others.iter().copied().filter(steers).collect()
    }

    /// Whether an address is on the physical network.
    pub(super) fn has(&self, address: IpAddr) -> bool {
        self.gateway.addresses.iter().any(|own| own.contains(&address)) || self.gateway.next_hops.contains(&address)
    }
}

/// Creates or removes the device. Returns true if this node has the physical network and the device exists.
pub(super) fn ensure(agent: &Agent<'_>, router: &Router<'_>) -> Result<bool, NetError> {
    let gateway = router.state.gateway.as_ref();
    let is_direct = gateway.map(|gateway| ensure_device(agent, router, gateway)).transpose()?.unwrap_or(false);
    if !is_direct && physical_link::exists(DEVICE, router.links) {
        host::remove(&agent.tag.uplink(&router.state.id))?;
    }
    Ok(is_direct)
}

/// The uplink, if the router has one. `is_direct`: whether this node has the physical network.
pub(super) fn local_uplink<'a>(router: &Router<'a>, peers: &[Peer], is_direct: bool) -> Option<Uplink<'a>> {
    let others = peers.iter().map(|peer| peer.node_index).collect();
    let (gateway, node_index) = (router.state.gateway.as_ref()?, router.state.node_index);
    let (blocks, has_redirects) = (Blocks::of(router), router.has_redirects());
    Some(Uplink { gateway, node_index, others, is_direct, blocks, has_redirects })
}

/// Returns true if this node has the physical network and the device exists.
fn ensure_device(agent: &Agent<'_>, router: &Router<'_>, gateway: &Gateway) -> Result<bool, NetError> {
    let id = &router.state.id;
    let Some(name) = &gateway.bridge else { return Ok(false) };
    let Some(bridge) = physical_link::find_bridge(name)? else {
        tracing::warn!(
            router = id,
            bridge = name,
            "bridge not found on this host: the router sends external traffic through other nodes"
        );
        return Ok(false);
    };
    let link = PhysicalLink {
        owner: id.clone(),
        namespace: router.namespace,
        device: DEVICE,
        mac: own_mac(router),
        mtu: u32::from(gateway.mtu).min(bridge.mtu),
        vlan: gateway.vlan,
        bridge_name: name,
        bridge,
    };
    link.ensure(agent.tag, router.links)?;
    Ok(true)
}

/// The device's MAC address, unique per node, including the gateway node. If it followed the gateway role, switches
/// would also redirect floating IPs, which a node serves even while its agent is down.
fn own_mac(router: &Router<'_>) -> Mac {
    match (router.state.node_index, router.underlay.own) {
        // The router has more nodes than node indices. The VXLAN endpoint distinguishes such a node.
        (None, Some(own)) => router_node_mac(&format!("{} {own}", router.state.id), DEVICE, 0),
        (node_index, _) => router_node_mac(&router.state.id, DEVICE, node_index.unwrap_or_default()),
    }
}

/// Sets the device's MAC address. It changes with the node's index.
pub(super) fn ensure_mac(router: &Router<'_>, tables: &Tables<'_>) -> Result<(), NetError> {
    let mac = own_mac(router);
    let found = rtnetlink::link(Some(router.namespace), DEVICE)?;
    let Some(link) = found.filter(|link| link.mac != Some(mac)) else { return Ok(()) };
    // The kernel announces each address with the new MAC address. One that has passed to another node must be removed
    // first, or neighbours would send its traffic here until their entries expire.
    let answered = tables.answered();
    let is_retained = |address: &IpNet| address.addr() == PLACEHOLDER || answered.contains(&address.addr());
    let mut changes = devices::addresses(DEVICE, &link.addresses, link.addresses.iter().copied().filter(is_retained));
    changes.push(Change::SetLink(DEVICE, vec![MacAddress(mac)]));
    rtnetlink::apply(Some(router.namespace), &changes)
}

/// Keeps internal addresses out of external ARP requests: without an external address, the sender IP is 0.0.0.0.
pub(super) fn arp_table(outside: Option<&Uplink<'_>>) -> Table {
    let addresses = outside.iter().flat_map(|outside| &outside.gateway.addresses);
    let ranges = addresses.filter(|address| matches!(address, IpNet::V4(_))).map(|address| address.trunc().to_string());
    let ranges: BTreeSet<String> = ranges.collect();
    let mut text = String::new();
    if !ranges.is_empty() {
        let ranges = ranges.into_iter().collect::<Vec<_>>().join(", ");
        text = format!(
            "  chain leaving {{
    type filter hook output priority filter;
    oifname {DEVICE} arp saddr ip != {{ {ranges} }} arp saddr ip set 0.0.0.0
  }}
"
        );
    }
    Table::new("arp outside", text)
}

/// An unreachable address that the device always has: the kernel would delete its routes along with its last address.
const PLACEHOLDER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// Sets the device's addresses to those of `tables`. If `fresh`, announces to neighbours those that this process has
/// not yet announced: a new process cannot know whether its predecessor did, and repeating is harmless.
pub(super) fn set_addresses(
    agent: &Agent<'_>,
    namespace: &str,
    known: &mut RouterRecord,
    tables: &Tables<'_>,
    fresh: bool,
) -> Result<(), NetError> {
    let Some(device) = rtnetlink::link(Some(namespace), DEVICE)? else { return Ok(()) };
    let addresses = tables.answered();
    let wanted = addresses.iter().copied().chain([PLACEHOLDER]).map(IpNet::from);
    rtnetlink::apply(Some(namespace), &devices::addresses(DEVICE, &device.addresses, wanted))?;
    let Some(mac) = device.mac.filter(|_| fresh) else { return Ok(()) };
    // Addresses that the device did not have are new, even if they were announced for an earlier device.
    known.announced.retain(|(address, _)| device.addresses.contains(&IpNet::from(*address)));
    for address in fencing::claimed(tables) {
        // A new process may have a stale load balancer, and must not draw its traffic away from the current node.
        if device.addresses.contains(&IpNet::from(address))
            && known.announced.iter().all(|(other, _)| *other != address)
        {
            known.announced.insert((address, mac));
        }
    }
    let all: BTreeSet<(IpAddr, Mac)> = addresses.iter().map(|address| (*address, mac)).collect();
    let new: Vec<Vec<u8>> =
        all.difference(&known.announced).map(|(address, mac)| advert::announcement(*mac, *address)).collect();
    if !new.is_empty() {
        let socket = in_namespace(&netns::path(namespace), || frame_socket(DEVICE, false));
        let socket = socket.map_err(NetError::io(format!("announce the addresses of {namespace}")))?;
        agent.services.announce(File::from(socket), new);
    }
    known.announced = all;
    Ok(())
}
