//! Faults on a node or in an image: the server's fault message names the cause, and nothing leaks. Once the fault is
//! fixed, the next server boots.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cell_tests::{Cell, Guests, until};

/// Enough capacity for the flavor, by the scheduler's accounting. Only written data uses memory.
const DISK_MIB: u64 = 3 << 10;

#[test]
fn node_fault_is_named_and_leaks_nothing() {
    let mut cell = Cell::of_guests();
    cell.mount_disk(DISK_MIB);
    let broken = wrapper(&mut cell);
    let mut guests = Guests::start(cell);

    // The node's disk fills up before the image is downloaded.
    let disk = guests.cell.disk();
    disk.resize(disk.used_mebibytes() + 100);
    fails(&mut guests, "no image fits", &["no space left on the node's disk"]);
    guests.cell.disk().resize(DISK_MIB);
    wait_for_disk_capacity(&guests);

    let blob = only_file_in(&guests.cell.path("images/blobs"));
    let beside = guests.cell.dir().join("blob");
    std::fs::rename(&blob, &beside).expect("the image's content can be moved aside");
    fails(&mut guests, "no image", &["image", "no blob"]);
    let whole = std::fs::read(&beside).expect("the image's content");
    std::fs::write(&blob, flipped(&whole)).expect("the image's content can be damaged");
    fails(&mut guests, "corrupt image", &["image is corrupt", "SHA-256"]);
    std::fs::write(&blob, &whole).expect("the image's content can be put back");

    std::fs::write(&broken, b"").expect("the test's own file");
    fails(&mut guests, "no QEMU", &["QEMU did not start", "this QEMU is broken"]);
    wait_for_self_check(&guests, Some("this QEMU is broken"));
    fails(&mut guests, "no host", &["No valid host", "cannot start guests"]);
    std::fs::remove_file(&broken).expect("the test's own file");
    wait_for_self_check(&guests, None);

    // All faults are fixed.
    let (first, status, fault) = guests.try_create("works");
    assert_eq!(status, "ACTIVE", "{fault}");
    guests.machine.process(&first);
    guests.delete(&first);
    guests.leaves_nothing();

    // The node's cached copy of the image is damaged after it was verified.
    let cached = guests.machine.node().join("images").join(blob.file_name().expect("a blob has a name"));
    assert!(std::fs::read(&cached).expect("the node caches the image") == whole);
    std::fs::write(&cached, flipped(&whole)).expect("the node's copy can be damaged");
    let (second, status, fault) = guests.try_create("fetched again");
    assert_eq!(status, "ACTIVE", "{fault}");
    assert!(std::fs::read(&cached).expect("the node caches the image") == whole, "the damaged copy was fetched again");
    guests.delete(&second);
    guests.leaves_nothing();

    // The image is cached, and the disk has no free space left.
    guests.cell.disk().shrink();
    std::fs::write(guests.machine.node().join("filler"), vec![1; 8 << 20]).expect_err("the disk is full");
    let fault = fails(&mut guests, "no disk fits", &[]);
    // The agent's log lacks the space, or the guest's files do, once the node has evicted the cached image.
    let causes = ["the node's disk is full", "no space left on the node's disk"];
    assert!(causes.iter().any(|cause| fault.contains(cause)), "{fault}");
    wait_for_self_check(&guests, Some("space"));
    std::fs::remove_file(guests.machine.node().join("filler")).expect("the test's own file");
    guests.cell.disk().resize(DISK_MIB);
    wait_for_self_check(&guests, None);
    wait_for_disk_capacity(&guests);
    let (_, status, fault) = guests.try_create("has free space again");
    assert_eq!(status, "ACTIVE", "{fault}");
    guests.end_empty();
}

/// Waits until the node's self-check fails with this word; with `None`, until the node is scheduled again.
fn wait_for_self_check(guests: &Guests, word: Option<&str>) {
    until("the scheduler has the result of the self-check", Duration::from_secs(90), || {
        let node = guests.cell.try_operator(&["node", "list"])?[0].clone();
        let error = node["self_check_failure"].as_str().unwrap_or_default();
        let (_, fit) = guests.cell.operator_text(&["what-if", "--flavor", "1"]);
        let is_reported = word.map_or(error.is_empty(), |word| error.contains(word));
        if is_reported && fit.contains("self-check failed") == word.is_some() {
            Ok(())
        } else {
            Err(format!("{node} {fit}"))
        }
    });
}

/// A node that has measured its disk while it was full reports the freed space after its next self-check.
fn wait_for_disk_capacity(guests: &Guests) {
    until("the node has disk capacity", Duration::from_secs(120), || {
        let amounts = guests.cell.try_operator(&["node", "list"])?[0]["amounts"].clone();
        let disk = amounts.as_array().into_iter().flatten().find(|amount| amount["class"] == "DISK_GB");
        if disk.is_some_and(|disk| disk["capacity"].as_u64() > Some(0)) { Ok(()) } else { Err(amounts.to_string()) }
    });
}

/// Creates a server that must fail with all these words in its fault, and hold nothing but its quota. Returns the fault.
fn fails(guests: &mut Guests, name: &str, words: &[&str]) -> String {
    let (id, status, fault) = guests.try_create(name);
    println!("{name}: {status}: {fault}");
    assert_eq!(status, "ERROR", "{name}");
    let missing: Vec<_> = words.iter().filter(|word| !fault.contains(**word)).collect();
    assert!(missing.is_empty(), "{name}: the fault does not contain {missing:?}: {fault}");
    guests.leaves_nothing();
    assert_eq!((guests.usages(), guests.limits()[0]), ([0, 0, 0], 1), "{name}");
    guests.delete(&id);
    assert_eq!(guests.limits(), [0, 0, 0], "{name}");
    fault
}

/// Installs a QEMU wrapper that fails to start while the returned file exists.
fn wrapper(cell: &mut Cell) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join("qemu-system-x86_64"));
    let real = candidates.find(|candidate| candidate.exists()).expect("QEMU is installed");
    let (dir, broken) = (cell.dir().join("bin"), cell.dir().join("broken"));
    std::fs::create_dir(&dir).expect("a directory of the test's own");
    let text = format!(
        "#!/bin/sh\nif [ -e {} ] && [ \"$1\" != --version ]; then\n    echo this QEMU is broken >&2\n    exit 1\nfi\n\
         exec {} \"$@\"\n",
        broken.display(),
        real.display()
    );
    let program = dir.join("qemu-system-x86_64");
    std::fs::write(&program, text).expect("the test's own file");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("the test's own file");
    cell.prepend_path(&dir);
    broken
}

fn only_file_in(dir: &Path) -> PathBuf {
    let files: Vec<PathBuf> =
        std::fs::read_dir(dir).expect("the directory exists").flatten().map(|entry| entry.path()).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    files[0].clone()
}

/// A copy with some bytes in the middle inverted.
fn flipped(bytes: &[u8]) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    let middle = changed.len() / 2;
    changed[middle..middle + 16].iter_mut().for_each(|byte| *byte = !*byte);
    changed
}
