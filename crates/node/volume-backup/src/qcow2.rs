//! The layout of a backup as a qcow2 file. Pure.
//!
//! ```text
//! header, L1 table, refcount table, refcount blocks, L2 table, its data, L2 table, its data, …
//! ```
//!
//! A cluster is a chunk. The manifest has the number of chunks in each segment, so every offset is known without an index.

use std::ops::Range;

use crate::format::{CHUNK_BYTES, SEGMENT_CHUNKS, Segment};

pub(crate) const CLUSTER_BYTES: u64 = CHUNK_BYTES as u64;
/// The entries in one cluster of an L1, L2 or refcount table.
const ENTRIES: u64 = CLUSTER_BYTES / 8;
/// The refcounts of 16 bits in one block.
const REFCOUNTS: u64 = CLUSTER_BYTES / 2;
const SEGMENTS_PER_TABLE: u64 = ENTRIES / SEGMENT_CHUNKS as u64;
/// The flag of an entry whose cluster has a refcount of one.
const COPIED: u64 = 1 << 63;

/// An L2 table, and the data that follows it.
pub(crate) struct Table {
    /// Its position in the L1 table.
    number: u64,
    /// Its own cluster, and those of its data.
    pub(crate) clusters: Range<u64>,
    /// The positions of its segments in the manifest.
    pub(crate) segments: Range<usize>,
}

/// The clusters of a file.
pub(crate) struct Layout {
    disk_bytes: u64,
    l1: Range<u64>,
    refcount_table: Range<u64>,
    refcount_blocks: Range<u64>,
    tables: Vec<Table>,
}

impl Layout {
    pub(crate) fn new(disk_bytes: u64, segments: &[Segment]) -> Layout {
        let groups = segments.chunk_by(|one, next| one.number / SEGMENTS_PER_TABLE == next.number / SEGMENTS_PER_TABLE);
        let count_clusters = |group: &[Segment]| 1 + group.iter().map(|it| u64::from(it.chunks)).sum::<u64>();
        let l1 = 1..1 + count_l1_entries(disk_bytes).div_ceil(ENTRIES);
        let counted = l1.end + groups.clone().map(count_clusters).sum::<u64>();
        // The refcounts also cover their own clusters.
        let mut blocks = counted.div_ceil(REFCOUNTS);
        while blocks * REFCOUNTS < counted + blocks + blocks.div_ceil(ENTRIES) {
            blocks += 1;
        }
        let refcount_table = l1.end..l1.end + blocks.div_ceil(ENTRIES);
        let refcount_blocks = refcount_table.end..refcount_table.end + blocks;
        let mut tables: Vec<Table> = Vec::new();
        for group in groups {
            let cluster = tables.last().map_or(refcount_blocks.end, |last| last.clusters.end);
            let segment = tables.last().map_or(0, |last| last.segments.end);
            tables.push(Table {
                number: group[0].number / SEGMENTS_PER_TABLE,
                clusters: cluster..cluster + count_clusters(group),
                segments: segment..segment + group.len(),
            });
        }
        Layout { disk_bytes, l1, refcount_table, refcount_blocks, tables }
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.count_clusters() * CLUSTER_BYTES
    }

    fn count_clusters(&self) -> u64 {
        self.tables.last().map_or(self.refcount_blocks.end, |last| last.clusters.end)
    }

    /// The table that has this cluster; `None`: the cluster precedes all tables.
    pub(crate) fn find_table(&self, cluster: u64) -> Option<&Table> {
        let position = self.tables.partition_point(|table| table.clusters.end <= cluster);
        self.tables.get(position).filter(|table| table.clusters.contains(&cluster))
    }

    /// A cluster that precedes all tables.
    pub(crate) fn encode_metadata(&self, cluster: u64) -> Vec<u8> {
        if self.l1.contains(&cluster) {
            let tables = self.tables.iter().filter(|table| table.number / ENTRIES == cluster - self.l1.start);
            encode_entries(tables.map(|table| (table.number, COPIED | (table.clusters.start * CLUSTER_BYTES))))
        } else if self.refcount_table.contains(&cluster) {
            let first = (cluster - self.refcount_table.start) * ENTRIES;
            let blocks = self.refcount_blocks.clone().skip(first as usize);
            encode_entries((0..ENTRIES).zip(blocks.map(|block| block * CLUSTER_BYTES)))
        } else if self.refcount_blocks.contains(&cluster) {
            let first = (cluster - self.refcount_blocks.start) * REFCOUNTS;
            let used = self.count_clusters().saturating_sub(first).min(REFCOUNTS);
            pad(1_u16.to_be_bytes().repeat(used as usize))
        } else {
            self.encode_header()
        }
    }

    /// A header of version 3, without features. Its other fields are zero.
    fn encode_header(&self) -> Vec<u8> {
        let mut header = pad(b"QFI\xfb".to_vec());
        let mut set = |offset: usize, field: &[u8]| header[offset..offset + field.len()].copy_from_slice(field);
        set(4, &3_u32.to_be_bytes());
        set(20, &CLUSTER_BYTES.ilog2().to_be_bytes());
        set(24, &self.disk_bytes.to_be_bytes());
        set(36, &(count_l1_entries(self.disk_bytes) as u32).to_be_bytes());
        set(40, &(self.l1.start * CLUSTER_BYTES).to_be_bytes());
        set(48, &(self.refcount_table.start * CLUSTER_BYTES).to_be_bytes());
        set(56, &((self.refcount_table.end - self.refcount_table.start) as u32).to_be_bytes());
        // The order of a refcount's width, and the length of the header.
        set(96, &u16::BITS.ilog2().to_be_bytes());
        set(100, &104_u32.to_be_bytes());
        header
    }
}

impl Table {
    /// Its own cluster. `chunks`: the ascending numbers of its chunks on the disk.
    pub(crate) fn encode(&self, chunks: impl Iterator<Item = u64>) -> Vec<u8> {
        let data = self.clusters.clone().skip(1);
        encode_entries(chunks.zip(data.map(|cluster| COPIED | (cluster * CLUSTER_BYTES))))
    }
}

fn count_l1_entries(disk_bytes: u64) -> u64 {
    disk_bytes.div_ceil(ENTRIES * CLUSTER_BYTES)
}

/// A cluster of a table, from the numbers and values of its entries.
fn encode_entries(entries: impl Iterator<Item = (u64, u64)>) -> Vec<u8> {
    let mut cluster = pad(Vec::new());
    for (number, value) in entries {
        let offset = (number % ENTRIES) as usize * 8;
        cluster[offset..offset + 8].copy_from_slice(&value.to_be_bytes());
    }
    cluster
}

fn pad(mut cluster: Vec<u8>) -> Vec<u8> {
    cluster.resize(CHUNK_BYTES, 0);
    cluster
}
