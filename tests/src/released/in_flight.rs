//! Kills a cell while its nodes and its coordinator have operations in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_core::{Action, Entry, GuestAction};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{Cell, Client, pause, signal, until};

const WITHIN: Duration = Duration::from_secs(30);
/// An action on a fake node takes a few milliseconds, so catching one of each kind may take several attempts.
const TRIES: usize = 60;
/// Number of log checks per attempt, and how long the agents run between two checks.
const CHECKS: usize = 150;
const BETWEEN_CHECKS: Duration = Duration::from_millis(1);

/// Leaves unfinished actions in the agents' log, operations in the store that wait for a node, and records that expire.
/// Returns the servers, each with its expected state after all operations have finished.
pub(super) fn interrupt(cell: &mut Cell, admin: &Client) -> Vec<Value> {
    cell.operator(&[
        "reservation",
        "create",
        "--flavor",
        "m1.tiny",
        "--count",
        "2",
        "--for",
        "366d",
        "--name",
        "party",
    ]);
    let mut servers: BTreeMap<String, &str> = BTreeMap::new();
    let body = |name: &str| admin.server(name);
    let ready = |name: &str| {
        let id = admin.create(name);
        admin.reaches(&id, "ACTIVE");
        id
    };
    let [dying, stopping, shown, doomed] = ["dying", "stopping", "shown", "doomed"].map(ready);
    let agent = cell.agent_pid().expect("the agents run");
    // Prepare all request bodies in advance: the nodes are soon due to report their health.
    let [fresh, never] = ["fresh", "never"].map(body);
    for round in 0.. {
        assert!(round < TRIES, "no action was caught in flight in {TRIES} attempts");
        let victim = ready(&format!("victim-{round}"));
        let body = body(&format!("met-{round}"));
        let built = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        admin.delete(&format!("/compute/v2.1/servers/{victim}")).is(204);
        servers.extend([(victim, "gone"), (built, "ACTIVE")]);
        if stop_mid_action(cell, agent) {
            break;
        }
    }
    // The nodes are stopped, so these operations start in the store and wait for them.
    let create = |body: &Value| admin.post("/compute/v2.1/servers", body).is(202).text("/server/id");
    let (fresh, never) = (create(&fresh), create(&never));
    admin.delete(&format!("/compute/v2.1/servers/{dying}")).is(204);
    admin.delete(&format!("/compute/v2.1/servers/{never}")).is(204);
    admin.server_action(&stopping, &json!({ "os-stop": null }));
    admin.server_action(&shown, &json!({ "createImage": { "name": "of a server that was interrupted" } }));
    admin.server_action(&doomed, &json!({ "os-stop": null }));
    admin.delete(&format!("/compute/v2.1/servers/{doomed}")).is(204);
    until("each operation waits for a node", WITHIN, || {
        let operations = cell.try_operator(&["work", "list"])?;
        // After scheduling, every next step is a command to a node.
        let step =
            |operation: &Value| operation["step"].as_str().is_some_and(|step| !["", "claim manifest"].contains(&step));
        let waits = |operation: &Value| operation["waiting"] == true || step(operation);
        if operations.as_array().is_some_and(|all| all.iter().all(waits)) {
            Ok(())
        } else {
            Err(operations.to_string())
        }
    });
    cell.kill();
    signal(agent, Signal::KILL);
    cell.wait_agents_exit();
    let ends = [
        (fresh, "ACTIVE"),
        (never, "gone"),
        (dying, "gone"),
        (stopping, "SHUTOFF"),
        (shown, "ACTIVE"),
        (doomed, "gone"),
    ];
    servers.extend(ends);
    servers.into_iter().map(|(id, ends)| json!({ "server": id, "ends": ends })).collect()
}

/// Stops the agents repeatedly until their log has an unfinished build and an unfinished destroy, and leaves them
/// stopped. Returns `false` if that never happened.
fn stop_mid_action(cell: &Cell, agent: u32) -> bool {
    for _ in 0..CHECKS {
        signal(agent, Signal::STOP);
        until("the agents are stopped", WITHIN, || {
            let stat = std::fs::read_to_string(format!("/proc/{agent}/stat")).map_err(|error| error.to_string())?;
            if stat.contains(") T ") { Ok(()) } else { Err(stat) }
        });
        let actions = actions_in_flight(cell);
        let has = |kind: fn(&Action) -> bool| actions.iter().any(kind);
        if has(|action| matches!(action, Action::Guest(GuestAction::Build(_))))
            && has(|action| matches!(action, Action::Guest(GuestAction::Destroy { .. })))
        {
            return true;
        }
        signal(agent, Signal::CONT);
        pause(BETWEEN_CHECKS);
    }
    false
}

/// The unfinished actions in the nodes' log.
fn actions_in_flight(cell: &Cell) -> Vec<Action> {
    let log = std::fs::read(cell.path("agents/node-1/agent.wal")).expect("the agents' log");
    let (records, _) = world::frames::parse(&log);
    let mut actions = BTreeMap::new();
    for record in records {
        let entry = agent_core::decode(record).expect("the log is readable").1;
        if let Entry::Ended { operation, step, .. } = &entry {
            actions.remove(&(*operation, *step));
        } else if let Entry::Begun(begun) = entry {
            actions.insert((begun.operation, begun.step), begun.action);
        }
    }
    actions.into_values().collect()
}
