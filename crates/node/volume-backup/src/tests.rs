//! Backups and restores between disks and packs in memory.

mod export;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use driver::{
    BackupJob, Completion, DriverError, Extents, ImageFormat, ImageId, ImageRef, Pack, PackHash, PackPart, PackReader,
    PackStore, StoredPacks, VolumeLocation,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::fetch::Manifest;
use crate::format::{CHUNK_BYTES, SEGMENT_BYTES, sha256};
use crate::plan::SEGMENT_PACKS_MAX;
use crate::{Backup, Disk, MemoryDisk, Restore, Result, Source, Workers};

const CHUNK: u64 = CHUNK_BYTES as u64;
const TEN_TB: u64 = 10 << 40;
/// A pack size at which each segment ends its pack.
const SMALL: u64 = 1;
const LARGE: u64 = 1 << 30;

#[derive(Default)]
struct State {
    blobs: BTreeMap<PackHash, Vec<u8>>,
    /// Intact replicas, for a repair.
    replicas: BTreeMap<PackHash, Vec<u8>>,
    numbered: BTreeMap<(ImageId, u32), Pack>,
    /// The blobs of each complete backup.
    complete: BTreeMap<ImageId, Vec<PackHash>>,
    /// The number of the pack whose next upload fails.
    fails_at: Option<u32>,
    received_bytes: u64,
    /// The size that the latest completion has announced.
    file_bytes: u64,
}

#[derive(Default)]
struct Store(Mutex<State>);

#[async_trait]
impl PackReader for Store {
    async fn read(&self, pack: PackHash, range: Range<u64>, repair: bool) -> Result<Bytes> {
        let mut state = self.0.lock();
        if let Some(intact) = state.replicas.get(&pack).filter(|_| repair).cloned() {
            state.blobs.insert(pack, intact);
        }
        let data = state.blobs.get(&pack).ok_or_else(|| DriverError::Refused("there is no blob".into()))?;
        Ok(Bytes::copy_from_slice(&data[range.start as usize..range.end.min(data.len() as u64) as usize]))
    }
}

#[async_trait]
impl PackStore for Store {
    async fn put(&self, image: ImageId, number: u32, mut parts: mpsc::Receiver<PackPart>) -> Result<()> {
        let mut data = Vec::new();
        let hash = loop {
            match parts.recv().await.expect("a pack has an end") {
                PackPart::Data(part) => data.extend_from_slice(&part),
                PackPart::End(hash) => break hash,
            }
        };
        assert_eq!(hash, sha256(&data));
        let mut state = self.0.lock();
        if state.fails_at.take_if(|at| *at == number).is_some() {
            return Err(DriverError::Failed("the connection was reset".into()));
        }
        state.received_bytes += data.len() as u64;
        state.numbered.insert((image, number), Pack { hash, bytes: data.len() as u64 });
        state.blobs.insert(hash, data);
        Ok(())
    }

    async fn list(&self, image: ImageId) -> Result<StoredPacks> {
        let state = self.0.lock();
        let packs = (0..u32::MAX).map_while(|number| state.numbered.get(&(image, number)).copied()).collect();
        Ok(if state.complete.contains_key(&image) { StoredPacks::Complete } else { StoredPacks::Partial(packs) })
    }

    async fn complete(&self, image: ImageId, completion: &Completion) -> Result<()> {
        let mut state = self.0.lock();
        state.complete.insert(image, completion.packs.iter().copied().chain([completion.manifest]).collect());
        state.file_bytes = completion.file_bytes;
        Ok(())
    }
}

/// A volume with its backups.
struct Volume {
    disk: Arc<MemoryDisk>,
    bytes: u64,
    changed: Option<Extents>,
    store: Store,
    backups: u32,
    latest: Option<PackHash>,
}

/// A chunk that does not compress.
fn noise(seed: u64) -> Vec<u8> {
    let mut block = sha256(&seed.to_le_bytes()).to_vec();
    while block.len() < CHUNK_BYTES {
        block.extend_from_slice(&sha256(&block[block.len() - 32..]));
    }
    block
}

impl Volume {
    fn new(bytes: u64) -> Volume {
        Volume { disk: Arc::default(), bytes, changed: None, store: Store::default(), backups: 0, latest: None }
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        self.disk.write(offset, data).unwrap();
        self.changed.iter_mut().for_each(|changed| changed.insert(offset..offset + data.len() as u64));
    }

