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
        let agents = self.directory.of(Role::Agent).into_iter();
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
pub(crate) type RouterSchedule = BTreeMap<RouterId, Mono>;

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
            due.entry(router).or_insert(now + STAGGER.saturating_mul(rank));
        }
    }

    /// Gives nodes to the routers that have none yet, such as those of an earlier release. They are down until then, and
    /// have no gateway node that waiting for the nodes to connect would preserve.
    pub(crate) async fn assign_missing(&self, tracker: &Tracker) {
        let is_missing =
            |router: &RouterId| self.view.peek(|reader| reader.entry(&RouterNodes::key_of(router)).is_none());
        let now = self.world.now();
        let mut missing = tracker.routers().into_iter().filter(is_missing).map(|router| (router, now)).collect();
        self.write(&mut missing, tracker, |_| true).await;
    }

    /// Stores the updates that are due. Failed ones stay scheduled.
    pub(crate) async fn write(&self, due: &mut RouterSchedule, tracker: &Tracker, is_connected: impl Fn(&str) -> bool) {
        let now = self.world.now();
        let ready: Vec<RouterId> = due.iter().filter(|(_, when)| **when <= now).map(|(router, _)| *router).collect();
        for router in ready {
            match self.assign(router, &tracker.nodes_of(router), &is_connected).await {
                Ok(()) => drop(due.remove(&router)),
                Err(error) => {
                    tracing::info!(%router, %error, "failed to store the nodes of a router, will retry");
                    due.insert(router, now + STAGGER);
                    // The others would likely fail for the same reason, and pushes to nodes are waiting.
                    return;
                }
            }
        }
    }

    async fn assign(
        &self,
        router: RouterId,
        nodes: &BTreeMap<NetworkId, BTreeSet<&str>>,
        is_connected: &impl Fn(&str) -> bool,
    ) -> Result<(), RouterNodesError> {
        let change =
            |reader: &Reader<'_>, txn: &mut Txn| self.plan_assignment(reader, txn, router, nodes, is_connected);
        if !self.view.peek(|reader| change(reader, &mut Txn::new()))? {
            return Ok(());
        }
        self.view.decide_until(self.world.now() + STAGGER, change).await.map(drop)
    }

    /// Whether the node assignment of `router` must change for `joined`, the nodes of its networks. If so, adds the
    /// change to `txn`.
    fn plan_assignment(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        router: RouterId,
        joined: &BTreeMap<NetworkId, BTreeSet<&str>>,
        is_connected: &impl Fn(&str) -> bool,
    ) -> Result<bool, RouterNodesError> {
        let found = reader.get::<RouterNodes>(&router)?;
        let Some((router, _)) = reader.get::<Router>(&router)? else { return Ok(false) };
        let router_nodes =
            found.as_ref().map_or_else(|| RouterNodes::none(router.id), |(router_nodes, _)| router_nodes.clone());
        let nodes: BTreeSet<&str> = joined.values().flatten().copied().collect();
        let gateway_node = self.gateway_node(reader, &router, &router_nodes, &nodes, is_connected)?;
        let mut finders = BTreeMap::new();
        for (network, nodes) in joined {
            finders.extend(
                self.finder(reader, &router_nodes, *network, nodes, is_connected)?.map(|finder| (*network, finder)),
            );
        }
        let next = router_nodes.with_nodes(&nodes, gateway_node, &finders);
        if next == router_nodes {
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
        is_connected: &impl Fn(&str) -> bool,
    ) -> Result<Option<&'n str>, RouterNodesError> {
        let Some(gateway) = router.gateway else { return Ok(None) };
        let Some((network, _)) = reader.get::<Network>(&gateway.network)? else { return Ok(None) };
        let Some(provider) = network.provider else { return Ok(None) };
        let eligible = |node: &&&str| {
            is_connected(node) && underlay::bridge(reader, &self.settings, node, &provider.physical).is_some()
        };
        let eligible: Vec<&str> = nodes.iter().filter(eligible).copied().collect();
        Ok(choose(
            router.id.as_uuid(),
            router_nodes.gateway_node.and_then(|node_index| router_nodes.nodes.get(&node_index)),
            &eligible,
        ))
    }

    /// Chooses the node that resolves the virtual IPs of `network`, among its `nodes`.
    fn finder<'n>(
        &self,
        reader: &Reader<'_>,
        router_nodes: &RouterNodes,
        network: NetworkId,
        nodes: &BTreeSet<&'n str>,
        is_connected: &impl Fn(&str) -> bool,
    ) -> Result<Option<&'n str>, RouterNodesError> {
        let mut eligible = Vec::new();
        for node in nodes {
            if is_connected(node) && underlay::isolation_reason(reader, &self.settings, node)?.is_none() {
                eligible.push(*node);
            }
        }
        if eligible.is_empty() {
            // Hosts may be up even if all their agents are disconnected.
            eligible.extend(nodes);
        }
        let present = router_nodes.finders.get(&network).and_then(|node_index| router_nodes.nodes.get(node_index));
        Ok(choose(network.as_uuid(), present, &eligible))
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

/// Chooses a node from `eligible`: the current one if possible, else the first in the rendezvous order of `id`.
fn choose<'n>(id: &Uuid, present: Option<&String>, eligible: &[&'n str]) -> Option<&'n str> {
    let stays = eligible.iter().find(|node| present.is_some_and(|present| present == **node));
    let key = OperationId::from_uuid(*id);
    stays.or_else(|| eligible.iter().max_by_key(|node| (rendezvous::weight(key, node), **node))).copied()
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
            let joined = [(network, ["a", "b", "c"].into())].into();
            let finder = async |gone: &[String]| {
                reconciler
                    .assign(created.id, &joined, &|node: &str| !gone.iter().any(|gone| gone == node))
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
