//! The state of a view at one revision: entries in order, and indexes over them. Pure.
//!
//! A state has either all entries or, while its view is being loaded, a part of them: see [`Pages`].

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::FixedState;

use super::cache::Caching;
use super::index::{Derived, Index, Terms};
use super::last_changes::LastChanges;
use super::pages::Pages;
use super::postings::Postings;
use super::reader::Reader;
use super::schema::{Plan, PreparedChange, Schema};
use super::tally::Tally;
use super::unreadable::UnreadableRecord;
use crate::dictionary::{Dictionary, Id, KeyHash};
use crate::port::{Batch, Entry, Key, Revision};

/// All entries at one revision, with their indexes: the content of a view, also for code that has the entries from elsewhere.
pub struct State {
    pub(super) schema: Arc<Schema>,
    pub(super) revision: Revision,
    /// The number of states that its view had before.
    pub(super) incarnation: u64,
    pub(super) entries: Dictionary<Key, Entry>,
    pub(super) postings: Postings,
    /// For each record of a joined index, the keys of the records that it belongs to.
    pub(super) joined: HashMap<Id, Vec<Key>, FixedState>,
    pub(super) derived: Vec<Box<dyn Derived>>,
    pub(super) unreadable: BTreeMap<Key, UnreadableRecord>,
    pub(super) tally: Tally,
    pub(super) last_changes: LastChanges,
    /// The known part of an incomplete state; `None`: it is complete.
    pub(super) pages: Option<Pages>,
}

impl State {
    /// The state before the first commit.
    pub fn new(indexes: Vec<Index>) -> State {
        State::empty(&Arc::new(Schema::new(indexes)), Revision::ZERO)
    }

    pub(super) fn empty(schema: &Arc<Schema>, revision: Revision) -> State {
        State {
            schema: Arc::clone(schema),
            revision,
            incarnation: 0,
            entries: Dictionary::default(),
            postings: Postings::new(schema.named.len()),
            joined: HashMap::default(),
            derived: schema.derived.iter().map(|(_, make)| make()).collect(),
            unreadable: BTreeMap::new(),
            tally: Tally::default(),
            last_changes: LastChanges::new(revision),
            pages: None,
        }
    }

    /// The state at `revision`, of which nothing is known yet.
    pub(super) fn unknown(schema: &Arc<Schema>, revision: Revision) -> State {
        State { pages: Some(Pages::new(revision)), ..State::empty(schema, revision) }
    }

    /// Advances to the state after `batch`, which is the next one.
    pub fn apply(&mut self, batch: &Batch) {
        let schema = Arc::clone(&self.schema);
        let events = batch.events.iter();
        self.set_all(events.map(|event| schema.prepare(event.key.clone(), event.entry.clone(), Caching::Bypass)));
        self.last_changes.record(batch);
        self.revision = batch.revision;
    }

    /// Applies changes in order. Afterwards the state may be read.
    pub(super) fn set_all(&mut self, changes: impl IntoIterator<Item = PreparedChange>) {
        let schema = Arc::clone(&self.schema);
        for change in changes {
            self.set(&schema, self.entries.hash(change.key.as_bytes()), change);
        }
        self.derived.iter_mut().for_each(|derived| derived.settle());
    }

    /// Whether this is an incomplete state to which entries of `revision` can be added.
    pub(super) fn admits(&self, revision: Revision) -> bool {
        revision <= self.revision && self.pages.as_ref().is_some_and(|pages| pages.follows_from(revision))
    }

    /// Adds fetched entries of a revision that the state [admits](State::admits), except those that a commit has changed.
    /// Their keys differ.
    pub(super) fn admit(&mut self, fetched: Vec<PreparedChange>) {
        let Some(pages) = &self.pages else { return };
        let hashes = Vec::from_iter(fetched.iter().map(|change| self.entries.hash(change.key.as_bytes())));
        // Most lookups miss the cache. In a loop of their own, the processor overlaps those misses.
        let new_hashes = Vec::from_iter(fetched.iter().zip(hashes).map(|(change, hash)| {
            let is_absent = self.entries.find_hashed(hash, change.key.as_bytes()).is_none();
            (is_absent && !pages.was_deleted(&change.key)).then_some(hash)
        }));
        let schema = Arc::clone(&self.schema);
        let mut added = Vec::with_capacity(fetched.len());
        for (mut change, hash) in fetched.into_iter().zip(new_hashes) {
            let Some(hash) = hash else { continue };
            // A new entry has no terms to replace, so the terms of all can be added together.
            let terms = std::mem::take(&mut change.terms);
            if let Some(id) = self.set(&schema, hash, change) {
                added.push((id, terms));
            }
        }
        self.postings.add_all(&added, &self.entries);
        self.derived.iter_mut().for_each(|derived| derived.settle());
    }

