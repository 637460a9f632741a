//! The importer and its journal in a real process, with fake nodes.

use std::time::Duration;

use cell_tests::importing::{begin, collect_documents, connect, connect_to};
use cell_tests::source_project::{PHYSICAL_NETWORK, POOL, SourceProject};
use cell_tests::{Cell, Hosts, free_port, start_etcd};
use importer::{Action, ItemKind, Presence};
use serde_json::json;
use takeover::cell::{Cell as _, CellError, Phase, Progress};
use takeover::manifest::Manifest;
use takeover::options::Options;

#[test]
fn import_survives_a_crash_and_is_reported() {
    let mut cell = Cell::start(1);
    cell.operator(&["config", "set", "volume.openstack_pools", POOL]);
    let project = SourceProject { servers: 3, ..SourceProject::default() };
    let inventory = collect_documents([project]);
    let options = Options::default();
    let manifest = Manifest::new(&inventory, &options);
    let read_status = |cell: &Cell| cell.operator_text(&["status", "--json"]).1;

    let client = connect(&cell.home());
    let old = begin(&client, Phase::Cutover).unwrap();
    client.save_documents(&old, "original", &inventory).unwrap();
    assert_eq!(manifest.apply(&client, &old, Action::Create, &|_, _| {}), Ok(Vec::new()));
    client.confirm(&old).unwrap();
    assert!(read_status(&cell).contains("takeover-unfinished"));
    cell.kill();
    cell.run();
    cell.all_nodes_up();
    assert!(read_status(&cell).contains("takeover-interrupted"));
    assert_eq!(cell.guests().len(), 0);

    let client = connect(&cell.home());
    client.record(&old, &Progress { failure: Some("no answer".into()), ..Progress::default() }).unwrap();
    client.confirm(&old).unwrap();
    assert!(read_status(&cell).contains("takeover-interrupted"), "a failure counts at once");
    let free = client.read_capacity().unwrap();
    let run = begin(&client, Phase::Cutover).unwrap();
    assert_eq!(manifest.apply(&client, &old, Action::Activate, &|_, _| {}), Err(CellError::Fenced));
    assert_eq!(client.load_documents(&run.journal, "original"), Ok(Some(inventory.clone())));
    for action in [Action::Create, Action::Verify, Action::Adopt, Action::Activate] {
        assert_eq!(manifest.apply(&client, &run, action, &|_, _| {}), Ok(Vec::new()), "{action:?}");
    }
    assert_eq!(cell.guests().len(), 3);
    assert_eq!(client.read_capacity().unwrap().vcpus, free.vcpus - 3);
    for (entry, presence) in manifest.check(&client).unwrap() {
        assert_eq!(presence, Presence::Present, "{}", entry.key);
    }
    let server = &inventory.of_kind(ItemKind::Server).next().unwrap().id;
    let entries = cell.operator_text(&["audit", "log", "--resource", server]).1;
    let creations = entries.lines().filter(|line| line.contains("import create") && line.contains("operator"));
    assert_eq!(creations.count(), 1, "{entries}");

    let run = begin(&client, Phase::Rollback).unwrap();
    assert!(matches!(manifest.apply(&client, &run, Action::Activate, &|_, _| {}), Err(CellError::Refused(_))));
    assert_eq!(manifest.apply(&client, &run, Action::Withdraw, &|_, _| {}), Ok(Vec::new()));
    client.close(&run).unwrap();
    assert_eq!(client.list_owned(&project.id()), Ok(Vec::new()));
    assert_eq!(client.load_documents(&run.journal, "original"), Ok(None));
    assert_eq!(client.read_capacity(), Ok(free));
    assert!(!read_status(&cell).contains("takeover-"));
    cell.audits_clean(Duration::from_secs(60));
}

#[test]
fn import_on_etcd_continues_on_another_control_host() {
    let [etcd_address, second_address] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut hosts = Hosts::create(&["--store", &format!("etcd:https://{etcd_address}")]);
    let _etcd = start_etcd(&hosts, &etcd_address);
    hosts.first();
    hosts.operator("first", &["config", "set", "volume.openstack_pools", POOL]);
    // One node, because the fake nodes of different hosts share no pool.
    hosts.join("n1", &hosts.token("first", "agent"), "n1");
    hosts.agent("n1", "n1");
    hosts.join("second", &hosts.token("first", "control"), "c2");
    hosts.serve("second", &["--rpc-listen", &second_address]);
    let inventory = collect_documents([SourceProject { servers: 2, ..SourceProject::default() }]);
    let options = Options::default();
    let manifest = Manifest::new(&inventory, &options);

    let client = connect_to(&hosts.home("first"), vec![second_address, hosts.rpc_address().to_owned()]);
    let run = begin(&client, Phase::Cutover).unwrap();
    client.save_documents(&run, "original", &inventory).unwrap();
    for action in [Action::Create, Action::Verify, Action::Adopt] {
        assert_eq!(manifest.apply(&client, &run, action, &|_, _| {}), Ok(Vec::new()), "{action:?}");
    }
    hosts.kill("second");
    assert_eq!(manifest.apply(&client, &run, Action::Activate, &|_, _| {}), Ok(Vec::new()));
    assert_eq!(client.load_documents(&run.journal, "original"), Ok(Some(inventory.clone())));
    client.record(&run, &Progress { is_finished: true, ..Progress::default() }).unwrap();
    let run = begin(&client, Phase::Commit).unwrap();
    assert_eq!(manifest.apply(&client, &run, Action::Commit, &|_, _| {}), Ok(Vec::new()));
    client.close(&run).unwrap();
    for server in inventory.of_kind(ItemKind::Server) {
        hosts.admin("first").reaches(&server.id, "ACTIVE");
    }
}

