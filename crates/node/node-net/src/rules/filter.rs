//! The inet table: security groups, the node's services, and host access.

use std::collections::BTreeSet;
use std::net::IpAddr;

use driver::{Direction, Protocol, Remote, Rule};
use ipnet::IpNet;

use super::members::GroupSets;
use super::parts::{DIGEST, Field, Parts};
use super::sets::Set;
use super::stateless::{self, is_stateless};
use super::{base_chain, braces, end_chain, mark_of, marker_address, marker_address_v6, owners, uplink};
use crate::names::{BRIDGE, HOST_LINK, HOST_V4, HOST_V6, METADATA, METADATA_V6};
use crate::netlink::elements::{Family, Verdict};
use crate::plan::{INTERFACES, PORTS, Plan, PlannedPort, REMOTE};
use crate::tracked::MIGRATED_INBOUND;

/// Neighbour and multicast listener discovery, which need no rule.
const DISCOVERY: &str = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, nd-router-solicit, mld-listener-query, \
    mld-listener-report, mld-listener-done, mld2-listener-report }";

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    // Ingress rules will be applied on the receiving network or node.
    if !plan.interfaces.is_empty() {
        parts.add_verdict(Set::Ingress, Field::receiver(INTERFACES), Verdict::Accept);
    }
    if plan.remote_device().is_some() {
        parts.add_verdict(Set::Ingress, Field::receiver(REMOTE), Verdict::Accept);
    }
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    let mark = || Field::sender(port.index);
    let mut egress = Verdict::Return;
    let mut ingress = Verdict::Accept;
    if is_stateful(port) {
        egress = Verdict::Goto(add_group_chain(parts, port, Direction::Egress));
        ingress = Verdict::Goto(add_group_chain(parts, port, Direction::Ingress));
    }
    if plan.spec.host_access {
        for address in port.state.addresses.iter().map(IpNet::addr) {
            let set = if address.is_ipv6() { Set::HostV6 } else { Set::HostV4 };
            parts.add_verdict(set, Field::Address(address), ingress.clone());
        }
    }
    parts.add_verdict(Set::Egress, mark(), egress);
    parts.add_verdict(Set::Ingress, Field::receiver(port.index), ingress);
    parts.add_value(Set::MarkersV4, [mark()], Field::Address(marker_address(port.index).into()));
    parts.add_value(Set::MarkersV6, [mark()], Field::Address(marker_address_v6(port.index).into()));
    parts.add(Set::EqualMarks, [mark(), mark()]);
}

pub(super) fn write_chains(text: &mut String, plan: &Plan<'_>) {
    uplink::write_service_chain(text, plan);
    stateless::write_chains(text, plan);
    arriving(text, plan);
    forward(text, plan);
    input(text);
    if plan.spec.host_access {
        translate_host(text, plan);
    }
}

/// Adds the chain of a port's rules in one direction, and returns its name. Egress returns so that the receiver's rules
/// apply too; ingress gives the final verdict, unless the port is stateless.
pub(super) fn add_group_chain(parts: &mut Parts, port: &PlannedPort<'_>, direction: Direction) -> String {
    let is_egress = direction == Direction::Egress;
    let name = if is_egress { "egress" } else { "ingress" };
    let verdict = if is_egress || is_stateless(port) { "return" } else { "accept" };
    let mut conditions = BTreeSet::new();
    for rule in port.state.rules.iter().filter(|rule| rule.direction == direction) {
        conditions.extend(list_conditions(rule));
        if let Remote::Group(group) = rule.remote {
            parts.groups.insert(GroupSets { group, ipv6: rule.ipv6 });
        }
    }
    let mut text = format!("  chain {name}_{DIGEST} {{\n");
    if !is_stateless(port) {
        push_line!(&mut text, "    ct state invalid drop");
    }
    for condition in conditions {
        push_line!(&mut text, "    {condition} {verdict}");
    }
    end_chain(&mut text, "drop");
    format!("{name}_{}", parts.share_chains(Family::Inet, &text))
}

/// A rule matches the packets that meet any of these conditions.
fn list_conditions(rule: &Rule) -> Vec<String> {
    let family = if rule.ipv6 { "ip6" } else { "ip" };
    let side = match rule.direction {
        Direction::Ingress => "saddr",
        Direction::Egress => "daddr",
    };
    let condition = |remote: Option<String>| {
        let mut matches = vec![format!("meta nfproto {}", if rule.ipv6 { "ipv6" } else { "ipv4" })];
        matches.extend(remote.map(|remote| format!("{family} {side} {remote}")));
        matches.extend(protocol(rule));
        matches.join(" ")
    };
    match rule.remote {
        Remote::Any => vec![condition(None)],
        Remote::Prefix(range) if range.addr().is_ipv6() == rule.ipv6 => {
            vec![condition(Some(range.trunc().to_string()))]
        }
        Remote::Prefix(_) => Vec::new(),
        Remote::Group(group) => {
            let sets = GroupSets { group, ipv6: rule.ipv6 };
            sets.names().map(|set| condition(Some(format!("@{set}")))).into()
        }
    }
}

fn protocol(rule: &Rule) -> Vec<String> {
    let ports = |name: &str, from: u16, to: u16| {
        let range = if from == to { from.to_string() } else { format!("{}-{}", from.min(to), from.max(to)) };
        vec![format!("{name} dport {range}")]
    };
    match rule.protocol {
        Protocol::Any => Vec::new(),
        Protocol::Tcp(from, to) => ports("tcp", from, to),
        Protocol::Udp(from, to) => ports("udp", from, to),
        Protocol::Icmp(kind, code) => {
            let (number, name) = if rule.ipv6 { ("58", "icmpv6") } else { ("1", "icmp") };
            let mut parts = vec![format!("meta l4proto {number}")];
            parts.extend(kind.map(|kind| format!("{name} type {kind}")));
            parts.extend(code.map(|code| format!("{name} code {code}")));
            parts
        }
        Protocol::Transport { number, from, to } => ports(&format!("meta l4proto {number} th"), from, to),
        Protocol::Number(number) => vec![format!("meta l4proto {number}")],
    }
}

