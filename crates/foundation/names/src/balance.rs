//! Client-side load balancing by role, and failover when a process leaves.
//!
//! A process is chosen for each call when it is sent, from the current directory. So a new process is used by the next
//! call, and a leaving one gets no more. A call that certainly did not start is sent to another process: if the
//! connection failed, or the process replied that it is starting or leaving. A call that may have started is never sent
//! twice: only the caller knows whether a retry is safe. A call that an overloaded process has refused is sent to another one
//! only within a retry budget, so that overload does not multiply itself.

mod body;
mod choice;
mod tracker;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use pki::{Identity, Role};
use rpc::{Channel, Error, Peers, Target, Wire, hold_until_end, may_fail_over, retry_after};
use telemetry::Cx;
use throttle::{Backoff, BudgetSettings, RetryBudget};
use tonic::Status;
use tonic::body::Body;
use world::{BoxFuture, Mono};

use crate::directory::Directory;
use crate::listing::{Listing, Status as Known};

use body::RetryableBody;
use tracker::{CallTracker, InFlightCall};

/// How long a call waits for a process that accepts it.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// When all known processes have refused a call, it is retried after a directory change or after this backoff, which
/// doubles up to the maximum.
const ASK_AGAIN: Duration = Duration::from_millis(25);
const ASK_AGAIN_MAX: Duration = Duration::from_millis(400);
/// The budget of all calls of this process for those retries, and for failover from an overloaded process.
const RETRIES: BudgetSettings = BudgetSettings { slow: ASK_AGAIN_MAX, ..BudgetSettings::DEFAULT };
/// A process that has not accepted the connection after this long is skipped if there are others.
const CONNECT_WAIT: Duration = Duration::from_millis(500);

/// The facts about this process that determine its choice of peers.
#[derive(Clone, Debug)]
pub struct LocalProcess {
    /// Its identity.
    pub identity: Identity,
    /// Its roles: calls to these stay within the process.
    pub roles: BTreeSet<Role>,
    /// Its zone.
    pub zone: String,
}

/// Provides channels to the processes with a role, or to the current owner of a name. A target with an endpoint is
/// passed to the inner peers.
pub struct BalancedPeers(Arc<BalancerState>);

struct BalancerState {
    inner: Arc<dyn Peers>,
    directory: Arc<Directory>,
    local: LocalProcess,
    tracker: Arc<CallTracker>,
    retries: RetryBudget,
}

impl BalancedPeers {
    /// Chooses from `directory`, and connects through `inner`.
    pub fn new(inner: Arc<dyn Peers>, directory: &Arc<Directory>, local: LocalProcess) -> Arc<BalancedPeers> {
        let (directory, retries) = (Arc::clone(directory), RetryBudget::new(RETRIES));
        Arc::new(BalancedPeers(Arc::new(BalancerState { inner, directory, local, tracker: Arc::default(), retries })))
    }
}

impl Peers for BalancedPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let BalancerState { inner, local, .. } = &*self.0;
        if !target.endpoint.is_empty() {
            return inner.channel(target, cx);
        }
        if local.roles.contains(&target.role) && (target.name.is_empty() || target.name == local.identity.name) {
            return inner.channel(&Target { name: local.identity.name.clone(), ..target.clone() }, cx);
        }
        let wire = BalancedWire { shared: Arc::clone(&self.0), target: target.clone(), cx: cx.clone() };
        Channel::new(Arc::new(wire), cx)
    }
}

/// A wire that chooses its process for each request.
#[derive(Clone)]
struct BalancedWire {
    shared: Arc<BalancerState>,
    target: Target,
    cx: Cx,
}

impl Wire for BalancedWire {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let this = self.clone();
        Box::pin(async move { this.carry(request).await })
    }
}

/// The refusals of one call so far.
struct Refusals {
    /// The processes that refused it, by session: a new process with the same name has not refused it.
    of: BTreeSet<(Identity, u64)>,
    /// The last refusal.
    last: String,
    /// When to ask again, once all have refused.
    again: Backoff,
}

impl Refusals {
    fn add(&mut self, call: &InFlightCall, why: &str) {
        self.last = format!("{}: {why}", call.listing.identity);
        self.of.insert(call.session());
    }
}

