//! Volumes in NFS pools: qcow2 [layers](crate::layers) in a directory that all nodes have mounted ([`crate::nfs`]).
//!
//! NFS cannot fence a writer, so the cell starts another attachment only after a confirmed detach or a fenced host. Two
//! more checks protect against a fenced host that returns, and against a restored cell's outdated records:
//!
//! - QEMU locks the top layer, so no second process on any node can write to it.
//! - The latest attachment epoch is stored beside the data. A new attachment raises it before QEMU opens the file. A guest
//!   starts paused, and checks it afterwards. So a guest whose volume has moved on never writes to it.
//!
//! A node changes a volume only with that volume's lease, and never has two leases at once.
//!
//! Every access to the share runs in [`blocking`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::pool::display_name;
use driver::{CaptureId, DriverError, FailureCode, ImageFormat, ImageRef, ImageSource, Volume, VolumeId};
use qemu::{AttachState, Context, Drive, Result, Running, VolumeData, failed, refused};
use world::blocking;

use crate::backend::local::unless_refused;
use crate::backend::{Backend, CopySource, CopyTarget, Writer, image_layer};
use crate::capture::OpenCapture;
use crate::content::conversion;
use crate::layers::{Chain, Layers};
use crate::nfs::{ImageCache, StoredEpoch, VolumeDir};
use crate::qemu_img::{bytes_of, too_small};
use crate::space::Extent;
use crate::storage::NodeStorage;
use crate::verify::DiskName;

/// How long a new attachment waits for locks. An NFS server releases those of a dead host after its lease, usually 90 s.
const LOCK_TIMEOUT: Duration = Duration::from_secs(180);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(250);
const QCOW2: &[&str] = &["-O", "qcow2"];

pub(super) struct Nfs<'a> {
    pub(super) storage: &'a NodeStorage,
    pub(super) pool: String,
    /// The epoch that [`Backend::confirm`] requires.
    pub(super) attachment_epoch: u64,
}

/// The content of a volume at one point in time.
struct Frozen {
    chain: Chain,
    /// The paths of the chain lead through its descriptor of the share.
    _dir: VolumeDir,
}

fn epoch(number: u64) -> StoredEpoch {
    StoredEpoch { number, has_ended: false }
}

