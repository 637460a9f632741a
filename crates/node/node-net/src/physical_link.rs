//! The link between the namespace of a router or provider network and the host's bridge for a physical network.
//!
//! It is a veth pair. For a VLAN, its inner end carries a VLAN device. The bridge itself is not changed.

use std::io::ErrorKind;

use crate::error::NetError;
use crate::names::{Mac, Tag};
use crate::rtnetlink::Setting::{Alias, MacAddress, Master, Mtu, Namespace, NoLinkLocal, Parent, Up};
use crate::rtnetlink::{self, Change, Link, LinkType, Links, Setting};
use crate::sys::has_ipv6;

/// The veth end that carries the VLAN device, if there is one.
const TRUNK: &str = "trunk";

/// The desired state of a link.
pub(crate) struct PhysicalLink<'a> {
    /// The id of the router or network.
    pub(crate) owner: String,
    pub(crate) namespace: &'a str,
    /// The device in the namespace that has the untagged frames.
    pub(crate) device: &'a str,
    pub(crate) mac: Mac,
    pub(crate) mtu: u32,
    pub(crate) vlan: Option<u16>,
    pub(crate) bridge_name: &'a str,
    pub(crate) bridge: Link,
}

/// The host's bridge with this name, if it exists.
pub(crate) fn find_bridge(name: &str) -> Result<Option<Link>, NetError> {
    Ok(rtnetlink::link(None, name)?.filter(|link| link.is_bridge))
}

/// Whether a namespace with the devices `found` has any part of a link.
pub(crate) fn exists(device: &str, found: &Links) -> bool {
    found.contains_key(device) || found.contains_key(TRUNK)
}

impl PhysicalLink<'_> {
    /// Whether both ends are in their desired state. `found` has the devices of the namespace.
    pub(crate) fn is_intact(&self, tag: &Tag, found: &Links) -> Result<bool, NetError> {
        let outer = rtnetlink::link(None, &tag.uplink(&self.owner))?;
        Ok(outer.is_some_and(|link| self.is_attached(&link)) && self.is_configured(found))
    }

    /// Creates, completes or reconnects the link. An intact one is not interrupted.
    pub(crate) fn ensure(&self, tag: &Tag, found: &Links) -> Result<(), NetError> {
        let end = tag.uplink(&self.owner);
        let mut outer = rtnetlink::link(None, &end)?;
        if outer.is_none() || found.get(self.device).is_none_or(|link| link.vlan != self.vlan) {
            // Deleting one end also deletes its peer and any VLAN device on it.
            rtnetlink::apply(None, outer.take().map(|_| Change::DeleteLink(&end)).as_slice())?;
            self.create(&end)?;
        }
        if !outer.as_ref().is_some_and(|link| self.is_attached(link)) {
            rtnetlink::apply(None, has_ipv6().then(|| Change::SetLink(&end, vec![NoLinkLocal])).as_slice())?;
            let mut settings = self.copy_bridge_settings();
            settings.extend([Alias(self.owner.clone()), Master(self.bridge_name), Up]);
            rtnetlink::apply(None, &[Change::SetLink(&end, settings)])?;
        }
        self.join_vlan(&end)?;
        if outer.is_none() || !self.is_configured(found) {
            let changes: Vec<_> =
                self.inner_devices().map(|name| Change::SetLink(name, vec![Mtu(self.mtu), Up])).collect();
            rtnetlink::apply(Some(self.namespace), &changes)?;
            // The queries make the kernel process the carrier changes, without which bridges drop frames.
            rtnetlink::link(None, &end)?;
            for name in self.inner_devices() {
                rtnetlink::link(Some(self.namespace), name)?;
            }
        }
        Ok(())
    }

    fn create(&self, end: &str) -> Result<(), NetError> {
        let peer = if self.vlan.is_some() { TRUNK } else { self.device };
        let pair = LinkType::Veth(peer, vec![MacAddress(self.mac), Mtu(self.mtu), Namespace(self.namespace)]);
        rtnetlink::apply(None, &[Change::AddLink(end, self.copy_bridge_settings(), pair)])?;
        let vlan = self.vlan.map(|vlan| Change::AddLink(self.device, vec![Parent(TRUNK)], LinkType::Vlan(vlan)));
        rtnetlink::apply(Some(self.namespace), vlan.as_slice())
    }

    /// A VLAN-aware bridge drops the tags of which a port is no member. Any other bridge ignores the membership.
    fn join_vlan(&self, end: &str) -> Result<(), NetError> {
        match rtnetlink::apply(None, self.vlan.map(|vlan| Change::AddBridgeVlan(end, vlan)).as_slice()) {
            // This kernel has no VLAN-aware bridges.
            Err(NetError::Io { source, .. }) if source.kind() == ErrorKind::Unsupported => Ok(()),
            result => result,
        }
    }

    /// The host's end has the bridge's own MAC address and MTU so that neither changes: a bridge adopts the lowest of
    /// its ports.
    fn copy_bridge_settings(&self) -> Vec<Setting<'_>> {
        // A bridge that has lost its last port has the address zero, which no device can be given.
        let mac = self.bridge.mac.filter(|mac| mac.0 != [0; 6]);
        mac.map(MacAddress).into_iter().chain([Mtu(self.bridge.mtu)]).collect()
    }

    /// The parent comes first, since it limits the state and the MTU of its VLAN device.
    fn inner_devices(&self) -> impl Iterator<Item = &str> {
        self.vlan.map(|_| TRUNK).into_iter().chain([self.device])
    }

    fn is_attached(&self, outer: &Link) -> bool {
        outer.is_up_on(self.bridge_name) && outer.mtu == self.bridge.mtu
    }

    fn is_configured(&self, found: &Links) -> bool {
        found.get(self.device).is_some_and(|link| link.vlan == self.vlan)
            && self.inner_devices().all(|name| found.get(name).is_some_and(|link| link.up && link.mtu == self.mtu))
    }
}
