//! Servers return from the recycle bin with their state, NICs, volumes and key pairs.

use std::time::Duration;

use cell_tests::{Cell, Client, Guests, Hosts, Signal, signal, until};
use serde_json::{Value, json};

use crate::tenant::member;

const KEY_PAIRS: &str = "/compute/v2.1/os-keypairs";
const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB";
const SERVERS: &str = "/compute/v2.1/servers";
const WITHIN: Duration = Duration::from_secs(120);

pub(super) fn send(client: &Client, method: &str, path: &str, body: Option<&Value>) -> Value {
    let body = body.map(Value::to_string);
    let version = [("openstack-api-version", "compute 2.89")];
    let answer = client.send(method, path, &version, body.as_deref().map(str::as_bytes)).expect("a response");
    assert!(answer.status < 300, "{path}: {}", answer.body);
    answer.body
}

pub(super) fn boot(client: &Client, request: &Value) -> String {
    let id = send(client, "POST", SERVERS, Some(request))["server"]["id"].as_str().expect("an id").to_owned();
    client.reaches(&id, "ACTIVE");
    id
}

/// A request for a server that boots from a volume, and has `further` volumes. All are deleted with it.
pub(super) fn request_volume_backed(client: &Client, further: usize) -> Value {
    let mut request = client.server("database");
    let blank = json!({ "source_type": "blank", "destination_type": "volume", "volume_size": 1, "delete_on_termination": true });
    let mut mappings = vec![blank; further + 1];
    mappings[0]["source_type"] = json!("image");
    mappings[0]["boot_index"] = json!(0);
    mappings[0]["uuid"] = std::mem::replace(&mut request["server"]["imageRef"], json!(""));
    request["server"]["block_device_mapping_v2"] = json!(mappings);
    request
}

pub(super) fn delete(client: &Client, server: &str) {
    client.delete(&format!("{SERVERS}/{server}")).is(204);
    client.vanishes(server);
}

/// The API's view of a server, its volumes and its ports.
fn describe(client: &Client, server: &str) -> Value {
    let get = |part: &str| send(client, "GET", &format!("{SERVERS}/{server}{part}"), None);
    let mut shown = get("")["server"].take();
    shown["updated"].take();
    shown["attachments"] = get("/os-volume_attachments")["volumeAttachments"].take();
    let interfaces = get("/os-interface")["interfaceAttachments"].take();
    shown["ports"] =
        interfaces.as_array().expect("a list").iter().map(|it| json!([it["port_id"], it["tag"]])).collect();
    shown
}

/// Runs an undo, and returns its problems.
pub(super) fn undo(client: &Client, selection: Value) -> Value {
    let id = client.post("/recycle-bin/v1/undos", &json!({ "undo": selection })).is(202).text("/undo/id");
    until("the undo ends", WITHIN, || {
        let mut run = client.get(&format!("/recycle-bin/v1/undos/{id}")).is(200).body["undo"].take();
        if run["status"] == "running" { Err(run.to_string()) } else { Ok(run["problems"].take()) }
    })
}

pub(super) fn list_entries(client: &Client) -> Vec<Value> {
    client.get("/recycle-bin/v1/entries").is(200).body["entries"].as_array().expect("a list").clone()
}

fn operate(cell: &Cell, args: &[&str]) {
    let (is_done, output) = cell.operator_text(args);
    assert!(is_done, "{output}");
}

