//! The state of a view at one revision, and how it is read: entries in order, and indexes over them. Pure.
//!
//! A state has either all entries or, while its view is being loaded, those that reads have asked for: see [`Pages`].

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::pages::{MissingRanges, Pages};
use super::postings::Postings;
use super::read_set::ReadSet;
use super::tally::{Share, Tally, UsageChange};
use super::unreadable::{self, TableOf, UnreadableRecord};
use crate::port::{Batch, Entry, Key, KeyRange, Op, Page, ReadError, Revision, Txn};
use crate::table::{DecodeError, Record};

/// A way to find records of one table by something other than their key.
#[derive(Clone, Copy)]
pub struct Index {
    /// Its name, unique within a view.
    pub name: &'static str,
    /// The key prefix of the indexed table.
    pub table: &'static str,
    /// Whether the keys of a term can also be found by offset.
    pub(super) is_numbered: bool,
    kind: IndexKind,
}

#[derive(Clone, Copy)]
enum IndexKind {
    /// The terms under which a record is found. A record that cannot be decoded has none.
    Terms(fn(&Key, &Bytes) -> Vec<String>),
    /// The same, if they depend on a second record.
    IndexJoin(IndexJoin),
    /// Data derived from the entries.
    Derived(fn() -> Box<dyn Derived>),
    /// The records of all tables that cannot be decoded.
    Unreadable(TableOf),
}

/// Indexes records by a field of the record that they belong to: subnets by the owner of their network.
#[derive(Clone, Copy)]
pub struct IndexJoin {
    /// The table of that other record.
    pub table: &'static str,
    /// The key of that other record, as a record names it. It is also a term of the record.
    pub key: fn(&Bytes) -> Option<Key>,
    /// The other terms of a record, given the record that it belongs to, if that exists.
    pub terms: fn(&Bytes, Option<&Bytes>) -> Vec<String>,
}

impl Index {
    /// An index over a typed table. A record that cannot be decoded is in no index; see [`Index::of_unreadable`].
    pub const fn new(name: &'static str, table: &'static str, terms: fn(&Key, &Bytes) -> Vec<String>) -> Index {
        Index { name, table, is_numbered: false, kind: IndexKind::Terms(terms) }
    }

    /// An index over a table whose terms depend on another one too. It answers when both are known.
    pub const fn joined(name: &'static str, table: &'static str, joined: IndexJoin) -> Index {
        Index { name, table, is_numbered: false, kind: IndexKind::IndexJoin(joined) }
    }

    /// The same index for lists whose pages begin at an offset: see [`Reader::keys_from`].
    #[must_use]
    pub const fn numbered(self) -> Index {
        Index { is_numbered: true, ..self }
    }

    /// Data [derived](Derived) from a table; `make` creates it for an empty table.
    pub const fn derived(name: &'static str, table: &'static str, make: fn() -> Box<dyn Derived>) -> Index {
        Index { name, table, is_numbered: false, kind: IndexKind::Derived(make) }
    }

    /// Tracks the records that cannot be decoded, in all tables. Reads that need one of them fail. It also
    /// enables the [tally](Reader::tally).
    pub const fn of_unreadable(table_of: TableOf) -> Index {
        Index { name: "unreadable records", table: "", is_numbered: false, kind: IndexKind::Unreadable(table_of) }
    }
}

/// Data derived from the entries of a table, for questions that records and terms would answer too slowly. It always has the
/// same revision as the entries beside it.
///
/// It is written under the view's lock, so processing an entry must be quick.
pub trait Derived: Any + Send + Sync {
    /// Sets an entry; `None`: it was removed. The same may be reported twice.
    fn set_entry(&mut self, key: &Key, entry: Option<&Entry>);

    /// Marks the entries set so far as consistent: the data may be read after this.
    fn settle(&mut self);
}

/// All entries at one revision, with their indexes: the content of a view, also for code that has the entries from elsewhere.
pub struct State {
    indexes: Arc<[Index]>,
    revision: Revision,
    entries: BTreeMap<Key, Entry>,
    postings: Postings,
    derived: Vec<(Index, Box<dyn Derived>)>,
    table_of: Option<TableOf>,
    unreadable: BTreeMap<Key, UnreadableRecord>,
    tally: Tally,
    /// The known part of an incomplete state; `None`: it is complete.
    pages: Option<Pages>,
}

impl State {
    /// The state before the first commit.
    pub fn new(indexes: Vec<Index>) -> State {
        State::empty(indexes.into(), Revision::ZERO)
    }

