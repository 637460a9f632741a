//! The machine loses power. After its boot, networks are recreated, and guests stay off or are resumed, as configured.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use cell_tests::{Cell, Guests, until};
use serde_json::json;

const RESUME: &str = "--resume-guests-after-boot";

#[test]
fn power_loss_stops_or_resumes_guests_as_configured() {
    let mut cell = Cell::of_guests();
    let boot = cell.dir().join("boot-id");
    set_boot_id(&mut cell, &boot, "first", &[]);
    let mut guests = Guests::start(cell);
    let (id, stopped) = (guests.create("runs", ""), guests.create("stopped", ""));
    guests.admin.reaches(&id, "ACTIVE");
    guests.admin.reaches(&stopped, "ACTIVE");
    let (address, other) = (guests.address(&id), guests.address(&stopped));
    guests.ssh_output(&address, "echo kept > note; sync");
    guests.ssh_output(&other, "true");
    guests.admin.server_action(&stopped, &json!({ "os-stop": null }));
    guests.admin.reaches(&stopped, "SHUTOFF");
    let networks = guests.machine.namespaces();
    assert!(!networks.is_empty());

    // By default, the cell starts the guests that were running.
    power_is_lost(&mut guests);
    set_boot_id(&mut guests.cell, &boot, "default", &[]);
    comes_up(&mut guests, &networks);
    assert_eq!(guests.ssh_output(&address, "cat note"), "kept");
    guests.admin.reaches(&id, "ACTIVE");
    assert_eq!(guests.machine.processes().len(), 1, "a stopped server stays stopped");

    // Without that setting they stay off, and the reason is recorded.
    let (is_set, output) = guests.cell.operator_text(&["config", "set", "server.auto_restart", "false"]);
    assert!(is_set, "{output}");
    power_is_lost(&mut guests);
    set_boot_id(&mut guests.cell, &boot, "second", &[]);
    comes_up(&mut guests, &networks);
    guests.admin.reaches(&id, "SHUTOFF");
    let actions = guests.admin.get(&format!("/compute/v2.1/servers/{id}/os-instance-actions")).is(200).body;
    assert!(actions.to_string().contains("the machine that it ran on was restarted"), "{actions}");
    assert!(guests.machine.processes().is_empty(), "{:?}", guests.machine.processes());
    guests.admin.server_action(&id, &json!({ "os-start": null }));
    guests.admin.reaches(&id, "ACTIVE");
    assert_eq!(guests.ssh_output(&address, "cat note"), "kept", "it has its address and its disk");

    // With the option, guests that were running are resumed automatically.
    power_is_lost(&mut guests);
    set_boot_id(&mut guests.cell, &boot, "third", &[RESUME]);
    comes_up(&mut guests, &networks);
    assert_eq!(guests.ssh_output(&address, "cat note"), "kept", "it runs again with its address and its disk");
    assert_eq!(guests.admin.show(&id).body["server"]["status"], "ACTIVE");
    let running: Vec<String> = guests.machine.processes().into_keys().collect();
    assert_eq!(running, [&*id], "a stopped server stays stopped");
    guests.admin.reaches(&stopped, "SHUTOFF");

    // The option persists, and a mere daemon restart starts no guest.
    let process = guests.machine.process(&id);
    guests.cell.kill_all();
    set_boot_id(&mut guests.cell, &boot, "third", &[]);
    comes_up(&mut guests, &networks);
    assert_eq!(guests.machine.process(&id), process);
    guests.cell.kill_all();
    guests.machine.lose_power();
    set_boot_id(&mut guests.cell, &boot, "fourth", &[]);
    comes_up(&mut guests, &networks);
    until("the guest runs again", Duration::from_secs(30), || {
        let all = guests.machine.processes();
        if all.keys().eq([&id]) { Ok(()) } else { Err(format!("{all:?}")) }
    });
    assert_ne!(guests.machine.process(&id), process);
    guests.end_empty();
}

/// Sets the machine's boot id.
fn set_boot_id(cell: &mut Cell, file: &Path, id: &str, options: &[&str]) {
    std::fs::write(file, id).expect("the test's own file");
    let file = file.display().to_string();
    let args: Vec<&str> = ["--boot-id-file", &file].into_iter().chain(options.iter().copied()).collect();
    cell.set_options(&args);
}

fn power_is_lost(guests: &mut Guests) {
    guests.cell.kill_all();
    guests.machine.lose_power();
    assert!(guests.machine.processes().is_empty() && guests.machine.namespaces().is_empty());
}

fn comes_up(guests: &mut Guests, networks: &BTreeSet<String>) {
    guests.cell.run();
    guests.cell.all_nodes_up();
    until("the networks are recreated", Duration::from_secs(30), || {
        let now = guests.machine.namespaces();
        if now == *networks { Ok(()) } else { Err(format!("{now:?}")) }
    });
}
