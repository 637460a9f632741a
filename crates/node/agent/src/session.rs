//! Sessions with the coordinators: connects to each, and reports guest events to them.
//!
//! A broken stream is reopened with jittered exponential backoff, which ends early when its coordinator begins to serve;
//! guests are unaffected. A report is sent to one coordinator after another until one acknowledges it.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_core::{Generation, Input, StatusReport};
use bytes::Bytes;
use driver::{GuestId, PostOutcome};
use futures_util::future::{Either, select};
use names::Directory;
use node_spec::commands;
use node_spec::message::bytes;
use parking_lot::Mutex;
use pki::Role;
use proto::coordinator::v1::nodes_service_client::NodesServiceClient;
use proto::coordinator::v1::{KeepPasswordRequest, OfferRequest, ReportRequest, SessionRequest};
use rpc::{Target, Verdict};
use telemetry::Cx;
use throttle::Retry;
use tokio::sync::oneshot;
use world::World;

use crate::lease::{self, Placement};
use crate::node::Node;
use crate::wire;

pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(100);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The pause before a session is opened again with a later incarnation.
const BACKOFF_IMMEDIATE: Duration = Duration::from_millis(2);
/// The longest pause after a coordinator has begun to serve, which all nodes learn at the same time. It is short,
/// because the coordinator queues the calls and knows which are urgent.
const START_SPREAD: Duration = Duration::from_millis(50);
/// The longest wait for a liveness session before a coordinator is called without one.
const DIRECTORY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The timeout of a call to a coordinator.
pub(crate) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

impl Node {
    /// Starts sessions with all current and future coordinators, the self-check, and reporting.
    pub(crate) fn connect(self: &Arc<Self>) {
        let node = Arc::clone(self);
        self.world.spawn("agent coordinators", async move {
            let (hypervisor, interval) = (&*node.config.driver.hypervisor, node.config.self_check_interval);
            // The check is polled first, so the first session already states its result, or that it is pending.
            let check = node.self_check.run(&node.world, hypervisor, &node.offer, interval);
            futures_util::future::join(check, Arc::clone(&node).connect_all()).await;
        });
        if let Some(lease) = &self.config.driver.lease {
            self.world.spawn("agent lease", lease::maintain(Arc::clone(self), Arc::clone(lease)));
        }
        self.world.spawn("agent report", Arc::clone(self).report());
        self.world.spawn("agent offer", Arc::clone(self).publish_offers());
    }

    async fn connect_all(self: Arc<Self>) {
        self.guard_all_guests().await;
        (self.config.named)().await;
        let connected: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        let mut seen = 0;
        loop {
            for target in self.coordinators() {
                if connected.lock().insert(target.name.clone()) {
                    let (node, connected) = (Arc::clone(&self), Arc::clone(&connected));
                    self.world.spawn("agent session", async move {
                        let named = || node.coordinators().iter().any(|other| other.name == target.name);
                        loop {
                            node.stay_connected(&target.name).await;
                            connected.lock().remove(&target.name);
                            // It may have been listed again in the same moment.
                            if !named() || !connected.lock().insert(target.name.clone()) {
                                return;
                            }
                        }
                    });
                }
            }
            seen = self.config.directory.changed(seen).await;
        }
    }

    /// The current coordinators: all except those that will not return.
    pub(crate) fn coordinators(&self) -> Vec<Target> {
        let listed = self.config.directory.of(Role::Coordinator);
        let lasting = listed.iter().filter(|listing| !listing.status.is_final());
        lasting.filter_map(|listing| listing.target()).collect()
    }

    /// Keeps a session with the coordinator `name`, at its current endpoint, until it is no longer listed.
    async fn stay_connected(self: &Arc<Self>, name: &str) {
        let mut backoff = Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        while let Some(target) = self.coordinators().into_iter().find(|target| target.name == *name) {
            let tried = serving_process(&self.config.directory, name);
            match self.run_session(&target, &mut backoff).await {
                Ok(()) => tracing::info!(node = self.name(), %target, "the coordinator has closed the session"),
                Err(error) if rpc::Error::from(error.clone()).verdict == Verdict::No => {
                    tracing::warn!(node = self.name(), %target, error = error.message(), "no session with this coordinator");
                }
                Err(error) => tracing::debug!(node = self.name(), %target, %error, "not connected"),
            }
            let pause = backoff.pause(&self.world);
            wait_for_attempt(&self.world, &self.config.directory, name, tried, pause).await;
        }
    }

