//! The rules that only provider networks have. For other networks, these functions write nothing.
//!
//! Every node has the same service and router addresses, so those never cross the uplink. Nor do frames that address a
//! switch or another VLAN, even from a port without port security. Each port has one DHCP server: the node if it has a
//! lease for the port, and otherwise the site's, which then needs no security group rule.

use std::net::IpAddr;

use driver::Subnet;

use super::parts::Parts;
use super::sets::Set;
use super::{braces, end_chain, mark_of};
use crate::dhcp::Lease;
use crate::dhcpv6;
use crate::names::UPLINK;
use crate::plan::{Gateway, Plan, PlannedPort, REMOTE};
use crate::router::fencing::HARDWARE_TYPE;

/// The EtherTypes of 802.1Q, 802.1ad and its two predecessors, flow control, LACP, 802.1X and LLDP.
const SWITCH_TYPES: [u16; 8] = [0x8100, 0x88a8, 0x9100, 0x9200, 0x8808, 0x8809, 0x888e, 0x88cc];

/// The multicast addresses of the IEEE's bridge protocols, such as STP and MVRP, and of Cisco's, such as PVST and DTP.
const SWITCH_GROUPS: &str = "{ 01:80:c2:00:00:00-01:80:c2:00:00:ff, 01:00:0c:00:00:00-01:00:0c:ff:ff:ff }";

/// The DHCP of one IP version.
struct Dhcp {
    family: &'static str,
    client_port: u16,
    server_port: u16,
    /// The first byte of a server's message to a relay agent.
    relayed_reply: u8,
    served: Set,
    unserved: Set,
}

const DHCP_V4: Dhcp = Dhcp {
    family: "ipv4",
    client_port: 68,
    server_port: 67,
    relayed_reply: 2,
    served: Set::ServedV4,
    unserved: Set::UnservedV4,
};
const DHCP_V6: Dhcp = Dhcp {
    family: "ipv6",
    client_port: 546,
    server_port: 547,
    relayed_reply: 13,
    served: Set::ServedV6,
    unserved: Set::UnservedV6,
};

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    if plan.spec.uplink.is_some() {
        parts.add_marks(Set::DhcpServers, REMOTE);
        parts.add_marks(Set::DhcpPeers, REMOTE);
    }
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    if plan.spec.uplink.is_none() {
        return;
    }
    // The site's server may be a guest, on any node.
    let role = if port.state.secured { Set::SecuredPorts } else { Set::DhcpServers };
    let v4 = if Lease::of(plan, port).is_some() { Set::ServedV4 } else { Set::UnservedV4 };
    let v6 = if dhcpv6::Settings::of(plan).is_some() { Set::ServedV6 } else { Set::UnservedV6 };
    for set in [Set::DhcpPeers, role, v4, v6] {
        parts.add_marks(set, port.index);
    }
}

/// Writes the chains of the bridge table that [`check_frame`] calls. They are split by protocol, so that an ordinary
/// packet passes three rules.
pub(super) fn write_frame_chains(text: &mut String, plan: &Plan<'_>) {
    if plan.spec.uplink.is_none() {
        return;
    }
    let mut own = plan.local_addresses();
    let macs = plan.interfaces.iter().map(|interface| interface.mac).chain([plan.bridge_mac]);
    own.extend(macs.map(|mac| IpAddr::V6(mac.link_local())));
    let own_v4 = braces(own.iter().filter(|address| address.is_ipv4()));
    let own_v6 = braces(own.iter().filter(|address| address.is_ipv6()));
    let targets = braces(own.iter().filter_map(|address| match address {
        IpAddr::V6(address) => Some(format!("{:#034x}", address.to_bits())),
        IpAddr::V4(_) => None,
    }));
    let checked = ["ip", "ip6", "arp"].map(|kind| format!("{kind} : goto uplink_{kind}"));
    let dropped = SWITCH_TYPES.map(|kind| format!("{kind:#06x} : drop"));

    push_line!(text, "  chain uplink_frames {{");
    push_line!(text, "    meta pkttype multicast ether daddr {SWITCH_GROUPS} drop");
    end_chain(text, &format!("ether type vmap {}", braces(checked.iter().chain(&dropped))));

    push_line!(text, "  chain uplink_ip {{");
    end_chain(text, &format!("ip saddr {own_v4} drop"));

    push_line!(text, "  chain uplink_ip6 {{");
    // The target address is at offset 8 in the message.
    push_line!(text, "    icmpv6 type nd-neighbor-solicit oifname {UPLINK} @th,64,128 {targets} drop");
    push_line!(text, "    icmpv6 type nd-neighbor-advert @th,64,128 {targets} drop");
    end_chain(text, &format!("ip6 saddr {own_v6} drop"));

    push_line!(text, "  chain uplink_arp {{");
    // Only nodes send and read fencing tokens.
    push_line!(text, "    arp htype {HARDWARE_TYPE} drop");
    push_line!(text, "    oifname {UPLINK} arp daddr ip {own_v4} drop");
    end_chain(text, &format!("arp saddr ip {own_v4} drop"));
}

