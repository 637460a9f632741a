//! A partly known state: ranges, each fetched when a read first asked for it.
//!
//! A fetched range is as old as its response, and other ranges are older or newer. All commits since the state was
//! begun are retained. A range is brought from its own revision to that of the state by omitting the entries that these
//! commits have changed. So all parts always belong to one revision, and a read of them is as correct as one of a
//! complete state.
//!
//! The retained commits need as much memory as is written during a load. Pure logic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::port::{Batch, Entry, Key, KeyRange, Page, Revision};

/// Entries of a range that are fetched for a read; larger ranges are left to the load.
pub(super) const RANGE_ENTRIES_MAX: usize = 1000;
/// Ranges that are fetched for a read at the same time; a read that needs more of them waits for the load.
pub(super) const RANGES_MAX: usize = 512;

/// The known part of a state.
pub(super) struct Pages {
    /// All commits after this one are in `log`.
    from: Revision,
    log: Vec<Arc<Batch>>,
    /// Known ranges, by start and end.
    known: BTreeMap<Key, Option<Key>>,
    /// Ranges that hold too many entries.
    large: BTreeSet<(Key, Option<Key>)>,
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
        let range = (range.start, range.end);
        self.too_much |= pages.large.contains(&range) || self.ranges.len() == RANGES_MAX;
        if !self.too_much {
            self.ranges.insert(range);
        }
    }

    /// Whether it is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty() && !self.too_much
    }

    /// The ranges to fetch; `None`: only a complete state can answer.
    pub(super) fn ranges(self) -> Option<impl Iterator<Item = KeyRange>> {
        (!self.too_much).then(|| self.ranges.into_iter().map(|(start, end)| KeyRange { start, end }))
    }
}

impl Pages {
    /// A state at `revision` of which nothing is known yet.
    pub(super) fn new(revision: Revision) -> Pages {
        Pages { from: revision, log: Vec::new(), known: BTreeMap::new(), large: BTreeSet::new() }
    }

    /// Records the next commit, which the state has applied.
    pub(super) fn note(&mut self, batch: &Arc<Batch>) {
        self.log.push(Arc::clone(batch));
    }

    /// The commits after `revision`; `None`: not all of them are here.
    pub(super) fn since(&self, revision: Revision) -> Option<&[Arc<Batch>]> {
        let later = self.log.partition_point(|batch| batch.revision <= revision);
        (revision >= self.from).then(|| &self.log[later..])
    }

    /// The entries of `page`, which has everything that `range` held at its revision, that are unchanged at `now`; the range is
    /// known from then on. `None` if that cannot be determined, or if the range holds too much.
    pub(super) fn admit(&mut self, range: KeyRange, page: Page, now: Revision) -> Option<Vec<(Key, Entry)>> {
        if page.more {
            self.large.insert((range.start, range.end));
            return None;
        }
        let later = self.since(page.revision).filter(|_| page.revision <= now)?;
        let changed: BTreeSet<&Key> = later.iter().flat_map(|batch| &batch.events).map(|event| &event.key).collect();
        let still = page.entries.into_iter().filter(|(key, _)| !changed.contains(key)).collect();
        self.know(range);
        Some(still)
    }

    fn know(&mut self, range: KeyRange) {
        if self.knows(&range) {
            return;
        }
        // Only the last start before a key is checked, so a narrow range must not hide a wider one around it.
        let behind = self.known.range(range.start.clone()..).map(|(start, _)| start);
        let within: Vec<Key> = behind.take_while(|start| range.contains(start)).cloned().collect();
        within.iter().for_each(|start| drop(self.known.remove(start)));
        self.known.insert(range.start, range.end);
    }

    fn knows(&self, range: &KeyRange) -> bool {
        let is_empty = range.end.as_ref().is_some_and(|end| *end <= range.start);
        let around = self.known.range::<Key, _>(..=&range.start).next_back();
        is_empty
            || around.is_some_and(|(_, known_end)| match (known_end, &range.end) {
                (None, _) => true,
                (Some(_), None) => false,
                (Some(known_end), Some(end)) => end <= known_end,
            })
    }
}
