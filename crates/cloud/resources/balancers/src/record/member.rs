//! The stored form of a pool's members. It is compact, since a pool may have thousands.

use std::collections::BTreeSet;
use std::net::IpAddr;

use bytes::Bytes;
use networks::{NetworkId, SubnetId};
use proto::balancer::state::v1 as pb;
use store::{About, AuditClass, OwnerField, Record, RecordLimit, Redaction, WrittenBy};

use super::fields::{bytes, common_in, common_out, each, parsed, short, uuid};
use crate::id::{BalancerId, MemberId, ObjectKind, PoolId};
use crate::keys;
use crate::model::{Member, MemberSubnet, PoolMembers};

/// Removed with the pool's last member, with the pool, and when the deletion of the balancer is accepted.
impl Record for PoolMembers {
    const TABLE: &'static str = "lb/members/";
    const ABOUT: About<PoolMembers> = About::<PoolMembers>::new(
        "member list of a pool",
        WrittenBy::Both,
        RecordLimit::Bytes(OwnerField::project(&[2])),
    )
    .counted(|it| vec![(keys::usage(&it.project, ObjectKind::Member), it.members.len() as u64)])
    .with_redaction(Redaction::Included)
    .with_audit_class(AuditClass::Internal);
    type Stored = pb::PoolMembers;
    type Id = PoolId;

    fn id(&self) -> String {
        self.pool.to_string()
    }

    fn to_stored(&self) -> pb::PoolMembers {
        let subnets: BTreeSet<MemberSubnet> = self.members.iter().filter_map(|member| member.subnet).collect();
        let subnet_out = |subnet: &MemberSubnet| pb::MemberSubnet {
            subnet: bytes(subnet.id.as_uuid()),
            network: bytes(subnet.network.as_uuid()),
        };
        pb::PoolMembers {
            pool: bytes(self.pool.as_uuid()),
            project: self.project.to_string(),
            balancer: bytes(self.balancer.as_uuid()),
            subnets: subnets.iter().map(subnet_out).collect(),
            members: self.members.iter().map(|member| member_out(member, &subnets)).collect(),
        }
    }

    fn from_stored(stored: pb::PoolMembers) -> Result<PoolMembers, String> {
        let subnets = each(stored.subnets, |subnet| {
            let (id, network) = (uuid(&subnet.subnet)?, uuid(&subnet.network)?);
            Ok(MemberSubnet { id: SubnetId::from_uuid(id), network: NetworkId::from_uuid(network) })
        })?;
        Ok(PoolMembers {
            pool: PoolId::from_uuid(uuid(&stored.pool)?),
            balancer: BalancerId::from_uuid(uuid(&stored.balancer)?),
            project: parsed(&stored.project)?,
            members: each(stored.members, |member| member_in(member, &subnets))?,
        })
    }
}

fn member_out(member: &Member, subnets: &BTreeSet<MemberSubnet>) -> pb::Member {
    let position = subnets.iter().zip(1_u32..).find(|(subnet, _)| member.subnet == Some(**subnet));
    pb::Member {
        id: bytes(member.id.as_uuid()),
        common: Some(common_out(&member.common)),
        address: address_out(member.address),
        port: member.port.into(),
        weight: member.weight.into(),
        backup: member.backup,
        subnet: position.map_or(0, |(_, position)| position),
        monitor_address: member.monitor_address.map(address_out).unwrap_or_default(),
        monitor_port: member.monitor_port.map_or(0, u32::from),
        address_text: member.address_text.clone().unwrap_or_default(),
        monitor_address_text: member.monitor_address_text.clone().unwrap_or_default(),
    }
}

fn member_in(stored: pb::Member, subnets: &[MemberSubnet]) -> Result<Member, String> {
    let subnet = match usize::from(short(stored.subnet)?).checked_sub(1) {
        Some(index) => Some(*subnets.get(index).ok_or("a member's subnet is not listed")?),
        None => None,
    };
    Ok(Member {
        id: MemberId::from_uuid(uuid(&stored.id)?),
        common: common_in(stored.common)?,
        address: address_in(&stored.address)?,
        port: short(stored.port)?,
        weight: short(stored.weight)?,
        backup: stored.backup,
        subnet,
        monitor_address: if stored.monitor_address.is_empty() {
            None
        } else {
            Some(address_in(&stored.monitor_address)?)
        },
        monitor_port: Some(short(stored.monitor_port)?).filter(|port| *port != 0),
        address_text: Some(stored.address_text).filter(|text| !text.is_empty()),
        monitor_address_text: Some(stored.monitor_address_text).filter(|text| !text.is_empty()),
    })
}

fn address_out(address: IpAddr) -> Bytes {
    match address {
        IpAddr::V4(v4) => Bytes::copy_from_slice(&v4.octets()),
        IpAddr::V6(v6) => Bytes::copy_from_slice(&v6.octets()),
    }
}

fn address_in(stored: &[u8]) -> Result<IpAddr, String> {
    let address = <[u8; 4]>::try_from(stored).map(IpAddr::from);
    address.or_else(|_| <[u8; 16]>::try_from(stored).map(IpAddr::from)).map_err(|_| "an address is malformed".into())
}
