//! Verified reads of manifests, indexes and trailers.

use std::ops::Range;

use bytes::Bytes;
use driver::{Pack, PackHash, PackReader};

use crate::Result;
use crate::format::{self, FOOTER_BYTES, Hash, Header, Index, PackTable, Segment, corrupt, sha256};

/// Bounds the memory that a manifest or a damaged footer can claim. It suffices for the largest backup.
const MANIFEST_BYTES_MAX: u64 = 256 << 20;

/// A complete backup.
pub(crate) struct Manifest {
    pub(crate) header: Header,
    pub(crate) table: PackTable,
    /// In ascending order.
    pub(crate) segments: Vec<Segment>,
}

impl Manifest {
    pub(crate) async fn fetch(store: &dyn PackReader, hash: PackHash) -> Result<Manifest> {
        let data = verified(store, hash, 0..MANIFEST_BYTES_MAX, hash).await?;
        let (container, mut table) = (Pack { hash, bytes: data.len() as u64 }, PackTable::default());
        let (header, segments) = format::decode_manifest(data, container, &mut table)?;
        Ok(Manifest { header, table, segments })
    }

    pub(crate) fn segment(&self, number: u64) -> Option<&Segment> {
        self.segments.binary_search_by_key(&number, |segment| segment.number).ok().map(|at| &self.segments[at])
    }

    pub(crate) async fn index(&self, store: &dyn PackReader, segment: &Segment) -> Result<Index> {
        let pack = self.table.get(segment.index.pack).hash;
        self.table.decode_index(segment, verified(store, pack, segment.index.range(), segment.index.hash).await?)
    }
}

/// Reads a range that has the hash `expected`. If it has not, the pack is repaired from another replica.
async fn verified(store: &dyn PackReader, pack: PackHash, range: Range<u64>, expected: Hash) -> Result<Bytes> {
    for repair in [false, true] {
        let data = store.read(pack, range.clone(), repair).await?;
        if sha256(&data) == expected {
            return Ok(data);
        }
    }
    Err(corrupt("a checksum does not match"))
}

/// The trailer of a pack; `None` if it is damaged, or if the pack is a manifest.
pub(crate) async fn trailer(store: &dyn PackReader, pack: Pack) -> Result<Option<Bytes>> {
    let footer = store.read(pack.hash, pack.bytes.saturating_sub(FOOTER_BYTES)..pack.bytes, false).await?;
    let Some((hash, range)) = format::decode_footer(&footer, pack) else { return Ok(None) };
    if range.end - range.start > MANIFEST_BYTES_MAX {
        return Ok(None);
    }
    Ok(Some(store.read(pack.hash, range, false).await?).filter(|data| sha256(data) == hash))
}
