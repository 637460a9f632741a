//! The fast path of provider networks: a cache of the rules' verdicts on TCP and UDP flows across the uplink.
//!
//! The bridge table marks a sample of the frames that all rules have accepted. A netdev table records their headers
//! as they leave, and for one second forwards frames with the same headers directly between tap and uplink. A hit does
//! not extend that second, so the rules, conntrack and the bridge's FDB still see each flow regularly.
//!
//! The netdev table names devices that must exist, so it is installed separately (`node/flow_cache.rs`).

use super::parts::{Field, Parts};
use super::sets::Set;
use super::{base_chain, braces, end_chain, mark_of};
use crate::names::UPLINK;
use crate::plan::{Plan, PlannedPort, REMOTE};
use crate::rtnetlink::Links;

/// The name of the netdev table.
pub(crate) const TABLE: &str = "flow_cache";
/// The priority of the bridge chain that marks frames. It follows the security groups.
pub(crate) const MARK_PRIORITY: i32 = 100;
/// The mark of a frame to record. Every other mark on the bridge has a port's number in its upper half.
const RECORD_MARK: u32 = 0xffff;
/// One in this many frames is recorded, so that most short flows cost no entry.
const SAMPLE_INTERVAL: u32 = 16;
/// The size of each set. Further flows take the ordinary path.
const FLOWS_MAX: u32 = 16_384;
/// Matches the segments that change the state of a TCP connection.
const TCP_CONTROL: &str = "tcp flags & (fin | syn | rst | ack) != ack";

/// The directions, as seen from a port. Each has its own sets, so that no frame can return to where it came from.
const SENT: &str = "sent";
const RECEIVED: &str = "received";

/// The headers of one IP version. They are raw offsets, because nft 1.0.6 aborts on such long keys of named fields.
struct Headers {
    name: &'static str,
    /// Matches the frames to which the offsets apply: no VLAN tag, no IPv4 options, and no IPv4 fragment.
    is_plain: &'static str,
    /// The protocol, or the first IPv6 extension header.
    protocol: &'static str,
    /// The MAC addresses, the IP addresses, the ports and the protocol.
    key: &'static str,
}

const VERSIONS: [Headers; 2] = [
    Headers {
        name: "v4",
        is_plain: "@ll,96,16 0x0800 @nh,0,8 0x45 @nh,48,16 & 0x3fff == 0",
        protocol: "@nh,72,8",
        key: "@ll,0,96 . @nh,96,96 . @nh,72,8",
    },
    Headers {
        name: "v6",
        is_plain: "@ll,96,16 0x86dd",
        protocol: "@nh,48,8",
        // nft cannot list a key of five parts, so this one spans all bytes from the protocol to the ports.
        key: "@ll,0,96 . @nh,48,128 . @nh,176,128 . @nh,304,48",
    },
];

/// The names of the sets that hold the flows.
pub(crate) fn list_sets() -> impl Iterator<Item = String> {
    VERSIONS.iter().flat_map(|headers| [SENT, RECEIVED].map(|direction| format!("{direction}_{}", headers.name)))
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    if plan.spec.uplink.is_none() {
        return;
    }
    // Only a port's own MAC address is cached: any other may move to another port at any time.
    parts.add(Set::CachedReceivers, [Field::Mark(mark_of(REMOTE) | u32::from(port.index)), Field::Mac(port.mac)]);
    // The cache does not rewrite packets.
    if port.state.qos.as_ref().is_none_or(|qos| qos.dscp.is_none()) {
        parts.add(Set::CachedSenders, [Field::Mark(mark_of(port.index) | u32::from(REMOTE)), Field::Mac(port.mac)]);
    }
}

