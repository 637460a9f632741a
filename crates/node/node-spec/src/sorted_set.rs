//! An ordered set of small values whose copies share all chunks that have not changed. A value takes only its own size.

use std::sync::Arc;

/// The most values in a chunk. A change copies one chunk, and one reference for each of the others.
const CHUNK_MAX: usize = 512;
/// A chunk grows by this many values at most, since doubling would leave much of the memory unused.
const GROWTH_MAX: usize = 32;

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

impl<T: Copy + Ord> SortedSet<T> {
    pub(crate) fn of(mut values: Vec<T>) -> SortedSet<T> {
        values.sort_unstable();
        values.dedup();
        SortedSet { chunks: values.chunks(CHUNK_MAX).map(|chunk| (chunk[0], Arc::new(chunk.to_vec()))).collect() }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = T> {
        self.chunks.iter().flat_map(|(_, chunk)| chunk.iter().copied())
    }

    /// The chunk that `value` belongs to, and the result of searching it. `None`: the set is empty.
    fn search(&self, value: T) -> Option<(usize, Result<usize, usize>)> {
        let index = self.chunks.partition_point(|(first, _)| *first <= value).saturating_sub(1);
        Some((index, self.chunks.get(index)?.1.binary_search(&value)))
    }

    pub(crate) fn contains(&self, value: T) -> bool {
        self.search(value).is_some_and(|(_, found)| found.is_ok())
    }

    pub(crate) fn insert(&mut self, value: T) {
        let (index, position) = match self.search(value) {
            None => {
                self.chunks = vec![(value, Arc::new(vec![value]))];
                return;
            }
            Some((_, Ok(_))) => return,
            // Addresses are mostly allocated in order, which thus leaves full chunks.
            Some((index, Err(CHUNK_MAX))) if index + 1 == self.chunks.len() => {
                return self.chunks.push((value, Arc::new(vec![value])));
            }
            Some((index, Err(position))) => (index, position),
        };
        let (first, chunk) = &mut self.chunks[index];
        let chunk = Arc::make_mut(chunk);
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact((chunk.len() / 4).clamp(1, GROWTH_MAX));
        }
        chunk.insert(position, value);
        *first = chunk[0];
        if chunk.len() > CHUNK_MAX {
            let upper = chunk.split_off(CHUNK_MAX / 2);
            *chunk = chunk.to_vec();
            self.chunks.insert(index + 1, (upper[0], Arc::new(upper)));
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
                    set.insert(value);
                    plain.insert(value);
                }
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
        set.insert(777);
        assert_eq!(set.chunks.iter().filter(|(_, chunk)| Arc::strong_count(chunk) == 1).count(), 2, "it was split");
    }
}
