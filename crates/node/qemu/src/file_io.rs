//! How QEMU accesses a writable qcow2 file: direct I/O, the asynchronous interface, and the metadata cache.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::OFlags;
use serde_json::{Value, json};

/// The id of the I/O thread that serves a guest's disks.
pub const IO_THREAD: &str = "io0";

/// With 64 KiB clusters, one byte of L2 table maps this many bytes of the disk.
const BYTES_PER_L2_BYTE: u64 = 8192;
/// QEMU's default, which covers 256 GiB. It allocates no more than a smaller disk needs.
const L2_CACHE_MIN: u64 = 32 << 20;
/// Covers 4 TiB. QEMU searches the whole cache on each miss.
const L2_CACHE_MAX: u64 = 512 << 20;
/// Tables that were not used for this long are freed.
const CACHE_CLEAN_SECONDS: u64 = 600;
/// The offset of the virtual size in a qcow2 header.
const SIZE_OFFSET: u64 = 24;

/// The way in which QEMU submits disk requests to the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskIo {
    /// A thread pool, through the host's page cache.
    #[default]
    Buffered,
    /// A thread pool, with direct I/O.
    Threads,
    /// Linux AIO, with direct I/O.
    Native,
    /// `io_uring`, with direct I/O.
    IoUring,
}

impl DiskIo {
    /// QEMU's name for the interface.
    pub fn aio(self) -> &'static str {
        match self {
            DiskIo::Buffered | DiskIo::Threads => "threads",
            DiskIo::Native => "native",
            DiskIo::IoUring => "io_uring",
        }
    }
}

/// The options for one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileIo {
    mode: DiskIo,
    l2_cache_bytes: u64,
}

impl FileIo {
    /// Sizes the cache from the file's header, and switches the descriptor to direct I/O: QEMU 10 only takes a descriptor
    /// with matching flags from an fd set. A file system without direct I/O falls back to the page cache.
    pub fn prepare(file: impl AsFd, mode: DiskIo) -> FileIo {
        let mut size = [0; 8];
        // QEMU reports an unreadable header.
        let virtual_bytes = rustix::io::pread(&file, &mut size, SIZE_OFFSET).map_or(0, |_| u64::from_be_bytes(size));
        let is_direct = mode != DiskIo::Buffered && set_direct(file.as_fd()).is_ok();
        FileIo { mode: if is_direct { mode } else { DiskIo::Buffered }, l2_cache_bytes: l2_cache_bytes(virtual_bytes) }
    }

    /// Adds the options to the file's `file` or `qcow2` block node. Other nodes are unchanged.
    pub fn apply(self, node: &mut Value) {
        if node["driver"] == "file" && self.mode != DiskIo::Buffered {
            node["cache"] = json!({"direct": true});
            node["aio"] = self.mode.aio().into();
        }
        if node["driver"] == "qcow2" {
            node["l2-cache-size"] = self.l2_cache_bytes.into();
            node["cache-clean-interval"] = CACHE_CLEAN_SECONDS.into();
        }
    }
}

/// The largest size of the L2 cache of a disk of this size.
pub fn l2_cache_bytes(virtual_bytes: u64) -> u64 {
    virtual_bytes.div_ceil(BYTES_PER_L2_BYTE).next_multiple_of(1 << 20).clamp(L2_CACHE_MIN, L2_CACHE_MAX)
}

fn set_direct(file: BorrowedFd<'_>) -> rustix::io::Result<()> {
    rustix::fs::fcntl_setfl(file, rustix::fs::fcntl_getfl(file)? | OFlags::DIRECT)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    fn nodes(io: FileIo) -> [Value; 3] {
        ["file", "qcow2", "luks"].map(|driver| {
            let mut node = json!({"driver": driver});
            io.apply(&mut node);
            node
        })
    }

    #[test]
    fn l2_cache_follows_the_disk_within_bounds() {
        assert_eq!([0, 1 << 30, 1 << 40, u64::MAX].map(|bytes| l2_cache_bytes(bytes) >> 20), [32, 32, 128, 512]);
    }

    #[test]
    fn block_options_match_the_descriptor() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&(1_u64 << 40).to_be_bytes(), SIZE_OFFSET).unwrap();
        let [protocol, format, luks] = nodes(FileIo::prepare(&file, DiskIo::IoUring));
        let is_direct = rustix::fs::fcntl_getfl(&file).unwrap().contains(OFlags::DIRECT);
        assert_eq!((protocol["cache"]["direct"] == true, protocol["aio"] == "io_uring"), (is_direct, is_direct));
        assert_eq!((&format["l2-cache-size"], luks), (&json!(128 << 20), json!({"driver": "luks"})));
    }

    #[test]
    fn file_without_direct_io_uses_the_page_cache() {
        let file = std::fs::File::open("/proc/self/status").unwrap();
        assert_eq!(nodes(FileIo::prepare(&file, DiskIo::Native))[0], json!({"driver": "file"}));
    }
}
