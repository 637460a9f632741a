//! Attaching, extending and detaching volumes on a running real guest.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use driver::{DriverError, GuestSpec, Hypervisor, Run, Storage, Volume, VolumeId};
use driver_qemu::{Networking, QemuDriver};
use world::World;

use super::{Cleanup, File, describe, open, spec, tiny, wait_for_console};

/// How long the guest OS may take to release a disk.
pub(super) const GRACE: Option<Duration> = Some(Duration::from_secs(60));

/// The second disk is the config drive. At each change, prints the guest's volumes with their sizes and first bytes on
/// the console; then writes a word to the blank ones.
pub(super) const WATCHER: &[u8] = br#"#!/bin/sh
watch() {
    before=none
    while sleep 1; do
        now=
        for disk in /sys/block/vd[c-z]; do
            read -r sectors < "$disk/size" && now="$now ${disk##*/}:$((sectors / 2097152))"
        done
        [ "$now" = "$before" ] && continue
        before=$now
        line=disks
        for disk in $now; do
            word=$(head -c 4 "/dev/${disk%:*}" | tr -d '\000')
            line="$line $disk:$word"
            [ -z "$word" ] && [ -b "/dev/${disk%:*}" ] && printf kept > "/dev/${disk%:*}"
        done
        sync
        echo "$line." > /dev/ttyS0
    done
}
watch < /dev/null > /dev/null 2>&1 &
"#;

pub(super) fn fresh(world: &World, gib: u64) -> Volume {
    Volume { gib, fresh: true, ..super::fixtures::volume(VolumeId::random(world)) }
}

/// The same volume once it has data.
pub(super) fn existing(volume: &Volume) -> Volume {
    Volume { fresh: false, ..volume.clone() }
}

pub(super) fn data(dir: &Path, volume: &Volume) -> std::path::PathBuf {
    dir.join(format!("volumes/{}/disk.qcow2", volume.id))
}

/// Asserts a refusal that contains `text`.
#[track_caller]
pub(super) fn refused(answer: Result<(), DriverError>, text: &str) {
    match answer {
        Err(DriverError::Refused(reason)) => assert!(reason.contains(text), "{reason}"),
        other => panic!("{other:?} instead of {text:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_attach_extend_and_detach_while_running() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    spec.user_data = WATCHER.to_vec();
    let [first, second] = [1, 2].map(|gib| fresh(&world, gib));
    spec.volumes = vec![first.clone()];
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let says = async |agent: &QemuDriver, line: &str| wait_for_console(&world, agent, guest, line).await;
    says(&agent, "disks vdc:1:.").await;

    for _ in 0..2 {
        agent.ensure_attached(&spec, &second, &source).await.unwrap();
    }
    says(&agent, "disks vdc:1:kept vdd:2:.").await;
    for _ in 0..2 {
        agent.ensure_size(Some(guest), &second.location(), 3).await.unwrap();
    }
    says(&agent, "disks vdc:1:kept vdd:3:kept.").await;

    // The next agent finds the volumes that the previous one plugged in.
    drop(agent);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    assert!(
        matches!(agent.ensure_no_volume(&first.location()).await, Err(DriverError::Failed(_))),
        "a guest has it open"
    );
    for _ in 0..2 {
        agent.ensure_detached(guest, first.id, GRACE).await.unwrap();
    }
    says(&agent, "disks vdd:3:kept.").await;
    agent.ensure_attached(&spec, &existing(&first), &source).await.unwrap();
    says(&agent, "disks vdc:1:kept vdd:3:kept.").await;

    // After a force detach the guest's disk fails, and no further write reaches the data.
    agent.ensure_detached(guest, second.id, None).await.unwrap();
    agent.ensure_no_volume(&second.location()).await.unwrap();
    assert!(!data(dir.path(), &second).exists());
    refused(agent.ensure_attached(&spec, &existing(&second), &source).await, "is not on this node");
    assert_eq!(agent.inventory().await.unwrap().volumes, [first.id]);

    // A truncated volume is not attached: the guest would overwrite recoverable data.
    agent.ensure_detached(guest, first.id, GRACE).await.unwrap();
    let file = std::fs::File::options().write(true).open(data(dir.path(), &first)).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    refused(agent.ensure_attached(&spec, &existing(&first), &source).await, "damaged");
    let alone = GuestSpec { volumes: Vec::new(), ..spec };
    agent.ensure_stopped(guest, None).await.unwrap();
    agent.ensure_prepared(&alone, &source).await.unwrap();
    agent.ensure_running(&alone, Run(2)).await.unwrap();
    agent.ensure_absent(guest).await.unwrap();
    agent.ensure_no_volume(&first.location()).await.unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("volumes")).unwrap().count(), 0);
}

