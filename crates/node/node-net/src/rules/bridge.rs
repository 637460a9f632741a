//! The bridge table: anti-spoofing for taps, and marking of each frame's source and destination.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::{base_chain, braces, discovery, end_chain, flow_cache, mark_of, remote, uplink};
use crate::names::{METADATA, METADATA_V6, Mac};
use crate::plan::{INTERFACES, Plan, PlannedPort, REMOTE};

/// Matches frames with an 802.1Q or 802.1ad tag.
const TAGGED: &str = "ether type { 0x8100, 0x88a8 }";

pub(super) fn table(text: &mut String, plan: &Plan<'_>) {
    push_line!(text, "table bridge mainstay {{");
    from_devices(text, plan);
    for port in &plan.ports {
        from_port(text, plan, port);
    }
    uplink::write_frame_chains(text, plan);
    remote::from_remote(text, plan);
    remote::to_remote(text, plan);
    if plan.remote_device().is_some() && !plan.interfaces.is_empty() {
        discovery::interface_to_remote(text, plan);
        discovery::remote_to_interface(text, plan);
    }
    to_devices(text, plan);
    flow_cache::write_mark_chain(text, plan);
    push_line!(text, "}}");
}

/// Runs first on arrival, before the bridge passes the packet to conntrack.
fn from_devices(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "arriving", "filter hook prerouting priority -300; policy drop");
    dispatch(text, plan, "iifname", "from");
    if !plan.interfaces.is_empty() {
        push_line!(text, "  chain from_leg {{"); // compatibility
        push_line!(text, "    meta mark set {:#010x}", mark_of(INTERFACES));
        end_chain(text, "accept");
    }
}

/// Closes a chain with a jump to each device's own chain, whose name starts with `direction`.
fn dispatch(text: &mut String, plan: &Plan<'_>, selector: &str, direction: &str) {
    let ports = plan.ports.iter().map(|port| (&*port.tap, &*port.tap));
    let interfaces = plan.interfaces.iter().map(|interface| (&*interface.outside, "leg")); // compatibility
    let remote = plan.remote_device().map(|device| (device, "afar")); // compatibility
    let all = ports.chain(interfaces).chain(remote);
    let all: Vec<String> = all.map(|(device, chain)| format!("{device} : goto {direction}_{chain}")).collect();
    if !all.is_empty() {
        push_line!(text, "    {selector} vmap {}", braces(all));
    }
    push_line!(text, "  }}");
}

fn from_port(text: &mut String, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    let tap = &port.tap;
    let to_bridge = format!("meta pkttype set host ether daddr set {} accept", plan.bridge_mac);
    let capture = format!("ip daddr {METADATA} {to_bridge}");
    let capture_v6 = format!("ip6 daddr {METADATA_V6} {to_bridge}");
    push_line!(text, "  chain from_{tap} {{");
    push_line!(text, "    meta mark set {:#010x}", mark_of(port.index));
    if port.state.trunk.is_some() {
        // A subport's own tag is gone by now: this one is unknown, or a second one.
        push_line!(text, "    {TAGGED} drop");
    }
    limits(text);
    if let Some(dscp) = port.state.qos.as_ref().and_then(|qos| qos.dscp) {
        push_line!(text, "    ether type ip ip dscp set {dscp}");
        push_line!(text, "    ether type ip6 ip6 dscp set {dscp}");
    }
    if port.state.secured && plan.spec.has_site_addresses() {
        // Like a host of the site, it may use any address but the node's.
        uplink::check_frame(text, plan);
    }
    let identities = if port.state.secured { identities(plan, port) } else { Vec::new() };
    if let [own, others @ ..] = &*identities {
        if !others.is_empty() {
            let others = others.iter().map(|identity| format!("{} : goto from_{}", identity.mac, identity.name));
            push_line!(text, "    ether saddr vmap {}", braces(others));
        }
        push_line!(text, "    ether saddr != {} drop", own.mac);
        by_type(text, own);
    } else {
        push_line!(text, "    ether type ip {capture}");
        push_line!(text, "    ether type ip6 {capture_v6}");
        push_line!(text, "    accept");
    }
    push_line!(text, "  }}");
    for identity in identities.iter().skip(1) {
        push_line!(text, "  chain from_{} {{", identity.name);
        by_type(text, identity);
        push_line!(text, "  }}");
    }
    for identity in &identities {
        arp(text, identity);
        ip(text, identity, &capture);
        ip6(text, identity, &capture_v6);
    }
}

