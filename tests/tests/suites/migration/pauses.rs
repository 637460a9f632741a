//! Pauses of a guest that has disk requests in flight.

use cell_tests::Cell;
use serde_json::json;

use super::witness::Witness;

/// QEMU 10 loses the interrupt of a request in about one of 50 such pauses, unless the agent repeats it.
const PAUSES: usize = 200;
const WRITER: &str = "while :; do dd if=/dev/zero of=/var/load bs=4k count=2000 oflag=direct conv=notrunc; done";

#[test]
fn disk_requests_complete_after_pauses() {
    let mut cell = Cell::of_guests_on(1);
    cell.run();
    cell.nodes_up(1);
    let it = Witness::start_with_load(&cell.admin(), "it", WRITER, &[]);
    let report = it.next_report();
    for _ in 0..PAUSES {
        for (action, status) in [("pause", "PAUSED"), ("unpause", "ACTIVE")] {
            it.post_action(&json!({ action: null })).is(202);
            assert_eq!(it.wait_idle(), status);
        }
    }
    // A report may have been on its way. The next one follows a sync, which waits for the writer's request.
    it.assert_same_boot(&report);
    it.assert_same_boot(&report);
}
