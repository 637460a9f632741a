//! Applies updates to the remote ports of a network.
//!
//! New ports are appended to the last block, so a batch touches little memory however large the network is. A removal
//! clears a bit, and a block that is mostly removed is appended again.

use std::fmt;

use world::ids::uuid::Uuid;

use super::block::{BLOCK_PORTS, Block, BlockBuilder, PortLocation, Record, text};
use super::hints::Hints;
use super::ports::PortTable;
use super::update::{LocationUpdate, UpdateBase};
use crate::ids::{NetworkId, PortId};

/// A table with at most this many blocks is searched without hints.
const SCANNED_BLOCKS_MAX: usize = 2;
/// A block with fewer live ports is dissolved.
const LIVE_MIN: u32 = 16;

/// A change in the number of ports on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortCount {
    /// It has one port more.
    Raised,
    /// It has one port less.
    Lowered,
}

/// The remote ports of a network, with the indexes needed to change them.
#[derive(Clone, Default)]
pub struct LocationTable {
    ports: PortTable,
    hints: Hints,
    /// The block that was written last, unless it is full.
    open: Option<usize>,
    /// Positions without a block.
    free: Vec<usize>,
}

impl LocationTable {
    /// Its content.
    pub fn ports(&self) -> &PortTable {
        &self.ports
    }

    /// The location of `port`.
    pub fn get(&self, port: PortId) -> Option<PortLocation> {
        let ((position, bit), mut found) = (self.find(port)?, None);
        self.ports.blocks[position].read(bit, |_, record| found = Some(record.to_location()));
        found
    }

    /// The block and the bit of `port`.
    fn find(&self, port: PortId) -> Option<(usize, u32)> {
        let search = |position: usize| {
            let (bit, _) = self.ports.blocks.get(position)?.ports().find(|(_, id)| *id == port)?;
            Some((position, bit))
        };
        let blocks = self.ports.blocks.len();
        if blocks <= SCANNED_BLOCKS_MAX {
            (0..blocks).find_map(search)
        } else {
            self.hints.blocks(port).find_map(search)
        }
    }

    /// Applies `update` regardless of its revision, and calls `counted` with the node of each port that it adds or
    /// removes. Returns whether anything changed.
    pub fn apply(&mut self, update: &LocationUpdate, mut counted: impl FnMut(&str, PortCount)) -> bool {
        let (records, removed) = update.content();
        let mut affected: Vec<(usize, u32)> = match update.base {
            UpdateBase::Complete => self.ports.blocks.iter().map(|block| block.live).enumerate().collect(),
            UpdateBase::Since(_) | UpdateBase::Any => {
                records.iter().map(|record| record.port).chain(removed).filter_map(|port| self.find(port)).collect()
            }
        };
        affected.sort_unstable();
        let (mut is_new, mut sparse, mut has_removed) = (vec![true; records.len()], Vec::new(), false);
        for of_block in affected.chunk_by(|one, other| one.0 == other.0) {
            let (position, mut outdated) = (of_block[0].0, 0_u32);
            let wanted = of_block.iter().fold(0, |mask, (_, bits)| mask | bits);
            self.ports.blocks[position].read(wanted, |bit, known| {
                match records.binary_search_by_key(&known.port, |record| record.port) {
                    Ok(index) if records[index] == known => is_new[index] = false,
                    Ok(_) | Err(_) => {
                        outdated |= bit;
                        counted(text(known.node), PortCount::Lowered);
                    }
                }
            });
            if outdated != 0 {
                has_removed = true;
                self.ports.len -= outdated.count_ones() as usize;
                let block = &mut self.ports.blocks[position];
                block.live &= !outdated;
                sparse.extend((block.live.count_ones() < LIVE_MIN).then_some(position));
            }
        }
        let added: Vec<&Record<'_>> = records.iter().zip(is_new).filter_map(|(it, new)| new.then_some(it)).collect();
        added.iter().for_each(|record| counted(text(record.node), PortCount::Raised));
        self.ports.len += added.len();
        if self.ports.is_empty() {
            *self = LocationTable::default();
        } else if !added.is_empty() || !sparse.is_empty() {
            self.append(sparse, &added);
        }
        has_removed || !added.is_empty()
    }

    /// Writes the ports of the open block and of the blocks at `sparse`, and then `added`, into new blocks.
    fn append(&mut self, mut sparse: Vec<usize>, added: &[&Record<'_>]) {
        if let Some(open) = self.open.take().filter(|open| !sparse.contains(open)) {
            sparse.push(open);
        }
        let dissolved: Vec<Block> = sparse.iter().map(|at| std::mem::take(&mut self.ports.blocks[*at])).collect();
        self.free.extend(sparse);
        let mut builder = BlockBuilder::default();
        let mut push = |record: &Record<'_>| {
            builder.push(record);
            if builder.count() == BLOCK_PORTS {
                self.store(builder.finish());
            }
        };
        dissolved.iter().for_each(|block| block.read(block.live, |_, record| push(&record)));
        for &record in added {
            push(record);
        }
        if builder.count() > 0 {
            self.open = Some(self.store(builder.finish()));
        }
    }

    /// Adds a block, and returns its position.
    fn store(&mut self, block: Block) -> usize {
        let blocks = &mut self.ports.blocks;
        let position = self.free.pop().unwrap_or(blocks.len());
        if position == blocks.len() {
            blocks.push(block);
        } else {
            blocks[position] = block;
        }
        if blocks.len() > SCANNED_BLOCKS_MAX {
            let mut unindexed = position..position + 1;
            if !self.hints.can_take(BLOCK_PORTS) {
                (self.hints, unindexed) = (Hints::sized_for(self.ports.len), 0..blocks.len());
            }
            for at in unindexed {
                blocks[at].ports().for_each(|(_, port)| self.hints.insert(port, at));
            }
        }
        position
    }
}

impl FromIterator<PortLocation> for PortTable {
    fn from_iter<I: IntoIterator<Item = PortLocation>>(locations: I) -> PortTable {
        let (locations, mut table) = (Vec::from_iter(locations), LocationTable::default());
        let network = NetworkId::from_uuid(Uuid::nil());
        table.apply(&LocationUpdate::new(network, UpdateBase::Complete, 0, &locations, &[]), |_, _| {});
        table.ports
    }
}

impl fmt::Debug for LocationTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.ports, f)
    }
}
