//! A network's overlay: one VXLAN device on its bridge, with an FDB entry for each remote port.
//!
//! The device's socket stays on the host or in the tunnel's namespace, so guests never see the underlay. MAC learning is off: the control
//! plane supplies all locations. Frames for an unknown MAC address are flooded to every node of the network.

mod detached;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use driver::{PortLocation, PortTable, Underlay};

use crate::error::NetError;
use crate::guard;
use crate::locations::Counts;
use crate::names::{BRIDGE, DETACHED_VXLAN, Mac, OVERLAY, Tag};
use crate::plan::Plan;
use crate::rtnetlink::Setting::{Master, Mtu, Namespace, Up};
use crate::rtnetlink::{self, Change, LinkType, Links, Verb, Vxlan};

/// The all-zeros MAC address of flood entries, used for destinations without their own entry.
const FLOOD_MAC: Mac = Mac([0; 6]);

/// The FDB of a network's VXLAN device: the VXLAN endpoints of MAC addresses, and flood targets.
pub(crate) type FdbEntries = BTreeSet<(Mac, SocketAddr)>;

/// Whether both underlays yield the same devices. Their peers may differ.
pub(crate) fn same_transport(one: &Underlay, other: &Underlay) -> bool {
    let transport =
        |underlay: &Underlay| (underlay.own, underlay.tunnel_port, underlay.unencrypted_mtu, underlay.revision > 0);
    transport(one) == transport(other)
}

/// The FDB entries for one port.
fn entries_of(location: &PortLocation, underlay: &Underlay) -> impl Iterator<Item = (Mac, SocketAddr)> + use<> {
    let peer = underlay.peers.get(&location.node).map(|peer| peer.vxlan_endpoint);
    // A node on the other IP version is unreachable.
    let at = peer.filter(|peer| underlay.own.is_some_and(|own| own.is_ipv4() == peer.is_ipv4()));
    at.map(|at| [(Mac(location.mac), at), (FLOOD_MAC, at)]).into_iter().flatten()
}

/// The FDB of a network, with the state that it derives from.
pub(crate) struct Fdb {
    locations: PortTable,
    underlay: Arc<Underlay>,
    nodes: Counts<Arc<str>>,
    entries: Counts<(Mac, SocketAddr)>,
}

impl Fdb {
    pub(crate) fn of(locations: &PortTable, underlay: &Arc<Underlay>) -> Fdb {
        let (mut nodes, mut entries) = (Counts::default(), Counts::default());
        for location in locations.iter() {
            entries_of(&location, underlay).for_each(|entry| entries.add(entry));
            nodes.add(location.node);
        }
        Fdb { locations: locations.clone(), underlay: Arc::clone(underlay), nodes, entries }
    }

    pub(crate) fn entries(&self) -> FdbEntries {
        self.entries.keys().copied().collect()
    }

    pub(crate) fn has_transport_of(&self, underlay: &Underlay) -> bool {
        same_transport(&self.underlay, underlay)
    }

    /// Advances to a new state. Returns the affected entries before and after: those that share a MAC address with a
    /// changed port, and the flood entries that share its host address.
    pub(crate) fn update(&mut self, locations: &PortTable, underlay: &Arc<Underlay>) -> (FdbEntries, FdbEntries) {
        let diff = locations.differences(&self.locations);
        diff.removed.iter().for_each(|location| self.nodes.remove(Arc::clone(&location.node)));
        if underlay.peers.differences(&self.underlay.peers).iter().any(|peer| self.nodes.contains(peer.name)) {
            // Ports that stay have a new endpoint, as after a boot of their host.
            let before = std::mem::replace(self, Fdb::of(locations, underlay));
            return (before.entries(), self.entries());
        }
        let removed: Vec<_> = diff.removed.iter().flat_map(|location| entries_of(location, &self.underlay)).collect();
        let added: Vec<_> = diff.added.iter().flat_map(|location| entries_of(location, underlay)).collect();
        let changed: FdbEntries = removed.iter().chain(&added).copied().collect();
        let before = self.related_to(&changed);
        removed.into_iter().for_each(|entry| self.entries.remove(entry));
        added.into_iter().for_each(|entry| self.entries.add(entry));
        diff.added.into_iter().for_each(|location| self.nodes.add(location.node));
        (self.locations, self.underlay) = (locations.clone(), Arc::clone(underlay));
        (before, self.related_to(&changed))
    }

