//! A server backup is one image, from which one request restores all disks.

use cell_tests::{Cell, Client, Storage};
use serde_json::{Value, json};

fn create(admin: &Client, name: &str, image: Option<&str>) -> String {
    let mut body = admin.server(name);
    if let Some(image) = image {
        body["server"]["imageRef"] = json!(image);
    }
    let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");
    id
}

fn list(admin: &Client, collection: &str) -> Vec<Value> {
    let listed = admin.get(&format!("/volume/v3/{collection}/detail")).is(200).body;
    listed[collection].as_array().cloned().expect("a list")
}

/// The names and sizes of a server's volumes, in the order of their devices.
fn volumes_of(admin: &Client, server: &str) -> Vec<(Value, Value)> {
    let mut volumes = list(admin, "volumes");
    volumes.retain(|volume| volume["attachments"][0]["server_id"] == server);
    volumes.sort_by_key(|volume| volume["attachments"][0]["device"].to_string());
    volumes.iter().map(|volume| (volume["name"].clone(), volume["size"].clone())).collect()
}

#[test]
fn server_backup_is_restored_and_deleted_as_a_whole() {
    let cell = Cell::start(1);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let server = create(&admin, "db", None);
    for (name, size) in [("data", 2), ("log", 1)] {
        storage.attach(&server, &storage.create(&json!({ "name": name, "size": size })));
    }
    let request = json!({ "createBackup": { "name": "monday", "backup_type": "daily", "rotation": 2 } });
    let image = admin.begin_image(&server, &request);
    assert!(admin.await_image(&image).expect("it is complete")["size"].as_u64() > Some(0), "it has the root disk");

    let parts = list(&admin, "backups");
    assert_eq!(parts.iter().map(|part| &part["status"]).collect::<Vec<_>>(), ["available"; 2]);
    let refused = admin.delete(&format!("/volume/v3/backups/{}", parts[0]["id"].as_str().expect("an id"))).is(400);
    assert!(refused.body.to_string().contains(&image), "{}", refused.body);

    let restored = create(&admin, "restored", Some(&image));
    assert_eq!(volumes_of(&admin, &restored), [(json!("data"), json!(2)), (json!("log"), json!(1))]);

    let quota = json!({ "quota_set": { "backups": 3 } });
    let quota = admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota));
    quota.expect("an answer").is(200);
    admin.post(&format!("/compute/v2.1/servers/{server}/action"), &request).is(403);

    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    assert_eq!(list(&admin, "backups"), [Value::Null; 0]);
    cell.audits_clean(std::time::Duration::from_secs(60));
}

fn back_up(admin: &Client, server: &str) -> String {
    let image =
        admin.begin_image(server, &json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } }));
    admin.await_image(&image).expect("it is complete");
    image
}

#[test]
fn backup_of_a_root_disk_is_not_a_volume_backup_for_its_tenant() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let server = create(&admin, "web", None);
    let quota = json!({ "quota_set": { "backups": 0, "backup_gigabytes": 0, "volumes": 0, "gigabytes": 0 } });
    admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota)).expect("an answer").is(200);
    back_up(&admin, &server);
    let image = back_up(&admin, &server);
    for collection in ["volumes", "snapshots", "backups"] {
        assert_eq!(list(&admin, collection), [Value::Null; 0]);
    }
    restore(&admin, &image);
    admin.server_action(&server, &roll_back_request(&image)).is(202);
    admin.reaches(&server, "ACTIVE");
    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    cell.purge_bin();
    cell.audits_clean(std::time::Duration::from_secs(60));
}

#[test]
fn server_backup_attaches_its_root_volume() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(cell.admin());
    let mut request = admin.server("web");
    let image = std::mem::replace(&mut request["server"]["imageRef"], json!(""));
    request["server"]["block_device_mapping_v2"] = json!([
        { "source_type": "image", "uuid": image, "destination_type": "volume", "volume_size": 3, "boot_index": 0 }
    ]);
    let server = admin.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    let backup = back_up(&admin, &server);
    let path = format!("/compute/v2.1/servers/{server}/os-volume_attachments");
    let attached = admin.post(&path, &json!({ "volumeAttachment": { "volumeId": backup.to_uppercase() } })).is(200);
    storage.becomes("volume", &attached.text("/volumeAttachment/volumeId"), "in-use");
    assert_eq!(volumes_of(&admin, &server)[1].1, 3);

    let project = admin.post("/identity/v3/projects", &json!({ "project": { "name": "other" } })).is(201);
    let user =
        admin.post("/identity/v3/users", &json!({ "user": { "name": "other", "password": "Secret-1" } })).is(201);
    let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
    let grant = format!("projects/{}/users/{}/roles/{role}", project.text("/project/id"), user.text("/user/id"));
    admin.ask("PUT", &format!("/identity/v3/{grant}"), None).expect("an answer").is(204);
    let member = cell.anonymous().login("other", "Secret-1", "other");
    let mut request = admin.server("foreign");
    let network = member.post("/network/v2.0/networks", &json!({ "network": {} })).is(201).text("/network/id");
    let subnet = json!({ "subnet": { "network_id": network, "ip_version": 4, "cidr": "10.9.0.0/24" } });
    member.post("/network/v2.0/subnets", &subnet).is(201);
    request["server"]["networks"] = json!([{ "uuid": network }]);
    let foreign = member.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
    member.reaches(&foreign, "ACTIVE");
    let path = format!("/compute/v2.1/servers/{foreign}/os-volume_attachments");
    member.post(&path, &json!({ "volumeAttachment": { "volumeId": backup } })).is(404);
}

