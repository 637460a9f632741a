//! A volume on the disk of one host, for servers on others, while hosts come and go.

use std::time::Duration;

use cell_tests::counting::Tenant;
use cell_tests::rig::{Daemon, Rig, Shape};
use cell_tests::{Signal, Storage, pause, signal, until};
use serde_json::json;

/// Longer than a host may be away before what it has borrowed is free.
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
        until("hosts have what the cell says", SETTLED_WITHIN, || {
            let audit = rig.operator(&control, &["audit"])?;
            if audit["findings"].as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(audit.to_string()) }
        });
    };

    let (a, b) = (tenant.server("a", &n1, &[]), tenant.server("b", &n2, &[]));
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&a, &volume);
    tenant.tells(&a, "last: a ");
    storage.detach(&a, &volume);
    storage.attach(&b, &volume);
    tenant.tells(&b, "disk: first a");
    storage.extend(&volume, 2);
    tenant.tells(&b, "sectors: 4194304");
    let (snapshot, backup) = (storage.snapshot(&volume), storage.back_up(&volume));
    println!("a server on another host has the volume, which has grown under it, and was copied");

    rig.kill(&n1, Daemon::Agent);
    rig.start_ready(&n1, Daemon::Agent);
    let goes_on = || {
        let before = tenant.tells(&b, "last: b ");
        until("the server goes on counting", SETTLED_WITHIN, || {
            let now = tenant.told(&b);
            if now != before { Ok(()) } else { Err(now) }
        });
    };
    goes_on();
    rig.power_off(&n1);
    pause(Duration::from_secs(5));
    rig.power_on(&n1);
    rig.all_nodes_up(&control);
    goes_on();
    println!("its own host was away, and the server waited for that");

    // The NBD server's kernel acknowledges a request. Then its host loses power, and sends no reset.
    let pid = std::process::Command::new("pgrep").args(["-f", &format!("{volume}.* -machine none")]).output();
    let pid = String::from_utf8_lossy(&pid.expect("pgrep").stdout).trim().parse().expect("one NBD server");
    signal(pid, Signal::STOP);
    pause(Duration::from_secs(5));
    rig.power_off(&n1);
    signal(pid, Signal::KILL);
    pause(Duration::from_secs(5));
    let waiting = tenant.told(&b);
    rig.power_on(&n1);
    until("keep-alive reveals the lost connection", SETTLED_WITHIN, || {
        if tenant.told(&b) == waiting { Err(waiting.clone()) } else { Ok(()) }
    });
    rig.all_nodes_up(&control);
    println!("its host lost power during a request, and the server continued");

    rig.power_off(&n2);
    tenant.admin.delete(&format!("/compute/v2.1/servers/{b}/os-volume_attachments/{volume}")).is(202);
    storage.becomes("volume", &volume, "available");
    let c = tenant.server("c", &n1, &[]);
    storage.attach(&c, &volume);
    tenant.tells(&c, "last: c ");
    rig.power_on(&n2);
    for _ in 0..20 {
        let told = tenant.told(&c);
        assert!(told.contains("last: c "), "another writes too: {told}");
        pause(Duration::from_secs(1));
    }
    rig.all_nodes_up(&control);
    settled(&rig);
    println!("the other host was cut off and came back: its guest wrote nothing more");

    // Of an encrypted one, the host that lends it sees no word.
    storage.detach(&c, &volume);
    tenant.admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "secret" } })).is(200);
    let how = json!({ "encryption": { "provider": "luks", "key_size": 512 } });
    tenant.admin.post("/volume/v3/types/secret/encryption", &how).is(200);
    let letters = storage.create(&json!({ "size": 1, "volume_type": "secret" }));
    storage.attach(&c, &letters);
    tenant.tells(&c, "disk: first c");
    let sealed = storage.back_up(&letters);
    storage.detach(&c, &letters);

    // One that is there comes with a new server elsewhere, and goes with it.
    let disk = json!([{ "boot_index": -1, "uuid": volume, "source_type": "volume", "destination_type": "volume", "delete_on_termination": true },
                      { "boot_index": 0, "uuid": tenant.admin.server("")["server"]["imageRef"], "source_type": "image", "destination_type": "local" }]);
    let d = tenant.server("d", &n2, &[("block_device_mapping_v2", disk)]);
    tenant.tells(&d, "disk: first a");
    let again = storage.create(&json!({ "size": 1, "backup_id": sealed }));
    for encrypted in [&letters, &again] {
        storage.attach(&d, encrypted);
        tenant.tells(&d, "disk: first c");
        tenant.admin.act(&d, &json!({ "reboot": { "type": "HARD" } })).is(202);
        pause(Duration::from_secs(2));
        tenant.admin.reaches(&d, "ACTIVE");
        tenant.tells(&d, "disk: first c");
        storage.detach(&d, encrypted);
        storage.delete("volume", encrypted);
    }
    storage.delete("backup", &sealed);
    println!("an encrypted volume was read elsewhere, and so was its backup");
    storage.delete("snapshot", &snapshot);
    for server in [&a, &b, &c, &d] {
        tenant.admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        tenant.admin.vanishes(server);
    }
    until("the volume has gone with its server", SETTLED_WITHIN, || {
        let shown = tenant.admin.get(&format!("/volume/v3/volumes/{volume}"));
        if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
    });
    storage.delete("backup", &backup);
    settled(&rig);
}
