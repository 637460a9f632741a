//! The adoption of an RBD image of OpenStack, which becomes a volume by a rename within its pool.

use proto::agent::v1 as message;

use crate::ids::VolumeId;
use crate::message::{Result, bytes, decode_error, id};

world::uuid_id! {
    /// One adoption of an image, until it is handed back. The image stores it, and so fences the commands of others.
    pub struct AdoptionId;
}

/// The end of the name of a server's first ephemeral disk in Nova's pool.
pub const EPHEMERAL_SUFFIX: &str = "_disk.eph0";

/// An RBD image of OpenStack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignImage {
    /// Its name in its pool.
    pub name: String,
    /// The id of its Ceph cluster, if the source shows that.
    pub fsid: Option<String>,
}

/// A step of an adoption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdoptionStep {
    /// Checks the image, and changes nothing.
    Probe,
    /// Renames the image and fences its clients, or clones a snapshot. A missing image is refused.
    Adopt,
    /// Reverses `Adopt`, wherever that has stopped.
    HandBack,
    /// Creates an empty image under the old name. Older releases of Cinder need one to delete the records of snapshots.
    LeavePlaceholder,
}

/// A command to execute a step of an adoption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adoption {
    /// The step.
    pub step: AdoptionStep,
    /// The adoption that it belongs to.
    pub id: AdoptionId,
    /// The volume or snapshot.
    pub volume: VolumeId,
    /// The id of its pool.
    pub pool: String,
    /// Its image; for a snapshot, that of its volume.
    pub source: ForeignImage,
    /// Its size in GiB.
    pub gib: u64,
    /// The volume of a snapshot, which is adopted first.
    pub snapshot_of: Option<VolumeId>,
    /// An epoch below that of the next attachment, and above those of stale ones.
    pub attachment_epoch: u64,
}

/// Whether `name` can be that of a foreign pool or image. It selects no namespace, snapshot or option of Ceph's tools.
pub fn is_plain_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && !name.starts_with('-') && name.bytes().all(is_plain)
}

impl Adoption {
    /// Decodes the command for `volume`.
    pub fn decode(volume: VolumeId, command: message::AdoptVolume) -> Result<Adoption> {
        let snapshot_of = (!command.snapshot_of.is_empty()).then(|| id(&command.snapshot_of)).transpose()?;
        Ok(Adoption {
            step: AdoptionStep::decode(command.step())?,
            id: AdoptionId::from_uuid(id(&command.id)?),
            volume,
            pool: command.pool,
            source: command.source.ok_or_else(|| decode_error("an adoption without an image"))?.into(),
            gib: command.gib,
            snapshot_of: snapshot_of.map(VolumeId::from_uuid),
            attachment_epoch: command.attachment_epoch,
        })
    }
}

impl From<&Adoption> for message::AdoptVolume {
    fn from(adoption: &Adoption) -> message::AdoptVolume {
        message::AdoptVolume {
            step: adoption.step.encode().into(),
            id: bytes(adoption.id.as_uuid()),
            pool: adoption.pool.clone(),
            source: Some((&adoption.source).into()),
            gib: adoption.gib,
            snapshot_of: adoption.snapshot_of.map(|volume| bytes(volume.as_uuid())).unwrap_or_default(),
            attachment_epoch: adoption.attachment_epoch,
        }
    }
}

impl AdoptionStep {
    /// Its value in messages.
    pub fn encode(self) -> message::AdoptionStep {
        match self {
            AdoptionStep::Probe => message::AdoptionStep::Probe,
            AdoptionStep::Adopt => message::AdoptionStep::Adopt,
            AdoptionStep::HandBack => message::AdoptionStep::HandBack,
            AdoptionStep::LeavePlaceholder => message::AdoptionStep::LeavePlaceholder,
        }
    }

    /// The reverse.
    pub fn decode(step: message::AdoptionStep) -> Result<AdoptionStep> {
        match step {
            message::AdoptionStep::Probe => Ok(AdoptionStep::Probe),
            message::AdoptionStep::Adopt => Ok(AdoptionStep::Adopt),
            message::AdoptionStep::HandBack => Ok(AdoptionStep::HandBack),
            message::AdoptionStep::LeavePlaceholder => Ok(AdoptionStep::LeavePlaceholder),
            message::AdoptionStep::Unspecified => Err(decode_error("an unknown step of an adoption")),
        }
    }
}

impl From<&ForeignImage> for message::ForeignImage {
    fn from(image: &ForeignImage) -> message::ForeignImage {
        message::ForeignImage { name: image.name.clone(), fsid: image.fsid.clone().unwrap_or_default() }
    }
}

impl From<message::ForeignImage> for ForeignImage {
    fn from(image: message::ForeignImage) -> ForeignImage {
        ForeignImage { name: image.name, fsid: Some(image.fsid).filter(|fsid| !fsid.is_empty()) }
    }
}
