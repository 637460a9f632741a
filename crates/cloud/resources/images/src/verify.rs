//! Verifies the checksums of stored blobs, and repairs a bad replica from a good one.
//!
//! A replica that cannot be repaired loses its record, so that nothing relies on it any more. Its file is quarantined and not
//! removed. A bad object in a bucket is marked as damaged, and read again by each later verification.

mod object;
pub mod rpc;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blobstore::blobs::BlobError;
pub use blobstore::peers::Health;
use blobstore::peers::ReplicaRequest;
use blobstore::{BlobRef, Sha256};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use store::{Reader, Record};

pub use crate::holders::Condition;
use crate::holders::{BY_BLOB, Object, ObjectState, Replica, has_holder};
use crate::image::Image;
use crate::replica::{ReplicaError, find_blob, holders_of, unconfirmed};
use crate::replication::is_bucket;
use crate::service::Images;
use crate::state::BlobPin;

/// No limit on the read rate.
pub const UNLIMITED: u64 = 0;
/// The slowest disk or network that a verification waits for.
const BYTES_PER_SECOND_MIN: u64 = 4 << 20;
/// The fixed part of a verification's timeout.
const OVERHEAD: Duration = Duration::from_secs(60);

/// The results for the replicas of a blob, by holder. An error says why a replica could not be read.
pub type Replicas = BTreeMap<String, Result<Health, String>>;

/// Whether at least one replica has the right content.
pub fn has_good_replica(replicas: &Replicas) -> bool {
    replicas.values().any(|health| matches!(health, Ok(Health::Intact | Health::Repaired)))
}

/// The time within which one replica is read and repaired.
pub(crate) fn time_for(blob: BlobRef, bytes_per_second: u64) -> Duration {
    let paced = blob.size_bytes.checked_div(bytes_per_second).unwrap_or(0);
    OVERHEAD + Duration::from_secs(paced.saturating_add(2 * (blob.size_bytes / BYTES_PER_SECOND_MIN)))
}

/// Whether a blob of `image` has no recorded replica.
pub fn is_lost(reader: &Reader<'_>, image: &Image) -> bool {
    crate::pack_page::blobs(reader, image).iter().any(|blob| !has_holder(reader, blob.hash))
}

/// [`is_lost`] in a time that depends on the pages of a backup, not on its packs. Steps cannot use it: a cache is not recorded.
pub fn is_lost_cached(reader: &Reader<'_>, image: &Image) -> bool {
    condition(reader, image) == Some(Condition::Lost)
}

/// The condition of an image's data, with the same cache; `None` if it has no data.
pub fn condition(reader: &Reader<'_>, image: &Image) -> Option<Condition> {
    let lowest = |blobs: Vec<BlobRef>| blobs.iter().map(|blob| Condition::of(reader, blob.hash)).min();
    let pages = image.layout.page_ids();
    if pages.is_empty() || !reader.is_complete() || reader.has_unreadable() {
        return lowest(crate::pack_page::blobs(reader, image));
    }
    lowest(image.blobs()).into_iter().chain(crate::page_conditions::condition(reader, pages)).min()
}

/// The first blob after `last`, in the order of hashes, that an image needs.
pub fn next_blob(reader: &Reader<'_>, last: Option<Sha256>) -> Option<BlobRef> {
    let last = last.map(|hash| hash.to_string());
    reader.terms_under(BY_BLOB, "", (last.as_deref(), None)).find_map(|(hash, _)| find_blob(reader, hash.parse().ok()?))
}

impl Images {
    /// Verifies every replica of a blob, one after the other.
    pub async fn verify_blob(self: &Arc<Self>, blob: BlobRef, bytes_per_second: u64) -> Result<Replicas, ReplicaError> {
        let mut replicas = Replicas::new();
        let holders = self.view.read(|reader| {
            let mut holders = holders_of(reader, blob.hash);
            let damaged = Object::of(reader, blob.hash).filter(|(object, _)| object.state == ObjectState::Damaged);
            holders.extend(damaged.map(|(object, _)| object.bucket));
            holders
        });
        for holder in holders.await? {
            let health = self.verify_at(&holder, blob, bytes_per_second).await;
            replicas.insert(holder, health);
        }
        if has_good_replica(&replicas) {
            let damaged =
                replicas.iter_mut().filter(|(holder, health)| is_bucket(holder) && **health == Ok(Health::Damaged));
            for (bucket, health) in damaged {
                *health = self.replace_object(bucket, blob).await.map_err(|error| error.to_string());
            }
        }
        Ok(replicas)
    }

    /// Fails unless `holder` has a replica with the right checksum.
    pub(crate) async fn confirm_intact(
        self: &Arc<Self>,
        holder: &str,
        request: &ReplicaRequest,
    ) -> Result<(), ReplicaError> {
        let blob = BlobRef { hash: request.hash, size_bytes: request.size_bytes };
        match self.verify_at(holder, blob, UNLIMITED).await {
            Ok(Health::Intact | Health::Repaired) => Ok(()),
            Ok(Health::Damaged) => Err(unconfirmed(holder, "its replica is damaged")),
            Err(reason) => Err(unconfirmed(holder, &reason)),
        }
    }

