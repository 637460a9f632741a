//! Freezes the top layer of a volume, and brings a holder up to date with the record.
//!
//! The record gets the new top before the holder does. Until the holder has switched, the new top is empty and hides
//! nothing, so a crash on either side loses no write. The old top is shared only once the switch is recorded.

use std::fs::File;

use driver::VolumeId;
use qemu::backing::{self, Head, LOWER_LAYERS_MAX};
use qemu::files::{off_thread, remove_if_exists};
use qemu::{Context, Drive, Result, Running, failed, refused};

use super::chain::Layer;
use super::record::{FLAT, Record, VolumeDir};
use super::{Chain, Layers, open_top, open_writable, require_idle, shared};

/// Fails unless a volume is idle.
pub(super) type IdleTest = fn(&VolumeDir, &Record) -> Result<()>;

impl Layers {
    /// The volume's present content as immutable layers. It is refused if the volume cannot get another layer.
    pub async fn freeze(&self, volume: VolumeId, holder: Option<&Running>) -> Result<Chain> {
        let _plugging = self.plugging(holder).await;
        let _volume = self.lock(volume).await;
        self.freeze_top(volume, holder).await?;
        self.lower(volume)?.checked().await
    }

    /// Completes an interrupted freeze, and returns the lower layers of a volume that has any. The holder writes to
    /// none of them.
    pub async fn settle(&self, volume: VolumeId, holder: &Running) -> Result<Option<Chain>> {
        let _volume = self.lock(volume).await;
        self.complete_switch(volume, holder).await?;
        Ok(Some(self.lower(volume)?).filter(|chain| !chain.layers.is_empty()))
    }

