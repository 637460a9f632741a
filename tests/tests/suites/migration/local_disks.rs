//! The ephemeral disk keeps its data through migrations, and a rebuild moves that into the recycle bin.

use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::json;

use super::witness::Witness;

const WITHIN: Duration = Duration::from_secs(200);

/// Every second, the guest reports a token that it reads from the ephemeral disk, and whether its swap disk is formatted.
const REPORTER: &str = r#"#!/bin/sh
cat > /var/reporter <<'SCRIPT'
mkdir -p /mnt; mount -t ext4 /dev/vdb /mnt || exit
[ -e /mnt/token ] || cut -c1-8 /proc/sys/kernel/random/boot_id > /mnt/token
while sleep 1; do
  sync; echo 3 > /proc/sys/vm/drop_caches
  swap=$(dd if=/dev/vdc bs=1 skip=4086 count=10 2> /dev/null)
  echo "local $(cut -c1-8 /proc/sys/kernel/random/uuid) $(cat /mnt/token) $swap." > /dev/ttyS0
done
SCRIPT
echo '::once:/bin/sh /var/reporter' >> /etc/inittab
sh /var/reporter > /dev/null 2>&1 &
"#;

/// The token in the guest's next report.
fn next_token(it: &Witness) -> String {
    let last = || {
        let response = it.post_action(&json!({ "os-getConsoleOutput": { "length": 50 } }));
        let mut lines = response.body["output"].as_str().unwrap_or_default().lines().rev();
        lines.find_map(|line| Some(line.split_once("local ")?.1.split_once(" SWAPSPACE2.")?.0.to_owned()))
    };
    let before = last();
    let report = until("the guest reports its disks", WITHIN, || {
        last().filter(|now| Some(now) != before.as_ref()).ok_or_else(|| format!("{before:?}"))
    });
    report.split_once(' ').expect("a nonce and a token").1.to_owned()
}

#[test]
fn ephemeral_disk_migrates_and_is_emptied_by_rebuild() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let flavor = json!({
        "id": "scratch", "name": "scratch", "vcpus": 1, "ram": 256, "disk": 1, "OS-FLV-EXT-DATA:ephemeral": 1, "swap": 8,
    });
    admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    let more = [("flavorRef", json!("scratch")), ("user_data", json!(cell_tests::base64(REPORTER.as_bytes())))];
    let it = Witness::start(&admin, "it", &more);
    let token = next_token(&it);
    assert_eq!(token.len(), 8);

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    for (action, status) in [(live, "ACTIVE"), (json!({ "migrate": null }), "VERIFY_RESIZE")] {
        let source = it.host();
        it.run_action(&action, status);
        assert_ne!(it.host(), source);
        assert_eq!(next_token(&it), token);
    }
    it.run_action(&json!({ "confirmResize": null }), "ACTIVE");
    it.run_action(&json!({ "rebuild": { "imageRef": admin.server("")["server"]["imageRef"] } }), "ACTIVE");
    assert_ne!(next_token(&it), token);
    let previous = Witness::restore(&admin, "it-before-rebuild");
    previous.run_action(&json!({ "os-start": null }), "ACTIVE");
    assert_eq!(next_token(&previous), token);
    cell.audits_clean(WITHIN);
}
