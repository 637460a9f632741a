//! Batches of chunks between a disk and their stored form. These functions block, and run on workers.

use std::cell::RefCell;
use std::collections::BTreeMap;

use driver::DriverError;
use zstd::bulk::{Compressor, Decompressor};

use crate::format::{CHUNK_BYTES, Chunk, Hash, disk_offset, sha256};
use crate::{Disk, Result};

/// The fastest regular level. Higher ones gain little on chunks of this size.
// `.cargo/config.toml` omits the strategies of higher levels from the build.
const ZSTD_LEVEL: i32 = 1;

pub(crate) static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// The buffer and the compressor of a thread. New ones would be zeroed and paged in for each batch.
struct Scratch {
    buffer: Vec<u8>,
    compressor: Compressor<'static>,
}

thread_local! {
    static SCRATCH: RefCell<Option<Scratch>> = const { RefCell::new(None) };
}

/// A chunk that is not zeros.
pub(crate) enum Content {
    /// The parent backup has it.
    Known(Chunk),
    /// Its hash and its stored form.
    New(Hash, Vec<u8>),
}

/// One segment of a disk of `disk_bytes`. The last chunk of a disk is padded with zeros.
#[derive(Clone, Copy)]
pub(crate) struct Area {
    pub(crate) segment: u64,
    pub(crate) disk_bytes: u64,
}

impl Area {
    /// The offset of the chunk at `position`, and how many of the `bytes` from there are on the disk.
    fn clamp(self, position: u32, bytes: usize) -> (u64, usize) {
        let offset = disk_offset(self.segment, position);
        (offset, self.disk_bytes.saturating_sub(offset).min(bytes as u64) as usize)
    }
}

pub(crate) fn is_zero(chunk: &[u8]) -> bool {
    chunk == &ZEROS[..chunk.len()]
}

fn zstd_error(error: std::io::Error) -> DriverError {
    DriverError::failed(format!("zstd failed: {error}"))
}

/// Reads the chunks at these ascending positions, and compresses those that are neither zeros nor `known`.
pub(crate) fn read(
    disk: &dyn Disk,
    area: Area,
    positions: &[u32],
    known: &BTreeMap<Hash, Chunk>,
) -> Result<Vec<(u32, Content)>> {
    let Scratch { mut buffer, mut compressor } = match SCRATCH.take() {
        Some(scratch) => scratch,
        None => Scratch { buffer: Vec::new(), compressor: Compressor::new(ZSTD_LEVEL).map_err(zstd_error)? },
    };
    let mut contents = Vec::with_capacity(positions.len());
    for run in positions.chunk_by(|one, next| one + 1 == *next) {
        let bytes = run.len() * CHUNK_BYTES;
        buffer.resize(bytes.max(buffer.len()), 0);
        let (data, (offset, length)) = (&mut buffer[..bytes], area.clamp(run[0], bytes));
        disk.read(offset, &mut data[..length])?;
        data[length..].fill(0);
        for (position, chunk) in run.iter().zip(data.chunks(CHUNK_BYTES)).filter(|(_, chunk)| !is_zero(chunk)) {
            let hash = sha256(chunk);
            let content = match known.get(&hash) {
                Some(known) => Content::Known(*known),
                None => {
                    let compressed = compressor.compress(chunk).map_err(zstd_error)?;
                    Content::New(hash, if compressed.len() < CHUNK_BYTES { compressed } else { chunk.to_vec() })
                }
            };
            contents.push((*position, content));
        }
    }
    SCRATCH.set(Some(Scratch { buffer, compressor }));
    Ok(contents)
}

/// Verifies and writes `chunks`, which are in `stored`: the bytes of their pack from `start` on. Returns false at the
/// first damaged one, which is not written.
pub(crate) fn write(
    disk: &dyn Disk,
    area: Area,
    chunks: &[(u32, Chunk)],
    (start, stored): (u64, &[u8]),
) -> Result<bool> {
    let mut decompressor = Decompressor::new().map_err(zstd_error)?;
    for run in chunks.chunk_by(|(one, _), (next, _)| one + 1 == *next) {
        let mut data = vec![0; run.len() * CHUNK_BYTES];
        for ((_, chunk), into) in run.iter().zip(data.chunks_mut(CHUNK_BYTES)) {
            let at = (chunk.offset - start) as usize;
            let Some(from) = stored.get(at..at + chunk.length as usize) else { return Ok(false) };
            if from.len() == CHUNK_BYTES {
                into.copy_from_slice(from);
            } else if decompressor.decompress_to_buffer(from, &mut *into).ok() != Some(CHUNK_BYTES) {
                return Ok(false);
            }
            if sha256(into) != chunk.hash {
                return Ok(false);
            }
        }
        let (offset, length) = area.clamp(run[0].0, data.len());
        disk.write(offset, &data[..length])?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn last_chunk_is_not_padded_with_an_earlier_read() {
        let (disk, area) = (MemoryDisk::default(), Area { segment: 0, disk_bytes: CHUNK_BYTES as u64 + 512 });
        disk.write(0, &vec![7; CHUNK_BYTES]).unwrap();
        let stored = [0, 1].map(|position| read(&disk, area, &[position], &BTreeMap::new()).unwrap().len());
        assert_eq!(stored, [1, 0]);
    }
}
