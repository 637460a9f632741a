//! A tenant reads the local disks that a rollback or a rebuild has replaced.

use std::time::Duration;

use cell_tests::{Cell, base64, until};
use serde_json::json;

use super::witness::{Witness, restore_entry};

const WITHIN: Duration = Duration::from_secs(200);

/// At each boot, it prints the last sector of each disk. The first boot writes a token there on the ephemeral disk.
const SCANNER: &str = r#"#!/bin/sh
cat > /var/scanner <<'SCRIPT'
for disk in /dev/vd?; do echo "found $(dd if=$disk skip=2097151 count=1 2> /dev/null | head -c 8)"; done > /dev/ttyS0
SCRIPT
echo '::once:/bin/sh /var/scanner' >> /etc/inittab
[ ! -b /dev/vdb ] || echo precious | dd of=/dev/vdb seek=2097151 conv=fsync
sync; echo "scanner is ready" > /dev/ttyS0
"#;

fn await_output(server: &Witness, text: &str) {
    until(text, WITHIN, || {
        let log = server.post_action(&json!({ "os-getConsoleOutput": {} })).body.to_string();
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
}

#[test]
fn rollback_retains_the_newer_root_disk() {
    let mut cell = Cell::of_guests();
    cell.run();
    cell.nodes_up(1);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[]);
    it.next_report();
    let request = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } });
    let backup = admin.begin_image(&it.id, &request);
    admin.await_image(&backup).expect("it is complete");
    it.wait_idle();
    it.next_report();
    let last = it.next_report();
    it.run_action(
        &json!({ "rebuild": { "imageRef": backup, "metadata": { "mainstay:restore": "all-disks" } } }),
        "ACTIVE",
    );
    assert!(it.next_report()["from"].as_u64() < last["count"].as_u64());

    // The manual's way back into the original server. The backup has made its root disk a volume.
    let volume = restore_entry(&admin, "it-root-before-rollback");
    let upload = json!({ "os-volume_upload_image": { "image_name": "previous" } });
    let accepted = admin.post(&format!("/volume/v3/volumes/{volume}/action"), &upload).is(202);
    let image = accepted.text("/os-volume_upload_image/image_id");
    admin.await_image(&image).expect("it is complete");
    it.run_action(&json!({ "rebuild": { "imageRef": image } }), "ACTIVE");
    it.assert_disk_intact(&last);
    cell.purge_bin();
    cell.audits_clean(WITHIN);
}

#[test]
fn ephemeral_disk_without_a_root_is_read_in_a_rescue() {
    let mut cell = Cell::of_guests();
    cell.run();
    cell.nodes_up(1);
    let admin = cell.admin();
    let flavor = json!({ "id": "e", "name": "e", "vcpus": 1, "ram": 256, "disk": 1, "OS-FLV-EXT-DATA:ephemeral": 1 });
    admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    let user_data = ("user_data", json!(base64(SCANNER.as_bytes())));
    let template = Witness::start(&admin, "template", std::slice::from_ref(&user_data));
    await_output(&template, "scanner is ready");
    let scanner = admin.begin_image(&template.id, &json!({ "createImage": { "name": "scanner" } }));
    admin.await_image(&scanner).expect("it is complete");

    let image = admin.server("")["server"]["imageRef"].take();
    let root = json!({ "source_type": "image", "destination_type": "volume", "volume_size": 1, "boot_index": 0, "uuid": image });
    let more =
        [user_data, ("flavorRef", json!("e")), ("imageRef", json!("")), ("block_device_mapping_v2", json!([root]))];
    let it = Witness::start(&admin, "it", &more);
    await_output(&it, "scanner is ready");
    it.run_action(&json!({ "rebuild": { "imageRef": image } }), "ACTIVE");

    let previous = Witness::restore(&admin, "it-before-rebuild");
    previous.run_action(&json!({ "rescue": { "rescue_image_ref": scanner } }), "RESCUE");
    await_output(&previous, "found precious");
    cell.audits_clean(WITHIN);
}
