//! Liveness, observed from outside, of real processes that are killed, stopped, partitioned, renamed and restarted.

mod agents;
mod bootstrap;
mod garbage;
mod instances;
mod names_taken;
mod partition;
mod planned_stop;

use std::time::Duration;

use cell_tests::{Cell, Watcher, until};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(30);

/// The entry of `node` in `node list`.
fn node(cell: &Cell, node: &str) -> Value {
    let nodes = cell.try_operator(&["node", "list"]).unwrap_or_default();
    nodes.as_array().into_iter().flatten().find(|one| one["name"] == node).cloned().unwrap_or_default()
}

/// Waits until `node list` shows the node with this status, and returns its entry.
#[track_caller]
fn becomes(cell: &Cell, name: &str, status: &str) -> Value {
    until(&format!("{name} is {status}"), WITHIN, || match node(cell, name) {
        found if found["status"] == status => Ok(found),
        found => Err(found.to_string()),
    })
}

/// Waits until each of `all` is alive for a watcher.
#[track_caller]
fn all_alive(watcher: &Watcher, all: &[&str]) {
    until("all are alive", WITHIN, || {
        let missing: Vec<&&str> = all.iter().filter(|process| watcher.status(process) != "alive").collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}; {:?}", watcher.ended())) }
    });
}

/// Every update with a status other than alive, except for the processes in `but`.
fn suspicions(watcher: &Watcher, but: &[&str]) -> Vec<String> {
    let suspicions =
        watcher.events().into_iter().filter(|event| event.status != "alive" && !but.contains(&&*event.process));
    suspicions.map(|event| format!("{event:?}")).collect()
}
