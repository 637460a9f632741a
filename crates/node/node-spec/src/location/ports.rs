//! The remote ports of a network at one moment, and the differences between two moments.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::block::{Block, PortLocation};
use crate::shared_vec::SharedVec;

/// The ports of a network on other nodes. A copy costs nothing.
#[derive(Clone, Default)]
pub struct PortTable {
    pub(super) blocks: SharedVec<Block>,
    pub(super) len: usize,
}

/// The differences between two [`PortTable`]s. A port that has changed is in both lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocationDiff {
    /// Locations that only the earlier table has.
    pub removed: Vec<PortLocation>,
    /// Locations that only the later table has.
    pub added: Vec<PortLocation>,
}

fn locations(block: &Block, wanted: u32) -> Vec<PortLocation> {
    let mut locations = Vec::new();
    block.read(wanted, |_, record| locations.push(record.to_location()));
    locations
}

impl PortTable {
    /// The number of ports.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no ports.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All ports, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = PortLocation> {
        self.blocks.iter().flat_map(|block| locations(block, block.live))
    }

    /// The number of blocks that [`PortTable::differences`] compares.
    pub fn count_unshared(&self, before: &PortTable) -> usize {
        self.blocks.unshared(&before.blocks).len()
    }

    /// The changes since `before`. If both are copies from one table, the cost depends only on the changes.
    pub fn differences(&self, before: &PortTable) -> LocationDiff {
        let (mut removed, mut added, none) = (BTreeMap::new(), Vec::new(), Block::default());
        for position in self.blocks.unshared(&before.blocks) {
            let (had, has) = (before.blocks.get(position).unwrap_or(&none), self.blocks.get(position).unwrap_or(&none));
            let common = if Arc::ptr_eq(&had.bytes, &has.bytes) { had.live & has.live } else { 0 };
            removed.extend(locations(had, had.live & !common).into_iter().map(|location| (location.port, location)));
            added.extend(locations(has, has.live & !common));
        }
        // Ports also move between blocks.
        added.retain(|location| {
            removed.get(&location.port) != Some(location) || removed.remove(&location.port).is_none()
        });
        LocationDiff { removed: removed.into_values().collect(), added }
    }
}

impl PartialEq for PortTable {
    fn eq(&self, other: &PortTable) -> bool {
        self.len == other.len && self.differences(other).added.is_empty()
    }
}

impl Eq for PortTable {}

impl fmt::Debug for PortTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
