//! An ordered set of small values whose copies share all chunks that have not changed. A value takes only its own size.

use std::sync::Arc;

/// The most values in a chunk. A change copies one chunk, and one reference for each of the others.
const CHUNK_MAX: usize = 512;

#[derive(Clone)]
pub(crate) struct SortedSet<T> {
    /// Each chunk with its first value. None is empty.
    chunks: Vec<(T, Arc<Vec<T>>)>,
}

impl<T> Default for SortedSet<T> {
    fn default() -> SortedSet<T> {
        SortedSet { chunks: Vec::new() }
    }
}

fn chunks<T: Copy>(values: &[T], size: usize) -> impl Iterator<Item = (T, Arc<Vec<T>>)> {
    values.chunks(size).map(|chunk| (chunk[0], Arc::new(chunk.to_vec())))
}

/// The union of two ordered lists.
fn merged<T: Copy + Ord>(mut known: &[T], added: &[T]) -> Vec<T> {
    let mut all = Vec::with_capacity(known.len() + added.len());
    for value in added {
        if known.first().is_some_and(|lowest| lowest < value) {
            let (lower, rest) = known.split_at(known.partition_point(|other| other < value));
            all.extend_from_slice(lower);
            known = rest;
        }
        if known.first() != Some(value) {
            all.push(*value);
        }
    }
    all.extend_from_slice(known);
    all
}

impl<T: Copy + Ord> SortedSet<T> {
    pub(crate) fn of(mut values: Vec<T>) -> SortedSet<T> {
        values.sort_unstable();
        values.dedup();
        SortedSet { chunks: chunks(&values, CHUNK_MAX).collect() }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = T> {
        self.chunks.iter().flat_map(|(_, chunk)| chunk.iter().copied())
    }

    pub(crate) fn to_vec(&self) -> Vec<T> {
        let mut values = Vec::with_capacity(self.count());
        self.chunks.iter().for_each(|(_, chunk)| values.extend_from_slice(chunk));
        values
    }

    pub(crate) fn count(&self) -> usize {
        self.chunks.iter().map(|(_, chunk)| chunk.len()).sum()
    }

    /// The chunk that `value` belongs to, and the result of searching it. `None`: the set is empty.
    fn search(&self, value: T) -> Option<(usize, Result<usize, usize>)> {
        let index = self.chunks.partition_point(|(first, _)| *first <= value).saturating_sub(1);
        Some((index, self.chunks.get(index)?.1.binary_search(&value)))
    }

    pub(crate) fn contains(&self, value: T) -> bool {
        self.search(value).is_some_and(|(_, found)| found.is_ok())
    }

    /// Adds `values`, and copies each affected chunk once.
    pub(crate) fn insert_all(&mut self, mut values: Vec<T>) {
        if self.chunks.is_empty() {
            *self = SortedSet::of(values);
            return;
        }
        values.sort_unstable();
        values.dedup();
        let mut rest = values.as_slice();
        while let Some(lowest) = rest.first() {
            let index = self.chunks.partition_point(|(first, _)| first <= lowest).saturating_sub(1);
            let next = self.chunks.get(index + 1).map(|(first, _)| *first);
            let (added, later) = rest.split_at(rest.partition_point(|value| next.is_none_or(|next| *value < next)));
            rest = later;
            let all = merged(&self.chunks[index].1, added);
            if all.len() > CHUNK_MAX {
                // Addresses are mostly allocated in order, which thus leaves full chunks.
                let size = if next.is_none() { CHUNK_MAX } else { all.len().div_ceil(all.len().div_ceil(CHUNK_MAX)) };
                self.chunks.splice(index..=index, chunks(&all, size));
            } else if all.len() > self.chunks[index].1.len() {
                self.chunks[index] = (all[0], Arc::new(all));
            }
        }
    }

    pub(crate) fn remove(&mut self, value: T) {
        let Some((index, Ok(position))) = self.search(value) else { return };
        let (first, chunk) = &mut self.chunks[index];
        let chunk = Arc::make_mut(chunk);
        chunk.remove(position);
        match chunk.first() {
            Some(lowest) => *first = *lowest,
            None => drop(self.chunks.remove(index)),
        }
    }

    /// The values that `other` lacks. Shared chunks are not read.
    pub(crate) fn difference<'a>(&'a self, other: &'a SortedSet<T>) -> impl Iterator<Item = T> {
        let mut others = other.chunks.iter().peekable();
        let unshared = self.chunks.iter().filter(move |(first, chunk)| {
            while others.next_if(|(other_first, _)| other_first < first).is_some() {}
            !others.peek().is_some_and(|(_, other_chunk)| Arc::ptr_eq(chunk, other_chunk))
        });
        unshared.flat_map(|(_, chunk)| chunk.iter().copied()).filter(move |value| !other.contains(*value))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn set_and_differences_match_a_plain_set() {
        let (mut set, mut plain) = (SortedSet::default(), BTreeSet::new());
        for round in 0..40_u32 {
            let (before, plain_before) = (set.clone(), plain.clone());
            for number in round * 150..(round + 1) * 150 {
                // In order at first, then scattered, with more and more removals.
                let value = if round < 10 { number * 2 + 10 } else { number * 7919 % 3100 };
                if number % 40 + 10 < round {
                    set.remove(value);
                    plain.remove(&value);
                } else {
                    set.insert_all(vec![value]);
                    plain.insert(value);
                }
            }
            let batch: Vec<u32> = (0..round * 30).map(|number| number * round % 9001).collect();
            if round % 4 == 3 {
                plain.extend(&batch);
                set.insert_all(batch);
            }
            assert!(set.iter().eq(plain.iter().copied()));
            assert!(set.difference(&before).eq(plain.difference(&plain_before).copied()));
            assert!(before.difference(&set).eq(plain_before.difference(&plain).copied()));
        }
        plain.into_iter().for_each(|value| set.remove(value));
        assert!(set.chunks.is_empty());
    }

    #[test]
    fn insertion_copies_one_chunk_of_a_large_set() {
        let before = SortedSet::of((0..100_000_u32).map(|value| value * 2).collect());
        let mut set = before.clone();
        set.insert_all(vec![777]);
        assert_eq!(set.chunks.iter().filter(|(_, chunk)| Arc::strong_count(chunk) == 1).count(), 2, "it was split");
    }
}
