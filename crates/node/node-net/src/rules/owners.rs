//! Records the ports of each connection in its conntrack mark, on networks whose addresses the site assigns.
//!
//! There a guest may use any address, so it could open a connection in its neighbour's name, and then pass that
//! neighbour's security groups with replies. A reply therefore passes by state only to the port that has opened the
//! connection. The marks also select the connections that migrate with a port.

use super::end_chain;
use super::parts::{Chains, Field, Parts};
use super::sets::Set;
use crate::netlink::elements::{Family, Verdict};
use crate::plan::{Plan, PlannedPort, REMOTE};
use crate::tracked::{OPENER_MASK, OwnerMarks};

pub(super) fn add_network(parts: &mut Parts, plan: &Plan<'_>) {
    if plan.spec.has_site_addresses() {
        parts.add_verdict(Set::Owners, Field::receiver(REMOTE), Verdict::Accept);
    }
}

pub(super) fn add_port(parts: &mut Parts, plan: &Plan<'_>, port: &PlannedPort<'_>) {
    if !plan.spec.has_site_addresses() {
        return;
    }
    let OwnerMarks { opener, responder } = OwnerMarks::of(port.state.id);
    let mut chains = Chains { family: Family::Inet, text: String::new() };
    let text = &mut chains.text;
    push_line!(text, "  chain sent_by_{} {{", port.tap);
    // An ICMP error may come from a third party.
    push_line!(text, "    ct state related return");
    // For every packet, since an address may pass to another guest while its connections are tracked.
    push_line!(text, "    ct direction original ct mark set ct mark & {:#010x} | {opener:#010x}", !OPENER_MASK);
    end_chain(text, &format!("ct direction reply ct mark set ct mark & {OPENER_MASK:#010x} | {responder:#010x}"));
    push_line!(text, "  chain reply_to_{} {{", port.tap);
    end_chain(text, &format!("ct mark & {OPENER_MASK:#010x} == {opener:#010x} accept"));
    parts.chains.push(chains);
    parts.add_verdict(Set::Owners, Field::sender(port.index), Verdict::Jump(format!("sent_by_{}", port.tap)));
    parts.add_verdict(Set::Owners, Field::receiver(port.index), Verdict::Jump(format!("reply_to_{}", port.tap)));
}

/// Writes the rules of the forward chain that mark connections and accept their replies.
pub(super) fn accept_replies(text: &mut String) {
    push_line!(text, "    meta mark & 0xffff0000 vmap {}", Set::Owners);
    push_line!(text, "    ct direction reply ct state established meta mark & 0x0000ffff vmap {}", Set::Owners);
}
