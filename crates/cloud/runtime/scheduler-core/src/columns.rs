//! A columnar table that finds rows with sufficient amounts and the right marks, without scanning every row.
//!
//! It is meant for about a hundred thousand rows, each with a few numbers and any number of boolean marks, and for
//! queries that need a handful of rows. Rows are grouped in blocks of 64, and blocks in pages of 64. A number column
//! stores the maximum of each block and page beside its values ([`numbers`]); a mark is one bit per row, plus one per
//! block for whether any of its rows is marked ([`marks`]). So a search ([`find`]) skips blocks and pages that cannot
//! match, and its cost grows with the matches rather than with the table.
//!
//! Deliberately absent: the meaning of numbers and marks, keys, and any order of results other than by index.

mod find;
mod marks;
mod numbers;
#[cfg(test)]
mod tests;

pub use find::{RowFilter, RowMatches};

use marks::Marks;
use numbers::Numbers;

/// Rows of a block, and blocks of a page.
const WIDTH: usize = 64;
/// Rows of a page.
const PAGE: usize = WIDTH * WIDTH;

/// A row. It keeps its index until it is removed; then the index may be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Row(u32);

impl Row {
    /// Its index, for parallel tables.
    pub fn index(self) -> usize {
        self.0 as usize
    }

    fn at(index: usize) -> Row {
        Row(u32::try_from(index).expect("a table has fewer rows than a u32 can count"))
    }
}

/// A column of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Number(usize);

/// A column of marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark(usize);

/// The table.
#[derive(Clone, Debug, Default)]
pub struct Columns {
    /// The rows that exist.
    rows: Marks,
    count: usize,
    /// The number of slots allocated so far.
    slots: usize,
    /// Allocated slots that are free again.
    vacant: Vec<Row>,
    numbers: Vec<Numbers>,
    marks: Vec<Marks>,
}

impl Columns {
    /// An empty table.
    pub fn new() -> Columns {
        Columns::default()
    }

    /// How many rows there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// An exclusive upper bound on row indexes.
    pub fn slots(&self) -> usize {
        self.slots
    }

    /// A new column of numbers: 0 in each row.
    pub fn number(&mut self) -> Number {
        self.numbers.push(Numbers::default());
        Number(self.numbers.len() - 1)
    }

    /// A new column of marks: none is set.
    pub fn mark(&mut self) -> Mark {
        self.marks.push(Marks::default());
        Mark(self.marks.len() - 1)
    }

    /// Adds a row with zero amounts and no marks.
    pub fn insert(&mut self) -> Row {
        let row = self.vacant.pop().unwrap_or_else(|| {
            self.slots += 1;
            Row::at(self.slots - 1)
        });
        self.rows.set(row.index(), true);
        self.count += 1;
        row
    }

    /// Removes a row and its values. Visits every column.
    pub fn remove(&mut self, row: Row) {
        if !self.rows.has(row.index()) {
            return;
        }
        self.rows.set(row.index(), false);
        self.numbers.iter_mut().for_each(|numbers| numbers.set(row.index(), 0));
        self.marks.iter_mut().for_each(|marks| marks.set(row.index(), false));
        self.vacant.push(row);
        self.count -= 1;
    }

    /// How much `row` has of `number`.
    pub fn amount(&self, row: Row, number: Number) -> u64 {
        self.numbers[number.0].get(row.index())
    }

    /// Sets it.
    pub fn set_amount(&mut self, row: Row, number: Number, amount: u64) {
        self.numbers[number.0].set(row.index(), amount);
    }

    /// Whether `row` has `mark`.
    pub fn has(&self, row: Row, mark: Mark) -> bool {
        self.marks[mark.0].has(row.index())
    }

    /// Sets or removes it.
    pub fn set_mark(&mut self, row: Row, mark: Mark, is_set: bool) {
        self.marks[mark.0].set(row.index(), is_set);
    }

    /// The rows of the `block`th block that have `mark`: one bit each, the lowest for the first row.
    pub fn marked(&self, mark: Mark, block: usize) -> u64 {
        self.marks[mark.0].word(block / WIDTH, block % WIDTH)
    }

    /// How many rows have `mark`. Visits every block that has one.
    pub fn count(&self, mark: Mark) -> usize {
        self.marks[mark.0].count()
    }

    /// The rows that match `filter`: first those from index `from` on, then those before it.
    pub fn find<'a>(&'a self, filter: &'a RowFilter, from: usize) -> RowMatches<'a> {
        RowMatches::new(self, filter, from)
    }

    /// Every row.
    pub fn rows(&self) -> impl Iterator<Item = Row> + '_ {
        self.rows.iter().map(Row::at)
    }
}
