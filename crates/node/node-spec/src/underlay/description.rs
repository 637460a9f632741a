//! A node's description of the underlay, and its message.

use std::net::SocketAddr;

use proto::agent::v1 as message;

use super::peers::{Form, Peers};
use super::record::{Peer, Tunnel, decode_peers, encode_peers};
use crate::message::{DecodeError, Result, optional, parse, text, to_u16};

/// The VXLAN endpoints of the nodes that share networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Underlay {
    /// The revision of the cell state that this was read at.
    pub revision: u64,
    /// This node's endpoint; `None`: its networks are node-local.
    pub own: Option<SocketAddr>,
    /// This node's WireGuard port. If set, VXLAN is accepted only through the tunnel; `None`: VXLAN is unencrypted.
    pub tunnel_port: Option<u16>,
    /// The MTU of this node's WireGuard device; `None`: unchanged.
    pub tunnel_mtu: Option<u16>,
    /// Whether the WireGuard device may move into a namespace, which prevents a rollback.
    pub may_isolate_tunnel: bool,
    /// The MTU of the underlay, if that is unencrypted and a rollback is no longer possible.
    pub unencrypted_mtu: Option<u16>,
    /// The other nodes.
    pub peers: Peers,
}

impl From<&Underlay> for message::Underlay {
    fn from(underlay: &Underlay) -> message::Underlay {
        let peers = &underlay.peers;
        let listed = peers.records().filter(|record| record.0.packed.is_none()).filter_map(|record| {
            let peer = peers.endpoints(record)?;
            Some(message::Peer {
                name: record.name().to_string(),
                endpoint: peer.vxlan_endpoint.to_string(),
                tunnel: text(peer.tunnel.as_ref().map(|tunnel| tunnel.endpoint)),
                key: peer.tunnel.as_ref().map(|tunnel| tunnel.key.clone()).unwrap_or_default(),
            })
        });
        message::Underlay {
            revision: underlay.revision,
            own: text(underlay.own),
            tunnel_port: underlay.tunnel_port.unwrap_or_default().into(),
            tunnel_mtu: underlay.tunnel_mtu.unwrap_or_default().into(),
            may_isolate_tunnel: underlay.may_isolate_tunnel,
            unencrypted_mtu: underlay.unencrypted_mtu.unwrap_or_default().into(),
            peers: listed.collect(),
            has_network_peers: peers.form != Form::Listed,
            is_simulated: peers.is_simulated,
            network_peers: encode_peers(peers.records()),
        }
    }
}

impl TryFrom<message::Underlay> for Underlay {
    type Error = DecodeError;
    fn try_from(underlay: message::Underlay) -> Result<Underlay> {
        let own: Option<SocketAddr> = optional(&underlay.own)?;
        let tunnel_port = Some(to_u16(underlay.tunnel_port)?).filter(|port| *port > 0);
        let mut peers = if underlay.has_network_peers {
            Peers::with_form(own.map(|_| tunnel_port.is_some()), underlay.is_simulated)
        } else {
            Peers::default()
        };
        for message::Peer { name, endpoint, tunnel, key } in underlay.peers {
            let tunnel = optional(&tunnel)?.map(|endpoint| Tunnel { key, endpoint });
            peers.insert(&name, Peer { vxlan_endpoint: parse(&endpoint)?, tunnel });
        }
        decode_peers(&underlay.network_peers)?.into_iter().for_each(|record| peers.put(record));
        Ok(Underlay {
            revision: underlay.revision,
            own,
            tunnel_port,
            tunnel_mtu: Some(to_u16(underlay.tunnel_mtu)?).filter(|mtu| *mtu > 0),
            may_isolate_tunnel: underlay.may_isolate_tunnel,
            unencrypted_mtu: Some(to_u16(underlay.unencrypted_mtu)?).filter(|mtu| *mtu > 0),
            peers,
        })
    }
}
