//! A node's view of its peers, for networks that span several nodes.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use proto::agent::v1 as message;

use crate::ids::{NetworkId, PortId};
use crate::message::{DecodeError, Result, bytes, decode_error, id, optional, parse, to_u16};

/// The VXLAN endpoints of the nodes that share networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Underlay {
    /// The revision of the cell state that this was read at.
    pub revision: u64,
    /// This node's endpoint; `None`: its networks are node-local.
    pub own: Option<SocketAddr>,
    /// This node's WireGuard port. If set, VXLAN is accepted only through the tunnel; `None`: VXLAN is unencrypted.
    pub tunnel_port: Option<u16>,
    /// The other nodes, by name.
    pub peers: BTreeMap<String, Peer>,
}

/// The endpoints of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its VXLAN endpoint.
    pub vxlan_endpoint: SocketAddr,
    /// The WireGuard tunnel to it, if VXLAN traffic is encrypted.
    pub tunnel: Option<Tunnel>,
}

/// A WireGuard tunnel to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    /// The node's public key, in WireGuard's format.
    pub key: String,
    /// Its WireGuard endpoint.
    pub endpoint: SocketAddr,
}

/// A guest's port on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortLocation {
    /// The port.
    pub port: PortId,
    /// The node that it is on.
    pub node: Arc<str>,
    /// Its MAC address.
    pub mac: [u8; 6],
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// The host name assigned to its guest.
    pub host_name: String,
    /// The domain of the host name, without a trailing dot; empty: the network's domain.
    pub domain: String,
    /// The owning project; empty: unknown, so the name does not resolve for any guest.
    pub project: String,
}

/// An update of a network's ports on other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortLocations {
    /// The network.
    pub network: NetworkId,
    /// The revision of the cell state that this was read at.
    pub revision: u64,
    /// Whether this is the complete list at that revision.
    pub is_complete: bool,
    /// The locations of the ports.
    pub ports: Vec<Arc<PortLocation>>,
    /// Ports that are no longer on any other node.
    pub removed: Vec<PortId>,
}

impl From<&Underlay> for message::Underlay {
    fn from(underlay: &Underlay) -> message::Underlay {
        let peer = |(name, peer): (&String, &Peer)| message::Peer {
            name: name.clone(),
            endpoint: peer.vxlan_endpoint.to_string(),
            tunnel: peer.tunnel.as_ref().map(|tunnel| tunnel.endpoint.to_string()).unwrap_or_default(),
            key: peer.tunnel.as_ref().map(|tunnel| tunnel.key.clone()).unwrap_or_default(),
        };
        message::Underlay {
            revision: underlay.revision,
            own: underlay.own.map(|own| own.to_string()).unwrap_or_default(),
            tunnel_port: underlay.tunnel_port.unwrap_or_default().into(),
            peers: underlay.peers.iter().map(peer).collect(),
        }
    }
}

impl TryFrom<message::Underlay> for Underlay {
    type Error = DecodeError;
    fn try_from(underlay: message::Underlay) -> Result<Underlay> {
        let peer = |peer: message::Peer| {
            let endpoint = optional(&peer.tunnel)?;
            let tunnel = endpoint.map(|endpoint| Tunnel { key: peer.key, endpoint });
            Ok((peer.name, Peer { vxlan_endpoint: parse(&peer.endpoint)?, tunnel }))
        };
        Ok(Underlay {
            revision: underlay.revision,
            own: optional(&underlay.own)?,
            tunnel_port: Some(to_u16(underlay.tunnel_port)?).filter(|port| *port > 0),
            peers: underlay.peers.into_iter().map(peer).collect::<Result<_>>()?,
        })
    }
}

impl From<&PortLocation> for message::PortLocation {
    fn from(location: &PortLocation) -> message::PortLocation {
        let octets = |address: &IpAddr| match address {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        };
        message::PortLocation {
            port: bytes(location.port.as_uuid()),
            node: location.node.to_string(),
            mac: Bytes::copy_from_slice(&location.mac),
            addresses: location.addresses.iter().map(octets).collect(),
            host_name: location.host_name.clone(),
            domain: location.domain.clone(),
            project: location.project.clone(),
        }
    }
}

impl TryFrom<message::PortLocation> for PortLocation {
    type Error = DecodeError;
    fn try_from(location: message::PortLocation) -> Result<PortLocation> {
        let address = |octets: &Bytes| match octets.len() {
            4 => <[u8; 4]>::try_from(&**octets).map(IpAddr::from).map_err(|_| decode_error("an address")),
            _ => <[u8; 16]>::try_from(&**octets)
                .map(IpAddr::from)
                .map_err(|_| decode_error(format!("an address of {} bytes", octets.len()))),
        };
        Ok(PortLocation {
            port: PortId::from_uuid(id(&location.port)?),
            node: location.node.into(),
            mac: <[u8; 6]>::try_from(&*location.mac)
                .map_err(|_| decode_error("a MAC address that is not 6 bytes long"))?,
            addresses: location.addresses.iter().map(address).collect::<Result<_>>()?,
            host_name: location.host_name,
            domain: location.domain,
            project: location.project,
        })
    }
}

impl From<&PortLocations> for message::NetworkPortLocations {
    fn from(locations: &PortLocations) -> message::NetworkPortLocations {
        message::NetworkPortLocations {
            network: bytes(locations.network.as_uuid()),
            revision: locations.revision,
            is_complete: locations.is_complete,
            ports: locations.ports.iter().map(|location| (&**location).into()).collect(),
            removed: locations.removed.iter().map(|port| bytes(port.as_uuid())).collect(),
        }
    }
}

impl TryFrom<message::NetworkPortLocations> for PortLocations {
    type Error = DecodeError;
    fn try_from(locations: message::NetworkPortLocations) -> Result<PortLocations> {
        Ok(PortLocations {
            network: NetworkId::from_uuid(id(&locations.network)?),
            revision: locations.revision,
            is_complete: locations.is_complete,
            ports: locations
                .ports
                .into_iter()
                .map(|location| Ok(Arc::new(location.try_into()?)))
                .collect::<Result<_>>()?,
            removed: locations.removed.iter().map(|port| Ok(PortId::from_uuid(id(port)?))).collect::<Result<_>>()?,
        })
    }
}
