//! Pages of the log, newest first.
//!
//! Pages are ordered by time and id, because an entry that is still in the store has no sequence number. So they neither
//! overlap nor skip an entry while the log grows, and an entry that was logged twice appears once.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::audit::state::v1::Entry;

use crate::archive::Archive;
use crate::filter::{ENTRY_VERSION, Filter};
use crate::read::{FoundEntry, ReadError, Scan};
use crate::tenant;

/// A page ends with the entry that passes this size.
const PAGE_BYTES: usize = 3 << 20;

/// The position of an entry in the order of pages. Its text is a page's marker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    at_us: u64,
    id: Bytes,
}

impl Position {
    pub(crate) fn parse(marker: &str) -> Option<Position> {
        let (at_us, id) = marker.split_once('-')?;
        Some(Position { at_us: at_us.parse().ok()?, id: hex::decode(id).ok()?.into() })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.at_us, hex::encode(&self.id))
    }
}

/// Whether `text` can be the marker of a page.
pub fn is_marker(text: &str) -> bool {
    Position::parse(text).is_some()
}

/// The selection of a page.
pub(crate) struct PageRequest {
    pub(crate) filter: Filter,
    /// The last entry of the previous page.
    pub(crate) before: Option<Position>,
    pub(crate) limit: usize,
    /// The id of the project whose members read it; `None` for operators.
    pub(crate) tenant: Option<String>,
}

/// The entries of a page.
pub(crate) struct Page {
    pub(crate) entries: Vec<FoundEntry>,
    /// The position of the last entry, if older ones match too.
    pub(crate) next: Option<Position>,
    /// The finished scan, with its warnings.
    pub(crate) scan: Scan,
}

impl PageRequest {
    /// Reads only the files whose time range can contribute to the page.
    pub(crate) async fn read(mut self, archive: &Arc<Archive>) -> Result<Page, ReadError> {
        let marker_end = self.before.as_ref().map(|before| before.at_us.saturating_add(1));
        self.filter.until_us = self.filter.until_us.into_iter().chain(marker_end).min();
        if let Some(project) = &self.tenant {
            self.filter.projects = vec![project.clone()];
        }
        let mut scan = archive.search(self.filter.clone()).await?;
        // One more than the limit shows whether another page follows.
        let (mut newest, mut since_us) = (BTreeMap::<Position, FoundEntry>::new(), 0);
        while let Some(batch) = scan.next_newest(since_us).await? {
            for found in batch.into_iter().rev() {
                let Ok(entry) = Entry::decode(found.entry.clone()) else {
                    scan.warn(format!("entry {} is damaged", found.sequence));
                    continue;
                };
                let position = Position { at_us: entry.at_us, id: entry.id.clone() };
                if position.at_us < since_us || self.before.as_ref().is_some_and(|before| position >= *before) {
                    continue;
                }
                let Some(shown) = self.shown(found, entry) else { continue };
                newest.insert(position, shown);
                if newest.len() > self.limit + 1 {
                    newest.pop_first();
                }
                if newest.len() > self.limit {
                    since_us = newest.keys().next().map_or(0, |oldest| oldest.at_us);
                }
            }
        }
        let (mut entries, mut bytes, mut last) = (Vec::new(), 0, None);
        while entries.len() < self.limit && bytes < PAGE_BYTES {
            let Some((position, found)) = newest.pop_last() else { break };
            bytes += found.entry.len();
            entries.push(found);
            last = Some(position);
        }
        Ok(Page { entries, next: last.filter(|_| !newest.is_empty()), scan })
    }

    /// The entry as the reader may see it. A tenant's filter is applied again, so that it cannot probe hidden fields.
    fn shown(&self, found: FoundEntry, entry: Entry) -> Option<FoundEntry> {
        let Some(project) = &self.tenant else { return Some(found) };
        let mut value = vec![ENTRY_VERSION];
        value.extend(tenant::redacted(entry, project)?.encode_to_vec());
        self.filter.matches(&value)?.then(|| FoundEntry { sequence: 0, entry: Bytes::from(value).slice(1..) })
    }
}
