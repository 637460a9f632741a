//! Uploads, races and crashes, on the memory store and a temporary directory.

mod backups;
mod buckets;
mod imports;
mod packs;
mod several;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use disk_format::DiskFormat;
use futures_util::{StreamExt, TryStreamExt, stream};
use store::{CommitError, Revision, Store, Txn, View};
use world::World;

use super::{ImageError, Images, Limits, indexes};
use crate::image::{ContainerFormat, Image, ImageId, Project, Status};
use crate::rules::{Change, Viewer};
use crate::{BlobError, IngestError, Replica};

/// A temporary directory, removed when the test ends.
struct Home {
    world: World,
    dir: PathBuf,
}

impl Home {
    fn new() -> Home {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("mainstay-images-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        Home { world: world::os::OsHost::world(tokio::runtime::Handle::current(), &dir), dir }
    }

    async fn open(&self, store: Arc<dyn Store>, limits: Limits) -> Arc<Images> {
        let view = View::open(&self.world, store, backups::indexes()).await.unwrap();
        Images::open(&self.world, view, &self.dir.join("images"), limits).await.unwrap()
    }

    /// A new store whose deletions are final.
    async fn open_store(&self) -> Arc<dyn Store> {
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&self.world));
        disable_bin(&self.world, &store).await;
        store
    }

    /// The files below the directory of images, by name.
    fn files(&self, below: &str) -> Vec<String> {
        let found = std::fs::read_dir(self.dir.join("images").join(below)).unwrap();
        found.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _left_behind = std::fs::remove_dir_all(&self.dir);
    }
}

/// Makes deletions final, so that they remove blobs at once.
async fn disable_bin(world: &World, store: &Arc<dyn Store>) {
    let view = View::open(world, Arc::clone(store), Vec::new()).await.unwrap();
    let slot = config::Slot { key: config::keys::BIN_RETENTION.spec().name.into(), scope: config::Scope::Cell };
    config::change(world, &view, "test", &config::ChangeRequest::Set(slot, "0".into())).await.unwrap();
}

fn owner() -> Viewer {
    Viewer { project: Some(Project::new("p1")), admin: false, writes: true }
}

async fn queued(images: &Images) -> Image {
    queued_as(images, ContainerFormat::Bare).await
}

async fn queued_as(images: &Images, container: ContainerFormat) -> Image {
    let changes = vec![Change::DiskFormat(Some(DiskFormat::Raw)), Change::ContainerFormat(Some(container))];
    images.create(&owner(), Project::new("p1"), None, changes).await.unwrap()
}

async fn upload(images: &Arc<Images>, id: ImageId, bytes: &'static [u8]) -> Result<Image, IngestError> {
    let body = stream::iter(bytes.chunks(7).map(|chunk| Ok::<_, String>(Bytes::from_static(chunk))));
    images.ingest(&owner(), id, None, body).await
}

/// The blobs that any service has recorded.
async fn recorded_blobs(images: &Images) -> Vec<String> {
    let replicas = images
        .view
        .read(|reader| reader.all::<Replica>().map(|replicas| replicas.unwrap().0.hash.to_string()).collect());
    replicas.await.unwrap()
}

