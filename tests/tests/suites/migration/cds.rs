//! A running guest reads the CDs that are inserted, also after migrations with empty and hot-plugged drives.

use std::time::Duration;

use cell_tests::{Cell, Guests, until};
use serde_json::{Value, json};

use super::disk_buses::upload_image;

const WITHIN: Duration = Duration::from_secs(300);
const SECTOR: usize = 2048;
/// Lets the guest's user read all drives.
const USER_DATA: &str = "#!/bin/sh
echo 'modprobe sr_mod; modprobe virtio_scsi; (while sleep 0.2; do chmod 644 /dev/sr*; done) > /dev/null 2>&1 &' > /open
cat /open >> /lib/tiny/boot; sh /open
";
/// Prints the text of each drive's medium, or `-`.
const READ_DRIVES: &str = "for drive in /dev/sr*; do
text=$(dd if=$drive bs=2048 skip=17 count=1 2> /dev/null | strings); echo -n \"${text:--} \"; done";

fn upload_iso(guests: &Guests, text: &str) -> String {
    let mut content = vec![0; 64 * SECTOR];
    content[16 * SECTOR..][..6].copy_from_slice(b"\x01CD001");
    content[17 * SECTOR..][..text.len()].copy_from_slice(text.as_bytes());
    // A guest of this image has no operating system, and ignores the shutdown before a rebuild.
    let new = json!({ "name": text, "disk_format": "iso", "container_format": "bare", "os_shutdown_timeout": "0" });
    let id = guests.admin.post("/image/v2/images", &new).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    let sent = guests.admin.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(&content));
    sent.expect("an answer").is(204);
    id
}

#[track_caller]
fn run(guests: &Guests, args: &[&str]) -> Value {
    guests.cell.try_tenant(&[&["server"], args].concat()).unwrap_or_else(|error| panic!("{args:?}: {error}"))
}

#[track_caller]
fn migrate(guests: &Guests, server: &str) {
    let find_host = || guests.admin.reaches(server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].take();
    let before = find_host();
    guests
        .admin
        .server_action(server, &json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } }))
        .is(202);
    assert_ne!(find_host(), before, "{}", guests.admin.get("/compute/v2.1/os-migrations").body);
}

fn change_cds(properties: Value) {
    let mut guests = Guests::start(Cell::of_guests_on(2));
    let [first, ..] = ["first", "second", "third"].map(|text| upload_iso(&guests, text));
    let mut body = guests.server("reader", USER_DATA);
    body["server"]["imageRef"] = json!(upload_image(&guests, properties));
    body["server"]["flavorRef"] = json!("2");
    body["server"]["block_device_mapping_v2"] = json!([
        { "source_type": "image", "destination_type": "volume", "uuid": first, "device_type": "cdrom", "disk_bus": "ide" },
    ]);
    let server = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.servers.push(server.clone());
    guests.admin.reaches(&server, "ACTIVE");
    let address = guests.address(&server);
    let expect = |wanted: &str| {
        until(wanted, WITHIN, || {
            let found = guests.login.run(&address, READ_DRIVES)?;
            if found == wanted { Ok(()) } else { Err(found) }
        });
    };
    expect("first");

    assert_eq!(run(&guests, &["eject-cd", "reader"])["ejected"], json!(["/dev/sr0"]));
    expect("-");
    let volume = guests.admin.get("/volume/v3/volumes").is(200).text("/volumes/0/id");
    // The empty drive does not prevent that its first medium returns as a disk.
    let attachments = format!("/compute/v2.1/servers/{server}/os-volume_attachments");
    let await_volume = |status: &str| {
        until(status, WITHIN, || {
            let body = guests.admin.get(&format!("/volume/v3/volumes/{volume}")).body;
            if body["volume"]["status"] == status { Ok(()) } else { Err(body.to_string()) }
        });
    };
    guests.admin.post(&attachments, &json!({ "volumeAttachment": { "volumeId": volume } })).is(200);
    await_volume("in-use");
    migrate(&guests, &server);
    guests.admin.delete(&format!("{attachments}/{volume}")).is(202);
    await_volume("available");
    guests.admin.delete(&format!("/volume/v3/volumes/{volume}")).is(202);
    migrate(&guests, &server);
    run(&guests, &["insert-cd", "reader", "second"]);
    expect("second");
    assert_eq!(run(&guests, &["insert-cd", "reader", "third"])["device"], "/dev/sr1");
    expect("second third");
    migrate(&guests, &server);
    expect("second third");
    run(&guests, &["eject-cd", "reader", "--device", "sr1"]);
    migrate(&guests, &server);
    expect("second -");
    run(&guests, &["insert-cd", "reader", "first"]);
    expect("second first");
    run(&guests, &["eject-cd", "reader", "--device", "/dev/sr0"]);
    guests.ssh_output(&address, "sync");
    guests.admin.server_action(&server, &json!({ "reboot": { "type": "HARD" } })).is(202);
    expect("first");
    guests.end_empty();
}

#[test]
fn cds_change_in_an_ide_and_a_scsi_drive() {
    change_cds(json!({}));
}

#[test]
fn cds_change_in_an_ide_and_a_usb_drive() {
    change_cds(json!({ "hw_disk_bus": "sata" }));
}

#[test]
fn image_stays_ejected_until_a_rebuild() {
    let mut guests = Guests::start(Cell::of_guests_on(2));
    let [image, _] = ["installer", "drivers"].map(|text| upload_iso(&guests, text));
    let mut body = guests.server("blank", "");
    body["server"]["imageRef"] = json!(image);
    let server = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.servers.push(server.clone());
    let has_image = || {
        guests.admin.reaches(&server, "ACTIVE");
        until("one process", WITHIN, || {
            let processes = guests.machine.processes().remove(&server).unwrap_or_default();
            let [pid] = Vec::from_iter(processes)[..] else { return Err("the source has not ended".to_owned()) };
            let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).map_err(|error| error.to_string())?;
            Ok(line.contains("drive=base,id=cd"))
        })
    };
    assert!(has_image());
    assert_eq!(run(&guests, &["eject-cd", "blank"])["ejected"], json!(["its image"]));
    run(&guests, &["insert-cd", "blank", "drivers"]);
    migrate(&guests, &server);
    assert!(!has_image());
    guests.admin.server_action(&server, &json!({ "reboot": { "type": "HARD" } })).is(202);
    assert!(!has_image());
    guests.admin.server_action(&server, &json!({ "rebuild": { "imageRef": image } })).is(202);
    assert!(has_image());
    guests.end_empty();
}
