//! The members of a security group that rules on the node refer to.

use std::net::IpAddr;

use ipnet::IpNet;
use proto::agent::v1 as message;

use crate::VersionedState;
use crate::ids::GroupId;
use crate::message::{DecodeError, Result, bytes, decode_error, id, parse};

/// The source addresses of a group's members across the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupState {
    /// The group.
    pub id: GroupId,
    /// The members' IPv4 and IPv6 addresses, sorted and deduplicated.
    pub members: Vec<IpNet>,
}

impl From<&VersionedState<GroupState>> for message::GroupState {
    fn from(group: &VersionedState<GroupState>) -> message::GroupState {
        let (mut hosts_v4, mut hosts_v6, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
        for member in &group.value.members {
            match member {
                IpNet::V4(net) if net.prefix_len() == 32 => hosts_v4.extend(net.addr().octets()),
                IpNet::V6(net) if net.prefix_len() == 128 => hosts_v6.extend(net.addr().octets()),
                IpNet::V4(_) | IpNet::V6(_) => ranges.push(member.to_string()),
            }
        }
        message::GroupState {
            id: bytes(group.value.id.as_uuid()),
            revision: group.revision,
            hosts_v4: hosts_v4.into(),
            hosts_v6: hosts_v6.into(),
            ranges,
        }
    }
}

impl TryFrom<message::GroupState> for VersionedState<GroupState> {
    type Error = DecodeError;
    fn try_from(group: message::GroupState) -> Result<VersionedState<GroupState>> {
        let (v4, rest_v4) = group.hosts_v4.as_chunks::<4>();
        let (v6, rest_v6) = group.hosts_v6.as_chunks::<16>();
        if !rest_v4.is_empty() || !rest_v6.is_empty() {
            return Err(decode_error("group members that are not valid addresses"));
        }
        let hosts = v4.iter().map(|octets| IpNet::from(IpAddr::from(*octets)));
        let mut members: Vec<IpNet> = hosts.chain(v6.iter().map(|octets| IpNet::from(IpAddr::from(*octets)))).collect();
        for range in &group.ranges {
            members.push(parse(range)?);
        }
        members.sort_unstable();
        members.dedup();
        Ok(VersionedState::new(group.revision, GroupState { id: GroupId::from_uuid(id(&group.id)?), members }))
    }
}
