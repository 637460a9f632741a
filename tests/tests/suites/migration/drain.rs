//! A host with attached and detached volumes is drained, removed and wiped, and no byte is lost.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cell_tests::counting::Tenant;
use cell_tests::rig::{Daemon, Host, Rig, Shape};
use cell_tests::{Storage, until};
use serde_json::json;

fn file_on(rig: &Rig, host: &Host, volume: &str) -> PathBuf {
    rig.home(host).join(format!("agents/{}/volumes/{volume}/disk.qcow2", host.name()))
}

fn is_same(one: &Path, other: &Path) -> bool {
    Command::new("qemu-img").args(["compare", "-q"]).args([one, other]).status().expect("qemu-img").success()
}

#[test]
fn drained_host_is_wiped_and_every_volume_is_intact() {
    let dir = tempfile::tempdir().expect("a directory");
    let number = 2 + u8::try_from((std::process::id() + 100) % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 3, real: true, small_disks: false };
    let mut rig = Rig::build(number, &dir.path().join("rig"), shape, &mut |line| println!("{line}"));
    let [control, n1, n2, n3] = rig.hosts().try_into().expect("four hosts");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let storage = &tenant.storage;
    tenant.admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "secret" } })).is(200);
    tenant.admin.post("/volume/v3/types/secret/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);

    let (a, b) = (tenant.server("a", &n1, &[]), tenant.server("b", &n2, &[]));
    let types = [json!(null), json!("secret"), json!(null), json!(null)];
    let [detached, encrypted, exported, carried] =
        types.map(|kind| storage.create(&json!({ "size": 1, "volume_type": kind })));
    for (size, volume) in [(2, &detached), (3, &encrypted), (4, &exported)] {
        // The size distinguishes the guest's reports.
        storage.extend(volume, size);
        storage.attach(&a, volume);
        tenant.wait_report(&a, &format!("sectors: {}", (size << 21) / 100_000));
        storage.detach(&a, volume);
    }
    let data =
        Command::new("qemu-io").args(["-c", "write -P 0x5a 1500M 64M"]).arg(file_on(&rig, &n1, &detached)).output();
    assert!(data.expect("qemu-io").status.success());
    let save = |rig: &Rig, volume: &String| {
        std::fs::copy(file_on(rig, &n1, volume), dir.path().join(volume)).expect("it is on the first host");
    };
    // With its snapshot, the volume becomes several files.
    [&detached, &encrypted].into_iter().for_each(|volume| save(&rig, volume));
    let snapshot = storage.snapshot(&detached);
    std::fs::hard_link(dir.path().join(&detached), dir.path().join(&snapshot)).expect("both have the same content");
    storage.attach(&b, &exported);
    storage.attach(&a, &carried);
    tenant.wait_report(&a, "sectors: 2097152");
    tenant.wait_report(&b, "last: b ");

    let drain = ["node", "drain", &n1.name()];
    println!("{}", rig.command(&control, &drain).expect("the host is empty"));
    rig.command(&control, &["node", "remove", &n1.name()]).expect("it has no resources");
    rig.kill(&n1, Daemon::Agent);
    std::fs::remove_dir_all(file_on(&rig, &n1, "").ancestors().nth(1).expect("its volumes")).expect("it can be wiped");

    for volume in [&detached, &encrypted, &snapshot] {
        let copies: Vec<_> =
            [&n2, &n3].map(|host| file_on(&rig, host, volume)).into_iter().filter(|it| it.exists()).collect();
        assert!(copies.len() == 1 && is_same(&copies[0], &dir.path().join(volume)), "{volume}: {copies:?}");
    }
    assert!(tenant.wait_report(&a, "sectors: 2097152").contains("first a"));
    let before = tenant.last_report(&b);
    assert!(before.contains("first a") && file_on(&rig, &n2, &exported).exists(), "{before}");
    until("the server writes to its migrated volume", Duration::from_secs(60), || {
        if tenant.last_report(&b) == before { Err(before.clone()) } else { Ok(()) }
    });
    storage.detach(&b, &exported);
    storage.attach(&b, &encrypted);
    assert!(tenant.wait_report(&b, "sectors: 62").contains("first a"));
    until("the audit is clean", Duration::from_secs(60), || rig.operator(&control, &["audit"]));
}
