//! A set of ids, sorted by texts that are stored elsewhere. An id costs about nine bytes. Pure.
//!
//! The ids are held in short runs. A run stores the prefix that its texts share, and beside each id the next four bytes,
//! so that a search rarely reads a text. The search for a run reads one small array.

use std::ops::Bound;

use crate::prefixes::head as wide_head;

/// The number of a slot in a [`Dictionary`](super::Dictionary).
pub(crate) type Id = u32;

/// The maximum number of ids in a run.
const RUN_MAX: usize = 256;
/// The number of ids in a run of an order that is built at once.
const RUN_INITIAL: usize = RUN_MAX * 3 / 4;

/// The texts of ids.
pub(crate) trait Texts {
    fn text(&self, id: Id) -> &[u8];
}

#[derive(Default)]
pub(crate) struct Order {
    /// None is empty.
    runs: Vec<Run>,
    /// The first bytes of the fence of each run but the first.
    fence_heads: Vec<u128>,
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
    /// The order of `ids`, whose texts differ.
    pub(super) fn of(ids: Vec<Id>, texts: &impl Texts) -> Order {
        let (mut order, mut previous) = (Order::default(), None);
        for ids in sorted(ids, texts).chunks(RUN_INITIAL) {
            let [first, last] = [0, ids.len() - 1].map(|at| texts.text(ids[at]));
            let length = shared_length(first, last);
            let items = ids.iter().map(|id| Item { head: head(&texts.text(*id)[length..]), id: *id }).collect();
            let fence = previous.replace(last).map(|previous| fence_between(previous, first));
            order.fence_heads.extend(fence.as_deref().map(wide_head));
            order.runs.push(Run { fence: fence.unwrap_or_default(), prefix: first[..length].into(), items });
        }
        order
    }

    /// Adds `id`. Returns whether it was absent.
    pub(super) fn insert(&mut self, id: Id, texts: &impl Texts) -> bool {
        let text = texts.text(id);
        let (at, Err(position)) = self.find(text, texts) else { return false };
        if self.runs.is_empty() {
            self.runs = vec![Run { fence: Box::default(), prefix: text.into(), items: Vec::new() }];
        }
        let run = &mut self.runs[at];
        run.insert(position, id, text);
        if run.items.len() > RUN_MAX {
            let rest = run.split(texts);
            self.fence_heads.insert(at, wide_head(&rest.fence));
            self.runs.insert(at + 1, rest);
        }
        true
    }

    /// Removes `id`, whose text must still be available. Returns whether it was present.
    pub(super) fn remove(&mut self, id: Id, texts: &impl Texts) -> bool {
        let (at, Ok(position)) = self.find(texts.text(id), texts) else { return false };
        let items = &mut self.runs[at].items;
        items.remove(position);
        if items.is_empty() {
            self.runs.remove(at);
            if !self.fence_heads.is_empty() {
                self.fence_heads.remove(at.saturating_sub(1));
            }
        } else if items.len() < items.capacity() / 4 {
            items.shrink_to(2 * items.len());
        }
        true
    }

    /// The ids whose texts are not before `from` and are before `to`.
    pub(crate) fn range<'o>(&'o self, from: Bound<&[u8]>, to: Option<&[u8]>, texts: &impl Texts) -> Ids<'o> {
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
    pub(crate) fn skipping(&self, mut passed: usize) -> Ids<'_> {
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
        let wanted = wide_head(text);
        let mut at = self.fence_heads.partition_point(|head| *head <= wanted);
        if self.fence_heads[..at].last() == Some(&wanted) && *later[at - 1].fence > *text {
            let tied = self.fence_heads[..at].partition_point(|head| *head < wanted);
            at = tied + later[tied..at].partition_point(|run| *run.fence <= *text);
        }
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
        let fence = fence_between(texts.text(self.items[half - 1].id), texts.text(self.items[half].id));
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

/// `ids` in the order of their texts.
pub(crate) fn sorted(ids: Vec<Id>, texts: &impl Texts) -> Vec<Id> {
    let mut items: Vec<(u64, Id)> = ids.into_iter().map(|id| (0, id)).collect();
    sort_from(&mut items, 0, texts);
    items.into_iter().map(|(_, id)| id).collect()
}

/// Sorts ids whose texts agree in the first `depth` bytes. The next eight bytes in which texts differ are copied beside
/// each id, because comparing the texts themselves would miss the cache in every comparison.
fn sort_from(items: &mut [(u64, Id)], mut depth: usize, texts: &impl Texts) {
    let rest = |id: Id, depth: usize| texts.text(id).get(depth..).unwrap_or_default();
    let Some(((_, first), others)) = items.split_first() else { return };
    let mut shared = rest(*first, depth);
    for other in others.iter().map(|(_, id)| rest(*id, depth)) {
        if !other.starts_with(shared) {
            shared = &shared[..shared_length(shared, other)];
        }
    }
    depth += shared.len();
    let mut has_bytes = false;
    for (digits, id) in items.iter_mut() {
        let text = rest(*id, depth);
        *digits = (wide_head(text) >> 64) as u64;
        has_bytes |= !text.is_empty();
    }
    if !has_bytes {
        // They differ only in trailing zeros.
        return items.sort_unstable_by_key(|(_, id)| texts.text(*id).len());
    }
    items.sort_unstable_by_key(|(digits, _)| *digits);
    for equal in items.chunk_by_mut(|one, other| one.0 == other.0).filter(|equal| equal.len() > 1) {
        sort_from(equal, depth + 8, texts);
    }
}

/// The shortest text that is after `before`, and not after `first`.
fn fence_between(before: &[u8], first: &[u8]) -> Box<[u8]> {
    first[..=shared_length(before, first)].into()
}

fn head(text: &[u8]) -> u32 {
    u32::from_be_bytes(
        text.first_chunk().copied().unwrap_or_else(|| std::array::from_fn(|at| text.get(at).map_or(0, |it| *it))),
    )
}

fn shared_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// The ids between two places of an order. A place is a run and a position in it, at most its length.
#[derive(Default)]
pub(crate) struct Ids<'o> {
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

    /// Adds the lengths of the runs.
    fn count(self) -> usize {
        if self.front >= self.back {
            return 0;
        }
        let whole: usize = self.runs[self.front.0..self.back.0].iter().map(|run| run.items.len()).sum();
        whole + self.back.1 - self.front.1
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
