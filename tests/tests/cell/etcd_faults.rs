//! A control process on an etcd that is out of space, does not answer, or has lost its data.

use std::time::Duration;

use cell_tests::{Hosts, free_port, start_etcd, start_etcd_with, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);
const IMAGES: &str = "/image/v2/images";
const KEY_MANAGERS: &str = "/identity/v3/services?type=key-manager";

#[test]
fn process_starts_on_a_full_etcd_and_ends_on_an_empty_one() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut hosts = Hosts::create(&["--store", &format!("etcd:https://{address}")]);
    let mut etcd = start_etcd(&hosts, &address);
    hosts.first();
    hosts.kill("first");
    etcd.kill();

    etcd = start_etcd_with(&hosts, &address, &["--quota-backend-bytes=1"]);
    hosts.first();
    let admin = hosts.admin("first");
    let tiny = admin.get(IMAGES).is(200).text("/images/0/id");
    admin.get(&format!("{IMAGES}/{tiny}/file")).is(200);
    let image = json!({ "name": "later", "disk_format": "raw", "container_format": "bare" });
    assert_ne!(admin.post(IMAGES, &image).status, 201);
    assert!(hosts.log("first").contains("mainstay quorum defrag"));

    etcd.kill();
    etcd = start_etcd(&hosts, &address);
    assert_eq!(hosts.operator("first", &["quorum", "defrag"])["disarmed"], true);
    let created = until("the cell accepts writes", WITHIN, || {
        let answer = admin.post(IMAGES, &image);
        if answer.status == 201 { Ok(answer.text("/id")) } else { Err(answer.status.to_string()) }
    });
    let octets = [("Content-Type", "application/octet-stream")];
    admin.send("PUT", &format!("{IMAGES}/{created}/file"), &octets, Some(&[1; 4096])).unwrap().is(204);

    etcd.kill();
    std::fs::remove_dir_all(hosts.home("etcd").join("data")).unwrap();
    let _empty = start_etcd(&hosts, &address);
    let exit =
        until("the process exits", WITHIN, || hosts.process("first").status().ok_or_else(|| "it runs".to_owned()));
    assert_eq!(exit.code(), Some(78));
    assert!(hosts.log("first").contains("emptied or set back"));
}

#[test]
fn start_waits_for_an_etcd_that_stops_answering() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut hosts = Hosts::create(&["--store", &format!("etcd:https://{address}")]);
    let mut etcd = start_etcd(&hosts, &address);
    hosts.first();
    let admin = hosts.admin("first");
    let service = admin.get(KEY_MANAGERS).is(200).text("/services/0/id");
    admin.delete(&format!("/identity/v3/services/{service}")).is(204);
    hosts.process("first").kill();
    etcd.kill();

    // A full etcd holds the start at the step that creates the service again.
    etcd = start_etcd_with(&hosts, &address, &["--quota-backend-bytes=1"]);
    hosts.process("first").restart();
    wait_for_log(&mut hosts, "to clear etcd's alarm NOSPACE");
    etcd.kill();
    wait_for_log(&mut hosts, "; waiting for etcd");

    let _repaired = start_etcd(&hosts, &address);
    until("the alarm is cleared", WITHIN, || hosts.try_operator("first", &["quorum", "defrag"]));
    hosts.process("first").ready();
    assert_eq!(hosts.admin("first").get(KEY_MANAGERS).is(200).text("/services/0/id"), service);
}

/// Waits until the first host has logged `text`. Its process must not exit before.
fn wait_for_log(hosts: &mut Hosts, text: &str) {
    until(text, WITHIN, || {
        let log = hosts.log("first");
        assert!(!hosts.process("first").has_ended(), "{log}");
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
}
