//! A server boots an ISO from a volume until the installer has made its blank root volume bootable.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cell_tests::{Cell, Client, Guests, Storage, until};
use serde_json::{Value, json};

const INSTALLED: &str = "installed from the CD-ROM";
const STARTED: &str = "started from the disk";
/// The guest is emulated, but only runs firmware.
const STARTS_WITHIN: Duration = Duration::from_secs(120);

/// Assembles and uploads the ISO image. Returns its id.
fn upload_installer(admin: &Client, dir: &Path) -> String {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cell/guests/installer.S");
    let (object, iso) = (dir.join("installer.o"), dir.join("installer.iso"));
    let run = |command: &mut Command| assert!(command.status().expect("binutils is installed").success());
    run(Command::new("as").args(["--32", "-o"]).args([&object, &source]));
    run(Command::new("objcopy").args(["-O", "binary", "-j", ".text"]).args([&object, &iso]));
    let new = json!({ "name": "installer", "disk_format": "iso", "container_format": "bare" });
    let id = admin.post("/image/v2/images", &new).is(201).text("/id");
    let (path, octets) = (format!("/image/v2/images/{id}/file"), [("content-type", "application/octet-stream")]);
    let content = std::fs::read(iso).expect("objcopy has written it");
    admin.send("PUT", &path, &octets, Some(&content)).expect("an answer").is(204);
    id
}

/// Boots a server with these disks, and deletes it once it has started from a disk. Returns its reports.
fn boot(guests: &Guests, disks: &Value) -> Vec<String> {
    let body = json!({ "server": { "name": "install", "flavorRef": "1", "block_device_mapping_v2": disks } });
    let server = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.admin.reaches(&server, "ACTIVE");
    let (path, request) = (format!("/compute/v2.1/servers/{server}/action"), json!({ "os-getConsoleOutput": {} }));
    let output = until("the guest starts from its disk", STARTS_WITHIN, || {
        let output = guests.admin.post(&path, &request).is(200).text("/output");
        if output.contains(STARTED) { Ok(output) } else { Err(output) }
    });
    guests.delete(&server);
    output.lines().filter_map(|line| Some(line.split_once("report: ")?.1.trim().to_owned())).collect()
}

#[test]
fn iso_in_a_volume_installs_onto_the_blank_root_volume() {
    let guests = Guests::start(Cell::of_guests());
    let storage = Storage(guests.admin.clone());
    let iso = upload_installer(&guests.admin, guests.cell.dir());
    let disks = json!([
        { "source_type": "blank", "destination_type": "volume", "volume_size": 1, "boot_index": 0 },
        { "source_type": "image", "destination_type": "volume", "uuid": iso, "device_type": "cdrom", "boot_index": 1,
          "delete_on_termination": true },
    ]);
    assert_eq!(boot(&guests, &disks), [INSTALLED, STARTED]);

    let volume = until("only the root volume is left", STARTS_WITHIN, || {
        let listed = guests.admin.get("/volume/v3/volumes").is(200);
        let is_only = listed.body["volumes"].as_array().is_some_and(|all| all.len() == 1);
        if is_only { Ok(listed.text("/volumes/0/id")) } else { Err(listed.body.to_string()) }
    });
    storage.becomes("volume", &volume, "available");
    let bootable = json!({ "os-set_bootable": { "bootable": true } });
    guests.admin.post(&format!("/volume/v3/volumes/{volume}/action"), &bootable).is(200);
    let root = json!([
        { "source_type": "volume", "destination_type": "volume", "uuid": volume, "boot_index": 0,
          "delete_on_termination": true },
    ]);
    assert_eq!(boot(&guests, &root), [STARTED]);
    guests.end_empty();
}
