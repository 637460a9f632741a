//! Streams a backup as a qcow2 file, or any range of that, without staging space. Each chunk is verified.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use driver::{PackHash, PackReader};
use futures_util::stream::{self, Stream};

use crate::chunk::Area;
use crate::fetch::Manifest;
use crate::format::{Chunk, SEGMENT_CHUNKS, corrupt};
use crate::qcow2::{CLUSTER_BYTES, Layout, Table};
use crate::restore::{Target, spans, write_span};
use crate::{Disk, MemoryDisk, Result, Workers};

/// The clusters of data that are read at once: 4 MiB.
const BATCH_CLUSTERS: u64 = 64;

/// A backup as a file.
pub struct Export {
    reader: Box<dyn PackReader>,
    manifest: Manifest,
    layout: Layout,
    workers: Workers,
}

/// The chunks of one table, in the order of the disk and of the file.
#[derive(Default)]
struct TableChunks {
    clusters: Range<u64>,
    /// With their numbers on the disk.
    chunks: Vec<(u64, Chunk)>,
}

impl Export {
    /// Reads and verifies the manifest with this hash.
    pub async fn open(reader: Box<dyn PackReader>, manifest: PackHash, workers: Workers) -> Result<Export> {
        let manifest = Manifest::fetch(&*reader, manifest).await?;
        let layout = Layout::new(manifest.header.disk_bytes, &manifest.segments);
        Ok(Export { reader, manifest, layout, workers })
    }

    /// The size of the file.
    pub fn file_bytes(&self) -> u64 {
        self.layout.file_bytes()
    }

    /// The bytes of `range`, which is within the file.
    pub fn read(self, range: Range<u64>) -> impl Stream<Item = Result<Bytes>> + Send {
        stream::try_unfold((self, range, TableChunks::default()), |(export, range, mut cached)| async move {
            if range.is_empty() {
                return Ok(None);
            }
            let clusters = range.start / CLUSTER_BYTES..range.end.div_ceil(CLUSTER_BYTES);
            let mut bytes = Bytes::from(export.read_clusters(clusters, &mut cached).await?);
            let mut bytes = bytes.split_off((range.start % CLUSTER_BYTES) as usize);
            bytes.truncate(usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
            let rest = range.start + bytes.len() as u64..range.end;
            Ok(Some((bytes, (export, rest, cached))))
        })
    }

    /// At least the first of `clusters`.
    async fn read_clusters(&self, clusters: Range<u64>, cached: &mut TableChunks) -> Result<Vec<u8>> {
        let Some(table) = self.layout.find_table(clusters.start) else {
            return Ok(self.layout.encode_metadata(clusters.start));
        };
        if cached.clusters != table.clusters {
            *cached = self.list_chunks(table).await?;
        }
        if clusters.start == table.clusters.start {
            return Ok(table.encode(cached.chunks.iter().map(|(number, _)| *number)));
        }
        let skipped = clusters.start - table.clusters.start - 1;
        let count = (clusters.end.min(table.clusters.end) - clusters.start).min(BATCH_CLUSTERS);
        let batch = cached.chunks.iter().skip(skipped as usize).take(count as usize);
        // The batch is restored as if it were a small disk without holes.
        let index = (0..).zip(batch.map(|(_, chunk)| *chunk)).collect();
        let area = Area { segment: 0, disk_bytes: count * CLUSTER_BYTES };
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
        for span in spans(index) {
            write_span(&*self.reader, &self.manifest, span, Target { disk: &disk, area, workers: &self.workers })
                .await?;
        }
        let mut data = vec![0; area.disk_bytes as usize];
        disk.read(0, &mut data)?;
        Ok(data)
    }

    async fn list_chunks(&self, table: &Table) -> Result<TableChunks> {
        let mut chunks = Vec::new();
        for segment in &self.manifest.segments[table.segments.clone()] {
            let index = self.manifest.index(&*self.reader, segment).await?;
            if index.len() != segment.chunks as usize {
                return Err(corrupt("an index does not match its manifest"));
            }
            let first = segment.number * u64::from(SEGMENT_CHUNKS);
            chunks.extend(index.into_iter().map(|(position, chunk)| (first + u64::from(position), chunk)));
        }
        Ok(TableChunks { clusters: table.clusters.clone(), chunks })
    }
}