    pub(crate) async fn verify_at(self: &Arc<Self>, holder: &str, blob: BlobRef, rate: u64) -> Result<Health, String> {
        if holder == self.context.name {
            return self.verify_replica(blob, rate).await.map_err(|error| error.to_string());
        }
        if !is_bucket(holder) {
            return self.context.peers.verify(holder, blob, rate).await.map_err(|refusal| refusal.reason);
        }
        object::verify(self, holder, blob, rate).await.map_err(|error| error.to_string())
    }

    /// Records that this service's replica is intact now.
    async fn record_verification(&self, hash: Sha256) -> Result<(), ReplicaError> {
        let replica = Replica { verified: Some(self.world.wall()), ..self.replica(hash) };
        let recorded = self.view.decide(|reader, txn| {
            if let Some(entry) = reader.entry(&replica.key()).filter(|_| !self.is_superseded(reader)) {
                self.as_holder(txn);
                txn.replace(replica.key(), entry.modified, replica.encode());
            }
            Ok(())
        });
        recorded.await.map(drop)
    }

    /// Verifies this service's replica of a blob, and replaces it if it is bad.
    pub async fn verify_replica(
        self: &Arc<Self>,
        blob: BlobRef,
        bytes_per_second: u64,
    ) -> Result<Health, ReplicaError> {
        let _pin = BlobPin::new(&self.state, blob.hash);
        let read = async { self.checksum(self.blobs.read(blob.hash, None).await?.bytes, bytes_per_second).await };
        let unreadable = match read.await {
            Ok(found) if found == blob.hash => {
                let _read_again_by_the_scrub = self.record_verification(blob.hash).await;
                return Ok(Health::Intact);
            }
            Ok(_) | Err(BlobError::Missing { .. }) => None,
            Err(error) => Some(error),
        };
        tracing::error!(blob = %blob.hash, "a replica of a blob is damaged or missing");
        let pulled =
            self.pull(&ReplicaRequest { hash: blob.hash, size_bytes: blob.size_bytes, from: Vec::new() }).await;
        let _blob_lock = self.blob_lock.lock().await;
        match (pulled, unreadable) {
            (Ok(received), _) => {
                if let Err(error) = self.blobs.publish(&received, blob.hash).await {
                    self.blobs.discard(&received).await;
                    return Err(error.into());
                }
                self.record_replica(blob.hash).await.map(|()| Health::Repaired)
            }
            // A read error may be transient, and proves nothing about the content.
            (Err(_), Some(error)) => Err(error.into()),
            (Err(_), None) => self.quarantine(blob.hash).await.map(|()| Health::Damaged),
        }
    }

    /// Removes the records of this service's replicas whose files are missing or have the wrong size. The reconciler then
    /// restores them from other replicas.
    pub async fn check_files(&self) -> Result<(), ReplicaError> {
        let index = self.view.read(crate::holders::ReplicaIndex::read).await?;
        let files: BTreeMap<Sha256, u64> = self.blobs.list().await?.into_iter().collect();
        for hash in index.held_by(&self.context.name) {
            let Some(size_bytes) = index.referenced.get(&hash).filter(|size| files.get(&hash) != Some(size)) else {
                continue;
            };
            let _blob_lock = self.blob_lock.lock().await;
            if self.blobs.size(hash).await? != Some(*size_bytes) {
                self.quarantine(hash).await?;
            }
        }
        Ok(())
    }

    /// Moves the file first: after a crash in between, the next start removes the record. The caller holds the blob
    /// lock.
    async fn quarantine(&self, hash: Sha256) -> Result<(), ReplicaError> {
        self.blobs.quarantine(hash).await?;
        self.remove_record(hash, &[]).await
    }

    async fn replace_object(self: &Arc<Self>, bucket: &str, blob: BlobRef) -> Result<Health, ReplicaError> {
        if let Some((object, _)) = self.view.read(|reader| Object::find_complete(reader, blob.hash, bucket)).await? {
            self.retire_object(&object).await?;
        }
        let request = ReplicaRequest { hash: blob.hash, size_bytes: blob.size_bytes, from: Vec::new() };
        self.request_replica(bucket, &request).await.map_err(|refusal| unconfirmed(bucket, &refusal.reason))?;
        Ok(Health::Repaired)
    }

    async fn checksum(
        &self,
        bytes: BoxStream<'static, Result<Bytes, BlobError>>,
        rate: u64,
    ) -> Result<Sha256, BlobError> {
        let (start, mut total) = (self.world.now(), 0_u64);
        let (mut bytes, mut digest) = (bytes.fuse(), ring::digest::Context::new(&ring::digest::SHA256));
        while let Some(chunk) = bytes.try_next().await? {
            digest.update(&chunk);
            total += chunk.len() as u64;
            if let Some(millis) = total.saturating_mul(1000).checked_div(rate) {
                self.world.sleep(Duration::from_millis(millis).saturating_sub(self.world.now().since(start))).await;
            }
        }
        Ok(Sha256::of(digest))
    }
}
