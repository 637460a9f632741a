//! The default hardware under KVM.

use cell_tests::Guests;
use serde_json::json;

use super::site::{self, descriptors};

const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

#[test]
fn guest_with_vhost_boots_and_migrates_live() {
    let mut guests = Guests::start(site::cell(2));
    let flavor = site::flavor(&guests, "two", 2, &json!({}));
    let (id, address) = site::boot(&mut guests, "fast", &json!({ "flavorRef": flavor }));
    let boot = guests.ssh_output(&address, BOOT_ID);
    assert_eq!(guests.ssh_output(&address, "ls /sys/class/net/eth0/queues | grep -c rx"), "2");
    let write = "head -c 2000000 /dev/urandom > data; sync; md5sum < data";
    let checksum = guests.ssh_output(&address, write);

    for migrates in [false, true] {
        if migrates {
            site::migrate_live(&guests, &id);
        }
        assert_eq!(descriptors(&guests, &id, "kvm-vcpu:"), 2, "vCPUs under KVM");
        assert_eq!(descriptors(&guests, &id, "/dev/vhost-net"), 2, "one for each queue");
        assert!(descriptors(&guests, &id, "io_uring") > 0);
        assert_eq!(guests.ssh_output(&address, BOOT_ID), boot);
        let read = "sudo sh -c 'echo 3 > /proc/sys/vm/drop_caches'; md5sum < data";
        assert_eq!(guests.ssh_output(&address, read), checksum);
        assert_eq!(guests.ssh_output(&address, "head -c 1000000 /dev/zero | tr '\\0' x").len(), 1_000_000);
    }
    guests.end_empty();
}
