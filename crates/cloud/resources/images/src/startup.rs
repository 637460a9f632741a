//! Startup of an image service: it registers its name, and makes its records match its directory.
//!
//! This process has nothing in progress yet. An unreferenced blob was never acknowledged, or its image is deleted: it
//! is removed. A record without a blob is removed (after the loss of the disk, all are), and a blob without a record
//! gets one. Uploads to an earlier run of this name are dead, and its imports are restarted; those of other services
//! are not examined here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use blobstore::Sha256;
use blobstore::blobs::{BlobError, Blobs};
use blobstore::directory::ImageDirectory;
use store::{CommitError, DecideError, Generation, Key, ReadError, Record, Revision, Txn, View, Writer};
use world::World;

use crate::buckets::WithBuckets;
use crate::context::ServiceContext;
use crate::error::ImageError;
use crate::holders::{Holder, Replica, ReplicaIndex};
use crate::reconciler;
use crate::service::{Images, Limits};

/// Records that are written or removed in one commit.
const BATCH: usize = 40;
/// The delay between attempts to recover from an earlier run.
const RECOVERY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why the image service could not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Its directory cannot be used.
    #[error("the image directory cannot be opened")]
    Directory(#[from] std::io::Error),
    /// Its blobs cannot be listed or cleaned up.
    #[error("the image directory cannot be read")]
    Blobs(#[from] BlobError),
    /// The store does not answer.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Its records cannot be written, or an upload of an earlier run cannot be reset.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// Its records cannot be written now.
    #[error(transparent)]
    Undecided(#[from] DecideError),
    /// Another process of its name has started since.
    #[error("another image service with the name {name} has started: give each process a --name of its own")]
    Superseded {
        /// The name.
        name: String,
    },
}

/// Recovers from an earlier run as soon as the view is loaded, then runs the reconciler.
async fn recover_and_reconcile(images: Weak<Images>) {
    let Some((world, view)) = images.upgrade().map(|images| (images.world.clone(), Arc::clone(&images.view))) else {
        return;
    };
    view.complete().await;
    loop {
        let Some(service) = images.upgrade() else { return };
        match service.recover().await {
            Ok(()) => break,
            Err(error) => tracing::warn!(%error, "cannot clean up the images of an earlier run yet; retrying"),
        }
        drop(service);
        world.sleep(RECOVERY_RETRY_DELAY).await;
    }
    reconciler::run(images).await;
}

impl Images {
    /// The only image service of its cell, with blobs in the directory `root`.
    pub async fn open(world: &World, view: Arc<View>, root: &Path, limits: Limits) -> Result<Arc<Images>, OpenError> {
        let blobs = Blobs::open(ImageDirectory::of(world, root)?)?;
        Images::open_over(world, view, blobs, limits, ServiceContext::standalone()).await
    }

    /// An image service with its own blobs, and the peers in `context`.
    ///
    /// Recovers from an earlier run, then maintains the replicas until it is dropped.
    pub async fn open_over(
        world: &World,
        view: Arc<View>,
        blobs: Blobs,
        limits: Limits,
        mut context: ServiceContext,
    ) -> Result<Arc<Images>, OpenError> {
        if let Some(buckets) = context.buckets.clone() {
            context.peers = Arc::new(WithBuckets { peers: context.peers, buckets, view: Arc::clone(&view) });
        }
        let run = world::ids::random_uuid(world).simple().to_string();
        let images = Arc::new(Images {
            world: world.clone(),
            view: Writer::new(&view),
            blobs: Arc::new(blobs),
            limits,
            run,
            context,
            registration: Arc::default(),
            upload_slots: Arc::new(crate::upload_slots::UploadSlots::new(limits.uploads_max)),
            pack_slots: Arc::new(crate::upload_slots::UploadSlots::new(crate::packs::UPLOADS_MAX)),
            blob_lock: Arc::default(),
            state: Arc::default(),
            imports: Arc::default(),
        });
        match images.register().await {
            // A store that is out of space still serves reads, and so must this process.
            Err(error @ DecideError::Refused(CommitError::NotNow { .. })) => {
                tracing::warn!(%error, "images are read-only until the store accepts writes");
            }
            registered => registered?,
        }
        if images.registration.initialized() && images.view.is_complete() {
            images.recover().await?;
            world.spawn("copies of images", reconciler::run(Arc::downgrade(&images)));
        } else {
            // The remains of an earlier run are cleaned up once the view is complete; the blobs can be read meanwhile.
            world.spawn("copies of images", recover_and_reconcile(Arc::downgrade(&images)));
        }
        Ok(images)
    }

    /// Registers this run under its name, unless that is done. Other services abort the uploads of an unknown run.
    pub(crate) async fn register(&self) -> Result<(), DecideError> {
        let write = || {
            let disk = self.blobs.disks().first().cloned().unwrap_or_default();
            Box::pin(register_holder(
                &self.view,
                Holder { name: self.context.name.clone(), run: self.run.clone(), disk },
            ))
        };
        self.registration.get_or_try_init(write).await.map(drop)
    }

    async fn recover(self: &Arc<Self>) -> Result<(), OpenError> {
        self.register().await?;
        for (id, upload) in &self.view.read(ReplicaIndex::read).await?.uploads {
            // A release that did not record the receiver had a single service, and this is its successor.
            if upload.run != self.run && (upload.holder == self.context.name || upload.holder.is_empty()) {
                self.take_over(*id, &upload.token).await?;
            }
        }
        // Uploads continue meanwhile, such as those of the imports just restarted. None publishes a blob while the blob
        // lock is held; one that did so earlier pins the blob until a commit that is visible here references it.
        let _blob_lock = self.blob_lock.lock().await;
        let pinned: BTreeSet<Sha256> = self.state.pins.lock().keys().copied().collect();
        let index = self.view.read(ReplicaIndex::read).await?;
        let holds = self.prune_blobs(&index, &pinned).await?;
        loop {
            let settled = self.view.decide(|reader, txn| {
                if self.is_superseded(reader) {
                    return Err(OpenError::Superseded { name: self.context.name.clone() });
                }
                if let Some(batch) = RecordDiff::find(reader, self, &holds).first_batch(self) {
                    *txn = batch;
                }
                Ok(())
            });
            if settled.await?.revision.is_none() {
                return Ok(());
            }
        }
    }

    /// Removes blobs that are neither referenced nor pinned, and returns the valid ones that remain. The caller holds
    /// the blob lock.
    async fn prune_blobs(
        &self,
        index: &ReplicaIndex,
        pinned: &BTreeSet<Sha256>,
    ) -> Result<BTreeMap<Sha256, u64>, OpenError> {
        let may_be_restored = self.view.revision().generation() > Generation::FIRST;
        let mut holds = BTreeMap::new();
        for (hash, bytes) in self.blobs.list().await? {
            match index.referenced.get(&hash) {
                Some(expected) if *expected == bytes => drop(holds.insert(hash, bytes)),
                Some(expected) => {
                    tracing::error!(blob = %hash, bytes, expected, "a blob has the wrong size and is ignored");
                }
                None if index.complete && !pinned.contains(&hash) => {
                    // A replica's record shows that the cell has known the blob, and so has deleted its image.
                    if !may_be_restored || index.replicas.contains_key(&hash) {
                        tracing::info!(blob = %hash, "removing an unreferenced blob");
                        self.blobs.remove(hash).await?;
                    } else {
                        // It may belong to an image or a backup that is newer than the restored records.
                        tracing::warn!(blob = %hash, "quarantining a blob that the cell has no record of");
                        self.blobs.quarantine(hash).await?;
                    }
                }
                None => drop(holds.insert(hash, bytes)),
            }
        }
        for hash in index.referenced.keys().filter(|hash| !holds.contains_key(*hash)) {
            let elsewhere =
                index.replicas.get(hash).is_some_and(|held| held.iter().any(|peer| *peer != self.context.name));
            if !elsewhere {
                tracing::error!(blob = %hash, "the blob of an image is missing everywhere: upload the image again");
            }
        }
        Ok(holds)
    }

    /// Whether another process has taken over this one's name, or an earlier run still has it.
    pub(crate) fn is_superseded(&self, reader: &store::Reader<'_>) -> bool {
        let entry = reader.entry(&Holder::key_of(&self.context.name));
        entry.is_none_or(|entry| self.registration.get() != Some(&entry.modified))
    }

    /// Adds to a transaction about this service's replicas a precondition that it still owns its name.
    pub(crate) fn as_holder(&self, txn: &mut Txn) {
        // No record has the revision zero.
        txn.unchanged(Holder::key_of(&self.context.name), self.registration.get().copied().unwrap_or_default());
    }

    pub(crate) fn replica(&self, hash: Sha256) -> Replica {
        Replica::new(hash, &self.context.name)
    }
}

/// Writes the record of a starting service, and returns its revision.
async fn register_holder(view: &View, holder: Holder) -> Result<Revision, DecideError> {
    let taken = view.decide(|reader, txn| {
        txn.upsert(holder.key(), reader.revision_of(&holder.key()), holder.encode());
        Ok::<_, DecideError>(())
    });
    Ok(taken.await?.revision.expect("a record is always written"))
}

/// The differences between the records and the directory.
struct RecordDiff {
    create: Vec<Replica>,
    remove: Vec<(Key, Revision)>,
}

impl RecordDiff {
    fn find(reader: &store::Reader<'_>, images: &Images, holds: &BTreeMap<Sha256, u64>) -> RecordDiff {
        let index = ReplicaIndex::read(reader);
        let own = &images.context.name;
        let recorded = |hash: &Sha256| index.replicas.get(hash).is_some_and(|holders| holders.contains(own));
        let create = holds.keys().filter(|hash| !recorded(hash)).map(|hash| images.replica(*hash)).collect();
        let mut changes = RecordDiff { create, remove: Vec::new() };
        let gone = index.held_by(own).filter(|hash| !holds.contains_key(hash)).map(|hash| images.replica(hash).key());
        changes.remove_all(reader, gone);
        // The service that had this directory under another name holds nothing any more.
        let disks = images.blobs.disks();
        for other in index.holders.values().filter(|other| other.name != *own && disks.contains(&other.disk)) {
            let held = index.held_by(&other.name).map(|hash| Replica::new(hash, &other.name).key());
            changes.remove_all(reader, held.chain([other.key()]));
        }
        changes
    }

    fn remove_all(&mut self, reader: &store::Reader<'_>, keys: impl Iterator<Item = Key>) {
        let existing = keys.filter_map(|key| reader.entry(&key).map(|entry| (key.clone(), entry.modified)));
        self.remove.extend(existing);
    }

    /// The first changes, as one transaction.
    fn first_batch(self, images: &Images) -> Option<Txn> {
        if self.create.is_empty() && self.remove.is_empty() {
            return None;
        }
        let mut txn = Txn::new();
        images.as_holder(&mut txn);
        for held in self.create.iter().take(BATCH) {
            txn.create(held.key(), held.encode());
        }
        for (key, revision) in self.remove.into_iter().take(BATCH) {
            txn.remove(key, revision);
        }
        Some(txn)
    }
}
