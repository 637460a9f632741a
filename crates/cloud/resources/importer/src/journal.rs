//! The journal of a takeover: its phase, its step, and the source's documents from before the first change.
//!
//! Each run of a phase raises the journal's epoch. Every commit of a run, including those that create resources, has its
//! epoch as a precondition. So a run that was paused changes nothing in the cell after its successor has begun.
//!
//! Out of scope: the meaning of steps and documents.

mod record;
mod rules;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use secrets::{Subject, Vault};
use store::{CommitError, CommitHook, DecodeError, KeyRange, Reader, Record, Revision, Store, Txn, View};
use world::World;

pub use self::record::{BY_SECRETS_KEY, Chunk, DocumentSet, Journal, Phase, Progress, RUN_KEYS, Run, TABLES, indexes};
pub use self::rules::{Begin, JournalError};

/// The longest text of a chunk. Encryption doubles it, and a record has at most 256 KiB.
pub const CHUNK_BYTES_MAX: usize = 96 << 10;
/// The chunks that one commit removes.
const REMOVALS_MAX: usize = 64;
/// A page of journals ends when it has this many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// The longest stored failure. A longer one could make the record too large to store.
const FAILURE_BYTES_MAX: usize = 1000;

/// Reads and changes journals. Every change is safe to repeat.
#[derive(Clone)]
pub struct Journals {
    world: World,
    view: Arc<View>,
    vault: Vault,
}

impl Journals {
    /// The journals in `view`.
    pub fn new(world: &World, view: &Arc<View>, vault: Vault) -> Journals {
        Journals { world: world.clone(), view: Arc::clone(view), vault }
    }

    /// A page of the journals whose ids follow `after`.
    pub async fn list(&self, after: &str) -> Result<Vec<Journal>, JournalError> {
        let last = Journal::key_of(after);
        let page = self.view.read(|reader| {
            let mut journals = Vec::new();
            let mut bytes = 0;
            for (_, entry) in reader.range(Journal::all()).filter(|(key, _)| **key > last) {
                journals.push(Journal::decode_entry(entry)?.0);
                bytes += entry.record().map_or(0, |record| record.len());
                if bytes >= PAGE_BYTES {
                    break;
                }
            }
            Ok(journals)
        });
        page.await?
    }

    /// Begins or resumes a phase, and fences all earlier runs. A repetition has the same random `nonce`.
    pub async fn begin(&self, begin: &Begin, nonce: u64) -> Result<Journal, JournalError> {
        let decided = self.view.decide(|reader, txn| {
            let previous = match reader.get::<Journal>(&begin.journal)? {
                Some((journal, _)) if journal.nonce == nonce => return Ok::<_, JournalError>(journal),
                Some((journal, revision)) => {
                    txn.unchanged(journal.key(), revision).delete(journal.run().key());
                    Some(journal)
                }
                None => None,
            };
            let journal = begin.apply(previous, nonce, self.world.wall())?;
            claim_projects(reader, txn, &journal)?;
            txn.put(journal.key(), journal.encode()).create(journal.run().key(), journal.id.clone());
            Ok(journal)
        });
        Ok(decided.await?.value)
    }

    /// The phase of `run`, unless it is fenced.
    pub async fn confirm(&self, run: &Run) -> Result<Phase, JournalError> {
        self.view.read(|reader| Ok(require_current(reader, run)?.phase)).await?
    }

    /// Replaces the progress, unless a report with a higher `sequence` has overtaken this one.
    pub async fn record(&self, run: &Run, mut progress: Progress, sequence: u64) -> Result<(), JournalError> {
        if let Some(failure) = &mut progress.failure {
            failure.truncate(failure.floor_char_boundary(FAILURE_BYTES_MAX));
        }
        self.update(run, |_, txn, journal| {
            if sequence > journal.sequence {
                journal.sequence = sequence;
                journal.progress = progress.clone();
                if progress.is_finished {
                    // Otherwise a delayed request could create a resource again that its tenant has deleted.
                    txn.delete(run.key());
                }
            }
            Ok(())
        })
        .await
    }

