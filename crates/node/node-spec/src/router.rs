//! A distributed router, as seen by each node that has one of its networks.
//!
//! Each node of a router has an index, which the nodes use to address each other and to share the router's external
//! address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use proto::agent::v1 as message;

use crate::VersionedState;
use crate::forwarding::PortForwarding;
use crate::ids::NetworkId;
use crate::message::{DecodeError, Result, all, bytes, id, optional, parse, parse_all, text, texts, to_u16};
use crate::qos::PortQos;

/// A router without its interfaces, which are part of its networks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterState {
    /// Its id, as a string.
    pub id: String,
    /// The VNI of its traffic between nodes; `None`: the router is node-local.
    pub segment: Option<u32>,
    /// The networks that it connects.
    pub networks: Vec<NetworkId>,
    /// This node's index; `None`: not assigned yet.
    pub node_index: Option<u16>,
    /// The router's other nodes, by index. Drivers read [`RemoteRouter::peers`](crate::RemoteRouter::peers).
    pub peers: BTreeMap<u16, String>,
    /// Whether the other nodes arrive with the port locations of its networks instead.
    pub has_network_peers: bool,
    /// Its external gateway.
    pub gateway: Option<Gateway>,
    /// Static routes: destination and next hop.
    pub routes: Vec<(IpNet, IpAddr)>,
    /// For each connected subnet, the index of the node that resolves addresses not bound to a port on any node.
    pub finders: BTreeMap<IpNet, u16>,
    /// The network that this node joins as the router's dedicated gateway node, even without a port in it.
    pub gateway_network: Option<NetworkId>,
}

/// A router's external gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    /// This node's bridge to the external network; `None`: traffic must go through other nodes.
    pub bridge: Option<String>,
    /// The VLAN of the external network.
    pub vlan: Option<u16>,
    /// The MAC address of the gateway port. Nodes of earlier releases answer with it; other nodes each use their own.
    pub mac: String,
    /// Its external addresses.
    pub addresses: Vec<IpNet>,
    /// The default next hops: at most one per IP version.
    pub next_hops: Vec<IpAddr>,
    /// Whether SNAT is applied to guests without a floating IP.
    pub snat: bool,
    /// The index of the node that answers for the router's addresses; `None`: no node can.
    pub gateway_node: Option<u16>,
    /// MTU in bytes.
    pub mtu: u16,
    /// Floating IPs of ports that are unbound or on nodes without external connectivity. The gateway node translates
    /// them.
    pub floating: Vec<FloatingAddress>,
    /// The port forwardings of floating IPs. The gateway node translates them.
    pub forwardings: Vec<PortForwarding>,
    /// The rules of its QoS policy, for all traffic but that of floating IPs.
    pub qos: Option<PortQos>,
}

/// A floating IP associated with one fixed IP of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingAddress {
    /// The floating IP.
    pub address: IpAddr,
    /// The fixed IP.
    pub fixed: IpAddr,
    /// The router that translates it.
    pub router: String,
    /// The rules of its QoS policy.
    pub qos: Option<PortQos>,
}

