//! The indexes that the nodes of a network have in a router, and their packed form (`RouterNodeUpdate.nodes`).
//!
//! Every node of a router holds all of them, so they stay packed in memory, and a change rewrites one block.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use proto::agent::v1 as message;

use crate::message::{DecodeError, Result, decode_error};
use crate::packed::{put_varint, take_varint};
use crate::shared_vec::SharedVec;

/// The number of consecutive indexes in a block.
const BLOCK_INDEXES: usize = 32;

fn pack<'a>(nodes: impl IntoIterator<Item = (u16, &'a str)>) -> Vec<u8> {
    let mut packed = Vec::new();
    for (index, node) in nodes {
        put_varint(index.into(), &mut packed);
        put_varint(node.len(), &mut packed);
        packed.extend_from_slice(node.as_bytes());
    }
    packed
}

fn next_node<'a>(rest: &mut &'a [u8]) -> Option<(u16, &'a str)> {
    let (index, length) = (u16::try_from(take_varint(rest)?).ok()?, take_varint(rest)?);
    Some((index, std::str::from_utf8(rest.split_off(..length)?).ok()?))
}

fn unpack(mut packed: &[u8]) -> impl Iterator<Item = (u16, &str)> {
    std::iter::from_fn(move || next_node(&mut packed))
}

/// Changed indexes of one router, validated but still packed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterNodeUpdate {
    /// The router's id.
    pub router: String,
    nodes: Bytes,
}

impl RouterNodeUpdate {
    /// An update with these nodes, ordered by index. An empty name frees its index.
    pub fn new<'a>(router: String, nodes: impl IntoIterator<Item = (u16, &'a str)>) -> RouterNodeUpdate {
        RouterNodeUpdate { router, nodes: pack(nodes).into() }
    }
}

impl From<RouterNodeUpdate> for message::RouterNodeUpdate {
    fn from(update: RouterNodeUpdate) -> message::RouterNodeUpdate {
        message::RouterNodeUpdate { router: update.router, nodes: update.nodes }
    }
}

impl TryFrom<message::RouterNodeUpdate> for RouterNodeUpdate {
    type Error = DecodeError;
    fn try_from(update: message::RouterNodeUpdate) -> Result<RouterNodeUpdate> {
        let mut rest: &[u8] = &update.nodes;
        while !rest.is_empty() {
            next_node(&mut rest).ok_or_else(|| decode_error("a malformed node of a router"))?;
        }
        Ok(RouterNodeUpdate { router: update.router, nodes: update.nodes })
    }
}

/// The nodes that a router has in one network, by index. Copies share their unchanged parts.
#[derive(Clone, Default)]
pub struct RouterNodeTable {
    blocks: SharedVec<Arc<[u8]>>,
}

impl RouterNodeTable {
    /// The nodes, ordered by index.
    pub fn iter(&self) -> impl Iterator<Item = (u16, &str)> {
        self.blocks.iter().flat_map(|block| unpack(block))
    }

    /// The size of its packed form.
    pub fn packed_bytes(&self) -> usize {
        self.blocks.iter().map(|block| block.len()).sum()
    }

    /// Applies `update`. Returns whether anything changed.
    pub fn apply(&mut self, update: &RouterNodeUpdate) -> bool {
        let position_of = |index: u16| usize::from(index) / BLOCK_INDEXES;
        let (mut changes, mut has_changed) = (unpack(&update.nodes).peekable(), false);
        while let Some(position) = changes.peek().map(|(index, _)| position_of(*index)) {
            let before = self.blocks.get(position).map_or(&[][..], |block| &**block);
            let mut names = [""; BLOCK_INDEXES];
            for (index, node) in unpack(before) {
                names[usize::from(index) % BLOCK_INDEXES] = node;
            }
            while let Some((index, node)) = changes.next_if(|(index, _)| position_of(*index) == position) {
                names[usize::from(index) % BLOCK_INDEXES] = node;
            }
            let indexes = (position * BLOCK_INDEXES..).map_while(|index| u16::try_from(index).ok());
            let after = pack(indexes.zip(names).filter(|(_, node)| !node.is_empty()));
            if after != before {
                while self.blocks.len() <= position {
                    self.blocks.push(Arc::default());
                }
                (self.blocks[position], has_changed) = (after.into(), true);
            }
        }
        has_changed
    }
}