#[test]
fn servers_return_in_their_states() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    admin.lift_quotas();
    let group = json!({ "server_group": { "name": "tier", "policy": "soft-affinity" } });
    let group = send(&admin, "POST", "/compute/v2.1/os-server-groups", Some(&group))["server_group"]["id"].take();
    let mut request = admin.server("web");
    request["server"]["user_data"] = json!("aGVsbG8=");
    request["os:scheduler_hints"] = json!({ "group": group });
    let cases = [
        (json!({ "reboot": { "type": "HARD" } }), "ACTIVE", "ACTIVE"),
        (json!({ "os-stop": null }), "SHUTOFF", "SHUTOFF"),
        (json!({ "pause": null }), "PAUSED", "PAUSED"),
        (json!({ "suspend": null }), "SUSPENDED", "SHUTOFF"),
        (json!({ "rescue": {} }), "RESCUE", "ACTIVE"),
        (json!({ "migrate": null }), "VERIFY_RESIZE", "ACTIVE"),
        (json!({ "shelve": null }), "SHELVED_OFFLOADED", "SHELVED_OFFLOADED"),
    ];
    let deleted = cases.map(|(action, before, after)| {
        let server = boot(&admin, &request);
        send(&admin, "POST", &format!("{SERVERS}/{server}/action"), Some(&action));
        admin.reaches(&server, before);
        (describe(&admin, &server), server, after)
    });
    deleted.iter().for_each(|(_, server, _)| delete(&admin, server));
    admin.delete(&format!("/compute/v2.1/os-server-groups/{}", group.as_str().unwrap())).is(204);
    admin.delete("/compute/v2.1/flavors/1").is(202);
    cell.audits_clean(WITHIN);

    assert_eq!(undo(&admin, json!({ "since": "1h" })), json!([]));
    for (before, server, status) in &deleted {
        let after = describe(&admin, server);
        assert_eq!(after["status"], *status);
        assert_eq!(after["ports"], before["ports"]);
        assert!(before["status"] != *status || after == *before, "{before}\n{after}");
    }
    assert!(list_entries(&admin).is_empty());
    let [.., (_, shelved, _)] = &deleted;
    admin.server_action(shelved, &json!({ "unshelve": null }));
    admin.reaches(shelved, "ACTIVE");
    cell.audits_clean(WITHIN);
}

#[test]
fn detached_devices_return_to_their_positions() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    admin.lift_quotas();
    let quota = json!({ "quota_set": { "volumes": 12 } });
    admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota)).unwrap().is(200);
    // Its deletion takes two commands, several commits for volumes, and several for ports.
    let image = format!("/image/v2/images/{}", admin.server("")["server"]["imageRef"].as_str().unwrap());
    let patch = json!([{ "op": "add", "path": "/hw_qemu_guest_agent", "value": "yes" }]).to_string();
    let headers = [("content-type", "application/openstack-images-v2.1-json-patch")];
    admin.send("PATCH", &image, &headers, Some(patch.as_bytes())).unwrap().is(200);
    let mut request = request_volume_backed(&admin, 11);
    let network = request["server"]["networks"][0]["uuid"].clone();
    request["server"]["networks"] = (0..16).map(|nic| json!({ "uuid": network, "tag": format!("nic{nic}") })).collect();
    let server = boot(&admin, &request);
    let before = describe(&admin, &server);
    let port = before["ports"][1][0].as_str().unwrap();
    let volume = before["attachments"][1]["volumeId"].as_str().unwrap();
    for is_deleted in [false, true] {
        for path in [format!("os-interface/{port}"), format!("os-volume_attachments/{volume}")] {
            let path = format!("{SERVERS}/{server}/{path}");
            admin.delete(&path).is(202);
            until("it is detached", WITHIN, || if admin.get(&path).status == 404 { Ok(()) } else { Err(path.clone()) });
        }
        if is_deleted {
            delete(&admin, &server);
        }
        cell.audits_clean(WITHIN);
        assert_eq!(undo(&admin, json!({ "since": "1h" })), json!([]));
        assert_eq!(describe(&admin, &server), before);
        assert!(list_entries(&admin).is_empty());
    }

    delete(&admin, &server);
    let host = before["OS-EXT-SRV-ATTR:host"].as_str().unwrap();
    let service = admin.get(&format!("/compute/v2.1/os-services?host={host}")).is(200).body["services"][0].take();
    let disable = json!({ "host": host, "binary": service["binary"] });
    admin.ask("PUT", "/compute/v2.1/os-services/disable", Some(&disable)).unwrap().is(200);
    assert_eq!(undo(&admin, json!({ "resources": [server] })), json!([]));
    let after = describe(&admin, &server);
    assert_ne!(after["OS-EXT-SRV-ATTR:host"], host);
    assert_eq!(after["attachments"], before["attachments"]);
    delete(&admin, &server);
    cell.audits_clean(WITHIN);
}

