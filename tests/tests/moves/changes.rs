//! One server, and all that its owner can do to it.

use std::time::Duration;

use cell_tests::{Cell, Storage};
use serde_json::{Value, json};

use crate::witness::Witness;

#[test]
fn server_keeps_what_it_has_through_every_change() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let admin = cell.admin();
    let it = Witness::start(&admin, "it", &[]);
    let storage = Storage(admin.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    let (first, said) = (it.host(), it.says());
    storage.attach(&it.id, &volume);

    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    it.does(&live, "ACTIVE");
    assert_ne!(it.host(), first);
    it.goes_on(&said);
    it.does(&json!({ "pause": null }), "PAUSED");
    it.does(&live, "PAUSED");
    it.does(&json!({ "unpause": null }), "ACTIVE");
    assert_eq!(it.host(), first);
    it.goes_on(&said);

    it.does(&json!({ "suspend": null }), "SUSPENDED");
    it.does(&json!({ "resume": null }), "ACTIVE");
    let said = it.goes_on(&said);

    let flavor = json!({ "flavor": { "name": "more", "id": "more", "vcpus": 2, "ram": 320, "disk": 3 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);
    let resize = json!({ "resize": { "flavorRef": "more" } });
    it.does(&resize, "VERIFY_RESIZE");
    let larger = it.has_its_disk(&said);
    assert_eq!((&larger["cpus"], &larger["sectors"]), (&json!(2), &json!(3 << 21)));
    it.does(&json!({ "revertResize": null }), "ACTIVE");
    let back = it.has_its_disk(&said);
    assert_eq!((&back["cpus"], &back["sectors"]), (&said["cpus"], &said["sectors"]));

    it.does(&json!({ "migrate": null }), "VERIFY_RESIZE");
    assert_ne!(it.host(), first);
    it.has_its_disk(&back);
    it.does(&json!({ "revertResize": null }), "ACTIVE");
    assert_eq!(it.host(), first);
    let said = it.has_its_disk(&back);
    it.does(&resize, "VERIFY_RESIZE");
    it.does(&json!({ "confirmResize": null }), "ACTIVE");
    let said = it.has_its_disk(&said);

    it.does(&json!({ "rescue": null }), "RESCUE");
    it.does(&json!({ "unrescue": null }), "ACTIVE");
    let said = it.has_its_disk(&said);

    it.does(&json!({ "shelve": null }), "SHELVED_OFFLOADED");
    it.does(&json!({ "unshelve": null }), "ACTIVE");
    let said = it.has_its_disk(&said);
    storage.detach(&it.id, &volume);
    it.does(&live, "ACTIVE");
    it.goes_on(&said);

    let image: Value = admin.server("")["server"]["imageRef"].clone();
    it.does(&json!({ "rebuild": { "imageRef": image } }), "ACTIVE");
    assert_eq!(it.says()["from"], 0);

    admin.delete(&format!("/compute/v2.1/servers/{}", it.id)).is(204);
    admin.vanishes(&it.id);
    storage.delete("volume", &volume);
    cell.audits_clean(Duration::from_secs(60));
}
