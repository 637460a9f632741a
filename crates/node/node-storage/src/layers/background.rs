//! The two background tasks: one merges lower layers, and one maintains each volume's holder, garbage and top.
//!
//! Both act on the files as they find them, so a new agent continues where the previous one stopped. A merge may take
//! hours, and delays neither the other task nor any command.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driver::VolumeId;
use futures_util::future::BoxFuture;
use qemu::commands::{QueryJobs, RunState};
use qemu::files::ids_in;
use qemu::{Context, Result, Running, failed};

use super::chain::Layer;
use super::record::{Record, VolumeDir};
use super::{Layers, plan, require_unopened};

/// The delay after a change, during which further ones accumulate.
const DELAY: Duration = Duration::from_millis(500);
/// The interval for volumes that were busy, for failed merges, and for tops that grow.
const REVISIT_AFTER: Duration = Duration::from_secs(60);

/// Finds the holder of a volume.
pub type Holders = Box<dyn Fn(VolumeId) -> BoxFuture<'static, Result<Option<Arc<Running>>>> + Send + Sync>;

/// The next change of a volume's top.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TopChange {
    /// The layer below it is needed as it is.
    None,
    /// It may become due without any event.
    Later,
    /// It hides data that no other chain needs: freeze it, so that it is merged.
    Freeze,
    /// It is empty, and the volume is idle: the layer below becomes the top.
    Thaw,
}

impl Layers {
    /// Runs both tasks until the future is dropped.
    pub async fn maintain(self: Arc<Self>, holders: Holders) {
        self.remove_unfinished();
        tokio::join!(self.merge_continuously(), self.tidy_continuously(&holders));
    }

    async fn merge_continuously(self: &Arc<Self>) {
        let (mut changed, mut failed, mut failed_at) =
            (self.pins.changed.subscribe(), BTreeSet::new(), self.world.now());
        loop {
            if self.world.now().since(failed_at) >= REVISIT_AFTER {
                failed.clear();
            }
            let (known, merged) = (failed.len(), self.merge_next(&mut failed).await);
            if failed.len() > known {
                failed_at = self.world.now();
            }
            if let Err(error) = &merged {
                tracing::warn!(%error, "the layers of volumes cannot be merged");
            }
            if merged != Ok(true) {
                self.wait(&mut changed, merged.is_err() || !failed.is_empty()).await;
            }
        }
    }

    async fn tidy_continuously(&self, holders: &Holders) {
        let (mut changed, mut pending, mut has_changed) = (self.pins.changed.subscribe(), Vec::new(), true);
        loop {
            // A change of one volume may free the layers of any other.
            let volumes = if has_changed { ids_in::<VolumeId>(&self.dir).unwrap_or_default() } else { pending };
            pending = Vec::new();
            for volume in volumes.into_iter().filter(|volume| self.dir(*volume).layers().exists()) {
                let is_pending = self.tidy(volume, holders).await.unwrap_or_else(|error| {
                    tracing::debug!(%volume, %error, "the layers of a volume are maintained later");
                    true
                });
                pending.extend(is_pending.then_some(volume));
                tokio::task::yield_now().await;
            }
            has_changed = self.wait(&mut changed, !pending.is_empty()).await;
        }
    }

    /// Waits for a change, or for the time to revisit what is pending. Returns whether there was a change.
    async fn wait(&self, changed: &mut tokio::sync::watch::Receiver<()>, is_pending: bool) -> bool {
        let has_changed = if is_pending {
            self.world.timeout(REVISIT_AFTER, changed.changed()).await.is_ok()
        } else {
            changed.changed().await.is_ok()
        };
        self.world.sleep(DELAY).await;
        changed.borrow_and_update().has_changed() || has_changed
    }

