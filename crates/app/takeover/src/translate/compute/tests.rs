//! Translations of Nova's documents, and their records in a cell without nodes.

use auth::Caller;
use importer::{Action, ImportError};
use migration::NewMigration;
use node_spec::hardware::Bus;
use serde_json::{Value, json};
use servers::metadata::{self, GuestMetadata};
use servers::migration::MigrationType;
use servers::server::ImportStage;
use servers::{AcceptError, Flavor, NewAttachment, Server, ServerAction, State, UserData};
use store::{Reader, Record, Txn};
use telemetry::{Cx, Ring};

use crate::cell::Run;
use crate::document::{Document, Inventory, ItemKind};
use crate::findings::{Findings, Verdict};
use crate::manifest::Manifest;
use crate::options::Options;
use crate::scratch::ScratchCell;

const SERVER: &str = "53b8449e-a56c-425b-aaab-75b3dd5dd903";
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJC2T8ukU17QIEwtGzmStQBAeyA8a9gwEadJfybZSgzK\n";

fn build_document(kind: ItemKind, mut body: Value, changes: Value) -> Document {
    body.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    Document { kind, id: body["id"].as_str().unwrap().to_owned(), project: None, body }
}

/// As Ussuri shows it.
fn build_server(changes: Value) -> Document {
    let body = json!({
        "id": SERVER, "name": "Web 1", "tenant_id": "shop", "user_id": "deleted-user", "status": "ACTIVE",
        "created": "2020-06-01T10:00:00Z", "config_drive": "True", "image": { "id": "deleted-image" },
        "flavor": { "original_name": "old", "vcpus": 64, "ram": 512, "disk": 5, "swap": 0, "extra_specs": {} },
        "OS-EXT-SRV-ATTR:hostname": "first-name", "OS-EXT-SRV-ATTR:instance_name": "instance-0000002a",
        "OS-EXT-SRV-ATTR:root_device_name": "/dev/vda", "OS-EXT-SRV-ATTR:user_data": "ZWNo\r\nbw==\n",
        "mainstay:flavor_id": "deleted-flavor", "mainstay:image": {},
    });
    build_document(ItemKind::Server, body, changes)
}

fn build_flavor(changes: Value) -> Document {
    let body =
        json!({ "id": "1", "name": "m1.small", "vcpus": 2, "ram": 2048, "disk": 20, "swap": "", "extra_specs": {} });
    build_document(ItemKind::Flavor, body, changes)
}

fn build_admin() -> Caller {
    Caller::without_token("root".parse().unwrap(), "shop".parse().unwrap(), &["admin", "member", "reader"])
}

fn list_findings(document: &Document, verdict: Verdict) -> Vec<String> {
    let mut findings = Findings::default();
    crate::translate::translate(document, &Options::default(), &mut findings);
    findings.entries.into_iter().filter(|finding| finding.verdict == verdict).map(|finding| finding.text).collect()
}

struct Fixture {
    cell: ScratchCell,
    run: Run,
    cx: Cx,
}

impl Fixture {
    fn start() -> Fixture {
        let cell = ScratchCell::start().unwrap();
        let world = &cell.services().world;
        let cx = Cx::root(&Ring::new(world, "test"), None, world.now() + std::time::Duration::from_secs(600));
        Fixture { run: cell.begin().unwrap(), cell, cx }
    }

    fn try_create(&self, document: Document) -> Vec<ImportError> {
        let inventory = Inventory::from_iter([document]);
        let options = Options::default();
        let manifest = Manifest::new(&inventory, &options);
        assert_eq!(manifest.findings.refusals().next(), None);
        let failures = manifest.apply(self.cell.cell(), &self.run, Action::Create, &|_, _| {}).unwrap();
        failures.into_iter().map(|failure| failure.error).collect()
    }

    fn create(&self, document: Document) {
        assert_eq!(self.try_create(document), []);
    }

    fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> T {
        self.cell.block_on(self.cell.services().view.read(read)).unwrap()
    }

    fn list<R: Record>(&self) -> Vec<R> {
        self.read(|reader| reader.all::<R>().map(|found| found.unwrap().0).collect())
    }
}

