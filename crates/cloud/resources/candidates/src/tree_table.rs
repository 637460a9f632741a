//! Trees by row, copy-on-write. A clone is a snapshot: it costs one reference count, and a writer copies only the pages
//! that it changes.

use std::sync::Arc;

use crate::tree::Tree;

/// Rows per page. A write while a snapshot exists copies one page and the page list.
const PAGE: usize = 128;

type Page = Vec<Option<Arc<Tree>>>;

/// All trees.
#[derive(Clone, Debug, Default)]
pub(crate) struct TreeTable {
    pages: Arc<Vec<Arc<Page>>>,
}

impl TreeTable {
    /// The tree of a row.
    pub(crate) fn get(&self, row: u32) -> Option<&Arc<Tree>> {
        let row = row as usize;
        self.pages.get(row / PAGE)?.get(row % PAGE)?.as_ref()
    }

    /// Mutable access to a row's tree.
    pub(crate) fn slot_mut(&mut self, row: u32) -> &mut Option<Arc<Tree>> {
        let row = row as usize;
        let pages = Arc::make_mut(&mut self.pages);
        if pages.len() <= row / PAGE {
            pages.resize_with(row / PAGE + 1, || Arc::new(vec![None; PAGE]));
        }
        &mut Arc::make_mut(&mut pages[row / PAGE])[row % PAGE]
    }
}
