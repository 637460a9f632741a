//! Records of volumes as they are stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use images::DiskFormat;
use node_spec::{GuestId, VolumeId};
use proto::volume::state::v1 as stored;
use store::{Key, Record, Txn, View};
use world::Wall;

use crate::{
    Attachment, AttachmentId, Backup, CopyOf, Origin, Phase, Qos, QosId, Resource, Snapshot, Volume, VolumeRecord,
    VolumeType, VolumeTypeId,
};

fn same<R: Record + PartialEq + std::fmt::Debug>(record: &R) {
    assert_eq!(R::decode(&record.encode()).as_ref(), Ok(record));
}

#[test]
fn records_are_read_as_they_were_written() {
    world_sim::run(async {
        let world = world_sim::world();
        let origin = Origin {
            image: "i".into(),
            sha256: "00".into(),
            format: DiskFormat::Qcow2,
            packed: true,
            size_bytes: 1,
            virtual_bytes: 2,
            is_streamed: true,
            image_metadata: BTreeMap::from([("a".into(), "b".into())]),
        };
        let volume = VolumeRecord {
            import: Some(Box::new(crate::import::Import {
                state: crate::import::ImportState::Returning,
                source: Some(node_spec::adoption::ForeignImage { name: "volume-1".into(), fsid: Some("f".into()) }),
                adoption: node_spec::adoption::AdoptionId::random(&world),
                failure: Some("refused".into()),
            })),
            failed_migration: Some(crate::FailedMigration { revision: 7, reason: "no space".into() }),
            id: VolumeId::random(&world),
            project: "p".parse().unwrap(),
            user: "u".parse().unwrap(),
            name: "n".into(),
            description: Some("d".into()),
            gib: 3,
            image: Some(origin),
            node: Some("node-1".into()),
            pool: Some("fast".into()),
            zone: Some("nova".into()),
            metadata: BTreeMap::from([("a".into(), "b".into())]),
            bootable: true,
            fault: Some("f".into()),
            resource: Resource::Volume(Volume::default()),
            is_failed_copy: true,
            volume_type: Some(VolumeTypeId::random(&world)),
            encryption: Some(crate::VolumeEncryption { key: "encrypted".into(), bits: 256, is_new: true }),
            properties: Some(BTreeMap::new()),
            created: Wall::from_micros(4),
            updated: Wall::from_micros(5),
        };
        same(&volume);
        let (one, other) = (VolumeId::random(&world), VolumeId::random(&world));
        let local_to = Some((GuestId::random(&world), "node-1".to_owned()));
        let hints = crate::Hints { same_host: vec![one], different_host: vec![other], local_to };
        let clone = |copy_of| Volume {
            copy_of: Some(copy_of),
            pending_snapshot: Some(other),
            hints: hints.clone(),
            is_read_only: Some(false),
            is_server_disk: false,
            retype_succeeded: Some(false),
        };
        for resource in [
            Resource::Volume(clone(CopyOf::Volume(one))),
            Resource::Volume(clone(CopyOf::Snapshot(one))),
            Resource::Snapshot(Snapshot {
                volume: one,
                server_snapshot: Some(images::ImageId::from_uuid(*other.as_uuid())),
            }),
            Resource::Backup(Backup {
                is_automatic: true,
                volume: one,
                server_backup: Some(images::ImageId::from_uuid(*other.as_uuid())),
                snapshot: Some(other),
                capture: Some(node_spec::CaptureId::random(&world)),
                volume_name: "data".into(),
                volume_description: Some("d".into()),
                is_server_disk: true,
                volume_metadata: volume.metadata.clone(),
                snapshot_created: Some(volume.created),
                location: crate::BackupLocation { container: Some("c".into()), zone: Some("z".into()) },
            }),
        ] {
            same(&VolumeRecord { resource, ..volume.clone() });
        }
        same(&VolumeRecord { is_failed_copy: false, volume_type: None, ..volume.clone() });
        let qos = Qos {
            id: QosId::random(&world),
            name: "q".into(),
            consumer: "both".into(),
            specs: BTreeMap::from([("a".into(), "b".into())]),
        };
        same(&qos);
        same(&VolumeType {
            qos: Some(qos.id),
            public: false,
            access: ["p".parse().unwrap()].into(),
            ..VolumeType::built_in()
        });
        same(&VolumeType { description: None, ..VolumeType::built_in() });
        same(&VolumeRecord { image: None, node: None, zone: None, description: None, fault: None, ..volume.clone() });
        same(&Attachment {
            attachment_epoch: 0,
            volume: volume.id,
            id: AttachmentId::random(&world),
            server: GuestId::random(&world),
            phase: Phase::Detaching,
            delete_on_termination: true,
            tag: Some("t".into()),
            device: "/dev/sdb".into(),
            bus: node_spec::hardware::Bus::Scsi,
            is_cdrom: true,
            boot_index: Some(0),
            is_root: false,
            since: Wall::from_micros(6),
            is_new: true,
            is_fresh: true,
            is_spared: false,
            own_disk: None,
            export: Some(crate::VolumeExport { importer: "n2".into(), key: "ab".into() }),
        });
    });
}

#[test]
fn stored_message_of_each_resource_is_preserved() {
    let id = |byte| bytes::Bytes::from(vec![byte; 16]);
    let base = stored::Volume { id: id(1), project: "p".into(), user: "u".into(), ..stored::Volume::default() };
    let source_metadata = BTreeMap::from([("k".into(), "v".into())]);
    for message in [
        stored::Volume { copy_of_volume: id(2), is_read_only: Some(true), ..base.clone() },
        stored::Volume { copy_of_snapshot: id(2), pending_snapshot: id(2), ..base.clone() },
        stored::Volume { snapshot_of: id(2), ..base.clone() },
        stored::Volume { backup_of: id(2), copy_of_snapshot: id(3), source_metadata, ..base },
    ] {
        assert_eq!(VolumeRecord::from_stored(message.clone()).unwrap().to_stored(), message);
    }
}

#[test]
fn image_is_needed_until_the_volume_is_populated() {
    world_sim::run(async {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
        let id = store::fields::bytes(VolumeId::random(&world).as_uuid());
        let image = stored::Origin { image: "i".into(), format: "qcow2".into(), ..stored::Origin::default() };
        let volume =
            stored::Volume { id: id.clone(), project: "p".into(), user: "u".into(), ..stored::Volume::default() };
        let volume = VolumeRecord::from_stored(stored::Volume { image: Some(image), ..volume }).unwrap();
        let attaching = stored::Phase::Attaching.into();
        let attachment =
            stored::Attachment { volume: id.clone(), id: id.clone(), server: id, phase: attaching, ..<_>::default() };
        let attachment = Attachment::from_stored(attachment).unwrap();
        let commit = async |step: &str, volume: &VolumeRecord, attachment: &Attachment| {
            let mut txn = Txn::new();
            txn.create(Key::from(step), "");
            txn.put(volume.key(), volume.encode()).put(attachment.key(), attachment.encode());
            view.store().commit(txn).await.unwrap();
            view.read(|reader| reader.keys_by(images::needed::NEEDED, "i").next().is_some()).await.unwrap()
        };
        assert!(commit("created", &volume, &attachment).await, "it is not allocated");
        let placed = VolumeRecord { node: Some("n".into()), ..volume };
        let fresh = Attachment { is_fresh: true, ..attachment.clone() };
        assert!(commit("placed", &placed, &fresh).await, "its node may be reading the image");
        assert!(!commit("attached", &placed, &attachment).await);
    });
}
