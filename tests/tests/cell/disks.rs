//! A server's own disks: ephemeral and swap disks, block device mappings, and root disks in a pool.

use std::time::Duration;

use cell_tests::{Answer, Cell, Client, Storage, until};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(60);

fn create_flavor(admin: &Client, id: &str, disk: u64, ephemeral: u64) {
    let flavor = json!({
        "id": id, "name": id, "vcpus": 1, "ram": 256, "disk": disk, "OS-FLV-EXT-DATA:ephemeral": ephemeral, "swap": 64,
    });
    admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
}

/// Requests a server, with these members in place of the usual ones.
fn create(admin: &Client, members: &Value) -> Answer {
    let mut body = admin.server("it");
    body["server"].as_object_mut().expect("an object").extend(members.as_object().cloned().unwrap_or_default());
    admin.post("/compute/v2.1/servers", &body)
}

fn build(admin: &Client, members: &Value) -> String {
    let server = create(admin, members).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    server
}

/// Runs an action, and waits until it has succeeded with this status.
fn run(admin: &Client, server: &str, action: &Value, status: &str) -> Value {
    let answer = admin.post(&format!("/compute/v2.1/servers/{server}/action"), action);
    assert!(answer.status < 300, "{action}: {}", answer.body);
    let shown = until("the server has no task state", SOON, || {
        let shown = admin.show(server).is(200).body["server"].clone();
        if shown["OS-EXT-STS:task_state"].is_null() { Ok(shown) } else { Err(shown.to_string()) }
    });
    let actions = admin.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).is(200).body;
    assert_eq!(
        (&shown["status"], &actions["instanceActions"][0]["message"]),
        (&json!(status), &Value::Null),
        "{action}"
    );
    shown
}

/// The device names and ids of a server's volumes, by name.
fn attachments(admin: &Client, server: &str) -> Vec<(String, String)> {
    let all = admin.get(&format!("/compute/v2.1/servers/{server}/os-volume_attachments")).is(200).body;
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let all = all["volumeAttachments"].as_array().expect("a list").iter();
    let mut all: Vec<_> = all.map(|it| (text(&it["device"]), text(&it["volumeId"]))).collect();
    all.sort();
    all
}

fn devices(admin: &Client, server: &str) -> Vec<String> {
    attachments(admin, server).into_iter().map(|(device, _)| device).collect()
}

#[test]
fn usual_block_device_mappings_build_servers() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    create_flavor(&admin, "scratch", 1, 2);
    let image = admin.server("")["server"]["imageRef"].clone();
    let local = |format: &str, size: u64| json!({ "source_type": "blank", "destination_type": "local", "guest_format": format, "volume_size": size });
    let volume = |boot_index: i32| json!({ "source_type": "blank", "destination_type": "volume", "volume_size": 1, "boot_index": boot_index });
    let from_image = |destination: &str, boot_index: i32, device_type: &str| {
        json!({
            "source_type": "image", "destination_type": destination, "uuid": image, "volume_size": 1,
            "boot_index": boot_index, "device_type": device_type, "guest_format": "ext4",
        })
    };
    let with = |disks: Value| json!({ "flavorRef": "scratch", "block_device_mapping_v2": disks });

    let plain = build(&admin, &with(json!([from_image("local", 0, "disk"), volume(1)])));
    assert_eq!(devices(&admin, &plain), ["/dev/vdd"], "the ephemeral and swap disks come first");
    let divided = [from_image("volume", 0, "disk"), local("XFS", 1), local("ext4", 1), local("swap", 32), volume(-1)];
    assert_eq!(devices(&admin, &build(&admin, &with(json!(divided)))), ["/dev/vda", "/dev/vde"]);
    for (disks, cause) in [
        (json!([local("ext4", 3)]), "2 GiB of ephemeral space"),
        (json!([local("swap", 65)]), "64 MiB of swap"),
        (json!([local("zfs", 1)]), "guest_format"),
        (json!([volume(1), volume(1)]), "boot_index 1"),
        (json!([from_image("volume", 0, "cdrom")]), "needs a disk volume"),
        (json!([volume(0)]), "ISO image"),
    ] {
        let refusal = create(&admin, &with(disks)).is(400).text("/badRequest/message");
        assert!(refusal.contains(cause), "{refusal}");
    }
    admin.post(&format!("/compute/v2.1/servers/{plain}/action"), &json!({ "resize": { "flavorRef": "2" } })).is(400);

    for (disk, cdrom) in [(0, 1), (1, 0)] {
        let installed = build(&admin, &with(json!([volume(disk), from_image("volume", cdrom, "CDROM")])));
        assert_eq!(devices(&admin, &installed), ["/dev/sr0", "/dev/vda"]);
        let (_, cdrom) = attachments(&admin, &installed).remove(0);
        Storage(admin.clone()).detach(&installed, &cdrom);
        let insertion = json!({ "volumeAttachment": { "volumeId": cdrom, "device": "/dev/cdrom" } });
        let inserted =
            admin.post(&format!("/compute/v2.1/servers/{installed}/os-volume_attachments"), &insertion).is(200);
        assert_eq!(inserted.text("/volumeAttachment/device"), "/dev/sr0");
        Storage(admin.clone()).becomes("volume", &cdrom, "in-use");
        admin.post(&format!("/compute/v2.1/servers/{installed}/action"), &json!({ "ejectImage": null })).is(409);
        run(&admin, &installed, &json!({ "os-stop": null }), "SHUTOFF");
        Storage(admin.clone()).detach(&installed, &cdrom);
        run(&admin, &installed, &json!({ "os-start": null }), "ACTIVE");
    }
    cell.audits_clean(SOON);
}

