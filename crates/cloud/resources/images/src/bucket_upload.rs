//! Uploads blobs to buckets, and removes them.
//!
//! ```text
//!   Uploading ──written──▶ Complete ──▶ Closed ──unused──▶ Deleting ──removed──▶ no record
//!       │ its writer has ended ▲           │ needed again
//!       └──▶ no record         └───────────┘
//! ```
//! Services share a bucket, so no lock covers a change to it. Instead, an object is recorded whenever it may exist, and
//! has a unique name, so a late removal cannot hit anything else. A service that drops a replica because the bucket has
//! one makes that record a precondition of its commit; so once an object is closed, everything that relies on it is
//! visible.

use std::sync::Arc;

use blobstore::peers::{PeerError, ReplicaRequest};
use blobstore::{BlobRef, Sha256};
use bytes::{Bytes, BytesMut};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use store::Record;

use crate::holders::{Object, ObjectState};
use crate::replica::{ReplicaError, holders_of, unconfirmed};
use crate::replication::is_bucket;
use crate::service::Images;
use crate::state::{ActiveUpload, BlobPin, BucketUpload};
use crate::verify::UNLIMITED;

/// S3 accepts up to 10,000 parts in a multipart upload, and none but the last below 5 MiB.
const PARTS_MAX: u64 = 10_000;
const PART_BYTES_MIN: u64 = 8 << 20;
/// The maximum number of parts of one blob in flight.
const PARTS_AT_ONCE: usize = 2;
/// S3 has no standard error for a full bucket. These are parts of the codes of Ceph and MinIO, and the status 507.
const FULL_BUCKET_ERRORS: [&str; 4] = ["QuotaExceeded", "InsufficientCapacity", "StorageFull", "Insufficient Storage"];
/// How often one upload releases its size from the recycle bin. Concurrent uploads may use that space first, but a service
/// that counts its usage late must not empty the bin.
const RELEASES_MAX: usize = 3;

impl Images {
    /// Returns when `holder`, a service or a bucket, holds a blob. The caller sets the timeout; an upload to a bucket
    /// continues regardless.
    pub(crate) async fn request_replica(
        self: &Arc<Self>,
        holder: &str,
        request: &ReplicaRequest,
    ) -> Result<(), PeerError> {
        if !is_bucket(holder) {
            return self.context.peers.hold(holder, request).await;
        }
        let refused = |reason: String| PeerError { peer: holder.to_owned(), reason };
        let pending = {
            let mut all = self.state.bucket_uploads.lock();
            let begun = all
                .entry((request.hash, holder.to_owned()))
                .or_insert_with(|| self.start_bucket_upload(holder, request));
            begun.clone()
        };
        pending.await.unwrap_or_else(|_| Err("the upload was abandoned".into())).map_err(refused)
    }

    fn start_bucket_upload(self: &Arc<Self>, bucket: &str, request: &ReplicaRequest) -> BucketUpload {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let (images, bucket, request) = (Arc::clone(self), bucket.to_owned(), request.clone());
        self.world.spawn("a replica of a blob in a bucket", async move {
            let _pin = BlobPin::new(&images.state, request.hash);
            let message =
                |error| if let ReplicaError::Bucket { reason, .. } = error { reason } else { error.to_string() };
            let done = images.upload_with_space(&bucket, &request).await.map_err(message);
            images.state.bucket_uploads.lock().remove(&(request.hash, bucket));
            // All waiters may be gone.
            let _gone = reply.send(done);
        });
        answer.boxed().shared()
    }

    /// Repeats an upload to a full bucket after the recycle bin has released space there.
    async fn upload_with_space(self: &Arc<Self>, bucket: &str, request: &ReplicaRequest) -> Result<(), ReplicaError> {
        let blob = BlobRef { hash: request.hash, size_bytes: request.size_bytes };
        for _ in 0..RELEASES_MAX {
            let Err(error) = self.upload_to_bucket(bucket, request).await else { return Ok(()) };
            if !is_full_bucket(&error) || !Box::pin(crate::reclaim::release_in_bucket(self, bucket, blob)).await {
                return Err(error);
            }
        }
        self.upload_to_bucket(bucket, request).await
    }

