//! Servers with more volumes than a transaction takes, and with volumes on emulated buses.

use std::time::Duration;

use cell_tests::{Cell, Client, Storage, until};
use serde_json::{Value, json};

const SERVERS: &str = "/compute/v2.1/servers";

fn set_quota(admin: &Client, volumes: usize) {
    let quota = json!({ "quota_set": { "volumes": volumes, "snapshots": -1, "gigabytes": -1 } });
    admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota)).expect("an answer").is(200);
}

fn map_blank(bus: Option<&str>) -> Value {
    json!({ "source_type": "blank", "destination_type": "volume", "volume_size": 1, "disk_bus": bus, "delete_on_termination": true })
}

/// A request whose last mapping is a boot volume from `image`.
fn build_request(admin: &Client, image: &str, mut mappings: Vec<Value>) -> Value {
    let mut root = map_blank(None);
    root["source_type"] = json!("image");
    root["uuid"] = json!(image);
    root["boot_index"] = json!(0);
    mappings.push(root);
    let mut body = admin.server("db");
    body["server"]["imageRef"] = json!("");
    body["server"]["block_device_mapping_v2"] = json!(mappings);
    body
}

fn create_image(admin: &Client, mut properties: Value) -> String {
    properties["disk_format"] = json!("raw");
    properties["container_format"] = json!("bare");
    let id = admin.post("/image/v2/images", &properties).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    admin.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(&[1; 512])).expect("an answer").is(204);
    id
}

fn create(admin: &Client, request: &Value, status: &str) -> String {
    let id = admin.post(SERVERS, request).is(202).text("/server/id");
    admin.reaches(&id, status);
    id
}

fn list_devices(admin: &Client, server: &str) -> Vec<Value> {
    let listed = admin.get(&format!("{SERVERS}/{server}/os-volume_attachments")).is(200).body;
    listed["volumeAttachments"].as_array().expect("a list").iter().map(|it| it["device"].clone()).collect()
}

fn count_volumes(admin: &Client) -> usize {
    admin.get("/volume/v3/volumes").is(200).body["volumes"].as_array().expect("a list").len()
}

fn assert_names(refusal: &Value, phrase: &str) {
    assert!(refusal.to_string().contains(phrase), "{refusal}");
}

#[test]
fn server_with_many_volumes_and_nics_takes_every_action() {
    const VOLUMES: usize = 34;
    let cell = Cell::start(2);
    let admin = cell.admin();
    let image = create_image(&admin, json!({}));
    let existing = Storage(cell.admin()).create(&json!({ "size": 1 }));
    let mut mappings = vec![map_blank(None); VOLUMES - 2];
    mappings.push(json!({ "source_type": "volume", "destination_type": "volume", "uuid": existing }));
    let mut request = build_request(&admin, &image, mappings);
    request["server"]["networks"] = json!(vec![request["server"]["networks"][0].clone(); 16]);

    // Neither a refusal nor a failure leaves a new volume, or holds the existing one.
    set_quota(&admin, VOLUMES - 1);
    admin.post(SERVERS, &request).is(403);
    set_quota(&admin, 2 * VOLUMES);
    let mut unplaceable = request.clone();
    unplaceable["os:scheduler_hints"] = json!({ "same_host": [existing] });
    let failed = create(&admin, &unplaceable, "ERROR");
    until("the boot is undone", Duration::from_secs(60), || {
        let left = (count_volumes(&admin), list_devices(&admin, &failed).len());
        if left == (1, 0) { Ok(()) } else { Err(format!("{left:?}")) }
    });

    let server = create(&admin, &request, "ACTIVE");
    let devices = list_devices(&admin, &server);
    assert_eq!((devices.len(), &devices[VOLUMES - 1]), (VOLUMES, &json!("/dev/vdah")));
    let flavor = json!({ "flavor": { "id": "larger", "name": "larger", "vcpus": 2, "ram": 512, "disk": 10 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);
    for (action, status) in [
        (json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } }), "ACTIVE"),
        (json!({ "resize": { "flavorRef": "larger" } }), "VERIFY_RESIZE"),
        (json!({ "revertResize": null }), "ACTIVE"),
        (json!({ "rebuild": { "imageRef": image } }), "ACTIVE"),
        (json!({ "shelve": null }), "SHELVED_OFFLOADED"),
        (json!({ "unshelve": null }), "ACTIVE"),
    ] {
        admin.server_action(&server, &action).is(202);
        admin.reaches(&server, status);
    }
    let actions = admin.get(&format!("{SERVERS}/{server}/os-instance-actions")).is(200).body;
    assert!(
        actions["instanceActions"].as_array().expect("a list").iter().all(|it| it["message"].is_null()),
        "{actions}"
    );

    // As dashboards do, the copy names the image in the mapping of its boot volume.
    let snapshot = admin.begin_image(&server, &json!({ "createImage": { "name": "all" } }));
    admin.await_image(&snapshot).expect("it is complete");
    let copy = create(&admin, &build_request(&admin, &snapshot, Vec::new()), "ACTIVE");
    assert_eq!(list_devices(&admin, &copy), devices);
    admin.delete(&format!("{SERVERS}/{copy}")).is(204);
    admin.vanishes(&copy);
    assert_eq!(count_volumes(&admin), VOLUMES + 1);
    cell.audits_clean(Duration::from_secs(60));
}

#[test]
fn sata_volumes_change_only_while_the_server_is_stopped() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(cell.admin());
    let old = create_image(&admin, json!({ "hw_disk_bus": "ide" }));
    let refused = admin.post(SERVERS, &build_request(&admin, &old, vec![map_blank(Some("ide")); 4])).is(400);
    assert_names(&refused.body, "takes 4 drives");
    let image = create_image(&admin, json!({ "hw_disk_bus": "sata", "hw_machine_type": "q35" }));
    let mappings = [None, Some("sata"), Some("ide")].map(map_blank).to_vec();
    let server = create(&admin, &build_request(&admin, &image, mappings), "ACTIVE");

    let volume = storage.create(&json!({ "size": 1 }));
    let attachments = format!("{SERVERS}/{server}/os-volume_attachments");
    let attach = || admin.post(&attachments, &json!({ "volumeAttachment": { "volumeId": volume } }));
    let detach = || admin.delete(&format!("{attachments}/{volume}"));
    let switch = |action: &str, status: &str| {
        admin.server_action(&server, &json!({ action: null })).is(202);
        admin.reaches(&server, status);
    };
    // A running server gets it on USB.
    storage.attach(&server, &volume);
    assert_eq!(list_devices(&admin, &server)[4], "/dev/sde");
    storage.detach(&server, &volume);
    switch("os-stop", "SHUTOFF");
    attach().is(200);
    switch("os-start", "ACTIVE");
    assert_eq!(list_devices(&admin, &server), ["/dev/sda", "/dev/sdb", "/dev/sdc", "/dev/sdd", "/dev/sde"]);
    assert_names(&attach().is(400).body, "already attached");
    assert_names(&detach().is(409).body, "Stop the server");
    switch("os-stop", "SHUTOFF");
    storage.detach(&server, &volume);
    assert_names(&detach().is(404).body, "is not attached");
}
