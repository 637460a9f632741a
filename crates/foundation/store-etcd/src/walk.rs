//! Bounds the key range of each page where the [layout](crate::layout) of the keys is unknown. Pure.
//!
//! etcd scans all keys between the ends of a requested range, however few it returns, and delays writes meanwhile.
//! Scanning four keys costs as much as returning one. So a walk asks for ranges that probably hold one page: it raises one
//! byte of the current key by some steps, and adapts the byte and the steps to the counts that etcd reports.
//!
//! These estimates affect only the cost. Each page begins where the previous one ended.

use std::ops::Range;

use bytes::Bytes;
use store::KeyRange;

/// The most entries of a page.
pub(crate) const PAGE_MAX: usize = 4096;
/// A section with at most this many keys is not divided: more requests would cost more than the scan.
const UNDIVIDED_KEYS_MAX: usize = 2 * PAGE_MAX;
/// The bytes at which a page can end. Table names and ids consist of them.
const DIGITS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The unread part of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Walk {
    start: Bytes,
    end: Bytes,
    /// The requested ranges that exceeded their page. Each lies within the one before it, and ends after `start`.
    sections: Vec<Section>,
}

/// A range from the walk's start that needs several pages.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Section {
    end: Bytes,
    /// An estimate of its unread keys.
    keys: usize,
    /// The position of the byte that is raised.
    depth: usize,
    /// The number of [`DIGITS`] by which it is raised; at least one.
    steps: usize,
    /// Whether a key was found since `depth` last changed.
    has_found: bool,
}

/// etcd's response to the request for a page.
pub(crate) struct PageKeys<'a> {
    /// The returned keys, in order.
    pub(crate) keys: Vec<&'a [u8]>,
    /// Whether the limit has cut the page short.
    pub(crate) has_more: bool,
    /// The keys in the requested range.
    pub(crate) count: usize,
}

impl Walk {
    /// The range from `start` to the exclusive `end`. If it is small, it takes one request.
    pub(crate) fn new(Range { start, end }: Range<Bytes>) -> Walk {
        Walk { start, end, sections: Vec::new() }
    }

    /// The same for all keys with the prefix `start`, if they are too many to scan for the first page.
    pub(crate) fn divided(Range { start, end }: Range<Bytes>) -> Walk {
        let all = Section { end: end.clone(), keys: usize::MAX, depth: start.len(), steps: 1, has_found: true };
        Walk { start, end, sections: vec![all] }
    }

    /// Whether its unread part is exactly this range.
    pub(crate) fn is_of(&self, Range { start, end }: &Range<Bytes>) -> bool {
        self.start == *start && self.end == *end
    }

    /// The start and the exclusive end of the next page.
    pub(crate) fn page(&self) -> (Bytes, Bytes) {
        let end = self.sections.last().map_or_else(|| self.end.clone(), |section| section.page_end(&self.start));
        (self.start.clone(), end)
    }

    /// The remainder from `start` on.
    pub(crate) fn resume_at(mut self, start: Bytes) -> Option<Walk> {
        self.sections.retain(|section| start < section.end);
        (start < self.end).then_some(Walk { start, ..self })
    }

    /// The remainder after the next page.
    pub(crate) fn advance(mut self, page: &PageKeys<'_>) -> Option<Walk> {
        let (_, end) = self.page();
        let returned = page.keys.len();
        for section in &mut self.sections {
            section.keys = section.keys.saturating_sub(returned);
            section.has_found |= returned > 0;
        }
        if let Some(section) = self.sections.last_mut() {
            section.adapt(&end, page.count);
        }
        let Some(last) = page.keys.last().copied().filter(|_| page.has_more) else { return self.resume_at(end) };
        // The first half may belong to another table.
        let shared = page.keys[returned / 2].iter().zip(last).take_while(|(one, other)| one == other).count();
        // The keys of a short page share more bytes than those of a full one will.
        let depth = shared.saturating_sub(usize::from(returned < PAGE_MAX / 8));
        let keys = page.count.saturating_sub(returned);
        self.sections.retain(|section| end < section.end);
        self.sections.push(Section { end, keys, depth, steps: 1, has_found: true });
        self.resume_at([last, b"\0"].concat().into())
    }
}

