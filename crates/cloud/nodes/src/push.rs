//! The reconciler that keeps the nodes' network state in sync with the records.
//!
//! Each commit yields the descriptions that it may have changed, which are rebuilt and pushed. A node that reconnects
//! gets its full state. Pushes are idempotent, so nothing is remembered about them. With several coordinators, only one
//! pushes to a given node (`push_schedule.rs`).
//!
//! Group membership is pushed to all nodes whose rules reference the group, in rounds of bounded size. The pause
//! between rounds grows with their cost. A large group thus uses a bounded share of this process, in small bursts,
//! however fast it grows.
//!
//! A push that outlasts its round continues in the background, and delays only the further pushes to its node.
//!
//! A node answers a push once it has applied it. After each round, the results are published as confirmations.

mod progress;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::Settings;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use networks::affected::{ChangeSet, NodeChanges, NodeName, Tracker};
use networks::{GroupId, NetworkId, PortId, RouterId};
use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use rpc::{Peers, Target};
use signing::command::Basis;
use store::{KeyRange, Reader, Revision, View};
use telemetry::{Cx, Ring};
use throttle::FairQueue;
use throttle::RetryBudget;
use tokio::sync::oneshot::{self, error::TryRecvError};
use world::Mono;
use world::ids::uuid::Uuid;

use crate::confirmation::Confirmations;
use crate::description::{self, MetadataOf};
use crate::push_schedule::{self, FORCE_PUSH, PushSchedule};
use crate::router_nodes::{CellMembers, RouterReconciler, RouterSchedule};
use crate::sessions::{NodeSessions, SessionId};
use crate::underlay::Endpoints;
use progress::Progress;

/// Changes are batched for this long.
const GATHER: Duration = Duration::from_millis(200);
/// Membership rounds use at most 1/N of the time.
const MEMBERS_SHARE: u32 = 20;
/// Maximum membership bytes per round. At least one node is served.
const MEMBERS_BYTES: usize = 512 * 1024;
/// Timeout after which a push is retried.
const PUSH_WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a round waits for one push.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(250);
/// Maximum concurrent pushes that a round waits for.
const NODES_AT_ONCE: usize = 16;
/// All live nodes have connected to a new coordinator within this time.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);
/// Maximum ports per message.
const PORTS_AT_ONCE: usize = 256;
/// Retries, [`RETRY_PAUSE`] apart, for a port whose guest the node does not know yet. The command that creates the
/// guest either predates the change and is in flight, or will be rebuilt and include it.
const UNKNOWN_PORT_TRIES: u32 = 20;

/// Pushes until the process exits. `metadata` supplies the metadata documents of ports.
pub fn start(
    view: &Arc<View>,
    ring: &Arc<Ring>,
    peers: &Arc<dyn Peers>,
    sessions: &Arc<NodeSessions>,
    settings: &Arc<Settings>,
    metadata: MetadataOf,
    others: CellMembers,
) {
    let reconciler = RouterReconciler {
        world: ring.world().clone(),
        view: Arc::clone(view),
        settings: Arc::clone(settings),
        others,
    };
    let pusher = Pusher {
        reconciler,
        view: Arc::clone(view),
        ring: Arc::clone(ring),
        peers: Arc::clone(peers),
        sessions: Arc::clone(sessions),
        settings: Arc::clone(settings),
        metadata,
        retries: RetryBudget::default(),
    };
    ring.world().spawn("network push", Arc::new(pusher).run());
}

struct Pusher {
    reconciler: RouterReconciler,
    view: Arc<View>,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    sessions: Arc<NodeSessions>,
    settings: Arc<Settings>,
    metadata: MetadataOf,
    retries: RetryBudget,
}

/// The state of the reconciler.
struct PushState {
    tracker: Tracker,
    endpoints: Endpoints,
    /// The revision that the tracker is current to.
    seen: Revision,
    /// Connected nodes whose full state has been pushed or scheduled for this session.
    connected: BTreeMap<String, SessionId>,
    arrivals: u64,
    /// Those of them that are unreachable.
    unreachable: BTreeSet<String>,
    /// The number of directory changes already handled.
    listed: u64,
    /// The configuration revision of the last push.
    configured: u64,
    pending: ChangeSet,
    /// When this coordinator should push the pending changes.
    schedule: PushSchedule,
    /// Until this time, nodes that have not connected yet count as connected.
    settled: Mono,
    /// Routers whose node assignment must be updated.
    routers_due: RouterSchedule,
    /// Pending membership pushes, each (group, node) at most once. Groups alternate, so a large one delays no other.
    queue: FairQueue<GroupId, NodeName>,
    queued: BTreeSet<(GroupId, NodeName)>,
    /// The earliest time of the next membership round.
    members_due: Mono,
    /// Ports whose guest the node did not know: the next retry time, and the attempts so far.
    unknown_ports: BTreeMap<(NodeName, PortId), (Mono, u32)>,
    /// Nodes whose push failed, and the earliest time that the retry budget allows for the next one.
    delayed: BTreeMap<NodeName, Mono>,
    /// Pushes that continue in the background. Their nodes' further changes stay pending.
    late: BTreeMap<NodeName, LatePush>,
    progress: Progress,
}

