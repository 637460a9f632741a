//! Stores which nodes run each router as servers are created and deleted, and assigns VNIs to resources that an earlier
//! release created without one.
//!
//! One of the nodes that reach a router's external network is its gateway node, which answers for the router's address
//! there. One node of each network is its finder, which resolves virtual IPs on behalf of nodes without that network.
//! Both keep their role while they are connected.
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
use networks::affected::Tracker;
use networks::{NetError, Network, NetworkId, Router, RouterId, RouterNodes, segment};
use pki::Role;
use store::{DecideError, Reader, Record, Txn, View};
use world::ids::uuid::Uuid;
use world::{Mono, World};

use crate::underlay;

/// The extra delay of each further coordinator.
const STAGGER: Duration = Duration::from_secs(1);
/// Maximum VNIs assigned per commit.
const VNIS_PER_COMMIT: usize = 32;
/// Maximum routers checked at once. Pushes to nodes wait meanwhile.
const CHECKS_AT_ONCE: usize = 2048;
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
    pub(crate) view: Arc<View>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) others: CellMembers,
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

/// The nodes of each network of a router.
type NetworkNodes<'n> = BTreeMap<NetworkId, BTreeSet<&'n str>>;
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
    pub(crate) async fn assign_missing(&self, tracker: &Tracker) {
        let (mut missing, now) = (RouterSchedule::default(), self.world.now());
        for router in tracker.routers() {
            if self.view.peek(|reader| reader.entry_of::<RouterNodes>(&router).is_none()) {
                missing.add(router, now);
            }
        }
        while !missing.is_empty() && self.write(&mut missing, tracker, &|_: &str| true).await {}
    }

    /// Stores some of the updates that are due. Returns whether all succeeded; failed ones stay scheduled.
    pub(crate) async fn write(
        &self,
        due: &mut RouterSchedule,
        tracker: &Tracker,
        is_connected: IsConnected<'_>,
    ) -> bool {
        let now = self.world.now();
        let (mut routers, mut writes) = (Vec::new(), Vec::new());
        for _ in 0..CHECKS_AT_ONCE {
            let Some(router) = due.take(now) else { break };
            let nodes = tracker.nodes_of(router);
            let is_needed =
                self.view.peek(|reader| self.plan_assignment(reader, &mut Txn::new(), router, &nodes, is_connected));
            // The write reports an error.
            if is_needed.unwrap_or(true) {
                routers.push(router);
                writes.push(self.assign(router, nodes, is_connected));
            }
            if writes.len() == WRITES_AT_ONCE {
                break;
            }
        }
        let results = join_all(writes).await;
        let mut is_stored = true;
        for (router, result) in routers.into_iter().zip(results) {
            let Err(error) = result else { continue };
            // The others have likely failed for the same reason.
            if std::mem::take(&mut is_stored) {
                tracing::info!(%router, %error, "failed to store the nodes of a router, will retry");
            }
            due.add(router, self.world.now() + STAGGER);
        }
        is_stored
    }

    async fn assign(
        &self,
        router: RouterId,
        nodes: NetworkNodes<'_>,
        is_connected: IsConnected<'_>,
    ) -> Result<(), RouterNodesError> {
        let change =
            |reader: &Reader<'_>, txn: &mut Txn| self.plan_assignment(reader, txn, router, &nodes, is_connected);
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

    /// Whether the node assignment of `router` must change for `joined`, the nodes of its networks. If so, adds the
    /// change to `txn`.
    fn plan_assignment(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        router: RouterId,
        joined: &NetworkNodes<'_>,
        is_connected: IsConnected<'_>,
    ) -> Result<bool, RouterNodesError> {
        let found = reader.shared::<RouterNodes>(&router)?;
        let Some((router, _)) = reader.shared::<Router>(&router)? else { return Ok(false) };
        let router_nodes =
            found.as_ref().map_or_else(|| Arc::new(RouterNodes::none(router.id)), |(stored, _)| Arc::clone(stored));
        let nodes: BTreeSet<&str> = joined.values().flatten().copied().collect();
        let gateway_node = self.gateway_node(reader, &router, &router_nodes, &nodes, is_connected)?;
        let mut finders = BTreeMap::new();
        for (network, nodes) in joined {
            finders.extend(
                self.finder(reader, &router_nodes, *network, nodes, is_connected)?.map(|finder| (*network, finder)),
            );
        }
        let next = router_nodes.with_nodes(&nodes, gateway_node, &finders);
        if next == *router_nodes {
            return Ok(false);
        }
        // Deleting the router also deletes this record.
        txn.exists(router.key());
        match found {
            Some((_, revision)) if next.nodes.is_empty() => txn.remove(next.key(), revision),
            Some((_, revision)) => txn.replace(next.key(), revision, next.encode()),
            None => txn.create(next.key(), next.encode()),
        };
        Ok(true)
    }

    /// Chooses the router's gateway node among `nodes`.
    fn gateway_node<'n>(
        &self,
        reader: &Reader<'_>,
        router: &Router,
        router_nodes: &RouterNodes,
        nodes: &BTreeSet<&'n str>,
        is_connected: IsConnected<'_>,
    ) -> Result<Option<&'n str>, RouterNodesError> {
        let Some(physical) = physical_network(reader, router)? else { return Ok(None) };
        let present = router_nodes.gateway_node.and_then(|node_index| router_nodes.nodes.get(&node_index));
        let is_eligible =
            |node: &&str| is_connected(node) && underlay::bridge(reader, &self.settings, node, &physical).is_some();
        Ok(candidates(router.id.as_uuid(), present, nodes).find(is_eligible))
    }

    /// Chooses the node that resolves the virtual IPs of `network`, among its `nodes`.
    fn finder<'n>(
        &self,
        reader: &Reader<'_>,
        router_nodes: &RouterNodes,
        network: NetworkId,
        nodes: &BTreeSet<&'n str>,
        is_connected: IsConnected<'_>,
    ) -> Result<Option<&'n str>, RouterNodesError> {
        let present = router_nodes.finders.get(&network).and_then(|node_index| router_nodes.nodes.get(node_index));
        for node in candidates(network.as_uuid(), present, nodes) {
            if is_connected(node) && underlay::isolation_reason(reader, &self.settings, node)?.is_none() {
                return Ok(Some(node));
            }
        }
        // Hosts may be up even if all their agents are disconnected.
        Ok(candidates(network.as_uuid(), present, nodes).next())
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
fn candidates<'n>(id: &Uuid, present: Option<&String>, nodes: &BTreeSet<&'n str>) -> impl Iterator<Item = &'n str> {
    let key = OperationId::from_uuid(*id);
    let ordered = std::iter::once_with(move || {
        let mut weighted: Vec<_> = nodes.iter().map(|node| (rendezvous::weight(key, node), *node)).collect();
        weighted.sort_unstable();
        weighted.into_iter().rev().map(|(_, node)| node)
    });
    present.and_then(|present| nodes.get(present.as_str())).copied().into_iter().chain(ordered.flatten())
}

