//! Tests with real QEMU processes: exporters, which hold a volume without a guest.

use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use driver::{CaptureId, Extents, ImageFormat, ImageRef, ImageSource, Volume, VolumeExport, VolumeLocation};
use futures_util::FutureExt;
use qemu::commands::HumanMonitorCommand;
use qemu::{Cgroups, Drive, Running};

use super::*;
use crate::backend::{Backend, Writer};
use crate::exports::Exports;
use crate::{Layout, NodeStorage};

const MIB: u64 = 1 << 20;
/// Every volume is sparse and huge, so a walk of its empty ranges would not end in time.
const GIB: u64 = 10 << 10;

struct Node {
    storage: NodeStorage,
    image: Image,
    _dir: tempfile::TempDir,
}

/// A raw image of 1 MiB with the byte 9.
#[derive(Default)]
struct Image {
    fetches: AtomicUsize,
}

#[async_trait]
impl ImageSource for Image {
    async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<()> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        std::fs::write(into, vec![9; 1 << 20]).context("cannot write")
    }
}

fn no_guest() -> Writer<'static> {
    Box::pin(async { Ok(None) })
}

fn location(volume: VolumeId) -> VolumeLocation {
    VolumeLocation { volume, pool: None }
}

pub(super) fn qemu_io(options: &[&str], source: &Path, commands: &[&str]) {
    let commands = commands.iter().flat_map(|command| ["-c", command]);
    let done = Command::new("qemu-io").args(["-f", "qcow2"]).args(options).args(commands).arg(source).output().unwrap();
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert!(done.status.success() && !output.contains("failed"), "{output}");
}

impl Node {
    fn new() -> Node {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let (layout, in_use) = (Layout::create(dir.path()).unwrap(), Box::new(|| Ok(<_>::default())));
        let storage =
            NodeStorage::open(&world, &layout, &Tools::default(), &Cgroups::default(), false, in_use).unwrap();
        Node { storage, image: Image::default(), _dir: dir }
    }

    fn local(&self) -> Box<dyn Backend + '_> {
        self.storage.at(&location(VolumeId::random(&self.storage.world)))
    }

    fn fresh(&self) -> Volume {
        let id = VolumeId::random(&self.storage.world).as_uuid().as_bytes().to_vec().into();
        Volume::try_from(proto::agent::v1::Volume { id, gib: GIB, fresh: true, ..<_>::default() }).unwrap()
    }

    async fn create(&self) -> VolumeId {
        let volume = self.fresh();
        self.local().ensure(&volume, &self.image).await.unwrap();
        volume.id
    }

    async fn snapshot(&self, volume: VolumeId) -> VolumeId {
        let copy = self.fresh();
        self.storage.copy(no_guest(), &location(volume), &copy).await.unwrap();
        copy.id
    }

    async fn export(&self, volume: VolumeId) -> Arc<Running> {
        let export = VolumeExport { attachment_epoch: 1, key: Some("ab".repeat(32)), node: "other".into() };
        let mut attempts = 0;
        // Another test may take the same port.
        while let Err(error) = self.storage.exports.set_nbd_export(volume, &export).await {
            attempts += 1;
            assert!(attempts < 10, "{error}");
        }
        self.storage.exports.exporter(volume).await.unwrap().unwrap()
    }

    async fn end_export(&self, volume: VolumeId) {
        self.storage.exports.reclaim(volume, u64::MAX).await.unwrap();
    }

    /// Runs `qemu-io` commands in the volume's holder, or on its files.
    async fn write(&self, volume: VolumeId, commands: &[&str]) {
        if let Some(holder) = self.storage.exports.exporter(volume).await.unwrap() {
            for command in commands.iter().chain(&["flush"]) {
                let (node, _) = holder.stored(Drive(volume)).await.unwrap();
                holder
                    .execute(HumanMonitorCommand { command_line: format!("qemu-io {node} \"{command}\"") })
                    .await
                    .unwrap();
            }
            return;
        }
        let chain = self.storage.layers.read(volume).await.unwrap();
        qemu_io(&["-d", "unmap"], &chain.source(), commands);
    }

    /// Asserts the bytes that fill the first MiBs of a volume, according to its files.
    #[track_caller]
    fn assert_content(&self, volume: VolumeId, bytes: &[u8]) {
        let (layers, record) = (&self.storage.layers, self.record(volume));
        let chain = layers.pin(&layers.dir(volume), record.lower.iter().chain([&record.top])).unwrap();
        let reads: Vec<_> = bytes.iter().enumerate().map(|(at, byte)| format!("read -P {byte} {at}M 1M")).collect();
        qemu_io(&["-r", "-U"], &chain.source(), &reads.iter().map(String::as_str).collect::<Vec<_>>());
    }

    fn record(&self, volume: VolumeId) -> Record {
        self.storage.layers.record(volume).unwrap()
    }

    fn files(&self, volume: VolumeId) -> usize {
        self.storage.layers.dir(volume).files().len()
    }

    fn used_mib(&self) -> u64 {
        disk_bytes(self.storage.layout.all_volumes().unwrap().into_iter().map(|id| self.storage.layout.volume(id)))
            / MIB
    }

    /// Does what the background tasks do, until nothing is left.
    async fn merge(&self) {
        let (layers, exports) = (&self.storage.layers, Arc::clone(&self.storage.exports));
        let holders: Holders = Box::new(move |volume| {
            let exports: Arc<Exports> = Arc::clone(&exports);
            Box::pin(async move { exports.exporter(volume).await })
        });
        let volumes = self.storage.layout.all_volumes().unwrap();
        let state = || volumes.iter().map(|volume| (self.record(*volume), self.files(*volume))).collect::<Vec<_>>();
        loop {
            let (before, mut failed) = (state(), <_>::default());
            for volume in &volumes {
                layers.tidy(*volume, &holders).await.unwrap();
            }
            layers.merge_next(&mut failed).await.unwrap();
            assert!(failed.is_empty());
            if state() == before {
                return;
            }
        }
    }
}

