//! Trunks: a guest's NIC carries its own port untagged, and further ports as VLANs.
//!
//! The parent's description lists its subports, and each subport's names its parent. A node has a subport only while
//! both agree, so a new description of the parent removes subports.

use proto::agent::v1 as message;

use crate::ids::{NetworkId, PortId};
use crate::message::{DecodeError, Result, all, bytes, decode_error, id};
use crate::port::PortState;

/// The fact of a node that supports trunks.
pub const FACT: &str = "trunks";
/// The fact with the reason why a node does not.
pub const MISSING_FACT: &str = "trunks_missing";
/// The highest VLAN id of a subport. The lowest is 1.
pub const VLAN_MAX: u16 = 4094;

/// A port's role in a trunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkRole {
    /// The parent of these subports. Frames with any other tag are dropped.
    Parent(Vec<TrunkPeer>),
    /// A subport of this parent. Without documents of its own, it gets the parent's metadata.
    Subport(TrunkPeer),
}

/// A subport as seen from its parent, or the reverse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrunkPeer {
    /// The other port.
    pub port: PortId,
    /// The other port's network.
    pub network: NetworkId,
    /// The subport's VLAN id.
    pub vlan: u16,
}

impl PortState {
    /// Its subports; empty unless it is a parent.
    pub fn subports(&self) -> &[TrunkPeer] {
        match self.trunk.as_deref() {
            Some(TrunkRole::Parent(subports)) => subports,
            Some(TrunkRole::Subport(_)) | None => &[],
        }
    }

    /// Its parent, if it is a subport.
    pub fn parent(&self) -> Option<TrunkPeer> {
        match self.trunk.as_deref() {
            Some(TrunkRole::Subport(parent)) => Some(*parent),
            Some(TrunkRole::Parent(_)) | None => None,
        }
    }

    /// Whether this port and `subport` agree that it is the parent of `subport`, and on the VLAN.
    pub fn is_parent_of(&self, subport: &PortState) -> bool {
        subport.parent().is_some_and(|TrunkPeer { port, network, vlan }| {
            (port, network, subport.guest) == (self.id, self.network, self.guest)
                && self.subports().contains(&TrunkPeer { port: subport.id, network: subport.network, vlan })
        })
    }
}

impl From<&TrunkRole> for message::TrunkRole {
    fn from(role: &TrunkRole) -> message::TrunkRole {
        let peer = |peer: &TrunkPeer| message::TrunkPeer {
            port: bytes(peer.port.as_uuid()),
            network: bytes(peer.network.as_uuid()),
            vlan: peer.vlan.into(),
        };
        match role {
            TrunkRole::Parent(all) => message::TrunkRole { subports: all.iter().map(peer).collect(), parent: None },
            TrunkRole::Subport(parent) => message::TrunkRole { subports: Vec::new(), parent: Some(peer(parent)) },
        }
    }
}

impl TryFrom<message::TrunkRole> for TrunkRole {
    type Error = DecodeError;
    fn try_from(role: message::TrunkRole) -> Result<TrunkRole> {
        match role.parent {
            None => Ok(TrunkRole::Parent(all(role.subports)?)),
            Some(parent) if role.subports.is_empty() => Ok(TrunkRole::Subport(parent.try_into()?)),
            Some(_) => Err(decode_error("a subport with subports")),
        }
    }
}

impl TryFrom<message::TrunkPeer> for TrunkPeer {
    type Error = DecodeError;
    fn try_from(peer: message::TrunkPeer) -> Result<TrunkPeer> {
        let vlan = u16::try_from(peer.vlan).ok().filter(|vlan| (1..=VLAN_MAX).contains(vlan));
        Ok(TrunkPeer {
            port: PortId::from_uuid(id(&peer.port)?),
            network: NetworkId::from_uuid(id(&peer.network)?),
            vlan: vlan.ok_or_else(|| decode_error(format!("{} is not a VLAN id", peer.vlan)))?,
        })
    }
}
