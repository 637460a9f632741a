//! Writes one snapshot: the records at one revision, the blobs and audit blocks that they refer to, and a host's keys.
//!
//! The cell does not retain blobs for a backup. If one cannot be read, the records are read again: its image may have been deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Seek};
use std::num::NonZeroU64;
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
use world::Mono;

use crate::files::{self, EncryptedFiles};
use crate::inventory::{self, Inventory};
use crate::lock::Lock;
use crate::manifest::{Blobs, Chunk, FORMAT, Manifest, Omission, Snapshot};
use crate::offsite::choose_lock_end;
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
/// One in 16 hashes ends a page of blobs. A page of full packs then has 1 MB.
const PAGE_END: char = '0';
const OMISSIONS_MAX: usize = 100;
const POSTPONED: &str = "it is still being copied";

/// A control host did not send a blob.
#[derive(Clone, Debug)]
pub struct BlobUnavailable {
    /// The cause.
    pub reason: String,
    /// Whether requests for other blobs would fail too.
    pub is_host_down: bool,
}

/// The end of a blob.
#[derive(Clone, Copy, Debug)]
pub struct BlobRange {
    /// The blob.
    pub blob: BlobRef,
    /// The first byte.
    pub start: u64,
    /// Whether a service without a replica reads it from its bucket.
    pub from_anywhere: bool,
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
    async fn read_blob(&self, service: &str, range: BlobRange) -> Result<BlobStream, BlobUnavailable>;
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
    /// The ids of the images and backups whose data it lacks.
    pub lacking: BTreeSet<String>,
    /// Whether some of that data only waits for the next snapshot.
    pub is_copying: bool,
}

/// The options of the snapshots that follow a cell's changes.
#[derive(Clone, Copy, Debug)]
pub struct Continuous {
    /// The time for which each snapshot copies blobs. Its records do not wait for the others.
    pub copy_time: Duration,
    /// The limit in bytes per second.
    pub rate: Option<NonZeroU64>,
    /// The least time for which Object Lock protects each snapshot.
    pub lock_days: Option<u32>,
    /// The destination's time that an operator has last confirmed, in seconds since 1970.
    pub confirmed_time: i64,
}

/// Writes a snapshot. `owner` names the home, which runs one backup or prune at a time.
///
/// # Errors
/// If the cell's records or the destination are unavailable. Earlier snapshots are never affected.
pub async fn create(repository: &Repository, source: &dyn Source, owner: &str) -> anyhow::Result<CreatedSnapshot> {
    let mut run = BackupRun::new(repository, source, owner, None).await?;
    let created = Box::pin(async {
        run.uploader.lock.wait_for_prunes().await?;
        run.prepare().await?;
        run.write().await
    });
    let created = created.await;
    run.uploader.lock.release().await;
    created
}

/// Writes snapshots until one has all blobs, and passes each to `report`. Returns the last; `None` if another host is doing this.
///
/// # Errors
/// As for [`create`].
pub async fn catch_up<Reported: Future<Output = anyhow::Result<()>>>(
    repository: &Repository,
    source: &dyn Source,
    owner: &str,
    options: Continuous,
    report: impl Fn(&CreatedSnapshot) -> Reported,
) -> anyhow::Result<Option<CreatedSnapshot>> {
    let mut run = BackupRun::new(repository, source, owner, Some(options)).await?;
    let last = Box::pin(async {
        run.uploader.lock.wait_for_prunes().await?;
        if run.uploader.lock.has_active_peer {
            return Ok(None);
        }
        loop {
            run.prepare().await?;
            let created = run.write().await?;
            report(&created).await?;
            if !created.is_copying {
                return Ok(Some(created));
            }
        }
    });
    let last = last.await;
    run.uploader.lock.release().await;
    last
}

/// A blob whose copy continues with the next snapshot.
struct PartialBlob {
    blob: BlobRef,
    digest: ring::digest::Context,
    chunks: Vec<Chunk>,
}

/// The outcome of one attempt to copy a blob.
enum BlobCopy {
    Complete(Vec<Chunk>),
    Postponed,
    Unavailable(BlobUnavailable),
}

struct BackupRun<'a> {
    repository: &'a Repository,
    source: &'a dyn Source,
    options: Option<Continuous>,
    uploader: Uploader<'a>,
    /// The newest generation in the repository.
    generation: Generation,
    /// The blobs that the repository has.
    blobs: Blobs,
    partial: Option<PartialBlob>,
    /// The end of this snapshot's time for blobs.
    deadline: Option<Mono>,
    /// The image services that have failed in this pass, with the reason.
    down: BTreeMap<String, String>,
}

