//! The fast path: a cache of the rules' verdicts on TCP and UDP flows that cross a network's bridge.
//!
//! The bridge table marks a sample of the frames that all rules have accepted. A netdev table records their headers
//! as they leave, and for one second forwards frames with the same headers directly from device to device. A hit does
//! not extend that second, so the rules, conntrack and the bridge's FDB still see each flow regularly.
//!
//! The netdev table names devices that must exist, so it is installed separately (`node/flow_cache.rs`).

use std::collections::BTreeMap;

use super::parts::{Field, Parts};
use super::sets::Set;
use super::{SENDER_MASK, base_chain, braces, end_chain, mark_of};
use crate::names::Mac;
use crate::plan::{INTERFACES, PORTS, Plan, PlannedPort, REMOTE};
use crate::rtnetlink::Links;

/// The name of the netdev table.
pub(crate) const TABLE: &str = "flow_cache";
/// The priority of the bridge chain that marks frames. It follows the security groups.
pub(crate) const MARK_PRIORITY: i32 = 100;
/// One in this many frames is recorded, so that most short flows cost no entry.
const SAMPLE_INTERVAL: u32 = 16;
/// The size of each set. Further flows take the ordinary path.
const FLOWS_MAX: u32 = 16_384;
/// Matches the segments that change the state of a TCP connection.
const TCP_CONTROL: &str = "tcp flags & (fin | syn | rst | ack) != ack";

/// The kind of device on which a flow arrives. Each has its own sets, so that an entry admits no frame from another.
struct Origin {
    name: &'static str,
    /// The mark of a frame to record. Every other mark on the bridge has a port's number in its upper half.
    mark: u32,
}

/// From a tap.
const SENT: Origin = Origin { name: "sent", mark: 0xfff1 };
/// From the overlay or the uplink.
const RECEIVED: Origin = Origin { name: "received", mark: 0xfff2 };
/// From a router interface.
const ROUTED: Origin = Origin { name: "routed", mark: 0xfff3 };
const ORIGINS: [Origin; 3] = [SENT, RECEIVED, ROUTED];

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

/// A tap or a router interface.
struct LocalDevice<'a> {
    name: &'a str,
    ifindex: u32,
    is_tap: bool,
}

/// The names of the sets that hold the flows.
pub(crate) fn list_sets() -> impl Iterator<Item = String> {
    VERSIONS.iter().flat_map(|headers| ORIGINS.map(|origin| format!("{}_{}", origin.name, headers.name)))
}

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    for interface in &plan.interfaces {
        parts.add(Set::CachedReceivers, [Field::Device(interface.outside.clone()), Field::Mac(interface.mac)]);
    }
}

pub(super) fn add_port(parts: &mut Parts, port: &PlannedPort<'_>) {
    // Only a port's own MAC address is cached: any other may move to another port at any time.
    parts.add(Set::CachedReceivers, [Field::Device(port.tap.clone()), Field::Mac(port.mac)]);
    // The cache does not rewrite packets.
    if port.state.qos.as_ref().is_none_or(|qos| qos.dscp.is_none()) {
        parts.add(Set::CachedSenders, [Field::sender(port.index), Field::Mac(port.mac)]);
    }
}

/// Writes the chains of the bridge table that mark frames whose treatment depends only on their key.
pub(super) fn write_mark_chains(text: &mut String, plan: &Plan<'_>) {
    let sender = format!("meta mark & {SENDER_MASK:#x}");
    push_line!(text, "  chain cacheable {{");
    push_line!(text, "    {sender} == {:#010x} meta mark set {:#x} accept", mark_of(REMOTE), RECEIVED.mark);
    push_line!(text, "    {sender} == {:#010x} meta mark set {:#x} accept", mark_of(INTERFACES), ROUTED.mark);
    push_line!(text, "    meta mark set {sender}");
    end_chain(text, &format!("meta mark . ether saddr {} meta mark set {:#x}", Set::CachedSenders, SENT.mark));

    base_chain(text, "caching", &format!("filter hook forward priority {MARK_PRIORITY}"));
    // A counter could select the same direction of an exchange every time.
    push_line!(text, "    numgen random mod {SAMPLE_INTERVAL} != 0 accept");
    push_line!(text, "    meta pkttype {{ broadcast, multicast }} accept");
    push_line!(text, "    {TCP_CONTROL} accept");
    // DHCP is limited by rate, and filtered by content.
    push_line!(text, "    udp dport {{ 67, 68, 546, 547 }} accept");
    if let Some(device) = plan.remote_device() {
        // The bridge also floods the frames for a silent local port to other nodes. A router's frames are rewritten.
        let local = [Set::PortMacs, Set::PairMacs, Set::LocalMacs].map(|macs| format!("ether daddr != {macs}"));
        let from_port = format!("meta mark >= {:#010x}", mark_of(PORTS));
        push_line!(text, "    oifname {device} {from_port} {} goto cacheable", local.join(" "));
    }
    end_chain(text, &format!("oifname . ether daddr {} goto cacheable", Set::CachedReceivers));
}

