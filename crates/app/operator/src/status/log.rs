//! Logs each process that becomes unreachable or dies, and its return.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use names::Status;
use pki::Role;

use crate::context::Context;

/// Changes within this time are examined together.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// Follows the directory for as long as the process runs.
pub(super) async fn follow(context: Arc<Context>) {
    let mut down = BTreeSet::new();
    loop {
        let (seen, before) = (context.directory.changes(), std::mem::take(&mut down));
        for listing in context.directory.all() {
            let (role, name) = (listing.identity.role, listing.identity.name.as_str());
            let was_down = !before.is_empty() && before.contains(&(role, name.to_owned()));
            let is_down = match listing.status {
                Status::Unreachable { .. } | Status::Dead { .. } => true,
                Status::Suspected { .. } => was_down,
                Status::Alive | Status::Left { .. } => false,
            };
            if is_down && !was_down {
                let (status, evidence) = (listing.status.name(), listing.status.evidence());
                if role == Role::Agent {
                    let servers = context.view.peek(|reader| reader.keys_by(servers::BY_NODE, name).count());
                    tracing::warn!(node = name, status, evidence, servers, "a node is unreachable");
                } else {
                    tracing::warn!(process = %listing.identity, status, evidence, "a control process is unreachable");
                }
            } else if was_down && listing.status == Status::Alive {
                tracing::info!(process = %listing.identity, "a process is reachable again");
            }
            down.extend(is_down.then(|| (role, name.to_owned())));
        }
        context.directory.changed(seen).await;
        context.ring.world().sleep(BATCH_DELAY).await;
    }
}