impl From<&FloatingAddress> for message::FloatingAddress {
    fn from(floating: &FloatingAddress) -> message::FloatingAddress {
        let FloatingAddress { address, fixed, router, qos } = floating;
        message::FloatingAddress {
            address: address.to_string(),
            fixed: fixed.to_string(),
            router: router.clone(),
            qos: qos.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<message::FloatingAddress> for FloatingAddress {
    type Error = DecodeError;
    fn try_from(floating: message::FloatingAddress) -> Result<FloatingAddress> {
        Ok(FloatingAddress {
            address: parse(&floating.address)?,
            fixed: parse(&floating.fixed)?,
            router: floating.router,
            qos: floating.qos.map(PortQos::try_from).transpose()?,
        })
    }
}

impl From<&VersionedState<RouterState>> for message::RouterState {
    fn from(router: &VersionedState<RouterState>) -> message::RouterState {
        let value = &router.value;
        let route =
            |(to, by): &(IpNet, IpAddr)| message::Route { destination: to.to_string(), next_hop: by.to_string() };
        let other = |(node_index, node): (&u16, &String)| message::RouterNode {
            number: (*node_index).into(),
            node: node.clone(),
        };
        let finder = |(range, node_index): (&IpNet, &u16)| message::Finder {
            range: range.to_string(),
            node_index: (*node_index).into(),
        };
        message::RouterState {
            id: value.id.clone(),
            revision: router.revision,
            segment: value.segment.unwrap_or_default(),
            networks: value.networks.iter().map(|network| bytes(network.as_uuid())).collect(),
            node_index: value.node_index.unwrap_or_default().into(),
            peers: value.peers.iter().map(other).collect(),
            has_network_peers: value.has_network_peers,
            gateway: value.gateway.as_ref().map(Into::into),
            routes: value.routes.iter().map(route).collect(),
            finders: value.finders.iter().map(finder).collect(),
            gateway_network: value.gateway_network.map(|network| bytes(network.as_uuid())).unwrap_or_default(),
        }
    }
}

impl TryFrom<message::RouterState> for VersionedState<RouterState> {
    type Error = DecodeError;
    fn try_from(router: message::RouterState) -> Result<VersionedState<RouterState>> {
        let route = |route: &message::Route| Ok((parse(&route.destination)?, parse(&route.next_hop)?));
        let gateway_network = (!router.gateway_network.is_empty()).then(|| id(&router.gateway_network)).transpose()?;
        let value = RouterState {
            id: router.id,
            segment: (router.segment > 0).then_some(router.segment),
            networks: router.networks.iter().map(|it| Ok(NetworkId::from_uuid(id(it)?))).collect::<Result<_>>()?,
            node_index: node_index(router.node_index)?,
            peers: router.peers.into_iter().map(|it| Ok((to_u16(it.number)?, it.node))).collect::<Result<_>>()?,
            has_network_peers: router.has_network_peers,
            gateway_network: gateway_network.map(NetworkId::from_uuid),
            gateway: router.gateway.map(TryInto::try_into).transpose()?,
            routes: router.routes.iter().map(route).collect::<Result<_>>()?,
            finders: router
                .finders
                .iter()
                .map(|it| Ok((parse(&it.range)?, to_u16(it.node_index)?)))
                .collect::<Result<_>>()?,
        };
        Ok(VersionedState::new(router.revision, value))
    }
}

/// Node indexes and VLANs start at 1; 0 means none.
fn node_index(number: u32) -> Result<Option<u16>> {
    Ok(Some(to_u16(number)?).filter(|node_index| *node_index > 0))
}

impl From<&Gateway> for message::Gateway {
    fn from(gateway: &Gateway) -> message::Gateway {
        message::Gateway {
            bridge: text(gateway.bridge.as_ref()),
            vlan: gateway.vlan.unwrap_or_default().into(),
            mac: gateway.mac.clone(),
            addresses: texts(&gateway.addresses),
            next_hops: texts(&gateway.next_hops),
            snat: gateway.snat,
            gateway_node: gateway.gateway_node.unwrap_or_default().into(),
            mtu: gateway.mtu.into(),
            floating: gateway.floating.iter().map(Into::into).collect(),
            forwardings: gateway.forwardings.iter().map(Into::into).collect(),
            qos: gateway.qos.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<message::Gateway> for Gateway {
    type Error = DecodeError;
    fn try_from(gateway: message::Gateway) -> Result<Gateway> {
        Ok(Gateway {
            bridge: optional(&gateway.bridge)?,
            vlan: node_index(gateway.vlan)?,
            mac: gateway.mac,
            addresses: parse_all(&gateway.addresses)?,
            next_hops: parse_all(&gateway.next_hops)?,
            snat: gateway.snat,
            gateway_node: node_index(gateway.gateway_node)?,
            mtu: to_u16(gateway.mtu)?,
            floating: gateway.floating.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            forwardings: all(gateway.forwardings)?,
            qos: gateway.qos.map(PortQos::try_from).transpose()?,
        })
    }
}
