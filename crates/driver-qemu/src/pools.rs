//! Volumes in pools of Ceph, which other nodes reach too.
//!
//! A guest has such a volume by the number of its attachment ([`crate::ceph`]). Another guest may have taken it while this node was away:
//! then this one starts without it.
//!
//! A guest that starts with such volumes is held by QEMU until they are known to be its own: QEMU opens them first.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use driver::{DriverError, GuestId, GuestSpec, ImageFormat, ImageSource, Volume, VolumeId};
use serde_json::{Value, json};

use crate::ceph::{Ceph, image, unfinished};
use crate::drive::Drive;
use crate::elsewhere::{Elsewhere, Place};
use crate::guests::Guests;
use crate::hardware::Kept;
use crate::layout::failed;
use crate::plug::unsure;
use crate::running::Running;
use crate::space::Extent;
use crate::volume_copies::conversion;
use crate::volume_data::bytes_of;

/// How QEMU calls the state of a guest that was started held.
pub(crate) const NOT_BEGUN: &str = "prelaunch";

impl Guests {
    pub(crate) fn ceph(&self) -> Result<&Ceph, DriverError> {
        self.ceph.as_ref().ok_or_else(|| {
            let text = "volumes in pools need the packages ceph-common and qemu-block-extra, which this node lacks";
            DriverError::Refused(text.to_owned())
        })
    }

