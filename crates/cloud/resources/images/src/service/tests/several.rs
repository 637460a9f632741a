//! Several image services over one store, each with a directory of its own, in one process.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use blobstore::Sha256;
use blobstore::peers::{Health, PeerError, PeerServices, ReplicaRequest, unknown};
use blobstore::s3::Buckets;
use bytes::Bytes;
use config::{Document, Settings};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use store::{Store, View};
use tokio::sync::watch;

use super::buckets::MemoryBuckets;
use super::imports::{BYTES, ENDLESS, FakeWeb, import, settled};
use super::{Home, backups, disable_bin, owner, queued, until, upload};
use crate::context::ServiceContext;
use crate::image::Status;
use crate::{BlobRef, Blobs, Holder, ImageDirectory, ImageId, Images, IngestError, Limits, Replica};

/// The registry of available services.
pub(super) struct Hub {
    pub(super) home: Home,
    /// The buckets by address; only these can be used.
    pub(super) buckets: Arc<MemoryBuckets>,
    store: Arc<dyn Store>,
    settings: Arc<Settings>,
    running: Mutex<BTreeMap<String, Weak<Images>>>,
    configured: Mutex<u64>,
    changes: watch::Sender<u64>,
    /// Whether requests to hold something are refused.
    refusing: Mutex<bool>,
    /// The next source of a read fails after this many bytes.
    breaks_after: Mutex<Option<u64>>,
}

/// The hub as one service sees it.
struct HubPeers {
    hub: Arc<Hub>,
    own: String,
}

impl Hub {
    pub(super) fn new() -> Arc<Hub> {
        let home = Home::new();
        let store = Arc::new(store::memory::open(&home.world));
        let (settings, buckets) = (Settings::defaults(), Arc::default());
        let (changes, _) = watch::channel(0);
        let (running, refusing, breaks_after) = (Mutex::default(), Mutex::default(), Mutex::default());
        let configured = Mutex::default();
        let hub = Hub { home, buckets, store, settings, running, configured, changes, refusing, breaks_after };
        hub.configure(&[]);
        Arc::new(hub)
    }

    /// Sets these keys, and no others.
    pub(super) fn configure(&self, values: &[(&str, &str)]) {
        let all = [("image.settle_seconds", "1")].iter().chain(values).map(|(key, text)| {
            let slot = config::Slot { key: (*key).into(), scope: config::Scope::Cell };
            (slot, config::StoredValue { schema: 1, text: (*text).into() })
        });
        let mut revision = self.configured.lock();
        *revision += 1;
        self.settings.take(Document { revision: *revision, values: all.collect(), ..Document::default() });
    }

    /// Starts the service `name` on its existing directory.
    pub(super) async fn start(self: &Arc<Hub>, name: &str) -> Arc<Images> {
        let world = &self.home.world;
        disable_bin(world, &self.store).await;
        let view = View::open(world, Arc::clone(&self.store), backups::indexes()).await.unwrap();
        let blobs = Blobs::open(ImageDirectory::of(world, &self.home.dir.join(name)).unwrap()).unwrap();
        let context = ServiceContext {
            name: name.into(),
            machine: name.into(),
            peers: Arc::new(HubPeers { hub: Arc::clone(self), own: name.into() }),
            settings: Arc::clone(&self.settings),
            web: Some(Arc::new(FakeWeb)),
            buckets: Some(Arc::clone(&self.buckets) as Arc<dyn Buckets>),
            exporter: None,
        };
        let images = Images::open_over(world, view, blobs, Limits::default(), context).await.unwrap();
        self.running.lock().insert(name.into(), Arc::downgrade(&images));
        self.changes.send_modify(|changes| *changes += 1);
        images
    }

    /// Makes a service unreachable for all others.
    pub(super) fn end(&self, name: &str) {
        self.running.lock().remove(name);
        self.changes.send_modify(|changes| *changes += 1);
    }

    fn lose_disk(&self, name: &str) {
        std::fs::remove_dir_all(self.home.dir.join(name)).unwrap();
    }

