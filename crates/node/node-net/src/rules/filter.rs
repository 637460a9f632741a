//! The inet table: security groups, the node's services, and host access.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use driver::{Direction, Protocol, Remote, Rule};
use ipnet::IpNet;

use super::{braces, line, mark_of, marker_address, marker_address_v6, members};
use crate::names::{BRIDGE, HOST_LINK, HOST_V4, HOST_V6, METADATA, METADATA_V6};
use crate::plan::{INTERFACES, Index, PORTS, Plan, PlannedPort, REMOTE};

pub(super) fn table(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("table inet mainstay {{"));
    members::sets(text, plan);
    for port in plan.ports.iter().filter(|port| port.state.secured) {
        group_rules(text, port);
    }
    arriving(text);
    forward(text, plan);
    input(text, plan);
    if plan.spec.host_access {
        translate_host(text, plan);
    }
    line(text, format_args!("}}"));
}

/// A port's rules, one chain per direction. Egress returns so that the receiver's rules apply too; ingress gives the
/// final verdict.
fn group_rules(text: &mut String, port: &PlannedPort<'_>) {
    for (name, direction, verdict) in
        [("egress", Direction::Egress, "return"), ("ingress", Direction::Ingress, "accept")]
    {
        line(text, format_args!("  chain {name}_{} {{", port.tap));
        line(text, format_args!("    ct state invalid drop"));
        let rules = port.state.rules.iter().filter(|rule| rule.direction == direction);
        for matches in rules.filter_map(matches_of).collect::<BTreeSet<String>>() {
            line(text, format_args!("    {matches} {verdict}"));
        }
        line(text, format_args!("    drop"));
        line(text, format_args!("  }}"));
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
    let ports = |name: &str, from: u16, to: u16| match from.cmp(&to) {
        std::cmp::Ordering::Equal => vec![format!("{name} dport {from}")],
        std::cmp::Ordering::Less | std::cmp::Ordering::Greater => {
            vec![format!("{name} dport {}-{}", from.min(to), from.max(to))]
        }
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
        Protocol::Number(number) => vec![format!("meta l4proto {number}")],
    }
}

/// The bridge delivers LLDP frames to the tap device without applying any rule, and they may contain anything. All
/// other guest traffic arrives through the bridge.
fn arriving(text: &mut String) {
    line(text, format_args!("  chain arriving {{"));
    line(text, format_args!("    type filter hook prerouting priority raw; policy drop;"));
    line(text, format_args!("    iifname {} accept", braces([BRIDGE, HOST_LINK, "lo"])));
    line(text, format_args!("  }}"));
}

fn forward(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("  chain forwarding {{"));
    line(text, format_args!("    type filter hook forward priority filter; policy drop;"));
    line(
        text,
        format_args!(
            "    icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert, nd-router-solicit, mld-listener-query, \
             mld-listener-report, mld-listener-done, mld2-listener-report }} accept"
        ),
    );
    line(text, format_args!("    ct direction reply ct state established accept"));
    line(text, format_args!("    ct state related accept"));
    if plan.spec.host_access {
        line(text, format_args!("    iifname {HOST_LINK} oifname {BRIDGE} goto from_host"));
    }
    let verdict = |port: &PlannedPort<'_>, secured: String, open: &str| {
        if port.state.secured { secured } else { open.to_string() }
    };
    // Egress rules were applied on the sending node, and ingress rules will be applied on the receiving node.
    let others = [(INTERFACES, !plan.interfaces.is_empty()), (REMOTE, plan.spec.segment.is_some())];
    let others: Vec<Index> = others.into_iter().filter(|(_, are_there)| *are_there).map(|(index, _)| index).collect();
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
        line(text, format_args!("    meta mark & 0xffff0000 vmap {}", braces(senders)));
        line(text, format_args!("    meta mark & 0x0000ffff vmap {}", braces(receivers)));
    }
    line(text, format_args!("  }}"));
    if plan.spec.host_access {
        from_host(text, plan);
    }
}

