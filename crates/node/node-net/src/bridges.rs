//! The host's bridges, which an operator maps to physical networks and may create or remove at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;

use driver::NetworkState;
use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};

use crate::error::NetError;
use crate::names::{self, Tag};
use crate::rtnetlink::{self, Links, PortVlans};
use crate::{netns, tunnel};

/// The netlink multicast groups for the events of links and addresses.
const RTMGRP_LINK: u32 = 1;
const RTMGRP_IPV4_IFADDR: u32 = 0x10;
const RTMGRP_IPV6_IFADDR: u32 = 0x100;

/// The state of the host's devices that all networks depend on.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HostDevices {
    /// The bridges that are up, each with its ifindex, which reveals a replacement.
    pub(crate) bridges: BTreeMap<String, u32>,
    /// Those of them that do not reach their physical network.
    pub(crate) disconnected: BTreeMap<String, NicFault>,
    /// Those that are VLAN-aware, with the VLANs of their NICs.
    vlan_aware: BTreeMap<String, PortVlans>,
    /// Their MTUs, which limit those of provider networks.
    bridge_mtus: Vec<u32>,
    /// The uplinks of routers and networks that have lost their bridge.
    detached_uplinks: BTreeSet<String>,
    /// The bridges that forward frames between a NIC and this agent's uplinks.
    pub(crate) forwarding: BTreeSet<String>,
    pub(crate) is_tunnel_up: bool,
}

impl HostDevices {
    pub(crate) fn read(tag: &Tag) -> Result<HostDevices, NetError> {
        let links = rtnetlink::links(None)?;
        let bridges = links.iter().filter(|(_, link)| link.is_bridge && link.up);
        // An uplink gets its alias together with its bridge, so one that is being created does not count.
        let detached =
            links.iter().filter(|(name, link)| tag.owns_link(name) && link.alias.is_some() && link.master.is_none());
        let mut vlan_aware = BTreeMap::new();
        for (name, _) in bridges.clone().filter(|(_, link)| link.is_vlan_aware) {
            vlan_aware.insert(name.clone(), read_nic_vlans(name, &links)?);
        }
        let uplinks = links.iter().filter(|(name, _)| tag.owns_link(name));
        let masters = uplinks.filter_map(|(_, link)| link.master.clone());
        let bridges_in_use =
            masters.filter(|bridge| links.keys().any(|name| is_nic_of(bridge, name, &links))).collect();
        Ok(HostDevices {
            vlan_aware,
            disconnected: bridges
                .clone()
                .filter_map(|(name, _)| Some((name.clone(), find_nic_fault(name, &links)?)))
                .collect(),
            bridge_mtus: bridges.clone().map(|(_, link)| link.mtu).collect(),
            bridges: bridges.map(|(name, link)| (name.clone(), link.index)).collect(),
            detached_uplinks: detached.map(|(name, _)| name.clone()).collect(),
            forwarding: bridges_in_use,
            is_tunnel_up: tunnel::find_link(tag)?.is_some_and(|link| link.up),
        })
    }

    /// Describes the ports of provider networks that have the same MAC address on a plain bridge, as a trunk's often do.
    /// Such a bridge sends the frames of all VLANs to the uplink on which it has last seen the address.
    pub(crate) fn describe_shared_macs(&self, networks: &[NetworkState]) -> Vec<String> {
        let mut owners = BTreeMap::new();
        let mut problems = BTreeMap::new();
        for network in networks {
            let bridge = network.spec.uplink.as_ref().map(|uplink| &uplink.bridge);
            let Some(bridge) = bridge.filter(|bridge| !self.vlan_aware.contains_key(*bridge)) else { continue };
            for port in &network.ports {
                let Some(other) = owners.insert((bridge, &port.mac), port.id) else { continue };
                problems.entry((bridge, &port.mac)).or_insert_with(|| {
                    format!(
                        "ports {other} and {} lose packets: both have the MAC address {}, and the host's bridge \
                         {bridge} is not VLAN-aware. Enable its vlan_filtering, or use different addresses",
                        port.id, port.mac
                    )
                });
            }
        }
        problems.into_values().collect()
    }
}

