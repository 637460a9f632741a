//! The image reconciler: creates missing replicas, drops surplus ones, removes the blobs of deleted images, and
//! releases images whose upload died with its process or whose staged data has expired. Deletes retained images that
//! are no longer needed, and their pages of packs.
//!
//! It is level-triggered: each pass examines all records and all image services, and does this service's part. A pass
//! runs when one of them has changed or a timer is due.
//!
//! The replicas of a holder that vanishes count as missing only after `image.replication_delay_seconds`, because a restart is no
//! loss. Nothing is ever removed because a service is unavailable.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use blobstore::Sha256;
use blobstore::peers::ReplicaRequest;
use config::keys;
use futures_util::future::select;
use store::{CompleteView, Reader, Record};
use world::{Mono, Wall, World};

use crate::error::ImageError;
use crate::holders::{Fingerprint, Object, ObjectState, Replica, ReplicaIndex, TABLES};
use crate::image::{Image, ImageId, Status, Upload};
use crate::needed::{has_retained, is_retained, unneeded};
use crate::replica::{ReplicaError, unconfirmed};
use crate::replication::{Membership, is_bucket};
use crate::rules::Viewer;
use crate::service::{Deletion, DeletionHook, Images};
use crate::state::{BlobPin, PULLS_MAX};

/// The longest wait before a failed task is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Changes within this time are handled in one pass.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// A pass examines every replica record. So that it uses little of a core, the debounce time grows with each thousand.
const DEBOUNCE_PER_THOUSAND: Duration = Duration::from_millis(50);
/// How long staged data waits to be imported. Then its blob is removed, as if it had never been sent.
const STAGED_SPAN_MAX: Duration = Duration::from_secs(24 * 3600);

/// A task that a pass has found for this service.
enum Task {
    Pull,
    /// Drop the local replica; these holders retain the blob.
    Drop(Vec<String>),
    /// Upload to this bucket.
    Upload(String),
    /// Remove the object from its bucket; these holders retain the blob, if it is needed.
    Clear(Object, Vec<String>),
}

/// Reconciles in a loop, until the service is dropped.
pub(crate) async fn run(images: Weak<Images>) {
    let mut missed = BTreeMap::new();
    loop {
        let Some(service) = images.upgrade() else { return };
        let world = service.world.clone();
        let view = service.view.complete().await;
        let among = service.context.clone();
        let wakeup = Arc::clone(&service.state.wakeup);
        let (peer_changes, configured) = (among.peers.changes(), among.settings.revision());
        let seen = view.peek(Inputs::read);
        let due = service.reconcile(&mut missed).await;
        // A sleeping reconciler must not keep an unused service alive.
        drop(service);
        let (listed, set) = (pin!(among.peers.changed(peer_changes)), pin!(among.settings.changed(configured)));
        let (woken, records) = (pin!(wakeup.notified()), pin!(records_changed(&world, &view, seen)));
        let changed = select(select(listed, set), select(woken, records));
        match due {
            Some(due) => {
                let _timeout = world.timeout_at(due, changed).await;
            }
            None => {
                let _changed = changed.await;
            }
        }
        let thousands = view.peek(|reader| reader.count(Replica::all())) / 1000;
        world.sleep(DEBOUNCE + DEBOUNCE_PER_THOUSAND * u32::try_from(thousands).unwrap_or(u32::MAX)).await;
    }
}

/// A summary of a pass's inputs: equal as long as no relevant record has changed and all retained images are still
/// needed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Inputs {
    records: Fingerprint,
    unneeded_images: usize,
    has_unreadable: bool,
}

impl Inputs {
    fn read(reader: &Reader<'_>) -> Inputs {
        Inputs {
            records: Fingerprint::read(reader),
            unneeded_images: unneeded(reader).len(),
            has_unreadable: reader.has_unreadable(),
        }
    }
}

async fn records_changed(world: &World, view: &CompleteView, seen: Inputs) {
    loop {
        let (revision, now, depends_on_others) = view.peek(|reader| {
            let has_held = crate::held::list_entries(reader).next().is_some();
            (reader.revision(), Inputs::read(reader), has_held || has_retained(reader) || reader.has_unreadable())
        });
        if now != seen {
            return;
        }
        // The records that need or hold an image, and unreadable ones, are in the tables of other crates.
        match depends_on_others {
            true => view.advanced(revision).await,
            false => view.changed(&TABLES, revision).await,
        };
        world.sleep(DEBOUNCE).await;
    }
}

