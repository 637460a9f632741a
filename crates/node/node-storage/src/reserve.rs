//! Holds disk space for etcd and the agent's log, in a preallocated file.
//!
//! It is released in slices, and only when the disk is full. The guest that has filled it is paused by then, and stays so until
//! the file is whole again. So each further guest can take one slice at most.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use qemu::host::free_bytes;
use rustix::fs::FallocateFlags;

/// The package's unit sets it. Other agents share their machine, and hold nothing.
const SIZE_VARIABLE: &str = "MAINSTAY_DISK_RESERVE_MIB";
const SLICES: u64 = 16;
/// The reserve is at most this fraction of the disk.
const DISK_SHARES: u64 = 10;

pub(crate) struct Reserve {
    root: PathBuf,
    /// Its full size.
    bytes: u64,
    resizing: Mutex<()>,
}

impl Reserve {
    pub(crate) fn new(root: &Path) -> Reserve {
        let mib: u64 = std::env::var(SIZE_VARIABLE).ok().and_then(|text| text.trim().parse().ok()).unwrap_or_default();
        let disk_bytes = rustix::fs::statvfs(root).map_or(u64::MAX, |stat| stat.f_blocks.saturating_mul(stat.f_frsize));
        let bytes = mib.saturating_mul(1 << 20).min(disk_bytes / DISK_SHARES);
        Reserve { root: root.to_owned(), bytes, resizing: Mutex::default() }
    }

    /// Releases a slice if the disk is full, or refills the file if that fits. Returns the bytes that it then lacks, which are
    /// not free for guests.
    pub(crate) fn adjust(&self) -> io::Result<u64> {
        if self.bytes == 0 {
            return Ok(0);
        }
        let _exclusive = self.resizing.lock();
        let file = File::options().create(true).truncate(false).write(true).open(self.root.join("reserve"))?;
        let held = file.metadata()?.len();
        let free = free_bytes(&self.root)?;
        let slice = self.bytes / SLICES;
        // A file system refuses writes shortly before its last block.
        if free < slice / 32 {
            file.set_len(held.saturating_sub(slice))?;
        } else if held < self.bytes && free >= self.bytes - held + slice {
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, self.bytes) {
                // ZFS cannot preallocate.
                Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => return Ok(0),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.bytes.saturating_sub(file.metadata()?.len()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::Command;

    use super::*;

    #[test]
    fn full_disk_gets_a_slice_until_space_is_freed() {
        let dir = tempfile::tempdir().unwrap();
        // The mount ends with its process, which ends with its input.
        let script = "mount -t tmpfs -o size=32m none \"$0\" && echo && cat";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(dir.path());
        let mut holder =
            command.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped()).spawn().unwrap();
        io::Read::read_exact(holder.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let root = PathBuf::from(format!("/proc/{}/root{}", holder.id(), dir.path().display()));
        let reserve = Reserve { bytes: 16 << 20, ..Reserve::new(&root) };
        assert_eq!(reserve.adjust().unwrap(), 0);

        let mut guest = File::create(root.join("guest")).unwrap();
        assert!(guest.write_all(&vec![1; 20 << 20]).is_err());
        assert_eq!([(); 2].map(|()| reserve.adjust().unwrap()), [1 << 20; 2]);
        std::fs::write(root.join("log"), vec![1; 512 << 10]).unwrap();
        guest.set_len(0).unwrap();
        assert_eq!(reserve.adjust().unwrap(), 0);
        drop(holder.stdin.take());
        holder.wait().unwrap();
    }
}
