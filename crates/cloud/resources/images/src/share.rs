//! Stores the new chunks of a backup's data, and reassembles the data for readers.
//!
//! ```text
//!   received and checked ── compared with the earlier data ── new chunks and table written ── blobs published
//! ```
//! Until the blobs are published, all of this is in the upload's temporary files, which the next start removes. On any
//! failure the data is stored in one blob, which already exists.
//!
//! Readers get the same bytes as from a single blob. Each chunk is verified against its hash, so a damaged replica is
//! skipped for another, and the read fails if there is none.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use blobstore::blobs::{Blob, BlobError, ReceivedBlob, failure, run_blocking};
use blobstore::chunks::{Extent, Hasher, Plan, Table, name_of};
use blobstore::relay::relay;
use blobstore::{BlobRef, Sha256};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use ring::digest::{Context, SHA256};

use crate::image::Image;
use crate::layout::BaseData;
use crate::service::{IN_CHUNKS, Images};

/// Bytes of an upload that are read at once.
const COPY_BYTES: u64 = 1 << 20;
/// Chunks per read, and the number of reads buffered ahead: 8 MiB of memory.
const EXTENT_CHUNKS: u32 = 32;
const EXTENTS_AHEAD: usize = 4;

/// Ingested data: its new blobs, and its layout.
pub(crate) struct IngestedData {
    /// New blobs, durable but not yet published.
    pub(crate) fresh: Vec<(ReceivedBlob, BlobRef)>,
    /// As in its future [`Layout`](crate::Layout).
    pub(crate) table: Option<BlobRef>,
    /// As in its future layout.
    pub(crate) parts: Vec<BlobRef>,
}

impl IngestedData {
    pub(crate) fn whole(received: ReceivedBlob, blob: BlobRef) -> IngestedData {
        IngestedData { fresh: vec![(received, blob)], table: None, parts: Vec::new() }
    }

    /// The new blobs.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &BlobRef> {
        self.fresh.iter().map(|(_, blob)| blob)
    }
}

impl Images {
    /// Decides the layout of received data that may share blobs with `base` and with later data. `hashes`: its chunk
    /// hashes.
    pub(crate) async fn share(
        &self,
        base: Option<&BaseData>,
        received: ReceivedBlob,
        blob: BlobRef,
        hashes: Bytes,
    ) -> IngestedData {
        // Only closing the semaphore could end the wait, and it is never closed.
        let _permit = self.state.comparing.acquire().await.ok();
        if let Some(base) = base {
            match self.write_new_chunks(base, &received, blob, hashes.clone()).await {
                Ok(Some(arrival)) => {
                    self.blobs.discard(&received).await;
                    return arrival;
                }
                Ok(None) => tracing::info!(blob = %blob.hash, "a backup has little in common with the one before"),
                Err(error) => {
                    let base = base.content.hash;
                    tracing::warn!(
                        blob = %blob.hash, %base, %error,
                        "cannot compare a backup with the one before; it is stored in full"
                    );
                }
            }
        }
        match self.write(stream::iter([Ok(Table::whole(blob, hashes).encode())])).await {
            Ok((written, table)) => {
                IngestedData { fresh: vec![(received, blob), (written, table)], table: Some(table), parts: Vec::new() }
            }
            Err(error) => {
                tracing::warn!(blob = %blob.hash, %error, "the next incremental backup will take longer");
                IngestedData::whole(received, blob)
            }
        }
    }

    /// Writes the new chunks of received data; `None` if nearly all are new.
    async fn write_new_chunks(
        &self,
        base: &BaseData,
        received: &ReceivedBlob,
        blob: BlobRef,
        hashes: Bytes,
    ) -> Result<Option<IngestedData>, BlobError> {
        let earlier = self.table_of(base).await?;
        // An earlier release may have removed some blobs, not knowing that this data needs them.
        let available = earlier.blobs.iter().filter(|part| !self.known_holders(part.hash).is_empty());
        let available: BTreeSet<BlobRef> = available.copied().collect();
        let compare = move || Plan::over(&earlier, |part| available.contains(part), blob.size_bytes, hashes);
        let plan = run_blocking(compare).await.map_err(|error| BlobError::from(failure(error)))?;
        let Some(mut plan) = plan else { return Ok(None) };

        let ranges = stream::iter(std::mem::take(&mut plan.fresh)).flat_map(|range| {
            let starts = stream::iter(range.clone().step_by(COPY_BYTES as usize));
            starts.then(move |from| self.blobs.read_received(received, from..range.end.min(from + COPY_BYTES)))
        });
        let written = self.write(ranges).await?;
        let mut fresh = Vec::from_iter((written.1.size_bytes > 0).then_some(written));
        let table = plan.with(fresh.first().map(|(_, blob)| *blob));
        match self.write(stream::iter([Ok(table.encode())])).await {
            Ok(written) => fresh.push(written),
            Err(error) => {
                self.discard_all(&fresh).await;
                return Err(error);
            }
        }
        // The data equals the base, which is stored in one blob.
        let parts = if table.blobs == [blob] { Vec::new() } else { table.blobs };
        Ok(Some(IngestedData { table: fresh.last().map(|(_, blob)| *blob), fresh, parts }))
    }

    /// Writes an unpublished blob.
    async fn write(
        &self,
        bytes: impl stream::Stream<Item = Result<Bytes, BlobError>>,
    ) -> Result<(ReceivedBlob, BlobRef), BlobError> {
        let mut receiver = self.blobs.receive(&world::ids::random_uuid(&self.world).simple().to_string()).await?;
        let (mut digest, mut bytes) = (Context::new(&SHA256), std::pin::pin!(bytes));
        while let Some(bytes) = bytes.try_next().await? {
            digest.update(&bytes);
            receiver.write(&bytes).await?;
        }
        let received = receiver.finish().await?;
        let blob = BlobRef { hash: Sha256::of(digest), size_bytes: received.size_bytes };
        Ok((received, blob))
    }

    /// Discards unpublished blobs.
    pub(crate) async fn discard_all(&self, fresh: &[(ReceivedBlob, BlobRef)]) {
        for (received, _) in fresh {
            self.blobs.discard(received).await;
        }
    }

    /// The chunk table of the base. Data that an earlier release stored in one blob may have none: then it is read once
    /// to compute it.
    async fn table_of(&self, base: &BaseData) -> Result<Table, BlobError> {
        if let Some(table) = base.table {
            match self.table(table).await {
                Err(error) if base.parts.is_empty() => {
                    tracing::info!(blob = %table.hash, %error, "the table of a backup is missing: recomputing it");
                }
                found => return found,
            }
        }
        let (mut chunks, mut digest) = (Hasher::default(), Context::new(&SHA256));
        let mut bytes = self.open_single(base.content.hash, None).await?.bytes;
        while let Some(bytes) = bytes.try_next().await? {
            chunks.add(&bytes);
            digest.update(&bytes);
        }
        if Sha256::of(digest) != base.content.hash {
            return Err(damaged(base.content.hash, "the data does not match its hash"));
        }
        Ok(Table::whole(base.content, chunks.finish()))
    }

    pub(crate) async fn table(&self, blob: BlobRef) -> Result<Table, BlobError> {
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
    pub(crate) fn read_range(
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