/// Matches the frame's raw EtherType: for a VLAN-tagged frame the kernel would report the inner type.
fn by_type(text: &mut String, SourceIdentity { name, .. }: &SourceIdentity) {
    push_line!(text, "    ether type vmap {{ arp : goto arp_{name}, ip : goto ip_{name}, ip6 : goto ip6_{name} }}");
    push_line!(text, "    drop");
}

/// Rate-limits requests to the node's services per port, so that one guest's flood does not delay the others.
fn limits(text: &mut String) {
    push_line!(text, "    udp dport {{ 67, 547 }} limit rate over 20/second burst 20 packets drop");
    push_line!(text, "    ip daddr {METADATA} udp dport 53 limit rate over 200/second burst 200 packets drop");
    push_line!(text, "    icmpv6 type nd-router-solicit limit rate over 5/second burst 5 packets drop");
    for to in [format!("ip daddr {METADATA}"), format!("ip6 daddr {METADATA_V6}")] {
        push_line!(
            text,
            "    {to} tcp flags & (fin | syn | rst | ack) == syn limit rate over 50/second burst 100 packets drop"
        );
    }
}

/// A source identity that a port may use: a MAC address and its IP addresses.
struct SourceIdentity {
    /// The suffix of its chain names.
    name: String,
    mac: Mac,
    v4: Vec<Ipv4Net>,
    v6: Vec<Ipv6Net>,
}

impl SourceIdentity {
    /// Adds the link-local address derived from `mac`. Ranges inside larger ones are omitted, because nft rejects
    /// overlaps.
    fn new(name: String, mac: Mac, addresses: &[IpNet]) -> SourceIdentity {
        let (mut v4, mut v6) = (Vec::new(), vec![Ipv6Net::from(mac.link_local())]);
        for net in addresses {
            match net {
                IpNet::V4(net) => v4.push(*net),
                IpNet::V6(net) => v6.push(*net),
            }
        }
        SourceIdentity { name, mac, v4: Ipv4Net::aggregate(&v4), v6: Ipv6Net::aggregate(&v6) }
    }
}

/// The port's own identity, then those of allowed address pairs with other MAC addresses.
fn identities(plan: &Plan<'_>, port: &PlannedPort<'_>) -> Vec<SourceIdentity> {
    let mut own: Vec<IpNet> = port.state.addresses.iter().map(|address| IpNet::from(address.addr())).collect();
    if plan.spec.has_site_addresses() {
        own = vec![Ipv4Net::default().into(), Ipv6Net::default().into()];
    }
    let mut others: BTreeMap<Mac, Vec<IpNet>> = BTreeMap::new();
    for pair in &port.state.allowed_pairs {
        match pair.mac.as_deref().map(Mac::parse) {
            None => own.push(pair.address.trunc()),
            Some(Some(mac)) if mac == port.mac => own.push(pair.address.trunc()),
            Some(Some(mac)) => others.entry(mac).or_default().push(pair.address.trunc()),
            // An invalid MAC address allows nothing.
            Some(None) => {}
        }
    }
    let others = others.iter().enumerate();
    let others = others.map(|(number, (mac, all))| SourceIdentity::new(format!("{}_{number}", port.tap), *mac, all));
    std::iter::once(SourceIdentity::new(port.tap.clone(), port.mac, &own)).chain(others).collect()
}

fn arp(text: &mut String, SourceIdentity { name, mac, v4: own, .. }: &SourceIdentity) {
    push_line!(text, "  chain arp_{name} {{");
    push_line!(text, "    arp saddr ether != {mac} drop");
    // ARP probes from 0.0.0.0 are how a guest detects address conflicts.
    push_line!(text, "    arp operation request arp saddr ip 0.0.0.0 accept");
    if !own.is_empty() {
        push_line!(text, "    arp operation {{ request, reply }} arp saddr ip {} accept", braces(own));
    }
    end_chain(text, "drop");
}

fn ip(text: &mut String, SourceIdentity { name, v4: own, .. }: &SourceIdentity, capture: &str) {
    push_line!(text, "  chain ip_{name} {{");
    push_line!(text, "    ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp sport 68 udp dport 67 accept");
    push_line!(text, "    udp sport 67 drop");
    if own.is_empty() {
        push_line!(text, "    drop");
    } else {
        push_line!(text, "    ip saddr != {} drop", braces(own));
        // The node answers metadata requests for any next hop, and only on this tap.
        push_line!(text, "    {capture}");
        push_line!(text, "    accept");
    }
    push_line!(text, "  }}");
}

