//! The scrub: reads every stored blob at a bounded rate, so that damage is found before a restore needs the data.
//!
//! Each service verifies its own replicas, and its share of the objects in buckets. The only state is the time in each
//! replica's record, so a scrub continues after a restart, and a pack that many backups share is read once.

use std::sync::{Arc, Weak};
use std::time::Duration;

use blobstore::{BlobRef, Sha256};
use config::keys;
use parking_lot::Mutex;
use store::Reader;
use world::{Mono, Wall};

use crate::holders::{Object, ObjectState, Replica};
use crate::replica::find_blob;
use crate::service::Images;

/// The longest wait between two searches for replicas that are due. A search reads only the local view.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The wait after a start if data is overdue, so that a process which restarts often still makes progress.
const CATCH_UP_DELAY: Duration = Duration::from_secs(10);
/// The longest wait until a damaged object is read again. Each read costs a download.
const DAMAGED_INTERVAL_MAX: Duration = Duration::from_secs(6 * 3600);
/// The pause after each blob, which bounds the commits for small ones.
const PAUSE: Duration = Duration::from_millis(100);
/// A time further in the future than this came from a wrong clock, and must not postpone the scrub.
const SKEW_MAX: Duration = Duration::from_secs(3600);

/// The scrub of one image service. It ends with that service.
#[derive(Default)]
pub struct Scrub {
    problem: Mutex<Option<String>>,
    /// When this service last read the objects that were known to be damaged.
    damaged_read: Mutex<Option<Mono>>,
}

/// A replica to verify.
struct DueReplica {
    verified: Option<Wall>,
    hash: Sha256,
    holder: String,
    is_damaged: bool,
}

impl Scrub {
    /// Starts it.
    pub fn spawn(images: &Arc<Images>) -> Arc<Scrub> {
        let scrub = Arc::new(Scrub::default());
        images.world.spawn("scrub of blobs", Arc::clone(&scrub).run(Arc::downgrade(images)));
        scrub
    }

    /// Why stored data is not verified in time.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    async fn run(self: Arc<Self>, images: Weak<Images>) {
        let Some(service) = images.upgrade() else { return };
        let world = service.world.clone();
        let settings = Arc::clone(&service.context.settings);
        let view = Arc::clone(&service.view);
        drop(service);
        let view = view.complete().await;
        let Some(service) = images.upgrade() else { return };
        let due = view.peek(|reader| find_due(&service, reader, settings.get(&keys::IMAGE_SCRUB_INTERVAL)));
        let is_behind = due.into_iter().any(|replica| replica.verified.is_some());
        drop(service);
        drop(view);
        let mut searched = world.now();
        let mut interval_max = if is_behind { CATCH_UP_DELAY } else { SEARCH_INTERVAL_MAX };
        loop {
            let configured = settings.revision();
            let interval = settings.get(&keys::IMAGE_SCRUB_INTERVAL).min(interval_max);
            // A change of the configuration may shorten the wait, but never begins it again.
            let remaining = interval.saturating_sub(world.now().since(searched));
            if !remaining.is_zero() && world.timeout(remaining, settings.changed(configured)).await.is_ok() {
                continue;
            }
            let Some(service) = images.upgrade() else { return };
            self.verify_due(&service).await;
            searched = world.now();
            interval_max = SEARCH_INTERVAL_MAX;
        }
    }

    /// Verifies the replicas that are due now, and returns their number.
    pub(crate) async fn verify_due(&self, images: &Arc<Images>) -> usize {
        let view = images.view.complete().await;
        let settings = &images.context.settings;
        let interval = settings.get(&keys::IMAGE_SCRUB_INTERVAL);
        let started = images.world.now();
        let mut count = 0;
        let mut problem = None;
        let damaged_interval =
            if interval > SEARCH_INTERVAL_MAX { DAMAGED_INTERVAL_MAX.min(interval) } else { Duration::ZERO };
        let reads_damaged = self.damaged_read.lock().is_none_or(|time| started.since(time) >= damaged_interval);
        for DueReplica { hash, holder, is_damaged, .. } in view.peek(|reader| find_due(images, reader, interval)) {
            if is_damaged {
                if !reads_damaged {
                    continue;
                }
                *self.damaged_read.lock() = Some(started);
            }
            let rate = settings.get(&keys::IMAGE_SCRUB_RATE) << 20;
            let blob: Option<BlobRef> = view.peek(|reader| find_blob(reader, hash));
            let Some(blob) = blob.filter(|_| rate > 0) else { continue };
            // The reconciler replaces a replica that is found damaged, and `status` names data that is lost.
            if let Err(reason) = images.verify_at(&holder, blob, rate).await {
                problem = Some(format!("the scrub cannot read the blob {hash} on {holder}: {reason}"));
            } else if images.world.now().since(started) > interval.max(SEARCH_INTERVAL_MAX) {
                problem.get_or_insert_with(|| {
                    "the scrub takes longer than its interval: raise image.scrub_rate_mib".to_owned()
                });
            }
            if problem.is_some() {
                self.problem.lock().clone_from(&problem);
            }
            count += 1;
            images.world.sleep(PAUSE).await;
        }
        *self.problem.lock() = problem;
        count
    }
}

/// This service's replicas and objects that are due: first the new ones, then those that have waited longest.
fn find_due(images: &Images, reader: &Reader<'_>, interval: Duration) -> Vec<DueReplica> {
    reader.skip_unreadable();
    let own = &images.context.name;
    let services: Vec<String> = images.current_membership().reachable.into_keys().collect();
    let now = images.world.wall();
    let mut due = Vec::new();
    for (replica, _) in reader.all::<Replica>().flatten() {
        if replica.holder == *own && is_due(replica.verified, now, interval) {
            due.push(DueReplica {
                verified: replica.verified,
                hash: replica.hash,
                holder: replica.holder,
                is_damaged: false,
            });
        }
    }
    for (object, _) in reader.all::<Object>().flatten() {
        let needs_read = match object.state {
            ObjectState::Complete => is_due(object.verified, now, interval),
            // The operator may have put it back.
            ObjectState::Damaged => true,
            ObjectState::Uploading | ObjectState::Closed | ObjectState::Deleting => false,
        };
        if needs_read && services[usize::from(object.hash.0[0]) % services.len()] == *own {
            let is_damaged = object.state == ObjectState::Damaged;
            due.push(DueReplica { verified: object.verified, hash: object.hash, holder: object.bucket, is_damaged });
        }
    }
    due.sort_by_key(|replica| replica.verified.map(Wall::sort_key));
    due
}

fn is_due(verified: Option<Wall>, now: Wall, interval: Duration) -> bool {
    verified.is_none_or(|time| !now.is_before(time + interval) || (now + SKEW_MAX).is_before(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_old_and_future_replicas_are_due() {
        let day = |number: u64| Wall::from_micros(number * 86_400_000_000);
        let times = [None, Some(day(70)), Some(day(71)), Some(day(100)), Some(day(465))];
        let due = times.map(|time| is_due(time, day(100), Duration::from_secs(30 * 86_400)));
        assert_eq!(due, [true, true, false, false, true]);
    }
}
