//! The stored form of manifests, trailers and indexes. Pure.
//!
//! In memory, a pack is a position in a [`PackTable`]. Each stored message has a table of its own.
//!
//! ```text
//! pack:  chunks, index, chunks, index, …, trailer, SHA-256 of the trailer, length of the trailer (4 bytes)
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use driver::{CaptureId, DriverError, Extents, Pack, PackHash, failure};
use prost::Message;
use proto::agent::state::v1 as stored;

use crate::Result;

pub(crate) const CHUNK_BYTES: usize = 64 << 10;
pub(crate) const SEGMENT_CHUNKS: u32 = 4096;
pub(crate) const SEGMENT_BYTES: u64 = CHUNK_BYTES as u64 * SEGMENT_CHUNKS as u64;
/// The hash and the length of a trailer.
pub(crate) const FOOTER_BYTES: u64 = 36;
const VERSION: u32 = 1;
/// Several times the size of the largest index.
const STORED_BYTES_MAX: u32 = 1 << 20;

const _: () = assert!(SEGMENT_BYTES == Extents::REGION_BYTES, "a segment is planned from one region");

pub(crate) type Hash = [u8; 32];
/// A position in a [`PackTable`].
pub(crate) type PackId = u32;
/// The chunks of a segment, by position.
pub(crate) type Index = BTreeMap<u32, Chunk>;

pub(crate) fn sha256(data: &[u8]) -> Hash {
    hash_of(ring::digest::digest(&ring::digest::SHA256, data))
}

pub(crate) fn hash_of(digest: ring::digest::Digest) -> Hash {
    digest.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

pub(crate) fn corrupt(why: &str) -> DriverError {
    DriverError::Refused(failure!(ImageDataDamaged, "the backup is corrupt: {why}"))
}

/// The offset on the disk of the chunk at this position.
pub(crate) fn disk_offset(segment: u64, position: u32) -> u64 {
    segment * SEGMENT_BYTES + u64::from(position) * CHUNK_BYTES as u64
}

/// A stored chunk or index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) hash: Hash,
    pub(crate) pack: PackId,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

impl Chunk {
    pub(crate) fn range(&self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.length)
    }
}

/// A segment that has data.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) index: Chunk,
    pub(crate) chunks: u32,
    /// The bytes that it uses in each pack, with those of its index.
    pub(crate) usage: Vec<(PackId, u32)>,
}

impl Segment {
    pub(crate) fn new(number: u64, index: Chunk, chunks: &Index) -> Segment {
        let distinct: BTreeMap<(PackId, u64), u32> =
            chunks.values().chain([&index]).map(|chunk| ((chunk.pack, chunk.offset), chunk.length)).collect();
        let mut usage: BTreeMap<PackId, u32> = BTreeMap::new();
        for ((pack, _), length) in distinct {
            *usage.entry(pack).or_default() += length;
        }
        Segment { number, index, chunks: chunks.len() as u32, usage: usage.into_iter().collect() }
    }
}

/// The packs that a backup refers to.
#[derive(Clone, Default)]
pub(crate) struct PackTable {
    /// `None`: the pack is being written.
    packs: Vec<Option<Pack>>,
    by_hash: BTreeMap<PackHash, PackId>,
}

impl PackTable {
    /// Adds a pack whose hash is not known yet.
    pub(crate) fn open(&mut self) -> PackId {
        self.packs.push(None);
        self.packs.len() as PackId - 1
    }

    pub(crate) fn close(&mut self, id: PackId, pack: Pack) {
        self.packs[id as usize] = Some(pack);
        self.by_hash.insert(pack.hash, id);
    }

    pub(crate) fn get(&self, id: PackId) -> Pack {
        self.packs[id as usize].expect("only the writer refers to an open pack")
    }

    fn intern(&mut self, pack: Pack) -> PackId {
        if let Some(id) = self.by_hash.get(&pack.hash) {
            return *id;
        }
        let id = self.open();
        self.close(id, pack);
        id
    }

    pub(crate) fn encode_index(&self, chunks: &Index) -> Vec<u8> {
        let mut references = References::default();
        let chunks = chunks.iter().map(|(position, chunk)| references.chunk(*position, chunk)).collect();
        stored::BackupIndex { packs: references.packs(self), chunks }.encode_to_vec()
    }

    /// Decodes the index of `segment`, whose packs are in this table.
    pub(crate) fn decode_index(&self, segment: &Segment, data: Bytes) -> Result<Index> {
        let index = stored::BackupIndex::decode(data).map_err(|_| corrupt("an index cannot be decoded"))?;
        let find = |pack: &stored::BackupPack| match pack.sha256.is_empty() {
            true => Ok(segment.index.pack),
            false => self.by_hash.get(&pack.sha256[..]).copied().ok_or_else(|| corrupt("a pack is not listed")),
        };
        let ids = index.packs.iter().map(find).collect::<Result<Vec<_>>>()?;
        let decode = |chunk: &stored::BackupChunk| match chunk.position < SEGMENT_CHUNKS {
            true => Ok((chunk.position, decode_chunk(chunk, &ids)?)),
            false => Err(corrupt("a chunk is outside its segment")),
        };
        index.chunks.iter().map(decode).collect()
    }
}

/// The table of one stored message.
#[derive(Default)]
struct References {
    order: Vec<PackId>,
    positions: BTreeMap<PackId, u32>,
}