    fn related_to(&self, changed: &FdbEntries) -> FdbEntries {
        let mut related = FdbEntries::new();
        for &(mac, at) in changed {
            let host = (mac == FLOOD_MAC).then(|| at.ip());
            let lowest = SocketAddr::new(host.unwrap_or(IpAddr::from([0_u8; 4])), 0);
            let following = self.entries.keys_from((mac, lowest)..).copied();
            related
                .extend(following.take_while(|(other, to)| *other == mac && host.is_none_or(|host| host == to.ip())));
        }
        related
    }
}

/// The name of the network's VXLAN device.
pub(crate) fn name_vxlan_device(plan: &Plan<'_>) -> &'static str {
    if detached::is_needed(&plan.remote.underlay, plan.device_mtu()) { DETACHED_VXLAN } else { OVERLAY }
}

/// The parameters of the VXLAN device among a network's devices.
pub(crate) fn find_vxlan(found: &Links) -> Option<Vxlan> {
    [OVERLAY, DETACHED_VXLAN].into_iter().find_map(|name| found.get(name)?.vxlan)
}

/// Whether the network's overlay has its devices, and they are up.
pub(crate) fn is_up(plan: &Plan<'_>, found: &Links) -> bool {
    let are_others_up = || detached::DEVICES.iter().all(|name| found.get(*name).is_some_and(|link| link.up));
    found.get(OVERLAY).is_some_and(|link| link.is_up_on(BRIDGE))
        && (name_vxlan_device(plan) == OVERLAY || are_others_up())
}

/// Creates, updates or removes the devices according to `plan`. Returns true if they were just created and the FDB is
/// empty.
pub(crate) fn ensure_device(tag: &Tag, namespace: &str, plan: &Plan<'_>, found: &Links) -> Result<bool, NetError> {
    let remote = plan.remote;
    let existing = [OVERLAY, DETACHED_VXLAN].into_iter().filter(|name| found.contains_key(*name));
    let removals: Vec<_> = existing.map(Change::DeleteLink).collect();
    let wanted = plan.spec.overlay_segment().zip(remote.underlay.own).map(|(id, local)| Vxlan { id, local });
    let Some(wanted) = wanted else {
        let is_described = remote.underlay.revision > 0 || plan.spec.overlay_segment().is_none();
        if is_described {
            rtnetlink::apply(Some(namespace), &removals)?;
        }
        return Ok(false);
    };
    let mtu = plan.device_mtu();
    let device = name_vxlan_device(plan);
    // A device that has left the bridge is replaced: the bridge has dropped its FDB entries, and only the device's own
    // entries are compared.
    if found.get(device).is_some_and(|link| link.vxlan == Some(wanted)) && is_up(plan, found) {
        let all = [OVERLAY].into_iter().chain(detached::DEVICES);
        let outdated = all.filter(|name| found.get(*name).is_some_and(|link| link.mtu != u32::from(mtu)));
        let changes: Vec<_> = outdated.map(|name| Change::SetLink(name, vec![Mtu(mtu.into())])).collect();
        rtnetlink::apply(Some(namespace), &changes)?;
        return Ok(false);
    }
    rtnetlink::apply(Some(namespace), &removals)?;
    let socket_namespace = guard::vxlan_endpoint(tag, &remote.underlay).and_then(|endpoint| endpoint.namespace);
    create(namespace, device, mtu, wanted, socket_namespace.as_deref())?;
    if device == DETACHED_VXLAN {
        detached::connect(namespace, mtu)?;
    }
    // Last, so that the next process replaces devices that are incomplete.
    rtnetlink::apply(Some(namespace), &[Change::SetLink(OVERLAY, vec![Master(BRIDGE), Up])])?;
    Ok(true)
}

/// Creates a VXLAN device, down and with an empty FDB.
///
/// It is created from `socket_namespace` or the host, where its socket stays. Its MTU must not be below that of adjacent devices,
/// or large frames would be dropped silently.
pub(crate) fn create(
    namespace: &str,
    device: &str,
    mtu: u16,
    vxlan: Vxlan,
    socket_namespace: Option<&str>,
) -> Result<(), NetError> {
    let settings = vec![Mtu(mtu.into()), Namespace(namespace)];
    rtnetlink::apply(socket_namespace, &[Change::AddLink(device, settings, LinkType::Vxlan(vxlan))])
}

/// Updates the FDBs of the VXLAN `device` and of its bridge from `had` to `wanted`.
pub(crate) fn update_fdb(namespace: &str, device: &str, had: &FdbEntries, wanted: &FdbEntries) -> Result<(), NetError> {
    let mut changes = Vec::new();
    for &(mac, at) in had.difference(wanted) {
        changes.push(Change::VxlanFdb(Verb::Delete, device, mac, at));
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
            changes.push(Change::VxlanFdb(Verb::Append, device, mac, at));
        } else {
            // Order matters: the next process reads only the device's entries to determine which are missing.
            changes.push(Change::BridgeFdb(Verb::Replace, OVERLAY, mac));
            changes.push(Change::VxlanFdb(Verb::Replace, device, mac, at));
        }
    }
    rtnetlink::apply_batch(namespace, "update the VXLAN FDB", &changes)
}

