//! A partitioned host: no peer saw it die, and some could not reach it.

use cell_tests::{IsolatedHost, Partition, ProcessSet, Watcher, until};

use super::{all_alive, becomes};

#[test]
fn disconnected_host_is_unreachable_and_recovers() {
    let isolated = IsolatedHost::new();
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let main = ProcessSet::address().replace("127.0.0.1", &isolated.near());
    processes.serve("main", "control", &main, &[]);
    processes.set_bootstrap(&[&main]);
    processes.agent("near", &["node-2", "node-3"], None, &["--rpc-listen", &format!("{}:0", isolated.near())]);
    processes.agent("far", &["node-1"], Some(&isolated), &["--rpc-listen", &format!("{}:0", isolated.far())]);
    let watcher = Watcher::new(&cell.home(), &main);
    all_alive(&watcher, &["agent/node-1", "agent/node-2", "agent/node-3"]);
    let admin = cell.admin();

    for cut in [Partition::Both, Partition::Out, Partition::In] {
        isolated.cut(cut);
        let shown = becomes(&cell, "node-1", "unreachable");
        let evidence = shown["evidence"].as_str().unwrap_or_default().to_owned();
        assert!(evidence.starts_with("not reached by ") && evidence.contains("control/main"), "{cut:?}: {evidence}");
        let server = admin.create("meanwhile");
        assert_ne!(admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"], "node-1");
        // Indirect probes through other peers had the same result.
        until("another observer is named", super::WITHIN, || {
            let by = watcher.now().remove("agent/node-1").map(|event| event.by).unwrap_or_default();
            if by.iter().any(|by| by.starts_with("agent/")) { Ok(()) } else { Err(format!("{by:?}")) }
        });
        isolated.heal();
        becomes(&cell, "node-1", "alive");
    }
    let events = watcher.events_of("agent/node-1");
    assert!(events.iter().all(|event| event.session == events[0].session), "it is the same session: {events:?}");
    assert!(events.iter().all(|event| event.status != "dead"), "{events:?}");
    for near in ["agent/node-2", "agent/node-3"] {
        let events = watcher.events_of(near);
        assert!(events.iter().all(|event| event.status == "alive"), "{events:?}");
    }
}