/// Why a bridge that is up does not reach its physical network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NicFault {
    #[error("the host's bridge {bridge} has no NIC. Add the NIC of the physical network to it")]
    Missing { bridge: String },
    #[error("the host's bridge {bridge} has no carrier on {nics}. Set the NIC up, and check its cable and switch port")]
    NoCarrier { bridge: String, nics: String },
    #[error("the host's bridge {bridge} has no NIC in VLAN {vlan}. Run `bridge vlan add dev {nic} vid {vlan}`")]
    NoVlan { bridge: String, nic: String, vlan: u16 },
}

/// Checks whether a bridge of the host reaches its physical network, or a VLAN on it.
pub(crate) fn check_nics(bridge: &str, vlan: Option<u16>) -> Result<Option<NicFault>, NetError> {
    let links = rtnetlink::links(None)?;
    if let Some(vlan) = vlan
        && links.get(bridge).is_some_and(|link| link.is_vlan_aware)
    {
        let nics = read_nic_vlans(bridge, &links)?;
        if !nics.values().flatten().any(|range| range.contains(&vlan))
            && let Some(nic) = nics.into_keys().next()
        {
            return Ok(Some(NicFault::NoVlan { bridge: bridge.to_owned(), nic, vlan }));
        }
    }
    Ok(find_nic_fault(bridge, &links))
}

fn is_nic_of(bridge: &str, device: &str, links: &Links) -> bool {
    !names::is_uplink(device) && links.get(device).is_some_and(|link| link.master.as_deref() == Some(bridge))
}

fn read_nic_vlans(bridge: &str, links: &Links) -> Result<PortVlans, NetError> {
    let mut ports = rtnetlink::bridge_vlans()?;
    ports.retain(|name, _| is_nic_of(bridge, name, links));
    Ok(ports)
}

/// Checks the NICs of a bridge among the host's `links`, if it is up.
fn find_nic_fault(bridge: &str, links: &Links) -> Option<NicFault> {
    let device = links.get(bridge).filter(|link| link.is_bridge && link.up)?;
    let mut nics = Vec::new();
    // The bridge's own carrier says nothing: any uplink provides one.
    for (name, link) in links {
        if is_nic_of(bridge, name, links) {
            if link.has_carrier {
                return None;
            }
            nics.push(name.as_str());
        }
    }
    let bridge = bridge.to_owned();
    if nics.is_empty() {
        // With an address the host itself is the site, as on the bridge of `mainstay up`.
        return device.addresses.is_empty().then_some(NicFault::Missing { bridge });
    }
    Some(NicFault::NoCarrier { bridge, nics: nics.join(", ") })
}

/// Opens a socket that becomes readable when a device in this thread's namespace changes.
pub(crate) fn subscribe() -> io::Result<OwnedFd> {
    subscribe_to(RTMGRP_LINK)
}

fn subscribe_to(groups: u32) -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddrNetlink::new(0, groups))?;
    Ok(socket)
}

/// Calls `notify` at once and after each change of the devices in `namespace` or on the host, on a separate thread, until it
/// returns false.
pub(crate) fn when_devices_change(
    namespace: Option<&str>,
    mut notify: impl FnMut() -> bool + Send + 'static,
) -> io::Result<()> {
    let socket = netns::enter(namespace, || subscribe_to(RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))?;
    let follow = move || {
        let mut ignored = [0; 16_384];
        let mut next = |flags| recv(&socket, &mut ignored, flags);
        while notify() {
            match next(RecvFlags::empty()) {
                // A buffer overflow also means that something has changed.
                Ok(_) | Err(Errno::NOBUFS | Errno::INTR) => {}
                Err(error) => {
                    tracing::warn!(%error, "changes of the host's devices are no longer monitored");
                    return;
                }
            }
            // Events come in bursts: drain the socket and notify once.
            while next(RecvFlags::DONTWAIT).is_ok() {}
        }
    };
    std::thread::Builder::new().name("host devices".into()).spawn(follow).map(drop)
}
