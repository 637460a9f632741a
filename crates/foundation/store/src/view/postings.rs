//! The terms of all indexes, each with the ids of its entries in key order, and the records' Bloom filters. Pure.

use std::collections::HashMap;
use std::ops::Bound;

use foldhash::fast::FixedState;

use super::index::Terms;
use crate::dictionary::{Dictionary, Id, IdSet, Ids, KeyHash, Texts};
use crate::port::Key;

/// By the number of the index's name.
pub(super) struct Postings(Vec<IndexPostings>);

#[derive(Default)]
struct IndexPostings {
    terms: Dictionary<Box<str>, Members>,
    /// Two halves, which need less padding than a `u128`.
    filters: Vec<([u64; 2], Id)>,
    filter_positions: HashMap<Id, u32, FixedState>,
}

/// The entries of a term. Most terms have one.
enum Members {
    One(Id),
    Many(Box<IdSet>),
}

/// A term of a new entry.
struct NewTerm<'t> {
    entry: Id,
    name: usize,
    text: &'t str,
    hash: KeyHash,
    /// The id of the term, if the index already has it.
    existing: Option<Id>,
}

impl Postings {
    pub(super) fn new(names: usize) -> Postings {
        Postings((0..names).map(|_| IndexPostings::default()).collect())
    }

    /// Replaces an entry's old terms with its new ones.
    pub(super) fn change(&mut self, id: Id, old: &Terms, new: &Terms, keys: &impl Texts) {
        if old.filters != new.filters {
            old.filters.iter().for_each(|(name, _)| self.0[*name].remove_filter(id));
            new.filters.iter().for_each(|(name, bits)| self.0[*name].set_filter(id, *bits));
        }
        if old.is_empty() || new.is_empty() {
            old.all().for_each(|(name, term)| self.0[name].remove(term, id, keys));
            new.all().for_each(|(name, term)| self.0[name].insert(term, id, keys));
        } else if !old.has_terms_of(new) {
            let (mut old, mut new) = (Vec::from_iter(old.all()), Vec::from_iter(new.all()));
            old.sort_unstable();
            new.sort_unstable();
            for (name, term) in old.iter().filter(|term| new.binary_search(term).is_err()) {
                self.0[*name].remove(term, id, keys);
            }
            for (name, term) in new.iter().filter(|term| old.binary_search(term).is_err()) {
                self.0[*name].insert(term, id, keys);
            }
        }
    }

    /// Adds the terms of new entries.
    pub(super) fn add_all(&mut self, entries: &[(Id, Terms)], keys: &impl Texts) {
        let mut all = Vec::with_capacity(entries.iter().map(|(_, terms)| terms.len()).sum());
        for (entry, terms) in entries {
            terms.filters.iter().for_each(|(name, bits)| self.0[*name].set_filter(*entry, *bits));
            for (name, text) in terms.all() {
                let hash = self.0[name].terms.hash(text.as_bytes());
                all.push(NewTerm { entry: *entry, name, text, hash, existing: None });
            }
        }
        // Most lookups miss the cache. In a loop of their own, the processor overlaps those misses.
        for term in &mut all {
            term.existing = self.0[term.name].terms.find_hashed(term.hash, term.text.as_bytes());
        }
        for term in all {
            let index = &mut self.0[term.name];
            match term.existing {
                Some(existing) => index.terms.value_mut(existing).insert(term.entry, keys),
                // This looks again, because an earlier one of these entries may have added the term.
                None => index.insert_hashed(term.hash, term.text, term.entry, keys),
            }
        }
    }

