//! Ports with stateless security groups.
//!
//! Their rules run before any rule that accepts by conntrack state, and only drop: a packet that they allow continues
//! to the checks of the other end. So a stateful peer on the same node still gets its replies by state, and the
//! stateless port's rules apply to them too.
//!
//! Their packets bypass conntrack, unless the other end needs it: another local port, the node's services, or the host.
//! Routers track connections for NAT in their own namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{braces, mark_of};
use crate::names::{HOST_LINK, Mac};
use crate::plan::{INTERFACES, Plan, PlannedPort, REMOTE};

pub(super) fn is_stateless(port: &PlannedPort<'_>) -> bool {
    port.state.secured && port.state.stateless
}

/// The port's own MAC address, and those of its allowed address pairs.
fn macs(port: &PlannedPort<'_>) -> Vec<Mac> {
    let of_pairs = port.state.allowed_pairs.iter().filter_map(|pair| Mac::parse(pair.mac.as_deref()?));
    of_pairs.chain([port.mac]).collect()
}

/// Rules for the raw hook. The egress port is not known there, so the destination MAC address stands for it.
pub(super) fn skip_tracking(text: &mut String, plan: &Plan<'_>) {
    let (stateless, others): (Vec<_>, Vec<_>) = plan.ports.iter().partition(|port| is_stateless(port));
    if stateless.is_empty() {
        return;
    }
    let tracked: BTreeSet<Mac> = others.into_iter().flat_map(macs).chain([plan.bridge_mac]).collect();
    let senders = braces(stateless.iter().map(|port| format!("{:#010x}", mark_of(port.index))));
    push_line!(text, "    meta mark {senders} ether daddr != {} notrack", braces(&tracked));
    let receivers: BTreeSet<Mac> = stateless.into_iter().flat_map(macs).filter(|mac| !tracked.contains(mac)).collect();
    if !receivers.is_empty() {
        let senders = braces([INTERFACES, REMOTE].map(|index| format!("{:#010x}", mark_of(index))));
        push_line!(text, "    meta mark {senders} ether daddr {} notrack", braces(receivers));
    }
}

/// The first rules of the forward chain. Messages that match `exempt` need no rule.
pub(super) fn check_packets(text: &mut String, plan: &Plan<'_>, exempt: &str) {
    let ports: Vec<&PlannedPort<'_>> = plan.ports.iter().filter(|port| is_stateless(port)).collect();
    if ports.is_empty() {
        return;
    }
    let senders = ports.iter().map(|port| format!("{:#010x} : jump egress_{}", mark_of(port.index), port.tap));
    let receivers = ports.iter().map(|port| format!("{:#010x} : jump ingress_{}", port.index, port.tap));
    push_line!(text, "    {exempt} accept");
    push_line!(text, "    meta mark & 0xffff0000 vmap {}", braces(senders));
    push_line!(text, "    meta mark & 0x0000ffff vmap {}", braces(receivers));
    if !plan.spec.host_access {
        return;
    }
    // Host traffic is routed, so it has no marks.
    let mut taps: BTreeMap<IpAddr, &str> = BTreeMap::new();
    for port in &ports {
        taps.extend(port.state.addresses.iter().map(|address| (address.addr(), port.tap.as_str())));
    }
    for (family, ipv6) in [("ip", false), ("ip6", true)] {
        let of_family = taps.iter().filter(|(address, _)| address.is_ipv6() == ipv6);
        let jumps: Vec<String> = of_family.map(|(address, tap)| format!("{address} : jump ingress_{tap}")).collect();
        if !jumps.is_empty() {
            push_line!(text, "    iifname {HOST_LINK} {family} daddr vmap {}", braces(jumps));
        }
    }
}
