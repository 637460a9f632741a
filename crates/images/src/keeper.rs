//! Maintains the copies of images: makes missing ones, drops surplus ones, removes the blobs of deleted images, releases
//! images whose upload died with its process, and those whose staged data was not imported for too long. Deletes what was kept for
//! others who are gone.
//!
//! It does not react to single events: it looks at all records and at all image services, and does its own part. It looks when
//! one of them has changed, or when something is due; otherwise it sleeps.
//!
//! The copies of a holder that vanishes count as missing only after `image.settle_seconds`, because a restart is no loss.
//! Nothing is ever removed because a service is not available.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::keys;
use futures_util::future::{BoxFuture, Shared, select};
use parking_lot::Mutex;
use store::{Reader, View};
use tokio::sync::oneshot::error::RecvError;
use tokio::sync::{Notify, Semaphore};
use world::{Mono, Wall, World};

use crate::copies::{Company, is_bucket};
use crate::hold::{HoldError, Kept, unconfirmed};
use crate::holders::{Object, ObjectState, Shelves, extent};
use crate::image::{Image, ImageId, Sha256, Status, Upload};
use crate::needed::unneeded;
use crate::others::Wanted;
use crate::rules::Viewer;
use crate::service::{ImageError, Images};

/// Blobs that one service pulls or drops at the same time.
const PULLS_MAX: usize = 4;
/// Data that is compared with earlier data at the same time; others wait. Each needs 2 MiB of memory for each GiB.
const COMPARED_AT_ONCE: usize = 2;
/// How long to wait before a failed task is repeated.
const AGAIN: Duration = Duration::from_secs(30);
/// Changes within this time are looked at together.
const GATHER: Duration = Duration::from_millis(200);
/// How long staged data waits to be imported. Then its blob is removed, as if it had never been sent.
const STAGED_SPAN_MAX: Duration = Duration::from_secs(24 * 3600);

/// The blobs that an image service is working on.
pub(crate) struct Keeping {
    /// Blobs that are not to be removed though no image may name them, by how many say so.
    pub(crate) kept: Mutex<BTreeMap<Sha256, usize>>,
    /// Blobs that this service was asked to hold, until an image names them; since when.
    pub(crate) awaiting: Mutex<BTreeMap<Sha256, (Mono, Kept)>>,
    /// Room for pulls.
    pub(crate) pulls: Semaphore,
    /// Turns to compare data with earlier data.
    pub(crate) comparing: Semaphore,
    /// Something has ended that may leave something to do.
    pub(crate) nudge: Arc<Notify>,
    /// Copies that are being made in buckets, by blob and bucket.
    pub(crate) stowing: Mutex<BTreeMap<(Sha256, String), Stowing>>,
    busy: Mutex<Busy>,
    /// The tokens of uploads that this service receives.
    live: Mutex<BTreeSet<String>>,
}

/// An upload that this service receives, for as long as this is held.
///
/// The commit that claims an image can be done though its caller was told that nobody knows. Then nobody receives that upload, and the
/// next look finds it dead.
pub(crate) struct Live {
    token: String,
    keeping: Arc<Keeping>,
}

impl Live {
    pub(crate) fn new(keeping: &Arc<Keeping>, token: &str) -> Live {
        keeping.live.lock().insert(token.to_owned());
        Live { token: token.to_owned(), keeping: Arc::clone(keeping) }
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.keeping.live.lock().remove(&self.token);
        self.keeping.nudge.notify_one();
    }
}

/// A copy that is being made in a bucket, for all who wait for it.
pub(crate) type Stowing = Shared<BoxFuture<'static, Result<Result<(), String>, RecvError>>>;

/// The tasks that the keeper has begun, or waits to begin again.
#[derive(Default)]
struct Busy {
    now: BTreeSet<Sha256>,
    again: BTreeMap<Sha256, Mono>,
}

impl Default for Keeping {
    fn default() -> Keeping {
        Keeping {
            kept: Mutex::default(),
            awaiting: Mutex::default(),
            pulls: Semaphore::new(PULLS_MAX),
            comparing: Semaphore::new(COMPARED_AT_ONCE),
            nudge: Arc::default(),
            stowing: Mutex::default(),
            busy: Mutex::default(),
            live: Mutex::default(),
        }
    }
}

/// A task of this service that a look has found.
enum Task {
    Pull,
    /// These keep it.
    Drop(Vec<String>),
    /// Into this bucket.
    Stow(String),
    /// Out of its bucket; these keep the blob, if it is needed.
    Clear(Object, Vec<String>),
}

