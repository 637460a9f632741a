//! The storage of nodes on a real pool, without a cell or guests: clones, the image cache and captures.

mod adoption;
mod conformance;

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use cell_tests::ceph::{Ceph, POOL};
use driver::hardware::Bus;
use driver::{CaptureId, DriverError, Encryption, ImageFormat, ImageRef, ImageSource, Volume, VolumeId};
use node_storage::{Layout, NodeStorage, Writer};
use qemu::Cgroups;
use qemu::tools::Tools;
use world::World;

/// The clusters of these tests have the same address.
pub(super) static ONE_CLUSTER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
const MIB: u64 = 1 << 20;

/// An image of 1 MiB, in which every byte is 7.
#[derive(Default)]
struct Sevens {
    fetches: AtomicUsize,
}

impl Sevens {
    fn content() -> Vec<u8> {
        vec![7; 1 << 20]
    }

    fn image() -> ImageRef {
        let sha256 = hex::encode(ring::digest::digest(&ring::digest::SHA256, &Sevens::content()));
        ImageRef { sha256, format: ImageFormat::Raw, size_bytes: MIB, virtual_size_bytes: MIB, packed: false }
    }
}

#[async_trait]
impl ImageSource for Sevens {
    async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<(), DriverError> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        std::fs::write(into, Sevens::content()).map_err(|error| DriverError::failed(error.to_string()))
    }
}

struct Node {
    world: World,
    storage: NodeStorage,
    images: Sevens,
}

impl Node {
    async fn open(ceph: &Ceph, dir: PathBuf) -> Node {
        let (layout, tools) = (Layout::create(&dir).expect("a directory"), Tools::default());
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &dir);
        let in_use = Box::new(|| Ok(<_>::default()));
        let mut storage =
            NodeStorage::open(&world, &layout, &tools, &Cgroups::detect(None), false, in_use).expect("it is empty");
        storage.ceph = node_storage::Ceph::find_with(&world, &tools, ceph.conf_anywhere().display().to_string()).await;
        Node { world, storage, images: Sevens::default() }
    }

    /// The description of a new, empty volume.
    fn blank(&self) -> Volume {
        Volume {
            fresh: true,
            pool: Some(POOL.to_owned()),
            bus: Bus::Virtio,
            ..Volume::minimal(VolumeId::random(&self.world), 1)
        }
    }

    async fn create(&self, volume: Volume) -> Volume {
        self.storage.backend(&volume).ensure(&volume, &self.images).await.expect("it is created");
        Volume { fresh: false, ..volume }
    }

    async fn create_from_image(&self) -> Volume {
        self.create(Volume { image: Some(Sevens::image()), ..self.blank() }).await
    }

    async fn copy(&self, from: &Volume, to: &Volume) {
        self.storage.copy(no_guest(), &from.location(), to).await.expect("it is copied");
    }

    async fn snapshot(&self, from: &Volume) -> Volume {
        let snapshot = self.blank();
        self.copy(from, &snapshot).await;
        snapshot
    }

    async fn capture(&self, volume: &Volume) -> CaptureId {
        let id = CaptureId::random(&self.world);
        self.storage.backend(volume).capture(no_guest(), volume.id, id).await.expect("it is captured");
        id
    }

    async fn remove(&self, volume: &Volume) {
        self.storage.backend(volume).remove(volume.id).await.expect("it is removed");
    }

    /// Cleans the pool up, as if every waiting period had passed.
    async fn clean_up(&self) {
        self.storage.ceph().expect("Ceph is installed").clean_up(POOL, |_| true).await.expect("it is cleaned up");
    }
}

fn no_guest() -> Writer<'static> {
    Box::pin(std::future::ready(Ok(None)))
}

fn name(volume: &Volume) -> String {
    format!("volume-{}", volume.id)
}

/// Runs commands of `qemu-io` on a volume. `read -P` fails unless all bytes have the value.
fn io(ceph: &Ceph, volume: &Volume, commands: &[&str]) {
    let mut tool = ceph.qemu_io(&name(volume));
    let output = tool.args(commands.iter().flat_map(|command| ["-c", command])).output().expect("qemu-io is installed");
    assert!(output.status.success(), "{commands:?}: {output:?}");
}

