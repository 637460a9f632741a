//! The images that are cached in a pool: read-only qcow2 files, which volumes link as their bottom layer.
//!
//! The links retain the data, so any node may evict an image at any time.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use driver::FailureCode;
use qemu::{Context, Result};

use super::share::{Share, create_dir, create_file, open_dir, unless_exists};

/// How long an image without volumes stays, and an unfinished file that no longer changes.
const UNUSED_SECONDS_MAX: u64 = 24 * 3600;
const CANNOT: &str = "cannot store the image in the pool";

/// The cache of an open share.
pub(crate) struct ImageCache<'a>(pub(crate) &'a Share);

impl ImageCache<'_> {
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.images_dir().join(name)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        // Unlike a lookup, this asks the server.
        File::open(self.path(name)).is_ok()
    }

    /// Creates an empty file for an attempt to write an image, and returns its path. `attempt` is unique.
    pub(crate) fn begin(&self, name: &str, attempt: u64) -> Result<PathBuf> {
        let fresh = self.path(&format!("{name}.{attempt:016x}.new"));
        create_dir(&self.0.images_dir())
            .and_then(|()| create_file(&fresh))
            .context_as(FailureCode::StorageBackendFailed, CANNOT)?;
        Ok(fresh)
    }

    /// Makes `fresh` durable as the image `name`, unless another node was faster.
    pub(crate) fn commit(&self, fresh: &Path, name: &str) -> Result<()> {
        let commit = || {
            File::open(fresh)?.sync_all()?;
            unless_exists(std::fs::hard_link(fresh, self.path(name)))?;
            std::fs::remove_file(fresh)?;
            open_dir(&self.0.images_dir())?.sync_all()
        };
        commit().context_as(FailureCode::StorageBackendFailed, CANNOT)
    }

    /// Removes the files that have had no other link for a day. Each change of the links updates the `ctime`.
    pub(crate) fn evict(&self, now_seconds: u64) {
        for entry in std::fs::read_dir(self.0.images_dir()).into_iter().flatten().flatten() {
            let is_unused = entry.metadata().is_ok_and(|found| {
                found.nlink() == 1 && now_seconds.saturating_sub(found.ctime().unsigned_abs()) > UNUSED_SECONDS_MAX
            });
            if is_unused {
                let _tried_again_by_the_next_eviction = std::fs::remove_file(entry.path());
            }
        }
    }
}
