//! The bridge table: anti-spoofing for taps, and marking of each frame's source and destination.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::{braces, discovery, line, mark_of, remote};
use crate::names::{METADATA, METADATA_V6, Mac};
use crate::plan::{INTERFACES, Plan, PlannedPort, REMOTE};

pub(super) fn table(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("table bridge mainstay {{"));
    from_devices(text, plan);
    for port in &plan.ports {
        from_port(text, plan, port);
    }
    remote::from_remote(text, plan);
    remote::to_remote(text, plan);
    if plan.spec.segment.is_some() && !plan.interfaces.is_empty() {
        discovery::interface_to_remote(text, plan);
        discovery::remote_to_interface(text, plan);
    }
    to_devices(text, plan);
    line(text, format_args!("}}"));
}

/// Runs first on arrival, before the bridge passes the packet to conntrack.
fn from_devices(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("  chain arriving {{"));
    line(text, format_args!("    type filter hook prerouting priority -300; policy drop;"));
    let interfaces = plan.interfaces.iter().map(|interface| format!("{} : goto from_leg", interface.outside));
    let ports = plan.ports.iter().map(|port| format!("{} : goto from_{}", port.tap, port.tap));
    let all: Vec<String> = ports.chain(interfaces).chain(remote::ingress_element(plan)).collect();
    if !all.is_empty() {
        line(text, format_args!("    iifname vmap {}", braces(all)));
    }
    line(text, format_args!("  }}"));
    if !plan.interfaces.is_empty() {
        line(text, format_args!("  chain from_leg {{"));
        line(text, format_args!("    meta mark set {:#010x}", mark_of(INTERFACES)));
        line(text, format_args!("    accept"));
        line(text, format_args!("  }}"));
    }
}

fn from_port(text: &mut String, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    let tap = &port.tap;
    let to_bridge = format!("meta pkttype set host ether daddr set {} accept", plan.bridge_mac);
    let capture = format!("ip daddr {METADATA} {to_bridge}");
    let capture_v6 = format!("ip6 daddr {METADATA_V6} {to_bridge}");
    line(text, format_args!("  chain from_{tap} {{"));
    line(text, format_args!("    meta mark set {:#010x}", mark_of(port.index)));
    limits(text);
    let identities = if port.state.secured { identities(port) } else { Vec::new() };
    if let [own, others @ ..] = &*identities {
        if !others.is_empty() {
            let others = others.iter().map(|identity| format!("{} : goto from_{}", identity.mac, identity.name));
            line(text, format_args!("    ether saddr vmap {}", braces(others)));
        }
        line(text, format_args!("    ether saddr != {} drop", own.mac));
        by_type(text, own);
    } else {
        line(text, format_args!("    ether type ip {capture}"));
        line(text, format_args!("    ether type ip6 {capture_v6}"));
        line(text, format_args!("    accept"));
    }
    line(text, format_args!("  }}"));
    for identity in identities.iter().skip(1) {
        line(text, format_args!("  chain from_{} {{", identity.name));
        by_type(text, identity);
        line(text, format_args!("  }}"));
    }
    for identity in &identities {
        arp(text, identity);
        ip(text, identity, &capture);
        ip6(text, identity, &capture_v6);
    }
}

/// Matches the frame's raw EtherType: for a VLAN-tagged frame the kernel would report the inner type.
fn by_type(text: &mut String, SourceIdentity { name, .. }: &SourceIdentity) {
    line(
        text,
        format_args!("    ether type vmap {{ arp : goto arp_{name}, ip : goto ip_{name}, ip6 : goto ip6_{name} }}"),
    );
    line(text, format_args!("    drop"));
}

