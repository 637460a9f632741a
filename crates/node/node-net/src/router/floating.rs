//! Floating IPs: external addresses that each map to one port.
//!
//! The port's node answers for the address and applies stateful NAT in both directions, so the port's security groups
//! see the real source. This also covers guests behind the same router.
//!
//! A router's ports belong to several networks, each ensured separately. So each network has its own table in the
//! router's namespace.
//!
//! The gateway node takes over if the port's node has no external connection, or if the port is unbound because its
//! address is a VIP shared by guests. Other nodes send it all traffic from such an address. Connections survive a
//! change of gateway node: the translation is the same, and conntrack picks up connections mid-stream.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use driver::{FloatingAddress, NetworkId};

use super::connections::{mark_from, mark_to};
use super::outside::Uplink;
use super::shared::BY_GATEWAY_NODE;
use super::tables::{Table, Traffic};
use crate::names::ROUTER_UPLINK;
use crate::plan::{Plan, v4};

/// Floating IPs, each with the port's fixed IP.
type Floating = BTreeMap<Ipv4Addr, Ipv4Addr>;

fn pairs(all: &[FloatingAddress]) -> Floating {
    all.iter().filter_map(|floating| v4(floating.address).zip(v4(floating.fixed))).collect()
}

/// The floating IPs of a network's ports on a router.
pub(super) fn of(plan: &Plan<'_>, router: &str) -> Vec<FloatingAddress> {
    let all = plan.ports.iter().flat_map(|port| &port.state.floating);
    all.filter(|floating| floating.router == router).cloned().collect()
}

/// The NAT rules for them.
pub(super) fn table(network: NetworkId, floating: &[FloatingAddress]) -> Table {
    translating(format!("inet floating_{}", network.simple()), floating)
}

/// The rules for floating IPs that the gateway node translates.
pub(super) fn by_gateway_node(outside: Option<&Uplink<'_>>) -> Table {
    let name = "inet floating_by_anchor".to_owned(); // Released name, for compatibility.
    let outside = outside.filter(|outside| outside.is_direct);
    let all = outside.map(|outside| outside.gateway.floating.as_slice()).unwrap_or_default();
    let floating = pairs(all);
    if floating.is_empty() || outside.is_some_and(Uplink::is_gateway_node) {
        return translating(name, all);
    }
    let fixed: Vec<String> = floating.values().map(Ipv4Addr::to_string).collect();
    let fixed = fixed.join(", ");
    // After the rules for local ports, and before steering packets that appear to be for other nodes.
    let rules = [format!("    iifname \"l*\" ip saddr {{ {fixed} }} meta mark set {BY_GATEWAY_NODE}\n")];
    let text = chain("choosing", "filter hook prerouting priority -148", rules.into_iter());
    Table::new(&name, text)
}

fn translating(name: String, all: &[FloatingAddress]) -> Table {
    let floating = pairs(all);
    let mut text = String::new();
    if !floating.is_empty() {
        let arriving = floating.iter().map(|(address, fixed)| {
            format!("    ip daddr {address} ct mark set {:#x} dnat ip to {fixed}\n", mark_to(*address))
        });
        // A port with a floating IP does not need the gateway node.
        let fixed = floating.values().map(|fixed| format!("    ip saddr {fixed} meta mark set 0\n"));
        let leaving = floating.iter().map(|(address, fixed)| {
            let snat = format!("ct mark set ct mark | {:#x} snat ip to {address}", mark_from(*address));
            let uplink = ROUTER_UPLINK;
            // Guests that reach each other by floating IP see each other's floating IPs, as from outside (hairpin NAT).
            format!(
                "    ip saddr {fixed} oifname {uplink} {snat}
    ip saddr {fixed} iifname != {uplink} ct status dnat {snat}
"
            )
        });
        text = [
            chain("arriving", "nat hook prerouting priority dstnat", arriving),
            chain("choosing", "filter hook prerouting priority -149", fixed),
            chain("leaving", "nat hook postrouting priority 99", leaving),
        ]
        .concat();
    }
    Table {
        name,
        text,
        answers: floating.keys().map(|address| IpAddr::V4(*address)).collect(),
        translates: floating.iter().map(|(address, fixed)| (*address, format!("{:08x}", fixed.to_bits()))).collect(),
        qos: all.iter().filter_map(|it| Some((Traffic::Floating(it.address), it.qos?))).collect(),
    }
}

pub(super) fn chain(name: &str, kind: &str, rules: impl Iterator<Item = String>) -> String {
    format!("  chain {name} {{\n    type {kind};\n{}  }}\n", rules.collect::<String>())
}