#[test]
fn unsupported_servers_are_refused_with_a_fix() {
    assert_eq!(list_findings(&build_server(json!({})), Verdict::Refused), [""; 0]);
    let with_ephemeral = json!({ "original_name": "e", "vcpus": 1, "ram": 1, "ephemeral": 1, "extra_specs": {} });
    let cases = [
        (json!({ "status": "PAUSED" }), "unpause"),
        (json!({ "status": "SUSPENDED" }), "resume"),
        (json!({ "status": "RESCUE" }), "Unrescue"),
        (json!({ "status": "VERIFY_RESIZE" }), "Confirm"),
        (json!({ "status": "ERROR" }), "hard-reboot"),
        (json!({ "status": "SHELVED_OFFLOADED" }), "Unshelve"),
        (json!({ "status": "HIBERNATED" }), "Wait"),
        (json!({ "OS-EXT-STS:task_state": "powering-off" }), "powering-off"),
        (json!({ "host_status": "DOWN" }), "evacuate"),
        (json!({ "flavor": with_ephemeral }), "--discard-ephemeral"),
        (json!({ "mainstay:image": { "hw_tpm_version": "2.0" } }), "TPM"),
        (json!({ "OS-EXT-SRV-ATTR:root_device_name": "/dev/xvda" }), "KVM"),
        (json!({ "image": "" }), "no volume at /dev/vda"),
    ];
    for (changes, word) in cases {
        let refusals = list_findings(&build_server(changes), Verdict::Refused);
        assert!(matches!(&refusals[..], [only] if only.contains(word)), "{word}: {refusals:?}");
    }
}

#[test]
fn unknown_members_and_hints_are_named() {
    let server =
        build_server(json!({ "vendor:tier": "gold", "scheduler_hints": { "group": ["g"], "same_host": ["h"] } }));
    let expected = ["its scheduler hint same_host is not imported", "its attribute vendor:tier is not imported"];
    assert_eq!(list_findings(&server, Verdict::Left), expected);
}

#[test]
fn guest_sees_the_instance_that_it_knew() {
    let fixture = Fixture::start();
    fixture.create(build_server(json!({ "key_name": "deleted-key" })));
    let server = fixture.list::<Server>().remove(0);
    let data = GuestMetadata { meta_data: metadata::meta_data(&server, &[], &[]), network_data: String::new() };
    let shown: Value = serde_json::from_str(&data.meta_data).unwrap();
    assert_eq!(shown["uuid"], SERVER);
    assert_eq!(shown["hostname"], "first-name.novalocal");
    assert_eq!(shown.get("public_keys"), None);
    let documents = metadata::documents(&server, &[], &data, &fixture.list::<UserData>()[0]);
    let documents = std::collections::BTreeMap::from_iter(documents.iter());
    assert_eq!(&*documents["latest/meta-data/instance-id"], b"i-0000002a");
    assert_eq!(&*documents["latest/user-data"], b"echo");
    assert_eq!(server.content.hardware["hw_cdrom_bus"], "ide");
}

#[test]
fn staging_charges_once_and_above_the_quota() {
    let fixture = Fixture::start();
    let server = build_server(json!({ "mainstay:root_pool": "vms", "OS-EXT-SRV-ATTR:root_device_name": "sda" }));
    fixture.create(server.clone());
    fixture.create(server);
    assert_eq!(fixture.read(|reader| servers::accept::limits::used(reader, "shop", "cores")), 64);
    assert_eq!(fixture.list::<volumes::Attachment>().iter().map(|root| root.bus).collect::<Vec<_>>(), [Bus::Scsi]);
    let errors = fixture.try_create(build_server(json!({ "tenant_id": "other" })));
    assert!(matches!(errors[..], [ImportError::Conflict(_)]), "{errors:?}");
}

#[test]
fn ephemeral_and_swap_disks_in_ceph_retain_their_devices() {
    let fixture = Fixture::start();
    let flavor = json!({ "original_name": "e", "vcpus": 1, "ram": 512, "disk": 1, "ephemeral": 2, "swap": 16, "extra_specs": {} });
    fixture.create(build_server(json!({ "mainstay:root_pool": "vms", "flavor": flavor })));
    let mut devices: Vec<String> = fixture.list::<volumes::Attachment>().into_iter().map(|it| it.device).collect();
    devices.sort();
    assert_eq!(devices, ["/dev/vda", "/dev/vdb", "/dev/vdc"]);
}

#[test]
fn default_quotas_are_imported_where_they_differ() {
    let fixture = Fixture::start();
    let limits = json!({ "limits": { "cores": 77, "instances": 10, "gigabytes": -1 } });
    fixture.create(build_document(ItemKind::DefaultQuota, json!({ "id": "compute" }), limits));
    assert_eq!(json!(fixture.list::<placement::quota::Defaults>()[0].limits), json!({ "cores": 77, "gigabytes": -1 }));
}

