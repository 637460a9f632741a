//! The reconciler that keeps the nodes' network state in sync with the records.
//!
//! Each commit yields the descriptions that it may have changed, which are rebuilt and pushed in rounds. A node that
//! reconnects gets summaries of its state, or all of it after an agent restart. Port locations and group members are sent as
//! differences, and complete to a node that reports a gap or a mismatch.
//!
//! `push_schedule.rs` decides when a node gets a push, and from which coordinator.
//!
//! A push that outlasts its round continues in the background, and delays only the further pushes to its node.
//!
//! A node answers a push once it has applied it. After each round, the results are published as confirmations.

mod call;
mod feed;
mod progress;
mod state;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use config::{Settings, StoredValue, keys};
use futures_util::future::{Either, select};
use networks::affected::{ChangeMark, ChangeSet, NodeName, TrackedRecords, Tracker, Urgency};
use prost::Message;
use proto::release::Format;
use rpc::Peers;
use store::{CompleteView, Reader};
use telemetry::Ring;
use throttle::RetryBudget;
use tokio::sync::{mpsc, oneshot};
use world::{Mono, World};

use crate::description::MetadataOf;
use crate::push_schedule::{Backlog, DueCall, FORCE_PUSH};
use crate::router_nodes::{CellMembers, RouterReconciler, RouterSchedule};
use crate::sessions::NodeSessions;
use crate::underlay::{self, Endpoints, UnderlayMode};
use call::{Answer, NodeCaller};
use feed::Feed;
use state::{NewChanges, PushState};
use updates::Updates;

/// The length of a round. Changes are gathered for this long.
const GATHER: Duration = Duration::from_millis(200);
/// The pause before the state is rebuilt after a failure.
const RESYNC_PAUSE: Duration = Duration::from_millis(500);
/// Maximum concurrent calls that one round has started.
const NODES_AT_ONCE: usize = 64;
/// A push of this size counts against [`LARGE_BYTES_MAX`].
const LARGE_BYTES: usize = 64 * 1024;
/// No call starts while the running large pushes have this size, since each has its own encoded copy. A node's own ports
/// do not count: they are described later, one bounded message at a time.
const LARGE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A large push counts only for this long, so that nodes that hang do not stop the others.
const LARGE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often a busy reconciler frees the changes that all nodes have.
const TRIM_INTERVAL: Duration = Duration::from_secs(5);
/// All live nodes have connected to a new coordinator within this time.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);

/// Pushes until the process exits. `metadata` supplies the metadata documents of ports.
pub fn start(
    view: &CompleteView,
    ring: &Arc<Ring>,
    peers: &Arc<dyn Peers>,
    sessions: &Arc<NodeSessions>,
    settings: &Arc<Settings>,
    metadata: MetadataOf,
    others: CellMembers,
) {
    let world = ring.world().clone();
    let reconciler = RouterReconciler {
        world: world.clone(),
        view: view.clone(),
        settings: Arc::clone(settings),
        others,
        without_gateway: parking_lot::Mutex::default(),
    };
    let caller = Arc::new(NodeCaller {
        view: view.clone(),
        ring: Arc::clone(ring),
        peers: Arc::clone(peers),
        sessions: Arc::clone(sessions),
        settings: Arc::clone(settings),
        metadata,
    });
    ring.world().spawn("network push", async move {
        loop {
            let failure = match Pusher::open(&world, &caller, &reconciler).await {
                Ok(mut pusher) => pusher.run().await,
                Err(reason) => reason,
            };
            tracing::info!(reason = failure, "resyncing networks from scratch");
            caller.sessions.confirmations().clear();
            world.sleep(throttle::jitter(&world, RESYNC_PAUSE)).await;
        }
    });
}

/// The settings that descriptions depend on.
struct NetworkSettings {
    revision: u64,
    format: Format,
    underlay: UnderlayMode,
    physnets: Vec<(config::Slot, StoredValue)>,
}

impl NetworkSettings {
    fn of(settings: &Settings) -> NetworkSettings {
        let document = settings.document();
        let physnets = document.values.iter().filter(|(slot, _)| slot.key == keys::PHYSNETS.spec().name);
        NetworkSettings {
            revision: document.revision,
            format: document.format,
            underlay: underlay::mode(settings),
            physnets: physnets.map(|(slot, value)| (slot.clone(), value.clone())).collect(),
        }
    }
}

