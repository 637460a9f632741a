//! A volume's data survives detach and attach, and backup and restore.

use cell_tests::{Cell, Guests, Storage};
use serde_json::json;

/// Makes the guest's disks writable for its users.
const OPEN: &str = "#!/bin/sh\n( while sleep 0.2; do chmod 666 /dev/vd[b-z]; done ) > /dev/null 2>&1 &\n";
const BYTES: usize = 5_000_000;

#[test]
fn volume_data_is_restored_from_backups() {
    let mut guests = Guests::start(Cell::of_guests());
    let server = guests.create("writes", OPEN);
    guests.admin.reaches(&server, "ACTIVE");
    let (address, storage) = (guests.address(&server), Storage(guests.admin.clone()));
    let ssh = |command: &str| {
        // The guest creates the device node shortly after the disk is attached.
        let wait_for_disk = "until [ -w /dev/vd[b-z] ]; do sleep 0.1; done; disk=$(ls /dev/vd[b-z])";
        guests.ssh_output(&address, &format!("{wait_for_disk}; {command}"))
    };
    let sum = format!("head -c {BYTES} $disk | md5sum");

    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let written = ssh(&format!("head -c {BYTES} /dev/urandom > $disk; sync; {sum}"));
    let blob_bytes = || {
        let blobs = std::fs::read_dir(guests.cell.home().join("images/blobs")).expect("a directory");
        blobs.map(|blob| blob.and_then(|blob| blob.metadata()).expect("a file").len()).sum::<u64>()
    };
    let without = blob_bytes();
    let backup = storage.back_up(&volume);
    let with_first = blob_bytes();
    // An incremental backup takes about as much space as was written since the last one.
    let little = "head -c 300000 /dev/urandom | dd of=$disk bs=65536 seek=20 conv=notrunc 2> /dev/null; sync";
    let changed = ssh(&format!("{little}; {sum}"));
    assert_ne!(changed, written);
    let second = storage.back_up_as(&volume, true);
    let (first, more) = (with_first - without, blob_bytes() - with_first);
    println!("the first backup takes {first} bytes, the second one {more}");
    assert!(first > BYTES as u64 && more < BYTES as u64 / 4, "{first} {more}");
    let lost = ssh(&format!("head -c {BYTES} /dev/zero > $disk; sync; {sum}"));
    assert_ne!(lost, written);
    storage.detach(&server, &volume);

    storage.restore(&backup, Some(&volume));
    storage.attach(&server, &volume);
    assert_eq!(ssh(&sum), written, "in place");
    storage.detach(&server, &volume);
    storage.delete("volume", &volume);

    storage.delete("backup", &backup);
    let larger = storage.create(&json!({ "size": 2, "backup_id": second }));
    storage.delete("backup", &second);
    guests.cell.purge_bin();
    storage.attach(&server, &larger);
    assert_eq!(ssh(&sum), changed, "from a deleted backup of a deleted volume");
    assert_eq!(ssh("cat /sys/block/${disk#/dev/}/size"), (2_u64 << 21).to_string(), "sectors");
    storage.detach(&server, &larger);
    storage.delete("volume", &larger);
    guests.end_empty();
}