/// Waits for a condition, not for a time.
async fn until(description: &str, condition: impl Fn() -> bool) {
    for _ in 0..2000 {
        if condition() {
            return;
        }
        #[expect(clippy::disallowed_methods, reason = "the test waits for the disk of the real world")]
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{description} did not happen");
}

#[tokio::test]
async fn data_round_trips_and_last_delete_removes_blob() {
    let home = Home::new();
    let images = home.open(home.open_store().await, Limits::default()).await;
    let (one, two) = (queued(&images).await, queued(&images).await);
    let active = upload(&images, one.id, b"the bytes of a disk").await.unwrap();
    let content = active.content().unwrap().clone();
    assert_eq!(content.size_bytes, 19);
    assert_eq!(hex::encode(content.md5), "a6421c91f1f1055fe6958937d8699675");
    assert_eq!(content.sha256.to_string(), "d6b9198431a9082c23c7ea56192312a643073a13dce4c2c39b7eee8da108afed");
    upload(&images, two.id, b"the bytes of a disk").await.unwrap();
    assert_eq!(home.files("blobs"), [content.sha256.to_string()]);
    assert!(home.files("incoming").is_empty());

    let part = images.open_blob(content.sha256, Some(4..9)).await.unwrap();
    let part: Vec<Bytes> = part.bytes.try_collect().await.unwrap();
    assert_eq!(part.concat(), b"bytes");
    assert!(matches!(images.open_blob(content.sha256, Some(19..20)).await, Err(BlobError::Range { size_bytes: 19 })));

    images.delete(&owner(), one.id).await.unwrap();
    assert!(matches!(images.get(&owner(), one.id).await, Err(ImageError::NotFound)));
    let open_blob = images.open_blob(content.sha256, None).await.unwrap();
    images.delete(&owner(), two.id).await.unwrap();
    until("the removal of the blob", || home.files("blobs").is_empty()).await;
    let read: Vec<Bytes> = open_blob.bytes.try_collect().await.unwrap();
    assert_eq!(read.concat(), b"the bytes of a disk", "an open reader survives the removal");
}

#[tokio::test]
async fn packed_images_are_checked_and_stored_as_sent() {
    /// "the bytes of a disk", as gzip writes it.
    const PACKED: &[u8] = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\xff\x2b\xc9\x48\x55\x48\xaa\x2c\x49\x2d\x56\xc8\x4f\x53\x48\x54\x48\xc9\x2c\xce\x06\x00\x77\x6e\x5a\x12\x13\x00\x00\x00";
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    for container in [ContainerFormat::Compressed, ContainerFormat::Bare] {
        let id = queued_as(&images, container).await.id;
        let active = upload(&images, id, PACKED).await.unwrap();
        let content = active.content().unwrap();
        assert_eq!((content.size_bytes, content.virtual_bytes, content.packed), (PACKED.len() as u64, 19, true));
        let blob = images.open_blob(content.sha256, None).await.unwrap();
        assert_eq!(blob.bytes.try_collect::<Vec<Bytes>>().await.unwrap().concat(), PACKED);
    }
    for (container, bytes, text) in [
        (ContainerFormat::Compressed, &b"plain"[..], "not compressed"),
        (ContainerFormat::Compressed, &PACKED[..20], "truncated"),
        (ContainerFormat::Ova, PACKED, "not a tar archive"),
    ] {
        let id = queued_as(&images, container).await.id;
        let refused = upload(&images, id, bytes).await.unwrap_err().to_string();
        assert!(refused.contains(text), "{refused}");
    }
    assert!(home.files("incoming").is_empty());
}

#[tokio::test]
async fn rejected_upload_leaves_queued_image_and_no_file() {
    let home = Home::new();
    let limits = Limits { upload_bytes_max: 100, upload_idle_max: Duration::from_millis(50), ..Limits::default() };
    let images = home.open(Arc::new(store::memory::open(&home.world)), limits).await;
    let id = queued(&images).await.id;
    let broken = stream::iter([Ok(Bytes::from_static(b"half")), Err("the client went away")]);
    let endless = stream::iter([Ok::<_, String>(Bytes::from_static(b"first"))]).chain(stream::pending());
    let short = stream::iter([Ok::<_, String>(Bytes::from_static(b"short"))]);
    let results = [
        (upload(&images, id, b"QFI\xfb\0\0\0\x03 and so on").await, "declared as raw"),
        (upload(&images, id, &[0; 101]).await, "larger than 100 bytes"),
        (images.ingest(&owner(), id, None, broken).await, "the client went away"),
        (images.ingest(&owner(), id, None, endless).await, "no data arrived"),
        (images.ingest(&owner(), id, Some(6), short).await, "6 bytes were announced, but 5 were received"),
    ];
    for (result, expected) in results {
        let reason = result.unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason:?} should contain {expected:?}");
    }
    assert_eq!(images.get(&owner(), id).await.unwrap().status, Status::Queued);
    assert!(home.files("blobs").is_empty());
    until("the removal of leftovers", || home.files("incoming").is_empty()).await;
    upload(&images, id, b"at last").await.unwrap();
}

#[tokio::test]
async fn announced_size_is_limited_by_space_and_setting() {
    let hub = several::Hub::new();
    let images = hub.start("a").await;
    let id = queued(&images).await.id;
    let announce = async |bytes: u64| {
        images.ingest(&owner(), id, Some(bytes), stream::pending::<Result<Bytes, String>>()).await.unwrap_err()
    };
    assert!(matches!(announce(64 << 40).await, IngestError::Blob(BlobError::Full)));
    hub.configure(&[("image.size_max_gib", "2")]);
    assert!(matches!(announce(3 << 30).await, IngestError::TooLarge { max_bytes } if max_bytes == 2 << 30));
    assert_eq!(images.get(&owner(), id).await.unwrap().status, Status::Queued);
}

#[tokio::test]
async fn of_two_uploads_one_wins_and_a_deleted_image_keeps_nothing() {
    let home = Home::new();
    let images = home.open(Arc::new(store::memory::open(&home.world)), Limits::default()).await;
    let id = queued(&images).await.id;
    let (one, other) = tokio::join!(upload(&images, id, b"one"), upload(&images, id, b"other"));
    assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
    assert!(matches!(one.and(other), Err(IngestError::NotQueued { .. })));
    assert_eq!(home.files("blobs").len(), 1);

    let id = queued(&images).await.id;
    let (sender, body) = tokio::sync::mpsc::channel::<Bytes>(1);
    let body = stream::unfold(body, |mut body| async { body.recv().await.map(|bytes| (Ok::<_, String>(bytes), body)) });
    let viewer = owner();
    let uploading = images.ingest(&viewer, id, None, body);
    let deleting = async {
        sender.send(Bytes::from_static(b"too late")).await.unwrap();
        images.delete(&owner(), id).await.unwrap();
        drop(sender);
    };
    let (uploaded, ()) = tokio::join!(uploading, deleting);
    assert!(matches!(uploaded, Err(IngestError::Gone)), "{uploaded:?}");
    assert_eq!(home.files("blobs").len(), 1);
}

