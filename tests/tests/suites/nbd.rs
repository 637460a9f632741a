//! A volume on one host's local disk, exported to servers on other hosts, while hosts fail and recover.

use std::time::Duration;

use cell_tests::counting::Tenant;
use cell_tests::rig::{Daemon, Rig, Shape};
use cell_tests::{Signal, Storage, pause, signal, until};
use serde_json::json;

/// Longer than the time after which the attachments of an unreachable host are released.
const SETTLED_WITHIN: Duration = Duration::from_secs(120);

#[test]
fn volume_on_one_host_serves_another_and_has_one_writer() {
    let dir = tempfile::tempdir().expect("a directory");
    let number = 2 + u8::try_from(std::process::id() % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
    let mut rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    let [control, n1, n2] = &rig.hosts()[..] else { panic!("three hosts") };
    let (control, n1, n2) = (control.clone(), n1.clone(), n2.clone());
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let storage = &tenant.storage;
    let settled = |rig: &Rig| {
        until("the hosts match the cell's records", SETTLED_WITHIN, || {
            let audit = rig.operator(&control, &["audit"])?;
            if audit["findings"].as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(audit.to_string()) }
        });
    };

    let (a, b) = (tenant.server("a", &n1, &[]), tenant.server("b", &n2, &[]));
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&a, &volume);
    tenant.wait_report(&a, "last: a ");
    storage.detach(&a, &volume);
    storage.attach(&b, &volume);
    tenant.wait_report(&b, "disk: first a");
    storage.extend(&volume, 2);
    tenant.wait_report(&b, "sectors: 4194304");
    let (snapshot, backup) = (storage.snapshot(&volume), storage.back_up(&volume));
    println!("the volume was attached on another host, extended online, and copied");

    rig.kill(&n1, Daemon::Agent);
    rig.start_ready(&n1, Daemon::Agent);
    let assert_counting = || {
        let before = tenant.wait_report(&b, "last: b ");
        until("the server keeps counting", SETTLED_WITHIN, || {
            let now = tenant.last_report(&b);
            if now != before { Ok(()) } else { Err(now) }
        });
    };
    assert_counting();
    rig.power_off(&n1);
    pause(Duration::from_secs(5));
    rig.power_on(&n1);
    rig.all_nodes_up(&control);
    assert_counting();
    println!("the volume's host was down, and the server waited for it");

    // The NBD server's kernel acknowledges a request. Then its host loses power, and sends no reset.
    let pid = std::process::Command::new("pgrep").args(["-f", &format!("{volume}.* -machine none")]).output();
    let pid = String::from_utf8_lossy(&pid.expect("pgrep").stdout).trim().parse().expect("one NBD server");
    signal(pid, Signal::STOP);
    pause(Duration::from_secs(5));
    rig.power_off(&n1);
    signal(pid, Signal::KILL);
    pause(Duration::from_secs(5));
    let waiting = tenant.last_report(&b);
    rig.power_on(&n1);
    until("keep-alive reveals the lost connection", SETTLED_WITHIN, || {
        if tenant.last_report(&b) == waiting { Err(waiting.clone()) } else { Ok(()) }
    });
    rig.all_nodes_up(&control);
    println!("its host lost power during a request, and the server continued");

    rig.power_off(&n2);
    tenant.admin.delete(&format!("/compute/v2.1/servers/{b}/os-volume_attachments/{volume}")).is(202);
    storage.becomes("volume", &volume, "available");
    let c = tenant.server("c", &n1, &[]);
    storage.attach(&c, &volume);
    tenant.wait_report(&c, "last: c ");
    rig.power_on(&n2);
    for _ in 0..20 {
        let report = tenant.last_report(&c);
        assert!(report.contains("last: c "), "a second writer is active: {report}");
        pause(Duration::from_secs(1));
    }
    rig.all_nodes_up(&control);
    settled(&rig);
    println!("the other host was force-detached and came back: its guest wrote nothing more");

    // The exporting host never sees the plaintext of an encrypted volume.
    storage.detach(&c, &volume);
    tenant.admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "secret" } })).is(200);
    let how = json!({ "encryption": { "provider": "luks", "key_size": 512 } });
    tenant.admin.post("/volume/v3/types/secret/encryption", &how).is(200);
    let letters = storage.create(&json!({ "size": 1, "volume_type": "secret" }));
    storage.attach(&c, &letters);
    tenant.wait_report(&c, "disk: first c");
    let encrypted_backup = storage.back_up(&letters);
    storage.detach(&c, &letters);

    // An existing volume is attached to a new server on another host, and is deleted with it.
    let disk = json!([{ "boot_index": -1, "uuid": volume, "source_type": "volume", "destination_type": "volume", "delete_on_termination": true },
                      { "boot_index": 0, "uuid": tenant.admin.server("")["server"]["imageRef"], "source_type": "image", "destination_type": "local" }]);
    let d = tenant.server("d", &n2, &[("block_device_mapping_v2", disk)]);
    tenant.wait_report(&d, "disk: first a");
    let again = storage.create(&json!({ "size": 1, "backup_id": encrypted_backup }));
    for encrypted in [&letters, &again] {
        storage.attach(&d, encrypted);
        tenant.wait_report(&d, "disk: first c");
        tenant.admin.server_action(&d, &json!({ "reboot": { "type": "HARD" } })).is(202);
        pause(Duration::from_secs(2));
        tenant.admin.reaches(&d, "ACTIVE");
        tenant.wait_report(&d, "disk: first c");
        storage.detach(&d, encrypted);
        storage.delete("volume", encrypted);
    }
    storage.delete("backup", &encrypted_backup);
    println!("an encrypted volume was read on another host, and so was its backup");
    storage.delete("snapshot", &snapshot);
    for server in [&a, &b, &c, &d] {
        tenant.admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        tenant.admin.vanishes(server);
    }
    until("the volume is deleted with its server", SETTLED_WITHIN, || {
        let shown = tenant.admin.get(&format!("/volume/v3/volumes/{volume}"));
        if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
    });
    storage.delete("backup", &backup);
    settled(&rig);
    rig.purge_bin();
    settled(&rig);
}
