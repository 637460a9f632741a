//! A home with a real guest, whose disk is the most important thing to preserve.
//!
//! The guest is a boot sector that counts its boots on its own disk (`tests/released/counter.S`), so the home stays
//! small. Since c1c52ec the home also has a full and an incremental backup of a volume with that guest, taken after its
//! first and second boot.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::{ReleasedHome, keep_boot, new_boot, pack, unpack};
use crate::{Cell, Client, Machine, Storage, records, signal, until};

pub(super) const HOME: &str = "guest.tar.gz";
const SOURCE: &str = "released/counter.S";
/// The guest is emulated, but only runs firmware.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

impl ReleasedHome {
    /// A stopped cell with a copy of the home that has a guest. The guest is not running.
    pub fn unpack_guest(&self) -> Cell {
        let mut cell = Cell::of_guests();
        unpack(&self.dir.join(HOME), &cell);
        cell.lock_range(&records::read_stopped(&cell).shared_range());
        keep_boot(&mut cell);
        cell
    }
}

/// Waits until the guest reports that it has booted `times` times.
pub fn has_started(admin: &Client, server: &str, times: usize) {
    let expected = format!("starts: {times}");
    until(&expected, STARTS_WITHIN, || {
        let answer = admin.post(
            &format!("/compute/v2.1/servers/{server}/action"),
            &json!({ "os-getConsoleOutput": { "length": null } }),
        );
        if answer.body["output"].as_str().is_some_and(|text| text.contains(&expected)) {
            Ok(())
        } else {
            Err(answer.body.to_string())
        }
    });
}

/// Boots a server from a volume, which is deleted with it. Returns the server's id.
pub fn boot_from(admin: &Client, volume: &str) -> String {
    let root = json!({
        "boot_index": 0, "source_type": "volume", "uuid": volume, "destination_type": "volume", "delete_on_termination": true,
    });
    let server = json!({ "name": "from a volume", "flavorRef": "1", "block_device_mapping_v2": [root] });
    let server = admin.post("/compute/v2.1/servers", &json!({ "server": server })).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    server
}

/// Leaves two backups as the only copies of a boot volume.
fn back_up_boot_volume(storage: &Storage) {
    let admin = &storage.0;
    let volume = storage.create(&json!({ "size": 1, "imageRef": admin.server("")["server"]["imageRef"] }));
    storage.becomes("volume", &volume, "available");
    let server = boot_from(admin, &volume);
    has_started(admin, &server, 1);
    storage.back_up_as(&volume, false);
    storage.becomes("volume", &volume, "in-use");
    admin.server_action(&server, &json!({ "reboot": { "type": "HARD" } }));
    admin.reaches(&server, "ACTIVE");
    has_started(admin, &server, 2);
    storage.back_up_as(&volume, true);
    storage.becomes("volume", &volume, "in-use");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
}

/// Writes the home with the selected binary.
pub(super) fn write(to: &Path) {
    let mut cell = Cell::of_guests();
    new_boot(&cell);
    keep_boot(&mut cell);
    let image = assemble(cell.dir());
    cell.set_variable("MAINSTAY_TINY", image.as_os_str());
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let server = admin.create("counts its starts");
    admin.reaches(&server, "ACTIVE");
    has_started(&admin, &server, 1);
    back_up_boot_volume(&Storage(admin));
    cell.audits_clean(STARTS_WITHIN);
    cell.kill_all();
    signal(Machine::of(&cell.home()).process(&server), Signal::KILL);
    pack(cell.dir(), &to.join(HOME));
}

/// Assembles the guest's image.
fn assemble(dir: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(SOURCE);
    let [object, sector, image] = ["counter.o", "counter.raw", "counter.qcow2"].map(|name| dir.join(name));
    let run = |program: &str, args: &[&str], files: &[&Path]| {
        let done = Command::new(program).args(args).args(files).status();
        assert!(done.is_ok_and(|status| status.success()), "`{program}` cannot build the guest's image");
    };
    run("as", &["--32", "-o"], &[&object, &source]);
    run("ld", &["-m", "elf_i386", "-Ttext", "0x7c00", "--oformat", "binary", "-o"], &[&sector, &object]);
    run("qemu-img", &["convert", "-f", "raw", "-O", "qcow2"], &[&sector, &image]);
    image
}
