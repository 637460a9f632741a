//! Yields summaries in order without sorting them all. Pure.
//!
//! One scan selects the first batch, which fills a page unless a later filter rejects most of its records. Each further
//! batch is much larger, so a whole list takes few scans.

use std::cmp::Ordering;
use std::collections::VecDeque;

use crate::Key;

use crate::list_index::summary::{Column, Summary};

/// More than the largest page.
const FIRST_BATCH: usize = 1024;
const BATCH_GROWTH: usize = 32;

/// The order of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortOrder {
    /// The columns, each with whether it descends.
    pub columns: Vec<(Column, bool)>,
    /// The direction of the ids, which break ties.
    pub ids_descend: bool,
}

/// The position of the last record of the previous page. That record need not exist any more.
#[derive(Clone, Debug)]
pub struct Marker {
    /// Its [summary term](crate::list_index::summary_term).
    pub term: String,
    /// Its value of [`Column::COMPUTED`].
    pub computed: &'static str,
    /// Its key.
    pub key: Key,
}

/// A summary with the values of the first two sort columns, which decide nearly all comparisons.
type Row<'r> = ([&'r str; 2], Summary<'r>);

impl SortOrder {
    /// The order of `attributes`, of which the last one is the id. `None`: one of the others has no `column`.
    pub fn of(attributes: &[(String, bool)], column: impl Fn(&str) -> Option<Column>) -> Option<SortOrder> {
        let ((_, ids_descend), others) = attributes.split_last()?;
        let columns = others.iter().map(|(attribute, descends)| Some((column(attribute)?, *descends)));
        Some(SortOrder { columns: columns.collect::<Option<_>>()?, ids_descend: *ids_descend })
    }

    /// The summaries after `marker`, in this order. `scan` returns the same summaries each time.
    pub fn sorted<'r, I: Iterator<Item = Summary<'r>>>(
        self,
        marker: Option<Marker>,
        scan: impl Fn() -> I,
    ) -> impl Iterator<Item = Summary<'r>> {
        let mut batch: VecDeque<Summary<'r>> = VecDeque::new();
        let mut last: Option<Summary<'r>> = None;
        let mut next_size = Some(FIRST_BATCH);
        std::iter::from_fn(move || {
            if batch.is_empty() {
                let size = next_size?;
                batch = match (last, &marker) {
                    (None, Some(Marker { term, computed, key })) => {
                        self.first(scan(), Some(Summary { term, computed, key }), size)
                    }
                    (Some(_), _) | (None, None) => self.first(scan(), last, size),
                };
                next_size = (batch.len() == size).then_some(size.saturating_mul(BATCH_GROWTH));
                last = batch.back().copied();
            }
            batch.pop_front()
        })
    }

    /// The first `count` of `all` that follow `after`, in order.
    fn first<'r>(
        &self,
        all: impl Iterator<Item = Summary<'r>>,
        after: Option<Summary<'_>>,
        count: usize,
    ) -> VecDeque<Summary<'r>> {
        let after = after.map(|after| self.row(after));
        let mut best: Vec<Row<'r>> = Vec::new();
        // At least `count` rows are not later than this one.
        let mut bound: Option<Row<'r>> = None;
        for summary in all {
            let row = self.row(summary);
            if bound.as_ref().is_some_and(|bound| self.compare(&row, bound).is_gt())
                || after.as_ref().is_some_and(|after| self.compare(&row, after).is_le())
            {
                continue;
            }
            best.push(row);
            if best.len() / 2 == count {
                bound = Some(*best.select_nth_unstable_by(count - 1, |one, other| self.compare(one, other)).1);
                best.truncate(count);
            }
        }
        best.sort_unstable_by(|one, other| self.compare(one, other));
        best.into_iter().take(count).map(|(_, summary)| summary).collect()
    }

    fn row<'r>(&self, summary: Summary<'r>) -> Row<'r> {
        let value = |at: usize| self.columns.get(at).map_or("", |(column, _)| summary.get(*column));
        ([value(0), value(1)], summary)
    }

    fn compare(&self, one: &Row<'_>, other: &Row<'_>) -> Ordering {
        let directed = |order: Ordering, descends: bool| if descends { order.reverse() } else { order };
        for (at, (column, descends)) in self.columns.iter().enumerate() {
            let order = match one.0.get(at).zip(other.0.get(at)) {
                Some((one, other)) => str::cmp(one, other),
                None => str::cmp(one.1.get(*column), other.1.get(*column)),
            };
            if order.is_ne() {
                return directed(order, *descends);
            }
        }
        directed(Key::cmp(one.1.key, other.1.key), self.ids_descend)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Reverse;

    use world::Wall;

    use super::*;
    use crate::list_index::summary::summary_term;

    #[test]
    fn batches_continue_each_other_like_a_full_sort() {
        let values = |id: u64| (id % 2, id % 3, id % 7);
        let record = |id: u64| {
            let (project, created, name) = values(id);
            let term = summary_term(&project.to_string(), Wall::from_micros(created), [""; 4], &name.to_string());
            (term, Key::from(format!("t/{id:04}")))
        };
        let records: Vec<(String, Key)> = (0..2500).map(record).collect();
        let mut expected: Vec<u64> = (0..2500).collect();
        expected.sort_by_key(|id| {
            let (project, created, name) = values(*id);
            (Reverse(name), created, Reverse(project), Reverse(*id))
        });
        let columns = vec![(Column::NAME, true), (Column::CREATED, false), (Column::PROJECT, true)];
        let (order, scans) = (SortOrder { columns, ids_descend: true }, Cell::new(0));
        let scan = || {
            scans.set(scans.get() + 1);
            records.iter().map(|(term, key)| Summary { term, computed: "", key })
        };
        let list = |after: Option<u64>, count: usize| {
            let marker = after.map(record).map(|(term, key)| Marker { term, computed: "", key });
            let found = order.clone().sorted(marker, scan).take(count);
            (found.map(|it| it.id().parse().unwrap()).collect::<Vec<u64>>(), scans.take())
        };
        assert_eq!(list(None, usize::MAX), (expected.clone(), 2));
        assert_eq!(list(Some(expected[99]), 1001), (expected[100..1101].to_vec(), 1));
        assert_eq!(list(Some(expected[2499]), 10), (Vec::new(), 1));
    }
}
