//! The checks of frames that arrive from a tap: anti-spoofing, rate limits and DSCP marking.
//!
//! A port's own addresses are set elements under its mark. All else is in its [`Profile`], and ports with equal
//! profiles share their chains.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::bridge::TAGGED;
use super::parts::{DIGEST, Field, Parts};
use super::sets::Set;
use super::{braces, end_chain, uplink};
use crate::names::{METADATA, METADATA_V6, Mac};
use crate::netlink::elements::{Family, Verdict};
use crate::plan::{Plan, PlannedPort};

/// The default is a secured port without options.
#[derive(Default, PartialEq, Eq)]
struct Profile {
    is_unsecured: bool,
    is_in_trunk: bool,
    dscp: Option<u8>,
    /// The allowed address pairs with the port's own MAC address.
    ranges: Vec<IpNet>,
    /// Those with other MAC addresses.
    other_macs: BTreeMap<Mac, Vec<IpNet>>,
}

impl Profile {
    fn of(port: &PlannedPort<'_>) -> Profile {
        let mut profile = Profile {
            is_unsecured: !port.state.secured,
            is_in_trunk: port.state.trunk.is_some(),
            dscp: port.state.qos.as_ref().and_then(|qos| qos.dscp),
            ..Profile::default()
        };
        for pair in &port.state.allowed_pairs {
            match pair.mac.as_deref().map_or(Some(port.mac), Mac::parse) {
                Some(mac) if mac == port.mac => profile.ranges.push(pair.address.trunc()),
                Some(mac) => profile.other_macs.entry(mac).or_default().push(pair.address.trunc()),
                // An invalid MAC address allows nothing.
                None => {}
            }
        }
        profile
    }
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    let mark = || Field::sender(port.index);
    let tap = || Field::Device(port.tap.clone());
    let profile = Profile::of(port);
    // The kernel validates every jump of a map when one is added, so the most common profile has none.
    if profile != Profile::default() {
        let mut text = String::new();
        write_profile(&mut text, plan, &profile, DIGEST);
        let digest = parts.share_chains(Family::Bridge, &text);
        parts.add_verdict(Set::SourceChecks, tap(), Verdict::Goto(format!("from_{digest}")));
    }
    parts.add(Set::OwnMacs, [mark(), Field::Mac(port.mac)]);
    for address in port.list_addresses() {
        if let IpAddr::V6(target) = address {
            parts.add(Set::OwnV6, [mark(), Field::Address(address)]);
            parts.add(Set::OwnTargets, [mark(), Field::Target(target)]);
            continue;
        }
        parts.add(Set::OwnV4, [mark(), Field::Address(address)]);
        if profile.dscp.is_none() && !plan.spec.has_site_addresses() {
            parts.add_value(Set::PlainSources, [tap(), Field::Mac(port.mac), Field::Address(address)], mark());
        }
    }
}

/// Marks and accepts most packets with one lookup: untagged IPv4 from a port's own addresses, unless it concerns the
/// node's services. The chains of [`write_profile`] must treat these packets in the same way.
pub(super) fn accept_plain_packets(text: &mut String) {
    // Ranges, because nft 1.0.6 merges the inequalities of adjacent fields into one that either satisfies.
    let no_service = format!("ip daddr != {METADATA} th sport != 67-68 th dport != 67-68 th dport != 547");
    let source = "iifname . ether saddr . ip saddr";
    push_line!(text, "    ether type ip {no_service} meta mark set {source} map {} accept", Set::PlainSources);
}

/// Writes `from_device`, which checks a marked frame, and the chains and sets that it always needs.
pub(super) fn write_chains(text: &mut String, plan: &Plan<'_>) {
    write_limits(text);
    push_line!(text, "  chain from_device {{");
    push_line!(text, "    iifname vmap {}", Set::SourceChecks);
    end_chain(text, "goto from_default");
    write_profile(text, plan, &Profile::default(), "default");
}

