//! Sets of byte ranges of a disk.

use std::collections::BTreeMap;
use std::ops::Range;

const WORDS: usize = 64;
const WORD_BITS: u64 = 64;
const REGION_GRANULES: u64 = WORDS as u64 * WORD_BITS;

/// A set of byte ranges, rounded outwards to 64 KiB. It is a sparse bitmap, so it needs at most 2 MiB for each TiB.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extents {
    /// The bitmaps of the regions that are not empty.
    regions: BTreeMap<u64, Box<[u64; WORDS]>>,
}

impl Extents {
    /// The unit to which ranges are rounded.
    pub const GRANULE_BYTES: u64 = 64 << 10;
    /// The size of the regions that [`Extents::regions`] counts.
    pub const REGION_BYTES: u64 = REGION_GRANULES * Extents::GRANULE_BYTES;

    /// All of a disk of this size.
    pub fn whole(bytes: u64) -> Extents {
        std::iter::once(0..bytes).collect()
    }

    /// Adds a range, which may overlap others.
    pub fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let (mut granule, end) = (range.start / Extents::GRANULE_BYTES, range.end.div_ceil(Extents::GRANULE_BYTES));
        while granule < end {
            let bit = granule % WORD_BITS;
            let count = (WORD_BITS - bit).min(end - granule);
            let words = self.regions.entry(granule / REGION_GRANULES).or_insert_with(|| Box::new([0; WORDS]));
            words[word_of(granule)] |= (u64::MAX >> (WORD_BITS - count)) << bit;
            granule += count;
        }
    }

    /// Whether it has no range.
    pub fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }

    /// Whether the byte at `offset` is in the set.
    pub fn contains(&self, offset: u64) -> bool {
        let granule = offset / Extents::GRANULE_BYTES;
        let words = self.regions.get(&(granule / REGION_GRANULES));
        words.is_some_and(|words| (words[word_of(granule)] >> (granule % WORD_BITS)) & 1 == 1)
    }

    /// The numbers of the regions that have a range, in ascending order.
    pub fn regions(&self) -> impl Iterator<Item = u64> {
        self.regions.keys().copied()
    }

    /// Whether the region with this number has a range.
    pub fn has_region(&self, region: u64) -> bool {
        self.regions.contains_key(&region)
    }

    /// The end of the last range; 0 if there is none.
    pub fn end(&self) -> u64 {
        let last = self.regions.keys().next_back().and_then(|region| self.granules(*region).next_back());
        last.map_or(0, |offset| offset + Extents::GRANULE_BYTES)
    }

    /// The offsets of the granules of a region that are in the set.
    fn granules(&self, region: u64) -> impl DoubleEndedIterator<Item = u64> {
        let offsets = (0..REGION_GRANULES).map(move |at| region * Extents::REGION_BYTES + at * Extents::GRANULE_BYTES);
        offsets.filter(|offset| self.contains(*offset))
    }
}

fn word_of(granule: u64) -> usize {
    (granule % REGION_GRANULES / WORD_BITS) as usize
}

impl FromIterator<Range<u64>> for Extents {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> Extents {
        let mut extents = Extents::default();
        extents.extend(ranges);
        extents
    }
}

impl Extend<Range<u64>> for Extents {
    fn extend<I: IntoIterator<Item = Range<u64>>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_rounded_outwards() {
        let (granule, far) = (Extents::GRANULE_BYTES, 10 << 40);
        let crossing = Extents::REGION_BYTES - 70 * granule..Extents::REGION_BYTES + 65 * granule;
        let extents: Extents = [far..far + 1, 7..7, crossing.clone(), granule - 1..granule + 1].into_iter().collect();
        let offsets = [0..2 * granule, crossing, far..far + granule].into_iter().flat_map(|it| it.step_by(64 << 10));
        assert!(extents.regions().flat_map(|region| extents.granules(region)).eq(offsets));
        assert_eq!((extents.end(), extents.regions().count()), (far + granule, 3));
        assert!(extents.contains(far + 9) && !extents.contains(far - 1));
    }
}