    pub(super) fn empty(indexes: Arc<[Index]>, revision: Revision) -> State {
        let derived = indexes.iter().filter_map(|index| match index.kind {
            IndexKind::Terms(_) | IndexKind::IndexJoin(_) | IndexKind::Unreadable(_) => None,
            IndexKind::Derived(make) => Some((*index, make())),
        });
        let derived = derived.collect();
        let table_of = indexes.iter().find_map(|index| match index.kind {
            IndexKind::Terms(_) | IndexKind::IndexJoin(_) | IndexKind::Derived(_) => None,
            IndexKind::Unreadable(table_of) => Some(table_of),
        });
        let (entries, postings, unreadable) = (BTreeMap::new(), Postings::default(), BTreeMap::new());
        State {
            indexes,
            revision,
            entries,
            postings,
            derived,
            table_of,
            unreadable,
            tally: Tally::default(),
            pages: None,
        }
    }

    /// The state at `revision`, of which nothing is known yet.
    pub(super) fn unknown(indexes: Arc<[Index]>, revision: Revision) -> State {
        State { pages: Some(Pages::new(revision)), ..State::empty(indexes, revision) }
    }

    /// Advances to the state after `batch`, which is the next one.
    pub fn apply(&mut self, batch: &Batch) {
        for event in &batch.events {
            self.set_entry(event.key.clone(), event.entry.clone());
        }
        self.settle();
        self.revision = batch.revision;
    }

    /// The same, and keeps the batch for ranges that are fetched later as of an earlier revision.
    pub(super) fn follow(&mut self, batch: &Arc<Batch>) {
        self.apply(batch);
        if let Some(pages) = &mut self.pages {
            pages.note(batch);
        }
    }

    /// Adds the entries of `range`. Does nothing if too little is known to bring them from their own revision to this state's:
    /// then the range is fetched again.
    pub(super) fn admit(&mut self, range: KeyRange, page: Page) {
        let Some(pages) = &mut self.pages else { return };
        if let Some(fresh) = pages.admit(range, page, self.revision) {
            fresh.into_iter().for_each(|(key, entry)| self.set_entry(key, Some(entry)));
            self.settle();
        }
    }

    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    /// The known part, unless the state is complete.
    pub(super) fn pages(&self) -> Option<&Pages> {
        self.pages.as_ref()
    }

    /// Runs `read` on this state. Unreadable records are the caller's concern.
    pub fn read<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        read(&self.reader())
    }

    /// The same, and the ranges that `read` needed but an incomplete state lacks: the result is valid only if there are
    /// none. The result is an error if `read` has met an unreadable record.
    pub(super) fn try_read<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> (Result<T, ReadError>, MissingRanges) {
        let reader = self.reader();
        let found = read(&reader);
        let failure = reader.failure.into_inner().filter(|_| !reader.skips_unreadable.get());
        (failure.map_or(Ok(found), Err), reader.wanted.into_inner())
    }

    fn reader(&self) -> Reader<'_> {
        Reader {
            state: self,
            wanted: RefCell::default(),
            failure: OnceCell::new(),
            skips_unreadable: Cell::new(false),
            read_set: RefCell::default(),
        }
    }

    /// Sets one entry. The caller has to settle the entries before they are read.
    pub(super) fn set_entry(&mut self, key: Key, entry: Option<Entry>) {
        let replaced = self.entries.get(&key);
        let before = replaced.and_then(Entry::record);
        let after = entry.as_ref().and_then(Entry::record);
        let is_in = |table: &str| key.as_bytes().starts_with(table.as_bytes());
        let both = |terms: &dyn Fn(&Bytes) -> Vec<String>| [before, after].map(|it| it.map_or_else(Vec::new, terms));
        let table = self.table_of.and_then(|table_of| table_of(key.as_bytes()));
        self.tally.replace(table, &key, [replaced, entry.as_ref()]);
        let was_unreadable = self.unreadable.remove(&key);
        let is_unreadable =
            table.zip(entry.as_ref()).and_then(|(table, entry)| UnreadableRecord::examine(table, entry));
        let indexed = [(&was_unreadable, before), (&is_unreadable, after)]
            .map(|(unreadable, record)| unreadable.as_ref().map_or(record, |it| it.indexed_as.as_ref()));
        for index in &*self.indexes {
            match &index.kind {
                IndexKind::Terms(terms) if is_in(index.table) => {
                    let terms = indexed.map(|record| record.map_or_else(Vec::new, |record| terms(&key, record)));
                    self.postings.change(index, &key, terms);
                }
                IndexKind::IndexJoin(joined) if is_in(index.table) => {
                    let terms = |record: &Bytes| {
                        let other = (joined.key)(record);
                        let other_record = other.as_ref().and_then(|other| self.entries.get(other)?.record());
                        let terms = (joined.terms)(record, other_record).into_iter();
                        terms.chain(other.map(|other| other.to_text().into_owned())).collect()
                    };
                    self.postings.change(index, &key, both(&terms));
                }
                IndexKind::IndexJoin(joined) if is_in(joined.table) => {
                    let belonging = self.postings.between(index.name, &key.to_text(), (None, None));
                    for belonging in belonging.cloned().collect::<Vec<_>>() {
                        let Some(record) = self.entries.get(&belonging).and_then(Entry::record) else { continue };
                        let terms = [before, after].map(|other| (joined.terms)(record, other));
                        self.postings.change(index, &belonging, terms);
                    }
                }
                IndexKind::Terms(_) | IndexKind::IndexJoin(_) | IndexKind::Derived(_) | IndexKind::Unreadable(_) => {}
            }
        }
        for (index, derived) in &mut self.derived {
            if is_in(index.table) {
                derived.set_entry(&key, entry.as_ref());
            }
        }
        if let Some(unreadable) = is_unreadable {
            self.unreadable.insert(key.clone(), unreadable);
        }
        match entry {
            Some(entry) => self.entries.insert(key, entry),
            None => self.entries.remove(&key),
        };
    }

    pub(super) fn settle(&mut self) {
        self.derived.iter_mut().for_each(|(_, derived)| derived.settle());
    }
}

