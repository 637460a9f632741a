//! Checks, while the storm lasts, for guests that are not in their node's log.
//!
//! Log first, then act: only the agents create guests here, so every guest that a crash leaves on a node must be in its
//! log. A check at the end would miss this: a resent command, or an undo, cleans up after an agent that acted too
//! early.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Storm;

/// The polling interval: shorter than the time until a restarted agent receives a command.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Checks until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let mut reported = BTreeSet::new();
    while !storm.is_over() {
        for (name, node) in storm.cell.running_nodes() {
            let unknown = node.reports().into_iter().filter(|note| !note.known);
            for guest in unknown.map(|note| note.guest).filter(|guest| reported.insert(*guest)) {
                storm.complain(format!("the guest {guest} is on {name}, but not in its log"));
            }
        }
        storm.cell.outside.sleep(POLL_INTERVAL).await;
    }
}