#[tokio::test]
async fn guest_boots_from_a_volume() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let image = describe(&source.0);
    let (mut spec, network) = spec(&world, image.clone());
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    spec.image.sha256 = "0".repeat(64);
    spec.volumes = vec![Volume { image: Some(image), is_root: true, ..fresh(&world, 2) }, fresh(&world, 1)];
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    wait_for_console(&world, &agent, guest, "named-by-drive login:").await;
    let console = agent.console(guest, 1 << 20).await.unwrap();
    assert!(console.contains("[vda] 4194304 512-byte") && console.contains("[vdc] 2097152 512-byte"), "{console}");
    assert_eq!(agent.inventory().await.unwrap().disks, [guest]);
    agent.ensure_absent(guest).await.unwrap();
    assert_eq!(agent.inventory().await.unwrap().volumes.len(), 2, "volumes outlive the guest");
}

/// A copy is point-in-time, whether or not the volume is attached, and outlives its source.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_copies_are_complete_and_independent() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    spec.user_data = WATCHER.to_vec();
    let limits = BTreeMap::from([("total_iops_sec".to_owned(), 500), ("total_bytes_sec".to_owned(), 50 << 20)]);
    let first = Volume { limits: limits.clone(), ..fresh(&world, 1) };
    let [hot, cold, later] = [1, 2, 1].map(|gib| fresh(&world, gib));
    spec.volumes = vec![first.clone()];
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let says = async |line: &str| wait_for_console(&world, &agent, guest, line).await;
    says("disks vdc:1:.").await;
    // The guest prints its disks before it writes its word; attaching another disk confirms that the write has
    // happened.
    agent.ensure_attached(&spec, &Volume { limits, ..later.clone() }, &source).await.unwrap();
    says("disks vdc:1:kept vdd:1:.").await;

    for _ in 0..2 {
        agent.ensure_copied(Some(guest), &first.location(), &hot).await.unwrap();
    }
    let image = dir.path().join("image.raw");
    agent.export_volume(Some(guest), &first.location(), driver::ImageFormat::Raw, &image).await.unwrap();
    assert_eq!(std::fs::read(&image).unwrap()[..4], *b"kept");
    agent.ensure_detached(guest, first.id, GRACE).await.unwrap();
    agent.ensure_copied(None, &first.location(), &cold).await.unwrap();
    agent.ensure_no_volume(&first.location()).await.unwrap();
    for copy in [&hot, &cold] {
        agent.ensure_attached(&spec, &existing(copy), &source).await.unwrap();
    }
    says("disks vdc:1:kept vdd:1:kept vde:2:kept.").await;
    refused(agent.ensure_copied(None, &first.location(), &fresh(&world, 1)).await, "is not on this node");
    agent.ensure_absent(guest).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_sparse_volume_is_exported() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (spec, _) = spec(&world, describe(&source.0));
    let driver = open(&world, dir.path(), Networking::User).await;
    let (volume, into) = (fresh(&world, 70), dir.path().join("export"));
    driver.ensure_attached(&spec, &volume, &source).await.unwrap();
    driver.export_volume(None, &volume.location(), driver::ImageFormat::Qcow2, &into).await.unwrap();
    std::fs::remove_file(&into).unwrap();
    driver.export_volume(None, &volume.location(), driver::ImageFormat::Raw, &into).await.unwrap();
    assert_eq!(std::fs::metadata(&into).unwrap().len(), 70 << 30);
}