/// Rate-limits requests to the node's services per port, so that one guest's flood does not delay the others.
fn limits(text: &mut String) {
    line(text, format_args!("    udp dport {{ 67, 547 }} limit rate over 20/second burst 20 packets drop"));
    line(text, format_args!("    ip daddr {METADATA} udp dport 53 limit rate over 200/second burst 200 packets drop"));
    line(text, format_args!("    icmpv6 type nd-router-solicit limit rate over 5/second burst 5 packets drop"));
    for to in [format!("ip daddr {METADATA}"), format!("ip6 daddr {METADATA_V6}")] {
        line(
            text,
            format_args!(
                "    {to} tcp flags & (fin | syn | rst | ack) == syn limit rate over 50/second burst 100 packets drop"
            ),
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
fn identities(port: &PlannedPort<'_>) -> Vec<SourceIdentity> {
    let mut own: Vec<IpNet> = port.state.addresses.iter().map(|address| IpNet::from(address.addr())).collect();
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
    line(text, format_args!("  chain arp_{name} {{"));
    line(text, format_args!("    arp saddr ether != {mac} drop"));
    // ARP probes from 0.0.0.0 are how a guest detects address conflicts.
    line(text, format_args!("    arp operation request arp saddr ip 0.0.0.0 accept"));
    if !own.is_empty() {
        line(text, format_args!("    arp operation {{ request, reply }} arp saddr ip {} accept", braces(own)));
    }
    line(text, format_args!("    drop"));
    line(text, format_args!("  }}"));
}

fn ip(text: &mut String, SourceIdentity { name, v4: own, .. }: &SourceIdentity, capture: &str) {
    line(text, format_args!("  chain ip_{name} {{"));
    line(text, format_args!("    ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp sport 68 udp dport 67 accept"));
    line(text, format_args!("    udp sport 67 drop"));
    if own.is_empty() {
        line(text, format_args!("    drop"));
    } else {
        line(text, format_args!("    ip saddr != {} drop", braces(own)));
        // The node answers metadata requests for any next hop, and only on this tap.
        line(text, format_args!("    {capture}"));
        line(text, format_args!("    accept"));
    }
    line(text, format_args!("  }}"));
}

fn ip6(text: &mut String, SourceIdentity { name, v6: own, .. }: &SourceIdentity, capture: &str) {
    line(text, format_args!("  chain ip6_{name} {{"));
    line(text, format_args!("    icmpv6 type {{ nd-router-advert, nd-redirect }} drop"));
    line(text, format_args!("    udp sport 547 drop"));
    line(text, format_args!("    icmpv6 type nd-neighbor-advert jump advert_{name}"));
    line(
        text,
        format_args!(
            "    ip6 saddr :: icmpv6 type {{ nd-neighbor-solicit, nd-router-solicit, mld-listener-report, \
             mld2-listener-report }} accept"
        ),
    );
    line(text, format_args!("    ip6 saddr != {} drop", braces(own)));
    line(text, format_args!("    {capture}"));
    line(text, format_args!("    accept"));
    line(text, format_args!("  }}"));
    // Neighbours cache an advertisement's target, so it must also belong to the port. It is at offset 8 in the message;
    // older nft versions have no name for it.
    line(text, format_args!("  chain advert_{name} {{"));
    for net in own {
        match target_prefix(*net) {
            Some((bits, value)) => line(text, format_args!("    @th,64,{bits} {value:#x} return")),
            None => line(text, format_args!("    return")),
        }
    }
    line(text, format_args!("    drop"));
    line(text, format_args!("  }}"));
}

/// The prefix bits of `net` as a number. `None` if it covers all addresses.
fn target_prefix(net: Ipv6Net) -> Option<(u8, u128)> {
    let bits = net.prefix_len();
    (bits > 0).then(|| (bits, Ipv6Addr::to_bits(net.network()) >> (128 - u32::from(bits))))
}

fn to_devices(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("  chain forwarding {{"));
    line(text, format_args!("    type filter hook forward priority -200; policy drop;"));
    let interfaces = plan.interfaces.iter().map(|interface| format!("{} : goto to_leg", interface.outside));
    let ports = plan.ports.iter().map(|port| format!("{} : goto to_{}", port.tap, port.tap));
    let all: Vec<String> = ports.chain(interfaces).chain(remote::egress_element(plan)).collect();
    if !all.is_empty() {
        line(text, format_args!("    oifname vmap {}", braces(all)));
    }
    line(text, format_args!("  }}"));
    let interfaces = (!plan.interfaces.is_empty()).then_some(("leg", INTERFACES));
    for (name, index) in plan.ports.iter().map(|port| (port.tap.as_str(), port.index)).chain(interfaces) {
        line(text, format_args!("  chain to_{name} {{"));
        if index == INTERFACES && plan.spec.segment.is_some() {
            line(text, format_args!("    meta mark & 0xffff0000 == {:#010x} jump afar_to_leg", mark_of(REMOTE)));
        }
        line(text, format_args!("    meta mark set meta mark & 0xffff0000 | {index:#010x}"));
        line(text, format_args!("    accept"));
        line(text, format_args!("  }}"));
    }
    // Most bridge control frames arrive here without passing the first chain. Frames that passed it have a mark.
    line(text, format_args!("  chain entering {{"));
    line(text, format_args!("    type filter hook input priority -200; policy drop;"));
    // Remote guests are served by their own node.
    line(text, format_args!("    meta mark & 0xffff0000 == {:#010x} drop", mark_of(REMOTE)));
    line(text, format_args!("    meta mark != 0 accept"));
    line(text, format_args!("  }}"));
    output_chain(text, plan);
}

/// Traffic from the node itself. A reply to one port carries that port's mark and cannot reach another, even one that
/// spoofs its address.
fn output_chain(text: &mut String, plan: &Plan<'_>) {
    line(text, format_args!("  chain leaving {{"));
    line(text, format_args!("    type filter hook output priority -200; policy drop;"));
    for interface in &plan.interfaces {
        // Frames sent on behalf of a router must not reach the router itself.
        line(text, format_args!("    oifname {} ether saddr {} drop", interface.outside, interface.mac));
    }
    let taps: Vec<&str> = plan.ports.iter().map(|port| port.tap.as_str()).collect();
    let interfaces = plan.interfaces.iter().map(|interface| interface.outside.as_str());
    let all: Vec<&str> = taps.iter().copied().chain(interfaces).collect();
    if !all.is_empty() {
        line(text, format_args!("    meta mark 0 oifname {} accept", braces(all)));
    }
    if !plan.ports.is_empty() {
        let pairs = plan.ports.iter().map(|port| format!("{:#010x} . {}", mark_of(port.index), port.tap));
        line(text, format_args!("    meta mark . oifname {} accept", braces(pairs)));
    }
    line(text, format_args!("  }}"));
}
