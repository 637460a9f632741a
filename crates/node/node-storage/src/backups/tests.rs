//! Backups and restores of a local volume, through the real `qemu-nbd`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use async_trait::async_trait;
use bytes::Bytes;
use driver::{
    BackupJob, CaptureId, Completion, ImageFormat, ImageId, ImageRef, ImageSource, PackHash, PackPart, PackReader,
    PackStore, StoredPacks, VolumeId, VolumeLocation,
};
use parking_lot::Mutex;
use qemu::tools::Tools;
use qemu::{Cgroups, Result, refused};
use tokio::sync::{Notify, mpsc};
use volume_backup::Disk;

use crate::nbd_server::{Access, NbdDisk};
use crate::{Layout, NodeStorage, ToolDisk};

const TEN_TB: u64 = 10 << 40;
const DATA_OFFSET: u64 = 7 << 40;

#[derive(Default)]
struct Packs {
    blobs: Mutex<BTreeMap<PackHash, Bytes>>,
    manifest: Mutex<Option<PackHash>>,
    /// Notified by an upload, which then hangs.
    hang: Option<Notify>,
    is_cancelled: bool,
}

#[async_trait]
impl PackReader for Packs {
    async fn read(&self, pack: PackHash, range: Range<u64>, _: bool) -> Result<Bytes> {
        let data = self.blobs.lock()[&pack].clone();
        Ok(data.slice(range.start as usize..range.end.min(data.len() as u64) as usize))
    }
}

#[async_trait]
impl PackStore for Packs {
    async fn put(&self, _: ImageId, _: u32, mut parts: mpsc::Receiver<PackPart>) -> Result<()> {
        if let Some(hang) = &self.hang {
            hang.notify_one();
            return std::future::pending().await;
        }
        let mut data = Vec::new();
        while let Some(part) = parts.recv().await {
            match part {
                PackPart::Data(part) => data.extend_from_slice(&part),
                PackPart::End(hash) => drop(self.blobs.lock().insert(hash, std::mem::take(&mut data).into())),
            }
        }
        Ok(())
    }

    async fn list(&self, _: ImageId) -> Result<StoredPacks> {
        if self.is_cancelled { Err(refused!("not the writer")) } else { Ok(StoredPacks::Partial(Vec::new())) }
    }

    async fn complete(&self, _: ImageId, completion: &Completion) -> Result<()> {
        *self.manifest.lock() = Some(completion.manifest);
        Ok(())
    }
}

#[async_trait]
impl ImageSource for Packs {
    async fn fetch(&self, _: &ImageRef, _: &Path) -> Result<()> {
        Err(refused!("a backup is never fetched"))
    }

    fn packs(&self) -> Result<&dyn PackStore> {
        Ok(self)
    }
}

async fn open_file(storage: &NodeStorage, path: &Path, access: Access) -> NbdDisk {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    NbdDisk::open(storage, &ToolDisk::qcow2(file), access).await.unwrap()
}

fn content() -> Vec<u8> {
    (0..1_u32 << 20).flat_map(|number| (number / 3).to_be_bytes()).collect()
}

/// A node with a captured volume of 10 TB that has 4 MiB of data, and the job that backs it up.
async fn captured(dir: &Path) -> (NodeStorage, BackupJob) {
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir);
    let (layout, tools) = (Layout::create(dir).unwrap(), Tools::default().resolved());
    let in_use = Box::new(|| Ok(<_>::default()));
    let storage = NodeStorage::open(&world, &layout, &tools, &Cgroups::default(), false, in_use).unwrap();
    let (volume, capture) =
        (VolumeLocation { volume: VolumeId::random(&world), pool: None }, CaptureId::random(&world));
    std::fs::create_dir_all(layout.volume(volume.volume)).unwrap();
    let path = layout.volume_disk(volume.volume);
    storage.img.create_empty(&path, TEN_TB).await.unwrap();
    let disk = open_file(&storage, &path, Access::Write).await;
    disk.client.write(DATA_OFFSET, &content()).unwrap();
    disk.close().await.unwrap();
    storage.at(&volume).capture(Box::pin(async { Ok(None) }), volume.volume, capture).await.unwrap();
    (storage, BackupJob { image: ImageId::random(&world), volume, capture, disk_bytes: TEN_TB, parent: None })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sparse_volume_is_restored_from_its_backup() {
    let dir = tempfile::tempdir().unwrap();
    let ((storage, job), packs) = (captured(dir.path()).await, Packs::default());
    storage.back_up(&job, &packs).await.unwrap();
    assert!(packs.blobs.lock().values().map(Bytes::len).sum::<usize>() < content().len());

    let (sha256, format) = (hex::encode(packs.manifest.lock().unwrap()), ImageFormat::Backup);
    let image = ImageRef { sha256, format, size_bytes: 0, virtual_size_bytes: TEN_TB, packed: false };
    let path = dir.path().join("restored");
    storage.copy_image(&image, &packs, &path).await.unwrap();
    let file = std::fs::metadata(&path).unwrap();
    assert!(file.len() < 8 << 20 && std::os::unix::fs::MetadataExt::mode(&file) & 0o002 == 0);
    let (disk, mut restored) = (open_file(&storage, &path, Access::Read).await, vec![1; content().len() + 512]);
    disk.client.read(DATA_OFFSET, &mut restored).unwrap();
    assert!(disk.client.bytes == TEN_TB && restored == [content(), vec![0; 512]].concat());
    disk.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_and_queued_backups_can_be_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let ((storage, job), packs) = (captured(dir.path()).await, Packs { hang: Some(Notify::new()), ..Packs::default() });
    let stop = async {
        packs.hang.as_ref().unwrap().notified().await;
        storage.backups.stop_readers(job.volume.volume).await;
    };
    let (result, ()) = tokio::join!(storage.back_up(&job, &packs), stop);
    assert_eq!(result, Err(refused!(BackupSourceChanged, "the volume was deleted or migrated during the backup")));
    assert!(packs.manifest.lock().is_none());

    let _others = storage.backups.slots.try_acquire_many(super::CONCURRENT_MAX as u32).unwrap();
    let cancelled = Packs { is_cancelled: true, ..Packs::default() };
    assert_eq!(storage.back_up(&job, &cancelled).await, Err(refused!("not the writer")));
}
