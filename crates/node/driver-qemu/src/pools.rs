//! Volumes in Ceph pools, which other nodes can reach too.
//!
//! A guest owns such a volume by its attachment epoch ([`crate::ceph`]). Another guest may have acquired it while this
//! node was unreachable; this guest then starts without it.
//!
//! A guest with such volumes starts paused until their ownership is confirmed, because QEMU must open them first.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use driver::{DriverError, GuestId, GuestSpec, ImageFormat, ImageSource, Volume, VolumeId};
use serde_json::{Value, json};

use crate::ceph::{Ceph, image, unfinished};
use crate::drive::Drive;
use crate::guests::Guests;
use crate::hardware::HardwareRecord;
use crate::layout::io_error;
use crate::plug::qmp_error;
use crate::remote_volume::{RemoteLocation, RemoteVolume};
use crate::running::Running;
use crate::space::Extent;
use crate::volume_copies::conversion;
use crate::volume_data::bytes_of;

/// QEMU's status of a guest that was started paused.
pub(crate) const PRELAUNCH: &str = "prelaunch";

impl Guests {
    pub(crate) fn ceph(&self) -> Result<&Ceph, DriverError> {
        self.ceph.as_ref().ok_or_else(|| {
            let text = "volumes in pools need the packages ceph-common and qemu-block-extra, which this node lacks";
            DriverError::Refused(text.to_owned())
        })
    }

