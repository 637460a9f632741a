//! Guests created by released binaries boot from their disks with the current binary.

use std::time::Duration;

use cell_tests::Storage;
use cell_tests::released::{self, ReleasedHome, boot_from, has_started};
use serde_json::json;

const SETTLES_WITHIN: Duration = Duration::from_secs(60);

#[test]
fn guests_of_releases_start_from_their_disks() {
    let restored: Vec<usize> = released::ALL.iter().map(|release| starts_again(release)).collect();
    assert_eq!(restored[..4], [0, 2, 2, 2], "the first release had no backups");
}

/// Returns the number of backups that were restored.
fn starts_again(release: &str) -> usize {
    let mut cell = ReleasedHome::find(release).unpack_guest();
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let servers = admin.servers();
    let server = servers[0]["id"].as_str().expect("an id");
    // Cells of later releases restart their servers by default.
    if released::ALL[..3].contains(&release) {
        admin.reaches(server, "SHUTOFF");
        admin.server_action(server, &json!({ "os-start": null }));
    }
    has_started(&admin, server, 2);
    admin.reaches(server, "ACTIVE");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(server);
    let restored = boot_backups(&Storage(admin));
    cell.settles_empty(SETTLES_WITHIN);
    cell.audits_clean(SETTLES_WITHIN);
    restored
}

/// Boots a server from each backup. The full one holds one boot, the incremental one holds two.
fn boot_backups(storage: &Storage) -> usize {
    let admin = &storage.0;
    let listed = admin.get("/volume/v3/backups/detail").is(200).body;
    let backups = listed["backups"].as_array().expect("a list of backups");
    for backup in backups {
        let volume = storage.restore(backup["id"].as_str().expect("an id"), None);
        let server = boot_from(admin, &volume);
        has_started(admin, &server, if backup["is_incremental"] == true { 3 } else { 2 });
        admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        admin.vanishes(&server);
    }
    backups.len()
}
