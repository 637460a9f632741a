//! A server with its root disk in the pool migrates without a copy, and is evacuated with its data.

use std::time::Duration;

use cell_tests::ceph::POOL;
use cell_tests::counting::Tenant;
use cell_tests::rig::Host;
use cell_tests::{Storage, base64, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(300);

/// Writes random data to the root disk. In every boot, the guest then counts in a file there, and reports the boot's id,
/// the checksum of the data as it is on the disk, and the count once it is durable.
const SCRIPT: &str = r#"#!/bin/sh
head -c 1000000 /dev/urandom > /data
cat > /report <<'END'
while echo >> /count && sync; do
  echo 3 > /proc/sys/vm/drop_caches
  echo "disk: $(cat /proc/sys/kernel/random/boot_id) $(md5sum < /data | head -c 32) $(wc -l < /count) end" > /dev/ttyS0
  sleep 1
done
END
echo 'sh /report > /dev/null 2>&1 &' >> /lib/tiny/boot
sh /report > /dev/null 2>&1 &
"#;

#[derive(Debug)]
struct Report {
    boot: String,
    checksum: String,
    count: u64,
}

/// Waits until the server is active on `host`, and returns the first report in its console that is wanted.
fn report_on(tenant: &Tenant, server: &str, host: &Host, is_wanted: impl Fn(&Report) -> bool) -> Report {
    until("the server is on its host", WITHIN, || {
        let shown = tenant.admin.show(server).is(200).body["server"].clone();
        if shown["OS-EXT-SRV-ATTR:host"] == host.name() { Ok(()) } else { Err(shown.to_string()) }
    });
    tenant.admin.reaches(server, "ACTIVE");
    let (path, request) = (format!("/compute/v2.1/servers/{server}/action"), json!({ "os-getConsoleOutput": {} }));
    until("the guest reports its root disk", WITHIN, || {
        let output = tenant.admin.post(&path, &request).is(200).text("/output");
        let found = output.lines().filter_map(parse).find(&is_wanted);
        found.ok_or(output)
    })
}

fn parse(line: &str) -> Option<Report> {
    let words: Vec<&str> = line.split_once("disk: ")?.1.split_whitespace().collect();
    let [boot, checksum, count, "end"] = words[..] else { return None };
    Some(Report { boot: boot.to_owned(), checksum: checksum.to_owned(), count: count.parse().ok()? })
}

#[test]
fn root_disk_is_migrated_in_place_and_evacuated_with_its_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut rig, ceph) = super::cell_with_a_pool(dir.path(), 50);
    let [control, n1, n2] = rig.hosts().try_into().expect("three hosts");
    rig.command(&control, &["config", "set", "server.root_disk_pool", POOL]).expect("a key of the cell");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let server = tenant.server("a", &n1, &[("user_data", json!(base64(SCRIPT.as_bytes())))]);
    let first = report_on(&tenant, &server, &n1, |_| true);
    let images = ceph.images();
    assert!(images.len() == 1 && ceph.is_clone(&images[0]), "the root disk is a clone of the cached image: {images:?}");
    let local_disks =
        [&n1, &n2].map(|it| rig.home(it).join(format!("agents/{}/guests/{server}/disk.qcow2", it.name())));
    let assert_in_place = || {
        assert_eq!(ceph.images(), images);
        assert!(!local_disks.iter().any(|disk| disk.exists()), "a host has a root disk");
    };
    assert_in_place();

    let live = json!({ "host": n2.name(), "block_migration": false, "disk_over_commit": false });
    tenant.admin.server_action(&server, &json!({ "os-migrateLive": live }));
    report_on(&tenant, &server, &n2, |_| true);
    // The second report from now has been written and read on the destination.
    let arrived = until("a whole report", WITHIN, || parse(&tenant.last_report(&server)).ok_or_else(String::new));
    let migrated = report_on(&tenant, &server, &n2, |it| it.count > arrived.count + 1);
    assert_eq!((&migrated.boot, &migrated.checksum), (&first.boot, &first.checksum));
    assert_in_place();

    // The guest still has the disk open, and holds its lock.
    rig.power_off(&n2);
    until("the host is fenced", WITHIN, || rig.command(&control, &["node", "fence", &n2.name(), "--powered-off"]));
    let evacuated = report_on(&tenant, &server, &n1, |it| it.boot != first.boot);
    assert!(evacuated.checksum == first.checksum && evacuated.count > migrated.count, "{evacuated:?}, {migrated:?}");
    assert_eq!(ceph.images(), images);

    tenant.admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    tenant.admin.vanishes(&server);
    assert_eq!(ceph.images(), images, "the recycle bin retains the root disk");
    rig.purge_bin();
    until("the root disk is deleted", WITHIN, || {
        let left = ceph.images();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

#[test]
fn local_root_is_reverted_cloned_and_moved_under_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (rig, ceph) = super::cell_with_a_pool(dir.path(), 76);
    let [control, n1, n2] = rig.hosts().try_into().expect("three hosts");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let server = tenant.server("a", &n1, &[("user_data", json!(base64(SCRIPT.as_bytes())))]);
    let first = report_on(&tenant, &server, &n1, |_| true);
    // Waits for further writes in the same boot, with the same data.
    let assert_continues = |host: &Host, boot: &str, more: u64| {
        let latest = until("a whole report", WITHIN, || parse(&tenant.last_report(&server)).ok_or_else(String::new));
        let later = report_on(&tenant, &server, host, |report| report.count > latest.count + more);
        assert_eq!((later.boot.as_str(), &later.checksum), (boot, &first.checksum));
        later
    };
    let migrate = |host: &Host| {
        let live = json!({ "host": host.name(), "block_migration": "auto" });
        tenant.admin.server_action(&server, &json!({ "os-migrateLive": live }));
        report_on(&tenant, &server, host, |_| true);
    };
    let snapshot = tenant.admin.begin_image(&server, &json!({ "createSnapshot": { "name": "before" } }));
    tenant.admin.await_image(&snapshot).expect("it is complete");
    let lost = assert_continues(&n1, &first.boot, 10);
    let revert = |host: &Host, boot: &str| {
        let rebuild = json!({ "imageRef": snapshot, "metadata": { "mainstay:restore": "all-disks" } });
        tenant.admin.server_action(&server, &json!({ "rebuild": rebuild })).is(202);
        let reverted = report_on(&tenant, &server, host, |report| report.boot != boot);
        assert_eq!(reverted.checksum, first.checksum);
        assert!((first.count..lost.count).contains(&reverted.count), "{reverted:?} after {lost:?}");
        reverted
    };
    migrate(&n2);
    assert_continues(&n2, &first.boot, 1);
    let reverted = revert(&n2, &first.boot);

    let request = json!({ "server": { "name": "clone", "imageRef": snapshot } });
    let clone = tenant.admin.post("/compute/v2.1/servers", &request).is(202).text("/server/id");
    assert_eq!(report_on(&tenant, &clone, &n2, |_| true).checksum, first.checksum);
    tenant.admin.delete(&format!("/compute/v2.1/servers/{clone}")).is(204);

    rig.command(&control, &["storage", "move", "--to", POOL, "--server", &server, "--yes"]).expect("it moves");
    assert_eq!(ceph.images().len(), 1);
    assert_continues(&n2, &reverted.boot, 1);
    migrate(&n1);
    assert_continues(&n1, &reverted.boot, 1);
    let reverted = revert(&n1, &reverted.boot);
    rig.command(&control, &["storage", "move", "--to", "local", "--server", &server, "--yes"]).expect("it moves");
    assert_continues(&n1, &reverted.boot, 1);
    rig.purge_bin();
    until("the pool is empty", WITHIN, || {
        let left = ceph.images();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

#[test]
fn boot_volume_of_a_stopped_server_is_reverted() {
    let dir = tempfile::tempdir().expect("a directory");
    let (rig, _ceph) = super::cell_with_a_pool(dir.path(), 75);
    let [control, host, _] = rig.hosts().try_into().expect("three hosts");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let image = tenant.admin.server("any")["server"]["imageRef"].clone();
    for backend in ["local", POOL] {
        let kind = json!({ "volume_type": { "name": backend, "extra_specs": { "volume_backend_name": backend } } });
        tenant.admin.post("/volume/v3/types", &kind).is(200);
        let volume = tenant.storage.create(&json!({ "size": 1, "imageRef": image, "volume_type": backend }));
        let root = json!([{ "boot_index": 0, "source_type": "volume", "destination_type": "volume", "uuid": volume }]);
        let user_data = json!(base64(SCRIPT.as_bytes()));
        let attributes = [("user_data", user_data), ("imageRef", json!("")), ("block_device_mapping_v2", root)];
        let server = tenant.server(backend, &host, &attributes);
        let first = report_on(&tenant, &server, &host, |_| true);
        let snapshot = tenant.storage.snapshot(&volume);
        let latest = until("a whole report", WITHIN, || parse(&tenant.last_report(&server)).ok_or_else(String::new));
        let lost = report_on(&tenant, &server, &host, |report| report.count > latest.count + 10);

        tenant.admin.server_action(&server, &json!({ "os-stop": null }));
        tenant.admin.reaches(&server, "SHUTOFF");
        tenant.storage.post(&format!("volumes/{volume}/action"), &json!({ "revert": { "snapshot_id": snapshot } }));
        tenant.storage.becomes("volume", &volume, "in-use");
        tenant.admin.server_action(&server, &json!({ "os-start": null }));
        let reverted = report_on(&tenant, &server, &host, |report| report.boot != first.boot);
        assert_eq!(reverted.checksum, first.checksum, "{backend}");
        assert!((first.count..lost.count).contains(&reverted.count), "{backend}: {first:?} {lost:?} {reverted:?}");
    }
}

#[test]
fn move_into_a_pool_that_fills_fails_and_the_guest_continues() {
    let dir = tempfile::tempdir().expect("a directory");
    let (rig, ceph) = super::cell_with_a_pool(dir.path(), 77);
    let [control, host, _] = rig.hosts().try_into().expect("three hosts");
    let admin = rig.admin(&control);
    let tenant = Tenant { storage: Storage(admin.clone()), admin };
    let server = tenant.server("a", &host, &[("user_data", json!(base64(SCRIPT.as_bytes())))]);
    let first = report_on(&tenant, &server, &host, |_| true);
    let assert_continues = || {
        let latest = until("a whole report", WITHIN, || parse(&tenant.last_report(&server)).ok_or_else(String::new));
        let later = report_on(&tenant, &server, &host, |report| report.count > latest.count + 1);
        assert_eq!((&later.boot, &later.checksum), (&first.boot, &first.checksum));
    };
    let limit = |mib: &str| rig.command(&control, &["config", "set", "migration.bandwidth_mib", mib]).expect("a key");
    let move_disk = || rig.command(&control, &["storage", "move", "--to", POOL, "--server", &server, "--yes"]);

    limit("1");
    let error = std::thread::scope(|scope| {
        let moving = scope.spawn(move_disk);
        until("the copy exists", WITHIN, || ceph.images().pop().ok_or_else(String::new));
        assert_continues();
        ceph.fill(true);
        moving.join().expect("the command has run").expect_err("the pool is full")
    });
    assert!(error.to_lowercase().contains("space"), "{error}");
    assert_continues();

    ceph.fill(false);
    limit("0");
    until("the disk moves", WITHIN, move_disk);
    assert_continues();
}