/// Kills an exporter that a failed test would leave.
struct Kill(Arc<Running>);

impl Drop for Kill {
    fn drop(&mut self) {
        if let Some(pid) = rustix::process::Pid::from_raw(self.0.pid().cast_signed()).filter(|_| !self.0.is_over()) {
            let _may_have_ended = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }
}

#[tokio::test]
async fn snapshots_share_data_and_free_it_in_any_order() {
    let node = Node::new();
    let volume = node.create().await;
    node.write(volume, &["write -P 1 0 32M"]).await;
    let first = node.snapshot(volume).await;
    node.write(volume, &["write -P 2 1M 31M", "discard 2M 1M"]).await;
    let second = node.snapshot(volume).await;
    let clone = node.snapshot(second).await;
    node.write(clone, &["write -P 3 0 1M"]).await;
    node.merge().await;
    node.assert_content(first, &[1, 1, 1, 1]);
    assert!((62..70).contains(&node.used_mib()), "{}", node.used_mib());

    node.local().remove(first).await.unwrap();
    node.merge().await;
    assert!(node.used_mib() < 38, "{}", node.used_mib());
    node.assert_content(volume, &[1, 2, 0, 2]);
    node.assert_content(clone, &[3, 2, 0, 2]);

    node.write(volume, &["write -P 4 0 4M"]).await;
    let reverted = Volume { id: volume, fresh: false, gib: GIB + 1, ..node.fresh() };
    node.storage.copy(no_guest(), &location(second), &reverted).await.unwrap();
    node.assert_content(volume, &[1, 2, 0, 2]);
    assert_eq!(node.storage.layers.check(volume).await, Ok((GIB + 1) << 30));

    node.local().remove(second).await.unwrap();
    node.local().remove(volume).await.unwrap();
    node.merge().await;
    assert_eq!(node.files(clone), 1, "an idle volume becomes one file again");
    node.assert_content(clone, &[3, 2, 0, 2]);
}

#[tokio::test]
async fn open_volume_is_frozen_merged_and_extended() {
    let node = Node::new();
    let volume = node.create().await;
    let holder = Kill(node.export(volume).await);
    let mut snapshots = Vec::new();
    for (byte, mib) in [(1, 0), (2, 1), (3, 2)] {
        node.write(volume, &[&format!("write -P {byte} {mib}M 2M")]).await;
        snapshots.push(node.snapshot(volume).await);
    }
    assert!(matches!(node.storage.layers.check(volume).await, Err(DriverError::Failed(_))), "it is in use");
    for snapshot in &snapshots[..2] {
        node.local().remove(*snapshot).await.unwrap();
    }
    node.merge().await;
    assert_eq!((node.files(volume), holder.0.nodes().await.unwrap().len()), (2, 5));

    // A partial write copies the rest of its cluster from the holder's lower layers.
    node.write(volume, &["write -P 4 0 1M", "write -P 2 1M 4k", "write -P 3 3M 4k"]).await;
    node.local().grow(volume, GIB + 1).await.unwrap();
    node.assert_content(snapshots[2], &[1, 2, 3, 3]);
    node.assert_content(volume, &[4, 2, 3, 3]);
    node.end_export(volume).await;
    assert_eq!(node.storage.layers.check(volume).await, Ok((GIB + 1) << 30));

    let _holder = Kill(node.export(volume).await);
    node.write(volume, &["write -P 3 2M 4k"]).await;
    node.assert_content(node.snapshot(volume).await, &[4, 2, 3, 3]);
    node.end_export(volume).await;
}

#[tokio::test]
async fn interrupted_freeze_loses_no_write() {
    let node = Node::new();
    let (layers, volume) = (&node.storage.layers, node.create().await);
    let holder = Kill(node.export(volume).await);
    let before = node.snapshot(volume).await;

    // Killed after the record, before the switch: the holder still writes to the highest lower layer.
    let top = layers.create_top(&layers.dir(volume), GIB << 30).await.unwrap();
    let begin = |record: &mut Record| {
        (record.switch, record.is_stale) = (Some(record.generation), true);
        record.push(top);
    };
    layers.update(volume, begin).unwrap();
    let number = node.record(volume).switch;
    node.write(volume, &["write -P 1 0 1M"]).await;
    node.assert_content(volume, &[1, 0]);
    assert!(matches!(layers.freeze(volume, None).await, Err(DriverError::Failed(_))), "it is not idle");

    // Killed after the switch, before it is recorded.
    layers.settle(volume, &holder.0).await.unwrap();
    layers.update(volume, |record| record.switch = number).unwrap();
    node.write(volume, &["write -P 2 1M 1M"]).await;
    node.assert_content(volume, &[1, 2]);

    let after = node.snapshot(volume).await;
    node.write(volume, &["write -P 3 0 2M"]).await;
    node.merge().await;
    node.assert_content(before, &[0, 0]);
    node.assert_content(after, &[1, 2]);
    node.assert_content(volume, &[3, 3]);
    node.end_export(volume).await;
}

#[tokio::test]
async fn captures_report_only_the_changed_ranges() {
    let node = Node::new();
    let (volume, local) = (node.create().await, node.local());
    let [first, second, unknown] = [(); 3].map(|()| CaptureId::random(&node.storage.world));
    let mib = |ranges: &[(u64, u64)]| ranges.iter().map(|(start, end)| start * MIB..end * MIB).collect::<Extents>();
    node.write(volume, &["write -P 1 0 8M"]).await;
    local.capture(no_guest(), volume, first).await.unwrap();
    node.write(volume, &["discard 4M 4M", "write -P 2 9T 4M"]).await;
    for id in [first, second] {
        local.capture(no_guest(), volume, id).await.unwrap();
    }
    node.merge().await;
    let far = (9 << 20, (9 << 20) + 4);
    let captured = local.open_capture(volume, second, Some(first)).await.unwrap();
    assert_eq!((captured.bytes, &captured.changed), (GIB << 30, &Some(mib(&[(4, 8), far]))));
    assert_eq!(captured.allocated, mib(&[(0, 8), far]));
    assert!(local.open_capture(volume, second, Some(unknown)).await.unwrap().changed.is_none());
    assert!(matches!(local.open_capture(volume, unknown, None).await, Err(DriverError::Refused(_))));

    local.retain_captures(volume, &[second]).await.unwrap();
    node.merge().await;
    assert_eq!(node.record(volume).lower.len(), 2, "the first capture is still being read");
    drop(captured);
    node.merge().await;
    assert_eq!(local.open_capture(volume, second, None).await.unwrap().allocated, mib(&[(0, 4), far]));
    assert_eq!(node.files(volume), 2);
}

#[tokio::test]
async fn depth_is_bounded_while_all_snapshots_exist() {
    let node = Node::new();
    let (volume, mut snapshots) = (node.create().await, Vec::new());
    for byte in 1..=plan::DEPTH_MAX + 2 {
        node.write(volume, &[&format!("write -P {byte} 0 1M")]).await;
        snapshots.push(node.snapshot(volume).await);
    }
    node.merge().await;
    assert!(node.files(volume) <= plan::DEPTH_MAX + 1);
    for (byte, snapshot) in (1..).zip(snapshots) {
        node.assert_content(snapshot, &[byte]);
    }
}

#[tokio::test]
async fn volumes_share_an_image_and_outlive_its_cache() {
    let node = Node::new();
    let sha256 = hex::encode(ring::digest::digest(&ring::digest::SHA256, &vec![9; 1 << 20]));
    let image = ImageRef { sha256, format: ImageFormat::Raw, size_bytes: MIB, virtual_size_bytes: MIB, packed: false };
    let volumes = [(); 2].map(|()| Volume { image: Some(image.clone()), ..node.fresh() });
    for volume in &volumes {
        node.local().ensure(volume, &node.image).await.unwrap();
    }
    let base =
        |volume: &Volume| -> PathBuf { node.storage.layers.dir(volume.id).layer(&node.record(volume.id).lower[0]) };
    assert_eq!((base(&volumes[0]).metadata().unwrap().nlink(), node.image.fetches.load(Ordering::Relaxed)), (3, 1));
    assert_eq!(node.storage.ensure_free_space(u64::MAX), Ok(false));
    node.write(volumes[0].id, &["write -P 1 0 1M"]).await;
    node.merge().await;
    node.assert_content(volumes[0].id, &[1, 0]);
    node.assert_content(volumes[1].id, &[9, 0]);

    std::fs::set_permissions(base(&volumes[1]), Permissions::from_mode(0o644)).unwrap();
    let file = File::options().write(true).open(base(&volumes[1])).unwrap();
    file.set_len(file.metadata().unwrap().len() - MIB / 2).unwrap();
    let checked = node.local().check(&volumes[1]).await;
    assert!(matches!(&checked, Err(DriverError::Refused(text)) if text.contains("truncated")), "{checked:?}");
}

#[tokio::test]
async fn image_layer_is_not_evicted_before_it_is_linked() {
    let node = Node::new();
    let (storage, name) = (&node.storage, format!("{}-raw-layer", "ab".repeat(32)));
    let layer = storage.layout.images().join(&name);
    storage.img.create_empty(&layer, MIB).await.unwrap();
    let survives = || storage.ensure_free_space(u64::MAX) == Ok(false) && layer.exists();

    let lock = storage.images.lock(&name).await;
    assert!(survives(), "it is being looked up");
    let base = storage.layers.base(&layer).await.unwrap();
    drop(lock);
    assert!(survives(), "it is being linked");
    drop(base);
    assert!(!survives());
}

#[tokio::test]
async fn last_volume_of_an_image_never_writes_to_its_layer() {
    let node = Node::new();
    let (layers, volume) = (&node.storage.layers, node.fresh().id);
    let image = node.storage.layout.images().join("layer");
    layers.img.create_empty(&image, GIB << 30).await.unwrap();
    qemu_io(&[], &image, &["write -P 9 0 2M"]);
    layers.create_from(volume, &layers.base(&image).await.unwrap(), GIB << 30).await.unwrap();
    // Another project's QEMU retains a descriptor, and the cache evicts the image.
    let retained = File::open(&image).unwrap();
    let content = || std::fs::read(format!("/proc/self/fd/{}", retained.as_raw_fd())).unwrap();
    let before = content();
    std::fs::remove_file(&image).unwrap();

    node.merge().await;
    node.write(volume, &["write -P 1 0 1M"]).await;
    node.local().remove(node.snapshot(volume).await).await.unwrap();
    node.merge().await;
    node.assert_content(volume, &[1, 9]);
    assert!(content() == before, "the layer has changed");

    let reverted = Volume { id: volume, fresh: false, ..node.fresh() };
    node.storage.copy(no_guest(), &location(node.create().await), &reverted).await.unwrap();
    assert_eq!(retained.metadata().unwrap().nlink(), 0);
}

#[tokio::test]
async fn holder_gets_no_new_top_while_it_migrates_or_plugs() {
    let node = Node::new();
    let (layers, volume) = (&node.storage.layers, node.create().await);
    let holder = Kill(node.export(volume).await);
    let plugging = holder.0.plugging.lock().await;
    let mut freeze = Box::pin(layers.freeze(volume, Some(&holder.0)));
    let mut capture = Box::pin(layers.capture(volume, Some(&holder.0), CaptureId::random(&node.storage.world)));
    assert!(freeze.as_mut().now_or_never().is_none() && capture.as_mut().now_or_never().is_none());
    assert!(layers.lock(volume).now_or_never().is_some(), "one of them has begun");
    drop(plugging);
    tokio::try_join!(freeze, capture).unwrap();
    assert_eq!(node.record(volume).lower.len(), 2);
    node.end_export(volume).await;
}
