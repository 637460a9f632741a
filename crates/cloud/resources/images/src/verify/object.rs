//! Verifies the copy of a blob in a bucket, and records the verdict.
//!
//! Only an answer of the bucket is a verdict: "not found", another size, or other content. Any other error proves nothing.

use std::time::Duration;

use blobstore::BlobRef;
use blobstore::blobs::BlobError;
use futures_util::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use store::Record;

use super::{Health, time_for};
use crate::holders::{Object, ObjectState};
use crate::replica::ReplicaError;
use crate::service::Images;

/// How long a bucket may take to begin its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);

/// Reads the complete object of a blob, or else the damaged ones.
pub(super) async fn verify(images: &Images, bucket: &str, blob: BlobRef, rate: u64) -> Result<Health, ReplicaError> {
    let objects = images.view.read(|reader| match Object::find_complete(reader, blob.hash, bucket) {
        Some(complete) => vec![complete],
        None => Object::of(reader, blob.hash)
            .filter(|(object, _)| object.bucket == bucket && object.state == ObjectState::Damaged)
            .collect(),
    });
    for (object, _) in objects.await? {
        let is_intact = is_intact(images, &object, blob, rate).await?;
        record(images, &object, is_intact).await?;
        if is_intact {
            return Ok(Health::Intact);
        }
        tracing::error!(blob = %blob.hash, bucket, "a blob is damaged or missing in its bucket");
    }
    Ok(Health::Damaged)
}

async fn is_intact(images: &Images, object: &Object, blob: BlobRef, rate: u64) -> Result<bool, ReplicaError> {
    let unusable = |reason: String| ReplicaError::Bucket { address: object.bucket.clone(), reason };
    let files = images.bucket(&object.bucket)?;
    let answer = images.world.timeout(ANSWER_TIMEOUT, files.get(&object.path())).await;
    let found = match answer.map_err(|_| unusable("it does not answer".to_owned()))? {
        Ok(found) if found.meta.size == blob.size_bytes => found,
        Ok(_) | Err(object_store::Error::NotFound { .. }) => return Ok(false),
        Err(error) => return Err(unusable(error.to_string())),
    };
    let bytes =
        found.into_stream().map_err(move |error| BlobError::Unreachable { hash: blob.hash, reason: error.to_string() });
    let checksum = images.world.timeout(time_for(blob, rate), images.checksum(bytes.boxed(), rate)).await;
    Ok(checksum.map_err(|_| unusable("it sends too slowly".to_owned()))?? == blob.hash)
}

async fn record(images: &Images, object: &Object, is_intact: bool) -> Result<(), ReplicaError> {
    let next = match is_intact {
        true => Object { state: ObjectState::Complete, verified: Some(images.world.wall()), ..object.clone() },
        false => Object { state: ObjectState::Damaged, ..object.clone() },
    };
    let recorded = images.view.decide(|reader, txn| {
        // It may have been removed or replaced during the read.
        let current =
            Object::of(reader, object.hash).find(|(found, _)| found.name == object.name && found.state == object.state);
        let is_replaced = Object::find_complete(reader, object.hash, &object.bucket)
            .is_some_and(|(found, _)| found.name != object.name);
        if let Some((_, revision)) = current.filter(|(found, _)| *found != next && !(is_intact && is_replaced)) {
            txn.replace(next.key(), revision, next.encode());
        }
        Ok(())
    });
    recorded.await.map(drop)
}
