//! The admission control of a process's public API, connected to the backlog of operations.

use std::sync::Arc;
use std::time::Duration;

use api_admission::{Admission, MinimumSlots};
use async_trait::async_trait;
use dispatch::backlog::Backlog;

use super::base::Base;

struct OperationBacklog(Arc<Backlog>);

#[async_trait]
impl api_admission::Backlog for OperationBacklog {
    fn room(&self, project: &str) -> usize {
        self.0.room(project)
    }

    fn refusal(&self, project: &str, waiting: usize) -> (Duration, String) {
        let refusal = self.0.refusal(project, waiting);
        (refusal.retry_after, refusal.message)
    }

    async fn changed(&self, seen: u64) -> u64 {
        self.0.changed(seen).await
    }
}

/// The fewest concurrent changes. Much of a store's CPU time is spent per commit, so a limit that follows latency alone
/// settles at small commits and a low rate.
const CHANGES_MIN: usize = 64;
/// The same during a flood on the embedded store, whose commits are cheaper. Each step of a quiet project's boot waits for
/// the requests that one commit has woken, so it would otherwise take twice as long.
const EMBEDDED_FLOOD_CHANGES_MIN: usize = 32;
/// The fewest turns of a coordinator. A boot waits for the store several times for each accepted request.
pub(super) const TURNS_MIN: usize = 256;

/// Creates the admission control, and sizes its queue for the current limit on connections.
pub(super) fn start(base: &Base, backlog: &Arc<Backlog>) -> Admission {
    let admission =
        Admission::new(&base.foreground, &base.report, Some(Arc::new(OperationBacklog(Arc::clone(backlog)))));
    let is_embedded = base.plan.home.cell.store.is_embedded();
    let flooded = if is_embedded { EMBEDDED_FLOOD_CHANGES_MIN } else { CHANGES_MIN };
    admission.set_changes_min(MinimumSlots { usual: CHANGES_MIN, flooded });
    let sized = admission.clone();
    base.settings.follow(&base.world, move |settings| sized.set_connections_max(connections_max(settings)));
    admission
}

/// The limit on connections, lowered so that file descriptors remain for other uses.
pub(super) fn connections_max(settings: &config::Settings) -> usize {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    super::count(settings.get(&config::keys::API_CONNECTIONS_MAX).min(files / 2))
}
