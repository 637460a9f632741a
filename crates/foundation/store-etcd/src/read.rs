//! Reads: all of them linearizable, and pages of one state at one revision.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use store::{Entry, Key, KeyRange, Page, ReadError, Revision, Value};

use crate::cluster::{CallError, Etcd};
use crate::gap::CommitStamp;
use crate::keys::{self, Keys};
use crate::layout::{Layout, PAGE_BYTES, Slice};
use crate::revision::Generation;
use crate::walk::{PAGE_MAX, PageKeys, Walk};
use crate::wire::{self, mvccpb, pb};

/// Entries that are asked for at first. etcd cannot bound an answer in bytes, so each page is sized by the one before it.
const PAGE_FIRST: usize = 64;
/// The most entries that are asked for after an empty page, where another table may begin.
const PAGE_AFTER_GAP: usize = 512;
/// The largest factor between the entries of a page and a raised limit.
const PAGE_GROWTH: usize = 8;
/// A page of a bulk read may take this many call timeouts.
const BULK_TIMEOUTS: u32 = 4;

/// Reads one cell.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) etcd: Etcd,
    pub(crate) keys: Keys,
    pub(crate) generation: Generation,
    pub(crate) hints: Arc<Mutex<Hints>>,
}

/// What earlier reads have learnt. It affects only the cost of later ones.
#[derive(Default)]
pub(crate) struct Hints {
    /// The layout at the last snapshot.
    pub(crate) layout: Arc<Layout>,
    /// The rest of the last bulk read that ended at its limit, and its page size. Without it, each call of a caller that
    /// reads an undivided table in parts would make etcd scan the rest of that table.
    pub(crate) unfinished: Option<(Walk, usize)>,
}

/// A slice that is read page by page. All slices that it begins are read at one etcd revision.
#[derive(Clone)]
pub(crate) struct Pages {
    reader: Reader,
    /// The remaining range, and the etcd revision to read it at.
    rest: Option<Walk>,
    at: u64,
    size: usize,
    /// Whether the caller asked for more than a page. etcd may have to scan millions of keys for the first one.
    is_bulk: bool,
    /// The newest commit of the state.
    head: Revision,
}

