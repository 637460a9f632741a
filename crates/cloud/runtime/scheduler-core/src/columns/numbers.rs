//! One number per row, with the maximum of each block and of each page.

use crate::columns::{PAGE, WIDTH};

/// A column of numbers. Unset values are 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Numbers {
    values: Vec<u64>,
    blocks: Vec<u64>,
    pages: Vec<u64>,
}

impl Numbers {
    pub(crate) fn get(&self, index: usize) -> u64 {
        self.values.get(index).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, index: usize, value: u64) {
        if index >= self.values.len() {
            if value == 0 {
                return;
            }
            // Whole pages, so that each has all its blocks.
            let pages = index / PAGE + 1;
            self.values.resize(pages * PAGE, 0);
            self.blocks.resize(pages * WIDTH, 0);
            self.pages.resize(pages, 0);
        }
        self.values[index] = value;
        let block = index / WIDTH;
        if raise(&mut self.blocks[block], value, &self.values[block * WIDTH..(block + 1) * WIDTH]) {
            let page = index / PAGE;
            let greatest = self.blocks[block];
            raise(&mut self.pages[page], greatest, &self.blocks[page * WIDTH..(page + 1) * WIDTH]);
        }
    }

    /// The maximum of a page.
    pub(crate) fn of_page(&self, page: usize) -> u64 {
        self.pages.get(page).copied().unwrap_or(0)
    }

    /// The maximum of a block.
    pub(crate) fn of_block(&self, page: usize, block: usize) -> u64 {
        self.blocks.get(page * WIDTH + block).copied().unwrap_or(0)
    }
}

/// Updates `greatest`, the maximum of `all`, after one element became `value`. Returns whether it changed.
fn raise(greatest: &mut u64, value: u64, all: &[u64]) -> bool {
    let before = *greatest;
    *greatest = if value >= before { value } else { all.iter().copied().max().unwrap_or(0) };
    *greatest != before
}
