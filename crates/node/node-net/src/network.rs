//! The agent's asynchronous interface to [`NodeNet`], whose calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use async_trait::async_trait;
use driver::balancer::{TlsFile, TlsFileId};
use driver::connection::PortConnection;
use driver::stats::NicStats;
use driver::{BalancerHealth, BalancerId, BalancerInstance, BalancerStats, balancer_instance, trunk};
use driver::{DriverError, GuestId, Network, NetworkId, NetworkState, Nic, PortId, Watcher};
use node_balancer::Balancers;
use parking_lot::Mutex;
use world::World;

use crate::bridge_filter::{self, FilteredBridges};
use crate::bridges::HostDevices;
use crate::monitor::Monitor;
use crate::paths::Paths;
use crate::sys::off_thread;
use crate::{Config, FoundNetwork, NetError, NodeNet, bridges, tunnel};

/// The networks and load balancers of a node, and the taps that its hypervisor passes to guests. Every method is
/// idempotent.
pub struct NodeNetwork {
    node: Arc<NodeNet>,
    balancers: Balancers,
    /// The node's WireGuard public key, or why there is none.
    key: Arc<Mutex<Result<String, String>>>,
    watcher: Mutex<Option<Arc<dyn Watcher>>>,
    world: World,
    paths: Arc<Paths>,
    /// As last seen.
    host_devices: Arc<Mutex<HostDevices>>,
    filtered_bridges: FilteredBridges,
    monitor: Arc<Monitor>,
}

impl NodeNetwork {
    /// This networking mode, as shown to operators.
    pub const DESCRIPTION: &str = "a namespace for each network, a filtered tap for each port";

    /// Prepares to create networks, without changing existing ones. Requires `CAP_NET_ADMIN`.
    pub fn open(world: &World, config: &Config, balancers: Balancers) -> Result<NodeNetwork, NetError> {
        let node = Arc::new(NodeNet::open(config)?);
        let key = Arc::new(Mutex::new(node.public_key().map_err(|error| error.to_string())));
        let host_devices = Arc::new(Mutex::new(HostDevices::read(node.tag())?));
        let monitor = Arc::new(Monitor::new(world, &node));
        let paths = Arc::new(Paths::new(node.tag().tunnel_namespace()));
        Ok(NodeNetwork {
            node,
            balancers,
            key,
            watcher: Mutex::default(),
            world: world.clone(),
            paths,
            filtered_bridges: FilteredBridges::default(),
            host_devices,
            monitor,
        })
    }

    /// Notifies `watcher`, and inspects all networks, when the host's devices change.
    fn watch_host_devices(&self, watcher: &Arc<dyn Watcher>) {
        let node = Arc::downgrade(&self.node);
        let monitor = Arc::downgrade(&self.monitor);
        let known = Arc::clone(&self.host_devices);
        let key = Arc::clone(&self.key);
        let watcher = Arc::clone(watcher);
        let refresh = move || {
            let Some(node) = node.upgrade() else { return false };
            let Some(monitor) = monitor.upgrade() else { return false };
            let found = match HostDevices::read(node.tag()) {
                Ok(found) => found,
                Err(error) => {
                    tracing::warn!(%error, "cannot list the host's devices");
                    return true;
                }
            };
            let before = std::mem::replace(&mut *known.lock(), found.clone());
            let has_lost_tunnel = before.is_tunnel_up && !found.is_tunnel_up;
            if has_lost_tunnel {
                // The private key exists only in the device. The cell distributes a new one as it does after a boot.
                let current = node.public_key().map_err(|error| error.to_string());
                *key.lock() = current;
            }
            if has_lost_tunnel || before.bridges != found.bridges || before.disconnected != found.disconnected {
                watcher.changed();
            }
            if before != found {
                monitor.inspect_all();
            }
            true
        };
        let tag = self.node.tag().clone();
        let mut is_tunnel_watched = false;
        // The tunnel's move into its namespace is an event on the host.
        let on_host = move || {
            if !is_tunnel_watched && let Some(namespace) = tunnel::find_namespace(&tag) {
                is_tunnel_watched = bridges::when_devices_change(Some(&namespace), refresh.clone()).is_ok();
            }
            refresh()
        };
        if let Err(error) = bridges::when_devices_change(None, on_host) {
            tracing::warn!(%error, "new bridges of the host are noticed only after a restart");
        }
    }