#[async_trait]
impl Backend for Nfs<'_> {
    async fn ensure(&self, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        blocking::wait(Box::pin(async {
            let dir = self.dir(volume.id).await?;
            if !dir.has_data()? {
                if !volume.fresh {
                    return Err(self.missing(volume.id));
                }
                self.prepare(&dir)?;
                dir.raise_epoch(epoch(volume.attachment_epoch))?;
                Box::pin(self.fill(&dir, volume, images)).await?;
            }
            self.storage.layout.write_remote_volume(volume)
        }))
        .await
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        self.storage.layout.write_remote_volume(volume)?;
        self.storage.layout.write_volume_limits(volume)?;
        blocking::wait(Box::pin(async {
            let dir = self.existing(volume.id).await?;
            if !self.take_over(&dir, volume).await? {
                return Ok(());
            }
            let layers = self.lease(&dir).await?;
            // During a live migration, the source still has it open.
            if layers.is_open(volume.id)? { Ok(()) } else { self.extend(&layers, volume.id, volume.gib).await }
        }))
        .await
    }

    async fn has_data(&self, volume: VolumeId) -> Result<bool> {
        blocking::wait(async { self.dir(volume).await?.has_data() }).await
    }

    fn open(&self, volume: VolumeId, _: Option<u32>) -> Result<VolumeData> {
        blocking::call(|| {
            let dir = VolumeDir::open(self.storage.pools.share(&self.pool)?, volume)?;
            if !dir.has_data()? {
                return Err(self.missing(volume));
            }
            self.storage.shares.lease_blocking(&dir)?.open(volume)
        })
    }

    fn is_on_mount(&self) -> bool {
        true
    }

    async fn grow(&self, volume: VolumeId, gib: u64) -> Result<()> {
        blocking::wait(Box::pin(async {
            let dir = self.existing(volume).await?;
            let layers = self.lease(&dir).await?;
            self.extend(&layers, volume, gib).await
        }))
        .await
    }

    async fn grow_attached(&self, running: &Running, drive: Drive, bytes: u64, gib: u64) -> Result<()> {
        if bytes >> 30 >= gib {
            return Ok(());
        }
        let settled = blocking::wait(Box::pin(async {
            let dir = self.existing(drive.0).await?;
            let layers = self.lease(&dir).await?;
            layers.settle(drive.0, running).await.map(drop)
        }));
        settled.await?;
        running.resize(drive, gib << 30).await
    }

    async fn copy_within(&self, writer: Writer<'_>, from: VolumeId, to: &Volume) -> Result<()> {
        blocking::wait(Box::pin(async {
            let Some(dir) = self.prepare_copy(to).await? else { return Ok(()) };
            let source = self.freeze(writer, from).await?;
            Box::pin(self.create_from(&dir, to, &source.chain)).await
        }))
        .await
    }

    async fn copy_from(&self, source: CopySource<'_>, to: &Volume) -> Result<()> {
        blocking::wait(Box::pin(async {
            let Some(dir) = self.prepare_copy(to).await? else { return Ok(()) };
            let fresh = self.begin(&dir)?;
            let written = source.write_to(CopyTarget::File(&fresh)).await;
            Box::pin(self.install(&dir, to, &fresh, written)).await
        }))
        .await
    }

    async fn write_to(&self, writer: Writer<'_>, volume: VolumeId, target: CopyTarget<'_>) -> Result<()> {
        blocking::wait(Box::pin(async {
            let source = self.freeze(writer, volume).await?;
            if self.storage.layout.contains(target.describe().0) {
                self.storage.check_space_for_volume(source.chain.used_bytes())?;
            }
            target.fill(self.storage, DiskName::qcow2(&source.chain.source())).await
        }))
        .await
    }

    async fn export(&self, writer: Writer<'_>, volume: VolumeId, format: ImageFormat, into: &Path) -> Result<()> {
        blocking::wait(Box::pin(async {
            let source = self.freeze(writer, volume).await?;
            let used_bytes = source.chain.used_bytes();
            let _space = self.storage.reserve_export(Extent { used_bytes, virtual_bytes: used_bytes }, 1)?;
            self.storage.convert_chain(&source.chain, conversion(format).unwrap_or(QCOW2), into).await
        }))
        .await
    }

    async fn capture(&self, writer: Writer<'_>, volume: VolumeId, id: CaptureId) -> Result<()> {
        blocking::wait(Box::pin(async {
            let (dir, holder) = (self.existing(volume).await?, holder(writer, volume).await?);
            let _plugging = Layers::exclude_plugging(holder.as_deref(), false).await?;
            let layers = self.lease(&dir).await?;
            let captured = layers.capture(volume, holder.as_deref(), id).await;
            self.storage.shares.schedule(&self.pool, volume);
            captured.map_err(|error| self.in_pool(error))
        }))
        .await
    }

    async fn open_capture(&self, volume: VolumeId, id: CaptureId, since: Option<CaptureId>) -> Result<OpenCapture> {
        blocking::wait(Box::pin(async {
            let dir = self.existing(volume).await?;
            let pinned = self.lease(&dir).await?.pin_capture(volume, id, since)?;
            pinned.open().await
        }))
        .await
    }

    async fn retain_captures(&self, volume: VolumeId, keep: &[CaptureId]) -> Result<()> {
        blocking::wait(Box::pin(async {
            let dir = self.dir(volume).await?;
            if dir.has_data()? {
                self.lease(&dir).await?.retain_captures(volume, keep)?;
                self.storage.shares.schedule(&self.pool, volume);
            }
            Ok(())
        }))
        .await
    }

    async fn remove(&self, volume: VolumeId) -> Result<()> {
        blocking::wait(Box::pin(async {
            let dir = self.dir(volume).await?;
            if dir.has_data()? {
                let layers = self.lease(&dir).await?;
                if layers.has_writer(volume)? {
                    return Err(failed!("a process on some node still has the volume {volume} open"));
                }
                layers.remove_record(volume)?;
            }
            self.storage.shares.cancel(&self.pool, volume).await;
            dir.remove()?;
            self.evict_images(&dir);
            self.storage.layout.remove_remote_volume(volume)
        }))
        .await
    }

    async fn acquire(&self, volume: &Volume) -> Result<bool> {
        blocking::wait(async {
            let dir = self.existing(volume.id).await?;
            self.take_over(&dir, volume).await
        })
        .await
    }

    async fn confirm(&self, _guest_dir: &Path, _: &Running, volume: VolumeId) -> Result<()> {
        let stored = blocking::wait(async { self.existing(volume).await?.epoch() }).await?;
        if stored != epoch(self.attachment_epoch) {
            return Err(refused!(VolumeInUse, "the volume {volume} has since been attached to another server"));
        }
        self.storage.shares.schedule(&self.pool, volume);
        Ok(())
    }
}

