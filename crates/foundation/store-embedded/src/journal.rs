//! One group of commits is one SQLite transaction.
//!
//! Only the state after the group is written: a counter that a hundred commits of the group changed is one row, written
//! once. It is appended to the log, or flushed with it: see [`crate::log`].
//! The commits themselves are history, which this engine keeps in memory only.
//!
//! After a crash before `COMMIT` returns, the file has the state before or after the group, as WAL recovery decides;
//! after that it has the state after the group. A checkpoint only copies the WAL, and can be interrupted anywhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use rusqlite::hooks::Wal;
use rusqlite::{Connection, ErrorCode, wal::CheckpointMode};
use store::core::{KeyChange, Pending};
use store::engine::{AppendError, Journal};
use store::{Entry, Revision};

use crate::lock::Lock;
use crate::log::{Log, Row};
use crate::open::Observer;
use crate::rows;

/// WAL pages of 4 KiB that trigger a checkpoint. More: slower to open; fewer: more pages written twice.
const CHECKPOINT_PAGES: u32 = 4096;
/// The longest time from the start of one write to the end of the pause after it.
const GROUP_INTERVAL: Duration = Duration::from_millis(2);
/// The same from [`BUSY_COMMITS`] on, when the processors have other work during the pause. That holds only while enough
/// callers run concurrently: each commits at most once in this time.
const BUSY_GROUP_INTERVAL: Duration = Duration::from_millis(10);
const BUSY_COMMITS: usize = 32;
/// The pause after a write lasts at most this many times as long as the write.
const PAUSE_WRITES: u32 = 4;
/// The concurrent commits at which a pause pays. Fewer would only wait, and more already fill their groups.
const PAUSED_COMMITS: std::ops::Range<usize> = 4..200;

/// The SQLite file of an open store.
pub(crate) struct SqliteJournal {
    connection: Connection,
    log: Log,
    /// The commits and the duration of the last write.
    last_write: Option<(usize, Duration)>,
    /// Pages in the WAL, as of the last commit.
    log_pages: Arc<AtomicU32>,
    /// A write failed for lack of space, and no flush has succeeded since.
    full: bool,
    observer: Box<dyn Observer>,
    /// Released after the connection is closed: fields are dropped in this order.
    _lock: Lock,
}

impl SqliteJournal {
    pub(crate) fn new(
        mut connection: Connection,
        log: Log,
        lock: Lock,
        observer: Box<dyn Observer>,
    ) -> rusqlite::Result<SqliteJournal> {
        let log_pages = Arc::new(AtomicU32::new(0));
        let seen = Arc::clone(&log_pages);
        connection.wal_hook(Some(move |_: &mut Wal, pages: std::ffi::c_int| {
            seen.store(pages.cast_unsigned(), Ordering::Relaxed);
            Ok(())
        }))?;
        connection.set_prepared_statement_cache_capacity(48);
        Ok(SqliteJournal { connection, log, last_write: None, log_pages, full: false, observer, _lock: lock })
    }

    /// Checkpoints once the WAL is long, or when space is short, since a checkpointed WAL is reused from its start. A
    /// failure must be treated like that of a commit: after a failed sync the kernel may report the next one as
    /// successful.
    fn checkpoint_if_due(&mut self) -> Result<(), AppendError> {
        if !self.full && self.log_pages.load(Ordering::Relaxed) < CHECKPOINT_PAGES {
            return Ok(());
        }
        match self.connection.wal_checkpoint_v2(None::<&str>, CheckpointMode::RESTART) {
            Ok(_) => {
                self.log_pages.store(0, Ordering::Relaxed);
                Ok(())
            }
            // Every page can still be recovered from the WAL, which may itself still have free space.
            Err(error) if self.is_full(&error) => Ok(()),
            Err(error) => Err(AppendError::Unknown(format!("WAL checkpoint: {error}"))),
        }
    }

    /// Makes SQLite report each later commit as failed although it was applied.
    #[cfg(test)]
    pub(crate) fn fail_after_commit(&mut self) {
        let fail = |_: &mut Wal, _: std::ffi::c_int| Err(rusqlite::Error::InvalidQuery);
        self.connection.wal_hook(Some(fail)).expect("a hook can always be set");
    }

    /// Whether the disk is full or the owner's quota is used up, which SQLite reports as an I/O error.
    fn is_full(&self, error: &rusqlite::Error) -> bool {
        #[expect(unsafe_code, reason = "rusqlite has no safe form for the system's own error number")]
        // SAFETY: the connection is open for as long as `self` lives, and the call only reads a number from it.
        let system = || unsafe { rusqlite::ffi::sqlite3_system_errno(self.connection.handle()) };
        match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => true,
            Some(ErrorCode::SystemIoFailure) => {
                std::io::Error::from_raw_os_error(system()).kind() == std::io::ErrorKind::QuotaExceeded
            }
            _ => false,
        }
    }

    fn run(&self, statement: &str) -> rusqlite::Result<()> {
        self.connection.prepare_cached(statement)?.execute([]).map(drop)
    }
}

