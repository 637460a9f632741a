//! The rules: which node must confirm each resource.

use std::sync::Arc;

use config::Settings;
use names::{Directory, Status};
use networks::keys::PortTerm;
use networks::router_nodes::{KnownIndex, StoredNodes};
use networks::{
    FloatingIp, Holder, NetError, Network, Port, PortId, Router, RouterId, RouterNodes, Trunk, plan, trunk, usage,
};
use nodes::confirmation::Confirmation;
use parking_lot::Mutex;
use pki::Role;
use rpc::Peers;
use servers::Server;
use store::{Key, Reader, Record};
use telemetry::Ring;

use crate::follow::Follower;
use crate::reports::Reports;

/// Decides whether ports, trunks, routers and floating IPs are active. Cloning is cheap.
#[derive(Clone)]
pub struct Statuses {
    directory: Arc<Directory>,
    settings: Arc<Settings>,
    pub(crate) reports: Arc<Mutex<Reports>>,
}

/// Statuses in a cell without nodes.
impl Default for Statuses {
    fn default() -> Statuses {
        Statuses::new(&Directory::new(), &Settings::defaults())
    }
}

impl Statuses {
    /// Starts without confirmations.
    pub fn new(directory: &Arc<Directory>, settings: &Arc<Settings>) -> Statuses {
        Statuses { directory: Arc::clone(directory), settings: Arc::clone(settings), reports: Arc::default() }
    }

    /// Receives the confirmations of all coordinators until the process exits.
    pub fn follow(&self, ring: &Arc<Ring>, peers: &Arc<dyn Peers>) {
        let follower = Follower {
            ring: Arc::clone(ring),
            peers: Arc::clone(peers),
            directory: Arc::clone(&self.directory),
            reports: Arc::clone(&self.reports),
        };
        ring.world().spawn("network status", Arc::new(follower).run());
    }

    /// Whether a port is active. A router's port is so while no node has to implement it.
    pub fn is_port_active(&self, reader: &Reader<'_>, port: &Port) -> Result<bool, NetError> {
        if !port.admin_state_up || port.standard.is_staged() || nodes::uplinks::is_disconnected(reader, port)? {
            return Ok(false);
        }
        match &port.holder {
            Holder::Free { .. }
            | Holder::Floating(_)
            | Holder::Server { node: None, .. }
            | Holder::Balancer { node: None, .. } => Ok(false),
            Holder::Balancer { node: Some(node), .. } => Ok(self.is_alive(node)
                && self.reports.lock().confirm(node, 0, |it| it.covers(port.id.as_uuid())).unwrap_or(true)),
            Holder::Server { node: Some(node), .. } => Ok(self.is_alive(node)
                && (port.is_direct
                    || self.reports.lock().confirm(node, 0, |it| it.covers(port.id.as_uuid())).unwrap_or(true))
                && is_plugged(reader, port)?),
            Holder::Subport(subport) => {
                self.parent_confirms(reader, subport.parent, &port.key(), |it| it.covers(port.id.as_uuid()))
            }
            Holder::Gateway(router) => self.is_router_active(reader, *router),
            Holder::Router(router) => {
                if !usage::any_node(reader, port.network, |_| true) {
                    return Ok(true);
                }
                let Some(assigned) = assigned_at(reader, *router) else { return Ok(false) };
                let revision = assigned.max(modified_at(reader, &port.key()));
                let covers = |it: &Confirmation| it.covers(router.as_uuid()) && it.covers(port.id.as_uuid());
                Ok(usage::any_node(reader, port.network, |node| self.confirms(node, revision, covers)))
            }
        }
    }

    /// Whether a trunk is active: a server has the NIC of its parent, and its node has applied the current subports.
    pub fn is_trunk_active(&self, reader: &Reader<'_>, trunk: &Trunk) -> Result<bool, NetError> {
        self.parent_confirms(reader, trunk.parent, &trunk.key(), |it| it.covers(trunk.id.as_uuid()))
    }

    /// Whether the node of a trunk's parent has its NIC, and has a confirmation that passes `test`. `key` is that of the
    /// trunk or a subport.
    fn parent_confirms(
        &self,
        reader: &Reader<'_>,
        parent: PortId,
        key: &Key,
        test: impl Fn(&Confirmation) -> bool,
    ) -> Result<bool, NetError> {
        let Some((parent, parent_revision)) = reader.shared::<Port>(&parent)? else { return Ok(false) };
        // A change of the subports writes both records, so it is no newer than either.
        let revision = modified_at(reader, key).min(parent_revision.as_u64());
        Ok(parent.node().is_some_and(|node| self.confirms(node, revision, test))
            && is_plugged(reader, &parent)?
            && servers::trunks::missing_support(reader, &parent)?.is_none())
    }