impl PartialEq for RouterNodeTable {
    fn eq(&self, other: &RouterNodeTable) -> bool {
        self.blocks == other.blocks || self.iter().eq(other.iter())
    }
}

impl Eq for RouterNodeTable {}

impl fmt::Debug for RouterNodeTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The tables of a network's routers, by router id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterNodeTables(
    // Most networks have one router, for which a tree would allocate a large node.
    Vec<(Box<str>, RouterNodeTable)>,
);

impl RouterNodeTables {
    /// The table of `router`; `None`: not received.
    pub fn get(&self, router: &str) -> Option<&RouterNodeTable> {
        self.position(router).map(|position| &self.0[position].1)
    }

    fn position(&self, router: &str) -> Option<usize> {
        self.0.binary_search_by(|(id, _)| (**id).cmp(router)).ok()
    }

    /// The size of their packed form.
    pub fn packed_bytes(&self) -> usize {
        self.0.iter().map(|(id, table)| id.len() + table.packed_bytes()).sum()
    }

    /// The updates that reproduce them.
    pub fn to_updates(&self) -> Vec<RouterNodeUpdate> {
        self.0.iter().map(|(id, table)| RouterNodeUpdate::new(id.to_string(), table.iter())).collect()
    }

    /// Replaces all tables. Returns whether anything changed.
    pub fn replace(&mut self, updates: &[RouterNodeUpdate]) -> bool {
        let mut tables = BTreeMap::<&str, RouterNodeTable>::new();
        for update in updates {
            tables.entry(&update.router).or_default().apply(update);
        }
        let mut now = Vec::with_capacity(tables.len());
        now.extend(tables.into_iter().map(|(id, table)| (Box::from(id), table)));
        std::mem::replace(&mut self.0, now) != self.0
    }

    /// Applies differences to the tables that were received. Returns whether anything changed.
    pub fn change(&mut self, updates: &[RouterNodeUpdate]) -> bool {
        let mut has_changed = false;
        for update in updates {
            has_changed |= self.position(&update.router).is_some_and(|position| self.0[position].1.apply(update));
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(nodes: &[(u16, &str)]) -> RouterNodeUpdate {
        RouterNodeUpdate::new("r".to_owned(), nodes.iter().copied())
    }

    #[test]
    fn change_rewrites_one_block() {
        let mut table = RouterNodeTable::default();
        assert!(table.apply(&update(&[(1, "a"), (2, "b"), (700, "c"), (u16::MAX, "d")])));
        let before = table.clone();
        assert!(!table.apply(&update(&[(2, "b"), (90, "")])));
        assert!(table.apply(&update(&[(1, ""), (3, "e")])));
        assert_eq!(table.iter().collect::<Vec<_>>(), [(2, "b"), (3, "e"), (700, "c"), (u16::MAX, "d")]);
        let copied = table.blocks.iter().zip(&before.blocks).filter(|(one, other)| !Arc::ptr_eq(one, other));
        assert_eq!(copied.count(), 1);
    }

    #[test]
    fn truncated_update_is_refused() {
        let whole = message::RouterNodeUpdate::from(update(&[(300, "node")]));
        assert!(RouterNodeUpdate::try_from(whole.clone()).is_ok());
        for length in 1..whole.nodes.len() {
            let truncated = message::RouterNodeUpdate { nodes: whole.nodes.slice(..length), ..whole.clone() };
            assert!(RouterNodeUpdate::try_from(truncated).is_err());
        }
    }
}
