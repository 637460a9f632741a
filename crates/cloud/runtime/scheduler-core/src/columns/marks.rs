//! One bit per row. Pages are allocated when their first row is marked, so ten thousand sparse marks cost little.

use crate::columns::{PAGE, WIDTH};

/// A column of marks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    pages: Vec<Option<Box<Page>>>,
}

#[derive(Clone, Debug)]
struct Page {
    /// One bit a block: whether any of its rows is marked.
    blocks: u64,
    rows: [u64; WIDTH],
}

impl Marks {
    pub(crate) fn has(&self, index: usize) -> bool {
        self.word(index / PAGE, index % PAGE / WIDTH) >> (index % WIDTH) & 1 == 1
    }

    pub(crate) fn set(&mut self, index: usize, is_set: bool) {
        let (page, block, bit) = (index / PAGE, index % PAGE / WIDTH, 1 << (index % WIDTH));
        if self.pages.len() <= page {
            if !is_set {
                return;
            }
            self.pages.resize(page + 1, None);
        }
        let slot = &mut self.pages[page];
        if slot.is_none() && !is_set {
            return;
        }
        let found = slot.get_or_insert_with(|| Box::new(Page { blocks: 0, rows: [0; WIDTH] }));
        match is_set {
            true => found.rows[block] |= bit,
            false => found.rows[block] &= !bit,
        }
        match found.rows[block] {
            0 => found.blocks &= !(1 << block),
            _ => found.blocks |= 1 << block,
        }
        if found.blocks == 0 {
            *slot = None;
        }
    }

    /// Which blocks of a page have a marked row.
    pub(crate) fn blocks(&self, page: usize) -> u64 {
        self.page(page).map_or(0, |page| page.blocks)
    }

    /// Which rows of a block are marked.
    pub(crate) fn word(&self, page: usize, block: usize) -> u64 {
        self.page(page).map_or(0, |page| page.rows[block])
    }

    pub(crate) fn count(&self) -> usize {
        let ones = |page: &Page| page.rows.iter().map(|word| word.count_ones() as usize).sum::<usize>();
        self.pages.iter().flatten().map(|page| ones(page)).sum()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        let blocks =
            (0..self.pages.len()).flat_map(move |page| bits(self.blocks(page)).map(move |block| (page, block)));
        blocks.flat_map(|(page, block)| bits(self.word(page, block)).map(move |bit| page * PAGE + block * WIDTH + bit))
    }

    /// The allocated pages.
    #[cfg(test)]
    pub(crate) fn pages(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.pages.len()).filter(|page| self.page(*page).is_some())
    }

    fn page(&self, page: usize) -> Option<&Page> {
        self.pages.get(page)?.as_deref()
    }
}

/// The indexes of the set bits, the lowest first.
pub(crate) fn bits(mut word: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = (word != 0).then_some(word.trailing_zeros() as usize);
        word &= word.wrapping_sub(1);
        index
    })
}
