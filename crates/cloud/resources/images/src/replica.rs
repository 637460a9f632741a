//! Local replicas of blobs: serving, fetching from other services, recording, and dropping them.
//!
//! ```text
//!   pulled and synced ── hash verified ── blob published ──commit──▶ recorded as a replica ──commit──▶ unrecorded, then removed
//! ```
//! The blob lock covers each of the two commits together with its change to the directory, so that no task removes a
//! file that another has just promised to hold.
//!
//! After a crash at any point, the next start compares the directory with the records.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use blobstore::blobs::{Blob, BlobError, ReceivedBlob};
use blobstore::peers::ReplicaRequest;
use blobstore::relay::relay;
use blobstore::{BlobRef, Sha256};
use futures_util::StreamExt;
use store::{DecideError, Key, ReadError, Reader, Record, Revision};

use crate::error::ImageError;
use crate::holders::{BY_BLOB, Object, Replica, ReplicaIndex};
use crate::image::Image;
use crate::pack_page::{self, PackPage};
use crate::replication::is_bucket;
use crate::service::Images;
use crate::state::BlobPin;

/// How long an unreferenced blob is retained, in addition to the time that the requester waits for replicas: it is
/// about to commit an image that references the blob.
const PIN_MARGIN: Duration = Duration::from_secs(60);
/// How long a retaining holder has to confirm its replica before a surplus one is dropped.
const CONFIRM_WAIT: Duration = Duration::from_secs(60);
/// How long an upload waits for its replicas: a base time, plus a second per this many bytes.
const COPY_WAIT: Duration = Duration::from_secs(10);
const COPY_BYTES_PER_SECOND: u64 = 32 << 20;

/// How long an upload of this size waits for its replicas.
pub(crate) fn copy_wait(size_bytes: u64) -> Duration {
    COPY_WAIT + Duration::from_secs(size_bytes / COPY_BYTES_PER_SECOND)
}