    fn has(&self, name: &str, hash: Sha256) -> bool {
        self.home.dir.join(name).join("blobs").join(hash.to_string()).exists()
    }

    /// The services that have the blob on disk.
    pub(super) fn holders_on_disk(&self, hash: Sha256) -> BTreeSet<&'static str> {
        ["a", "b", "c"].into_iter().filter(|name| self.has(name, hash)).collect()
    }
}

/// The services with a recorded replica of the blob.
pub(super) async fn recorded(images: &Images, hash: Sha256) -> BTreeSet<String> {
    let replica = images.view.read(|reader| {
        let all = reader.all::<Replica>().map(|replica| replica.unwrap().0);
        all.filter(|replica| replica.hash == hash).map(|replica| replica.holder).collect()
    });
    replica.await.unwrap()
}

#[async_trait]
impl PeerServices for HubPeers {
    fn reachable(&self) -> BTreeMap<String, String> {
        let running = self.hub.running.lock();
        running.keys().filter(|name| **name != self.own).map(|name| (name.clone(), name.clone())).collect()
    }

    fn changes(&self) -> u64 {
        *self.hub.changes.borrow()
    }

    async fn changed(&self, seen: u64) {
        self.hub.changes.subscribe().wait_for(|changes| *changes > seen).await.unwrap();
    }

    async fn hold(&self, peer: &str, request: &ReplicaRequest) -> Result<(), PeerError> {
        let refused = |reason: String| PeerError { peer: peer.into(), reason };
        if *self.hub.refusing.lock() {
            return Err(refused("not now".into()));
        }
        let service = self.hub.running.lock().get(peer).and_then(Weak::upgrade).ok_or_else(|| unknown(peer))?;
        service.hold(request).await.map_err(|error| refused(error.to_string()))
    }