    /// Runs one session until its stream ends.
    async fn run_session(self: &Arc<Self>, target: &Target, backoff: &mut Retry) -> Result<(), tonic::Status> {
        let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = NodesServiceClient::new(self.config.peers.channel(target, &cx));
        let mut reconnect = pin!(self.lease_signals.reconnect.notified());
        let request = self.connect_request();
        let listed: BTreeSet<Bytes> = request.balancers.iter().cloned().collect();
        let incarnation = request.incarnation.unwrap_or_default();
        let mut stream = client.attend(request).await?.into_inner();
        let mut reporting = None;
        loop {
            let welcome = match select(pin!(stream.message()), reconnect.as_mut()).await {
                Either::Left((message, _)) => message?,
                Either::Right(_) => None,
            };
            let Some(welcome) = welcome else { return Ok(()) };
            self.accept_generation(welcome.generation)?;
            if let Some(known) = welcome.known_incarnation {
                // The session was not accepted: the node requested its last incarnation, or an earlier process of this
                // node holds the requested one or a later one.
                self.raise_incarnation(incarnation, known);
                backoff.reset_to(BACKOFF_IMMEDIATE);
                continue;
            }
            backoff.reset();
            self.recorded_incarnation.fetch_max(incarnation, Ordering::Relaxed);
            let elsewhere: BTreeSet<_> = welcome.elsewhere.iter().filter_map(|guest| wire::guest(guest).ok()).collect();
            self.feed(Input::PlacedElsewhere(elsewhere.clone()));
            self.lease_signals.placement.send_if_modified(|known| {
                // The response to an earlier incarnation can arrive late.
                let is_current = incarnation >= known.incarnation;
                if is_current {
                    *known = Placement { incarnation, elsewhere };
                }
                is_current
            });
            reporting.get_or_insert_with(|| self.start_balancer_reports(target, listed.clone()));
            tracing::info!(node = self.name(), coordinator = welcome.coordinator, "connected");
        }
    }

    /// Records the generation of the cell that accepted this node. If that generation is stale, the node executes none
    /// of its commands and drops the session.
    fn accept_generation(self: &Arc<Self>, generation: u64) -> Result<(), tonic::Status> {
        let served = self.generation().0;
        if generation < served {
            let reason = format!(
                "this node has served generation {served} of the cell; this control plane is of generation {generation}, \
                 which the cell has left"
            );
            return Err(rpc::Error::no(reason).into());
        }
        self.feed(Input::Served(Generation(generation)));
        Ok(())
    }

    fn encode_report(&self, status: &StatusReport) -> proto::agent::v1::GuestReport {
        wire::report(status, self.config.driver.hypervisor.describe_machine(status.guest))
    }

    /// Reports a guest whose machine differs from `before`. Each new session reports all machines, in case this is missed.
    pub(crate) fn report_new_machine(&self, guest: GuestId, before: &str) {
        let machine = self.config.driver.hypervisor.describe_machine(guest);
        if !machine.is_empty() && machine != before {
            // Under the core's lock, so that it cannot replace a later report.
            self.read_core(|core| core.describe_guest(guest).into_iter().for_each(|report| self.outbox.repeat(report)));
        }
    }

    fn connect_request(&self) -> SessionRequest {
        let guests = self.reports().iter().map(|status| self.encode_report(status)).collect();
        let statuses = self.read_core(agent_core::Core::balancer_statuses);
        let balancers = statuses.iter().map(|status| bytes(status.balancer.as_uuid())).collect();
        SessionRequest { guests, balancers, ..self.offered() }
    }

    /// The node's self-description, without its guests and load balancers.
    fn offered(&self) -> SessionRequest {
        let (offer, capacity) = self.offer.current(|| self.config.driver.hypervisor.capacity());
        let lease = self.config.driver.lease.iter().map(|lease| (driver::lease::FACT.to_owned(), lease.cluster()));
        SessionRequest {
            endpoint: self.config.endpoint.clone(),
            boot_id: self.config.boot_id.clone(),
            vcpus: capacity.vcpus,
            memory_mib: capacity.memory_mib,
            disk_gib: capacity.disk_gib,
            hypervisor: capacity.hypervisor,
            hypervisor_version: capacity.hypervisor_version,
            facts: capacity.facts.into_iter().chain(commands::own_facts()).chain(lease).collect(),
            guests: Vec::new(),
            balancers: Vec::new(),
            release: self.config.release.clone(),
            incarnation: Some(self.incarnation.load(Ordering::Relaxed)),
            process_nonce: self.process_nonce,
            synced_revision: self.synced_revision(None),
            generation: self.generation().0,
            traits: capacity.traits.into_iter().collect(),
            offer,
            parts: capacity.parts.into_iter().map(wire::part).collect(),
        }
    }

