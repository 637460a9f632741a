//! Imports of staged data and from a fake web, and their behaviour when processes crash.

use std::time::Duration;

use futures_util::StreamExt;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use world::Wall;

use super::*;
use crate::fetch::ImportError;
use crate::image::Purpose;
use crate::import::{Import, Outcome, Requester, Source};
use crate::tasks;
use crate::web::{Download, Web, WebError};
use crate::{Blobs, ImageDirectory, ServiceContext};

/// A fake web: one URL serves a disk, another never finishes.
pub(super) struct FakeWeb;

pub(super) const BYTES: &[u8] = b"the bytes of a disk";
pub(super) const WHOLE: &str = "http://images.test/whole?signature=secret";
pub(super) const ENDLESS: &str = "http://images.test/endless";
const WRONG: &str = "http://images.test/wrong";

#[async_trait]
impl Web for FakeWeb {
    fn check(&self, url: &str) -> Result<(), WebError> {
        if url.starts_with("http://images.test/") { Ok(()) } else { Err(WebError::Scheme { scheme: url.into() }) }
    }

    async fn open(&self, url: &str) -> Result<Download, WebError> {
        let one = |bytes: &'static [u8]| stream::iter([Ok(Bytes::from_static(bytes))]);
        Ok(match url {
            WHOLE => Download { size_bytes: Some(BYTES.len() as u64), body: one(BYTES).boxed() },
            ENDLESS => Download { size_bytes: None, body: one(b"half").chain(stream::pending()).boxed() },
            WRONG => Download { size_bytes: None, body: one(b"QFI\xfb").boxed() },
            _ => return Err(WebError::Status { host: "images.test".into(), status: 404 }),
        })
    }
}

pub(super) fn by() -> Requester {
    Requester { project: Project::new("p1"), user: "ann".into(), request: "req-1".into() }
}

async fn open(home: &Home, store: Arc<dyn Store>) -> Arc<Images> {
    open_over(home, store, Blobs::open(ImageDirectory::of(&home.world, &home.dir.join("images")).unwrap()).unwrap())
        .await
}

async fn open_over(home: &Home, store: Arc<dyn Store>, blobs: Blobs) -> Arc<Images> {
    let view = View::open(&home.world, store, indexes()).await.unwrap();
    let context = ServiceContext { web: Some(Arc::new(FakeWeb)), ..ServiceContext::standalone() };
    Images::open_over(&home.world, view, blobs, Limits::default(), context).await.unwrap()
}

async fn stage(images: &Arc<Images>, id: ImageId, bytes: &'static [u8]) -> Result<Image, IngestError> {
    images.stage(&owner(), id, None, stream::iter([Ok::<_, String>(Bytes::from_static(bytes))])).await
}

pub(super) async fn import(images: &Arc<Images>, id: ImageId, url: &str) -> Result<(), ImportError> {
    images.import(&owner(), id, Source::Web(url.into()), by()).await
}

/// Waits until no upload to the image is running.
pub(super) async fn settled(images: &Images, id: ImageId) -> Image {
    loop {
        let seen = images.view.revision();
        let image = images.get(&owner(), id).await.unwrap();
        if !matches!(image.status, Status::Saving(_)) {
            return image;
        }
        images.view.advanced(seen).await;
    }
}

fn outcomes(image: &Image) -> Vec<Outcome> {
    image.imports.iter().map(|import| import.outcome.clone()).collect()
}

#[tokio::test]
async fn staged_data_is_imported_at_once() {
    let home = Home::new();
    let images = open(&home, Arc::new(store::memory::open(&home.world))).await;
    let id = queued(&images).await.id;
    let too_early = images.import(&owner(), id, Source::Staged, by()).await;
    assert!(matches!(too_early, Err(ImportError::NotStaged { status: "queued" })), "{too_early:?}");
    assert!(stage(&images, id, b"QFI\xfb").await.unwrap_err().to_string().contains("declared as raw"));
    let staged = stage(&images, id, BYTES).await.unwrap();
    assert_eq!((staged.status.name(), staged.content()), ("uploading", None));
    assert_eq!(home.files("blobs").len(), 1);
    assert!(matches!(upload(&images, id, BYTES).await, Err(IngestError::NotQueued { status: "uploading" })));

    images.import(&owner(), id, Source::Staged, by()).await.unwrap();
    let active = images.get(&owner(), id).await.unwrap();
    assert_eq!((active.status.name(), outcomes(&active)), ("active", vec![Outcome::Succeeded]));
    assert_eq!(active.content().unwrap().size_bytes, BYTES.len() as u64);

    images.delete(&owner(), id).await.unwrap();
    let id = queued(&images).await.id;
    stage(&images, id, b"in vain").await.unwrap();
    images.delete(&owner(), id).await.unwrap();
    until("the removal of all blobs", || home.files("blobs").is_empty()).await;
}