impl Section {
    /// A key after `start`, and not after the section's end.
    fn page_end(&self, start: &[u8]) -> Bytes {
        if self.keys <= UNDIVIDED_KEYS_MAX {
            return self.end.clone();
        }
        let (prefix, rest) = start.split_at(self.depth.min(start.len()));
        let mut later = DIGITS.iter().filter(|digit| Some(*digit) > rest.first());
        let end = match later.nth(self.steps - 1) {
            Some(digit) => Some(Bytes::from([prefix, &[*digit]].concat())),
            None => KeyRange::prefix(prefix).end.map(|key| Bytes::copy_from_slice(key.as_bytes())),
        };
        end.filter(|end| *end < self.end).unwrap_or_else(|| self.end.clone())
    }

    /// Adapts to a requested range that ended at `end`, and held `count` keys.
    fn adapt(&mut self, end: &[u8], count: usize) {
        let steps = if end.len() <= self.depth {
            // The prefix is exhausted. A byte without any keys is part of a table's name, as the one before it probably is.
            self.depth = end.len().saturating_sub(1);
            if std::mem::take(&mut self.has_found) { 1 } else { DIGITS.len() }
        } else if count == 0 {
            self.steps * 4
        } else if count < PAGE_MAX / 3 {
            self.steps * 2
        } else if count > PAGE_MAX {
            self.steps / 2
        } else {
            self.steps
        };
        self.steps = steps.clamp(1, DIGITS.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default)]
    struct Cost {
        requests: usize,
        scanned: usize,
    }

    fn all() -> Range<Bytes> {
        Bytes::from("/cell/data/")..Bytes::from("/cell/data0")
    }

    /// Reads the sorted `keys` as etcd would, and checks that each is returned once. `report` distorts etcd's counts.
    fn read(walk: Walk, keys: &[Bytes], limit: usize, report: fn(usize) -> usize) -> Cost {
        let mut rest = Some(walk);
        let mut cost = Cost::default();
        let mut returned = 0;
        while let Some(walk) = rest {
            let (start, end) = walk.page();
            assert!(start < end && end <= all().end, "{walk:?}");
            assert_eq!(keys.partition_point(|key| *key < start), returned, "{walk:?}");
            let there = &keys[returned..keys.partition_point(|key| *key < end)];
            let page = Vec::from_iter(there.iter().take(limit).map(|key| &key[..]));
            returned += page.len();
            cost.requests += 1;
            cost.scanned += there.len();
            rest = walk.advance(&PageKeys { keys: page, has_more: there.len() > limit, count: report(there.len()) });
        }
        assert_eq!(returned, keys.len());
        cost
    }

    #[test]
    fn every_key_is_read_once_with_little_scanning() {
        let mut keys = Vec::new();
        for table in ["addr/", "mac/", "p/claim/", "port/", "srv/action/", "srv/server/"] {
            for number in 0..50_000u64 {
                let id = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                keys.push(Bytes::from(format!("/cell/data/{table}{id:016x}")));
            }
        }
        keys.extend((0..50).map(|table| Bytes::from(format!("/cell/data/table-{table}/one"))));
        keys.sort();
        let cost = read(Walk::divided(all()), &keys, PAGE_MAX, |count| count);
        assert!(cost.requests < keys.len() / 1000 && cost.scanned < 4 * keys.len(), "{cost:?}");
    }

    #[test]
    fn odd_keys_and_wrong_counts_lose_nothing() {
        let odd: [&[u8]; 8] = [b"", b"\0", b"\0\0", b"Z", b"z", b"\xff", b"\xff\xff", b"\xff\xffa"];
        let key = |odd: &[u8], number: usize| Bytes::from([b"/cell/data/", odd, &vec![b'\xff'; number]].concat());
        let mut keys = Vec::from_iter(odd.iter().flat_map(|odd| (0..150).map(|number| key(odd, number))));
        keys.sort();
        keys.dedup();
        let reports: [fn(usize) -> usize; 3] = [|count| count, |_| 0, |count| count * 10_000];
        for report in reports {
            for limit in [1, 7, 100] {
                read(Walk::new(all()), &keys, limit, report);
                read(Walk::divided(all()), &keys, limit, report);
            }
        }
    }

    #[test]
    fn empty_range_takes_few_requests() {
        assert_eq!(read(Walk::new(all()), &[], PAGE_MAX, |count| count).requests, 1);
        assert_eq!(read(Walk::divided(all()), &[], PAGE_MAX, |count| count).requests, 4);
    }
}