impl Reader {
    pub(crate) async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        if *key == Key::HEAD {
            let kv = self.ask(vec![wire::range(self.keys.head())]).await?.1.pop().and_then(one);
            return Ok(kv.map(|kv| Entry {
                value: Value::Record(Bytes::new()),
                created: self.revision(kv.create_revision),
                modified: self.revision(kv.mod_revision),
            }));
        }
        // With the head, so that the client's history includes the commit that wrote the entry.
        let kv = self
            .ask(vec![wire::range(self.keys.head()), wire::range(self.keys.data(key))])
            .await?
            .1
            .pop()
            .and_then(one);
        kv.map(|kv| keys::entry(&kv, self.generation).map_err(damaged)).transpose()
    }

    pub(crate) async fn head(&self) -> Result<Revision, ReadError> {
        // A store has its generation even before the first commit.
        Ok(self.get(&Key::HEAD).await?.map_or(self.revision(0), |entry| entry.modified))
    }

    /// The cell's last commit at or before the etcd revision `revision`; `None`: the newest.
    pub(crate) async fn last_commit(&self, revision: Option<u64>) -> Result<CommitStamp, CallError> {
        let head = pb::RangeRequest { revision: revision.unwrap_or(0).cast_signed(), ..wire::range(self.keys.head()) };
        let request = pb::TxnRequest { success: vec![wire::read(head)], ..pb::TxnRequest::default() };
        let head = wire::ranges(self.etcd.read(request).await?.responses).next().and_then(one);
        Ok(CommitStamp::of(&head.unwrap_or_default()))
    }

    pub(crate) async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        let layout = Arc::clone(&self.hints.lock().layout);
        let mut unread = self.bounds(range);
        let mut pages = Pages::new(self, limit > PAGE_MAX);
        let mut entries: Vec<(Key, Entry)> = Vec::new();
        // Reading one entry past the limit shows whether there are more.
        loop {
            if !pages.has_more()
                && let Some(slice) = layout.take_slice(&mut unread)
            {
                pages.resume_or_begin(slice);
            }
            let wanted = limit.saturating_add(1) - entries.len();
            entries.extend(pages.next(wanted).await?);
            if (!pages.has_more() && unread.is_empty()) || entries.len() > limit {
                break;
            }
        }
        let more = entries.len() > limit;
        entries.truncate(limit);
        if let Some((last, _)) = entries.last().filter(|_| more && pages.is_bulk) {
            // The walk has already passed the entry after the limit.
            let next = Bytes::from([&self.keys.data(last)[..], b"\0"].concat());
            let rest = pages.rest.take().and_then(|walk| walk.resume_at(next));
            self.hints.lock().unfinished = rest.map(|walk| (walk, pages.size));
        }
        Ok(Page { entries, more, revision: pages.head })
    }

    /// `range` in etcd.
    pub(crate) fn bounds(&self, range: &KeyRange) -> Range<Bytes> {
        self.keys.range(range).map(|(start, end)| start..end).unwrap_or_default()
    }

    fn revision(&self, number: i64) -> Revision {
        self.generation.revision(keys::number(number))
    }

    /// Reads several ranges of one state, and returns that state's etcd revision.
    async fn ask(&self, ranges: Vec<pb::RangeRequest>) -> Result<(u64, Vec<pb::RangeResponse>), ReadError> {
        self.ask_for(ranges, false).await
    }

    /// The same, with a longer timeout if `is_bulk`.
    pub(crate) async fn ask_for(
        &self,
        ranges: Vec<pb::RangeRequest>,
        is_bulk: bool,
    ) -> Result<(u64, Vec<pb::RangeResponse>), ReadError> {
        let request =
            pb::TxnRequest { success: ranges.into_iter().map(wire::read).collect(), ..pb::TxnRequest::default() };
        let response =
            self.etcd.read_within(request, if is_bulk { BULK_TIMEOUTS } else { 1 }).await.map_err(unreadable)?;
        let at = keys::number(response.header.map_or(0, |header| header.revision));
        Ok((at, wire::ranges(response.responses).collect()))
    }
}

impl Pages {
    /// Pages without a slice. The first request determines their revision.
    pub(crate) fn new(reader: &Reader, is_bulk: bool) -> Pages {
        Pages { reader: reader.clone(), rest: None, at: 0, size: PAGE_FIRST, is_bulk, head: Revision::ZERO }
    }

    /// Replaces the remaining range with `slice`.
    pub(crate) fn begin(&mut self, slice: Slice) {
        self.rest = Some(Walk::new(slice.range));
        self.size = slice.limit.unwrap_or(PAGE_FIRST);
    }

    /// Begins a [divided](Walk::divided) walk.
    pub(crate) fn begin_divided(&mut self, range: Range<Bytes>) {
        self.rest = Some(Walk::divided(range));
    }

    fn resume_or_begin(&mut self, slice: Slice) {
        let is_same = |walk: &Walk| slice.limit.is_none() && walk.is_of(&slice.range);
        let unfinished = self.reader.hints.lock().unfinished.take_if(|(walk, _)| is_same(walk));
        let Some((walk, size)) = unfinished else { return self.begin(slice) };
        self.rest = Some(walk);
        self.size = size;
    }

    /// Continues after `known`, if the next page would begin in it.
    pub(crate) fn skip(&mut self, known: &Range<Bytes>) {
        if let Some(walk) = self.rest.take_if(|walk| known.contains(&walk.page().0)) {
            self.rest = walk.resume_at(known.end.clone());
        }
    }

    pub(crate) fn has_more(&self) -> bool {
        self.rest.is_some()
    }

    pub(crate) fn head(&self) -> Revision {
        self.head
    }