    /// Sends the cell each change of the node's capacity or traits. A new session includes them anyway.
    async fn publish_offers(self: Arc<Self>) {
        let (mut sent, mut attempt, mut named) = (0, 0, 0);
        let mut backoff = Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            self.offer.changed(sent).await;
            let coordinators = self.coordinators();
            let Some(target) = coordinators.get(attempt % coordinators.len().max(1)) else {
                named = self.config.directory.changed(named).await;
                continue;
            };
            // Only a session claims an incarnation, since a coordinator of release 0.3.0 cannot distinguish the offers of
            // two processes with the same one. An offer with 0 is refused, and repeated.
            let incarnation = Some(self.recorded_incarnation.load(Ordering::Relaxed));
            let node = SessionRequest { incarnation, ..self.offered() };
            let number = node.offer;
            let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            let mut client = NodesServiceClient::new(self.config.peers.channel(target, &cx));
            match client.offer(OfferRequest { node: Some(node) }).await.map_err(rpc::Error::from) {
                Ok(_) => {
                    sent = number;
                    self.offer.acknowledge(number);
                    backoff.reset();
                }
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "the node's offer was not accepted");
                    attempt += 1;
                    backoff.wait(&self.world).await;
                }
            }
        }
    }

    /// The cell has rejected the incarnation `rejected`, and knows `known`; this process must use a later one.
    fn raise_incarnation(&self, rejected: u64, known: u64) {
        // The response of another coordinator may have raised it already. Then `known` can be this process's own.
        let later = |incarnation: u64| (incarnation == rejected || incarnation < known).then_some(known + 1);
        let _unless_it_is_so_already = self.incarnation.try_update(Ordering::Relaxed, Ordering::Relaxed, later);
    }

    async fn report(self: Arc<Self>) {
        let mut backoff = Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        let (mut attempt, mut named) = (0, 0);
        loop {
            let reports = self.outbox.next();
            if reports.is_empty() {
                self.outbox.wake.notified().await;
                continue;
            }
            let coordinators = self.coordinators();
            let Some(target) = coordinators.get(attempt % coordinators.len().max(1)) else {
                named = self.config.directory.changed(named).await;
                continue;
            };
            match self.report_once(target, &reports).await {
                Ok(()) => backoff.reset(),
                Err(error) if error.verdict == Verdict::No => {
                    tracing::warn!(node = self.name(), %target, %error, "a report was refused, and is not sent again");
                }
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "a report was not accepted");
                    attempt += 1;
                    backoff.wait(&self.world).await;
                    continue;
                }
            }
            for report in reports {
                self.outbox.acknowledge(&report);
                if !report.power_state.is_up() {
                    self.feed(Input::Reported(report.guest, report.run));
                }
            }
        }
    }

    /// Has a coordinator store the password that a guest has posted. Nothing is stored here: the guest waits, and
    /// retries if it gets no answer.
    pub(crate) async fn store_password(self: Arc<Self>, guest: GuestId, password: String) -> PostOutcome {
        let (answer, answered) = oneshot::channel();
        // Use this process's own runtime: connections are tied to the runtime that opened them.
        self.world.clone().spawn("agent password", async move {
            let _guest_has_gone = answer.send(self.try_store_password(guest, password).await);
        });
        answered.await.unwrap_or(PostOutcome::Retry)
    }

    async fn try_store_password(&self, guest: GuestId, password: String) -> PostOutcome {
        let guest = Bytes::copy_from_slice(guest.as_uuid().as_bytes());
        for target in self.coordinators() {
            let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            let mut client = NodesServiceClient::new(self.config.peers.channel(&target, &cx));
            let (guest, password) = (guest.clone(), password.clone());
            let request = KeepPasswordRequest { guest, password, generation: self.generation().0 };
            match client.keep_password(request).await.map_err(rpc::Error::from) {
                Ok(response) if response.get_ref().taken => return PostOutcome::Conflict,
                Ok(_) => return PostOutcome::Stored,
                Err(error) if error.verdict == Verdict::No => {
                    tracing::warn!(node = self.name(), %target, %error, "a guest's password was not stored");
                    return PostOutcome::Refused;
                }
                // Another coordinator may be tried even if this one stored it: storing is idempotent.
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "a guest's password is not stored yet")
                }
            }
        }
        PostOutcome::Retry
    }

    async fn report_once(&self, target: &Target, reports: &[StatusReport]) -> Result<(), rpc::Error> {
        let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let (cx, mut span) = cx.span("agent.report");
        let mut client = NodesServiceClient::new(self.config.peers.channel(target, &cx));
        let guests = reports.iter().map(|status| self.encode_report(status)).collect();
        let request = ReportRequest { guests, generation: self.generation().0 };
        span.note(client.report(request).await.map(|_| ()).map_err(rpc::Error::from))
    }
}