/// One state of the view: everything that is read through it has the same revision.
pub struct Reader<'a> {
    state: &'a State,
    wanted: RefCell<MissingRanges>,
    /// The first unreadable record that this read has met.
    failure: OnceCell<ReadError>,
    skips_unreadable: Cell<bool>,
    /// Set during [`Reader::observed`].
    read_set: RefCell<Option<ReadSet>>,
}

impl<'a> Reader<'a> {
    /// The state's revision.
    pub fn revision(&self) -> Revision {
        self.state.revision
    }

    /// Runs `read`, and also returns the part of the state that it used. [Derived](Reader::derived) data and the
    /// [tally](Reader::tally) are not included.
    pub fn observed<T>(&self, read: impl FnOnce(&Reader<'a>) -> T) -> (T, ReadSet) {
        self.read_set.replace(Some(ReadSet::default()));
        let found = read(self);
        (found, self.read_set.take().unwrap_or_default())
    }

    fn observe(&self, add: impl FnOnce(&mut ReadSet)) {
        if let Some(read_set) = &mut *self.read_set.borrow_mut() {
            add(read_set);
        }
    }

    /// Observes a key that an index returned, with the records from which its terms are computed.
    fn observe_indexed(&self, key: &Key) {
        self.observe(|read_set| {
            let entry = self.state.entries.get(key);
            for index in &*self.state.indexes {
                if let IndexKind::IndexJoin(joined) = &index.kind
                    && key.as_bytes().starts_with(index.table.as_bytes())
                    && let Some(other) = entry.and_then(Entry::record).and_then(joined.key)
                {
                    read_set.add_key(&other, self.state.entries.get(&other));
                }
            }
            read_set.add_key(key, entry);
        });
    }

    /// The entry of `key`.
    pub fn entry(&self, key: &Key) -> Option<&Entry> {
        let found = self.state.entries.get(key);
        if found.is_none() {
            self.need(|| KeyRange::one(key));
        }
        self.check_readable(key);
        self.observe(|read_set| read_set.add_key(key, found));
        found
    }

    /// The records that this process cannot decode, each with the cause. Garbage collection must not run while there are any:
    /// their references are unknown.
    pub fn unreadable(&self) -> impl ExactSizeIterator<Item = (&Key, &str)> {
        self.state.unreadable.iter().map(|(key, unreadable)| (key, unreadable.cause.as_str()))
    }

    /// Whether there are [unreadable](Reader::unreadable) records.
    pub fn has_unreadable(&self) -> bool {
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

    /// The usage of all owners; `None`: the view is not loaded yet, or does not know the tables.
    pub fn tally(&self) -> Option<&'a Tally> {
        (self.is_complete() && self.state.table_of.is_some()).then_some(&self.state.tally)
    }

    /// The changes that `txn` would make to the [tally](Reader::tally).
    pub fn usage_changes<'t>(&'t self, txn: &'t Txn) -> Vec<UsageChange<'t>> {
        let change = |op: &'t Op| {
            let (key, value) = match op {
                Op::Put(key, value) => (key, Some(&value[..])),
                Op::Delete(key) => (key, None),
                Op::Add { .. } => return None,
            };
            let table = (self.state.table_of?)(key.as_bytes()).filter(|table| table.limit.owner().is_some())?;
            let stored = self.state.entries.get(key).and_then(Entry::record).map(|stored| &stored[..]);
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
    pub fn get<R: Record>(&self, id: &impl std::fmt::Display) -> Result<Option<(R, Revision)>, DecodeError> {
        self.entry(&R::key_of(id)).map(R::decode_entry).transpose()
    }

    /// Entries of `range`, in the order of their keys.
    pub fn range(&self, range: KeyRange) -> impl DoubleEndedIterator<Item = (&Key, &Entry)> {
        self.need(|| range.clone());
        self.observe(|read_set| read_set.add_range(&range));
        // A range that ends before it starts is empty; BTreeMap would panic.
        let end = range.end.map(|end| end.max(range.start.clone()));
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        self.state.entries.range((Bound::Included(range.start), end)).inspect(|&(key, entry)| {
            self.check_readable(key);
            self.observe(|read_set| read_set.add_key(key, Some(entry)));
        })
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
        self.need_index(name);
        self.state.postings.between(name, term, (after, before)).inspect(|key| self.observe_indexed(key))
    }

    /// The keys that the [numbered](Index::numbered) index `name` holds under `term`, without the first `passed`, however many
    /// these are.
    pub fn keys_from<'r>(&'r self, name: &'static str, term: &'r str, passed: usize) -> impl Iterator<Item = &'r Key> {
        self.need_index(name);
        self.state.postings.numbered(name, term, passed).inspect(|key| self.observe_indexed(key))
    }

