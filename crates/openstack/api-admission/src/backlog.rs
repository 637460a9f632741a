//! The back-pressure signal from the coordinators: most of a create's work is done after its response.

use std::time::Duration;

use async_trait::async_trait;

/// The accepted operations that have not finished.
#[async_trait]
pub trait Backlog: Send + Sync {
    /// The number of operations that `project` may start now. It is called for every scheduling decision.
    fn room(&self, project: &str) -> usize;

    /// The retry delay and the message for a refused request of `project`, of which `waiting` others are queued. The
    /// implementation reports the refusal.
    fn refusal(&self, project: &str, waiting: usize) -> (Duration, String);

    /// Completes when a blocked project may be able to continue. `seen` is the previous result, or 0.
    async fn changed(&self, seen: u64) -> u64;
}