/// Writes the chain of the bridge table that marks frames whose treatment depends only on their key.
pub(super) fn write_mark_chain(text: &mut String, plan: &Plan<'_>) {
    if plan.spec.uplink.is_none() {
        return;
    }
    let record = format!("meta mark set {RECORD_MARK:#x}");
    base_chain(text, "caching", &format!("filter hook forward priority {MARK_PRIORITY}"));
    // A counter could select the same direction of an exchange every time.
    push_line!(text, "    numgen random mod {SAMPLE_INTERVAL} != 0 accept");
    push_line!(text, "    meta pkttype {{ broadcast, multicast }} accept");
    push_line!(text, "    {TCP_CONTROL} accept");
    // DHCP is limited by rate, and filtered by content.
    push_line!(text, "    udp dport {{ 67, 68, 546, 547 }} accept");
    // The bridge also floods the frames for a silent local port to the uplink.
    let to_site = format!("ether daddr != {} ether daddr != {}", Set::PortMacs, Set::PairMacs);
    push_line!(text, "    meta mark . ether saddr {} {to_site} {record}", Set::CachedSenders);
    end_chain(text, &format!("meta mark . ether daddr {} {record}", Set::CachedReceivers));
}

/// The sets and chains of the netdev table for the devices in `found`. Empty without an uplink or a tap.
pub(crate) fn build_table(plan: &Plan<'_>, found: &Links) -> String {
    let mut table = String::new();
    let text = &mut table;
    let taps: Vec<_> = plan.ports.iter().filter_map(|port| Some((port, found.get(&port.tap)?))).collect();
    let Some(uplink) = found.get(UPLINK).filter(|_| !taps.is_empty()) else { return table };
    write_sets(text, SENT);
    write_sets(text, RECEIVED);
    for (port, tap) in &taps {
        open_ingress_chain(text, &port.tap);
        // The key does not name the tap, so this confines a guest to its own entries.
        push_line!(text, "    @ll,48,48 != 0x{} accept", port.mac.to_string().replace(':', ""));
        end_with_lookups(text, SENT, &uplink.index.to_string());
        write_egress_chain(text, &port.tap, tap.index, RECEIVED);
    }
    open_ingress_chain(text, UPLINK);
    let devices = braces(taps.iter().map(|(port, tap)| format!("{} : {}", port.mac, tap.index)));
    end_with_lookups(text, RECEIVED, &format!("ether daddr map {devices}"));
    write_egress_chain(text, UPLINK, uplink.index, SENT);
    table
}

/// Writes the sets of a direction, and the chains that change them.
fn write_sets(text: &mut String, direction: &str) {
    for Headers { name, key, .. } in &VERSIONS {
        let options = format!("flags dynamic, timeout; timeout 1s; size {FLOWS_MAX}");
        push_line!(text, "  set {direction}_{name} {{ typeof {key}; {options}; }}");
    }
    for verb in ["add", "delete"] {
        push_line!(text, "  chain {verb}_{direction} {{");
        for Headers { name, is_plain, protocol, key } in &VERSIONS {
            push_line!(text, "    {is_plain} {protocol} {{ 6, 17 }} {verb} @{direction}_{name} {{ {key} }}");
        }
        push_line!(text, "  }}");
    }
}

fn open_ingress_chain(text: &mut String, device: &str) {
    base_chain(text, &format!("from_{device}"), &format!("filter hook ingress device {device} priority 0"));
}

fn end_with_lookups(text: &mut String, direction: &str, target: &str) {
    // Conntrack must also see the ACK that completes a handshake or a close.
    push_line!(text, "    {TCP_CONTROL} goto delete_{direction}");
    for Headers { name, is_plain, key, .. } in &VERSIONS {
        push_line!(text, "    {is_plain} {key} @{direction}_{name} fwd to {target}");
    }
    push_line!(text, "  }}");
}

fn write_egress_chain(text: &mut String, device: &str, ifindex: u32, direction: &str) {
    base_chain(text, &format!("to_{device}"), &format!("filter hook egress device {device} priority 0"));
    // Newer kernels attach the chain to a later device of the same name, which the lookups do not forward to.
    end_chain(text, &format!("meta mark {RECORD_MARK:#x} meta oif {ifindex} goto add_{direction}"));
}
