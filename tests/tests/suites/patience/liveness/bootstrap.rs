//! Bootstrap addresses: one working address is enough, and if there is none, the error lists each.

use cell_tests::{ProcessSet, free_port};

use super::becomes;

#[test]
fn one_good_address_is_enough() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let main = ProcessSet::address();
    processes.serve("main", "control", &main, &[]);
    // A closed port and a service that is not a liveness instance are both skipped.
    let closed_port = ProcessSet::address();
    let bootstrap =
        serde_json::json!({ "liveness": [ProcessSet::address(), cell.url().replace("https://", ""), main] });
    std::fs::write(cell.home().join("bootstrap.json"), bootstrap.to_string()).expect("the home is ours");
    std::fs::remove_file(cell.home().join("run/control-main.json")).expect("the process has written its run file");
    processes.set_bootstrap(&[&closed_port]);
    processes.agent("a", &["node-1"], None, &[]);
    processes.serve("second", "scheduler", "127.0.0.1:0", &[]);
    // Operator commands connect to this one.
    processes.serve("third", "coordinator", "127.0.0.1:0", &[]);
    becomes(&cell, "node-1", "alive");
}

#[test]
fn error_lists_every_failed_bootstrap_address() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let deaf = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let deaf = deaf.local_addr().expect("its address").to_string();
    let (noted, given) = (ProcessSet::address(), format!("127.0.0.1:{}", free_port()));
    let bootstrap = serde_json::json!({ "liveness": [noted, deaf] });
    std::fs::write(cell.home().join("bootstrap.json"), bootstrap.to_string()).expect("the home is ours");
    processes.set_bootstrap(&[&given]);
    let (succeeded, log) = processes.run_to_exit("lost", "scheduler");
    assert!(!succeeded && log.contains("no liveness instance could be reached"), "{log}");
    for address in [noted, deaf, given] {
        assert!(log.contains(&format!("{address}: ")), "{address} is not mentioned: {log}");
    }
    assert!(log.contains("--bootstrap"), "the error names no fix: {log}");
}