#[test]
fn staged_server_refuses_even_an_administrator() {
    let fixture = Fixture::start();
    fixture.create(build_server(json!({})));
    let admin = build_admin();
    let services = fixture.cell.services();
    let cx = &fixture.cx;
    let unshelve = NewMigration::of_type(MigrationType::Unshelve);
    let results = [
        fixture.cell.block_on(services.migrations.migrate_server(cx, &admin, SERVER, &unshelve)),
        fixture.cell.block_on(services.servers.request_action(cx, &admin, SERVER, &ServerAction::Start)).map(drop),
        fixture.cell.block_on(services.servers.update(cx, &admin, SERVER, |_| Ok(()))).map(drop),
        fixture.cell.block_on(services.servers.delete(cx, &admin, SERVER)),
    ];
    for result in results {
        assert!(matches!(&result, Err(AcceptError::Conflict(text)) if text.contains("being imported")), "{result:?}");
    }
}

#[test]
fn activated_server_refuses_only_irreversible_changes() {
    let fixture = Fixture::start();
    fixture.create(build_server(json!({})));
    let services = fixture.cell.services();
    let staged = fixture.list::<Server>().remove(0);
    let active = Server { import: Some(ImportStage::Reversible), state: State::Active(None), ..staged };
    let mut txn = Txn::new();
    txn.replace(active.key(), fixture.read(|reader| reader.entry(&active.key()).unwrap().modified), active.encode());
    fixture.cell.block_on(services.view.store().commit(txn)).unwrap();
    let admin = build_admin();
    let cx = &fixture.cx;
    let resize = NewMigration { flavor: Some("4".into()), ..NewMigration::of_type(MigrationType::Resize) };
    let results = [
        fixture.cell.block_on(services.migrations.migrate_server(cx, &admin, SERVER, &resize)),
        fixture.cell.block_on(services.servers.attach(cx, &admin, SERVER, &NewAttachment::default())).map(drop),
        fixture.cell.block_on(services.servers.delete(cx, &admin, SERVER)),
    ];
    for result in results {
        assert!(matches!(&result, Err(AcceptError::Conflict(text)) if text.contains("rolled back")), "{result:?}");
    }
    fixture.cell.block_on(services.servers.request_action(cx, &admin, SERVER, &ServerAction::Stop)).unwrap();
}

#[test]
fn flavor_replaces_defaults_but_no_foreign_one() {
    let fixture = Fixture::start();
    let list_ids = || fixture.list::<Flavor>().into_iter().map(|flavor| flavor.id).collect::<Vec<_>>();
    fixture.create(build_flavor(json!({})));
    assert_eq!(list_ids(), ["1", "3", "4"]);
    fixture.create(build_flavor(json!({ "id": "recreated" })));
    assert_eq!(list_ids(), ["3", "4", "recreated"]);
    let own = Flavor::plain("1", "m1.tiny", 1, 999, 1);
    fixture.cell.block_on(fixture.cell.services().servers.create_flavor(&fixture.cx, &own)).unwrap();
    let errors = fixture.try_create(build_flavor(json!({ "id": "9", "name": "m1.tiny" })));
    assert!(matches!(errors[..], [ImportError::Conflict(_)]), "{errors:?}");
}

#[test]
fn repeated_import_retains_local_changes() {
    let fixture = Fixture::start();
    let services = fixture.cell.services();
    let quota = |limit: i64| {
        build_document(ItemKind::ComputeQuota, json!({ "id": "shop" }), json!({ "cores": limit, "ram": limit }))
    };
    let pair = build_document(
        ItemKind::KeyPair,
        json!({ "id": "ann/key", "user_id": "ann", "name": "key" }),
        json!({ "public_key": KEY }),
    );
    fixture.create(quota(1));
    fixture.create(pair.clone());
    fixture
        .cell
        .block_on(services.servers.set_limits(&fixture.cx, "shop", &[("cores".to_owned(), 9)].into(), false))
        .unwrap();
    let ann = "ann".parse().unwrap();
    fixture.cell.block_on(services.key_pairs.delete(&fixture.cx, &ann, "key", |_, _, _| ())).unwrap();
    fixture.create(quota(2));
    fixture.create(pair);
    assert_eq!(json!(fixture.list::<placement::quota::Limits>()[0].limits), json!({ "cores": 9, "ram": 2 }));
    assert_eq!(fixture.list::<keypairs::KeyPair>(), []);
}
