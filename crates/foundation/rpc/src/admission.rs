//! Admission control of a server.
//!
//! Every call counts towards a ceiling until its response begins. Lower priorities may use less of the ceiling, and one peer
//! only a share. Short calls also have an adaptive concurrency limit, and wait for it in a queue that is fair by peer.

mod class;
mod state;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use parking_lot::Mutex;
use pki::Identity;
use throttle::{Load, Report, Subject, Ticket};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use world::{Mono, World};

use crate::error::{Error, overloaded};

pub(crate) use class::is_critical;
use state::{Call, Cause, Refusal, State};

/// A call waits for at most three quarters of its timeout, so that the refusal still reaches the caller, and at most this long.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Shorter waits are not reported.
const REPORTED_WAIT_MIN: Duration = Duration::from_millis(100);
/// The largest request of a queued call: tonic's default limit for a message, and its prefix.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024 + 5;

/// The calls in progress on a server, and their limits. Clones share them.
#[derive(Clone)]
pub struct Admission(Arc<Inner>);

struct Inner {
    world: World,
    state: Mutex<State<oneshot::Sender<()>>>,
    report: OnceLock<Report>,
}

/// A call that was not admitted, and had no effect.
pub(crate) struct Rejection {
    /// The label of the metric.
    pub(crate) reason: &'static str,
    pub(crate) status: Status,
}

/// A running or queued call. Dropping it ends the call, so a call whose caller has gone leaves its queue.
pub(crate) struct Permit {
    admission: Admission,
    call: Call,
    ticket: Option<Ticket>,
    sample: Option<(Mono, Duration)>,
}

impl Permit {
    /// Ends a call that ran from `start` to `end`.
    pub(crate) fn complete(mut self, start: Mono, end: Mono) {
        self.sample = Some((end, end.since(start)));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.admission.0.state.lock().leave(self.call, self.ticket, self.sample, |waiter| {
            // If that call is being dropped, its own permit releases the capacity.
            let _received_or_dropped = waiter.send(());
        });
    }
}

impl Admission {
    pub(crate) fn new(world: &World, ceiling: usize) -> Admission {
        let state = Mutex::new(State::new(ceiling));
        Admission(Arc::new(Inner { world: world.clone(), state, report: OnceLock::new() }))
    }

    /// Changes the ceiling. Calls in progress continue.
    pub fn resize(&self, ceiling: usize) {
        self.0.state.lock().ceiling = ceiling;
    }

    /// The ceiling.
    pub fn most(&self) -> usize {
        self.0.state.lock().ceiling
    }

    /// The number of running and queued calls.
    pub fn held(&self) -> usize {
        self.0.state.lock().total()
    }

    /// Records refused and delayed peers, and the current load, in `report`. Only the first call has an effect.
    pub fn report_to(&self, report: &Report) {
        if self.0.report.set(report.clone()).is_ok() {
            let inner = Arc::downgrade(&self.0);
            report.gauge("rpc", move || inner.upgrade().map_or_else(Load::default, |inner| inner.state.lock().load()));
        }
    }

    /// Waits until the call of `peer` to `method` may start.
    pub(crate) async fn admit(
        &self,
        peer: Option<&Identity>,
        method: &str,
        deadline: Mono,
        body: &mut Body,
    ) -> Result<Permit, Rejection> {
        let world = &self.0.world;
        let arrived = world.now();
        if arrived >= deadline {
            return Err(expired());
        }
        let priority = class::priority(peer.map(|peer| peer.role), method);
        let call = Call { peer: peer.map(key_of), priority, pool: class::pool(method) };
        let wait_max = (deadline.since(arrived) / 4 * 3).min(WAIT_MAX);
        let mut started = None;
        let entered = self.0.state.lock().enter(call, wait_max, || {
            let (sender, receiver) = oneshot::channel();
            started = Some(receiver);
            sender
        });
        let ticket = entered.map_err(|refusal| self.refuse(peer, refusal))?;
        let permit = Permit { admission: self.clone(), call, ticket, sample: None };
        let Some(started) = started else { return Ok(permit) };
        let Ok(buffered) = world.timeout(wait_max, Box::pin(wait(body, started))).await else {
            let refusal = self.0.state.lock().refusal(call, Cause::Queue);
            return Err(self.refuse(peer, refusal));
        };
        buffered.map_err(|error| Rejection { reason: "invalid request", status: error.into() })?;
        let now = world.now();
        if let (Some(report), Some(peer)) = (self.0.report.get(), peer)
            && now.since(arrived) >= REPORTED_WAIT_MIN
        {
            report.delayed(now, QUEUE, subject_of(peer), now.since(arrived));
        }
        // The process may have been paused.
        if now >= deadline { Err(expired()) } else { Ok(permit) }
    }

    fn refuse(&self, peer: Option<&Identity>, refusal: Refusal) -> Rejection {
        let (limit, reason, message) = match refusal.cause {
            Cause::Ceiling => (CEILING, "too many calls", "this process has reached its limit of calls in progress"),
            Cause::PeerShare => (PEER_SHARE, "peer share", "the caller has used its share of this process's calls"),
            Cause::Queue => {
                (QUEUE, "queue", "this process is overloaded, and cannot start the call before its deadline")
            }
        };
        if let (Some(report), Some(peer)) = (self.0.report.get(), peer) {
            report.refused(self.0.world.now(), limit, subject_of(peer));
        }
        Rejection { reason, status: overloaded(message, refusal.retry_after) }
    }
}

/// The names of the limits in the [`Report`].
const CEILING: &str = "rpc-calls";
const PEER_SHARE: &str = "rpc-peer-share";
const QUEUE: &str = "rpc-queue";

/// Buffers `body`, then waits until the call has `started`. Unread requests would fill the flow-control window of their
/// connection, and stall every other call on it.
async fn wait(body: &mut Body, started: oneshot::Receiver<()>) -> Result<(), Error> {
    let request = match Limited::new(std::mem::take(body), QUEUED_BYTES_MAX).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => return Err(Error::no("the request is larger than 4 MiB")),
        Err(error) => return Err(Error::not_now(format!("the request is incomplete: {error}"))),
    };
    *body = Body::new(Full::new(request));
    started.await.map_err(|_| Error::not_now("the call was removed from its queue"))
}

fn expired() -> Rejection {
    Rejection {
        reason: "deadline",
        status: Error::not_now("the deadline had passed before the call could start").into(),
    }
}

fn key_of(peer: &Identity) -> u64 {
    let mut hasher = DefaultHasher::new();
    (peer.role, &peer.name).hash(&mut hasher);
    hasher.finish()
}

fn subject_of(peer: &Identity) -> Subject {
    Subject::Peer(format!("{}/{}", peer.role, peer.name))
}

#[cfg(test)]
mod tests;
