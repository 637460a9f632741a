//! Reads the backups of root disks that release 0.3.0 and earlier ones have stored in shared chunks.
//!
//! Readers get the same bytes as from a single blob. Each chunk is verified against its hash, so a damaged replica is
//! skipped for another, and the read fails if there is none.

use std::ops::Range;
use std::sync::Arc;

use blobstore::blobs::{Blob, BlobError, run_blocking};
use blobstore::chunks::{Extent, Table, name_of};
use blobstore::relay::relay;
use blobstore::{BlobRef, Sha256};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::image::Image;
use crate::service::{IN_CHUNKS, Images};

/// Chunks per read, and the number of reads buffered ahead: 8 MiB of memory.
const EXTENT_CHUNKS: u32 = 32;
const EXTENTS_AHEAD: usize = 4;

impl Images {
    async fn table(&self, blob: BlobRef) -> Result<Table, BlobError> {
        let refused = |reason: String| damaged(blob.hash, &format!("the table of a backup {reason}"));
        let bytes = self.read_verified(blob.hash, 0..blob.size_bytes, move |bytes| name_of(bytes) == blob).await;
        Table::decode(bytes.map_err(refused)?).map_err(|reason| refused(format!("is invalid: {reason}")))
    }

    /// Reads a range of a blob and verifies it, trying other replicas if one is damaged.
    async fn read_verified(
        &self,
        hash: Sha256,
        range: Range<u64>,
        is_valid: impl Fn(&[u8]) -> bool + Clone + Send + 'static,
    ) -> Result<Bytes, String> {
        let (size, unreadable) = (range.end - range.start, |error: BlobError| format!("cannot be read: {error}"));
        let nearest = self.open_single(hash, Some(range.clone())).await.map_err(unreadable)?;
        let mut found = collect_bytes(nearest.bytes, size).await;
        for peer in self.sources(hash, &[]).await.map_err(unreadable)?.into_iter().map(Some).chain([None]) {
            if let Ok(bytes) = &found {
                let (bytes, is_valid) = (bytes.clone(), is_valid.clone());
                if run_blocking(move || is_valid(&bytes)).await.map_err(|error| error.to_string())? {
                    break;
                }
                tracing::error!(blob = %hash, "a replica of a blob is damaged");
            }
            let Some(peer) = peer else { return Err(found.map_or_else(unreadable, |_| "is damaged".to_owned())) };
            found = collect_bytes(relay(&self.world, &self.context.peers, hash, range.clone(), &[peer]), size).await;
        }
        found.map_err(unreadable)
    }

    /// An image that stores this data in chunks.
    pub(crate) async fn in_chunks(&self, hash: Sha256) -> Result<Option<Image>, BlobError> {
        let found =
            self.read_records(hash, |reader| reader.by::<Image>(IN_CHUNKS, &hash.to_string()).find_map(Result::ok));
        Ok(found.await?.map(|(image, _)| image))
    }

    /// Opens the chunked data of an image: all of it, or a range.
    pub(crate) async fn open_chunked(
        &self,
        hash: Sha256,
        image: Image,
        range: Option<Range<u64>>,
    ) -> Result<Blob, BlobError> {
        let content = image.stored_content().zip(image.layout.table);
        let (size_bytes, table) =
            content.map(|(content, table)| (content.size_bytes, table)).ok_or(BlobError::Missing { hash })?;
        let range = range.map_or(0..size_bytes, |range| range.start..range.end.min(size_bytes));
        if range.is_empty() && size_bytes > 0 {
            return Err(BlobError::Range { size_bytes });
        }
        let table = Arc::new(self.table(table).await?);
        if table.size_bytes != size_bytes {
            return Err(damaged(hash, "the table of a backup belongs to other data"));
        }
        let mut bytes = self.read_range(hash, table, range.clone());
        // Read the first extent, so that the caller fails at once if it is unavailable.
        let first = bytes.next().await.transpose()?;
        let bytes = stream::iter(first.map(Ok)).chain(bytes).boxed();
        Ok(Blob { size_bytes, range, bytes })
    }

    /// Reads and verifies a range of the data `hash`.
    fn read_range(
        &self,
        hash: Sha256,
        table: Arc<Table>,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        let Range { start, end } = range;
        let images = self.clone();
        let layout = Arc::clone(&table);
        let extents = stream::unfold(start, move |from| {
            let next = layout.extent(from..end, EXTENT_CHUNKS);
            std::future::ready(next.map(|extent| (extent, extent.from + extent.bytes)))
        });
        let reads = extents.map(move |extent| {
            let images = images.clone();
            let table = Arc::clone(&table);
            async move {
                let bytes = images.read_extent(hash, table, extent).await?;
                let cut = |at: u64| (at.max(extent.from) - extent.from).min(extent.bytes) as usize;
                Ok(bytes.slice(cut(start)..cut(end)))
            }
        });
        reads.buffered(EXTENTS_AHEAD).boxed()
    }

    /// Reads an extent of the data `hash`.
    async fn read_extent(&self, hash: Sha256, table: Arc<Table>, extent: Extent) -> Result<Bytes, BlobError> {
        let part = extent.blob.hash;
        let bytes = self.read_verified(part, extent.range(), move |bytes| table.verify(&extent, bytes)).await;
        bytes.map_err(|reason| damaged(hash, &format!("its part {part} {reason}")))
    }
}

/// Collects a small blob or range, stopping once it exceeds `expected`.
async fn collect_bytes(
    mut from: BoxStream<'static, Result<Bytes, BlobError>>,
    expected: u64,
) -> Result<Bytes, BlobError> {
    let mut all = BytesMut::with_capacity(expected as usize);
    while let Some(bytes) = from.try_next().await? {
        all.extend_from_slice(&bytes);
        if all.len() as u64 > expected {
            break;
        }
    }
    Ok(all.freeze())
}

fn damaged(hash: Sha256, reason: &str) -> BlobError {
    BlobError::Unreachable { hash, reason: reason.to_owned() }
}