    async fn verify(&self, peer: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, PeerError> {
        let service = self.hub.running.lock().get(peer).and_then(Weak::upgrade).ok_or_else(|| unknown(peer))?;
        let health = service.verify_replica(blob, bytes_per_second).await;
        health.map_err(|error| PeerError { peer: peer.into(), reason: error.to_string() })
    }

    async fn read(
        &self,
        peer: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, PeerError>>, PeerError> {
        let refused = |reason: String| PeerError { peer: peer.into(), reason };
        let service = self.hub.running.lock().get(peer).and_then(Weak::upgrade).ok_or_else(|| unknown(peer))?;
        let breaks_after = self.hub.breaks_after.lock().take();
        let part = breaks_after.map_or(range.clone(), |bytes| range.start..range.start + bytes);
        let blob = service.open_own(hash, part).await.map_err(|error| refused(error.to_string()))?;
        let gone = breaks_after.map(|_| Err(refused("it is gone".into())));
        if breaks_after.is_some() {
            self.hub.end(peer);
        }
        let peer = peer.to_owned();
        let bytes = blob.bytes.map_err(move |error| PeerError { peer: peer.clone(), reason: error.to_string() });
        Ok(bytes.chain(stream::iter(gone)).boxed())
    }
}

pub(super) async fn content(images: &Images, hash: Sha256, range: Option<Range<u64>>) -> Vec<u8> {
    let bytes: Vec<Bytes> = images.open_blob(hash, range).await.unwrap().bytes.try_collect().await.unwrap();
    bytes.concat()
}

pub(super) async fn active(images: &Arc<Images>) -> (ImageId, Sha256) {
    let id = queued(images).await.id;
    let image = upload(images, id, BYTES).await.unwrap();
    (id, image.content().unwrap().sha256)
}

#[tokio::test]
async fn upload_is_replicated_before_the_image_is_active() {
    let hub = Hub::new();
    let (a, b, c) = (hub.start("a").await, hub.start("b").await, hub.start("c").await);
    let (id, hash) = active(&a).await;
    let copies = hub.holders_on_disk(hash);
    assert!(copies.len() == 2 && copies.contains("a"), "{copies:?}");
    for images in [&a, &b, &c] {
        assert_eq!(content(images, hash, None).await, BYTES);
        assert_eq!(content(images, hash, Some(4..9)).await, b"bytes");
        assert_eq!(content(images, hash, Some(14..99)).await, b" disk");
        let outside = images.open_blob(hash, Some(19..20)).await;
        assert!(matches!(outside, Err(crate::BlobError::Range { size_bytes: 19 })));
    }
    // A service without a replica has read the blob without storing it.
    assert_eq!(hub.holders_on_disk(hash), copies);
    until("the end of the upload, as all see it", || [&b, &c].iter().all(|one| one.state.pins.lock().is_empty())).await;

    // A service that is down when the image is deleted removes its replica when it returns.
    hub.end("a");
    drop(a);
    b.delete(&owner(), id).await.unwrap();
    until("the removal of the copy that is there", || hub.holders_on_disk(hash) == BTreeSet::from(["a"])).await;
    let a = hub.start("a").await;
    assert!(hub.holders_on_disk(hash).is_empty());
    assert_eq!(recorded(&a, hash).await, BTreeSet::new());
}

#[tokio::test]
async fn lost_replica_is_restored_and_surplus_dropped() {
    let hub = Hub::new();
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let (_, hash) = active(&a).await;
    assert_eq!(hub.holders_on_disk(hash), BTreeSet::from(["a", "b"]));
    let c = hub.start("c").await;

    // The first stops and loses its disk: its replica counts as missing after a second, and the third restores it.
    hub.end("a");
    drop(a);
    until("the new copy", || hub.has("c", hash)).await;
    hub.lose_disk("a");
    let a = hub.start("a").await;
    assert_eq!(recorded(&a, hash).await, BTreeSet::from(["b".to_owned(), "c".to_owned()]));
    assert_eq!(content(&a, hash, None).await, BYTES);

    // The second is down long enough for the first to replicate; when it returns with its own replica there is a
    // surplus.
    hub.end("b");
    drop(b);
    until("the third copy", || hub.has("a", hash)).await;
    let b = hub.start("b").await;
    until("the end of one", || hub.holders_on_disk(hash).len() == 2).await;
    let on_disk: BTreeSet<String> = hub.holders_on_disk(hash).into_iter().map(str::to_owned).collect();
    assert_eq!(recorded(&b, hash).await, on_disk);
    for images in [&a, &b, &c] {
        assert_eq!(content(images, hash, None).await, BYTES);
    }
}

#[tokio::test]
async fn two_that_rely_on_each_other_do_not_both_drop_their_copies() {
    let hub = Hub::new();
    let (a, b) = (hub.start("a").await, hub.start("b").await);
    let (_, hash) = active(&a).await;
    let _index = (a.blob_lock.lock().await, b.blob_lock.lock().await);
    // Each believes that the other holds it.
    let (one, two) = tokio::join!(a.drop_replica(hash, &["b"]), b.drop_replica(hash, &["a"]));
    assert!(one.is_ok() != two.is_ok(), "{one:?} {two:?}");
    let left = if one.is_ok() { "b" } else { "a" };
    assert_eq!(hub.holders_on_disk(hash), BTreeSet::from([left]));
    assert_eq!(recorded(&a, hash).await, BTreeSet::from([left.to_owned()]));
}

#[tokio::test]
async fn an_image_becomes_active_with_one_copy_and_the_second_follows() {
    let hub = Hub::new();
    let a = hub.start("a").await;
    let _b = hub.start("b").await;
    *hub.refusing.lock() = true;
    let (_, hash) = active(&a).await;
    *hub.refusing.lock() = false;
    until("the second copy", || hub.holders_on_disk(hash).len() == 2).await;
}

#[tokio::test]
async fn download_continues_at_the_next_replica() {
    let hub = Hub::new();
    let (a, b, c) = (hub.start("a").await, hub.start("b").await, hub.start("c").await);
    let (_, hash) = active(&a).await;
    let reader = if hub.has("c", hash) { b } else { c };
    *hub.breaks_after.lock() = Some(5);
    assert_eq!(content(&reader, hash, None).await, BYTES);
    assert_eq!(hub.running.lock().len(), 2, "one of them broke off");
}

#[tokio::test]
async fn upload_is_requeued_only_after_its_receiver_is_gone() {
    let hub = Hub::new();
    let a = hub.start("a").await;
    let id = queued(&a).await.id;
    let (sender, body) = tokio::sync::mpsc::channel::<Bytes>(1);
    let body = stream::unfold(body, |mut body| async { body.recv().await.map(|bytes| (Ok::<_, String>(bytes), body)) });
    let viewer = owner();
    let uploading = a.ingest(&viewer, id, None, body);
    let others = async {
        sender.send(Bytes::from_static(b"half of it")).await.unwrap();
        let b = hub.start("b").await;
        assert!(matches!(b.get(&owner(), id).await.unwrap().status, Status::Saving(_)), "another receives it");
        hub.end("a");
        loop {
            let seen = b.view.revision();
            if b.get(&owner(), id).await.unwrap().status == Status::Queued {
                break;
            }
            b.view.advanced(seen).await;
        }
        upload(&b, id, BYTES).await.unwrap();
        // The first was only unreachable. It finds that it has lost its claim.
        drop(sender);
        b
    };
    let (uploaded, b) = tokio::join!(uploading, others);
    assert!(matches!(uploaded, Err(IngestError::Gone)), "{uploaded:?}");
    let image = b.get(&owner(), id).await.unwrap();
    assert_eq!(content(&b, image.content().unwrap().sha256, None).await, BYTES);
}

#[tokio::test]
async fn import_of_a_lost_service_is_taken_over() {
    let hub = Hub::new();
    let a = hub.start("a").await;
    let id = queued(&a).await.id;
    import(&a, id, ENDLESS).await.unwrap();
    let b = hub.start("b").await;
    hub.end("a");
    // The other service restarts the import, which does not finish either.
    let attempts = async || b.get(&owner(), id).await.unwrap().imports[0].attempts;
    while attempts().await == 1 {
        b.view.advanced(b.view.revision()).await;
    }
    let image = b.get(&owner(), id).await.unwrap();
    assert!(matches!(&image.status, Status::Saving(upload) if upload.holder == "b"), "{image:?}");
    b.delete(&owner(), id).await.unwrap();
    let id = queued(&b).await.id;
    import(&b, id, super::imports::WHOLE).await.unwrap();
    assert_eq!(content(&b, settled(&b, id).await.content().unwrap().sha256, None).await, BYTES);
}

#[tokio::test]
async fn newer_process_with_same_name_fences_older() {
    let hub = Hub::new();
    let earlier = hub.start("a").await;
    let (_, hash) = active(&earlier).await;
    std::fs::rename(hub.home.dir.join("a"), hub.home.dir.join("elsewhere")).unwrap();
    let later = hub.start("a").await;
    assert_eq!(recorded(&later, hash).await, BTreeSet::new(), "it has nothing");
    let id = queued(&earlier).await.id;
    upload(&earlier, id, b"who is who").await.unwrap_err();
}

#[tokio::test]
async fn renamed_image_service_adopts_its_old_records() {
    let hub = Hub::new();
    let a = hub.start("a").await;
    let (_, hash) = active(&a).await;
    hub.end("a");
    drop(a);
    std::fs::rename(hub.home.dir.join("a"), hub.home.dir.join("b")).unwrap();
    let b = hub.start("b").await;
    assert_eq!(recorded(&b, hash).await, BTreeSet::from(["b".to_owned()]));
    let names = |reader: &store::Reader<'_>| reader.all::<Holder>().map(|holder| holder.unwrap().0.name).collect();
    let holders: Vec<String> = b.view.read(names).await.unwrap();
    assert_eq!(holders, ["b"]);
}