#[test]
fn image_of_a_server_that_was_installed_from_a_cdrom_boots() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let image = admin.server("")["server"]["imageRef"].clone();
    let blank = json!({ "source_type": "blank", "destination_type": "volume", "volume_size": 1, "boot_index": 0 });
    let cdrom = json!({
        "source_type": "image", "destination_type": "volume", "uuid": image, "volume_size": 1, "boot_index": 1,
        "device_type": "cdrom",
    });
    let installed = build(&admin, &json!({ "block_device_mapping_v2": [blank, cdrom] }));
    let copy = admin.begin_image(&installed, &json!({ "createImage": { "name": "installed" } }));
    admin.await_image(&copy).expect("it is complete");
    assert_eq!(devices(&admin, &build(&admin, &json!({ "imageRef": copy }))), ["/dev/sr0", "/dev/vda"]);
}

#[test]
fn iso_image_with_a_blank_root_volume_is_a_cdrom() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let mut content = vec![0; 1 << 16];
    content[16 * 2048 + 1..][..5].copy_from_slice(b"CD001");
    let new = json!({ "name": "installer", "disk_format": "iso", "container_format": "bare" });
    let iso = admin.post("/image/v2/images", &new).is(201).text("/id");
    let (path, octets) = (format!("/image/v2/images/{iso}/file"), [("content-type", "application/octet-stream")]);
    admin.send("PUT", &path, &octets, Some(&content)).expect("an answer").is(204);

    let blank = json!({ "source_type": "blank", "destination_type": "volume", "volume_size": 2, "boot_index": 0 });
    let server = build(&admin, &json!({ "imageRef": iso, "block_device_mapping_v2": [blank] }));
    assert_eq!(devices(&admin, &server), ["/dev/sr0", "/dev/vda"]);
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    let left = admin.get("/volume/v3/volumes/detail").is(200).body["volumes"].clone();
    assert_eq!(
        (left.as_array().map(Vec::len), &left[0]["size"]),
        (Some(1), &json!(2)),
        "only the installed disk stays"
    );
}

