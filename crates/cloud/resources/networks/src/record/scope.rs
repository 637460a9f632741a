//! The stored record of an address scope.

use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, RecordLimit, Redaction, WrittenBy};

use crate::keys;
use crate::name::AddressScopeId;
use crate::quota::{self, Resource};
use crate::standard::{OWNER, Standard, bits, events, standard_in, standard_out, uuid};

/// Subnet pools whose prefixes do not overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressScope {
    /// Its id.
    pub id: AddressScopeId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Whether its pools are IPv6.
    pub ipv6: bool,
    /// Whether every project may see it.
    pub shared: bool,
}

impl AddressScope {
    /// 4 or 6.
    pub fn ip_version(&self) -> u8 {
        if self.ipv6 { 6 } else { 4 }
    }
}

impl Record for AddressScope {
    const TABLE: &'static str = "addressscope/";
    const ABOUT: About<AddressScope> = About::<Self>::new(
        "address scope",
        WrittenBy::Both,
        RecordLimit::Count {
            setting: "limits.address_scopes",
            owner: OWNER,
            has_quota: Some(|reader, project| quota::is_set(reader, project, Resource::AddressScope)),
        },
    )
    .with_events(events("address_scope"))
    // It adds 0, so that a counter at 0 still has an owner.
    .counted(|it| vec![(keys::scope_use(it.id), 0)])
    .with_redaction(Redaction::Included)
    .audited(AuditRank(120), |stored| super::summarize(stored.standard));
    type Stored = pb::AddressScope;
    type Id = AddressScopeId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::AddressScope {
        pb::AddressScope {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            ipv6: self.ipv6,
            shared: self.shared,
        }
    }

    fn from_stored(stored: pb::AddressScope) -> Result<AddressScope, String> {
        Ok(AddressScope {
            id: AddressScopeId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            ipv6: stored.ipv6,
            shared: stored.shared,
        })
    }
}
