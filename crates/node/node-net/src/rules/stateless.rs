//! Ports with stateless security groups.
//!
//! Their rules run before any rule that accepts by conntrack state, and only drop: a packet that they allow continues
//! to the checks of the other end. So a stateful peer on the same node still gets its replies by state, and the
//! stateless port's rules apply to them too.
//!
//! Their packets bypass conntrack, unless the other end needs it: another local port, the node's services, or the host.
//! Routers track connections for NAT in their own namespaces.

use driver::Direction;
use ipnet::IpNet;

use super::filter::add_group_chain;
use super::parts::{Field, Parts};
use super::sets::Set;
use super::{braces, end_chain, mark_of};
use crate::names::HOST_LINK;
use crate::netlink::elements::Verdict;
use crate::plan::{INTERFACES, Plan, PlannedPort, REMOTE};

/// The chains that check each end of a packet, with that end's half of the mark.
const ENDS: [(&str, &str); 2] = [("stateless_sender", "0xffff0000"), ("stateless_receiver", "0x0000ffff")];

pub(super) fn is_stateless(port: &PlannedPort<'_>) -> bool {
    port.state.secured && port.state.stateless
}

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    parts.add(Set::TrackedMacs, [Field::Mac(plan.bridge_mac)]);
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    let macs = if is_stateless(port) { Set::StatelessMacs } else { Set::TrackedMacs };
    port.list_pair_macs().chain([port.mac]).for_each(|mac| parts.add(macs, [Field::Mac(mac)]));
    if !is_stateless(port) {
        return;
    }
    let egress = add_group_chain(parts, port, Direction::Egress);
    let ingress = add_group_chain(parts, port, Direction::Ingress);
    if plan.spec.host_access {
        for address in port.state.addresses.iter().map(IpNet::addr) {
            let set = if address.is_ipv6() { Set::StatelessHostV6 } else { Set::StatelessHostV4 };
            parts.add_verdict(set, Field::Address(address), Verdict::Jump(ingress.clone()));
        }
    }
    parts.add_marks(Set::StatelessPorts, port.index);
    parts.add_verdict(Set::StatelessRules, Field::sender(port.index), Verdict::Goto(egress));
    parts.add_verdict(Set::StatelessRules, Field::receiver(port.index), Verdict::Goto(ingress));
}

/// Rules for the raw hook. The egress port is not known there, so the destination MAC address stands for it.
pub(super) fn skip_tracking(text: &mut String, plan: &Plan<'_>) {
    if !plan.ports.iter().any(is_stateless) {
        return;
    }
    let skip = format!("ether daddr != {} notrack", Set::TrackedMacs);
    push_line!(text, "    meta mark {} {skip}", Set::StatelessPorts);
    let senders = braces([INTERFACES, REMOTE].map(|index| format!("{:#010x}", mark_of(index))));
    push_line!(text, "    meta mark {senders} ether daddr {} {skip}", Set::StatelessMacs);
}

/// Writes the chains that [`check_packets`] calls.
pub(super) fn write_chains(text: &mut String, plan: &Plan<'_>) {
    if !plan.ports.iter().any(is_stateless) {
        return;
    }
    for (chain, mask) in ENDS {
        push_line!(text, "  chain {chain} {{");
        push_line!(text, "    meta mark & {mask} vmap {}", Set::StatelessRules);
        end_chain(text, "drop");
    }
}

/// The first rules of the forward chain. Messages that match `exempt` need no rule.
pub(super) fn check_packets(text: &mut String, plan: &Plan<'_>, exempt: &str) {
    if !plan.ports.iter().any(is_stateless) {
        return;
    }
    push_line!(text, "    {exempt} accept");
    for (chain, mask) in ENDS {
        push_line!(text, "    meta mark & {mask} {} jump {chain}", Set::StatelessPorts);
    }
    if plan.spec.host_access {
        // Host traffic is routed, so it has no marks.
        push_line!(text, "    iifname {HOST_LINK} ip daddr vmap {}", Set::StatelessHostV4);
        push_line!(text, "    iifname {HOST_LINK} ip6 daddr vmap {}", Set::StatelessHostV6);
    }
}