/// Rate-limits requests to the node's services per port, so that one guest's flood does not delay the others.
fn write_limits(text: &mut String) {
    let syn = "tcp flags & (fin | syn | rst | ack) == syn";
    let mut rules = String::new();
    let mut limit = |service: &str, matches: &str, rate: &str| {
        // The buckets of removed ports expire.
        push_line!(text, "  set rate_{service} {{ type mark; flags dynamic, timeout; timeout 1m; gc-interval 1m; }}");
        push_line!(
            &mut rules,
            "    {matches} update @rate_{service} {{ meta mark limit rate over {rate} packets }} drop"
        );
    };
    limit("dhcp", "udp dport { 67, 547 }", "20/second burst 20");
    limit("dns", &format!("ip daddr {METADATA} udp dport 53"), "200/second burst 200");
    limit("solicitations", "icmpv6 type nd-router-solicit", "5/second burst 5");
    limit("metadata_v4", &format!("ip daddr {METADATA} {syn}"), "50/second burst 100");
    limit("metadata_v6", &format!("ip6 daddr {METADATA_V6} {syn}"), "50/second burst 100");
    push_line!(text, "  chain rate_limits {{\n{rules}  }}");
}

fn write_profile(text: &mut String, plan: &Plan<'_>, profile: &Profile, name: &str) {
    let to_bridge = format!("meta pkttype set host ether daddr set {} accept", plan.bridge_mac);
    let capture = format!("ip daddr {METADATA} {to_bridge}");
    let capture_v6 = format!("ip6 daddr {METADATA_V6} {to_bridge}");
    push_line!(text, "  chain from_{name} {{");
    if profile.is_in_trunk {
        // A subport's own tag is gone by now: this one is unknown, or a second one.
        push_line!(text, "    {TAGGED} drop");
    }
    push_line!(text, "    jump rate_limits");
    if let Some(dscp) = profile.dscp {
        push_line!(text, "    ether type ip ip dscp set {dscp}");
        push_line!(text, "    ether type ip6 ip6 dscp set {dscp}");
    }
    if profile.is_unsecured {
        push_line!(text, "    ether type ip {capture}");
        push_line!(text, "    ether type ip6 {capture_v6}");
        return end_chain(text, "accept");
    }
    let mut ranges = profile.ranges.clone();
    if plan.spec.has_site_addresses() {
        // Like a host of the site, it may use any address but the node's.
        uplink::check_frame(text, plan);
        ranges = vec![Ipv4Net::default().into(), Ipv6Net::default().into()];
    }
    let own = SourceIdentity::new(name.to_owned(), None, &ranges);
    let mut others = Vec::new();
    for (number, (mac, ranges)) in profile.other_macs.iter().enumerate() {
        push_line!(text, "    ether saddr {mac} goto from_{name}_{number}");
        others.push(SourceIdentity::new(format!("{name}_{number}"), Some(*mac), ranges));
    }
    push_line!(text, "    meta mark . ether saddr != {} drop", Set::OwnMacs);
    end_by_type(text, &own);
    for identity in &others {
        push_line!(text, "  chain from_{} {{", identity.name);
        end_by_type(text, identity);
    }
    for identity in std::iter::once(&own).chain(&others) {
        write_arp(text, identity);
        write_ip(text, identity, &capture);
        write_ip6(text, identity, &capture_v6);
    }
}

/// Matches the frame's raw EtherType: for a VLAN-tagged frame the kernel would report the inner type.
fn end_by_type(text: &mut String, SourceIdentity { name, .. }: &SourceIdentity) {
    // Not a map: older kernels cannot delete it and the chains that it names in one transaction.
    for kind in ["ip", "ip6", "arp"] {
        push_line!(text, "    ether type {kind} goto {kind}_{name}");
    }
    end_chain(text, "drop");
}

/// A source identity that a port may use: a MAC address and its IP addresses.
struct SourceIdentity {
    /// The suffix of its chain names.
    name: String,
    /// `None`: the port's own, which may also use the port's own IP addresses.
    mac: Option<Mac>,
    v4: Vec<Ipv4Net>,
    v6: Vec<Ipv6Net>,
}

