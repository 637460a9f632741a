//! Backup data, with unchanged chunks shared between backups.

use std::collections::BTreeSet;

use blobstore::chunks::CHUNK_BYTES;
use store::{Index, Key, Reader, Record};

use super::buckets::BUCKET;
use super::several::{Hub, content};
use crate::{BlobRef, Layout, Sha256, needed};

use super::*;

/// Records that need images, as those of backups do. The rest of a key is the image's id.
pub(super) const BACKUPS: &str = "backup/";
const CHUNK: usize = CHUNK_BYTES as usize;

/// The indexes of a cell with backups.
pub(super) fn indexes() -> Vec<Index> {
    let image = |key: &Key, _: &Bytes| key.to_text().strip_prefix(BACKUPS).map(str::to_owned).into_iter().collect();
    [super::super::indexes(), recycle_bin::indexes(), vec![Index::new(needed::NEEDED, BACKUPS, image)]].concat()
}

/// A disk with each chunk filled with its number, and a few trailing bytes.
fn disk(chunks: impl IntoIterator<Item = u32>) -> Vec<u8> {
    let chunks = chunks.into_iter().flat_map(|number| number.to_be_bytes().repeat(CHUNK / 4));
    chunks.chain(*b"the end").collect()
}

/// Accepts a backup; incremental if it has a base.
async fn accepted(images: &Images, base: Option<ImageId>) -> ImageId {
    let image = needed::new_retained(ImageId::random(&images.world), DiskFormat::Raw, images.world.wall());
    let accepted = images.view.decide(|reader, txn| {
        let mut image = image.clone();
        if let Some(base) = base {
            let (earlier, revision) = reader.get::<Image>(&base).unwrap().unwrap();
            image.layout.is_incremental = true;
            image.share(&earlier, revision, txn);
        }
        txn.create(image.key(), image.encode());
        txn.create(Key::from(format!("{BACKUPS}{}", image.id)), "");
        Ok::<_, ImageError>(())
    });
    accepted.await.unwrap();
    image.id
}

async fn send(images: &Arc<Images>, id: ImageId, bytes: &[u8]) -> Result<Image, IngestError> {
    let chunks: Vec<_> = bytes.chunks(100_000).map(|bytes| Ok::<_, String>(Bytes::copy_from_slice(bytes))).collect();
    images.ingest(&Viewer::CLOUD, id, None, stream::iter(chunks)).await
}

/// Creates a backup with this data.
async fn back_up(images: &Arc<Images>, base: Option<&Image>, bytes: &[u8]) -> Image {
    let id = accepted(images, base.map(|base| base.id)).await;
    send(images, id, bytes).await.unwrap()
}

/// Deletes a backup, and waits until the reconciler has deleted its image.
pub(super) async fn delete(images: &Images, backup: &Image) {
    let key = Key::from(format!("{BACKUPS}{}", backup.id));
    let deleted = images.view.decide(|reader, txn| {
        txn.remove(key.clone(), reader.entry(&key).unwrap().modified);
        Ok::<_, ImageError>(())
    });
    deleted.await.unwrap();
    while images.get(&Viewer::CLOUD, backup.id).await.is_ok() {
        images.view.advanced(images.view.revision()).await;
    }
}

fn hash_of(backup: &Image) -> Sha256 {
    backup.content().unwrap().sha256
}

/// The size of the blobs that only this one of two backups has, without its table.
fn own(backup: &Image, other: &Image) -> u64 {
    let others = other.blobs();
    let own = backup.blobs().into_iter().filter(|blob| !others.contains(blob) && Some(*blob) != backup.layout.table);
    own.map(|blob| blob.size_bytes).sum()
}

fn names(images: &[&Image]) -> BTreeSet<String> {
    images.iter().flat_map(|image| image.blobs()).map(|blob| blob.hash.to_string()).collect()
}