/// Host traffic is routed, not bridged, so the receiving port is identified by its address.
fn from_host(text: &mut String, plan: &Plan<'_>) {
    let mut receivers: BTreeMap<IpAddr, String> = BTreeMap::new();
    for port in &plan.ports {
        let verdict = if port.state.secured { format!("goto ingress_{}", port.tap) } else { "accept".to_string() };
        for address in &port.state.addresses {
            receivers.entry(address.addr()).or_insert_with(|| verdict.clone());
        }
    }
    line(text, format_args!("  chain from_host {{"));
    for (family, v6, host) in [("ip", false, IpAddr::V4(HOST_V4)), ("ip6", true, IpAddr::V6(HOST_V6))] {
        let of_family = receivers.iter().filter(|(address, _)| address.is_ipv6() == v6);
        let all: Vec<String> = of_family.map(|(address, verdict)| format!("{address} : {verdict}")).collect();
        if !all.is_empty() {
            line(text, format_args!("    {family} saddr {host} {family} daddr vmap {}", braces(all)));
        }
    }
    line(text, format_args!("    drop"));
    line(text, format_args!("  }}"));
}

/// The node's own services: DHCP, DNS and metadata for ports; neighbour discovery and ping for all local senders.
fn input(text: &mut String, plan: &Plan<'_>) {
    let lowest = mark_of(PORTS);
    line(text, format_args!("  chain input {{"));
    line(text, format_args!("    type filter hook input priority filter; policy drop;"));
    let ours = format!("iifname {BRIDGE} meta mark >= {lowest:#010x}");
    line(text, format_args!("    {ours} udp sport 68 udp dport 67 goto datagrams"));
    line(text, format_args!("    {ours} ip daddr {METADATA} udp dport 53 goto datagrams"));
    line(text, format_args!("    {ours} udp sport 546 udp dport 547 goto datagrams_v6"));
    line(text, format_args!("    {ours} ip daddr {METADATA} tcp dport {{ 53, 80 }} goto metadata"));
    line(text, format_args!("    {ours} ip6 daddr {METADATA_V6} tcp dport 80 goto metadata"));
    line(text, format_args!("    iifname {BRIDGE} icmp type echo-request accept"));
    line(text, format_args!("    icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept"));
    line(text, format_args!("    iifname {BRIDGE} icmpv6 type nd-router-solicit ip6 hoplimit 255 accept"));
    line(text, format_args!("    iifname {BRIDGE} icmpv6 type echo-request accept"));
    line(text, format_args!("    ct state related accept"));
    line(text, format_args!("  }}"));
    // The services identify a port by the rewritten destination address of its datagrams.
    let v4 = |port: &PlannedPort<'_>| IpAddr::V4(marker_address(port.index));
    let v6 = |port: &PlannedPort<'_>| IpAddr::V6(marker_address_v6(port.index));
    datagrams(text, plan, ("datagrams", "ip"), v4);
    datagrams(text, plan, ("datagrams_v6", "ip6"), v6);
    // A connection is bound to the tap that opened it, so another guest cannot inject packets.
    line(text, format_args!("  chain metadata {{"));
    if !plan.ports.is_empty() {
        line(text, format_args!("    ct mark 0 ct mark set meta mark"));
        let same = plan.ports.iter().map(|port| format!("{0:#010x} . {0:#010x}", mark_of(port.index)));
        line(text, format_args!("    ct mark . meta mark {} accept", braces(same)));
    }
    line(text, format_args!("    drop"));
    line(text, format_args!("  }}"));
}

fn datagrams(
    text: &mut String,
    plan: &Plan<'_>,
    (name, family): (&str, &str),
    to: impl Fn(&PlannedPort<'_>) -> IpAddr,
) {
    line(text, format_args!("  chain {name} {{"));
    if !plan.ports.is_empty() {
        let known = plan.ports.iter().map(|port| format!("{:#010x} : {}", mark_of(port.index), to(port)));
        line(text, format_args!("    {family} daddr set meta mark map {} accept", braces(known)));
    }
    line(text, format_args!("    drop"));
    line(text, format_args!("  }}"));
}

/// SNATs host traffic to an address that guests can reply to.
fn translate_host(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("  chain leaving {{"));
    line(text, format_args!("    type nat hook postrouting priority srcnat;"));
    for subnet in &plan.spec.subnets {
        let (family, host) = match subnet.cidr {
            IpNet::V4(_) => ("ip", IpAddr::V4(HOST_V4)),
            IpNet::V6(_) => ("ip6", IpAddr::V6(HOST_V6)),
        };
        let (range, seen_as) = (subnet.cidr.trunc(), plan.host_source_address(subnet));
        line(
            text,
            format_args!(
                "    oifname {BRIDGE} {family} saddr {host} {family} daddr {range} snat {family} to {seen_as}"
            ),
        );
    }
    line(text, format_args!("  }}"));
}