    async fn upload_to_bucket(self: &Arc<Self>, bucket: &str, request: &ReplicaRequest) -> Result<(), ReplicaError> {
        let files = self.open_bucket_to_write(bucket)?;
        if let Some((object, _)) = self.view.read(|reader| Object::find_complete(reader, request.hash, bucket)).await? {
            match files.head(&object.path()).await {
                Ok(meta) if meta.size == request.size_bytes => return Ok(()),
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {
                    tracing::error!(blob = %request.hash, bucket, "a blob is missing in its bucket: uploading it again");
                    self.retire_object(&object).await?;
                }
                Err(error) => return Err(unusable(bucket, &error)),
            }
        }
        let _permit = self.state.pulls.acquire().await;
        let name = world::ids::random_uuid(&self.world).simple().to_string();
        let _live = ActiveUpload::new(&self.state, &name);
        let (holder, run) = (self.context.name.clone(), self.run.clone());
        let object = Object {
            hash: request.hash,
            name,
            bucket: bucket.to_owned(),
            holder,
            run,
            state: ObjectState::Uploading,
            verified: None,
        };
        let noted = self.view.decide(|_, txn| {
            txn.create(object.key(), object.encode());
            Ok::<_, ReplicaError>(())
        });
        noted.await?;
        let uploaded = async {
            self.send(files.as_ref(), &object, request).await?;
            self.set_object_state(&object, Some(ObjectState::Complete)).await
        };
        let uploaded = uploaded.await;
        match &uploaded {
            Ok(()) => {
                tracing::info!(blob = %request.hash, bytes = request.size_bytes, bucket, "stored a blob in its bucket")
            }
            // If this fails too, the record tracks the leftover object.
            Err(_) => drop(self.delete_object(&object).await),
        }
        if matches!(uploaded, Err(ReplicaError::Corrupt { .. })) {
            let blob = BlobRef { hash: request.hash, size_bytes: request.size_bytes };
            // The next attempt would read the same damaged replica.
            let _best_effort = self.verify_replica(blob, UNLIMITED).await;
        }
        uploaded
    }

    /// Uploads a blob to its bucket, from the local replica or from a peer.
    async fn send(
        &self,
        files: &dyn ObjectStore,
        object: &Object,
        request: &ReplicaRequest,
    ) -> Result<(), ReplicaError> {
        let failed = |error: object_store::Error| unusable(&object.bucket, &error);
        let mut bytes = self.open_blob(request.hash, None).await?.bytes;
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        let mut upload = files.put_multipart(&object.path()).await.map_err(failed)?;
        let part_bytes = part_bytes(request.size_bytes);
        let sent = async {
            let (mut gathered, mut parts) = (BytesMut::new(), FuturesUnordered::new());
            loop {
                let chunk = bytes.try_next().await?;
                let is_last = chunk.is_none();
                let chunk = chunk.unwrap_or_default();
                digest.update(&chunk);
                gathered.extend_from_slice(&chunk);
                while gathered.len() >= part_bytes || (is_last && !gathered.is_empty()) {
                    let part: Bytes = gathered.split_to(gathered.len().min(part_bytes)).freeze();
                    parts.push(upload.put_part(PutPayload::from_bytes(part)));
                    if parts.len() >= PARTS_AT_ONCE {
                        parts.next().await.transpose().map_err(failed)?;
                    }
                }
                if is_last {
                    break;
                }
            }
            while let Some(part) = parts.next().await {
                part.map_err(failed)?;
            }
            let found = Sha256::of(digest);
            if found != request.hash {
                return Err(ReplicaError::Corrupt { expected: request.hash, found });
            }
            upload.complete().await.map_err(failed)?;
            Ok(())
        };
        let sent = sent.await;
        if sent.is_err() {
            // S3 services retain the parts of an incomplete upload, and charge for them.
            let _best_effort = upload.abort().await;
        }
        sent
    }

    /// Removes an object that is incomplete or no longer needed. `retainers` hold the blob instead, if it is needed.
    pub(crate) async fn clear_object(
        self: &Arc<Self>,
        object: &Object,
        request: &ReplicaRequest,
        retainers: &[String],
    ) -> Result<(), ReplicaError> {
        let closed = match object.state {
            // If it has become complete meanwhile, it stays.
            ObjectState::Uploading | ObjectState::Deleting | ObjectState::Damaged => {
                return self.delete_object(object).await;
            }
            ObjectState::Closed => object.clone(),
            ObjectState::Complete => {
                for retainer in retainers {
                    self.request_replica(retainer, request)
                        .await
                        .map_err(|refusal| unconfirmed(retainer, &refusal.reason))?;
                    self.confirm_intact(retainer, request).await?;
                }
                self.set_object_state(object, Some(ObjectState::Closed)).await?;
                Object { state: ObjectState::Closed, ..object.clone() }
            }
        };
        // From here on nothing new can rely on it, and this read sees everything that does.
        let is_in_use = self.context.bucket().as_ref() == Some(&closed.bucket);
        let needed = self.view.read(|reader| {
            let is_named = crate::replica::may_be_named(reader, closed.hash);
            // The blob may have been uploaded again while this object was closed.
            let is_replaced = Object::find_complete(reader, closed.hash, &closed.bucket).is_some();
            is_named && !is_replaced && (is_in_use || holders_of(reader, closed.hash).is_empty())
        });
        if needed.await? {
            self.set_object_state(&closed, Some(ObjectState::Complete)).await?;
            return Err(ReplicaError::InUse);
        }
        self.delete_object(&closed).await
    }

