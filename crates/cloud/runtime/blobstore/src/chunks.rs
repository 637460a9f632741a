//! Chunk deduplication: which chunks earlier data has too, and where each is stored. Pure.
//!
//! Chunks have the size of qcow2 clusters, which are aligned to their size. So a cluster that has only moved within the
//! file is found again by its hash.
//!
//! A [`Table`] maps each chunk to a blob. It references blobs and never other tables, so reading costs the same however
//! many backups came before.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use ring::digest::{Context, SHA256};

use crate::hash::{BlobRef, Sha256};

use proto::image::state::v1 as stored;

/// The chunk size; the last chunk may be shorter.
pub const CHUNK_BYTES: u64 = 64 << 10;
/// The maximum number of blobs per image, since its record lists them all. Above that, the chunks of the least used
/// blobs are stored again.
const BLOBS_MAX: usize = 32;
/// An earlier blob of which less than this fraction is used is not worth retaining: its chunks are stored again.
const USED_PART_MIN: u64 = 4;
/// Data is stored in one blob unless at least this fraction of it is shared.
const SHARED_PART_MIN: u64 = 8;
const VERSION: u32 = 1;
const HASH_BYTES: usize = 32;

/// Hashes the chunks of data that arrives in slices of any size.
pub struct Hasher {
    digest: Context,
    filled: usize,
    hashes: Vec<u8>,
}

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher { digest: Context::new(&SHA256), filled: 0, hashes: Vec::new() }
    }
}

impl Hasher {
    /// Hashes the next bytes of the data.
    pub fn add(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK_BYTES as usize - self.filled));
            self.digest.update(now);
            self.filled += now.len();
            bytes = later;
            if self.filled == CHUNK_BYTES as usize {
                self.next();
            }
        }
    }

    fn next(&mut self) {
        let digest = std::mem::replace(&mut self.digest, Context::new(&SHA256));
        self.hashes.extend_from_slice(digest.finish().as_ref());
        self.filled = 0;
    }

    /// The concatenated hashes of all chunks.
    pub fn finish(mut self) -> Bytes {
        if self.filled > 0 {
            self.next();
        }
        self.hashes.into()
    }
}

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
    /// The table of data that is stored in one blob.
    pub fn whole(blob: BlobRef, hashes: Bytes) -> Table {
        let runs = if hashes.is_empty() { Vec::new() } else { vec![Run { first: 0, blob: 0, at: 0 }] };
        Table { size_bytes: blob.size_bytes, blobs: vec![blob], runs, hashes }
    }

    /// The concatenated hashes of all chunks.
    pub fn hashes(&self) -> &Bytes {
        &self.hashes
    }

    fn chunks(&self) -> u32 {
        count(self.size_bytes)
    }

    fn hash(&self, chunk: u32) -> &[u8] {
        &self.hashes[chunk as usize * HASH_BYTES..][..HASH_BYTES]
    }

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
        let mut hasher = Hasher::default();
        hasher.add(bytes);
        let found = hasher.finish();
        bytes.len() as u64 == extent.bytes && self.hashes[first..].starts_with(&found)
    }

    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let ends = self.runs.iter().skip(1).map(|run| run.first).chain([self.chunks()]);
        let runs = self.runs.iter().zip(ends);
        let runs = runs.map(|(run, end)| stored::ChunkRun { blob: run.blob, at: run.at, chunks: end - run.first });
        let table = stored::ChunkTable {
            version: VERSION,
            size_bytes: self.size_bytes,
            blobs: self.blobs.iter().map(BlobRef::to_stored).collect(),
            runs: runs.collect(),
            hashes: self.hashes.clone(),
        };
        table.encode_to_vec().into()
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

/// A plan for storing data that shares chunks with earlier data.
#[derive(Debug)]
pub struct Plan {
    /// The ranges of the data that no earlier blob has. They are concatenated into a new blob.
    pub fresh: Vec<Range<u64>>,
    table: Table,
}