/// A call in progress.
struct RunningCall {
    number: u64,
    backlog: Backlog,
    /// The revision up to which the backlog has all changes.
    through: u64,
    /// Dropping it cancels the call.
    _cancel: oneshot::Sender<()>,
}

/// The node, number and result of a call.
type EndedCall = (NodeName, u64, Result<Answer, rpc::Error>);

/// Follows the store from one complete snapshot.
struct Pusher<'a> {
    world: &'a World,
    caller: &'a Arc<NodeCaller>,
    reconciler: &'a RouterReconciler,
    feed: Feed,
    state: PushState,
    configured: NetworkSettings,
    /// The numbers of session changes and directory changes already handled.
    arrivals: u64,
    listed: u64,
    unreachable: BTreeSet<String>,
    /// Until this time, nodes that have not connected yet count as connected; `None`: it has passed.
    settles: Option<Mono>,
    routers_due: RouterSchedule,
    running: BTreeMap<NodeName, RunningCall>,
    /// The start and size of the large pushes among them.
    large: BTreeMap<NodeName, (Mono, usize)>,
    /// The number of calls so far.
    calls: u64,
    sender: mpsc::UnboundedSender<EndedCall>,
    ended: mpsc::UnboundedReceiver<EndedCall>,
    retries: RetryBudget,
    trimmed: Mono,
}

