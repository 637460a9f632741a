//! A stalled live migration, which an administrator aborts or forces.

use std::time::Duration;

use cell_tests::{Cell, Client, Machine, Signal, pause, signal, until};
use serde_json::{Value, json};

use super::witness::Witness;

const SOON: Duration = Duration::from_secs(60);

fn ask(admin: &Client, method: &str, path: &str, body: &Value) -> cell_tests::Answer {
    let (path, body) = (format!("/compute/v2.1{path}"), (!body.is_null()).then(|| body.to_string()));
    let version = [("OpenStack-API-Version", "compute 2.91")];
    admin.send(method, &path, &version, body.as_deref().map(str::as_bytes)).expect("an answer")
}

/// Starts a live migration and stops the destination QEMU midway. Returns that PID and the migration's API path.
fn stalled(cell: &Cell, admin: &Client, it: &Witness) -> (u32, String) {
    let machine = Machine::of(&cell.home());
    let source = until("there is one copy", SOON, || {
        let all = machine.processes().remove(&it.id).unwrap_or_default();
        all.first().copied().filter(|_| all.len() == 1).ok_or_else(|| format!("{all:?}"))
    });
    // The migration cannot progress while the source is stopped.
    signal(source, Signal::STOP);
    it.post_action(&json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } }))
        .is(202);
    let number = until("the migration is running", SOON, || {
        let all = ask(admin, "GET", &format!("/os-migrations?instance_uuid={}", it.id), &Value::Null).is(200).body;
        let last = &all["migrations"][0];
        if last["status"] == "running" { Ok(last["id"].clone()) } else { Err(last.to_string()) }
    });
    let destination = machine.processes()[&it.id].iter().copied().find(|pid| *pid != source).expect("a second QEMU");
    signal(destination, Signal::STOP);
    signal(source, Signal::CONT);
    (destination, format!("/servers/{}/migrations/{number}", it.id))
}

#[test]
fn live_migration_is_aborted_or_forced() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[]);
    let (first, report) = (it.host(), it.next_report());
    for (method, tail, body, ends) in
        [("DELETE", "", Value::Null, "cancelled"), ("POST", "/action", json!({ "force_complete": null }), "completed")]
    {
        let (destination, path) = stalled(&cell, &admin, &it);
        ask(&admin, method, &format!("{path}{tail}"), &body).is(202);
        // The abort or force request is sent to the source once a second.
        pause(Duration::from_secs(3));
        signal(destination, Signal::CONT);
        assert_eq!(it.wait_idle(), "ACTIVE");
        let all = ask(&admin, "GET", &format!("/os-migrations?instance_uuid={}", it.id), &Value::Null).is(200);
        assert_eq!(all.text("/migrations/0/status"), ends);
        assert_eq!(it.host() == first, ends == "cancelled");
        it.assert_same_boot(&report);
    }
    admin.delete(&format!("/compute/v2.1/servers/{}", it.id)).is(204);
    admin.vanishes(&it.id);
    cell.purge_bin();
    cell.audits_clean(SOON);
}

#[test]
fn guest_stays_when_the_destination_is_silent_for_long() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[]);
    let (host, report) = (it.host(), it.next_report());
    let (destination, _) = stalled(&cell, &admin, &it);
    // Longer than the source's progress timeout.
    pause(Duration::from_secs(75));
    if !cell_tests::has_ended(destination) {
        signal(destination, Signal::CONT);
    }
    assert_eq!((it.wait_idle().as_str(), it.host()), ("ACTIVE", host));
    it.assert_same_boot(&report);
    cell.audits_clean(SOON);
}