/// The ports whose guest the node does not know.
type PushResult = Result<Vec<PortId>, rpc::Error>;

/// A push that has outlasted its round. Dropping it cancels the push.
struct LatePush {
    node_push: NodePush,
    /// The node's session when the push started.
    session: Option<SessionId>,
    answer: oneshot::Receiver<PushResult>,
}

/// The content of a push, independent of later changes to the [`PushState`].
struct PreparedPush {
    node: NodeName,
    unless_at: u64,
    /// The first request, without the descriptions that are read from the view.
    request: wire::ApplyNetworksRequest,
    routers: BTreeSet<RouterId>,
    networks: BTreeSet<NetworkId>,
    ports: Vec<PortId>,
    /// The node's sync position afterwards, if the push makes it fully current.
    known: Option<wire::KnownNetworks>,
}

/// The push to one node in one round.
#[derive(Default)]
struct NodePush {
    parts: NodeChanges,
    /// Skip the push if the node is already current to this revision.
    unless_at: u64,
    /// Whether the node is fully current afterwards.
    is_all: bool,
    /// The revision up to which it has all pending changes; `None`: it only repeats unknown ports.
    through: Option<u64>,
}

impl PushState {
    /// Adds pending changes from `revision`.
    fn add(&mut self, now: Mono, revision: u64, more: ChangeSet) {
        more.nodes.keys().for_each(|node| self.schedule.note(node, now, revision));
        self.pending.merge(more);
    }

    /// Makes the changes of a failed push pending again, ahead of those that were added while it ran.
    fn restore(&mut self, now: Mono, node: NodeName, node_push: NodePush) {
        let NodePush { mut parts, unless_at, .. } = node_push;
        parts.merge(self.pending.nodes.remove(&node).unwrap_or_default());
        self.add(now, unless_at, ChangeSet { nodes: [(node, parts)].into(), ..ChangeSet::default() });
    }

    /// Publishes the confirmations that have changed.
    fn publish(&mut self, confirmations: &Confirmations) {
        let changed = self.progress.take_changed();
        let confirmation = |node: &NodeName| {
            let mut confirmation = self.progress.confirmation(node)?;
            confirmation.gateways.extend(self.tracker.gateways_on(node));
            // Disabled ports are listed, so that one is not active before this process has seen it enabled.
            confirmation.unconfirmed.extend(self.tracker.disabled_on(node));
            let first = (Arc::clone(node), PortId::from_uuid(Uuid::nil()));
            for ((_, port), _) in self.unknown_ports.range(first..).take_while(|((of, _), _)| of == node) {
                confirmation.unconfirmed.extend(self.tracker.floating_ips_of(*port).map(|id| *id.as_uuid()));
            }
            Some(confirmation)
        };
        confirmations.publish(self.seen.as_u64(), changed.iter().map(|node| (Arc::clone(node), confirmation(node))));
    }

    /// Schedules an underlay update for every node.
    fn schedule_underlay(&mut self, now: Mono, revision: u64) {
        let parts = || NodeChanges { underlay: true, ..NodeChanges::default() };
        let nodes = self.connected.keys().map(|node| (Arc::from(node.as_str()), parts())).collect();
        self.add(now, revision, ChangeSet { nodes, ..ChangeSet::default() });
    }

    fn schedule_routers(&mut self, now: Mono, revision: u64) {
        let parts = |node: &str| NodeChanges { routers: self.tracker.all_on(node).routers, ..NodeChanges::default() };
        let nodes = self.connected.keys().map(|node| (Arc::from(node.as_str()), parts(node))).collect();
        self.add(now, revision, ChangeSet { nodes, router_nodes: self.tracker.routers(), ..ChangeSet::default() });
    }
}

