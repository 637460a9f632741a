//! The behaviour that every backend of volumes must have. A tmpfs stands in for the NFS share.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use cell_tests::ceph::{Ceph, POOL};
use driver::pool::{PoolKind, nfs_id};
use driver::{FailureCode, ImageFormat, Volume};

use super::{MIB, Node, ONE_CLUSTER, Sevens, no_guest};

const OTHER_POOL: &str = "archive";

/// A mounted share, which is unmounted on drop.
struct Share(PathBuf);

impl Share {
    fn mount(dir: PathBuf) -> Share {
        std::fs::create_dir(&dir).expect("a directory");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=256m", "none"]).arg(&dir).status();
        assert!(mounted.expect("mount is installed").success());
        std::fs::create_dir(dir.join("volumes")).expect("a directory");
        // A node writes the marker only to real NFS.
        std::fs::write(dir.join("mainstay-pool"), "filer 1-a").expect("it can be written");
        Share(dir)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let _nothing_else_to_try = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// The local disk, and the pools of each kind. A new kind does not compile until it has some here.
fn list_locations() -> Vec<Option<String>> {
    let mut locations = vec![None];
    let mut kind = PoolKind::Ceph;
    loop {
        let (pools, next) = match kind {
            PoolKind::Ceph => (vec![POOL.to_owned(), OTHER_POOL.to_owned()], PoolKind::Nfs),
            PoolKind::Nfs => (vec![nfs_id("filer")], PoolKind::Unknown),
            PoolKind::Unknown => return locations,
        };
        locations.extend(pools.into_iter().map(Some));
        kind = next;
    }
}

/// One location of a node.
struct Location<'a> {
    node: &'a Node,
    pool: Option<String>,
    scratch: &'a Path,
}

/// What a volume reads as.
#[derive(Debug, PartialEq, Eq)]
struct Content {
    /// The value of all bytes in its first MiB.
    byte: u8,
    gib: u64,
}

const EMPTY: Content = Content { byte: 0, gib: 1 };
const IMAGE: Content = Content { byte: 7, gib: 1 };

impl Location<'_> {
    fn blank(&self) -> Volume {
        Volume { pool: self.pool.clone(), ..self.node.blank() }
    }

    async fn create_from_image(&self) -> Volume {
        self.node.create(Volume { image: Some(Sevens::image()), ..self.blank() }).await
    }

    async fn snapshot(&self, volume: &Volume) -> Volume {
        let snapshot = self.blank();
        self.node.copy(volume, &snapshot).await;
        Volume { fresh: false, ..snapshot }
    }

    async fn read(&self, volume: &Volume) -> Content {
        let path = self.scratch.join("export.raw");
        let backend = self.node.storage.backend(volume);
        backend.export(no_guest(), volume.id, ImageFormat::Raw, &path).await.expect("it is exported");
        let file = std::fs::File::open(&path).expect("it exists");
        let gib = file.metadata().expect("it has a size").len() >> 30;
        let mut bytes = Vec::new();
        file.take(MIB).read_to_end(&mut bytes).expect("it can be read");
        std::fs::remove_file(path).expect("it can be removed");
        assert!(bytes.iter().all(|byte| *byte == bytes[0]), "its first MiB is not uniform");
        Content { byte: bytes[0], gib }
    }

    async fn check_creation_and_removal(&self) {
        let volume = self.create_from_image().await;
        // A repeated command does not create it again.
        self.node.create(Volume { fresh: true, image: None, ..volume.clone() }).await;
        assert_eq!(self.read(&volume).await, IMAGE);

        let backend = self.node.storage.backend(&volume);
        for gib in [2, 1] {
            backend.grow(volume.id, gib).await.expect("it has at least that size");
        }
        assert_eq!(self.read(&volume).await, Content { gib: 2, ..IMAGE });

        self.node.remove(&volume).await;
        self.node.remove(&volume).await;
        assert_eq!(backend.has_data(volume.id).await, Ok(false));
        let error = backend.ensure(&volume, &self.node.images).await.expect_err("lost data is not replaced");
        assert_eq!(error.failure().code(), FailureCode::DataMissing);
    }

