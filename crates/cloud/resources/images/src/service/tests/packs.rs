//! Streamed backups: packs, their replicas and access rights, and their garbage collection.

use std::collections::BTreeSet;

use blobstore::chunks::name_of;
use recycle_bin::{BinEntry, Deletion, EntryKind};
use store::{Key, Record};

use super::backups::{BACKUPS, delete};
use super::buckets::BUCKET;
use super::several::Hub;
use crate::packs::read::may_read;
use crate::packs::{self, NewBackup, PackChunk, PackError, PackPage, Progress};
use crate::upload_totals::UploadTotal;
use crate::{Sha256, verify};

use super::*;

const NODE: &str = "n1";

fn hash(pack: &str) -> Sha256 {
    name_of(pack.as_bytes()).hash
}

fn names(packs: &[&str]) -> BTreeSet<String> {
    packs.iter().map(|pack| hash(pack).to_string()).collect()
}

async fn begin(images: &Images, parent: Option<&Image>) -> Image {
    let id = ImageId::random(&images.world);
    let begun = images.view.decide(|reader, txn| {
        let parent = parent.map(|parent| reader.get::<Image>(&parent.id).unwrap().unwrap());
        let parent = parent.as_ref().map(|(image, revision)| (image, *revision));
        let new = NewBackup { id, volume_bytes: 10 << 40, writer: NODE, is_incremental: parent.is_some(), parent };
        txn.create(Key::from(format!("{BACKUPS}{id}")), "");
        Ok::<_, ImageError>(packs::begin(&new, images.world.wall(), txn))
    });
    begun.await.unwrap().value
}

async fn send(
    images: &Arc<Images>,
    id: ImageId,
    number: u32,
    pack: &str,
    hash: Option<Sha256>,
) -> Result<(), PackError> {
    let data = Bytes::copy_from_slice(pack.as_bytes());
    let chunks = [PackChunk { data, hash: None }, PackChunk { data: Bytes::new(), hash }];
    images.put_pack(NODE, id, number, stream::iter(chunks.map(Ok)).boxed()).await.map(drop)
}

async fn put(images: &Arc<Images>, id: ImageId, packs: &[&str]) {
    for (number, pack) in (0..).zip(packs) {
        send(images, id, number, pack, Some(hash(pack))).await.unwrap();
    }
}

/// Completes a backup with these packs. The first is its manifest.
async fn complete(images: &Images, id: ImageId, packs: &[&str]) -> Result<Image, PackError> {
    let others = packs[1..].iter().copied().map(hash).collect();
    let completion = crate::packs::Completion { manifest: hash(packs[0]), packs: others, file_bytes: 1 };
    images.complete_backup(NODE, id, completion).await?;
    Ok(images.get(&Viewer::CLOUD, id).await?)
}

async fn back_up(images: &Arc<Images>, packs: &[&str]) -> Image {
    let id = begin(images, None).await.id;
    put(images, id, packs).await;
    complete(images, id, packs).await.unwrap()
}

async fn read(images: &Arc<Images>, pack: &str, start: u64, repair: bool) -> Result<Vec<u8>, PackError> {
    let blob = images.read_pack(hash(pack), start..u64::MAX, repair).await?;
    Ok(blob.bytes.try_collect::<Vec<_>>().await?.concat())
}

async fn standalone(home: &Home) -> Arc<Images> {
    home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await
}

#[tokio::test]
async fn packs_stay_exactly_while_a_backup_needs_them() {
    let home = Home::new();
    let images = standalone(&home).await;
    let left = || home.files("blobs").into_iter().collect::<BTreeSet<_>>();
    let monday = back_up(&images, &["monday", "shared", "overwritten"]).await;
    let tuesday = begin(&images, Some(&monday)).await;
    let failed = begin(&images, None).await;
    put(&images, tuesday.id, &["tuesday", "abandoned"]).await;
    put(&images, failed.id, &["failed", "shared"]).await;
    let mut txn = Txn::new();
    let key = Key::from(format!("{BACKUPS}{}", monday.id));
    txn.exists(key.clone()).delete(key);
    images.view.store().commit(txn).await.unwrap();
    delete(&images, &failed).await;
    let pinned = names(&["monday", "shared", "overwritten", "tuesday", "abandoned"]);
    until("only the failed backup is collected", || left() == pinned).await;

    let tuesday = complete(&images, tuesday.id, &["tuesday", "shared"]).await.unwrap();
    assert_eq!(tuesday.content().map(|it| (it.sha256, it.virtual_bytes)), Some((hash("tuesday"), 10 << 40)));
    until("the parent is collected", || left() == names(&["tuesday", "shared"])).await;
    assert_eq!(read(&images, "shared", 2, false).await.unwrap(), b"ared");
    delete(&images, &tuesday).await;
    until("nothing is left", || left().is_empty()).await;
    assert_eq!(images.read(|reader| reader.count(PackPage::all())).await.unwrap(), 0);
    assert!(recorded_blobs(&images).await.is_empty());
}

