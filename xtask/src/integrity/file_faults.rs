//! Faults in the files of nodes and of the NFS pool.
//!
//! A fault is triggered by the transfer of one particular block. So it hits an exact moment of one disk's write or
//! copy, without knowledge of the product's file names, and spares the disks of other guests.

use std::fs::File;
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

/// The file that has triggered a fault.
struct Target {
    inode: u64,
    /// It stays open. After its deletion, another tenant's file could otherwise get its inode number, and the fault.
    _file: File,
}

impl Target {
    fn open(access: &FileAccess<'_>) -> Target {
        let file = File::open(access.descriptor).expect("the file is open during its request");
        Target { inode: access.inode, _file: file }
    }
}

/// A fault, which ends when it is dropped.
pub(super) struct FileFault {
    below: PathBuf,
    block: Vec<u8>,
    effect: Effect,
    target: OnceLock<Target>,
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
        let was_triggered = self.target.get().is_some_and(|target| target.inode == access.inode);
        let is_write = access.kind == AccessKind::Write;
        let triggers = is_write && self.is_trigger(access) && self.target.set(Target::open(access)).is_ok();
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
        let fault = Arc::new(FileFault { below, block, effect, target: OnceLock::new(), has_hit: false.into() });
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

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    fn write(faults: &FileFaults, path: &Path, data: &[u8]) -> Result<(), Errno> {
        let file = File::create(path).unwrap();
        let descriptor = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let inode = file.metadata().unwrap().ino();
        faults.apply(&FileAccess { kind: AccessKind::Write, descriptor: &descriptor, inode, thread: 0, data })
    }

    #[test]
    fn fault_of_a_deleted_file_spares_the_next_file() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().canonicalize().unwrap();
        let faults = FileFaults::default();
        let marker = vec![1; block::BYTES];
        let _fault = faults.inject(dir.clone(), marker.clone(), Effect::FailWrite(Errno::IO));
        let target = dir.join("target");
        assert_eq!(write(&faults, &target, &marker), Err(Errno::IO));
        assert_eq!(write(&faults, &target, b"more"), Err(Errno::IO));
        fs::remove_file(target).unwrap();
        assert_eq!(write(&faults, &dir.join("next"), b"header"), Ok(()));
    }
}
