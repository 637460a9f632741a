//! The items of an inventory, and their delivery to a cell: in the order of their needs, and in batches.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use importer::order::Schedule;
use importer::{Action, ImportError, Item, Presence};

use crate::cell::{Batch, Cell, CellError, ItemRef, Run};
use crate::document::{Document, Inventory, Key};
use crate::findings::Findings;
use crate::options::Options;
use crate::source::parallel_map;
use crate::translate;

/// The most items in one call.
const BATCH_ITEMS_MAX: usize = 256;
/// A batch ends when its documents have this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// The calls in progress. With full batches, their items are the operations that a coordinator runs at once.
const CALLS_MAX: usize = 4;

/// An item with its origin.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    /// The item's key.
    pub key: Key,
    /// The document from which it was translated.
    pub document: &'a Document,
    /// The item.
    pub item: Item,
    document_bytes: usize,
}

/// An action has failed on an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The item.
    pub key: Key,
    /// Its document.
    pub document: Key,
    /// The cause.
    pub error: ImportError,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.error)
    }
}

/// The translation of an inventory.
pub struct Manifest<'a> {
    /// The findings of the translation. A refused document has no entries.
    pub findings: Findings,
    options: &'a Options,
    entries: Vec<Entry<'a>>,
}

impl<'a> Manifest<'a> {
    /// Translates all documents.
    pub fn new(inventory: &'a Inventory, options: &'a Options) -> Manifest<'a> {
        let mut findings = Findings::default();
        translate::review(inventory, options, &mut findings);
        Manifest::translate(inventory, options, findings)
    }

    /// Translates a part of a reviewed inventory. Another review would refuse documents for the lack of the others.
    pub fn without_review(inventory: &'a Inventory, options: &'a Options) -> Manifest<'a> {
        Manifest::translate(inventory, options, Findings::default())
    }

    fn translate(inventory: &'a Inventory, options: &'a Options, mut findings: Findings) -> Manifest<'a> {
        let refused: BTreeSet<Key> = findings.refusals().map(|finding| finding.key.clone()).collect();
        let mut entries = Vec::new();
        let mut origins = BTreeMap::new();
        for document in inventory.iter() {
            // Even a refused document is translated, so that one report has all of its findings.
            let items = translate::translate(document, options, &mut findings);
            if refused.contains(&document.key()) {
                continue;
            }
            let document_bytes = document.body.to_string().len();
            for item in items {
                // Several documents may imply one item.
                origins.entry(item.key()).or_insert_with_key(|key| {
                    entries.push(Entry { key: key.clone(), document, item, document_bytes });
                    document
                });
            }
        }
        for entry in &entries {
            for needed in entry.item.relations().needs {
                if let Some(other) = origins.get(&needed).and_then(|document| document.project.as_deref()) {
                    findings.link(entry.document, other, format_args!("{} needs {needed}", entry.key));
                }
            }
        }
        Manifest { findings, options, entries }
    }

    /// Its items, in the order of their documents.
    pub fn entries(&self) -> &[Entry<'a>] {
        &self.entries
    }

    /// The entries that `is_wanted` accepts, without findings. They do not wait for the others.
    #[must_use]
    pub fn select(&self, is_wanted: impl Fn(&Entry<'a>) -> bool) -> Manifest<'a> {
        let entries = self.entries.iter().filter(|entry| is_wanted(entry)).cloned().collect();
        Manifest { findings: Findings::default(), options: self.options, entries }
    }

    /// Compares each item with the cell's records.
    pub fn check(&self, cell: &dyn Cell) -> Result<Vec<(&Entry<'a>, Presence)>, CellError> {
        let mut presences = Vec::new();
        for batch in self.split(0..self.entries.len()) {
            presences.extend(cell.check_batch(&batch)?);
        }
        Ok(self.entries.iter().zip(presences).collect())
    }

    /// Performs `action` on all items, and returns the failures, causes first. `progress` receives the numbers of
    /// attempted and of all items.
    pub fn apply(
        &self,
        cell: &dyn Cell,
        run: &Run,
        action: Action,
        progress: &dyn Fn(usize, usize),
    ) -> Result<Vec<Failure>, CellError> {
        let mut schedule = Schedule::new(self.entries.iter().map(|entry| &entry.item), action);
        let mut attempted = 0;
        while let Some(wave) = schedule.next_wave() {
            let mut positions = wave.iter().copied();
            for batches in self.split(positions.clone()).chunks(CALLS_MAX) {
                let results = parallel_map(batches, |batch| cell.apply_batch(run, action, batch))?;
                for (result, position) in results.into_iter().flatten().zip(&mut positions) {
                    schedule.record(position, result);
                    attempted += 1;
                }
                progress(attempted, self.entries.len());
            }
        }
        let failures = self.entries.iter().zip(schedule.finish()).filter_map(|(entry, result)| {
            result.err().map(|error| Failure { key: entry.key.clone(), document: entry.document.key(), error })
        });
        let mut failures: Vec<Failure> = failures.collect();
        failures.sort_by_key(|failure| matches!(failure.error, ImportError::Blocked(_)));
        Ok(failures)
    }

    fn split(&self, positions: impl Iterator<Item = usize>) -> Vec<Batch<'_>> {
        let mut batches = Vec::new();
        let mut items: Vec<ItemRef<'_>> = Vec::new();
        let mut bytes = 0;
        for entry in positions.map(|position| &self.entries[position]) {
            // A document is sent once for all of its items in a batch.
            let is_included = items.last().is_some_and(|last| std::ptr::eq(last.document, entry.document));
            if items.len() == BATCH_ITEMS_MAX || (bytes >= BATCH_BYTES && !is_included) {
                batches.push(std::mem::take(&mut items));
                bytes = 0;
            }
            if items.is_empty() || !is_included {
                bytes += entry.document_bytes;
            }
            items.push(ItemRef { document: entry.document, key: &entry.key });
        }
        batches.extend((!items.is_empty()).then_some(items));
        batches.into_iter().map(|items| Batch { options: self.options, items }).collect()
    }
}
