//! Cinder's documents, from their translation to their records in a cell without nodes.

use importer::{Action, Presence};
use placement::{Node, ProviderId};
use serde_json::{Value, json};
use store::{Record, Txn};
use telemetry::{Cx, Ring};
use volumes::content::NOT_ON_HOST;
use volumes::import::ImportState;
use volumes::{NewCopy, NewSnapshot, ResourceKind, VolumeType};

use super::*;
use crate::cell::Run;
use crate::findings::Verdict;
use crate::manifest::Manifest;
use crate::read::volume::{POOLS, TYPE_IDS};
use crate::scratch::ScratchCell;

const VOLUME: &str = "00000000-0000-4000-8000-000000000001";
const SNAPSHOT: &str = "00000000-0000-4000-8000-000000000002";
const TYPE: &str = "00000000-0000-4000-8000-000000000003";

fn document(kind: ItemKind, body: Value) -> Document {
    Document { kind, id: body["id"].as_str().unwrap().to_owned(), project: Some("shop".to_owned()), body }
}

fn inventory() -> Inventory {
    let location = json!({ "pool": "volumes", "image": "volume-1", "fsid": "f" });
    let volume = json!({
        "id": VOLUME, "name": null, "status": "available", "size": 3, "availability_zone": "east", "bootable": "true",
        "created_at": "2020-05-13T10:00:00.000000", "metadata": { "readonly": "True", "a": "b" }, "user_id": "ann",
        "volume_image_metadata": { "os_distro": null }, "volume_type": "fast", TYPE_ID: TYPE, VOLUME_OWNER: "shop",
        RBD: location,
    });
    let snapshot = json!({
        "id": SNAPSHOT, "status": "available", "size": 2, "volume_id": VOLUME, SNAPSHOT_OWNER: "shop", RBD: location,
        "created_at": "2020-05-14T10:00:00.000000",
    });
    let specs = json!({ "volume_backend_name": "ceph", "RESKEY:availability_zones": "east", "vendor:x": "1" });
    let volume_type = json!({ "id": TYPE, "name": "fast", "extra_specs": specs, POOLS: ["volumes"] });
    let bodies = [(ItemKind::Volume, volume), (ItemKind::Snapshot, snapshot), (ItemKind::VolumeType, volume_type)];
    bodies.into_iter().map(|(kind, body)| document(kind, body)).collect()
}

struct Import {
    scratch: ScratchCell,
    run: Run,
}

impl Import {
    fn stage() -> Import {
        let scratch = ScratchCell::start().unwrap();
        let import = Import { run: scratch.begin().unwrap(), scratch };
        assert_eq!(import.apply(&inventory(), Action::Create), [""; 0]);
        import
    }

    fn apply(&self, inventory: &Inventory, action: Action) -> Vec<String> {
        let options = Options::default();
        let failures = Manifest::new(inventory, &options).apply(self.scratch.cell(), &self.run, action, &|_, _| {});
        failures.unwrap().iter().map(ToString::to_string).collect()
    }

    fn find<R: Record>(&self, id: &str) -> Option<R> {
        let read = self.scratch.services().volumes.read(|reader| reader.get_by_text::<R>(id));
        self.scratch.block_on(read).unwrap().unwrap().map(|(record, _)| record)
    }

    fn put(&self, record: &impl Record) {
        let view = &self.scratch.services().view;
        let stored = view.read(|reader| reader.entry(&record.key()).map(|entry| entry.modified));
        let mut txn = Txn::new();
        match self.scratch.block_on(stored).unwrap() {
            Some(revision) => txn.replace(record.key(), revision, record.encode()),
            None => txn.create(record.key(), record.encode()),
        };
        self.scratch.block_on(view.store().commit(txn)).unwrap();
    }

    fn used_gib(&self) -> u64 {
        let key = placement::quota::used_key("shop", "gigabytes");
        self.scratch.block_on(self.scratch.services().volumes.read(|reader| reader.counter(&key))).unwrap()
    }
}

