//! Redirects: the replies of a SNAT connection go to the node that tracks it, although another node owns its port.
//!
//! That happens after a migration, and when a spare block changes owners. The tracking node announces the connection to
//! the gateway node and to the port's owner (`router/announcer.rs`). An announcement is a packet on the router's overlay
//! that looks like a reply, but is addressed to its own sender, as no other packet is. The rules record it, so the
//! receiver needs no agent. Its TTL selects how long the record lasts.

use std::net::Ipv4Addr;

use driver::connection::Connection;

use super::across::{LINKS, link_address};
use super::outside::Uplink;
use super::tables::Table;
use crate::echo::checksum;
use crate::names::{Mac, ROUTER_OVERLAY, ROUTER_UPLINK};
use crate::netlink::octets;
use crate::tracked::{ICMP, snat_address};

/// The TTL of an announcement that only removes a redirect.
pub(super) const WITHDRAW: u8 = 1;
/// The other TTLs, with the lifetimes of their redirects in seconds.
const LIFETIMES: [(u8, u32); 3] = [(2, 30), (3, 180), LONGEST];
const LONGEST: (u8, u32) = (4, 900);
/// The number of redirects that a node holds for a router.
const REDIRECTS_MAX: u32 = 262_144;

/// The keys of a connection in its packets: protocol, remote address, remote port and external port. For ICMP the id
/// is both ports. Offsets are from the IP header, because nft gives other types to the ports of the transport header.
const REPLY: &str = "@nh,72,8 . @nh,96,32 . @nh,160,16 . @nh,176,16";
const ECHO_REPLY: &str = "@nh,72,8 . @nh,96,32 . @nh,192,16 . @nh,192,16";
const ICMP_ERROR: &str = "@th,136,8 . @th,192,32 . @nh,400,16 . @nh,384,16";
const REQUEST: &str = "@nh,72,8 . @nh,128,32 . @nh,176,16 . @nh,160,16";
const ECHO_REQUEST: &str = "@nh,72,8 . @nh,128,32 . @nh,192,16 . @nh,192,16";

/// The rules. Their text does not depend on the other nodes, so the redirects outlive changes of those.
pub(super) fn table(outside: Option<&Uplink<'_>>) -> Table {
    let outside = outside.filter(|outside| outside.has_redirects);
    let text = outside.and_then(|outside| Some(text(snat_address(outside.gateway)?, outside.node_index?)));
    Table::new("inet redirects", text.unwrap_or_default())
}

/// `owners` maps connections to their nodes. `taken` has those of other nodes: their packets are translated already,
/// and a new connection that draws the same port must draw again.
fn text(address: Ipv4Addr, node_index: u16) -> String {
    let (own, links) = (link_address(node_index, false), format!("{}/{}", LINKS.0, LINKS.1));
    let record = |(ttl, seconds): (u8, u32)| {
        format!(
            "    ip ttl {ttl} add @owners {{ {REPLY} timeout {seconds}s : ip daddr }}
    ip ttl {ttl} iifname {ROUTER_OVERLAY} add @taken {{ {REPLY} timeout {seconds}s }}
"
        )
    };
    let (records, longest) = (LIFETIMES.map(record).concat(), LONGEST.1);
    format!(
        "  map owners {{ typeof {REPLY} : ip daddr; flags dynamic, timeout; size {REDIRECTS_MAX}; }}
  set taken {{ typeof {REPLY}; flags dynamic, timeout; size {REDIRECTS_MAX}; }}
  chain arriving {{
    type filter hook prerouting priority -355;
    iifname \"l*\" iifname != lo accept
    ip daddr {links} jump to_node
    ip daddr {{ {address}, {own} }} goto replies
    ip saddr {address} iifname {ROUTER_OVERLAY} meta l4proto {{ tcp, udp }} {REQUEST} @taken notrack
    ip saddr {address} iifname {ROUTER_OVERLAY} icmp type echo-request {ECHO_REQUEST} @taken notrack
  }}
  chain to_node {{
    iifname {ROUTER_UPLINK} drop
    iifname {ROUTER_OVERLAY} ip daddr {own} return
    delete @owners {{ {REPLY} : ip daddr }}
    delete @taken {{ {REPLY} }}
{records}    drop
  }}
  chain replies {{
    meta l4proto {{ tcp, udp }} ip daddr set {REPLY} map @owners goto redirected
    icmp type echo-reply ip daddr set {ECHO_REPLY} map @owners goto redirected
    icmp type {{ destination-unreachable, time-exceeded, parameter-problem }} @th,136,8 {{ 6, 17 }} \
     ip daddr set {ICMP_ERROR} map @owners goto redirected
  }}
  chain redirected {{
    meta l4proto tcp update @owners {{ {REPLY} timeout {longest}s : ip daddr }}
    ip daddr != {own} notrack
  }}
  chain leaving {{
    type filter hook postrouting priority 101;
    ct state new ip saddr {address} meta l4proto {{ tcp, udp }} {REQUEST} @taken drop
  }}
"
    )
}

/// The TTL that announces a connection: a redirect need not outlive its connection by much.
pub(super) fn ttl_for(connection: &Connection) -> u8 {
    LIFETIMES.into_iter().find(|(_, seconds)| connection.timeout <= *seconds).unwrap_or(LONGEST).0
}

/// The frame that announces a SNAT connection of the node `sender`.
pub(super) fn announcement(connection: &Connection, ttl: u8, sender: u16, (from, to): (Mac, Mac)) -> Vec<u8> {
    let (protocol, reply) = (connection.protocol, connection.reply);
    let external_port = if protocol == ICMP { reply.source.port() } else { reply.destination.port() };
    let mut header = vec![0x45, 0, 0, 40, 0, 0, 0, 0, ttl, protocol, 0, 0];
    header.extend(octets(reply.source.ip()));
    header.extend(octets(link_address(sender, false)));
    let sum = checksum(&header).to_be_bytes();
    header[10..12].copy_from_slice(&sum);
    let ports = [reply.source.port().to_be_bytes(), external_port.to_be_bytes()].concat();
    [&to.0[..], &from.0, &[8, 0], &header, &ports, &[0; 16]].concat()
}