    /// Creates the data of a fresh volume in `pool`, and refuses a volume whose data is missing.
    pub(crate) async fn ensure_in_pool(
        &self,
        volume: &Volume,
        pool: &str,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume.id));
        if ceph.bytes(&image).await?.is_none() {
            if !volume.fresh {
                return Err(DriverError::Refused(format!("the volume {} is not in the pool {pool}", volume.id)));
            }
            match &volume.image {
                _ if let Some(source) = volume.copy_of => self.copy_in_pool((pool, source), volume, pool).await?,
                None if volume.encryption.is_none_or(|encryption| !encryption.encrypts_source) => {
                    ceph.create(&image, volume.gib).await?
                }
                Some(_) | None => self.fill(volume, &image, images).await?,
            }
        }
        self.layout.write_remote_volume(volume)
    }

    /// Writes a volume's source to the pool. The data is staged on this node's disk, so the process that reads tenant
    /// files never has the Ceph key.
    async fn fill(&self, volume: &Volume, image: &str, images: &dyn ImageSource) -> Result<(), DriverError> {
        let source = volume.image.as_ref();
        if let Some(source) = source.filter(|source| Some(source.virtual_size_bytes) > bytes_of(volume.gib).ok()) {
            return Err(too_small(volume, source.virtual_size_bytes));
        }
        let (ceph, fresh) = (self.ceph()?, unfinished(image));
        let here = self.layout.volume(volume.id).join("image.new");
        std::fs::create_dir_all(self.layout.volume(volume.id))
            .map_err(|error| io_error("cannot create the volume", &error))?;
        ceph.remove(&fresh).await?;
        self.check_space_for_volume(source.map_or(0, |source| source.size_bytes))?;
        let written = async {
            match source {
                Some(source) => self.copy(source, images, &here).await?,
                None => self.tools.create_empty(&here, bytes_of(volume.gib)?).await?,
            }
            self.encrypt(volume, &here, source.is_none()).await?;
            let words = ["convert", "-q", "-f", "qcow2", "-O", "raw"].map(str::to_owned).to_vec();
            self.tools.image_tool("cannot write the volume to its pool", words, &[&here, &ceph.address(&fresh)]).await
        };
        let written = written.await;
        let _may_not_exist = std::fs::remove_file(&here);
        written?;
        ceph.grow(&fresh, volume.gib).await?;
        ceph.finish(image).await
    }

    /// Ensures that a volume in `pool` exists and has the described size.
    pub(crate) async fn check_in_pool(&self, volume: &Volume, pool: &str) -> Result<(), DriverError> {
        self.layout.write_remote_volume(volume)?;
        self.layout.write_volume_limits(volume)?;
        self.grow_in_pool(volume.id, pool, volume.gib).await
    }

    pub(crate) async fn grow_in_pool(&self, volume: VolumeId, pool: &str, gib: u64) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume));
        match ceph.grow(&image, gib).await? {
            true => Ok(()),
            false => Err(DriverError::Refused(format!("the volume {volume} is not in the pool {pool}"))),
        }
    }

    /// Removes a volume from `pool`, after fencing any stale writer.
    pub(crate) async fn remove_from_pool(&self, volume: VolumeId, pool: &str) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume));
        if ceph.bytes(&image).await?.is_some() {
            ceph.acquire(&image, u64::MAX).await?;
            ceph.remove(&image).await?;
        }
        ceph.remove(&unfinished(&image)).await?;
        self.layout.remove_remote_volume(volume)
    }

    /// Creates `to` in `pool` as a point-in-time copy of a volume in this pool or another.
    pub(crate) async fn copy_in_pool(
        &self,
        (source_pool, from): (&str, VolumeId),
        to: &Volume,
        pool: &str,
    ) -> Result<(), DriverError> {
        let (ceph, from, image) = (self.ceph()?, image(source_pool, from), image(pool, to.id));
        let exists = ceph.bytes(&image).await?.is_some();
        if exists && to.fresh {
            return Ok(());
        }
        let fresh = unfinished(&image);
        ceph.remove(&fresh).await?;
        // Named after the copy, so that after a crash the next agent continues with the same snapshot.
        let snapshot = ceph.create_snapshot(&from, &format!("copy-{}", to.id)).await?;
        let copied = async {
            ceph.copy(&snapshot, &fresh).await?;
            ceph.grow(&fresh, to.gib).await?;
            if exists {
                // Fence any stale writer first; it stays fenced on the new image.
                let epoch = ceph.attachment_epoch(&image).await?.number + 1;
                ceph.acquire(&image, epoch).await?;
                ceph.acquire(&fresh, epoch).await?;
                ceph.remove(&image).await?;
            }
            ceph.finish(&image).await
        };
        let copied = copied.await;
        ceph.remove_snapshot(&snapshot).await?;
        copied
    }

    /// Creates `to` in `pool` as a copy of an unattached volume on this node's disk.
    pub(crate) async fn copy_to_pool(
        self: &Arc<Self>,
        from: VolumeId,
        to: &Volume,
        pool: &str,
    ) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, to.id));
        if ceph.bytes(&image).await?.is_some() {
            return Ok(());
        }
        let fresh = unfinished(&image);
        ceph.remove(&fresh).await?;
        // Any remote guest has already detached it.
        self.reclaim(from, u64::MAX).await?;
        self.check_file(from).await?;
        let words = ["convert", "-q", "-f", "qcow2", "-O", "raw"].map(str::to_owned).to_vec();
        let (file, image_there) = (self.layout.volume_disk(from), ceph.address(&fresh));
        self.tools.image_tool("cannot write the volume to its pool", words, &[&file, &image_there]).await?;
        self.tools.compare(&file, &image_there).await?;
        ceph.grow(&fresh, to.gib).await?;
        ceph.finish(&image).await
    }

    /// Writes a detached volume in `pool` to the qcow2 file `into`, and compares both.
    pub(crate) async fn copy_from_pool(&self, volume: VolumeId, pool: &str, into: &Path) -> Result<(), DriverError> {
        let _space = self.reserve("the volume", self.extent_in_pool(volume, pool).await?.used_bytes)?;
        self.export_from_pool(volume, pool, ImageFormat::Qcow2, into).await?;
        self.tools.compare(into, &self.ceph()?.address(&image(pool, volume))).await
    }

    pub(crate) async fn extent_in_pool(&self, volume: VolumeId, pool: &str) -> Result<Extent, DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume));
        let missing = || DriverError::Refused(format!("the volume {volume} is not in the pool {pool}"));
        let virtual_bytes = ceph.bytes(&image).await?.ok_or_else(missing)?;
        Ok(Extent { used_bytes: ceph.used_bytes(&image).await?.min(virtual_bytes), virtual_bytes })
    }

    /// Writes a point-in-time copy of a volume in `pool` to the file `into`.
    pub(crate) async fn export_from_pool(
        &self,
        volume: VolumeId,
        pool: &str,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume));
        let bytes = ceph.bytes(&image).await?;
        bytes.ok_or_else(|| DriverError::Refused(format!("the volume {volume} is not in the pool {pool}")))?;
        let snapshot =
            ceph.create_snapshot(&image, &format!("export-{:08x}", u32::from_le_bytes(self.world.random()))).await?;
        let words = ["convert", "-q", "-f", "raw"].iter().chain(conversion(format).unwrap_or(&["-O", "qcow2"]));
        let words = words.map(|word| (*word).to_owned()).collect();
        let written = self.tools.image_tool("cannot export the volume", words, &[&ceph.address(&snapshot), into]).await;
        ceph.remove_snapshot(&snapshot).await?;
        written.map(drop)
    }

    /// Acquires this volume for the guest that is about to attach it. Returns false if a later attachment owns it.
    pub(crate) async fn acquire(&self, volume: &Volume) -> Result<bool, DriverError> {
        match &volume.pool {
            Some(pool) => self.ceph()?.acquire(&image(pool, volume.id), volume.attachment_epoch).await,
            // For an NBD volume, the exporting node does the fencing.
            None => Ok(true),
        }
    }

    /// The guest's specification with only the volumes that it still owns.
    pub(crate) async fn without_fenced_volumes<'a>(
        self: &Arc<Self>,
        spec: &'a GuestSpec,
    ) -> Result<Cow<'a, GuestSpec>, DriverError> {
        let mut spec = Cow::Borrowed(spec);
        for volume in spec.clone().volumes.iter().filter(|volume| volume.pool.is_some()) {
            if self.acquire(volume).await? {
                continue;
            }
            if volume.is_root {
                return Err(DriverError::Refused(
                    "its boot volume has since been attached to another server".to_owned(),
                ));
            }
            tracing::warn!(guest = %spec.id, volume = %volume.id, "a guest starts without a volume that was attached to another guest");
            spec.to_mut().volumes.retain(|had| had.id != volume.id);
        }
        Ok(spec)
    }

    /// Resumes a guest that was started paused, once ownership of its volumes is confirmed.
    pub(crate) async fn resume_after_confirm(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let cannot = |error| qmp_error("cannot start the guest's vCPUs", error);
        let _alone = running.plugging.lock().await;
        if running.execute("query-status", Value::Null).await.map_err(cannot)?["status"] != PRELAUNCH {
            return Ok(());
        }
        self.confirm_all(guest, running).await?;
        running.execute("cont", Value::Null).await.map_err(cannot).map(drop)
    }

    /// [`Guests::confirm`] for all volumes of a guest.
    pub(crate) async fn confirm_all(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let recorded = HardwareRecord::read(&self.layout.guest(guest))?;
        for volume in recorded.map_or(Vec::new(), |recorded| recorded.volumes()) {
            if let Some(remote) = self.layout.remote_volume(volume)? {
                self.confirm((guest, running), volume, &remote).await?;
            }
        }
        Ok(())
    }

    /// Confirms that the guest owns a volume that QEMU has opened, before the guest accesses it. QEMU's address is
    /// registered first, and it takes the exclusive lock: a later attachment fences it by either, even if this node is
    /// partitioned from the pool by then.
    pub(crate) async fn confirm(
        &self,
        (guest, running): (GuestId, &Running),
        volume: VolumeId,
        remote: &RemoteVolume,
    ) -> Result<(), DriverError> {
        let RemoteLocation::Pool(pool) = &remote.place else { return Ok(()) };
        // A read-only guest takes no lock and needs no fencing.
        if !self.layout.is_read_only(volume) {
            self.register_client(guest, volume, pool).await?;
            let (top, bytes) = running.size(Drive(volume)).await?;
            // A resize to the same size changes nothing, but requires the lock.
            let locked = running.execute("block_resize", json!({"node-name": top, "size": bytes})).await;
            locked.map_err(|error| qmp_error("cannot lock the volume", error))?;
        }
        if self.ceph()?.attachment_epoch(&image(pool, volume)).await?.number != remote.turn {
            return Err(DriverError::Refused(format!("the volume {volume} has since been attached to another server")));
        }
        Ok(())
    }
}

pub(crate) fn too_small(volume: &Volume, image_bytes: u64) -> DriverError {
    DriverError::Refused(format!(
        "the volume of {} GiB is smaller than the image's disk of {image_bytes} bytes",
        volume.gib
    ))
}
