//! Finds the block of a port: a hash table with four bytes per slot and no keys.
//!
//! A slot has the number of a block, which the caller searches for the port, and the port's hash in the other bits. A
//! stale slot thus costs only a search, so slots are never removed; a full table is built again from the blocks.
//!
//! Most lookups are for new ports. They read one cache line and compare its slots without a branch, so that the cache
//! misses of successive lookups overlap.

use crate::ids::PortId;

const BUCKET_SLOTS: usize = 16;
/// Set in every slot that is in use.
const USED: u32 = 1 << 31;

/// Slots are filled in order. A full bucket overflows into the next one.
#[derive(Clone, Copy, Default)]
#[repr(align(64))]
struct Bucket([u32; BUCKET_SLOTS]);

impl Bucket {
    fn count(&self, matches: impl Fn(u32) -> bool) -> usize {
        self.0.iter().map(|hint| u32::from(matches(*hint))).sum::<u32>() as usize
    }
}

/// The blocks that may contain each port.
#[derive(Clone, Default)]
pub(super) struct Hints {
    buckets: Box<[Bucket]>,
    used: usize,
    /// The bits of a slot that are the number of its block.
    block_mask: u32,
}

impl Hints {
    /// An empty table in which `ports`, which are in `blocks`, can almost double.
    pub(super) fn sized_for(ports: usize, blocks: usize) -> Hints {
        let buckets = vec![Bucket::default(); ports * 5 / 2 / BUCKET_SLOTS + 4].into();
        let numbers = u32::try_from((blocks * 4).next_power_of_two()).expect("a network has fewer than 2^29 blocks");
        Hints { buckets, used: 0, block_mask: numbers - 1 }
    }

    /// Whether `more` ports can be inserted, if there are this many `blocks`.
    pub(super) fn can_take(&self, more: usize, blocks: usize) -> bool {
        self.used + more <= self.buckets.len() * BUCKET_SLOTS / 4 * 3 && blocks <= self.block_mask as usize
    }

    /// The first bucket of `port`, and its bits in a slot.
    fn probe(&self, port: PortId) -> (usize, u32) {
        let (high, low) = port.as_uuid().as_u64_pair();
        let hash = (high.rotate_left(29) ^ low).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((((hash >> 32) * self.buckets.len() as u64) >> 32) as usize, (hash as u32 | USED) & !self.block_mask)
    }

    /// Inserts a port for which [`Hints::can_take`] has found space.
    pub(super) fn insert(&mut self, port: PortId, block: usize) {
        let (mut index, tag) = self.probe(port);
        loop {
            let bucket = &mut self.buckets[index];
            let free = bucket.count(|hint| hint != 0);
            if let Some(slot) = bucket.0.get_mut(free) {
                *slot = tag | block as u32;
                self.used += 1;
                return;
            }
            index = (index + 1) % self.buckets.len();
        }
    }

    /// The first result of `search` for the blocks that may contain `port`.
    pub(super) fn find<T>(&self, port: PortId, search: impl Fn(usize) -> Option<T>) -> Option<T> {
        let (mut index, tag) = self.probe(port);
        let matches = |hint: u32| hint & !self.block_mask == tag;
        loop {
            let bucket = self.buckets.get(index)?;
            if bucket.count(matches) > 0 {
                let mut hints = bucket.0.iter().filter(|hint| matches(**hint));
                if let Some(found) = hints.find_map(|hint| search((hint & self.block_mask) as usize)) {
                    return Some(found);
                }
            }
            if bucket.0[BUCKET_SLOTS - 1] == 0 {
                return None;
            }
            index = (index + 1) % self.buckets.len();
        }
    }
}
