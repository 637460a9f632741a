//! Reading the log: the local segment files, followed by the entries that are still in the store.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::audit::state::v1::Entry;
use store::{DecodeError, Revision};
use world::{DiskError, Wall};

use crate::archive::Archive;
use crate::block_set::{self, BlockSet};
use crate::chain::{Head, Snapshot};
use crate::filter::Filter;
use crate::peers::STORE_WAIT_MAX;
use crate::replica::{FILE_BYTES_MAX, Segment, index_name, segment_name};
use crate::{index, segment};

/// The newest entries with a name that are searched for projects of that name.
const NAME_MATCHES_MAX: usize = 10_000;

/// The log cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The local replica's disk failed.
    #[error("the audit log cannot be read: {0}")]
    Disk(#[from] DiskError),
    /// The chain's head is unreadable.
    #[error("the audit log cannot be read: {0}")]
    Head(#[from] DecodeError),
}

impl From<ReadError> for rpc::Error {
    fn from(error: ReadError) -> rpc::Error {
        rpc::Error::no(error)
    }
}

/// An entry that matches a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundEntry {
    /// Its position in the log; 0 if it is not in a segment yet.
    pub sequence: u64,
    /// The encoded [`Entry`].
    pub entry: Bytes,
}

impl FoundEntry {
    /// Copies a message that a filter has selected.
    fn of(sequence: u64, message: &[u8]) -> FoundEntry {
        FoundEntry { sequence, entry: Bytes::copy_from_slice(message) }
    }
}

/// The matching entries of one state of the log, read one file at a time.
pub struct Scan {
    archive: Arc<Archive>,
    filter: Filter,
    segments: VecDeque<Segment>,
    /// Later blocks were chained after the scan began, and their entries are in `stored`.
    last_block: u64,
    stored: Option<Vec<FoundEntry>>,
    warnings: Vec<String>,
    expired_before: Option<Wall>,
}

impl Archive {
    /// All entries from `since` up to, not including, `until`.
    pub async fn scan(self: &Arc<Self>, since: Wall, until: Wall) -> Result<Scan, ReadError> {
        let (since_us, until_us) = (since.as_micros(), Some(until.as_micros()));
        self.search(Filter { since_us, until_us, with_usage: true, ..Filter::default() }).await
    }

    /// The ids of the projects that the log shows with this name from `since_us` on, including deleted ones.
    pub(crate) async fn logged_projects(self: &Arc<Self>, name: &str, since_us: u64) -> Result<Vec<String>, ReadError> {
        let mut scan = self.search(Filter { resources: vec![name.to_owned()], since_us, ..Filter::default() }).await?;
        let (found, _) = scan.newest(NAME_MATCHES_MAX).await?;
        let resources = found.into_iter().filter_map(|it| Entry::decode(it.entry).ok()).flat_map(|it| it.resources);
        let named = resources.filter(|it| it.r#type == "project" && crate::filter::is_same(name, it.name.as_bytes()));
        Ok(named.map(|project| project.id).collect())
    }

    /// The entries that match `filter`. This works without the store, with a warning.
    pub async fn search(self: &Arc<Self>, filter: Filter) -> Result<Scan, ReadError> {
        self.replica.open().await?;
        let read = self.context.view.read_or_peek(|it| Snapshot::read(it, Revision::from_u64(u64::MAX), usize::MAX));
        let (snapshot, staleness) = Box::pin(read).await;
        let snapshot = snapshot?;
        let _missing_blocks_are_warned_of =
            self.world().timeout(STORE_WAIT_MAX, Box::pin(self.store_head(&snapshot))).await;
        let has_head = snapshot.head().is_none_or(|head| self.replica.contains(&head.header));
        let segments = self.replica.segments();

        let mut warnings: Vec<String> =
            staleness.iter().map(|stale| format!("the newest entries may be missing: {}", stale.reason)).collect();
        warnings.extend(snapshot.head().and_then(|head| gaps(head, &snapshot, &segments, &filter)));
        let mut stored = Vec::new();
        for entry in snapshot.chained.iter().filter(|_| !has_head).chain(&snapshot.unchained) {
            if filter.select(&entry.value, |message| stored.push(FoundEntry::of(0, message))).is_none() {
                warnings.push(format!("the entry {} is damaged, or of a newer release", entry.key));
            }
        }
        let last_block = match snapshot.head() {
            Some(head) if !snapshot.is_restored() => head.header.number().saturating_sub(u64::from(!has_head)),
            // Files of earlier generations may go beyond the head.
            Some(_) | None => block_set::number(snapshot.store_generation, 0),
        };
        let expired_before =
            snapshot.head().and_then(|head| crate::retention::find_horizon(&head.header.fields, &segments));
        Ok(Scan {
            archive: Arc::clone(self),
            segments: segments.into_iter().filter(|segment| segment.first <= last_block).collect(),
            filter,
            last_block,
            stored: Some(stored),
            warnings,
            expired_before,
        })
    }
}

/// A warning about the absent blocks that may have entries in the filter's time range.
fn gaps(head: &Head, snapshot: &Snapshot, segments: &[Segment], filter: &Filter) -> Option<String> {
    let mut present: BlockSet = segments.iter().map(|segment| segment.first..=segment.summary.last).collect();
    if !snapshot.is_partly_deleted() {
        present.insert(head.header.number()..=head.header.number());
    }
    let absent = head.retained().union(&head.lost()).without(&present);
    let relevant = absent.ranges().filter(|gap| {
        let before = segments.iter().rev().find(|segment| segment.summary.last < *gap.start());
        let after = segments.iter().find(|segment| segment.first > *gap.end());
        let earliest_us = before.map_or(0, |segment| segment.summary.earliest_us.min(segment.summary.chained_us));
        filter.overlaps(earliest_us, after.map_or(u64::MAX, |segment| segment.summary.chained_us))
    });
    let relevant: BlockSet = relevant.collect();
    (!relevant.is_empty()).then(|| format!("this replica lacks {relevant}; run `mainstay audit log verify`"))
}

impl Scan {
    /// The next entries in the log's order; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Entry>>, ReadError> {
        let Some(found) = self.next_oldest().await? else { return Ok(None) };
        let mut entries = Vec::with_capacity(found.len());
        for FoundEntry { sequence, entry } in found {
            match Entry::decode(entry) {
                Ok(entry) => entries.push(entry),
                Err(error) => self.warnings.push(format!("entry {sequence} is damaged: {error}")),
            }
        }
        Ok(Some(entries))
    }