/// Drops a frame that must not cross the uplink.
pub(super) fn check_frame(text: &mut String, plan: &Plan<'_>) {
    if plan.spec.uplink.is_some() {
        push_line!(text, "    jump uplink_frames");
    }
}

/// The same for a guest's frame on its way out.
pub(super) fn check_outgoing_frame(text: &mut String, plan: &Plan<'_>) {
    if !plan.interfaces.is_empty() {
        // The bridge floods the frames for an interface that has been silent.
        push_line!(text, "    ether daddr {} drop", braces(plan.interfaces.iter().map(|interface| interface.mac)));
    }
    check_frame(text, plan);
}

/// Writes the rules for DHCP and router advertisements, which precede the security groups.
pub(super) fn check_services(text: &mut String, plan: &Plan<'_>) {
    if plan.spec.uplink.is_none() {
        return;
    }
    push_line!(text, "    udp dport {{ 67, 68, 546, 547 }} jump site_dhcp");
    let advert = "icmpv6 type nd-router-advert";
    let needs_router =
        |subnet: &Subnet| subnet.cidr.addr().is_ipv6() && !matches!(plan.gateway(subnet), Some(Gateway::Interface(..)));
    if plan.spec.has_site_addresses() || plan.spec.subnets.iter().any(needs_router) {
        // The bridge table has dropped those of secured ports.
        push_line!(text, "    {advert} accept");
    } else {
        // The guest would prefer addresses that its port cannot use, or leave the router that it was given.
        let from_site = format!("meta mark & 0xffff0000 == {:#010x}", mark_of(REMOTE));
        push_line!(text, "    {advert} {from_site} meta mark & 0x0000ffff {} drop", Set::SecuredPorts);
    }
}

/// Writes the chain of the inet table that [`check_services`] calls.
pub(super) fn write_service_chain(text: &mut String, plan: &Plan<'_>) {
    if plan.spec.uplink.is_none() {
        return;
    }
    push_line!(text, "  chain site_dhcp {{");
    write_dhcp_rules(text, &DHCP_V4);
    write_dhcp_rules(text, &DHCP_V6);
    push_line!(text, "  }}");
}

fn write_dhcp_rules(text: &mut String, dhcp: &Dhcp) {
    let Dhcp { family, client_port, server_port, relayed_reply, served, unserved } = *dhcp;
    let to_client = format!("meta nfproto {family} udp dport {client_port}");
    let to_server = format!("meta nfproto {family} udp dport {server_port}");
    let request = format!("{to_server} udp sport {client_port}");

    // The bridge table checks only the source port, which clients and relay agents may ignore.
    write_rule(text, &to_client, Set::SecuredPorts, Set::DhcpPeers, "drop");
    write_rule(text, &format!("{to_server} @th,64,8 {relayed_reply}"), Set::SecuredPorts, Set::DhcpPeers, "drop");
    write_rule(text, &request, served, Set::DhcpServers, "drop");
    write_rule(text, &to_client, Set::DhcpServers, served, "drop");
    write_rule(text, &request, unserved, Set::DhcpServers, "accept");
    write_rule(text, &format!("{to_client} udp sport {server_port}"), Set::DhcpServers, unserved, "accept");
}

/// Writes a rule for packets from any of `senders` to any of `receivers`.
fn write_rule(text: &mut String, matches: &str, senders: Set, receivers: Set, verdict: &str) {
    push_line!(text, "    {matches} meta mark & 0xffff0000 {senders} meta mark & 0x0000ffff {receivers} {verdict}");
}
