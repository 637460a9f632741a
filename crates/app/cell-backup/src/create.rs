//! Writes one snapshot: the records at one revision, the blobs and audit blocks that they refer to, and a host's keys.
//!
//! The cell does not retain blobs for a backup. If one cannot be read, the records are read again: its image may have been deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Seek};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use async_trait::async_trait;
use blobstore::{BlobRef, Sha256};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use store::Generation;
use store_admin::copy::backup::{Reader, Writer};

use crate::files::{self, EncryptedFiles};
use crate::inventory::{self, Inventory};
use crate::lock::Lock;
use crate::manifest::{Chunk, FORMAT, Manifest, Omission, Snapshot};
use crate::repository::Repository;
use crate::text::count;
use crate::upload::{CHUNK_BYTES, Uploader};

/// How often the records are read.
const PASSES_MAX: usize = 4;
/// How long a control host may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The average size of a page of records, and the size at which one ends regardless.
const PAGE_BYTES: u32 = 256 << 10;
const PAGE_BYTES_MAX: usize = 2 << 20;

/// A control host did not send a blob.
#[derive(Clone, Debug)]
pub struct BlobUnavailable {
    /// The cause.
    pub reason: String,
    /// Whether requests for other blobs would fail too.
    pub is_host_down: bool,
}

/// The content of a blob.
pub type BlobStream = BoxStream<'static, Result<Bytes, BlobUnavailable>>;

/// A running cell, as seen from one control host.
#[async_trait]
pub trait Source: Sync {
    /// A backup file of the store, as it is now.
    async fn records(&self) -> anyhow::Result<File>;
    /// The image services that accept calls, the nearest first.
    async fn image_services(&self) -> anyhow::Result<Vec<String>>;
    /// The replica of a blob at one of these.
    async fn read_blob(&self, service: &str, blob: BlobRef) -> Result<BlobStream, BlobUnavailable>;
    /// The folder of this host's replica of the audit log.
    fn audit_folder(&self) -> &Path;
    /// The first of these blocks of the audit log, from each replica that responds.
    async fn fetch_audit_blocks(&self, blocks: RangeInclusive<u64>) -> Vec<Bytes>;
    /// This host's keys and settings.
    fn files(&self) -> anyhow::Result<EncryptedFiles>;
}

/// A snapshot that was written.
pub struct CreatedSnapshot {
    /// The snapshot. It may be incomplete.
    pub snapshot: Snapshot,
    /// The size of the chunks that the repository lacked.
    pub copied_bytes: u64,
}

/// Writes a snapshot. `owner` names the home, which runs one backup or prune at a time.
///
/// # Errors
/// If the cell's records or the destination are unavailable. Earlier snapshots are never affected.
pub async fn create(repository: &Repository, source: &dyn Source, owner: &str) -> anyhow::Result<CreatedSnapshot> {
    let uploader = Uploader::new(repository, Lock::for_backup(&repository.destination, owner).await?);
    let mut run = BackupRun { repository, source, uploader, blobs: BTreeMap::new(), down: BTreeMap::new() };
    let snapshot = Box::pin(run.write()).await;
    let copied_bytes = run.uploader.copied_bytes;
    run.uploader.lock.release().await;
    Ok(CreatedSnapshot { snapshot: snapshot?, copied_bytes })
}

struct BackupRun<'a> {
    repository: &'a Repository,
    source: &'a dyn Source,
    uploader: Uploader<'a>,
    /// The blobs that the repository has, by their SHA-256.
    blobs: BTreeMap<String, Vec<Chunk>>,
    /// The image services that have failed in this pass, with the reason.
    down: BTreeMap<String, String>,
}

