//! QEMU judges the exported files.

use std::path::Path;
use std::process::Command;

use futures_util::TryStreamExt;

use super::*;
use crate::Export;

async fn open(volume: &Volume) -> Export {
    let blobs = volume.store.0.lock().blobs.clone();
    let store = Store(Mutex::new(State { blobs, ..State::default() }));
    Export::open(Box::new(store), volume.latest.unwrap(), Workers::inline()).await.unwrap()
}

async fn read(volume: &Volume, range: Range<u64>) -> Result<Vec<u8>> {
    let parts: Vec<Bytes> = open(volume).await.read(range).try_collect().await?;
    Ok(parts.concat())
}

fn run_qemu_img(args: &[&str], file: &Path) -> String {
    let output = Command::new("qemu-img").args(args).arg(file).current_dir(file.parent().unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Exports the latest backup to a file, which QEMU must find consistent.
async fn export(volume: &Volume, file: &Path) -> Vec<u8> {
    let announced = volume.store.0.lock().file_bytes;
    assert_eq!(open(volume).await.file_bytes(), announced);
    let bytes = read(volume, 0..announced).await.unwrap();
    std::fs::write(file, &bytes).unwrap();
    run_qemu_img(&["check", "-f", "qcow2"], file);
    bytes
}

#[tokio::test]
async fn exported_file_has_the_disk_of_its_backup() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("exported");
    let mut volume = Volume::new(5 * SEGMENT_BYTES + 512);
    volume.back_up(LARGE).await.unwrap();
    export(&volume, &file).await;

    volume.write(SEGMENT_BYTES - 3 * CHUNK, &[noise(1), vec![b'a'; 70 * CHUNK_BYTES]].concat());
    volume.back_up(SMALL).await.unwrap();
    volume.write(SEGMENT_BYTES, &noise(2));
    volume.write(5 * SEGMENT_BYTES, &[7; 512]);
    volume.back_up(SMALL).await.unwrap();
    let whole = export(&volume, &file).await;
    let raw = std::fs::File::create(dir.path().join("raw")).unwrap();
    for (offset, data) in [
        (SEGMENT_BYTES - 3 * CHUNK, [noise(1), vec![b'a'; 70 * CHUNK_BYTES]].concat()),
        (SEGMENT_BYTES, noise(2)),
        (5 * SEGMENT_BYTES, vec![7; 512]),
    ] {
        std::os::unix::fs::FileExt::write_all_at(&raw, &data, offset).unwrap();
    }
    assert_eq!(run_qemu_img(&["compare", "-f", "raw", "-F", "qcow2", "raw"], &file), "Images are identical.\n");

    let end = whole.len() as u64;
    for range in [0..1, CHUNK - 1..6 * CHUNK + 1, 9 * CHUNK + 5..9 * CHUNK + 9, end - CHUNK - 3..end] {
        assert!(read(&volume, range.clone()).await.unwrap() == whole[range.start as usize..range.end as usize]);
    }
    volume.damage(false);
    assert!(read(&volume, 0..end).await.is_err());
}

#[tokio::test]
async fn export_of_a_huge_sparse_disk_is_small() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("exported");
    let mut volume = sparse();
    volume.back_up(LARGE).await.unwrap();
    // Six clusters of metadata, four tables and ten chunks.
    assert_eq!(export(&volume, &file).await.len(), 20 * CHUNK_BYTES);
    assert!(run_qemu_img(&["map", "-f", "qcow2"], &file).contains(&format!("{:#x}", TEN_TB - 2 * CHUNK)));
}

#[test]
fn refcounts_cover_their_own_clusters() {
    use crate::format::{Chunk, Segment};
    let index = Chunk { hash: [0; 32], pack: 0, offset: 0, length: 0 };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("exported");
    // With 32,760 chunks, the file has as many clusters as one refcount block covers.
    for last in [4088, 4089] {
        let segment = |number| Segment { number, index, chunks: if number == 7 { last } else { 4096 }, usage: vec![] };
        let layout = crate::qcow2::Layout::new(8 * SEGMENT_BYTES, &Vec::from_iter((0..8).map(segment)));
        let file = std::fs::File::create(&path).unwrap();
        file.set_len(layout.file_bytes()).unwrap();
        for cluster in 0..layout.file_bytes() / CHUNK {
            let data = match layout.find_table(cluster) {
                None => layout.encode_metadata(cluster),
                Some(table) if table.clusters.start == cluster => table.encode(0..),
                Some(_) => continue,
            };
            std::os::unix::fs::FileExt::write_all_at(&file, &data, cluster * CHUNK).unwrap();
        }
        run_qemu_img(&["check", "-f", "qcow2"], &path);
    }
}
