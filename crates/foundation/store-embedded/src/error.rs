//! The reasons why a store cannot be opened.

use std::path::PathBuf;

use store::Generation;

/// A store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the store open.
    #[error("{store:?} is in use by {holder} (it holds {lock:?}): stop that process first")]
    InUse {
        /// The store's file.
        store: PathBuf,
        /// The lock's file.
        lock: PathBuf,
        /// The holder, as written in the lock file.
        holder: String,
    },
    /// The file's layout is not this release's.
    #[error("{path:?} has layout version {found}, this release reads version {known}: use the release that wrote it")]
    OtherVersion {
        /// The store's file.
        path: PathBuf,
        /// Its version.
        found: i32,
        /// The version that this release reads.
        known: i32,
    },
    /// The file is another program's SQLite database.
    #[error("{path:?} is the database of another program, not a store")]
    NotAStore {
        /// The file.
        path: PathBuf,
    },
    /// The file has content that a store never writes.
    #[error("{path:?} is damaged: {what}; restore it from a backup")]
    Damaged {
        /// The store's file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The store has a later generation than requested.
    #[error(
        "{path:?} is of generation {found} already, after {wanted}: a cell never goes back to an earlier generation"
    )]
    LaterGeneration {
        /// The store's file.
        path: PathBuf,
        /// Its generation.
        found: Generation,
        /// The requested generation.
        wanted: Generation,
    },
    /// SQLite failed.
    #[error("SQLite cannot open or read {path:?}")]
    Sqlite {
        /// The store's file.
        path: PathBuf,
        /// SQLite's error.
        #[source]
        source: rusqlite::Error,
    },
    /// The operating system failed.
    #[error("{path:?} cannot be used")]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
}