#[tokio::test]
async fn web_imports_finish_and_report_their_outcome() {
    let home = Home::new();
    let images = open(&home, Arc::new(store::memory::open(&home.world))).await;
    let id = queued(&images).await.id;
    assert!(matches!(import(&images, id, "ftp://images.test/").await, Err(ImportError::Web(WebError::Scheme { .. }))));
    for (url, text) in [(WRONG, "declared as raw"), ("http://images.test/missing", "status 404")] {
        import(&images, id, url).await.unwrap();
        let image = settled(&images, id).await;
        assert_eq!(image.status, Status::Queued);
        let Some(Outcome::Failed(reason)) = outcomes(&image).pop() else { panic!("{image:?}") };
        assert!(reason.contains(text), "{reason}");
    }
    import(&images, id, WHOLE).await.unwrap();
    let image = settled(&images, id).await;
    assert_eq!((image.content().unwrap().size_bytes, image.imports.len()), (BYTES.len() as u64, 3));
    let again = import(&images, id, WHOLE).await;
    assert!(matches!(again, Err(ImportError::Upload(IngestError::NotQueued { status: "active" }))), "{again:?}");

    let running = queued(&images).await.id;
    import(&images, running, ENDLESS).await.unwrap();
    let running = images.get(&owner(), running).await.unwrap().imports[0].id;
    let seen_at = |viewer: Viewer, now: Wall| {
        let read = move |reader: &store::Reader<'_>| {
            let ids = |descending| tasks::in_order(reader, &viewer, now, descending, None).map(|task| task.import.id);
            let (up, mut down) = (ids(false).collect::<Vec<_>>(), ids(true).collect::<Vec<_>>());
            down.reverse();
            assert_eq!(up, down);
            let found = up.iter().filter(|id| tasks::find(reader, &viewer, **id).is_some()).count();
            assert_eq!(found, up.len());
            up
        };
        images.view.read(read)
    };
    let now = home.world.wall();
    let seen = |viewer| seen_at(viewer, now);
    let all: Vec<_> = image.imports.iter().map(|import| import.id).chain([running]).collect();
    assert_eq!(seen(owner()).await.unwrap(), all);
    assert_eq!(seen(Viewer { project: None, admin: true, writes: true }).await.unwrap(), all);
    assert!(seen(Viewer { project: Some(Project::new("p2")), admin: false, writes: true }).await.unwrap().is_empty());
    let in_three_days = Wall::from_micros(now.as_micros() + 3 * 24 * 3_600_000_000);
    assert_eq!(seen_at(owner(), in_three_days).await.unwrap(), [running], "finished imports expire");
}

#[tokio::test]
async fn busy_project_does_not_block_other_imports() {
    let home = Home::new();
    let images = open(&home, Arc::new(store::memory::open(&home.world))).await;
    for _ in 0..50 {
        let id = queued(&images).await.id;
        import(&images, id, ENDLESS).await.unwrap();
    }
    let id = queued(&images).await.id;
    let refused = import(&images, id, WHOLE).await.unwrap_err();
    assert_eq!(refused.to_string(), "50 imports of this project have not ended yet: retry when one has finished");
    assert_eq!(images.get(&owner(), id).await.unwrap().status, Status::Queued);
    let other = Requester { project: Project::new("p2"), ..by() };
    images.import(&Viewer::CLOUD, id, Source::Web(WHOLE.into()), other).await.unwrap();
    assert_eq!(settled(&images, id).await.status.name(), "active");
}

