//! The stored record of a trunk. Its subports are not listed here: each names the trunk in its own record.

use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, RecordLimit, Redaction, WrittenBy};

use crate::kind::Resource;
use crate::name::{PortId, TrunkId};
use crate::quota;
use crate::standard::{OWNER, Standard, bits, events, standard_in, standard_out, uuid};

/// A port whose NIC also carries other ports, as VLANs. Only its owner's request removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trunk {
    /// Its id.
    pub id: TrunkId,
    /// Name, owner, times.
    pub standard: Standard,
    /// The port of the untagged traffic. It never changes.
    pub parent: PortId,
    /// Whether its subports may change and it may be deleted. Traffic does not depend on it.
    pub admin_state_up: bool,
}

impl Record for Trunk {
    const TABLE: &'static str = "trunk/";
    const ABOUT: About<Trunk> = About::<Self>::new(
        "trunk",
        WrittenBy::Both,
        RecordLimit::Count {
            setting: "limits.trunks",
            owner: OWNER,
            has_quota: Some(|reader, project| quota::is_set(reader, project, Resource::Trunk)),
        },
    )
    .with_events(events("trunk"))
    .counted(|it| vec![(Resource::Trunk.use_key(&it.standard.project), 1)])
    .with_redaction(Redaction::Included)
    .audited(AuditRank(130), |stored| super::summarize(stored.standard));
    type Stored = pb::Trunk;
    type Id = TrunkId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Trunk {
        pb::Trunk {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            parent: bits(self.parent.as_uuid()),
            admin_state_up: self.admin_state_up,
        }
    }

    fn from_stored(stored: pb::Trunk) -> Result<Trunk, String> {
        Ok(Trunk {
            id: TrunkId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            parent: PortId::from_uuid(uuid(&stored.parent)?),
            admin_state_up: stored.admin_state_up,
        })
    }
}
