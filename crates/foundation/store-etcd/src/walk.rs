//! Bounds the key range of each page of a range read.
//!
//! etcd scans all keys between the ends of a requested range, however few it returns, and delays writes meanwhile.
//! Reading a large cell in pages that all extend to its end would take quadratic time. So a page is limited to the
//! common key prefix of the previous page. When that is exhausted, the prefix is shortened by an exponentially growing
//! amount. Pure logic.

use bytes::Bytes;
use store::KeyRange;

/// The unread part of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Walk {
    start: Bytes,
    end: Bytes,
    /// The key prefix of the next page; empty for no limit.
    common: Bytes,
    /// The bytes to drop from that prefix if the page is not full.
    wider: usize,
}

impl Walk {
    /// The range from `start` to the exclusive `end`.
    pub(crate) fn new((start, end): (Bytes, Bytes)) -> Walk {
        Walk { start, end, common: Bytes::new(), wider: 1 }
    }

    /// The range up to `end` that follows a full page with keys from `first` to `last`.
    pub(crate) fn after(first: &[u8], last: &[u8], end: Bytes) -> Walk {
        let same = first.iter().zip(last).take_while(|(one, other)| one == other).count();
        Walk { start: [last, b"\0"].concat().into(), end, common: Bytes::copy_from_slice(&last[..same]), wider: 1 }
    }

    /// Whether its unread part is exactly this range.
    pub(crate) fn is_of(&self, (start, end): &(Bytes, Bytes)) -> bool {
        self.start == *start && self.end == *end
    }

    /// Whether the previous page was not full.
    pub(crate) fn is_widened(&self) -> bool {
        self.wider > 1
    }

    /// The start and the exclusive end of the next page.
    pub(crate) fn page(&self) -> (Bytes, Bytes) {
        let behind = KeyRange::prefix(&self.common).end.map(|key| Bytes::copy_from_slice(key.as_bytes()));
        let near = behind.filter(|behind| self.start < *behind && *behind < self.end);
        (self.start.clone(), near.unwrap_or_else(|| self.end.clone()))
    }

    /// The remainder after that page, which held keys from `first` to `last`; `full`: the page was cut short by its
    /// limit.
    pub(crate) fn advance(self, ends: Option<(&[u8], &[u8])>, full: bool) -> Option<Walk> {
        if let Some((first, last)) = ends.filter(|_| full) {
            return Some(Walk::after(first, last, self.end));
        }
        let (_, start) = self.page();
        let common = self.common.slice(..self.common.len().saturating_sub(self.wider));
        (start < self.end).then(|| Walk { start, common, wider: self.wider * 2, ..self })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const PAGE: usize = 100;

    /// Reads `keys` as etcd would. Returns the keys read, the number of pages, and the number of keys scanned.
    fn read(keys: &BTreeSet<Bytes>) -> (Vec<Bytes>, usize, usize) {
        let mut rest = Some(Walk::new((Bytes::from("/cell/data/"), Bytes::from("/cell/data0"))));
        let (mut read, mut pages, mut scanned) = (Vec::new(), 0, 0);
        while let Some(walk) = rest {
            let (start, end) = walk.page();
            assert!(start < end, "{walk:?}");
            let there: Vec<&Bytes> = keys.range(start..end).collect();
            scanned += there.len();
            pages += 1;
            let page = &there[..there.len().min(PAGE)];
            read.extend(page.iter().copied().cloned());
            let ends = page.first().zip(page.last()).map(|(first, last)| (&first[..], &last[..]));
            rest = walk.advance(ends, there.len() > PAGE);
        }
        (read, pages, scanned)
    }

    #[test]
    fn every_key_is_read_once_with_little_scanning() {
        let mut keys = BTreeSet::new();
        for table in ["a/", "port/", "srv/action/", "srv/server/"] {
            for number in 0..20_000u64 {
                let id = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                keys.insert(Bytes::from(format!("/cell/data/{table}{id:016x}")));
            }
        }
        keys.extend((0..50).map(|table| Bytes::from(format!("/cell/data/table-{table}/one"))));
        let (read, pages, scanned) = self::read(&keys);
        assert!(read.iter().eq(&keys));
        assert!(pages < 2 * keys.len() / PAGE, "{pages} pages");
        assert!(scanned < 20 * keys.len(), "{scanned} for {}", keys.len());
    }

    #[test]
    fn odd_keys_are_read_as_well() {
        let odd: [&[u8]; 6] = [b"", b"\0", b"\0\0", b"\xff", b"\xff\xff", b"\xff\xffa"];
        let key = |odd: &[u8], number: usize| Bytes::from([b"/cell/data/", odd, &vec![b'\xff'; number]].concat());
        let keys: BTreeSet<Bytes> = odd.iter().flat_map(|odd| (0..150).map(|number| key(odd, number))).collect();
        assert!(self::read(&keys).0.iter().eq(&keys));
        assert_eq!(self::read(&BTreeSet::new()).0.len(), 0);
    }
}