#[tokio::test]
async fn incremental_backup_stores_only_changed_chunks() {
    let hub = Hub::new();
    let (a, b, c) = (hub.start("a").await, hub.start("b").await, hub.start("c").await);
    let monday = back_up(&a, None, &disk(0..100)).await;
    assert_eq!(monday.layout.parts, []);
    // Some chunks are new, and all after them have shifted.
    let later = disk((0..10).chain(200..203).chain(10..100));
    let tuesday = back_up(&b, Some(&monday), &later).await;
    assert_eq!(own(&tuesday, &monday), 3 * CHUNK_BYTES);
    assert!(tuesday.layout.is_incremental && tuesday.layout.base.is_none());
    // A third backup is based on that one, and needs no table but its own.
    let last = disk((0..10).chain(201..203).chain(300..301).chain(10..90));
    let wednesday = back_up(&c, Some(&tuesday), &last).await;
    assert_eq!(own(&wednesday, &tuesday), CHUNK_BYTES);
    assert_eq!(wednesday.layout.parts.len(), 3);
    for images in [&a, &b, &c] {
        assert!(content(images, hash_of(&tuesday), None).await == later);
        assert!(content(images, hash_of(&wednesday), None).await == last);
        let part = 10 * CHUNK_BYTES - 5..12 * CHUNK_BYTES + 9;
        assert!(
            content(images, hash_of(&tuesday), Some(part.clone())).await
                == later[part.start as usize..part.end as usize]
        );
        let size = later.len() as u64;
        assert_eq!(content(images, hash_of(&tuesday), Some(size - 3..size + 10)).await, b"end");
        let outside = images.open_blob(hash_of(&tuesday), Some(size..size + 1)).await;
        assert!(matches!(outside, Err(BlobError::Range { size_bytes }) if size_bytes == size));
    }
    // Every blob has the configured number of replicas.
    for blob in wednesday.blobs() {
        assert_eq!(hub.holders_on_disk(blob.hash).len(), 2, "{blob:?}");
    }
}

#[tokio::test]
async fn deleted_backup_keeps_blobs_of_later_ones() {
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    let (first, second) = (disk(0..50), disk((0..40).chain(90..95)));
    let monday = back_up(&images, None, &first).await;
    let tuesday = back_up(&images, Some(&monday), &second).await;
    // An identical backup adds no data, and has its own table.
    let again = back_up(&images, Some(&tuesday), &second).await;
    assert_eq!((own(&again, &tuesday), &again.layout.parts), (0, &tuesday.layout.parts));
    delete(&images, &monday).await;
    let left = || home.files("blobs").into_iter().collect::<BTreeSet<_>>();
    until("the first one's table has gone", || left() == names(&[&tuesday, &again])).await;
    assert!(content(&images, hash_of(&tuesday), None).await == second);
    delete(&images, &tuesday).await;
    assert!(content(&images, hash_of(&again), None).await == second);
    delete(&images, &again).await;
    until("nothing is left", || left().is_empty()).await;
}

#[tokio::test]
async fn backup_base_can_be_in_the_bucket_only() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let (first, second) = (disk(0..60), disk(3..63));
    let all_in_bucket = async |backup: &Image| {
        let blobs = backup.blobs();
        until("all is in the bucket", || blobs.iter().all(|blob| hub.holders_on_disk(blob.hash).is_empty())).await;
    };
    let monday = back_up(&a, None, &first).await;
    all_in_bucket(&monday).await;
    let tuesday = back_up(&b, Some(&monday), &second).await;
    assert_eq!(own(&tuesday, &monday), 3 * CHUNK_BYTES);
    all_in_bucket(&tuesday).await;
    delete(&a, &monday).await;
    let expected = names(&[&tuesday]);
    let in_bucket = || {
        let objects = hub.buckets.content(BUCKET).into_iter();
        objects.map(|path| path.split('/').next().unwrap().to_owned()).collect::<BTreeSet<_>>()
    };
    until("the bucket has only the needed blobs", || in_bucket() == expected).await;
    for images in [&a, &b] {
        assert!(content(images, hash_of(&tuesday), None).await == second);
    }
    delete(&b, &tuesday).await;
    until("the bucket is empty", || in_bucket().is_empty()).await;
}

#[tokio::test]
async fn damaged_part_of_a_backup_is_refused() {
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    let monday = back_up(&images, None, &disk(0..50)).await;
    let tuesday = back_up(&images, Some(&monday), &disk(1..51)).await;
    let refused = async |blob: BlobRef| {
        let path = home.dir.join("images/blobs").join(blob.hash.to_string());
        let whole = std::fs::read(&path).unwrap();
        let mut bytes = whole.clone();
        bytes[whole.len() / 2] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        let read = async { images.open_blob(hash_of(&tuesday), None).await?.bytes.try_collect::<Vec<_>>().await };
        let refused = read.await.unwrap_err().to_string();
        std::fs::write(path, whole).unwrap();
        refused
    };
    for part in tuesday.layout.parts.clone() {
        let reason = refused(part).await;
        assert!(reason.contains(&format!("its part {} is damaged", part.hash)), "{reason}");
    }
    let reason = refused(tuesday.layout.table.unwrap()).await;
    assert!(reason.contains("the table of a backup is damaged"), "{reason}");
    assert!(content(&images, hash_of(&tuesday), None).await == disk(1..51));
}

