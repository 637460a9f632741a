//! `mainstay node check`, as the owner of a host runs it. Nested emulation is too slow for `--bench`.

use cell_tests::{Guests, node_check};

use super::site;

#[test]
fn node_check_finds_the_hardware_and_migrates_a_guest() {
    let guests = Guests::start(site::cell(2));
    let results = node_check(&guests.cell, &[]);
    for name in ["KVM", "vhost", "IOMMU", "huge pages", "agent", "guest", "live migration", "cleanup"] {
        assert_eq!(results[name], "ok", "{name}");
    }
    guests.leaves_nothing();
}
