//! The stored record of a security group, with its rules.

use std::collections::BTreeSet;

use ipnet::IpNet;
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, Redaction, WrittenBy};
use world::Wall;

use crate::kind::Resource;
use crate::name::{AddressGroupId, GroupId, RuleId};
use crate::standard::{Standard, bits, events, parsed, quota_limit, standard_in, standard_out, uuid};

/// A rule's direction, from the guest's point of view.
pub type RuleDirection = node_spec::Direction;

/// The remote end of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    /// Anything.
    Any,
    /// A prefix as given. It may have host bits set, which are ignored.
    Prefix(IpNet),
    /// The members of a group.
    Group(GroupId),
    /// The ranges of an address group.
    AddressGroup(AddressGroupId),
}

impl Remote {
    /// The same with host bits cleared.
    pub fn normalized(self) -> Remote {
        match self {
            Remote::Prefix(prefix) => Remote::Prefix(prefix.trunc()),
            Remote::Any | Remote::Group(_) | Remote::AddressGroup(_) => self,
        }
    }
}

/// A rule that allows traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityRule {
    /// Its id.
    pub id: RuleId,
    /// Direction.
    pub direction: RuleDirection,
    /// Whether the ethertype is IPv6.
    pub ipv6: bool,
    /// The protocol's name or number as it was given.
    pub protocol: Option<String>,
    /// First port, or ICMP type.
    pub port_min: Option<u16>,
    /// Last port, or ICMP code.
    pub port_max: Option<u16>,
    /// The remote end.
    pub remote: Remote,
    /// Description.
    pub description: String,
    /// Creation time. A rule's match criteria are immutable.
    pub created: Wall,
    /// Tags.
    pub tags: BTreeSet<String>,
    /// Incremented with each change of its tags.
    pub revision: u64,
    /// When its tags last changed.
    pub updated: Wall,
}

/// A security group with its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityGroup {
    /// Its id.
    pub id: GroupId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Whether its project's ports get it by default.
    pub is_default: bool,
    /// Whether replies need their own rules. It changes only while no port has the group.
    pub is_stateless: bool,
    /// Its rules.
    pub rules: Vec<SecurityRule>,
}

fn rule_out(rule: &SecurityRule) -> pb::SecurityRule {
    let direction = match rule.direction {
        RuleDirection::Ingress => pb::Direction::Ingress,
        RuleDirection::Egress => pb::Direction::Egress,
    };
    pb::SecurityRule {
        id: bits(rule.id.as_uuid()),
        direction: direction.into(),
        ipv6: rule.ipv6,
        protocol: rule.protocol.clone().unwrap_or_default(),
        port_min: rule.port_min.map(u32::from),
        port_max: rule.port_max.map(u32::from),
        remote: match rule.remote {
            Remote::Any => None,
            Remote::Prefix(prefix) => Some(pb::security_rule::Remote::RemotePrefix(prefix.to_string())),
            Remote::Group(id) => Some(pb::security_rule::Remote::RemoteGroup(bits(id.as_uuid()))),
            Remote::AddressGroup(id) => Some(pb::security_rule::Remote::RemoteAddressGroup(bits(id.as_uuid()))),
        },
        description: rule.description.clone(),
        created_us: rule.created.as_micros(),
        tags: rule.tags.iter().cloned().collect(),
        revision: rule.revision,
        updated_us: rule.updated.as_micros(),
    }
}

fn rule_in(stored: pb::SecurityRule) -> Result<SecurityRule, String> {
    let port = |port: Option<u32>| port.map(u16::try_from).transpose().map_err(|_| "a port is too large".to_owned());
    Ok(SecurityRule {
        id: RuleId::from_uuid(uuid(&stored.id)?),
        direction: match pb::Direction::try_from(stored.direction) {
            Ok(pb::Direction::Ingress) => RuleDirection::Ingress,
            Ok(pb::Direction::Egress) => RuleDirection::Egress,
            Ok(pb::Direction::Unspecified) | Err(_) => return Err("a rule has no direction".to_owned()),
        },
        ipv6: stored.ipv6,
        protocol: (!stored.protocol.is_empty()).then_some(stored.protocol),
        port_min: port(stored.port_min)?,
        port_max: port(stored.port_max)?,
        remote: match stored.remote {
            None => Remote::Any,
            Some(pb::security_rule::Remote::RemotePrefix(prefix)) => Remote::Prefix(parsed::<IpNet>(&prefix)?),
            Some(pb::security_rule::Remote::RemoteGroup(id)) => Remote::Group(GroupId::from_uuid(uuid(&id)?)),
            Some(pb::security_rule::Remote::RemoteAddressGroup(id)) => {
                Remote::AddressGroup(AddressGroupId::from_uuid(uuid(&id)?))
            }
        },
        description: stored.description,
        created: Wall::from_micros(stored.created_us),
        tags: stored.tags.into_iter().collect(),
        revision: stored.revision,
        updated: Wall::from_micros(stored.updated_us.max(stored.created_us)),
    })
}

impl Record for SecurityGroup {
    const TABLE: &'static str = "sg/";
    const ABOUT: About<SecurityGroup> =
        About::<Self>::new("security group", WrittenBy::Both, quota_limit(Resource::SecurityGroup))
            .with_events(events("security_group"))
            .counted(|it| {
                let project = &it.standard.project;
                let rules = (Resource::SecurityRule.use_key(project), it.rules.len() as u64);
                vec![(Resource::SecurityGroup.use_key(project), 1), rules]
            })
            .with_redaction(Redaction::Included)
            .audited(AuditRank(90), |stored| super::summarize(stored.standard));
    type Stored = pb::SecurityGroup;
    type Id = GroupId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::SecurityGroup {
        pb::SecurityGroup {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            is_default: self.is_default,
            stateless: self.is_stateless,
            rules: self.rules.iter().map(rule_out).collect(),
        }
    }

    fn from_stored(stored: pb::SecurityGroup) -> Result<SecurityGroup, String> {
        Ok(SecurityGroup {
            id: GroupId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            is_default: stored.is_default,
            is_stateless: stored.stateless,
            rules: stored.rules.into_iter().map(rule_in).collect::<Result<_, _>>()?,
        })
    }
}
