//! A network's overlay: one VXLAN device on its bridge, with an FDB entry for each remote port.
//!
//! The device's socket stays in the host namespace, so guests never see the underlay. MAC learning is off: the control
//! plane supplies all locations. Frames for an unknown MAC address are flooded to every node of the network.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use driver::{PortLocation, Underlay};

use crate::error::NetError;
use crate::names::{BRIDGE, Mac, OVERLAY};
use crate::plan::Plan;
use crate::rtnetlink::Setting::{Master, Mtu, Namespace, Up};
use crate::rtnetlink::{self, Change, LinkType, Links, Verb, Vxlan};

/// The all-zeros MAC address of flood entries, used for destinations without their own entry.
const FLOOD_MAC: Mac = Mac([0; 6]);

/// The FDB of a network's VXLAN device: the VXLAN endpoints of MAC addresses, and flood targets.
pub(crate) type FdbEntries = BTreeSet<(Mac, SocketAddr)>;

/// Whether both underlays yield the same devices. Their peers may differ.
pub(crate) fn same_transport(one: &Underlay, other: &Underlay) -> bool {
    let transport = |underlay: &Underlay| (underlay.own, underlay.tunnel_port, underlay.revision > 0);
    transport(one) == transport(other)
}

/// The FDB entries for these port locations.
pub(crate) fn fdb_entries<'p>(
    locations: impl IntoIterator<Item = &'p Arc<PortLocation>>,
    underlay: &Underlay,
) -> FdbEntries {
    let mut entries = Vec::new();
    for location in locations {
        // A node on the other IP version is unreachable.
        let peer = underlay.peers.get(&*location.node).map(|peer| peer.vxlan_endpoint);
        let Some(at) = peer.filter(|peer| underlay.own.is_some_and(|own| own.is_ipv4() == peer.is_ipv4())) else {
            continue;
        };
        entries.extend([(Mac(location.mac), at), (FLOOD_MAC, at)]);
    }
    entries.into_iter().collect()
}

/// Creates, updates or removes the device according to `plan`. Returns true if it was just created and its FDB is
/// empty.
pub(crate) fn ensure_device(namespace: &str, plan: &Plan<'_>, found: &Links) -> Result<bool, NetError> {
    let remote = plan.remote;
    let existing = found.get(OVERLAY);
    let wanted = plan.spec.segment.zip(remote.underlay.own).map(|(id, local)| Vxlan { id, local });
    let Some(wanted) = wanted else {
        let is_described = remote.underlay.revision > 0 || plan.spec.segment.is_none();
        if existing.is_some() && is_described {
            rtnetlink::apply(Some(namespace), &[Change::DeleteLink(OVERLAY)])?;
        }
        return Ok(false);
    };
    let mtu = plan.device_mtu();
    let enslave = Change::SetLink(OVERLAY, vec![Mtu(mtu.into()), Master(BRIDGE), Up]);
    if existing.is_some_and(|link| link.vxlan == Some(wanted)) {
        let done = existing.is_some_and(|it| it.up && it.mtu == u32::from(mtu) && it.master.as_deref() == Some(BRIDGE));
        rtnetlink::apply(Some(namespace), (!done).then_some(enslave).as_slice())?;
        return Ok(false);
    }
    if existing.is_some() {
        rtnetlink::apply(Some(namespace), &[Change::DeleteLink(OVERLAY)])?;
    }
    create(namespace, OVERLAY, mtu, wanted)?;
    rtnetlink::apply(Some(namespace), &[enslave])?;
    Ok(true)
}

/// Creates a VXLAN device, down and with an empty FDB.
///
/// It is created from the host namespace, where its socket stays. Its MTU must not be below that of adjacent devices,
/// or large frames would be dropped silently.
pub(crate) fn create(namespace: &str, device: &str, mtu: u16, vxlan: Vxlan) -> Result<(), NetError> {
    let settings = vec![Mtu(mtu.into()), Namespace(namespace)];
    rtnetlink::apply(None, &[Change::AddLink(device, settings, LinkType::Vxlan(vxlan))])
}

/// Updates the FDBs of the device and of its bridge from `had` to `wanted`.
pub(crate) fn update_fdb(namespace: &str, had: &FdbEntries, wanted: &FdbEntries) -> Result<(), NetError> {
    let mut changes = Vec::new();
    for &(mac, at) in had.difference(wanted) {
        changes.push(Change::VxlanFdb(Verb::Delete, OVERLAY, mac, at));
        // A MAC address that only changed nodes keeps its bridge entry.
        let lowest = (mac, SocketAddr::from(([0; 4], 0)));
        let is_elsewhere = wanted.range(lowest..).next().is_some_and(|(other, _)| *other == mac);
        if mac != FLOOD_MAC && !is_elsewhere {
            changes.push(Change::BridgeFdb(Verb::Delete, OVERLAY, mac));
        }
    }
    for &(mac, at) in wanted.difference(had) {
        if mac == FLOOD_MAC {
            // The flood entry has several targets; any other entry has one.
            changes.push(Change::VxlanFdb(Verb::Append, OVERLAY, mac, at));
        } else {
            // Order matters: the next process reads only the device's entries to determine which are missing.
            changes.push(Change::BridgeFdb(Verb::Replace, OVERLAY, mac));
            changes.push(Change::VxlanFdb(Verb::Replace, OVERLAY, mac, at));
        }
    }
    rtnetlink::apply_batch(namespace, "update the VXLAN FDB", &changes)
}

/// The addresses of the nodes that may send into the network, each with its ports' MAC addresses.
pub(crate) fn senders(entries: &FdbEntries) -> impl Iterator<Item = (IpAddr, Option<Mac>)> {
    entries.iter().map(|(mac, at)| (at.ip(), Some(*mac).filter(|mac| *mac != FLOOD_MAC)))
}
