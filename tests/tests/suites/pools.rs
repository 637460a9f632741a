//! Volumes in a Ceph pool while hosts fail and recover: only the attached server has access to the data.

mod clones;
mod fencing;
mod recovery;
mod root_disks;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cell_tests::ceph::{Ceph, POOL};
use cell_tests::counting::Tenant;
use cell_tests::rig::{Daemon, Rig, Shape};
use cell_tests::{Storage, pause, until};
use serde_json::{Value, json};

/// Longer than the time after which the volumes of an unreachable host are released.
const FREE_WITHIN: Duration = Duration::from_secs(120);

/// A control host and two nodes whose volumes are in a new pool. Tests that run at once need different `offset`s.
fn cell_with_a_pool(dir: &Path, offset: u32) -> (Rig, Ceph) {
    let number = 2 + u8::try_from((std::process::id() + offset) % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
    let rig = Rig::build(number, &dir.join("rig"), shape, &mut |line| println!("{line}"));
    let ceph = Ceph::start(&dir.join("ceph"), &rig.machine().to_string());
    let [control, n1, n2] = rig.hosts().try_into().expect("three hosts");
    for node in [&n1, &n2] {
        let enter = rig.enter(node);
        let bind = Command::new(&enter[0])
            .args(&enter[1..])
            .args(["mount", "--bind"])
            .arg(ceph.etc())
            .arg("/etc/ceph")
            .status();
        assert!(bind.expect("mount is installed").success());
    }
    rig.command(&control, &["config", "set", "volume.pools", POOL]).expect("a key of nodes");
    rig.command(&control, &["config", "set", "volume.pool", POOL]).expect("a key of the cell");
    (rig, ceph)
}

#[test]
fn volumes_in_a_pool_outlive_hosts_and_have_one_writer() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut rig, ceph) = cell_with_a_pool(dir.path(), 0);
    let [control, n1, n2] = rig.hosts().try_into().expect("three hosts");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let storage = &tenant.storage;

    let (a, b) = (tenant.server("a", &n1, &[]), tenant.server("b", &n2, &[]));
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&a, &volume);
    tenant.wait_report(&a, "disk: first a");
    storage.extend(&volume, 2);
    tenant.wait_report(&a, "sectors: 4194304");
    let snapshot = storage.snapshot(&volume);
    let backup = storage.back_up(&volume);
    println!("a server marked a volume, which was extended online and copied");

    storage.detach(&a, &volume);
    storage.attach(&b, &volume);
    tenant.wait_report(&b, "disk: first a");
    tenant.wait_report(&b, "last: b ");
    storage.detach(&b, &volume);
    for from in [json!({ "size": 2, "snapshot_id": snapshot }), json!({ "size": 3, "backup_id": backup })] {
        let copy = storage.create(&from);
        storage.becomes("volume", &copy, "available");
        storage.attach(&b, &copy);
        tenant.wait_report(&b, "disk: first a");
        storage.detach(&b, &copy);
        storage.delete("volume", &copy);
    }
    rig.purge_bin();
    println!("another host has read it, and its copies");

    let volume_action = |body: Value| {
        let path = format!("/volume/v3/volumes/{volume}/action");
        let version = [("OpenStack-API-Version", "volume 3.40")];
        tenant.admin.send("POST", &path, &version, Some(body.to_string().as_bytes())).expect("an answer").is(202);
        storage.becomes("volume", &volume, "available");
    };
    volume_action(json!({ "revert": { "snapshot_id": snapshot } }));
    volume_action(json!({ "os-update_readonly_flag": { "readonly": true } }));
    storage.attach(&b, &volume);
    tenant.wait_report(&b, "last: a ");
    pause(Duration::from_secs(3));
    assert!(tenant.last_report(&b).contains("last: a "), "it was written to: {}", tenant.last_report(&b));
    volume_action(json!({ "os-force_detach": {} }));
    volume_action(json!({ "os-update_readonly_flag": { "readonly": false } }));
    println!("it was reverted to its snapshot, made read-only, and force-detached");

    storage.attach(&a, &volume);
    tenant.wait_report(&a, "last: a ");
    for is_full in [true, false] {
        ceph.fill(is_full);
        until("status shows whether the pool is full", FREE_WITHIN, || {
            let status = rig.stdout_of(&control, &["status"]);
            let shown = tenant.admin.get(&format!("/compute/v2.1/servers/{a}")).body;
            let waits = shown["server"]["OS-EXT-STS:power_state"] == 3;
            if (status.contains("is full"), waits) == (is_full, is_full) { Ok(()) } else { Err(status) }
        });
    }
    let before = tenant.last_report(&a);
    until("the server resumes", FREE_WITHIN, || {
        if tenant.last_report(&a) == before { Err(before.clone()) } else { Ok(()) }
    });
    storage.detach(&a, &volume);
    let stray = "00000000-0000-4000-8000-000000000001";
    ceph.stray(&format!("volume-{stray}"), true);
    let audit = rig.stdout_of(&control, &["audit"]);
    assert!(audit.contains(stray), "{audit}");
    ceph.stray(&format!("volume-{stray}"), false);
    println!("a full pool was reported, and the server resumed; an audit found an orphaned volume");

    for (name, backend) in [("disks", "local"), ("shared", POOL)] {
        let kind = json!({ "volume_type": { "name": name, "extra_specs": { "volume_backend_name": backend } } });
        tenant.admin.post("/volume/v3/types", &kind).is(200);
        let retype = json!({ "os-retype": { "new_type": name, "migration_policy": "on-demand" } });
        storage.post(&format!("volumes/{volume}/action"), &retype);
        storage.becomes("volume", &volume, "available");
        assert_eq!(
            ceph.images().len(),
            if backend == POOL { 2 } else { 1 },
            "the snapshot, and the volume if it is in the pool"
        );
        storage.attach(&b, &volume);
        tenant.wait_report(&b, "disk: first a");
        storage.detach(&b, &volume);
    }
    println!("it was migrated to a host's disk, and back");

    storage.attach(&b, &volume);
    for (name, images) in [("disks", 1), ("shared", 2)] {
        tenant.wait_report(&b, "last: b ");
        let retype = json!({ "os-retype": { "new_type": name, "migration_policy": "on-demand" } });
        storage.post(&format!("volumes/{volume}/action"), &retype);
        let migrated = storage.becomes("volume", &volume, "in-use");
        assert_eq!((&migrated["volume_type"], &migrated["migration_status"]), (&json!(name), &json!("success")));
        assert_eq!(ceph.images().len(), images);
        let before = tenant.wait_report(&b, "disk: first a");
        until("it keeps counting", FREE_WITHIN, || {
            if tenant.last_report(&b) == before { Err(before.clone()) } else { Ok(()) }
        });
    }
    storage.detach(&b, &volume);
    println!("the same while its server ran");

    let secret = json!({ "volume_type": { "name": "secret", "extra_specs": { "volume_backend_name": POOL } } });
    tenant.admin.post("/volume/v3/types", &secret).is(200);
    tenant.admin.post("/volume/v3/types/secret/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);
    let letters = storage.create(&json!({ "size": 1, "volume_type": "secret" }));
    for server in [&a, &b] {
        storage.attach(server, &letters);
        tenant.wait_report(server, "disk: first a");
        storage.detach(server, &letters);
    }
    let plain = json!({ "volume_type": { "name": "hidden", "extra_specs": { "volume_backend_name": "local" } } });
    tenant.admin.post("/volume/v3/types", &plain).is(200);
    tenant.admin.post("/volume/v3/types/hidden/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);
    let notes = storage.create(&json!({ "size": 1, "volume_type": "hidden" }));
    for carried in [&letters, &notes] {
        storage.attach(&a, carried);
        tenant.wait_report(&a, "last: a ");
        for host in [&n2, &n1] {
            let live = json!({ "host": host.name(), "block_migration": true, "disk_over_commit": false });
            tenant.admin.server_action(&a, &json!({ "os-migrateLive": live }));
            tenant.admin.reaches(&a, "ACTIVE");
            assert_eq!(tenant.admin.show(&a).text("/server/OS-EXT-SRV-ATTR:host"), host.name());
            let before = tenant.wait_report(&a, "disk: first a");
            until("it keeps counting", FREE_WITHIN, || {
                if tenant.last_report(&a) == before { Err(before.clone()) } else { Ok(()) }
            });
        }
        storage.detach(&a, carried);
        storage.attach(&b, carried);
        tenant.wait_report(&b, "disk: first a");
        storage.detach(&b, carried);
        storage.delete("volume", carried);
    }
    println!("encrypted volumes were read on both hosts, and followed a live migration");

    storage.attach(&a, &volume);
    tenant.wait_report(&a, "last: a ");
    rig.power_off(&n1);
    let path = format!("/compute/v2.1/servers/{a}/os-volume_attachments/{volume}");
    tenant.admin.delete(&path).is(202);
    until("the volume is released without its host", FREE_WITHIN, || {
        let shown = tenant.admin.get(&format!("/volume/v3/volumes/{volume}")).body;
        if shown["volume"]["status"] == "available" { Ok(()) } else { Err(shown.to_string()) }
    });
    storage.attach(&b, &volume);
    tenant.wait_report(&b, "last: b ");
    // The guest on the other host kept running while partitioned. The partition ends here.
    rig.power_on(&n1);
    for _ in 0..20 {
        let report = tenant.last_report(&b);
        assert!(report.contains("last: b "), "a second writer is active: {report}");
        pause(Duration::from_secs(1));
    }
    rig.all_nodes_up(&control);
    until("the other guest has lost its disk", FREE_WITHIN, || {
        let audit = rig.operator(&control, &["audit"])?;
        if audit["findings"].as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(audit.to_string()) }
    });
    println!(
        "a host was partitioned and came back: the volume was attached elsewhere, and its guest wrote nothing more"
    );

    let root = json!([{ "boot_index": 0, "uuid": tenant.admin.server("")["server"]["imageRef"], "source_type": "image", "destination_type": "volume",
                        "volume_size": 1, "delete_on_termination": true }]);
    let booted = tenant.server("c", &n1, &[("block_device_mapping_v2", root), ("imageRef", json!(""))]);
    rig.kill(&n1, Daemon::Agent);
    rig.start_ready(&n1, Daemon::Agent);
    tenant.admin.server_action(&booted, &json!({ "reboot": { "type": "HARD" } })).is(202);
    pause(Duration::from_secs(2));
    tenant.admin.reaches(&booted, "ACTIVE");
    println!("a server has booted from a volume in the pool, twice");

    for server in [&a, &b, &booted] {
        tenant.admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        tenant.admin.vanishes(server);
    }
    storage.becomes("volume", &volume, "available");
    storage.delete("snapshot", &snapshot);
    // An image that is erased at the same time as its clone can stay in Ceph's trash until the next cleanup.
    rig.purge_bin();
    storage.delete("volume", &volume);
    storage.delete("backup", &backup);
    rig.purge_bin();
    let left = [ceph.images(), ceph.trash()].concat();
    assert!(left.is_empty(), "nothing is left in the pool: {left:?}");
}
