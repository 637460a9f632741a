//! The limits up to which a node has forgotten its history above the floor, which one stuck operation holds.
//!
//! They reach the log only when it is compacted. That suffices: until then the log still has the forgotten entries.

use std::ops::Range;

use proto::agent::state::v1 as stored;
use proto::agent::v1::RevisionRange;

/// The forgotten history above the floor. Late commands that depend on it are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watermarks {
    /// Creation revisions whose operations have all ended: sorted, and not adjacent.
    ended: Vec<Range<u64>>,
    /// Removals of load balancers below this revision may have been forgotten.
    pub(crate) removals_floor: u64,
}

impl Watermarks {
    /// The creation revisions whose operations have all ended.
    pub(crate) fn ended(&self) -> &[Range<u64>] {
        &self.ended
    }

    /// Adds ranges of ended operations, which may overlap known ones. Returns whether any revision is new.
    pub(crate) fn add_ended(&mut self, ranges: &[Range<u64>]) -> bool {
        let mut all: Vec<_> = self.ended.iter().chain(ranges).filter(|range| !range.is_empty()).cloned().collect();
        all.sort_by_key(|range| range.start);
        all.dedup_by(|next, previous| {
            let is_joined = next.start <= previous.end;
            if is_joined {
                previous.end = previous.end.max(next.end);
            }
            is_joined
        });
        let has_changed = all != self.ended;
        self.ended = all;
        has_changed
    }

    /// Adds the watermarks of a log entry.
    pub(crate) fn merge(&mut self, other: &Watermarks) {
        self.add_ended(&other.ended);
        self.removals_floor = self.removals_floor.max(other.removals_floor);
    }

    /// Drops the ranges that `floor` has passed.
    pub(crate) fn drop_below(&mut self, floor: u64) {
        self.ended.retain(|range| range.end > floor);
    }

    /// Counters with only these fields set.
    pub(crate) fn to_stored(&self) -> stored::Counters {
        let ended = self.ended.iter().map(|range| RevisionRange { start: range.start, end: range.end }).collect();
        stored::Counters { ended, removals_floor: self.removals_floor, ..stored::Counters::default() }
    }

    pub(crate) fn from_stored(counters: &stored::Counters) -> Watermarks {
        let ended =
            counters.ended.iter().map(|range| range.start..range.end).filter(|range| !range.is_empty()).collect();
        Watermarks { ended, removals_floor: counters.removals_floor }
    }
}
