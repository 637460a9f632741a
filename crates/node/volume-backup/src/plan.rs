//! Decides which chunks a backup reads, and which it shares with its parent. Pure.
//!
//! A pack is stored as long as any chunk of it is needed. So a backup **retires** packs of its parent that are mostly
//! unused or too many: it reads their chunks from the disk again. That bounds its space and its number of packs, however
//! long its history is.

use std::collections::{BTreeMap, BTreeSet};

use driver::Extents;

use crate::fetch::Manifest;
use crate::format::{Chunk, Hash, Index, PackId, SEGMENT_CHUNKS, Segment, disk_offset};

/// A pack is retired if less than this fraction of it is used.
const USED_FRACTION_MIN: u64 = 4;
/// The most packs that a backup shares. Its own are fewer, so it stays below the image service's limit.
const SHARED_PACKS_MAX: usize = 20_000;
/// The most packs that a segment refers to.
pub(crate) const SEGMENT_PACKS_MAX: usize = 32;

pub(crate) struct Planner<'a> {
    allocated: &'a Extents,
    /// `None`: everything is read.
    changed: Option<&'a Extents>,
    retired: BTreeSet<PackId>,
    disk_bytes: u64,
}

/// The work on a segment that is not inherited as a whole.
#[derive(Default)]
pub(crate) struct SegmentPlan {
    /// The positions to read, in ascending order.
    pub(crate) positions: Vec<u32>,
    /// The parent's chunks that are unchanged.
    pub(crate) unchanged: Index,
    /// The parent's chunks that may be shared, by hash.
    pub(crate) known: BTreeMap<Hash, Chunk>,
    /// Whether the parent's index may be shared, if the segment turns out to be the same.
    pub(crate) may_share_index: bool,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(
        parent: Option<&Manifest>,
        allocated: &'a Extents,
        changed: Option<&'a Extents>,
        disk_bytes: u64,
    ) -> Planner<'a> {
        let changed = changed.filter(|_| parent.is_some_and(|parent| parent.header.disk_bytes <= disk_bytes));
        Planner { allocated, changed, retired: parent.map(retired_packs).unwrap_or_default(), disk_bytes }
    }

    /// Whether the segment is that of the parent, or is empty like the parent's.
    pub(crate) fn is_inherited(&self, number: u64, before: Option<&Segment>) -> bool {
        let is_retired = |segment: &Segment| segment.usage.iter().any(|(pack, _)| self.retired.contains(pack));
        self.changed.is_some_and(|changed| !changed.has_region(number)) && !before.is_some_and(is_retired)
    }

    /// The plan that reads every allocated chunk of a segment.
    pub(crate) fn read_all(&self, number: u64) -> SegmentPlan {
        let positions = (0..SEGMENT_CHUNKS).filter(|position| self.is_allocated(number, *position));
        SegmentPlan { positions: positions.collect(), ..SegmentPlan::default() }
    }

    /// The plan for a segment, given the parent's.
    pub(crate) fn plan(&self, number: u64, before: Option<(&Segment, &Index)>) -> SegmentPlan {
        let mut plan = SegmentPlan::default();
        let shared = before.map(|(segment, _)| self.shared_packs(segment)).unwrap_or_default();
        for position in 0..SEGMENT_CHUNKS {
            let chunk = before.and_then(|(_, index)| index.get(&position));
            let shareable = chunk.filter(|chunk| shared.contains(&chunk.pack));
            plan.known.extend(shareable.map(|chunk| (chunk.hash, *chunk)));
            let is_changed = self.changed.is_none_or(|changed| changed.contains(disk_offset(number, position)));
            if !is_changed && shareable == chunk {
                plan.unchanged.extend(chunk.map(|chunk| (position, *chunk)));
            } else if self.is_allocated(number, position) {
                plan.positions.push(position);
            }
        }
        plan.may_share_index = before.is_some_and(|(segment, _)| shared.contains(&segment.index.pack));
        plan
    }

    fn is_allocated(&self, number: u64, position: u32) -> bool {
        let offset = disk_offset(number, position);
        offset < self.disk_bytes && self.allocated.contains(offset)
    }

    /// The packs that a new version of `segment` may refer to, besides a new one.
    fn shared_packs(&self, segment: &Segment) -> BTreeSet<PackId> {
        let mut usage: Vec<_> = segment.usage.iter().filter(|(pack, _)| !self.retired.contains(pack)).collect();
        usage.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        usage.into_iter().take(SEGMENT_PACKS_MAX - 1).map(|(pack, _)| *pack).collect()
    }
}

fn retired_packs(parent: &Manifest) -> BTreeSet<PackId> {
    let mut used: BTreeMap<PackId, u64> = BTreeMap::new();
    for (pack, bytes) in parent.segments.iter().flat_map(|segment| &segment.usage) {
        *used.entry(*pack).or_default() += u64::from(*bytes);
    }
    let (mut sparse, mut dense): (Vec<_>, Vec<_>) =
        used.into_iter().partition(|(pack, bytes)| bytes * USED_FRACTION_MIN < parent.table.get(*pack).bytes);
    dense.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    sparse.extend(dense.into_iter().skip(SHARED_PACKS_MAX));
    sparse.into_iter().map(|(pack, _)| pack).collect()
}