/// Sends a request without a flavor, networks or groups.
fn restore(admin: &Client, image: &str) -> String {
    let request = json!({ "server": { "name": "restored", "imageRef": image } });
    let id = admin.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");
    id
}

fn roll_back_request(image: &str) -> Value {
    json!({ "rebuild": { "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } } })
}

fn ports_of(admin: &Client, server: &str) -> Vec<Value> {
    admin.get(&format!("/network/v2.0/ports?device_id={server}")).is(200).body["ports"]
        .as_array()
        .cloned()
        .expect("a list")
}

fn groups_of(admin: &Client, server: &str) -> Vec<String> {
    let mut groups: Vec<String> =
        ports_of(admin, server).iter().map(|port| port["security_groups"].to_string()).collect();
    groups.sort();
    groups
}

#[test]
fn restore_has_the_configuration_and_no_more_access() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    admin.post("/compute/v2.1/os-keypairs", &json!({ "keypair": { "name": "laptop" } })).is(200);
    let mut request = admin.server("db");
    request["server"]["key_name"] = json!("laptop");
    request["server"]["metadata"] = json!({ "role": "db" });
    let network = request["server"]["networks"][0].clone();
    request["server"]["networks"] = json!([network, network]);
    let server = admin.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    let group = admin
        .post("/network/v2.0/security-groups", &json!({ "security_group": { "name": "db" } }))
        .is(201)
        .text("/security_group/id");
    for (port, groups) in ports_of(&admin, &server).iter().zip([json!([group]), json!([])]) {
        let path = format!("/network/v2.0/ports/{}", port["id"].as_str().expect("an id"));
        admin.ask("PUT", &path, Some(&json!({ "port": { "security_groups": groups } }))).expect("an answer").is(200);
    }
    let image = back_up(&admin, &server);
    admin.delete("/compute/v2.1/os-keypairs/laptop").is(202);

    let restored = restore(&admin, &image);
    let [original, copy] =
        [&server, &restored].map(|id| admin.get(&format!("/compute/v2.1/servers/{id}")).is(200).body);
    for attribute in ["flavor", "key_name", "metadata"] {
        assert_eq!(copy["server"][attribute], original["server"][attribute]);
    }
    assert_eq!(groups_of(&admin, &restored), [json!([group]).to_string(), "[]".to_owned()]);
    admin.post(&format!("/compute/v2.1/servers/{restored}/action"), &roll_back_request(&image)).is(400);
}

#[test]
fn server_with_more_volumes_than_a_commit_is_restored() {
    const VOLUMES: usize = 26;
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(cell.admin());
    let quota = json!({ "quota_set": { "volumes": 100 } });
    admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota)).expect("an answer").is(200);
    let scsi = json!({ "disk_format": "raw", "container_format": "bare", "hw_disk_bus": "scsi", "hw_scsi_model": "virtio-scsi" });
    let scsi = admin.post("/image/v2/images", &scsi).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    admin.send("PUT", &format!("/image/v2/images/{scsi}/file"), &octets, Some(&[1; 512])).expect("an answer").is(204);
    let server = create(&admin, "db", Some(&scsi));
    for number in 0..VOLUMES {
        storage.attach(&server, &storage.create(&json!({ "name": format!("data-{number}"), "size": 1 })));
    }
    let volumes = volumes_of(&admin, &server);
    let image = back_up(&admin, &server);
    assert_eq!(volumes_of(&admin, &restore(&admin, &image)), volumes);

    admin.post(&format!("/compute/v2.1/servers/{server}/action"), &roll_back_request(&image)).is(202);
    admin.reaches(&server, "ACTIVE");
    assert_eq!(admin.get(&format!("/compute/v2.1/servers/{server}")).text("/server/image/id"), image);
    assert_eq!(volumes_of(&admin, &server), volumes);

    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    assert_eq!(list(&admin, "backups"), [Value::Null; 0]);
    cell.audits_clean(std::time::Duration::from_secs(60));
}