/// The addresses of the nodes that may send into the network, each with its ports' MAC addresses.
pub(crate) fn senders(entries: &FdbEntries) -> impl Iterator<Item = (IpAddr, Option<Mac>)> {
    entries.iter().map(|(mac, at)| (at.ip(), Some(*mac).filter(|mac| *mac != FLOOD_MAC)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{hosts, samples};

    /// Ports by number, each with its host and the last byte of its MAC address.
    fn table(ports: &[(u8, usize, u8)]) -> PortTable {
        let location = |(number, host, mac): &(u8, usize, u8)| PortLocation {
            mac: [2, 0, 0, 0, 0, *mac],
            ..hosts::port_location(&samples::port(1, *number), *host)
        };
        ports.iter().map(location).collect()
    }

    #[test]
    fn fdb_differences_add_up_to_the_whole_fdb() {
        let states = [
            (table(&[(1, 1, 1), (2, 1, 2), (3, 2, 3)]), 3),
            // A port takes the MAC address of one that has not been removed yet.
            (table(&[(1, 1, 1), (2, 1, 2), (3, 2, 3), (4, 1, 3)]), 3),
            // A host loses its last port, and is no longer a peer.
            (table(&[(1, 1, 1), (2, 1, 2), (4, 1, 3)]), 2),
            // A port migrates to a host that becomes a peer later.
            (table(&[(1, 3, 1), (2, 1, 2), (4, 1, 3)]), 2),
            (table(&[(1, 3, 1), (2, 1, 2), (4, 1, 3)]), 4),
        ];
        let (mut fdb, mut kernel) = (Fdb::of(&table(&[]), &hosts::underlay(0, 1)), FdbEntries::new());
        let mut affected = Vec::new();
        for (locations, peers) in states {
            let underlay = hosts::underlay(0, peers);
            let (before, now) = fdb.update(&locations, &underlay);
            kernel = &(&kernel - &before) | &now;
            assert_eq!(kernel, Fdb::of(&locations, &underlay).entries());
            affected.push(now.len());
        }
        assert_eq!(affected, [5, 3, 1, 1, 5]);
    }
}
