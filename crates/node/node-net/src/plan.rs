//! The plan for a network on this node: names, numbers and addresses derived from its description, without side
//! effects.
//!
//! Everything else in the crate (rules, devices, service responses) derives from a [`Plan`], so they always agree on
//! tap names and gateway locations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use driver::{
    GroupId, GroupState, NetworkId, NetworkSpec, NetworkState, PortId, PortState, RemoteState, SharedVec, Subnet,
};
use ipnet::IpNet;

use crate::error::NetError;
use crate::names::{self, Mac};

/// The smallest MTU that IPv4 allows.
const SMALLEST_MTU: u16 = 68;
/// The smallest MTU that IPv6 allows. Linux disables IPv6 on devices with less.
const SMALLEST_DEVICE_MTU: u16 = 1280;

/// A port's number in this node's part of its network, [`PORTS`] or higher. Packet marks carry it.
pub(crate) type Index = u16;

/// The number that represents router interfaces in marks.
pub(crate) const INTERFACES: Index = 1;
/// The number that represents other nodes and the physical network in marks.
pub(crate) const REMOTE: Index = 2;
/// The lowest number of a port.
pub(crate) const PORTS: Index = 3;

/// A network description and everything derived from it.
pub(crate) struct Plan<'a> {
    pub(crate) spec: &'a NetworkSpec,
    pub(crate) groups: &'a BTreeMap<GroupId, Arc<GroupState>>,
    pub(crate) remote: &'a RemoteState,
    /// The local ports, as described.
    pub(crate) described_ports: &'a SharedVec<Arc<PortState>>,
    pub(crate) bridge_mac: Mac,
    /// The local ports that it was computed for, by number.
    pub(crate) ports: Vec<PlannedPort<'a>>,
    pub(crate) interfaces: Vec<Interface>,
}

/// A port with its device and number.
pub(crate) struct PlannedPort<'a> {
    pub(crate) index: Index,
    pub(crate) tap: String,
    pub(crate) mac: Mac,
    pub(crate) state: &'a PortState,
}

impl PlannedPort<'_> {
    /// Its fixed IPs, and its link-local address.
    pub(crate) fn list_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.state.addresses.iter().map(IpNet::addr).chain([IpAddr::V6(self.mac.link_local())])
    }

    /// The MAC addresses that its allowed address pairs name.
    pub(crate) fn list_pair_macs(&self) -> impl Iterator<Item = Mac> {
        self.state.allowed_pairs.iter().filter_map(|pair| Mac::parse(pair.mac.as_deref()?))
    }
}

/// One device that joins a router to the network; it may have an address in several subnets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) router: String,
    pub(crate) outside: String,
    pub(crate) inside: String,
    pub(crate) mac: Mac,
    pub(crate) addresses: Vec<IpNet>,
}

/// The owner of a subnet's gateway address.
pub(crate) enum Gateway<'p> {
    /// The network's own bridge.
    Bridge(IpAddr),
    /// A router interface.
    Interface(IpAddr, &'p Interface),
    /// A guest on this node, whose port has the address.
    Guest,
    /// A router that the uplink reaches.
    Site,
}

impl<'a> Plan<'a> {
    /// Validates `state` and computes the plan. `indices` has a number for each of its ports.
    pub(crate) fn of(state: &'a NetworkState, indices: &BTreeMap<PortId, Index>) -> Result<Plan<'a>, NetError> {
        Plan::with_ports(state, state.ports.iter(), indices)
    }

    /// The plan for some of the local ports.
    pub(crate) fn with_ports(
        state: &'a NetworkState,
        selected: impl Iterator<Item = &'a Arc<PortState>>,
        indices: &BTreeMap<PortId, Index>,
    ) -> Result<Plan<'a>, NetError> {
        let plan = Plan::without_ports(state)?;
        let bad = |reason: String| NetError::Description { network: state.spec.id, reason };
        let mut ports = Vec::new();
        for port in selected {
            let mac = Mac::parse(&port.mac)
                .ok_or_else(|| bad(format!("port {} has the invalid MAC address {:?}", port.id, port.mac)))?;
            let index = *indices.get(&port.id).ok_or_else(|| bad(format!("port {} has no number", port.id)))?;
            ports.push(PlannedPort { index, tap: names::tap(port.id), mac, state: port });
        }
        ports.sort_by_key(|port| port.index);
        Ok(Plan { ports, ..plan })
    }

    /// The plan for the parts that do not depend on local ports.
    pub(crate) fn without_ports(state: &'a NetworkState) -> Result<Plan<'a>, NetError> {
        let spec = &*state.spec;
        let bad = |reason: String| NetError::Description { network: spec.id, reason };
        if spec.mtu < SMALLEST_MTU {
            return Err(bad(format!("its MTU {} is below {SMALLEST_MTU}", spec.mtu)));
        }
        Ok(Plan {
            spec,
            groups: &state.groups,
            remote: &state.remote,
            described_ports: &state.ports,
            bridge_mac: names::bridge_mac(spec.id),
            ports: Vec::new(),
            interfaces: interfaces(spec, bad)?,
        })
    }

    pub(crate) fn id(&self) -> NetworkId {
        self.spec.id
    }

    /// A port's domain: `own` if set, otherwise the network's.
    pub(crate) fn domain_of<'p>(&'p self, own: &'p str) -> &'p str {
        if own.is_empty() { &self.spec.domain } else { own }
    }

    /// The device MTU. Guests may be given a smaller one.
    pub(crate) fn device_mtu(&self) -> u16 {
        self.spec.mtu.max(SMALLEST_DEVICE_MTU)
    }

    /// The only device through which frames of the network enter and leave this node, if there is one.
    pub(crate) fn remote_device(&self) -> Option<&'static str> {
        if self.spec.uplink.is_some() { Some(names::UPLINK) } else { self.spec.segment.map(|_| names::OVERLAY) }
    }