#[test]
fn root_disk_in_a_pool_is_hidden_through_every_action() {
    let cell = Cell::start(2);
    for key in ["volume.pools", "server.root_disk_pool"] {
        let (is_set, output) = cell.operator_text(&["config", "set", key, "shared"]);
        assert!(is_set, "{output}");
    }
    let admin = cell.admin();
    create_flavor(&admin, "small", 1, 1);
    create_flavor(&admin, "large", 3, 2);
    let image = admin.server("")["server"]["imageRef"].clone();
    // Servers that are placed together use a reservation.
    create(&admin, &json!({ "flavorRef": "small", "min_count": 2, "max_count": 2 })).is(202);
    let all: Vec<String> = admin.servers().iter().map(|it| it["id"].as_str().expect("an id").to_owned()).collect();
    let it = &all[0];
    for server in &all {
        admin.reaches(server, "ACTIVE");
    }
    let shown = admin.show(it).is(200).body["server"].clone();
    assert_eq!((&shown["image"]["id"], &shown["os-extended-volumes:volumes_attached"]), (&image, &json!([])));
    assert!(attachments(&admin, it).is_empty());
    assert_eq!(admin.get("/volume/v3/volumes?all_tenants=1").is(200).body["volumes"], json!([]));
    assert_eq!(admin.get("/volume/v3/limits").is(200).body["limits"]["absolute"]["totalGigabytesUsed"], 0);
    let claims = admin.get(&format!("/placement/allocations/{it}")).is(200).body;
    let claim = claims["allocations"].as_object().and_then(|all| all.values().next()).expect("a claim");
    assert_eq!(claim["resources"]["DISK_GB"], 2, "only the ephemeral and swap disks are on the host");

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": false, "disk_over_commit": false } });
    assert_ne!(run(&admin, it, &live, "ACTIVE")["OS-EXT-SRV-ATTR:host"], shown["OS-EXT-SRV-ATTR:host"]);
    for (action, status) in [
        (json!({ "resize": { "flavorRef": "large" } }), "VERIFY_RESIZE"),
        (json!({ "revertResize": null }), "ACTIVE"),
        (json!({ "rebuild": { "imageRef": image } }), "ACTIVE"),
        (json!({ "rescue": null }), "RESCUE"),
        (json!({ "unrescue": null }), "ACTIVE"),
        (json!({ "shelve": null }), "SHELVED_OFFLOADED"),
        (json!({ "unshelve": null }), "ACTIVE"),
        (json!({ "createImage": { "name": "copy" } }), "ACTIVE"),
        (json!({ "shelve": null }), "SHELVED_OFFLOADED"),
    ] {
        assert_eq!(run(&admin, it, &action, status)["image"]["id"], image);
    }
    let copy = admin.get("/image/v2/images?name=copy").is(200).body["images"][0].clone();
    assert!(copy["status"] == "active" && copy["size"].as_u64() > Some(0), "{copy}");
    for server in &all {
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        admin.vanishes(server);
    }
    cell.settles_empty(SOON);
}

/// Creates the volume type `secret`, whose volumes are encrypted.
fn create_encrypted_type(admin: &Client) {
    admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "secret" } })).is(200);
    admin.post("/volume/v3/types/secret/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);
}

#[test]
fn volume_from_an_encrypted_backup_can_be_cloned() {
    let cell = Cell::start(1);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    create_encrypted_type(&admin);
    let (server, volume) = (build(&admin, &json!({})), storage.create(&json!({ "size": 1, "volume_type": "secret" })));
    storage.attach(&server, &volume);
    let restored = storage.restore(&storage.back_up(&volume), None);
    storage.attach(&server, &restored);
    let clone = storage.create(&json!({ "size": 1, "source_volid": restored }));
    assert_eq!(storage.becomes("volume", &clone, "available")["encrypted"], true);
}

#[test]
fn mapping_of_a_snapshot_honours_its_volume_type() {
    let cell = Cell::start(1);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    create_encrypted_type(&admin);
    admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "gold" } })).is(200);
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&build(&admin, &json!({})), &volume);
    let snapshot = storage.snapshot(&volume);
    let create_with = |volume_type: &str| {
        let mut body = admin.server("copy");
        body["server"]["networks"] = json!("none");
        body["server"]["block_device_mapping_v2"] = json!([
            { "source_type": "snapshot", "destination_type": "volume", "uuid": snapshot, "volume_type": volume_type },
        ]);
        let (version, body) = ([("OpenStack-API-Version", "compute 2.67")], body.to_string());
        admin.send("POST", "/compute/v2.1/servers", &version, Some(body.as_bytes())).expect("an answer")
    };
    let refusal = create_with("secret").is(400).text("/badRequest/message");
    assert!(refusal.contains("is not encrypted"), "{refusal}");
    let server = create_with("gold").is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    let (_, copy) = attachments(&admin, &server).remove(0);
    assert_eq!(storage.becomes("volume", &copy, "in-use")["volume_type"], "gold");
}
