//! The chunk tables with which release 0.3.0 and earlier ones shared data between backups. They are only read. Pure.
//!
//! A [`Table`] maps each chunk to a blob. It references blobs and never other tables, so reading costs the same however
//! many backups came before.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use ring::digest::{Context, SHA256};

use crate::hash::{BlobRef, Sha256};

use proto::image::state::v1 as stored;

/// The chunk size; the last chunk may be shorter.
pub const CHUNK_BYTES: u64 = 64 << 10;
const VERSION: u32 = 1;
const HASH_BYTES: usize = 32;

/// Chunks that are consecutive both in a blob and in the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    /// The first of them.
    first: u32,
    /// The index of the blob in the table.
    blob: u32,
    /// The offset of the first chunk in the blob, in chunks.
    at: u32,
}

/// The location and hash of each chunk of some data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The size of the data.
    pub size_bytes: u64,
    /// The blobs that store its chunks.
    pub blobs: Vec<BlobRef>,
    /// Sorted by first chunk.
    runs: Vec<Run>,
    hashes: Bytes,
}

/// Consecutive chunks that are read at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The blob that stores them.
    pub blob: BlobRef,
    /// Its offset in the blob.
    at: u64,
    /// Its offset in the data.
    pub from: u64,
    /// Its length.
    pub bytes: u64,
}

impl Extent {
    /// Its byte range in the blob.
    pub fn range(&self) -> Range<u64> {
        self.at..self.at + self.bytes
    }
}

impl Table {
    /// A chunk's blob, and its offset there in chunks.
    fn locate(&self, chunk: u32) -> (u32, u32) {
        let run = self.runs[self.runs.partition_point(|run| run.first <= chunk) - 1];
        (run.blob, run.at + chunk - run.first)
    }

    /// The extent that starts at the chunk with the first byte of `range`: at most `max` chunks, and none past the
    /// range.
    pub fn extent(&self, range: Range<u64>, max: u32) -> Option<Extent> {
        let (first, end) = (count_below(range.start), count(range.end.min(self.size_bytes)));
        if range.is_empty() || first >= end {
            return None;
        }
        let (blob, at) = self.locate(first);
        let next_run = self.runs.get(self.runs.partition_point(|run| run.first <= first));
        let end = end.min(next_run.map_or(end, |run| run.first)).min(first.saturating_add(max));
        let from = u64::from(first) * CHUNK_BYTES;
        let bytes = (u64::from(end) * CHUNK_BYTES).min(self.size_bytes) - from;
        Some(Extent { blob: self.blobs[blob as usize], at: u64::from(at) * CHUNK_BYTES, from, bytes })
    }

    /// Whether `bytes` match the hashes of an extent.
    pub fn verify(&self, extent: &Extent, bytes: &[u8]) -> bool {
        let first = (extent.from / CHUNK_BYTES) as usize * HASH_BYTES;
        let found: Vec<u8> = bytes.chunks(CHUNK_BYTES as usize).flat_map(|chunk| name_of(chunk).hash.0).collect();
        bytes.len() as u64 == extent.bytes && self.hashes[first..].starts_with(&found)
    }

    /// Decodes the table from a blob whose hash was verified.
    pub fn decode(bytes: Bytes) -> Result<Table, String> {
        let stored::ChunkTable { version, size_bytes, blobs, runs: listed, hashes } =
            stored::ChunkTable::decode(bytes).map_err(|error| error.to_string())?;
        if version != VERSION {
            return Err(format!("it has version {version}, and this release knows {VERSION}"));
        }
        let blobs: Vec<BlobRef> = blobs.into_iter().map(BlobRef::from_stored).collect::<Result<_, _>>()?;
        let chunks = size_bytes.div_ceil(CHUNK_BYTES);
        let (mut next, mut runs) = (0_u32, Vec::with_capacity(listed.len()));
        for stored::ChunkRun { blob, at, chunks } in listed {
            let blob_chunks = blobs.get(blob as usize).map_or(0, |blob| blob.size_bytes.div_ceil(CHUNK_BYTES));
            if chunks == 0 || u64::from(at) + u64::from(chunks) > blob_chunks {
                return Err("it has chunks outside of its blobs".into());
            }
            runs.push(Run { first: next, blob, at });
            next = next.checked_add(chunks).ok_or("it has too many chunks")?;
        }
        if u64::from(next) != chunks || hashes.len() as u64 != chunks * HASH_BYTES as u64 {
            return Err("it does not have all chunks".into());
        }
        Ok(Table { size_bytes, blobs, runs, hashes })
    }
}

/// The number of chunks in `bytes`. Chunked data has at most 64 GiB, well below the 256 TiB that can be counted.
fn count(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(CHUNK_BYTES)).unwrap_or(u32::MAX)
}

/// The number of whole chunks before a byte offset.
fn count_below(byte: u64) -> u32 {
    u32::try_from(byte / CHUNK_BYTES).unwrap_or(u32::MAX)
}

/// The reference to a blob with these bytes.
pub fn name_of(bytes: &[u8]) -> BlobRef {
    let mut digest = Context::new(&SHA256);
    digest.update(bytes);
    BlobRef { hash: Sha256::of(digest), size_bytes: bytes.len() as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_newer_table_is_rejected() {
        let stored = stored::ChunkTable {
            version: VERSION,
            size_bytes: 3,
            blobs: vec![name_of(b"end").to_stored()],
            runs: vec![stored::ChunkRun { blob: 0, at: 0, chunks: 1 }],
            hashes: Bytes::copy_from_slice(&name_of(b"end").hash.0),
        };
        let refused = |change: fn(&mut stored::ChunkTable)| {
            let mut changed = stored.clone();
            change(&mut changed);
            Table::decode(changed.encode_to_vec().into()).unwrap_err()
        };
        assert!(refused(|table| table.version = 2).contains("version 2"));
        assert!(refused(|table| table.hashes = table.hashes.slice(32..)).contains("all chunks"));
        assert!(refused(|table| table.runs.clear()).contains("all chunks"));
        assert!(refused(|table| table.runs[0].at = 1).contains("outside"));
        assert!(refused(|table| table.blobs.clear()).contains("outside"));
        let bytes = Bytes::from(stored.encode_to_vec());
        assert!(Table::decode(bytes.slice(..bytes.len() - 1)).is_err());
        assert!(Table::decode(bytes).is_ok());
    }
}
