//! The inet table: security groups, the node's services, and host access.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use driver::{Direction, Protocol, Remote, Rule};
use ipnet::IpNet;

use super::stateless::{self, is_stateless};
use super::{base_chain, braces, end_chain, mark_of, marker_address, marker_address_v6, members, owners, uplink};
use crate::names::{BRIDGE, HOST_LINK, HOST_V4, HOST_V6, METADATA, METADATA_V6};
use crate::plan::{INTERFACES, Index, PORTS, Plan, PlannedPort, REMOTE};
use crate::tracked::MIGRATED_INBOUND;

/// Neighbour and multicast listener discovery, which need no rule.
const DISCOVERY: &str = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, nd-router-solicit, mld-listener-query, \
    mld-listener-report, mld-listener-done, mld2-listener-report }";

pub(super) fn table(text: &mut String, plan: &Plan<'_>) {
    push_line!(text, "table inet mainstay {{");
    members::sets(text, plan);
    for port in plan.ports.iter().filter(|port| port.state.secured) {
        group_rules(text, port);
    }
    uplink::write_service_chain(text, plan);
    if plan.spec.has_site_addresses() {
        owners::write_chains(text, plan);
    }
    arriving(text, plan);
    forward(text, plan);
    input(text, plan);
    if plan.spec.host_access {
        translate_host(text, plan);
    }
    push_line!(text, "}}");
}

/// A port's rules, one chain per direction. Egress returns so that the receiver's rules apply too; ingress gives the
/// final verdict, unless the port is stateless.
fn group_rules(text: &mut String, port: &PlannedPort<'_>) {
    let admit = if is_stateless(port) { "return" } else { "accept" };
    for (name, direction, verdict) in [("egress", Direction::Egress, "return"), ("ingress", Direction::Ingress, admit)]
    {
        push_line!(text, "  chain {name}_{} {{", port.tap);
        if !is_stateless(port) {
            push_line!(text, "    ct state invalid drop");
        }
        let rules = port.state.rules.iter().filter(|rule| rule.direction == direction);
        for matches in rules.filter_map(matches_of).collect::<BTreeSet<String>>() {
            push_line!(text, "    {matches} {verdict}");
        }
        end_chain(text, "drop");
    }
}

/// The conditions of a rule; `None`: it matches nothing.
fn matches_of(rule: &Rule) -> Option<String> {
    let mut parts = vec![format!("meta nfproto {}", if rule.ipv6 { "ipv6" } else { "ipv4" })];
    let family = if rule.ipv6 { "ip6" } else { "ip" };
    let side = match rule.direction {
        Direction::Ingress => "saddr",
        Direction::Egress => "daddr",
    };
    match rule.remote {
        Remote::Any => {}
        Remote::Prefix(range) if matches!(range, IpNet::V6(_)) == rule.ipv6 => {
            parts.push(format!("{family} {side} {}", range.trunc()));
        }
        Remote::Prefix(_) => return None,
        Remote::Group(group) => parts.push(format!("{family} {side} @{}", members::set_name(group, rule.ipv6))),
    }
    parts.extend(protocol(rule));
    Some(parts.join(" "))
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
    push_line!(text, "    iifname {} accept", braces([BRIDGE, HOST_LINK, "lo"]));
    push_line!(text, "  }}");
}

fn forward(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "forwarding", "filter hook forward priority filter; policy drop");
    uplink::check_services(text, plan);
    stateless::check_packets(text, plan, DISCOVERY);
    if plan.spec.has_site_addresses() {
        owners::accept_replies(text, plan);
    } else {
        accept_replies(text);
    }
    push_line!(text, "    {DISCOVERY} accept");
    push_line!(text, "    ct state related accept");
    if plan.spec.host_access {
        push_line!(text, "    iifname {HOST_LINK} oifname {BRIDGE} goto from_host");
    }
    let verdict = |port: &PlannedPort<'_>, secured: String, open: &str| {
        if is_stateful(port) { secured } else { open.to_string() }
    };
    // Egress rules were applied on the sending node, and ingress rules will be applied on the receiving node.
    let others = [(INTERFACES, !plan.interfaces.is_empty()), (REMOTE, plan.remote_device().is_some())];
    let others: Vec<Index> = others.into_iter().filter(|(_, exists)| *exists).map(|(index, _)| index).collect();
    let senders = plan.ports.iter().map(|port| {
        format!("{:#010x} : {}", mark_of(port.index), verdict(port, format!("jump egress_{}", port.tap), "continue"))
    });
    let receivers = plan.ports.iter().map(|port| {
        format!("{:#010x} : {}", port.index, verdict(port, format!("goto ingress_{}", port.tap), "accept"))
    });
    let others_send = others.iter().map(|index| format!("{:#010x} : continue", mark_of(*index)));
    let senders: Vec<String> = senders.chain(others_send).collect();
    let others_receive = others.iter().map(|index| format!("{index:#010x} : accept"));
    let receivers: Vec<String> = receivers.chain(others_receive).collect();
    if !senders.is_empty() {
        push_line!(text, "    meta mark & 0xffff0000 vmap {}", braces(senders));
        push_line!(text, "    meta mark & 0x0000ffff vmap {}", braces(receivers));
    }
    push_line!(text, "  }}");
    if plan.spec.host_access {
        from_host(text, plan);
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
fn from_host(text: &mut String, plan: &Plan<'_>) {
    let mut receivers: BTreeMap<IpAddr, String> = BTreeMap::new();
    for port in &plan.ports {
        let verdict = if is_stateful(port) { format!("goto ingress_{}", port.tap) } else { "accept".to_string() };
        for address in &port.state.addresses {
            receivers.entry(address.addr()).or_insert_with(|| verdict.clone());
        }
    }
    push_line!(text, "  chain from_host {{");
    for (family, v6, host) in [("ip", false, IpAddr::V4(HOST_V4)), ("ip6", true, IpAddr::V6(HOST_V6))] {
        let of_family = receivers.iter().filter(|(address, _)| address.is_ipv6() == v6);
        let all: Vec<String> = of_family.map(|(address, verdict)| format!("{address} : {verdict}")).collect();
        if !all.is_empty() {
            push_line!(text, "    {family} saddr {host} {family} daddr vmap {}", braces(all));
        }
    }
    end_chain(text, "drop");
}

/// The node's own services: DHCP, DNS and metadata for ports; neighbour discovery and ping for all local senders.
fn input(text: &mut String, plan: &Plan<'_>) {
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
    datagrams(text, plan, ("datagrams", "ip"), |index| marker_address(index).into());
    datagrams(text, plan, ("datagrams_v6", "ip6"), |index| marker_address_v6(index).into());
    // A connection is bound to the tap that opened it, so another guest cannot inject packets.
    push_line!(text, "  chain metadata {{");
    if !plan.ports.is_empty() {
        push_line!(text, "    ct mark 0 ct mark set meta mark");
        let same = plan.ports.iter().map(|port| format!("{0:#010x} . {0:#010x}", mark_of(port.index)));
        push_line!(text, "    ct mark . meta mark {} accept", braces(same));
    }
    end_chain(text, "drop");
}

fn datagrams(text: &mut String, plan: &Plan<'_>, (name, family): (&str, &str), to: fn(Index) -> IpAddr) {
    push_line!(text, "  chain {name} {{");
    if !plan.ports.is_empty() {
        let known = plan.ports.iter().map(|port| format!("{:#010x} : {}", mark_of(port.index), to(port.index)));
        push_line!(text, "    {family} daddr set meta mark map {} accept", braces(known));
    }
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