    fn job(&self) -> BackupJob {
        let id = format!("00000000-0000-4000-8000-{:012}", self.backups);
        let volume = VolumeLocation { volume: id.parse().unwrap(), pool: None };
        let (image, capture) = (id.parse().unwrap(), id.parse().unwrap());
        BackupJob { image, volume, capture, disk_bytes: self.bytes, parent: self.latest }
    }

    /// Backs it up, and deletes all earlier backups. Returns the chunks that were read, and the bytes that were sent.
    async fn back_up(&mut self, pack_bytes: u64) -> Result<(u64, u64)> {
        let (job, disk) = (self.job(), Arc::<MemoryDisk>::clone(&self.disk));
        let source =
            Source { disk, bytes: self.bytes, allocated: self.disk.allocated(), changed: self.changed.clone() };
        self.disk.take_bytes_read();
        self.store.0.lock().received_bytes = 0;
        let backup = Backup::open(&job, &self.store).await?.expect("it is not complete");
        let written = backup.write(&source, &Workers::inline(), pack_bytes).await?;
        self.store.complete(job.image, &written).await?;
        assert!(Backup::open(&job, &self.store).await?.is_none());
        (self.backups, self.latest, self.changed) =
            (self.backups + 1, Some(written.manifest), Some(Extents::default()));
        let mut state = self.store.0.lock();
        let needed: BTreeSet<PackHash> = state.complete[&job.image].iter().copied().collect();
        state.blobs.retain(|hash, _| needed.contains(hash));
        Ok((self.disk.take_bytes_read().div_ceil(CHUNK), state.received_bytes))
    }

    async fn restore(&self) -> Result<()> {
        let (sha256, format) = (hex::encode(self.latest.unwrap()), ImageFormat::Backup);
        let image = ImageRef { sha256, format, size_bytes: 0, virtual_size_bytes: self.bytes, packed: false };
        let (restore, target) = (Restore::open(&image, &self.store).await?, Arc::new(MemoryDisk::default()));
        let disk: Arc<dyn Disk> = Arc::<MemoryDisk>::clone(&target);
        let result = restore.write(&disk, &Workers::threads(2)?).await;
        let (restored, original) = (target.content(), self.disk.content());
        assert!(restored.iter().all(|(offset, chunk)| original.get(offset) == Some(chunk)), "wrong data was written");
        result?;
        assert_eq!((restored.len(), restore.data_bytes()), (original.len(), original.len() as u64 * CHUNK));
        Ok(())
    }

    fn stored_bytes(&self) -> u64 {
        self.store.0.lock().blobs.values().map(|blob| blob.len() as u64).sum()
    }