    /// The next entries, at most `limit`.
    pub(crate) async fn next(&mut self, limit: usize) -> Result<Vec<(Key, Entry)>, ReadError> {
        let (at, mut found) = match self.ask(limit).await {
            // The page may have been too large for the call timeout.
            Err(_) if self.size > PAGE_FIRST => {
                self.size = PAGE_FIRST;
                self.ask(limit).await?
            }
            asked => asked?,
        };
        let page = if self.rest.is_some() { found.pop() } else { None };
        if self.at == 0 {
            self.at = at;
            let head = found.pop().and_then(one);
            self.head = self.reader.revision(head.map_or(0, |head| head.mod_revision));
        }
        self.take(page.unwrap_or_default())
    }

    /// Asks for the next page, and for the head before the first one.
    async fn ask(&self, limit: usize) -> Result<(u64, Vec<pb::RangeResponse>), ReadError> {
        let mut ranges = Vec::new();
        if self.at == 0 {
            ranges.push(wire::range(self.reader.keys.head()));
        }
        if let Some(rest) = &self.rest {
            let ((key, range_end), limit) = (rest.page(), i64::try_from(limit.min(self.size)).unwrap_or(i64::MAX));
            let revision = self.at.cast_signed();
            ranges.push(pb::RangeRequest { range_end, limit, revision, ..wire::range(key) });
        }
        self.reader.ask_for(ranges, self.is_bulk).await
    }

    fn take(&mut self, page: pb::RangeResponse) -> Result<Vec<(Key, Entry)>, ReadError> {
        let mut entries = Vec::with_capacity(page.kvs.len());
        let mut bytes = 0;
        for kv in &page.kvs {
            bytes += kv.key.len() + kv.value.len();
            if let Some(key) = self.reader.keys.of_data(&kv.key) {
                entries.push((key, keys::entry(kv, self.reader.generation).map_err(damaged)?));
            }
        }
        self.size = size_after(self.size, page.kvs.len(), bytes);
        let found = PageKeys {
            keys: page.kvs.iter().map(|kv| &kv.key[..]).collect(),
            has_more: page.more,
            count: usize::try_from(page.count).unwrap_or(0),
        };
        self.rest = self.rest.take().and_then(|rest| rest.advance(&found));
        Ok(entries)
    }
}

/// The size of the page after one of `size` that held `entries`. It grows gradually: later entries may be larger, and a
/// short page is a poor sample.
fn size_after(size: usize, entries: usize, bytes: usize) -> usize {
    let Some(average) = bytes.checked_div(entries) else { return size.min(PAGE_AFTER_GAP) };
    let fitting = PAGE_BYTES / average.max(1);
    size.max(PAGE_GROWTH * entries).min(fitting).clamp(1, PAGE_MAX)
}

fn one(range: pb::RangeResponse) -> Option<mvccpb::KeyValue> {
    range.kvs.into_iter().next()
}

fn damaged(what: keys::ForeignValue) -> ReadError {
    ReadError { reason: what.to_string() }
}

fn unreadable(error: CallError) -> ReadError {
    ReadError {
        reason: match error {
            CallError::NotSent(why) | CallError::Refused(why) | CallError::Lost(why) => why,
            CallError::Full => error.to_string(),
            CallError::Compacted => {
                "etcd has compacted the state that was being read: it was read too slowly; begin again".into()
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_grows_with_what_is_known_of_its_entries() {
        assert_eq!(size_after(PAGE_FIRST, 0, 0), PAGE_FIRST, "nothing is known");
        assert_eq!(size_after(PAGE_MAX, 0, 0), PAGE_AFTER_GAP);
        assert_eq!(size_after(PAGE_FIRST, PAGE_FIRST, PAGE_FIRST * 100), PAGE_GROWTH * PAGE_FIRST);
        assert_eq!(size_after(PAGE_MAX, PAGE_MAX, PAGE_MAX * 100), PAGE_MAX);
        assert_eq!(size_after(PAGE_FIRST, PAGE_FIRST, PAGE_FIRST * PAGE_BYTES / 8), 8);
        assert_eq!(size_after(PAGE_FIRST, 1, 2 * PAGE_BYTES), 1);
    }
}