/// The sets and chains of the netdev table for the devices in `found`. Empty without a tap.
///
/// The table may be older than the rules. So a flow is recorded only if it has left through the device to which the table
/// would forward it.
pub(crate) fn build_table(plan: &Plan<'_>, found: &Links) -> String {
    let mut table = String::new();
    let text = &mut table;
    let local = find_local_devices(plan, found);
    if !local.values().any(|device| device.is_tap) {
        return table;
    }
    let remote = plan.remote_device().and_then(|name| Some((name, found.get(name)?.index)));
    for origin in &ORIGINS {
        write_sets(text, origin);
    }
    let recorders = ORIGINS.map(|origin| format!("{:#x} : goto add_{}", origin.mark, origin.name));
    push_line!(text, "  chain record {{");
    end_chain(text, &format!("meta mark vmap {}", braces(recorders)));

    let targets = local.iter().map(|(mac, device)| format!("{mac} : {}", device.ifindex));
    push_line!(text, "  chain deliver {{");
    push_line!(text, "    fwd to ether daddr map {}", braces(targets));
    end_chain(text, &remote.map_or("accept".to_owned(), |(_, ifindex)| format!("fwd to {ifindex}")));

    for (mac, device) in &local {
        open_ingress_chain(text, device.name);
        // The key does not name the device, so this confines a guest to its own entries.
        push_line!(text, "    @ll,48,48 != 0x{} accept", mac.to_string().replace(':', ""));
        end_with_lookups(text, if device.is_tap { &SENT } else { &ROUTED });
        write_egress_chain(text, device.name, &format!("meta oif {} ether daddr {mac}", device.ifindex));
    }
    if let Some((name, ifindex)) = remote {
        open_ingress_chain(text, name);
        end_with_lookups(text, &RECEIVED);
        write_egress_chain(text, name, &format!("meta oif {ifindex} ether daddr != {}", braces(local.keys())));
    }
    table
}

fn find_local_devices<'a>(plan: &'a Plan<'_>, found: &Links) -> BTreeMap<Mac, LocalDevice<'a>> {
    let find = |name: &'a str, is_tap| Some(LocalDevice { name, ifindex: found.get(name)?.index, is_tap });
    let taps = plan.ports.iter().filter_map(|port| Some((port.mac, find(&port.tap, true)?)));
    let interfaces =
        plan.interfaces.iter().filter_map(|interface| Some((interface.mac, find(&interface.outside, false)?)));
    taps.chain(interfaces).collect()
}

/// Writes the sets of an origin, and the chains that change them.
fn write_sets(text: &mut String, origin: &Origin) {
    let origin = origin.name;
    for Headers { name, key, .. } in &VERSIONS {
        let options = format!("flags dynamic, timeout; timeout 1s; size {FLOWS_MAX}");
        push_line!(text, "  set {origin}_{name} {{ typeof {key}; {options}; }}");
    }
    for verb in ["add", "delete"] {
        push_line!(text, "  chain {verb}_{origin} {{");
        for Headers { name, is_plain, protocol, key } in &VERSIONS {
            push_line!(text, "    {is_plain} {protocol} {{ 6, 17 }} {verb} @{origin}_{name} {{ {key} }}");
        }
        push_line!(text, "  }}");
    }
}

fn open_ingress_chain(text: &mut String, device: &str) {
    base_chain(text, &format!("from_{device}"), &format!("filter hook ingress device {device} priority 0"));
}

fn end_with_lookups(text: &mut String, origin: &Origin) {
    let origin = origin.name;
    // Conntrack must also see the ACK that completes a handshake or a close.
    push_line!(text, "    {TCP_CONTROL} goto delete_{origin}");
    for Headers { name, is_plain, key, .. } in &VERSIONS {
        push_line!(text, "    {is_plain} {key} @{origin}_{name} goto deliver");
    }
    push_line!(text, "  }}");
}

/// `is_delivered_here` names the ifindex, because newer kernels attach the chain to a later device of the same name.
fn write_egress_chain(text: &mut String, device: &str, is_delivered_here: &str) {
    base_chain(text, &format!("to_{device}"), &format!("filter hook egress device {device} priority 0"));
    end_chain(text, &format!("meta mark {:#x}-{:#x} {is_delivered_here} goto record", SENT.mark, ROUTED.mark));
}
