//! Stores which nodes run each router as servers are created and deleted, and assigns VNIs to resources that an earlier
//! release created without one.
//!
//! One of the nodes that reach a router's external network is its gateway node, which answers for the router's address
//! there. One node of each network is its finder, which resolves virtual IPs on behalf of nodes without that network.
//! Both keep their role while they are connected. If none of a router's nodes has a bridge to its external network, another
//! node joins them as a dedicated gateway node.
//!
//! Every coordinator sees the due updates. The first in the router's rendezvous order writes immediately, and each
//! further one a second later than the previous, if the update is still due. The store resolves concurrent writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use coordinator::{OperationId, rendezvous};
use futures_util::future::join_all;
use names::{Directory, Status};
use networks::affected::{NodeName, Tracker};
use networks::router_nodes::DedicatedGateway;
use networks::{NetError, Network, NetworkId, Router, RouterId, RouterNodes, segment};
use parking_lot::Mutex;
use pki::Role;
use placement::Node;
use store::{CompleteView, DecideError, Reader, Record, Txn};
use world::ids::uuid::Uuid;
use world::{Mono, World};

use crate::underlay::{self, Endpoints};

/// The extra delay of each further coordinator.
const STAGGER: Duration = Duration::from_secs(1);
/// Maximum VNIs assigned per commit.
const VNIS_PER_COMMIT: usize = 32;
/// Maximum routers checked at once. Pushes to nodes wait meanwhile.
const CHECKS_AT_ONCE: usize = 2048;
/// Maximum routers per commit. Each adds up to five operations.
const ROUTERS_PER_COMMIT: usize = 16;
/// Maximum concurrent commits.
const WRITES_AT_ONCE: usize = 256;

/// Returns the names of all live coordinators.
pub type Coordinators = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// A coordinator's view of the other members of the cell.
pub struct CellMembers {
    /// The name of this coordinator.
    pub own: String,
    /// All coordinators.
    pub coordinators: Coordinators,
    /// Node liveness. Streams show it too, but stay open for a while after a host loses power.
    pub directory: Arc<Directory>,
}

impl CellMembers {
    /// The unreachable nodes.
    pub(crate) fn unreachable(&self) -> BTreeSet<String> {
        let agents = self.directory.unavailable(Role::Agent).into_iter();
        let lost = agents.filter(|agent| matches!(agent.status, Status::Unreachable { .. }));
        lost.map(|agent| agent.identity.name.clone()).collect()
    }
}

/// One coordinator's reconciler for router node assignments.
pub(crate) struct RouterReconciler {
    pub(crate) world: World,
    pub(crate) view: CompleteView,
    pub(crate) settings: Arc<Settings>,
    pub(crate) others: CellMembers,
    /// The routers that need a dedicated gateway node and have found none. Any node that changes may become theirs.
    pub(crate) without_gateway: Mutex<BTreeSet<RouterId>>,
}