#[tokio::test]
async fn damaged_replica_is_skipped_for_another() {
    let hub = Hub::new();
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let monday = back_up(&a, None, &disk(0..50)).await;
    let tuesday = back_up(&a, Some(&monday), &disk(1..51)).await;
    for blob in tuesday.blobs() {
        std::fs::write(hub.home.dir.join("a/blobs").join(blob.hash.to_string()), vec![0; blob.size_bytes as usize])
            .unwrap();
    }
    for images in [&a, &b] {
        assert!(content(images, hash_of(&tuesday), None).await == disk(1..51));
    }
}

#[tokio::test]
async fn backup_of_an_earlier_release_is_a_base() {
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    let monday = back_up(&images, None, &disk(0..50)).await;
    let plain = images.rewrite::<ImageError>(&Viewer::CLOUD, monday.id, |image| {
        Ok(Image { layout: Layout::default(), ..image.clone() })
    });
    let plain = plain.await.unwrap();
    until("there is no table", || home.files("blobs") == [hash_of(&monday).to_string()]).await;
    let tuesday = back_up(&images, Some(&plain), &disk(2..52)).await;
    assert_eq!(own(&tuesday, &monday), 2 * CHUNK_BYTES);
    assert!(content(&images, hash_of(&tuesday), None).await == disk(2..52));
    // A backup that has little in common with its base is stored in one blob.
    let other = back_up(&images, Some(&tuesday), &disk((1000..1050).chain(2..9))).await;
    assert_eq!((other.layout.parts.len(), other.layout.is_incremental), (0, true));
}

/// Kills the service around each commit of an incremental backup, from its acceptance to the deletion of the first one.
/// The next service finds both backups complete or awaiting their data, and no other file.
#[tokio::test]
async fn killed_service_leaves_whole_backups_and_nothing_else() {
    let (first, second) = (disk(0..30), disk(1..31));
    let mut deaths = 0;
    for last in 2.. {
        let mut lived = false;
        for done in [false, true] {
            let home = Home::new();
            let inner: Arc<dyn Store> = Arc::new(store::memory::open(&home.world));
            let died = tokio::sync::Notify::new();
            let crashing = Arc::new(CrashingStore { inner: Arc::clone(&inner), commits: 0.into(), last, done, died });
            let images = home.open(Arc::clone(&crashing) as Arc<dyn Store>, Limits::default()).await;
            let scenario = async {
                let monday = back_up(&images, None, &first).await;
                let tuesday = back_up(&images, Some(&monday), &second).await;
                delete(&images, &monday).await;
                until("unneeded blobs are removed", || home.files("blobs").len() == tuesday.blobs().len()).await;
            };
            let (scenario, death) = (std::pin::pin!(scenario), std::pin::pin!(crashing.died.notified()));
            match futures_util::future::select(scenario, death).await {
                futures_util::future::Either::Left(((), _)) => lived = true,
                futures_util::future::Either::Right(((), _)) => deaths += 1,
            }
            let images = home.open(inner, Limits::default()).await;
            until("unneeded images are deleted", || {
                images.view.try_complete().unwrap().peek(needed::unneeded).is_empty()
            })
            .await;
            let mut all = images.list(|_| true).await.unwrap();
            all.sort_by_key(|image| image.created.sort_key());
            for image in &mut all {
                let bytes = if image.layout.is_incremental { &second } else { &first };
                if image.status == Status::Queued {
                    *image = send(&images, image.id, bytes).await.unwrap();
                }
                assert!(content(&images, hash_of(image), None).await == *bytes, "{last} {done}");
            }
            let expected = names(&all.iter().collect::<Vec<_>>());
            let on_disk = || home.files("blobs").into_iter().collect::<BTreeSet<_>>();
            let recorded = || {
                let names = |reader: &Reader<'_>| {
                    reader
                        .all::<Replica>()
                        .map(|recorded| recorded.unwrap().0.hash.to_string())
                        .collect::<BTreeSet<_>>()
                };
                images.view.try_complete().unwrap().peek(names)
            };
            until("nothing else is left", || on_disk() == expected && recorded() == expected).await;
            assert!(home.files("incoming").is_empty(), "{last} {done}");
        }
        if lived {
            break;
        }
    }
    assert!(deaths >= 12, "{deaths}");
}
