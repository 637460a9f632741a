//! Identifiers: ids and MAC addresses.

use std::fmt;
use std::str::FromStr;

use world::World;

pub use auth::ProjectId;
pub use node_spec::{GroupId, NetworkId, PortId};

world::uuid_id! {
    /// A subnet, as in the API.
    pub struct SubnetId;
}

world::uuid_id! {
    /// A rule of a security group, as in the API.
    pub struct RuleId;
}

world::uuid_id! {
    /// A router, as in the API.
    pub struct RouterId;
}

world::uuid_id! {
    /// A floating IP, as in the API.
    pub struct FloatingIpId;
}

world::uuid_id! {
    /// An RBAC policy, as in the API.
    pub struct PolicyId;
}

world::uuid_id! {
    /// A subnet pool, as in the API.
    pub struct SubnetPoolId;
}

world::uuid_id! {
    /// An address scope, as in the API.
    pub struct AddressScopeId;
}

world::uuid_id! {
    /// An address group, as in the API.
    pub struct AddressGroupId;
}

impl AddressGroupId {
    /// The id under which nodes know its addresses. They treat them as the members of a security group.
    pub fn on_nodes(self) -> GroupId {
        GroupId::from_uuid(*self.as_uuid())
    }
}

world::uuid_id! {
    /// A port forwarding of a floating IP, as in the API.
    pub struct ForwardingId;
}

world::uuid_id! {
    /// A QoS policy, as in the API.
    pub struct QosPolicyId;
}

world::uuid_id! {
    /// A rule of a QoS policy, as in the API.
    pub struct QosRuleId;
}

world::uuid_id! {
    /// A trunk, as in the API.
    pub struct TrunkId;
}

/// A MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mac([u8; 6]);

impl Mac {
    /// The address with these bytes.
    pub const fn from_bytes(bytes: [u8; 6]) -> Mac {
        Mac(bytes)
    }

    /// The bytes.
    pub const fn as_bytes(&self) -> &[u8; 6] {
        &self.0
    }

    /// An address with OpenStack's prefix (`fa:16:3e`) and a random lower half from `world`.
    pub fn random(world: &World) -> Mac {
        let [a, b, c] = world.random();
        Mac([0xfa, 0x16, 0x3e, a, b, c])
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, rest @ ..] = self.0;
        write!(f, "{first:02x}")?;
        rest.iter().try_for_each(|byte| write!(f, ":{byte:02x}"))
    }
}

impl FromStr for Mac {
    type Err = String;

    /// Six hex pairs separated by colons or hyphens. Rejects multicast and all-zero addresses.
    fn from_str(text: &str) -> Result<Mac, String> {
        let refused = || format!("'{text}' is not a valid MAC address");
        let parts: Vec<&str> = text.split([':', '-']).collect();
        let mut bytes = [0; 6];
        if parts.len() != bytes.len() {
            return Err(refused());
        }
        for (byte, part) in bytes.iter_mut().zip(parts) {
            if part.len() != 2 {
                return Err(refused());
            }
            *byte = u8::from_str_radix(part, 16).map_err(|_| refused())?;
        }
        if bytes == [0; 6] || bytes[0] & 1 == 1 { Err(refused()) } else { Ok(Mac(bytes)) }
    }
}