/// Adds an entry to the recycle bin that holds the data of `image`.
async fn pin(images: &Images, image: &Image) {
    let project = "p1".parse().unwrap();
    let deletion =
        Deletion { project: &project, kind: EntryKind::Backup, resource: &image.id, name: "", created: image.created };
    let pinned = images.view.decide(|reader, txn| {
        let mut entry = BinEntry::new(&images.world, reader, deletion, Duration::from_secs(3600));
        crate::deleted::pin(reader, &mut entry, &image.id.to_string())?;
        txn.create(entry.key(), entry.encode());
        Ok::<_, ImageError>(())
    });
    pinned.await.unwrap();
}

#[tokio::test]
async fn bin_holds_packs_until_their_space_is_reclaimed() {
    let home = Home::new();
    let images = standalone(&home).await;
    let left = || home.files("blobs").into_iter().collect::<BTreeSet<_>>();
    let deleted = back_up(&images, &["deleted", "shared"]).await;
    let existing = back_up(&images, &["existing", "shared"]).await;
    let erased = back_up(&images, &["erased"]).await;
    pin(&images, &deleted).await;
    pin(&images, &existing).await;
    delete(&images, &deleted).await;
    delete(&images, &erased).await;
    until("only the erased backup is collected", || left() == names(&["deleted", "existing", "shared"])).await;
    assert_eq!(read(&images, "deleted", 0, true).await.unwrap(), b"deleted");
    let reused = images.create(&owner(), Project::new("p1"), Some(deleted.id), Vec::new()).await;
    assert!(matches!(reused, Err(ImageError::Exists)), "{reused:?}");

    let _blob_lock = images.blob_lock.lock().await;
    assert!(crate::reclaim::release_next(&images).await);
    assert_eq!(left(), names(&["existing", "shared"]));
    assert!(!crate::reclaim::release_next(&images).await, "the other entry would free nothing");
}

#[tokio::test]
async fn writer_resumes_after_a_restart() {
    let home = Home::new();
    let store: Arc<dyn Store> = Arc::new(store::memory::open(&home.world));
    let images = home.open(Arc::clone(&store), Limits::default()).await;
    let id = begin(&images, None).await.id;
    put(&images, id, &["zero", "one"]).await;
    put(&images, id, &["zero", "one again"]).await;
    send(&images, id, 300, "later", Some(hash("later"))).await.unwrap();
    drop(images);
    let images = home.open(store, Limits::default()).await;
    let Progress::Pending(stored) = images.backup_progress(NODE, id, 0).await.unwrap() else {
        panic!("it is complete")
    };
    let stored: Vec<_> = stored.iter().map(|pack| (pack.number, pack.blob.hash)).collect();
    assert_eq!(stored, [(0, hash("zero")), (1, hash("one again")), (300, hash("later"))]);
    let later = images.backup_progress(NODE, id, 1).await.unwrap();
    assert!(matches!(&later, Progress::Pending(packs) if packs.len() == 2), "{later:?}");
    assert_eq!(images.read(|reader| UploadTotal::by(reader, id)).await.unwrap(), UploadTotal { packs: 4, bytes: 21 });
    for _ in 0..2 {
        complete(&images, id, &["later", "zero", "one"]).await.unwrap();
    }
    assert_eq!(images.backup_progress(NODE, id, 0).await.unwrap(), Progress::Complete(hash("later")));
    assert!(matches!(complete(&images, id, &["zero"]).await, Err(PackError::Refused(_))));
}

