//! The chain's head in the store, and the decision about the next block.
//!
//! Every header states which blocks must exist. Expiry and a restore without the files change that statement under a
//! signature, which distinguishes them from tampering.

use audit_log::StoredEntry;
use bytes::Bytes;
use proto::audit::state::v1::{self as stored, BlockHeader};
use signing::Signer;
use store::{About, DecodeError, Key, Reader, Record, RecordLimit, Redaction, Revision, WrittenBy};

use crate::block_set::{self, BlockSet};
use crate::replica::Segment;
use crate::retention::Retention;
use crate::segment::{self, Block, Header, RECORD_BYTES};

/// The limit on a block's keys, so that the head fits into one value of the store.
const KEYS_BYTES_MAX: usize = 192 << 10;
/// The limit on a block's body, so that it fits into one RPC message.
const BODY_BYTES_MAX: usize = 2 << 20;
/// A segment ends at this size, or at midnight UTC.
const SEGMENT_BYTES: u64 = 2 << 20;
pub(crate) const DAY_US: u64 = 86_400_000_000;

/// The newest block. The next block's commit replaces the record, and nothing removes it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Head {
    pub(crate) header: Header,
    /// The keys of its entries, without the table's prefix.
    keys: Vec<Bytes>,
    store_generation: u64,
}

impl Head {
    pub(crate) const ID: &'static str = "chain";

    /// The blocks that must exist.
    pub(crate) fn retained(&self) -> BlockSet {
        BlockSet::from_stored(&self.header.fields.retained)
    }

    /// The blocks that were absent after a restore.
    pub(crate) fn lost(&self) -> BlockSet {
        BlockSet::from_stored(&self.header.fields.lost)
    }
}

impl Record for Head {
    const TABLE: &'static str = "audit/head/";
    const ABOUT: About<Head> =
        About::new("audit log head", WrittenBy::Cell, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::Head;
    type Id = str;

    fn id(&self) -> String {
        Head::ID.to_owned()
    }

    fn to_stored(&self) -> stored::Head {
        let Head { header, keys, store_generation } = self;
        stored::Head { signed_header: header.signed.clone(), keys: keys.clone(), store_generation: *store_generation }
    }

    fn from_stored(stored: stored::Head) -> Result<Head, String> {
        let header = Header::decode(stored.signed_header).map_err(|error| error.to_string())?;
        Ok(Head { header, keys: stored.keys, store_generation: stored.store_generation })
    }
}

/// An entry in the store.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) key: Key,
    pub(crate) value: Bytes,
    created: Revision,
}

/// The log's records in one state of the store.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) head: Option<(Head, Revision)>,
    pub(crate) store_generation: u64,
    /// The head's entries that are still in the store, in the block's order.
    pub(crate) chained: Vec<Pending>,
    /// Other entries, in the order of their commits.
    pub(crate) unchained: Vec<Pending>,
}

impl Snapshot {
    /// Reads the head's entries, and at most `most` of the others that were committed up to `through`.
    pub(crate) fn read(reader: &Reader<'_>, through: Revision, most: usize) -> Result<Snapshot, DecodeError> {
        let head = reader.get::<Head>(Head::ID)?;
        let keys = head.iter().flat_map(|(head, _)| &head.keys);
        let mut positions: Vec<(&[u8], usize)> = keys.enumerate().map(|(at, key)| (&key[..], at)).collect();
        // The keys are nearly in order, which this sort exploits. They are then merged with the range.
        positions.sort();
        let (mut chained, mut unchained) = (vec![None; positions.len()], Vec::new());
        let mut positions = positions.into_iter().peekable();
        for (key, entry) in reader.range(StoredEntry::all()) {
            let value = || entry.record().cloned().unwrap_or_default();
            let pending = || Pending { key: key.clone(), value: value(), created: entry.created };
            let suffix = &key.as_bytes()[StoredEntry::TABLE.len()..];
            while positions.next_if(|(deleted, _)| *deleted < suffix).is_some() {}
            match positions.next_if(|(listed, _)| *listed == suffix) {
                Some((_, position)) => chained[position] = Some(pending()),
                None if unchained.len() < most && entry.created <= through => unchained.push(pending()),
                None if unchained.len() >= most && positions.peek().is_none() => break,
                None => {}
            }
        }
        unchained.sort_by_key(|entry| entry.created);
        let store_generation = reader.revision().generation().as_u64();
        Ok(Snapshot { head, store_generation, chained: chained.into_iter().flatten().collect(), unchained })
    }

    pub(crate) fn head(&self) -> Option<&Head> {
        self.head.as_ref().map(|(head, _)| head)
    }

    /// Whether the cell was restored or copied since the head was chained.
    pub(crate) fn is_restored(&self) -> bool {
        self.head().is_some_and(|head| head.store_generation != self.store_generation)
    }

    /// Whether the deletion of the head's entries has begun, which proves that a replica stored the block.
    pub(crate) fn is_partly_deleted(&self) -> bool {
        self.head().is_some_and(|head| self.chained.len() < head.keys.len())
    }

