//! Streamed backups from captures, and their restores. `volume-backup` has the format; here its disk is `qemu-nbd`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use driver::{BackupJob, DriverError, ImageRef, ImageSource, PackStore, VolumeId};
use parking_lot::Mutex;
use qemu::{Context, Result, refused};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use volume_backup::{Backup, Disk, Restore, Source, pack_bytes};

use crate::capture::{OpenCapture, ToolDisk};
use crate::nbd_client::NbdClient;
use crate::nbd_server::{Access, NbdDisk};
use crate::storage::NodeStorage;

/// The backups that a node reads at once. Others wait, with their captures already taken.
const CONCURRENT_MAX: usize = 4;
/// How often a waiting backup checks whether it was cancelled. A running one notices that at its next pack.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The running backups of a node.
pub struct Backups {
    slots: Semaphore,
    /// Stops the backups of a volume.
    readers: Mutex<BTreeMap<VolumeId, watch::Sender<bool>>>,
}

impl Default for Backups {
    fn default() -> Backups {
        Backups { slots: Semaphore::new(CONCURRENT_MAX), readers: Mutex::default() }
    }
}

impl Backups {
    /// Fails the running backups of a volume, and waits until they have ended.
    pub async fn stop_readers(&self, volume: VolumeId) {
        let Some(stop) = self.readers.lock().remove(&volume) else { return };
        stop.send_replace(true);
        stop.closed().await;
    }

    fn add_reader(&self, volume: VolumeId) -> watch::Receiver<bool> {
        let mut readers = self.readers.lock();
        readers.retain(|_, stop| !stop.is_closed());
        readers.entry(volume).or_insert_with(|| watch::Sender::new(false)).subscribe()
    }
}

impl NodeStorage {
    /// Streams a capture to `store`, after the packs that an earlier attempt has stored.
    pub async fn back_up(&self, job: &BackupJob, store: &dyn PackStore) -> Result<()> {
        let mut stop = self.backups.add_reader(job.volume.volume);
        tokio::select! {
            result = Box::pin(self.stream(job, store)) => result,
            _ = stop.changed() => {
                Err(refused!(BackupSourceChanged, "the volume was deleted or migrated during the backup"))
            }
        }
    }

    async fn acquire_backup_slot(&self, job: &BackupJob, store: &dyn PackStore) -> Result<SemaphorePermit<'_>> {
        let cancelled = async {
            loop {
                if let Err(refusal @ DriverError::Refused(_)) = store.list(job.image).await {
                    return refusal;
                }
                self.world.sleep(CANCEL_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            slot = self.backups.slots.acquire() => Ok(slot.expect("the semaphore is never closed")),
            refusal = cancelled => Err(refusal),
        }
    }

    async fn stream(&self, job: &BackupJob, store: &dyn PackStore) -> Result<()> {
        let _slot = self.acquire_backup_slot(job, store).await?;
        let Some(backup) = Backup::open(job, store).await? else { return Ok(()) };
        let (backend, volume) = (self.at(&job.volume), job.volume.volume);
        let OpenCapture { bytes, disk, allocated, changed, guard: _guard } =
            backend.open_capture(volume, job.capture, backup.parent_capture()).await?;
        let nbd = NbdDisk::open(self, &disk, Access::Read).await?;
        let source = Source { disk: Arc::<NbdClient>::clone(&nbd.client), bytes, allocated, changed };
        let written = backup.write(&source, &nbd.workers, pack_bytes(bytes)).await;
        let closed = nbd.close().await;
        let written = written?;
        closed?;
        drop((source, backup));
        backend.confirm_capture(volume, job.capture).await?;
        store.complete(job.image, &written).await
    }

    /// Writes the streamed backup `image` durably to `target`, which is large enough and reads as zeros.
    pub async fn restore_backup(&self, image: &ImageRef, images: &dyn ImageSource, target: ToolDisk) -> Result<()> {
        self.restore(&Restore::open(image, images.packs()?).await?, &target).await
    }

    /// Writes it to a new qcow2 file.
    pub(crate) async fn restore_to_file(&self, image: &ImageRef, images: &dyn ImageSource, fresh: &Path) -> Result<()> {
        let restore = Restore::open(image, images.packs()?).await?;
        if self.layout.contains(fresh) {
            self.check_space_for_volume(restore.data_bytes())?;
        }
        self.img.create_empty(fresh, restore.disk_bytes()).await?;
        let file = File::options().read(true).write(true).open(fresh).context("cannot restore the volume")?;
        let restored = self.restore(&restore, &ToolDisk::qcow2(file)).await;
        if restored.is_err() {
            let _removed_with_the_volume = std::fs::remove_file(fresh);
        }
        restored
    }

    async fn restore(&self, restore: &Restore<'_>, target: &ToolDisk) -> Result<()> {
        let nbd = NbdDisk::open(self, target, Access::Write).await?;
        let written = async {
            if nbd.client.bytes < restore.disk_bytes() {
                return Err(refused!("the volume is smaller than the backup's disk of {} bytes", restore.disk_bytes()));
            }
            let (disk, client): (Arc<dyn Disk>, _) = (Arc::<NbdClient>::clone(&nbd.client), Arc::clone(&nbd.client));
            restore.write(&disk, &nbd.workers).await?;
            nbd.workers.run(move || client.flush()).await
        };
        let written = written.await;
        written.and(nbd.close().await)
    }
}
