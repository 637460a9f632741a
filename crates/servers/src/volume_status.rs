//! How a volume is, as its owner sees it.
//!
//! `attaching` and the like are not stored: they are what a running operation looks like.

use store::{Reader, Record};
use volumes::{Attachment, Phase, Transfer, Volume};

use crate::operation::{
    VOLUME_ATTACH, VOLUME_BACKUP, VOLUME_COPY, VOLUME_DELETE, VOLUME_DETACH, VOLUME_EXTEND, VOLUME_MIGRATE,
    VOLUME_MOVE, VOLUME_RESTORE, VOLUME_REVERT, VOLUME_UPLOAD,
};

/// How a volume is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeStatus {
    /// Its data is being made.
    Creating,
    /// An image is being made of it.
    Uploading,
    /// Servers can have it.
    Available,
    /// A server is getting it.
    Attaching,
    /// A server has it.
    InUse,
    /// A server is letting go of it.
    Detaching,
    /// It is offered to another project.
    Offered,
    /// It is growing.
    Extending,
    /// It is getting the data of a backup.
    Restoring,
    /// It is getting the data of a snapshot back.
    Reverting,
    /// It is on its way to other storage.
    Moving,
    /// It is migrating to another host.
    Migrating,
    /// It is going.
    Deleting,
    /// Its last operation has failed, or its data is lost.
    Error,
}

impl VolumeStatus {
    /// Cinder's word for it.
    pub fn word(self) -> &'static str {
        match self {
            VolumeStatus::Creating => "creating",
            VolumeStatus::Uploading => "uploading",
            VolumeStatus::Available => "available",
            VolumeStatus::Attaching => "attaching",
            VolumeStatus::InUse => "in-use",
            VolumeStatus::Detaching => "detaching",
            VolumeStatus::Offered => "awaiting-transfer",
            VolumeStatus::Extending => "extending",
            VolumeStatus::Restoring => "restoring-backup",
            VolumeStatus::Reverting => "reverting",
            VolumeStatus::Moving => "retyping",
            VolumeStatus::Migrating => "maintenance",
            VolumeStatus::Deleting => "deleting",
            VolumeStatus::Error => "error",
        }
    }

    /// Of a volume, a snapshot or a backup, which has this attachment.
    pub fn of(reader: &Reader<'_>, volume: &Volume, attachment: Option<&Attachment>) -> VolumeStatus {
        let running = coordinator::record::running(reader, &volume.id.to_string()).map(|(work, _)| work.kind);
        match running.as_deref() {
            Some(VOLUME_ATTACH) => return VolumeStatus::Attaching,
            Some(VOLUME_DETACH) => return VolumeStatus::Detaching,
            Some(VOLUME_EXTEND) => return VolumeStatus::Extending,
            Some(VOLUME_DELETE) => return VolumeStatus::Deleting,
            Some(VOLUME_MOVE) => return VolumeStatus::Moving,
            Some(VOLUME_RESTORE) => return VolumeStatus::Restoring,
            Some(VOLUME_REVERT) => return VolumeStatus::Reverting,
            Some(VOLUME_COPY | VOLUME_BACKUP) => return VolumeStatus::Creating,
            Some(VOLUME_UPLOAD) => return VolumeStatus::Uploading,
            // Snapshots have no such status.
            Some(VOLUME_MIGRATE) if volume.snapshot_of.is_none() => return VolumeStatus::Migrating,
            Some(_) | None => {}
        }
        if crate::content::loss(reader, volume).is_some() {
            return VolumeStatus::Error;
        }
        match (attachment.map(|attachment| attachment.phase), &volume.fault) {
            (Some(Phase::Coming), _) => VolumeStatus::Attaching,
            (Some(Phase::There), _) => VolumeStatus::InUse,
            (Some(Phase::Leaving), _) => VolumeStatus::Detaching,
            (None, _) if reader.entry(&Transfer::key_of(&volume.id)).is_some() => VolumeStatus::Offered,
            (None, Some(_)) => VolumeStatus::Error,
            (None, None) => VolumeStatus::Available,
        }
    }
}