/// Why a replica operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The blob cannot be fetched, or there is no space for it.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// The replica cannot be recorded.
    #[error(transparent)]
    Record(#[from] DecideError),
    /// The store cannot be read at present.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A bucket cannot be used.
    #[error("the bucket {address} cannot be used: {reason}")]
    Bucket {
        /// Its address.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The received data has the wrong hash.
    #[error("the data sent as blob {expected} has the hash {found}: a holder's disk is damaged")]
    Corrupt {
        /// The expected hash.
        expected: Sha256,
        /// The actual hash.
        found: Sha256,
    },
    /// A replica is not dropped, because a holder that should retain the blob did not confirm it.
    #[error("{peer} did not confirm its replica: {reason}")]
    Unconfirmed {
        /// The service.
        peer: String,
        /// The cause.
        reason: String,
    },
    /// A replica is not dropped, because it is about to be used.
    #[error("it is about to be used")]
    InUse,
    /// Another process has taken over this one's name.
    #[error("another image service with this name has started")]
    Superseded,
}

impl Images {
    /// Opens the data of an image, or a range of it, for downloads and for nodes: locally, or from the services that
    /// hold it. Chunked data is reassembled. The caller has checked permissions.
    ///
    /// # Errors
    /// `Missing`: no image references it, or no service holds it. `Unreachable`: the services that hold it cannot be
    /// reached, or their replicas are damaged.
    pub async fn open_blob(&self, hash: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError> {
        match self.open_single(hash, range.clone()).await {
            Ok(blob) => Ok(blob),
            Err(error @ BlobError::Range { .. }) => Err(error),
            Err(
                error @ (BlobError::Missing { .. }
                | BlobError::Unreachable { .. }
                | BlobError::Full
                | BlobError::Failed(_)),
            ) => match self.in_chunks(hash).await? {
                Some(image) => self.open_chunked(hash, image, range).await,
                None => Err(error),
            },
        }
    }

    /// The same for a single blob.
    pub(crate) async fn open_single(&self, hash: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError> {
        match self.blobs.read(hash, range.clone()).await {
            Ok(blob) => Ok(blob),
            Err(error @ BlobError::Range { .. }) => Err(error),
            Err(
                error @ (BlobError::Missing { .. }
                | BlobError::Unreachable { .. }
                | BlobError::Full
                | BlobError::Failed(_)),
            ) => {
                let sources = self.sources(hash, &[]).await?;
                if sources.is_empty() {
                    return Err(error);
                }
                self.open_remote(hash, range, &sources).await
            }
        }
    }

    async fn open_remote(
        &self,
        hash: Sha256,
        range: Option<Range<u64>>,
        sources: &[String],
    ) -> Result<Blob, BlobError> {
        let blob = self.read_records(hash, |reader| find_blob(reader, hash)).await?;
        let size_bytes = blob.ok_or(BlobError::Missing { hash })?.size_bytes;
        let range = range.map_or(0..size_bytes, |range| range.start..range.end.min(size_bytes));
        if range.is_empty() && size_bytes > 0 {
            return Err(BlobError::Range { size_bytes });
        }
        let mut bytes = relay(&self.world, &self.context.peers, hash, range.clone(), sources);
        // Read the first chunk, so that the caller fails at once if no service sends it.
        let first = bytes.next().await.transpose()?;
        let bytes = futures_util::stream::iter(first.map(Ok)).chain(bytes).boxed();
        Ok(Blob { size_bytes, range, bytes })
    }

    /// Opens a local blob, for peers.
    ///
    /// # Errors
    /// See [`BlobError`].
    pub async fn open_own(&self, hash: Sha256, range: Range<u64>) -> Result<Blob, BlobError> {
        self.blobs.read(hash, (!range.is_empty()).then_some(range)).await
    }

    /// Returns when this service holds the blob: complete, durable and recorded. The blob is retained for a while even
    /// if no image references it yet. Idempotent.
    ///
    /// # Errors
    /// See [`ReplicaError`]. Partial changes are undone.
    pub async fn hold(self: &Arc<Self>, request: &ReplicaRequest) -> Result<(), ReplicaError> {
        let pin = BlobPin::new(&self.state, request.hash);
        self.ensure_replica(request).await?;
        let named = self.view.read(|reader| reader.keys_by(BY_BLOB, &request.hash.to_string()).next().is_some()).await;
        if !named.unwrap_or(false) {
            self.await_image(request, pin);
        }
        Ok(())
    }

    /// Pins the blob until an image references it, or a timeout expires.
    fn await_image(self: &Arc<Self>, request: &ReplicaRequest, pin: BlobPin) {
        let (hash, span) = (request.hash, copy_wait(request.size_bytes) + PIN_MARGIN);
        let since = self.world.now();
        let _replaced = self.state.awaiting.lock().insert(hash, (since, pin));
        let (world, images) = (self.world.clone(), Arc::downgrade(self));
        self.world.spawn("pin of an unreferenced blob", async move {
            world.sleep(span).await;
            let Some(images) = images.upgrade() else { return };
            let mut awaiting = images.state.awaiting.lock();
            let over = awaiting.get(&hash).is_some_and(|(begun, _)| *begun == since);
            let _expired = over.then(|| awaiting.remove(&hash));
        });
    }

    /// Ensures a local replica of a blob that the caller has pinned.
    pub(crate) async fn ensure_replica(self: &Arc<Self>, request: &ReplicaRequest) -> Result<(), ReplicaError> {
        if self.record_if_present(request).await? {
            return Ok(());
        }
        let _permit = self.state.pulls.acquire().await;
        // Another call may have pulled it meanwhile.
        if self.record_if_present(request).await? {
            return Ok(());
        }
        let received = self.pull(request).await?;
        let _blob_lock = self.blob_lock.lock().await;
        if let Err(error) = self.blobs.publish(&received, request.hash).await {
            self.blobs.discard(&received).await;
            return Err(error.into());
        }
        self.record_replica(request.hash).await?;
        tracing::info!(blob = %request.hash, bytes = request.size_bytes, "stored a replica of a blob");
        Ok(())
    }

    async fn record_if_present(&self, request: &ReplicaRequest) -> Result<bool, ReplicaError> {
        let _blob_lock = self.blob_lock.lock().await;
        if self.blobs.size(request.hash).await? != Some(request.size_bytes) {
            return Ok(false);
        }
        self.record_replica(request.hash).await?;
        Ok(true)
    }

    /// Fetches the blob from peers. The result is durable but not yet published.
    pub(crate) async fn pull(&self, request: &ReplicaRequest) -> Result<ReceivedBlob, ReplicaError> {
        let sources = self.sources(request.hash, &request.from).await?;
        let mut pulled = self.pull_from(request, &sources).await;
        if sources.len() > 1 && matches!(pulled, Err(ReplicaError::Corrupt { .. })) {
            // One damaged replica must not hide the good ones.
            for source in sources.chunks(1).rev() {
                pulled = self.pull_from(request, source).await;
                if pulled.is_ok() {
                    break;
                }
            }
        }
        pulled
    }

    async fn pull_from(&self, request: &ReplicaRequest, sources: &[String]) -> Result<ReceivedBlob, ReplicaError> {
        if sources.is_empty() {
            return Err(BlobError::Missing { hash: request.hash }.into());
        }
        let token = world::ids::random_uuid(&self.world).simple().to_string();
        let mut receiver = self.blobs.receive(&token).await?;
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        let mut bytes = relay(&self.world, &self.context.peers, request.hash, 0..request.size_bytes, sources);
        while let Some(chunk) = bytes.next().await {
            let chunk = chunk?;
            digest.update(&chunk);
            crate::reclaim::write(self, &mut receiver, &chunk).await?;
        }
        let received = receiver.finish().await?;
        let found = Sha256::of(digest);
        if found != request.hash {
            self.blobs.discard(&received).await;
            return Err(ReplicaError::Corrupt { expected: request.hash, found });
        }
        Ok(received)
    }

    /// The services that may have the blob, most likely first: live ones, then the others.
    pub(crate) async fn sources(&self, hash: Sha256, also: &[String]) -> Result<Vec<String>, BlobError> {
        let reachable = self.context.peers.reachable();
        let mut sources = self.read_records(hash, |reader| holders_of(reader, hash)).await?;
        sources.extend(also.iter().cloned());
        sources.remove(&self.context.name);
        let mut sources: Vec<String> = sources.into_iter().collect();
        // Services are nearer than buckets.
        sources.sort_by_key(|peer| (!reachable.contains_key(peer), !is_bucket(peer)));
        Ok(sources)
    }

    /// Reads records about a blob. If they are unknown, the blob is unreachable and not missing.
    pub(crate) async fn read_records<T>(
        &self,
        hash: Sha256,
        read: impl Fn(&store::Reader<'_>) -> T,
    ) -> Result<T, BlobError> {
        self.view.peek_or_fetch(read).await.map_err(|error| BlobError::Unreachable { hash, reason: error.reason })
    }

    /// The holders of a blob, as far as they are loaded. Omitting one must cost the caller no more than a transfer.
    pub(crate) fn known_holders(&self, hash: Sha256) -> BTreeSet<String> {
        self.view.try_peek(|reader| holders_of(reader, hash)).unwrap_or_default()
    }

    /// Commits this service's replica of a blob that is in place. The caller holds the blob lock.
    pub(crate) async fn record_replica(&self, hash: Sha256) -> Result<(), ReplicaError> {
        let held = self.replica(hash);
        let recorded = self.view.decide(|reader, txn| {
            if self.is_superseded(reader) {
                return Err(ReplicaError::Superseded);
            }
            if reader.entry(&held.key()).is_none() {
                txn.create(held.key(), held.encode());
                self.as_holder(txn);
            }
            Ok(())
        });
        recorded.await.map(drop)
    }

    /// Removes a blob unless an image references it, or is about to. Returns false if this must be retried. The caller
    /// holds the blob lock.
    pub(crate) async fn remove_if_unnamed(&self, hash: Sha256) -> bool {
        if self.state.pins.lock().contains_key(&hash) {
            return true;
        }
        let named = self.view.read(|reader| may_be_named(reader, hash)).await;
        let removed = match named {
            Ok(true) => return true,
            Ok(false) => self.drop_replica(hash, &[]).await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(reason) = &removed {
            tracing::warn!(blob = %hash, reason, "cannot remove an unreferenced blob; retrying later");
        }
        removed.is_ok()
    }

    /// Commits the removal of this service's replica, provided that `retainers` hold the blob, and deletes the file.
    /// The caller holds the blob lock.
    pub(crate) async fn drop_replica(&self, hash: Sha256, retainers: &[&str]) -> Result<(), ReplicaError> {
        self.state.removing.lock().insert(hash);
        self.remove_record(hash, retainers).await?;
        self.blobs.remove(hash).await?;
        self.state.removing.lock().remove(&hash);
        Ok(())
    }

    /// The commit of [`Images::drop_replica`].
    pub(crate) async fn remove_record(&self, hash: Sha256, retainers: &[&str]) -> Result<(), ReplicaError> {
        let own = self.replica(hash);
        let erased = self.view.decide(|reader, txn| {
            if self.is_superseded(reader) {
                return Err(ReplicaError::Superseded);
            }
            let Some(entry) = reader.entry(&own.key()) else { return Ok(()) };
            self.as_holder(txn);
            txn.remove(own.key(), entry.modified);
            for retainer in retainers {
                let on_record = evidence(reader, hash, retainer);
                let (key, revision) = on_record.ok_or_else(|| unconfirmed(retainer, "it has no record of it"))?;
                txn.unchanged(key, revision);
            }
            Ok(())
        });
        erased.await.map(drop)
    }

    /// Drops this service's replica of a referenced blob, once each of `retainers` has verified its own. Two services
    /// that rely on each other cannot both succeed: each needs the other's record.
    pub(crate) async fn drop_surplus(
        self: &Arc<Self>,
        request: &ReplicaRequest,
        retainers: &[String],
    ) -> Result<(), ReplicaError> {
        for retainer in retainers {
            let call = self.request_replica(retainer, request);
            match self.world.timeout(CONFIRM_WAIT, call).await {
                Ok(Ok(())) => {}
                Ok(Err(refusal)) => return Err(unconfirmed(retainer, &refusal.reason)),
                Err(_) => return Err(unconfirmed(retainer, "it did not answer")),
            }
            self.confirm_intact(retainer, request).await?;
        }
        let _blob_lock = self.blob_lock.lock().await;
        if self.state.pins.lock().contains_key(&request.hash) {
            return Err(ReplicaError::InUse);
        }
        let retainers: Vec<&str> = retainers.iter().map(String::as_str).collect();
        self.drop_replica(request.hash, &retainers).await?;
        tracing::info!(blob = %request.hash, ?retainers, "dropping a surplus replica of a blob");
        Ok(())
    }

    /// Reads all replica records.
    pub(crate) async fn replica_index(&self) -> Result<ReplicaIndex, ImageError> {
        Ok(self.view.read(ReplicaIndex::read).await?)
    }
}

/// Whether an image references a blob, or an unreadable record might.
pub(crate) fn may_be_named(reader: &Reader<'_>, hash: Sha256) -> bool {
    reader.has_unreadable() || reader.keys_by(BY_BLOB, &hash.to_string()).next().is_some()
}

/// The blob `hash`, if an image, a page of packs or the recycle bin references it.
pub(crate) fn find_blob(reader: &Reader<'_>, hash: Sha256) -> Option<BlobRef> {
    reader.keys_by(BY_BLOB, &hash.to_string()).find_map(|key| {
        let (entry, is_wanted) = (reader.entry(key)?, |blob: &BlobRef| blob.hash == hash);
        match pack_page::id_in(key) {
            Some(_) => PackPage::decode_entry(entry).ok()?.0.blobs().find(is_wanted),
            None if crate::held::parse_id(key).is_none() => {
                let (deleted, _) = recycle_bin::BinEntry::decode_entry(entry).ok()?;
                crate::held::list_in(&deleted).flat_map(|image| image.blobs()).find(is_wanted)
            }
            None => Image::decode_entry(entry).ok()?.0.blobs().into_iter().find(is_wanted),
        }
    })
}

/// All recorded holders of a blob: services and buckets.
pub(crate) fn holders_of(reader: &Reader<'_>, hash: Sha256) -> BTreeSet<String> {
    let held = reader.range(Replica::of(hash)).filter_map(|(_, entry)| Replica::decode_entry(entry).ok());
    held.map(|(held, _)| held.holder).chain(Object::buckets(reader, hash)).collect()
}

/// The record of the replica that `retainer` holds.
fn evidence(reader: &Reader<'_>, hash: Sha256, retainer: &str) -> Option<(Key, Revision)> {
    if is_bucket(retainer) {
        return Object::find_complete(reader, hash, retainer).map(|(object, revision)| (object.key(), revision));
    }
    let key = Replica::new(hash, retainer).key();
    reader.entry(&key).map(|entry| (key.clone(), entry.modified))
}

pub(crate) fn unconfirmed(peer: &str, reason: &str) -> ReplicaError {
    ReplicaError::Unconfirmed { peer: peer.to_owned(), reason: reason.to_owned() }
}
