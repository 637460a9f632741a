//! The stored record of a subnet pool.

use ipnet::IpNet;
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, RecordLimit, Redaction, WrittenBy};

use crate::keys;
use crate::kind::Resource;
use crate::name::{AddressScopeId, SubnetPoolId};
use crate::quota;
use crate::standard::{OWNER, Standard, bits, events, optional_id, parsed, standard_in, standard_out, uuid};

/// Prefixes from which subnets get their ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubnetPool {
    /// Its id.
    pub id: SubnetPoolId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Whether its prefixes are IPv6.
    pub ipv6: bool,
    /// Its prefixes, aggregated. They are sorted, unless an import has given their order.
    pub prefixes: Vec<IpNet>,
    /// The prefix length of the largest range that a subnet may get.
    pub min_length: u8,
    /// The prefix length of a subnet that requests none.
    pub default_length: u8,
    /// The prefix length of the smallest range that a subnet may get.
    pub max_length: u8,
    /// Per-project quota, in addresses for IPv4 and in /64 ranges for IPv6. As in Neutron, 0 means unlimited.
    pub quota: Option<u64>,
    /// Whether every project may use it.
    pub shared: bool,
    /// Whether subnets that ask for the default pool get their ranges from it.
    pub is_default: bool,
    /// Its address scope.
    pub scope: Option<AddressScopeId>,
}

impl SubnetPool {
    /// 4 or 6.
    pub fn ip_version(&self) -> u8 {
        if self.ipv6 { 6 } else { 4 }
    }
}

impl Record for SubnetPool {
    const TABLE: &'static str = "subnetpool/";
    const ABOUT: About<SubnetPool> = About::<Self>::new(
        "subnet pool",
        WrittenBy::Both,
        RecordLimit::Count {
            setting: "limits.subnet_pools",
            owner: OWNER,
            has_quota: Some(|reader, project| quota::is_set(reader, project, Resource::SubnetPool)),
        },
    )
    .with_events(events("subnetpool"))
    .counted(|it| {
        // It adds 0 to its own counter, so that a counter at 0 still has an owner.
        let own = [(Resource::SubnetPool.use_key(&it.standard.project), 1), (keys::pool_use(it.id), 0)];
        own.into_iter().chain(it.scope.map(|scope| (keys::scope_use(scope), 1))).collect()
    })
    .with_redaction(Redaction::Included)
    .audited(AuditRank(110), |stored| super::summarize(stored.standard));
    type Stored = pb::SubnetPool;
    type Id = SubnetPoolId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::SubnetPool {
        pb::SubnetPool {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            ipv6: self.ipv6,
            prefixes: self.prefixes.iter().map(ToString::to_string).collect(),
            min_length: u32::from(self.min_length),
            default_length: u32::from(self.default_length),
            max_length: u32::from(self.max_length),
            quota: self.quota,
            shared: self.shared,
            is_default: self.is_default,
            scope: self.scope.map(|scope| bits(scope.as_uuid())).unwrap_or_default(),
        }
    }

    fn from_stored(stored: pb::SubnetPool) -> Result<SubnetPool, String> {
        let length = |length: u32| u8::try_from(length).map_err(|_| "a prefix length is too large".to_owned());
        Ok(SubnetPool {
            id: SubnetPoolId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            ipv6: stored.ipv6,
            prefixes: stored.prefixes.iter().map(|prefix| parsed(prefix)).collect::<Result<_, _>>()?,
            min_length: length(stored.min_length)?,
            default_length: length(stored.default_length)?,
            max_length: length(stored.max_length)?,
            quota: stored.quota,
            shared: stored.shared,
            is_default: stored.is_default,
            scope: optional_id(&stored.scope)?.map(AddressScopeId::from_uuid),
        })
    }
}