#[test]
fn full_disk_is_distinguished_from_io_error() {
    let error = |kind: std::io::ErrorKind| object_store::Error::Generic {
        store: "test",
        source: Box::new(std::io::Error::from(kind)),
    };
    assert!(matches!(BlobError::from(error(std::io::ErrorKind::StorageFull)), BlobError::Full));
    assert!(matches!(BlobError::from(error(std::io::ErrorKind::PermissionDenied)), BlobError::Failed(_)));
}

/// A store that hangs at its `last` commit, before or after applying it.
struct CrashingStore {
    inner: Arc<dyn Store>,
    commits: AtomicUsize,
    last: usize,
    done: bool,
    died: tokio::sync::Notify,
}

#[async_trait]
impl store::double::Double for CrashingStore {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let number = self.commits.fetch_add(1, Ordering::Relaxed) + 1;
        if number >= self.last {
            if number == self.last && self.done {
                self.inner.commit(txn).await?;
            }
            self.died.notify_one();
            std::future::pending::<()>().await;
            return Err(CommitError::Unknown { reason: "dead".into() });
        }
        self.inner.commit(txn).await
    }
}

/// Kills the service around each commit of: create, upload, rejected upload, delete, removal of the blob. After each
/// crash a new service on the same store and directory must find every image queued, or active with its blob, and no
/// other file.
#[tokio::test]
async fn crash_around_any_commit_is_recovered() {
    let mut deaths = 0;
    // The first commit registers the service's name.
    for last in 2..=8 {
        for done in [false, true] {
            let home = Home::new();
            let inner = home.open_store().await;
            let died = tokio::sync::Notify::new();
            let crashing = Arc::new(CrashingStore { inner: Arc::clone(&inner), commits: 0.into(), last, done, died });
            let images = home.open(Arc::clone(&crashing) as Arc<dyn Store>, Limits::default()).await;
            let scenario = async {
                let image = queued(&images).await;
                upload(&images, image.id, b"QFI\xfb").await.unwrap_err();
                upload(&images, image.id, b"bytes").await.unwrap();
                images.delete(&owner(), image.id).await.unwrap();
                until("the removal of the blob", || home.files("blobs").is_empty()).await;
            };
            let (scenario, death) = (std::pin::pin!(scenario), std::pin::pin!(crashing.died.notified()));
            match futures_util::future::select(scenario, death).await {
                futures_util::future::Either::Left(((), _)) => panic!("it lived through commit {last}"),
                futures_util::future::Either::Right(((), _)) => deaths += 1,
            }
            let images = home.open(inner, Limits::default()).await;
            let all = images.list(|_| true).await.unwrap();
            let mut blobs = Vec::new();
            for image in &all {
                match &image.status {
                    Status::Queued => {
                        let active = upload(&images, image.id, b"again").await.unwrap();
                        blobs.push(active.content().unwrap().sha256.to_string());
                    }
                    Status::Active(content) => blobs.push(content.sha256.to_string()),
                    Status::Saving(_) | Status::StagedData(_) | Status::Deactivated(_) => {
                        panic!("{last} {done}: {image:?}")
                    }
                }
            }
            assert_eq!(home.files("blobs"), blobs, "{last} {done}");
            assert_eq!(recorded_blobs(&images).await, blobs, "{last} {done}");
            assert!(home.files("incoming").is_empty(), "{last} {done}");
        }
    }
    assert_eq!(deaths, 14);
}

#[tokio::test]
async fn rejection_is_returned_while_the_store_hangs() {
    let home = Home::new();
    let inner = home.open_store().await;
    // The store responds until the commit that would requeue the image.
    let crashing = CrashingStore { inner, commits: 0.into(), last: 4, done: false, died: tokio::sync::Notify::new() };
    let images = home.open(Arc::new(crashing), Limits::default()).await;
    let image = queued(&images).await;
    let answer = home.world.timeout(Duration::from_secs(30), upload(&images, image.id, b"QFI\xfb")).await;
    assert!(answer.expect("an answer").is_err());
}

#[tokio::test]
async fn unknown_commit_outcome_is_resolved() {
    let home = Home::new();
    let inner = home.open_store().await;
    let images = home.open(Arc::new(store::double::ForgetfulStore::new(inner)), Limits::default()).await;
    let image = queued(&images).await;
    let tag = vec![Change::AddTag("t".into())];
    images.update(&owner(), image.id, |_| Ok::<_, std::convert::Infallible>(tag.clone())).await.unwrap();
    upload(&images, image.id, b"bytes").await.unwrap();
    images.delete(&owner(), image.id).await.unwrap();
    until("the removal of the blob", || home.files("blobs").is_empty()).await;
}
