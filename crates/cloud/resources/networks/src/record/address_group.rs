//! The stored record of an address group.

use std::collections::BTreeSet;

use ipnet::IpNet;
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, RecordLimit, Redaction, WrittenBy};

use crate::name::AddressGroupId;
use crate::standard::{OWNER, Standard, bits, events, parsed, standard_in, standard_out, uuid};

/// Address ranges that security group rules refer to. Only its owner's request removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressGroup {
    /// Its id.
    pub id: AddressGroupId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Its ranges of both IP versions, without host bits. They may overlap.
    pub addresses: BTreeSet<IpNet>,
}

impl Record for AddressGroup {
    const TABLE: &'static str = "address-group/";
    const ABOUT: About<AddressGroup> = About::<Self>::new(
        "address group",
        WrittenBy::Both,
        RecordLimit::Count { setting: "limits.address_groups", owner: OWNER, has_quota: None },
    )
    .with_events(events("address_group"))
    .with_redaction(Redaction::Included)
    .audited(AuditRank(100), |stored| super::summarize(stored.standard));
    type Stored = pb::AddressGroup;
    type Id = AddressGroupId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::AddressGroup {
        pb::AddressGroup {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            addresses: self.addresses.iter().map(ToString::to_string).collect(),
        }
    }

    fn from_stored(stored: pb::AddressGroup) -> Result<AddressGroup, String> {
        Ok(AddressGroup {
            id: AddressGroupId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            addresses: stored.addresses.iter().map(|range| parsed::<IpNet>(range)).collect::<Result<_, _>>()?,
        })
    }
}