    /// The entries of a term strictly between two keys.
    pub(super) fn between<'p>(
        &'p self,
        name: Option<usize>,
        term: &[u8],
        (after, before): (Option<&Key>, Option<&Key>),
        keys: &impl Texts,
    ) -> MemberIds<'p> {
        let (after, before) = (after.map(Key::as_bytes), before.map(Key::as_bytes));
        let is_between = |id: &Id| {
            after.is_none_or(|after| keys.text(*id) > after) && before.is_none_or(|before| keys.text(*id) < before)
        };
        match name.and_then(|name| self.0[name].terms.get(term)) {
            None => member_ids(None, Ids::default()),
            Some(Members::One(id)) => member_ids(Some(*id).filter(is_between), Ids::default()),
            Some(Members::Many(ids)) => {
                member_ids(None, ids.order(keys).range(after.map_or(Bound::Unbounded, Bound::Excluded), before, keys))
            }
        }
    }

    /// The entries of a term, without the first `passed`.
    pub(super) fn skipping<'p>(
        &'p self,
        name: Option<usize>,
        term: &str,
        passed: usize,
        keys: &impl Texts,
    ) -> MemberIds<'p> {
        let members = name.and_then(|name| self.0[name].terms.get(term.as_bytes()));
        members.map_or_else(|| member_ids(None, Ids::default()), |members| members.skipping(passed, keys))
    }

    /// The number of entries of a term.
    pub(super) fn count(&self, name: Option<usize>, term: &str) -> usize {
        match name.and_then(|name| self.0[name].terms.get(term.as_bytes())) {
            None => 0,
            Some(Members::One(_)) => 1,
            Some(Members::Many(ids)) => ids.len(),
        }
    }

    /// The terms of an index in `from..to`, with their entries.
    pub(super) fn terms<'p, T: Texts>(
        &'p self,
        name: Option<usize>,
        from: &str,
        to: &str,
        keys: &'p T,
    ) -> impl DoubleEndedIterator<Item = (&'p str, Id)> + use<'p, T> {
        let terms = name.map(|name| &self.0[name].terms);
        let found = terms.map(|terms| terms.range(from.as_bytes(), Some(to.as_bytes())).map(move |id| terms.item(id)));
        found
            .into_iter()
            .flatten()
            .flat_map(move |(term, members)| members.skipping(0, keys).map(move |id| (&**term, id)))
    }

    /// The entries whose filters have all of `bits`.
    pub(super) fn with_bits(&self, name: Option<usize>, bits: u128) -> impl Iterator<Item = Id> {
        let [low, high] = halves(bits);
        let filters = name.map_or(&[][..], |name| &self.0[name].filters[..]);
        filters.iter().filter(move |(set, _)| (low & !set[0]) | (high & !set[1]) == 0).map(|(_, id)| *id)
    }
}

/// Some entries of a term, in key order.
pub(super) type MemberIds<'p> = std::iter::Chain<std::option::IntoIter<Id>, Ids<'p>>;

fn member_ids(one: Option<Id>, many: Ids<'_>) -> MemberIds<'_> {
    one.into_iter().chain(many)
}

fn halves(bits: u128) -> [u64; 2] {
    [bits as u64, (bits >> 64) as u64]
}

impl Members {
    fn insert(&mut self, id: Id, keys: &impl Texts) {
        match self {
            Members::Many(ids) => ids.insert(id, keys),
            Members::One(only) if *only == id => {}
            Members::One(only) => {
                let mut ids = Box::<IdSet>::default();
                ids.insert(*only, keys);
                ids.insert(id, keys);
                *self = Members::Many(ids);
            }
        }
    }

    fn skipping(&self, passed: usize, keys: &impl Texts) -> MemberIds<'_> {
        match self {
            Members::One(id) => member_ids((passed == 0).then_some(*id), Ids::default()),
            Members::Many(ids) => member_ids(None, ids.order(keys).skipping(passed)),
        }
    }
}

impl IndexPostings {
    fn insert(&mut self, term: &str, id: Id, keys: &impl Texts) {
        self.insert_hashed(self.terms.hash(term.as_bytes()), term, id, keys);
    }

    fn insert_hashed(&mut self, hash: KeyHash, term: &str, id: Id, keys: &impl Texts) {
        if let Some(found) = self.terms.find_hashed(hash, term.as_bytes()) {
            self.terms.value_mut(found).insert(id, keys);
        } else {
            self.terms.insert_hashed(hash, term.into(), Members::One(id));
        }
    }

    fn remove(&mut self, term: &str, id: Id, keys: &impl Texts) {
        let Some(found) = self.terms.find(term.as_bytes()) else { return };
        let is_empty = match self.terms.value_mut(found) {
            Members::One(only) => *only == id,
            Members::Many(ids) => {
                ids.remove(id, keys);
                ids.is_empty()
            }
        };
        if is_empty {
            self.terms.remove(found);
        }
    }

    fn set_filter(&mut self, id: Id, bits: u128) {
        self.remove_filter(id);
        self.filter_positions.insert(id, self.filters.len() as u32);
        self.filters.push((halves(bits), id));
    }

    fn remove_filter(&mut self, id: Id) {
        let Some(position) = self.filter_positions.remove(&id) else { return };
        self.filters.swap_remove(position as usize);
        if let Some((_, moved)) = self.filters.get(position as usize) {
            self.filter_positions.insert(*moved, position);
        }
    }
}