impl Plan {
    /// Compares data with `base` by chunk hashes, using only blobs that `is_available` accepts. `None`: too little is
    /// shared.
    pub fn over(base: &Table, is_available: impl Fn(&BlobRef) -> bool, size_bytes: u64, hashes: Bytes) -> Option<Plan> {
        let mut by_hash: Vec<u32> = (0..base.chunks()).collect();
        by_hash.sort_unstable_by(|one, other| base.hash(*one).cmp(base.hash(*other)));
        let mut before = None;
        let found = hashes.chunks_exact(HASH_BYTES).map(|hash| {
            // A chunk usually follows the previous one, as in the earlier data, which gives long runs.
            let follows = before.map(|chunk: u32| chunk + 1).filter(|chunk| *chunk < base.chunks());
            let follows = follows.filter(|chunk| base.hash(*chunk) == hash);
            before = follows.or_else(|| {
                let at = by_hash.binary_search_by(|chunk| base.hash(*chunk).cmp(hash)).ok()?;
                Some(by_hash[at])
            });
            before.map(|chunk| base.locate(chunk))
        });
        let found: Vec<Option<(u32, u32)>> = found.collect();

        let mut used = BTreeMap::<u32, u64>::new();
        found.iter().flatten().for_each(|(blob, _)| *used.entry(*blob).or_default() += CHUNK_BYTES);
        let mut used: Vec<(u64, u32)> = used.into_iter().map(|(blob, bytes)| (bytes, blob)).collect();
        used.sort_unstable_by(|one, other| other.cmp(one));
        used.retain(|(bytes, blob)| {
            let blob = &base.blobs[*blob as usize];
            bytes.saturating_mul(USED_PART_MIN) >= blob.size_bytes && is_available(blob)
        });
        used.truncate(BLOBS_MAX - 1);
        let reused: BTreeMap<u32, u32> = used.iter().zip(0..).map(|((_, blob), number)| (*blob, number)).collect();

        let mut table = Table { size_bytes, blobs: Vec::new(), runs: Vec::new(), hashes };
        table.blobs = used.iter().map(|(_, blob)| base.blobs[*blob as usize]).collect();
        let (mut fresh, mut fresh_chunks) = (Vec::<Range<u64>>::new(), 0);
        for (chunk, found) in (0..).zip(found) {
            let shared = found.and_then(|(blob, at)| Some((*reused.get(&blob)?, at)));
            let (blob, at) = shared.unwrap_or_else(|| {
                let from = u64::from(chunk) * CHUNK_BYTES;
                let end = (from + CHUNK_BYTES).min(size_bytes);
                match fresh.last_mut() {
                    Some(last) if last.end == from => last.end = end,
                    Some(_) | None => fresh.push(from..end),
                }
                fresh_chunks += 1;
                (table.blobs.len() as u32, fresh_chunks - 1)
            });
            let follows = |last: &Run| last.blob == blob && last.at + (chunk - last.first) == at;
            if !table.runs.last().is_some_and(follows) {
                table.runs.push(Run { first: chunk, blob, at });
            }
        }
        let fresh_bytes: u64 = fresh.iter().map(|range| range.end - range.start).sum();
        let shares_enough = size_bytes - fresh_bytes >= size_bytes.div_ceil(SHARED_PART_MIN);
        shares_enough.then_some(Plan { fresh, table })
    }

    /// The final table, given the blob with the new chunks, if there are any.
    pub fn with(self, fresh: Option<BlobRef>) -> Table {
        let mut table = self.table;
        table.blobs.extend(fresh);
        table
    }
}

