//! A volume on the disk of one node, for a real guest on another.

use std::time::Duration;

use driver::{Exporter, GuestId, Hypervisor, ImageFormat, Run, Storage, Volume, VolumeExport, VolumeLocation};
use driver_qemu::Networking;

use super::volumes::{GRACE, WATCHER, data, existing, fresh, refused};
use super::{Cleanup, File, describe, open, processes, spec, tiny, wait_for_console};

fn export(attachment_epoch: u64) -> VolumeExport {
    VolumeExport { attachment_epoch, key: Some(format!("{attachment_epoch:064x}")), node: "n2".into() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_is_exported_to_a_guest_on_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    spec.user_data = WATCHER.to_vec();
    let (volume, own) = (fresh(&world, 1), fresh(&world, 1));
    let served = GuestId::from_uuid(*volume.id.as_uuid());
    let _cleanup = (Cleanup(guest), Cleanup(served));
    let node_dir = |node: &str| dir.path().join(node);
    let (home, other) =
        (open(&world, &node_dir("n1"), Networking::User).await, open(&world, &node_dir("n2"), Networking::User).await);

    // Its data is created on its own node, and exported from there.
    refused(home.ensure_exported(volume.id, &export(1)).await, "is not on this node");
    home.ensure_attached(&spec, &volume, &source).await.unwrap();
    for _ in 0..2 {
        home.ensure_exported(volume.id, &export(1)).await.unwrap();
    }
    assert_eq!(processes(served).len(), 1);
    let exported = async |attachment_epoch| {
        let exporter = Exporter {
            node: "n1".into(),
            host: "127.0.0.1".into(),
            port: home.export_port(volume.id).await.unwrap(),
            key: export(attachment_epoch).key.unwrap(),
        };
        Volume { exporter: Some(exporter), attachment_epoch, ..existing(&volume) }
    };
    other.driver().network.ensure_network(&network).await.unwrap();
    spec.volumes = vec![exported(1).await];
    other.ensure_prepared(&spec, &source).await.unwrap();
    other.ensure_running(&spec, Run(1)).await.unwrap();
    let says = async |line: &str| wait_for_console(&world, &other, guest, line).await;
    says("disks vdc:1:.").await;

    // It is copied and extended on its own node. The guest sees the new size.
    other.ensure_attached(&spec, &own, &source).await.unwrap();
    says("disks vdc:1:kept vdd:1:.").await;
    let image = dir.path().join("image.raw");
    home.export_volume(None, &volume.location(), ImageFormat::Raw, &image).await.unwrap();
    assert_eq!(std::fs::read(&image).unwrap()[..4], *b"kept");
    for _ in 0..2 {
        home.ensure_size(None, &volume.location(), 2).await.unwrap();
        other.ensure_size(Some(guest), &volume.location(), 2).await.unwrap();
    }
    says("disks vdc:2:kept vdd:1:kept.").await;

    // Kill the export process and replace its node's agent: the guest waits for the next process.
    drop(home);
    drop(Cleanup(served));
    other.ensure_detached(guest, own.id, GRACE).await.unwrap();
    let home = open(&world, &node_dir("n1"), Networking::User).await;
    home.watch(std::sync::Arc::new(super::EndRecorder(tokio::sync::mpsc::unbounded_channel().0)));
    says("disks vdc:2:kept.").await;

    // It can also be hot-plugged.
    other.ensure_detached(guest, volume.id, GRACE).await.unwrap();
    says("disks.").await;
    home.ensure_exported(volume.id, &export(2)).await.unwrap();
    let second = Volume {
        attachment_epoch: 2,
        exporter: Some(Exporter {
            key: export(2).key.unwrap(),
            port: home.export_port(volume.id).await.unwrap(),
            ..spec.volumes[0].exporter.clone().unwrap()
        }),
        ..existing(&volume)
    };
    refused(home.ensure_exported(volume.id, &export(1)).await, "attached to another server");
    other.ensure_attached(&spec, &second, &source).await.unwrap();
    let is_back = async {
        while other.console(guest, 1 << 20).await.unwrap().matches("disks vdc:2:kept.").count() < 2 {
            world.sleep(Duration::from_millis(50)).await;
        }
    };
    world.timeout(super::BOOT, is_back).await.unwrap();

    // Attach it to a server on its own node: the previous guest is fenced, and its disk can be force-detached.
    let third = Volume { attachment_epoch: 3, ..existing(&volume) };
    home.ensure_attached(&spec, &third, &source).await.unwrap();
    assert_eq!(processes(served), []);
    for _ in 0..2 {
        other.ensure_detached(guest, volume.id, None).await.unwrap();
    }
    home.ensure_no_volume(&VolumeLocation { volume: volume.id, pool: None }).await.unwrap();
    assert!(!data(&node_dir("n1"), &volume).exists());
    other.ensure_absent(guest).await.unwrap();
    assert_eq!(std::fs::read_dir(node_dir("n1").join("volumes")).unwrap().count(), 0);
}