/// Looks again and again, until the service is dropped.
pub(crate) async fn run(images: Weak<Images>) {
    let mut missed = BTreeMap::new();
    loop {
        let Some(service) = images.upgrade() else { return };
        let (world, view, among) = (service.world.clone(), Arc::clone(&service.view), service.among.clone());
        let nudge = Arc::clone(&service.keeping.nudge);
        let (there, configured) = (among.others.changes(), among.settings.revision());
        let seen = view.peek(grounds);
        let due = service.look(&mut missed).await;
        // A sleeping keeper must not keep an unused service alive.
        drop(service);
        let (listed, set) = (pin!(among.others.changed(there)), pin!(among.settings.changed(configured)));
        let (nudged, moved) = (pin!(nudge.notified()), pin!(records_changed(&world, &view, seen)));
        let changed = select(select(listed, set), select(nudged, moved));
        match due {
            Some(due) => {
                let _either_way = world.timeout_at(due, changed).await;
            }
            None => {
                let _whichever_it_was = changed.await;
            }
        }
        world.sleep(GATHER).await;
    }
}

/// What a look is based on: equal as long as no record of it has changed, and all is needed that is kept for others.
type Grounds = ([(usize, u64); 4], usize, bool);

fn grounds(reader: &Reader<'_>) -> Grounds {
    (extent(reader), unneeded(reader).len(), reader.has_unreadable())
}

async fn records_changed(world: &World, view: &View, seen: Grounds) {
    loop {
        let revision = view.revision();
        if view.peek(grounds) != seen {
            return;
        }
        view.advanced(revision).await;
        world.sleep(GATHER).await;
    }
}

impl Images {
    /// One look; when the next is due, if something is waited for.
    async fn look(self: &Arc<Self>, missed: &mut BTreeMap<String, Mono>) -> Option<Mono> {
        let again = Some(self.world.now() + AGAIN);
        let shelves = match self.shelves().await {
            Ok(shelves) => shelves,
            Err(error) => {
                tracing::warn!(error = %error, "cannot read the records of blobs yet; retrying");
                return again;
            }
        };
        if shelves.holders.get(&self.among.name).is_none_or(|holder| holder.run != self.run) {
            // This process has lost its name, and must not record anything until it starts again.
            return None;
        }
        let (company, settles) = self.company(&shelves, missed);
        let abandoned = |upload: &Upload| upload.run == self.run && !self.keeping.live.lock().contains(&upload.token);
        let dead = |upload: &Upload| is_dead(upload, &shelves, &company) || abandoned(upload);
        for (id, upload) in shelves.uploads.iter().filter(|(_, upload)| dead(upload)) {
            if let Err(error) = self.take_over(*id, &upload.token).await {
                tracing::warn!(
                    image = %id, error = %error,
                    "cannot release an image whose upload has ended; retrying later"
                );
                return again;
            }
        }
        let Ok(stale) = self.release_stale(&shelves).await else { return again };
        let Ok(()) = self.drop_unneeded().await else { return again };
        self.keeping.awaiting.lock().retain(|hash, _| !shelves.named.contains_key(hash));
        if shelves.complete {
            let unnamed = shelves.held_by(&self.among.name).filter(|hash| !shelves.named.contains_key(hash));
            for hash in unnamed {
                let _shelf = self.shelf.lock().await;
                if !self.remove_if_unnamed(hash).await {
                    return again;
                }
            }
        }
        let retries = self.begin(&shelves, &company);
        settles.into_iter().chain(retries).chain(stale).min()
    }

    /// Queues images again whose staged data has waited for too long; when the next one will have.
    async fn release_stale(&self, shelves: &Shelves) -> Result<Option<Mono>, ImageError> {
        let (now, mut next) = (self.world.wall(), None);
        for (id, since) in &shelves.staged {
            let waited = Duration::from_micros(now.as_micros().saturating_sub(since.as_micros()));
            let Some(left) = STAGED_SPAN_MAX.checked_sub(waited).filter(|left| !left.is_zero()) else {
                tracing::info!(image = %id, "staged data was not imported in time: the image is queued again");
                self.unstage(*id, *since).await?;
                continue;
            };
            let due = self.world.now() + left;
            next = Some(next.map_or(due, |next: Mono| next.min(due)));
        }
        Ok(next)
    }