/// The bridge delivers LLDP frames to the tap device without applying any rule, and they may contain anything. All
/// other guest traffic arrives through the bridge.
fn arriving(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "arriving", "filter hook prerouting priority raw; policy drop");
    stateless::skip_tracking(text, plan);
    for device in [BRIDGE, HOST_LINK, "lo"] {
        push_line!(text, "    iifname {device} accept");
    }
    push_line!(text, "  }}");
}

fn forward(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "forwarding", "filter hook forward priority filter; policy drop");
    uplink::check_services(text, plan);
    stateless::check_packets(text, plan, DISCOVERY);
    if plan.spec.has_site_addresses() {
        owners::accept_replies(text);
    } else {
        accept_replies(text);
    }
    push_line!(text, "    {DISCOVERY} accept");
    push_line!(text, "    ct state related accept");
    if plan.spec.host_access {
        push_line!(text, "    iifname {HOST_LINK} oifname {BRIDGE} goto from_host");
    }
    // The egress rules of other senders were applied on their own network or node.
    push_line!(text, "    meta mark >= {:#010x} jump check_sender", mark_of(PORTS));
    end_chain(text, &format!("meta mark & 0x0000ffff vmap {}", Set::Ingress));
    // A chain of its own, so that a packet is dropped if its sender's element is missing.
    push_line!(text, "  chain check_sender {{");
    push_line!(text, "    meta mark & 0xffff0000 vmap {}", Set::Egress);
    end_chain(text, "drop");
    if plan.spec.host_access {
        from_host(text);
    }
}

fn accept_replies(text: &mut String) {
    push_line!(text, "    ct direction reply ct state established ct mark != {MIGRATED_INBOUND} accept");
    // Only another node vouches for these connections, so their replies to local ports need a rule.
    let to_others = braces([INTERFACES, REMOTE]);
    push_line!(text, "    ct mark {MIGRATED_INBOUND} ct direction reply meta mark & 0x0000ffff {to_others} accept");
}

/// Whether the port's rules apply only to packets that conntrack state does not admit.
fn is_stateful(port: &PlannedPort<'_>) -> bool {
    port.state.secured && !port.state.stateless
}

/// Host traffic is routed, not bridged, so the receiving port is identified by its address.
fn from_host(text: &mut String) {
    push_line!(text, "  chain from_host {{");
    push_line!(text, "    ip saddr {HOST_V4} ip daddr vmap {}", Set::HostV4);
    push_line!(text, "    ip6 saddr {HOST_V6} ip6 daddr vmap {}", Set::HostV6);
    end_chain(text, "drop");
}

/// The node's own services: DHCP, DNS and metadata for ports; neighbour discovery and ping for all local senders.
fn input(text: &mut String) {
    let lowest = mark_of(PORTS);
    base_chain(text, "input", "filter hook input priority filter; policy drop");
    let ours = format!("iifname {BRIDGE} meta mark >= {lowest:#010x}");
    push_line!(text, "    {ours} udp sport 68 udp dport 67 goto datagrams");
    push_line!(text, "    {ours} ip daddr {METADATA} udp dport 53 goto datagrams");
    push_line!(text, "    {ours} udp sport 546 udp dport 547 goto datagrams_v6");
    push_line!(text, "    {ours} ip daddr {METADATA} tcp dport {{ 53, 80 }} goto metadata");
    push_line!(text, "    {ours} ip6 daddr {METADATA_V6} tcp dport 80 goto metadata");
    push_line!(text, "    iifname {BRIDGE} icmp type echo-request accept");
    push_line!(text, "    icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept");
    push_line!(text, "    iifname {BRIDGE} icmpv6 type nd-router-solicit ip6 hoplimit 255 accept");
    push_line!(text, "    iifname {BRIDGE} icmpv6 type echo-request accept");
    push_line!(text, "    ct state related accept");
    push_line!(text, "  }}");
    // The services identify a port by the rewritten destination address of its datagrams.
    datagrams(text, "datagrams", "ip", Set::MarkersV4);
    datagrams(text, "datagrams_v6", "ip6", Set::MarkersV6);
    // A connection is bound to the tap that opened it, so another guest cannot inject packets.
    push_line!(text, "  chain metadata {{");
    push_line!(text, "    ct mark 0 ct mark set meta mark");
    push_line!(text, "    ct mark . meta mark {} accept", Set::EqualMarks);
    end_chain(text, "drop");
}

fn datagrams(text: &mut String, name: &str, family: &str, markers: Set) {
    push_line!(text, "  chain {name} {{");
    push_line!(text, "    {family} daddr set meta mark map {markers} accept");
    end_chain(text, "drop");
}

/// SNATs host traffic to an address that guests can reply to.
fn translate_host(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "leaving", "nat hook postrouting priority srcnat");
    for subnet in &plan.spec.subnets {
        let (family, host) = match subnet.cidr {
            IpNet::V4(_) => ("ip", IpAddr::V4(HOST_V4)),
            IpNet::V6(_) => ("ip6", IpAddr::V6(HOST_V6)),
        };
        let (range, seen_as) = (subnet.cidr.trunc(), plan.host_source_address(subnet));
        push_line!(
            text,
            "    oifname {BRIDGE} {family} saddr {host} {family} daddr {range} snat {family} to {seen_as}"
        );
    }
    push_line!(text, "  }}");
}
