//! The streamed backup of a volume, as its node sees it.

use proto::agent::v1 as message;

use crate::ids::{ImageId, VolumeId};
use crate::message::{DecodeError, Result, bytes, id};
use crate::volume::{VolumeLocation, pool};

world::uuid_id! {
    /// An immutable point-in-time state of a volume, stored beside its data.
    pub struct CaptureId;
}

/// The SHA-256 of a pack, which is its name.
pub type PackHash = [u8; 32];

/// A backup to stream from a capture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupJob {
    /// The backup's image, which has the id of the backup.
    pub image: ImageId,
    /// The volume or snapshot.
    pub volume: VolumeLocation,
    /// The capture to read.
    pub capture: CaptureId,
    /// The size of the backup's disk.
    pub disk_bytes: u64,
    /// The manifest of the backup whose chunks it shares; `None`: it is a full backup.
    pub parent: Option<PackHash>,
}

impl BackupJob {
    /// Decodes the job of the backup with this image.
    pub fn decode(image: ImageId, job: message::BackUpVolume) -> Result<BackupJob> {
        let parent = (!job.parent.is_empty()).then(|| PackHash::try_from(&job.parent[..]));
        Ok(BackupJob {
            image,
            volume: VolumeLocation { volume: VolumeId::from_uuid(id(&job.volume)?), pool: pool(job.pool) },
            capture: CaptureId::from_uuid(id(&job.capture)?),
            disk_bytes: job.disk_bytes,
            parent: parent.transpose().map_err(|_| DecodeError("a parent backup without a SHA-256".to_owned()))?,
        })
    }
}

impl From<&BackupJob> for message::BackUpVolume {
    fn from(job: &BackupJob) -> message::BackUpVolume {
        message::BackUpVolume {
            volume: bytes(job.volume.volume.as_uuid()),
            pool: job.volume.pool.clone().unwrap_or_default(),
            capture: bytes(job.capture.as_uuid()),
            disk_bytes: job.disk_bytes,
            parent: job.parent.map(Vec::from).unwrap_or_default().into(),
        }
    }
}