impl SourceIdentity {
    /// Adds the link-local address derived from `mac`. Ranges inside larger ones are omitted, because nft rejects
    /// overlaps.
    fn new(name: String, mac: Option<Mac>, addresses: &[IpNet]) -> SourceIdentity {
        let mut v4 = Vec::new();
        let mut v6 = Vec::from_iter(mac.map(|mac| Ipv6Net::from(mac.link_local())));
        for net in addresses {
            match net {
                IpNet::V4(net) => v4.push(*net),
                IpNet::V6(net) => v6.push(*net),
            }
        }
        SourceIdentity { name, mac, v4: Ipv4Net::aggregate(&v4), v6: Ipv6Net::aggregate(&v6) }
    }

    /// Drops a packet whose `field` is neither an address of the port in `own`, nor in `ranges`.
    fn drop_foreign<T: std::fmt::Display>(&self, text: &mut String, field: &str, own: Set, ranges: &[T]) {
        let not_own = self.mac.is_none().then(|| format!("meta mark . {field} != {own} "));
        let not_paired = (!ranges.is_empty()).then(|| format!("{field} != {} ", braces(ranges)));
        push_line!(text, "    {}{}drop", not_own.unwrap_or_default(), not_paired.unwrap_or_default());
    }
}

fn write_arp(text: &mut String, SourceIdentity { name, mac, v4, .. }: &SourceIdentity) {
    let operations = "arp operation { request, reply }";
    push_line!(text, "  chain arp_{name} {{");
    if let Some(mac) = mac {
        push_line!(text, "    arp saddr ether != {mac} drop");
    } else {
        push_line!(text, "    meta mark . arp saddr ether != {} drop", Set::OwnMacs);
        push_line!(text, "    {operations} meta mark . arp saddr ip {} accept", Set::OwnV4);
    }
    // ARP probes from 0.0.0.0 are how a guest detects address conflicts.
    push_line!(text, "    arp operation request arp saddr ip 0.0.0.0 accept");
    if !v4.is_empty() {
        push_line!(text, "    {operations} arp saddr ip {} accept", braces(v4));
    }
    end_chain(text, "drop");
}

fn write_ip(text: &mut String, identity: &SourceIdentity, capture: &str) {
    push_line!(text, "  chain ip_{} {{", identity.name);
    push_line!(text, "    ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp sport 68 udp dport 67 accept");
    push_line!(text, "    udp sport 67 drop");
    identity.drop_foreign(text, "ip saddr", Set::OwnV4, &identity.v4);
    // The node answers metadata requests for any next hop, and only on this tap.
    push_line!(text, "    {capture}");
    end_chain(text, "accept");
}

fn write_ip6(text: &mut String, identity: &SourceIdentity, capture: &str) {
    let name = &identity.name;
    push_line!(text, "  chain ip6_{name} {{");
    push_line!(text, "    icmpv6 type {{ nd-router-advert, nd-redirect }} drop");
    push_line!(text, "    udp sport 547 drop");
    push_line!(text, "    icmpv6 type nd-neighbor-advert jump advert_{name}");
    push_line!(
        text,
        "    ip6 saddr :: icmpv6 type {{ nd-neighbor-solicit, nd-router-solicit, mld-listener-report, \
             mld2-listener-report }} accept"
    );
    identity.drop_foreign(text, "ip6 saddr", Set::OwnV6, &identity.v6);
    push_line!(text, "    {capture}");
    end_chain(text, "accept");
    // Neighbours cache an advertisement's target, so it must also belong to the port. It is at offset 8 in the message;
    // older nft versions have no name for it.
    push_line!(text, "  chain advert_{name} {{");
    if identity.mac.is_none() {
        push_line!(text, "    meta mark . @th,64,128 {} return", Set::OwnTargets);
    }
    for net in &identity.v6 {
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
