//! A vector whose copies share all parts that have not changed.
//!
//! The agent hands the whole desired state to its driver with each change, and the driver retains the previous one.
//! With this tree, copying is constant, and changing or comparing costs only as much as the change.

use std::fmt;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

const LEVEL_BITS: u32 = 4;
/// The children of a branch, and the values of a leaf.
const WIDTH: usize = 1 << LEVEL_BITS;

#[derive(Clone)]
enum Node<T> {
    Leaf(Vec<T>),
    Branch(Vec<Arc<Node<T>>>),
}

impl<T: Clone> Node<T> {
    fn empty(level: u32) -> Arc<Node<T>> {
        Arc::new(if level == 0 { Node::Leaf(Vec::new()) } else { Node::Branch(Vec::new()) })
    }

    fn get_mut(&mut self, level: u32, position: usize) -> &mut T {
        match self {
            Node::Leaf(values) => &mut values[slot(0, position)],
            Node::Branch(children) => Arc::make_mut(&mut children[slot(level, position)]).get_mut(level - 1, position),
        }
    }

    fn push(&mut self, level: u32, position: usize, value: T) {
        match self {
            Node::Leaf(values) => {
                values.reserve_exact(1);
                values.push(value);
            }
            Node::Branch(children) => {
                if slot(level, position) == children.len() {
                    children.push(Node::empty(level - 1));
                }
                Arc::make_mut(&mut children[slot(level, position)]).push(level - 1, position, value);
            }
        }
    }

    /// Removes the last value. Also returns whether the node is empty afterwards.
    fn pop(&mut self) -> Option<(T, bool)> {
        match self {
            Node::Leaf(values) => Some((values.pop()?, values.is_empty())),
            Node::Branch(children) => {
                let (value, is_empty) = Arc::make_mut(children.last_mut()?).pop()?;
                if is_empty {
                    children.pop();
                }
                Some((value, children.is_empty()))
            }
        }
    }
}

/// The child that leads to `position` in a node of this level. Leaves have level 0.
fn slot(level: u32, position: usize) -> usize {
    (position >> (level * LEVEL_BITS)) % WIDTH
}

/// The level of the root of a tree with `len` values.
fn root_level(len: usize) -> u32 {
    len.saturating_sub(1).checked_ilog2().map_or(0, |bits| bits / LEVEL_BITS)
}

/// A vector that is cheap to copy, and to compare with an earlier copy.
#[derive(Clone)]
pub struct SharedVec<T> {
    root: Option<Arc<Node<T>>>,
    len: usize,
}

impl<T> Default for SharedVec<T> {
    fn default() -> SharedVec<T> {
        SharedVec { root: None, len: 0 }
    }
}

impl<T> SharedVec<T> {
    /// The number of values.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no values.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value at `position`.
    pub fn get(&self, position: usize) -> Option<&T> {
        match &**self.node(0, position)? {
            Node::Leaf(values) => values.get(slot(0, position)),
            Node::Branch(_) => None,
        }
    }

    /// The values, in order.
    pub fn iter(&self) -> Iter<'_, T> {
        Iter { values: self, next: 0 }
    }

    /// The positions at which the two vectors may differ, in order. All others have the same value in both.
    pub fn unshared(&self, other: &SharedVec<T>) -> Vec<usize> {
        let mut positions = Vec::new();
        self.find_unshared(other, root_level(self.len.max(other.len)), 0, &mut positions);
        positions
    }

    fn find_unshared(&self, other: &SharedVec<T>, level: u32, start: usize, found: &mut Vec<usize>) {
        let end = self.len.max(other.len);
        let nodes = self.node(level, start).zip(other.node(level, start));
        if start >= end || nodes.is_some_and(|(own, other)| Arc::ptr_eq(own, other)) {
            return;
        }
        if level == 0 {
            return found.extend(start..end.min(start + WIDTH));
        }
        for child in 0..WIDTH {
            self.find_unshared(other, level - 1, start + (child << (level * LEVEL_BITS)), found);
        }
    }

    /// The node of this level that contains `position`.
    fn node(&self, level: u32, position: usize) -> Option<&Arc<Node<T>>> {
        let top = root_level(self.len);
        let mut node = self.root.as_ref().filter(|_| position < self.len && level <= top)?;
        for above in (level + 1..=top).rev() {
            match &**node {
                Node::Branch(children) => node = children.get(slot(above, position))?,
                Node::Leaf(_) => return None,
            }
        }
        Some(node)
    }
}

