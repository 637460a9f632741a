//! A live migration that sends more than 70 GB. It needs QEMU 9 or later, and 16 GiB of free memory.
//!
//! Encrypting that much takes many minutes, so the test prints its progress.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cell_tests::{Answer, Cell, Client, until};
use serde_json::{Value, json};

/// More than the 2^24 TLS records after which GnuTLS changes an AES key under TLS 1.3.
const SENT_BYTES_MIN: u64 = 71_000_000_000;
/// Progress is printed after every so many bytes.
const PROGRESS_BYTES: u64 = 5_000_000_000;
const WITHIN: Duration = Duration::from_secs(3600);

fn compute(admin: &Client, method: &str, path: &str, body: &Value) -> Answer {
    let (path, body) = (format!("/compute/v2.1{path}"), (!body.is_null()).then(|| body.to_string()));
    let version = [("OpenStack-API-Version", "compute 2.91")];
    admin.send(method, &path, &version, body.as_deref().map(str::as_bytes)).expect("an answer")
}

/// A raw disk whose guest dirties its memory faster than it can be sent.
fn dirtying_disk(dir: &Path) -> Vec<u8> {
    let (object, sector) = (dir.join("dirty.o"), dir.join("dirty.raw"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/suites/large_migration/dirty.s");
    assert!(Command::new("as").arg("-o").arg(&object).arg(source).status().expect("binutils").success());
    let mut extract = Command::new("objcopy");
    assert!(
        extract.args(["-O", "binary", "-j", ".text"]).args([&object, &sector]).status().expect("binutils").success()
    );
    let mut disk = std::fs::read(sector).expect("it was written");
    disk.resize(1 << 20, 0);
    disk
}

#[test]
fn live_migration_of_more_than_70_gb_completes() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    // A throttled guest would converge early. With one channel, a single TLS session carries all the memory.
    for (key, value) in
        [("auto_converge", "false"), ("downtime_max_ms", "10"), ("timeout_seconds", "7200"), ("channels", "1")]
    {
        cell.operator(&["config", "set", &format!("migration.{key}"), value]);
    }
    let admin = cell.admin();
    let image = json!({ "name": "dirty", "disk_format": "raw", "container_format": "bare" });
    let image = admin.post("/image/v2/images", &image).is(201).text("/id");
    let (path, octets) = (format!("/image/v2/images/{image}/file"), [("content-type", "application/octet-stream")]);
    admin.send("PUT", &path, &octets, Some(&dirtying_disk(cell.dir()))).expect("an answer").is(204);
    let flavor = json!({ "flavor": { "id": "large", "name": "large", "vcpus": 1, "ram": 7168, "disk": 1 } });
    compute(&admin, "POST", "/flavors", &flavor).is(200);
    let server = json!({ "server": { "name": "it", "imageRef": image, "flavorRef": "large", "networks": "none" } });
    let server = compute(&admin, "POST", "/servers", &server).is(202).text("/server/id");
    let source = admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].clone();
    let pid = cell_tests::Machine::of(&cell.home()).process(&server);
    until("the guest uses its memory", WITHIN / 10, || match cell_tests::resident_bytes(pid) {
        bytes if bytes > 6 << 30 => Ok(()),
        bytes => Err(format!("{bytes} bytes")),
    });

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } });
    compute(&admin, "POST", &format!("/servers/{server}/action"), &live).is(202);
    let mut printed = 0;
    let number = until("70 GB were sent", WITHIN, || {
        let all = compute(&admin, "GET", &format!("/servers/{server}/migrations"), &Value::Null).is(200).body;
        let is_over = all["migrations"][0].is_null() && admin.show(&server).text("/server/status") != "MIGRATING";
        assert!(!is_over, "it ended early: {}", compute(&admin, "GET", "/os-migrations", &Value::Null).body);
        let sent = all["migrations"][0]["memory_processed_bytes"].as_u64().unwrap_or(0);
        if sent >= printed + PROGRESS_BYTES {
            println!("{sent} of {SENT_BYTES_MIN} bytes were sent");
            printed = sent;
        }
        if sent > SENT_BYTES_MIN { Ok(all["migrations"][0]["id"].clone()) } else { Err(all.to_string()) }
    });
    // The migration never converges by itself, so a refusal would otherwise show only as a timeout.
    let action = format!("/servers/{server}/migrations/{number}/action");
    compute(&admin, "POST", &action, &json!({ "force_complete": null })).is(202);
    until("the migration has ended", WITHIN, || {
        let shown = admin.show(&server).is(200);
        if shown.body["server"]["OS-EXT-STS:task_state"].is_null() { Ok(()) } else { Err(shown.body.to_string()) }
    });
    let shown = admin.show(&server).is(200).body["server"].take();
    assert!(shown["status"] == "ACTIVE" && shown["OS-EXT-SRV-ATTR:host"] != source, "{shown}");
}
