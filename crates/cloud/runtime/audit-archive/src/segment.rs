//! The format of a segment file: a sequence of blocks. Integers are little endian.
//!
//! ```text
//! block:  FF 'M' 'A' '1' | size of the header (u32) | its CRC-32 (u32) | SignedHeader | body
//! body:   one record for each entry
//! record: size of the value (u32) | CRC-32 of the sequence number (u64) and the value | value
//! ```
//!
//! A value is the entry as it was in the store: a version byte and a protobuf message. The checksums only locate
//! damage. The proof is the SHA-256 of the body in the signed header.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use pki::Role;
use prost::Message;
use proto::audit::state::v1::{BlockHeader, SignedHeader};
use signing::{Domain, Signature, Signer, Verifier};

use crate::block_set::label;

/// The start of a block. Its first byte cannot occur in text.
const MAGIC: &[u8; 4] = b"\xffMA1";
const FRAME_BYTES: usize = 12;
/// The size of a record without its value.
pub(crate) const RECORD_BYTES: usize = 8;

/// A SHA-256.
pub(crate) type Hash = [u8; 32];

pub(crate) fn sha256(bytes: &[u8]) -> Hash {
    let mut hash = [0; 32];
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    hash
}

/// A block's header, decoded and in the form that is stored and hashed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Header {
    pub(crate) fields: BlockHeader,
    pub(crate) signed: Bytes,
}

impl Header {
    pub(crate) fn sign(fields: BlockHeader, signer: &Signer) -> Header {
        let header = fields.encode_to_vec();
        let signature = signer.sign(Domain::AuditSegment, &header).encode_to_vec();
        let signed = SignedHeader { header: header.into(), signature: signature.into() };
        Header { fields, signed: signed.encode_to_vec().into() }
    }

    pub(crate) fn decode(signed: Bytes) -> Result<Header, prost::DecodeError> {
        Ok(Header { fields: BlockHeader::decode(SignedHeader::decode(signed.clone())?.header)?, signed })
    }

    pub(crate) fn number(&self) -> u64 {
        self.fields.number
    }

    /// The block's hash, which its successor records.
    pub(crate) fn hash(&self) -> Hash {
        sha256(&self.signed)
    }

    /// The sequence number of the entry after the block.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.fields.first_sequence.saturating_add(self.fields.entries.into())
    }

    /// The size of the whole block in a file.
    pub(crate) fn block_bytes(&self) -> usize {
        FRAME_BYTES + self.signed.len() + self.fields.body_bytes as usize
    }

    /// Checks that a coordinator of this cell signed it.
    pub(crate) fn check_signature(&self, verifier: &Verifier) -> Result<(), String> {
        let signed = SignedHeader::decode(self.signed.clone()).map_err(|error| error.to_string())?;
        let signature = Signature::decode(signed.signature).map_err(|error| error.to_string())?;
        let signer = verifier.verify(Domain::AuditSegment, &signed.header, &signature).map_err(|it| it.to_string())?;
        let is_coordinator = [Role::Control, Role::Coordinator].contains(&signer.identity.role);
        if is_coordinator { Ok(()) } else { Err(format!("the signer {} is not a coordinator", signer.identity)) }
    }
}

/// One batch of entries.
#[derive(Clone, Debug, PartialEq)]
pub struct Block {
    pub(crate) header: Header,
    pub(crate) body: Bytes,
}

/// One entry in a block.
pub(crate) struct EntryRecord<'a> {
    pub(crate) sequence: u64,
    pub(crate) value: &'a [u8],
    checksum: u32,
}

impl EntryRecord<'_> {
    pub(crate) fn is_intact(&self) -> bool {
        checksum(self.sequence, self.value) == self.checksum
    }
}

fn checksum(sequence: u64, value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&sequence.to_le_bytes());
    hasher.update(value);
    hasher.finalize()
}

/// A size within a block, which has a few MiB at most.
pub(crate) fn size(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The body of a block with these values.
pub(crate) fn body<'a>(first_sequence: u64, values: impl Iterator<Item = &'a [u8]> + Clone) -> Bytes {
    // Each growth of a buffer of megabytes would copy it into new pages.
    let mut body = BytesMut::with_capacity(values.clone().map(|value| RECORD_BYTES + value.len()).sum());
    for (value, sequence) in values.zip(first_sequence..=u64::MAX) {
        body.put_u32_le(size(value.len()));
        body.put_u32_le(checksum(sequence, value));
        body.put_slice(value);
    }
    body.freeze()
}

