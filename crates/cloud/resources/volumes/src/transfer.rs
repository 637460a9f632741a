//! Volume transfers: another project that knows the auth key accepts the volume, with its snapshots.

use ::bytes::Bytes;
use node_spec::VolumeId;
use proto::volume::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use store::fields::{bytes, uuid};

/// A pending transfer. A volume has at most one, so it uses the volume's id. It blocks operations on the volume until
/// it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The volume.
    pub volume: VolumeId,
    /// Its name.
    pub name: String,
    /// SHA-256 of its key.
    pub key: [u8; 32],
    /// When it was created.
    pub created: Wall,
}

impl Record for Transfer {
    const TABLE: &'static str = "vol/transfer/";
    const ABOUT: About<Transfer> =
        About::<Self>::new("transfer of a volume", WrittenBy::Both, RecordLimit::Parent("one per volume"))
            .with_redaction(Redaction::Included)
            .audited(AuditRank(500), |stored| {
                AuditSummary::named(stored.name).and(crate::volume::VolumeRecord::TABLE, audit::uuid(&stored.volume))
            });
    type Stored = stored::Transfer;
    type Id = VolumeId;

    fn id(&self) -> String {
        self.volume.to_string()
    }

    fn to_stored(&self) -> stored::Transfer {
        stored::Transfer {
            volume: bytes(self.volume.as_uuid()),
            name: self.name.clone(),
            key_sha256: Bytes::copy_from_slice(&self.key),
            created_us: self.created.as_micros(),
        }
    }

    fn from_stored(stored: stored::Transfer) -> Result<Transfer, String> {
        let key = stored.key_sha256.as_ref().try_into();
        Ok(Transfer {
            volume: VolumeId::from_uuid(uuid(&stored.volume)?),
            name: stored.name,
            key: key.map_err(|_| "a transfer whose key is not a SHA-256".to_owned())?,
            created: Wall::from_micros(stored.created_us),
        })
    }
}
