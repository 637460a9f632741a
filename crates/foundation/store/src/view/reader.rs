//! Reads of one state: by key, by range and by index. Pure.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

use bytes::Bytes;

use super::index::{Derived, IndexKind};
use super::pages::MissingRanges;
use super::read_set::{Observations, ReadSet};
use super::state::State;
use super::tally::{Share, Tally, UsageChange};
use super::unreadable::{self, UnreadableRecord};
use crate::dictionary::Id;
use crate::port::{Entry, Key, KeyRange, Op, ReadError, Revision, Txn};
use crate::table::{DecodeError, IdText, KeyText, Record, record_of};

/// One state of the view: everything that is read through it has the same revision.
pub struct Reader<'a> {
    state: &'a State,
    wanted: RefCell<MissingRanges>,
    /// The first unreadable record that this read has met.
    failure: OnceCell<ReadError>,
    skips_unreadable: Cell<bool>,
    /// Set during [`Reader::observed`].
    observations: RefCell<Option<Observations>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(state: &'a State) -> Reader<'a> {
        Reader {
            state,
            wanted: RefCell::default(),
            failure: OnceCell::new(),
            skips_unreadable: Cell::new(false),
            observations: RefCell::default(),
        }
    }

    /// The error if the read has met an unreadable record, and the ranges that it needed but the state lacks.
    pub(super) fn finish(self) -> (Option<ReadError>, MissingRanges) {
        let skips = self.skips_unreadable.get();
        (self.failure.into_inner().filter(|_| !skips), self.wanted.into_inner())
    }

    /// The state's revision.
    pub fn revision(&self) -> Revision {
        self.state.revision
    }

    /// Whether anything but the audit log and the key `except` may have changed after `revision`.
    pub fn has_changed_after(&self, revision: Revision, except: &Key) -> bool {
        self.state.last_changes.has_any_after(revision, except)
    }

    /// Rises when the view is reloaded. A reload can correct entries without a new revision, so a cache of results must compare it.
    pub fn incarnation(&self) -> u64 {
        self.state.incarnation
    }

    /// Runs `read`, and also returns the part of the state that it used. [Derived](Reader::derived) data and the
    /// [tally](Reader::tally) are not included.
    pub fn observed<T>(&self, read: impl FnOnce(&Reader<'a>) -> T) -> (T, ReadSet<'a>) {
        self.observations.replace(Some(Observations::default()));
        let found = read(self);
        (found, self.observations.take().unwrap_or_default().finish(&self.state.entries))
    }

    fn observe(&self, add: impl FnOnce(&mut Observations)) {
        if let Some(observations) = &mut *self.observations.borrow_mut() {
            add(observations);
        }
    }

    /// An entry that an index returned. It is observed with the records from which its terms are computed.
    fn indexed(&self, id: Id) -> (&'a Key, &'a Entry) {
        self.observe(|observations| {
            for other in self.state.joined.get(&id).into_iter().flatten() {
                observations.add_key(other.as_bytes(), self.state.entries.find(other.as_bytes()));
            }
            observations.add_entry(id);
        });
        self.state.entries.item(id)
    }

    /// The entry of `key`.
    pub fn entry(&self, key: &Key) -> Option<&Entry> {
        self.entry_at(key.as_bytes())
    }

    /// The revision at which `key` was last written, if it exists.
    pub fn revision_of(&self, key: &Key) -> Option<Revision> {
        self.entry(key).map(|entry| entry.modified)
    }

    /// The entry of the record with `id`.
    pub fn entry_of<R: Record>(&self, id: &R::Id) -> Option<&Entry> {
        self.entry_at(KeyText::of::<R>(&id).as_bytes())
    }

    fn entry_at(&self, key: &[u8]) -> Option<&'a Entry> {
        let found = self.state.entries.find(key);
        self.observe(|observations| observations.add_key(key, found));
        let Some(id) = found else {
            self.need(|| KeyRange::one(&Key::new(key.to_vec())));
            return None;
        };
        let (key, entry) = self.state.entries.item(id);
        self.check_readable(key);
        Some(entry)
    }

    /// The loaded records that this process cannot decode, each with the cause. Garbage collection must not run while there are any:
    /// their references are unknown.
    pub fn unreadable(&self) -> impl ExactSizeIterator<Item = (&Key, &str)> {
        self.state.unreadable.iter().map(|(key, unreadable)| (key, unreadable.cause.as_str()))
    }

    /// Whether there are [unreadable](Reader::unreadable) records in the store. The read waits for the whole load.
    pub fn has_unreadable(&self) -> bool {
        self.require_complete();
        self.has_loaded_unreadable()
    }

    /// [`Reader::has_unreadable`] among the records that are loaded, which include all that this read uses.
    pub fn has_loaded_unreadable(&self) -> bool {
        !self.state.unreadable.is_empty()
    }

    /// Lets this read succeed although it meets unreadable records. For callers that report them, or conclude nothing from
    /// their absence.
    pub fn skip_unreadable(&self) {
        self.skips_unreadable.set(true);
    }

    fn check_readable(&self, key: &Key) {
        if let Some(unreadable) = self.state.unreadable.get(key) {
            self.failure.get_or_init(|| ReadError::of_record(key, &unreadable.cause));
        }
    }

    /// Whether the view is fully loaded. Until then, unnecessary reads delay the reader.
    pub fn is_complete(&self) -> bool {
        self.state.pages.is_none()
    }

    /// Discards the result of this read unless the view is fully loaded. The read then waits for the load, or fails.
    pub fn require_complete(&self) {
        if !self.is_complete() {
            self.wanted.borrow_mut().add_everything();
        }
    }

    /// The usage of all owners; `None`: the view is not loaded yet, or does not know the tables.
    pub fn tally(&self) -> Option<&'a Tally> {
        (self.is_complete() && self.state.schema.table_of.is_some()).then_some(&self.state.tally)
    }

    /// The changes that `txn` would make to the [tally](Reader::tally).
    pub fn usage_changes<'t>(&'t self, txn: &'t Txn) -> Vec<UsageChange<'t>> {
        let change = |op: &'t Op| {
            let (key, value) = match op {
                Op::Put(key, value) => (key, Some(&value[..])),
                Op::Delete(key) => (key, None),
                Op::Add { .. } => return None,
            };
            let table = (self.state.schema.table_of?)(key.as_bytes()).filter(|table| table.limit.owner().is_some())?;
            let stored = self.state.entries.get(key.as_bytes()).and_then(Entry::record).map(|stored| &stored[..]);
            let [before, after] = [stored, value].map(|value| Share::of(table, key, value?));
            Some(UsageChange { table, key, value, before, after })
        };
        txn.ops.iter().filter_map(change).collect()
    }

    /// The value of a counter; zero if it does not exist.
    pub fn counter(&self, key: &Key) -> u64 {
        self.entry(key).map_or(0, Entry::counter)
    }

    /// The record with `id`, and the revision at which it was written.
    pub fn get<R: Record>(&self, id: &R::Id) -> Result<Option<(R, Revision)>, DecodeError> {
        self.entry_of::<R>(id).map(R::decode_entry).transpose()
    }

    /// [`Reader::get`] for an id that is only known as text, such as a part of a URL or the subject of an operation.
    /// Text that is not a valid id finds nothing.
    pub fn get_by_text<R: Record>(&self, id: &(impl IdText + ?Sized)) -> Result<Option<(R, Revision)>, DecodeError> {
        self.entry_at(KeyText::of::<R>(&id).as_bytes()).map(R::decode_entry).transpose()
    }

    /// [`Reader::get`] for a record that is read often and not changed: recently decoded records are shared.
    pub fn shared<R: Record + Send + Sync>(&self, id: &R::Id) -> Result<Option<(Arc<R>, Revision)>, DecodeError> {
        self.entry_of::<R>(id).map(|entry| self.share::<R>(entry)).transpose()
    }

    /// [`Reader::shared`] for an id that is only known as text.
    pub fn shared_by_text<R: Record + Send + Sync>(
        &self,
        id: &(impl IdText + ?Sized),
    ) -> Result<Option<(Arc<R>, Revision)>, DecodeError> {
        self.entry_at(KeyText::of::<R>(&id).as_bytes()).map(|entry| self.share::<R>(entry)).transpose()
    }

    /// Decodes a stored value, or shares the record if the same value was decoded recently.
    pub fn decoded<R: Record + Send + Sync>(&self, value: &Bytes) -> Result<Arc<R>, DecodeError> {
        self.state.schema.cache.decoded(value)
    }

    fn share<R: Record + Send + Sync>(&self, entry: &Entry) -> Result<(Arc<R>, Revision), DecodeError> {
        Ok((self.decoded(record_of(R::TABLE, entry)?)?, entry.modified))
    }

    /// Entries of `range`, in the order of their keys.
    pub fn range(&self, range: KeyRange) -> impl DoubleEndedIterator<Item = (&Key, &Entry)> {
        self.need(|| range.clone());
        self.observe(|observations| observations.add_range(&range));
        self.state.entries.range(range.start.as_bytes(), range.end.as_ref().map(Key::as_bytes)).map(|id| {
            let (key, entry) = self.state.entries.item(id);
            self.check_readable(key);
            self.observe(|observations| observations.add_entry(id));
            (key, entry)
        })
    }

    /// The number of entries in `range`. It reads none of them, unless the read is observed or some are unreadable.
    pub fn count(&self, range: KeyRange) -> usize {
        if self.has_loaded_unreadable() || self.observations.borrow().is_some() {
            return self.range(range).count();
        }
        self.need(|| range.clone());
        self.state.entries.range(range.start.as_bytes(), range.end.as_ref().map(Key::as_bytes)).count()
    }

    /// The number of keys that index `name` holds under exactly `term`. It reads none of them, unless the read is observed.
    pub fn count_by(&self, name: &'static str, term: &str) -> usize {
        if self.observations.borrow().is_some() {
            return self.keys_by(name, term).count();
        }
        self.state.postings.count(self.need_index(name), term)
    }

    /// All records of a table, in the order of their keys. One that cannot be decoded is an error of its own.
    pub fn all<R: Record>(&self) -> impl Iterator<Item = Result<(R, Revision), DecodeError>> {
        self.range(R::all()).map(|(_, entry)| R::decode_entry(entry))
    }

    /// The keys that index `name` holds under exactly `term`, in order.
    pub fn keys_by(&self, name: &'static str, term: &str) -> impl DoubleEndedIterator<Item = &Key> {
        self.keys_between(name, term, (None, None))
    }

    /// The same, strictly between two keys, so that a page of a list costs only its own size.
    pub fn keys_between<'r>(
        &'r self,
        name: &'static str,
        term: &str,
        (after, before): (Option<&Key>, Option<&Key>),
    ) -> impl DoubleEndedIterator<Item = &'r Key> + use<'r, 'a> {
        let (name, state) = (self.need_index(name), self.state);
        state.postings.between(name, term.as_bytes(), (after, before), &state.entries).map(|id| self.indexed(id).0)
    }

    /// The keys that index `name` holds under `term`, without the first `passed`, however many these are.
    pub fn keys_from<'r>(&'r self, name: &'static str, term: &'r str, passed: usize) -> impl Iterator<Item = &'r Key> {
        self.state
            .postings
            .skipping(self.need_index(name), term, passed, &self.state.entries)
            .map(|id| self.indexed(id).0)
    }

    /// The keys whose [filters](crate::Terms::set_filter) in index `name` have all of `bits`, in no particular order. It
    /// scans 24 bytes per record of the table.
    pub fn keys_with_bits(&self, name: &'static str, bits: u128) -> impl Iterator<Item = &Key> {
        self.state.postings.with_bits(self.need_index(name), bits).map(|id| self.indexed(id).0)
    }

    /// The terms of index `name` that begin with `prefix` and lie strictly between two terms, with their keys, in term
    /// order.
    pub fn terms_under<'r>(
        &'r self,
        name: &'static str,
        prefix: &str,
        (after, before): (Option<&str>, Option<&str>),
    ) -> impl DoubleEndedIterator<Item = (&'r str, &'r Key)> + use<'r, 'a> {
        let name = self.need_index(name);
        // The smallest possible term after `after`.
        let from = after.map_or_else(|| prefix.to_owned(), |after| format!("{after}\0"));
        let to = before.map_or_else(|| prefix_end(prefix), str::to_owned);
        self.state.postings.terms(name, &from, &to, &self.state.entries).map(|(term, id)| (term, self.indexed(id).0))
    }

    /// The records that index `name` holds under exactly `term`.
    pub fn by<R: Record>(
        &self,
        name: &'static str,
        term: &str,
    ) -> impl Iterator<Item = Result<(R, Revision), DecodeError>> {
        self.entries_by(name, term).map(R::decode_entry)
    }

    /// [`Reader::by`] with [shared](Reader::shared) records.
    pub fn shared_by<R: Record + Send + Sync>(
        &self,
        name: &'static str,
        term: &str,
    ) -> impl Iterator<Item = Result<(Arc<R>, Revision), DecodeError>> {
        self.entries_by(name, term).map(|entry| self.share::<R>(entry))
    }

    fn entries_by(&self, name: &'static str, term: &str) -> impl Iterator<Item = &Entry> {
        self.state.postings.skipping(self.need_index(name), term, 0, &self.state.entries).map(|id| {
            let (key, entry) = self.indexed(id);
            self.check_readable(key);
            entry
        })
    }

    /// Whether the view was opened with the index `name`.
    pub fn has_index(&self, name: &str) -> bool {
        self.state.schema.number_of(name).is_some()
    }

    /// The derived data of index `name`.
    ///
    /// # Panics
    /// If the view has no such index, or that derives something else.
    pub fn derived<T: Derived>(&self, name: &'static str) -> &T {
        self.need_index(name);
        let position = self.state.schema.derived.iter().position(|(other, _)| *other == name);
        let found = position.and_then(|at| (&*self.state.derived[at] as &dyn Any).downcast_ref());
        found.expect("the view was opened with the index of this derived data")
    }

    /// The number of an index's name. Its answer is right only if its whole table is known, and every record of it is
    /// indexed.
    fn need_index(&self, name: &'static str) -> Option<usize> {
        let number = self.state.schema.number_of(name)?;
        for index in &self.state.schema.named[number] {
            for table in [index.table].into_iter().chain(index.join().map(|joined| joined.table)) {
                self.need(|| KeyRange::prefix(table.as_bytes()));
                self.observe(|observations| observations.add_table(table));
                if self.has_loaded_unreadable() {
                    let has_terms = matches!(index.kind, IndexKind::Typed(..) | IndexKind::Terms(_));
                    let is_indexed = |it: &UnreadableRecord| has_terms && it.indexed_as.is_some();
                    let missing = unreadable::in_table(&self.state.unreadable, table).find(|(_, it)| !is_indexed(it));
                    missing.into_iter().for_each(|(key, _)| self.check_readable(key));
                }
            }
        }
        Some(number)
    }

    /// Notes that all of a range must be known for this read.
    fn need(&self, range: impl FnOnce() -> KeyRange) {
        if let Some(pages) = &self.state.pages {
            self.wanted.borrow_mut().add(pages, range());
        }
    }
}

/// The first string that sorts after all that begin with `prefix`.
fn prefix_end(prefix: &str) -> String {
    let mut text = prefix.to_owned();
    while let Some(last) = text.pop() {
        // Skips the surrogate range, which contains no characters.
        if let Some(next) = (u32::from(last) + 1..=u32::from(char::MAX)).find_map(char::from_u32) {
            text.push(next);
            return text;
        }
    }
    char::MAX.to_string()
}
