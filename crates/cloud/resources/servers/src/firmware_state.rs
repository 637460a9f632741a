//! The copy of a server's TPM state and UEFI variables outside its node, with their key.
//!
//! Nodes read and write it through [`service`], which also decides their access.

mod service;

use bytes::Bytes;
use proto::compute::state::v1 as stored;
use store::{About, AuditClass, DecodeError, Index, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};

pub use self::service::service;
use crate::server::ServerId;
use store::fields::{bytes, uuid};

/// Finds the records by the id of the secrets key that encrypts their key.
pub const BY_SECRETS_KEY: &str = "firmware state by secrets key";

/// The firmware state of a server. Created at its node's first request, and removed by the commit that removes the
/// server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirmwareStateRecord {
    /// The server. The copy in a server backup has the id of the image, and is removed with that.
    pub server: ServerId,
    /// The server for which the key and the state are encrypted, if this record is a copy.
    pub origin: Option<ServerId>,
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

impl FirmwareStateRecord {
    /// The id in the [`secrets::Subject`] of its key.
    pub fn key_subject(&self) -> String {
        self.origin.unwrap_or(self.server).to_string()
    }
}

/// The id of the record in a server backup.
pub(crate) fn id_in_backup(image: images::ImageId) -> ServerId {
    ServerId::from_uuid(*image.as_uuid())
}

/// Adds to `txn` that `to` has the state of `from`, if that has any. No node may have a guest of `to`.
pub(crate) fn copy(reader: &Reader<'_>, from: ServerId, to: ServerId, txn: &mut Txn) -> Result<(), DecodeError> {
    let Some((source, revision)) = reader.get::<FirmwareStateRecord>(&from)? else { return Ok(()) };
    // A rotation of the secrets key must not miss the copy.
    txn.unchanged(source.key(), revision);
    // A delayed save of the replaced state names an older version.
    let version = reader.get::<FirmwareStateRecord>(&to)?.map_or(0, |(replaced, _)| replaced.version) + 1;
    let origin = source.origin.or(Some(from));
    let copy = FirmwareStateRecord {
        server: to,
        origin,
        version,
        node: String::new(),
        placement_epoch: 0,
        is_outdated: false,
        ..source
    };
    txn.put(copy.key(), copy.encode());
    Ok(())
}

/// The index [`BY_SECRETS_KEY`].
pub fn index() -> Index {
    Index::of::<FirmwareStateRecord>(BY_SECRETS_KEY, |record, terms| terms.extend([secrets::key_id(&record.key)]))
}

impl Record for FirmwareStateRecord {
    const TABLE: &'static str = "srv/firmware-state/";
    const ABOUT: About<FirmwareStateRecord> =
        About::new("firmware state", WrittenBy::Both, RecordLimit::Parent("one per server and server backup"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = stored::FirmwareState;
    type Id = ServerId;

    fn id(&self) -> String {
        self.server.to_string()
    }

    fn to_stored(&self) -> stored::FirmwareState {
        let FirmwareStateRecord { server, origin, project, key, state, version, node, placement_epoch, is_outdated } =
            self.clone();
        let server = bytes(server.as_uuid());
        let origin = origin.map(|origin| bytes(origin.as_uuid()));
        stored::FirmwareState { server, origin, project, key, state, version, node, placement_epoch, is_outdated }
    }

    fn from_stored(stored: stored::FirmwareState) -> Result<FirmwareStateRecord, String> {
        let stored::FirmwareState { server, origin, project, key, state, version, node, placement_epoch, is_outdated } =
            stored;
        let server = ServerId::from_uuid(uuid(&server)?);
        let origin = origin.map(|origin| uuid(&origin)).transpose()?.map(ServerId::from_uuid);
        Ok(FirmwareStateRecord { server, origin, project, key, state, version, node, placement_epoch, is_outdated })
    }
}
