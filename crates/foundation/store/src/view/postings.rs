//! The terms of all indexes, each with its keys, in order.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;

use super::state::Index;
use crate::port::Key;

/// Index, term and key, so that all keys of a term are adjacent.
type Posting = (&'static str, String, Key);

/// The maximum number of postings in a run.
const RUN_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Postings {
    all: BTreeSet<Posting>,
    /// A second copy of the postings of numbered indexes, in order, in non-empty runs. Seeking to an offset skips whole
    /// runs.
    numbered: Vec<Vec<Posting>>,
}

impl Postings {
    /// Replaces a key's old terms in an index with its new ones.
    pub(super) fn change(&mut self, index: &Index, key: &Key, [old, new]: [Vec<String>; 2]) {
        if old == new {
            return;
        }
        for posting in old.into_iter().map(|term| (index.name, term, key.clone())) {
            if index.is_numbered {
                self.remove_numbered(&posting);
            }
            self.all.remove(&posting);
        }
        for posting in new.into_iter().map(|term| (index.name, term, key.clone())) {
            if index.is_numbered {
                self.insert_numbered(&posting);
            }
            self.all.insert(posting);
        }
    }

    /// The keys of a term strictly between two keys.
    pub(super) fn between(
        &self,
        index: &'static str,
        term: &str,
        (after, before): (Option<&Key>, Option<&Key>),
    ) -> impl DoubleEndedIterator<Item = &Key> + use<'_> {
        let from = match after {
            Some(after) => Bound::Excluded((index, term.to_owned(), after.clone())),
            None => Bound::Included((index, term.to_owned(), Key::new(Bytes::new()))),
        };
        let to = match before {
            Some(before) => (index, term.to_owned(), before.clone()),
            // The smallest possible next term.
            None => (index, format!("{term}\0"), Key::new(Bytes::new())),
        };
        let is_empty = matches!(&from, Bound::Excluded(from) | Bound::Included(from) if *from >= to);
        let range = (!is_empty).then(|| self.all.range((from, Bound::Excluded(to))));
        range.into_iter().flatten().map(|(_, _, key)| key)
    }

    /// The terms of an index in `from..to`, with their keys.
    pub(super) fn terms(
        &self,
        index: &'static str,
        from: String,
        to: String,
    ) -> impl DoubleEndedIterator<Item = (&str, &Key)> + use<'_> {
        let none = || Key::new(Bytes::new());
        let range = (from < to).then(|| self.all.range((index, from, none())..(index, to, none())));
        range.into_iter().flatten().map(|(_, term, key)| (term.as_str(), key))
    }

    /// The keys of a term of a numbered index, without the first `passed`.
    pub(super) fn numbered<'p>(
        &'p self,
        index: &'static str,
        term: &'p str,
        passed: usize,
    ) -> impl Iterator<Item = &'p Key> + use<'p> {
        let (run, Ok(position) | Err(position)) = self.find_number(&(index, term.to_owned(), Key::new(Bytes::new())));
        let behind = self.numbered.iter().skip(run).flatten().skip(position.saturating_add(passed));
        behind.take_while(move |(name, other, _)| (*name, other.as_str()) == (index, term)).map(|(_, _, key)| key)
    }

    /// The run that a posting is in or belongs in, and its position there.
    fn find_number(&self, posting: &Posting) -> (usize, Result<usize, usize>) {
        let run = self.numbered.partition_point(|run| run[0] <= *posting).saturating_sub(1);
        (run, self.numbered.get(run).map_or(Err(0), |run| run.binary_search(posting)))
    }

    fn insert_numbered(&mut self, posting: &Posting) {
        let (at, Err(position)) = self.find_number(posting) else { return };
        if self.numbered.is_empty() {
            self.numbered.push(Vec::new());
        }
        let run = &mut self.numbered[at];
        run.insert(position, posting.clone());
        if run.len() > RUN_MAX {
            let rest = run.split_off(RUN_MAX / 2);
            self.numbered.insert(at + 1, rest);
        }
    }

    fn remove_numbered(&mut self, posting: &Posting) {
        let (at, Ok(position)) = self.find_number(posting) else { return };
        self.numbered[at].remove(position);
        if self.numbered[at].is_empty() {
            self.numbered.remove(at);
        }
    }
}
