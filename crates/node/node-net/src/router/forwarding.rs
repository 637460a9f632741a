//! Port forwardings: TCP and UDP ports of a floating IP that map to ports behind the router.
//!
//! One address serves guests on several nodes, so the gateway node answers for it and translates. The other nodes send
//! it the packets from the internal ports, and those that their guests address to the floating IP. The translation is
//! the same in both directions, so a new gateway node picks up a connection from either end.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use driver::forwarding::{PortForwarding, PortRange, Transport};

use super::blocks::ports;
use super::connections::{mark_from, mark_to};
use super::floating::chain;
use super::outside::Uplink;
use super::shared::{delegate, delegated_translation};
use super::tables::{Table, Traffic};
use crate::names::{ROUTER_UPLINK, digest};
use crate::plan::v4;

const NAME: &str = "inet forwarding";

/// The rules of this node. A node without the physical network needs none: all its external traffic passes through the
/// gateway node.
pub(super) fn table(outside: Option<&Uplink<'_>>) -> Table {
    match outside.filter(|outside| outside.is_direct && !outside.gateway.forwardings.is_empty()) {
        None => Table::new(NAME, String::new()),
        Some(outside) if outside.is_gateway_node() => translating(outside),
        Some(outside) => Table {
            translates: [delegated_translation()].into(),
            ..Table::new(NAME, steering(&outside.gateway.forwardings))
        },
    }
}

/// Ports in nft syntax.
fn range(range: PortRange) -> String {
    range.only().map_or_else(|| format!("{}-{}", range.first(), range.last()), |port| port.to_string())
}

/// An anonymous set.
fn set(elements: impl Iterator<Item = String>) -> String {
    format!("{{ {} }}", elements.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", "))
}

fn floating_ips(all: &[PortForwarding]) -> String {
    set(all.iter().map(|it| it.address.to_string()))
}

/// The target of a NAT statement that maps the ports `from`, which a packet has in `field`, to the ports `to`.
fn target(address: Ipv4Addr, field: &str, from: PortRange, to: PortRange) -> String {
    if from.only().is_some() || to.only().is_some() {
        format!("{address}:{}", to.first())
    } else if from == to {
        address.to_string()
    } else {
        let pairs = (from.first()..=from.last()).zip(to.first()..=to.last());
        format!("{address} : {field} map {}", set(pairs.map(|(from, to)| format!("{from} : {to}"))))
    }
}

fn dnat(PortForwarding { address, fixed, ports, .. }: &PortForwarding) -> String {
    let (field, mark) = (format!("{} dport", ports.protocol.name()), mark_to(*address));
    let to = target(*fixed, &field, ports.external, ports.internal);
    format!("    ip daddr {address} {field} {} ct mark set {mark:#x} dnat ip to {to}\n", range(ports.external))
}

/// Applies if the guest sends first. A TCP connection that the guest opens is not a forwarded one.
fn snat(PortForwarding { address, fixed, ports, .. }: &PortForwarding) -> String {
    let (field, mark) = (format!("{} sport", ports.protocol.name()), mark_from(*address));
    let is_open = if ports.protocol == Transport::Tcp { " tcp flags & syn == 0" } else { "" };
    let to = target(*address, &field, ports.internal, ports.external);
    format!(
        "    oifname {ROUTER_UPLINK} ip saddr {fixed} {field} {}{is_open} ct mark set ct mark | {mark:#x} snat ip to {to}\n",
        range(ports.internal)
    )
}

/// Guests behind the router connect from its address, on any node, and even if they have a floating IP.
fn hairpin(outside: &Uplink<'_>) -> Option<String> {
    let address = outside.gateway.addresses.iter().find_map(|address| v4(address.addr()))?;
    let block = outside.blocks.of_node(outside.node_index.unwrap_or_default()).next().unwrap_or_default();
    Some(format!(
        "    iifname != {ROUTER_UPLINK} ct status dnat ct original ip daddr {} meta l4proto {{ tcp, udp }} \
         ct mark set ct mark | {:#x} snat ip to {address}:{}\n",
        floating_ips(&outside.gateway.forwardings),
        mark_from(address),
        ports(block)
    ))
}

fn translating(outside: &Uplink<'_>) -> Table {
    let all = &outside.gateway.forwardings;
    let leaving = hairpin(outside).into_iter().chain(all.iter().map(snat));
    let text = [
        chain("arriving", "nat hook prerouting priority dstnat", all.iter().map(dnat)),
        // Before the rules of floating IPs and of the router's address.
        chain("leaving", "nat hook postrouting priority 98", leaving),
    ];
    Table {
        name: NAME.to_owned(),
        text: text.concat(),
        answers: all.iter().map(|it| IpAddr::V4(it.address)).collect(),
        translates: all.iter().map(|it| (it.address, digest(&dnat(it)))).collect(),
        qos: all.iter().filter_map(|it| Some((Traffic::Floating(it.address.into()), it.qos?))).collect(),
    }
}

/// Marks the packets that the gateway node must translate. Each fixed IP has a chain, so that a packet passes few rules.
fn steering(all: &[PortForwarding]) -> String {
    let mark = delegate();
    let mut by_fixed: BTreeMap<Ipv4Addr, String> = BTreeMap::new();
    for PortForwarding { fixed, ports, .. } in all {
        let rule = format!("    {} sport {} {mark}\n", ports.protocol.name(), range(ports.internal));
        by_fixed.entry(*fixed).or_default().push_str(&rule);
    }
    let name = |fixed: &Ipv4Addr| format!("from_{:08x}", fixed.to_bits());
    // ICMP errors quote the translated packet.
    let errors = format!(
        "ip protocol icmp ct state related ct direction reply ct original ip daddr {} {mark}",
        set(by_fixed.keys().map(Ipv4Addr::to_string))
    );
    let from_guests = [
        format!("ip saddr vmap {}", set(by_fixed.keys().map(|fixed| format!("{fixed} : jump {}", name(fixed))))),
        format!("ip daddr {} {mark}", floating_ips(all)),
        errors.clone(),
    ];
    let from_guests = from_guests.iter().map(|rule| format!("    iifname \"l*\" {rule}\n"));
    let hooked = [
        // After the rules for local floating IPs, and before steering packets that appear to be for other nodes.
        chain("choosing", "filter hook prerouting priority -148", from_guests),
        chain("reporting", "route hook output priority mangle", std::iter::once(format!("    {errors}\n"))),
    ];
    by_fixed.iter().map(|(fixed, rules)| format!("  chain {} {{\n{rules}  }}\n", name(fixed))).chain(hooked).collect()
}