    async fn check_snapshots(&self) {
        let volume = self.create_from_image().await;
        let snapshot = self.snapshot(&volume).await;
        let empty = self.node.create(self.blank()).await;
        self.node.copy(&empty, &volume).await;
        assert_eq!(self.read(&volume).await, EMPTY);
        // A repeated command does not take the snapshot again.
        self.node.copy(&volume, &Volume { fresh: true, ..snapshot.clone() }).await;
        self.node.copy(&snapshot, &volume).await;
        assert_eq!(self.read(&volume).await, IMAGE);

        self.node.remove(&volume).await;
        let clone = self.node.create(Volume { copy_of: Some(snapshot.id), gib: 2, ..self.blank() }).await;
        self.node.remove(&snapshot).await;
        assert_eq!(self.read(&clone).await, Content { gib: 2, ..IMAGE });
    }

    async fn check_captures(&self) {
        let volume = self.create_from_image().await;
        let capture = self.node.capture(&volume).await;
        let backend = self.node.storage.backend(&volume);
        assert_eq!(backend.open_capture(volume.id, capture, None).await.expect("it opens").bytes, 1 << 30);
        backend.retain_captures(volume.id, &[]).await.expect("it is deleted");
        assert!(backend.open_capture(volume.id, capture, None).await.is_err());
    }

    async fn check_fencing(&self) {
        let volume = self.create_from_image().await;
        let snapshot = self.snapshot(&volume).await;
        let acquire = async |attachment_epoch| {
            let attached = Volume { attachment_epoch, ..volume.clone() };
            self.node.storage.backend(&attached).acquire(&attached).await.expect("the pool answers")
        };
        for (epoch, is_owner) in [(5, true), (9, true), (5, false), (9, true)] {
            assert_eq!(acquire(epoch).await, is_owner, "epoch {epoch}");
        }
        let stale = Volume { attachment_epoch: 5, ..volume.clone() };
        let error = self.node.storage.copy(no_guest(), &snapshot.location(), &stale).await.expect_err("it is fenced");
        assert_eq!(error.failure().code(), FailureCode::VolumeInUse);
        self.node.copy(&snapshot, &Volume { attachment_epoch: 9, ..volume.clone() }).await;
        assert!(!acquire(5).await);
        assert!(acquire(9).await, "a stopped guest retains the volume that it has reverted");
        self.node.copy(&snapshot, &volume).await;
        assert!(!acquire(9).await, "any other revert ends the attachment");
        assert!(acquire(12).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_backend_conforms() {
    let _lock = ONE_CLUSTER.lock().await;
    let dir = tempfile::tempdir().expect("a directory");
    let ceph = Ceph::start(&dir.path().join("ceph"), "127.0.0.1");
    ceph.tool("ceph", &["osd", "pool", "create", OTHER_POOL, "8"]);
    ceph.tool("rbd", &["pool", "init", OTHER_POOL]);
    ceph.tool("ceph", &["auth", "caps", "client.mainstay", "mon", "profile rbd", "osd", "profile rbd"]);
    let share = Share::mount(dir.path().join("share"));
    let node = Node::open(&ceph, dir.path().join("node")).await;
    let (changed, mut changes) = tokio::sync::mpsc::unbounded_channel();
    node.storage.pools.configure([(nfs_id("filer"), Some(share.0.clone()))].into(), None, move || {
        let _may_be_closed = changed.send(());
    });
    changes.recv().await.expect("the share is measured");

    let locations = list_locations().into_iter().map(|pool| Location { node: &node, pool, scratch: dir.path() });
    let locations: Vec<_> = locations.collect();
    for location in &locations {
        println!("checking {:?}", location.pool);
        location.check_creation_and_removal().await;
        location.check_snapshots().await;
        location.check_captures().await;
        if location.pool.is_some() {
            location.check_fencing().await;
        }
        let volume = location.create_from_image().await;
        for other in locations.iter().filter(|other| other.pool != location.pool) {
            let copy = other.snapshot(&volume).await;
            assert_eq!(other.read(&copy).await, IMAGE, "a copy to {:?}", other.pool);
        }
    }
}