impl<'a> Pusher<'a> {
    async fn open(
        world: &'a World,
        caller: &'a Arc<NodeCaller>,
        reconciler: &'a RouterReconciler,
    ) -> Result<Pusher<'a>, String> {
        let read = |reader: &Reader<'_>| (TrackedRecords::read(reader), Endpoints::open(reader), reader.revision());
        let (records, endpoints, seen) = caller.view.read(read).await.map_err(|error| error.to_string())?;
        let endpoints = endpoints.map_err(|error| error.to_string())?;
        let feed = Feed::start(world, &caller.view, seen).await;
        // This takes seconds in a large cell, during which sessions and requests need the thread.
        let tracker = world::blocking::call(|| Tracker::load(records)).map_err(|error| error.to_string())?;
        let settles = Some(world.now() + SETTLES_WITHIN);
        reconciler.assign_vnis().await.map_err(|error| error.to_string())?;
        reconciler.assign_missing(&tracker, &endpoints).await;
        let (sender, ended) = mpsc::unbounded_channel();
        Ok(Pusher {
            world,
            caller,
            reconciler,
            feed,
            state: PushState::new(&reconciler.others.own, tracker, endpoints, seen),
            configured: NetworkSettings::of(&caller.settings),
            arrivals: 0,
            listed: 0,
            unreachable: BTreeSet::new(),
            settles,
            routers_due: RouterSchedule::default(),
            running: BTreeMap::new(),
            large: BTreeMap::new(),
            calls: 0,
            sender,
            ended,
            retries: RetryBudget::default(),
            trimmed: world.now(),
        })
    }

    /// Runs rounds until the store cannot be followed, and returns the reason.
    async fn run(&mut self) -> String {
        loop {
            if let Err(reason) = self.catch_up() {
                return reason;
            }
            self.sync_settings();
            self.sync_members();
            let ends = self.world.now() + GATHER;
            self.round(ends).await;
            self.state.publish(self.caller.sessions.confirmations());
            self.assign_routers().await;
            self.world.sleep_until(ends).await;
            let is_idle = self.state.is_idle() && self.running.is_empty() && self.routers_due.is_empty();
            if is_idle || self.world.now().since(self.trimmed) >= TRIM_INTERVAL {
                self.trim(is_idle);
            }
            if is_idle {
                self.wait_for_change().await;
            }
        }
    }

    async fn wait_for_change(&self) {
        let advanced = pin!(self.feed.filled());
        let configured = pin!(self.caller.settings.changed(self.configured.revision));
        let arrived = pin!(self.caller.sessions.changed(self.arrivals));
        let listed = pin!(self.reconciler.others.directory.changed(self.listed));
        let changed = select(select(advanced, configured), select(arrived, listed));
        let settled = match self.settles {
            Some(settles) => self.world.sleep_until(settles),
            None => Box::pin(std::future::pending()),
        };
        select(changed, settled).await;
    }

    /// Frees the changes that no pending difference includes.
    fn trim(&mut self, is_idle: bool) {
        let pending = if is_idle { None } else { self.state.schedule.oldest() };
        let oldest = self.running.values().map(|call| call.backlog.after).chain(pending).min();
        self.state.tracker.forget_changes(oldest.unwrap_or(self.state.seen.as_u64()));
        self.trimmed = self.world.now();
    }

    /// Applies the new commits, and schedules their changes.
    fn catch_up(&mut self) -> Result<(), String> {
        let (mut new, after) = (NewChanges::default(), self.state.seen);
        for batch in self.feed.take()? {
            self.state.apply(&batch, &mut new);
        }
        let NewChanges { mut changes, endpoints, has_new_bridges, remapped } = new;
        if !remapped.is_empty() {
            let provider_networks = self.caller.view.peek(networks::provider_ports::list_networks);
            for node in &remapped {
                self.state.tracker.resend_networks(node, &provider_networks, &mut changes);
            }
        }
        if has_new_bridges || endpoints.is_some() {
            self.retry_routers_without_gateway();
        }
        for ((router, node), mark) in std::mem::take(&mut changes.floating) {
            if !self.reconciler.has_uplink(router, &node) {
                changes.routers.entry(router).or_default().merge(mark);
            }
        }
        // An agent retains a router that it has left, and its next guest would revive the old index and gateway role. An
        // agent of release 0.3.0 would discard the SNAT connections that migrate to a released router.
        if self.configured.format >= Format::V5 {
            for (router, node) in std::mem::take(&mut changes.departures) {
                changes.on(&node, Urgency::Prompt).released.insert(router);
            }
        }
        let now = self.world.now();
        self.state.distribute(changes, after.as_u64(), now);
        Ok(())
    }

    /// Schedules the descriptions that a new configuration changes.
    fn sync_settings(&mut self) {
        if self.caller.settings.revision() == self.configured.revision {
            return;
        }
        let before = std::mem::replace(&mut self.configured, NetworkSettings::of(&self.caller.settings));
        // Another coordinator may have the records of this revision but not yet the configuration.
        let (mark, now) = (ChangeMark { revision: FORCE_PUSH, urgency: Urgency::Prompt }, self.world.now());
        let is_new_format = before.format != self.configured.format;
        if is_new_format || before.underlay != self.configured.underlay {
            self.state.schedule_all(mark, is_new_format, now);
            self.state.router_nodes.extend(self.state.tracker.routers());
        }
        if before.physnets != self.configured.physnets {
            let mut changes = ChangeSet::default();
            changes.router_nodes.extend(self.state.tracker.routers());
            changes.routers.extend(changes.router_nodes.iter().map(|router| (*router, mark)));
            self.state.distribute(changes, self.state.seen.as_u64(), now);
        }
    }

    /// Follows the sessions and the liveness of nodes, whose routers may need another gateway node.
    fn sync_members(&mut self) {
        let (others, now) = (&self.reconciler.others, self.world.now());
        self.state.schedule.set_coordinators((others.coordinators)());
        let (arrivals, sessions) = self.caller.sessions.changes_after(self.arrivals);
        self.arrivals = arrivals;
        let mut changed = Vec::new();
        for (node, session) in sessions {
            let known = self.state.connected.get(node.as_str()).copied();
            if known == session {
                continue;
            }
            let name = NodeName::from(node.as_str());
            self.running.remove(&name);
            self.large.remove(&name);
            self.state.set_session(&name, session, now);
            if known.is_none() || session.is_none() {
                changed.push(node);
            }
        }
        let listed = others.directory.changes();
        if std::mem::replace(&mut self.listed, listed) != listed {
            let before = std::mem::replace(&mut self.unreachable, others.unreachable());
            changed.extend(before.symmetric_difference(&self.unreachable).cloned());
        }
        if !changed.is_empty() {
            self.retry_routers_without_gateway();
        }
        if self.settles.take_if(|settles| *settles <= now).is_some() {
            self.state.router_nodes.extend(self.state.tracker.routers());
        } else if self.settles.is_none() {
            self.state.router_nodes.extend(changed.iter().flat_map(|node| self.state.tracker.routers_on(node)));
        }
    }

    fn retry_routers_without_gateway(&mut self) {
        self.state.router_nodes.append(&mut self.reconciler.without_gateway.lock());
    }

    /// Stores the node assignments of routers that are due.
    async fn assign_routers(&mut self) {
        self.reconciler.note(&mut self.routers_due, std::mem::take(&mut self.state.router_nodes));
        let (is_settled, connected, unreachable) = (self.settles.is_none(), &self.state.connected, &self.unreachable);
        let is_connected = |node: &str| !is_settled || (connected.contains_key(node) && !unreachable.contains(node));
        self.reconciler.write(&mut self.routers_due, &self.state.tracker, &self.state.endpoints, &is_connected).await;
    }

    /// Makes the calls that are due, until all have ended or the round `ends`.
    async fn round(&mut self, ends: Mono) {
        while let Ok(ended) = self.ended.try_recv() {
            self.finish(ended);
        }
        let (start, earlier_calls) = (self.world.now(), self.calls);
        self.state.retry_unknown_ports(start);
        self.large.retain(|_, (started, _)| start.since(*started) < LARGE_WAIT_MAX);
        let (mut updates, mut active) = (Updates::default(), 0_usize);
        loop {
            // Calls that start together share one signature, so ended ones are not replaced singly.
            let limit = if active <= NODES_AT_ONCE / 2 { NODES_AT_ONCE } else { active };
            while active < limit
                && self.large.values().map(|(_, bytes)| bytes).sum::<usize>() < LARGE_BYTES_MAX
                && let Some(due) = self.state.schedule.take(start)
            {
                self.spawn(due, &mut updates);
                active += 1;
            }
            if active == 0 || self.world.now() >= ends {
                return;
            }
            let Ok(Some(first)) = self.world.timeout_at(ends, self.ended.recv()).await else { return };
            let mut next = Some(first);
            while let Some(ended) = next {
                active -= usize::from(ended.1 > earlier_calls);
                self.finish(ended);
                next = self.ended.try_recv().ok();
            }
        }
    }

    /// Runs a call in a task of its own.
    fn spawn(&mut self, due: DueCall, updates: &mut Updates) {
        let DueCall { node, backlog, is_query } = due;
        let settings = (&*self.caller.settings, self.configured.revision);
        let push = (!is_query).then(|| self.state.prepare(&node, &backlog, updates, settings));
        if let Some(request) = push.as_ref().map(|push| &push.request) {
            let (now, bytes) = (self.world.now(), request.encoded_len());
            if bytes >= LARGE_BYTES {
                self.large.insert(Arc::clone(&node), (now, bytes));
            }
        }
        self.calls += 1;
        let (number, through, (cancel, cancelled)) = (self.calls, self.state.seen.as_u64(), oneshot::channel());
        self.running.insert(Arc::clone(&node), RunningCall { number, backlog, through, _cancel: cancel });
        let (caller, sender) = (Arc::clone(self.caller), self.sender.clone());
        self.world.spawn("node push", async move {
            let result = match select(Box::pin(caller.call(&node, push)), cancelled).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => return,
            };
            let _stopped = sender.send((node, number, result));
        });
    }

    /// Handles the result of a call, unless its session has ended.
    fn finish(&mut self, (node, number, result): EndedCall) {
        if self.running.get(&node).is_none_or(|call| call.number != number) {
            return;
        }
        let Some(RunningCall { backlog, through, .. }) = self.running.remove(&node) else { return };
        self.large.remove(&node);
        let now = self.world.now();
        match result {
            Ok(answer) => self.state.answered(&node, backlog, through, answer, now),
            Err(error) => {
                tracing::info!(%node, %error, "failed to push network state to a node, will retry");
                // The retry belongs to a later round.
                let pause = self.retries.pause(self.world, Duration::ZERO).max(Duration::from_nanos(1));
                self.state.failed(&node, backlog, through, now, now + pause);
            }
        }
    }
}