/// Why an update could not be stored yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RouterNodesError {
    #[error(transparent)]
    Damaged(#[from] NetError),
    #[error(transparent)]
    Unreadable(#[from] store::DecodeError),
    #[error(transparent)]
    Undecided(#[from] DecideError),
}

/// Routers to check, and when.
#[derive(Default)]
pub(crate) struct RouterSchedule {
    by_time: BTreeSet<(Mono, RouterId)>,
    routers: BTreeSet<RouterId>,
}

impl RouterSchedule {
    pub(crate) fn is_empty(&self) -> bool {
        self.routers.is_empty()
    }

    /// Schedules a router, unless it is scheduled already.
    fn add(&mut self, router: RouterId, when: Mono) {
        if self.routers.insert(router) {
            self.by_time.insert((when, router));
        }
    }

    /// Removes the router that has been due for longest.
    fn take(&mut self, now: Mono) -> Option<RouterId> {
        self.by_time.first().filter(|(when, _)| *when <= now)?;
        let (_, router) = self.by_time.pop_first()?;
        self.routers.take(&router)
    }
}

/// The change that the stored nodes of a router need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlannedChange {
    None,
    /// It can share a commit.
    Small,
    Large,
}

/// Whether a node is connected and reachable.
type IsConnected<'a> = &'a (dyn Fn(&str) -> bool + Sync);

impl RouterReconciler {
    /// Schedules routers whose nodes may have changed.
    pub(crate) fn note(&self, due: &mut RouterSchedule, routers: BTreeSet<RouterId>) {
        if routers.is_empty() {
            return;
        }
        let (now, all) = (self.world.now(), (self.others.coordinators)());
        for router in routers {
            let key = OperationId::from_uuid(*router.as_uuid());
            let rank = rendezvous::rank(key, &self.others.own, all.iter().map(String::as_str));
            due.add(router, now + STAGGER.saturating_mul(rank));
        }
    }

    /// Gives nodes to the routers that have none yet, such as those of an earlier release. They are down until then, and
    /// have no gateway node that waiting for the nodes to connect would preserve.
    pub(crate) async fn assign_missing(&self, tracker: &Tracker, endpoints: &Endpoints) {
        let (mut missing, now) = (RouterSchedule::default(), self.world.now());
        for router in tracker.routers() {
            if self.view.peek(|reader| reader.entry_of::<RouterNodes>(&router).is_none()) {
                missing.add(router, now);
            }
        }
        while !missing.is_empty() && self.write(&mut missing, tracker, endpoints, &|_: &str| true).await {}
    }

    /// Stores some of the updates that are due. Returns whether all succeeded; failed ones stay scheduled.
    pub(crate) async fn write(
        &self,
        due: &mut RouterSchedule,
        tracker: &Tracker,
        endpoints: &Endpoints,
        is_connected: IsConnected<'_>,
    ) -> bool {
        if due.is_empty() {
            return true;
        }
        // The view may lack the commits that made a router due.
        let is_behind = || self.view.revision().as_u64() < tracker.revision();
        if is_behind() {
            let _failed = self.world.timeout(STAGGER, self.view.read(|_| ())).await;
            if is_behind() {
                return false;
            }
        }
        let now = self.world.now();
        let (mut small, mut large) = (Vec::new(), Vec::new());
        for _ in 0..CHECKS_AT_ONCE {
            let Some(router) = due.take(now) else { break };
            let planned = self
                .view
                .peek(|reader| self.plan_assignment(reader, &mut Txn::new(), router, tracker, endpoints, is_connected));
            match planned {
                Ok(PlannedChange::None) => {}
                Ok(PlannedChange::Small) => small.push(router),
                // The write reports an error.
                Ok(PlannedChange::Large) | Err(_) => large.push(router),
            }
            if large.len() + small.len().div_ceil(ROUTERS_PER_COMMIT) == WRITES_AT_ONCE {
                break;
            }
        }
        let commits: Vec<&[RouterId]> = small.chunks(ROUTERS_PER_COMMIT).chain(large.chunks(1)).collect();
        let mut writes = Vec::with_capacity(commits.len());
        for routers in &commits {
            writes.push(self.assign(routers, tracker, endpoints, is_connected));
        }
        let results = join_all(writes).await;
        let mut is_stored = true;
        for (routers, result) in commits.into_iter().zip(results) {
            let Err(error) = result else { continue };
            // The others have likely failed for the same reason.
            if std::mem::take(&mut is_stored) {
                tracing::info!(router = %routers[0], %error, "failed to store the nodes of a router, will retry");
            }
            for router in routers {
                due.add(*router, self.world.now() + STAGGER);
            }
        }
        is_stored
    }

    async fn assign(
        &self,
        routers: &[RouterId],
        tracker: &Tracker,
        endpoints: &Endpoints,
        is_connected: IsConnected<'_>,
    ) -> Result<(), RouterNodesError> {
        let change = |reader: &Reader<'_>, txn: &mut Txn| {
            let plan = |router: &RouterId| {
                self.plan_assignment(reader, txn, *router, tracker, endpoints, is_connected).map(drop)
            };
            routers.iter().try_for_each(plan)
        };
        self.view.decide_until(self.world.now() + STAGGER, change).await.map(drop)
    }

    /// Whether `node` reaches the external network of `router`, and so translates the floating IPs of its own ports.
    pub(crate) fn has_uplink(&self, router: RouterId, node: &str) -> bool {
        self.view.peek(|reader| {
            let router = reader.shared::<Router>(&router).ok().flatten();
            let physical = router.and_then(|(router, _)| physical_network(reader, &router).ok().flatten());
            physical.is_some_and(|physical| underlay::bridge(reader, &self.settings, node, &physical).is_some())
        })
    }

    /// Adds the change that the stored nodes of a router need to `txn`.
    fn plan_assignment(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        id: RouterId,
        tracker: &Tracker,
        endpoints: &Endpoints,
        is_connected: IsConnected<'_>,
    ) -> Result<PlannedChange, RouterNodesError> {
        self.without_gateway.lock().remove(&id);
        let Some(mut plan) = tracker.plan_nodes(id) else {
            return Ok(PlannedChange::None);
        };
        // The commit that the tracker lacks will schedule the router again.
        if reader.shared::<RouterNodes>(&id)?.map(|(_, revision)| revision) != plan.revision() {
            return Ok(PlannedChange::None);
        }
        let Some((router, _)) = reader.shared::<Router>(&id)? else {
            // Deleting a router deletes only the first page.
            let mut change = PlannedChange::None;
            for page in plan.stored_pages() {
                if let Some(entry) = reader.entry(&RouterNodes::key_of_text(&page)) {
                    txn.remove(RouterNodes::key_of_text(&page), entry.modified);
                    change = PlannedChange::Large;
                }
            }
            return Ok(change);
        };
        plan.dedicated_gateway = self.choose_dedicated_gateway(reader, &router, tracker, endpoints, is_connected)?;
        let gateway_node = self.gateway_node(reader, &router, tracker, is_connected)?;
        let mut finders = BTreeMap::new();
        for network in tracker.joined_by(id) {
            let finder = self.finder(reader, (id, network), tracker, endpoints, is_connected)?;
            finders.extend(finder.map(|finder| (network, finder)));
        }
        if !plan.write(txn, gateway_node, &finders) {
            return Ok(PlannedChange::None);
        }
        txn.exists(router.key());
        Ok(if plan.is_small() { PlannedChange::Small } else { PlannedChange::Large })
    }

    /// Chooses a further node for a router whose own nodes have no bridge to its external network.
    fn choose_dedicated_gateway(
        &self,
        reader: &Reader<'_>,
        router: &Router,
        tracker: &Tracker,
        endpoints: &Endpoints,
        is_connected: IsConnected<'_>,
    ) -> Result<Option<DedicatedGateway>, RouterNodesError> {
        let Some(physical) = physical_network(reader, router)? else { return Ok(None) };
        let Some(network) = tracker.joined_by(router.id).find(|network| tracker.has_guests(*network)) else {
            return Ok(None);
        };
        let has_bridge = |node: &str| underlay::bridge(reader, &self.settings, node, &physical).is_some();
        let can_forward = |node: &str| {
            let is_member = matches!(reader.shared::<Node>(node), Ok(Some((record, _))) if !record.is_retired());
            is_member && has_bridge(node) && matches!(underlay::has_overlay(reader, &self.settings, node), Ok(true))
        };
        let stored = tracker.dedicated_gateway(router.id);
        let present = stored.filter(|gateway| {
            can_forward(&gateway.node) && tracker.joined_by(router.id).any(|joined| joined == gateway.network)
        });
        // It stays even if it is no longer needed, since a change would end the SNAT connections that it tracks.
        if present.is_some_and(|gateway| is_connected(&gateway.node)) {
            return Ok(present.cloned());
        }
        // Disconnected nodes count, so that the restart of an agent adds no node to its routers.
        let is_other = |node: &str| stored.is_none_or(|gateway| gateway.node != node);
        let gateway_node = tracker.gateway_node(router.id).filter(|node| tracker.runs(node, router.id));
        // The gateway node comes first, and usually ends the search.
        if gateway_node
            .into_iter()
            .chain(tracker.nodes_running(router.id))
            .any(|node| is_other(node) && has_bridge(node))
        {
            return Ok(None);
        }
        let key = OperationId::from_uuid(*router.id.as_uuid());
        let peers = tracker.nodes_with(network).find_map(|node| endpoints.list_possible_peers(node));
        let eligible = peers.into_iter().flatten().filter(|node| is_connected(node) && can_forward(node));
        let Some(node) = eligible.max_by_key(|node| rendezvous::weight(key, node)) else {
            self.without_gateway.lock().insert(router.id);
            // Its host may still be up.
            return Ok(present.cloned());
        };
        Ok(Some(DedicatedGateway { node: node.clone(), network }))
    }

    /// Chooses the router's gateway node among its nodes.
    fn gateway_node<'t>(
        &self,
        reader: &Reader<'_>,
        router: &Router,
        tracker: &'t Tracker,
        is_connected: IsConnected<'_>,
    ) -> Result<Option<&'t str>, RouterNodesError> {
        let Some(physical) = physical_network(reader, router)? else { return Ok(None) };
        let present = tracker.gateway_node(router.id).filter(|node| tracker.runs(node, router.id));
        let has_bridge = |node: &&str| underlay::bridge(reader, &self.settings, node, &physical).is_some();
        let mut nodes = candidates(router.id.as_uuid(), present, tracker.nodes_running(router.id));
        let connected = nodes.find(|node| is_connected(node) && has_bridge(node));
        // Without a successor it keeps the role: its host still forwards while the agent restarts.
        Ok(connected.or_else(|| present.map(|node| &**node).filter(has_bridge)))
    }

    /// Chooses the node that resolves the virtual IPs of `network`, among its nodes.
    fn finder<'t>(
        &self,
        reader: &Reader<'_>,
        (router, network): (RouterId, NetworkId),
        tracker: &'t Tracker,
        endpoints: &Endpoints,
        is_connected: IsConnected<'_>,
    ) -> Result<Option<&'t str>, RouterNodesError> {
        let present = tracker.finder(router, network).filter(|node| tracker.has_network(node, network));
        // Real nodes cannot reach a simulated one.
        let real = endpoints.real_nodes().filter(|real| tracker.nodes_with(network).any(|node| real.contains(&**node)));
        let is_eligible = |node: &&str| real.is_none_or(|real| real.contains(*node));
        let mut first = None;
        for node in candidates(network.as_uuid(), present, tracker.nodes_with(network)).filter(is_eligible) {
            if is_connected(node) && underlay::has_overlay(reader, &self.settings, node)? {
                return Ok(Some(node));
            }
            first = first.or(Some(node));
        }
        // Hosts may be up even if all their agents are disconnected.
        Ok(first)
    }

    /// Assigns VNIs to networks and routers without one.
    pub(crate) async fn assign_vnis(&self) -> Result<(), RouterNodesError> {
        let missing = |reader: &Reader<'_>| segment::allocate_missing(reader, &self.world, VNIS_PER_COMMIT);
        while self.view.peek(missing)?.is_some() {
            let assigned = self.view.decide(|reader, txn| {
                *txn = missing(reader)?.unwrap_or_default();
                Ok::<_, RouterNodesError>(())
            });
            assigned.await?;
        }
        Ok(())
    }
}

/// The physical network behind the gateway of a router.
fn physical_network(reader: &Reader<'_>, router: &Router) -> Result<Option<String>, store::DecodeError> {
    let Some(gateway) = router.gateway else { return Ok(None) };
    let network = reader.shared::<Network>(&gateway.network)?;
    Ok(network.and_then(|(network, _)| Some(network.provider.as_ref()?.physical.clone())))
}

/// The candidates for a role: the node that has it, then all in the rendezvous order of `id`, which is computed only if
/// they are needed.
fn candidates<'n>(
    id: &Uuid,
    present: Option<&'n NodeName>,
    nodes: impl Iterator<Item = &'n NodeName>,
) -> impl Iterator<Item = &'n str> {
    let key = OperationId::from_uuid(*id);
    let ordered = std::iter::once_with(move || {
        let mut weighted: Vec<_> = nodes.map(|node| (rendezvous::weight(key, node), node)).collect();
        weighted.sort_unstable();
        weighted.dedup();
        weighted.into_iter().rev().map(|(_, node)| node)
    });
    present.into_iter().chain(ordered.flatten()).map(|node| &**node)
}
