//! A process that gets SIGTERM leaves gracefully: this is distinguished from death, and no call fails.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use cell_tests::{ProcessSet, Watcher, pause, until};

use super::all_alive;

#[test]
fn terminated_process_leaves_and_creates_continue() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let live = ProcessSet::address();
    processes.set_bootstrap(&[&live]);
    processes.serve("live", "liveness", &live, &[]);
    processes.serve("store", "store", "127.0.0.1:0", &[]);
    processes.serve("first", "scheduler", "127.0.0.1:0", &[]);
    processes.serve("second", "scheduler", "127.0.0.1:0", &[]);
    processes.serve("one", "coordinator", "127.0.0.1:0", &[]);
    processes.serve("api", "api", "127.0.0.1:0", &[]);
    let other = ProcessSet::address();
    processes.serve("spare", "api", "127.0.0.1:0", &["--listen", &other]);
    processes.agent("agents", &["node-1", "node-2"], None, &[]);
    let watcher = Watcher::new(&cell.home(), &live);
    all_alive(
        &watcher,
        &["scheduler/first", "scheduler/second", "api/api", "api/spare", "agent/node-1", "agent/node-2"],
    );
    let admin = cell.admin();

    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let creates = scope.spawn(|| {
            let mut servers = Vec::new();
            while servers.len() < 2 || (!ended.load(Ordering::Relaxed) && servers.len() < 9) {
                servers.push(admin.create(&format!("meanwhile-{}", servers.len())));
                admin.get("/compute/v2.1/servers").is(200);
                pause(Duration::from_millis(150));
            }
            servers
        });
        pause(Duration::from_millis(300));
        processes.terminate("first");
        processes.terminate("spare");
        ended.store(true, Ordering::Relaxed);
        let servers = creates.join().expect("no call failed");
        for server in &servers {
            admin.reaches(server, "ACTIVE");
        }
    });
    for identity in ["scheduler/first", "api/spare"] {
        until("it has left", super::WITHIN, || match watcher.status(identity) {
            "left" => Ok(()),
            other => Err(other.to_owned()),
        });
        let statuses: Vec<&str> = watcher.events_of(identity).iter().map(|event| event.status).collect();
        assert!(statuses.iter().all(|status| ["alive", "left"].contains(status)), "{identity}: {statuses:?}");
    }
    let status = cell.operator(&["status"]);
    let first = status["processes"].as_array().into_iter().flatten().find(|one| one["identity"] == "scheduler/first");
    assert_eq!(
        first.map(|first| &first["evidence"]),
        Some(&"it said that it was leaving, or was removed".into()),
        "{status}"
    );
    processes.serve("first", "scheduler", "127.0.0.1:0", &[]);
    all_alive(&watcher, &["scheduler/first"]);
}
