//! Simulated captures, and real streamed backups of them.
//!
//! The disk of a capture has two chunks, each in a segment and a pack of its own: one that never changes, which
//! incremental backups share, and one with the version of the content.

use std::sync::Arc;

use driver::{BackupJob, DriverError, Extents, ImageRef, PackStore};
use volume_backup::{Backup, Disk, MemoryDisk, Restore, Source, Workers};

use crate::machine::FakeMachine;

const CONSTANT: &[u8] = b"fake volume";
const VERSION_OFFSET: u64 = Extents::REGION_BYTES;

fn disk_of(content: u64) -> Result<MemoryDisk, DriverError> {
    let disk = MemoryDisk::default();
    disk.write(0, CONSTANT)?;
    disk.write(VERSION_OFFSET, &content.to_be_bytes()).map(|()| disk)
}

impl FakeMachine {
    pub(crate) async fn back_up(&self, node: &str, job: &BackupJob, store: &dyn PackStore) -> Result<(), DriverError> {
        let Some(backup) = Backup::open(job, store).await? else { return Ok(()) };
        let captures = self.captures(node, &job.volume);
        let missing = || DriverError::refused(format!("the capture {} does not exist", job.capture));
        let content = *captures.get(&job.capture).ok_or_else(missing)?;
        let disk = disk_of(content)?;
        let earlier = backup.parent_capture().and_then(|since| captures.get(&since).copied());
        let changed = earlier.map(|it| (it != content).then_some(VERSION_OFFSET..VERSION_OFFSET + 1));
        let changed = changed.map(|range| range.into_iter().collect());
        let source = Source { allocated: disk.allocated(), disk: Arc::new(disk), bytes: job.disk_bytes, changed };
        let written = backup.write(&source, &Workers::inline(), 1).await?;
        self.volumes.lock().backed_up.insert(hex::encode(written.manifest), content);
        store.complete(job.image, &written).await
    }

    /// The content of the backup whose manifest has this hash.
    pub fn backed_up_content(&self, manifest: &str) -> Option<u64> {
        self.volumes.lock().backed_up.get(manifest).copied()
    }

    /// Whether a node has read the backup whose manifest has this hash.
    pub(crate) fn has_restored(&self, manifest: &str) -> bool {
        self.volumes.lock().restored.contains_key(manifest)
    }

    /// Reads a backup. A volume that is then created from it has the content that was read.
    pub(crate) async fn restore(&self, image: &ImageRef, store: &dyn PackStore) -> Result<(), DriverError> {
        let restored = Arc::new(MemoryDisk::default());
        let disk: Arc<dyn Disk> = Arc::<MemoryDisk>::clone(&restored);
        Restore::open(image, store).await?.write(&disk, &Workers::inline()).await?;
        let mut version = [0; 8];
        restored.read(VERSION_OFFSET, &mut version)?;
        let content = u64::from_be_bytes(version);
        // No backup has the highest version.
        let content = if restored.content() == disk_of(content)?.content() { content } else { u64::MAX };
        self.volumes.lock().restored.insert(image.sha256.clone(), content);
        Ok(())
    }
}
