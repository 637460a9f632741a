//! Two nodes with the layers of one directory. Its locks behave as those of NFS do.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;

use driver::{CaptureId, DriverError, Extents, VolumeId};
use qemu::files::remove_if_exists;
use qemu::tools::Tools;
use world::World;

use super::tests::qemu_io;
use super::{Chain, Layers, Lease, LockFile, Opener, plan};
use crate::qemu_img::QemuImg;

const MIB: u64 = 1 << 20;
const BYTES: u64 = 1 << 30;

struct Pool {
    world: World,
    dir: tempfile::TempDir,
}

impl Pool {
    fn new() -> Pool {
        let dir = tempfile::tempdir().unwrap();
        Pool { world: world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path()), dir }
    }

    fn path(&self, volume: VolumeId) -> PathBuf {
        self.dir.path().join(volume.to_string())
    }

    fn lease(&self, volume: VolumeId, node: u32) -> Layers {
        self.lease_as(volume, Opener { attachment_epoch: 1, node })
    }

    /// It does not wait for an earlier lease, as if the server had revoked its lock.
    fn lease_as(&self, volume: VolumeId, opener: Opener) -> Layers {
        let (dir, name) = (self.path(volume), u64::from_le_bytes(self.world.random()));
        std::fs::create_dir_all(&dir).unwrap();
        let lease = Lease::begin(&dir, LockFile::of_record(&dir).unwrap(), name, opener).unwrap();
        Layers::new(&self.world, self.dir.path().to_owned(), &Tools::default()).with_lease(lease)
    }

    async fn create(&self) -> VolumeId {
        let (volume, fresh) = (VolumeId::random(&self.world), self.dir.path().join("fresh"));
        QemuImg::of(&Tools::default()).create_empty(&fresh, BYTES).await.unwrap();
        self.lease(volume, 1).install(volume, &fresh).await.unwrap();
        volume
    }

    async fn run(&self, volume: VolumeId, commands: &[&str]) {
        qemu_io(&[], &self.lease(volume, 1).read(volume).await.unwrap().source(), commands);
    }

    async fn freeze(&self, volume: VolumeId) -> Chain {
        self.lease(volume, 1).freeze(volume, None).await.unwrap()
    }

    async fn snapshot(&self, volume: VolumeId) -> VolumeId {
        let (chain, copy) = (self.freeze(volume).await, VolumeId::random(&self.world));
        self.lease(copy, 2).create_from(copy, &chain, BYTES).await.unwrap();
        copy
    }

    /// Performs all merges. Returns whether a reader has retained layers.
    async fn merge(&self, volume: VolumeId) -> bool {
        let (layers, copy) = (self.lease(volume, 2), self.path(volume).join("merged"));
        while let Some(merge) = layers.choose_copy(volume, &<_>::default()).unwrap() {
            layers.adopt_copy(&layers.write_copy(merge, &copy).await.unwrap()).unwrap();
            remove_if_exists(&copy).unwrap();
            layers.tidy_shared(volume, None).await.unwrap();
        }
        layers.tidy_shared(volume, None).await.unwrap()
    }

    fn files(&self, volume: VolumeId) -> usize {
        std::fs::read_dir(self.path(volume).join("layers")).unwrap().count()
    }
}

#[tokio::test]
async fn merge_neither_changes_nor_removes_what_is_read() {
    let pool = Pool::new();
    let volume = pool.create().await;
    let [first, second] = [(); 2].map(|()| CaptureId::random(&pool.world));
    pool.run(volume, &["write -P 1 0 2M"]).await;
    pool.lease(volume, 1).capture(volume, None, first).await.unwrap();
    pool.run(volume, &["write -P 2 1M 2M"]).await;
    pool.lease(volume, 2).capture(volume, None, second).await.unwrap();
    let captured = pool.lease(volume, 1).open_capture(volume, second, Some(first)).await.unwrap();
    assert_eq!(captured.changed, Some(std::iter::once(MIB..3 * MIB).collect::<Extents>()));
    drop(captured);

    let reader = pool.freeze(volume).await;
    let bottom = &reader.layers[0];
    let (before, mode) = (std::fs::read(&bottom.path).unwrap(), bottom.path.metadata().unwrap().permissions().mode());
    assert_eq!(mode & 0o777, 0o644, "a guest's user cannot write to it");
    pool.lease(volume, 2).retain_captures(volume, &[second]).unwrap();
    assert!(pool.merge(volume).await);
    assert!(std::fs::read(&bottom.path).unwrap() == before, "the layer has changed");

    drop(reader);
    // A child process of another test may briefly have a copy of the descriptors.
    while pool.merge(volume).await {
        tokio::task::yield_now().await;
    }
    assert_eq!(pool.files(volume), 2);
    pool.run(volume, &["read -P 1 0 1M", "read -P 2 1M 2M"]).await;
}

#[tokio::test]
async fn snapshots_share_layers_of_bounded_depth() {
    let pool = Pool::new();
    let (volume, mut snapshots) = (pool.create().await, Vec::new());
    for byte in 0..=plan::DEPTH_MAX {
        pool.run(volume, &[&format!("write -P {byte} 0 64k")]).await;
        snapshots.push(pool.snapshot(volume).await);
    }
    let first = pool.freeze(snapshots[0]).await;
    assert_eq!(first.layers[0].file.metadata().unwrap().nlink(), snapshots.len() as u64 + 1);
    drop(first);
    pool.merge(volume).await;
    assert_eq!(pool.lease(volume, 1).record(volume).unwrap().lower.len(), plan::DEPTH_MAX);
    for (byte, copy) in snapshots.into_iter().enumerate().chain([(plan::DEPTH_MAX, volume)]) {
        pool.run(copy, &[&format!("read -P {byte} 0 64k")]).await;
    }
}

#[tokio::test]
async fn top_that_a_node_has_opened_is_not_frozen() {
    let pool = Pool::new();
    let volume = pool.create().await;
    // QEMU has not taken its locks yet.
    let _opened = pool.lease(volume, 1).open(volume).unwrap();
    assert!(matches!(pool.lease(volume, 2).freeze(volume, None).await, Err(DriverError::Failed(_))));
    assert!(pool.lease(volume, 1).require_only_holder(volume).is_ok());

    pool.lease(volume, 1).update(volume, |record| record.is_stale = true).unwrap();
    let _destination = pool.lease(volume, 2).open(volume).unwrap();
    assert!(pool.lease(volume, 1).is_unsettled(volume).unwrap(), "the source still needs its links");
    assert!([1, 2].into_iter().all(|node| pool.lease(volume, node).require_only_holder(volume).is_err()));

    let later = pool.lease_as(volume, Opener { attachment_epoch: 2, node: 2 });
    assert!(later.freeze(volume, None).await.is_ok(), "descriptors of an earlier attachment do not count");
}

#[tokio::test]
async fn revoked_lease_changes_nothing() {
    let pool = Pool::new();
    let volume = pool.create().await;
    let (revoked, current) = (pool.lease(volume, 1), pool.lease(volume, 2));
    let before = current.record(volume).unwrap();
    let unrecorded = current.create_top(&current.dir(volume), BYTES).await.unwrap();

    assert!(revoked.tidy_shared(volume, None).await.is_err());
    assert!(revoked.freeze(volume, None).await.is_err());
    assert_eq!(current.record(volume).unwrap(), before);
    assert!(current.dir(volume).layer(&unrecorded).exists());
}
