//! Selects the blocks that belong to a backup of the store, from the segment files of any replicas.
//!
//! These are the blocks up to the backup's head, each once. Entries of later blocks are either in the backup's records, or
//! describe changes that it lacks.

use std::ops::RangeInclusive;

use bytes::Bytes;
use store::{Entry, Key, Record};

use crate::block_set::BlockSet;
use crate::chain::Head;
use crate::replica::{first_block, segment_name};
use crate::segment::{self, Block};

/// The blocks of a backup, and those that were found so far. The default is that of a cell without a log.
#[derive(Clone, Debug, Default)]
pub struct BlockSelection {
    head: u64,
    retained: BlockSet,
    found: BlockSet,
}

/// Whether a file in a replica's folder is a segment.
pub fn is_segment(name: &str) -> bool {
    first_block(name).is_some()
}

impl BlockSelection {
    /// The selection for a backup, if this entry of it is the chain's head.
    pub fn of_head(key: &Key, entry: &Entry) -> Option<BlockSelection> {
        if !key.as_bytes().starts_with(Head::TABLE.as_bytes()) {
            return None;
        }
        let (head, _) = Head::decode_entry(entry).ok()?;
        Some(BlockSelection { head: head.header.number(), retained: head.retained(), found: BlockSet::default() })
    }

    /// The intact blocks in `content` that were not found before, as segment files with their names.
    pub fn select(&mut self, content: &Bytes) -> Vec<(String, Bytes)> {
        let mut blocks = segment::parse(content).blocks;
        blocks.retain(|block| {
            let number = block.header.number();
            let is_selected = number <= self.head && !self.found.contains(number);
            if is_selected {
                self.found.insert(number..=number);
            }
            is_selected
        });
        let follows =
            |before: &Block, block: &Block| block.header.number().checked_sub(1) == Some(before.header.number());
        blocks.chunk_by(follows).map(|run| (segment_name(run[0].header.number()), segment::encode(run))).collect()
    }

    /// The first blocks from `from` on that must exist and were not found.
    pub fn next_missing(&self, from: u64) -> Option<RangeInclusive<u64>> {
        self.retained.without(&self.found).not_below(from).ranges().next()
    }

    /// Names the missing blocks, if any. The head is exempt: its entries stay in the store until a replica has it.
    pub fn gaps(&self) -> Option<String> {
        let gaps = self.retained.without(&self.found).without(&BlockSet::from(self.head..=self.head));
        (!gaps.is_empty()).then(|| gaps.to_string())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::audit::state::v1::{BlockHeader, SignedHeader};

    use super::*;
    use crate::segment::Header;

    fn file(numbers: RangeInclusive<u64>) -> Bytes {
        let block = |number| {
            let body_sha256 = Bytes::copy_from_slice(&segment::sha256(&[]));
            let fields = BlockHeader { number, body_sha256, ..BlockHeader::default() };
            let signed = SignedHeader { header: fields.encode_to_vec().into(), signature: Bytes::new() };
            Block { header: Header { fields, signed: signed.encode_to_vec().into() }, body: Bytes::new() }
        };
        segment::encode(&numbers.map(block).collect::<Vec<_>>())
    }

    #[test]
    fn each_block_up_to_the_head_is_selected_once() {
        let mut selection = BlockSelection { head: 7, retained: BlockSet::from(1..=7), found: BlockSet::default() };
        let torn = file(3..=5).slice(..file(3..=5).len() - 1);
        assert_eq!(selection.select(&torn), [(segment_name(3), file(3..=4))]);
        assert_eq!((selection.next_missing(0), selection.next_missing(3)), (Some(1..=2), Some(5..=7)));
        assert_eq!(selection.gaps().as_deref(), Some("blocks 0.1 to 0.2, 0.5 to 0.6"));
        assert_eq!(selection.select(&file(1..=9)), [(segment_name(1), file(1..=2)), (segment_name(5), file(5..=7))]);
        assert_eq!((selection.next_missing(0), selection.gaps()), (None, None));
    }
}