impl<T: Clone> SharedVec<T> {
    /// Appends a value.
    pub fn push(&mut self, value: T) {
        let level = root_level(self.len + 1);
        let mut root = match self.root.take() {
            None => Node::empty(0),
            Some(full) if level > root_level(self.len) => Arc::new(Node::Branch(vec![full])),
            Some(root) => root,
        };
        Arc::make_mut(&mut root).push(level, self.len, value);
        (self.root, self.len) = (Some(root), self.len + 1);
    }

    /// Removes the last value.
    pub fn pop(&mut self) -> Option<T> {
        let (value, is_empty) = Arc::make_mut(self.root.as_mut()?).pop()?;
        let level = root_level(self.len - 1);
        self.root = self.node(level, 0).filter(|_| !is_empty).cloned();
        self.len -= 1;
        Some(value)
    }

    /// Removes the value at `position`, and moves the last value there.
    pub fn swap_remove(&mut self, position: usize) -> Option<T> {
        if position >= self.len {
            return None;
        }
        let last = self.pop()?;
        Some(if position == self.len { last } else { std::mem::replace(&mut self[position], last) })
    }
}

impl<T> Index<usize> for SharedVec<T> {
    type Output = T;
    fn index(&self, position: usize) -> &T {
        self.get(position).expect("the position is below the length")
    }
}

impl<T: Clone> IndexMut<usize> for SharedVec<T> {
    fn index_mut(&mut self, position: usize) -> &mut T {
        let len = self.len;
        let root = self.root.as_mut().filter(|_| position < len).expect("the position is below the length");
        Arc::make_mut(root).get_mut(root_level(len), position)
    }
}

/// The values of a [`SharedVec`].
pub struct Iter<'a, T> {
    values: &'a SharedVec<T>,
    next: usize,
}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = &'a T;
    fn next(&mut self) -> Option<&'a T> {
        let value = self.values.get(self.next)?;
        self.next += 1;
        Some(value)
    }
}

impl<'a, T> IntoIterator for &'a SharedVec<T> {
    type Item = &'a T;
    type IntoIter = Iter<'a, T>;
    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T: Clone> Extend<T> for SharedVec<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, values: I) {
        values.into_iter().for_each(|value| self.push(value));
    }
}

impl<T: Clone> FromIterator<T> for SharedVec<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> SharedVec<T> {
        let mut all = SharedVec::default();
        all.extend(values);
        all
    }
}

impl<T: Clone, const N: usize> From<[T; N]> for SharedVec<T> {
    fn from(values: [T; N]) -> SharedVec<T> {
        values.into_iter().collect()
    }
}

impl<T: PartialEq> PartialEq for SharedVec<T> {
    fn eq(&self, other: &SharedVec<T>) -> bool {
        self.len == other.len && self.unshared(other).into_iter().all(|position| self[position] == other[position])
    }
}

impl<T: Eq> Eq for SharedVec<T> {}

impl<T: fmt::Debug> fmt::Debug for SharedVec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_unaffected_by_growth_and_removal() {
        let (mut shared, mut plain) = (SharedVec::default(), Vec::new());
        for step in 0..600_usize {
            let (shared_before, plain_before) = (shared.clone(), plain.clone());
            if step < 300 {
                shared.push(step);
                plain.push(step);
            } else {
                let position = step * 7 % plain.len();
                assert_eq!(shared.swap_remove(position), Some(plain.swap_remove(position)));
            }
            assert!(shared.iter().eq(&plain) && shared_before.iter().eq(&plain_before));
            let unshared = shared.unshared(&shared_before);
            let mut differing = (0..300).filter(|position| plain.get(*position) != plain_before.get(*position));
            assert!(differing.all(|position| unshared.contains(&position)) && unshared.len() <= 2 * WIDTH);
        }
        assert_eq!((shared.pop(), shared.swap_remove(0), shared.is_empty()), (None, None, true));
    }
}
