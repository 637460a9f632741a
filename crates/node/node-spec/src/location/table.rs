//! Applies updates to the remote ports of a network.
//!
//! New ports are appended to the last block, so a batch touches little memory however large the network is. A removal
//! clears a bit, and a block that is mostly removed is appended again.

use std::fmt;

use world::ids::uuid::Uuid;

use super::batch::PortBatch;
use super::block::{BLOCK_PORTS, Block, PortLocation, Record, RecordBuffer, text};
use super::hints::Hints;
use super::ports::PortTable;
use super::update::{Content, LocationUpdate, UpdateBase};
use crate::ids::{NetworkId, PortId};

/// A table with at most this many blocks is searched without hints.
const SCANNED_BLOCKS_MAX: usize = 2;
/// A block with fewer live ports is dissolved.
const LIVE_MIN: u32 = 16;
/// Enough for most blocks.
const BLOCK_BYTES_USUAL: usize = 2048;

/// A change in the number of ports on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortCount {
    /// It has this many ports more.
    Raised(u32),
    /// It has one port less.
    Lowered,
}

/// The remote ports of a network, with the indexes needed to change them.
#[derive(Clone, Default)]
pub struct LocationTable {
    ports: PortTable,
    hints: Hints,
    /// The block that was written last, unless it is closed.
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
        if blocks <= SCANNED_BLOCKS_MAX { (0..blocks).find_map(search) } else { self.hints.find(port, search) }
    }

    /// Applies `update` regardless of its revision, and calls `counted` with changes that add up to those in each
    /// node's number of ports. Returns whether anything changed; the ports of a batch always count as changed.
    pub fn apply(&mut self, update: &LocationUpdate, mut counted: impl FnMut(&str, PortCount)) -> bool {
        let Content { mut records, removed, nodes } = update.content();
        // All count as new, and each known port is subtracted when it is found.
        nodes.into_iter().for_each(|(node, ports)| counted(node, PortCount::Raised(ports)));
        for (node, ports) in update.batch.list_remote_nodes() {
            counted(text(node), PortCount::Raised(ports as u32));
        }
        let mut affected: Vec<(usize, u32)> = match update.base {
            UpdateBase::Complete => self.ports.blocks.iter().map(|block| block.live).enumerate().collect(),
            UpdateBase::Since(_) => {
                // The ports of a batch are removed, and then added with their blocks.
                let named = records.iter().map(|record| record.port).chain(removed).chain(update.batch.list_ports());
                named.filter_map(|port| self.find(port)).collect()
            }
        };
        affected.sort_unstable();
        let (mut is_new, mut sparse, mut has_removed) = (vec![true; records.len()], Vec::new(), false);
        for of_block in affected.chunk_by(|one, other| one.0 == other.0) {
            let (position, mut outdated) = (of_block[0].0, 0_u32);
            let wanted = of_block.iter().fold(0, |mask, (_, bits)| mask | bits);
            self.ports.blocks[position].read(wanted, |bit, known| {
                counted(text(known.node), PortCount::Lowered);
                match records.binary_search_by_key(&known.port, |record| record.port) {
                    Ok(index) if records[index] == known => is_new[index] = false,
                    Ok(_) | Err(_) => outdated |= bit,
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
        if !affected.is_empty() {
            let mut is_new = is_new.into_iter();
            records.retain(|_| is_new.next() == Some(true));
        }
        self.ports.len += records.len();
        if self.ports.is_empty() {
            *self = LocationTable::default();
        } else if !records.is_empty() || !sparse.is_empty() {
            self.append(sparse, &records);
        }
        let adopted = self.adopt(&update.batch);
        has_removed || !records.is_empty() || adopted > 0
    }

    /// Stores the blocks of `batch`, whose ports must be absent. Returns their number of ports.
    fn adopt(&mut self, batch: &PortBatch) -> usize {
        let mut positions = Vec::new();
        let mut count = 0;
        for block in batch.list_remote_blocks() {
            count += block.live.count_ones() as usize;
            positions.push(self.store(block));
        }
        if count > 0 {
            self.ports.len += count;
            self.index(&positions, 0, count);
        }
        count
    }

    /// Writes the ports of the open block and of the blocks at `sparse`, and then `added`, into new blocks.
    fn append(&mut self, mut sparse: Vec<usize>, added: &[Record<'_>]) {
        let open = self.open.take();
        sparse.retain(|position| Some(*position) != open);
        // The ports of the open block come first and get its position again, so their hints stay valid.
        let indexed = open.map_or(0, |open| self.ports.blocks[open].live.count_ones() as usize);
        let mut dissolved = RecordBuffer::default();
        for position in open.iter().chain(&sparse) {
            dissolved.add(&std::mem::take(&mut self.ports.blocks[*position]));
        }
        self.free.extend(sparse.into_iter().chain(open));
        let mut first: Vec<Record<'_>> = dissolved.records().collect();
        let (filling, rest) = added.split_at(added.len().min(first.len().next_multiple_of(BLOCK_PORTS) - first.len()));
        first.extend_from_slice(filling);
        let (mut positions, mut buffer) = (Vec::new(), Vec::with_capacity(BLOCK_BYTES_USUAL));
        // The open block is encoded again by the next update. After a large one, it is closed as soon as it may stay.
        let closed_min = if added.len() >= LIVE_MIN as usize { LIVE_MIN as usize } else { BLOCK_PORTS };
        for records in first.chunks(BLOCK_PORTS).chain(rest.chunks(BLOCK_PORTS)) {
            let position = self.store(Block::of(records, &mut buffer));
            self.open = (records.len() < closed_min).then_some(position);
            positions.push(position);
        }
        self.index(&positions, indexed, first.len() + rest.len());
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
        position
    }

    /// Adds hints for the `count` ports of the blocks at `positions`, except for the first `indexed` ones.
    fn index(&mut self, positions: &[usize], indexed: usize, count: usize) {
        let blocks = &self.ports.blocks;
        if blocks.len() <= SCANNED_BLOCKS_MAX {
            return;
        }
        let ports = |position: usize| blocks[position].ports().map(move |(_, port)| (port, position));
        if self.hints.can_take(count - indexed, blocks.len()) {
            let new = positions.iter().copied().flat_map(ports).skip(indexed);
            new.for_each(|(port, position)| self.hints.insert(port, position));
        } else {
            self.hints = Hints::sized_for(self.ports.len, blocks.len());
            (0..blocks.len()).flat_map(ports).for_each(|(port, position)| self.hints.insert(port, position));
        }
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
