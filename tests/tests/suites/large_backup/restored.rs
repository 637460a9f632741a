//! A guest writes 10 GiB, and reads the same data from a restored volume.

use serde_json::json;

use super::{Site, scaled};

const DATA_MIB: u64 = 10 << 10;
/// The unit in which the guest writes.
const PIECE_MIB: u64 = 8;

/// A quarter of the data is random. Each piece starts one byte later in the pattern, so all chunks differ.
const SCRIPT: &str = r#"
for _ in $(seq 144); do head -c 16384 /dev/urandom; head -c 49152 /dev/zero | tr '\0' x; done > /tmp/pattern
sum() { echo $(dd if=/dev/vdc bs=8M count=$pieces iflag=direct 2> /tmp/dd | md5sum | head -c 32) $(head -n 1 /tmp/dd); }
fill() {
  for at in $(seq 0 $((pieces - 1))); do
    dd if=/tmp/pattern of=/dev/vdc bs=8M count=1 skip=$at seek=$at iflag=skip_bytes,fullblock oflag=direct conv=notrunc || return
  done
}
until [ -b /dev/vdc ]; do sleep 0.2; done
fill
say "status $?"
say "written $(sum)"
while [ -b /dev/vdc ]; do sleep 0.2; done
say detached
until [ -b /dev/vdc ]; do sleep 0.2; done
say "restored $(sum)"
"#;

#[test]
fn restore_of_10_gib_has_an_equal_checksum() {
    let (site, pieces) = (Site::start(), scaled(DATA_MIB).div_ceil(PIECE_MIB));
    let mib = pieces * PIECE_MIB;
    let server = site.server(&format!("pieces={pieces}{SCRIPT}"));
    let volume = site.storage.create(&json!({ "size": mib.div_ceil(1024) }));
    site.attach(&server, &volume);
    assert_eq!(site.report(&server, "status"), "0", "the guest has written everything");
    let written = site.report(&server, "written");
    let (checksum, records) = written.split_once(' ').unwrap_or_default();
    assert!(checksum.len() == 32 && records == format!("{pieces}+0 records in"), "all data is read: {written}");

    let (backup, stored) = site.back_up(&volume);
    println!("the backup of {mib} MiB stores {} MiB", stored >> 20);
    assert!(stored >= (mib << 20) / 4, "it has the random data");
    site.storage.detach(&server, &volume);
    site.storage.delete("volume", &volume);
    site.cell.purge_bin();
    site.report(&server, "detached");

    let created = site.storage.post(&format!("backups/{backup}/restore"), &json!({ "restore": {} }));
    let restored = created["restore"]["volume_id"].as_str().expect("an id");
    site.settles("volume", restored, &["creating", "restoring-backup"], "available");
    site.attach(&server, restored);
    assert_eq!(site.report(&server, "restored"), written);
    println!("{mib} MiB were restored, with the checksum {checksum}");
}
