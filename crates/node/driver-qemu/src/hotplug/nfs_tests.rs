//! Two nodes with one NFS pool. A tmpfs stands in for the share, and the guests have no OS.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver::pool::PoolReport;
use driver::{CaptureId, DriverError, GuestId, GuestSpec, ImageRef, ImageSource, ObservedState, Run, Volume, VolumeId};
use qemu::commands::HumanMonitorCommand;
use qemu::{Cgroups, Drive};
use serde_json::{Value, json};
use world::World;

use super::relocation::AttachedVolume;
use crate::guest::guests::Guests;
use crate::tests_support::{self, rerun_in_namespaces};

const POOL: &str = "nfs:filer";
const SHARE: &str = "/mnt/share";
const PREPARE: &str = "mount -t tmpfs -o size=800m none /mnt && mkdir /mnt/share";

struct NoImages;

#[async_trait]
impl ImageSource for NoImages {
    async fn fetch(&self, _: &ImageRef, _: &Path) -> Result<(), DriverError> {
        Err(DriverError::Refused("there are no images".into()))
    }
}

#[track_caller]
fn shell(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}

/// A node writes the marker only to real NFS.
fn mount_share(marker: &str) {
    shell(&format!(
        "mount -t tmpfs -o size=64m none {SHARE}; cd {SHARE}; mkdir volumes; echo {marker} > mainstay-pool"
    ));
}

fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), Path::new("/mnt"))
}

/// A node that has reported on the pool.
async fn node(world: &World, name: &str) -> Arc<Guests> {
    let mut guests = tests_support::guests(world, &Path::new("/mnt").join(name));
    (guests.root, guests.cgroups) = (false, Cgroups::default());
    let (changed, mut changes) = tokio::sync::mpsc::unbounded_channel();
    let config = [(POOL.to_owned(), Some(SHARE.into()))].into();
    guests.storage.pools.configure(config, None, move || {
        let _may_be_closed = changed.send(());
    });
    changes.recv().await.unwrap();
    Arc::new(guests)
}

fn report(node: &Guests) -> PoolReport {
    PoolReport::of(&node.storage.pools.facts(), POOL).unwrap()
}

fn new_volume(world: &World) -> Volume {
    Volume { pool: Some(POOL.into()), fresh: true, ..tests_support::volume(VolumeId::random(world)) }
}

fn dir(volume: &Volume) -> String {
    format!("{SHARE}/volumes/{}", volume.id)
}

/// The files of a volume, from the bottom up.
fn layers(volume: &Volume) -> Vec<String> {
    let record: Value = serde_json::from_slice(&std::fs::read(format!("{}/chain.json", dir(volume))).unwrap()).unwrap();
    let names = record["lower"].as_array().unwrap().iter().chain([&record["top"]]);
    names.map(|name| format!("{}/layers/{}", dir(volume), name.as_str().unwrap())).collect()
}

/// The quoted name by which `qemu-io` opens a volume.
fn disk(volume: &Volume) -> String {
    let node = |backing: Value, path: String| json!({"driver": "qcow2", "backing": backing, "file": {"driver": "file", "filename": path, "locking": "off"}});
    format!("'json:{}'", layers(volume).into_iter().fold(Value::Null, node))
}

fn booting_from(world: &World, volume: &Volume, attachment_epoch: u64) -> GuestSpec {
    let volumes = vec![Volume { is_root: true, attachment_epoch, ..volume.clone() }];
    GuestSpec { id: GuestId::random(world), nics: Vec::new(), volumes, ..tests_support::spec() }
}