    /// The head's block, if its entries are complete and unchanged.
    pub(crate) fn head_block(&self) -> Option<Block> {
        let header = self.head().filter(|_| !self.is_partly_deleted())?.header.clone();
        let body = segment::body(header.fields.first_sequence, self.chained.iter().map(|entry| &entry.value[..]));
        Some(Block { header, body }).filter(Block::is_intact)
    }
}

/// The inputs of the next block.
pub(crate) struct Proposal<'a> {
    pub(crate) snapshot: &'a Snapshot,
    /// The candidates. The block takes as many as fit.
    pub(crate) entries: &'a [Pending],
    /// The local files, as they were before the snapshot was read.
    pub(crate) segments: &'a [Segment],
    /// Whether the head's signature is invalid. The next block then preserves the evidence: it starts a segment, which
    /// makes verification check that signature, and it lists the head as a block that must exist.
    pub(crate) is_head_forged: bool,
    pub(crate) now_us: u64,
    pub(crate) retention: Retention,
}

impl Proposal<'_> {
    /// The signed successor of the snapshot's head.
    pub(crate) fn sign(&self, signer: &Signer) -> Head {
        let (mut keys, mut keys_bytes, mut body_bytes) = (Vec::new(), 0, 0);
        for entry in self.entries {
            let key = entry.key.to_bytes().slice(StoredEntry::TABLE.len()..);
            // Protobuf adds a tag and a length.
            keys_bytes += key.len() + 3;
            body_bytes += RECORD_BYTES + entry.value.len();
            if keys_bytes > KEYS_BYTES_MAX || body_bytes > BODY_BYTES_MAX {
                break;
            }
            keys.push(key);
        }
        let mut fields = self.position();
        self.record_retention(&mut fields);
        let values = self.entries[..keys.len()].iter().map(|entry| &entry.value[..]);
        let body = segment::body(fields.first_sequence, values);
        (fields.entries, fields.body_bytes) = (segment::size(keys.len()), segment::size(body.len()));
        fields.body_sha256 = Bytes::copy_from_slice(&segment::sha256(&body));
        Head { header: Header::sign(fields, signer), keys, store_generation: self.snapshot.store_generation }
    }

    /// A header with the block's number and links.
    fn position(&self) -> BlockHeader {
        let before = self.snapshot.head().map(|head| &head.header);
        let local = self.segments.last().map(|segment| &segment.summary);
        let previous_number = before.map_or(0, Header::number);
        let highest = previous_number.max(local.map_or(0, |summary| summary.last));
        let sequences = before.map(Header::next_sequence).into_iter().chain(local.map(|it| it.next_sequence));
        let (number, segment_offset) = match before {
            Some(before) if highest == previous_number && !self.snapshot.is_restored() => {
                let offset = before.fields.segment_offset.saturating_add(before.block_bytes() as u64);
                let is_same_day = before.fields.chained_us / DAY_US == self.now_us / DAY_US;
                let continues_segment = is_same_day && offset < SEGMENT_BYTES && !self.is_head_forged;
                (previous_number.saturating_add(1), if continues_segment { offset } else { 0 })
            }
            // Blocks after the head may exist, so their numbers are not used again.
            Some(_) | None => {
                let unused = if highest == 0 { 0 } else { block_set::split(highest).0 + 1 };
                (block_set::number(unused.max(self.snapshot.store_generation), 1), 0)
            }
        };
        BlockHeader {
            number,
            previous_number,
            previous_hash: before.map(|before| Bytes::copy_from_slice(&before.hash())).unwrap_or_default(),
            first_sequence: sequences.max().unwrap_or(1),
            chained_us: self.now_us,
            segment_offset,
            ..BlockHeader::default()
        }
    }

    fn record_retention(&self, fields: &mut BlockHeader) {
        let (mut retained, mut lost) = (BlockSet::default(), BlockSet::default());
        if let Some(head) = self.snapshot.head() {
            (retained, lost) = (head.retained(), head.lost());
            fields.expired_below = head.header.fields.expired_below;
            fields.expired_before_us = head.header.fields.expired_before_us;
        }
        // The signed number must confirm the restore: the record's own generation is not signed.
        if self.snapshot.is_restored() && block_set::split(fields.previous_number).0 < self.snapshot.store_generation {
            let present: BlockSet = self.segments.iter().map(|it| it.first..=it.summary.last).collect();
            lost = lost.union(&retained.without(&present));
            retained = retained.without(&lost);
        }
        if self.is_head_forged {
            retained.insert(fields.previous_number..=fields.previous_number);
            fields.expired_below = fields.expired_below.min(fields.previous_number);
        }
        for expired in self.retention.expired(self.segments).iter().filter(|segment| self.retention.is_over(segment)) {
            fields.expired_below = fields.expired_below.max(expired.summary.last.saturating_add(1));
            fields.expired_before_us = fields.expired_before_us.max(expired.summary.chained_us + 1);
        }
        retained.insert(fields.number..=fields.number);
        fields.retained = retained.not_below(fields.expired_below).to_stored();
        fields.lost = lost.not_below(fields.expired_below).to_stored();
    }
}
