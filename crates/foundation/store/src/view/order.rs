//! A set of ids, sorted by texts that are stored elsewhere. An id costs about nine bytes. Pure.
//!
//! The ids are held in short runs. A run stores the prefix that its texts share, and beside each id the next four bytes,
//! so that a search rarely reads a text.

use std::ops::Bound;

/// The number of a slot in a [`Dictionary`](super::dictionary::Dictionary).
pub(super) type Id = u32;

/// The maximum number of ids in a run.
const RUN_MAX: usize = 256;

/// The texts of ids.
pub(super) trait Texts {
    fn text(&self, id: Id) -> &[u8];
}

#[derive(Default)]
pub(super) struct Order {
    /// None is empty.
    runs: Vec<Run>,
}

struct Run {
    /// Greater than the texts of earlier runs, and not greater than those of this one. Unused in the first run.
    fence: Box<[u8]>,
    prefix: Box<[u8]>,
    items: Vec<Item>,
}

#[derive(Clone, Copy)]
struct Item {
    /// The four bytes after the run's prefix, padded with zeros.
    head: u32,
    id: Id,
}

impl Order {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Adds `id`, unless it is present.
    pub(super) fn insert(&mut self, id: Id, texts: &impl Texts) {
        let text = texts.text(id);
        let (at, Err(position)) = self.find(text, texts) else { return };
        if self.runs.is_empty() {
            self.runs = vec![Run { fence: Box::default(), prefix: text.into(), items: Vec::new() }];
        }
        let run = &mut self.runs[at];
        run.insert(position, id, text);
        if run.items.len() > RUN_MAX {
            let rest = run.split(texts);
            self.runs.insert(at + 1, rest);
        }
    }

    /// Removes `id`, whose text must still be available.
    pub(super) fn remove(&mut self, id: Id, texts: &impl Texts) {
        let (at, Ok(position)) = self.find(texts.text(id), texts) else { return };
        let items = &mut self.runs[at].items;
        items.remove(position);
        if items.is_empty() {
            self.runs.remove(at);
        } else if items.len() < items.capacity() / 4 {
            items.shrink_to(2 * items.len());
        }
    }

    /// The ids whose texts are not before `from` and are before `to`.
    pub(super) fn range<'o>(&'o self, from: Bound<&[u8]>, to: Option<&[u8]>, texts: &impl Texts) -> Ids<'o> {
        let place = |text: &[u8], skips_equal: bool| match self.find(text, texts) {
            (at, Ok(position)) => (at, position + usize::from(skips_equal)),
            (at, Err(position)) => (at, position),
        };
        let front = match from {
            Bound::Included(text) => place(text, false),
            Bound::Excluded(text) => place(text, true),
            Bound::Unbounded => (0, 0),
        };
        Ids { runs: &self.runs, front, back: to.map_or_else(|| self.end(), |text| place(text, false)) }
    }

    /// All ids without the first `passed`. Whole runs are skipped.
    pub(super) fn skipping(&self, mut passed: usize) -> Ids<'_> {
        let mut at = 0;
        while let Some(run) = self.runs.get(at).filter(|run| run.items.len() <= passed) {
            passed -= run.items.len();
            at += 1;
        }
        Ids { runs: &self.runs, front: (at, passed), back: self.end() }
    }

    fn end(&self) -> (usize, usize) {
        self.runs.last().map_or((0, 0), |last| (self.runs.len() - 1, last.items.len()))
    }

    /// The run that a text is in or belongs in, and its position there.
    fn find(&self, text: &[u8], texts: &impl Texts) -> (usize, Result<usize, usize>) {
        let Some((_, later)) = self.runs.split_first() else { return (0, Err(0)) };
        // A load inserts in ascending order.
        let is_in_last = later.last().is_none_or(|last| *last.fence <= *text);
        let at = if is_in_last { later.len() } else { later.partition_point(|run| *run.fence <= *text) };
        (at, self.runs[at].find(text, texts))
    }
}

impl Run {
    fn find(&self, text: &[u8], texts: &impl Texts) -> Result<usize, usize> {
        let Some(rest) = text.strip_prefix(&*self.prefix) else {
            return Err(if *text < *self.prefix { 0 } else { self.items.len() });
        };
        let wanted = head(rest);
        self.items.binary_search_by(|item| item.head.cmp(&wanted).then_with(|| texts.text(item.id).cmp(text)))
    }

    fn insert(&mut self, position: usize, id: Id, text: &[u8]) {
        if !text.starts_with(&self.prefix) {
            let (shared, dropped) = self.prefix.split_at(shared_length(&self.prefix, text));
            let front = head(dropped);
            for item in &mut self.items {
                item.head = if dropped.len() < 4 { front | (item.head >> (8 * dropped.len())) } else { front };
            }
            self.prefix = shared.into();
        }
        if self.items.len() == self.items.capacity() {
            self.items.reserve_exact(self.items.len() / 4 + 4);
        }
        self.items.insert(position, Item { head: head(&text[self.prefix.len()..]), id });
    }

    /// Splits off the second half.
    fn split(&mut self, texts: &impl Texts) -> Run {
        let half = self.items.len() / 2;
        let (last, first) = (texts.text(self.items[half - 1].id), texts.text(self.items[half].id));
        let fence = first[..=shared_length(last, first)].into();
        let mut rest = Run { fence, prefix: self.prefix.clone(), items: self.items.split_off(half) };
        self.items.shrink_to_fit();
        self.extend_prefix(texts);
        rest.extend_prefix(texts);
        rest
    }

    fn extend_prefix(&mut self, texts: &impl Texts) {
        let [first, last] = [0, self.items.len() - 1].map(|at| texts.text(self.items[at].id));
        let length = shared_length(first, last);
        if length > self.prefix.len() {
            self.prefix = first[..length].into();
            self.items.iter_mut().for_each(|item| item.head = head(&texts.text(item.id)[length..]));
        }
    }
}

fn head(text: &[u8]) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| text.get(at).copied().unwrap_or(0)))
}

fn shared_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// The ids between two places of an order. A place is a run and a position in it, at most its length.
#[derive(Default)]
pub(super) struct Ids<'o> {
    runs: &'o [Run],
    front: (usize, usize),
    back: (usize, usize),
}

impl Iterator for Ids<'_> {
    type Item = Id;

    fn next(&mut self) -> Option<Id> {
        while self.front < self.back {
            let (at, position) = self.front;
            if let Some(item) = self.runs[at].items.get(position) {
                self.front = (at, position + 1);
                return Some(item.id);
            }
            self.front = (at + 1, 0);
        }
        None
    }
}

impl DoubleEndedIterator for Ids<'_> {
    fn next_back(&mut self) -> Option<Id> {
        while self.front < self.back {
            let (at, position) = self.back;
            if let Some(position) = position.checked_sub(1) {
                self.back = (at, position);
                return Some(self.runs[at].items[position].id);
            }
            self.back = (at - 1, self.runs[at - 1].items.len());
        }
        None
    }
}
