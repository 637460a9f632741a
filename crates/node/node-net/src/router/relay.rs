//! Relays a router's outbound traffic through its gateway node while the gateway has an egress limit. Otherwise each of
//! its nodes could send at the full rate.
//!
//! A node routes and translates as usual, and diverts only the finished frame from its uplink to the overlay. The gateway
//! node forwards it untracked, as it does replies. So connections survive a change of the limit or of the gateway node.

use super::Router;
use super::across::has_overlay;
use super::floating::chain;
use super::outside::Uplink;
use super::qos::Class;
use super::tables::Table;
use crate::error::NetError;
use crate::names::{ROUTER_OVERLAY, ROUTER_UPLINK, router_node_mac};
use crate::rtnetlink;
use crate::tracked::snat_address;

fn is_limited(outside: &Uplink<'_>) -> bool {
    outside.gateway.qos.is_some_and(|qos| qos.egress.is_some())
}

/// The rule of the gateway node, which must not translate relayed packets again.
pub(super) fn receiving_table(outside: Option<&Uplink<'_>>) -> Table {
    let outside = outside.filter(|outside| outside.is_gateway_node() && is_limited(outside));
    let text = outside.and_then(|outside| snat_address(outside.gateway)).map(|address| {
        let rule = format!("    iifname {ROUTER_OVERLAY} ip saddr {address} notrack\n");
        chain("arriving", "filter hook prerouting priority raw", std::iter::once(rule))
    });
    Table::new("inet relay", text.unwrap_or_default())
}

/// The rule of the other nodes. A node without the physical network needs none, and one that cannot reach the gateway
/// node applies the limit itself.
pub(super) fn sending_table(router: &Router<'_>, outside: Option<&Uplink<'_>>) -> Result<Table, NetError> {
    let mut table = Table::new("netdev relay", String::new());
    if let Some(outside) = outside.filter(|outside| outside.is_direct && is_limited(outside) && has_overlay(router))
        && let Some(own) = outside.node_index
        && let Some(gateway_node) = outside.gateway.gateway_node.filter(|node| outside.others.contains(node))
        && let Some(uplink) = rtnetlink::link(Some(router.namespace), ROUTER_UPLINK)?
        && let Some(overlay) = rtnetlink::link(Some(router.namespace), ROUTER_OVERLAY)?
    {
        let mac = |device: &str, node_index: u16| router_node_mac(&router.state.id, device, node_index);
        let rules = [
            // The rules are bound to these very devices, so a new one must change the text.
            format!("    # {} {}\n", uplink.index, overlay.index),
            // The gateway node has to track the packets to its own floating IPs.
            format!("    ether daddr {} accept\n", mac(ROUTER_UPLINK, gateway_node)),
            format!(
                "    meta priority {:#x} ether saddr set {} ether daddr set {} fwd to {ROUTER_OVERLAY}\n",
                Class::GATEWAY.priority(),
                mac(ROUTER_OVERLAY, own),
                mac(ROUTER_OVERLAY, gateway_node)
            ),
        ];
        // After the rules that select the class.
        let hook = format!("filter hook egress device {ROUTER_UPLINK} priority 10");
        table.text = chain("leaving", &hook, rules.into_iter());
    }
    Ok(table)
}
