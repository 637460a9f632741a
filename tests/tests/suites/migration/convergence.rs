//! The limits of a live migration, and its network.

use cell_tests::Cell;
use serde_json::json;

use super::refusals::last_failure;
use super::witness::Witness;

#[test]
fn live_migration_obeys_its_settings() {
    let mut cell = Cell::of_guests_on(2);
    cell.run();
    cell.nodes_up(2);
    let set = |key: &str, value: &str| cell.operator(&["config", "set", &format!("migration.{key}"), value]);
    // Reserved for examples of multicast, so no host has such an address.
    set("network", "233.252.0.0/24");
    // The guest has tens of megabytes of memory, and changes several of them each second.
    set("bandwidth_mib", "1");
    set("timeout_seconds", "6");
    let it = Witness::start(&cell.admin(), "it", &[]);
    let (first, report) = (it.host(), it.next_report());
    let live = json!({ "os-migrateLive": { "host": null, "block_migration": true, "disk_over_commit": false } });
    let is_refused = |reason: &str| {
        it.post_action(&live).is(202);
        assert_eq!((it.wait_idle().as_str(), &it.host()), ("ACTIVE", &first));
        let story = last_failure(&cell, &it);
        assert!(story.contains(reason), "{story}");
    };
    // Each change precedes the wait for a report, during which it reaches the nodes.
    is_refused("no address in migration.network (233.252.0.0/24)");
    set("network", "127.0.0.0/8");
    it.assert_same_boot(&report);

    is_refused("migration.timeout_seconds");
    set("timeout_action", "force");
    it.assert_same_boot(&report);

    it.run_action(&live, "ACTIVE");
    assert_ne!(it.host(), first);
    set("timeout_action", "abort");
    set("timeout_seconds", "40");
    set("downtime_max_ms", "2000000");
    it.assert_same_boot(&report);

    it.run_action(&live, "ACTIVE");
    assert_eq!(it.host(), first);
    it.assert_same_boot(&report);
}
