//! Damaged replicas are found, repaired, and never trusted.

use std::path::PathBuf;

use blobstore::peers::Health;

use super::several::{Hub, active, content, recorded};
use super::{owner, until};
use crate::verify::{UNLIMITED, next_blob};
use crate::{BlobRef, ImageError, Project, Sha256};

fn file(hub: &Hub, service: &str, hash: Sha256) -> PathBuf {
    hub.home.dir.join(service).join("blobs").join(hash.to_string())
}

/// Changes one bit, and keeps the size.
fn corrupt(hub: &Hub, service: &str, hash: Sha256) -> BlobRef {
    let mut bytes = std::fs::read(file(hub, service, hash)).unwrap();
    bytes[0] ^= 1;
    std::fs::write(file(hub, service, hash), &bytes).unwrap();
    BlobRef { hash, size_bytes: bytes.len() as u64 }
}

#[tokio::test]
async fn corrupt_replica_is_repaired_from_the_good_one() {
    let hub = Hub::new();
    hub.configure(&[("image.copies", "3")]);
    let (a, _b, c) = (hub.start("a").await, hub.start("b").await, hub.start("c").await);
    let (_, hash) = active(&a).await;
    until("three replicas", || a.known_holders(hash).len() == 3).await;
    let good = content(&c, hash, None).await;
    let blob = corrupt(&hub, "a", hash);
    corrupt(&hub, "b", hash);
    assert_eq!(
        a.view.try_complete().unwrap().peek(|reader| [next_blob(reader, None), next_blob(reader, Some(hash))]),
        [Some(blob), None]
    );

    let replicas: Vec<_> = a.verify_blob(blob, UNLIMITED).await.unwrap().into_values().collect();
    assert_eq!(replicas, [Ok(Health::Repaired), Ok(Health::Repaired), Ok(Health::Intact)]);
    for service in ["a", "b"] {
        assert_eq!(std::fs::read(file(&hub, service, hash)).unwrap(), good);
    }
}

#[tokio::test]
async fn last_corrupt_replica_is_quarantined() {
    let hub = Hub::new();
    let a = hub.start("a").await;
    let (_, hash) = active(&a).await;
    let blob = corrupt(&hub, "a", hash);
    assert_eq!(a.verify_blob(blob, 1 << 20).await.unwrap()["a"], Ok(Health::Damaged));
    assert!(recorded(&a, hash).await.is_empty());
    assert!(hub.home.dir.join("a/damaged").join(hash.to_string()).exists());
}

#[tokio::test]
async fn surplus_replica_stays_until_the_other_is_verified() {
    let hub = Hub::new();
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let (_, hash) = active(&a).await;
    let good = content(&b, hash, None).await;
    let membership = crate::Membership { copies: 1, ..a.current_membership() };
    let retainer = membership.retainers(hash, &recorded(&a, hash).await).unwrap()[0];
    corrupt(&hub, retainer, hash);
    hub.configure(&[("image.copies", "1")]);
    until("one replica", || hub.holders_on_disk(hash).len() == 1).await;
    assert_eq!(std::fs::read(file(&hub, retainer, hash)).unwrap(), good);
}

#[tokio::test]
async fn id_of_a_deleted_image_cannot_be_reused() {
    let hub = Hub::new();
    let a = hub.start("a").await;
    let (id, _) = active(&a).await;
    a.delete(&owner(), id).await.unwrap();
    let again = a.create(&crate::Viewer::CLOUD, Project::new("other"), Some(id), Vec::new()).await;
    assert!(matches!(again, Err(ImageError::Exists)), "{again:?}");
}