impl<'a> BackupRun<'a> {
    async fn new(
        repository: &'a Repository,
        source: &'a dyn Source,
        owner: &str,
        options: Option<Continuous>,
    ) -> anyhow::Result<BackupRun<'a>> {
        let lock = Lock::for_backup(&repository.destination, owner).await?;
        Ok(BackupRun {
            repository,
            source,
            options,
            uploader: Uploader::new(repository, lock, options.and_then(|options| options.rate)),
            generation: Generation::FIRST,
            blobs: Blobs::new(),
            partial: None,
            deadline: None,
            down: BTreeMap::new(),
        })
    }

    /// Reads which data the repository has, and until when it is locked.
    async fn prepare(&mut self) -> anyhow::Result<()> {
        let written_at = self.uploader.list().await?;
        let snapshots = self.repository.snapshots().await?.snapshots;
        let newest = snapshots.first().map(|snapshot| &snapshot.manifest);
        self.generation = newest.map_or(Generation::FIRST, Manifest::generation);
        self.blobs.clear();
        if let Some(options) = self.options {
            self.uploader.lock_until(choose_lock_end(options, newest, self.uploader.lock.listed_at)?);
            // An intruder may have overwritten any chunk, with the same size. Only an unchanged one of the last snapshot is reused.
            let mut trusted: BTreeSet<&String> =
                self.partial.iter().flat_map(|it| &it.chunks).map(|chunk| &chunk.sha256).collect();
            if let Some(newest) = newest {
                self.blobs = self.repository.read_blobs(newest).await.unwrap_or_default();
                let is_unchanged =
                    |chunk: &&Chunk| written_at.get(&chunk.sha256).is_some_and(|at| *at <= newest.confirmed_at);
                for chunk in newest.chunks().chain(self.blobs.values().flatten()).filter(is_unchanged) {
                    trusted.insert(&chunk.sha256);
                    if newest.locked_until == self.uploader.locked_until {
                        self.uploader.note_locked(chunk);
                    }
                }
            }
            self.uploader.trust_only(&trusted);
        }
        self.blobs.extend(snapshots.into_iter().rev().flat_map(|snapshot| snapshot.manifest.blobs));
        self.blobs.retain(|_, chunks| chunks.iter().all(|chunk| self.uploader.has(chunk)));
        Ok(())
    }

    async fn write(&mut self) -> anyhow::Result<CreatedSnapshot> {
        let newest = self.generation;
        self.deadline = self.options.map(|options| self.repository.world().now() + options.copy_time);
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
            if passes == PASSES_MAX
                || self.is_out_of_time()
                || missing.keys().all(|hash| missing_before.contains_key(hash))
            {
                break (records, inventory, audit_log, missing);
            }
            missing_before = missing;
        };
        // After the records, so that the keys include every one that these need.
        let files = self.source.files()?;
        let blobs = inventory.blobs().into_iter().filter_map(|it| self.blobs.remove_entry(&it.hash.to_string()));
        let mut blobs: Blobs = blobs.collect();
        let mut omissions = omissions(&inventory, &blobs, &missing);
        if self.options.is_some() {
            // Frequent snapshots must stay small.
            omissions.truncate(OMISSIONS_MAX);
        }
        omissions.extend(files.omissions);
        let lacking = inventory.list_users_of(|hash| missing.contains_key(&hash));
        let paged = if self.repository.key.is_some() { std::mem::take(&mut blobs) } else { Blobs::new() };
        let mut manifest = Manifest {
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
            blob_pages: self.copy_blob_list(&paged).await?,
            paged_bytes: paged.values().flatten().map(|chunk| chunk.size_bytes).sum(),
            unlock_key: files.unlock_key,
            confirmed_at: 0,
            locked_until: self.uploader.locked_until,
        };
        self.uploader.confirm(&manifest.chunks().chain(paged.values().flatten()).collect::<Vec<_>>()).await?;
        manifest.confirmed_at = self.uploader.lock.listed_at;
        Ok(CreatedSnapshot {
            snapshot: self.repository.commit(manifest).await?,
            copied_bytes: self.uploader.copied_bytes,
            lacking,
            is_copying: missing.values().any(|reason| reason == POSTPONED),
        })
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
        let mut wanted = Vec::from_iter(inventory.blobs());
        wanted.sort_by_key(|blob| self.partial.as_ref().is_none_or(|partial| partial.blob != *blob));
        for blob in wanted {
            if self.blobs.contains_key(&blob.hash.to_string()) {
                continue;
            }
            if self.is_out_of_time() {
                missing.insert(blob.hash, POSTPONED.to_owned());
                continue;
            }
            let holders = inventory.holders.get(&blob.hash).map(Vec::as_slice).unwrap_or_default();
            // The image bucket may be in the site, so continuous snapshots copy its content too.
            let is_in_bucket = self.options.is_none() && inventory.buckets.contains_key(&blob.hash);
            // A replica may have moved since the records were read.
            let mut candidates: Vec<&String> =
                services.iter().filter(|it| !is_in_bucket || holders.contains(it)).collect();
            candidates.sort_by_key(|service| !holders.contains(service));
            let unlisted = holders.iter().filter(|holder| !services.contains(holder));
            let mut reasons: Vec<String> = unlisted.map(|holder| format!("{holder} is not running")).collect();
            for service in candidates {
                match self.copy_blob(service, blob).await? {
                    BlobCopy::Postponed => {
                        reasons = vec![POSTPONED.to_owned()];
                        break;
                    }
                    BlobCopy::Complete(chunks) => {
                        self.blobs.insert(blob.hash.to_string(), chunks);
                        break;
                    }
                    BlobCopy::Unavailable(BlobUnavailable { reason, is_host_down }) => {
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

    fn is_out_of_time(&self) -> bool {
        self.deadline.is_some_and(|deadline| self.repository.world().now() >= deadline)
    }

    /// Copies one replica. The error is the destination's.
    async fn copy_blob(&mut self, service: &str, blob: BlobRef) -> anyhow::Result<BlobCopy> {
        if let Some(reason) = self.down.get(service) {
            return Ok(BlobCopy::Unavailable(BlobUnavailable { reason: reason.clone(), is_host_down: true }));
        }
        let fresh =
            || PartialBlob { blob, digest: ring::digest::Context::new(&ring::digest::SHA256), chunks: Vec::new() };
        let mut copy = self.partial.take_if(|partial| partial.blob == blob).unwrap_or_else(fresh);
        let mut copied_bytes = (copy.chunks.len() * CHUNK_BYTES) as u64;
        let range = BlobRange { blob, start: copied_bytes, from_anywhere: self.options.is_some() };
        let mut stream = match self.source.read_blob(service, range).await {
            Ok(stream) => stream,
            Err(unavailable) => return Ok(BlobCopy::Unavailable(unavailable)),
        };
        let mut buffer = BytesMut::new();
        while copied_bytes <= blob.size_bytes {
            match self.repository.world().timeout(SILENCE_MAX, stream.next()).await {
                Ok(Some(Ok(data))) => buffer.extend_from_slice(&data),
                Ok(Some(Err(unavailable))) => return Ok(BlobCopy::Unavailable(unavailable)),
                Ok(None) => break,
                Err(_) => {
                    return Ok(BlobCopy::Unavailable(BlobUnavailable {
                        reason: "it stopped sending".into(),
                        is_host_down: true,
                    }));
                }
            }
            while buffer.len() >= CHUNK_BYTES {
                let content = buffer.split_to(CHUNK_BYTES).freeze();
                copy.digest.update(&content);
                copied_bytes += CHUNK_BYTES as u64;
                copy.chunks.push(self.uploader.add(content).await?);
                if copied_bytes < blob.size_bytes && self.is_out_of_time() {
                    self.partial = Some(copy);
                    return Ok(BlobCopy::Postponed);
                }
            }
        }
        copy.digest.update(&buffer);
        if Sha256::of(copy.digest) != blob.hash {
            let reason = "its replica has a wrong checksum; run `mainstay audit --verify-data`".to_owned();
            return Ok(BlobCopy::Unavailable(BlobUnavailable { reason, is_host_down: false }));
        }
        copy.chunks.extend(self.uploader.add_all(buffer.freeze()).await?);
        Ok(BlobCopy::Complete(copy.chunks))
    }

    /// Stores the list of blobs as chunks. The hashes decide where pages end, so a change leaves the other pages as they were.
    async fn copy_blob_list(&mut self, blobs: &Blobs) -> anyhow::Result<Vec<Chunk>> {
        let mut pages = Vec::new();
        let mut page = BTreeMap::new();
        for (position, (hash, chunks)) in (1..).zip(blobs) {
            page.insert(hash, chunks);
            if position == blobs.len() || hash.ends_with(PAGE_END) {
                pages.push(self.uploader.add(serde_json::to_vec(&std::mem::take(&mut page))?.into()).await?);
            }
        }
        Ok(pages)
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