impl Nfs<'_> {
    fn name(&self) -> &str {
        display_name(&self.pool)
    }

    fn missing(&self, volume: VolumeId) -> DriverError {
        refused!(DataMissing, "the volume {volume} is not in the pool {}", self.name())
    }

    /// Corrects the error of a tool that has written to the pool.
    fn in_pool(&self, error: DriverError) -> DriverError {
        match error {
            DriverError::Refused(text) if text.ends_with("no space left on the node's disk") => self.full(),
            DriverError::Refused(_) | DriverError::Failed(_) => error,
        }
    }

    fn full(&self) -> DriverError {
        refused!(NoSpace, "no space left in the pool {}", self.name())
    }

    async fn dir(&self, volume: VolumeId) -> Result<VolumeDir> {
        self.storage.shares.dir(&self.pool, volume).await
    }

    /// The directory of a volume that has data.
    async fn existing(&self, volume: VolumeId) -> Result<VolumeDir> {
        let dir = self.dir(volume).await?;
        if dir.has_data()? { Ok(dir) } else { Err(self.missing(volume)) }
    }

    async fn lease(&self, dir: &VolumeDir) -> Result<Layers> {
        self.storage.shares.lease(dir).await
    }

    /// The present content of a volume, which no node changes or removes meanwhile. The caller runs in [`blocking`].
    async fn freeze(&self, writer: Writer<'_>, volume: VolumeId) -> Result<Frozen> {
        let (dir, holder) = (self.existing(volume).await?, holder(writer, volume).await?);
        let _plugging = Layers::exclude_plugging(holder.as_deref(), false).await?;
        let layers = self.lease(&dir).await?;
        let frozen = Box::pin(layers.freeze(volume, holder.as_deref())).await;
        // The lease ends before the descriptor of the share does.
        drop(layers);
        self.storage.shares.schedule(&self.pool, volume);
        Ok(Frozen { chain: frozen.map_err(|error| self.in_pool(error))?, _dir: dir })
    }

    /// Creates the directory for new content. The rest of a full pool is left to existing volumes.
    fn prepare(&self, dir: &VolumeDir) -> Result<()> {
        // That frees the space of earlier attempts.
        dir.remove_unfinished()?;
        if dir.share.space()?.is_full() { Err(self.full()) } else { dir.create() }
    }

    /// The directory for a copy; `None`: an earlier attempt has made it.
    async fn prepare_copy(&self, to: &Volume) -> Result<Option<VolumeDir>> {
        let dir = self.dir(to.id).await?;
        if to.fresh && dir.has_data()? {
            return Ok(None);
        }
        self.prepare(&dir).map(|()| Some(dir))
    }

    fn begin(&self, dir: &VolumeDir) -> Result<PathBuf> {
        dir.begin(self.storage.shares.random())
    }

    async fn extend(&self, layers: &Layers, volume: VolumeId, gib: u64) -> Result<()> {
        layers.grow(volume, bytes_of(gib)?).await.map_err(|error| self.in_pool(error))
    }

    /// Creates the content of a fresh volume.
    async fn fill(&self, dir: &VolumeDir, volume: &Volume, images: &dyn ImageSource) -> Result<()> {
        let (storage, bytes) = (self.storage, bytes_of(volume.gib)?);
        let encrypts = volume.encryption.is_some_and(|encryption| encryption.encrypts_source);
        if let Some(source) = volume.copy_of {
            let source = self.freeze(Box::pin(std::future::ready(Ok(None))), source).await?;
            return Box::pin(self.create_from(dir, volume, &source.chain)).await;
        }
        match &volume.image {
            Some(image) if image.virtual_size_bytes > bytes => return Err(too_small(volume, image.virtual_size_bytes)),
            Some(image) if !image.is_streamed_backup() && !encrypts => {
                let base = Box::pin(self.cached_image(dir, image, images)).await?;
                return Box::pin(self.create_from(dir, volume, &base)).await;
            }
            Some(_) | None => {}
        }
        let fresh = self.begin(dir)?;
        let written = Box::pin(async {
            match &volume.image {
                None if !encrypts => storage.img.create_empty(&fresh, bytes).await,
                Some(backup) if !encrypts => storage.copy_image(backup, images, &fresh).await,
                Some(_) | None => {
                    let staged = storage.stage(volume, images).await?;
                    storage.img.flatten(&staged.path, &fresh).await
                }
            }
        });
        let written = written.await;
        Box::pin(self.install(dir, volume, &fresh, written)).await
    }

    /// The pool's layer of an image. It is converted on this node's disk, so the process that reads the tenant's file needs
    /// no access to the pool.
    async fn cached_image(&self, dir: &VolumeDir, image: &ImageRef, images: &dyn ImageSource) -> Result<Chain> {
        let (storage, cache, name) = (self.storage, ImageCache(&dir.share), image_layer::name(self.storage, image)?);
        let _lock = storage.images.lock(&format!("{}/{name}", self.pool)).await;
        let (layers, path) = (storage.shares.layers(dir), cache.path(&name));
        if cache.contains(&name) {
            match layers.base(&path).await {
                Err(DriverError::Refused(reason)) => {
                    tracing::warn!(image = image.sha256, %reason, "a pool's copy of an image is written again");
                    let _found_again_otherwise = std::fs::remove_file(&path);
                }
                base @ (Ok(_) | Err(DriverError::Failed(_))) => return base,
            }
        }
        self.evict_images(dir);
        let local = Box::pin(image_layer::ensure(storage, image, images)).await?;
        let fresh = cache.begin(&name, storage.shares.random())?;
        let written = storage.convert_chain(&local, QCOW2, &fresh).await.map_err(|error| self.in_pool(error));
        discard_on_error(&fresh, written.and_then(|()| cache.commit(&fresh, &name)))?;
        layers.base(&path).await
    }

    fn evict_images(&self, dir: &VolumeDir) {
        ImageCache(&dir.share).evict(self.storage.world.wall().as_micros() / 1_000_000);
    }

    /// Makes `chain` the content of `to`. It is copied if the server refuses further links.
    async fn create_from(&self, dir: &VolumeDir, to: &Volume, chain: &Chain) -> Result<()> {
        let Some(layers) = self.lease_for_content(dir, to).await? else { return Ok(()) };
        let linked = layers.create_from(to.id, chain, bytes_of(to.gib)?).await;
        drop(layers);
        if unless_refused(to.id, linked)?.is_none() {
            let fresh = self.begin(dir)?;
            let written = self.storage.convert_chain(chain, QCOW2, &fresh).await;
            return Box::pin(self.install(dir, to, &fresh, written)).await;
        }
        if !to.fresh {
            self.storage.shares.schedule(&self.pool, to.id);
        }
        Ok(())
    }

    /// Extends the standalone file `fresh`, and makes it the content of `to`, if it was `written`. Otherwise it is removed.
    async fn install(&self, dir: &VolumeDir, to: &Volume, fresh: &Path, written: Result<()>) -> Result<()> {
        let installed = async {
            written?;
            let (img, bytes) = (&self.storage.img, bytes_of(to.gib)?);
            if img.volume_bytes(fresh).await? < bytes {
                img.grow_volume(fresh, bytes).await?;
            }
            // This may take long, so it precedes the lease.
            std::fs::File::open(fresh)
                .and_then(|file| file.sync_all())
                .context_as(FailureCode::StorageBackendFailed, "cannot store the volume in the pool")?;
            match self.lease_for_content(dir, to).await? {
                Some(layers) => layers.install(to.id, fresh).await,
                None => dir.remove_unfinished(),
            }
        };
        discard_on_error(fresh, installed.await.map_err(|error| self.in_pool(error)))
    }

    /// The lease with which `to` gets new content; `None`: it is fresh, and another attempt has created it. Replacing the
    /// content ends the latest attachment, unless that is the one of `to`.
    async fn lease_for_content(&self, dir: &VolumeDir, to: &Volume) -> Result<Option<Layers>> {
        if to.fresh {
            let layers = self.lease(dir).await?;
            return Ok((!dir.has_data()?).then_some(layers));
        }
        let layers = self.wait_until_unused(dir, to.id).await?;
        let own = epoch(to.attachment_epoch);
        if to.attachment_epoch == 0 {
            dir.raise_epoch(StoredEpoch { has_ended: true, ..dir.epoch()? })?;
        } else if dir.raise_epoch(own)? != own {
            return Err(refused!(VolumeInUse, "the volume {} has since been attached to another server", to.id));
        }
        Ok(Some(layers))
    }

    /// Stores the epoch of this attachment. Returns false if a later one owns the volume. A guest that still has the
    /// volume open retains its epoch.
    async fn take_over(&self, dir: &VolumeDir, volume: &Volume) -> Result<bool> {
        let (stored, own) = (dir.epoch()?, epoch(volume.attachment_epoch));
        if stored >= own {
            return Ok(stored == own);
        }
        let _lease = self.wait_until_unused(dir, volume.id).await?;
        Ok(dir.raise_epoch(own)? == own)
    }

    /// The lease of a volume that no process writes to.
    async fn wait_until_unused(&self, dir: &VolumeDir, volume: VolumeId) -> Result<Layers> {
        let world = &self.storage.world;
        let deadline = world.now() + LOCK_TIMEOUT;
        loop {
            let layers = self.lease(dir).await?;
            if !layers.has_writer(volume)? {
                return Ok(layers);
            }
            drop(layers);
            if world.now() >= deadline {
                return Err(refused!(
                    StorageBackendFailed,
                    "the volume {volume} is locked in the pool {}: a guest on another node has it open, or the \
                     NFS server retains the locks of a dead host",
                    self.name()
                ));
            }
            world.sleep(LOCK_POLL_INTERVAL).await;
        }
    }
}

/// The local guest's QEMU, if it has the volume open.
async fn holder(writer: Writer<'_>, volume: VolumeId) -> Result<Option<Arc<Running>>> {
    let Some(running) = writer.await? else { return Ok(None) };
    Ok(matches!(running.attach_state(Drive(volume)).await?, AttachState::Attached(_)).then_some(running))
}

fn discard_on_error(fresh: &Path, written: Result<()>) -> Result<()> {
    if written.is_err() {
        let _removed_by_the_next_attempt = std::fs::remove_file(fresh);
    }
    written
}
