//! The thresholds for the size of the store. Pure.

use store::tally::Usage;

/// The bytes that an engine needs for an entry, in addition to its key and value.
const ENTRY_OVERHEAD_BYTES: u64 = 100;
/// Operators are warned from this share of the limit.
const LOW_PERCENT: u64 = 80;

/// Disk space that is left for the WAL, unfolded rows and deletes; on a small disk, an eighth of its size.
const DISK_RESERVE_BYTES: u64 = 256 << 20;
/// The worst ratio of SQLite's file to its records: a value of just over 1 KiB occupies an overflow page of 4 KiB.
const DISK_AMPLIFICATION: u64 = 4;

/// The share of etcd's quota that records may take. The rest is for history and partly filled pages.
const QUOTA_RECORDS_PERCENT: u64 = 40;
/// Shares of the quota for the pages in use, from which history is compacted early, and from which large writes, creates and
/// all writes of users are refused. Large writes come first, so that their sender cannot block other users.
const IN_USE_COMPACT_PERCENT: u64 = 35;
const IN_USE_LARGE_PERCENT: u64 = 55;
const IN_USE_CREATES_PERCENT: u64 = 65;
const IN_USE_ALL_PERCENT: u64 = 75;
/// Shares of the quota for the file, from which large writes and all writes of users are refused. A large value needs adjacent
/// free pages, so it can extend a file that is mostly free.
const FILE_LARGE_PERCENT: u64 = 88;
const FILE_ALL_PERCENT: u64 = 96;
/// A transaction of more bytes is a large write. Ordinary creates are smaller.
const LARGE_WRITE_BYTES: u64 = 16 << 10;
/// Bytes that this process wrote since the last measurement count this often, for etcd's overhead and for other processes.
const UNMEASURED_WEIGHT: u64 = 2;
/// A compaction is worth its cost when history has grown by this fraction of the quota.
const COMPACTION_GAIN_DIVISOR: u64 = 64;

/// The size of these entries, as it counts against the limit.
pub fn size_of(usage: Usage) -> u64 {
    usage.bytes + usage.records * ENTRY_OVERHEAD_BYTES
}

/// The bytes that a process has sent to the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteTotals {
    all: u64,
    /// The part that was in small writes.
    small: u64,
}

impl WriteTotals {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.all += bytes;
        self.small += if bytes > LARGE_WRITE_BYTES { 0 } else { bytes };
    }

    pub(crate) fn since(self, earlier: WriteTotals) -> WriteTotals {
        WriteTotals { all: self.all - earlier.all, small: self.small - earlier.small }
    }
}

/// A measurement of an engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Capacity {
    /// There is none yet.
    #[default]
    Unknown,
    /// The embedded store.
    Disk(Disk),
    /// etcd.
    Quota(Quota),
}

/// The file system of the embedded store, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Its size.
    pub total: u64,
    /// Its free space.
    pub free: u64,
    /// The size of the store's file, which never shrinks, but reuses its free pages.
    pub file: u64,
}

/// etcd's database, in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The lowest quota of a member. When a file reaches it, etcd refuses all puts until an operator intervenes.
    pub limit: u64,
    /// The size of the largest file.
    pub file: u64,
    /// The size of the pages that hold records or history.
    pub in_use: u64,
    /// The alarms that etcd has raised.
    pub alarms: Vec<String>,
    /// Whether etcd has denied the last early compaction of this process.
    pub is_compaction_denied: bool,
}

impl Quota {
    fn share(&self, percent: u64) -> u64 {
        self.limit / 100 * percent
    }

    /// Whether a user's write of `bytes` must be refused, after `unmeasured` bytes that this measurement may lack.
    pub(crate) fn refuses_write(&self, bytes: u64, unmeasured: WriteTotals) -> bool {
        // The estimate is high, so a burst of large writes counts against small ones only once it is measured.
        let (unmeasured, in_use_max, file_max) = match bytes > LARGE_WRITE_BYTES {
            true => (unmeasured.all, IN_USE_LARGE_PERCENT, FILE_LARGE_PERCENT),
            false => (unmeasured.small, IN_USE_ALL_PERCENT, FILE_ALL_PERCENT),
        };
        self.in_use + unmeasured * UNMEASURED_WEIGHT >= self.share(in_use_max) || self.file >= self.share(file_max)
    }