    /// The terms of index `name` that begin with `prefix` and lie strictly between two terms, with their keys, in term
    /// order.
    pub fn terms_under<'r>(
        &'r self,
        name: &'static str,
        prefix: &str,
        (after, before): (Option<&str>, Option<&str>),
    ) -> impl DoubleEndedIterator<Item = (&'r str, &'r Key)> + use<'r, 'a> {
        self.need_index(name);
        // The smallest possible term after `after`.
        let from = after.map_or_else(|| prefix.to_owned(), |after| format!("{after}\0"));
        let to = before.map_or_else(|| prefix_end(prefix), str::to_owned);
        self.state.postings.terms(name, from, to).inspect(|(_, key)| self.observe_indexed(key))
    }

    /// The records that index `name` holds under exactly `term`.
    pub fn by<R: Record>(
        &self,
        name: &'static str,
        term: &str,
    ) -> impl Iterator<Item = Result<(R, Revision), DecodeError>> {
        self.keys_by(name, term).filter_map(|key| self.entry(key)).map(R::decode_entry)
    }

    /// The derived data of index `name`.
    ///
    /// # Panics
    /// If the view has no such index, or that derives something else.
    pub fn derived<T: Derived>(&self, name: &'static str) -> &T {
        self.need_index(name);
        let found = self.state.derived.iter().find(|(index, _)| index.name == name);
        let found = found.and_then(|(_, derived)| (&**derived as &dyn Any).downcast_ref());
        found.expect("the view was opened with the index of this derived data")
    }

    /// The answer of an index is right only if its whole table is known, and every record of it is indexed.
    fn need_index(&self, name: &'static str) {
        for index in self.state.indexes.iter().filter(|index| index.name == name) {
            let joined = if let IndexKind::IndexJoin(joined) = &index.kind { Some(joined.table) } else { None };
            for table in [index.table].into_iter().chain(joined) {
                self.need(|| KeyRange::prefix(table.as_bytes()));
                self.observe(|read_set| read_set.add_table(table));
                if self.has_unreadable() {
                    let is_indexed =
                        |it: &UnreadableRecord| matches!(index.kind, IndexKind::Terms(_)) && it.indexed_as.is_some();
                    let missing = unreadable::in_table(&self.state.unreadable, table).find(|(_, it)| !is_indexed(it));
                    missing.into_iter().for_each(|(key, _)| self.check_readable(key));
                }
            }
        }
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