#[test]
fn failed_restore_returns_to_the_bin() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let local = boot(&admin, &admin.server("local"));
    let volume_backed = boot(&admin, &request_volume_backed(&admin, 1));
    for key in ["volume.pools", "server.root_disk_pool"] {
        operate(&cell, &["config", "set", key, "shared"]);
    }
    let servers = [local, volume_backed, boot(&admin, &admin.server("pooled"))];
    let before = servers.each_ref().map(|server| describe(&admin, server));
    servers.iter().for_each(|server| delete(&admin, server));

    let broken = cell.home().join("agents/node-1/fake/broken-node-1");
    std::fs::write(&broken, "no KVM").unwrap();
    let problems = undo(&admin, json!({ "since": "1h" })).to_string();
    assert_eq!(problems.matches("is still in the recycle bin").count(), 3, "{problems}");
    assert!(admin.servers().is_empty());
    let await_exclusion = |is_expected| {
        until("the scheduler knows the result of the self-check", WITHIN, || {
            let (_, fit) = cell.operator_text(&["what-if", "--flavor", "1"]);
            if fit.contains("self-check failed") == is_expected { Ok(()) } else { Err(fit) }
        });
    };
    await_exclusion(true);
    std::fs::remove_file(broken).unwrap();
    await_exclusion(false);
    assert_eq!(undo(&admin, json!({ "since": "1h" })), json!([]));
    assert_eq!(servers.each_ref().map(|server| describe(&admin, server)), before);
    cell.audits_clean(WITHIN);

    servers.iter().for_each(|server| delete(&admin, server));
    let ports = admin.get("/network/v2.0/ports").is(200).body.to_string();
    assert!(before.iter().all(|it| !ports.contains(it["ports"][0][0].as_str().unwrap())), "{ports}");
    cell.purge_bin();
    // It would name the disks that remain without an entry.
    cell.audits_clean(WITHIN);
}

#[test]
fn stop_that_prepared_the_deletion_is_undone() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let server = boot(&admin, &admin.server("web"));
    let stop = admin.server_action(&server, &json!({ "os-stop": null })).request_id;
    admin.reaches(&server, "SHUTOFF");
    let action = admin.get(&format!("{SERVERS}/{server}/os-instance-actions/{stop}")).is(200);
    delete(&admin, &server);
    assert_eq!(undo(&admin, json!({ "since": action.text("/instanceAction/start_time") })), json!([]));
    assert_eq!(admin.show(&server).text("/server/status"), "ACTIVE");

    admin.server_action(&server, &json!({ "os-stop": null }));
    admin.reaches(&server, "SHUTOFF");
    admin.send("DELETE", &format!("{SERVERS}/{server}"), &[("user-agent", "Terraform/1.9.0")], None).unwrap().is(204);
    admin.vanishes(&server);
    assert_eq!(undo(&admin, json!({ "resources": [server] })), json!([]));
    assert_eq!(admin.show(&server).text("/server/status"), "ACTIVE");
}

/// The planned items of one kind.
fn plan(client: &Client, selection: Value, kind: &str) -> Vec<Value> {
    let planned = client.post("/recycle-bin/v1/plans", &json!({ "undo": selection })).is(200).body;
    planned["plan"]["items"].as_array().expect("a list").iter().filter(|item| item["kind"] == kind).cloned().collect()
}

#[test]
fn lost_boot_volume_is_a_conflict() {
    let mut hosts = Hosts::init();
    hosts.join("node", &hosts.token("first", "agent"), "n1");
    hosts.agent("node", "n1");
    let admin = hosts.admin("first");
    let mut request = request_volume_backed(&admin, 0);
    request["server"]["block_device_mapping_v2"][0]["delete_on_termination"] = json!(false);
    let server = boot(&admin, &request);
    delete(&admin, &server);
    let plan_server = || plan(&admin, json!({ "resources": [server] }), "server").remove(0);
    assert_eq!(plan_server()["status"], "restore");

    hosts.kill("node");
    hosts.operator("first", &["node", "remove", "n1", "--force"]);
    let item = plan_server();
    assert_eq!(item["status"], "conflict");
    assert!(item["reason"].to_string().contains("is lost: its host was removed"), "{item}");
}

#[test]
fn lost_root_disk_is_a_conflict_for_tenants_only() {
    let guests = Guests::start(Cell::of_guests());
    let ann = member(&guests.admin);
    let server = boot_with_key(&ann, "laptop");
    let node = guests.cell.path("agents/node-1");
    let disk = node.join("guests").join(&server).join("disk.qcow2");
    let moved = guests.cell.path("moved.qcow2");
    let process = guests.machine.process(&server);
    std::fs::rename(disk, &moved).unwrap();
    // The automatic restart detects the loss.
    signal(process, Signal::KILL);
    ann.reaches(&server, "ERROR");
    delete(&ann, &server);

    let selection = json!({ "resources": [server], "project_id": ann.project });
    let item = plan(&ann, selection.clone(), "server").remove(0);
    assert_eq!(item["status"], "conflict");
    assert!(item["reason"].to_string().contains("had lost its root disk"), "{item}");

    std::fs::rename(moved, node.join("retained").join(&server).join("disk.qcow2")).unwrap();
    assert_eq!(undo(&guests.admin, selection), json!([]));
    ann.reaches(&server, "ACTIVE");
}