#[async_trait]
impl Journal for SqliteJournal {
    async fn append(&mut self, group: &Pending) -> Result<(), AppendError> {
        self.observer.begins();
        let begun = now();
        let appended = self.write_group(group);
        self.last_write = Some((group.batches().len(), now() - begun));
        let size = |entry: Option<&Entry>| entry.and_then(Entry::record).map_or(8, |bytes| bytes.len());
        let bytes = group.changes().map(|(key, entry)| key.as_bytes().len() + size(entry)).sum();
        self.observer.ended(group.batches().len(), bytes);
        appended
    }

    #[expect(clippy::disallowed_methods, reason = "the committer of a real disk has a thread of its own")]
    fn between_groups(&mut self, waiting: usize) {
        if let Some(pause) = self.last_write.take().and_then(|(commits, took)| pause(commits + waiting, took)) {
            std::thread::sleep(pause);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "it measures a real disk")]
fn now() -> Instant {
    Instant::now()
}

/// The pause after a write that `took` so long, while this many commits are in progress.
///
/// On a fast disk, groups stay small, and each one costs a sync, several pages and a wake-up of every watcher.
pub(crate) fn pause(commits: usize, took: Duration) -> Option<Duration> {
    let interval = if commits < BUSY_COMMITS { GROUP_INTERVAL } else { BUSY_GROUP_INTERVAL };
    let left = interval.checked_sub(took).filter(|_| PAUSED_COMMITS.contains(&commits))?;
    Some(left.min(took * PAUSE_WRITES))
}

impl SqliteJournal {
    fn write_group(&mut self, group: &Pending) -> Result<(), AppendError> {
        self.checkpoint_if_due()?;
        let Some(revision) = group.revision() else { return Ok(()) };
        let changes = group.key_changes().iter().filter(|change| change.before.is_some() || change.after.is_some());
        let changes: Vec<&KeyChange> = changes.collect();
        // On a full disk, a flush frees the pages of deleted rows. If it needs more than it frees, the group alone may fit.
        let deletes = || changes.iter().any(|change| change.after.is_none());
        if (self.full || self.log.is_long()) && self.log.attempts_flush(deletes()) {
            match self.transact(revision, |connection| rows::flush(connection, &self.log.flush_with(&changes))) {
                Ok(()) => {
                    self.log.clear();
                    self.full = false;
                    return Ok(());
                }
                Err(AppendError::Refused(_)) => {
                    self.full = true;
                    self.log.postpone_flush();
                }
                Err(error @ AppendError::Unknown(_)) => return Err(error),
            }
        }
        let numbered = (self.log.next_row()..).zip(&changes);
        let rows: Vec<Row<'_>> = numbered.map(|(number, it)| (number, &it.key, it.after.as_ref())).collect();
        if let Err(error) = self.transact(revision, |connection| rows::append(connection, &rows)) {
            if matches!(error, AppendError::Refused(_)) {
                self.full = true;
                tracing::warn!("the store's disk is full, commits are refused");
            }
            return Err(error);
        }
        for KeyChange { key, before, after, .. } in &changes {
            self.log.add(key, before.as_ref(), after.as_ref());
        }
        self.log.continue_after(rows.last().map_or(0, |(number, ..)| *number));
        Ok(())
    }

    /// Makes the writes of `write` and the new revision durable, together.
    fn transact(
        &self,
        revision: Revision,
        write: impl FnOnce(&Connection) -> rusqlite::Result<()>,
    ) -> Result<(), AppendError> {
        let written = self
            .run("BEGIN IMMEDIATE")
            .and_then(|()| write(&self.connection))
            .and_then(|()| rows::set_revision(&self.connection, revision))
            .and_then(|()| self.run("COMMIT"));
        let Err(error) = written else { return Ok(()) };
        // Without space SQLite cannot write the commit frame, so nothing was applied. It usually rolls back by itself;
        // otherwise it is done here.
        let full = self.is_full(&error);
        let undone = self.connection.is_autocommit() || self.run("ROLLBACK").is_ok();
        if full && undone {
            return Err(AppendError::Refused("no space left for the store".into()));
        }
        Err(AppendError::Unknown(error.to_string()))
    }
}

impl Drop for SqliteJournal {
    fn drop(&mut self) {
        // Only to leave a single file. Closing the connection does the same, but hides failures.
        if let Err(error) = self.connection.wal_checkpoint_v2(None::<&str>, CheckpointMode::TRUNCATE) {
            tracing::info!(error = %error, "the store was closed without a WAL checkpoint; the next open recovers the WAL");
        }
    }
}
