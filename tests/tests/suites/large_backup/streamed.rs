//! A cell backs up 65 GiB without a zero. The volume's file is compressed, and the backup is restored into a checksum.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::checksum::{self, BLOCK_BYTES, Checksum};
use super::{Site, scaled};

const DATA_MIB: u64 = 65 << 10;
/// The disk is a series of pieces. Each starts one byte later in the same pattern.
const PIECE_BYTES: usize = 128 << 20;

/// Blocks that begin with their number, and have no zero.
fn pattern() -> Vec<u8> {
    let mut pattern = vec![0; PIECE_BYTES + BLOCK_BYTES];
    for (number, block) in pattern.chunks_mut(BLOCK_BYTES).enumerate() {
        block.fill(128 + (number % 128) as u8);
        block[..8].copy_from_slice(format!("{number:08}").as_bytes());
    }
    pattern
}

/// Replaces the qcow2 file `disk` with a compressed one of `gib`, which begins with the pieces.
fn write_disk(disk: &Path, pattern_file: &Path, pieces: usize, gib: u64) {
    let file = pattern_file.display();
    let piece = |at| format!("driver=raw,offset={at},size={PIECE_BYTES},file.driver=file,file.filename={file}");
    let mut convert = Command::new("qemu-img");
    convert.args(["convert", "-c", "-O", "qcow2", "-o", "compression_type=zstd", "--image-opts"]);
    assert!(convert.args((0..pieces).map(piece)).arg(disk).status().expect("qemu-utils").success());
    let mut resize = Command::new("qemu-img");
    assert!(resize.args(["resize", "-q"]).arg(disk).arg(format!("{gib}G")).status().expect("qemu-utils").success());
}

#[test]
fn backup_of_more_than_64_gib_restores_into_an_equal_checksum() {
    let (mut site, pattern) = (Site::start(), pattern());
    let pieces = (scaled(DATA_MIB) << 20).div_ceil(PIECE_BYTES as u64) as usize;
    let bytes = pieces as u64 * PIECE_BYTES as u64;
    let gib = bytes.div_ceil(1 << 30);
    let server = site.server("until [ -b /dev/vdc ]; do sleep 0.2; done; say attached");
    let volume = site.storage.create(&json!({ "size": gib }));
    site.attach(&server, &volume);
    site.report(&server, "attached");
    site.storage.detach(&server, &volume);

    // A volume from an image would be decompressed.
    let disk = site.cell.path("agents/node-1/volumes").join(&volume).join("disk.qcow2");
    assert!(disk.exists(), "a new volume is one file");
    let pattern_file = site.cell.dir().join("pattern");
    std::fs::write(&pattern_file, &pattern).expect("the directory is ours");
    write_disk(&disk, &pattern_file, pieces, gib);

    let (backup, stored) = site.back_up(&volume);
    println!("the backup of {} MiB stores {} MiB", bytes >> 20, stored >> 20);
    site.agent.terminate();
    site.cell.stop();

    let expected = Checksum::default();
    let restored = std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..pieces).for_each(|at| expected.add((at * PIECE_BYTES) as u64, &pattern[at..][..PIECE_BYTES]))
        });
        checksum::restore(&site.cell, &backup)
    });
    assert_eq!(restored.bytes(), bytes);
    assert_eq!(restored.digest(), expected.digest());
    println!("{bytes} bytes were restored, with the checksum {}", restored.digest());
}