#[track_caller]
fn fails_with<T>(result: Result<T, DriverError>, text: &str) {
    let error = result.err().expect("it has succeeded").to_string();
    assert!(error.contains(text), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_has_one_writer_among_nodes() {
    if rerun_in_namespaces("hotplug::nfs_tests::volume_has_one_writer_among_nodes", "--mount", PREPARE) {
        return;
    }
    mount_share("filer 1-a");
    let world = world();
    let (one, two, volume) = (node(&world, "one").await, node(&world, "two").await, new_volume(&world));
    let (first, second) = (booting_from(&world, &volume, 5), booting_from(&world, &volume, 9));
    one.prepare(&first, &NoImages).await.unwrap();
    shell(&format!("qemu-io -c 'write -q -P 7 1M 64k' {}", disk(&volume)));
    one.run(&first, Run(1)).await.unwrap();

    let (here, there, snapshot) = (one.storage.backend(&volume), two.storage.backend(&volume), new_volume(&world));
    fails_with(two.storage.copy(two.writer(None), &volume.location(), &snapshot).await, "has the volume open");
    one.storage.copy(one.writer(Some(first.id)), &volume.location(), &snapshot).await.unwrap();
    shell(&format!("qemu-io -c 'read -q -P 7 1M 64k' {}", disk(&snapshot)));
    fails_with(there.remove(volume.id).await, "open");
    let waited = world.timeout(Duration::from_millis(100), there.acquire(&second.volumes[0])).await;
    assert!(waited.is_err(), "a later attachment waits for the lock");
    assert!(here.acquire(&first.volumes[0]).await.unwrap(), "the running guest retains its epoch");

    one.stop(first.id, None).await.unwrap();
    assert!(there.acquire(&second.volumes[0]).await.unwrap());
    fails_with(one.run(&first, Run(2)).await, "has since been attached");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guest_continues_on_merged_layers() {
    if rerun_in_namespaces("hotplug::nfs_tests::guest_continues_on_merged_layers", "--mount", PREPARE) {
        return;
    }
    mount_share("filer 1-a");
    let world = world();
    let (one, two, volume) = (node(&world, "one").await, node(&world, "two").await, new_volume(&world));
    let (spec, backend) = (booting_from(&world, &volume, 5), one.storage.backend(&volume));
    super::holders::start_merges(&one);
    one.prepare(&spec, &NoImages).await.unwrap();
    one.run(&spec, Run(1)).await.unwrap();
    let running = one.writer(Some(spec.id)).await.unwrap().unwrap();
    let write = async |command: &str| {
        let command_line = format!("qemu-io -d {}/virtio-backend \"{command}\"", Drive(volume.id).device());
        assert_eq!(running.execute(HumanMonitorCommand { command_line }).await.unwrap(), "");
    };

    let destination = two.storage.backend(&volume).open(volume.id, None).unwrap();
    let [first, second] = [(); 2].map(|()| CaptureId::random(&world));
    fails_with(backend.capture(one.writer(Some(spec.id)), volume.id, first).await, "is migrating");
    drop(destination);
    for (command, capture) in [("write -P 1 0 1M", first), ("write -P 2 64k 1M", second)] {
        write(command).await;
        backend.capture(one.writer(Some(spec.id)), volume.id, capture).await.unwrap();
    }
    backend.retain_captures(volume.id, &[second]).await.unwrap();
    // The merged links are removed only after QEMU has reopened its layers.
    let merged = async {
        while layers(&volume).len() > 2 || std::fs::read_dir(format!("{}/layers", dir(&volume))).unwrap().count() > 2 {
            world.sleep(Duration::from_millis(50)).await;
        }
    };
    world.timeout(Duration::from_secs(200), merged).await.unwrap();

    // A partial write copies the rest of its cluster from the lower layer.
    write("write -P 3 0 4k").await;
    write("flush").await;
    one.stop(spec.id, None).await.unwrap();
    one.run(&spec, Run(2)).await.unwrap();
    one.stop(spec.id, None).await.unwrap();
    let reads = "-c 'read -q -P 3 0 4k' -c 'read -q -P 1 4k 60k' -c 'read -q -P 2 64k 1M'";
    shell(&format!("qemu-io {reads} {}", disk(&volume)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attached_volume_migrates_with_all_layers() {
    if rerun_in_namespaces("hotplug::nfs_tests::attached_volume_migrates_with_all_layers", "--mount", PREPARE) {
        return;
    }
    mount_share("filer 1-a");
    let world = world();
    let node = node(&world, "one").await;
    let spec = booting_from(&world, &Volume { pool: None, ..new_volume(&world) }, 5);
    let local = Volume { fresh: false, ..spec.volumes[0].clone() };
    let shared = Volume { pool: Some(POOL.into()), ..local.clone() };
    let (local_file, snapshot) =
        (node.storage.layout.volume_disk(local.id), Volume { pool: None, ..new_volume(&world) });
    node.prepare(&spec, &NoImages).await.unwrap();
    shell(&format!("qemu-io -c 'write -q -P 7 1M 64k' {}", local_file.display()));
    node.run(&spec, Run(1)).await.unwrap();
    node.storage.copy(node.writer(Some(spec.id)), &local.location(), &snapshot).await.unwrap();
    let attached = |volume| AttachedVolume::new(&node, spec.id, volume);
    let migrate = async |from, to| {
        for _repeated in 0..2 {
            attached(from).relocate(to, &NoImages).await.unwrap();
        }
        fails_with(attached(from).remove_copy(&Volume::location(to)).await, "has switched");
        attached(to).remove_copy(&Volume::location(from)).await.unwrap();
    };

    migrate(&local, &shared).await;
    assert!(!node.storage.layout.has_volume(local.id) && node.storage.recorded(local.id).unwrap().is_on_mount());
    migrate(&shared, &local).await;
    assert!(!Path::new(&dir(&shared)).exists());
    assert_eq!(node.find().await.unwrap()[0].observed, ObservedState::Running(Run(1)));
    node.stop(spec.id, None).await.unwrap();
    migrate(&local, &shared).await;
    shell(&format!("qemu-io -c 'read -q -P 7 1M 64k' {}", disk(&shared)));

    // The record of an earlier attachment does not block the undo of a migration.
    attached(&shared).relocate(&local, &NoImages).await.unwrap();
    let later = Volume { attachment_epoch: 9, ..shared.clone() };
    AttachedVolume::new(&node, spec.id, &later).remove_copy(&local.location()).await.unwrap();
    assert!(!node.storage.layout.has_volume(local.id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_copy_is_removed_unless_it_is_the_only_one() {
    if rerun_in_namespaces("hotplug::nfs_tests::outdated_copy_is_removed_unless_it_is_the_only_one", "--mount", PREPARE)
    {
        return;
    }
    mount_share("filer 1-a");
    let world = world();
    let (node, shared) = (node(&world, "one").await, new_volume(&world));
    let local = Volume { pool: None, ..shared.clone() };
    node.storage.backend(&shared).ensure(&shared, &NoImages).await.unwrap();
    node_storage::remove_outdated_copy(&node.storage, &local.location(), &shared).await.unwrap();
    assert!(Path::new(&dir(&shared)).exists());
    node.storage.backend(&local).ensure(&local, &NoImages).await.unwrap();
    node_storage::remove_outdated_copy(&node.storage, &local.location(), &shared).await.unwrap();
    assert!(!Path::new(&dir(&shared)).exists() && node.storage.layout.has_volume(local.id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn captures_and_reverts_retain_the_content() {
    if rerun_in_namespaces("hotplug::nfs_tests::captures_and_reverts_retain_the_content", "--mount", PREPARE) {
        return;
    }
    mount_share("filer 1-a");
    let world = world();
    let (node, snapshot, capture) = (node(&world, "one").await, new_volume(&world), CaptureId::random(&world));
    let volume = Volume { attachment_epoch: 5, ..new_volume(&world) };
    let backend = node.storage.backend(&volume);
    backend.ensure(&volume, &NoImages).await.unwrap();
    shell(&format!("qemu-io -c 'write -q -P 7 1M 64k' {}", disk(&volume)));
    node.storage.copy(node.writer(None), &volume.location(), &snapshot).await.unwrap();
    backend.capture(node.writer(None), volume.id, capture).await.unwrap();
    shell(&format!("qemu-io -c 'write -q -P 8 1M 64k' -c 'write -q 512M 64k' {}", disk(&volume)));
    backend.grow(volume.id, 2).await.unwrap();

    let captured = backend.open_capture(volume.id, capture, None).await.unwrap();
    assert_eq!(
        (captured.bytes, [1 << 20, 512 << 20].map(|at| captured.allocated.contains(at))),
        (1 << 30, [true, false])
    );
    backend.retain_captures(volume.id, &[]).await.unwrap();
    fails_with(backend.open_capture(volume.id, capture, None).await, "is not in the pool");

    // The command for a detached volume has no epoch.
    let reverted = Volume { fresh: false, gib: 2, attachment_epoch: 0, ..volume.clone() };
    node.storage.copy(node.writer(None), &snapshot.location(), &reverted).await.unwrap();
    shell(&format!("qemu-io -c 'read -q -P 7 1M 64k' -c 'read -q -P 0 1G 64k' {}", disk(&volume)));
    assert!(!backend.acquire(&volume).await.unwrap(), "the revert has ended the earlier attachment");
    assert!(backend.acquire(&Volume { attachment_epoch: 6, ..reverted }).await.unwrap());
    backend.remove(volume.id).await.unwrap();
    assert_eq!(node.storage.pools.nfs_volumes(POOL).await.unwrap(), [snapshot.id]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_share_the_pools_copy_of_an_image() {
    if rerun_in_namespaces("hotplug::nfs_tests::nodes_share_the_pools_copy_of_an_image", "--mount", PREPARE) {
        return;
    }
    mount_share("filer 1-a");
    let world = world();
    let (one, two) = (node(&world, "one").await, node(&world, "two").await);
    let (sha256, format, bytes) = ("9".repeat(64), driver::ImageFormat::Raw, 1 << 20);
    // A conversion needs a user that this namespace lacks. The suite `hardware` has one.
    let cached = format!("{SHARE}/images/{sha256}-raw-layer");
    shell(&format!("mkdir {SHARE}/images; qemu-img create -q -f qcow2 {cached} 1M"));
    shell(&format!("qemu-io -c 'write -q -P 9 0 1M' {cached}"));
    let image = ImageRef { sha256, format, size_bytes: bytes, virtual_size_bytes: bytes, packed: false };
    let [first, second] = [(); 2].map(|()| Volume { image: Some(image.clone()), ..new_volume(&world) });
    one.storage.backend(&first).ensure(&first, &NoImages).await.unwrap();
    two.storage.backend(&second).ensure(&second, &NoImages).await.unwrap();
    shell(&format!("test {} -ef {}", layers(&first)[0], layers(&second)[0]));

    one.storage.backend(&first).remove(first.id).await.unwrap();
    shell(&format!("rm {SHARE}/images/*; qemu-io -c 'read -q -P 9 0 1M' -c 'read -q -P 0 1M 1M' {}", disk(&second)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_or_wrong_share_is_refused() {
    if rerun_in_namespaces("hotplug::nfs_tests::missing_or_wrong_share_is_refused", "--mount", PREPARE) {
        return;
    }
    mount_share("filer 5-a");
    let world = world();
    let (one, volume) = (node(&world, "one").await, new_volume(&world));
    assert_eq!(report(&one).space.map(|space| space.total_bytes), Some(64 << 20));
    let backend = one.storage.backend(&volume);

    shell(&format!("umount --lazy {SHARE}"));
    fails_with(backend.ensure(&volume, &NoImages).await, "no NFS share is mounted at /mnt/share");
    fails_with(backend.remove(volume.id).await, "no NFS share is mounted");
    assert!(report(&*node(&world, "two").await).error.is_some());
    assert_eq!(std::fs::read_dir(SHARE).unwrap().count(), 0, "nothing is written beneath the mount");

    mount_share("other 5-a");
    fails_with(backend.ensure(&volume, &NoImages).await, "belongs to the pool other");
    mount_share("filer 6-a");
    fails_with(backend.ensure(&volume, &NoImages).await, "another share than before");
    let restarted = report(&*node(&world, "one").await);
    assert_eq!((restarted.marker.as_deref(), restarted.error.is_some()), (Some("5-a"), true));

    mount_share("filer 5-a");
    shell(&format!("fallocate -l 63M {SHARE}/filler"));
    fails_with(backend.ensure(&volume, &NoImages).await, "no space left in the pool filer");
    shell(&format!("rm {SHARE}/filler"));
    backend.ensure(&volume, &NoImages).await.unwrap();
}
