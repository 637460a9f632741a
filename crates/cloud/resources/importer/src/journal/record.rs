//! The journal's records.

use std::collections::BTreeMap;
use std::fmt;

use proto::importer::state::v1 as stored;
use serde::Serialize;
use store::{About, AuditClass, Index, Record, RecordLimit, Redaction, Table, WrittenBy};
use world::Wall;

/// The index of chunks by the id of the key that encrypts them.
pub const BY_SECRETS_KEY: &str = "takeover chunks by secrets key";
/// The prefix of the key that exists while a run is not fenced.
pub(super) const RUNS: &str = "takeover/run/";

store::tables! {
    /// All tables of this crate.
    pub TABLES: Journal, Chunk
}

/// The keys of runs, which are not records.
pub const RUN_KEYS: &[Table] =
    &[Table::of_keys(RUNS, "takeover run", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Included)];

/// All indexes of this crate.
pub fn indexes() -> Vec<Index> {
    vec![Index::of::<Chunk>(BY_SECRETS_KEY, |chunk, terms| terms.extend([secrets::key_id(&chunk.encrypted)]))]
}

/// A phase of a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Imports the shared resources.
    Prepare,
    /// Transfers projects to the cell.
    Cutover,
    /// Returns them to the source.
    Rollback,
    /// Deletes them in the source. Its beginning is the point of no return.
    Commit,
}

impl Phase {
    /// Its number in messages.
    pub fn to_stored(self) -> i32 {
        i32::from(match self {
            Phase::Prepare => stored::Phase::Prepare,
            Phase::Cutover => stored::Phase::Cutover,
            Phase::Rollback => stored::Phase::Rollback,
            Phase::Commit => stored::Phase::Commit,
        })
    }

    /// The phase with this number.
    pub fn from_stored(number: i32) -> Option<Phase> {
        [Phase::Prepare, Phase::Cutover, Phase::Rollback, Phase::Commit].into_iter().find(|it| it.to_stored() == number)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Phase::Prepare => "prepare",
            Phase::Cutover => "cutover",
            Phase::Rollback => "rollback",
            Phase::Commit => "commit",
        })
    }
}

/// One execution of a phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The journal's id.
    pub journal: String,
    /// Its fencing token.
    pub epoch: u64,
}

impl Run {
    /// The precondition of its commits. Unlike the journal's revision, it is not affected by the run's progress.
    pub(super) fn key(&self) -> store::Key {
        format!("{RUNS}{}/{}", self.journal, self.epoch).into()
    }
}

/// The position within a phase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The step that has begun last.
    pub step: String,
    /// The results of steps, without secrets. They remain until the journal is closed.
    pub notes: BTreeMap<String, String>,
    /// Whether the phase is complete.
    pub is_finished: bool,
    /// The error with which the last run ended.
    pub failure: Option<String>,
}

impl From<Progress> for stored::Progress {
    fn from(progress: Progress) -> stored::Progress {
        let Progress { step, notes, is_finished, failure } = progress;
        stored::Progress { step, notes: notes.into_iter().collect(), finished: is_finished, failure }
    }
}

impl From<stored::Progress> for Progress {
    fn from(progress: stored::Progress) -> Progress {
        let stored::Progress { step, notes, finished, failure } = progress;
        Progress { step, notes: notes.into_iter().collect(), is_finished: finished, failure }
    }
}

/// A text of any size, in chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DocumentSet {
    /// Its name, which is unique in the journal.
    pub name: String,
    /// Distinguishes its chunks from those of other uploads under that name.
    pub upload: u64,
    /// The number of its chunks.
    pub chunks: u32,
}

impl DocumentSet {
    /// The beginning of its chunks' ids.
    pub(super) fn prefix(&self, journal: &str) -> String {
        format!("{journal}/{}/{}/", self.name, self.upload)
    }
}

impl From<DocumentSet> for stored::DocumentSet {
    fn from(set: DocumentSet) -> stored::DocumentSet {
        stored::DocumentSet { name: set.name, upload: set.upload, chunks: set.chunks }
    }
}

impl From<stored::DocumentSet> for DocumentSet {
    fn from(set: stored::DocumentSet) -> DocumentSet {
        DocumentSet { name: set.name, upload: set.upload, chunks: set.chunks }
    }
}

/// The takeover of a group of projects, or of the shared resources. It is never removed, so that no epoch returns, and a
/// committed project is not imported again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Journal {
    /// Its id.
    pub id: String,
    /// Identifies the source cloud.
    pub source: String,
    /// The ids of the projects.
    pub projects: Vec<String>,
    /// The phase that has begun last.
    pub phase: Phase,
    /// The number of the only run that may make changes.
    pub epoch: u64,
    /// The operator's options, as JSON.
    pub options: String,
    /// The position within the phase.
    pub progress: Progress,
    /// Whether a rollback or a commit has ended it.
    pub is_closed: bool,
    /// The time of the last change.
    pub updated: Wall,
    /// The saved documents of the source.
    pub sets: Vec<DocumentSet>,
    /// The random number of the request that began the run.
    pub nonce: u64,
    /// The number of the run's last report of progress.
    pub sequence: u64,
}

impl Journal {
    /// Its newest run.
    pub fn run(&self) -> Run {
        Run { journal: self.id.clone(), epoch: self.epoch }
    }

    /// Whether its projects belong to the source again.
    pub fn is_rolled_back(&self) -> bool {
        self.is_closed && self.phase == Phase::Rollback
    }
}

impl Record for Journal {
    const TABLE: &'static str = "takeover/journal/";
    const ABOUT: About<Journal> =
        About::new("takeover", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Included);
    type Stored = stored::Journal;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn to_stored(&self) -> stored::Journal {
        stored::Journal {
            id: self.id.clone(),
            source: self.source.clone(),
            projects: self.projects.clone(),
            phase: self.phase.to_stored(),
            epoch: self.epoch,
            options: self.options.clone(),
            progress: Some(self.progress.clone().into()),
            closed: self.is_closed,
            updated_us: self.updated.as_micros(),
            sets: self.sets.iter().cloned().map(Into::into).collect(),
            nonce: self.nonce,
            sequence: self.sequence,
        }
    }

    fn from_stored(stored: stored::Journal) -> Result<Journal, String> {
        Ok(Journal {
            id: stored.id,
            source: stored.source,
            projects: stored.projects,
            phase: Phase::from_stored(stored.phase).ok_or("its phase is unknown")?,
            epoch: stored.epoch,
            options: stored.options,
            progress: stored.progress.unwrap_or_default().into(),
            is_closed: stored.closed,
            updated: Wall::from_micros(stored.updated_us),
            sets: stored.sets.into_iter().map(Into::into).collect(),
            nonce: stored.nonce,
            sequence: stored.sequence,
        })
    }
}

/// A part of a document set. It is removed when the set is replaced, or the journal is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// `JOURNAL/SET/UPLOAD/NUMBER`.
    pub id: String,
    /// Its text, encrypted for [`secrets::Subject::TakeoverChunk`].
    pub encrypted: String,
}

impl Record for Chunk {
    const TABLE: &'static str = "takeover/chunk/";
    const ABOUT: About<Chunk> = About::<Self>::new("takeover documents", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::Chunk;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn to_stored(&self) -> stored::Chunk {
        stored::Chunk { id: self.id.clone(), encrypted: self.encrypted.clone() }
    }

    fn from_stored(stored: stored::Chunk) -> Result<Chunk, String> {
        Ok(Chunk { id: stored.id, encrypted: stored.encrypted })
    }
}
