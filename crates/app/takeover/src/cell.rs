//! The cell, as the command sees it.

use std::io::Read;

use images::original::OriginalData;
pub use importer::journal::{Begin, Journal, Phase, Progress, Run};
use importer::{Action, ImportError, Presence};
use serde::Serialize;

use crate::document::{Document, Inventory, Key};
use crate::options::Options;

/// Why a call to the cell failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CellError {
    /// A newer run has begun. This one must change nothing more, in the cell or the source.
    #[error("another run of `mainstay import` has replaced this one. See `mainstay import openstack status`")]
    Fenced,
    /// The cell refuses the call.
    #[error("{0}")]
    Refused(String),
    /// The call failed despite retries, and may have taken effect.
    #[error("a call to the cell failed: {0}. Check `mainstay status`, and run the command again")]
    Unavailable(String),
}

/// The free capacity of a cell's enabled nodes, with overcommit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Capacity {
    /// Virtual CPUs.
    pub vcpus: u64,
    /// Memory.
    pub memory_mib: u64,
    /// Local disk space.
    pub disk_gib: u64,
}

/// One of the items into which a document is translated.
#[derive(Clone, Copy, Debug)]
pub struct ItemRef<'a> {
    /// The document.
    pub document: &'a Document,
    /// The item's key.
    pub key: &'a Key,
}

/// The items of one call.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    /// The options of their translation.
    pub options: &'a Options,
    /// The items. Those of one document are adjacent.
    pub items: Vec<ItemRef<'a>>,
}

/// The journal and the importer of a cell. Calls block, and retry transient failures.
pub trait Cell: Send + Sync {
    /// An unpredictable number. It needs no call.
    fn draw_number(&self) -> u64;

    /// All journals, including closed ones.
    fn list_journals(&self) -> Result<Vec<Journal>, CellError>;

    /// Begins or resumes a phase, and fences all earlier runs of its journal.
    fn begin(&self, begin: &Begin) -> Result<Journal, CellError>;

    /// Replaces the journal's progress.
    fn record(&self, run: &Run, progress: &Progress) -> Result<(), CellError>;

    /// Fails if `run` is fenced.
    fn confirm(&self, run: &Run) -> Result<(), CellError>;

    /// Makes one attempt to show the cell that `run` continues.
    fn send_heartbeat(&self, run: &Run);

    /// Replaces the documents under the name `set`, atomically. The cell encrypts them.
    fn save_documents(&self, run: &Run, set: &str, documents: &Inventory) -> Result<(), CellError>;

    /// The documents that were saved under the name `set`.
    fn load_documents(&self, journal: &str, set: &str) -> Result<Option<Inventory>, CellError>;

    /// Ends a rollback or a commit, and deletes its documents and notes. If it is interrupted, the documents may be gone.
    fn close(&self, run: &Run) -> Result<(), CellError>;

    /// The resources that `project` has in the cell.
    fn list_owned(&self, project: &str) -> Result<Vec<Key>, CellError>;

    /// The free capacity.
    fn read_capacity(&self) -> Result<Capacity, CellError>;

    /// Verifies and stores the data of an imported image. It is not retried, because `data` is consumed.
    fn upload_image(
        &self,
        run: &Run,
        id: &str,
        expected: &OriginalData,
        data: Box<dyn Read + Send>,
    ) -> Result<(), CellError>;

    /// The presence of each item.
    fn check_batch(&self, batch: &Batch<'_>) -> Result<Vec<Presence>, CellError>;

    /// Performs `action` on independent items, and waits for the result of each.
    fn apply_batch(
        &self,
        run: &Run,
        action: Action,
        batch: &Batch<'_>,
    ) -> Result<Vec<Result<(), ImportError>>, CellError>;
}