    /// Describes the networks that cannot be set up or repaired.
    pub fn describe_problems(&self) -> Vec<String> {
        let networks = self.monitor.list_provider_networks();
        let shared_macs = self.host_devices.lock().describe_shared_macs(&networks);
        [self.monitor.describe_problems(), shared_macs, Vec::from_iter(self.node.describe_guard_problem())].concat()
    }

    async fn on<T: Send + 'static>(
        &self,
        name: &str,
        action: impl FnOnce(&NodeNet) -> Result<T, NetError> + Send + 'static,
    ) -> Result<T, DriverError> {
        let node = Arc::clone(&self.node);
        off_thread(name, move || action(&node)).await.map_err(DriverError::from)
    }

    /// Adds the facts that the cell needs about the node's connectivity to others.
    pub fn facts(&self, facts: &mut BTreeMap<String, String>) {
        match &*self.key.lock() {
            Ok(key) => facts.insert("wireguard".into(), key.clone()),
            Err(reason) => facts.insert("wireguard_missing".into(), reason.clone()),
        };
        facts.extend([match self.balancers.probe() {
            Ok(()) => (balancer_instance::FACT.to_owned(), "HAProxy and nftables".to_owned()),
            Err(error) => (balancer_instance::MISSING_FACT.to_owned(), error.to_string()),
        }]);
        facts.extend([match self.node.trunk_support() {
            Ok(()) => (trunk::FACT.to_owned(), "802.1Q".to_owned()),
            Err(reason) => (trunk::MISSING_FACT.to_owned(), reason),
        }]);
        let bridges: Vec<String> = self.host_devices.lock().bridges.keys().cloned().collect();
        facts.insert("bridges".into(), bridges.join(","));
        let disconnected: Vec<String> = self.host_devices.lock().disconnected.keys().cloned().collect();
        if !disconnected.is_empty() {
            facts.insert("disconnected_bridges".into(), disconnected.join(","));
        }
        let filtered: Vec<String> = self.filtered_bridges.lock().iter().cloned().collect();
        if !filtered.is_empty() {
            facts.insert("filtered_bridges".into(), filtered.join(","));
        }
        facts.extend(self.paths.describe().map(|problems| ("paths".to_owned(), problems)));
    }

    /// Registers `watcher` for changes of the facts and of balancers' health, and for data that guests post to their
    /// metadata service.
    pub fn watch(&self, watcher: &Arc<dyn Watcher>) {
        *self.watcher.lock() = Some(Arc::clone(watcher));
        self.node.watch(watcher);
        let for_balancers = Arc::clone(watcher);
        self.balancers.watch(Arc::new(move |balancer| for_balancers.balancer_health_changed(balancer)));
        self.watch_host_devices(watcher);
        if let Err(error) = self.node.watch_guard() {
            tracing::warn!(%error, "the rules of the overlay are restored only by a restart");
        }
        self.paths.watch(&self.world, watcher);
        let devices = Arc::downgrade(&self.host_devices);
        let filtered = Arc::clone(&self.filtered_bridges);
        let task = bridge_filter::watch(self.world.clone(), devices, filtered, Arc::downgrade(watcher));
        self.world.spawn("filtered bridges", task);
    }

    /// Opens the tap of a NIC whose network was ensured with its port.
    pub async fn plug(&self, nic: &Nic, queues: u8) -> Result<Vec<OwnedFd>, DriverError> {
        let (network, port) = (nic.network, nic.port);
        self.on("plug a port", move |node| node.plug(network, port, queues)).await
    }

    /// The same for an incoming guest, whose port is bound when it is activated.
    pub async fn stand_by(&self, nic: &Nic, queues: u8) -> Result<Vec<OwnedFd>, DriverError> {
        let (network, port) = (nic.network, nic.port);
        self.on("create the tap of a port", move |node| node.stand_by(network, port, queues)).await
    }

    /// Sets whether these NICs need the node's lease.
    pub async fn set_needs_lease(&self, nics: Vec<Nic>, needs_lease: bool) -> Result<(), DriverError> {
        self.on("apply the lease", move |node| node.set_needs_lease(&nics, needs_lease)).await
    }

    /// Removes a port's tap, if any.
    pub async fn unplug(&self, network: NetworkId, port: PortId) -> Result<(), DriverError> {
        self.on("unplug a port", move |node| node.unplug(network, port)).await
    }

    /// Removes the taps of all ports that the networks describe for `guest`.
    pub async fn unplug_guest(&self, guest: GuestId) -> Result<(), DriverError> {
        self.on("unplug the ports of a guest", move |node| node.unplug_guest(guest)).await
    }

    /// The traffic of those of `nics` that have a tap.
    pub async fn traffic(&self, nics: Vec<Nic>) -> Result<BTreeMap<PortId, NicStats>, DriverError> {
        self.on("measure taps", move |node| Ok(node.traffic(&nics))).await
    }

    /// Removes all load balancers of this node. The next agent restores those in its log.
    pub async fn stop_balancers(&self) -> Result<(), DriverError> {
        for balancer in self.balancers.list()? {
            self.ensure_no_balancer(balancer).await?;
        }
        // The cell sends them again.
        self.list_tls_files()?.into_iter().try_for_each(|(balancer, file)| self.remove_tls_file(balancer, file))
    }

    /// The existing networks and their taps.
    pub async fn networks(&self) -> Result<Vec<FoundNetwork>, DriverError> {
        self.on("list networks", NodeNet::found).await
    }
}

