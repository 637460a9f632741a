//! Volume backups, up to attaching a restored volume to a server.

use std::time::Duration;

use cell_tests::{Cell, Storage, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
fn volumes_are_restored_from_backups() {
    let cell = Cell::start(2);
    let storage = Storage(cell.admin());
    let server = storage.0.create("has it");
    storage.0.reaches(&server, "ACTIVE");
    let id = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &id);
    let backup = storage.back_up(&id);
    let (why, of_backup) = (cell.operator(&["why", &id]), cell.operator(&["why", &backup]));
    assert_eq!((&why["server"], &why["phase"], &why["kind"]), (&json!(server), &json!("attached"), &json!("volume")));
    assert_eq!((&of_backup["kind"], &of_backup["node"]), (&json!("backup"), &json!("")));
    // The backup's data is a hidden image, which is deleted with its last reference.
    let hidden_images = || {
        let listed = storage.0.get("/image/v2/images?os_hidden=true").is(200).body;
        listed["images"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(hidden_images(), 1);

    // Restore in place and to a new volume. The data of both is written when they are attached.
    storage.detach(&server, &id);
    assert_eq!(storage.restore(&backup, Some(&id)), id);
    let second = storage.restore(&backup, None);
    storage.delete("backup", &backup);
    assert_eq!(hidden_images(), 1, "two volumes still reference it");
    for volume in [&id, &second] {
        storage.attach(&server, volume);
        storage.detach(&server, volume);
        storage.delete("volume", volume);
    }
    until("the unreferenced image is deleted", WITHIN, || {
        if hidden_images() == 0 { Ok(()) } else { Err("an image is left".to_owned()) }
    });
    cell.audits_clean(WITHIN);
}
