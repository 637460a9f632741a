//! Sizes that are requested repeatedly: for each, a mark on every host that currently has capacity for it.
//!
//! In a nearly full cell, most hosts have some free capacity and few have enough. Finding these by amounts scans most
//! hosts; a mark visits only the matches. A mark is exactly equivalent to the amounts, so it changes no decision.

use std::collections::BTreeMap;

use crate::columns::{Columns, Mark};

use super::Amounts;

/// The maximum number of marked sizes. Each is rechecked when a host's free capacity changes.
const SHAPES_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub(crate) struct Shapes {
    marks: BTreeMap<Amounts, (Mark, u64)>,
    learned: u64,
}

impl Shapes {
    pub(crate) fn find(&self, amounts: &Amounts) -> Option<Mark> {
        self.marks.get(amounts).map(|(mark, _)| *mark)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Amounts, Mark)> {
        self.marks.iter().map(|(amounts, (mark, _))| (amounts, *mark))
    }

    /// A mark for `amounts`, evicting the oldest if there are too many. The caller sets it on every host.
    pub(crate) fn add(&mut self, columns: &mut Columns, amounts: &Amounts) -> Mark {
        let oldest = || self.marks.iter().min_by_key(|(_, (_, age))| *age).map(|(amounts, _)| amounts.clone());
        let mark = match (self.marks.len() >= SHAPES_MAX).then(oldest).flatten() {
            Some(oldest) => self.marks.remove(&oldest).map(|(mark, _)| mark),
            None => None,
        };
        let mark = mark.unwrap_or_else(|| columns.mark());
        self.learned += 1;
        self.marks.insert(amounts.clone(), (mark, self.learned));
        mark
    }
}
