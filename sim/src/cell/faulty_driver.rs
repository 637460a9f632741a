//! A pair of boundaries around every driver call of a node, and the limit on the rate at which it starts guests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use driver_fake::{CallHook, Fault};
use parking_lot::Mutex;

use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};

/// The name of the driver call that starts a guest.
const START: &str = "run";

/// The nodes that start one guest at a time, and how long that takes. Other nodes start any number at once.
#[derive(Clone, Default)]
pub struct StartTimes(Arc<Mutex<BTreeMap<String, Duration>>>);

impl StartTimes {
    /// Sets the time of `node`, also for the guests that are waiting.
    pub fn set(&self, node: &str, time: Duration) {
        self.0.lock().insert(node.to_owned(), time);
    }

    fn of(&self, node: &str) -> Option<Duration> {
        self.0.lock().get(node).copied()
    }
}

/// The driver hook of one node, in one incarnation of its agent.
pub(super) struct FaultyDriver {
    exec: Exec,
    process: Process,
    node: String,
    start_times: StartTimes,
    /// Held while a guest starts.
    starting: tokio::sync::Mutex<()>,
}

impl FaultyDriver {
    pub(super) fn new(exec: &Exec, process: Process, node: &str, start_times: &StartTimes) -> FaultyDriver {
        let (exec, node, start_times) = (exec.clone(), node.to_owned(), start_times.clone());
        FaultyDriver { exec, process, node, start_times, starting: tokio::sync::Mutex::default() }
    }
}

#[async_trait]
impl CallHook for FaultyDriver {
    async fn before(&self, name: &str) -> Option<Fault> {
        if name == START && self.start_times.of(&self.node).is_some() {
            let _starting = self.starting.lock().await;
            let time = self.start_times.of(&self.node).unwrap_or_default();
            self.exec.sleep(self.process, u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)).await;
        }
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
