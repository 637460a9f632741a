//! A network on one node. Devices, leases and rules are derived from it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ipnet::IpNet;
use proto::agent::v1 as message;

use crate::VersionedState;
use crate::group::GroupState;
use crate::ids::{GroupId, NetworkId};
use crate::location::PortTable;
use crate::message::{DecodeError, Result, all, bytes, id, optional, parse, parse_all, text, texts, to_u16};
use crate::port::PortState;
use crate::router::RouterState;
use crate::router_nodes::RouterNodeTable;
use crate::shared_vec::SharedVec;
use crate::underlay::Underlay;

/// A network without its ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkSpec {
    /// Its id.
    pub id: NetworkId,
    /// Display name.
    pub name: String,
    /// MTU in bytes.
    pub mtu: u16,
    /// Its subnets.
    pub subnets: Vec<Subnet>,
    /// Router interfaces that connect it to other networks.
    pub routers: Vec<RouterInterface>,
    /// Whether the node's host system can reach it: true for the cell's shared network.
    pub host_access: bool,
    /// The node's own address on this network, if `host_access`.
    pub host_address: Option<Ipv4Addr>,
    /// Its VXLAN VNI; `None`: the network is node-local.
    pub segment: Option<u32>,
    /// This node's connection to its physical network, if it is a provider network. It replaces the overlay.
    pub uplink: Option<Uplink>,
    /// The DNS domain of its ports, without a trailing dot; empty: none.
    pub domain: String,
}

impl NetworkSpec {
    /// A network without subnets, routers or a segment.
    pub fn minimal(id: NetworkId, name: String, mtu: u16) -> NetworkSpec {
        NetworkSpec {
            id,
            name,
            mtu,
            subnets: Vec::new(),
            routers: Vec::new(),
            host_access: false,
            host_address: None,
            segment: None,
            uplink: None,
            domain: String::new(),
        }
    }

    /// The VNI that this node uses for it. An overlay beside an uplink would close a loop through any two such nodes.
    pub fn overlay_segment(&self) -> Option<u32> {
        self.segment.filter(|_| self.uplink.is_none())
    }

    /// Whether the site assigns the addresses of its guests, so that the cell does not know them.
    pub fn has_site_addresses(&self) -> bool {
        self.uplink.is_some() && self.subnets.is_empty()
    }
}

/// The connection of a provider network to its physical network on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uplink {
    /// The host's bridge, which may not exist.
    pub bridge: String,
    /// The VLAN id; `None`: the network is flat.
    pub vlan: Option<u16>,
    /// The node's name, from which it derives its own MAC addresses on the physical network.
    pub node: String,
}

/// A subnet of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    /// Its CIDR.
    pub cidr: IpNet,
    /// The gateway address, for which a node without an uplink answers; `None`: no gateway is announced.
    pub gateway: Option<IpAddr>,
    /// Whether the node assigns addresses (IPv4: DHCP; IPv6: router advertisements with an autonomous prefix).
    pub dhcp: bool,
    /// Whether name servers are also advertised as available by DHCPv6.
    pub dhcpv6: bool,
    /// Whether the node advertises that addresses come from DHCPv6 instead of SLAAC.
    pub managed: bool,
    /// Whether the node leases addresses of this subnet by DHCPv6.
    pub leased: bool,
    /// Name servers announced to guests.
    pub dns: Vec<IpAddr>,
    /// Host routes announced to guests: (destination, next hop).
    pub routes: Vec<(IpNet, IpAddr)>,
}

impl Subnet {
    /// A subnet with DHCP, and without a gateway.
    pub fn minimal(cidr: IpNet) -> Subnet {
        Subnet {
            cidr,
            gateway: None,
            dhcp: true,
            dhcpv6: false,
            managed: false,
            leased: false,
            dns: Vec::new(),
            routes: Vec::new(),
        }
    }
}

/// A router interface on this network, set up on every node with ports on the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterInterface {
    /// The router's API id, as a string.
    pub router: String,
    /// The router's address in this network, with prefix length.
    pub address: IpNet,
    /// The MAC address of this interface.
    pub mac: String,
}

/// The desired state of a network on this node, assembled for a driver.
///
/// It is always complete, so applying it is idempotent. Successive states share the unchanged parts of their ports,
/// members and locations, so a driver finds the changes without reading the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkState {
    /// Orders the states of one network within one agent process: a driver ignores a state older than its own.
    pub version: u64,
    /// The network itself.
    pub spec: Arc<NetworkSpec>,
    /// Its ports on this node, in no particular order.
    pub ports: SharedVec<Arc<PortState>>,
    /// Groups that the rules of its ports may refer to; may include others.
    pub groups: BTreeMap<GroupId, Arc<GroupState>>,
    /// Its state on other nodes.
    pub remote: RemoteState,
}

/// A node's view of one network on other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteState {
    /// The VXLAN endpoints of the nodes.
    pub underlay: Arc<Underlay>,
    /// The network's ports on other nodes; `None`: not received yet, so the existing setup is left in place.
    pub locations: Option<PortTable>,
    /// The routers attached to the network, by id.
    pub routers: BTreeMap<String, RemoteRouter>,
}

