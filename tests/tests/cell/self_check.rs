//! A node that cannot start guests leaves scheduling until its self-check passes.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use cell_tests::{Cell, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(30);
const ERROR: &str = "libglib-2.0.so.0: cannot open shared object file";

/// Waits until exactly these nodes are excluded, and the scheduler knows it.
fn wait_until_excluded(cell: &Cell, wanted: &[&str]) {
    until("the self-checks have their results", WITHIN, || {
        let nodes = cell.try_operator(&["node", "list"])?;
        let failing = |node: &&Value| node["self_check_failure"].as_str().is_some_and(|error| error.contains(ERROR));
        let names: Vec<_> = nodes.as_array().into_iter().flatten().filter(failing).map(|node| &node["name"]).collect();
        let (_, fit) = cell.operator_text(&["what-if", "--flavor", "1"]);
        let agrees = fit.contains("self-check failed") != wanted.is_empty();
        if json!(names) == json!(wanted) && agrees { Ok(()) } else { Err(format!("{nodes}\n{fit}")) }
    });
}

fn service(cell: &Cell, node: &str) -> Value {
    let path = format!("/compute/v2.1/os-services?host={node}&binary=nova-compute");
    let service = cell.admin().get(&path).is(200).body["services"][0].clone();
    json!([service["status"], service["disabled_reason"]])
}

#[test]
fn broken_nodes_are_excluded_until_they_are_repaired() {
    let mut cell = Cell::start(2);
    let admin = cell.admin();
    let files = ["node-1", "node-2"].map(|node| cell.path(&format!("agents/node-1/fake/broken-{node}")));
    files.iter().for_each(|file| std::fs::write(file, ERROR).expect("the cell's directory"));
    let first = admin.create("first");
    admin.reaches(&first, "ERROR");
    wait_until_excluded(&cell, &["node-1", "node-2"]);

    let fault = admin.reaches(&admin.create("second"), "ERROR")["fault"]["message"].to_string();
    assert!(
        fault.contains("No valid host") && fault.contains("cannot start guests") && !fault.contains(ERROR),
        "{fault}"
    );
    let (_, why_not) = cell.operator_text(&["why-not", "second", "node-1"]);
    assert!(why_not.contains("self-check failed"), "{why_not}");
    let (_, status) = cell.operator_text(&["status"]);
    assert!(
        status.contains("node-2 cannot start guests") && status.contains(ERROR) && status.contains("first"),
        "{status}"
    );
    let automatic = json!(["disabled", format!("AUTO: cannot start guests: QEMU did not start: {ERROR}")]);
    assert_eq!(service(&cell, "node-1"), automatic);

    let disable = json!({ "host": "node-2", "binary": "nova-compute", "disabled_reason": "a new disk" });
    admin.ask("PUT", "/compute/v2.1/os-services/disable-log-reason", Some(&disable)).expect("an answer").is(200);
    cell.kill_all();
    cell.run();
    cell.all_nodes_up();
    assert_eq!(service(&cell, "node-1"), automatic, "restarts end no exclusion");

    files.iter().for_each(|file| std::fs::remove_file(file).expect("the test's own file"));
    wait_until_excluded(&cell, &[]);
    assert_eq!(service(&cell, "node-1"), json!(["enabled", null]));
    assert_eq!(service(&cell, "node-2"), json!(["disabled", "a new disk"]));
    let admin = cell.admin();
    assert_eq!(admin.reaches(&admin.create("third"), "ACTIVE")["OS-EXT-SRV-ATTR:host"], "node-1");
}

#[test]
fn fault_follows_the_code_that_the_driver_gave() {
    // A search of the text would take this for a crash of the guest.
    const OUTPUT: &str = "the guest's kernel panicked";
    let cell = Cell::start(1);
    let admin = cell.admin();
    std::fs::write(cell.path("agents/node-1/fake/broken-node-1"), OUTPUT).expect("the cell's directory");
    let fault = admin.reaches(&admin.create("web"), "ERROR")["fault"].clone();
    let cause = "No valid host was found. The hypervisor on the host could not start the server.";
    assert!(fault["message"].to_string().contains(cause), "{fault}");
    assert!(fault["details"].to_string().contains(OUTPUT), "{fault}");
}

#[test]
fn agent_that_starts_with_a_broken_qemu_recovers() {
    let mut cell = Cell::of_guests();
    let (dir, image) = (cell.dir().to_path_buf(), cell.dir().join("empty.qcow2"));
    let install_qemu = |script: String| {
        let new = dir.join("new");
        std::fs::write(&new, format!("#!/bin/sh\n{script}\n")).expect("the test's own file");
        std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755)).expect("the test's own file");
        std::fs::rename(&new, dir.join("qemu-system-x86_64")).expect("the test's own file");
    };
    install_qemu(format!("echo '{ERROR}' >&2; exit 127"));
    let created = Command::new("qemu-img").args(["create", "-qf", "qcow2"]).arg(&image).arg("1M").status();
    assert!(created.expect("QEMU is installed").success());
    cell.set_variable("MAINSTAY_TINY", image.as_os_str());
    cell.prepend_path(&dir);
    cell.run();
    wait_until_excluded(&cell, &["node-1"]);

    install_qemu(format!("PATH='{}' exec qemu-system-x86_64 \"$@\"", std::env::var("PATH").expect("a search path")));
    wait_until_excluded(&cell, &[]);
    let admin = cell.admin();
    let hypervisor = admin.get("/compute/v2.1/os-hypervisors/detail").is(200).body["hypervisors"][0].clone();
    assert!(hypervisor["hypervisor_version"].as_u64() > Some(0), "{hypervisor}");
    let server = admin.create("web");
    admin.reaches(&server, "ACTIVE");
    let diagnostics = admin.get(&format!("/compute/v2.1/servers/{server}/diagnostics")).is(200).body;
    assert!(diagnostics["memory-rss"].as_u64() > Some(0) && diagnostics["vda_read"].is_u64(), "{diagnostics}");
}