impl Images {
    /// Runs one pass. Returns when the next is due, if a timer is pending.
    async fn reconcile(self: &Arc<Self>, missed: &mut BTreeMap<String, Mono>) -> Option<Mono> {
        let again = Some(self.world.now() + throttle::jitter(&self.world, RETRY_DELAY));
        let index = match self.replica_index().await {
            Ok(index) => index,
            Err(error) => {
                tracing::warn!(error = %error, "cannot read the records of blobs yet; retrying");
                return again;
            }
        };
        if index.holders.get(&self.context.name).is_none_or(|holder| holder.run != self.run) {
            // This process has lost its name, and must not record anything until it starts again.
            return None;
        }
        let (membership, settles) = self.settled_membership(&index, missed);
        let abandoned = |upload: &Upload| upload.run == self.run && !self.state.live.lock().contains(&upload.token);
        let dead = |upload: &Upload| is_dead(upload, &index, &membership) || abandoned(upload);
        for (id, upload) in index.uploads.iter().filter(|(_, upload)| dead(upload)) {
            if let Err(error) = self.take_over(*id, &upload.token).await {
                tracing::warn!(
                    image = %id, error = %error,
                    "cannot release an image whose upload has ended; retrying later"
                );
                return again;
            }
        }
        let Ok(stale) = self.release_stale(&index).await else { return again };
        let Ok(()) = self.drop_unneeded().await else { return again };
        let Ok(()) = self.collect_pages().await else { return again };
        self.state.awaiting.lock().retain(|hash, _| !index.referenced.contains_key(hash));
        if index.complete {
            let mut unnamed = self.state.removing.lock().clone();
            unnamed.extend(index.held_by(&self.context.name));
            unnamed.retain(|hash| !index.referenced.contains_key(hash));
            for hash in unnamed {
                let _blob_lock = self.blob_lock.lock().await;
                if !self.remove_if_unnamed(hash).await {
                    return again;
                }
            }
        }
        let retries = self.start_tasks(&index, &membership);
        settles.into_iter().chain(retries).chain(stale).min()
    }

