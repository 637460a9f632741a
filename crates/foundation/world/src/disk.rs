//! The local disk as the shells need it: append-only logs, and folders of files.
//!
//! A daemon stores nothing else on a disk by itself (the store's engine and the drivers own their files). The
//! interface is small on purpose, so that the simulator can lose exactly the data that a power cut would lose: every
//! record that no completed [`Log::append`] covers, and any suffix of a torn write.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

/// A disk operation failed. The log must be considered damaged from here on: end the process and open it again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// No space is left. Nothing of the refused append will be read back.
    #[error("no space left on the disk that holds {log}")]
    Full {
        /// The log's name.
        log: String,
    },
    /// Any other failure of the disk; whether the last append is durable is unknown.
    #[error("disk failure at {log}: {reason}")]
    Failed {
        /// The log's name.
        log: String,
        /// The operating system's error.
        reason: String,
    },
}

/// Counters of all logs since the process began, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Appends that were asked for.
    pub appends: u64,
    /// Syncs that they shared.
    pub syncs: u64,
    /// Bytes that were written.
    pub bytes: u64,
    /// Time that was spent writing and syncing.
    pub spent: Duration,
}

/// Opens logs and folders.
#[async_trait]
pub trait Disk: Send + Sync {
    /// The totals of all logs; empty if they are not counted.
    fn tally(&self) -> Tally {
        Tally::default()
    }

    /// Opens or creates the log `name` and returns it with all its complete records, oldest first. A torn tail is
    /// truncated.
    async fn open_log(&self, name: &str) -> Result<(Arc<dyn Log>, Vec<Bytes>), DiskError>;

    /// Opens or creates the folder at `path`, and locks it until it is dropped. `None`: it is locked already.
    async fn open_folder(&self, path: &Path) -> Result<Option<Arc<dyn Folder>>, DiskError>;
}

/// Named files, for data that is too large to read at every start. A folder stays usable after an error.
#[async_trait]
pub trait Folder: Send + Sync {
    /// The names and sizes of the files.
    async fn list(&self) -> Result<BTreeMap<String, u64>, DiskError>;

    /// The start of a file; `None` if it does not exist.
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, DiskError>;

    /// Appends durably to a file of `size` bytes; an absent file has 0. Returns `false`, without writing, if the size
    /// differs. A crash may leave any part of `data`, or garbage.
    async fn append(&self, name: &str, size: u64, data: Bytes) -> Result<bool, DiskError>;

    /// Makes a file durable, whose writer may have been killed before its sync.
    async fn sync(&self, name: &str) -> Result<(), DiskError>;

    /// Writes a whole file atomically and durably.
    async fn replace(&self, name: &str, data: Bytes) -> Result<(), DiskError>;

    /// Removes a file, if it exists. A crash may undo that.
    async fn remove(&self, name: &str) -> Result<(), DiskError>;
}

/// An append-only sequence of records.
#[async_trait]
pub trait Log: Send + Sync {
    /// Appends `records` in order and returns when they are durable. Appends that wait at the same time share one sync.
    async fn append(&self, records: Vec<Bytes>) -> Result<(), DiskError>;

    /// Replaces the whole content by `records`, atomically: after a crash the log holds either the old or the new.
    async fn rewrite(&self, records: Vec<Bytes>) -> Result<(), DiskError>;

    /// As [`Log::rewrite`], for more records than should be in memory at once. They may be produced on another thread.
    async fn rewrite_from(&self, records: Box<dyn Iterator<Item = Bytes> + Send>) -> Result<(), DiskError> {
        self.rewrite(records.collect()).await
    }

    /// Bytes that the log's records take on disk; for deciding when to [`Log::rewrite`].
    fn bytes(&self) -> u64;
}
