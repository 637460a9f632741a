//! Background work in pools: flattening deep clones, and removing hidden images that no volume uses.
//!
//! All of it is derived from the pool, so any node completes what another has left. A node cleans a pool up some
//! minutes after it has created or removed a volume there, and again while unused images remain.
//!
//! A flatten releases the parent before the clients of the image stop reading from it. So a clone that will be
//! flattened has a *pin*: an empty sibling, which retains the parent, and marks the flatten as pending.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driver::VolumeId;
use driver::pool::display_name;
use qemu::Result;
use serde::Deserialize;
use world::{Mono, World};

use super::image::{CACHED, image_of, in_pool, volume_prefix};
use super::protected::RETAINED;
use super::{Ceph, NOT_FOUND, read};

/// The prefix of a pin's name, followed by the id of its volume, a dot and a random number.
const PIN: &str = "mainstay-flatten-";
/// The delay of a cleanup, which limits their rate: the cost grows with the number of hidden images.
const INTERVAL: Duration = Duration::from_secs(600);
/// How long a cached image without clones is retained, and a pin is left to the node that created it.
const UNUSED_MAX: Duration = Duration::from_secs(3600);
/// A volume is often created to be attached, which would fence the process that flattens it.
const FLATTEN_DELAY: Duration = Duration::from_secs(30);
const FLATTENS_MAX: usize = 2;
/// The exit code of `rbd trash rm` for an image that still has clones.
const NOT_EMPTY: i32 = 39;

#[derive(Deserialize)]
struct TrashEntry {
    id: String,
    name: String,
    source: String,
}

impl TrashEntry {
    /// Whether a node has removed the image. One that an operator has moved to the trash is retained.
    fn is_removed(&self, pool: &str) -> bool {
        [volume_prefix(pool), CACHED, PIN, RETAINED].iter().any(|prefix| self.name.starts_with(prefix))
            && ["USER_PARENT", "REMOVING"].contains(&self.source.as_str())
    }
}

/// A new image name for a pin of this volume.
pub(crate) fn new_pin(world: &World, pool: &str, volume: VolumeId) -> String {
    in_pool(pool, &format!("{PIN}{volume}.{:08x}", u32::from_le_bytes(world.random())))
}

fn pinned_volume(name: &str) -> Option<VolumeId> {
    name.strip_prefix(PIN)?.split_once('.')?.0.parse().ok()
}

/// The background tasks of one node.
pub(crate) struct PoolTasks {
    world: World,
    /// The pools with a cleanup task, and whether each has changed since its last cleanup began.
    scheduled: parking_lot::Mutex<BTreeMap<String, bool>>,
    flattens: tokio::sync::Semaphore,
}

impl PoolTasks {
    pub(crate) fn new(world: &World) -> Arc<PoolTasks> {
        let flattens = tokio::sync::Semaphore::new(FLATTENS_MAX);
        Arc::new(PoolTasks { world: world.clone(), scheduled: <_>::default(), flattens })
    }

    /// Flattens a volume soon, and then removes its pin.
    pub(crate) fn schedule_flatten(self: &Arc<Self>, ceph: &Ceph, pool: &str, volume: VolumeId, pin: String) {
        let (tasks, ceph, pool) = (Arc::clone(self), ceph.clone(), pool.to_owned());
        self.world.spawn("flatten a clone", async move {
            tasks.world.sleep(FLATTEN_DELAY).await;
            let _permit = tasks.flattens.acquire().await;
            if let Err(error) = ceph.flatten_pinned(&image_of(&pool, volume), &pin).await {
                tracing::warn!(%volume, %error, "cannot flatten a clone: a later cleanup repeats it");
            }
            tasks.schedule_cleanup(&ceph, &pool);
        });
    }

    pub(crate) fn schedule_cleanup(self: &Arc<Self>, ceph: &Ceph, pool: &str) {
        if self.scheduled.lock().insert(pool.to_owned(), true).is_none() {
            self.world.spawn("clean up a pool", Arc::clone(self).run_cleanups(ceph.clone(), pool.to_owned()));
        }
    }

