//! Distributed SNAT: the external address that all nodes of a router share, for guests without a floating IP.
//!
//! Each node index has blocks of source ports (`router/blocks.rs`). A node SNATs its guests' connections to the router's
//! address and a port of its blocks, tracks them, and sends them out itself. Replies arrive at one node, the **gateway
//! node**. It forwards each packet, untracked, to the node that owns the port, unless the connection has a redirect
//! (`router/redirects.rs`). So connections survive the loss of the gateway node, and any node can take that role.
//!
//! Protocols without ports (GRE, ESP, …) cannot be steered, and the highest node indices have no block. Such
//! connections leave through the gateway node, which tracks them, and break if it fails.

use std::net::Ipv4Addr;

use super::across::{LINKS, link_address};
use super::blocks::{TO_BUSY_DESTINATION, has_block, ports};
use super::connections::{mark_from, mark_to};
use super::outside::Uplink;
use super::tables::{RETAINING, Table, Traffic};
use crate::names::ROUTER_UPLINK;
use crate::plan::v4;

/// The table of the router's own addresses.
pub(super) const TABLE: &str = "inet outside";
/// Mark on packets that leave through the gateway node.
pub(super) const BY_GATEWAY_NODE: u32 = 1;

/// How to find the owner of an incoming packet: a match, and the location of the port. For ICMP errors it is the source
/// port of the quoted packet.
const STEERING_KEYS: [(&str, &str); 4] = [
    ("meta l4proto { tcp, udp }", "th dport"),
    ("icmp type echo-reply", "icmp id"),
    ("icmp type { destination-unreachable, time-exceeded, parameter-problem } @th,136,8 { 6, 17 }", "@th,224,16"),
    ("icmp type { destination-unreachable, time-exceeded, parameter-problem } @th,136,8 1", "@th,256,16"),
];

/// The statements that send a packet to the gateway node for translation. Their table needs [`delegated_translation`].
pub(super) fn delegate() -> String {
    format!("meta mark set {BY_GATEWAY_NODE} ct mark 0 ct mark set {:#x}", mark_to(Ipv4Addr::UNSPECIFIED))
}

/// Represents the connections of [`delegate`] among a table's translations. Their conntrack entries have no NAT mapping
/// and cannot get one, so they must be deleted when this node becomes the gateway node.
pub(super) fn delegated_translation() -> (Ipv4Addr, String) {
    (Ipv4Addr::UNSPECIFIED, "delegated".to_owned())
}

/// The uplink's rules. Empty without an uplink.
pub(super) fn table(outside: Option<&Uplink<'_>>) -> Table {
    let mut table = Table::new(TABLE, outside.map(forward_chain).unwrap_or_default());
    let Some(outside) = outside else { return table };
    table.qos.extend(outside.gateway.qos.map(|qos| (Traffic::Gateway, qos)));
    if outside.is_gateway_node() {
        table.answers = outside.gateway.addresses.iter().map(ipnet::IpNet::addr).collect();
    } else if outside.is_direct {
        table.translates.insert(delegated_translation());
    }
    if let Some(address) = outside.gateway.addresses.iter().find_map(|address| v4(address.addr())) {
        table.text += &steering_chains(outside, address);
        table.text += &snat_chain(outside, address);
        // Without redirects, the replies to the ports of an earlier node index are lost.
        let node_index = outside.node_index.unwrap_or_default().to_string();
        table.translates.insert((address, if outside.has_redirects { RETAINING.to_owned() } else { node_index }));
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
        text += &format!("    ip daddr {own} ip daddr set {address} accept\n");
    }
    let others = outside.others.iter().flat_map(|node_index| {
        let to = link_address(*node_index, false);
        outside.blocks.of_node(*node_index).map(move |block| format!("{} : {to}", ports(block)))
    });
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
        let delegation = delegate();
        let portless =
            if outside.node_index.is_some_and(has_block) { " meta l4proto != { tcp, udp, icmp }" } else { "" };
        text += &format!(
            "  chain choosing {{
    type filter hook prerouting priority mangle;
    meta nfproto ipv4 iifname \"l*\"{portless} {delegation}
  }}
"
        );
    }
    text
}

/// SNATs to the router's address: outbound connections, and connections between its guests that target a floating IP,
/// whose replies would otherwise bypass the router.
fn snat_chain(outside: &Uplink<'_>, address: Ipv4Addr) -> String {
    let mark = mark_from(address);
    let snat = |block| format!("ct mark set ct mark | {mark:#x} snat ip to {address}:{}", ports(block));
    let mut blocks = outside.blocks.of_node(outside.node_index.unwrap_or_default());
    // Indices without a block use the ports outside all blocks. Replies to those are not forwarded, which is correct for
    // node-local connections and for the gateway node's.
    let own = snat(blocks.next().unwrap_or_default());
    let spare: Vec<u16> = blocks.filter(|_| outside.gateway.snat).collect();
    let to_outside = format!("meta nfproto ipv4 oifname {ROUTER_UPLINK}");
    let within = format!("meta nfproto ipv4 iifname != {ROUTER_UPLINK} oifname != {ROUTER_UPLINK} ct status dnat");
    let chain =
        |block: &u16| format!("  chain block_{block} {{\n    meta l4proto {{ tcp, udp }} {}\n  }}\n", snat(*block));
    let mut text: String = spare.iter().map(chain).collect();
    text += "  chain leaving {\n    type nat hook postrouting priority srcnat;\n";
    if !spare.is_empty() {
        let choices: Vec<String> =
            spare.iter().enumerate().map(|(at, block)| format!("{at} : goto block_{block}")).collect();
        let (count, choices) = (choices.len(), choices.join(", "));
        // By the source, so that a socket has one external port towards all busy destinations.
        let choice = format!("jhash ip saddr . th sport mod {count} seed 0x1 vmap {{ {choices} }}");
        text += &format!("    {to_outside} meta mark {TO_BUSY_DESTINATION} {choice}\n");
    }
    let conditions = [outside.gateway.snat.then_some(to_outside), Some(within)];
    for condition in conditions.iter().flatten() {
        for protocol in ["tcp", "udp", "icmp"] {
            text += &format!("    {condition} meta l4proto {protocol} {own}\n");
        }
        text += &format!("    {condition} ct mark set ct mark | {mark:#x} snat ip to {address}\n");
    }
    text + "  }\n"
}
