//! A writer that is silent for longer than Ceph's watch timeout is permanently fenced before another server gets its
//! volume.

use std::time::Duration;

use cell_tests::counting::Tenant;
use cell_tests::{Storage, pause};
use serde_json::json;

/// Ceph forgets a watcher after 30 seconds.
const SILENCE: Duration = Duration::from_secs(45);

#[test]
fn silent_writers_are_fenced_with_or_without_the_lock() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut rig, ceph) = super::cell_with_a_pool(dir.path(), 100);
    let [control, n1, n2] = rig.hosts().try_into().expect("three hosts");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let storage = &tenant.storage;
    let (a, migrated) = (tenant.server("a", &n1, &[]), tenant.server("m", &n2, &[]));
    let b = tenant.server("b", &n2, &[]);

    // One writer holds the lock, one has an image without that feature, and one has not written since it migrated.
    let [locked, lockless, unlocked] = [(); 3].map(|()| storage.create(&json!({ "size": 1 })));
    storage.attach(&a, &locked);
    storage.attach(&a, &lockless);
    tenant.wait_report(&a, "last: a ");
    storage.detach(&a, &lockless);
    ceph.disable_lock(&format!("volume-{lockless}"));
    storage.attach(&a, &lockless);
    storage.attach(&migrated, &unlocked);
    tenant.wait_report(&migrated, "last: m ");
    // A snapshot inherits the metadata of its volume, and must not fence that volume's writer.
    storage.delete("snapshot", &storage.snapshot(&unlocked));
    rig.purge_bin();
    tenant.admin.server_action(&migrated, &json!({ "pause": null })).is(202);
    tenant.admin.reaches(&migrated, "PAUSED");
    let live = json!({ "host": n1.name(), "block_migration": true, "disk_over_commit": false });
    tenant.admin.server_action(&migrated, &json!({ "os-migrateLive": live })).is(202);
    tenant.admin.reaches(&migrated, "PAUSED");
    assert_eq!(tenant.admin.show(&migrated).text("/server/OS-EXT-SRV-ATTR:host"), n1.name());
    assert_eq!(ceph.blocklist(), [], "no client has failed yet");

    rig.power_off(&n1);
    pause(SILENCE);
    let (address, year) = (format!("{}:", rig.address(&n1)), std::process::Command::new("date").arg("+%Y").output());
    let year = String::from_utf8_lossy(&year.expect("date").stdout).trim().to_owned();
    for (count, (server, volume)) in [(&a, &locked), (&migrated, &unlocked), (&a, &lockless)].into_iter().enumerate() {
        storage.detach(server, volume);
        storage.attach(&b, volume);
        let mut fenced = ceph.blocklist();
        fenced.retain(|(client, until)| client.starts_with(&address) && *until > year);
        assert_eq!(fenced.len(), count + 1, "{:?}", ceph.blocklist());
    }

    // The guest `a` still writes to the volume without a lock, and reaches the pool again.
    tenant.wait_report(&b, "disk: first a");
    tenant.wait_report(&b, "last: b ");
    rig.reconnect(&n1);
    for _ in 0..20 {
        let report = tenant.last_report(&b);
        assert!(report.contains("last: b "), "another guest writes too: {report}");
        pause(Duration::from_secs(1));
    }
}