/// The reference to a blob with these bytes.
pub fn name_of(bytes: &[u8]) -> BlobRef {
    let mut digest = Context::new(&SHA256);
    digest.update(bytes);
    BlobRef { hash: Sha256::of(digest), size_bytes: bytes.len() as u64 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Data with each chunk filled with one number, and a few trailing bytes.
    fn data(chunks: &[u8], end: &[u8]) -> Vec<u8> {
        let chunks: Vec<Vec<u8>> = chunks.iter().map(|number| vec![*number; CHUNK_BYTES as usize]).collect();
        [chunks.concat(), end.to_vec()].concat()
    }

    /// An in-memory stand-in for the image services' blobs.
    #[derive(Default)]
    struct BlobStore(BTreeMap<Sha256, Vec<u8>>);

    impl BlobStore {
        fn put(&mut self, bytes: Vec<u8>) -> BlobRef {
            let blob = name_of(&bytes);
            self.0.insert(blob.hash, bytes);
            blob
        }

        /// Stores data on top of the `base` table. Returns its own table, and the number of new bytes.
        fn store_data(&mut self, base: Option<&Table>, bytes: &[u8]) -> (Table, u64) {
            let mut hasher = Hasher::default();
            bytes.chunks(100_003).for_each(|bytes| hasher.add(bytes));
            let hashes = hasher.finish();
            let size_bytes = bytes.len() as u64;
            let Some(mut plan) = base.and_then(|base| Plan::over(base, |_| true, size_bytes, hashes.clone())) else {
                return (Table::whole(self.put(bytes.to_vec()), hashes), size_bytes);
            };
            let fresh = std::mem::take(&mut plan.fresh).into_iter();
            let fresh: Vec<u8> =
                fresh.flat_map(|range| bytes[range.start as usize..range.end as usize].to_vec()).collect();
            let new_bytes = fresh.len() as u64;
            let fresh = (new_bytes > 0).then(|| self.put(fresh));
            (plan.with(fresh), new_bytes)
        }

        fn read(&self, table: &Table, range: Range<u64>) -> Vec<u8> {
            let (mut all, mut from) = (Vec::new(), range.start);
            while let Some(extent) = table.extent(from..range.end, 5) {
                let part = extent.range();
                let bytes = &self.0[&extent.blob.hash][part.start as usize..part.end as usize];
                assert!(table.verify(&extent, bytes));
                all.extend_from_slice(bytes);
                from = extent.from + extent.bytes;
            }
            all
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

        #[test]
        fn chunked_data_round_trips_over_any_base(
            versions in prop::collection::vec((prop::collection::vec(0_u8..12, 1..30), prop::collection::vec(any::<u8>(), 0..9)), 1..6),
        ) {
            let (mut store, mut base) = (BlobStore::default(), None::<Table>);
            for (chunks, end) in versions {
                let bytes = data(&chunks, &end);
                let (table, new_bytes) = store.store_data(base.as_ref(), &bytes);
                prop_assert!(new_bytes <= bytes.len() as u64);
                let table = Table::decode(table.encode()).unwrap();
                prop_assert!(store.read(&table, 0..bytes.len() as u64) == bytes);
                base = Some(table);
            }
        }
    }

    #[test]
    fn long_history_stays_in_few_well_used_blobs() {
        const CHUNKS: u8 = 100;
        let (mut store, mut chunks) = (BlobStore::default(), Vec::from_iter(0..CHUNKS));
        let (mut table, _) = store.store_data(None, &data(&chunks, b"end"));
        let first = table.blobs[0];
        for day in 0..CHUNKS {
            chunks[usize::from(day)] = CHUNKS + day;
            let bytes = data(&chunks, b"end");
            let (next, new_bytes) = store.store_data(Some(&table), &bytes);
            table = next;
            assert!(table.blobs.len() <= BLOBS_MAX, "{day}: {}", table.blobs.len());
            // Occasionally chunks of earlier days are stored again; those of the first day once three quarters of it
            // have changed.
            let has_first = table.blobs.contains(&first);
            assert_eq!(has_first, day < CHUNKS / 4 * 3, "{day}");
            let most = if day == CHUNKS / 4 * 3 { u64::from(CHUNKS) / 4 + BLOBS_MAX as u64 } else { BLOBS_MAX as u64 };
            assert!(new_bytes <= most * CHUNK_BYTES, "{day}: {} chunks", new_bytes / CHUNK_BYTES);
            assert!(store.read(&table, 0..bytes.len() as u64) == bytes);
        }
        let stored_bytes: u64 = table.blobs.iter().map(|blob| blob.size_bytes).sum();
        assert!(stored_bytes <= USED_PART_MIN * table.size_bytes, "{stored_bytes}");
    }

    #[test]
    fn truncated_or_newer_table_is_rejected() {
        let mut store = BlobStore::default();
        let (table, _) = store.store_data(None, &data(&[1, 2, 3], b"end"));
        let stored = stored::ChunkTable::decode(table.encode()).unwrap();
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
        let bytes = table.encode();
        assert!(Table::decode(bytes.slice(..bytes.len() - 1)).is_err());
    }
}