#[test]
fn records_retain_their_attributes_and_their_ids_return() {
    let import = Import::stage();
    let volume: VolumeRecord = import.find(VOLUME).unwrap();
    assert!(volume.is_staged() && volume.is_read_only() && volume.bootable);
    assert_eq!(json!([volume.metadata, volume.image_metadata()]), json!([{ "a": "b" }, { "os_distro": "" }]));
    let snapshot: VolumeRecord = import.find(SNAPSHOT).unwrap();
    assert_eq!(json!([snapshot.pool, snapshot.zone, snapshot.bootable]), json!(["openstack:volumes", "east", true]));
    let volume_type: VolumeType = import.find(TYPE).unwrap();
    assert_eq!(json!(volume_type.specs), json!({ "volume_backend_name": "volumes", "vendor:x": "1" }));

    for (action, gib) in [(Action::Create, 5), (Action::Withdraw, 0), (Action::Withdraw, 0), (Action::Create, 5)] {
        assert_eq!(import.apply(&inventory(), action), [""; 0]);
        assert_eq!(import.used_gib(), gib, "{action:?}");
    }
    assert!(import.apply(&inventory(), Action::Activate)[0].contains("has not been adopted"));
}

#[test]
fn other_volume_with_the_id_is_neither_used_nor_removed() {
    let import = Import::stage();
    let mut other = inventory().select(|document| document.kind == ItemKind::Volume);
    other.body_mut(ItemKind::Volume, VOLUME).unwrap()[VOLUME_OWNER] = json!("lab");
    assert!(import.apply(&other, Action::Create)[0].contains("has its id"));
    assert_eq!(import.apply(&other, Action::Withdraw), [""; 0]);
    assert_eq!(import.used_gib(), 5);

    let options = Options::default();
    let manifest = Manifest::new(&other, &options);
    let checked = manifest.check(import.scratch.cell()).unwrap();
    assert!(matches!(&checked[0].1, Presence::Conflict(fix) if fix.contains("volume.openstack_pools volumes")));
}

#[test]
fn active_copy_without_its_data_is_a_conflict() {
    let import = Import::stage();
    let mut copied = inventory().select(|document| document.kind == ItemKind::Volume);
    copied.body_mut(ItemKind::Volume, VOLUME).unwrap()[RBD] = Value::Null;
    let options = Options::default();
    let manifest = Manifest::new(&copied, &options);
    let check = || manifest.check(import.scratch.cell()).unwrap().remove(0).1;
    let provider = ProviderId::random(&import.scratch.services().world);
    let node = Node { endpoint: "127.0.0.1:1".into(), ..Node::new("n1", provider) };
    let mut volume = VolumeRecord { node: Some(node.name.clone()), pool: None, ..import.find(VOLUME).unwrap() };
    volume.import.as_mut().unwrap().state = ImportState::Active;
    import.put(&node);
    import.put(&volume);
    assert_eq!(check(), Presence::Present);

    import.put(&VolumeRecord { fault: Some(NOT_ON_HOST.into()), ..volume.clone() });
    assert_eq!(check(), Presence::Conflict(format!("{NOT_ON_HOST}. Roll the project back")));

    import.put(&volume);
    import.put(&Node { endpoint: String::new(), ..node });
    assert!(matches!(check(), Presence::Conflict(cause) if cause.contains("its host was removed")));

    // A rollback has deactivated it, and needs no data.
    volume.import.as_mut().unwrap().state = ImportState::Adopted;
    import.put(&volume);
    assert_eq!(check(), Presence::Present);
}