#[test]
fn committed_server_is_migrated_resized_and_backed_up() {
    let cell = Cell::start(2);
    cell.operator(&["config", "set", "volume.openstack_pools", POOL]);
    let inventory = collect_documents([SourceProject { servers: 1, ..SourceProject::default() }]);
    let options = Options::default();
    let manifest = Manifest::new(&inventory, &options);
    let client = connect(&cell.home());
    let run = begin(&client, Phase::Cutover).unwrap();
    for action in [Action::Create, Action::Verify, Action::Adopt, Action::Activate] {
        assert_eq!(manifest.apply(&client, &run, action, &|_, _| {}), Ok(Vec::new()), "{action:?}");
    }
    client.record(&run, &Progress { is_finished: true, ..Progress::default() }).unwrap();
    let run = begin(&client, Phase::Commit).unwrap();
    assert_eq!(manifest.apply(&client, &run, Action::Commit, &|_, _| {}), Ok(Vec::new()));
    client.close(&run).unwrap();

    let admin = cell.admin();
    let server = &inventory.of_kind(ItemKind::Server).next().unwrap().id;
    let path = format!("/compute/v2.1/servers/{server}/action");
    let read_host = || admin.reaches(server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].clone();
    let first_host = read_host();
    let migration = json!({ "os-migrateLive": { "host": null, "block_migration": false, "disk_over_commit": false } });
    admin.post(&path, &migration).is(202);
    assert_ne!(read_host(), first_host);
    let flavor = json!({ "flavor": { "id": "larger", "name": "larger", "vcpus": 2, "ram": 256, "disk": 2 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);
    admin.post(&path, &json!({ "resize": { "flavorRef": "larger" } })).is(202);
    admin.reaches(server, "VERIFY_RESIZE");
    admin.post(&path, &json!({ "confirmResize": null })).is(204);
    assert_eq!(admin.reaches(server, "ACTIVE")["flavor"]["id"], "larger");
    let backup = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } });
    admin.await_image(&admin.begin_image(server, &backup)).expect("it is complete");
    cell.audits_clean(Duration::from_secs(60));
}

#[test]
fn undo_restores_nothing_that_a_rollback_has_returned() {
    let cell = Cell::start(1);
    cell.operator(&["config", "set", "volume.openstack_pools", POOL]);
    cell.operator(&["config", "set", "network.physnets", &format!("{PHYSICAL_NETWORK}:br-lan")]);
    let project = SourceProject { servers: 1, has_gateway: true, ..SourceProject::default() };
    let inventory = collect_documents([project]);
    let options = Options::default();
    let manifest = Manifest::new(&inventory, &options);
    let client = connect(&cell.home());
    let admin = cell.admin();
    let cut_over = || {
        let run = begin(&client, Phase::Cutover).unwrap();
        for action in [Action::Create, Action::Verify, Action::Adopt, Action::Activate] {
            assert_eq!(manifest.apply(&client, &run, action, &|_, _| {}), Ok(Vec::new()), "{action:?}");
        }
        client.record(&run, &Progress { is_finished: true, ..Progress::default() }).unwrap();
    };
    let plan_undo = |id: &str| {
        let request = json!({ "undo": { "project_id": project.id(), "resources": [id] } });
        let plan = admin.post("/recycle-bin/v1/plans", &request).is(200).body;
        plan["plan"]["items"].as_array().unwrap().iter().find(|item| item["id"] == id).unwrap().clone()
    };
    let router = inventory.of_kind(ItemKind::Router).next().unwrap().id.as_str();
    let floating_ip = inventory.of_kind(ItemKind::FloatingIp).next().unwrap().id.as_str();
    let interface = inventory.of_kind(ItemKind::Port).find(|port| port.body["device_id"] == router).unwrap();

    cut_over();
    admin.delete(&format!("/network/v2.0/floatingips/{floating_ip}")).is(204);
    let path = format!("/network/v2.0/routers/{router}");
    let removal = json!({ "port_id": interface.id });
    admin.ask("PUT", &format!("{path}/remove_router_interface"), Some(&removal)).unwrap().is(200);
    admin.delete(&path).is(204);
    assert_eq!(plan_undo(router)["status"], "restore");

    let run = begin(&client, Phase::Rollback).unwrap();
    assert_eq!(plan_undo(router)["status"], "conflict");
    assert_eq!(manifest.apply(&client, &run, Action::Withdraw, &|_, _| {}), Ok(Vec::new()));
    client.close(&run).unwrap();
    for id in [router, floating_ip] {
        let item = plan_undo(id);
        assert!(item["reason"].to_string().contains("belongs to the source cloud"), "{item}");
    }

    // The entries neither block the ids and addresses of the next cutover, nor remove anything of it.
    cut_over();
    let (is_purged, output) = cell.operator_text(&["bin", "purge", "--project", &project.id(), "--yes"]);
    assert!(is_purged, "{output}");
    for (entry, presence) in manifest.check(&client).unwrap() {
        assert_eq!(presence, Presence::Present, "{}", entry.key);
    }
    cell.audits_clean(Duration::from_secs(60));
}