    /// The owner of `subnet`'s gateway, if it has one.
    pub(crate) fn gateway(&self, subnet: &Subnet) -> Option<Gateway<'_>> {
        let address = subnet.gateway?;
        let is_it = |own: &IpNet| own.addr() == address;
        let interface = self.interfaces.iter().find(|interface| interface.addresses.iter().any(is_it));
        let has_guest = || self.described_ports.iter().any(|port| port.addresses.iter().any(is_it));
        Some(match interface {
            Some(interface) => Gateway::Interface(address, interface),
            None if has_guest() => Gateway::Guest,
            None if self.spec.uplink.is_some() => Gateway::Site,
            None => Gateway::Bridge(address),
        })
    }

    /// The source address of host traffic, as guests of `subnet` see it.
    pub(crate) fn host_source_address(&self, subnet: &Subnet) -> IpAddr {
        let own = match self.gateway(subnet) {
            Some(Gateway::Bridge(address)) => Some(address),
            Some(Gateway::Interface(..) | Gateway::Guest | Gateway::Site) | None => None,
        };
        let on_interface = |address: IpAddr| {
            self.interfaces.iter().flat_map(|interface| &interface.addresses).any(|own| own.addr() == address)
        };
        match subnet.cidr {
            IpNet::V4(range) => {
                let free = |address: &Ipv4Addr| range.contains(address) && !on_interface(IpAddr::V4(*address));
                let given = self.spec.host_address.filter(free);
                given.map(IpAddr::V4).or(own).unwrap_or(IpAddr::V4(names::METADATA))
            }
            IpNet::V6(range) => own.unwrap_or(IpAddr::V6(self.bridge_mac.address_in(range.network()))),
        }
    }

    /// The addresses that every node of the network has and answers locally.
    pub(crate) fn local_addresses(&self) -> BTreeSet<IpAddr> {
        let on_interfaces = self.interfaces.iter().flat_map(|interface| &interface.addresses).map(IpNet::addr);
        self.bridge_addresses().into_iter().chain(on_interfaces).collect()
    }

    /// All addresses of the network's bridge, except the kernel-assigned link-local one.
    pub(crate) fn bridge_addresses(&self) -> Vec<IpAddr> {
        // The metadata address comes first: the kernel uses the first address as the default source.
        let mut addresses = vec![IpAddr::V4(names::METADATA), IpAddr::V6(names::METADATA_V6)];
        for subnet in &self.spec.subnets {
            match self.gateway(subnet) {
                Some(Gateway::Bridge(address)) => addresses.push(address),
                Some(Gateway::Interface(..) | Gateway::Guest | Gateway::Site) | None => {}
            }
            if self.spec.host_access {
                addresses.push(self.host_source_address(subnet));
            }
        }
        let mut seen = BTreeSet::new();
        addresses.retain(|address| seen.insert(*address));
        addresses
    }
}

fn interfaces(state: &NetworkSpec, bad: impl Fn(String) -> NetError) -> Result<Vec<Interface>, NetError> {
    let mut interfaces: BTreeMap<(String, Mac), Interface> = BTreeMap::new();
    for interface in &state.routers {
        let mac = Mac::parse(&interface.mac).ok_or_else(|| {
            bad(format!("router {} has the invalid MAC address {:?}", interface.router, interface.mac))
        })?;
        let safe = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
        if interface.router.is_empty() || interface.router.len() > 64 || !interface.router.bytes().all(safe) {
            return Err(bad(format!("{:?} is not a valid router id", interface.router)));
        }
        let entry = interfaces.entry((interface.router.clone(), mac)).or_insert_with(|| Interface {
            router: interface.router.clone(),
            outside: names::interface_outside(&interface.router, mac),
            inside: names::interface_inside(state.id, mac),
            mac,
            addresses: Vec::new(),
        });
        entry.addresses.push(interface.address);
    }
    Ok(interfaces.into_values().collect())
}

/// Assigns each port a number, keeping earlier assignments. Numbers of removed ports are not reused soon, so an
/// in-flight packet with an old number never hits a new port's rules.
pub(crate) fn number_ports(
    before: &BTreeMap<PortId, Index>,
    next: &mut Index,
    ports: &SharedVec<Arc<PortState>>,
) -> BTreeMap<PortId, Index> {
    let mut ids: Vec<PortId> = ports.iter().map(|port| port.id).collect();
    ids.sort_unstable();
    let mut numbers: BTreeMap<PortId, Index> =
        ids.iter().filter_map(|id| before.get(id).map(|index| (*id, *index))).collect();
    for id in ids {
        assign_number(&mut numbers, next, id);
    }
    numbers
}

/// Assigns a port the next free number, unless it has one.
pub(crate) fn assign_number(numbers: &mut BTreeMap<PortId, Index>, next: &mut Index, id: PortId) {
    if numbers.contains_key(&id) {
        return;
    }
    // A bridge has at most 1,023 ports. If all numbers were taken, the port would get none and the plan would be
    // rejected.
    for _ in 0..=Index::MAX {
        let candidate = (*next).max(PORTS);
        *next = candidate.checked_add(1).unwrap_or(PORTS);
        if numbers.values().all(|taken| *taken != candidate) {
            numbers.insert(id, candidate);
            return;
        }
    }
}

/// The address, if it is IPv4.
pub(crate) fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}