impl References {
    fn position(&mut self, pack: PackId) -> u32 {
        *self.positions.entry(pack).or_insert_with(|| {
            self.order.push(pack);
            self.order.len() as u32 - 1
        })
    }

    fn chunk(&mut self, position: u32, chunk: &Chunk) -> stored::BackupChunk {
        let (sha256, pack) = (Bytes::copy_from_slice(&chunk.hash), self.position(chunk.pack));
        stored::BackupChunk { position, sha256, pack, offset: chunk.offset, length: chunk.length }
    }

    fn packs(&self, table: &PackTable) -> Vec<stored::BackupPack> {
        let encode = |pack: Pack| stored::BackupPack { sha256: pack.hash.to_vec().into(), size_bytes: pack.bytes };
        self.order.iter().map(|id| table.packs[*id as usize].map(encode).unwrap_or_default()).collect()
    }
}

fn decode_hash(hash: &[u8]) -> Result<Hash> {
    hash.try_into().map_err(|_| corrupt("a hash has the wrong length"))
}

fn decode_pack(position: u32, ids: &[PackId]) -> Result<PackId> {
    ids.get(position as usize).copied().ok_or_else(|| corrupt("a pack is not listed"))
}

fn decode_chunk(chunk: &stored::BackupChunk, ids: &[PackId]) -> Result<Chunk> {
    let stored::BackupChunk { offset, length, .. } = *chunk;
    if length > STORED_BYTES_MAX || offset > u64::MAX / 2 {
        return Err(corrupt("a chunk is outside its pack"));
    }
    Ok(Chunk { hash: decode_hash(&chunk.sha256)?, pack: decode_pack(chunk.pack, ids)?, offset, length })
}

/// The fields of a manifest or a trailer besides its segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) capture: CaptureId,
    pub(crate) disk_bytes: u64,
    /// The segment numbers that it covers.
    pub(crate) covers: Range<u64>,
}

/// Encodes a manifest or a trailer.
pub(crate) fn encode_manifest(header: &Header, segments: &[Segment], table: &PackTable) -> Vec<u8> {
    let mut references = References::default();
    let encode = |segment: &Segment| stored::BackupSegment {
        number: segment.number,
        index: Some(references.chunk(0, &segment.index)),
        chunks: segment.chunks,
        packs: segment.usage.iter().map(|(pack, _)| references.position(*pack)).collect(),
        used_bytes: segment.usage.iter().map(|(_, bytes)| *bytes).collect(),
    };
    let segments = segments.iter().map(encode).collect();
    let manifest = stored::BackupManifest {
        version: VERSION,
        disk_bytes: header.disk_bytes,
        capture: Bytes::copy_from_slice(header.capture.as_uuid().as_bytes()),
        packs: references.packs(table),
        segments,
        start: header.covers.start,
        end: header.covers.end,
    };
    manifest.encode_to_vec()
}

/// Decodes the manifest or the trailer that is stored in `container`, and adds its packs to `table`.
pub(crate) fn decode_manifest(data: Bytes, container: Pack, table: &mut PackTable) -> Result<(Header, Vec<Segment>)> {
    let manifest = stored::BackupManifest::decode(data).map_err(|_| corrupt("its manifest cannot be decoded"))?;
    if manifest.version != VERSION {
        let version = manifest.version;
        return Err(DriverError::refused(format!("the backup has format version {version}: upgrade this node")));
    }
    let capture = node_spec::message::id(&manifest.capture).map_err(|_| corrupt("its manifest has no capture"))?;
    let (capture, disk_bytes) = (CaptureId::from_uuid(capture), manifest.disk_bytes);
    let mut ids = Vec::new();
    for pack in &manifest.packs {
        ids.push(table.intern(match pack.sha256.is_empty() {
            true => container,
            false => Pack { hash: decode_hash(&pack.sha256)?, bytes: pack.size_bytes },
        }));
    }
    let mut segments: Vec<Segment> = Vec::with_capacity(manifest.segments.len());
    for segment in manifest.segments {
        let is_in_order = segments.last().is_none_or(|last| last.number < segment.number);
        if !is_in_order || segment.number >= disk_bytes.div_ceil(SEGMENT_BYTES) {
            return Err(corrupt("a segment is misplaced"));
        }
        let usage = segment.packs.iter().zip(&segment.used_bytes);
        segments.push(Segment {
            number: segment.number,
            index: decode_chunk(&segment.index.unwrap_or_default(), &ids)?,
            chunks: segment.chunks,
            usage: usage.map(|(pack, bytes)| Ok((decode_pack(*pack, &ids)?, *bytes))).collect::<Result<_>>()?,
        });
    }
    Ok((Header { capture, disk_bytes, covers: manifest.start..manifest.end }, segments))
}

/// The end of a pack with this trailer.
pub(crate) fn with_footer(mut trailer: Vec<u8>) -> Vec<u8> {
    let (hash, length) = (sha256(&trailer), trailer.len() as u32);
    trailer.extend(hash.into_iter().chain(length.to_be_bytes()));
    trailer
}

/// The hash and the range of the trailer of `pack`; `None` if `footer` is not one.
pub(crate) fn decode_footer(footer: &[u8], pack: Pack) -> Option<(Hash, Range<u64>)> {
    let (hash, length) = footer.split_first_chunk::<32>()?;
    let end = pack.bytes.checked_sub(FOOTER_BYTES)?;
    Some((*hash, end.checked_sub(u32::from_be_bytes(length.try_into().ok()?).into())?..end))
}