impl Pusher {
    async fn run(self: Arc<Self>) {
        loop {
            if let Err(reason) = self.watch().await {
                tracing::info!(reason, "resyncing networks from scratch");
                self.sessions.confirmations().clear();
            }
            self.ring.world().sleep(throttle::jitter(self.ring.world(), RETRY_PAUSE)).await;
        }
    }

    /// Watches the store, starting from a complete snapshot.
    async fn watch(self: &Arc<Self>) -> Result<(), String> {
        let open = |reader: &Reader<'_>| {
            let endpoints = Endpoints::open(reader).map_err(|error| error.to_string())?;
            let tracker = Tracker::open(reader).map_err(|error| error.to_string())?;
            Ok::<_, String>((tracker, endpoints, reader.revision()))
        };
        let (tracker, endpoints, seen) = self.view.read(open).await.map_err(|error| error.to_string())??;
        let mut at = PushState {
            tracker,
            endpoints,
            seen,
            connected: BTreeMap::new(),
            arrivals: 0,
            unreachable: BTreeSet::new(),
            listed: 0,
            configured: self.settings.revision(),
            pending: ChangeSet::default(),
            schedule: PushSchedule::default(),
            settled: self.ring.world().now() + SETTLES_WITHIN,
            routers_due: RouterSchedule::new(),
            queue: FairQueue::default(),
            queued: BTreeSet::new(),
            members_due: self.ring.world().now(),
            unknown_ports: BTreeMap::new(),
            delayed: BTreeMap::new(),
            late: BTreeMap::new(),
            progress: Progress::default(),
        };
        self.reconciler.assign_vnis().await.map_err(|error| error.to_string())?;
        self.reconciler.assign_missing(&at.tracker).await;
        self.reconciler.note(&mut at.routers_due, at.tracker.routers());
        at.routers_due.values_mut().for_each(|when| *when = at.settled);
        loop {
            self.sync_sessions(&mut at);
            self.round(&mut at).await;
            at.publish(self.sessions.confirmations());
            self.reconciler.note(&mut at.routers_due, std::mem::take(&mut at.pending.router_nodes));
            let settled = self.ring.world().now() >= at.settled;
            let is_connected = |node: &str| at.connected.contains_key(node) && !at.unreachable.contains(node);
            self.reconciler.write(&mut at.routers_due, &at.tracker, |node| !settled || is_connected(node)).await;
            self.ring.world().sleep(GATHER).await;
            let is_pushed = at.pending.is_empty() && at.late.is_empty() && at.unknown_ports.is_empty();
            if is_pushed && at.queue.is_empty() && at.routers_due.is_empty() {
                let changed = std::pin::pin!(self.sessions.changed(at.arrivals));
                let advanced = std::pin::pin!(self.view.advanced(at.seen));
                let configured = std::pin::pin!(self.settings.changed(at.configured));
                let listed = std::pin::pin!(self.reconciler.others.directory.changed(at.listed));
                match select(select(advanced, configured), select(changed, listed)).await {
                    Either::Left(_) => {}
                    Either::Right((Either::Left((changes, _)), _)) => at.arrivals = changes,
                    Either::Right((Either::Right((changes, _)), _)) => at.listed = changes,
                }
            }
            if self.settings.revision() != at.configured {
                at.configured = self.settings.revision();
                // Another coordinator may have the records of this revision but not yet the configuration.
                at.schedule_underlay(self.ring.world().now(), FORCE_PUSH);
                // The bridges to physical networks may have changed.
                at.schedule_routers(self.ring.world().now(), FORCE_PUSH);
            }
            self.catch_up(&mut at).await?;
        }
    }

    /// Schedules the full state for newly connected nodes: an agent's remote state does not survive its restart.
    fn sync_sessions(&self, at: &mut PushState) {
        let sessions = self.sessions.arrivals();
        let new_sessions = sessions.iter().filter(|(node, arrival)| at.connected.get(*node) != Some(*arrival));
        let all = |node: &str| NodeChanges { underlay: true, ..at.tracker.all_on(node) };
        let nodes: BTreeMap<NodeName, _> =
            new_sessions.map(|(node, _)| (Arc::from(node.as_str()), all(node))).collect();
        nodes.keys().for_each(|node| at.progress.connected(node));
        at.add(self.ring.world().now(), at.seen.as_u64(), ChangeSet { nodes, ..ChangeSet::default() });
        if at.connected.keys().any(|node| !sessions.contains_key(node)) {
            // Their routers may need another gateway node.
            at.pending.router_nodes.extend(at.tracker.routers());
            at.progress.retain(|node| sessions.contains_key(node));
        }
        at.connected = sessions;
        let unreachable = self.reconciler.others.unreachable();
        if unreachable != at.unreachable {
            at.unreachable = unreachable;
            at.pending.router_nodes.extend(at.tracker.routers());
        }
        let connected = &at.connected;
        at.schedule.retain(|node| connected.contains_key(node));
        // Disconnected nodes get their full state when they return.
        at.pending.nodes.retain(|node, _| connected.contains_key(&**node));
        at.unknown_ports.retain(|(node, _), _| connected.contains_key(&**node));
    }

    /// Pushes the changes that are due.
    async fn round(self: &Arc<Self>, at: &mut PushState) {
        self.collect_late(at);
        let world = self.ring.world();
        let start = world.now();
        let mut members = BTreeMap::new();
        let with_members = self.take_members(at, start, &mut members);
        let due = self.take_due(at, start);
        for group in due.values().flat_map(|node_push| &node_push.parts.groups) {
            members.entry(*group).or_insert_with(|| self.members(at, *group));
        }
        // A trailing wait for slow nodes is no cost of the round.
        let mut busy_until = world.now();
        let from = &*at;
        let pushes = due.into_iter().map(|(node, node_push)| {
            let members = &members;
            async move {
                let mut answer = self.spawn_push(self.prepare(&node, &node_push, members, from));
                let result = world.timeout(ROUND_WAIT_MAX, &mut answer).await;
                (node, node_push, answer, result, world.now())
            }
        });
        let results: Vec<_> = futures_util::stream::iter(pushes).buffer_unordered(NODES_AT_ONCE).collect().await;
        for (node, node_push, answer, result, ended) in results {
            if let Ok(result) = result {
                busy_until = busy_until.max(ended);
                self.finish(at, node, node_push, result.unwrap_or_else(|error| Err(rpc::Error::unknown(error))));
            } else {
                let session = at.connected.get(&*node).copied();
                at.late.insert(node, LatePush { node_push, session, answer });
            }
        }
        if with_members {
            let pause = busy_until.since(start).saturating_mul(MEMBERS_SHARE);
            at.members_due = world.now() + pause.clamp(GATHER, PUSH_WAIT_MAX);
        }
    }

    /// Finishes the late pushes that have a result, and cancels those whose session has ended.
    fn collect_late(&self, at: &mut PushState) {
        for (node, mut late) in std::mem::take(&mut at.late) {
            let is_same_session = at.connected.get(&*node).copied() == late.session;
            let result = match late.answer.try_recv() {
                Ok(result) => result,
                Err(TryRecvError::Empty) if is_same_session => {
                    at.late.insert(node, late);
                    continue;
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => Err(rpc::Error::unknown("the push was cancelled")),
            };
            if !is_same_session {
                // The result says nothing about the current session.
                late.node_push.through = None;
            }
            self.finish(at, node, late.node_push, result);
        }
    }

    /// Schedules the retries that the result of a push requires.
    fn finish(&self, at: &mut PushState, node: NodeName, node_push: NodePush, result: PushResult) {
        let now = self.ring.world().now();
        match result {
            Ok(unknown) => {
                note_unknown_ports(&mut at.unknown_ports, &node, &node_push.parts, &unknown, now);
                at.progress.applied(&node, node_push.through);
            }
            Err(error) => {
                if node_push.through.is_some() {
                    at.progress.failed(&node, &node_push.parts);
                }
                tracing::info!(%node, %error, "failed to push network state to a node, will retry");
                at.delayed.insert(Arc::clone(&node), now + self.retries.pause(self.ring.world(), Duration::ZERO));
                at.restore(now, node, node_push);
            }
        }
    }

    /// Removes and returns the pending changes that this coordinator should push now.
    fn take_due(&self, at: &mut PushState, now: Mono) -> BTreeMap<NodeName, NodePush> {
        let CellMembers { own, coordinators, .. } = &self.reconciler.others;
        let coordinators = coordinators();
        let mut due: BTreeMap<NodeName, NodePush> = BTreeMap::new();
        at.delayed.retain(|_, until| now < *until);
        let through = Some(at.seen.as_u64());
        for (node, parts) in std::mem::take(&mut at.pending.nodes) {
            if at.delayed.contains_key(&node) || at.late.contains_key(&node) {
                at.pending.nodes.insert(node, parts);
                continue;
            }
            match at.schedule.take(&node, now, push_schedule::rank(&node, own, &coordinators)) {
                Some(unless_at) => drop(due.insert(node, NodePush { parts, unless_at, is_all: true, through })),
                None => drop(at.pending.nodes.insert(node, parts)),
            }
        }
        for ((node, port), (when, _)) in &at.unknown_ports {
            if *when <= now && !at.late.contains_key(node) {
                let node_push = due.entry(Arc::clone(node)).or_default();
                node_push.parts.ports.insert(*port);
                node_push.unless_at = FORCE_PUSH;
            } else if let Some(node_push) = due.get_mut(node) {
                node_push.is_all = false;
            }
        }
        for (_, node) in &at.queued {
            if let Some(node_push) = due.get_mut(node) {
                node_push.is_all = false;
            }
        }
        due
    }

    fn members(&self, at: &PushState, group: GroupId) -> wire::GroupState {
        description::group(group, at.seen, at.tracker.members(group))
    }

    /// Moves the next membership pushes to the pending set, if a round is due. Returns whether there were any.
    fn take_members(&self, at: &mut PushState, now: Mono, members: &mut BTreeMap<GroupId, wire::GroupState>) -> bool {
        for group in std::mem::take(&mut at.pending.members) {
            for node in at.tracker.nodes_referencing(group).filter(|node| at.connected.contains_key(&***node)) {
                if at.queued.insert((group, Arc::clone(node))) {
                    at.queue.push(group, 1, Arc::clone(node));
                }
            }
        }
        if at.members_due > now || at.queue.is_empty() {
            return false;
        }
        let mut bytes = 0;
        while bytes < MEMBERS_BYTES
            && let Some(next) = at.queue.pop()
        {
            at.queued.remove(&next);
            let (group, node) = next;
            let state = members.entry(group).or_insert_with(|| self.members(at, group));
            bytes += state.hosts_v4.len() + state.hosts_v6.len() + 64;
            let parts = NodeChanges { groups: [group].into(), ..NodeChanges::default() };
            at.add(now, at.seen.as_u64(), ChangeSet { nodes: [(node, parts)].into(), ..ChangeSet::default() });
        }
        true
    }

    async fn catch_up(&self, at: &mut PushState) -> Result<(), String> {
        let newest = self.view.revision();
        if newest <= at.seen {
            return Ok(());
        }
        let mut watch = self.view.store().watch(&KeyRange::all(), at.seen).await.map_err(|error| error.to_string())?;
        while at.seen < newest {
            for batch in watch.next().await.map_err(|error| error.to_string())? {
                at.seen = batch.revision;
                let (now, revision) = (self.ring.world().now(), batch.revision.as_u64());
                let affected = at.tracker.apply(&batch);
                at.add(now, revision, affected);
                at.progress.activated(revision, at.tracker.take_activated());
                let changes = at.endpoints.apply(&batch);
                if changes.endpoints {
                    at.schedule_underlay(now, revision);
                }
                if changes.bridges {
                    at.schedule_routers(now, revision);
                }
            }
        }
        Ok(())
    }

    async fn routers(&self, node: &str, routers: &BTreeSet<RouterId>) -> Result<Vec<wire::RouterState>, rpc::Error> {
        if routers.is_empty() {
            return Ok(Vec::new());
        }
        let described = self.view.read(|reader| description::routers(reader, node, routers, &self.settings)).await;
        Ok(described.map_err(|error| rpc::Error::not_now(error.to_string()))?.unwrap_or_else(|error| {
            tracing::error!(%node, %error, "a router cannot be described");
            Vec::new()
        }))
    }

    fn prepare(
        &self,
        node: &NodeName,
        node_push: &NodePush,
        members: &BTreeMap<GroupId, wire::GroupState>,
        from: &PushState,
    ) -> PreparedPush {
        let NodePush { parts, unless_at, is_all, .. } = node_push;
        let seen = from.seen;
        let groups = parts.groups.iter().filter_map(|group| members.get(group).cloned()).collect();
        let gone = |group: &GroupId| wire::GroupGone {
            id: Bytes::copy_from_slice(group.as_uuid().as_bytes()),
            revision: seen.as_u64(),
        };
        let request = wire::ApplyNetworksRequest {
            groups,
            groups_gone: parts.unreferenced.iter().map(gone).collect(),
            underlay: parts.underlay.then(|| {
                (&from.endpoints.underlay_for(node, &self.settings, seen.as_u64().max(from.configured))).into()
            }),
            locations: description::locations(&from.tracker, node, parts, seen),
            ..wire::ApplyNetworksRequest::default()
        };
        // The agent may have restarted since, and the new process lacks the state pushed to this one.
        let incarnation = from.connected.get(&**node).and_then(|arrival| arrival.incarnation).filter(|_| *is_all);
        // An agent waits for the networks that a push names or changes. A router that it has logged already changes none,
        // even if applying it has failed.
        let joined = parts.routers.iter().flat_map(|router| from.tracker.joined_by(*router));
        let mut networks = parts.networks.clone();
        networks.extend(joined.filter(|network| from.tracker.has_network(node, *network)));
        PreparedPush {
            node: Arc::clone(node),
            unless_at: *unless_at,
            request,
            routers: parts.routers.clone(),
            networks,
            ports: parts.ports.iter().copied().collect(),
            known: incarnation.map(|incarnation| wire::KnownNetworks { incarnation, revision: seen.as_u64() }),
        }
    }

    /// Runs a push in a task of its own, until it ends or the receiver of its result is dropped.
    fn spawn_push(self: &Arc<Self>, prepared: PreparedPush) -> oneshot::Receiver<PushResult> {
        let (mut sender, answer) = oneshot::channel();
        let pusher = Arc::clone(self);
        self.ring.world().spawn("node push", async move {
            let result = match select(Box::pin(pusher.push(prepared)), Box::pin(sender.closed())).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => return,
            };
            let _cancelled = sender.send(result);
        });
        answer
    }

    /// Pushes to one node.
    async fn push(&self, prepared: PreparedPush) -> PushResult {
        let PreparedPush { node, unless_at, mut request, routers, networks, ports, mut known } = prepared;
        let node: &str = &node;
        let target = self.sessions.target(node).ok_or_else(|| rpc::Error::not_now("the node has disconnected"))?;
        if unless_at != FORCE_PUSH
            && self.apply(&target, wire::ApplyNetworksRequest::default()).await?.known >= unless_at
        {
            return Ok(Vec::new());
        }
        request.routers = self.routers(node, &routers).await?;
        let mut networks = &networks;
        let none = BTreeSet::new();
        let mut chunks = ports.chunks(PORTS_AT_ONCE);
        let mut unknown = Vec::new();
        loop {
            let chunk = chunks.next().unwrap_or_default();
            let described =
                self.view.read(|reader| description::on_node(reader, node, networks, chunk, self.metadata)).await;
            match described.map_err(|error| rpc::Error::not_now(error.to_string()))? {
                Ok((networks, ports)) => (request.networks, request.ports) = (networks, ports),
                Err(error) => tracing::error!(%node, %error, "a network cannot be described"),
            }
            let is_last = chunks.len() == 0;
            if is_last && unknown.is_empty() {
                request.known = known.take();
            }
            let answer = self.apply(&target, std::mem::take(&mut request)).await?;
            unknown.extend(answer.ports_unknown.iter().filter_map(|id| port_id(id)));
            if is_last {
                return Ok(unknown);
            }
            networks = &none;
        }
    }

    async fn apply(
        &self,
        target: &Target,
        mut request: wire::ApplyNetworksRequest,
    ) -> Result<wire::ApplyNetworksResponse, rpc::Error> {
        // An empty request only reads the node's sync position.
        if request != wire::ApplyNetworksRequest::default() {
            request.signature = self.sessions.sign(&target.name, &request, Basis::Reason("network update"));
        }
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + PUSH_WAIT_MAX);
        let mut client = AgentServiceClient::new(self.peers.channel(target, &cx));
        Ok(client.apply_networks(request).await.map_err(rpc::Error::from)?.into_inner())
    }
}

fn port_id(id: &[u8]) -> Option<PortId> {
    Uuid::from_slice(id).ok().map(PortId::from_uuid)
}

fn note_unknown_ports(
    unknown_ports: &mut BTreeMap<(NodeName, PortId), (Mono, u32)>,
    node: &NodeName,
    parts: &NodeChanges,
    unknown: &[PortId],
    now: Mono,
) {
    for port in &parts.ports {
        let key = (Arc::clone(node), *port);
        let tries = unknown_ports.remove(&key).map_or(0, |(_, tries)| tries) + 1;
        if unknown.contains(port) && tries < UNKNOWN_PORT_TRIES {
            unknown_ports.insert(key, (now + RETRY_PAUSE, tries));
        }
    }
}