#[test]
fn requests_that_prevent_a_rollback_are_refused() {
    let import = Import::stage();
    let mut active: VolumeRecord = import.find(VOLUME).unwrap();
    active.import.as_mut().unwrap().state = ImportState::Active;
    let services = import.scratch.services();
    let volumes = &services.volumes;
    let admin = Owner { project: active.project.clone(), user: None }.to_caller();
    let errors = import.scratch.block_on(Box::pin(async {
        let deadline = services.world.now() + std::time::Duration::from_secs(600);
        let cx = Cx::root(&Ring::new(&services.world, "test"), None, deadline);
        let mut txn = Txn::new();
        txn.create(store::Key::from("activated"), "").put(active.key(), active.encode());
        services.view.store().commit(txn).await.unwrap();
        [
            volumes.extend_volume(&cx, &admin, VOLUME, 9).await.err(),
            volumes.retype(&cx, &admin, VOLUME, BUILT_IN_NAME, true).await.err(),
            volumes.revert(&cx, &admin, VOLUME, SNAPSHOT).await.err(),
            volumes.snapshot(&cx, &admin, VOLUME, &NewSnapshot::default()).await.err(),
            volumes.create_transfer(&cx, &admin, (VOLUME, ""), false).await.err(),
            volumes.delete_with_snapshots(&cx, &admin, VOLUME).await.err(),
            volumes.force_delete(&cx, &admin, (ResourceKind::Snapshots, SNAPSHOT)).await.err(),
            // The snapshot is still staged, so its copy would be empty.
            volumes.copy_volume(&cx, &admin, (ResourceKind::Snapshots, SNAPSHOT), &NewCopy::default()).await.err(),
        ]
    }));
    for error in errors {
        assert!(error.as_ref().is_some_and(|error| error.to_string().contains("is being imported")), "{error:?}");
    }
}

#[test]
fn unsupported_volumes_are_named_with_their_cause() {
    for (member, value, verdict, text) in [
        ("encrypted", json!(true), Verdict::Refused, "encrypted"),
        ("multiattach", json!(true), Verdict::Refused, "multi-attach"),
        ("group_id", json!("g"), Verdict::Refused, "volume group"),
        ("status", json!("awaiting-transfer"), Verdict::Refused, "its transfer"),
        ("status", json!("reserved"), Verdict::Refused, "not by an imported server"),
        ("migration_status", json!("target:x"), Verdict::Refused, "migrated"),
        ("attachments", json!([{ "server_id": "s" }]), Verdict::Refused, "attached to s"),
        ("id", json!("17"), Verdict::Refused, "attribute id"),
        (RBD, json!({ "pool": "p", "image": "a@b" }), Verdict::Refused, "other characters"),
        (UNKNOWN_BACKEND, json!("lvm"), Verdict::Refused, "--cinder-pool lvm=copy"),
        ("vendor:tier", json!("gold"), Verdict::Left, "vendor:tier"),
    ] {
        let mut inventory = inventory().select(|document| document.kind == ItemKind::Volume);
        inventory.body_mut(ItemKind::Volume, VOLUME).unwrap()[member] = value;
        let found = Manifest::new(&inventory, &Options::default()).findings.entries;
        assert!(matches!(&found[..], [only] if only.verdict == verdict && only.text.contains(text)), "{found:?}");
    }
}

#[test]
fn quota_of_a_type_follows_its_id() {
    let ids = json!({ "fast": TYPE, BUILT_IN_NAME: VOLUME });
    let body = json!({ "id": "shop", "volumes": -1, "volumes_fast": 2, "gigabytes___DEFAULT__": 5, TYPE_IDS: ids });
    let document = document(ItemKind::VolumeQuota, body);
    let mut findings = Findings::default();
    let item = types::translate_quota(&document, &Members::new(&document.body), &mut findings).unwrap();
    let Item::Quota(mut quota) = item else { panic!("{item:?}") };
    quota.limits.retain(|_, limit| limit.is_some());
    assert_eq!(json!(quota.limits), json!({ "volumes": -1, format!("volumes_{TYPE}"): 2 }));
    assert_eq!(findings.entries.len(), 1);
}