/// A router and the ports behind it on other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteRouter {
    /// The router. Of two descriptions, the one with the higher revision wins.
    pub state: VersionedState<RouterState>,
    /// The ports on other nodes of each of its networks, in their order; `None`: not received yet.
    pub locations: Option<Vec<PortTable>>,
    /// Its nodes in each of its networks; `None`: only `state` lists them.
    pub nodes: Option<Vec<RouterNodeTable>>,
}

impl RemoteRouter {
    /// The router's other nodes, by index.
    pub fn peers(&self) -> BTreeMap<u16, String> {
        let Some(tables) = &self.nodes else { return self.state.value.peers.clone() };
        let all = tables.iter().flat_map(RouterNodeTable::iter);
        let others = all.filter(|(index, _)| Some(*index) != self.state.value.node_index);
        others.map(|(index, node)| (index, node.to_owned())).collect()
    }
}

impl From<&VersionedState<NetworkSpec>> for message::NetworkState {
    fn from(network: &VersionedState<NetworkSpec>) -> message::NetworkState {
        let value = &network.value;
        message::NetworkState {
            id: bytes(value.id.as_uuid()),
            revision: network.revision,
            name: value.name.clone(),
            mtu: value.mtu.into(),
            subnets: value.subnets.iter().map(Into::into).collect(),
            routers: value.routers.iter().map(Into::into).collect(),
            host_access: value.host_access,
            host_address: text(value.host_address),
            segment: value.segment.unwrap_or_default(),
            uplink: value.uplink.as_ref().map(Into::into),
            domain: value.domain.clone(),
        }
    }
}

impl TryFrom<message::NetworkState> for VersionedState<NetworkSpec> {
    type Error = DecodeError;
    fn try_from(network: message::NetworkState) -> Result<VersionedState<NetworkSpec>> {
        let value = NetworkSpec {
            id: NetworkId::from_uuid(id(&network.id)?),
            name: network.name,
            mtu: to_u16(network.mtu)?,
            subnets: all(network.subnets)?,
            routers: all(network.routers)?,
            host_access: network.host_access,
            host_address: optional(&network.host_address)?,
            segment: (network.segment > 0).then_some(network.segment),
            uplink: network.uplink.map(Uplink::try_from).transpose()?,
            domain: network.domain,
        };
        Ok(VersionedState::new(network.revision, value))
    }
}

impl From<&Uplink> for message::Uplink {
    fn from(uplink: &Uplink) -> message::Uplink {
        message::Uplink {
            bridge: uplink.bridge.clone(),
            vlan: uplink.vlan.unwrap_or_default().into(),
            node: uplink.node.clone(),
        }
    }
}

impl TryFrom<message::Uplink> for Uplink {
    type Error = DecodeError;
    fn try_from(uplink: message::Uplink) -> Result<Uplink> {
        let vlan = to_u16(uplink.vlan)?;
        Ok(Uplink { bridge: uplink.bridge, vlan: (vlan > 0).then_some(vlan), node: uplink.node })
    }
}

impl From<&Subnet> for message::SubnetState {
    fn from(subnet: &Subnet) -> message::SubnetState {
        let route =
            |(to, by): &(IpNet, IpAddr)| message::Route { destination: to.to_string(), next_hop: by.to_string() };
        message::SubnetState {
            cidr: subnet.cidr.to_string(),
            gateway: text(subnet.gateway),
            dhcp: subnet.dhcp,
            dhcpv6: subnet.dhcpv6,
            managed: subnet.managed,
            leased: subnet.leased,
            dns: texts(&subnet.dns),
            routes: subnet.routes.iter().map(route).collect(),
        }
    }
}

impl TryFrom<message::SubnetState> for Subnet {
    type Error = DecodeError;
    fn try_from(subnet: message::SubnetState) -> Result<Subnet> {
        let route = |route: &message::Route| Ok((parse(&route.destination)?, parse(&route.next_hop)?));
        Ok(Subnet {
            cidr: parse(&subnet.cidr)?,
            gateway: optional(&subnet.gateway)?,
            dhcp: subnet.dhcp,
            dhcpv6: subnet.dhcpv6,
            managed: subnet.managed,
            leased: subnet.leased,
            dns: parse_all(&subnet.dns)?,
            routes: subnet.routes.iter().map(route).collect::<Result<_>>()?,
        })
    }
}

impl From<&RouterInterface> for message::RouterInterface {
    fn from(interface: &RouterInterface) -> message::RouterInterface {
        message::RouterInterface {
            router: interface.router.clone(),
            address: interface.address.to_string(),
            mac: interface.mac.clone(),
        }
    }
}

impl TryFrom<message::RouterInterface> for RouterInterface {
    type Error = DecodeError;
    fn try_from(interface: message::RouterInterface) -> Result<RouterInterface> {
        Ok(RouterInterface { router: interface.router, address: parse(&interface.address)?, mac: interface.mac })
    }
}