    /// Runs `read` on this state. Unreadable records are the caller's concern.
    pub fn read<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        read(&Reader::new(self))
    }

    /// Applies a change whose key has `hash`. Returns the id of the entry, unless the change removes it.
    fn set(&mut self, schema: &Schema, hash: KeyHash, change: PreparedChange) -> Option<Id> {
        let PreparedChange { key, entry, table, plan, unreadable, terms } = change;
        if let (Some(pages), None) = (&mut self.pages, &entry) {
            pages.note_deleted(&key);
        }
        let is_removed = entry.is_none();
        // A removed entry stays until its terms are gone, which are sorted by its key.
        let (id, replaced) = match (self.entries.find_hashed(hash, key.as_bytes()), entry) {
            (Some(id), Some(entry)) => (id, Some(std::mem::replace(self.entries.value_mut(id), entry))),
            (Some(id), None) => (id, None),
            (None, Some(entry)) => (self.entries.insert_hashed(hash, key, entry), None),
            (None, None) => return None,
        };
        let (key, stored) = self.entries.item(id);
        let [before, after] = if is_removed { [Some(stored), None] } else { [replaced.as_ref(), Some(stored)] };
        self.tally.replace(table, key, [before, after]);
        let was_unreadable = self.unreadable.remove(key);
        if let Some(unreadable) = unreadable {
            self.unreadable.insert(key.clone(), *unreadable);
        }
        if let Some(plan) = plan.map(|at| &schema.plans[at]) {
            let values = [before, after].map(|entry| entry.and_then(Entry::record));
            let indexed = was_unreadable.as_ref().map_or(values[0], |it| it.indexed_as.as_ref());
            self.postings.change(id, &schema.terms_again(plan, key, indexed), &terms, &self.entries);
            plan.derived.iter().for_each(|at| self.derived[*at].set_entry(key, after));
            if !plan.joins.is_empty() || !plan.dependents.is_empty() {
                let values = values.map(Option::<&Bytes>::cloned);
                self.update_joins(plan, id, values.each_ref().map(Option::as_ref));
            }
        }
        if is_removed {
            self.entries.remove(id);
            return None;
        }
        Some(id)
    }

    /// Updates the joined indexes after the value of an entry has changed from the first to the second.
    fn update_joins(&mut self, plan: &Plan, id: Id, values: [Option<&Bytes>; 2]) {
        let entries = &self.entries;
        let collect = |name: usize, all: Vec<String>| {
            let mut terms = Terms::default();
            terms.name = name;
            terms.extend(all);
            terms
        };
        let mut others = Vec::new();
        for (name, joined) in &plan.joins {
            let terms = |value: &Bytes, other: Option<&Key>| {
                let other_value = other.and_then(|other| entries.get(other.as_bytes())?.record());
                let terms = (joined.terms)(value, other_value).into_iter();
                terms.chain(other.map(|other| other.to_text().into_owned())).collect::<Vec<_>>()
            };
            let [old_other, new_other] = values.map(|value| value.and_then(joined.key));
            let old = collect(*name, values[0].map(|value| terms(value, old_other.as_ref())).unwrap_or_default());
            let new = collect(*name, values[1].map(|value| terms(value, new_other.as_ref())).unwrap_or_default());
            self.postings.change(id, &old, &new, entries);
            others.extend(new_other);
        }
        if others.is_empty() {
            self.joined.remove(&id);
        } else {
            self.joined.insert(id, others);
        }
        for (name, joined) in &plan.dependents {
            let term = entries.item(id).0.to_text();
            for dependent in Vec::from_iter(self.postings.skipping(Some(*name), &term, 0, entries)) {
                let Some(value) = entries.item(dependent).1.record() else { continue };
                let [old, new] = values.map(|other| collect(*name, (joined.terms)(value, other)));
                self.postings.change(dependent, &old, &new, entries);
            }
        }
    }
}
