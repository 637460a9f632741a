//! Servers whose disks a snapshot or a backup has made volumes.

use std::process::Command;

use cell_tests::{Cell, Guests};
use serde_json::{Value, json};

const USER_DATA: &str = "#!/bin/sh\necho 'chmod 666 /dev/vdb' >> /lib/tiny/boot; chmod 666 /dev/vdb\n";
/// Prints the sectors of both disks, and the mark on each.
const REPORT: &str = "echo $(cat /sys/block/vd[ab]/size mark) $(dd if=/dev/vdb count=1 2> /dev/null | strings)";

#[test]
fn resize_is_reverted_after_a_snapshot() {
    let mut guests = Guests::start(Cell::of_guests_on(2));
    let admin = guests.admin.clone();
    for (id, gib) in [("small", 1), ("large", 2)] {
        let flavor =
            json!({ "id": id, "name": id, "vcpus": 1, "ram": 256, "disk": gib, "OS-FLV-EXT-DATA:ephemeral": gib });
        admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    }
    let mut body = guests.server("web", USER_DATA);
    body["server"]["flavorRef"] = json!("small");
    let server = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.servers.push(server.clone());
    let host = admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].take();
    let address = guests.address(&server);
    let run =
        |command: &str| guests.ssh_output(&address, &format!("until [ -w /dev/vdb ]; do sleep 0.1; done; {command}"));
    let mark = |text: &str| run(&format!("echo {text} | tee mark | dd of=/dev/vdb conv=sync,fsync 2> /dev/null; sync"));
    let act = |action: Value, status: &str| {
        assert!(admin.post(&format!("/compute/v2.1/servers/{server}/action"), &action).status < 300);
        admin.reaches(&server, status)["OS-EXT-SRV-ATTR:host"].take()
    };
    mark("first");
    let image = admin.begin_image(&server, &json!({ "createSnapshot": { "name": "before" } }));
    admin.await_image(&image).expect("it is complete");

    let node = host.as_str().expect("a name");
    for (text, is_elsewhere) in [("here", false), ("elsewhere", true)] {
        mark(text);
        let set_status = |verb: &str| {
            let request = json!({ "host": node, "binary": "nova-compute" });
            admin.ask("PUT", &format!("/compute/v2.1/os-services/{verb}"), Some(&request)).expect("an answer").is(200);
        };
        set_status(if is_elsewhere { "disable" } else { "enable" });
        assert_eq!(act(json!({ "resize": { "flavorRef": "large" } }), "VERIFY_RESIZE") != host, is_elsewhere);
        set_status("enable");
        assert_eq!(run(REPORT), format!("4194304 4194304 {text} {text}"));
        mark("resized");
        assert_eq!(act(json!({ "revertResize": null }), "ACTIVE"), host);
        assert_eq!(run(REPORT), format!("2097152 2097152 {text} {text}"));
    }
    act(json!({ "resize": { "flavorRef": "large" } }), "VERIFY_RESIZE");
    mark("confirmed");
    act(json!({ "confirmResize": null }), "ACTIVE");
    assert_eq!(run(REPORT), "4194304 4194304 confirmed confirmed");
    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    guests.end_empty();
}

#[test]
fn incremental_backup_of_a_root_disk_is_an_image_like_any_other() {
    let mut guests = Guests::start(Cell::of_guests());
    let admin = guests.admin.clone();
    let server = guests.create("web", "");
    admin.reaches(&server, "ACTIVE");
    let address = guests.address(&server);
    let blobs = guests.cell.home().join("images/blobs");
    let measure_blobs = || -> u64 {
        let files = std::fs::read_dir(&blobs).expect("a directory").flatten();
        files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    };
    let back_up = |command: &str| {
        guests.ssh_output(&address, &format!("{command}; sync"));
        let before = measure_blobs();
        let request = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 5 } });
        let id = admin.begin_image(&server, &request);
        let image = admin.await_image(&id).expect("it is complete");
        (id, image, measure_blobs() - before)
    };
    let (first, _, full_bytes) = back_up("head -c 8000000 /dev/urandom > data");
    let (second, image, added_bytes) = back_up("echo later > mark");
    assert!(added_bytes < full_bytes / 8, "{added_bytes} bytes after {full_bytes}");
    let checksum = guests.ssh_output(&address, "cat data mark | md5sum");
    admin.delete(&format!("/image/v2/images/{first}")).is(204);
    guests.cell.purge_bin();

    let file = guests.cell.dir().join("backup.qcow2");
    admin.download(&format!("/image/v2/images/{second}/file"), &file);
    let content = std::fs::read(&file).expect("it was saved");
    assert_eq!(image["size"], content.len());
    assert!(Command::new("qemu-img").args(["check", "-f", "qcow2"]).arg(&file).status().expect("it runs").success());
    let formats = json!({ "disk_format": image["disk_format"], "container_format": "bare" });
    let uploaded = admin.post("/image/v2/images", &formats).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    let path = format!("/image/v2/images/{uploaded}/file");
    admin.send("PUT", &path, &octets, Some(&content)).expect("an answer").is(204);

    let volume = json!([{ "boot_index": 0, "source_type": "image", "destination_type": "volume", "uuid": second,
        "volume_size": 1, "delete_on_termination": true }]);
    for (image, mappings) in [(uploaded.as_str(), json!([])), (&second, json!([])), ("", volume)] {
        let mut body = guests.server("restored", "");
        body["server"]["imageRef"] = json!(image);
        body["server"]["block_device_mapping_v2"] = mappings;
        let restored = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        admin.reaches(&restored, "ACTIVE");
        assert_eq!(guests.ssh_output(&guests.address(&restored), "cat data mark | md5sum"), checksum, "{image}");
        guests.delete(&restored);
    }
    guests.ssh_output(&address, "rm -f data; sync");
    admin.server_action(&server, &json!({ "rebuild": { "imageRef": second } })).is(202);
    admin.reaches(&server, "ACTIVE");
    assert_eq!(guests.ssh_output(&address, "cat data mark | md5sum"), checksum);
    guests.end_empty();
}
