//! A guest finds its ephemeral and swap disks formatted, and a CD-ROM volume does not take their names.

use cell_tests::{Cell, Guests};
use serde_json::json;

/// Reports the state of the disks in a file that every user can read.
const REPORT: &str = "#!/bin/sh
mkdir -p /mnt; mount -t ext4 /dev/vdb /mnt && mounted=mounted
label=$(dd if=/dev/vdb bs=1 skip=1144 count=10 2> /dev/null)
swap=$(dd if=/dev/vdc bs=1 skip=4086 count=10 2> /dev/null)
echo $mounted $label $swap $(cat /sys/block/vdb/size /sys/block/vdc/size /sys/block/vdd/size) > /run/report.new
chmod 644 /run/report.new; mv /run/report.new /run/report
";

#[test]
fn ephemeral_and_swap_disks_precede_volumes() {
    let guests = Guests::start(Cell::of_guests());
    let flavor = json!({
        "id": "scratch", "name": "scratch", "vcpus": 1, "ram": 256, "disk": 1, "OS-FLV-EXT-DATA:ephemeral": 2, "swap": 8,
    });
    guests.admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    let mut body = guests.server("scratch", REPORT);
    body["server"]["flavorRef"] = json!("scratch");
    body["server"]["block_device_mapping_v2"] = json!([
        { "source_type": "blank", "destination_type": "volume", "volume_size": 3, "boot_index": 1,
          "delete_on_termination": true },
        { "source_type": "image", "destination_type": "volume", "uuid": body["server"]["imageRef"], "volume_size": 1,
          "device_type": "cdrom", "boot_index": 2, "delete_on_termination": true },
    ]);
    let server = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.admin.reaches(&server, "ACTIVE");
    let address = guests.address(&server);
    let report = guests.ssh_output(&address, "until [ -e /run/report ]; do sleep 0.1; done; cat /run/report");
    assert_eq!(report, format!("mounted ephemeral0 SWAPSPACE2 {} {} {}", 2 << 21, 8 << 11, 3 << 21));
    guests.delete(&server);
    guests.end_empty();
}
