//! The directory of one volume on a share: its unfinished files and its attachment epoch.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use driver::{FailureCode, VolumeId};
use qemu::{Context, Result, refused};

use super::share::{Share, create_dir, create_file, open_dir};
use crate::layers::{LockFile, RECORD};

const EPOCH: &str = "epoch";
const MERGING: &str = "merging";
const UNFINISHED: &str = "disk.";
const CANNOT_CREATE: &str = "cannot create the volume in the pool";

/// The latest attachment of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredEpoch {
    pub(crate) number: u64,
    /// Whether the data has since been replaced, so that only a later attachment may use it.
    pub(crate) has_ended: bool,
}

/// The directory of a volume. It may not exist.
pub(crate) struct VolumeDir {
    pub(crate) share: Share,
    pub(crate) volume: VolumeId,
    path: PathBuf,
}

impl VolumeDir {
    pub(crate) fn open(share: Share, volume: VolumeId) -> Result<VolumeDir> {
        let path = share.volumes_dir().join(volume.to_string());
        // This discards cached names, which another node may have changed.
        ignore_missing(open_dir(&path).map(drop))
            .context_as(FailureCode::StorageBackendFailed, "cannot open the volume in the pool")?;
        Ok(VolumeDir { share, volume, path })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn has_data(&self) -> Result<bool> {
        self.join(RECORD)
            .try_exists()
            .context_as(FailureCode::StorageBackendFailed, "cannot inspect the volume in the pool")
    }

    pub(crate) fn create(&self) -> Result<()> {
        create_dir(&self.path).context_as(FailureCode::StorageBackendFailed, CANNOT_CREATE)
    }

    /// Removes the leftovers of attempts to write a full copy.
    pub(crate) fn remove_unfinished(&self) -> Result<()> {
        self.remove_files(|name| name.starts_with(UNFINISHED))
    }

    /// Creates an empty file for a full copy, and returns its path. `attempt` is unique, because the tool of a killed agent
    /// may still be writing.
    pub(crate) fn begin(&self, attempt: u64) -> Result<PathBuf> {
        let fresh = self.join(&format!("{UNFINISHED}{attempt:016x}.new"));
        create_file(&fresh).context_as(FailureCode::StorageBackendFailed, CANNOT_CREATE)?;
        Ok(fresh)
    }

    /// The lock for merges; `None`: another node has it.
    pub(super) fn try_lock_merges(&self) -> Result<Option<LockFile>> {
        let locked = LockFile::open(&self.join(MERGING)).and_then(|lock| Ok(lock.try_lock()?.then_some(lock)));
        locked.context_as(FailureCode::StorageBackendFailed, "cannot lock the volume in the pool")
    }

    pub(crate) fn remove_files(&self, is_unwanted: impl Fn(&str) -> bool) -> Result<()> {
        let remove = || {
            for entry in std::fs::read_dir(&self.path)? {
                let entry = entry?;
                if entry.file_name().to_str().is_some_and(&is_unwanted) {
                    ignore_missing(std::fs::remove_file(entry.path()))?;
                }
            }
            Ok(())
        };
        ignore_missing(remove()).context_as(FailureCode::StorageBackendFailed, "cannot remove a file from the pool")
    }

    /// Removes the files of a volume that has no record. So its data never accepts an earlier attachment.
    pub(crate) fn remove(&self) -> Result<()> {
        let removed = ignore_missing(remove_tree(&self.path));
        let synced = removed.and_then(|()| open_dir(&self.share.volumes_dir())?.sync_all());
        synced.context_as(FailureCode::StorageBackendFailed, "cannot remove the volume from the pool")
    }

    pub(crate) fn epoch(&self) -> Result<StoredEpoch> {
        self.raise_epoch(StoredEpoch::default())
    }

    /// Stores `epoch` unless a later one is stored, and returns the stored one.
    pub(crate) fn raise_epoch(&self, epoch: StoredEpoch) -> Result<StoredEpoch> {
        let cannot = "cannot access the attachment epoch in the pool";
        let file = File::options().read(true).write(true).create(true).truncate(false).open(self.join(EPOCH));
        let (mut file, mut text) = (file.context_as(FailureCode::StorageBackendFailed, cannot)?, String::new());
        // The lock excludes other nodes, and makes the NFS client discard its cache of the file.
        file.lock()
            .and_then(|()| file.read_to_string(&mut text))
            .context_as(FailureCode::StorageBackendFailed, cannot)?;
        let stored = parse(&text)
            .ok_or_else(|| refused!(DataMissing, "the volume is damaged: its attachment epoch is invalid"))?;
        if stored < epoch {
            // One sector of constant length is written atomically.
            let text = format!("{:020} {}\n", epoch.number, u8::from(epoch.has_ended));
            file.write_all_at(text.as_bytes(), 0)
                .and_then(|()| file.sync_all())
                .context_as(FailureCode::StorageBackendFailed, cannot)?;
        }
        // A child process that is being started may still have the descriptor.
        file.unlock().context_as(FailureCode::StorageBackendFailed, cannot)?;
        Ok(stored.max(epoch))
    }
}

/// The NFS client renames a removed file that a paused QEMU still has open, and removes it when it is closed. Its
/// directories stay.
fn remove_tree(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            ignore_missing(remove_tree(&entry.path()))?;
        } else if !entry.file_name().to_string_lossy().starts_with(".nfs") {
            ignore_missing(std::fs::remove_file(entry.path()))?;
        }
    }
    match std::fs::remove_dir(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::DirectoryNotEmpty) => Ok(()),
        removed => removed,
    }
}

fn parse(text: &str) -> Option<StoredEpoch> {
    if text.is_empty() {
        return Some(StoredEpoch::default());
    }
    let (number, has_ended) = text.trim().split_once(' ')?;
    Some(StoredEpoch { number: number.parse().ok()?, has_ended: has_ended != "0" })
}

fn ignore_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
