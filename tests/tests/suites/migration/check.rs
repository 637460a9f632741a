//! `mainstay node check --bench` with emulated guests.

use cell_tests::{Cell, Guests, node_check};

#[test]
fn node_check_measures_and_migrates_a_guest() {
    let guests = Guests::start(Cell::of_guests_on(2));
    let results = node_check(&guests.cell, &["--bench"]);
    for name in ["guest", "live migration", "cleanup"] {
        assert_eq!(results[name], "ok", "{name}");
    }
    // Emulation is slow, so these may be warnings.
    for name in ["CPU", "disk write", "disk read", "network"] {
        assert_ne!(results[name], "failed", "{name}");
    }
    guests.leaves_nothing();
    assert!(guests.admin.get("/network/v2.0/networks?name=node-check-node-1").body["networks"][0].is_null());
}