    /// Flips a bit in the largest blob.
    fn damage(&self, has_replica: bool) {
        let state = &mut *self.store.0.lock();
        let (hash, blob) = state.blobs.iter_mut().max_by_key(|(_, blob)| blob.len()).unwrap();
        state.replicas = has_replica.then(|| (*hash, blob.clone())).into_iter().collect();
        blob[100] ^= 1;
    }
}

/// A volume of 10 TB with two chunks in each of five segments.
fn sparse() -> Volume {
    let mut volume = Volume::new(TEN_TB);
    for (seed, offset) in [0, SEGMENT_BYTES, 1 << 40, 5 << 40, TEN_TB - 2 * CHUNK].into_iter().enumerate() {
        volume.write(offset, &[noise(seed as u64), noise(seed as u64 + 100)].concat());
    }
    volume
}

#[tokio::test]
async fn sparse_volume_costs_only_its_data() {
    let mut volume = sparse();
    // Zeros, a repeated chunk and text.
    volume.write(2 * CHUNK, &[vec![0; CHUNK_BYTES], noise(0), vec![b'a'; CHUNK_BYTES]].concat());
    let (read, sent) = volume.back_up(LARGE).await.unwrap();
    assert_eq!((read, sent / CHUNK), (13, 10));
    volume.restore().await.unwrap();
}

#[tokio::test]
async fn incremental_backup_reads_only_changes() {
    let mut volume = sparse();
    volume.back_up(SMALL).await.unwrap();
    volume.write(CHUNK, &noise(7));
    volume.write(3 << 40, &noise(8));
    volume.write(1 << 40, &vec![0; 2 * CHUNK_BYTES]);
    let (read, sent) = volume.back_up(SMALL).await.unwrap();
    assert_eq!((read, sent / CHUNK), (4, 2));
    volume.restore().await.unwrap();
    let (read, sent) = volume.back_up(SMALL).await.unwrap();
    assert_eq!((read, sent / CHUNK), (0, 0));
    volume.restore().await.unwrap();
}

#[tokio::test]
async fn unknown_changes_read_all_and_send_the_difference() {
    let mut volume = sparse();
    volume.back_up(LARGE).await.unwrap();
    volume.changed = None;
    // One new chunk, and one that has moved.
    volume.write(0, &[noise(7), noise(0)].concat());
    let (read, sent) = volume.back_up(LARGE).await.unwrap();
    assert_eq!((read, sent / CHUNK), (10, 1));
    volume.restore().await.unwrap();
}

#[tokio::test]
async fn interrupted_backup_resumes_after_its_stored_packs() {
    // The pack with the number 5 is the manifest.
    for failing in 0..=5 {
        let mut volume = sparse();
        volume.store.0.lock().fails_at = Some(failing);
        assert!(matches!(volume.back_up(SMALL).await, Err(DriverError::Failed(_))));
        let (read, _) = volume.back_up(SMALL).await.unwrap();
        assert_eq!(read, 2 * u64::from(5 - failing));
        volume.restore().await.unwrap();
    }
}

#[tokio::test]
async fn damaged_chunk_is_repaired_or_refused() {
    let mut volume = sparse();
    volume.back_up(LARGE).await.unwrap();
    volume.damage(true);
    volume.restore().await.unwrap();
    volume.damage(false);
    assert!(matches!(volume.restore().await, Err(DriverError::Refused(text)) if text.contains("is corrupt")));
}

#[tokio::test]
async fn backup_with_a_lost_parent_is_a_full_one() {
    let mut volume = sparse();
    volume.back_up(LARGE).await.unwrap();
    volume.store.0.lock().blobs.clear();
    assert_eq!(volume.back_up(LARGE).await.unwrap().0, 10);
    volume.restore().await.unwrap();
}

#[tokio::test]
async fn long_history_has_bounded_packs_and_space() {
    let mut volume = Volume::new(1 << 30);
    let filled = |day: u64| [&day.to_be_bytes()[..], &[1; 8]].concat();
    volume.write(100 * CHUNK, &(0..16).flat_map(noise).collect::<Vec<u8>>());
    volume.back_up(LARGE).await.unwrap();
    volume.write(100 * CHUNK, &vec![0; 15 * CHUNK_BYTES]);
    for day in 0..2 * SEGMENT_PACKS_MAX as u64 {
        volume.write(day * CHUNK, &[filled(day), noise(0)[..2048].to_vec()].concat());
        volume.back_up(LARGE).await.unwrap();
        let manifest = Manifest::fetch(&volume.store, volume.latest.unwrap()).await.unwrap();
        assert!(manifest.segments[0].usage.len() <= SEGMENT_PACKS_MAX);
    }
    assert!(volume.stored_bytes() < 12 * CHUNK, "the first pack is still stored: {}", volume.stored_bytes());
    volume.restore().await.unwrap();
}

#[tokio::test]
async fn volume_may_end_inside_a_chunk_and_grow() {
    let mut volume = Volume::new(CHUNK + 512);
    volume.write(0, &[noise(1), vec![7; 512]].concat());
    volume.back_up(LARGE).await.unwrap();
    volume.restore().await.unwrap();
    volume.bytes = 1 << 30;
    volume.write(SEGMENT_BYTES, &noise(2));
    assert_eq!(volume.back_up(LARGE).await.unwrap().0, 1);
    volume.restore().await.unwrap();
}