    /// Maintains one volume. Returns whether it must be revisited without an event.
    pub(super) async fn tidy(&self, volume: VolumeId, holders: &Holders) -> Result<bool> {
        let dir = self.dir(volume);
        let Some(record) = dir.record()? else { return Ok(false) };
        let needs_holder = !record.is_settled() || self.top_change(volume)? == TopChange::Freeze;
        let holder = if needs_holder { holders(volume).await? } else { None };
        let _plugging = match &holder {
            Some(holder) => Some(exclusive(holder).await?),
            None => None,
        };
        let _volume = self.lock(volume).await;
        match &holder {
            Some(holder) => self.reopen(volume, holder).await?,
            None => self.settle_idle(volume)?,
        }
        self.collect_garbage(volume).await?;
        let change = self.top_change(volume)?;
        match (change, &holder) {
            (TopChange::Freeze, Some(holder)) => self.freeze_top(volume, Some(holder)).await?,
            (TopChange::Freeze, None) => self.freeze_idle(volume, require_unopened).await?,
            (TopChange::Thaw, _) => self.thaw(volume)?,
            (TopChange::None | TopChange::Later, _) => {}
        }
        Ok(change == TopChange::Later)
    }

    fn settle_idle(&self, volume: VolumeId) -> Result<()> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let Some(mut record) = dir.stored()?.filter(|record| !record.is_settled()) else { return Ok(()) };
        require_unopened(&dir, &record)?;
        record.settle();
        self.store(&dir, &record)
    }

    fn top_change(&self, volume: VolumeId) -> Result<TopChange> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        dir.stored()?.map_or(Ok(TopChange::None), |record| self.top_change_of(&dir, &record))
    }

    fn top_change_of(&self, dir: &VolumeDir, record: &Record) -> Result<TopChange> {
        let mut lower = record.lower.iter().rev();
        let Some(below) = private(dir, record, lower.next())? else { return Ok(TopChange::None) };
        let top = Layer::open(dir.layer(&record.top))?;
        let absorbs = |lower: &Layer, upper: &Layer| {
            lower.bytes == upper.bytes && plan::is_worthwhile(lower.used_bytes, upper.used_bytes)
        };
        // One merge at a time: a disk without space for it must not collect layers.
        let awaits_merge = private(dir, record, lower.next())?.is_some_and(|next| absorbs(&next, &below));
        if !record.is_settled() || awaits_merge || !absorbs(&below, &top) {
            return Ok(TopChange::None);
        }
        if self.pins.contains(below.inode) || self.pins.contains(top.inode) {
            return Ok(TopChange::Later);
        }
        Ok(match require_unopened(dir, record) {
            Ok(()) if top.is_empty()? => TopChange::Thaw,
            Ok(()) => TopChange::Freeze,
            Err(_) if plan::is_top_due(below.used_bytes, top.used_bytes) => TopChange::Freeze,
            Err(_) => TopChange::Later,
        })
    }

    fn thaw(&self, volume: VolumeId) -> Result<()> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let mut record = self.record(volume)?;
        if self.top_change_of(&dir, &record)? != TopChange::Thaw {
            return Ok(());
        }
        let Some(below) = record.lower.pop() else { return Ok(()) };
        (record.top, record.generation) = (below, record.generation + 1);
        self.store(&dir, &record)
    }
}

/// The lower layer with this name, unless it is read-only, or another volume or a capture has it too.
fn private(dir: &VolumeDir, record: &Record, name: Option<&String>) -> Result<Option<Layer>> {
    let name = name.filter(|name| record.captures.values().flatten().all(|captured| captured != *name));
    Ok(name.map(|name| Layer::open(dir.layer(name))).transpose()?.filter(|layer| layer.links == 1 && !layer.is_sealed))
}

/// Excludes hot-plugging, resizing, suspending and migrating, or fails if the holder is busy with one of them.
pub(super) async fn exclusive(holder: &Running) -> Result<tokio::sync::MutexGuard<'_, ()>> {
    let busy = || failed!("the volume's QEMU is busy");
    let plugging = holder.world.timeout(DELAY, holder.plugging.lock()).await.map_err(|_| busy())?;
    let state = holder.state().await.context("cannot query the volume's QEMU")?;
    let jobs = holder.execute(QueryJobs).await.context("cannot query the volume's QEMU")?;
    if matches!(state, RunState::Inmigrate | RunState::Postmigrate) || jobs.iter().any(|job| job.status != "concluded")
    {
        return Err(busy());
    }
    Ok(plugging)
}
