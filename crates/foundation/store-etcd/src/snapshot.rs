//! Reads a whole cell at one revision, with several requests in flight.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use store::port::Snapshot;
use store::{Entry, Key, KeyRange, ReadError, Revision};
use tokio::sync::oneshot;
use world::World;

use crate::layout::{Layout, SAMPLE_ENTRIES, Sample, Slice, sampled_range};
use crate::read::{Pages, Reader};
use crate::wire::{self, pb};

/// Slices that are requested beyond the current one. etcd serves a request on one core, and would be idle between two.
const SLICES_AHEAD: usize = 2;
/// Tables that one transaction samples. etcd permits 128 operations by default.
const SAMPLES_PER_REQUEST: usize = 64;

struct EtcdSnapshot {
    world: World,
    reader: Reader,
    /// The page that came with the revision.
    first: Vec<(Key, Entry)>,
    current: Pages,
    /// The slices that follow `current`.
    requested: VecDeque<RequestedSlice>,
    /// The slices that follow those.
    unread: VecDeque<Slice>,
}

struct RequestedSlice {
    slice: Slice,
    response: oneshot::Receiver<Result<FirstPage, ReadError>>,
}

/// The first page of a slice.
struct FirstPage {
    entries: Vec<(Key, Entry)>,
    rest: Pages,
}

/// Opens a snapshot of the newest state. `tables` are the prefixes of the tables that may be large.
pub(crate) async fn open(world: &World, reader: &Reader, tables: &[Key]) -> Result<Box<dyn Snapshot>, ReadError> {
    let layout = Arc::new(sample_tables(reader, tables).await?);
    reader.hints.lock().layout = Arc::clone(&layout);
    let mut rest = reader.bounds(&KeyRange::all());
    let mut unread = VecDeque::from_iter(std::iter::from_fn(|| layout.take_slice(&mut rest)));
    let mut current = Pages::new(reader, true);
    match unread.pop_front() {
        Some(all) if unread.is_empty() => current.begin_divided(all.range),
        Some(slice) => current.begin(slice),
        None => {}
    }
    let first = current.next(usize::MAX).await?;
    let requested = VecDeque::new();
    Ok(Box::new(EtcdSnapshot { world: world.clone(), reader: reader.clone(), first, current, requested, unread }))
}

async fn sample_tables(reader: &Reader, tables: &[Key]) -> Result<Layout, ReadError> {
    let mut layout = Layout::default();
    let prefixes = Vec::from_iter(tables.iter().map(|table| reader.keys.data(table)));
    for prefixes in prefixes.chunks(SAMPLES_PER_REQUEST) {
        let requests = prefixes.iter().map(|prefix| {
            let Range { start, end } = sampled_range(prefix);
            pb::RangeRequest { range_end: end, limit: SAMPLE_ENTRIES, ..wire::range(start) }
        });
        let (_, responses) = reader.ask_for(requests.collect(), true).await?;
        for (prefix, response) in prefixes.iter().zip(responses) {
            let bytes: usize = response.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
            let keys = usize::try_from(response.count).unwrap_or(0);
            layout.add_table(prefix, &Sample { keys, entry_bytes: bytes / response.kvs.len().max(1) });
        }
    }
    Ok(layout)
}

impl EtcdSnapshot {
    /// Each request has its own task: an unread response would fill the connection's window, and block all other calls.
    fn request_ahead(&mut self) {
        while self.requested.len() < SLICES_AHEAD
            && let Some(slice) = self.unread.pop_front()
        {
            // The clone has the snapshot's revision.
            let mut rest = self.current.clone();
            rest.begin(slice.clone());
            let (sender, response) = oneshot::channel();
            self.world.spawn("slice of a snapshot", async move {
                let page = rest.next(usize::MAX).await;
                let _snapshot_was_dropped = sender.send(page.map(|entries| FirstPage { entries, rest }));
            });
            self.requested.push_back(RequestedSlice { slice, response });
        }
    }

    /// The next page, which may be empty; `None`: the end.
    async fn next_page(&mut self) -> Result<Option<Vec<(Key, Entry)>>, ReadError> {
        self.request_ahead();
        if self.current.has_more() {
            return self.current.next(usize::MAX).await.map(Some);
        }
        let Some(RequestedSlice { slice, response }) = self.requested.pop_front() else { return Ok(None) };
        // If this call fails or is cancelled, the next one reads the slice again.
        self.current.begin(slice);
        self.request_ahead();
        let page = response.await.map_err(|_| ReadError { reason: "this process is exiting".into() })??;
        self.current = page.rest;
        Ok(Some(page.entries))
    }
}

#[async_trait]
impl Snapshot for EtcdSnapshot {
    fn revision(&self) -> Revision {
        self.current.head()
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        let mut entries = std::mem::take(&mut self.first);
        while entries.is_empty()
            && let Some(page) = self.next_page().await?
        {
            entries = page;
        }
        Ok(entries)
    }

    fn skip(&mut self, range: &KeyRange) {
        let known: Range<Bytes> = self.reader.bounds(range);
        self.current.skip(&known);
        for slice in self.unread.iter_mut().filter(|slice| known.contains(&slice.range.start)) {
            slice.range.start = known.end.clone();
        }
        self.unread.retain(|slice| !slice.range.is_empty());
    }
}
