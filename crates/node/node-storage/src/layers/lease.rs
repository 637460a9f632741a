//! The locks of a volume in a directory that several nodes share.
//!
//! ```text
//! lock          locked by the node that reads or changes the record
//! lease-<n>/    that node's staging directory
//! ```
//!
//! An NFS server revokes the locks of a node that it cannot reach, and that node may continue later. So a record is
//! renamed from the staging directory, which the next owner of the lock removes before it reads the record.
//!
//! Read locks on single bytes of a layer show its users to all nodes. They last as long as any copy of the descriptor.

use std::fs::File;
use std::io::{Error, Result, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use qemu::files::rename_synced;
use world::blocking;

const LOCK: &str = "lock";
const STAGING: &str = "lease-";
/// The bytes that QEMU and its tools lock while they may write to a file, and while they forbid others to.
const WRITER_BYTES: [i64; 2] = [101, 201];
/// The byte that the readers of a layer lock.
const READER_BYTE: i64 = 300;

/// Identifies the descriptors of a top that one node has opened for one attachment. Unlike QEMU's own locks, this mark
/// also shows a process that is starting, or is the destination of a live migration.
#[derive(Clone, Copy)]
pub(crate) struct Opener {
    pub(crate) attachment_epoch: u64,
    pub(crate) node: u32,
}

impl Opener {
    /// The bytes of all nodes. Those of earlier attachments do not count: a paused QEMU may retain their descriptors.
    fn all(self) -> Range<i64> {
        let first = ((self.attachment_epoch % (1 << 30)).cast_signed() + 1) << 32;
        first..first + (1 << 32)
    }

    fn own(self) -> i64 {
        self.all().start + i64::from(self.node)
    }
}

/// A volume's lock file, which ends its lock when it is dropped.
pub(crate) struct LockFile(pub(crate) File);

impl LockFile {
    /// The lock for a [`Lease`] of the volume in `dir`.
    pub(crate) fn of_record(dir: &Path) -> Result<LockFile> {
        LockFile::open(&dir.join(LOCK))
    }

    pub(crate) fn open(path: &Path) -> Result<LockFile> {
        File::options().read(true).write(true).create(true).truncate(false).open(path).map(LockFile)
    }

    /// Returns whether it was free.
    pub(crate) fn try_lock(&self) -> Result<bool> {
        match self.0.try_lock() {
            Ok(()) => Ok(true),
            Err(std::fs::TryLockError::WouldBlock) => Ok(false),
            Err(std::fs::TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // A child process that is being started may still have the descriptor.
        let _ends_with_the_descriptor = blocking::call(|| self.0.unlock());
    }
}

/// The exclusive right to change a volume's record.
pub(crate) struct Lease {
    staging: PathBuf,
    opener: Opener,
    _lock: LockFile,
}

impl Lease {
    /// Fences earlier leases of the volume in `dir`. `lock` is locked, and `name` is unique.
    pub(crate) fn begin(dir: &Path, lock: LockFile, name: u64, opener: Opener) -> Result<Lease> {
        let lease = Lease { staging: dir.join(format!("{STAGING}{name:016x}")), opener, _lock: lock };
        // In a full pool, volumes can still be opened and removed.
        if let Err(error) = std::fs::create_dir(&lease.staging) {
            tracing::warn!(%error, "the layers of a volume in a pool cannot be changed");
        }
        // Opening the directory discards cached names, which another node may have changed.
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(STAGING) && entry.path() != lease.staging {
                std::fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(lease)
    }

    /// Replaces the file `target` atomically, unless a later lease has begun.
    pub(super) fn write(&self, target: &Path, bytes: &[u8]) -> Result<()> {
        let fresh = self.staging.join("record");
        File::create(&fresh).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()))?;
        rename_synced(&fresh, target)
    }

    /// Fails if a later lease has begun. Unlike a lookup, the creation of a file is never answered from a cache.
    pub(super) fn verify(&self) -> Result<()> {
        let probe = self.staging.join("probe");
        drop(File::create_new(&probe)?);
        std::fs::remove_file(probe)
    }

    /// Marks a top that is opened for a holder on this node.
    pub(super) fn mark_open(&self, top: &File) -> Result<()> {
        lock_byte(top, self.opener.own())
    }

    /// Whether any node has opened this top for a holder, or a process writes to it.
    pub(super) fn is_open(&self, top: &File) -> Result<bool> {
        Ok(is_locked(top, self.opener.all())? || has_writer(top)?)
    }

    /// Whether another node has opened this top for a holder.
    pub(super) fn is_open_elsewhere(&self, top: &File) -> Result<bool> {
        let (all, own) = (self.opener.all(), self.opener.own());
        Ok(is_locked(top, all.start..own)? || is_locked(top, own + 1..all.end)?)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let _removed_by_the_next_lease = blocking::call(|| std::fs::remove_dir_all(&self.staging));
    }
}

/// Whether a process on any node writes to a layer, or reads it and allows no writer.
pub(super) fn has_writer(layer: &File) -> Result<bool> {
    WRITER_BYTES.into_iter().try_fold(false, |found, byte| Ok(found || is_locked(layer, byte..byte + 1)?))
}

/// Keeps all nodes from removing a layer that is being read. NFS would not retain the file for this descriptor.
pub(super) fn mark_read(layer: &File) -> Result<()> {
    lock_byte(layer, READER_BYTE)
}

pub(super) fn has_reader(layer: &File) -> Result<bool> {
    is_locked(layer, READER_BYTE..READER_BYTE + 1)
}

fn byte_range(kind: i32, bytes: Range<i64>) -> Result<libc::flock> {
    let l_type = i16::try_from(kind).map_err(Error::other)?;
    Ok(libc::flock { l_type, l_whence: 0, l_start: bytes.start, l_len: bytes.end - bytes.start, l_pid: 0 })
}

fn lock_byte(file: &File, byte: i64) -> Result<()> {
    fcntl(file, FcntlArg::F_OFD_SETLK(&byte_range(libc::F_RDLCK, byte..byte + 1)?))?;
    Ok(())
}

fn is_locked(file: &File, bytes: Range<i64>) -> Result<bool> {
    if bytes.is_empty() {
        return Ok(false);
    }
    let mut lock = byte_range(libc::F_WRLCK, bytes)?;
    // These locks belong to open file descriptions, whose process id of -1 rustix rejects.
    fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock))?;
    Ok(i32::from(lock.l_type) != libc::F_UNLCK)
}
