//! A partly known state: ranges, each fetched when a read first asked for it, or by the load. Pure.
//!
//! A fetched range is as old as its response, and other ranges are older or newer. The state applies every commit since it
//! was begun, so each entry in it is current, and the keys that were deleted meanwhile are remembered. A fetched entry is
//! added only if its key is in neither set: then no commit has changed it. So all parts always belong to one revision, and
//! a read of them is as correct as one of a complete state.

use std::collections::{BTreeMap, BTreeSet};

use crate::port::{Key, KeyRange, Revision};

/// Entries of a range that a read fetches itself; larger ranges are loaded for it, ahead of the rest.
pub(super) const RANGE_ENTRIES_MAX: usize = 1000;
/// Ranges that are fetched for a read at the same time; a read that needs more of them waits for the load.
pub(super) const RANGES_MAX: usize = 2048;

/// The known part of a state.
pub(super) struct Pages {
    /// The state has applied all commits after this one.
    from: Revision,
    /// The keys that these commits deleted.
    deleted: BTreeSet<Key>,
    /// Known ranges, by start and end. They neither overlap nor touch.
    known: BTreeMap<Key, Option<Key>>,
    /// Ranges that reads need, and that hold too many entries for one fetch.
    large: Vec<KeyRange>,
    /// The key at which the listing of all entries continues. The entries before it may still wait to be decoded.
    listed_to: Option<Key>,
}

/// The keys and ranges that a read looked for and that are not known.
#[derive(Default)]
pub(super) struct MissingRanges {
    ranges: BTreeSet<(Key, Option<Key>)>,
    too_much: bool,
}

impl MissingRanges {
    pub(super) fn add(&mut self, pages: &Pages, range: KeyRange) {
        if pages.knows(&range) {
            return;
        }
        self.too_much |= self.ranges.len() == RANGES_MAX;
        if !self.too_much {
            self.ranges.insert((range.start, range.end));
        }
    }

    /// Notes that only a complete state can answer.
    pub(super) fn add_everything(&mut self) {
        self.too_much = true;
    }

    /// Whether it is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty() && !self.too_much
    }

    /// The ranges to fetch; `None`: only a complete state can answer.
    pub(super) fn ranges(self) -> Option<Vec<KeyRange>> {
        (!self.too_much).then(|| self.ranges.into_iter().map(|(start, end)| KeyRange { start, end }).collect())
    }
}

impl Pages {
    /// A state at `revision` of which nothing is known yet.
    pub(super) fn new(revision: Revision) -> Pages {
        Pages { from: revision, deleted: BTreeSet::new(), known: BTreeMap::new(), large: Vec::new(), listed_to: None }
    }

    pub(super) fn note_deleted(&mut self, key: &Key) {
        self.deleted.insert(key.clone());
    }

    pub(super) fn was_deleted(&self, key: &Key) -> bool {
        self.deleted.contains(key) && !planted::is(planted::Bug::LoadRevivesDeleted)
    }

    /// Whether the state has applied all commits after `revision`.
    pub(super) fn follows_from(&self, revision: Revision) -> bool {
        revision >= self.from
    }

    pub(super) fn note_large(&mut self, range: KeyRange) {
        if !self.is_large(&range) {
            self.large.push(range);
        }
    }

    pub(super) fn is_large(&self, range: &KeyRange) -> bool {
        self.large.contains(range)
    }

    pub(super) fn note_listed_to(&mut self, key: Key) {
        self.listed_to = Some(key);
    }

    /// The unknown part of the large range that was needed first. Ranges that the listing has reached are left to it,
    /// so that the store does not send them twice.
    pub(super) fn next_large(&self) -> Option<KeyRange> {
        let is_ahead = |range: &&KeyRange| self.listed_to.as_ref().is_none_or(|listed_to| *listed_to < range.start);
        self.large.iter().filter(is_ahead).find_map(|range| self.unknown_part(range))
    }

    /// Notes that the state has all entries of `range`.
    pub(super) fn know(&mut self, range: KeyRange) {
        if self.knows(&range) {
            return;
        }
        let start = self.around(&range.start).map_or(&range.start, |(start, _)| start).clone();
        let mut end = range.end;
        while let Some(next) = self.known.range::<Key, _>(&start..).next().map(|(next, _)| next.clone())
            && end.as_ref().is_none_or(|end| next <= *end)
        {
            // `None` is the greatest end.
            end = end.zip(self.known.remove(&next).flatten()).map(|(end, other)| end.max(other));
        }
        self.known.insert(start, end);
    }

    pub(super) fn knows(&self, range: &KeyRange) -> bool {
        self.unknown_part(range).is_none()
    }

    /// `range` from its first unknown key on.
    pub(super) fn unknown_part(&self, range: &KeyRange) -> Option<KeyRange> {
        let start = self.around(&range.start).map_or(Some(&range.start), |(_, end)| end.as_ref())?;
        let is_open = range.end.as_ref().is_none_or(|end| start < end);
        is_open.then(|| KeyRange { start: start.clone(), end: range.end.clone() })
    }

    /// The known ranges that are worth skipping for a listing at `position`: the one there, and those of large ranges.
    pub(super) fn list_skippable(&self, position: &Key) -> Vec<KeyRange> {
        let starts = self.large.iter().map(|range| &range.start).chain([position]);
        let known = starts.filter_map(|start| self.around(start));
        known.map(|(start, end)| KeyRange { start: start.clone(), end: end.clone() }).collect()
    }

    /// The known range that contains `key` or ends at it.
    fn around(&self, key: &Key) -> Option<(&Key, &Option<Key>)> {
        let last = self.known.range::<Key, _>(..=key).next_back();
        last.filter(|(_, end)| end.as_ref().is_none_or(|end| key <= end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_ranges_merge() {
        let range = |start: &str, end: &str| KeyRange { start: start.into(), end: (end != "*").then(|| end.into()) };
        let mut pages = Pages::new(Revision::ZERO);
        pages.note_large(range("a", "x"));
        for (start, end) in [("d", "h"), ("a", "b"), ("b", "e"), ("k", "*")] {
            pages.know(range(start, end));
        }
        assert!(pages.knows(&range("a", "h")) && pages.knows(&range("m", "*")) && pages.knows(&range("j", "i")));
        assert!(!pages.knows(&range("a", "ha")) && !pages.knows(&range("", "b")));
        assert_eq!(pages.next_large(), Some(range("h", "x")));
        pages.know(range("h", "k"));
        assert_eq!((pages.next_large(), pages.known.len()), (None, 1));
    }
}
