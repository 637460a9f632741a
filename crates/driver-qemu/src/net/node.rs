//! Networking as root: namespaces, taps and services of the crate `node-net`, whose calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use driver::{DriverError, NetworkId, NetworkState, Nic, PortId, Watcher};
use node_net::{NetError, NodeNet};
use parking_lot::Mutex;
use world::World;

use super::paths::Paths;
use super::{Card, Net, Plugged};
use crate::layout::off_thread;

pub(crate) struct NodeNetworks {
    node: Arc<NodeNet>,
    /// The node's public key for the encrypted way to others, or why there is none.
    key: Result<String, String>,
    world: World,
    paths: Arc<Paths>,
    /// The host's bridges, as they were found last.
    bridges: Arc<Mutex<BTreeSet<String>>>,
}

impl NodeNetworks {
    pub(crate) fn open(world: &World, config: &node_net::Config) -> Result<NodeNetworks, NetError> {
        let node = NodeNet::open(config)?;
        let key = node.public_key().map_err(|error| error.to_string());
        let bridges = Arc::new(Mutex::new(node_net::bridges()?));
        Ok(NodeNetworks { node: Arc::new(node), key, world: world.clone(), paths: Arc::default(), bridges })
    }

    /// Tells `watcher` when the host has other bridges.
    fn follow_bridges(&self, watcher: &Arc<dyn Watcher>) {
        let (bridges, watcher) = (Arc::downgrade(&self.bridges), Arc::clone(watcher));
        let look = move || {
            let Some(known) = bridges.upgrade() else { return false };
            match node_net::bridges() {
                Ok(found) => {
                    let changed = std::mem::replace(&mut *known.lock(), found.clone()) != found;
                    if changed {
                        watcher.changed();
                    }
                }
                Err(error) => tracing::warn!(%error, "the host's bridges cannot be found out"),
            }
            true
        };
        if let Err(error) = node_net::when_devices_change(look) {
            tracing::warn!(%error, "new bridges of the host are noticed only after a restart");
        }
    }

    async fn on<T: Send + 'static>(
        &self,
        what: &str,
        act: impl FnOnce(&NodeNet) -> Result<T, NetError> + Send + 'static,
    ) -> Result<T, DriverError> {
        let node = Arc::clone(&self.node);
        off_thread(what, move || act(&node).map_err(DriverError::from)).await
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
        self.on("make a network", move |node| node.ensure(&wanted)).await?;
        self.paths.note(self.world.now(), network);
        Ok(())
    }

    async fn remove(&self, network: NetworkId) -> Result<(), DriverError> {
        self.on("remove a network", move |node| node.remove(network)).await
    }

    async fn stand_by(&self, nic: &Nic) -> Result<Card, DriverError> {
        let (network, port) = (nic.network, nic.port);
        self.on("make the tap of a port", move |node| node.stand_by(network, port)).await.map(Card::Tap)
    }

    async fn plug(&self, nic: &Nic) -> Result<Card, DriverError> {
        let (network, port) = (nic.network, nic.port);
        self.on("plug a port", move |node| node.plug(network, port)).await.map(Card::Tap)
    }

    async fn unplug(&self, network: NetworkId, port: PortId) -> Result<(), DriverError> {
        self.on("unplug a port", move |node| node.unplug(network, port)).await
    }

    async fn found(&self) -> Result<Plugged, DriverError> {
        let found = self.on("look at networks", NodeNet::found).await?;
        Ok(Plugged {
            networks: found.iter().map(|network| network.id).collect(),
            taps: Some(found.into_iter().flat_map(|network| network.taps).collect()),
        })
    }
}
