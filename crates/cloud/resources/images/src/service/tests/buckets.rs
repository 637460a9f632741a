//! Several image services with an in-memory bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blobstore::s3::Buckets;
use futures_util::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;

use super::imports::BYTES;
use super::several::{Hub, active, content};
use super::{owner, queued, until, upload};
use crate::scrub::Scrub;
use crate::verify::{self, Condition};
use crate::{Images, Object, ObjectState};

pub(super) const BUCKET: &str = "s3://images";
const OTHER: &str = "https://s3.example.org/images";

/// Buckets by address.
#[derive(Default)]
pub(super) struct MemoryBuckets(Mutex<BTreeMap<String, Arc<InMemory>>>);

impl MemoryBuckets {
    pub(super) fn create(&self, address: &str) {
        self.0.lock().entry(address.to_owned()).or_default();
    }

    /// The names of all objects in one of them.
    pub(super) fn content(&self, address: &str) -> Vec<String> {
        let files = Arc::clone(&self.0.lock()[address]);
        let listed = files.list(None).map_ok(|meta| meta.location.to_string()).try_collect();
        listed.now_or_never().expect("memory answers at once").expect("memory does not fail")
    }
}

impl Buckets for MemoryBuckets {
    fn open(&self, address: &str) -> Result<Arc<dyn ObjectStore>, String> {
        let files = self.0.lock().get(address).cloned();
        files.map(|files| files as Arc<dyn ObjectStore>).ok_or_else(|| "it is not there".into())
    }
}

async fn objects(images: &Images) -> Vec<Object> {
    let all = images.view.read(|reader| reader.all::<Object>().map(|found| found.unwrap().0).collect());
    all.await.unwrap()
}

#[tokio::test]
async fn one_copy_in_the_bucket_is_enough_if_one_is_wanted() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let (id, hash) = active(&a).await;
    until("the only copy is in the bucket", || hub.holders_on_disk(hash).is_empty()).await;
    assert_eq!(hub.buckets.content(BUCKET).len(), 1);
    for images in [&a, &b] {
        assert_eq!(content(images, hash, None).await, BYTES);
        assert_eq!(content(images, hash, Some(4..9)).await, b"bytes");
    }
    // The service that wrote it is gone when the image is deleted.
    hub.end("a");
    drop(a);
    b.delete(&owner(), id).await.unwrap();
    until("the bucket is empty", || hub.buckets.content(BUCKET).is_empty()).await;
    until("no record is left", || objects(&b).now_or_never().is_some_and(|left| left.is_empty())).await;
}

#[tokio::test]
async fn restored_copy_only_reads_its_bucket() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let images = hub.start("a").await;
    let (id, hash) = active(&images).await;
    until("the only copy is in the bucket", || hub.holders_on_disk(hash).is_empty()).await;
    let original = hub.buckets.content(BUCKET);

    hub.configure(&[("image.bucket", BUCKET), ("cell.replaces_original", "false")]);
    until("it is read from the bucket", || !hub.holders_on_disk(hash).is_empty()).await;
    assert_eq!(content(&images, hash, None).await, BYTES);
    images.delete(&owner(), id).await.unwrap();
    let added = queued(&images).await.id;
    upload(&images, added, b"another image").await.unwrap();
    until("the deleted blob is collected", || hub.holders_on_disk(hash).is_empty()).await;
    let refusal = images.delete_object(&objects(&images).await[0]).await.unwrap_err().to_string();
    assert!(refusal.contains("restored copy"), "{refusal}");
    assert_eq!(hub.buckets.content(BUCKET), original);

    hub.configure(&[("image.bucket", BUCKET)]);
    let has_only_added = || matches!(&hub.buckets.content(BUCKET)[..], [name] if *name != original[0]);
    until("the bucket has caught up", has_only_added).await;
}

#[tokio::test]
async fn unreachable_bucket_is_replaced_by_a_replica() {
    let hub = Hub::new();
    hub.configure(&[("image.bucket", BUCKET)]);
    let (a, _b) = (hub.start("a").await, hub.start("b").await);
    let (_, hash) = active(&a).await;
    until("both have it, since the bucket has not", || hub.holders_on_disk(hash).len() == 2).await;
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET), ("image.import_from", "")]);
    // A failed attempt is retried after a delay, but a new image is uploaded at once.
    let id = queued(&a).await.id;
    let second = upload(&a, id, b"another image").await.unwrap().content().unwrap().sha256;
    // The reconciler may have uploaded the first image too.
    let uploaded = hub.buckets.content(BUCKET).iter().filter(|name| name.starts_with(&second.to_string())).count();
    assert_eq!((hub.holders_on_disk(second), uploaded), (BTreeSet::from(["a"]), 1));
}

