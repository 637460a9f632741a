//! Rules for traffic between the network's bridge and other nodes, over the overlay or the uplink.
//!
//! Each node serves its own guests: DHCP, DNS, router advertisements and the gateway's MAC address. Requests for these
//! do not cross the overlay, and neither do frames that spoof a local MAC address.

use std::net::IpAddr;

use ipnet::IpNet;

use super::parts::{Field, Parts};
use super::sets::Set;
use super::{braces, discovery, end_chain, mark_of, uplink};
use crate::plan::{INTERFACES, Plan, PlannedPort, REMOTE};

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    for mac in plan.interfaces.iter().map(|interface| interface.mac).chain([plan.bridge_mac]) {
        parts.add(Set::LocalMacs, [Field::Mac(mac)]);
    }
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    parts.add(Set::PortMacs, [Field::Mac(port.mac)]);
    port.list_pair_macs().for_each(|mac| parts.add(Set::PairMacs, [Field::Mac(mac)]));
    // Over an uplink the bridge follows a port like a switch: the source of a migration describes it until its
    // stale copy is deleted.
    if plan.spec.uplink.is_none() {
        parts.add(Set::LocalMacs, [Field::Mac(port.mac)]);
    }
}

pub(super) fn from_remote(text: &mut String, plan: &Plan<'_>) {
    if plan.remote_device().is_none() {
        return;
    }
    push_line!(text, "  chain from_afar {{"); // compatibility
    push_line!(text, "    meta mark set {:#010x}", mark_of(REMOTE));
    // A virtual MAC address may be on any node.
    push_line!(text, "    ether saddr {} ether saddr != {} drop", Set::LocalMacs, Set::PairMacs);
    uplink::check_frame(text, plan);
    discovery::readdress(text, plan);
    end_chain(text, "accept");
}

pub(super) fn to_remote(text: &mut String, plan: &Plan<'_>) {
    if plan.remote_device().is_none() {
        return;
    }
    push_line!(text, "  chain to_afar {{"); // compatibility
    if !plan.interfaces.is_empty() {
        let mark = mark_of(INTERFACES);
        push_line!(text, "    meta mark & 0xffff0000 == {mark:#010x} goto leg_to_afar"); // compatibility
    }
    if plan.spec.uplink.is_some() {
        uplink::check_outgoing_frame(text, plan);
    } else {
        drop_local_requests(text, plan);
    }
    push_line!(text, "    meta mark set meta mark & 0xffff0000 | {REMOTE:#010x}");
    end_chain(text, "accept");
}

/// Drops the requests that this node answers itself.
fn drop_local_requests(text: &mut String, plan: &Plan<'_>) {
    let answered = plan.local_addresses();
    let v4 = answered.iter().filter(|address| address.is_ipv4());
    push_line!(text, "    arp operation request arp daddr ip {} drop", braces(v4));
    for address in &answered {
        if let IpAddr::V6(address) = address {
            // The target address is at offset 8 in the message.
            push_line!(text, "    icmpv6 type nd-neighbor-solicit @th,64,128 {:#x} drop", address.to_bits());
        }
    }
    let serves =
        |ipv6: bool| plan.spec.subnets.iter().any(|subnet| subnet.dhcp && matches!(subnet.cidr, IpNet::V6(_)) == ipv6);
    if serves(false) {
        push_line!(text, "    udp dport 67 drop");
    }
    if serves(true) {
        push_line!(text, "    udp dport 547 drop");
        push_line!(text, "    icmpv6 type nd-router-solicit drop");
    }
}
