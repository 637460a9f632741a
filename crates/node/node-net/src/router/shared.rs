//! Distributed SNAT: the external address that all nodes of a router share, for guests without a floating IP.
//!
//! Each node index has a block of source ports. A node SNATs its guests' connections to the router's address and a port
//! of its block, tracks them, and sends them out itself. Replies arrive at one node, the **gateway node**. It has no
//! state for other nodes' connections: it forwards each packet, untracked, to the node that owns the port. So
//! connections survive the loss of the gateway node, and any node can take that role.
//!
//! Protocols without ports (GRE, ESP, …) cannot be steered, and the highest node indices have no block. Such
//! connections leave through the gateway node, which tracks them, and break if it fails.

use std::net::Ipv4Addr;

use super::across::{LINKS, link_address};
use super::connections::mark_from;
use super::outside::Uplink;
use super::tables::Table;
use crate::names::{ROUTER_OVERLAY, ROUTER_UPLINK};
use crate::plan::v4;

/// The number of ports in a block.
const BLOCK: u16 = 1024;
/// The highest node index that has a block.
const MAX_NODE_INDEX: u16 = 63;
/// Mark on packets that leave through the gateway node.
pub(super) const BY_GATEWAY_NODE: u32 = 1;

/// A node index's port range, in nft syntax. Indices without a block use the ports outside all blocks. Replies to those
/// are not forwarded, which is correct for node-local connections and for the gateway node's.
fn ports(node_index: Option<u16>) -> String {
    let node_index = node_index.filter(|node_index| has_block(*node_index)).unwrap_or(0);
    format!("{}-{}", (node_index * BLOCK).max(1), node_index * BLOCK + (BLOCK - 1))
}

fn has_block(node_index: u16) -> bool {
    (1..=MAX_NODE_INDEX).contains(&node_index)
}

/// How to find the owner of an incoming packet: a match, and the location of the port. For ICMP errors it is the source
/// port of the quoted packet.
const STEERING_KEYS: [(&str, &str); 4] = [
    ("meta l4proto { tcp, udp }", "th dport"),
    ("icmp type echo-reply", "icmp id"),
    ("icmp type { destination-unreachable, time-exceeded, parameter-problem } @th,136,8 { 6, 17 }", "@th,224,16"),
    ("icmp type { destination-unreachable, time-exceeded, parameter-problem } @th,136,8 1", "@th,256,16"),
];

/// The uplink's rules. Empty without an uplink.
pub(super) fn table(outside: Option<&Uplink<'_>>) -> Table {
    let mut table = Table::new("inet outside", outside.map(forward_chain).unwrap_or_default());
    let Some(outside) = outside else { return table };
    if outside.is_gateway_node() {
        table.answers = outside.gateway.addresses.iter().map(ipnet::IpNet::addr).collect();
    }
    if let Some(address) = outside.gateway.addresses.iter().find_map(|address| v4(address.addr())) {
        table.text += &steering_chains(outside, address);
        table.text += &snat_chain(outside, address);
        table.translates.insert(address, format!("{}", outside.node_index.unwrap_or_default()));
    }
    table
}

/// External traffic may only go inward. Guests behind SNAT are reachable only on connections that they started, or by
/// floating IP.
fn forward_chain(outside: &Uplink<'_>) -> String {
    let mut text = format!(
        "  chain passing {{
    type filter hook forward priority filter;
    iifname {ROUTER_UPLINK} oifname {ROUTER_UPLINK} drop
"
    );
    if outside.gateway.snat {
        text += &format!("    iifname {ROUTER_UPLINK} meta nfproto ipv4 ct status & (snat | dnat) == 0 drop\n");
        // The kernel does not translate packets that match no connection, so they would leak the internal source
        // address.
        text += &format!("    oifname {ROUTER_UPLINK} meta nfproto ipv4 ct state invalid drop\n");
    }
    text + "  }\n"
}

fn steering_chains(outside: &Uplink<'_>, address: Ipv4Addr) -> String {
    let (links, length) = LINKS;
    // Runs before conntrack. Guests may not reach the inter-node addresses.
    let mut text = format!(
        "  chain sorting {{
    type filter hook prerouting priority -350;
    iifname \"l*\" ip daddr {links}/{length} drop
"
    );
    if let Some(node_index) = outside.node_index {
        let own = link_address(node_index, false);
        text += &format!("    iifname {ROUTER_OVERLAY} ip daddr {own} ip daddr set {address} accept\n");
    }
    let others = outside.others.iter().filter(|node_index| has_block(**node_index));
    let others =
        others.map(|node_index| format!("{} : {}", ports(Some(*node_index)), link_address(*node_index, false)));
    let others = others.collect::<Vec<_>>().join(", ");
    let steered = |condition: &str, then: &str| {
        let rule = |(selector, port): &(&str, &str)| {
            format!("    {condition} ip daddr {address} {selector} ip daddr set {port} map {{ {others} }}{then}\n")
        };
        if others.is_empty() { String::new() } else { STEERING_KEYS.iter().map(rule).collect::<String>() }
    };
    text += &steered(&format!("iifname {ROUTER_UPLINK}"), " notrack");
    text += "  }\n";
    if outside.is_direct {
        // Steers replies from local guests to hairpinned connections from behind the same router. Packets of local
        // connections have already been de-translated. The gateway node steers those that came through it.
        text += &format!(
            "  chain returning {{
    type filter hook prerouting priority -90;
    meta mark {BY_GATEWAY_NODE} accept
"
        );
        text += &steered(&format!("iifname != {ROUTER_UPLINK}"), "");
        text += "  }\n";
    }
    if outside.is_direct && !outside.is_gateway_node() {
        let portless =
            if outside.node_index.is_some_and(has_block) { " meta l4proto != { tcp, udp, icmp }" } else { "" };
        text += &format!(
            "  chain choosing {{
    type filter hook prerouting priority mangle;
    meta nfproto ipv4 iifname \"l*\"{portless} meta mark set {BY_GATEWAY_NODE}
  }}
"
        );
    }
    text
}

/// SNATs to the router's address: outbound connections, and connections between its guests that target a floating IP,
/// whose replies would otherwise bypass the router.
fn snat_chain(outside: &Uplink<'_>, address: Ipv4Addr) -> String {
    let (mark, ports) = (mark_from(address), ports(outside.node_index));
    let to_outside = format!("meta nfproto ipv4 oifname {ROUTER_UPLINK}");
    let within = format!("meta nfproto ipv4 iifname != {ROUTER_UPLINK} oifname != {ROUTER_UPLINK} ct status dnat");
    let mut text = "  chain leaving {\n    type nat hook postrouting priority srcnat;\n".to_owned();
    let conditions = [Some(to_outside).filter(|_| outside.gateway.snat), Some(within)];
    for condition in conditions.iter().flatten() {
        for protocol in ["tcp", "udp", "icmp"] {
            text += &format!(
                "    {condition} meta l4proto {protocol} ct mark set ct mark | {mark:#x} snat ip to {address}:{ports}\n"
            );
        }
        text += &format!("    {condition} ct mark set ct mark | {mark:#x} snat ip to {address}\n");
    }
    text + "  }\n"
}
