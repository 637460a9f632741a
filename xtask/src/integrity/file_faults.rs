//! Faults in the files of nodes and of the NFS pool.
//!
//! A fault is triggered by the transfer of one particular block. So it hits an exact moment of one disk's write or
//! copy, without knowledge of the product's file names, and spares the disks of other guests.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use harness::Signal;
use rustix::io::Errno;

use super::block;

#[derive(Clone, Copy)]
pub(super) enum Effect {
    /// The write of the block fails, and so do all later writes to that file.
    FailWrite(Errno),
    /// The write of the block succeeds. All later writes and syncs of that file fail.
    FailFlush(Errno),
    /// The first `qemu-img` that reads or writes the block is killed.
    KillCopyTool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum AccessKind {
    Read,
    Write,
    Sync,
}

/// A request to a file system.
pub(super) struct FileAccess<'a> {
    pub(super) kind: AccessKind,
    /// The file's descriptor, below `/proc`.
    pub(super) descriptor: &'a Path,
    pub(super) inode: u64,
    pub(super) thread: u32,
    pub(super) data: &'a [u8],
}

/// A fault, which ends when it is dropped.
pub(super) struct FileFault {
    below: PathBuf,
    block: Vec<u8>,
    effect: Effect,
    /// The file that has triggered it.
    inode: OnceLock<u64>,
    has_hit: AtomicBool,
}

impl FileFault {
    /// Whether a request has failed, or a process was killed.
    pub(super) fn has_hit(&self) -> bool {
        self.has_hit.load(Ordering::Relaxed)
    }

    fn is_trigger(&self, access: &FileAccess<'_>) -> bool {
        access.data.chunks(block::BYTES).any(|content| content == self.block)
            && access.descriptor.read_link().is_ok_and(|path| path.starts_with(&self.below))
    }

    fn apply(&self, access: &FileAccess<'_>) -> Result<(), Errno> {
        let was_triggered = self.inode.get() == Some(&access.inode);
        let is_write = access.kind == AccessKind::Write;
        let triggers = is_write && self.is_trigger(access) && self.inode.set(access.inode).is_ok();
        let errno = match self.effect {
            Effect::FailWrite(errno) if triggers || (was_triggered && is_write) => errno,
            Effect::FailFlush(errno) if was_triggered && access.kind != AccessKind::Read => errno,
            Effect::KillCopyTool if !self.has_hit() && self.is_trigger(access) && is_copy_tool(access.thread) => {
                harness::signal(access.thread, Signal::KILL);
                Errno::INTR
            }
            Effect::FailWrite(_) | Effect::FailFlush(_) | Effect::KillCopyTool => return Ok(()),
        };
        self.has_hit.store(true, Ordering::Relaxed);
        Err(errno)
    }
}

fn is_copy_tool(thread: u32) -> bool {
    std::fs::read_link(format!("/proc/{thread}/exe")).is_ok_and(|program| program.ends_with("qemu-img"))
}

/// The current faults. Clones share them.
#[derive(Clone, Default)]
pub(super) struct FileFaults(Arc<Mutex<Vec<Weak<FileFault>>>>);

impl FileFaults {
    /// Adds a fault for the files below a backing directory.
    pub(super) fn inject(&self, below: PathBuf, block: Vec<u8>, effect: Effect) -> Arc<FileFault> {
        let fault = Arc::new(FileFault { below, block, effect, inode: OnceLock::new(), has_hit: false.into() });
        let mut faults = self.0.lock().expect("no thread panics with the lock");
        faults.retain(|fault| fault.strong_count() > 0);
        faults.push(Arc::downgrade(&fault));
        fault
    }

    pub(super) fn apply(&self, access: &FileAccess<'_>) -> Result<(), Errno> {
        let faults = self.0.lock().expect("no thread panics with the lock");
        faults.iter().filter_map(Weak::upgrade).try_for_each(|fault| fault.apply(access))
    }
}
