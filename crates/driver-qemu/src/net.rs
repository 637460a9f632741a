//! The driver's interface to the node's network, and its implementation without one.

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

/// The network that is configured.
pub(crate) fn open(world: &World, networking: &Networking) -> Result<Box<dyn Net>, DriverError> {
    Ok(match networking {
        Networking::User => Box::new(user::UserNet::default()),
        Networking::Node(config) => Box::new(node::NodeNetworks::open(world, config)?),
    })
}

/// The backend of a guest's network card.
pub(crate) enum Card {
    /// A tap, to be inherited by QEMU.
    Tap(OwnedFd),
    /// QEMU's own user-mode network, with these options.
    User(String),
}

/// The networks and ports on the node.
pub(crate) struct Plugged {
    pub(crate) networks: Vec<NetworkId>,
    /// Ports with a tap; `None`: there are no taps here.
    pub(crate) taps: Option<Vec<PortId>>,
}

/// The node's network, as the driver uses it. Every method may be called again at any time.
#[async_trait]
pub(crate) trait Net: Send + Sync {
    /// For people: what kind of network this is, and what it lacks.
    fn describe(&self) -> &'static str;

    /// Adds what the cell must know of the node's way to others.
    fn facts(&self, _facts: &mut BTreeMap<String, String>) {}

    /// Whether guests reach the metadata service; without it they get a config drive, asked for or not.
    fn serves_metadata(&self) -> bool;

    /// Whom to tell what guests post to their metadata service.
    fn watch(&self, _watcher: &Arc<dyn Watcher>) {}

    async fn ensure(&self, network: &NetworkState) -> Result<(), DriverError>;

    async fn remove(&self, network: NetworkId) -> Result<(), DriverError>;

    /// The other end of a port of a network that was ensured.
    async fn plug(&self, nic: &Nic) -> Result<Card, DriverError>;

    /// The same for a guest that is arriving: its port comes when it is taken.
    async fn stand_by(&self, nic: &Nic) -> Result<Card, DriverError> {
        self.plug(nic).await
    }

    async fn unplug(&self, network: NetworkId, port: PortId) -> Result<(), DriverError>;

    /// The existing networks and ports.
    async fn found(&self) -> Result<Plugged, DriverError>;
}
