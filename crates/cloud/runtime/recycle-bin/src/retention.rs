//! The retention of the cell and of single projects. An entry's expiry is fixed at its deletion, so no setting erases data.

use std::collections::BTreeMap;
use std::time::Duration;

use auth::ProjectId;
use config::{ConfigLocation, keys};
use proto::bin::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Key, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};
use world::Wall;
use world::World;

use crate::entry::{BinEntry, Deletion, EntryId, EntryState};
use crate::index::BY_PROJECT;

/// The longest retention.
pub const RETENTION_MAX: Duration = Duration::from_secs(keys::BIN_RETENTION_DAYS_MAX * 86_400);

/// The retention of a project that differs from the cell's. The record collector deletes it after its project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectRetention {
    /// The project.
    pub project: ProjectId,
    /// Zero: its deletions are final.
    pub retention: Duration,
}

impl Record for ProjectRetention {
    const TABLE: &'static str = "bin/retention/";
    const ABOUT: About<ProjectRetention> =
        About::<Self>::new("recycle bin retention", WrittenBy::Both, RecordLimit::Operators)
            .with_redaction(Redaction::Included)
            .audited(AuditRank(415), |stored| AuditSummary::of_project(stored.project));
    type Stored = stored::ProjectRetention;
    type Id = ProjectId;

    fn id(&self) -> String {
        self.project.to_string()
    }

    fn to_stored(&self) -> stored::ProjectRetention {
        stored::ProjectRetention { project: self.project.to_string(), seconds: self.retention.as_secs() }
    }

    fn from_stored(stored: stored::ProjectRetention) -> Result<ProjectRetention, String> {
        let project = stored.project.parse().map_err(|error| format!("its project: {error}"))?;
        Ok(ProjectRetention { project, retention: Duration::from_secs(stored.seconds) })
    }
}

/// The retention of a project cannot be set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RetentionError {
    /// It exceeds [`RETENTION_MAX`].
    #[error("the retention is too long. Choose at most {} days", keys::BIN_RETENTION_DAYS_MAX)]
    TooLong,
    /// The project does not exist.
    #[error("project {0} does not exist. `openstack project list` shows the projects")]
    NoProject(ProjectId),
}

/// The retention of projects without their own; `None`: their deletions are final.
pub fn cell_retention(reader: &Reader<'_>) -> Option<Duration> {
    has_bin(reader).then(|| read_setting(reader)).filter(|retention| !retention.is_zero())
}

/// The retention of a deletion in `project`; `None`: it is final.
pub fn retention(reader: &Reader<'_>, project: &ProjectId) -> Option<Duration> {
    if !has_bin(reader) {
        return None;
    }
    // An unreadable record fails the whole read.
    let own = reader.get::<ProjectRetention>(project).ok().flatten();
    let retention = own.map_or_else(|| read_setting(reader), |(own, _)| own.retention);
    (!retention.is_zero()).then_some(retention)
}

fn has_bin(reader: &Reader<'_>) -> bool {
    reader.has_index(BY_PROJECT)
}

fn read_setting(reader: &Reader<'_>) -> Duration {
    config::source::value_at(reader, &keys::BIN_RETENTION, &ConfigLocation::default())
}

/// Sets the retention of a project's later deletions. `None`: the cell's applies. Zero: they are final.
pub fn set_retention(
    reader: &Reader<'_>,
    txn: &mut Txn,
    project: &ProjectId,
    retention: Option<Duration>,
) -> Result<(), RetentionError> {
    let key = ProjectRetention::key_of(project);
    let previous = reader.entry(&key).map(|stored| stored.modified);
    let Some(retention) = retention else {
        if let Some(revision) = previous {
            txn.remove(key, revision);
        }
        return Ok(());
    };
    if retention > RETENTION_MAX {
        return Err(RetentionError::TooLong);
    }
    if reader.entry(&Key::from(format!("{}{project}", store::audit::PROJECTS))).is_none() {
        return Err(RetentionError::NoProject(project.clone()));
    }
    let value = ProjectRetention { project: project.clone(), retention }.encode();
    txn.upsert(key, previous, value);
    Ok(())
}

/// An empty entry for `deletion`, unless the deletions of its project are final.
pub fn new_entry(world: &World, reader: &Reader<'_>, deletion: Deletion<'_>) -> Option<BinEntry> {
    retention(reader, deletion.project).map(|retention| BinEntry::new(world, reader, deletion, retention))
}

impl BinEntry {
    /// An empty entry, regardless of the settings. It names the request of the running task; a workflow step has none.
    pub fn new(world: &World, reader: &Reader<'_>, deletion: Deletion<'_>, retention: Duration) -> BinEntry {
        let time = world.time();
        let origin = world::origin::current();
        let actor = origin.as_ref().and_then(|origin| origin.actor.get());
        BinEntry {
            deleted: time.estimate(),
            // From the later time, so that the correction of a clock that is behind does not shorten the retention.
            expires: time.latest() + retention,
            retention,
            deleter: actor.map(|actor| actor.id.clone()).unwrap_or_default(),
            request_id: origin.as_ref().map(|origin| origin.request_id.clone()).unwrap_or_default(),
            ..BinEntry::new_expired(reader, deletion)
        }
    }

    /// An empty entry that is due for its release, whatever the time.
    pub fn new_expired(reader: &Reader<'_>, deletion: Deletion<'_>) -> BinEntry {
        let sequence = reader.revision().as_u64();
        BinEntry {
            id: EntryId { kind: deletion.kind, resource: deletion.resource.to_string(), sequence },
            project: deletion.project.clone(),
            name: deletion.name.to_owned(),
            created: deletion.created,
            deleted: Wall::from_micros(0),
            expires: Wall::from_micros(0),
            retention: Duration::ZERO,
            deleter: String::new(),
            request_id: String::new(),
            records: Vec::new(),
            notes: BTreeMap::new(),
            holdings: Vec::new(),
            references: Vec::new(),
            owned_keys: Vec::new(),
            state: EntryState::Retained,
            is_pinned: false,
        }
    }
}
