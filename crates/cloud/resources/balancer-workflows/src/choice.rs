//! Which nodes may run a load balancer, and which of them gets it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use balancers::Balancer;
use config::Settings;
use coordinator::record::busy_key;
use coordinator::{OperationId, rendezvous};
use migration::{DRAINED, NODE_DRAIN, on_node};
use names::{Directory, Status};
use networks::keys::PortTerm;
use networks::{Holder, Network, NetworkId, Picks, Router, plan};
use node_spec::balancer_instance::can_run_balancers;
use node_spec::underlay::SIMULATED_ADDRESS;
use nodes::uplinks::Uplinks;
use nodes::{NodeSessions, underlay};
use parking_lot::Mutex;
use pki::Role;
use placement::Node;
use secrets::Vault;
use servers::fence::Fence;
use store::{DecodeError, Reader};
use world::inputs;

use crate::index;

/// The number of uncommitted placements on each node.
type Placements = Arc<Mutex<BTreeMap<String, usize>>>;

/// A coordinator's knowledge of the nodes, besides the store. Cloning is cheap.
#[derive(Clone)]
pub struct Context {
    pub(crate) sessions: Arc<NodeSessions>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) picks: Picks,
    pub(crate) vault: Vault,
    settings: Arc<Settings>,
    placements: Placements,
}

/// A coordinator without nodes and keys.
impl Default for Context {
    fn default() -> Context {
        let vault = Vault::new(|| Err("this coordinator has no secrets key".to_owned()));
        Context::new(&NodeSessions::new(), &Directory::new(), &Settings::defaults(), &Picks::default(), &vault)
    }
}

/// Counts a placement until its commit has completed, so that concurrent failovers spread too.
pub(crate) struct PendingPlacement(Placements, String);

impl Drop for PendingPlacement {
    fn drop(&mut self) {
        let mut placements = self.0.lock();
        match placements.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(placements.remove(&self.1)),
        }
    }
}

impl Context {
    /// `picks` are the addresses that this process has chosen and not yet committed.
    pub fn new(
        sessions: &Arc<NodeSessions>,
        directory: &Arc<Directory>,
        settings: &Arc<Settings>,
        picks: &Picks,
        vault: &Vault,
    ) -> Context {
        Context {
            sessions: Arc::clone(sessions),
            directory: Arc::clone(directory),
            picks: picks.clone(),
            vault: vault.clone(),
            settings: Arc::clone(settings),
            placements: Arc::default(),
        }
    }

    /// Whether commands reach `node`. A session stays open for a while after its host has lost power.
    pub(crate) fn is_connected(&self, node: &str) -> bool {
        inputs::read("node liveness", || {
            let is_alive = self.directory.get(Role::Agent, node).is_some_and(|agent| agent.status == Status::Alive);
            is_alive && self.sessions.target(node).is_some()
        })
    }

    /// The nodes that may get a load balancer.
    pub(crate) fn candidates(&self, reader: &Reader<'_>) -> impl Iterator<Item = Arc<Node>> {
        let connected = self.sessions.all().into_iter().filter(move |name| self.is_connected(name));
        let nodes = connected.filter_map(move |name| Some(reader.shared::<Node>(&name).ok()??.0));
        nodes.filter(move |node| is_eligible(node) && matches!(is_off(reader, &node.name), Ok(false)))
    }

    /// The best candidate that has `uplinks` and is not excluded: one that reaches the other nodes and the external
    /// network, and has the fewest load balancers.
    pub(crate) fn choose(
        &self,
        reader: &Reader<'_>,
        balancer: &Balancer,
        uplinks: &Uplinks,
        is_excluded: impl Fn(&String) -> bool,
    ) -> Option<(String, PendingPlacement)> {
        let chosen = inputs::read("node of the load balancer", || {
            let physical = physical_network(reader, balancer.vip_network);
            let (key, pending) = (OperationId::from_uuid(*balancer.id.as_uuid()), self.placements.lock().clone());
            let is_suitable = |node: &Arc<Node>| !is_excluded(&node.name) && uplinks.check(reader, node).is_ok();
            let best = self.candidates(reader).filter(is_suitable).min_by_key(|node| {
                let name = node.name.as_str();
                let lacks_bridge =
                    |physical: &String| underlay::bridge(reader, &self.settings, name, physical).is_none();
                (
                    node.facts.contains_key(SIMULATED_ADDRESS),
                    !underlay::has_overlay(reader, &self.settings, name).unwrap_or(false),
                    physical.as_ref().is_some_and(lacks_bridge),
                    reader.count_by(index::PLACED, name) + pending.get(name).copied().unwrap_or(0),
                    Reverse(rendezvous::weight(key, name)),
                )
            });
            best.map(|node| node.name.clone())
        })?;
        *self.placements.lock().entry(chosen.clone()).or_default() += 1;
        Some((chosen.clone(), PendingPlacement(Arc::clone(&self.placements), chosen)))
    }
}

/// Whether a node accepts load balancers while it is connected.
pub(crate) fn is_eligible(node: &Node) -> bool {
    node.disabled.is_none() && !node.is_retired() && can_run_balancers(&node.facts)
}

/// Whether `node` is fenced or was removed from the cell. After a boot it starts no load balancer without a coordinator's
/// confirmation, so its instances are gone.
pub(crate) fn is_off(reader: &Reader<'_>, node: &str) -> Result<bool, DecodeError> {
    let is_removed = reader.shared::<Node>(node)?.is_none_or(|(node, _)| node.is_retired());
    Ok(is_removed || (reader.entry_of::<Fence>(node).is_some() && Fence::of(reader, node)?.is_some()))
}

/// Whether `node` is being emptied. A node that is only disabled retains its load balancers, like its servers.
pub(crate) fn is_drained(reader: &Reader<'_>, node: &str) -> Result<bool, DecodeError> {
    let reason = reader.shared::<Node>(node)?.and_then(|(node, _)| node.disabled.clone());
    Ok(reason.is_some_and(|reason| reason == DRAINED || reader.entry(&busy_key(&on_node(NODE_DRAIN, node))).is_some()))
}

/// The physical network behind the gateway of a router on `network`.
fn physical_network(reader: &Reader<'_>, network: NetworkId) -> Option<String> {
    plan::ports(reader, PortTerm::Interfaces(network)).ok()?.into_iter().find_map(|(interface, _)| {
        let Holder::Router(router) = interface.holder else { return None };
        let gateway = reader.shared::<Router>(&router).ok()??.0.gateway?;
        let (external, _) = reader.shared::<Network>(&gateway.network).ok()??;
        Some(external.provider.as_ref()?.physical.clone())
    })
}
