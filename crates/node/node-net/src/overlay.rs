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
use crate::netlink::forwarding::{self, Verb};
use crate::netlink::{Message, NetlinkSocket};
use crate::netns;
use crate::plan::Plan;
use crate::sys::in_namespace;
use crate::tools::{self, Links, Vxlan};

/// The all-zeros MAC address of flood entries, used for destinations without their own entry.
const FLOOD_MAC: Mac = Mac([0; 6]);

/// An FDB entry: the VXLAN endpoint of a MAC address, or a flood target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FdbEntry {
    mac: Mac,
    at: SocketAddr,
}

/// The FDB of a network's VXLAN device.
pub(crate) type FdbEntries = BTreeSet<FdbEntry>;

/// Whether both underlays yield the same devices. Their peers may differ.
pub(crate) fn same_transport(one: &Underlay, other: &Underlay) -> bool {
    let transport = |underlay: &Underlay| (underlay.own, underlay.tunnel_port, underlay.revision > 0);
    transport(one) == transport(other)
}

/// The FDB entries for these port locations.
pub(crate) fn stations<'p>(
    locations: impl IntoIterator<Item = &'p Arc<PortLocation>>,
    underlay: &Underlay,
) -> FdbEntries {
    let mut stations = Vec::new();
    for location in locations {
        // A node on the other IP version is unreachable.
        let peer = underlay.peers.get(&*location.node).map(|peer| peer.vxlan_endpoint);
        let Some(at) = peer.filter(|peer| underlay.own.is_some_and(|own| own.is_ipv4() == peer.is_ipv4())) else {
            continue;
        };
        stations.extend([FdbEntry { mac: Mac(location.mac), at }, FdbEntry { mac: FLOOD_MAC, at }]);
    }
    stations.into_iter().collect()
}

/// Creates, updates or removes the device according to `plan`. Returns true if it was just created and its FDB is
/// empty.
pub(crate) fn ensure_device(namespace: &str, plan: &Plan<'_>, found: &Links) -> Result<bool, NetError> {
    let remote = plan.remote;
    let existing = found.get(OVERLAY);
    let wanted = plan.spec.segment.zip(remote.underlay.own).map(|(id, own)| Vxlan::at(own, id));
    let Some(wanted) = wanted else {
        let is_described = remote.underlay.revision > 0 || plan.spec.segment.is_none();
        if existing.is_some() && is_described {
            tools::ip_batch(Some(namespace), &[format!("link delete dev {OVERLAY}")])?;
        }
        return Ok(false);
    };
    let mtu = plan.device_mtu();
    if existing.is_some_and(|link| link.vxlan.as_ref() == Some(&wanted)) {
        let done = existing.is_some_and(|it| it.up && it.mtu == u32::from(mtu) && it.master.as_deref() == Some(BRIDGE));
        let line = format!("link set dev {OVERLAY} mtu {mtu} master {BRIDGE} up");
        tools::ip_batch(Some(namespace), (!done).then_some(line).as_slice())?;
        return Ok(false);
    }
    if existing.is_some() {
        tools::ip_batch(Some(namespace), &[format!("link delete dev {OVERLAY}")])?;
    }
    create(namespace, OVERLAY, mtu, &wanted)?;
    tools::ip_batch(Some(namespace), &[format!("link set dev {OVERLAY} mtu {mtu} master {BRIDGE} up")])?;
    Ok(true)
}

/// Creates a VXLAN device, down and with an empty FDB.
///
/// It is created from the host namespace, where its socket stays. Its MTU must not be below that of adjacent devices,
/// or large frames would be dropped silently.
pub(crate) fn create(namespace: &str, device: &str, mtu: u16, vxlan: &Vxlan) -> Result<(), NetError> {
    let Vxlan { id, local, port } = vxlan;
    let command = format!(
        "link add name {device} mtu {mtu} netns {namespace} type vxlan id {id} local {local} dstport {port} nolearning"
    );
    tools::ip_batch(None, &[command])
}

/// Reads the FDB left by an earlier process. `port` is the device's UDP port.
pub(crate) fn read_fdb(namespace: &str, port: u16) -> Result<FdbEntries, NetError> {
    let entries = tools::forwarding(namespace, OVERLAY, port)?;
    Ok(entries.into_iter().map(|(mac, at)| FdbEntry { mac, at }).collect())
}

/// Updates the FDB from `had` to `wanted`.
pub(crate) fn update_fdb(namespace: &str, had: &FdbEntries, wanted: &FdbEntries) -> Result<(), NetError> {
    let change = || {
        let mut kernel = NetlinkSocket::routing()?;
        let device = kernel.ifindex(OVERLAY)?;
        kernel.send(changes(device, had, wanted))
    };
    if had == wanted {
        return Ok(());
    }
    in_namespace(&netns::path(namespace), change).map_err(NetError::io(format!("update the VXLAN FDB of {namespace}")))
}

/// The entries to delete and add, in the FDBs of the device and of its bridge.
fn changes(device: u32, had: &FdbEntries, wanted: &FdbEntries) -> Vec<Message> {
    let mut messages = Vec::new();
    for gone in had.difference(wanted) {
        messages.push(forwarding::vxlan_entry(Verb::Delete, device, gone.mac, gone.at));
        // A MAC address that only changed nodes keeps its bridge entry.
        let lowest = FdbEntry { mac: gone.mac, at: SocketAddr::from(([0; 4], 0)) };
        let is_elsewhere = wanted.range(lowest..).next().is_some_and(|station| station.mac == gone.mac);
        if gone.mac != FLOOD_MAC && !is_elsewhere {
            messages.push(forwarding::bridge_entry(Verb::Delete, device, gone.mac));
        }
    }
    for new in wanted.difference(had) {
        if new.mac == FLOOD_MAC {
            // The flood entry has several targets; any other entry has one.
            messages.push(forwarding::vxlan_entry(Verb::Append, device, new.mac, new.at));
        } else {
            // Order matters: the next process reads only the device's entries to determine which are missing.
            messages.push(forwarding::bridge_entry(Verb::Replace, device, new.mac));
            messages.push(forwarding::vxlan_entry(Verb::Replace, device, new.mac, new.at));
        }
    }
    messages
}

/// The addresses of the nodes that may send into the network, each with its ports' MAC addresses.
pub(crate) fn senders(stations: &FdbEntries) -> impl Iterator<Item = (IpAddr, Option<Mac>)> {
    stations.iter().map(|station| (station.at.ip(), Some(station.mac).filter(|mac| *mac != FLOOD_MAC)))
}
