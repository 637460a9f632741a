//! Guests outlive the daemons, and a guest's own exit is detected at once.

use std::time::Duration;

use cell_tests::{Cell, Guests, Signal, has_ended, signal, timed, until};
use serde_json::json;

/// Maximum time from QEMU's exit until the API shows it. The real time is much shorter and is printed, but a busy disk
/// may delay two log writes.
const SEEN_WITHIN: Duration = Duration::from_secs(10);
const ENDS_WITHIN: Duration = Duration::from_secs(60);
/// Dated metadata paths that images request: those of cirros, then of Afterburn.
const DATED: &str = "for path in 2009-04-04/meta-data/public-keys/ 2009-04-04/meta-data/local-hostname \
    openstack/2012-08-10/meta_data.json; do wget -q -O - http://169.254.169.254/$path | cut -c 1-6; done";
/// Posts a password as a Windows guest does.
const POSTED: &str = "wget -q -O - --post-data=sealed http://169.254.169.254/openstack/2013-04-04/password; echo $?";
/// Powers the guest off when the file `off` appears.
const OFF_ON_REQUEST: &str = "#!/bin/sh\n( until [ -e ~tiny/off ]; do sleep 0.2; done; poweroff ) > /dev/null 2>&1 &\n";

#[test]
fn guests_outlive_daemons_and_exits_are_detected() {
    let mut guests = Guests::start(Cell::of_guests());
    let (stays, leaves) = (guests.create("stays", ""), guests.create("leaves", OFF_ON_REQUEST));
    for id in [&stays, &leaves] {
        guests.admin.reaches(id, "ACTIVE");
    }
    let (at_stays, at_leaves) = (guests.address(&stays), guests.address(&leaves));
    assert_eq!(guests.ssh_output(&at_stays, DATED), "0=test\nstays\n{\"avai", "metadata by date");
    assert_eq!(guests.ssh_output(&at_stays, POSTED), "0", "a posted password is accepted");
    let password = guests.admin.get(&format!("/compute/v2.1/servers/{stays}/os-server-password"));
    assert_eq!(password.is(200).text("/password"), "sealed");
    guests.ssh_output(&at_leaves, "true");
    let before = [guests.machine.process(&stays), guests.machine.process(&leaves)];

    guests.cell.kill_all();
    let alone = guests.ssh_output(&at_stays, "echo still here > note; sync; cat note");
    assert_eq!(alone, "still here", "a login while no daemon runs");
    guests.cell.run();
    guests.cell.all_nodes_up();
    assert_eq!(guests.ssh_output(&at_stays, "cat note"), "still here", "a login after the daemons restarted");
    let after = [guests.machine.process(&stays), guests.machine.process(&leaves)];
    assert_eq!(after, before, "the same processes run");
    assert_eq!(guests.admin.show(&stays).body["server"]["status"], "ACTIVE");

    // The guest powers itself off. Its process was adopted by this agent and is not its child.
    until("the guest is asked to power off", ENDS_WITHIN, || {
        let asked = guests.login.run(&at_leaves, "touch off");
        if has_ended(before[1]) { Ok(()) } else { asked.map(drop) }
    });
    assert_exit_reported(&guests, &leaves, before[1]);
    assert_eq!(last_stop(&guests, &leaves), "the guest powered itself off");
    // Kill the guest, first as an adopted process, then as a child of this agent.
    signal(before[0], Signal::KILL);
    let process = wait_for_restart(&guests, &stays);
    assert!(last_stop(&guests, &stays).contains("QEMU process has ended"), "{}", last_stop(&guests, &stays));
    let stays_off = json!({ "metadata": { "mainstay:restart": "false" } });
    guests.admin.post(&format!("/compute/v2.1/servers/{stays}/metadata"), &stays_off).is(200);
    signal(process, Signal::KILL);
    assert_exit_reported(&guests, &stays, process);
    assert!(last_stop(&guests, &stays).contains("killed by signal 9"), "{}", last_stop(&guests, &stays));

    start(&guests, &leaves);
    start(&guests, &stays);
    assert_eq!(guests.ssh_output(&at_stays, "cat note"), "still here", "the written data has survived");
    guests.end_empty();
}

/// Waits until the process has exited, and checks that the API shows this at once.
fn assert_exit_reported(guests: &Guests, server: &str, process: u32) {
    until("the guest's process exits", ENDS_WITHIN, || {
        if has_ended(process) { Ok(()) } else { Err(format!("{process} runs")) }
    });
    let delay = timed(|| {
        until("the server is SHUTOFF", SEEN_WITHIN, || {
            let shown = guests.admin.show(server).body;
            if shown["server"]["status"] == "SHUTOFF" { Ok(()) } else { Err(shown.to_string()) }
        });
    });
    println!("the exit of {server} was reported after {delay:?}");
}

/// Waits until the cell has started the server by itself, and returns its new process.
fn wait_for_restart(guests: &Guests, server: &str) -> u32 {
    until("the server is restarted", ENDS_WITHIN, || {
        let actions = guests.admin.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).body;
        if actions["instanceActions"][0]["action"] == "start" { Ok(()) } else { Err(actions.to_string()) }
    });
    guests.admin.reaches(server, "ACTIVE");
    guests.machine.process(server)
}

fn start(guests: &Guests, server: &str) {
    guests.admin.server_action(server, &json!({ "os-start": null }));
    guests.admin.reaches(server, "ACTIVE");
}

/// The reason for the server's last stop, as its tenant sees it.
fn last_stop(guests: &Guests, server: &str) -> String {
    let actions = guests.admin.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).is(200).body;
    let mut all = actions["instanceActions"].as_array().into_iter().flatten();
    let stop = all.find(|action| action["action"] == "stop").unwrap_or_else(|| panic!("no stop: {actions}"));
    stop["message"].as_str().map_or_else(|| panic!("no reason: {actions}"), str::to_owned)
}
