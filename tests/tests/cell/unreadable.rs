//! Records of a newer release, and damaged ones: requests that need them fail, `status` names them, and no blob is removed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cell_tests::{Cell, Storage, records, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);

/// The files below `dir` that are named by a hash.
fn blobs(dir: &Path) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    let (dirs, files): (Vec<_>, Vec<_>) = entries.partition(|path| path.is_dir());
    let hashed = files.into_iter().filter(|file| file.file_name().expect("a file").len() >= 60);
    hashed.chain(dirs.iter().flat_map(|dir| blobs(dir))).collect()
}

/// Restarts the cell with one record replaced.
fn restart_with(cell: &mut Cell, key: &str, value: &[u8]) {
    cell.stop();
    cell.wait_agents_exit();
    records::set_record(&cell.home(), key, value);
    cell.run();
    cell.all_nodes_up();
}

#[test]
fn unreadable_record_fails_requests_and_pauses_gc() {
    let mut cell = Cell::start(2);
    // Otherwise the recycle bin would retain the blob in any case.
    cell.operator(&["bin", "retention", "off"]);
    let storage = Storage(cell.admin());
    let [affected, other] = ["affected", "other"].map(|name| storage.0.create(name));
    storage.0.reaches(&affected, "ACTIVE");
    storage.0.reaches(&other, "ACTIVE");
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&other, &volume);
    let backup = storage.back_up(&volume);
    let original = records::read(&cell.home()).records;

    let server_key = format!("srv/server/{affected}");
    let newer = [&[200], &original[&server_key][1..]].concat();
    restart_with(&mut cell, &server_key, &newer);
    let admin = cell.admin();
    let list = admin.get("/compute/v2.1/servers").is(503);
    assert!(list.body.to_string().contains("newer release"), "{}", list.body);
    admin.get(&format!("/compute/v2.1/servers/{affected}")).is(503);
    admin.delete(&format!("/compute/v2.1/servers/{affected}")).is(503);
    let problems = cell.operator(&["status"])["troubles"].to_string();
    assert!(problems.contains(&server_key) && problems.contains("version 200"), "{problems}");
    // Requests that do not need the record are served.
    admin.server_action(&other, &json!({ "os-stop": null }));
    admin.reaches(&other, "SHUTOFF");
    admin.reaches(&admin.create("new"), "ACTIVE");
    restart_with(&mut cell, &server_key, &original[&server_key]);

    let image_key = format!("image/{backup}");
    restart_with(&mut cell, &image_key, &[1, 0xff]);
    cell.admin().get("/image/v2/images").is(503);
    assert!(cell.operator(&["status"])["troubles"].to_string().contains(&image_key));
    restart_with(&mut cell, &image_key, &original[&image_key]);
    // A restore verifies every blob of the backup.
    Storage(cell.admin()).detach(&other, &volume);
    Storage(cell.admin()).restore(&backup, Some(&volume));
    Storage(cell.admin()).delete("volume", &volume);

    // A blob whose image is deleted stays while any record is unreadable, and is collected afterwards.
    let healthy = records::read(&cell.home()).records[&server_key].clone();
    restart_with(&mut cell, &server_key, &newer);
    let stored = blobs(&cell.path("images"));
    Storage(cell.admin()).delete("backup", &backup);
    restart_with(&mut cell, &server_key, &newer);
    assert_eq!(blobs(&cell.path("images")), stored);
    restart_with(&mut cell, &server_key, &healthy);
    until("the blob of the deleted backup is collected", WITHIN, || {
        let left = blobs(&cell.path("images"));
        if left.len() < stored.len() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    assert_eq!(cell.operator(&["status"])["troubles"], json!([]));
    cell.audits_clean(WITHIN);
}
