//! Merges and removes the layers of volumes in NFS pools, in the background.
//!
//! Nothing scans a share. A command that has changed or attached a volume starts a task for that volume, which ends when
//! nothing is left to do. What a restart interrupts continues after the volume's next such command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use driver::VolumeId;
use qemu::files::remove_if_exists;
use qemu::{Context, Result};
use tokio::sync::watch;
use world::blocking;

use super::{Shares, VolumeDir};
use crate::layers::{Holders, Layers};
use crate::remote_volume::RemoteLocation;

/// The delay after a command, during which further ones accumulate.
const DELAY: Duration = Duration::from_millis(500);
/// The interval and the number of the attempts for a volume that is busy, or whose merge has failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);
const ATTEMPTS: usize = 10;
const MERGED: &str = "merged-";

/// A pool, and a volume in it.
type Key = (String, VolumeId);

/// The tasks of this node.
#[derive(Default)]
pub(super) struct Tasks {
    holders: OnceLock<Holders>,
    running: parking_lot::Mutex<BTreeMap<Key, Task>>,
}

/// Both channels close when the task has ended.
struct Task {
    changed: watch::Sender<()>,
    stop: watch::Sender<()>,
}

impl Shares {
    /// Enables the tasks. `holders` finds the guests of volumes in pools.
    pub(crate) fn start_maintenance(&self, holders: Holders) {
        let _first_wins = self.tasks.holders.set(holders);
    }

    /// Starts or repeats the maintenance of a volume.
    pub(crate) fn schedule(self: &Arc<Self>, pool: &str, volume: VolumeId) {
        if self.tasks.holders.get().is_none() {
            return;
        }
        let (key, mut running) = ((pool.to_owned(), volume), self.tasks.running.lock());
        if running.get(&key).is_some_and(|task| task.changed.send(()).is_ok()) {
            return;
        }
        let ((changed, changes), (stop, mut stopped)) = (watch::channel(()), watch::channel(()));
        running.insert(key.clone(), Task { changed, stop });
        let shares = Arc::clone(self);
        let task = async move {
            tokio::select! {
                biased;
                _ = stopped.changed() => {}
                () = Box::pin(shares.run(&key, changes)) => {}
            }
        };
        self.world.spawn("pool volume merges", blocking::wait(Box::pin(task)));
    }

    /// Ends this node's task for a volume, so that it has none of its files open.
    pub(crate) async fn cancel(&self, pool: &str, volume: VolumeId) {
        let task = self.tasks.running.lock().remove(&(pool.to_owned(), volume));
        if let Some(task) = task {
            task.stop.send_replace(());
            task.stop.closed().await;
        }
    }

    async fn run(&self, key: &Key, mut changes: watch::Receiver<()>) {
        let (pool, volume, mut attempts) = (key.0.as_str(), key.1, 0);
        loop {
            self.world.sleep(DELAY).await;
            attempts = if changes.has_changed().unwrap_or(false) { 1 } else { attempts + 1 };
            changes.mark_unchanged();
            let is_pending = Box::pin(self.maintain(pool, volume)).await.unwrap_or_else(|error| {
                tracing::info!(%volume, %error, "the layers of a volume are maintained later");
                true
            });
            if is_pending && attempts < ATTEMPTS {
                if self.world.timeout(RETRY_AFTER, changes.changed()).await.is_ok() {
                    attempts = 0;
                }
                continue;
            }
            let mut running = self.tasks.running.lock();
            // After a cancellation, the entry is missing or belongs to a later task.
            let Ok(has_changed) = changes.has_changed() else { return };
            if !has_changed {
                running.remove(key);
                return;
            }
        }
    }

    /// Performs all merges of a volume that are due. Returns whether it must be revisited.
    pub(crate) async fn maintain(&self, pool: &str, volume: VolumeId) -> Result<bool> {
        let (dir, mut failed) = (self.dir(pool, volume).await?, BTreeSet::new());
        while dir.has_data()? {
            // A busy holder delays no merge.
            let tidied = Box::pin(self.tidy(pool, &dir)).await;
            let Some(_merging) = dir.try_lock_merges()? else { return Ok(true) };
            dir.remove_files(|name| name.starts_with(MERGED))?;
            let chosen = self.lease(&dir).await?.choose_copy(volume, &failed)?;
            let Some(merge) = chosen else { return Ok(tidied? || !failed.is_empty()) };
            let (pair, copy) = (merge.pair(), dir.join(&format!("{MERGED}{:016x}", self.random())));
            let merged = Box::pin(async {
                let merged = self.layers(&dir).write_copy(merge, &copy).await?;
                self.lease(&dir).await?.adopt_copy(&merged)
            });
            if let Err(error) = merged.await {
                tracing::warn!(%volume, %error, "two layers of a volume cannot be merged yet");
                failed.insert(pair);
            }
            remove_if_exists(&copy).context("cannot remove the copy of a layer")?;
        }
        Ok(false)
    }

    async fn tidy(&self, pool: &str, dir: &VolumeDir) -> Result<bool> {
        let volume = dir.volume;
        // While a volume migrates between pools, its guest may use another copy.
        let is_attached = || {
            let recorded = self.layout.remote_volume(volume);
            recorded.map(|it| it.is_some_and(|it| it.location == RemoteLocation::Pool(pool.to_owned())))
        };
        let needs_holder = is_attached()? && self.layers(dir).is_unsettled(volume)?;
        let holder = match self.tasks.holders.get().filter(|_| needs_holder) {
            Some(holders) => holders(volume).await?,
            None => None,
        };
        let _plugging = Layers::exclude_plugging(holder.as_deref(), true).await?;
        let holder = if is_attached()? { holder.as_deref() } else { None };
        let layers = self.lease(dir).await?;
        layers.tidy_shared(volume, holder).await
    }
}
