//! Liveness instances that are killed, relocated and stopped: no other process is suspected as a result.

use std::time::Duration;

use cell_tests::{Cell, ProcessSet, Watcher, unchanged, until};

use super::{all_alive, suspicions};

/// Longer than the grace period for resuming a lost session.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
const NODES: [&str; 6] = ["node-1", "node-2", "node-3", "node-4", "node-5", "node-6"];

fn members() -> Vec<String> {
    let nodes = NODES.iter().map(|node| format!("agent/{node}"));
    nodes.chain(["control/main".to_owned()]).collect()
}

/// Checks that the watched instance has suspected no process except `gone`, and suspects none during the grace period.
fn assert_none_suspected(watcher: &Watcher, gone: &[&str]) {
    unchanged("the status of the other processes", GRACE_PERIOD, GRACE_PERIOD * 3, || suspicions(watcher, gone));
    let doubted = suspicions(watcher, gone);
    assert!(doubted.is_empty(), "{doubted:?}");
    let members = members();
    all_alive(watcher, &members.iter().map(String::as_str).collect::<Vec<_>>());
}

fn boots(cell: &Cell, name: &str) {
    let admin = cell.admin();
    let server = admin.create(name);
    admin.reaches(&server, "ACTIVE");
}

#[test]
fn killed_instance_causes_no_false_suspicion() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let (one, two, moved) = (ProcessSet::address(), ProcessSet::address(), ProcessSet::address());
    processes.set_bootstrap(&[&one, &two]);
    processes.serve("one", "liveness", &one, &[]);
    processes.serve("two", "liveness", &two, &[]);
    processes.serve("main", "store,api,coordinator,scheduler", "127.0.0.1:0", &[]);
    processes.agent("agents", &NODES, None, &[]);
    let members = members();
    let members: Vec<&str> = members.iter().map(String::as_str).collect();
    let (at_one, at_two) = (Watcher::new(&cell.home(), &one), Watcher::new(&cell.home(), &two));
    all_alive(&at_one, &members);
    all_alive(&at_two, &[&members[..], &["liveness/one", "liveness/two"]].concat());
    drop(at_one);

    processes.kill("one");
    assert_none_suspected(&at_two, &["liveness/one"]);
    until("the killed instance is reported dead", super::WITHIN, || match at_two.status("liveness/one") {
        "dead" => Ok(()),
        other => Err(other.to_owned()),
    });
    boots(&cell, "with-two");

    // It restarts at a new address that only the other instance knows; then the other is killed.
    processes.serve("one", "liveness", &moved, &[]);
    let at_one = Watcher::new(&cell.home(), &moved);
    all_alive(&at_one, &[&members[..], &["liveness/one", "liveness/two"]].concat());
    all_alive(&at_two, &["liveness/one"]);
    processes.kill("two");
    // It also knows its own previous incarnation.
    assert_none_suspected(&at_one, &["liveness/one", "liveness/two"]);
    boots(&cell, "with-one");
    let sessions = |watcher: &Watcher| {
        let now = watcher.now();
        members.iter().filter_map(|member| now.get(*member)).map(|event| event.session).collect::<Vec<_>>()
    };
    assert_eq!(sessions(&at_one), sessions(&at_two), "all sessions were resumed, none is new");
}
