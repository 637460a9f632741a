//! The ports of a large difference as finished blocks. The coordinator builds them once, and each node of the network
//! stores them without unpacking a port.

use std::ops::Range;

use bytes::Bytes;
use proto::agent::v1 as message;

use super::block::{BLOCK_PORTS, Block, Record};
use crate::ids::PortId;
use crate::packed::{self, put_varint, put_with_length, take_varint, take_with_length};

/// Fewer ports would leave a table with many partly filled blocks.
const BATCH_PORTS_MIN: usize = 2 * BLOCK_PORTS;

/// Moves the ports of a valid update into a batch, if it is a large difference. That needs format 4.
pub fn batch_ports(update: &mut message::LocationUpdate) {
    // A complete update usually has one receiver, which may have most of its ports already.
    if update.since == 0 || packed::ports(update).nth(BATCH_PORTS_MIN - 1).is_none() {
        return;
    }
    let mut ports: Vec<_> = packed::ports(update).flatten().collect();
    ports.sort_by_key(|port| &update.names[port.node]);
    let records: Vec<_> = ports.iter().map(|port| Record::from_packed(port, &update.names)).collect();
    let mut nodes = Vec::new();
    for of_node in records.chunk_by(|one, other| one.node == other.node) {
        put_with_length(of_node[0].node, &mut nodes);
        put_varint(of_node.len(), &mut nodes);
    }
    let mut blocks = Vec::new();
    let mut buffer = Vec::new();
    for of_block in records.chunks(BLOCK_PORTS) {
        put_with_length(&Block::of(of_block, &mut buffer).bytes, &mut blocks);
    }
    update.batch = Some(message::PortBatch { nodes: nodes.into(), blocks: blocks.into() });
    update.names.clear();
    update.ports.clear();
}

/// A validated batch, for one receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PortBatch {
    nodes: Bytes,
    blocks: Vec<Block>,
    /// The positions of the receiver's own ports.
    own: Range<usize>,
}

/// Reads a node, and its number of ports.
fn take_node<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], usize)> {
    Some((take_with_length(rest)?, take_varint(rest).filter(|ports| *ports > 0)?))
}

impl PortBatch {
    /// `None`: it is malformed.
    pub(super) fn decode(sent: &message::PortBatch, receiver: &str) -> Option<PortBatch> {
        let mut batch = PortBatch { nodes: sent.nodes.clone(), ..PortBatch::default() };
        let mut ports = 0;
        let mut rest: &[u8] = &sent.nodes;
        while !rest.is_empty() {
            let (node, count) = take_node(&mut rest)?;
            if node == receiver.as_bytes() {
                batch.own = ports..ports + count;
            }
            ports += count;
        }
        let mut rest: &[u8] = &sent.blocks;
        while !rest.is_empty() {
            let block = Block::decode(take_with_length(&mut rest)?)?;
            ports = ports.checked_sub(block.live.count_ones() as usize)?;
            batch.blocks.push(block);
        }
        (ports == 0).then_some(batch)
    }

    /// All its ports, including the receiver's.
    pub(super) fn list_ports(&self) -> impl Iterator<Item = PortId> {
        self.blocks.iter().flat_map(Block::ports).map(|(_, port)| port)
    }

    /// The other nodes, each with its number of ports.
    pub(super) fn list_remote_nodes(&self) -> impl Iterator<Item = (&[u8], usize)> {
        let mut rest: &[u8] = &self.nodes;
        let mut end = 0;
        std::iter::from_fn(move || take_node(&mut rest)).filter(move |(_, count)| {
            end += count;
            end != self.own.end
        })
    }

    /// The blocks with ports on other nodes. Only those ports are live.
    pub(super) fn list_remote_blocks(&self) -> impl Iterator<Item = Block> {
        let mut end = 0;
        self.blocks.iter().cloned().filter_map(move |mut block| {
            let start = end;
            end += block.live.count_ones() as usize;
            for position in self.own.start.max(start)..self.own.end.min(end) {
                block.live &= !(1_u32 << (position - start));
            }
            (block.live != 0).then_some(block)
        })
    }
}
