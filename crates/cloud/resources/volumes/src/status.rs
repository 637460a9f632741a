//! A volume's status, as its owner sees it.
//!
//! `attaching` and similar statuses are not stored: they are derived from the running operation.

use store::{Reader, Record};

use crate::attachment::{Attachment, Phase};
use crate::operation::{
    VOLUME_ATTACH, VOLUME_BACKUP, VOLUME_COPY, VOLUME_DELETE, VOLUME_DETACH, VOLUME_EXTEND, VOLUME_MIGRATE,
    VOLUME_REIMAGE, VOLUME_RESTORE, VOLUME_RETYPE, VOLUME_REVERT, VOLUME_UPLOAD,
};
use crate::transfer::Transfer;
use crate::volume::VolumeRecord;

/// A volume's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeStatus {
    /// Its data is being created.
    Creating,
    /// It is being uploaded as an image.
    Uploading,
    /// It can be attached.
    Available,
    /// It is being attached.
    Attaching,
    /// It is attached.
    InUse,
    /// It is being detached.
    Detaching,
    /// It awaits a transfer to another project.
    AwaitingTransfer,
    /// It is being extended.
    Extending,
    /// It is being restored from a backup.
    Restoring,
    /// It is being overwritten with an image.
    Downloading,
    /// It is being reverted to a snapshot.
    Reverting,
    /// It is migrating to the backend of its new type.
    Retyping,
    /// It is migrating to another host.
    Migrating,
    /// It is being deleted.
    Deleting,
    /// Its last operation has failed, or its data is lost.
    Error,
}

impl VolumeStatus {
    /// Cinder's name for it.
    pub fn as_str(self) -> &'static str {
        match self {
            VolumeStatus::Creating => "creating",
            VolumeStatus::Uploading => "uploading",
            VolumeStatus::Available => "available",
            VolumeStatus::Attaching => "attaching",
            VolumeStatus::InUse => "in-use",
            VolumeStatus::Detaching => "detaching",
            VolumeStatus::AwaitingTransfer => "awaiting-transfer",
            VolumeStatus::Extending => "extending",
            VolumeStatus::Restoring => "restoring-backup",
            VolumeStatus::Downloading => "downloading",
            VolumeStatus::Reverting => "reverting",
            VolumeStatus::Retyping => "retyping",
            VolumeStatus::Migrating => "maintenance",
            VolumeStatus::Deleting => "deleting",
            VolumeStatus::Error => "error",
        }
    }

    /// The status of a volume, snapshot or backup with this attachment.
    pub fn of(reader: &Reader<'_>, volume: &VolumeRecord, attachment: Option<&Attachment>) -> VolumeStatus {
        if volume.is_staged() {
            return VolumeStatus::Creating;
        }
        let running = coordinator::record::running(reader, &volume.id.to_string()).map(|(operation, _)| operation.kind);
        match running.as_deref() {
            Some(VOLUME_ATTACH) => return VolumeStatus::Attaching,
            Some(VOLUME_DETACH) => return VolumeStatus::Detaching,
            Some(VOLUME_EXTEND) => return VolumeStatus::Extending,
            Some(VOLUME_DELETE) => return VolumeStatus::Deleting,
            Some(VOLUME_RETYPE) => return VolumeStatus::Retyping,
            Some(VOLUME_RESTORE) => return VolumeStatus::Restoring,
            Some(VOLUME_REIMAGE) => return VolumeStatus::Downloading,
            Some(VOLUME_REVERT) => return VolumeStatus::Reverting,
            Some(VOLUME_COPY | VOLUME_BACKUP) => return VolumeStatus::Creating,
            Some(VOLUME_UPLOAD) => return VolumeStatus::Uploading,
            // Snapshots have no such status.
            Some(VOLUME_MIGRATE) if volume.snapshot_of().is_none() => return VolumeStatus::Migrating,
            Some(_) | None => {}
        }
        if crate::content::cached_loss(reader, volume).is_some() {
            return VolumeStatus::Error;
        }
        match (attachment.map(|attachment| attachment.phase), &volume.fault) {
            (Some(Phase::Attaching), _) => VolumeStatus::Attaching,
            (Some(Phase::Attached), _) => VolumeStatus::InUse,
            (Some(Phase::Detaching), _) => VolumeStatus::Detaching,
            (None, _) if reader.entry(&Transfer::key_of(&volume.id)).is_some() => VolumeStatus::AwaitingTransfer,
            (None, Some(_)) => VolumeStatus::Error,
            (None, None) => VolumeStatus::Available,
        }
    }
}
