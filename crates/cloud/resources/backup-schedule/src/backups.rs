//! The differences between servers and volumes: their policy, and how their backups are started, observed and deleted.

use std::collections::BTreeMap;

use auth::ProjectId;
use dispatch::Owners;
use images::{Image, ImageId};
use servers::{AcceptError, Action, Server};
use store::{DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::deleted::DeletionCause;
use volumes::{FailedAction, MessageId, UserMessage, VolumeId, VolumeRecord, VolumeStatus};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::miss::Miss;
use crate::record::{ScheduledBackup, Subject};

/// The `backup_type` of scheduled backups.
const BACKUP_TYPE: &str = "scheduled";
const AUTOMATIC_TYPE: &str = "automatic";
/// The name of a server's action.
const ACTION: &str = "createBackup";
/// The part of a subject's name that its backups have. It leaves space for the time.
const NAME_CHARS_MAX: usize = 200;

/// The state of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BackupState {
    Running,
    /// It can be restored.
    Good,
    /// It exists, but has failed or has lost its data.
    Unusable(String),
    /// It was deleted. A server backup is also deleted when it fails.
    Absent,
}

/// The record of a subject.
pub(crate) enum Source {
    Server(Box<Server>, Revision),
    Volume(Box<VolumeRecord>, Revision),
}

impl Source {
    pub(crate) fn read(reader: &Reader<'_>, subject: Subject) -> Result<Option<Source>, DecodeError> {
        Ok(match subject {
            Subject::Server(id) => {
                reader.get(&id)?.map(|(server, revision)| Source::Server(Box::new(server), revision))
            }
            Subject::Volume(id) => {
                reader.get(&id)?.map(|(volume, revision)| Source::Volume(Box::new(volume), revision))
            }
        })
    }

    pub(crate) fn subject(&self) -> Subject {
        match self {
            Source::Server(server, _) => Subject::Server(server.id),
            Source::Volume(volume, _) => Subject::Volume(volume.id),
        }
    }

    pub(crate) fn project(&self) -> &ProjectId {
        match self {
            Source::Server(server, _) => &server.project,
            Source::Volume(volume, _) => &volume.project,
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Source::Server(server, _) => &server.name,
            Source::Volume(volume, _) => &volume.name,
        }
    }

    pub(crate) fn policy(&self) -> Option<&str> {
        volumes::backup_policy::text_in(match self {
            Source::Server(server, _) => &server.metadata,
            Source::Volume(volume, _) => &volume.metadata,
        })
    }

    /// Makes `txn` conditional on this state of the record.
    pub(crate) fn require_unchanged(&self, txn: &mut Txn) {
        match self {
            Source::Server(server, revision) => txn.unchanged(server.key(), *revision),
            Source::Volume(volume, revision) => txn.unchanged(volume.key(), *revision),
        };
    }

    /// Adds to `txn` an incremental backup. It belongs to the user that owns the subject.
    pub(crate) fn start_backup(
        self,
        cx: &Cx,
        reader: &Reader<'_>,
        owners: &Owners,
        txn: &mut Txn,
        is_automatic: bool,
    ) -> Result<ScheduledBackup, AcceptError> {
        let id = world::ids::random_uuid(cx.world());
        let started = cx.world().time().estimate();
        let backup_type = if is_automatic { AUTOMATIC_TYPE } else { BACKUP_TYPE };
        match self {
            Source::Server(server, revision) => {
                let new = servers::backup::NewBackup {
                    image: ImageId::from_uuid(id),
                    name: backup_name(&server.name, started),
                    backup_type: backup_type.to_owned(),
                    is_automatic,
                    properties: BTreeMap::new(),
                    keep: None,
                };
                let user = server.user.clone();
                servers::backup::accept(cx, reader, owners, txn, (*server, revision), &user, &new)?;
            }
            Source::Volume(volume, revision) => {
                let new = volumes::NewBackup {
                    location: volumes::BackupLocation::default(),
                    id: VolumeId::from_uuid(id),
                    user: volume.user.clone(),
                    name: backup_name(&volume.name, started),
                    description: None,
                    metadata: BTreeMap::from([("backup_type".to_owned(), backup_type.to_owned())]),
                    is_automatic,
                    is_incremental: true,
                    captured_by: None,
                    server_backup: None,
                };
                volumes::add_backup(cx, reader, owners, txn, (&volume, revision), &new)?;
            }
        }
        Ok(ScheduledBackup { id, started, complete_at: 0 })
    }