fn records<'a>(header: &Header, mut body: &'a [u8]) -> impl Iterator<Item = EntryRecord<'a>> + use<'a> {
    (header.fields.first_sequence..header.next_sequence()).map_while(move |sequence| {
        let (size, checksum) = (body.try_get_u32_le().ok()?, body.try_get_u32_le().ok()?);
        let (value, rest) = body.split_at_checked(size as usize)?;
        body = rest;
        Some(EntryRecord { sequence, value, checksum })
    })
}

impl Block {
    /// Its entries. They end early in a damaged block.
    pub(crate) fn records(&self) -> impl Iterator<Item = EntryRecord<'_>> {
        records(&self.header, &self.body)
    }

    /// Whether the body is the one that the header describes.
    pub(crate) fn is_intact(&self) -> bool {
        self.header.fields.body_sha256 == sha256(&self.body)[..]
    }
}

/// Blocks as they are in a file.
pub fn encode(blocks: &[Block]) -> Bytes {
    let mut out = BytesMut::with_capacity(blocks.iter().map(|block| block.header.block_bytes()).sum());
    for Block { header, body } in blocks {
        out.put_slice(MAGIC);
        out.put_u32_le(size(header.signed.len()));
        out.put_u32_le(crc32fast::hash(&header.signed));
        out.put_slice(&header.signed);
        out.put_slice(body);
    }
    out.freeze()
}

/// Bytes of a file that are not an intact block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The block, if its header is readable.
    pub block: Option<u64>,
    /// The location and the kind of the damage.
    pub description: String,
}

/// The content of a file.
#[derive(Debug, Default)]
pub struct ParsedSegment {
    /// Its blocks, in the file's order.
    pub blocks: Vec<Block>,
    /// The parts between and after them.
    pub damage: Vec<Damage>,
    /// The end of the last block.
    pub end: usize,
}

/// Reads all intact blocks, also those after damage.
pub fn parse(content: &Bytes) -> ParsedSegment {
    parse_checking(content, Block::is_intact)
}

/// As [`parse`], without comparing bodies with their hashes: for queries.
pub(crate) fn parse_unverified(content: &Bytes) -> ParsedSegment {
    parse_checking(content, |_| true)
}

fn parse_checking(content: &Bytes, is_intact: fn(&Block) -> bool) -> ParsedSegment {
    let (mut parsed, mut offset) = (ParsedSegment::default(), 0);
    while offset < content.len() {
        match block_at(content, offset, is_intact) {
            Ok(block) => {
                offset += block.header.block_bytes();
                parsed.end = offset;
                parsed.blocks.push(block);
            }
            Err(damage) => {
                parsed.damage.push(damage);
                let next = content[offset + 1..].windows(MAGIC.len()).position(|bytes| bytes == MAGIC);
                offset = next.map_or(content.len(), |skipped| offset + 1 + skipped);
            }
        }
    }
    parsed
}

fn header_at(content: &Bytes, offset: usize) -> Option<Header> {
    let mut rest = content[offset..].strip_prefix(MAGIC)?;
    let (size, checksum) = (rest.try_get_u32_le().ok()?, rest.try_get_u32_le().ok()?);
    let signed = rest.get(..size as usize).filter(|signed| crc32fast::hash(signed) == checksum)?;
    Header::decode(content.slice_ref(signed)).ok()
}

fn block_at(content: &Bytes, offset: usize, is_intact: fn(&Block) -> bool) -> Result<Block, Damage> {
    let no_header = || Damage { block: None, description: format!("byte {offset}: no valid block header") };
    let header = header_at(content, offset).ok_or_else(no_header)?;
    let (start, end) = (offset + FRAME_BYTES + header.signed.len(), offset + header.block_bytes());
    let block = Block { header, body: content.slice(start..end.min(content.len())) };
    if end <= content.len() && is_intact(&block) {
        return Ok(block);
    }
    let Block { header, body } = &block;
    let (first, next) = (header.fields.first_sequence, header.next_sequence());
    let changed = first + records(header, body).take_while(EntryRecord::is_intact).count() as u64;
    let cause = match changed < next {
        true => format!("entry {changed} was edited, removed or reordered"),
        false => format!("entries {first} to {} differ from their signed hash", next.saturating_sub(1)),
    };
    let description = format!("byte {offset}, block {}: {cause}", label(header.number()));
    Err(Damage { block: Some(header.number()), description })
}