    /// Makes room for the replacement of a bad object.
    pub(crate) async fn retire_object(&self, object: &Object) -> Result<(), ReplicaError> {
        self.set_object_state(object, Some(ObjectState::Damaged)).await
    }

    /// Deletes an object and its record, if the record still equals `object`.
    pub(crate) async fn delete_object(&self, object: &Object) -> Result<(), ReplicaError> {
        let files = self.open_bucket_to_write(&object.bucket)?;
        let deleting = Object { state: ObjectState::Deleting, ..object.clone() };
        if *object != deleting {
            self.set_object_state(object, Some(ObjectState::Deleting)).await?;
        }
        match files.delete(&object.path()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => self.set_object_state(&deleting, None).await,
            Err(error) => Err(unusable(&object.bucket, &error)),
        }
    }

    /// Commits an object's new state or its removal, if the record still equals `object`.
    pub(crate) async fn set_object_state(
        &self,
        object: &Object,
        state: Option<ObjectState>,
    ) -> Result<(), ReplicaError> {
        let updated = self.view.decide(|reader, txn| {
            let found = reader.entry(&object.key()).and_then(|entry| Object::decode_entry(entry).ok());
            let Some((found, revision)) = found else {
                return if state.is_none() { Ok(()) } else { Err(ReplicaError::Superseded) };
            };
            // A verification changes nothing that the caller has relied on.
            if (Object { verified: object.verified, ..found.clone() }) != *object {
                return Err(ReplicaError::Superseded);
            }
            match state {
                None => txn.remove(object.key(), revision),
                Some(ObjectState::Complete) if Object::find_complete(reader, object.hash, &object.bucket).is_some() => {
                    return Err(ReplicaError::InUse);
                }
                Some(state) => txn.replace(object.key(), revision, Object { state, ..found }.encode()),
            };
            Ok(())
        });
        updated.await.map(drop)
    }

    fn open_bucket_to_write(&self, address: &str) -> Result<Arc<dyn ObjectStore>, ReplicaError> {
        config::restored::check_confirmed(&self.context.settings)
            .map_err(|error| ReplicaError::Bucket { address: address.to_owned(), reason: error.to_string() })?;
        self.bucket(address)
    }

    pub(crate) fn bucket(&self, address: &str) -> Result<Arc<dyn ObjectStore>, ReplicaError> {
        let buckets = self.context.buckets.as_ref().ok_or("this service has no bucket client".to_owned());
        let opened = buckets.and_then(|buckets| buckets.open(address));
        opened.map_err(|reason| ReplicaError::Bucket { address: address.to_owned(), reason })
    }
}

/// The size of the parts of a blob's upload.
fn part_bytes(size_bytes: u64) -> usize {
    size_bytes.div_ceil(PARTS_MAX).max(PART_BYTES_MIN) as usize
}

/// The S3 client exposes the body of an error response only as text.
fn is_full_bucket(error: &ReplicaError) -> bool {
    matches!(error, ReplicaError::Bucket { reason, .. } if FULL_BUCKET_ERRORS.iter().any(|code| reason.contains(code)))
}

fn unusable(bucket: &str, error: &object_store::Error) -> ReplicaError {
    ReplicaError::Bucket { address: bucket.to_owned(), reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_blob_fits_the_limits_of_s3() {
        for size_bytes in [1, 80 << 30, (5 << 40) + 1, 40 << 40] {
            let part = part_bytes(size_bytes) as u64;
            assert!(size_bytes.div_ceil(part) <= 10_000 && ((5 << 20)..=(5 << 30)).contains(&part), "{size_bytes}");
        }
    }
}