    /// Whether a router is active: on its gateway node if it has a gateway, else on any node. It is also active while
    /// no server is behind it, since clients wait for that before they create servers.
    pub fn is_router_active(&self, reader: &Reader<'_>, id: RouterId) -> Result<bool, NetError> {
        if reader.shared::<Router>(&id)?.is_some_and(|(router, _)| router.standard.is_staged()) {
            return Ok(false);
        }
        let interfaces = plan::ports(reader, PortTerm::Router(id))?;
        if !interfaces.iter().any(|(interface, _)| usage::any_node(reader, interface.network, |_| true)) {
            return Ok(true);
        }
        let Some(router_nodes) = StoredNodes::of(reader, id)? else { return Ok(false) };
        if reader.get::<Router>(&id)?.is_some_and(|(router, _)| router.gateway.is_some()) {
            return self.gateway_confirms(reader, &router_nodes, 0, |_| true);
        }
        let revision = assigned_at(reader, id).unwrap_or_default();
        for page in router_nodes.pages() {
            if page?.nodes.values().any(|node| self.confirms(node, revision, |it| it.covers(id.as_uuid()))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a floating IP is active: on the node of its port, or on its router's gateway node if that port is unbound
    /// or its node lacks the external bridge. Port forwardings are always on the gateway node.
    pub fn is_floating_ip_active(&self, reader: &Reader<'_>, ip: &FloatingIp) -> Result<bool, NetError> {
        if ip.standard.is_staged() {
            return Ok(false);
        }
        if let Some(router) = ip.forwarding_router() {
            let is_routed = reader.get::<Router>(&router)?.is_some_and(|(router, _)| router.admin_state_up);
            let Some(router_nodes) = StoredNodes::of(reader, router)?.filter(|_| is_routed) else { return Ok(false) };
            let revision = modified_at(reader, &ip.key());
            return self.gateway_confirms(reader, &router_nodes, revision, |it| it.covers(ip.id.as_uuid()));
        }
        let Some(target) = &ip.target else { return Ok(false) };
        let Some((port, port_revision)) = reader.get::<Port>(&target.port)? else { return Ok(false) };
        let Some(router_nodes) = StoredNodes::of(reader, target.router)? else { return Ok(false) };
        let is_routed = reader.get::<Router>(&target.router)?.is_some_and(|(router, _)| router.admin_state_up);
        let has_device = port.server().is_some()
            || port.balancer().is_some()
            || trunk::parent_of(reader, &port)?.is_some_and(|parent| parent.server().is_some());
        if !is_routed || (has_device && !self.is_port_active(reader, &port)?) {
            return Ok(false);
        }
        // An association writes both records, so it is no newer than either.
        let revision = modified_at(reader, &ip.key()).min(port_revision.as_u64());
        let covers = |it: &Confirmation| it.covers(ip.id.as_uuid()) && it.covers(target.router.as_uuid());
        let provider = reader.get::<Network>(&ip.network)?.and_then(|(network, _)| network.provider);
        let has_bridge = |node: &&str| {
            let bridge = |physical| nodes::underlay::bridge(reader, &self.settings, node, physical);
            provider.as_ref().and_then(|provider| bridge(&provider.physical)).is_some()
        };
        match trunk::node_of(reader, &port)?.as_deref().filter(has_bridge) {
            Some(node) => {
                Ok(self.confirms(node, revision, covers)
                    && router_nodes.index_of(node, KnownIndex::default())?.is_some())
            }
            None => self.gateway_confirms(reader, &router_nodes, revision, covers),
        }
    }

    /// Whether the gateway node has confirmed the router's gateway, with a confirmation that also passes `test`.
    fn gateway_confirms(
        &self,
        reader: &Reader<'_>,
        router_nodes: &StoredNodes<'_>,
        revision: u64,
        test: impl Fn(&Confirmation) -> bool,
    ) -> Result<bool, NetError> {
        let node = router_nodes.first.gateway_node.map(|index| router_nodes.name(index)).transpose()?.flatten();
        let port = plan::ports(reader, PortTerm::Gateway(router_nodes.first.router))?.pop();
        let (Some(node), Some((port, port_revision))) = (node, port) else { return Ok(false) };
        let router = router_nodes.first.router.as_uuid();
        Ok(self.confirms(&node, revision.max(port_revision.as_u64()), |it| {
            it.gateways.contains(router) && it.covers(router) && it.covers(port.id.as_uuid()) && test(it)
        }))
    }

    /// Whether `node` is alive, and has a confirmation that accounts for `revision` and passes `test`.
    pub fn confirms(&self, node: &str, revision: u64, test: impl Fn(&Confirmation) -> bool) -> bool {
        self.is_alive(node) && self.reports.lock().confirm(node, revision, test).unwrap_or(false)
    }

    fn is_alive(&self, node: &str) -> bool {
        self.directory.get(Role::Agent, node).is_some_and(|agent| agent.status == Status::Alive)
    }
}

/// Whether the node of a server's port has replied to the command that builds the guest or attaches the NIC, which confirms
/// the port. The server names its node only after that reply.
fn is_plugged(reader: &Reader<'_>, port: &Port) -> Result<bool, NetError> {
    let Some(server) = port.server() else { return Ok(false) };
    let is_built = |(server, _): (Server, _)| server.node.as_deref() == port.node();
    Ok(reader.get::<Server>(&server.into())?.is_some_and(is_built) && !servers::is_attaching(reader, port.id))
}

/// The revision at which a router got its first node.
fn assigned_at(reader: &Reader<'_>, router: RouterId) -> Option<u64> {
    reader.entry(&RouterNodes::key_of(&router)).map(|entry| entry.created.as_u64())
}

/// The revision of a record's last change. No confirmation accounts for a record that was deleted.
fn modified_at(reader: &Reader<'_>, key: &Key) -> u64 {
    reader.entry(key).map_or(u64::MAX, |entry| entry.modified.as_u64())
}