#[cfg(test)]
mod tests {
    use networks::router::{self, NewRouter};
    use networks::{Networks, Requester};

    use super::*;

    #[test]
    fn another_node_is_the_finder_once_one_is_gone() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), networks::indexes()).await.unwrap();
            let (cloud, requester) =
                (Networks::new(&world, view.clone()), Requester { project: "p".parse().unwrap(), admin: false });
            let created = cloud.decide(&requester, |plan| router::create(plan, NewRouter::default())).await.unwrap();
            let reconciler = RouterReconciler {
                world,
                view: view.clone(),
                settings: Settings::defaults(),
                others: CellMembers {
                    own: "c".to_owned(),
                    coordinators: Arc::new(Vec::new),
                    directory: Directory::new(),
                },
            };
            let network = NetworkId::from_uuid(Uuid::from_u128(7));
            let joined: NetworkNodes<'_> = [(network, ["a", "b", "c"].into())].into();
            let finder = async |gone: &[String]| {
                reconciler
                    .assign(created.id, joined.clone(), &|node: &str| !gone.iter().any(|gone| gone == node))
                    .await
                    .unwrap();
                let router_nodes =
                    view.read(|reader| reader.get::<RouterNodes>(&created.id).unwrap().unwrap().0).await.unwrap();
                router_nodes.nodes[&router_nodes.finders[&network]].clone()
            };
            let first = finder(&[]).await;
            let second = finder(std::slice::from_ref(&first)).await;
            assert_ne!(second, first);
            assert_eq!(finder(&[]).await, second, "a returning node changes nothing");
            let all = ["a", "b", "c"].map(str::to_owned);
            assert_eq!(finder(&all).await, second, "their hosts may still be up");
        });
    }
}
