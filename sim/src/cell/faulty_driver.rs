//! A pair of boundaries around every driver call of a node.

use async_trait::async_trait;
use driver_fake::{CallHook, Fault};

use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};

/// The driver hook of one node, in one incarnation of its agent.
pub(super) struct FaultyDriver {
    pub(super) exec: Exec,
    pub(super) process: Process,
}

#[async_trait]
impl CallHook for FaultyDriver {
    async fn before(&self, name: &str) -> Option<Fault> {
        Some(match self.exec.reach(self.process, Boundary::ActionBegun, name).await? {
            Failure::Refused => Fault::Refused("injected fault: the action is refused".into()),
            Failure::NotDone | Failure::DoneLate | Failure::DoneAgain => {
                Fault::Failed("injected fault: the action failed".into())
            }
            Failure::DoneUnacknowledged => {
                Fault::DoneButFailed("injected fault: the action succeeded but reported a failure".into())
            }
        })
    }

    async fn after(&self, name: &str) {
        let _the_far_side_does_not_fail = self.exec.reach(self.process, Boundary::ActionDone, name).await;
    }
}