/// The liveness instance and a session number there. A restarted instance assigns the same numbers again.
type ProcessId = (u64, u64);

/// The process that accepts calls as the coordinator `name`.
fn serving_process(directory: &Directory, name: &str) -> Option<ProcessId> {
    let mut listed = directory.of(Role::Coordinator).into_iter();
    let listing = listed.find(|listing| listing.identity.name == name && listing.takes_calls())?;
    Some((directory.version().instance, listing.session))
}

/// Waits for the next call to the coordinator `name`: until shortly after another process than `tried` has begun to serve
/// under that name, or for `pause`.
///
/// The pause is extended while the call would probably be refused. Each call lists all guests, and those of all nodes
/// would take as much of a starting coordinator's time as the load of its view.
async fn wait_for_attempt(world: &World, directory: &Directory, name: &str, tried: Option<ProcessId>, pause: Duration) {
    // The coordinator has just answered, whatever the directory says.
    if pause <= BACKOFF_IMMEDIATE {
        return world.sleep(pause).await;
    }
    let begun = world.now();
    loop {
        let seen = directory.control_changes();
        if serving_process(directory, name).is_some_and(|process| Some(process) != tried) {
            return world.sleep(throttle::jitter(world, START_SPREAD)).await;
        }
        let due = begun + pause.max(throttle::jitter(world, least_pause(directory, name)));
        if world.timeout_at(due, directory.control_changed(seen)).await.is_err() {
            return;
        }
    }
}

/// The pause before a call to the coordinator `name` that the directory suggests. It is finite, since that can be wrong.
fn least_pause(directory: &Directory, name: &str) -> Duration {
    let coordinators = directory.of(Role::Coordinator);
    if directory.complete_from().is_none() {
        // The liveness session has broken too, most likely because the same process held it.
        DIRECTORY_WAIT_MAX
    } else if coordinators.iter().any(|listing| listing.identity.name == name && !listing.serving) {
        BACKOFF_MAX
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use names::{Listing, Version};
    use pki::Identity;

    use super::*;

    fn list(directory: &Directory, instance: u64, serving: bool) {
        let identity = Identity { cell: "c".into(), role: Role::Control, name: "main".into() };
        let listing = Listing { serving, ..Listing::new(identity, [Role::Coordinator], "at:1") };
        directory.replace(Version { instance, number: 1 }, [Arc::new(listing)]);
    }

    #[test]
    fn backoff_ends_when_the_coordinator_begins_to_serve() {
        world_sim::run(async {
            let (world, directory) = (world_sim::world(), Directory::new());
            list(&directory, 1, true);
            let tried = serving_process(&directory, "main");
            let mut started = std::pin::pin!(wait_for_attempt(&world, &directory, "main", tried, 3 * BACKOFF_MAX));
            assert!(world.timeout(BACKOFF_MAX, started.as_mut()).await.is_err(), "this process has refused");
            list(&directory, 2, false);
            assert!(world.timeout(BACKOFF_MAX, started.as_mut()).await.is_err(), "its successor is starting");
            list(&directory, 2, true);
            assert!(world.timeout(2 * START_SPREAD, started).await.is_ok());
        });
    }

    #[test]
    fn starting_coordinator_is_called_rarely() {
        world_sim::run(async {
            let world = world_sim::world();
            let directory = Directory::new();
            for (has_liveness, serving, expected) in
                [(true, false, 2..=4), (false, true, 10..=20), (true, true, 95..=100)]
            {
                list(&directory, 1, serving);
                directory.vouch(has_liveness.then(|| world.now()));
                let tried = serving_process(&directory, "main");
                let end = world.now() + 2 * BACKOFF_MAX;
                let mut attempts = 0;
                while world.now() < end {
                    wait_for_attempt(&world, &directory, "main", tried, BACKOFF_MIN).await;
                    attempts += 1;
                }
                assert!(expected.contains(&attempts), "{attempts} attempts instead of {expected:?}");
            }
        });
    }
}
