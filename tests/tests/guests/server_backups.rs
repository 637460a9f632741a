//! A server backup has all volumes at one moment, also if the agent is killed while it is taken.

use std::time::Duration;

use cell_tests::{Cell, Guests, Storage, until};
use serde_json::json;

/// Makes the guest's disks writable for its users.
const OPEN: &str = "#!/bin/sh\n( while sleep 0.2; do chmod 666 /dev/vd[b-z]; done ) > /dev/null 2>&1 &\n";
const WAIT_FOR_DISKS: &str = "until [ -w /dev/vdb ] && [ -w /dev/vdc ]; do sleep 0.1; done";
/// Writes each number durably to the first volume, and then to the second.
const WRITE: &str = "( n=0; while :; do n=$((n + 1)); for disk in /dev/vdb /dev/vdc; do \
    printf '%09d' $n | dd of=$disk conv=fsync; done; done ) < /dev/null > /dev/null 2>&1 &";
const READ: &str = "head -c 9 /dev/vdb | tr -d '\\0'; echo -n ' '; head -c 9 /dev/vdc | tr -d '\\0'";
const WITHIN: Duration = Duration::from_secs(120);

/// The numbers on the two volumes, once both have one.
fn numbers(guests: &Guests, address: &str) -> (u64, u64) {
    until("both volumes have a number", WITHIN, || {
        let text = guests.ssh_output(address, &format!("{WAIT_FOR_DISKS}; {READ}"));
        let parsed = text.split_once(' ').and_then(|(first, second)| first.parse().ok().zip(second.parse().ok()));
        parsed.ok_or(text)
    })
}

#[test]
fn server_backups_are_consistent_across_volumes() {
    let mut guests = Guests::start(Cell::of_guests());
    let server = guests.create("writes", OPEN);
    guests.admin.reaches(&server, "ACTIVE");
    let (address, storage) = (guests.address(&server), Storage(guests.admin.clone()));
    for disk in ["vdb", "vdc"] {
        storage.attach(&server, &storage.create(&json!({ "size": 1 })));
        guests.ssh_output(&address, &format!("until [ -w /dev/{disk} ]; do sleep 0.1; done"));
    }
    guests.ssh_output(&address, &format!("sync; {WRITE}"));
    let mut written = numbers(&guests, &address).1;

    let request = json!({ "createBackup": { "name": "numbers", "backup_type": "test", "rotation": 9 } });
    let mut backups = Vec::new();
    for is_killed in [false, true] {
        let image = guests.admin.begin_image(&server, &request);
        if is_killed {
            kill_during_quiesce(&mut guests, &server, &image);
            // No daemon runs, so only the watchdog can have resumed the guest.
            until("the guest writes again", WITHIN, || {
                let (now, _) = numbers(&guests, &address);
                if now > written + 1 { Ok(()) } else { Err(format!("it is at {now}")) }
            });
            guests.cell.run();
            guests.cell.all_nodes_up();
        }
        // A backup may fail as a whole while its node is down.
        let is_complete = guests.admin.await_image(&image).is_some();
        assert!(is_complete || is_killed);
        let image = if is_complete { image } else { guests.admin.begin_image(&server, &request) };
        guests.admin.await_image(&image).expect("the backup is complete");
        backups.push((image, written));
        written = numbers(&guests, &address).1;
    }
    assert_eq!(guests.admin.show(&server).body["server"]["status"], "ACTIVE");
    guests.delete(&server);
    guests.servers.retain(|id| *id != server);

    for (image, before) in backups {
        let mut body = guests.server("restored", OPEN);
        body["server"]["imageRef"] = json!(image);
        let restored = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        guests.admin.reaches(&restored, "ACTIVE");
        let (first, second) = numbers(&guests, &guests.address(&restored));
        assert!(second >= before && (first == second || first == second + 1), "{first} and {second}, after {before}");
        guests.delete(&restored);
        guests.admin.delete(&format!("/image/v2/images/{image}")).is(204);
    }
    let volumes = guests.admin.get("/volume/v3/volumes").is(200).body;
    for volume in volumes["volumes"].as_array().expect("a list") {
        let id = volume["id"].as_str().expect("an id");
        storage.becomes("volume", id, "available");
        storage.delete("volume", id);
    }
    guests.end_empty();
}

/// Kills all daemons as soon as the guest is paused, or when the backup has overtaken this test.
fn kill_during_quiesce(guests: &mut Guests, server: &str, image: &str) {
    let record = guests.machine.node().join(format!("guests/{server}/quiesce.json"));
    let is_paused = || std::fs::read_to_string(&record).is_ok_and(|text| text.contains("\"paused_by\":["));
    until("the guest is quiesced", WITHIN, || {
        // A pause is shorter than the interval of these attempts.
        if (0..100_000).any(|_| is_paused()) {
            return Ok(());
        }
        let shown = guests.admin.get(&format!("/image/v2/images/{image}")).body;
        if shown["status"] == "queued" { Err(shown.to_string()) } else { Ok(()) }
    });
    guests.cell.kill_all();
}