#[async_trait]
impl Network for NodeNetwork {
    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError> {
        let wanted = network.clone();
        let result = self.on("create a network", move |node| node.ensure(&wanted)).await;
        self.monitor.register(network.spec.id, &result);
        result?;
        self.monitor.note_uplink(network);
        if network.spec.uplink.is_some() || network.ports.is_empty() {
            // Its frames do not cross the underlay, or its other hosts no longer have this one as a peer.
            self.paths.unregister(network.spec.id);
        } else {
            self.paths.register(self.world.now(), network);
        }
        Ok(())
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError> {
        self.paths.unregister(network);
        self.monitor.unregister(network);
        self.on("remove a network", move |node| node.remove(network)).await
    }

    async fn ensure_balancer(&self, instance: &BalancerInstance) -> Result<(), DriverError> {
        let wanted = instance.clone();
        let namespace = self.on("plug a load balancer", move |node| node.plug_balancer(&wanted)).await?;
        self.balancers.ensure(&instance.spec, &namespace).await?;
        // Last, because the previous configuration serves until the engine has accepted the new one.
        let wanted = instance.clone();
        self.on("unplug former ports", move |node| node.unplug_former_balancer_ports(&wanted)).await
    }

    async fn ensure_no_balancer(&self, balancer: BalancerId) -> Result<(), DriverError> {
        self.balancers.remove(balancer).await?;
        self.on("unplug a load balancer", move |node| node.unplug_balancer(balancer)).await
    }

    fn store_tls_file(&self, balancer: BalancerId, file: &TlsFile) -> Result<(), DriverError> {
        self.balancers.tls_files().store(balancer, file)
    }

    fn list_tls_files(&self) -> Result<BTreeSet<(BalancerId, TlsFileId)>, DriverError> {
        self.balancers.tls_files().list()
    }

    fn remove_tls_file(&self, balancer: BalancerId, file: TlsFileId) -> Result<(), DriverError> {
        self.balancers.tls_files().remove(balancer, file)
    }

    fn balancer_health(&self, balancer: BalancerId) -> Option<BalancerHealth> {
        self.balancers.health(balancer)
    }

    async fn balancer_stats(&self, balancer: BalancerId) -> Result<BalancerStats, DriverError> {
        self.balancers.stats(balancer).await
    }

    async fn connections(&self, nics: &[Nic]) -> Result<Vec<PortConnection>, DriverError> {
        let nics = nics.to_vec();
        self.on("list connections", move |node| node.connections(&nics)).await
    }

    fn expect_connections(&self, nics: &[Nic], connections: Vec<PortConnection>) {
        self.node.expect_connections(nics, connections);
    }

    async fn replace_tunnel_key(&self) -> Result<Option<String>, DriverError> {
        if self.key.lock().is_err() {
            return Ok(None);
        }
        let (reported, watcher) = (Arc::clone(&self.key), self.watcher.lock().clone());
        let report = move |key: &str| {
            *reported.lock() = Ok(key.to_owned());
            watcher.iter().for_each(|watcher| watcher.changed());
        };
        self.on("replace the WireGuard key", move |node| node.replace_key(report).map(Some)).await
    }
}
