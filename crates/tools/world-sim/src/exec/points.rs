//! Boundaries between effects, numbered in the order in which a run reaches them: a sweep injects faults there.
//!
//! An effect is anything that outlives the process that causes it: a durable commit, a record of a node's log, a
//! message, a file of image content, an action of a driver. Right before and after each of them the simulation calls
//! [`Exec::reach`]. The boundaries are not listed by hand, so a new step is included as soon as it has an effect. The
//! scenario's [`Hook`] runs at each boundary; it may kill or pause the process there, or make the effect fail.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use super::{Exec, Process};

/// A side of an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Boundary {
    /// A group of commits is about to be written.
    CommitAsked,
    /// It is durable, but no process knows it yet.
    CommitDurable,
    /// Records are about to be appended to a node's log.
    LogAsked,
    /// They are durable, and the node does not know yet.
    LogDurable,
    /// A call is about to leave its caller.
    CallSent,
    /// The same for one that is answered by a stream.
    StreamAsked,
    /// It has reached the process that serves it.
    CallReceived,
    /// It was served, and the answer is about to leave.
    CallAnswered,
    /// The answer has reached the caller.
    AnswerReceived,
    /// A driver, or the storage of image content, is about to act.
    ActionBegun,
    /// It has acted, and the caller does not know yet.
    ActionDone,
}

impl Boundary {
    /// Its name in event logs.
    pub const fn name(self) -> &'static str {
        match self {
            Boundary::CommitAsked => "commit asked",
            Boundary::CommitDurable => "commit durable",
            Boundary::LogAsked => "log asked",
            Boundary::LogDurable => "log durable",
            Boundary::CallSent => "call sent",
            Boundary::StreamAsked => "stream asked",
            Boundary::CallReceived => "call received",
            Boundary::CallAnswered => "call answered",
            Boundary::AnswerReceived => "answer received",
            Boundary::ActionBegun => "act begun",
            Boundary::ActionDone => "act done",
        }
    }

    /// The ways in which the following effect can fail; none for a boundary after an effect.
    pub const fn failures(self) -> &'static [Failure] {
        match self {
            Boundary::CommitAsked | Boundary::ActionBegun => {
                &[Failure::Refused, Failure::NotDone, Failure::DoneUnacknowledged]
            }
            Boundary::LogAsked => &[Failure::Refused, Failure::NotDone],
            Boundary::CallSent => {
                &[Failure::NotDone, Failure::DoneUnacknowledged, Failure::DoneLate, Failure::DoneAgain]
            }
            Boundary::StreamAsked => &[Failure::NotDone, Failure::DoneUnacknowledged],
            Boundary::CommitDurable
            | Boundary::LogDurable
            | Boundary::CallReceived
            | Boundary::CallAnswered
            | Boundary::AnswerReceived
            | Boundary::ActionDone => &[],
        }
    }
}

/// How an effect fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// It is refused cleanly: a full disk, or an action that is not possible here.
    Refused,
    /// It does not happen, and its outcome is not known.
    NotDone,
    /// It happens, and its outcome is not known.
    DoneUnacknowledged,
    /// Its outcome is unknown, and it happens long afterwards, when no caller waits for it any more.
    DoneLate,
    /// It happens, and it happens again long afterwards.
    DoneAgain,
}

impl Failure {
    /// Its name in event logs.
    pub const fn name(self) -> &'static str {
        match self {
            Failure::Refused => "refused",
            Failure::NotDone => "not done",
            Failure::DoneUnacknowledged => "done, not said",
            Failure::DoneLate => "done late",
            Failure::DoneAgain => "done again",
        }
    }
}

/// Runs at each boundary. Its effects on any process are complete when it returns.
pub type Hook = Arc<dyn Fn(Process, Boundary, &str) -> Option<Failure> + Send + Sync>;

impl Exec {
    /// Sets the hook that runs at every boundary.
    pub fn set_hook(&self, hook: Option<Hook>) {
        self.inner.state.lock().hook = hook;
    }

    /// Called when `process` reaches a boundary. Returns the failure to inject into the following effect, if any. It
    /// never returns in a process that was killed here, and in a paused one only after it is resumed.
    pub async fn reach(&self, process: Process, boundary: Boundary, detail: &str) -> Option<Failure> {
        let hook = self.inner.state.lock().hook.clone();
        let failure = match hook {
            Some(hook) => hook(process, boundary, detail),
            None => None,
        };
        let mut parked = false;
        poll_fn(|cx| {
            if !self.is_alive(process) {
                return Poll::Pending;
            }
            // Yield once: the executor does not poll a paused process.
            if self.is_paused(process) && !parked {
                parked = true;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
        failure
    }
}
