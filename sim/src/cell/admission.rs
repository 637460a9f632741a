//! Admission control of an API process, connected to its backlog as in the binary.

use std::sync::Arc;
use std::time::Duration;

use api_admission::Admission;
use async_trait::async_trait;
use dispatch::backlog::Backlog;
use store::View;
use world::World;

/// Starts both.
pub(super) fn start(world: &World, view: &Arc<View>) -> (Admission, Arc<Backlog>) {
    let report = throttle::Report::default();
    let backlog = Backlog::start(world, view, &report);
    (Admission::new(world, &report, Some(Arc::new(BacklogGate(Arc::clone(&backlog))))), backlog)
}

struct BacklogGate(Arc<Backlog>);

#[async_trait]
impl api_admission::Backlog for BacklogGate {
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
