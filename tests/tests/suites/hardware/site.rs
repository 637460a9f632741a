//! A cell on the emulated host, and requests that allow for nested emulation.

use std::process::Command;
use std::time::Duration;

use cell_tests::{Cell, Guests, secure_boot, until};
use serde_json::{Value, json};

/// A nested guest needs about a minute to boot.
pub(crate) const WITHIN: Duration = Duration::from_secs(200);
/// With Secure Boot it needs five minutes on an idle machine, and more than ten on a busy one.
const CONSOLE_WITHIN: Duration = Duration::from_secs(600);

/// A cell whose nodes use KVM. It does not run yet.
pub(crate) fn cell(nodes: usize) -> Cell {
    cell_tests::extend_bounds(3);
    let mut cell = Cell::of_guests_on(nodes);
    // The agent's own test would find this KVM too slow.
    cell.set_variable("MAINSTAY_ACCELERATION", "kvm".as_ref());
    cell
}

/// Runs a script on the host, and returns its output.
#[track_caller]
pub(crate) fn shell(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().expect("the host has a shell");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Uploads one of the host's guest images, and returns its id.
pub(crate) fn image(guests: &Guests, name: &str, properties: &Value) -> String {
    secure_boot::upload_file(&guests.admin, format!("/payload/{name}.qcow2").as_ref(), properties)
}

/// Waits until `find` returns something for a server's console log.
pub(crate) fn console<T>(guests: &Guests, id: &str, find: impl Fn(&str) -> Option<T>) -> T {
    until("the console shows the line", CONSOLE_WITHIN, || {
        let path = format!("/compute/v2.1/servers/{id}/action");
        let log = guests.admin.post(&path, &json!({ "os-getConsoleOutput": {} })).is(200).text("/output");
        find(&log).ok_or(log)
    })
}

/// Creates a flavor with 256 MiB, and returns its id.
pub(crate) fn flavor(guests: &Guests, name: &str, vcpus: u32, extra_specs: &Value) -> String {
    let body = json!({ "flavor": { "name": name, "vcpus": vcpus, "ram": 256, "disk": 1 } });
    let id = guests.admin.post("/compute/v2.1/flavors", &body).is(200).text("/flavor/id");
    let path = format!("/compute/v2.1/flavors/{id}/os-extra_specs");
    guests.admin.post(&path, &json!({ "extra_specs": extra_specs })).is(200);
    id
}

/// Creates a server with these further attributes. Returns it once it has no task state.
pub(crate) fn try_boot(guests: &mut Guests, name: &str, more: &Value) -> Value {
    let mut body = guests.server(name, "");
    for (key, value) in more.as_object().into_iter().flatten() {
        body["server"][key] = value.clone();
    }
    let id = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.servers.push(id.clone());
    idle(guests, &id)
}

/// The same, which must succeed. Returns the server's id and address.
pub(crate) fn boot(guests: &mut Guests, name: &str, more: &Value) -> (String, String) {
    let server = try_boot(guests, name, more);
    assert_eq!(server["status"], "ACTIVE", "{server}");
    let id = server["id"].as_str().expect("a server has an id").to_owned();
    let address = guests.address(&id);
    (id, address)
}

/// Waits until a server has no task state, and returns it.
pub(crate) fn idle(guests: &Guests, id: &str) -> Value {
    until("the server has no task", WITHIN, || {
        let shown = guests.admin.show(id).body["server"].clone();
        let is_idle = shown["OS-EXT-STS:task_state"].is_null() && shown["status"] != "BUILD";
        if is_idle { Ok(shown) } else { Err(shown.to_string()) }
    })
}

/// Migrates a running server to another node.
pub(crate) fn migrate_live(guests: &Guests, id: &str) {
    let before = idle(guests, id)["OS-EXT-SRV-ATTR:host"].clone();
    let source = guests.machine.processes().remove(id).unwrap_or_default();
    guests.admin.server_action(id, &json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } })).is(202);
    let after = idle(guests, id);
    assert_eq!(after["status"], "ACTIVE", "{after}");
    assert_ne!(after["OS-EXT-SRV-ATTR:host"], before, "{}", guests.cell.operator_text(&["trace", id]).1);
    until("the source's processes have ended", WITHIN, || {
        source.iter().find(|pid| !cell_tests::has_ended(**pid)).map_or(Ok(()), |pid| Err(pid.to_string()))
    });
}

/// The number of descriptors of a guest's processes whose target contains `text`.
pub(crate) fn descriptors(guests: &Guests, id: &str, text: &str) -> usize {
    let count = |pid| shell(&format!("ls -l /proc/{pid}/fd")).lines().filter(|line| line.contains(text)).count();
    guests.machine.processes().remove(id).into_iter().flatten().map(count).sum()
}