impl BackupRun<'_> {
    async fn write(&mut self) -> anyhow::Result<Snapshot> {
        self.uploader.synchronize().await?;
        let mut newest = Generation::FIRST;
        for snapshot in self.repository.snapshots().await?.snapshots {
            newest = newest.max(snapshot.manifest.generation());
            let stored = |(_, chunks): &(String, Vec<Chunk>)| chunks.iter().all(|chunk| self.uploader.has(chunk));
            self.blobs.extend(snapshot.manifest.blobs.into_iter().filter(stored));
        }
        let (mut passes, mut missing_before) = (0, BTreeMap::new());
        let (records, inventory, audit_log, missing) = loop {
            passes += 1;
            let mut records = self.source.records().await?;
            records.rewind()?;
            let mut inventory = Inventory::read(BufReader::new(&records))?;
            let generation = inventory.header.revision.generation();
            // Retention and restores would treat the new snapshot as older than those.
            ensure!(
                generation >= newest,
                "{} has snapshots of generation {newest}, and this cell is generation {generation}: it was restored elsewhere. \
                 If that was a rehearsal, delete its files from snapshots/ (`mainstay backup list`)",
                self.repository.location()
            );
            let audit_log = self.copy_audit_log(&mut inventory).await?;
            let missing = self.copy_blobs(&inventory).await?;
            if passes == PASSES_MAX || missing.keys().all(|hash| missing_before.contains_key(hash)) {
                break (records, inventory, audit_log, missing);
            }
            missing_before = missing;
        };
        // After the records, so that the keys include every one that these need.
        let files = self.source.files()?;
        let blobs = inventory.blobs().into_iter().filter_map(|it| self.blobs.remove_entry(&it.hash.to_string()));
        let blobs: BTreeMap<String, Vec<Chunk>> = blobs.collect();
        let mut omissions = omissions(&inventory, &blobs, &missing);
        omissions.extend(files.omissions);
        let manifest = Manifest {
            format: FORMAT,
            cell: None,
            host: files.host,
            created_us: inventory.header.at.as_micros(),
            revision: inventory.header.revision.as_u64(),
            release: inventory.header.release,
            authorities: files.authorities,
            counts: inventory.counts,
            omissions,
            records: self.copy_records(records).await?,
            keys: self.uploader.add_all(files.keys.into()).await?,
            settings: self.uploader.add_all(files.settings.into()).await?,
            audit_log,
            blobs,
        };
        self.uploader.confirm(&manifest).await?;
        self.repository.commit(manifest).await
    }

    /// Stores each page as a chunk. The keys decide where pages end, so a change leaves the other pages as they were.
    async fn copy_records(&mut self, mut file: File) -> anyhow::Result<Vec<Chunk>> {
        file.rewind()?;
        let mut reader = Reader::open(BufReader::new(file))?;
        let (mut writer, header) = Writer::begin(&reader.header);
        let (mut chunks, mut page, mut page_bytes) = (vec![self.uploader.add(header).await?], Vec::new(), 0);
        loop {
            let entries = reader.page()?;
            if entries.is_empty() {
                break;
            }
            for (key, entry) in entries {
                let bytes = key.as_bytes().len() + entry.record().map_or(0, Bytes::len);
                let is_boundary = ((crc32fast::hash(key.as_bytes()) % PAGE_BYTES) as usize) < bytes;
                page.push((key, entry));
                page_bytes += bytes;
                if is_boundary || page_bytes >= PAGE_BYTES_MAX {
                    let content = writer.page(&std::mem::take(&mut page));
                    chunks.push(self.uploader.add(content).await?);
                    page_bytes = 0;
                }
            }
        }
        for content in [writer.page(&page), writer.end()] {
            chunks.push(self.uploader.add(content).await?);
        }
        Ok(chunks)
    }

    /// Copies this host's segments, and the blocks that they lack from other replicas.
    async fn copy_audit_log(&mut self, inventory: &mut Inventory) -> anyhow::Result<Vec<Vec<Chunk>>> {
        let (selection, mut segments) = (&mut inventory.audit_blocks, Vec::new());
        for file in files::segment_files(self.source.audit_folder())? {
            // A file that has expired or cannot be read is a gap, which other replicas may fill.
            let content = Bytes::from(std::fs::read(file).unwrap_or_default());
            for (_, segment) in selection.select(&content) {
                segments.push(self.uploader.add_all(segment).await?);
            }
        }
        let mut from = 0;
        while let Some(blocks) = selection.next_missing(from) {
            let before = segments.len();
            for content in self.source.fetch_audit_blocks(blocks.clone()).await {
                for (_, segment) in selection.select(&content) {
                    segments.push(self.uploader.add_all(segment).await?);
                }
            }
            if segments.len() == before {
                let Some(next) = blocks.end().checked_add(1) else { break };
                from = next;
            }
        }
        Ok(segments)
    }

    /// Copies the blobs that the repository lacks. Returns those that are neither on a control host nor in a bucket, with the reason.
    async fn copy_blobs(&mut self, inventory: &Inventory) -> anyhow::Result<BTreeMap<Sha256, String>> {
        let (services, mut missing) = (self.source.image_services().await?, BTreeMap::new());
        self.down.clear();
        for blob in inventory.blobs() {
            if self.blobs.contains_key(&blob.hash.to_string()) {
                continue;
            }
            let holders = inventory.holders.get(&blob.hash).map(Vec::as_slice).unwrap_or_default();
            let is_in_bucket = inventory.buckets.contains_key(&blob.hash);
            // A replica may have moved since the records were read.
            let mut candidates: Vec<&String> =
                services.iter().filter(|it| !is_in_bucket || holders.contains(it)).collect();
            candidates.sort_by_key(|service| !holders.contains(service));
            let unlisted = holders.iter().filter(|holder| !services.contains(holder));
            let mut reasons: Vec<String> = unlisted.map(|holder| format!("{holder} is not running")).collect();
            for service in candidates {
                match self.copy_blob(service, blob).await? {
                    Ok(chunks) => {
                        self.blobs.insert(blob.hash.to_string(), chunks);
                        break;
                    }
                    Err(BlobUnavailable { reason, is_host_down }) => {
                        reasons.extend(holders.contains(service).then(|| format!("{service}: {reason}")));
                        self.down.extend(is_host_down.then(|| (service.clone(), reason)));
                    }
                }
            }
            if !is_in_bucket && !self.blobs.contains_key(&blob.hash.to_string()) {
                let reason = if reasons.is_empty() { "it has no replica".to_owned() } else { reasons.join("; ") };
                missing.insert(blob.hash, reason);
            }
        }
        Ok(missing)
    }

    /// Copies one replica. The outer error is the destination's.
    async fn copy_blob(&mut self, service: &str, blob: BlobRef) -> anyhow::Result<Result<Vec<Chunk>, BlobUnavailable>> {
        if let Some(reason) = self.down.get(service) {
            return Ok(Err(BlobUnavailable { reason: reason.clone(), is_host_down: true }));
        }
        let mut stream = match self.source.read_blob(service, blob).await {
            Ok(stream) => stream,
            Err(unavailable) => return Ok(Err(unavailable)),
        };
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        let (mut chunks, mut buffer, mut size_bytes) = (Vec::new(), BytesMut::new(), 0);
        while size_bytes <= blob.size_bytes {
            let data = match self.repository.world().timeout(SILENCE_MAX, stream.next()).await {
                Ok(Some(Ok(data))) => data,
                Ok(Some(Err(unavailable))) => return Ok(Err(unavailable)),
                Ok(None) => break,
                Err(_) => return Ok(Err(BlobUnavailable { reason: "it stopped sending".into(), is_host_down: true })),
            };
            digest.update(&data);
            size_bytes += data.len() as u64;
            buffer.extend_from_slice(&data);
            while buffer.len() >= CHUNK_BYTES {
                chunks.push(self.uploader.add(buffer.split_to(CHUNK_BYTES).freeze()).await?);
            }
        }
        if Sha256::of(digest) != blob.hash {
            let reason = "its replica has a wrong checksum; run `mainstay audit --verify-data`".to_owned();
            return Ok(Err(BlobUnavailable { reason, is_host_down: false }));
        }
        chunks.extend(self.uploader.add_all(buffer.freeze()).await?);
        Ok(Ok(chunks))
    }
}

/// The data that the records refer to, and that is not among the `copied` blobs and the selected blocks.
fn omissions(
    inventory: &Inventory,
    copied: &BTreeMap<String, Vec<Chunk>>,
    missing: &BTreeMap<Sha256, String>,
) -> Vec<Omission> {
    let mut omissions = Vec::new();
    for bucket in inventory.buckets.values().collect::<BTreeSet<_>>() {
        let is_only_there =
            |hash: Sha256| inventory.buckets.get(&hash) == Some(bucket) && !copied.contains_key(&hash.to_string());
        let users = inventory.users_of(is_only_there);
        if !users.is_empty() {
            let text = format!("the content of {}, which is only in the bucket {bucket}", inventory::describe(&users));
            omissions.push(Omission { text, is_failure: false });
        }
    }
    omissions.extend(inventory.explain(missing).into_iter().map(Omission::failure));
    if inventory.unreadable_images > 0 {
        let images = count(inventory.unreadable_images, "image");
        omissions.push(Omission::failure(format!("the content of {images} whose record this release cannot read")));
    }
    let gaps = inventory.audit_blocks.gaps();
    omissions.extend(gaps.map(|gaps| Omission::failure(format!("{gaps} of the audit log, which no running host has"))));
    omissions
}