fn ip6(text: &mut String, SourceIdentity { name, v6: own, .. }: &SourceIdentity, capture: &str) {
    push_line!(text, "  chain ip6_{name} {{");
    push_line!(text, "    icmpv6 type {{ nd-router-advert, nd-redirect }} drop");
    push_line!(text, "    udp sport 547 drop");
    push_line!(text, "    icmpv6 type nd-neighbor-advert jump advert_{name}");
    push_line!(
        text,
        "    ip6 saddr :: icmpv6 type {{ nd-neighbor-solicit, nd-router-solicit, mld-listener-report, \
             mld2-listener-report }} accept"
    );
    push_line!(text, "    ip6 saddr != {} drop", braces(own));
    push_line!(text, "    {capture}");
    end_chain(text, "accept");
    // Neighbours cache an advertisement's target, so it must also belong to the port. It is at offset 8 in the message;
    // older nft versions have no name for it.
    push_line!(text, "  chain advert_{name} {{");
    for net in own {
        match target_prefix(*net) {
            Some((bits, value)) => push_line!(text, "    @th,64,{bits} {value:#x} return"),
            None => push_line!(text, "    return"),
        }
    }
    end_chain(text, "drop");
}

/// The prefix bits of `net` as a number. `None` if it covers all addresses.
fn target_prefix(net: Ipv6Net) -> Option<(u8, u128)> {
    let bits = net.prefix_len();
    (bits > 0).then(|| (bits, Ipv6Addr::to_bits(net.network()) >> (128 - u32::from(bits))))
}

fn to_devices(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "forwarding", "filter hook forward priority -200; policy drop");
    // Security groups do not see tagged frames, but a guest accepts those with VLAN id 0. On a trunk, a tagged frame
    // would appear to come from the network of a subport.
    let untagged = plan.ports.iter().filter(|port| port.state.secured || port.state.trunk.is_some());
    let untagged: Vec<&str> = untagged.map(|port| port.tap.as_str()).collect();
    if !untagged.is_empty() {
        push_line!(text, "    {TAGGED} oifname {} drop", braces(untagged));
    }
    dispatch(text, plan, "oifname", "to");
    let remote = mark_of(REMOTE);
    let interfaces = (!plan.interfaces.is_empty()).then_some(("leg", INTERFACES)); // compatibility
    for (name, index) in plan.ports.iter().map(|port| (port.tap.as_str(), port.index)).chain(interfaces) {
        push_line!(text, "  chain to_{name} {{");
        if index == INTERFACES && plan.remote_device().is_some() {
            push_line!(text, "    meta mark & 0xffff0000 == {remote:#010x} jump afar_to_leg"); // compatibility
        }
        push_line!(text, "    meta mark set meta mark & 0xffff0000 | {index:#010x}");
        end_chain(text, "accept");
    }
    // Most bridge control frames arrive here without passing the first chain. Frames that passed it have a mark.
    base_chain(text, "entering", "filter hook input priority -200; policy drop");
    // Remote guests are served by their own node.
    push_line!(text, "    meta mark & 0xffff0000 == {remote:#010x} drop");
    push_line!(text, "    meta mark != 0 accept");
    push_line!(text, "  }}");
    output_chain(text, plan);
}

/// Traffic from the node itself. A reply to one port carries that port's mark and cannot reach another, even one that
/// spoofs its address.
fn output_chain(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "leaving", "filter hook output priority -200; policy drop");
    for interface in &plan.interfaces {
        // Frames sent on behalf of a router must not reach the router itself.
        push_line!(text, "    oifname {} ether saddr {} drop", interface.outside, interface.mac);
    }
    let taps: Vec<&str> = plan.ports.iter().map(|port| port.tap.as_str()).collect();
    let interfaces = plan.interfaces.iter().map(|interface| interface.outside.as_str());
    let all: Vec<&str> = taps.iter().copied().chain(interfaces).collect();
    if !all.is_empty() {
        push_line!(text, "    meta mark 0 oifname {} accept", braces(all));
    }
    if !plan.ports.is_empty() {
        let pairs = plan.ports.iter().map(|port| format!("{:#010x} . {}", mark_of(port.index), port.tap));
        push_line!(text, "    meta mark . oifname {} accept", braces(pairs));
    }
    push_line!(text, "  }}");
}
