//! The bridge table: it marks each frame with its source and destination, and dispatches it to their checks.

use super::parts::{Field, Parts};
use super::sets::Set;
use super::{SENDER_MASK, base_chain, discovery, end_chain, flow_cache, mark_of, remote, sources, uplink};
use crate::netlink::elements::Verdict;
use crate::plan::{INTERFACES, Index, Plan, PlannedPort, REMOTE};

/// Matches frames with an 802.1Q or 802.1ad tag.
pub(super) const TAGGED: &str = "ether type { 0x8100, 0x88a8 }";

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    for interface in &plan.interfaces {
        add_device(parts, &interface.outside, INTERFACES, "to_leg".to_owned()); // compatibility
        parts.add_verdict(Set::SourceChecks, Field::Device(interface.outside.clone()), Verdict::Accept);
    }
}

pub(super) fn add_port(parts: &mut Parts, port: &PlannedPort<'_>) {
    let tap = || Field::Device(port.tap.clone());
    add_device(parts, &port.tap, port.index, name_receiver_chain(port));
    parts.add(Set::Outputs, [Field::sender(port.index), tap()]);
    // Security groups do not see tagged frames, but a guest accepts those with VLAN id 0. On a trunk, a tagged frame
    // would appear to come from the network of a subport.
    if port.state.secured || port.state.trunk.is_some() {
        parts.add(Set::Untagged, [tap()]);
    }
}

fn add_device(parts: &mut Parts, name: &str, index: Index, receiver_chain: String) {
    let device = || Field::Device(name.to_owned());
    parts.add_value(Set::Marks, [device()], Field::sender(index));
    parts.add_verdict(Set::Receivers, device(), Verdict::Goto(receiver_chain));
    parts.add(Set::Outputs, [Field::Mark(0), device()]);
}

/// The chain that marks frames for a port. Each port needs one, since a rule can combine a mark only with a constant.
pub(super) fn name_receiver_chain(port: &PlannedPort<'_>) -> String {
    format!("to_{}", port.tap)
}

pub(super) fn write_chains(text: &mut String, plan: &Plan<'_>) {
    sources::write_chains(text, plan);
    from_devices(text, plan);
    uplink::write_frame_chains(text, plan);
    remote::from_remote(text, plan);
    remote::to_remote(text, plan);
    if discovery::is_needed(plan) {
        discovery::interface_to_remote(text, plan);
        discovery::remote_to_interface(text);
    }
    to_devices(text, plan);
    flow_cache::write_mark_chains(text, plan);
}

/// Runs first on arrival, before the bridge passes the packet to conntrack.
fn from_devices(text: &mut String, plan: &Plan<'_>) {
    base_chain(text, "arriving", "filter hook prerouting priority -300; policy drop");
    if let Some(device) = plan.remote_device() {
        push_line!(text, "    iifname {device} goto from_afar"); // compatibility
    }
    // A network usually has one interface for each IP version, and a comparison is cheaper than the lookups.
    for interface in plan.interfaces.iter().take(2) {
        push_line!(text, "    iifname {} meta mark set {:#010x} accept", interface.outside, mark_of(INTERFACES));
    }
    sources::accept_plain_packets(text);
    end_chain(text, &format!("meta mark set iifname map {} goto from_device", Set::Marks));
}

fn to_devices(text: &mut String, plan: &Plan<'_>) {
    let remote = mark_of(REMOTE);
    let mark_receiver = |index: Index| format!("meta mark set meta mark & {SENDER_MASK:#x} | {index:#010x} accept");
    base_chain(text, "forwarding", "filter hook forward priority -200; policy drop");
    if let Some(device) = plan.remote_device() {
        push_line!(text, "    oifname {device} goto to_afar"); // compatibility
    }
    push_line!(text, "    {TAGGED} oifname {} drop", Set::Untagged);
    end_chain(text, &format!("oifname vmap {}", Set::Receivers));
    for port in &plan.ports {
        push_line!(text, "  chain {} {{", name_receiver_chain(port));
        end_chain(text, &mark_receiver(port.index));
    }
    push_line!(text, "  chain to_leg {{"); // compatibility
    if discovery::is_needed(plan) {
        push_line!(text, "    meta mark & 0xffff0000 == {remote:#010x} jump afar_to_leg"); // compatibility
    }
    end_chain(text, &mark_receiver(INTERFACES));
    // Most bridge control frames arrive here without passing the first chain. Frames that passed it have a mark.
    base_chain(text, "entering", "filter hook input priority -200; policy drop");
    // Remote guests are served by their own node.
    push_line!(text, "    meta mark & 0xffff0000 == {remote:#010x} drop");
    end_chain(text, "meta mark != 0 accept");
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
    end_chain(text, &format!("meta mark . oifname {} accept", Set::Outputs));
}
