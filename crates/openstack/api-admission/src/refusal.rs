//! The reasons for a refusal, and their messages.

use std::time::Duration;

use crate::flow::Flow;
use crate::lane::LaneKey;

/// The name in reports of the limit on one flow's share.
pub(crate) const SHARE_LIMIT: &str = "api-share";
/// The name in reports of the limit on all flows together.
pub(crate) const CAPACITY_LIMIT: &str = "api-capacity";

/// The reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The caller sends more than its share.
    OverShare,
    /// The caller's project has too many unfinished operations.
    Backlog,
    /// The cell cannot serve the request, although the caller is within its share.
    Overloaded,
}

/// A request that was not started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason.
    pub cause: Cause,
    /// When to retry: whole seconds, at least one.
    pub retry_after: Duration,
    /// The cause and the fix, for the client.
    pub message: String,
}

impl Refusal {
    /// Whether the caller has exceeded a limit of its own (429), as opposed to the cell's (503).
    pub fn is_callers_fault(&self) -> bool {
        match self.cause {
            Cause::OverShare | Cause::Backlog => true,
            Cause::Overloaded => false,
        }
    }
}

pub(crate) fn over_share_message(lane: &LaneKey, retry_after: Duration) -> String {
    let sender = match lane.flow {
        Flow::Project(_) | Flow::Administrator(_) => "This project",
        Flow::SystemAdministrator(_) | Flow::User(_) => "This user",
        Flow::Address(_) | Flow::InvalidToken(_) => "This client address",
    };
    format!(
        "{sender} has more {} waiting than its share of the cloud can serve. Nothing was changed. Retry in {} s, and send \
         fewer requests in parallel.",
        lane.class.noun(),
        retry_after.as_secs()
    )
}

pub(crate) fn overloaded_message(lane: &LaneKey, retry_after: Duration) -> String {
    let (requests, seconds) = (lane.class.noun(), retry_after.as_secs());
    format!("The cloud is overloaded, and cannot serve more {requests} now. Nothing was changed. Retry in {seconds} s.")
}
