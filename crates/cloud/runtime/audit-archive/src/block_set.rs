//! Block numbers, and sets of them.
//!
//! A number has the log's generation in its upper 24 bits, so the blocks of a restored cell never collide with those
//! that were chained after its backup.

use std::fmt;
use std::ops::RangeInclusive;

use proto::audit::state::v1::BlockRange;

/// The bits of a number below its generation.
const COUNT_BITS: u32 = 40;

/// The number of the block at `count` in a generation.
pub(crate) fn number(generation: u64, count: u64) -> u64 {
    (generation << COUNT_BITS) | (count & ((1 << COUNT_BITS) - 1))
}

/// The generation of a block, and its count within that.
pub(crate) fn split(number: u64) -> (u64, u64) {
    (number >> COUNT_BITS, number & ((1 << COUNT_BITS) - 1))
}

/// A number for people: `GENERATION.COUNT`.
pub(crate) fn label(number: u64) -> String {
    let (generation, count) = split(number);
    format!("{generation}.{count}")
}

/// A set of block numbers, as sorted ranges with gaps between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockSet(Vec<(u64, u64)>);

impl BlockSet {
    pub(crate) fn from_stored(ranges: &[BlockRange]) -> BlockSet {
        ranges.iter().map(|range| range.first..=range.last).collect()
    }

    pub(crate) fn to_stored(&self) -> Vec<BlockRange> {
        self.0.iter().map(|&(first, last)| BlockRange { first, last }).collect()
    }

    pub(crate) fn insert(&mut self, range: RangeInclusive<u64>) {
        let (first, last) = range.into_inner();
        if first > last {
            return;
        }
        let from = self.0.partition_point(|other| other.1.saturating_add(1) < first);
        let to = self.0.partition_point(|other| other.0 <= last.saturating_add(1));
        let merged = self.0[from..to].iter().fold((first, last), |all, other| (all.0.min(other.0), all.1.max(other.1)));
        self.0.splice(from..to, [merged]);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.first_from(number) == Some(number)
    }

    /// The lowest member that is at least `number`.
    pub(crate) fn first_from(&self, number: u64) -> Option<u64> {
        self.0.get(self.0.partition_point(|range| range.1 < number)).map(|range| range.0.max(number))
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u64>> + '_ {
        self.0.iter().map(|&(first, last)| first..=last)
    }

    pub(crate) fn union(&self, other: &BlockSet) -> BlockSet {
        self.ranges().chain(other.ranges()).collect()
    }

    pub(crate) fn without(&self, other: &BlockSet) -> BlockSet {
        let mut rest = BlockSet::default();
        for &(first, last) in &self.0 {
            let mut from = Some(first);
            for removed in other.0.iter().filter(|removed| removed.1 >= first && removed.0 <= last) {
                if let (Some(from), Some(to)) = (from, removed.0.checked_sub(1)) {
                    rest.insert(from..=to);
                }
                from = removed.1.checked_add(1);
            }
            if let Some(from) = from {
                rest.insert(from..=last);
            }
        }
        rest
    }

    /// The members that are at least `number`.
    pub(crate) fn not_below(&self, number: u64) -> BlockSet {
        self.0.iter().map(|&(first, last)| first.max(number)..=last).collect()
    }
}

impl From<RangeInclusive<u64>> for BlockSet {
    fn from(range: RangeInclusive<u64>) -> BlockSet {
        BlockSet::from_iter([range])
    }
}

impl FromIterator<RangeInclusive<u64>> for BlockSet {
    fn from_iter<I: IntoIterator<Item = RangeInclusive<u64>>>(ranges: I) -> BlockSet {
        let mut set = BlockSet::default();
        ranges.into_iter().for_each(|range| set.insert(range));
        set
    }
}

/// `block 0.7`, or `blocks 0.1 to 0.4, 0.7`.
impl fmt::Display for BlockSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 8;
        let range = |&(first, last): &(u64, u64)| match first == last {
            true => label(first),
            false => format!("{} to {}", label(first), label(last)),
        };
        let shown: Vec<String> = self.0.iter().take(SHOWN_MAX).map(range).collect();
        let noun = if matches!(self.0[..], [(first, last)] if first == last) { "block" } else { "blocks" };
        write!(f, "{noun} {}{}", shown.join(", "), if self.0.len() > SHOWN_MAX { " and more" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_operations_match_those_of_bit_masks() {
        let set =
            |mask: u32| (0..6).rev().filter(|bit| mask & (1 << bit) != 0).map(|bit| bit..=bit).collect::<BlockSet>();
        for (one, other) in (0..64).flat_map(|one| (0..64).map(move |other| (one, other))) {
            assert_eq!(set(one).union(&set(other)), set(one | other));
            assert_eq!(set(one).without(&set(other)), set(one & !other));
        }
        assert_eq!(set(0b10_1110).to_string(), "blocks 0.1 to 0.3, 0.5");
        assert_eq!([2, 4, 6].map(|from| set(0b10_1110).first_from(from)), [Some(2), Some(5), None]);
    }
}
