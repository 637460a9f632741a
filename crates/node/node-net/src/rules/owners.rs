//! Records the ports of each connection in its conntrack mark, on networks whose addresses the site assigns.
//!
//! There a guest may use any address, so it could open a connection in its neighbour's name, and then pass that
//! neighbour's security groups with replies. A reply therefore passes by state only to the port that has opened the
//! connection. The marks also select the connections that migrate with a port.

use super::{braces, end_chain, mark_of};
use crate::plan::{Plan, REMOTE};
use crate::tracked::{OPENER_MASK, OwnerMarks};

pub(super) fn write_chains(text: &mut String, plan: &Plan<'_>) {
    for port in &plan.ports {
        let OwnerMarks { opener, responder } = OwnerMarks::of(port.state.id);
        push_line!(text, "  chain sent_by_{} {{", port.tap);
        // An ICMP error may come from a third party.
        push_line!(text, "    ct state related return");
        // For every packet, since an address may pass to another guest while its connections are tracked.
        push_line!(text, "    ct direction original ct mark set ct mark & {:#010x} | {opener:#010x}", !OPENER_MASK);
        end_chain(text, &format!("ct direction reply ct mark set ct mark & {OPENER_MASK:#010x} | {responder:#010x}"));
        push_line!(text, "  chain reply_to_{} {{", port.tap);
        end_chain(text, &format!("ct mark & {OPENER_MASK:#010x} == {opener:#010x} accept"));
    }
}

/// Writes the rules of the forward chain that mark connections and accept their replies.
pub(super) fn accept_replies(text: &mut String, plan: &Plan<'_>) {
    if plan.ports.is_empty() {
        return;
    }
    let senders = plan.ports.iter().map(|port| format!("{:#010x} : jump sent_by_{}", mark_of(port.index), port.tap));
    push_line!(text, "    meta mark & 0xffff0000 vmap {}", braces(senders));
    let receivers = plan.ports.iter().map(|port| format!("{:#010x} : jump reply_to_{}", port.index, port.tap));
    let receivers = braces(receivers.chain([format!("{REMOTE:#010x} : accept")]));
    push_line!(text, "    ct direction reply ct state established meta mark & 0x0000ffff vmap {receivers}");
}