#[tokio::test]
async fn invalid_pack_is_refused_and_leaves_no_file() {
    let home = Home::new();
    let images = standalone(&home).await;
    let other = back_up(&images, &["other"]).await;
    let id = begin(&images, None).await.id;
    for (result, expected) in [
        (send(&images, id, 0, "data", Some(hash("claimed"))).await, "has the hash"),
        (send(&images, id, 0, "data", None).await, "ended before its hash"),
        (send(&images, id, 0, "", Some(hash(""))).await, "is empty"),
        (send(&images, id, u32::MAX, "data", Some(hash("data"))).await, "more than 65536 packs"),
        (send(&images, other.id, 0, "data", Some(hash("data"))).await, "is complete"),
        (complete(&images, id, &["other"]).await.map(drop), "neither it nor its parent"),
    ] {
        let reason = result.unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason:?} should contain {expected:?}");
    }
    let whole = images.ingest(&Viewer::CLOUD, id, None, stream::iter([Ok::<_, String>(Bytes::from("whole"))])).await;
    assert!(matches!(whole, Err(IngestError::NotQueued { .. })), "{whole:?}");
    assert_eq!(home.files("blobs"), [hash("other").to_string()]);
    until("the removal of leftovers", || home.files("incoming").is_empty()).await;
}

#[tokio::test]
async fn node_accesses_only_the_packs_of_its_operations() {
    let home = Home::new();
    let images = standalone(&home).await;
    let parent = back_up(&images, &["parent", "inherited"]).await;
    back_up(&images, &["other", "foreign"]).await;
    let id = begin(&images, Some(&parent)).await.id;
    put(&images, id, &["own"]).await;
    let readable = |node: &str, restored: &str| {
        let restored = hash(restored).to_string();
        let is_allowed = |pack: &&str| {
            images
                .view
                .try_complete()
                .unwrap()
                .peek(|reader| may_read(reader, node, hash(pack), |is_wanted| is_wanted(&restored)))
        };
        ["own", "inherited", "foreign"].into_iter().filter(is_allowed).collect::<Vec<_>>()
    };
    assert_eq!(readable(NODE, "nothing"), ["own", "inherited"]);
    assert_eq!(readable("n2", "nothing"), [""; 0]);
    assert_eq!(readable("n2", "other"), ["foreign"]);

    let assigned = images.view.decide(|reader, txn| {
        let (image, revision) = reader.get::<Image>(&id)?.unwrap();
        Ok::<_, ImageError>(packs::assign(&image, revision, "n2", txn))
    });
    assert!(assigned.await.unwrap().value);
    assert!(matches!(send(&images, id, 1, "late", Some(hash("late"))).await, Err(PackError::NotWriter { .. })));
    assert!(matches!(complete(&images, id, &["own"]).await, Err(PackError::NotWriter { .. })));
    assert_eq!((readable(NODE, "nothing"), readable("n2", "nothing")), (vec![], vec!["own", "inherited"]));
}

#[tokio::test]
async fn pack_is_replicated_repaired_and_reported_lost() {
    let hub = Hub::new();
    let (a, _b) = (hub.start("a").await, hub.start("b").await);
    let id = begin(&a, None).await.id;
    put(&a, id, &["manifest", "data"]).await;
    assert_eq!(hub.holders_on_disk(hash("data")).len(), 2);
    let backup = complete(&a, id, &["manifest", "data"]).await.unwrap();
    let file = |service: &str| hub.home.dir.join(service).join("blobs").join(hash("data").to_string());
    let is_lost = async || {
        let found = a.read(|reader| (verify::is_lost(reader, &backup), verify::is_lost_cached(reader, &backup)));
        let (is_lost, cached) = found.await.unwrap();
        assert_eq!(is_lost, cached);
        is_lost
    };
    std::fs::write(file("a"), "junk").unwrap();
    assert_eq!(read(&a, "data", 0, true).await.unwrap(), b"data");
    assert!(!is_lost().await);
    for service in ["a", "b"] {
        std::fs::write(file(service), "junk").unwrap();
    }
    assert!(matches!(read(&a, "data", 0, true).await, Err(PackError::Lost(_))));
    assert!(is_lost().await);
}

#[tokio::test]
async fn pack_is_acknowledged_only_once_the_bucket_has_it() {
    let hub = Hub::new();
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let images = hub.start("a").await;
    let backup = begin(&images, None).await;
    let refused = send(&images, backup.id, 0, "early", Some(hash("early"))).await;
    assert!(matches!(refused, Err(PackError::Unavailable(_))), "{refused:?}");
    hub.buckets.create(BUCKET);
    put(&images, backup.id, &["data"]).await;
    assert_eq!(hub.buckets.content(BUCKET).len(), 1);
    let is_local = |pack: &str| !hub.holders_on_disk(hash(pack)).is_empty();
    until("no pack is on the local disk", || !is_local("early") && !is_local("data")).await;
    assert_eq!(read(&images, "data", 1, false).await.unwrap(), b"ata");
    delete(&images, &backup).await;
    until("the bucket is empty", || hub.buckets.content(BUCKET).is_empty()).await;
}
