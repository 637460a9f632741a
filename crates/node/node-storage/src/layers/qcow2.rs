//! Reads the allocation tables of a qcow2 file. The time depends on the tables that exist, not on the disk's size.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::os::unix::fs::FileExt;

const MAGIC: &[u8] = b"QFI\xfb";
const HEADER_BYTES: usize = 104;
/// QEMU's limit for the L1 table, which is above that for the refcount table.
const TABLE_BYTES_MAX: u64 = 32 << 20;
const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
const ZERO: u64 = 1;
/// Incompatible features: stale refcounts, the compression type, and L2 entries of twice the size.
const DIRTY: u64 = 1;
const COMPRESSION_TYPE: u64 = 1 << 3;
const EXTENDED_L2: u64 = 1 << 4;
const STANDARD_CLUSTER_BYTES: u64 = 64 << 10;

/// The clusters that [`Qcow2::walk`] reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Clusters {
    /// Those with data.
    Data,
    /// All that hide the lower layers, including zeroed and discarded ones.
    Written,
}

/// A qcow2 file with a valid header.
pub struct Qcow2<'a> {
    file: &'a File,
    /// The size of its disk.
    pub(super) bytes: u64,
    version: u64,
    features: u64,
    cluster_bytes: u64,
    refcount_bits: u64,
    l1: Range<u64>,
    refcount_table: Range<u64>,
}

fn invalid(reason: &str) -> Error {
    Error::new(ErrorKind::InvalidData, reason)
}

