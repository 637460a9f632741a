//! The driver's interface to the node's networking, and its implementations.

mod user;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use async_trait::async_trait;
use driver::stats::NicStats;
use driver::{GuestId, Network, NetworkId, Nic, PortId, Watcher};
use node_balancer::{Balancers, TlsFiles};
use node_net::NodeNetwork;
use qemu::{Cgroups, Result};
use world::World;

use crate::{Config, Networking};

/// Opens the configured networking.
pub(crate) fn open(world: &World, config: &Config) -> Result<Arc<dyn Net>> {
    Ok(match &config.networking {
        Networking::User => Arc::new(user::UserNet::default()),
        Networking::Node(networks) => {
            let cgroups = Cgroups::detect(config.share.name.as_deref());
            let settings = node_balancer::Config {
                tls_files: TlsFiles::in_memory(&config.state_dir)?,
                ..node_balancer::Config::new(config.state_dir.join("balancers"), cgroups)
            };
            let balancers = Balancers::new(world, settings);
            Arc::new(NodeNetwork::open(world, networks, balancers)?)
        }
    })
}

/// The backend of a guest's NIC.
pub(crate) enum NicBackend {
    /// The queues of a tap, to be inherited by QEMU.
    Tap(Vec<OwnedFd>),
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
pub(crate) trait Net: Network {
    /// A human-readable description of this networking mode and its limitations.
    fn describe(&self) -> &'static str;

    /// Adds the facts that the cell needs about the node's connectivity to others.
    fn facts(&self, _facts: &mut BTreeMap<String, String>) {}

    /// Describes the networks that cannot be set up or repaired.
    fn describe_problems(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether guests can reach the metadata service; without it they always get a config drive.
    fn serves_metadata(&self) -> bool;

    /// Whether NICs are backed by taps, which can have several queues.
    fn has_taps(&self) -> bool {
        false
    }

    /// Sets the watcher that receives the data that guests post to their metadata service.
    fn watch(&self, _watcher: &Arc<dyn Watcher>) {}

    /// The backend for a port on a network that was ensured.
    async fn plug(&self, nic: &Nic, queues: u8) -> Result<NicBackend>;

    /// The same for an incoming guest, whose port is bound when it is activated.
    async fn stand_by(&self, nic: &Nic, queues: u8) -> Result<NicBackend> {
        self.plug(nic, queues).await
    }

    /// Sets whether these NICs need the node's lease.
    async fn set_needs_lease(&self, _nics: Vec<Nic>, _needs_lease: bool) -> Result<()> {
        Err(qemu::refused!("a lease needs the node's own networks"))
    }

    async fn unplug(&self, network: NetworkId, port: PortId) -> Result<()>;

    /// Unplugs all ports that the networks describe for `guest`.
    async fn unplug_guest(&self, _guest: GuestId) -> Result<()> {
        Ok(())
    }

    /// The traffic of those of `nics` that have a tap.
    async fn traffic(&self, _nics: Vec<Nic>) -> Result<BTreeMap<PortId, NicStats>> {
        Ok(BTreeMap::new())
    }

    /// Removes all load balancers.
    async fn stop_balancers(&self) -> Result<()> {
        Ok(())
    }

    /// The existing networks and ports.
    async fn inventory(&self) -> Result<NetInventory>;
}

#[async_trait]
impl Net for NodeNetwork {
    fn describe(&self) -> &'static str {
        NodeNetwork::DESCRIPTION
    }

    fn facts(&self, facts: &mut BTreeMap<String, String>) {
        NodeNetwork::facts(self, facts);
    }

    fn describe_problems(&self) -> Vec<String> {
        NodeNetwork::describe_problems(self)
    }

    fn serves_metadata(&self) -> bool {
        true
    }

    fn watch(&self, watcher: &Arc<dyn Watcher>) {
        NodeNetwork::watch(self, watcher);
    }

    fn has_taps(&self) -> bool {
        true
    }

    async fn plug(&self, nic: &Nic, queues: u8) -> Result<NicBackend> {
        NodeNetwork::plug(self, nic, queues).await.map(NicBackend::Tap)
    }

    async fn stand_by(&self, nic: &Nic, queues: u8) -> Result<NicBackend> {
        NodeNetwork::stand_by(self, nic, queues).await.map(NicBackend::Tap)
    }

    async fn set_needs_lease(&self, nics: Vec<Nic>, needs_lease: bool) -> Result<()> {
        NodeNetwork::set_needs_lease(self, nics, needs_lease).await
    }

    async fn unplug(&self, network: NetworkId, port: PortId) -> Result<()> {
        NodeNetwork::unplug(self, network, port).await
    }

    async fn unplug_guest(&self, guest: GuestId) -> Result<()> {
        NodeNetwork::unplug_guest(self, guest).await
    }

    async fn traffic(&self, nics: Vec<Nic>) -> Result<BTreeMap<PortId, NicStats>> {
        NodeNetwork::traffic(self, nics).await
    }

    async fn stop_balancers(&self) -> Result<()> {
        NodeNetwork::stop_balancers(self).await
    }

    async fn inventory(&self) -> Result<NetInventory> {
        let found = self.networks().await?;
        let networks = found.iter().map(|network| network.id).collect();
        Ok(NetInventory { networks, taps: Some(found.into_iter().flat_map(|network| network.taps).collect()) })
    }
}
