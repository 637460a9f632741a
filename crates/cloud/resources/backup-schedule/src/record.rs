//! The stored progress of one policy.

use std::fmt;

use auth::ProjectId;
use bytes::Bytes;
use proto::volume::state::v1 as stored;
use servers::ServerId;
use store::{About, AuditClass, Record, RecordLimit, Redaction, WrittenBy};
use volumes::VolumeId;
use world::Wall;
use world::ids::uuid::Uuid;

/// A resource that can have a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A server, with all its disks.
    Server(ServerId),
    /// A volume.
    Volume(VolumeId),
}

impl Subject {
    /// The server, or else the volume, with this id; `None` if it is not an id.
    pub fn with_id(is_server: bool, id: &str) -> Option<Subject> {
        if is_server { id.parse().ok().map(Subject::Server) } else { id.parse().ok().map(Subject::Volume) }
    }

    /// The resource's id.
    pub fn uuid(self) -> Uuid {
        match self {
            Subject::Server(id) => *id.as_uuid(),
            Subject::Volume(id) => *id.as_uuid(),
        }
    }

    /// A number that is evenly distributed over subjects, for spreading their backups.
    pub(crate) fn seed(self) -> u64 {
        let (high, low) = self.uuid().as_u64_pair();
        high ^ low
    }

    /// The inverse of its display.
    pub(crate) fn parse(text: &str) -> Option<Subject> {
        match text.split_once('/')? {
            ("server", id) => id.parse().ok().map(Subject::Server),
            ("volume", id) => id.parse().ok().map(Subject::Volume),
            _ => None,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Server(id) => write!(f, "server/{id}"),
            Subject::Volume(id) => write!(f, "volume/{id}"),
        }
    }
}

/// Identifies one of the two schedules that a subject can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScheduleId {
    /// The resource.
    pub subject: Subject,
    /// Whether it follows the operator's policy, and not the owner's.
    pub is_automatic: bool,
}

/// The beginning of the ids of automatic schedules.
pub(crate) const AUTOMATIC: &str = "automatic/";

impl Subject {
    /// The schedule of its owner's policy.
    pub fn own_schedule(self) -> ScheduleId {
        ScheduleId { subject: self, is_automatic: false }
    }

    /// The schedule of the operator's policy.
    pub fn automatic_schedule(self) -> ScheduleId {
        ScheduleId { subject: self, is_automatic: true }
    }
}

impl ScheduleId {
    /// The inverse of its display.
    pub(crate) fn parse(text: &str) -> Option<ScheduleId> {
        match text.strip_prefix(AUTOMATIC) {
            Some(subject) => Subject::parse(subject).map(Subject::automatic_schedule),
            None => Subject::parse(text).map(Subject::own_schedule),
        }
    }
}

impl fmt::Display for ScheduleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_automatic { AUTOMATIC } else { "" }, self.subject)
    }
}

/// A backup that a policy has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduledBackup {
    /// The volume backup, or the image of the server backup.
    pub id: Uuid,
    /// When it was accepted.
    pub started: Wall,
    /// A revision at which it was complete; 0 unless its schedule is automatic.
    pub complete_at: u64,
}

/// The progress of a policy. Retention deletes only the backups that are listed here.
///
/// A coordinator removes the record once its subject or the policy is gone. Its backups then remain as ordinary ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The resource that has the policy.
    pub subject: Subject,
    /// The project that owns the subject and its backups.
    pub project: ProjectId,
    /// The text of the policy that `due` was computed from.
    pub policy: String,
    /// When the next backup is due; `None` if the policy is invalid, or the project was deleted.
    pub due: Option<Wall>,
    /// The backup that is in progress.
    pub running: Option<ScheduledBackup>,
    /// The successful backups, the oldest first.
    pub backups: Vec<ScheduledBackup>,
    /// The last backup, if it has failed and still exists.
    pub failed: Option<ScheduledBackup>,
    /// Why the last backup has failed or was missed. The next successful one clears it.
    pub failure: Option<String>,
    /// Whether a backup has succeeded since the retention was last applied.
    pub needs_pruning: bool,
    /// See [`ScheduleId::is_automatic`]. Such a schedule outlasts its subject, with an empty policy, until its backups have expired.
    pub is_automatic: bool,
    /// The last [round](crate::protection::Protection::round) that it has followed.
    pub round: u64,
}

impl Schedule {
    /// A schedule without a policy or backups.
    pub(crate) fn new(id: ScheduleId, project: ProjectId) -> Schedule {
        Schedule {
            subject: id.subject,
            is_automatic: id.is_automatic,
            round: 0,
            project,
            policy: String::new(),
            due: None,
            running: None,
            backups: Vec::new(),
            failed: None,
            failure: None,
            needs_pruning: false,
        }
    }

    pub(crate) fn schedule_id(&self) -> ScheduleId {
        ScheduleId { subject: self.subject, is_automatic: self.is_automatic }
    }
}

impl Record for Schedule {
    const TABLE: &'static str = "vol/schedule/";
    const ABOUT: About<Schedule> =
        About::new("backup schedule", WrittenBy::Cell, RecordLimit::Parent("two per server or volume"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::BackupSchedule;
    type Id = ScheduleId;

    fn id(&self) -> String {
        self.schedule_id().to_string()
    }

    fn to_stored(&self) -> stored::BackupSchedule {
        let bytes = |id: Uuid| Bytes::copy_from_slice(id.as_bytes());
        let backup = |it: &ScheduledBackup| stored::ScheduledBackup {
            id: bytes(it.id),
            started_us: it.started.as_micros(),
            complete_at: it.complete_at,
        };
        stored::BackupSchedule {
            subject: bytes(self.subject.uuid()),
            is_server: matches!(self.subject, Subject::Server(_)),
            project: self.project.to_string(),
            policy: self.policy.clone(),
            due_us: self.due.map_or(0, Wall::as_micros),
            running: self.running.as_ref().map(backup),
            backups: self.backups.iter().map(backup).collect(),
            failed: self.failed.as_ref().map(backup),
            failure: self.failure.clone().unwrap_or_default(),
            needs_pruning: self.needs_pruning,
            is_automatic: self.is_automatic,
            round: self.round,
        }
    }

    fn from_stored(stored: stored::BackupSchedule) -> Result<Schedule, String> {
        let uuid = |bytes: &[u8]| Uuid::from_slice(bytes).map_err(|error| error.to_string());
        let backup = |it: stored::ScheduledBackup| {
            Ok::<_, String>(ScheduledBackup {
                id: uuid(&it.id)?,
                started: Wall::from_micros(it.started_us),
                complete_at: it.complete_at,
            })
        };
        let id = uuid(&stored.subject)?;
        Ok(Schedule {
            subject: match stored.is_server {
                true => Subject::Server(ServerId::from_uuid(id)),
                false => Subject::Volume(VolumeId::from_uuid(id)),
            },
            project: stored.project.parse().map_err(|error| format!("its project: {error}"))?,
            policy: stored.policy,
            due: (stored.due_us > 0).then(|| Wall::from_micros(stored.due_us)),
            running: stored.running.map(backup).transpose()?,
            backups: stored.backups.into_iter().map(backup).collect::<Result<_, _>>()?,
            failed: stored.failed.map(backup).transpose()?,
            failure: Some(stored.failure).filter(|failure| !failure.is_empty()),
            needs_pruning: stored.needs_pruning,
            is_automatic: stored.is_automatic,
            round: stored.round,
        })
    }
}