    async fn run_cleanups(self: Arc<Self>, ceph: Ceph, pool: String) {
        let mut unused_since: BTreeMap<String, Mono> = BTreeMap::new();
        loop {
            self.world.sleep(INTERVAL).await;
            self.scheduled.lock().insert(pool.clone(), false);
            let (before, now) = (std::mem::take(&mut unused_since), self.world.now());
            let is_due = |name: &str| {
                let since = before.get(name).copied().unwrap_or(now);
                unused_since.insert(name.to_owned(), since);
                now.since(since) >= UNUSED_MAX
            };
            if let Err(error) = ceph.clean_up(&pool, is_due).await {
                tracing::warn!(pool, %error, "cannot remove the unused images of a pool");
            }
            if unused_since.is_empty() && self.stop_if_unchanged(&pool) {
                return;
            }
        }
    }

    fn stop_if_unchanged(&self, pool: &str) -> bool {
        let mut scheduled = self.scheduled.lock();
        scheduled.get(pool) == Some(&false) && scheduled.remove(pool).is_some()
    }
}

impl Ceph {
    /// Removes the hidden images of a pool that no volume uses. `is_due` gets the name of each pin and of each cached
    /// image without clones, and decides whether it has waited long enough. One failure does not stop the others.
    pub async fn clean_up(&self, pool: &str, mut is_due: impl FnMut(&str) -> bool + Send) -> Result<()> {
        let mut result = Ok(());
        for name in self.names(pool).await? {
            let image = in_pool(pool, &name);
            if let Some(volume) = pinned_volume(&name).filter(|_| is_due(&name)) {
                result = result.and(self.flatten_pinned(&image_of(pool, volume), &image).await);
            } else if name.starts_with(RETAINED) {
                result = result.and(self.remove(&image).await);
            } else if name.starts_with(CACHED) {
                // A clone that is created meanwhile either fails, or retains the image in the trash. An image that is
                // still being written has a watcher, which prevents its removal.
                let evicted = match self.has_clones(&image).await {
                    Ok(false) if is_due(&name) => self.remove(&image).await,
                    found => found.map(drop),
                };
                result = result.and(evicted);
            }
        }
        result.and(self.purge_trash(pool).await)
    }

    async fn flatten_pinned(&self, image: &str, pin: &str) -> Result<()> {
        if let Some(info) = self.info(image).await? {
            self.limit_depth(image, &info).await?;
        }
        self.remove(pin).await
    }

    async fn has_clones(&self, image: &str) -> Result<bool> {
        let list = ["children", "--all", "--format", "json", image];
        let listed = self.unless("cannot list the clones of an image", NOT_FOUND, &list).await?;
        listed.map_or(Ok(false), |text| Ok(!read::<Vec<serde::de::IgnoredAny>>(&text)?.is_empty()))
    }

    /// Ceph removes a hidden parent with its last clone, unless that removal is interrupted or both are removed at once.
    async fn purge_trash(&self, pool: &str) -> Result<()> {
        let cannot = "cannot empty the trash of the pool";
        let listed =
            self.require(cannot, &["trash", "ls", "--all", "--long", "--format", "json", display_name(pool)]).await?;
        let mut result = Ok(());
        for entry in read::<Vec<TrashEntry>>(&listed)? {
            if !entry.is_removed(pool) {
                continue;
            }
            let removed = self.rbd(&["trash", "rm", "--no-progress", &in_pool(pool, &entry.id)]).await?;
            if let Some(error) = removed.err().filter(|error| !error.is(NOT_EMPTY) && !error.is(NOT_FOUND)) {
                result = result.and(Err(error.into_driver_error(cannot)));
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trash_of_operators_and_other_programs_is_retained() {
        let is_removed = |name: &str, source: &str| {
            TrashEntry { id: String::new(), name: name.to_owned(), source: source.to_owned() }.is_removed("pool")
        };
        assert!(is_removed("volume-1.old", "USER_PARENT") && is_removed("mainstay-image-1", "REMOVING"));
        assert!(!is_removed("volume-1", "USER") && !is_removed("database", "USER_PARENT"));
    }
}
