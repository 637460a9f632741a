//! Deletes a cell's home.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use steps::wait_for;
use store_embedded::{Lock, OpenError};

use crate::store_location;
use crate::up::cell_dir::CellDir;

/// The kernel releases the lock of a stopped daemon only after it has freed its memory.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// A home that may be deleted. No process can open its embedded store meanwhile.
pub(super) struct Purge<'a> {
    home: &'a Path,
    _lock: Option<Lock>,
}

impl<'a> Purge<'a> {
    /// Fails if the directory does not look like a cell's, or a process has its store open.
    pub(super) fn prepare(cell: &'a CellDir) -> anyhow::Result<Purge<'a>> {
        let home = cell.dir();
        let looks_like_a_cell = cell.openrc().exists() || cell.up().exists();
        ensure!(looks_like_a_cell, "{} does not look like a cell's directory, so it is left alone", home.display());
        let store = store_location::file(home);
        let lock = wait_for("the store to be closed", UNLOCK_TIMEOUT, || match Lock::acquire_existing(&store) {
            Err(error @ OpenError::InUse { .. }) => Ok(Err(error.to_string())),
            acquired => Ok(Ok(acquired?)),
        })?;
        Ok(Purge { home, _lock: lock })
    }

    pub(super) fn run(self) -> anyhow::Result<()> {
        fs::remove_dir_all(self.home).with_context(|| format!("cannot remove {}", self.home.display()))
    }
}