fn truncated() -> Error {
    invalid("it is truncated")
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The offsets in the entries of a table.
fn decode_offsets(table: &[u8]) -> impl Iterator<Item = u64> {
    table.as_chunks().0.iter().map(|entry| u64::from_be_bytes(*entry) & OFFSET_MASK)
}

fn has_data(entry: u64) -> bool {
    entry & COMPRESSED != 0 || (entry & OFFSET_MASK != 0 && entry & ZERO == 0)
}

fn is_written(entry: u64) -> bool {
    has_data(entry) || entry & ZERO != 0
}

impl<'a> Qcow2<'a> {
    /// Reads the header. Here and in all methods, damage is [`ErrorKind::InvalidData`].
    pub fn open(file: &'a File) -> Result<Qcow2<'a>> {
        let header = read(file, 0..HEADER_BYTES as u64)?;
        let field = |at: usize, bytes: usize| number(&header[at..at + bytes]);
        let (version, cluster_bits) = (field(4, 4), field(20, 4));
        let (features, refcount_order) = if version == 3 { (field(72, 8), field(96, 4)) } else { (0, 4) };
        let is_valid = (2..=3).contains(&version) && (9..=21).contains(&cluster_bits) && refcount_order <= 6;
        if !header.starts_with(MAGIC) || !is_valid {
            return Err(invalid("it has no qcow2 header"));
        }
        if field(8, 8) != 0 || features & !(DIRTY | COMPRESSION_TYPE | EXTENDED_L2) != 0 {
            return Err(invalid("it refers to another file, or QEMU has marked it as corrupt"));
        }
        let table = |at: u64, bytes: u64| {
            let end = at.checked_add(bytes).filter(|_| bytes <= TABLE_BYTES_MAX);
            end.map(|end| at..end).ok_or_else(|| invalid("its tables are too large"))
        };
        Ok(Qcow2 {
            file,
            bytes: field(24, 8),
            version,
            features,
            cluster_bytes: 1 << cluster_bits,
            refcount_bits: 1 << refcount_order,
            l1: table(field(40, 8), field(36, 4) * 8)?,
            refcount_table: table(field(48, 8), field(56, 4) << cluster_bits)?,
        })
    }

    /// Whether it has the format that `qemu-img` creates by default. Layers must have equal clusters.
    pub(super) fn is_standard(&self) -> bool {
        self.version == 3 && self.cluster_bytes == STANDARD_CLUSTER_BYTES && self.features & EXTENDED_L2 == 0
    }

    /// Whether it was never written to.
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.l2_tables()?.iter().all(|table| *table == 0))
    }

    /// Fails if a table or a cluster is beyond the end of the file, where QEMU would read zeros.
    pub fn check_length(&self) -> Result<()> {
        let tables = self.l2_tables()?;
        let may_be_truncated = self.features & DIRTY != 0 || self.counts_clusters_beyond_end()?;
        let length = self.file.metadata()?.len();
        if tables.iter().any(|table| table + self.cluster_bytes > length && *table != 0) {
            return Err(truncated());
        }
        // A killed QEMU leaves counted clusters that it never wrote, and that no table refers to.
        for table in tables.into_iter().filter(|table| may_be_truncated && *table != 0) {
            let uncompressed = self.entries(table)?.into_iter().filter(|entry| entry & (COMPRESSED | ZERO) == 0);
            let last = uncompressed.map(|entry| entry & OFFSET_MASK).max().unwrap_or(0);
            // The last cluster may be partly written, and a merge may have extended the file meanwhile.
            if last >= length && last >= self.file.metadata()?.len() {
                return Err(truncated());
            }
        }
        Ok(())
    }

    fn counts_clusters_beyond_end(&self) -> Result<bool> {
        let end = self.file.metadata()?.len().div_ceil(self.cluster_bytes);
        let per_block = self.cluster_bytes * 8 / self.refcount_bits;
        let table = read(self.file, self.refcount_table.clone())?;
        for (index, block) in (0_u64..).zip(decode_offsets(&table)) {
            if block == 0 || (index + 1) * per_block <= end {
                continue;
            }
            let skipped = end.saturating_sub(index * per_block) * self.refcount_bits / 8;
            if read(self.file, block + skipped..block + self.cluster_bytes)?.iter().any(|byte| *byte != 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reports the ranges of the disk that a standard file has such clusters for.
    pub fn walk(&self, which: Clusters, mut found: impl FnMut(Range<u64>)) -> Result<()> {
        let mut run = 0..0;
        for (index, table) in (0_u64..).zip(self.l2_tables()?).filter(|(_, table)| *table != 0) {
            for (cluster, entry) in (index * (self.cluster_bytes / 8)..).zip(self.entries(table)?) {
                if !(has_data(entry) || (which == Clusters::Written && entry & ZERO != 0)) {
                    continue;
                }
                let start = cluster * self.cluster_bytes;
                if start != run.end {
                    let ended = std::mem::replace(&mut run, start..start);
                    if !ended.is_empty() {
                        found(ended);
                    }
                }
                run.end = start + self.cluster_bytes;
            }
        }
        if !run.is_empty() {
            found(run);
        }
        Ok(())
    }

    /// The bytes by which `lower` grows if this standard file is merged into it.
    pub fn growth_of(&self, lower: &Qcow2<'_>) -> Result<u64> {
        let (theirs, mut clusters) = (lower.l2_tables()?, 0);
        for (index, table) in self.l2_tables()?.into_iter().enumerate().filter(|(_, table)| *table != 0) {
            let below =
                theirs.get(index).filter(|table| **table != 0).map(|table| lower.entries(*table)).transpose()?;
            let is_present = |at: usize| below.as_ref().and_then(|below| below.get(at)).is_some_and(|it| has_data(*it));
            let entries = self.entries(table)?.into_iter().enumerate();
            clusters += entries.filter(|(at, entry)| has_data(*entry) && !is_present(*at)).count() as u64;
            clusters += u64::from(below.is_none());
        }
        Ok(clusters * self.cluster_bytes)
    }

    /// Whether `lower` has every cluster that was written to this standard file, with the same content. Unlike
    /// `qemu-img compare`, this reads only those clusters.
    pub(super) fn is_merged_into(&self, lower: &Qcow2<'_>) -> Result<bool> {
        let lower_tables = lower.l2_tables()?;
        for (index, table) in self.l2_tables()?.into_iter().enumerate().filter(|(_, table)| *table != 0) {
            let lower_table = lower_tables.get(index).filter(|table| **table != 0);
            let lower_entries = lower_table.map(|table| lower.entries(*table)).transpose()?.unwrap_or_default();
            for (position, entry) in
                self.entries(table)?.into_iter().enumerate().filter(|(_, entry)| is_written(*entry))
            {
                let merged = lower_entries.get(position).copied().unwrap_or(0);
                let has_any_data = has_data(entry) || has_data(merged);
                if !is_written(merged) || (has_any_data && self.read_cluster(entry)? != lower.read_cluster(merged)?) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The content of the written cluster with this L2 entry. No layer that is merged has compressed clusters.
    fn read_cluster(&self, entry: u64) -> Result<Vec<u8>> {
        if entry & COMPRESSED != 0 {
            return Err(invalid("it has a compressed cluster"));
        }
        let mut content = vec![0; self.cluster_bytes as usize];
        if has_data(entry) {
            let start = entry & OFFSET_MASK;
            // The file may end inside its last cluster.
            let stored = self.file.metadata()?.len().saturating_sub(start).min(self.cluster_bytes);
            self.file.read_exact_at(&mut content[..stored as usize], start)?;
        }
        Ok(content)
    }

    /// The offset of each L2 table; 0: none.
    fn l2_tables(&self) -> Result<Vec<u64>> {
        Ok(decode_offsets(&read(self.file, self.l1.clone())?).collect())
    }

    fn entries(&self, table: u64) -> Result<Vec<u64>> {
        let entry_bytes = if self.features & EXTENDED_L2 == 0 { 8 } else { 16 };
        let table = read(self.file, table..table + self.cluster_bytes)?;
        Ok(table.chunks_exact(entry_bytes).map(|entry| number(&entry[..8])).collect())
    }
}

fn read(file: &File, range: Range<u64>) -> Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(|_| truncated())?];
    match file.read_exact_at(&mut bytes, range.start) {
        // The kernel refuses an offset that no file can have.
        Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidInput) => Err(truncated()),
        result => result.map(|()| bytes),
    }
}
