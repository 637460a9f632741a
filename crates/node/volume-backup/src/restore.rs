//! Restores a backup to a disk of zeros. A chunk is written only after its hash was verified.

use std::ops::Range;
use std::sync::Arc;

use driver::{ImageRef, PackHash, PackReader};
use futures_util::TryStreamExt;
use futures_util::future::{BoxFuture, try_join};
use futures_util::stream::FuturesUnordered;

use crate::chunk::{self, Area};
use crate::fetch::Manifest;
use crate::format::{CHUNK_BYTES, Chunk, Index, PackId, corrupt};
use crate::{Disk, Result, Workers};

/// The limits of one read: its chunks, its length, and the unneeded bytes between two chunks.
const SPAN_CHUNKS_MAX: usize = 64;
const SPAN_BYTES_MAX: u64 = 4 << 20;
const GAP_BYTES_MAX: u64 = 256 << 10;
/// The reads that are in progress at once.
const READS: usize = 6;

/// A backup to restore.
pub struct Restore<'a> {
    store: &'a dyn PackReader,
    manifest: Manifest,
}

/// Chunks of one segment that are close to each other in one pack.
pub(crate) struct Span {
    pack: PackId,
    range: Range<u64>,
    chunks: Vec<(u32, Chunk)>,
}

type Reads<'a> = FuturesUnordered<BoxFuture<'a, Result<()>>>;

impl<'a> Restore<'a> {
    /// Reads and verifies the manifest of the backup `image`.
    pub async fn open(image: &ImageRef, store: &'a dyn PackReader) -> Result<Restore<'a>> {
        let mut hash = PackHash::default();
        hex::decode_to_slice(&image.sha256, &mut hash).map_err(|_| corrupt("its manifest has no hash"))?;
        Ok(Restore { store, manifest: Manifest::fetch(store, hash).await? })
    }

    /// The size of its disk.
    pub fn disk_bytes(&self) -> u64 {
        self.manifest.header.disk_bytes
    }

    /// The bytes that it writes.
    pub fn data_bytes(&self) -> u64 {
        self.manifest.segments.iter().map(|segment| u64::from(segment.chunks) * CHUNK_BYTES as u64).sum()
    }

    /// Writes its data to `disk`, which reads as zeros.
    pub async fn write(&self, disk: &Arc<dyn Disk>, workers: &Workers) -> Result<()> {
        let mut reads = Reads::new();
        for segment in &self.manifest.segments {
            // Reads that are not polled would hold the connection's window, and block the index.
            let (index, ()) = try_join(self.manifest.index(self.store, segment), drain_to(&mut reads, 0)).await?;
            let area = Area { segment: segment.number, disk_bytes: self.disk_bytes() };
            for span in spans(index) {
                drain_to(&mut reads, READS - 1).await?;
                let target = Target { disk, area, workers };
                reads.push(Box::pin(write_span(self.store, &self.manifest, span, target)));
            }
        }
        drain_to(&mut reads, 0).await
    }
}

/// Where the chunks of a segment are written.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) area: Area,
    pub(crate) workers: &'a Workers,
}

pub(crate) async fn write_span(
    store: &dyn PackReader,
    manifest: &Manifest,
    span: Span,
    target: Target<'_>,
) -> Result<()> {
    let pack = manifest.table.get(span.pack).hash;
    let start = span.range.start;
    for repair in [false, true] {
        let stored = store.read(pack, span.range.clone(), repair).await?;
        let disk = Arc::clone(target.disk);
        let chunks = span.chunks.clone();
        let area = target.area;
        if target.workers.run(move || chunk::write(&*disk, area, &chunks, (start, &stored[..]))).await? {
            return Ok(());
        }
    }
    Err(corrupt("a checksum does not match"))
}

async fn drain_to(reads: &mut Reads<'_>, length: usize) -> Result<()> {
    while reads.len() > length {
        reads.try_next().await?;
    }
    Ok(())
}

pub(crate) fn spans(index: Index) -> Vec<Span> {
    let mut chunks: Vec<(u32, Chunk)> = index.into_iter().collect();
    chunks.sort_by_key(|(_, chunk)| (chunk.pack, chunk.offset));
    let mut spans: Vec<Span> = Vec::new();
    for (position, chunk) in chunks {
        let range = chunk.range();
        let fits = |span: &&mut Span| {
            span.pack == chunk.pack
                && span.chunks.len() < SPAN_CHUNKS_MAX
                && range.start <= span.range.end + GAP_BYTES_MAX
                && range.end - span.range.start <= SPAN_BYTES_MAX
        };
        match spans.last_mut().filter(fits) {
            Some(span) => {
                span.range.end = span.range.end.max(range.end);
                span.chunks.push((position, chunk));
            }
            None => spans.push(Span { pack: chunk.pack, range, chunks: vec![(position, chunk)] }),
        }
    }
    spans
}