impl BalancedWire {
    async fn carry(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let world = self.cx.world();
        // A little before the deadline, so that the caller still gets the reason.
        let left = self.cx.left();
        let give_up = world.now() + WAIT_MAX.min(left - left / 16);
        let (head, body) = request.into_parts();
        let mut body = RetryableBody::of(body).await;
        let again = Backoff::new(ASK_AGAIN, ASK_AGAIN_MAX);
        let mut refusals = Refusals { of: BTreeSet::new(), last: String::new(), again };
        loop {
            let seen = self.shared.directory.changes();
            let Some(call) = self.take(&refusals.of) else {
                self.wait(seen, &mut refusals, give_up).await?;
                continue;
            };
            let wire = self.wire(&call)?;
            if let Err(status) = self.ready(&wire, &call, &refusals, give_up).await {
                call.avoid(world.now());
                refusals.add(&call, status.message());
                continue;
            }
            let sent = wire.send(Request::from_parts(head.clone(), body.take())).await;
            let elsewhere = match &sent {
                Ok(response) => may_fail_over(response.headers()),
                Err(status) => may_fail_over(status.metadata().as_ref()),
            };
            if elsewhere {
                call.avoid(world.now());
                if body.can_send() {
                    refusals.add(&call, "it accepts no calls");
                    continue;
                }
            } else if sent.as_ref().is_ok_and(|response| retry_after(response.headers()).is_some()) {
                call.avoid(world.now());
                refusals.add(&call, "it is overloaded");
                if body.can_send() && self.take(&refusals.of).is_some() && self.shared.retries.try_retry(world.now()) {
                    continue;
                }
            } else if sent.is_ok() {
                self.shared.retries.succeeded();
            }
            return sent.map(|response| response.map(|body| hold_until_end(body, call)));
        }
    }

    /// Connects, but gives up early if another process is available.
    async fn ready(
        &self,
        wire: &Arc<dyn Wire>,
        call: &InFlightCall,
        refusals: &Refusals,
        give_up: Mono,
    ) -> Result<(), Status> {
        let world = self.cx.world();
        let slow = || Status::from(Error::not_now("no connection in time"));
        let mut ready = wire.ready();
        if let Ok(ready) = world.timeout(CONNECT_WAIT, &mut ready).await {
            return ready;
        }
        let mut others = refusals.of.clone();
        others.insert(call.session());
        match self.take(&others) {
            Some(_there_is_one) => Err(slow()),
            None => world.timeout_at(give_up, ready).await.unwrap_or_else(|_| Err(slow())),
        }
    }

    fn wire(&self, call: &InFlightCall) -> Result<Arc<dyn Wire>, Status> {
        let target = call.listing.target();
        let target = target.ok_or_else(|| Error::not_now(format!("{} has no address", call.listing.identity)))?;
        Ok(Arc::clone(self.shared.inner.channel(&target, &self.cx).wire()))
    }

    /// The best process now, of those that have not refused.
    fn take(&self, refused: &BTreeSet<(Identity, u64)>) -> Option<InFlightCall> {
        let mut known = self.known();
        if !refused.is_empty() {
            known.retain(|listing| !refused.contains(&(listing.identity.clone(), listing.session)));
        }
        self.shared.tracker.take(known, &self.shared.local.zone, self.cx.world())
    }

    /// All processes that match the target.
    fn known(&self) -> Vec<Arc<Listing>> {
        let (directory, Target { role, name, .. }) = (&self.shared.directory, &self.target);
        if name.is_empty() {
            return directory.of(*role);
        }
        if let Some(listing) = directory.get(*role, name) {
            return vec![listing];
        }
        // A process with several roles is listed under the role in its certificate.
        directory.of(*role).into_iter().filter(|listing| listing.identity.name == *name).collect()
    }

    /// Waits for a directory change after `seen`; only briefly if the only candidates have refused.
    async fn wait(&self, seen: u64, refusals: &mut Refusals, give_up: Mono) -> Result<(), Status> {
        let world = self.cx.world();
        let known = self.known();
        // Another process of that name could appear, but then the caller has to decide whether to ask again.
        let gone = |one: &Arc<Listing>| one.status.is_final() || matches!(one.status, Known::Unreachable { .. });
        let hopeless = !self.target.name.is_empty() && !known.is_empty() && known.iter().all(gone);
        if hopeless || world.now() >= give_up {
            return Err(self.no_process_error(&known, &refusals.last));
        }
        let mut until = give_up;
        if !refusals.of.is_empty() {
            until = until.min(world.now() + self.shared.retries.pause(world, refusals.again.step()));
            refusals.of.clear();
        }
        let _either_way = world.timeout_at(until, self.shared.directory.changed(seen)).await;
        Ok(())
    }

    fn no_process_error(&self, known: &[Arc<Listing>], last_refusal: &str) -> Status {
        let mut text = match known {
            [] => format!("cannot find {}: no such process is known", self.target),
            _ => format!("cannot call {}", self.target),
        };
        for (index, listing) in known.iter().enumerate() {
            let Listing { identity: who, endpoints, status, serving, .. } = &**listing;
            let endpoint = endpoints.get(Listing::RPC).map_or("no address", String::as_str);
            let serves = if *serving { "" } else { ", not serving" };
            let evidence = status.evidence();
            let because = if evidence.is_empty() { "" } else { ": " };
            let mark = if index == 0 { ": " } else { "; " };
            let _a_string_takes_all = write!(text, "{mark}{who} at {endpoint} is {status}{serves}{because}{evidence}");
        }
        if !last_refusal.is_empty() {
            let _a_string_takes_all = write!(text, "; the last refusal was by {last_refusal}");
        }
        Error::not_now(text).into()
    }
}

#[cfg(test)]
mod tests;