    /// Ends a rollback or a commit. The documents disappear at once, and their chunks before it counts as closed.
    pub async fn close(&self, run: &Run) -> Result<(), JournalError> {
        let stored = self.view.read(|reader| reader.get::<Journal>(&run.journal)).await??;
        if stored.is_some_and(|(journal, _)| journal.epoch == run.epoch && journal.is_closed) {
            return Ok(());
        }
        let remove_batch = |reader: &Reader<'_>, txn: &mut Txn, journal: &mut Journal| {
            if !matches!(journal.phase, Phase::Rollback | Phase::Commit) {
                return Err(JournalError::Refused("only a rollback or a commit closes a journal".to_owned()));
            }
            journal.sets.clear();
            journal.is_closed = remove_unused_chunks(reader, txn, journal, "");
            if journal.is_closed {
                let step = std::mem::take(&mut journal.progress.step);
                journal.progress = Progress { step, is_finished: true, ..Progress::default() };
                txn.delete(run.key());
            }
            Ok(journal.is_closed)
        };
        while !self.update(run, remove_batch).await? {}
        Ok(())
    }

    /// Stores a chunk of `set`, which stays invisible until [`Journals::finish_set`].
    pub async fn put_chunk(&self, run: &Run, set: &DocumentSet, number: u32, text: &str) -> Result<(), JournalError> {
        rules::check_name(&set.name)?;
        if number >= set.chunks {
            return Err(JournalError::Refused(format!("the set {} has no chunk {number}", set.name)));
        }
        let id = format!("{}{number}", set.prefix(&run.journal));
        let decided = self.view.decide(|reader, txn| {
            require_current(reader, run)?;
            if reader.entry_of::<Chunk>(&id).is_none() {
                let encrypted = self.vault.encrypt(&self.world, (reader, txn), Subject::TakeoverChunk(&id), text)?;
                let chunk = Chunk { id: id.clone(), encrypted };
                txn.exists(run.key()).create(chunk.key(), chunk.encode());
            }
            Ok(())
        });
        decided.await.map(drop)
    }

    /// Replaces the set of that name, and removes its earlier and interrupted uploads.
    pub async fn finish_set(&self, run: &Run, set: &DocumentSet) -> Result<(), JournalError> {
        rules::check_name(&set.name)?;
        let replace = |reader: &Reader<'_>, txn: &mut Txn, journal: &mut Journal| {
            if reader.count(select_chunks(&set.prefix(&journal.id))) != set.chunks as usize {
                return Err(JournalError::Refused(format!("the upload of the set {} is incomplete", set.name)));
            }
            journal.sets.retain(|known| known.name != set.name);
            journal.sets.push(set.clone());
            Ok(remove_unused_chunks(reader, txn, journal, &format!("{}/", set.name)))
        };
        while !self.update(run, replace).await? {}
        Ok(())
    }

    /// The complete set of this name, if there is one.
    pub async fn find_set(&self, journal: &str, name: &str) -> Result<Option<DocumentSet>, JournalError> {
        let stored = self.view.read(|reader| reader.get::<Journal>(journal)).await??;
        Ok(stored.and_then(|(journal, _)| journal.sets.into_iter().find(|set| set.name == name)))
    }

    /// The text of a chunk.
    pub async fn read_chunk(&self, journal: &str, set: &DocumentSet, number: u32) -> Result<String, JournalError> {
        let id = format!("{}{number}", set.prefix(journal));
        let stored = self.view.read(|reader| reader.get::<Chunk>(&id)).await??;
        let chunk = stored.ok_or_else(|| JournalError::Refused(format!("the journal's chunk {id} is missing")))?.0;
        Ok(self.vault.decrypt_for(Subject::TakeoverChunk(&id), &chunk.encrypted)?)
    }

    /// Always rewrites the journal, so that a removal of chunks conflicts with a change that has counted them.
    async fn update<T>(
        &self,
        run: &Run,
        change: impl Fn(&Reader<'_>, &mut Txn, &mut Journal) -> Result<T, JournalError>,
    ) -> Result<T, JournalError> {
        let decided = self.view.decide(|reader, txn| {
            let mut journal = Journal::clone(&*require_current(reader, run)?);
            let value = change(reader, txn, &mut journal)?;
            journal.updated = self.world.wall();
            require_unchanged(reader, txn, journal.key());
            txn.put(journal.key(), journal.encode());
            Ok::<_, JournalError>(value)
        });
        Ok(decided.await?.value)
    }
}

