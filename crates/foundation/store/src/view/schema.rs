//! The indexes of a view, arranged by table and by name, and the work on a change that needs no state: decoding the
//! record and computing its terms. That work is done without the view's lock.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use foldhash::fast::FixedState;

use super::cache::{AnyRecord, Caching, RecordCache};
use super::index::{Decoder, Derived, Index, IndexJoin, IndexKind, Terms};
use super::unreadable::{TableOf, UnreadableRecord};
use crate::about::Table;
use crate::port::{Entry, Key};
use crate::prefixes::Prefixes;

pub(super) struct Schema {
    /// The number of each name.
    numbers: HashMap<&'static str, usize, FixedState>,
    /// The indexes of each name.
    pub(super) named: Vec<Vec<Index>>,
    pub(super) derived: Vec<(&'static str, MakeDerived)>,
    pub(super) plans: Vec<Plan>,
    /// Positions in `plans`.
    plan_positions: Prefixes<usize>,
    pub(super) table_of: Option<TableOf>,
    pub(super) cache: RecordCache,
}

type MakeDerived = fn() -> Box<dyn Derived>;

/// The indexes that a change under one prefix affects, each after the number of its name.
#[derive(Default)]
pub(super) struct Plan {
    decoder: Option<Decoder>,
    terms: Vec<(usize, IndexKind)>,
    /// The joined indexes of these records.
    pub(super) joins: Vec<(usize, IndexJoin)>,
    /// The joined indexes of records that belong to these.
    pub(super) dependents: Vec<(usize, IndexJoin)>,
    /// Positions in [`Schema::derived`].
    pub(super) derived: Vec<usize>,
}

/// A change that is ready to be applied.
pub(super) struct PreparedChange {
    pub(super) key: Key,
    pub(super) entry: Option<Entry>,
    pub(super) table: Option<&'static Table>,
    /// The position of its plan in [`Schema::plans`].
    pub(super) plan: Option<usize>,
    /// Boxed, because it is rare and changes are moved often.
    pub(super) unreadable: Option<Box<UnreadableRecord>>,
    /// Without those of joined indexes.
    pub(super) terms: Terms,
}

impl Schema {
    pub(super) fn new(indexes: Vec<Index>) -> Schema {
        let tables = indexes.iter().filter(|index| !matches!(index.kind, IndexKind::Unreadable(_)));
        let tables = tables.flat_map(|index| [Some(index.table), index.join().map(|joined| joined.table)]).flatten();
        let prefixes: BTreeSet<&'static str> = tables.collect();
        let mut plans: Vec<_> = prefixes.into_iter().map(|prefix| (prefix, Plan::default())).collect();
        let mut numbers: HashMap<&'static str, usize, FixedState> = HashMap::default();
        let mut named: Vec<Vec<Index>> = Vec::new();
        let (mut derived, mut table_of) = (Vec::new(), None);
        for index in indexes {
            let name = *numbers.entry(index.name).or_insert(named.len());
            for (prefix, plan) in &mut plans {
                plan.add(prefix, &index, name, derived.len());
            }
            match &index.kind {
                IndexKind::Derived(make) => derived.push((index.name, *make)),
                IndexKind::Unreadable(find) => table_of = table_of.or(Some(*find)),
                IndexKind::Typed(..) | IndexKind::Terms(_) | IndexKind::IndexJoin(_) => {}
            }
            match named.get_mut(name) {
                Some(same) => same.push(index),
                None => named.push(vec![index]),
            }
        }
        let plan_positions = plans.iter().enumerate().map(|(at, (prefix, _))| (*prefix, at)).collect();
        let plans = plans.into_iter().map(|(_, plan)| plan).collect();
        Schema { numbers, named, derived, plans, plan_positions, table_of, cache: RecordCache::default() }
    }

    pub(super) fn number_of(&self, name: &str) -> Option<usize> {
        self.numbers.get(name).copied()
    }

    pub(super) fn prepare(&self, key: Key, entry: Option<Entry>, caching: Caching) -> PreparedChange {
        let table = self.table_of.and_then(|table_of| table_of(key.as_bytes()));
        let value = entry.as_ref().and_then(Entry::record);
        let position = self.plan_positions.find(key.as_bytes()).copied();
        let plan = position.map(|at| &self.plans[at]);
        let record = plan.zip(value).and_then(|(plan, value)| self.decode(plan, value, caching));
        let unproven = table.zip(entry.as_ref()).filter(|_| record.is_none());
        let unreadable = unproven.and_then(|(table, entry)| UnreadableRecord::examine(table, entry)).map(Box::new);
        let terms = match (plan.zip(value), &unreadable) {
            (None, _) => Terms::default(),
            (Some((plan, value)), None) => plan.terms(&key, value, record),
            (Some((plan, _)), Some(unreadable)) => self.terms_again(plan, &key, unreadable.indexed_as.as_ref()),
        };
        PreparedChange { key, entry, table, plan: position, unreadable, terms }
    }

    /// The terms of a value that no reader will ask for.
    pub(super) fn terms_again(&self, plan: &Plan, key: &Key, value: Option<&Bytes>) -> Terms {
        value.map_or_else(Terms::default, |value| plan.terms(key, value, self.decode(plan, value, Caching::Evict)))
    }

    fn decode(&self, plan: &Plan, value: &Bytes, caching: Caching) -> Option<AnyRecord> {
        (plan.decoder?)(&self.cache, value, caching).ok()
    }
}

impl Plan {
    /// Adds `index` if it covers the keys under `prefix`. `derived` is the position of its data, if it derives any.
    fn add(&mut self, prefix: &str, index: &Index, name: usize, derived: usize) {
        let covers = prefix.starts_with(index.table);
        match &index.kind {
            IndexKind::Typed(decoder, _) if covers => {
                self.decoder = Some(*decoder);
                self.terms.push((name, index.kind.clone()));
            }
            IndexKind::Terms(_) if covers => self.terms.push((name, index.kind.clone())),
            IndexKind::IndexJoin(joined) if covers => self.joins.push((name, *joined)),
            IndexKind::IndexJoin(joined) if prefix.starts_with(joined.table) => self.dependents.push((name, *joined)),
            IndexKind::Derived(_) if covers => self.derived.push(derived),
            IndexKind::Typed(..)
            | IndexKind::Terms(_)
            | IndexKind::IndexJoin(_)
            | IndexKind::Derived(_)
            | IndexKind::Unreadable(_) => {}
        }
    }

    fn terms(&self, key: &Key, value: &Bytes, record: Option<AnyRecord>) -> Terms {
        let mut found = Terms::default();
        for (name, kind) in &self.terms {
            found.name = *name;
            match kind {
                IndexKind::Typed(_, terms) => {
                    if let Some(record) = &record {
                        terms(&**record, &mut found);
                    }
                }
                IndexKind::Terms(terms) => found.extend(terms(key, value)),
                IndexKind::IndexJoin(_) | IndexKind::Derived(_) | IndexKind::Unreadable(_) => {}
            }
        }
        found
    }
}
