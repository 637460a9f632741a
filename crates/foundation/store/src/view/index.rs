//! The declarations of indexes: how the terms of a record are computed.

use std::any::Any;
use std::fmt::{Display, Write};
use std::sync::Arc;

use bytes::Bytes;

use super::cache::{AnyRecord, Caching, RecordCache};
use super::unreadable::TableOf;
use crate::port::{Entry, Key};
use crate::table::{DecodeError, Record};

/// A way to find records of one table by something other than their key.
#[derive(Clone)]
pub struct Index {
    /// Its name. Indexes of several tables that have one name are read as one.
    pub name: &'static str,
    /// The key prefix of the indexed table.
    pub table: &'static str,
    pub(super) kind: IndexKind,
}

pub(super) type Decoder = fn(&RecordCache, &Bytes, Caching) -> Result<AnyRecord, DecodeError>;
type RecordTerms = Arc<dyn Fn(&dyn Any, &mut Terms) + Send + Sync>;

#[derive(Clone)]
pub(super) enum IndexKind {
    /// The terms of a decoded record.
    Typed(Decoder, RecordTerms),
    /// The terms of a key and its stored value.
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
    /// An index over the records of `R`. All such indexes of a table share one decode. A record that cannot be decoded is
    /// in no index; see [`Index::of_unreadable`].
    pub fn of<R: Record + Send + Sync>(name: &'static str, terms: fn(&R, &mut Terms)) -> Index {
        let erased = move |record: &dyn Any, found: &mut Terms| {
            terms(record.downcast_ref().expect("the indexes of a table have one record type"), found);
        };
        Index { name, table: R::TABLE, kind: IndexKind::Typed(RecordCache::decode::<R>, Arc::new(erased)) }
    }

    /// An index over the keys and stored values of a table.
    pub const fn new(name: &'static str, table: &'static str, terms: fn(&Key, &Bytes) -> Vec<String>) -> Index {
        Index { name, table, kind: IndexKind::Terms(terms) }
    }

    /// An index over a table whose terms depend on another one too. It answers when both are known.
    pub const fn joined(name: &'static str, table: &'static str, joined: IndexJoin) -> Index {
        Index { name, table, kind: IndexKind::IndexJoin(joined) }
    }

    /// Data [derived](Derived) from a table; `make` creates it for an empty table.
    pub const fn derived(name: &'static str, table: &'static str, make: fn() -> Box<dyn Derived>) -> Index {
        Index { name, table, kind: IndexKind::Derived(make) }
    }

    /// Tracks the records that cannot be decoded, in all tables. Reads that need one of them fail. It also
    /// enables the [tally](crate::Reader::tally).
    pub const fn of_unreadable(table_of: TableOf) -> Index {
        Index { name: "unreadable records", table: "", kind: IndexKind::Unreadable(table_of) }
    }

    pub(super) fn join(&self) -> Option<&IndexJoin> {
        if let IndexKind::IndexJoin(joined) = &self.kind { Some(joined) } else { None }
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

/// The terms of one record, in all its indexes.
#[derive(Default)]
pub struct Terms {
    /// The number of the name of the index that is adding terms.
    pub(super) name: usize,
    text: String,
    /// For each term, its name and its end in `text`.
    ends: Vec<(usize, usize)>,
    pub(super) filters: Vec<(usize, u128)>,
}

impl Terms {
    /// Adds a term under which the record is found. Repeating one has no effect.
    pub fn add(&mut self, term: impl Display) {
        if self.ends.is_empty() {
            self.text.reserve(512);
            self.ends.reserve(8);
        }
        write!(self.text, "{term}").expect("a String grows as needed");
        self.ends.push((self.name, self.text.len()));
    }

    /// Sets the record's Bloom filter in this index: see [`Reader::keys_with_bits`](crate::Reader::keys_with_bits).
    pub fn set_filter(&mut self, bits: u128) {
        self.filters.push((self.name, bits));
    }

    pub(super) fn has_terms_of(&self, other: &Terms) -> bool {
        self.ends == other.ends && self.text == other.text
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Each term, after the number of its name.
    pub(super) fn all(&self) -> impl Iterator<Item = (usize, &str)> {
        self.ends.iter().scan(0, |start, (name, end)| Some((*name, &self.text[std::mem::replace(start, *end)..*end])))
    }
}

impl<T: Display> Extend<T> for Terms {
    fn extend<I: IntoIterator<Item = T>>(&mut self, terms: I) {
        terms.into_iter().for_each(|term| self.add(term));
    }
}