    /// As [`Scan::next`], without decoding.
    pub async fn next_oldest(&mut self) -> Result<Option<Vec<FoundEntry>>, ReadError> {
        match self.segments.pop_front() {
            Some(segment) => self.read(&segment).await.map(Some),
            None => Ok(self.stored.take()),
        }
    }

    /// The entries in the store, then those of each file from the newest on. Files that end before `since_us` are not read.
    pub(crate) async fn next_newest(&mut self, since_us: u64) -> Result<Option<Vec<FoundEntry>>, ReadError> {
        self.filter.since_us = self.filter.since_us.max(since_us);
        if self.stored.is_some() {
            return Ok(self.stored.take());
        }
        match self.segments.pop_back() {
            Some(segment) => self.read(&segment).await.map(Some),
            None => Ok(None),
        }
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// The newest `limit` entries in the log's order, and whether older ones match too.
    pub async fn newest(&mut self, limit: usize) -> Result<(Vec<FoundEntry>, bool), ReadError> {
        let mut found = self.stored.take().unwrap_or_default();
        found.reverse();
        while found.len() <= limit {
            let Some(segment) = self.segments.pop_back() else { break };
            found.extend(self.read(&segment).await?.into_iter().rev());
        }
        let has_more = found.len() > limit;
        found.truncate(limit);
        found.reverse();
        Ok((found, has_more))
    }

    /// The reasons why the entries so far may be incomplete.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The time before which entries may have expired, if any has.
    pub fn expired_before(&self) -> Option<Wall> {
        self.expired_before
    }

    async fn read(&mut self, segment: &Segment) -> Result<Vec<FoundEntry>, ReadError> {
        let (replica, filter) = (&self.archive.replica, &self.filter);
        if !filter.overlaps(segment.summary.earliest_us, segment.summary.latest_us) {
            return Ok(Vec::new());
        }
        if segment.is_indexed && filter.conditions().next().is_some() {
            let index = replica.open().await?.read(&index_name(segment.file), FILE_BYTES_MAX).await?;
            if index.is_some_and(|index| !index::may_match(&index, filter)) {
                return Ok(Vec::new());
            }
        }
        let parsed = segment::parse_unverified(&replica.read(segment).await?);
        let wanted = segment.first..=segment.summary.last.min(self.last_block);
        let (mut found, mut blocks, mut is_intact) = (Vec::new(), 0, parsed.damage.is_empty());
        for block in parsed.blocks.iter().filter(|block| wanted.contains(&block.header.number())) {
            let mut entries = 0;
            for record in block.records() {
                let read = filter.select(record.value, |message| {
                    is_intact &= record.is_intact();
                    found.push(FoundEntry::of(record.sequence, message));
                });
                entries += u32::from(read.is_some());
            }
            is_intact &= entries == block.header.fields.entries;
            blocks += 1;
        }
        if !is_intact || blocks != wanted.end() - wanted.start() + 1 {
            let name = segment_name(segment.file);
            self.warnings
                .push(format!("{name} is missing, damaged or of a newer release; run `mainstay audit log verify`"));
        }
        Ok(found)
    }
}
