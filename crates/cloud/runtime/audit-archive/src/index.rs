//! The index of a segment file: a summary, and a Bloom filter of its terms. It is derived from the file alone.
//!
//! A query reads a segment only if the summary's time range and the Bloom filter permit a match.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::block_set::split;
use crate::filter::{self, Field, Filter};
use crate::segment::{Block, Hash, ParsedSegment};

const MAGIC: &[u8; 4] = b"\xffMI2";
/// The size of an index without its Bloom filter.
pub(crate) const SUMMARY_BYTES: usize = MAGIC.len() + 7 * 8 + 32;
/// With [`PROBES`], about one in a thousand lookups is a false positive.
const BYTES_PER_TERM: usize = 2;
const PROBES: u64 = 6;

/// The properties of a segment file that a replica has in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The size of the file.
    pub(crate) size: u64,
    /// The end of its last intact block.
    pub(crate) end: u64,
    /// The highest block number; 0 if it has no block.
    pub(crate) last: u64,
    pub(crate) last_hash: Hash,
    /// The sequence number after the last entry.
    pub(crate) next_sequence: u64,
    /// When the last block was chained.
    pub(crate) chained_us: u64,
    /// The range of the entries' times.
    pub(crate) earliest_us: u64,
    pub(crate) latest_us: u64,
}

impl Summary {
    pub(crate) const EMPTY: Summary = Summary {
        size: 0,
        end: 0,
        last: 0,
        last_hash: [0; 32],
        next_sequence: 0,
        chained_us: 0,
        earliest_us: u64::MAX,
        latest_us: 0,
    };

    /// Accounts for a block's content, but not its size, and visits its terms.
    pub(crate) fn add(&mut self, block: &Block, mut visit: impl FnMut(Field, &[u8])) {
        let header = &block.header;
        if header.number() > self.last {
            (self.last, self.last_hash) = (header.number(), header.hash());
            (self.next_sequence, self.chained_us) = (header.next_sequence(), header.fields.chained_us);
        }
        for record in block.records() {
            let at_us = filter::terms(record.value, &mut visit).map_or(header.fields.chained_us, |it| it.at_us);
            (self.earliest_us, self.latest_us) = (self.earliest_us.min(at_us), self.latest_us.max(at_us));
        }
    }

    /// Reads the start of an index.
    pub(crate) fn decode(index: &[u8]) -> Option<Summary> {
        let mut rest = index.get(..SUMMARY_BYTES)?.strip_prefix(MAGIC)?;
        let [size, end, last, next_sequence, chained_us, earliest_us, latest_us] = [(); 7].map(|()| rest.get_u64_le());
        let last_hash = rest.try_into().ok()?;
        Some(Summary { size, end, last, last_hash, next_sequence, chained_us, earliest_us, latest_us })
    }
}

/// The summary and the index of a file of `size` bytes, whose name says that it starts with block `first`.
pub(crate) fn build(first: u64, size: usize, parsed: &ParsedSegment) -> (Summary, Bytes) {
    let mut summary = Summary { size: size as u64, end: parsed.end as u64, ..Summary::EMPTY };
    let mut terms = Vec::new();
    let belongs = |number: u64| number >= first && split(number).0 == split(first).0;
    for block in parsed.blocks.iter().filter(|block| belongs(block.header.number())) {
        summary.add(block, |field, term| terms.push(hash(field, term)));
    }
    terms.sort_unstable();
    terms.dedup();
    let mut bloom = vec![0_u8; (terms.len() * BYTES_PER_TERM).max(64)];
    for term in terms {
        probes(term, bloom.len()).for_each(|(byte, bit)| bloom[byte] |= bit);
    }
    let Summary { size, end, last, last_hash, next_sequence, chained_us, earliest_us, latest_us } = summary;
    let mut index = BytesMut::from(&MAGIC[..]);
    for number in [size, end, last, next_sequence, chained_us, earliest_us, latest_us] {
        index.put_u64_le(number);
    }
    index.put_slice(&last_hash);
    index.put_slice(&bloom);
    (summary, index.freeze())
}

/// Whether the segment of `index` may contain the filter's terms.
pub(crate) fn may_match(index: &[u8], filter: &Filter) -> bool {
    let Some(bloom) = index.get(SUMMARY_BYTES..).filter(|bloom| !bloom.is_empty()) else { return true };
    let may_occur =
        |field, term: &str| probes(hash(field, term.as_bytes()), bloom.len()).all(|(byte, bit)| bloom[byte] & bit != 0);
    let may_match = |field: Field, term: &str| {
        may_occur(field, term)
            || (field == Field::User && filter::qualified_names(term).any(|(name, _)| may_occur(field, name)))
    };
    filter.conditions().all(|(field, terms)| terms.iter().any(|term| may_match(field, term)))
}

/// FNV-1a of the field and the term's ASCII characters in lower case. So it ignores letter case without depending on a
/// version of Unicode.
fn hash(field: Field, term: &[u8]) -> u64 {
    let bytes = std::iter::once(field as u8).chain(term.iter().map(u8::to_ascii_lowercase).filter(u8::is_ascii));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The bytes and bits of a term, by double hashing.
fn probes(hash: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let step = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    (0..PROBES).map(move |probe| {
        let bit = (hash ^ (hash >> 32)).wrapping_add(probe * step) % (bytes as u64 * 8);
        ((bit / 8) as usize, 1 << (bit % 8))
    })
}