fn import_key(client: &Client, name: &str, public_key: &str) {
    client.post(KEY_PAIRS, &json!({ "keypair": { "name": name, "public_key": public_key } })).is(200);
}

fn delete_key(client: &Client, name: &str) {
    client.delete(&format!("{KEY_PAIRS}/{name}")).is(202);
}

/// Imports a key pair, and creates a server with it.
fn boot_with_key(client: &Client, name: &str) -> String {
    import_key(client, name, PUBLIC_KEY);
    let image = client.get("/image/v2/images?name=tiny").is(200).text("/images/0/id");
    let server = json!({ "name": "web", "flavorRef": "1", "imageRef": image, "networks": "none", "key_name": name });
    boot(client, &json!({ "server": server }))
}

#[test]
fn key_pair_returns_only_with_its_server() {
    let cell = Cell::start(1);
    let ann = member(&cell.admin());
    let long_name = "k".repeat(255);
    let names = ["early", long_name.as_str(), "revoked"];
    let [early, late, _running] = names.map(|name| boot_with_key(&ann, name));
    let show_keys = || names.map(|name| ann.get(&format!("{KEY_PAIRS}/{name}")).body["keypair"].clone());
    let mut expected = show_keys();
    import_key(&ann, "unused", PUBLIC_KEY);
    delete_key(&ann, "unused");
    assert!(list_entries(&ann).is_empty());
    delete_key(&ann, "revoked");
    delete_key(&ann, "early");
    delete(&ann, &early);
    delete(&ann, &late);
    delete_key(&ann, &long_name);

    assert_eq!(plan(&ann, json!({ "resources": ["early"] }), "key pair")[0]["status"], "skipped");
    let planned = plan(&ann, json!({ "since": "1h" }), "key pair");
    assert_eq!(Vec::from_iter(planned.iter().map(|item| item["status"].clone())), ["restore", "restore", "skipped"]);
    assert_eq!(undo(&ann, json!({ "resources": [early] })), json!([]));
    assert_eq!(show_keys().map(|pair| pair.is_object()), [true, false, false]);
    operate(&cell, &["undo", "--project", &ann.project, "--since", "1h", "--yes"]);
    expected[2] = Value::Null;
    assert_eq!(show_keys(), expected);
    assert_eq!(list_entries(&ann).len(), 1);
    cell.audits_clean(WITHIN);
}

#[test]
fn key_pair_restore_obeys_rights_quota_and_newer_keys() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let user = json!({ "user": { "name": "bob", "password": "Secret-1" } });
    let user = admin.post("/identity/v3/users", &user).is(201).text("/user/id");
    let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
    send(&admin, "PUT", &format!("/identity/v3/projects/{}/users/{user}/roles/{role}", ann.project), None);
    let bob = admin.login("bob", "Secret-1", "blue");
    let server = boot_with_key(&bob, "key");
    delete(&bob, &server);
    delete_key(&bob, "key");
    let selection = json!({ "since": "1h", "project_id": bob.project });
    let plan_key = |client: &Client| plan(client, selection.clone(), "key pair")[0]["status"].clone();
    assert_eq!([&bob, &admin, &ann].map(plan_key), ["restore", "restore", "skipped"]);

    let quotas = format!("/compute/v2.1/os-quota-sets/{}", bob.project);
    for (quota, status) in [("instances", "skipped"), ("key_pairs", "conflict")] {
        send(&admin, "PUT", &quotas, Some(&json!({ "quota_set": { quota: 0 } })));
        assert_eq!(plan_key(&bob), status, "{quota}");
        send(&admin, "PUT", &quotas, Some(&json!({ "quota_set": { quota: 1 } })));
    }

    let newer = PUBLIC_KEY.replace("AQEB", "BwcH");
    import_key(&bob, "key", &newer);
    assert_eq!(plan_key(&bob), "conflict");
    assert_eq!(undo(&bob, selection.clone()), json!([]));
    assert_eq!(bob.get(&format!("{KEY_PAIRS}/key")).is(200).text("/keypair/public_key"), newer);

    delete(&bob, &server);
    admin.delete(&format!("/identity/v3/users/{user}")).is(204);
    assert_eq!(plan_key(&admin), "conflict");
    cell.audits_clean(WITHIN);
}
