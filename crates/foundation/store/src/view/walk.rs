//! Iterates over records in key order, from one or several sources. Lists are built on this.
//!
//! Records are read lazily, so a page costs only its own size.

use std::collections::BTreeMap;

use super::Reader;
use crate::port::{Entry, Key, KeyRange};
use crate::table::{DecodeError, Record};

/// A source of the records of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The record with this id, if there is one.
    One(Option<String>),
    /// The records that an index has under a term.
    Term(&'static str, String),
    /// The whole table.
    All,
}

impl Source {
    /// The record with the id that a query names, if it names one.
    pub fn by_id<'q>(id: impl Into<Option<&'q str>>) -> Option<Source> {
        id.into().map(|id| Source::One(Some(id.to_owned())))
    }
}

impl<'a> Reader<'a> {
    /// The records of all `sources`, in key order and each once; with `from`, only those after that id, which need not
    /// exist. `back` reverses the order. Each is decoded lazily.
    pub fn walk<'r, R: Record>(
        &'r self,
        sources: Vec<Source>,
        from: Option<&str>,
        back: bool,
    ) -> impl Iterator<Item = Result<R, DecodeError>> + use<'r, 'a, R> {
        let from = from.map(|id| R::key_of_text(id));
        let (after, before) = if back { (None, from) } else { (from, None) };
        let run = |source| -> Box<dyn DoubleEndedIterator<Item = (&'r Key, &'r Entry)> + 'r> {
            let range = match source {
                Source::One(None) => return Box::new(std::iter::empty()),
                Source::One(Some(id)) => KeyRange::one(&R::key_of_text(&id)),
                Source::All => R::all(),
                Source::Term(index, term) => {
                    let keys = self.keys_between(index, &term, (after.as_ref(), before.as_ref()));
                    return Box::new(keys.filter_map(|key| Some((key, self.entry(key)?))));
                }
            };
            Box::new(self.range(range.between(after.as_ref(), before.as_ref())))
        };
        merged(sources.into_iter().map(run).collect(), back).map(|(_, entry)| Ok(R::decode_entry(entry)?.0))
    }
}

/// Merges runs that are sorted by key into one sorted run, each key once. `back` reverses the order.
pub fn merged<K: Ord + Copy, T, I: DoubleEndedIterator<Item = (K, T)>>(
    mut runs: Vec<I>,
    back: bool,
) -> impl Iterator<Item = (K, T)> {
    let next = move |(number, run): (usize, &mut I)| {
        let (key, thing) = if back { run.next_back() } else { run.next() }?;
        Some(((key, number), thing))
    };
    let mut heads: BTreeMap<(K, usize), T> = runs.iter_mut().enumerate().filter_map(next).collect();
    let mut last = None;
    std::iter::from_fn(move || {
        loop {
            let ((key, number), thing) = if back { heads.pop_last() } else { heads.pop_first() }?;
            heads.extend(next((number, &mut runs[number])));
            if last.replace(key) != Some(key) {
                return Some((key, thing));
            }
        }
    })
}

#[cfg(test)]
mod tests;
