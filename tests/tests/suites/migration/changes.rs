//! Every action that a tenant can run on one server.

use std::time::Duration;

use cell_tests::{Cell, Machine, Storage, until};
use serde_json::{Value, json};

use super::witness::Witness;

#[test]
fn server_keeps_its_state_through_every_action() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[]);
    let storage = Storage(admin.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    let (first, report) = (it.host(), it.next_report());
    storage.attach(&it.id, &volume);

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    it.run_action(&live, "ACTIVE");
    assert_ne!(it.host(), first);
    it.assert_same_boot(&report);
    it.run_action(&json!({ "pause": null }), "PAUSED");
    it.run_action(&live, "PAUSED");
    it.run_action(&json!({ "unpause": null }), "ACTIVE");
    assert_eq!(it.host(), first);
    it.assert_same_boot(&report);

    it.run_action(&json!({ "suspend": null }), "SUSPENDED");
    it.run_action(&json!({ "resume": null }), "ACTIVE");
    let report = it.assert_same_boot(&report);

    let flavor = json!({ "flavor": { "name": "more", "id": "more", "vcpus": 2, "ram": 320, "disk": 3 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);
    let resize = json!({ "resize": { "flavorRef": "more" } });
    it.run_action(&resize, "VERIFY_RESIZE");
    let larger = it.assert_disk_intact(&report);
    assert_eq!((&larger["cpus"], &larger["sectors"]), (&json!(2), &json!(3 << 21)));
    it.run_action(&json!({ "revertResize": null }), "ACTIVE");
    let back = it.assert_disk_intact(&report);
    assert_eq!((&back["cpus"], &back["sectors"]), (&report["cpus"], &report["sectors"]));

    it.run_action(&json!({ "migrate": null }), "VERIFY_RESIZE");
    assert_ne!(it.host(), first);
    // While the source has the guest's ports, its other guests cannot reach the server.
    until("the source deletes its copy without a confirmation", Duration::from_secs(60), || {
        let guests = Machine::of(&cell.home()).directories_of(&first);
        if guests.is_empty() { Ok(()) } else { Err(format!("{guests:?}")) }
    });
    it.assert_disk_intact(&back);
    it.run_action(&json!({ "revertResize": null }), "ACTIVE");
    assert_eq!(it.host(), first);
    let report = it.assert_disk_intact(&back);
    it.run_action(&resize, "VERIFY_RESIZE");
    it.run_action(&json!({ "confirmResize": null }), "ACTIVE");
    let report = it.assert_disk_intact(&report);

    it.run_action(&json!({ "rescue": null }), "RESCUE");
    it.run_action(&json!({ "unrescue": null }), "ACTIVE");
    let report = it.assert_disk_intact(&report);

    it.run_action(&json!({ "shelve": null }), "SHELVED_OFFLOADED");
    it.run_action(&json!({ "unshelve": null }), "ACTIVE");
    let report = it.assert_disk_intact(&report);
    storage.detach(&it.id, &volume);
    it.run_action(&live, "ACTIVE");
    it.assert_same_boot(&report);

    let image: Value = admin.server("")["server"]["imageRef"].clone();
    it.run_action(&json!({ "rebuild": { "imageRef": image } }), "ACTIVE");
    assert_eq!(it.next_report()["from"], 0);

    admin.delete(&format!("/compute/v2.1/servers/{}", it.id)).is(204);
    admin.vanishes(&it.id);
    storage.delete("volume", &volume);
    cell.purge_bin();
    cell.audits_clean(Duration::from_secs(60));
}