/// The import finishes while the new process is still scanning its directory, where the dead one left the same blob.
#[tokio::test]
async fn blob_of_an_import_survives_a_slow_start() {
    let home = Home::new();
    let inner: Arc<dyn Store> = Arc::new(store::memory::open(&home.world));
    let files = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let blobs =
        async || Blobs::over(Arc::clone(&files) as Arc<dyn object_store::ObjectStore>, Vec::new()).await.unwrap();
    let died = tokio::sync::Notify::new();
    let crashing = Arc::new(CrashingStore { inner: Arc::clone(&inner), commits: 0.into(), last: 4, done: false, died });
    let images = open_over(&home, Arc::clone(&crashing) as Arc<dyn Store>, blobs().await).await;
    let id = queued(&images).await.id;
    import(&images, id, WHOLE).await.unwrap();
    crashing.died.notified().await;
    assert_eq!(images.blobs.list().await.unwrap().len(), 1);

    files.config_mut(|config| config.wait_list_per_call = Duration::from_millis(300));
    let images = open_over(&home, inner, blobs().await).await;
    let content = settled(&images, id).await.content().unwrap().clone();
    assert_eq!(images.blobs.list().await.unwrap(), [(content.sha256, content.size_bytes)]);
    assert_eq!(recorded_blobs(&images).await, [content.sha256.to_string()]);
}

/// Kills the service around each commit of an import: its acceptance, and the blob's record with the end of the import.
/// The next service finds an image without an import, or finishes the import.
#[tokio::test]
async fn an_accepted_import_outlives_its_process() {
    let mut ends = Vec::new();
    // The first two commits register the service's name and create the image.
    for last in 3..=4 {
        for done in [false, true] {
            let home = Home::new();
            let inner: Arc<dyn Store> = Arc::new(store::memory::open(&home.world));
            let died = tokio::sync::Notify::new();
            let crashing = Arc::new(CrashingStore { inner: Arc::clone(&inner), commits: 0.into(), last, done, died });
            let images = open(&home, Arc::clone(&crashing) as Arc<dyn Store>).await;
            let id = queued(&images).await.id;
            home.world.spawn("a client", async move { drop(import(&images, id, WHOLE).await) });
            crashing.died.notified().await;

            let images = open(&home, inner).await;
            let image = settled(&images, id).await;
            let blobs: Vec<String> = image.content().map(|content| content.sha256.to_string()).into_iter().collect();
            assert_eq!((home.files("blobs"), recorded_blobs(&images).await), (blobs.clone(), blobs), "{last} {done}");
            let attempts = image.imports.last().map(|import| import.attempts);
            ends.push((image.status.name(), outcomes(&image).pop(), attempts));
        }
    }
    let finished = |attempts| ("active", Some(Outcome::Succeeded), Some(attempts));
    assert_eq!(ends, [("queued", None, None), finished(2), finished(2), finished(1)]);
}

#[test]
fn import_that_keeps_crashing_is_abandoned() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes()).await.unwrap();
        let blobs = Blobs::over(Arc::new(object_store::memory::InMemory::new()), Vec::new()).await.unwrap();
        let images =
            Images::open_over(&world, view, blobs, Limits::default(), ServiceContext::standalone()).await.unwrap();
        let mut image = queued(&images).await;
        let now = world.wall();
        let (created, updated) = (now, now);
        let source = Source::Web(ENDLESS.into());
        let id = crate::TaskId::random(&world);
        let outcome = Outcome::Running;
        let running = Import { id, source, by: by(), created_image: false, attempts: 1, created, updated, outcome };
        image = image.with_import(running);
        let (upload, _live) = images.new_upload(Purpose::Import);
        for _ in 0..4 {
            image = image.resumed(&upload, now);
            assert_eq!(image.status.name(), "importing");
        }
        let image = image.resumed(&upload, now);
        assert!(matches!(outcomes(&image)[..], [Outcome::Failed(_)]) && image.status == Status::Queued, "{image:?}");
    });
}

#[test]
fn staged_data_expires_after_a_day() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes()).await.unwrap();
        let files = Arc::new(object_store::memory::InMemory::new());
        let blobs = Blobs::over(Arc::clone(&files) as Arc<dyn object_store::ObjectStore>, Vec::new()).await.unwrap();
        let images =
            Images::open_over(&world, view, blobs, Limits::default(), ServiceContext::standalone()).await.unwrap();
        let id = queued(&images).await.id;
        stage(&images, id, BYTES).await.unwrap();
        world.sleep(Duration::from_secs(23 * 3600)).await;
        assert_eq!(images.get(&owner(), id).await.unwrap().status.name(), "uploading");
        world.sleep(Duration::from_secs(2 * 3600)).await;
        assert_eq!(images.get(&owner(), id).await.unwrap().status, Status::Queued);
        assert!(images.blobs.list().await.unwrap().is_empty());
    });
}
