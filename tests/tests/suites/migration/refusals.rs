//! Migrations and suspensions that would harm a guest are refused, and the guest continues.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

use super::witness::Witness;

/// The reason for which the last action on a server failed.
pub(crate) fn last_failure(cell: &Cell, it: &Witness) -> String {
    let (admin, path) = (cell.admin(), format!("/compute/v2.1/servers/{}/os-instance-actions", it.id));
    let request = admin.get(&path).is(200).text("/instanceActions/0/request_id");
    admin.get(&format!("{path}/{request}")).is(200).body.to_string()
}

#[test]
fn live_migration_to_a_cpu_without_a_feature_is_refused() {
    let mut cell = Cell::of_guests_on(2);
    // The destination QEMU lacks AES.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let qemu = std::env::split_paths(&path).map(|dir| dir.join("qemu-system-x86_64")).find(|it| it.exists());
    let qemu = qemu.expect("QEMU is installed");
    let script = format!(
        "#!/bin/bash\ncase \"$*\" in *-incoming*) set -- \"${{@/#Westmere/Westmere,aes=off}}\";; esac\nexec {} \"$@\"\n",
        qemu.display()
    );
    let wrapper = cell.dir().join("qemu-system-x86_64");
    std::fs::write(&wrapper, script).expect("the cell's directory");
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).expect("the file is ours");
    let dir = cell.dir().to_path_buf();
    cell.prepend_path(&dir);
    cell.run();
    cell.nodes_up(2);
    let it = Witness::start(&cell.admin(), "it", &[]);
    let (host, report) = (it.host(), it.next_report());
    it.post_action(&json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } }))
        .is(202);
    assert_eq!((it.wait_idle().as_str(), it.host()), ("ACTIVE", host));
    let story = last_failure(&cell, &it);
    assert!(story.contains("CPUID 0x1.0 ECX bits 0x2000000"), "{story}");
    it.assert_same_boot(&report);
}

#[test]
fn suspend_and_snapshot_do_not_fill_the_disk() {
    let mut cell = Cell::of_guests();
    cell.mount_disk(3 << 10);
    cell.run();
    cell.nodes_up(1);
    let it = Witness::start(&cell.admin(), "it", &[]);
    let report = it.next_report();
    cell.disk().resize(cell.disk().used_mebibytes() + 100);
    for (action, subject) in [
        (json!({ "suspend": null }), "the server's memory"),
        (json!({ "createImage": { "name": "it" } }), "the export"),
    ] {
        it.post_action(&action).is(202);
        assert_eq!(it.wait_idle(), "ACTIVE");
        let story = last_failure(&cell, &it);
        assert!(story.contains(&format!("{subject} needs")), "{story}");
        it.assert_same_boot(&report);
    }
}

#[test]
fn server_snapshot_on_a_full_disk_fails_with_that_cause() {
    let mut cell = Cell::of_guests();
    cell.mount_disk(16 << 10);
    cell.run();
    cell.nodes_up(1);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[]);
    let report = it.next_report();
    let read_image =
        |answer: &cell_tests::Answer| answer.headers["location"].rsplit('/').next().expect("an id").to_owned();
    let take_snapshot = || {
        let accepted = until("the node reports its space", Duration::from_secs(120), || {
            let answer = it.post_action(&json!({ "createSnapshot": { "name": "s" } }));
            if answer.status == 202 { Ok(read_image(&answer)) } else { Err(answer.body.to_string()) }
        });
        let image = admin.await_image(&accepted);
        assert_eq!(it.wait_idle(), "ACTIVE");
        image
    };
    // The root disk is a file at first, and a volume in the second round.
    for _ in 0..2 {
        cell.disk().resize(cell.disk().used_mebibytes() + 10);
        let answer = it.post_action(&json!({ "createSnapshot": { "name": "s" } }));
        // The cell refuses it at once if the node has already reported its smaller disk.
        if answer.status == 409 {
            assert!(answer.body.to_string().contains("0 DISK_GB left"), "{}", answer.body);
        } else {
            assert_eq!(admin.await_image(&read_image(&answer.is(202))), None);
            assert_eq!(it.wait_idle(), "ACTIVE");
            until("the action names the cause", Duration::from_secs(60), || {
                let story = last_failure(&cell, &it);
                if story.contains("free") { Ok(()) } else { Err(story) }
            });
        }
        it.assert_same_boot(&report);
        cell.disk().resize(16 << 10);
        assert!(take_snapshot().is_some());
    }
    cell.audits_clean(Duration::from_secs(60));
}
