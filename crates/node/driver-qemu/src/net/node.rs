//! Networking as root: namespaces, taps and services of the crate `node-net`, whose calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use driver::{DriverError, NetworkId, NetworkState, Nic, PortId, Watcher};
use node_net::{NetError, NodeNet};
use parking_lot::Mutex;
use world::World;

use super::paths::Paths;
use super::{Net, NetInventory, NicBackend};
use crate::layout::off_thread;

pub(crate) struct NodeNetworks {
    node: Arc<NodeNet>,
    /// The node's WireGuard public key, or why there is none.
    key: Result<String, String>,
    world: World,
    paths: Arc<Paths>,
    /// The host's bridges, as last seen.
    bridges: Arc<Mutex<BTreeSet<String>>>,
}

impl NodeNetworks {
    pub(crate) fn open(world: &World, config: &node_net::Config) -> Result<NodeNetworks, NetError> {
        let node = NodeNet::open(config)?;
        let key = node.public_key().map_err(|error| error.to_string());
        let bridges = Arc::new(Mutex::new(node_net::bridges()?));
        Ok(NodeNetworks { node: Arc::new(node), key, world: world.clone(), paths: Arc::default(), bridges })
    }

    /// Notifies `watcher` when the host's bridges change.
    fn follow_bridges(&self, watcher: &Arc<dyn Watcher>) {
        let (bridges, watcher) = (Arc::downgrade(&self.bridges), Arc::clone(watcher));
        let refresh = move || {
            let Some(known) = bridges.upgrade() else { return false };
            match node_net::bridges() {
                Ok(found) => {
                    let changed = std::mem::replace(&mut *known.lock(), found.clone()) != found;
                    if changed {
                        watcher.changed();
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot list the host's bridges"),
            }
            true
        };
        if let Err(error) = node_net::when_devices_change(refresh) {
            tracing::warn!(%error, "new bridges of the host are noticed only after a restart");
        }
    }

    async fn on<T: Send + 'static>(
        &self,
        name: &str,
        action: impl FnOnce(&NodeNet) -> Result<T, NetError> + Send + 'static,
    ) -> Result<T, DriverError> {
        let node = Arc::clone(&self.node);
        off_thread(name, move || action(&node).map_err(DriverError::from)).await
    }
}

#[async_trait]
impl Net for NodeNetworks {
    fn describe(&self) -> &'static str {
        "a namespace for each network, a filtered tap for each port"
    }

    fn facts(&self, facts: &mut BTreeMap<String, String>) {
        match &self.key {
            Ok(key) => facts.insert("wireguard".into(), key.clone()),
            Err(reason) => facts.insert("wireguard_missing".into(), reason.clone()),
        };
        let bridges: Vec<String> = self.bridges.lock().iter().cloned().collect();
        facts.insert("bridges".into(), bridges.join(","));
        facts.extend(self.paths.describe().map(|words| ("paths".to_owned(), words)));
    }

    fn serves_metadata(&self) -> bool {
        true
    }

    fn watch(&self, watcher: &Arc<dyn Watcher>) {
        self.node.watch(watcher);
        self.follow_bridges(watcher);
        self.paths.follow(&self.world, &self.node, watcher);
    }

    async fn ensure(&self, network: &NetworkState) -> Result<(), DriverError> {
        let wanted = network.clone();
        self.on("create a network", move |node| node.ensure(&wanted)).await?;
        self.paths.note(self.world.now(), network);
        Ok(())
    }

    async fn remove(&self, network: NetworkId) -> Result<(), DriverError> {
        self.on("remove a network", move |node| node.remove(network)).await
    }

    async fn stand_by(&self, nic: &Nic) -> Result<NicBackend, DriverError> {
        let (network, port) = (nic.network, nic.port);
        self.on("create the tap of a port", move |node| node.stand_by(network, port)).await.map(NicBackend::Tap)
    }

    async fn plug(&self, nic: &Nic) -> Result<NicBackend, DriverError> {
        let (network, port) = (nic.network, nic.port);
        self.on("plug a port", move |node| node.plug(network, port)).await.map(NicBackend::Tap)
    }

    async fn unplug(&self, network: NetworkId, port: PortId) -> Result<(), DriverError> {
        self.on("unplug a port", move |node| node.unplug(network, port)).await
    }

    async fn inventory(&self) -> Result<NetInventory, DriverError> {
        let found = self.on("list networks", NodeNet::found).await?;
        Ok(NetInventory {
            networks: found.iter().map(|network| network.id).collect(),
            taps: Some(found.into_iter().flat_map(|network| network.taps).collect()),
        })
    }
}
