//! The search: page by page, block by block, and only then row by row.

use crate::columns::marks::bits;
use crate::columns::{Columns, Mark, Number, PAGE, Row, WIDTH};

/// The conditions that a row must meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowFilter {
    /// Minimum amounts.
    pub amounts: Vec<(Number, u64)>,
    /// Minimum amounts, each waived by any of its marks.
    pub amounts_or: Vec<(Number, u64, Vec<Mark>)>,
    /// All of these marks.
    pub all: Vec<Mark>,
    /// None of these.
    pub none: Vec<Mark>,
    /// Of each of these lists at least one.
    pub any: Vec<Vec<Mark>>,
}

impl RowFilter {
    /// Whether `row` matches.
    pub fn fits(&self, table: &Columns, row: Row) -> bool {
        self.word(table, row.index() / PAGE, row.index() % PAGE / WIDTH) >> (row.index() % WIDTH) & 1 == 1
            && self.suffices(table, row)
    }

    fn suffices(&self, table: &Columns, row: Row) -> bool {
        self.amounts.iter().all(|(number, amount)| table.amount(row, *number) >= *amount)
            && self.amounts_or.iter().all(|(number, amount, instead)| {
                table.amount(row, *number) >= *amount || instead.iter().any(|mark| table.has(row, *mark))
            })
    }

    /// The blocks of a page that may contain a matching row.
    fn blocks(&self, table: &Columns, page: usize) -> u64 {
        if self.amounts.iter().any(|(number, amount)| table.numbers[number.0].of_page(page) < *amount) {
            return 0;
        }
        let any_of = |marks: &Vec<Mark>| marks.iter().fold(0, |any, mark| any | table.marks[mark.0].blocks(page));
        let rows = self.amounts_or.iter().fold(table.rows.blocks(page), |blocks, (number, amount, instead)| {
            if table.numbers[number.0].of_page(page) >= *amount { blocks } else { blocks & any_of(instead) }
        });
        let all = self.all.iter().fold(rows, |blocks, mark| blocks & table.marks[mark.0].blocks(page));
        self.any.iter().fold(all, |blocks, list| blocks & any_of(list))
    }

    /// The rows of a block whose marks match.
    fn word(&self, table: &Columns, page: usize, block: usize) -> u64 {
        let marked = |mark: &Mark| table.marks[mark.0].word(page, block);
        let all = self.all.iter().fold(table.rows.word(page, block), |word, mark| word & marked(mark));
        let none = self.none.iter().fold(all, |word, mark| word & !marked(mark));
        self.any.iter().fold(none, |word, list| word & list.iter().fold(0, |any, mark| any | marked(mark)))
    }

    fn may_suffice(&self, table: &Columns, page: usize, block: usize) -> bool {
        self.amounts.iter().all(|(number, amount)| table.numbers[number.0].of_block(page, block) >= *amount)
            && self.amounts_or.iter().all(|(number, amount, instead)| {
                table.numbers[number.0].of_block(page, block) >= *amount
                    || instead.iter().any(|mark| table.marks[mark.0].word(page, block) != 0)
            })
    }
}

/// A lazy iterator over the matching rows.
#[derive(Clone, Debug)]
pub struct RowMatches<'a> {
    table: &'a Columns,
    filter: &'a RowFilter,
    /// The start index.
    from: usize,
    /// Whether the search has wrapped around to the first row.
    has_wrapped: bool,
    page: usize,
    /// Blocks of the page that are still to be looked at.
    blocks: u64,
    block: usize,
    /// Rows of the block that are still to be looked at.
    rows: u64,
}

impl<'a> RowMatches<'a> {
    pub(crate) fn new(table: &'a Columns, filter: &'a RowFilter, from: usize) -> RowMatches<'a> {
        let from = if from < table.slots { from } else { 0 };
        let (page, block) = (from / PAGE, from % PAGE / WIDTH);
        let mut found = RowMatches { table, filter, from, has_wrapped: false, page, blocks: 0, block, rows: 0 };
        // Scan the first block from `from` on; the rows before it come last.
        let blocks = filter.blocks(table, page) & (u64::MAX << block);
        found.blocks = blocks & !(1 << block);
        if blocks >> block & 1 == 1 && filter.may_suffice(table, page, block) {
            found.rows = filter.word(table, page, block) & (u64::MAX << (from % WIDTH));
        }
        found
    }

    /// Advances to the next block that may contain a match; false if there is none.
    fn advance(&mut self) -> bool {
        loop {
            while let Some(block) = bits(self.blocks).next() {
                self.blocks &= self.blocks - 1;
                if self.filter.may_suffice(self.table, self.page, block) {
                    self.block = block;
                    self.rows = self.filter.word(self.table, self.page, block);
                    return true;
                }
            }
            let pages = self.table.slots.div_ceil(PAGE);
            let last = if self.has_wrapped { self.from / PAGE + 1 } else { pages };
            self.page += 1;
            if self.page >= last {
                if self.has_wrapped || self.from == 0 {
                    return false;
                }
                (self.has_wrapped, self.page) = (true, 0);
            }
            self.blocks = self.filter.blocks(self.table, self.page);
        }
    }
}

impl Iterator for RowMatches<'_> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        loop {
            while self.rows != 0 {
                let index = self.page * PAGE + self.block * WIDTH + self.rows.trailing_zeros() as usize;
                self.rows &= self.rows - 1;
                if self.has_wrapped && index >= self.from {
                    // All later rows were scanned before the wraparound.
                    (self.rows, self.blocks, self.page) = (0, 0, self.table.slots.div_ceil(PAGE));
                    return None;
                }
                let row = Row::at(index);
                if self.filter.suffices(self.table, row) {
                    return Some(row);
                }
            }
            if !self.advance() {
                return None;
            }
        }
    }
}