    async fn unstage(&self, id: ImageId, since: Wall) -> Result<(), ImageError> {
        let now = self.world.wall();
        let queued = self.rewrite::<ImageError>(&Viewer::CLOUD, id, |image| match &image.status {
            Status::Staged(staged) if staged.since == since => {
                Ok(Image { status: Status::Queued, updated: now, ..image.clone() })
            }
            Status::Queued | Status::Saving(_) | Status::Staged(_) | Status::Active(_) | Status::Deactivated(_) => {
                Err(ImageError::NotFound)
            }
        });
        match queued.await {
            // It was imported, or another process has done the same.
            Ok(_) | Err(ImageError::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// All image services that this one knows now, and when the next missing one will be given up.
    fn company(&self, shelves: &Shelves, missed: &mut BTreeMap<String, Mono>) -> (Company, Option<Mono>) {
        let settle = self.among.settings.get(&keys::IMAGE_SETTLE);
        let company = self.present();
        let now = self.world.now();
        let known = shelves.held.values().flatten().filter(|holder| !is_bucket(holder)).chain(shelves.holders.keys());
        let known: BTreeSet<&String> = known.chain(shelves.uploads.iter().map(|(_, upload)| &upload.holder)).collect();
        missed.retain(|name, _| known.contains(name) && !company.there.contains_key(name));
        let mut away = BTreeSet::new();
        let mut next = None;
        for name in known.into_iter().filter(|name| !company.there.contains_key(*name)) {
            let until = *missed.entry(name.clone()).or_insert(now) + settle;
            if until > now {
                away.insert(name.clone());
                next = Some(next.map_or(until, |next: Mono| next.min(until)));
            }
        }
        (Company { away, ..company }, next)
    }

    /// Those that take calls now, this one among them.
    pub(crate) fn present(&self) -> Company {
        let mut there = self.among.others.there();
        there.insert(self.among.name.clone(), self.among.machine.clone());
        let copies = self.among.settings.get(&keys::IMAGE_COPIES);
        let copies = usize::try_from(copies).unwrap_or(usize::MAX);
        Company { there, away: BTreeSet::new(), copies, bucket: self.among.bucket() }
    }

    /// Begins what is this service's to do; when something is to be tried again.
    fn begin(self: &Arc<Self>, shelves: &Shelves, company: &Company) -> Option<Mono> {
        let (tasks, now) = (self.tasks(shelves, company), self.world.now());
        let mut busy = self.keeping.busy.lock();
        busy.again.retain(|hash, _| tasks.contains_key(hash));
        let mut next = None;
        for (hash, task) in tasks {
            if let Some(again) = busy.again.get(&hash).copied().filter(|again| *again > now) {
                next = Some(next.map_or(again, |next: Mono| next.min(again)));
                continue;
            }
            // The end of one of those that run is a reason to look again.
            if busy.now.len() < PULLS_MAX && busy.now.insert(hash) {
                let size_bytes = shelves.named.get(&hash).copied().unwrap_or_default();
                let wanted = Wanted { hash, size_bytes, from: Vec::new() };
                let images = Arc::clone(self);
                self.world.spawn("a copy of a blob", async move { images.carry_out(&wanted, task).await });
            }
        }
        next
    }

    /// The next thing that this service has to do about each blob.
    fn tasks(&self, shelves: &Shelves, company: &Company) -> BTreeMap<Sha256, Task> {
        let (own, nobody) = (self.among.name.as_str(), BTreeSet::new());
        let names = |keepers: Vec<&str>| keepers.into_iter().map(str::to_owned).collect();
        let mut tasks = BTreeMap::new();
        for hash in shelves.named.keys() {
            let holders = shelves.held.get(hash).unwrap_or(&nobody);
            let task = if company.pullers(*hash, holders).contains(&own) {
                Some(Task::Pull)
            } else if company.stower(*hash, holders) == Some(own) {
                company.bucket.clone().map(Task::Stow)
            } else {
                let keepers = company.keepers(*hash, holders).filter(|keepers| !keepers.contains(&own));
                keepers.filter(|_| holders.contains(own)).map(|keepers| Task::Drop(names(keepers)))
            };
            tasks.extend(task.map(|task| (*hash, task)));
        }
        for object in shelves.objects.iter().filter(|object| self.answers_for(object, shelves, company)) {
            let holders = shelves.held.get(&object.hash).unwrap_or(&nobody);
            let keepers = match object.state {
                ObjectState::Arriving if self.keeping.live.lock().contains(&object.name) => None,
                ObjectState::Arriving | ObjectState::Closed | ObjectState::Leaving => Some(Vec::new()),
                ObjectState::Whole if !shelves.named.contains_key(&object.hash) => {
                    let is_free = shelves.complete && !self.keeping.kept.lock().contains_key(&object.hash);
                    is_free.then(Vec::new)
                }
                ObjectState::Whole if company.bucket.as_ref() == Some(&object.bucket) => None,
                ObjectState::Whole => company.without(&object.bucket, holders).map(names),
            };
            if let Some(keepers) = keepers {
                tasks.entry(object.hash).or_insert_with(|| Task::Clear(object.clone(), keepers));
            }
        }
        tasks
    }

    /// Whether this service sees to an object in a bucket: its writer does, and the first of all others if that has ended.
    fn answers_for(&self, object: &Object, shelves: &Shelves, company: &Company) -> bool {
        let writer = shelves.holders.get(&object.holder).filter(|holder| holder.run == object.run);
        match writer.filter(|writer| company.there.contains_key(&writer.name) || company.away.contains(&writer.name)) {
            Some(writer) => writer.name == self.among.name,
            None => company.there.keys().next() == Some(&self.among.name),
        }
    }

    async fn carry_out(self: &Arc<Self>, wanted: &Wanted, task: Task) {
        let done = match &task {
            Task::Pull => {
                // An image names it; if that is deleted meanwhile, the blob goes with it.
                let _kept = self.keep(wanted.hash);
                self.have(wanted).await
            }
            Task::Drop(keepers) => self.drop_surplus(wanted, keepers).await,
            Task::Stow(bucket) => {
                self.ask(bucket, wanted).await.map_err(|refusal| unconfirmed(bucket, &refusal.reason))
            }
            Task::Clear(object, keepers) => self.clear(object, wanted, keepers).await,
        };
        let mut busy = self.keeping.busy.lock();
        busy.now.remove(&wanted.hash);
        match done {
            Ok(()) => drop(busy.again.remove(&wanted.hash)),
            Err(error) => {
                busy.again.insert(wanted.hash, self.world.now() + AGAIN);
                drop(busy);
                report(wanted.hash, &task, &error);
            }
        }
        self.keeping.nudge.notify_one();
    }
}

fn report(hash: Sha256, task: &Task, error: &HoldError) {
    match task {
        Task::Pull => {
            tracing::warn!(blob = %hash, error = %error, "cannot make a missing copy of a blob yet; retrying");
        }
        Task::Drop(_) => tracing::info!(blob = %hash, error = %error, "cannot drop a surplus copy of a blob yet"),
        Task::Stow(_) => {
            tracing::warn!(blob = %hash, error = %error, "cannot put a blob into its bucket yet; retrying");
        }
        Task::Clear(object, _) => {
            let bucket = &object.bucket;
            tracing::warn!(blob = %hash, bucket, error = %error, "cannot remove a blob from its bucket yet; retrying");
        }
    }
}

/// Whether an upload is dead: its service has restarted, or has been gone for as long as its copies are waited for. A service
/// that was wrongly considered gone finds its token void when it wants to finish.
fn is_dead(upload: &Upload, shelves: &Shelves, company: &Company) -> bool {
    match shelves.holders.get(&upload.holder) {
        Some(holder) if holder.run != upload.run => true,
        Some(_) | None => !company.there.contains_key(&upload.holder) && !company.away.contains(&upload.holder),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::holders::Holder;
    use crate::image::Purpose;

    #[test]
    fn an_upload_is_dead_when_its_service_began_anew_or_stays_away() {
        let holder = |name: &str| Holder { name: name.into(), run: "now".into(), disk: String::new() };
        let holders = ["there", "away", "gone"].map(|name| (name.to_owned(), holder(name)));
        let shelves = Shelves { holders: holders.into(), ..Shelves::default() };
        let company = Company {
            there: BTreeMap::from([("there".to_owned(), String::new()), ("new".to_owned(), String::new())]),
            away: BTreeSet::from(["away".to_owned()]),
            copies: 2,
            bucket: None,
        };
        let check = |holder: &str, run: &str, dead: bool| {
            let purpose = Purpose::Data;
            let upload = Upload { token: "t".into(), holder: holder.into(), run: run.into(), purpose };
            assert_eq!(is_dead(&upload, &shelves, &company), dead, "{upload:?}");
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
