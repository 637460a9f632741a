//! The overlay of a network whose frames exceed an unencrypted underlay.
//!
//! A VXLAN device that is a port of a bridge answers such a frame with an ICMP error, if it has DF or is IPv6. Any other VXLAN
//! device sends it in fragments. So the bridge's port is a veth here, and nftables forward the frames between its peer and the
//! device. The kernel never fragments VXLAN over IPv6.

use driver::Underlay;

use crate::error::NetError;
use crate::names::{DETACHED_VXLAN, OVERLAY, OVERLAY_PEER};
use crate::nft;
use crate::rtnetlink::Setting::{Mtu, NoLinkLocal, Up};
use crate::rtnetlink::{self, Change, LinkType};

/// The bytes that VXLAN over IPv4 adds to a packet.
const VXLAN_OVERHEAD_IPV4: u16 = 50;
const TABLE: &str = "netdev mainstay_overlay";

/// The devices beside the bridge's port.
pub(super) const DEVICES: [&str; 2] = [OVERLAY_PEER, DETACHED_VXLAN];

pub(super) fn is_needed(underlay: &Underlay, network_mtu: u16) -> bool {
    let underlay_mtu = underlay.unencrypted_mtu.filter(|_| underlay.own.is_some_and(|own| own.is_ipv4()));
    underlay_mtu.is_some_and(|mtu| network_mtu.saturating_add(VXLAN_OVERHEAD_IPV4) > mtu)
}

/// Creates the bridge's port, down, and connects it to the VXLAN device.
pub(super) fn connect(namespace: &str, mtu: u16) -> Result<(), NetError> {
    let settings = || vec![Mtu(mtu.into())];
    let mut changes = vec![Change::AddLink(OVERLAY, settings(), LinkType::Veth(OVERLAY_PEER, settings()))];
    for device in DEVICES {
        // With an address, it would send packets of its own into the network.
        changes.push(Change::SetLink(device, vec![NoLinkLocal]));
        changes.push(Change::SetLink(device, vec![Up]));
    }
    rtnetlink::apply(Some(namespace), &changes)?;
    let forward = |from: &str, to: &str| {
        format!("  chain {from} {{ type filter hook ingress device {from} priority 0; fwd to {to}; }}\n")
    };
    let chains = forward(OVERLAY_PEER, DETACHED_VXLAN) + &forward(DETACHED_VXLAN, OVERLAY_PEER);
    // The rules of earlier devices have their indexes.
    nft::apply(Some(namespace), &format!("table {TABLE}\ndelete table {TABLE}\ntable {TABLE} {{\n{chains}}}\n"))
}
