//! The copy of a server's TPM state and UEFI variables outside its node, with their key.
//!
//! Nodes read and write it through [`service`], which also decides their access.

mod service;

use bytes::Bytes;
use proto::compute::state::v1 as stored;
use store::{About, AuditClass, Index, Record, RecordLimit, Redaction, WrittenBy};

pub use self::service::service;
use crate::fields::{bytes, uuid};
use crate::server::ServerId;

/// Finds the records by the id of the secrets key that encrypts their key.
pub const BY_SECRETS_KEY: &str = "firmware state by secrets key";

/// The firmware state of a server. Created at its node's first request, and removed by the commit that removes the
/// server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirmwareStateRecord {
    /// The server.
    pub server: ServerId,
    /// The server's project.
    pub project: String,
    /// The key of the state, encrypted for [`secrets::Subject::FirmwareState`].
    pub key: String,
    /// The state, as its node has compressed and encrypted it; empty until the guest has first run.
    pub state: Bytes,
    /// The number of writes by nodes.
    pub version: u64,
    /// The node that has written it last.
    pub node: String,
    /// The guest's placement epoch on that node.
    pub placement_epoch: u64,
    /// Whether that node has a newer state that cannot be stored.
    pub is_outdated: bool,
}

/// The index [`BY_SECRETS_KEY`].
pub fn index() -> Index {
    Index::of::<FirmwareStateRecord>(BY_SECRETS_KEY, |record, terms| terms.extend([secrets::key_id(&record.key)]))
}

impl Record for FirmwareStateRecord {
    const TABLE: &'static str = "srv/firmware-state/";
    const ABOUT: About<FirmwareStateRecord> =
        About::new("firmware state", WrittenBy::Both, RecordLimit::Parent("one per server"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = stored::FirmwareState;
    type Id = ServerId;

    fn id(&self) -> String {
        self.server.to_string()
    }

    fn to_stored(&self) -> stored::FirmwareState {
        let FirmwareStateRecord { server, project, key, state, version, node, placement_epoch, is_outdated } =
            self.clone();
        let server = bytes(server.as_uuid());
        stored::FirmwareState { server, project, key, state, version, node, placement_epoch, is_outdated }
    }

    fn from_stored(stored: stored::FirmwareState) -> Result<FirmwareStateRecord, String> {
        let stored::FirmwareState { server, project, key, state, version, node, placement_epoch, is_outdated } = stored;
        let server = ServerId::from_uuid(uuid(&server)?);
        Ok(FirmwareStateRecord { server, project, key, state, version, node, placement_epoch, is_outdated })
    }
}
