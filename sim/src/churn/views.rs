//! Lets watches lose commits, and compares views with the store under all other faults. No view may ever differ: a process
//! must notice a gap before it applies the next commit.

use std::sync::Arc;
use std::time::Duration;

use pki::Role;
use rpc::Target;
use telemetry::Cx;

use super::{Storm, rng_for};
use crate::cell::views::Auditor;

/// The range of the pause between two comparisons, in microseconds.
const PAUSE_US: (u64, u64) = (1_000_000, 6_000_000);
const DEADLINE: Duration = Duration::from_secs(15);

/// Runs until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    let mut rng = rng_for(cell, "views");
    loop {
        cell.views.set_losing(rng.chance(1, 2));
        let pause = rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch;
        cell.exec.sleep(cell.outside_process, pause).await;
        if storm.is_over() {
            cell.views.set_losing(false);
            return;
        }
        let role = *rng.pick(&[Role::Store, Role::Api, Role::Coordinator, Role::Scheduler]);
        let auditor = cell.views.auditor.lock().clone();
        if let Some(auditor) = auditor.filter(|auditor| cell.exec.is_alive(auditor.process)) {
            cell.exec.spawn(auditor.process, Box::pin(compare(Arc::clone(&storm), auditor, role)));
        }
    }
}

async fn compare(storm: Arc<Storm>, auditor: Auditor, role: Role) {
    let cx = Cx::root(&auditor.ring, None, auditor.ring.world().now() + DEADLINE);
    let outcome = match store_remote::views::compare_remote(auditor.peers.channel(&Target::any(role), &cx)).await {
        Ok(compared) if compared.tables.is_empty() => format!("equal at r{}", compared.revision),
        Ok(compared) => {
            return storm.complain(format!("a view of the role {role} differs from the store: {compared:?}"));
        }
        Err(error) => error.reason,
    };
    storm.cell.exec.note("operator", "view", &format!("{role}: {outcome}"));
}