#[tokio::test]
async fn clones_share_data_and_leave_no_hidden_parent() {
    let (_lock, dir) = (ONE_CLUSTER.lock().await, tempfile::tempdir().expect("a directory"));
    let ceph = Ceph::start(&dir.path().join("ceph"), "127.0.0.1");
    let node = Node::open(&ceph, dir.path().join("node")).await;
    let volume = node.create(node.blank()).await;
    io(&ceph, &volume, &["write -P 7 0 1M"]);

    // The writer has the volume open, and does not flush its write. librbd caches writes only after a first flush.
    let mut writer =
        ceph.qemu_io(&name(&volume)).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
    let mut input = writer.stdin.take().expect("a pipe");
    let mut output = BufReader::new(writer.stdout.take().expect("a pipe")).lines();
    for command in ["write -f -P 0 4M 4k", "write -P 1 4M 64k"] {
        writeln!(input, "{command}").expect("it reads");
        assert!(output.any(|line| line.is_ok_and(|line| line.contains("wrote"))));
    }
    let first = node.snapshot(&volume).await;
    drop(input);
    assert!(writer.wait().expect("it ends").success());
    io(&ceph, &volume, &["write -P 2 4M 64k"]);
    let larger = node.create(Volume { copy_of: Some(first.id), gib: 2, ..node.blank() }).await;
    assert!(ceph.is_clone(&name(&first)) && ceph.is_clone(&name(&larger)));

    // Each round adds two ancestors, and the fourth reaches the limit.
    for round in 1..=4 {
        io(&ceph, &volume, &[&format!("write -P {round} {}M 4k", 8 * round)]);
        let snapshot = node.snapshot(&volume).await;
        io(&ceph, &volume, &["write -P 9 0 12M", "write -P 9 40M 1M"]);
        node.copy(&snapshot, &volume).await;
        node.remove(&snapshot).await;
        assert!(ceph.is_clone(&name(&volume)));
    }
    let last = node.snapshot(&volume).await;
    assert!(!ceph.is_clone(&name(&volume)), "it is flattened before its next snapshot");
    for source in [&volume, &first] {
        node.remove(source).await;
    }
    node.clean_up().await;
    io(
        &ceph,
        &last,
        &["read -P 7 0 1M", "read -P 2 4M 64k", "read -P 1 8M 4k", "read -P 4 32M 4k", "read -P 0 40M 1M"],
    );
    io(&ceph, &larger, &["read -P 7 0 1M", "read -P 1 4M 64k", "read -P 0 2047M 1M"]);
    let mut listed = node.storage.ceph().expect("Ceph").volumes(POOL).await.expect("a list");
    listed.retain(|id| ![last.id, larger.id].contains(id));
    assert_eq!(listed, [], "an audit sees no hidden image");

    node.remove(&last).await;
    node.remove(&larger).await;
    assert_eq!([ceph.images(), ceph.trash()].concat(), [""; 0]);
}

#[tokio::test]
async fn pool_caches_an_image_once_until_it_is_unused() {
    let (_lock, dir) = (ONE_CLUSTER.lock().await, tempfile::tempdir().expect("a directory"));
    let ceph = Ceph::start(&dir.path().join("ceph"), "127.0.0.1");
    let open = |node: &str| Node::open(&ceph, dir.path().join(node));
    let (n1, n2, n3) = (open("n1").await, open("n2").await, open("n3").await);

    let encryption = Some(Encryption { bits: 256, encrypts_source: true });
    let encrypted = Volume { image: Some(Sevens::image()), encryption, ..n1.blank() };
    n1.storage.keys.insert(encrypted.id, "secret").expect("it is stored");
    let encrypted = n1.create(encrypted).await;
    n1.storage.keys.forget(encrypted.id);
    assert_eq!(ceph.cached_images(), [""; 0], "the pool has no plaintext");
    n1.remove(&encrypted).await;

    // A node has died while it wrote this copy.
    ceph.stray(&format!("mainstay-image-{}-raw.0", Sevens::image().sha256), true);
    let (one, two) = tokio::join!(Box::pin(n1.create_from_image()), Box::pin(n2.create_from_image()));
    let three = n3.create_from_image().await;
    assert_eq!(n3.images.fetches.load(Ordering::Relaxed), 0);
    n3.remove(&one).await;
    n3.remove(&two).await;
    n3.clean_up().await;
    assert_eq!(ceph.cached_images().len(), 1);
    io(&ceph, &three, &["read -P 7 0 1M", "read -P 0 1023M 1M"]);

    n3.remove(&three).await;
    n3.clean_up().await;
    assert_eq!([ceph.images(), ceph.cached_images(), ceph.trash()].concat(), [""; 0]);
}

#[tokio::test]
async fn captures_report_parents_discards_and_reverts() {
    let (_lock, dir) = (ONE_CLUSTER.lock().await, tempfile::tempdir().expect("a directory"));
    let ceph = Ceph::start(&dir.path().join("ceph"), "127.0.0.1");
    let node = Node::open(&ceph, dir.path().join("node")).await;
    let volume = node.create_from_image().await;
    let backend = node.storage.backend(&volume);
    let found = |extents: &driver::Extents| [0, 8, 16, 24, 1536].map(|mib| extents.contains(mib * MIB));

    io(&ceph, &volume, &["write 8M 4M", "write 16M 4k"]);
    let (snapshot, first) = (node.snapshot(&volume).await, node.capture(&volume).await);
    let captured = backend.open_capture(volume.id, first, None).await.expect("it exists");
    assert_eq!((found(&captured.allocated), captured.changed), ([true, true, true, false, false], None));

    backend.grow(volume.id, 2).await.expect("it grows");
    io(&ceph, &volume, &["discard 0 4M", "discard 8M 4M", "write 1536M 4k"]);
    let second = node.capture(&volume).await;
    let captured = backend.open_capture(volume.id, second, Some(first)).await.expect("it exists");
    assert_eq!(captured.changed.as_ref().map(found), Some([true, true, false, false, true]));
    assert_eq!(captured.bytes, 2 << 30);
    backend.retain_captures(volume.id, &[second]).await.expect("the first is removed");
    assert!(matches!(backend.open_capture(volume.id, first, None).await, Err(DriverError::Refused(_))));

    node.copy(&snapshot, &Volume { gib: 2, ..volume.clone() }).await;
    let third = node.capture(&volume).await;
    let captured = backend.open_capture(volume.id, third, Some(second)).await.expect("it exists");
    assert_eq!((found(&captured.allocated), captured.changed), ([true, true, true, false, false], None));
}
