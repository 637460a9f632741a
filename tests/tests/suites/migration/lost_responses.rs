//! A host fails during a rescue, a suspension and an unconfirmed resize, is fenced, and returns with its servers.

use std::time::Duration;

use cell_tests::rig::{Rig, Shape};
use cell_tests::{Machine, Partition, Signal, signal, until};
use serde_json::json;

use super::witness::Witness;

const SETTLED_WITHIN: Duration = Duration::from_secs(120);
/// The guest reports its power button and keeps running, so that its node waits with the rescue.
const IGNORE_POWER_BUTTON: &str = r"printf '#!/bin/sh\necho pressed > /dev/ttyS0\n' > /etc/acpi/PWRF/00000080";

#[test]
fn servers_keep_their_writes_after_a_fence_ends_an_action() {
    let dir = tempfile::tempdir().expect("a directory");
    // Another number than those of the other tests with hosts in this process.
    let number = 2 + u8::try_from((std::process::id() + 50) % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 1, real: true, small_disks: false };
    let mut rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    let hosts = rig.hosts();
    let [control, node] = &hosts[..] else { panic!("two hosts") };
    let admin = rig.admin(control);
    let flavor = json!({ "flavor": { "name": "more", "id": "more", "vcpus": 1, "ram": 320, "disk": 3 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);
    let flavor = json!({ "flavor": { "name": "same-disk", "id": "same-disk", "vcpus": 1, "ram": 384, "disk": 3 } });
    admin.post("/compute/v2.1/flavors", &flavor).is(200);

    let resized = Witness::start(&admin, "resized", &[]);
    let rescued = Witness::start_with_load(&admin, "rescued", IGNORE_POWER_BUTTON, &[]);
    let suspended = Witness::start(&admin, "suspended", &[]);
    let first = resized.next_report();
    resized.run_action(&json!({ "resize": { "flavorRef": "more" } }), "VERIFY_RESIZE");
    let before_failure = resized.assert_disk_intact(&first);
    let before_rescue = rescued.next_report();
    let before_suspension = suspended.next_report();
    // The suspension waits for this process until its response can no longer arrive.
    let machine = Machine::of(&rig.home(node));
    let process = machine.process(&suspended.id);
    signal(process, Signal::STOP);
    suspended.post_action(&json!({ "suspend": null })).is(202);
    rescued.post_action(&json!({ "rescue": null })).is(200);
    until("the node stops the guest for its rescue", SETTLED_WITHIN, || {
        let output = rescued.post_action(&json!({ "os-getConsoleOutput": {} })).body.to_string();
        if output.contains("pressed") { Ok(()) } else { Err(output) }
    });

    rig.partition(node, Partition::Both);
    signal(process, Signal::CONT);
    until("the node has suspended the guest", SETTLED_WITHIN, || {
        if cell_tests::has_ended(process) { Ok(()) } else { Err("its process runs".to_owned()) }
    });
    rig.power_off(node);
    machine.lose_power();
    rig.heal(node);
    // The command itself fails, because it leaves the servers behind.
    until("the host is fenced", SETTLED_WITHIN, || {
        let output = rig.command(control, &["node", "fence", &node.name(), "--powered-off", "--rebuild"]);
        let status = admin.show(&resized.id).is(200).text("/server/status");
        if status == "VERIFY_RESIZE" { Err(format!("{output:?}")) } else { Ok(()) }
    });
    resized.wait_idle();
    assert_eq!(rescued.wait_idle(), "ERROR");
    assert_eq!(suspended.wait_idle(), "ACTIVE");
    rig.power_on(node);
    rig.all_nodes_up(control);

    admin.reaches(&suspended.id, "SUSPENDED");
    suspended.run_action(&json!({ "resume": null }), "ACTIVE");
    suspended.assert_same_boot(&before_suspension);

    admin.reaches(&rescued.id, "RESCUE");
    rescued.wait_idle();
    rescued.run_action(&json!({ "unrescue": null }), "ACTIVE");
    rescued.assert_disk_intact(&before_rescue);

    // The evacuation has confirmed the resize without the node, which still has the disk from before it.
    let after_failure = resized.assert_disk_intact(&before_failure);
    resized.run_action(&json!({ "resize": { "flavorRef": "same-disk" } }), "VERIFY_RESIZE");
    resized.run_action(&json!({ "revertResize": null }), "ACTIVE");
    assert_eq!(resized.assert_disk_intact(&after_failure)["sectors"], 3 << 21);
}
