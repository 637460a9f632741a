//! The firewall of one network's namespace: a pure function of its plan.
//!
//! Each frame is inspected twice. The **bridge** table sees it as it arrives from a tap. It drops traffic that the port
//! may never send (a spoofed MAC or IP address, replies that only the node may send). It also marks the packet with the
//! sending port's number in the upper half of the mark and, once the bridge knows the egress port, with that port's
//! number in the lower half. The **inet** table then sees the packet with its conntrack state (bridged packets traverse
//! it because `bridge-nf-call-iptables` is on in the namespace), and dispatches on the marks to the sender's egress
//! rules and the receiver's ingress rules.
//!
//! Replies pass by conntrack state. Packets in a connection's original direction are checked every time, so removing a
//! rule also stops its connections, while other connections continue. A [`stateless`] port's rules see every packet.
//!
//! The chains depend on the network, and look its ports up in [`sets`]. Each port contributes [`parts`]: elements, and
//! chains that it shares with similar ports. A [`Ruleset`] replaces both tables, or only the parts that have changed.
//! Either takes effect in one transaction. Devices are matched by name, so rules can be installed before their devices,
//! and always are.
//!
//! For compatibility, chain names say `leg` for a router interface and `afar` for other nodes.
//!
//! Out of scope: *router* traffic (except the fixed [`router_ruleset`]), and rules on the host itself.

/// Appends a formatted line to a `&mut String`.
macro_rules! push_line {
    ($text:expr, $($format:tt)+) => { $crate::rules::line($text, format_args!($($format)+)) };
}

mod bridge;
mod discovery;
mod filter;
pub(crate) mod flow_cache;
mod members;
mod owners;
mod parts;
mod remote;
mod ruleset;
mod sets;
mod sources;
mod stateless;
mod uplink;

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(crate) use ruleset::Ruleset;

use crate::plan::Index;

/// The half of a mark that has the sender's number.
const SENDER_MASK: u32 = 0xffff_0000;

/// The rules of every router namespace: it forwards, and itself answers only pings, ARP and neighbour discovery.
pub(crate) fn router_ruleset() -> &'static str {
    "table inet mainstay
delete table inet mainstay
table inet mainstay {
  chain input {
    type filter hook input priority filter; policy drop;
    icmp type echo-request accept
    icmpv6 type { echo-request, nd-neighbor-solicit, nd-neighbor-advert } accept
  }
}
"
}

fn line(text: &mut String, content: std::fmt::Arguments<'_>) {
    text.write_fmt(content).and_then(|()| text.write_char('\n')).expect("writing to a String cannot fail");
}

/// Opens a chain that is attached to a hook.
fn base_chain(text: &mut String, name: &str, hook: &str) {
    push_line!(text, "  chain {name} {{\n    type {hook};");
}

/// Closes a chain with a final verdict.
fn end_chain(text: &mut String, verdict: &str) {
    push_line!(text, "    {verdict}\n  }}");
}

/// The mark of packets that entered through `index` and whose egress port is unknown.
pub(crate) fn mark_of(index: Index) -> u32 {
    u32::from(index) << 16
}

/// The port number in a packet's mark. `None` if the packet did not come from a port.
pub(crate) fn index_of(mark: u32) -> Option<Index> {
    let index = Index::try_from(mark >> 16).ok()?;
    (index >= crate::plan::PORTS).then_some(index)
}

/// The destination address that the node's services see on datagrams from port `index`, replacing the original one. The
/// kernel reports the destination to every socket, but marks only since Linux 5.19. The range (240.0.0.0/4) is
/// otherwise unused.
pub(crate) fn marker_address(index: Index) -> Ipv4Addr {
    let [high, low] = index.to_be_bytes();
    Ipv4Addr::new(240, 0, high, low)
}

/// The same for IPv6 datagrams. The range (100::/64) is otherwise unused.
pub(crate) fn marker_address_v6(index: Index) -> Ipv6Addr {
    Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, index)
}

/// The mark of a datagram's source port, derived from its rewritten destination address.
pub(crate) fn mark_from_address(target: IpAddr) -> Option<u32> {
    let index = match target {
        IpAddr::V4(target) => match target.octets() {
            [240, 0, high, low] => u16::from_be_bytes([high, low]),
            _ => return None,
        },
        IpAddr::V6(target) => match target.segments() {
            [0x100, 0, 0, 0, 0, 0, 0, index] => index,
            _ => return None,
        },
    };
    Some(mark_of(index))
}

/// `{ a, b }`, for use in a rule.
fn braces<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}

#[cfg(test)]
mod tests;
