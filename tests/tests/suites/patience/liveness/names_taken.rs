//! Names that are already in use, and certificates for the wrong identity.

use std::path::PathBuf;
use std::time::Duration;

use cell_tests::{Cell, ProcessSet, Watcher, issue, pause, until};

use super::{all_alive, becomes, node, suspicions};

/// Longer than a process may take to answer a probe.
const PROBED_WITHIN: Duration = Duration::from_secs(4);

/// A home on another machine, with an agent's files and without the CA key.
fn another_home(cell: &Cell, name: &str) -> PathBuf {
    let home = cell.dir().join(name);
    std::fs::create_dir_all(home.join("pki")).expect("a directory");
    for file in ["cell.json", "pki/authority.crt", "pki/agent-node-1.crt", "pki/agent-node-1.key"] {
        std::fs::copy(cell.home().join(file), home.join(file)).expect("a file of the home");
    }
    std::fs::create_dir_all(home.join("agents")).expect("a directory");
    std::fs::create_dir_all(home.join("run")).expect("a directory");
    home
}

#[test]
fn a_living_process_keeps_its_name() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let main = ProcessSet::address();
    processes.serve("main", "control", &main, &[]);
    processes.set_bootstrap(&[&main]);
    processes.agent("a", &["node-1"], None, &[]);
    let before = becomes(&cell, "node-1", "alive");
    let watcher = Watcher::new(&cell.home(), &main);
    all_alive(&watcher, &["agent/node-1"]);
    let first = watcher.now().remove("agent/node-1").map(|event| event.session);

    let home = another_home(&cell, "elsewhere").display().to_string();
    processes.agent("thief", &["node-1"], None, &["--home", &home]);
    pause(PROBED_WITHIN);
    let admin = cell.admin();
    let server = admin.create("on-the-first");
    admin.reaches(&server, "ACTIVE");
    assert!(cell.guests().contains_key(&server), "the first process still receives the calls");
    assert_eq!(node(&cell, "node-1")["endpoint"], before["endpoint"]);
    let doubted = suspicions(&watcher, &[]);
    assert!(doubted.is_empty(), "{doubted:?}");
    assert_eq!(watcher.now().remove("agent/node-1").map(|event| event.session), first);
    assert!(
        processes.log("thief").contains("the name is that of a process that is alive"),
        "{}",
        processes.log("thief")
    );

    // The waiting process gets the name once it is free.
    processes.kill("a");
    until("the waiting process has the name", super::WITHIN, || {
        let now = watcher.now().remove("agent/node-1");
        match now.filter(|now| now.status == "alive" && Some(now.session) > first) {
            Some(_) => Ok(()),
            None => Err(format!("{:?}", watcher.events_of("agent/node-1"))),
        }
    });
}

#[test]
fn certificate_of_another_role_or_time_is_refused() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let main = ProcessSet::address();
    processes.serve("main", "control", &main, &[]);
    processes.set_bootstrap(&[&main]);
    let watcher = Watcher::new(&cell.home(), &main);

    // An agent with a scheduler's certificate.
    let wrong = another_home(&cell, "wrong");
    let put = |home: &PathBuf, (certificate, key): (String, String)| {
        std::fs::write(home.join("pki/agent-node-1.crt"), certificate).expect("a file");
        std::fs::write(home.join("pki/agent-node-1.key"), key).expect("a file");
    };
    put(&wrong, issue(&cell.home(), "scheduler/node-1", Duration::from_secs(3600)));
    processes.agent("wrong", &["node-1"], None, &["--home", &wrong.display().to_string()]);
    until("it logs why it is refused", super::WITHIN, || match processes.log("wrong") {
        log if log.contains("scheduler/node-1 may not play agent: its certificate is for another role") => Ok(()),
        log => Err(log),
    });
    assert_eq!((watcher.status("agent/node-1"), watcher.status("scheduler/node-1")), ("", ""));

    // A certificate that expires after some seconds and is not renewed.
    let short = another_home(&cell, "short");
    put(&short, issue(&cell.home(), "agent/node-1", Duration::from_secs(15)));
    processes.agent("short", &["node-1"], None, &["--home", &short.display().to_string()]);
    all_alive(&watcher, &["agent/node-1"]);
    let shown = until("its session has ended", super::WITHIN, || match node(&cell, "node-1") {
        found if found["up"] == false => Ok(found),
        found => Err(found.to_string()),
    });
    assert_ne!(shown["status"], "dead", "no peer saw it die: {shown}");
}