    /// Adds to `txn` the report of `miss` to the owner: a failed action of a server, or a message about a volume.
    pub(crate) fn report(&self, cx: &Cx, reader: &Reader<'_>, miss: &Miss, txn: &mut Txn) {
        let now = cx.world().time().estimate();
        match self {
            Source::Server(server, _) => {
                let begun = Action::begun(cx, server, ACTION);
                let action =
                    Action { user: server.user.to_string(), finish: Some(now), message: Some(miss.reason()), ..begun };
                self.require_unchanged(txn);
                txn.put(action.key(), action.encode());
            }
            Source::Volume(volume, _) => {
                let message =
                    UserMessage::new(MessageId::random(cx.world()), volume, FailedAction::BackUp, &miss.reason(), now);
                let text = format!("{} {}", message.text, miss.detail).trim_end().to_owned();
                let request_id = cx.request().map(ToString::to_string).unwrap_or_default();
                UserMessage { text, request_id, ..message }.add(reader, txn);
                volumes::message::delete_expired(reader, cx.world().time(), txn);
            }
        }
    }
}

/// A time in UTC, as `2026-01-31T02:05:09Z`.
pub(crate) fn time_text(time: Wall) -> String {
    format!("{:.19}Z", diagnostics::timestamp(time))
}

fn backup_name(subject: &str, started: Wall) -> String {
    let subject = if subject.is_empty() { BACKUP_TYPE } else { subject };
    format!("{subject:.NAME_CHARS_MAX$}-{}", time_text(started))
}

/// The state of a backup of `subject`.
pub(crate) fn state(reader: &Reader<'_>, subject: Subject, backup: Uuid) -> Result<BackupState, DecodeError> {
    match subject {
        Subject::Server(_) => server_backup_state(reader, ImageId::from_uuid(backup)),
        Subject::Volume(_) => Ok(match reader.get::<VolumeRecord>(&VolumeId::from_uuid(backup))? {
            Some((backup, _)) => volume_backup_state(reader, &backup),
            None => BackupState::Absent,
        }),
    }
}

fn server_backup_state(reader: &Reader<'_>, image: ImageId) -> Result<BackupState, DecodeError> {
    Ok(match servers::backup::state(reader, image)? {
        servers::backup::BackupState::Running => BackupState::Running,
        servers::backup::BackupState::Complete => match servers::backup_manifest::find_loss(reader, image)? {
            Some(why) => BackupState::Unusable(why.to_owned()),
            None => BackupState::Good,
        },
        servers::backup::BackupState::Absent => BackupState::Absent,
    })
}

fn volume_backup_state(reader: &Reader<'_>, backup: &VolumeRecord) -> BackupState {
    let status = VolumeStatus::of(reader, backup, None);
    if status == VolumeStatus::Available {
        BackupState::Good
    } else if status == VolumeStatus::Error {
        let loss = volumes::content::loss(reader, backup);
        BackupState::Unusable(backup.fault.as_deref().or(loss).unwrap_or_default().to_owned())
    } else if status == VolumeStatus::Deleting {
        BackupState::Absent
    } else {
        BackupState::Running
    }
}

/// Why the last backup of `subject` has failed, if it left no backup that says so.
pub(crate) fn last_failure(reader: &Reader<'_>, subject: Subject) -> Option<String> {
    match subject {
        Subject::Server(id) => servers::backup::last_failure(reader, id),
        Subject::Volume(_) => None,
    }
}

/// A transaction that deletes a backup of `subject`. It is empty if the backup is absent, or its owner has protected it.
pub(crate) fn deletion(
    cx: &Cx,
    reader: &Reader<'_>,
    volumes: &volumes::Volumes,
    (subject, backup): (Subject, Uuid),
) -> Result<Txn, AcceptError> {
    let mut txn = Txn::new();
    match subject {
        Subject::Server(_) => {
            if let Some((image, revision)) = reader.get::<Image>(&ImageId::from_uuid(backup))?
                && !image.protected
            {
                servers::backup::delete(cx.world(), reader, &mut txn, &image, revision, DeletionCause::Policy)?;
            }
        }
        Subject::Volume(_) => {
            if let Some((backup, revision)) = reader.get::<VolumeRecord>(&VolumeId::from_uuid(backup))? {
                volumes.add_deletion(cx, reader, &mut txn, &backup, revision, DeletionCause::Policy)?;
            }
        }
    }
    Ok(txn)
}

/// Whether `deletion` leaves a part of the backup for the next one, as for a server with many volumes.
pub(crate) fn is_partial(subject: Subject, backup: Uuid, deletion: &Txn) -> bool {
    let image = Image::key_of(&ImageId::from_uuid(backup));
    matches!(subject, Subject::Server(_))
        && !deletion.ops.is_empty()
        && deletion.ops.iter().all(|op| *op.key() != image)
}