fn require_current(reader: &Reader<'_>, run: &Run) -> Result<Arc<Journal>, JournalError> {
    let stored = reader.shared::<Journal>(&run.journal)?.map(|(journal, _)| journal);
    stored.filter(|journal| journal.epoch == run.epoch && !journal.is_closed).ok_or(JournalError::Fenced)
}

fn require_unchanged(reader: &Reader<'_>, txn: &mut Txn, key: store::Key) {
    let revision = reader.revision_of(&key);
    txn.as_read(key, revision);
}

/// Refuses a project that another journal has.
fn claim_projects(reader: &Reader<'_>, txn: &mut Txn, journal: &Journal) -> Result<(), JournalError> {
    for stored in reader.all::<Journal>() {
        let other = stored?.0;
        if other.id != journal.id
            && !other.is_rolled_back()
            && let Some(project) = other.projects.iter().find(|id| journal.projects.binary_search(id).is_ok())
        {
            return Err(JournalError::Refused(format!(
                "project {project} belongs to the {} of {}. See `mainstay import openstack status`",
                other.phase, other.id
            )));
        }
    }
    // A group can have more projects than a transaction has operations, so one key serializes all beginnings.
    let key = store::Key::from(format!("{}latest", record::RUNS));
    require_unchanged(reader, txn, key.clone());
    txn.put(key, journal.id.clone());
    Ok(())
}

/// Whether a takeover has returned `project` to the source, or is transferring it. If not, `txn` commits only before a
/// rollback begins.
pub(crate) fn may_run_in_source(reader: &Reader<'_>, project: &str, txn: &mut Txn) -> Result<bool, DecodeError> {
    let mut has_journal = false;
    // After a rollback, the project may have been cut over with another group.
    for stored in reader.all::<Journal>() {
        let (journal, revision) = stored?;
        if !journal.projects.iter().any(|id| id == project) {
            continue;
        }
        if journal.phase == Phase::Commit || (journal.phase == Phase::Cutover && journal.progress.is_finished) {
            txn.unchanged(journal.key(), revision);
            return Ok(false);
        }
        has_journal = true;
    }
    Ok(has_journal)
}

fn select_chunks(prefix: &str) -> KeyRange {
    KeyRange::prefix(Chunk::key_of(prefix).as_bytes())
}

/// Removes a batch of the chunks below `prefix` that belong to none of the journal's sets. Returns whether it is the last.
fn remove_unused_chunks(reader: &Reader<'_>, txn: &mut Txn, journal: &Journal, prefix: &str) -> bool {
    let used: Vec<_> = journal.sets.iter().map(|set| Chunk::key_of(&set.prefix(&journal.id))).collect();
    let keys = reader.range(select_chunks(&format!("{}/{prefix}", journal.id))).map(|(key, _)| key);
    let mut unused = keys.filter(|key| !used.iter().any(|set| key.as_bytes().starts_with(set.as_bytes())));
    for key in unused.by_ref().take(REMOVALS_MAX) {
        txn.delete(key.clone());
    }
    unused.next().is_none()
}

/// Services with a run as their hook commit only until it is fenced.
#[async_trait]
impl CommitHook for Run {
    async fn commit(&self, store: &dyn Store, mut txn: Txn) -> Result<Revision, CommitError> {
        let own = self.key();
        txn.exists(own.clone());
        match store.commit(txn).await {
            // A conflict would be retried.
            Err(CommitError::Conflict { key, .. }) if key == own => {
                Err(CommitError::NotNow { reason: JournalError::Fenced.to_string() })
            }
            result => result,
        }
    }
}