    pub(crate) fn refuses_large_writes(&self) -> bool {
        self.refuses_write(u64::MAX, WriteTotals::default())
    }

    /// Whether the file is so large that only a defragmentation ends the refusals.
    pub(crate) fn is_fragmented(&self) -> bool {
        self.file >= self.share(FILE_LARGE_PERCENT)
    }

    /// Whether history should be compacted ahead of the usual schedule.
    pub(crate) fn is_crowded(&self) -> bool {
        self.in_use >= self.share(IN_USE_COMPACT_PERCENT)
    }

    /// The growth of history that justifies another compaction.
    pub(crate) fn compaction_gain(&self) -> u64 {
        self.limit / COMPACTION_GAIN_DIVISOR
    }
}

impl Capacity {
    /// The size of records that the engine can safely hold.
    fn records_max(&self) -> u64 {
        match self {
            Capacity::Unknown => u64::MAX,
            Capacity::Disk(disk) => {
                let reserve = DISK_RESERVE_BYTES.min(disk.total / 8);
                disk.free.saturating_add(disk.file).saturating_sub(reserve) / DISK_AMPLIFICATION
            }
            Capacity::Quota(quota) => quota.share(QUOTA_RECORDS_PERCENT),
        }
    }

    /// Whether creates are refused while the records have this `size`.
    pub(crate) fn is_full(&self, size: u64, configured: u64) -> bool {
        size >= configured.min(self.records_max())
            || self.quota().is_some_and(|quota| quota.in_use >= quota.share(IN_USE_CREATES_PERCENT))
    }

    /// The measurement, if it is etcd's.
    pub fn quota(&self) -> Option<&Quota> {
        match self {
            Capacity::Quota(quota) => Some(quota),
            Capacity::Unknown | Capacity::Disk(_) => None,
        }
    }
}

/// The size of the store, and its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// The size of all records.
    pub size: u64,
    /// The configured limit.
    pub configured: u64,
    /// The last measurement of the engine.
    pub capacity: Capacity,
}

impl Assessment {
    /// The size from which creates are refused.
    pub fn limit(&self) -> u64 {
        self.configured.min(self.capacity.records_max())
    }

    /// Whether creates are refused.
    pub fn is_full(&self) -> bool {
        self.capacity.is_full(self.size, self.configured)
    }

    /// Whether the store is full, or will be soon.
    pub fn is_low(&self) -> bool {
        self.is_full() || self.size >= self.limit() / 100 * LOW_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn on_disk(size: u64, total: u64, free: u64, file: u64) -> Assessment {
        let disk = Disk { total: total * MIB, free: free * MIB, file: file * MIB };
        Assessment { size: size * MIB, configured: 2048 * MIB, capacity: Capacity::Disk(disk) }
    }

    #[test]
    fn small_disk_lowers_the_limit() {
        assert_eq!(on_disk(10, 100_000, 50_000, 20).limit(), 2048 * MIB);
        assert_eq!(on_disk(10, 100_000, 636, 20).limit(), 100 * MIB);
        assert!(on_disk(10, 100_000, 200, 20).is_full(), "other files have filled the disk");
        assert!(!on_disk(1, 64, 60, 2).is_low(), "a small disk has a small reserve");
    }

    #[test]
    fn deletes_make_space_although_the_file_stays() {
        assert!(on_disk(100, 100_000, 456, 200).is_full());
        assert!(!on_disk(99, 100_000, 456, 200).is_full());
    }

    #[test]
    fn etcd_refuses_large_writes_then_creates_then_all() {
        let refused = |in_use: u64, file: u64| {
            let quota = Quota {
                limit: 100 * MIB,
                file: file * MIB,
                in_use: in_use * MIB,
                alarms: Vec::new(),
                is_compaction_denied: false,
            };
            let (large, small) =
                (quota.refuses_write(MIB, WriteTotals::default()), quota.refuses_write(1000, WriteTotals::default()));
            [large, Capacity::Quota(quota).is_full(MIB, u64::MAX), small]
        };
        assert_eq!(refused(50, 80), [false, false, false]);
        assert_eq!(refused(60, 80), [true, false, false]);
        assert_eq!(refused(70, 80), [true, true, false]);
        assert_eq!(refused(78, 80), [true, true, true]);
        assert_eq!(refused(10, 90), [true, false, false], "small values fit in the free pages");
        assert_eq!(refused(10, 97), [true, false, true]);
    }
}
