//! Large volumes with little data, plain and encrypted, stay sparse and keep the data of all their layers when their server migrates.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use cell_tests::{Cell, Storage, until};
use serde_json::json;

use super::witness::Witness;

const GIB: u64 = 10 << 10;
const WITHIN: Duration = Duration::from_secs(200);

/// At 5 TiB of each volume, the guest checks its previous count and writes the next one. It writes a marker at 4 GiB only
/// once, so that one ends up in a lower layer.
const COUNTER: &str = r#"#!/bin/sh
cat > /var/counter <<'SCRIPT'
until [ -b /dev/vdb ] && [ -b /dev/vdc ]; do sleep 1; done
at=1342177280
while sleep 1; do
  n=$(cat /var/n 2> /dev/null || echo 0); state=equal
  for disk in vdb vdc; do
    echo 3 > /proc/sys/vm/drop_caches
    [ $n = 0 ] && echo marker | dd of=/dev/$disk bs=4096 seek=1048576 conv=sync,fsync 2> /dev/null
    [ "$(dd if=/dev/$disk bs=4096 skip=1048576 count=1 2> /dev/null | head -n 1)" = marker ] || touch /var/lost
    found=$(dd if=/dev/$disk bs=4096 skip=$at count=1 2> /dev/null | head -n 1)
    [ $n = 0 ] || [ "$found" = "count $n" ] || [ "$found" = "count $((n + 1))" ] || touch /var/lost
    echo "count $((n + 1))" | dd of=/dev/$disk bs=4096 seek=$at conv=sync,fsync 2> /dev/null
  done
  echo $((n + 1)) > /var/n.new; sync; mv /var/n.new /var/n; sync
  [ -e /var/lost ] && state=different
  echo "volumes $n $state." > /dev/ttyS0
done
SCRIPT
echo '::once:/bin/sh /var/counter' >> /etc/inittab
sh /var/counter > /dev/null 2>&1 &
"#;

/// Waits until the guest has checked its volumes twice more.
fn assert_equal(it: &Witness) {
    let last = || {
        let response = it.post_action(&json!({ "os-getConsoleOutput": { "length": 50 } }));
        let mut lines = response.body["output"].as_str().unwrap_or_default().lines().rev();
        lines.find_map(|line| Some(line.split_once("volumes ")?.1.split_once('.')?.0.to_owned()))
    };
    let mut seen = last();
    for _ in 0..2 {
        let now = until("the guest checks its volumes", WITHIN, || {
            last().filter(|now| Some(now) != seen.as_ref()).ok_or_else(|| format!("{seen:?}"))
        });
        assert!(now.ends_with("equal"), "{now}");
        seen = Some(now);
    }
}

#[test]
fn large_volumes_arrive_sparse_and_equal() {
    let mut cell = Cell::of_guests_on(2);
    // A tmpfs of 64 TiB uses memory only for its data.
    for node in ["agents/node-1", "agents/node-2"] {
        cell.mount_disk_at(node, 64 << 20);
    }
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[("user_data", json!(cell_tests::base64(COUNTER.as_bytes())))]);
    let quota = format!("/volume/v3/os-quota-sets/{}", admin.show(&it.id).is(200).text("/server/tenant_id"));
    admin.ask("PUT", &quota, Some(&json!({ "quota_set": { "gigabytes": -1 } }))).expect("an answer").is(200);
    admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "secret" } })).is(200);
    admin.post("/volume/v3/types/secret/encryption", &json!({ "encryption": { "provider": "luks" } })).is(200);
    let storage = Storage(admin.clone());
    let volumes =
        [json!({ "size": GIB }), json!({ "size": GIB, "volume_type": "secret" })].map(|new| storage.create(&new));
    for volume in &volumes {
        storage.attach(&it.id, volume);
    }
    assert_equal(&it);

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    for (action, status) in [(live, "ACTIVE"), (json!({ "migrate": null }), "VERIFY_RESIZE")] {
        for volume in &volumes {
            storage.delete("snapshot", &storage.snapshot(volume));
        }
        cell.purge_bin();
        if status == "ACTIVE" {
            // The next QEMU starts with the layers, and then gets another one.
            it.run_action(&json!({ "reboot": { "type": "HARD" } }), "ACTIVE");
            assert_equal(&it);
            for volume in &volumes {
                storage.delete("snapshot", &storage.snapshot(volume));
            }
            cell.purge_bin();
        }
        let source = it.host();
        it.run_action(&action, status);
        assert_ne!(it.host(), source);
        assert_equal(&it);
        let file =
            |volume: &String| -> PathBuf { cell.path(&format!("agents/{}/volumes/{volume}/disk.qcow2", it.host())) };
        for (volume, is_plain) in volumes.iter().zip([true, false]) {
            assert!(std::fs::metadata(file(volume)).expect("the volume has migrated").blocks() * 512 < 32 << 20);
            let stored = std::fs::read(file(volume)).expect("the volume has migrated");
            assert_eq!(stored.windows(6).any(|bytes| bytes == b"count "), is_plain);
        }
    }
}