    /// Makes the data of a volume in `pool` if it has none yet, and refuses one that should have some and has not.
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
                None if volume.encryption.is_none_or(|how| !how.seals) => ceph.create(&image, volume.gib).await?,
                Some(_) | None => self.fill(volume, &image, images).await?,
            }
        }
        self.layout.keep_elsewhere(volume)
    }

    /// Writes what a volume starts from to the pool. It passes this node's disk: what reads files of tenants knows no key.
    async fn fill(&self, volume: &Volume, image: &str, images: &dyn ImageSource) -> Result<(), DriverError> {
        let source = volume.image.as_ref();
        if let Some(source) = source.filter(|source| Some(source.virtual_size_bytes) > bytes_of(volume.gib).ok()) {
            return Err(too_small(volume, source.virtual_size_bytes));
        }
        let (ceph, fresh) = (self.ceph()?, unfinished(image));
        let here = self.layout.volume(volume.id).join("image.new");
        std::fs::create_dir_all(self.layout.volume(volume.id))
            .map_err(|error| failed("cannot make the volume", &error))?;
        ceph.remove(&fresh).await?;
        self.room_for_volume(source.map_or(0, |source| source.size_bytes))?;
        let written = async {
            match source {
                Some(source) => self.copy(source, images, &here).await?,
                None => self.tools.create_empty(&here, bytes_of(volume.gib)?).await?,
            }
            self.seal(volume, &here, source.is_none()).await?;
            let words = ["convert", "-q", "-f", "qcow2", "-O", "raw"].map(str::to_owned).to_vec();
            self.tools.image_tool("cannot write the volume to its pool", words, &[&here, &ceph.address(&fresh)]).await
        };
        let written = written.await;
        let _may_not_exist = std::fs::remove_file(&here);
        written?;
        ceph.grow(&fresh, volume.gib).await?;
        ceph.finish(image).await
    }

    /// Makes sure that a volume in `pool` is there and as large as described.
    pub(crate) async fn check_in_pool(&self, volume: &Volume, pool: &str) -> Result<(), DriverError> {
        self.layout.keep_elsewhere(volume)?;
        self.layout.keep_volume_limits(volume)?;
        self.grow_in_pool(volume.id, pool, volume.gib).await
    }

    pub(crate) async fn grow_in_pool(&self, volume: VolumeId, pool: &str, gib: u64) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume));
        match ceph.grow(&image, gib).await? {
            true => Ok(()),
            false => Err(DriverError::Refused(format!("the volume {volume} is not in the pool {pool}"))),
        }
    }

    /// Removes a volume from `pool`. One that had it before and does not know that it is over is refused first.
    pub(crate) async fn remove_from_pool(&self, volume: VolumeId, pool: &str) -> Result<(), DriverError> {
        let (ceph, image) = (self.ceph()?, image(pool, volume));
        if ceph.bytes(&image).await?.is_some() {
            ceph.take(&image, u64::MAX).await?;
            ceph.remove(&image).await?;
        }
        ceph.remove(&unfinished(&image)).await?;
        self.layout.forget_elsewhere(volume)
    }

    /// Makes `to` in `pool` as a copy of a volume in this pool or another, as that is at one moment.
    pub(crate) async fn copy_in_pool(
        &self,
        (there, from): (&str, VolumeId),
        to: &Volume,
        pool: &str,
    ) -> Result<(), DriverError> {
        let (ceph, from, image) = (self.ceph()?, image(there, from), image(pool, to.id));
        let is_there = ceph.bytes(&image).await?.is_some();
        if is_there && to.fresh {
            return Ok(());
        }
        let fresh = unfinished(&image);
        ceph.remove(&fresh).await?;
        // By the name of the copy: killed from here on, the next agent goes on with the same moment.
        let held = ceph.hold(&from, &format!("copy-{}", to.id)).await?;
        let copied = async {
            ceph.copy(&held, &fresh).await?;
            ceph.grow(&fresh, to.gib).await?;
            if is_there {
                // One that had it before and does not know that it is over is refused first, and stays so.
                let turn = ceph.turn(&image).await?.number + 1;
                ceph.take(&image, turn).await?;
                ceph.take(&fresh, turn).await?;
                ceph.remove(&image).await?;
            }
            ceph.finish(&image).await
        };
        let copied = copied.await;
        ceph.let_go(&held).await?;
        copied
    }

    /// Makes `to` in `pool` as a copy of a volume on this node's disk, which no guest has.
    pub(crate) async fn bring_to_pool(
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
        // Who had borrowed it has let go.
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
    pub(crate) async fn bring_from_pool(&self, volume: VolumeId, pool: &str, into: &Path) -> Result<(), DriverError> {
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

    /// Writes a volume in `pool`, as it is at one moment, as one file to `into`.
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
        let held = ceph.hold(&image, &format!("export-{:08x}", u32::from_le_bytes(self.world.random()))).await?;
        let words = ["convert", "-q", "-f", "raw"].iter().chain(conversion(format).unwrap_or(&["-O", "qcow2"]));
        let words = words.map(|word| (*word).to_owned()).collect();
        let written = self.tools.image_tool("cannot export the volume", words, &[&ceph.address(&held), into]).await;
        ceph.let_go(&held).await?;
        written.map(drop)
    }

    /// Makes it the turn of the guest that is about to have this volume. Returns whether it is: another may have got it meanwhile.
    pub(crate) async fn take(&self, volume: &Volume) -> Result<bool, DriverError> {
        match &volume.pool {
            Some(pool) => self.ceph()?.take(&image(pool, volume.id), volume.turn).await,
            // Of what is lent, the node that lends it sees to that.
            None => Ok(true),
        }
    }

    /// The guest with the volumes that are still its own.
    pub(crate) async fn with_its_volumes<'a>(
        self: &Arc<Self>,
        spec: &'a GuestSpec,
    ) -> Result<Cow<'a, GuestSpec>, DriverError> {
        let mut spec = Cow::Borrowed(spec);
        for volume in spec.clone().volumes.iter().filter(|volume| volume.pool.is_some()) {
            if self.take(volume).await? {
                continue;
            }
            if volume.is_root {
                return Err(DriverError::Refused("another server has got the volume that it boots from".to_owned()));
            }
            tracing::warn!(guest = %spec.id, volume = %volume.id, "a guest starts without a volume that another has got");
            spec.to_mut().volumes.retain(|had| had.id != volume.id);
        }
        Ok(spec)
    }

    /// Lets a guest begin that was started held, once its volumes are known to be its own.
    pub(crate) async fn release(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let cannot = |error| unsure("cannot let the guest begin", error);
        let _alone = running.plugging.lock().await;
        if running.tell("query-status", Value::Null).await.map_err(cannot)?["status"] != NOT_BEGUN {
            return Ok(());
        }
        self.confirm_all(guest, running).await?;
        running.tell("cont", Value::Null).await.map_err(cannot).map(drop)
    }

    /// [`Guests::confirm`] for all volumes of a guest.
    pub(crate) async fn confirm_all(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let kept = Kept::read(&self.layout.guest(guest))?;
        for volume in kept.map_or(Vec::new(), |kept| kept.volumes()) {
            if let Some(by) = self.layout.elsewhere(volume)? {
                self.confirm((guest, running), volume, &by).await?;
            }
        }
        Ok(())
    }

    /// Makes sure that a volume which QEMU has opened is the guest's own, before that gets at it. QEMU's address is registered first, and
    /// it takes the lock: a later attachment fences it by either, also if this node is partitioned from the pool by then.
    pub(crate) async fn confirm(
        &self,
        (guest, running): (GuestId, &Running),
        volume: VolumeId,
        by: &Elsewhere,
    ) -> Result<(), DriverError> {
        let Place::Pool(pool) = &by.place else { return Ok(()) };
        // A guest that only reads takes no lock, and harms nobody.
        if !self.layout.is_read_only(volume) {
            self.register_client(guest, volume, pool).await?;
            let (top, bytes) = running.size(Drive(volume)).await?;
            // Of the same size: nothing changes, and it cannot be done without the lock.
            let locked = running.tell("block_resize", json!({"node-name": top, "size": bytes})).await;
            locked.map_err(|error| unsure("cannot lock the volume", error))?;
        }
        if self.ceph()?.turn(&image(pool, volume)).await?.number != by.turn {
            return Err(DriverError::Refused(format!("another server has got the volume {volume} meanwhile")));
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
