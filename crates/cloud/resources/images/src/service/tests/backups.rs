//! Backups of earlier releases, which share their unchanged chunks.

use std::collections::BTreeSet;

use blobstore::chunks::{CHUNK_BYTES, name_of};
use prost::Message;
use proto::image::state::v1 as stored;
use store::{Index, Key, Record};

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

/// Creates a backup with this data in one blob.
async fn upload(images: &Arc<Images>, bytes: &[u8]) -> Image {
    let image = needed::new_retained(ImageId::random(&images.world), DiskFormat::Raw, images.world.wall());
    let accepted = images.view.decide(|_, txn| {
        txn.create(image.key(), image.encode());
        txn.create(Key::from(format!("{BACKUPS}{}", image.id)), "");
        Ok::<_, ImageError>(())
    });
    accepted.await.unwrap();
    let body = stream::iter([Ok::<_, String>(Bytes::copy_from_slice(bytes))]);
    images.ingest(&Viewer::CLOUD, image.id, None, body).await.unwrap()
}

/// The data of the later backup.
fn later_disk() -> Vec<u8> {
    disk((0..10).chain(200..203).chain(10..50))
}

/// Stores two backups as release 0.3.0 did. The second has three new chunks, and all after them have shifted.
async fn store_two_backups(images: &Arc<Images>) -> [Image; 2] {
    let monday = upload(images, &disk(0..50)).await;
    let later = later_disk();
    let fresh = upload(images, &later[10 * CHUNK..13 * CHUNK]).await;
    let parts = [monday.blobs(), fresh.blobs()].concat();
    let run = |blob, at, chunks| stored::ChunkRun { blob, at, chunks };
    let table = stored::ChunkTable {
        version: 1,
        size_bytes: later.len() as u64,
        blobs: parts.iter().map(BlobRef::to_stored).collect(),
        runs: vec![run(0, 0, 10), run(1, 0, 3), run(0, 10, 41)],
        hashes: later.chunks(CHUNK).flat_map(|chunk| name_of(chunk).hash.0).collect(),
    };
    let table = upload(images, &table.encode_to_vec()).await;
    let whole = name_of(&later);
    let tuesday = images.rewrite::<ImageError>(&Viewer::CLOUD, table.id, |image| {
        let content = crate::Content { sha256: whole.hash, size_bytes: whole.size_bytes, ..crate::Content::empty() };
        let layout = Layout { table: image.blobs().pop(), parts: parts.clone(), ..Layout::default() };
        Ok(Image { status: Status::Active(content), layout, ..image.clone() })
    });
    let tuesday = tuesday.await.unwrap();
    delete(images, &fresh).await;
    [monday, tuesday]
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

fn names(images: &[&Image]) -> BTreeSet<String> {
    images.iter().flat_map(|image| image.blobs()).map(|blob| blob.hash.to_string()).collect()
}

#[tokio::test]
async fn chunked_backup_is_read_from_any_service() {
    let hub = Hub::new();
    let services = [hub.start("a").await, hub.start("b").await, hub.start("c").await];
    let [_, tuesday] = store_two_backups(&services[0]).await;
    let later = later_disk();
    for images in &services {
        assert!(content(images, hash_of(&tuesday), None).await == later);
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
}

#[tokio::test]
async fn deleted_backup_keeps_blobs_of_later_ones() {
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    let [monday, tuesday] = store_two_backups(&images).await;
    delete(&images, &monday).await;
    let left = || home.files("blobs").into_iter().collect::<BTreeSet<_>>();
    assert_eq!(left(), names(&[&tuesday]));
    assert!(content(&images, hash_of(&tuesday), None).await == later_disk());
    delete(&images, &tuesday).await;
    until("nothing is left", || left().is_empty()).await;
}

#[tokio::test]
async fn chunked_backup_can_be_in_the_bucket_only() {
    let hub = Hub::new();
    hub.buckets.create(BUCKET);
    hub.configure(&[("image.bucket", BUCKET), ("image.copies", "1")]);
    let services = [hub.start("a").await, hub.start("b").await];
    let [monday, tuesday] = store_two_backups(&services[0]).await;
    let blobs = tuesday.blobs();
    until("all is in the bucket", || blobs.iter().all(|blob| hub.holders_on_disk(blob.hash).is_empty())).await;
    delete(&services[0], &monday).await;
    for images in &services {
        assert!(content(images, hash_of(&tuesday), None).await == later_disk());
    }
    delete(&services[1], &tuesday).await;
    until("the bucket is empty", || hub.buckets.content(BUCKET).is_empty()).await;
}

#[tokio::test]
async fn damaged_part_of_a_backup_is_refused() {
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    let [_, tuesday] = store_two_backups(&images).await;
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
    assert!(content(&images, hash_of(&tuesday), None).await == later_disk());
}

#[tokio::test]
async fn damaged_replica_is_skipped_for_another() {
    let hub = Hub::new();
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let [_, tuesday] = store_two_backups(&a).await;
    for blob in tuesday.blobs() {
        std::fs::write(hub.home.dir.join("a/blobs").join(blob.hash.to_string()), vec![0; blob.size_bytes as usize])
            .unwrap();
    }
    for images in [&a, &b] {
        assert!(content(images, hash_of(&tuesday), None).await == later_disk());
    }
}
