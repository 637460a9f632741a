//! The driver's interface to the node's networking, and its implementations.

mod node;
mod paths;
mod user;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use async_trait::async_trait;
use driver::{DriverError, NetworkId, NetworkState, Nic, PortId, Watcher};
use world::World;

use crate::Networking;

/// Opens the configured networking.
pub(crate) fn open(world: &World, networking: &Networking) -> Result<Box<dyn Net>, DriverError> {
    Ok(match networking {
        Networking::User => Box::new(user::UserNet::default()),
        Networking::Node(config) => Box::new(node::NodeNetworks::open(world, config)?),
    })
}

/// The backend of a guest's NIC.
pub(crate) enum NicBackend {
    /// A tap, to be inherited by QEMU.
    Tap(OwnedFd),
    /// QEMU's own user-mode network, with these options.
    User(String),
}

/// The networks and ports on the node.
pub(crate) struct NetInventory {
    pub(crate) networks: Vec<NetworkId>,
    /// Ports with a tap; `None`: this mode does not use taps.
    pub(crate) taps: Option<Vec<PortId>>,
}

/// The node's networking, as the driver uses it. Every method is idempotent.
#[async_trait]
pub(crate) trait Net: Send + Sync {
    /// A human-readable description of this networking mode and its limitations.
    fn describe(&self) -> &'static str;

    /// Adds the facts that the cell needs about the node's connectivity to others.
    fn facts(&self, _facts: &mut BTreeMap<String, String>) {}

    /// Whether guests can reach the metadata service; without it they always get a config drive.
    fn serves_metadata(&self) -> bool;

    /// Sets the watcher that receives the data that guests post to their metadata service.
    fn watch(&self, _watcher: &Arc<dyn Watcher>) {}

    async fn ensure(&self, network: &NetworkState) -> Result<(), DriverError>;

    async fn remove(&self, network: NetworkId) -> Result<(), DriverError>;

    /// The backend for a port on a network that was ensured.
    async fn plug(&self, nic: &Nic) -> Result<NicBackend, DriverError>;

    /// The same for an incoming guest, whose port is bound when it is activated.
    async fn stand_by(&self, nic: &Nic) -> Result<NicBackend, DriverError> {
        self.plug(nic).await
    }

    async fn unplug(&self, network: NetworkId, port: PortId) -> Result<(), DriverError>;

    /// The existing networks and ports.
    async fn inventory(&self) -> Result<NetInventory, DriverError>;
}
