//! A sparse disk in memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use driver::Extents;
use parking_lot::Mutex;

use crate::format::CHUNK_BYTES;
use crate::{Disk, Result};

/// A sparse disk in memory, for fake nodes and tests. Reads and writes start at multiples of 64 KiB.
#[derive(Debug, Default)]
pub struct MemoryDisk {
    chunks: Mutex<BTreeMap<u64, Vec<u8>>>,
    bytes_read: AtomicU64,
}

impl MemoryDisk {
    /// The ranges that have been written.
    pub fn allocated(&self) -> Extents {
        self.chunks.lock().keys().map(|offset| *offset..offset + 1).collect()
    }

    /// The chunks that are not zeros, by offset.
    pub fn content(&self) -> BTreeMap<u64, Vec<u8>> {
        let mut chunks = self.chunks.lock().clone();
        chunks.retain(|_, chunk| !crate::chunk::is_zero(chunk));
        chunks
    }

    /// The bytes that were read since the previous call.
    pub fn take_bytes_read(&self) -> u64 {
        self.bytes_read.swap(0, Ordering::Relaxed)
    }
}

impl Disk for MemoryDisk {
    fn read(&self, offset: u64, into: &mut [u8]) -> Result<()> {
        self.bytes_read.fetch_add(into.len() as u64, Ordering::Relaxed);
        let chunks = self.chunks.lock();
        for (offset, part) in (offset..).step_by(CHUNK_BYTES).zip(into.chunks_mut(CHUNK_BYTES)) {
            let chunk = chunks.get(&offset).map_or(&crate::chunk::ZEROS[..], Vec::as_slice);
            part.copy_from_slice(&chunk[..part.len()]);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<()> {
        let mut chunks = self.chunks.lock();
        for (offset, part) in (offset..).step_by(CHUNK_BYTES).zip(data.chunks(CHUNK_BYTES)) {
            chunks.entry(offset).or_insert_with(|| vec![0; CHUNK_BYTES])[..part.len()].copy_from_slice(part);
        }
        Ok(())
    }
}