    /// The caller of a method with a lease has this lock already.
    pub(super) async fn plugging<'a>(&self, holder: Option<&'a Running>) -> Option<tokio::sync::MutexGuard<'a, ()>> {
        exclude_plugging(holder.filter(|_| self.lease.is_none())).await
    }

    fn lower(&self, volume: VolumeId) -> Result<Chain> {
        let _records = self.records.lock();
        self.pin(&self.dir(volume), self.record(volume)?.immutable())
    }

    /// Moves all content into the lower layers. The caller holds the volume's lock, as for the methods below.
    pub(super) async fn freeze_top(&self, volume: VolumeId, holder: Option<&Running>) -> Result<()> {
        match holder {
            Some(holder) => self.freeze_in_use(volume, holder).await?,
            None => self.freeze_idle(volume, require_idle).await?,
        }
        shared::protect_lower(&self.dir(volume))
    }

    pub(super) async fn freeze_idle(&self, volume: VolumeId, is_idle: IdleTest) -> Result<()> {
        let dir = self.dir(volume);
        let bytes = {
            let _records = self.records.lock();
            let mut record = self.record(volume)?;
            is_idle(&dir, &record)?;
            let top = Layer::open(dir.layer(&record.top))?;
            let below = record.lower.last().map(|name| Layer::open(dir.layer(name))).transpose()?;
            if below.is_some_and(|below| below.bytes == top.bytes) && top.is_empty()? {
                let was_settled = record.is_settled();
                record.settle();
                return if was_settled { Ok(()) } else { self.store(&dir, &record) };
            }
            check_freezable(&record, &top)?;
            top.inspect(|image| image.check_length())?;
            top.bytes
        };
        self.flush(volume).await?;
        let top = self.create_top(&dir, bytes).await?;
        self.push_top(volume, top, |record| {
            is_idle(&dir, record)?;
            record.settle();
            Ok(())
        })
    }

    async fn freeze_in_use(&self, volume: VolumeId, holder: &Running) -> Result<()> {
        self.require_only_holder(volume)?;
        self.complete_switch(volume, holder).await?;
        let (dir, record) = (self.dir(volume), self.record(volume)?);
        check_freezable(&record, &Layer::open(dir.layer(&record.top))?)?;
        let top = self.create_top(&dir, head(volume, holder).await?.bytes).await?;
        // Writes wait for QEMU's own flush, which then has little to do.
        self.flush(volume).await?;
        self.push_top(volume, top, |record| {
            (record.switch, record.is_stale) = (Some(record.generation), true);
            Ok(())
        })?;
        self.complete_switch(volume, holder).await
    }

    async fn flush(&self, volume: VolumeId) -> Result<()> {
        let top = File::open(self.dir(volume).layer(&self.record(volume)?.top)).context("cannot flush the volume")?;
        off_thread("flush a volume", move || top.sync_data().context("cannot flush the volume")).await
    }

    /// Records a new top, after `prepare` has accepted the record.
    fn push_top(&self, volume: VolumeId, top: String, prepare: impl FnOnce(&mut Record) -> Result<()>) -> Result<()> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let mut record = self.record(volume)?;
        prepare(&mut record)?;
        if record.top == FLAT {
            record.top = self.new_name();
            let linked = std::fs::hard_link(dir.layer(FLAT), dir.layer(&record.top));
            linked.map_err(|error| {
                driver::DriverError::Refused(qemu::tool_failure(
                    "cannot link a layer of the volume",
                    &error.to_string(),
                ))
            })?;
        }
        record.push(top);
        self.store(&dir, &record)?;
        remove_if_exists(&dir.layer(FLAT)).context("cannot rename the volume's file")
    }

    async fn complete_switch(&self, volume: VolumeId, holder: &Running) -> Result<()> {
        let record = self.record(volume)?;
        let Some(number) = record.switch else { return Ok(()) };
        let current = head(volume, holder).await?;
        if current.number != Some(number) {
            let top = {
                let _records = self.records.lock();
                open_top(&self.dir(volume), &record)?
            };
            let switched =
                backing::switch_head(holder, Drive(volume), &current, (number, top), self.disk_io(holder)).await;
            switched.context("cannot add a layer to the volume")?;
        }
        self.update(volume, |record| record.switch = None)
    }

    /// Makes the holder use exactly the recorded layers, all but the top through read-only descriptors.
    pub(super) async fn reopen(&self, volume: VolumeId, holder: &Running) -> Result<()> {
        self.require_only_holder(volume)?;
        self.complete_switch(volume, holder).await?;
        let (top, lower) = {
            let (dir, _records) = (self.dir(volume), self.records.lock());
            let record = self.record(volume)?;
            if !record.is_stale {
                return Ok(());
            }
            (open_writable(&dir.layer(&record.top))?, super::backing(&dir, &record)?)
        };
        let current = head(volume, holder).await?;
        let replaced =
            backing::replace_backing(holder, Drive(volume), (&current, &top), &lower, self.disk_io(holder)).await;
        replaced.context("cannot reopen the volume's layers")?;
        self.update(volume, |record| record.is_stale &= record.generation != lower.generation)
    }
}

/// Waits until the holder is not migrating, and not closing or opening a volume that its guest has ejected. This lock
/// precedes that of the volume.
pub(super) async fn exclude_plugging(holder: Option<&Running>) -> Option<tokio::sync::MutexGuard<'_, ()>> {
    Some(holder?.plugging.lock().await)
}

async fn head(volume: VolumeId, holder: &Running) -> Result<Head> {
    let head = backing::head(holder, Drive(volume)).await.context("cannot query the volume")?;
    head.ok_or_else(|| failed!("the guest's QEMU does not have the volume open"))
}

fn check_freezable(record: &Record, top: &Layer) -> Result<()> {
    if record.lower.len() >= LOWER_LAYERS_MAX {
        return Err(refused!(
            "the volume has {LOWER_LAYERS_MAX} layers that are not merged yet: free space on its node or in its pool, or try again later"
        ));
    }
    if !top.inspect(|image| Ok(image.is_standard()))? {
        return Err(refused!(
            StorageBackendFailed,
            "the volume's file has non-default qcow2 options: convert it with `qemu-img convert`"
        ));
    }
    Ok(())
}
