//! How a router finds virtual IPs that migrate between guests, as with VRRP: its interface resolves them by ARP or NDP
//! across all nodes.
//!
//! The control plane does not know where such an address is. An interface has the same MAC address on every node, so a
//! reply would stop at the node where it originates. Towards other nodes an interface therefore uses a second MAC
//! address, and frames to that address are delivered to the interfaces. Its requests do not carry the interface's own
//! IP address, so that no guest mistakes it for its gateway.
//!
//! Claims by other nodes about addresses of local ports are ignored.

use std::net::IpAddr;

use super::parts::{Field, Parts};
use super::sets::Set;
use super::{end_chain, mark_of, uplink};
use crate::names::{Mac, router_node_mac};
use crate::plan::{INTERFACES, Interface, Plan, PlannedPort, REMOTE};

/// Address resolution requests per second, for all router interfaces of a network. A subnet scan must not overload
/// other nodes.
const REQUESTS_PER_SECOND: u32 = 200;
const LEAVING: &str = "leg_leaves"; // Released chain name, for compatibility.
/// Multicast and broadcast frames.
const TO_GROUP: &str = "ether daddr & 01:00:00:00:00:00 != 00:00:00:00:00:00";

pub(super) fn is_needed(plan: &Plan<'_>) -> bool {
    plan.remote_device().is_some() && !plan.interfaces.is_empty()
}

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    add_local_addresses(parts, plan, plan.local_addresses().into_iter());
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    add_local_addresses(parts, plan, port.list_addresses());
}

fn add_local_addresses(parts: &mut Parts, plan: &Plan<'_>, addresses: impl Iterator<Item = IpAddr>) {
    if !is_needed(plan) {
        return;
    }
    for address in addresses {
        match address {
            IpAddr::V4(_) => parts.add(Set::LocalV4, [Field::Address(address)]),
            IpAddr::V6(target) => parts.add(Set::LocalTargets, [Field::Target(target)]),
        }
    }
}

/// The MAC address that an interface uses towards other nodes. Its 16-bit sum equals that of the interface's own
/// address, so swapping them keeps checksums valid.
fn overlay_mac(plan: &Plan<'_>, interface: &Interface) -> Mac {
    // Unlike the overlay, switches learn each address on one port, so there each node needs its own.
    let node = plan.spec.uplink.as_ref().map_or("", |uplink| uplink.node.as_str());
    let device = format!("{}{node}", interface.inside);
    let words = |Mac([a, b, c, d, e, f]): Mac| [[a, b], [c, d], [e, f]].map(|word| u32::from(u16::from_be_bytes(word)));
    let [first, second, _] = words(router_node_mac(&interface.router, &device, 0));
    let sum: u32 = words(interface.mac).iter().sum();
    let third = (sum + 2 * 0xffff - first - second) % 0xffff;
    let ([_, _, a, b], [_, _, c, d], [_, _, e, f]) = (first.to_be_bytes(), second.to_be_bytes(), third.to_be_bytes());
    Mac([a, b, c, d, e, f])
}

/// Rules that redirect frames from other nodes to the interface that they are for.
pub(super) fn readdress(text: &mut String, plan: &Plan<'_>) {
    for interface in &plan.interfaces {
        let overlay = overlay_mac(plan, interface);
        let (from, to) = (overlay.link_local(), interface.mac.link_local());
        push_line!(text, "    ether daddr {overlay} ip6 daddr {from} ip6 daddr set {to}");
        push_line!(text, "    ether daddr {overlay} ether daddr set {}", interface.mac);
    }
}

/// The chain for traffic from router interfaces to other nodes: address resolution, and packets for addresses resolved
/// there. Traffic for known locations uses the router's own overlay.
pub(super) fn interface_to_remote(text: &mut String, plan: &Plan<'_>) {
    push_line!(text, "  chain leg_to_afar {{"); // compatibility
    push_line!(text, "    ether daddr {} drop", Set::PortMacs);
    drop_known(text, "arp daddr ip", "nd-neighbor-solicit");
    let burst = format!("{REQUESTS_PER_SECOND}/second burst {REQUESTS_PER_SECOND} packets");
    push_line!(text, "    {TO_GROUP} limit rate over {burst} drop");
    for interface in &plan.interfaces {
        let (mac, overlay) = (interface.mac, overlay_mac(plan, interface));
        let (from, digits) = (overlay.link_local(), overlay.to_string().replace(':', ""));
        for request in [
            format!("arp operation request arp saddr ip set 0.0.0.0 arp saddr ether set {overlay}"),
            // The sender's MAC address follows the target address and an option header.
            format!("icmpv6 type nd-neighbor-solicit ip6 saddr set {from} @th,208,48 set 0x{digits}"),
        ] {
            push_line!(text, "    ether saddr {mac} {request} ether saddr set {overlay} goto {LEAVING}");
        }
    }
    push_line!(text, "    {TO_GROUP} drop");
    for interface in &plan.interfaces {
        let (mac, overlay) = (interface.mac, overlay_mac(plan, interface));
        push_line!(text, "    ether saddr {mac} ether type {{ ip, ip6 }} ether saddr set {overlay} goto {LEAVING}");
    }
    end_chain(text, "drop");
    push_line!(text, "  chain {LEAVING} {{");
    uplink::check_frame(text, plan);
    push_line!(text, "    meta mark set {:#010x}", mark_of(INTERFACES) | u32::from(REMOTE));
    end_chain(text, "accept");
}

/// The chain for traffic from other nodes to router interfaces: only ARP and neighbour advertisements.
pub(super) fn remote_to_interface(text: &mut String) {
    push_line!(text, "  chain afar_to_leg {{"); // compatibility
    drop_known(text, "arp saddr ip", "nd-neighbor-advert");
    push_line!(text, "    ether type arp return");
    push_line!(text, "    icmpv6 type nd-neighbor-advert return");
    end_chain(text, "drop");
}

/// Rules that drop address resolution messages about local addresses.
fn drop_known(text: &mut String, arp: &str, message: &str) {
    push_line!(text, "    {arp} {} drop", Set::LocalV4);
    // The target address is at offset 8 in the message.
    push_line!(text, "    icmpv6 type {message} @th,64,128 {} drop", Set::LocalTargets);
}
