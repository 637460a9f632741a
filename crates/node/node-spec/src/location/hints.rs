//! Finds the block of a port: a hash table with four bytes per slot and no keys.
//!
//! A slot has eight bits of the port's hash and the number of a block, which the caller searches for the port. A stale
//! slot thus costs only a search, so slots are never removed; a full table is built again from the blocks.

use crate::ids::PortId;

const BLOCK_BITS: u32 = 24;
const BLOCK_MASK: u32 = (1 << BLOCK_BITS) - 1;

/// The blocks that may contain each port.
#[derive(Clone, Default)]
pub(super) struct Hints {
    /// 0 is a free slot.
    slots: Box<[u32]>,
    used: usize,
}

impl Hints {
    /// An empty table in which `ports` can almost double.
    pub(super) fn sized_for(ports: usize) -> Hints {
        Hints { slots: vec![0; ports * 5 / 2 + 64].into(), used: 0 }
    }

    /// Whether `more` ports can be inserted.
    pub(super) fn can_take(&self, more: usize) -> bool {
        self.used + more <= self.slots.len() / 4 * 3
    }

    /// The tag of `port`, and the slots to try in order.
    fn probe(&self, port: PortId) -> (u32, impl Iterator<Item = usize> + use<>) {
        let (high, low) = port.as_uuid().as_u64_pair();
        let hash = (high.rotate_left(29) ^ low).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let first = (((hash >> 32) * self.slots.len() as u64) >> 32) as usize;
        (((hash as u32) & !BLOCK_MASK).max(1 << BLOCK_BITS), (first..self.slots.len()).chain(0..first))
    }

    pub(super) fn insert(&mut self, port: PortId, block: usize) {
        let block = u32::try_from(block).ok().filter(|block| *block <= BLOCK_MASK);
        let (tag, mut order) = self.probe(port);
        let hint = tag | block.expect("a network has fewer than 100 million ports");
        let slot = order.find(|slot| self.slots[*slot] == 0 || self.slots[*slot] == hint);
        let slot = &mut self.slots[slot.expect("the table is never full")];
        self.used += usize::from(*slot == 0);
        *slot = hint;
    }

    /// The blocks to search for `port`.
    pub(super) fn blocks(&self, port: PortId) -> impl Iterator<Item = usize> {
        let (tag, order) = self.probe(port);
        let hints = order.map(move |slot| self.slots[slot]).take_while(|hint| *hint != 0);
        hints.filter(move |hint| hint & !BLOCK_MASK == tag).map(|hint| (hint & BLOCK_MASK) as usize)
    }
}