    /// Deletes the retained images that are no longer needed.
    async fn drop_unneeded(self: &Arc<Self>) -> Result<(), ImageError> {
        // An undo may return an image to its owner after the list was read.
        let require_retained: DeletionHook =
            |_, _, image, _| if is_retained(image) { Ok(Deletion::Complete) } else { Err(ImageError::NotFound) };
        for id in self.read(unneeded).await? {
            match self.delete_with(&Viewer::CLOUD, id, require_retained).await {
                Ok(()) => tracing::info!(image = %id, "deleted a retained image that is no longer needed"),
                // It was restored, or another process has deleted it.
                Err(ImageError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Requeues images whose staged data has expired. Returns the time of the next expiry.
    async fn release_stale(&self, index: &ReplicaIndex) -> Result<Option<Mono>, ImageError> {
        let time = self.world.time();
        let mut next = None;
        for (id, since) in &index.staged {
            let left = time.wait_for(*since + STAGED_SPAN_MAX);
            if left.is_zero() {
                tracing::info!(image = %id, "staged data was not imported in time: the image is queued again");
                self.unstage(*id, *since).await?;
                continue;
            }
            // The clock may be corrected or confirmed meanwhile.
            let due = self.world.now() + left.min(STAGED_SPAN_MAX);
            next = Some(next.map_or(due, |next: Mono| next.min(due)));
        }
        Ok(next)
    }

    async fn unstage(&self, id: ImageId, since: Wall) -> Result<(), ImageError> {
        let now = self.world.wall();
        let queued = self.rewrite::<ImageError>(&Viewer::CLOUD, id, |image| match &image.status {
            Status::StagedData(staged) if staged.since == since => {
                Ok(Image { status: Status::Queued, updated: now, ..image.clone() })
            }
            Status::Queued | Status::Saving(_) | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) => {
                Err(ImageError::NotFound)
            }
        });
        match queued.await {
            // It was imported, or another process has done the same.
            Ok(_) | Err(ImageError::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// This service's view of all image services, and when the next unreachable one will count as lost.
    fn settled_membership(
        &self,
        index: &ReplicaIndex,
        missed: &mut BTreeMap<String, Mono>,
    ) -> (Membership, Option<Mono>) {
        let settle = self.context.settings.get(&keys::IMAGE_SETTLE);
        let membership = self.current_membership();
        let now = self.world.now();
        let known = index.replicas.values().flatten().filter(|holder| !is_bucket(holder)).chain(index.holders.keys());
        let known: BTreeSet<&String> = known.chain(index.uploads.iter().map(|(_, upload)| &upload.holder)).collect();
        missed.retain(|name, _| known.contains(name) && !membership.reachable.contains_key(name));
        let mut unreachable = BTreeSet::new();
        let mut next = None;
        for name in known.into_iter().filter(|name| !membership.reachable.contains_key(*name)) {
            let until = *missed.entry(name.clone()).or_insert(now) + settle;
            if until > now {
                unreachable.insert(name.clone());
                next = Some(next.map_or(until, |next: Mono| next.min(until)));
            }
        }
        (Membership { unreachable, ..membership }, next)
    }

    /// The services that currently accept calls, including this one.
    pub(crate) fn current_membership(&self) -> Membership {
        let mut reachable = self.context.peers.reachable();
        reachable.insert(self.context.name.clone(), self.context.machine.clone());
        let copies = self.context.settings.get(&keys::IMAGE_COPIES);
        let copies = usize::try_from(copies).unwrap_or(usize::MAX);
        Membership { reachable, unreachable: BTreeSet::new(), copies, bucket: self.context.bucket() }
    }

    /// Starts this service's tasks. Returns the time of the next retry.
    fn start_tasks(self: &Arc<Self>, index: &ReplicaIndex, membership: &Membership) -> Option<Mono> {
        let (tasks, now) = (self.tasks(index, membership), self.world.now());
        let mut busy = self.state.busy.lock();
        busy.retry_at.retain(|hash, _| tasks.contains_key(hash));
        let mut next = None;
        for (hash, task) in tasks {
            if let Some(again) = busy.retry_at.get(&hash).copied().filter(|again| *again > now) {
                next = Some(next.map_or(again, |next: Mono| next.min(again)));
                continue;
            }
            // The end of a running task triggers another pass.
            if busy.running.len() < PULLS_MAX && busy.running.insert(hash) {
                let size_bytes = index.referenced.get(&hash).copied().unwrap_or_default();
                let request = ReplicaRequest { hash, size_bytes, from: Vec::new() };
                let images = Arc::clone(self);
                self.world.spawn("a replica of a blob", async move { images.run_task(&request, task).await });
            }
        }
        next
    }

    /// This service's next task for each blob.
    fn tasks(&self, index: &ReplicaIndex, membership: &Membership) -> BTreeMap<Sha256, Task> {
        let (own, no_holders) = (self.context.name.as_str(), BTreeSet::new());
        let names = |retainers: Vec<&str>| retainers.into_iter().map(str::to_owned).collect();
        let mut tasks = BTreeMap::new();
        for hash in index.referenced.keys() {
            let holders = index.replicas.get(hash).unwrap_or(&no_holders);
            let task = if membership.pullers(*hash, holders).contains(&own) {
                Some(Task::Pull)
            } else if membership.uploader(*hash, holders) == Some(own) {
                membership.bucket.clone().map(Task::Upload)
            } else {
                let retainers = membership.retainers(*hash, holders).filter(|retainers| !retainers.contains(&own));
                retainers.filter(|_| holders.contains(own)).map(|retainers| Task::Drop(names(retainers)))
            };
            tasks.extend(task.map(|task| (*hash, task)));
        }
        for object in index.objects.iter().filter(|object| self.is_responsible_for(object, index, membership)) {
            let holders = index.replicas.get(&object.hash).unwrap_or(&no_holders);
            let retainers = match object.state {
                ObjectState::Uploading if self.state.live.lock().contains(&object.name) => None,
                ObjectState::Uploading | ObjectState::Closed | ObjectState::Deleting => Some(Vec::new()),
                ObjectState::Complete | ObjectState::Damaged if !index.referenced.contains_key(&object.hash) => {
                    let is_free = index.complete && !self.state.pins.lock().contains_key(&object.hash);
                    is_free.then(Vec::new)
                }
                ObjectState::Damaged => {
                    let is_replacement =
                        |other: &Object| other.state == ObjectState::Complete && other.verified.is_some();
                    // Objects are sorted by their hashes.
                    let first = index.objects.partition_point(|other| other.hash < object.hash);
                    index.objects[first..]
                        .iter()
                        .take_while(|other| other.hash == object.hash)
                        .any(is_replacement)
                        .then(Vec::new)
                }
                ObjectState::Complete if membership.bucket.as_ref() == Some(&object.bucket) => None,
                ObjectState::Complete => membership.without(&object.bucket, holders).map(names),
            };
            if let Some(retainers) = retainers {
                tasks.entry(object.hash).or_insert_with(|| Task::Clear(object.clone(), retainers));
            }
        }
        if !self.context.owns_buckets() {
            // The original may delete any object, so no local replica is surplus either.
            tasks.retain(|_, task| match task {
                Task::Pull => true,
                Task::Drop(retainers) => !retainers.iter().any(|holder| is_bucket(holder)),
                Task::Upload(_) | Task::Clear(..) => false,
            });
        }
        tasks
    }

    /// Whether this service is responsible for an object in a bucket: its writer is or, if that has ended, the first of
    /// all others.
    fn is_responsible_for(&self, object: &Object, index: &ReplicaIndex, membership: &Membership) -> bool {
        let writer = index.holders.get(&object.holder).filter(|holder| holder.run == object.run);
        match writer.filter(|writer| {
            membership.reachable.contains_key(&writer.name) || membership.unreachable.contains(&writer.name)
        }) {
            Some(writer) => writer.name == self.context.name,
            None => membership.reachable.keys().next() == Some(&self.context.name),
        }
    }

    async fn run_task(self: &Arc<Self>, request: &ReplicaRequest, task: Task) {
        let done = match &task {
            Task::Pull => {
                // An image references it; if that is deleted meanwhile, the blob is removed with it.
                let _pin = BlobPin::new(&self.state, request.hash);
                self.ensure_replica(request).await
            }
            Task::Drop(retainers) => self.drop_surplus(request, retainers).await,
            Task::Upload(bucket) => {
                self.request_replica(bucket, request).await.map_err(|refusal| unconfirmed(bucket, &refusal.reason))
            }
            Task::Clear(object, retainers) => self.clear_object(object, request, retainers).await,
        };
        let mut busy = self.state.busy.lock();
        busy.running.remove(&request.hash);
        match done {
            Ok(()) => drop(busy.retry_at.remove(&request.hash)),
            Err(error) => {
                busy.retry_at.insert(request.hash, self.world.now() + throttle::jitter(&self.world, RETRY_DELAY));
                drop(busy);
                report(request.hash, &task, &error);
            }
        }
        self.state.wakeup.notify_one();
    }
}

fn report(hash: Sha256, task: &Task, error: &ReplicaError) {
    match task {
        Task::Pull => {
            tracing::warn!(blob = %hash, error = %error, "cannot create a missing replica of a blob yet; retrying");
        }
        Task::Drop(_) => tracing::info!(blob = %hash, error = %error, "cannot drop a surplus replica of a blob yet"),
        Task::Upload(_) => {
            tracing::warn!(blob = %hash, error = %error, "cannot upload a blob to its bucket yet; retrying");
        }
        Task::Clear(object, _) => {
            let bucket = &object.bucket;
            tracing::warn!(blob = %hash, bucket, error = %error, "cannot remove a blob from its bucket yet; retrying");
        }
    }
}

/// Whether an upload is dead: its service has restarted, or has been unreachable for longer than the settle time. A
/// service that was wrongly considered gone finds its token invalid when it tries to finish.
fn is_dead(upload: &Upload, index: &ReplicaIndex, membership: &Membership) -> bool {
    match index.holders.get(&upload.holder) {
        Some(holder) if holder.run != upload.run => true,
        Some(_) | None => {
            !membership.reachable.contains_key(&upload.holder) && !membership.unreachable.contains(&upload.holder)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::holders::Holder;
    use crate::image::Purpose;

    #[test]
    fn upload_is_dead_if_its_service_restarted_or_is_gone() {
        let holder = |name: &str| Holder { name: name.into(), run: "now".into(), disk: String::new() };
        let holders = ["there", "away", "gone"].map(|name| (name.to_owned(), holder(name)));
        let index = ReplicaIndex { holders: holders.into(), ..ReplicaIndex::default() };
        let membership = Membership {
            reachable: BTreeMap::from([("there".to_owned(), String::new()), ("new".to_owned(), String::new())]),
            unreachable: BTreeSet::from(["away".to_owned()]),
            copies: 2,
            bucket: None,
        };
        let check = |holder: &str, run: &str, dead: bool| {
            let purpose = Purpose::Data;
            let upload = Upload { token: "t".into(), holder: holder.into(), run: run.into(), purpose };
            assert_eq!(is_dead(&upload, &index, &membership), dead, "{upload:?}");
        };
        check("there", "now", false);
        check("there", "before", true);
        check("away", "now", false);
        check("away", "before", true);
        check("gone", "now", true);
        check("unknown", "now", true);
        check("new", "now", false);
    }
}
