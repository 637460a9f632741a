//! Compares a view with a snapshot of the store, entry by entry, while both continue to change.
//!
//! The view is at the snapshot's revision or later. Each of its entries that is not newer than the snapshot must be in the
//! snapshot, unchanged. A key that only the snapshot has may have been deleted since, which one more read of the store decides.
//! So the result is exact without stopping or copying the view, and its lock is held for one page at a time.
//!
//! Out of scope: indexes, which are computed from the entries.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::{View, check_continuity};
use crate::port::{Entry, Key, KeyRange, Page, ReadError, Revision};

/// A comparison ends when it has found this many differences.
pub const DIFFERENCES_MAX: u64 = 1000;
/// Entries per request after the snapshot has failed.
const PAGE_ENTRIES: usize = 8192;
/// Keys that are read again at the same time.
const CONCURRENT_READS_MAX: usize = 16;
/// How long a comparison waits for the reload that it has requested.
const RELOAD_WAIT_MAX: Duration = Duration::from_secs(3);

/// The result of [`View::compare`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ViewComparison {
    /// The revision of the snapshot.
    pub revision: Revision,
    /// The number of the store's entries that were compared.
    pub entries: u64,
    /// The tables that differ, by prefix. Keys are not reported, since some contain secrets.
    pub tables: BTreeMap<String, TableDifference>,
}

/// The number of wrong entries in one table of a view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableDifference {
    /// Only the store has them.
    pub missing: u64,
    /// Only the view has them.
    pub extra: u64,
    /// Their values or revisions differ.
    pub outdated: u64,
}

impl ViewComparison {
    fn is_full(&self) -> bool {
        self.tables.values().map(|table| table.missing + table.extra + table.outdated).sum::<u64>() >= DIFFERENCES_MAX
    }
}

impl View {
    /// Compares this view with the store, and reloads it if it differs or has stopped following.
    pub async fn compare(&self) -> Result<ViewComparison, ReadError> {
        self.request_load().await;
        let mut comparer = Comparer { view: self, result: ViewComparison::default() };
        let compared = comparer.compare_all().await;
        let result = comparer.result;
        if result.tables.is_empty() {
            return compared.map(|()| result);
        }
        // A difference is certain, even if the rest could not be compared.
        tracing::error!(revision = %result.revision, tables = ?result.tables, "the view differs from the store; reloading it");
        let _continues_if_slow = self.world.timeout(RELOAD_WAIT_MAX, self.reloads.request()).await;
        Ok(result)
    }
}

struct Comparer<'a> {
    view: &'a View,
    result: ViewComparison,
}

impl Comparer<'_> {
    async fn compare_all(&mut self) -> Result<(), ReadError> {
        let seen = self.view.revision();
        let mut snapshot = self.view.plain.snapshot().await?;
        let revision = snapshot.revision();
        check_continuity(seen, revision)?;
        self.result.revision = revision;
        let mut rest = KeyRange::all();
        while let Ok(entries) = snapshot.next().await {
            let page = Page { more: !entries.is_empty(), entries, revision };
            let Some(next) = self.compare_page(&rest, page).await? else { return Ok(()) };
            rest = next;
        }
        // A busy store may never retain one revision for long enough. Each remaining page has a revision of its own.
        loop {
            let page = self.view.plain.range(&rest, PAGE_ENTRIES).await?;
            let Some(next) = self.compare_page(&rest, page).await? else { return Ok(()) };
            rest = next;
        }
    }

    /// Compares the first page of `rest`. Returns the range that remains, if any.
    async fn compare_page(&mut self, rest: &KeyRange, page: Page) -> Result<Option<KeyRange>, ReadError> {
        self.catch_up(page.revision).await?;
        let next = page.entries.last().filter(|_| page.more).map(|(last, _)| rest.after(last));
        let covered = KeyRange { start: rest.start.clone(), end: next.as_ref().map(|next| next.start.clone()) };
        self.result.entries += page.entries.len() as u64;
        let absent = self.compare_present(&covered, page);
        self.confirm_missing(&absent).await?;
        // Lets other tasks run: a store in this process never makes this one wait.
        tokio::task::yield_now().await;
        Ok(next.filter(|_| !self.result.is_full()))
    }

    async fn catch_up(&self, revision: Revision) -> Result<(), ReadError> {
        let before = self.view.revision();
        let Err(error) = self.view.reach(revision).await else { return Ok(()) };
        // A view that advances is only slow, and a reload would add to the load.
        if self.view.revision() > before {
            return Err(error);
        }
        drop(self.view.reloads.request());
        Err(ReadError { reason: format!("{}; it is reloading its view", error.reason) })
    }

    /// Checks the view's entries in the range that `page` covers. Returns the entries of the page that the view lacks.
    fn compare_present(&mut self, covered: &KeyRange, page: Page) -> Vec<(Key, Entry)> {
        let view = self.view;
        let state = view.inner.read();
        let mut listed = page.entries.into_iter().peekable();
        let mut absent = Vec::new();
        for id in state.entries.range(covered.start.as_bytes(), covered.end.as_ref().map(Key::as_bytes)) {
            let (key, entry) = state.entries.item(id);
            absent.extend(std::iter::from_fn(|| listed.next_if(|(other, _)| other < key)));
            let stored = listed.next_if(|(other, _)| other == key);
            if entry.modified > page.revision {
                continue;
            }
            match stored {
                None => self.table_of(key).extra += 1,
                Some((_, stored)) if stored != *entry => self.table_of(key).outdated += 1,
                Some(_) => {}
            }
        }
        absent.extend(listed);
        absent
    }

    async fn confirm_missing(&mut self, absent: &[(Key, Entry)]) -> Result<(), ReadError> {
        let view = self.view;
        for part in absent.chunks(CONCURRENT_READS_MAX) {
            if self.result.is_full() {
                break;
            }
            let reads = Vec::from_iter(part.iter().map(|(key, _)| view.plain.get(key)));
            let newest = try_join_all(reads).await?;
            for ((key, listed), newest) in part.iter().zip(newest) {
                // With the same creation, the key has existed at every revision in between, and so at the view's.
                if newest.is_some_and(|newest| newest.created == listed.created) {
                    self.table_of(key).missing += 1;
                }
            }
        }
        Ok(())
    }

    /// The counts for the table of `key`. A key outside the tables counts under its first part.
    fn table_of(&mut self, key: &Key) -> &mut TableDifference {
        let prefix = match self.view.schema.table_of.and_then(|table_of| table_of(key.as_bytes())) {
            Some(table) => table.prefix.to_owned(),
            None => key.to_text().split_inclusive('/').next().unwrap_or_default().to_owned(),
        };
        self.result.tables.entry(prefix).or_default()
    }
}

#[cfg(test)]
mod tests;
