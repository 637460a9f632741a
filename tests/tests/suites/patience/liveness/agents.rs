//! Agents that are killed or paused.

use std::time::Duration;

use cell_tests::{Cell, Client, ProcessSet, Signal, Watcher, pause, until};

use super::{all_alive, becomes, node, suspicions};

/// A silent process on a responsive host is probed 15 s after its last message and suspected 5 s later. Both timers
/// restart if this machine stalls.
const SUSPECTED_WITHIN: Duration = Duration::from_secs(90);

/// Starts `main` and two agents in separate processes. Also returns the address of `main`.
fn two_agents() -> (Cell, ProcessSet, String) {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let main = ProcessSet::address();
    processes.serve("main", "control", &main, &[]);
    processes.set_bootstrap(&[&main]);
    processes.agent("a", &["node-1"], None, &[]);
    processes.agent("b", &["node-2"], None, &[]);
    for name in ["node-1", "node-2"] {
        becomes(&cell, name, "alive");
    }
    (cell, processes, main)
}

/// The Nova service state of the agent on `host`.
fn state(admin: &Client, host: &str) -> String {
    let services = admin.get(&format!("/compute/v2.1/os-services?host={host}")).is(200);
    services.text("/services/0/state")
}

fn host(admin: &Client, server: &str) -> String {
    admin.reaches(server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn killed_agent_gets_no_servers_and_guests_keep_running() {
    let (cell, mut processes, _) = two_agents();
    let admin = cell.admin();
    // Create them one at a time, so that each placement sees the previous one.
    let created = (0..4).map(|number| admin.create(&format!("before-{number}")));
    let (hosts, servers): (Vec<String>, Vec<String>) = created.map(|server| (host(&admin, &server), server)).unzip();
    assert!(hosts.contains(&"node-1".to_owned()), "{hosts:?}");
    let guests = cell.guests();
    assert_eq!((state(&admin, "node-1"), node(&cell, "node-1")["since_us"].as_u64()), ("up".into(), Some(0)));

    processes.kill("a");
    let shown = becomes(&cell, "node-1", "dead");
    assert!(shown["evidence"].as_str().is_some_and(|text| text.contains("nothing listens at its address")), "{shown}");
    assert!(shown["since_us"].as_u64().is_some_and(|since| since > 0) && shown["up"] == false, "{shown}");
    assert_eq!((state(&admin, "node-1"), state(&admin, "node-2")), ("down".into(), "up".into()));
    let elsewhere = admin.create("elsewhere");
    assert_eq!(host(&admin, &elsewhere), "node-2");
    assert_eq!(cell.guests(), guests, "the guests of a dead agent are left untouched");

    // Its servers are unchanged: an agent's death implies nothing about its guests.
    for server in &servers {
        assert_eq!(admin.show(server).text("/server/status"), "ACTIVE");
    }
    processes.agent("a", &["node-1"], None, &[]);
    becomes(&cell, "node-1", "alive");
    assert_eq!((state(&admin, "node-1"), cell.guests()), ("up".into(), guests));

    processes.kill("b");
    becomes(&cell, "node-2", "dead");
    let back = admin.create("back");
    assert_eq!(host(&admin, &back), "node-1");
}

#[test]
fn stopped_agent_is_suspected_until_it_resumes() {
    let (cell, processes, main) = two_agents();
    let watcher = Watcher::new(&cell.home(), &main);
    all_alive(&watcher, &["agent/node-1", "agent/node-2"]);

    for _ in 0..3 {
        processes.signal("a", Signal::STOP);
        pause(Duration::from_millis(700));
        processes.signal("a", Signal::CONT);
        pause(Duration::from_millis(300));
    }
    let doubted = suspicions(&watcher, &[]);
    assert!(doubted.is_empty(), "{doubted:?}");

    // Its host responds but the process does not, so it is probed after a while.
    processes.signal("a", Signal::STOP);
    until("it is suspected for its silence", SUSPECTED_WITHIN, || match node(&cell, "node-1") {
        found if found["evidence"] == "its host answers, the process does not" => Ok(()),
        found => Err(found.to_string()),
    });
    processes.signal("a", Signal::CONT);
    becomes(&cell, "node-1", "alive");
    let doubted = suspicions(&watcher, &["agent/node-1"]);
    assert!(doubted.is_empty(), "{doubted:?}");
    let events = watcher.events_of("agent/node-1");
    assert!(events.iter().all(|event| event.session == events[0].session), "it is the same session: {events:?}");
    until("the watcher has it alive", super::WITHIN, || match watcher.status("agent/node-1") {
        "alive" => Ok(()),
        other => Err(other.to_owned()),
    });
}