#[tokio::test]
async fn images_leave_a_bucket_that_is_used_no_longer() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.buckets.create(OTHER);
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let a = hub.start("a").await;
    let (_, hash) = active(&a).await;
    until("the only copy is in the bucket", || hub.holders_on_disk(hash).is_empty()).await;
    hub.configure(&[("image.bucket", OTHER), ("image.copies", "1")]);
    until("it has moved", || hub.buckets.content(BUCKET).is_empty()).await;
    assert_eq!((content(&a, hash, None).await, hub.buckets.content(OTHER).len()), (BYTES.to_vec(), 1));
    hub.configure(&[("image.copies", "1")]);
    until("it has come back", || hub.buckets.content(OTHER).is_empty()).await;
    assert_eq!((content(&a, hash, None).await, hub.holders_on_disk(hash).len()), (BYTES.to_vec(), 1));
}

#[tokio::test]
async fn leftovers_of_a_dead_service_are_removed() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET)]);
    let a = hub.start("a").await;
    let (id, hash) = active(&a).await;
    let stored = objects(&a).await;
    assert_eq!(stored.iter().map(|object| object.state).collect::<Vec<_>>(), [ObjectState::Complete]);
    // Simulates crashes while an object was uploading, closed, and being deleted.
    let left = [("half", ObjectState::Uploading), ("closed", ObjectState::Closed), ("old", ObjectState::Deleting)];
    for (name, state) in left {
        let object = Object { name: name.into(), run: "an earlier one".into(), state, ..stored[0].clone() };
        let files = hub.buckets.open(BUCKET).unwrap();
        files.put_opts(&object.path(), "left".into(), object_store::PutOptions::default()).await.unwrap();
        let written = a.view.decide(|_, txn| {
            txn.create(store::Record::key(&object), store::Record::encode(&object));
            Ok::<_, crate::ReplicaError>(())
        });
        written.await.unwrap();
    }
    until("only the copy is left", || hub.buckets.content(BUCKET) == [stored[0].path().to_string()]).await;
    assert_eq!(content(&a, hash, None).await, BYTES);
    a.delete(&owner(), id).await.unwrap();
    until("the bucket is empty", || hub.buckets.content(BUCKET).is_empty()).await;
}

#[tokio::test]
async fn scrub_marks_a_bad_object_until_it_is_put_back() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let images = hub.start("a").await;
    let (id, hash) = active(&images).await;
    until("the only copy is in the bucket", || hub.holders_on_disk(hash).is_empty()).await;
    let image = images.get(&owner(), id).await.unwrap();
    let condition = async || images.read(|reader| verify::condition(reader, &image)).await.unwrap().unwrap();
    let scrub = Scrub::default();
    assert_eq!(scrub.verify_due(&images).await, 0, "it was read back before the local replica was dropped");

    let bucket = hub.buckets.open(BUCKET).unwrap();
    let path = objects(&images).await[0].path();
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1"), ("image.scrub_interval_seconds", "1")]);
    for damaged in [None, Some(BYTES.to_ascii_uppercase()), Some(BYTES[1..].to_vec())] {
        match damaged {
            Some(content) => drop(bucket.put(&path, content.into()).await.unwrap()),
            None => bucket.delete(&path).await.unwrap(),
        }
        while scrub.verify_due(&images).await == 0 {
            images.world.sleep(std::time::Duration::from_millis(100)).await;
        }
        assert_eq!(condition().await, Condition::Lost);

        bucket.put(&path, BYTES.to_vec().into()).await.unwrap();
        assert_eq!(scrub.verify_due(&images).await, 1);
        assert!(condition().await.verified_at().is_some());
    }
}

#[tokio::test]
async fn scrub_replaces_a_bad_object_from_a_replica() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET)]);
    let images = hub.start("a").await;
    active(&images).await;
    let path = objects(&images).await[0].path();
    hub.buckets.open(BUCKET).unwrap().put(&path, BYTES.to_ascii_uppercase().into()).await.unwrap();

    let scrub = Scrub::default();
    assert_eq!(scrub.verify_due(&images).await, 2);
    let is_complete = |found: Vec<Object>| found.iter().any(|object| object.state == ObjectState::Complete);
    until("it is uploaded again", || objects(&images).now_or_never().is_some_and(is_complete)).await;
    assert_eq!(hub.buckets.content(BUCKET).len(), 2, "the bad one stays until the new one is verified");
    scrub.verify_due(&images).await;
    until("the bad one is removed", || !hub.buckets.content(BUCKET).contains(&path.to_string())).await;
}
