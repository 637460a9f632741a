//! The resource use of a real guest, also while its QEMU hangs.

use cell_tests::{Cell, Guests, Signal, signal};
use serde_json::json;

#[test]
fn guest_is_measured_even_if_its_qemu_hangs() {
    let mut guests = Guests::start(Cell::of_guests());
    let (id, status, fault) = guests.try_create("web");
    assert_eq!(status, "ACTIVE", "{fault}");
    guests.ssh_output(&guests.address(&id), "true");
    let path = format!("/compute/v2.1/servers/{id}/diagnostics");
    let diagnostics = || guests.admin.send("GET", &path, &[("openstack-api-version", "compute 2.48")], None);
    let shown = diagnostics().expect("an answer").is(200).body;
    let counters =
        ["/cpu_details/0/time", "/disk_details/0/read_bytes", "/nic_details/0/rx_octets", "/nic_details/0/tx_packets"];
    for counter in counters.into_iter().chain(["/memory_details/used"]) {
        assert!(shown.pointer(counter).and_then(|value| value.as_u64()) > Some(0), "{counter}: {shown}");
    }

    let process = guests.machine.process(&id);
    signal(process, Signal::STOP);
    let (top, refusal) = (guests.cell.try_operator(&["top"]), diagnostics());
    signal(process, Signal::CONT);
    let top = top.expect("the node is measured");
    assert_eq!((&top["servers"][0]["unresponsive"], &top["unmeasured"]), (&json!(true), &json!([])), "{top}");
    refusal.expect("an answer").is(503);
    diagnostics().expect("an answer").is(200);
    guests.end_empty();
}
