//! The node's desired network state: received in parts as they change, and assembled for the driver.
//!
//! A part is accepted if its cell revision is newer than the known one. The same content under a newer revision is not
//! a change: only the revision is updated, and only in memory, where being ahead of the log can only reject more
//! updates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driver::{
    GroupId, GroupState, GuestId, GuestSpec, NetworkId, NetworkSpec, NetworkState, Nic, PortId, PortState, Remote,
};

use node_spec::{PortLocations, RouterState, Underlay, VersionedState};

use crate::entry::Entry;
use crate::ids::Generation;
use crate::remote::RemoteCache;

/// Descriptions received outside a command. Resources not named are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Descriptions {
    /// Networks, without their ports.
    pub networks: Vec<VersionedState<NetworkSpec>>,
    /// Ports of guests of this node.
    pub ports: Vec<VersionedState<PortState>>,
    /// Members of groups.
    pub groups: Vec<VersionedState<GroupState>>,
    /// Groups that no rule here refers to, as of these revisions.
    pub groups_gone: Vec<(GroupId, u64)>,
    /// Routers that connect networks on this node.
    pub routers: Vec<VersionedState<RouterState>>,
    /// The VXLAN endpoints of the nodes, if included.
    pub underlay: Option<Underlay>,
    /// Updates of ports on other nodes.
    pub locations: Vec<PortLocations>,
}

impl Descriptions {
    /// The cell generation that produced them; `None`: they are empty.
    pub(crate) fn generation(&self) -> Option<Generation> {
        let networks = self.networks.iter().map(|update| update.revision);
        let ports = self.ports.iter().map(|update| update.revision);
        let groups = self.groups.iter().map(|update| update.revision);
        let gone = self.groups_gone.iter().map(|(_, revision)| *revision);
        let routers = self.routers.iter().map(|update| update.revision);
        let others = self
            .underlay
            .iter()
            .map(|update| update.revision)
            .chain(self.locations.iter().map(|update| update.revision));
        networks.chain(ports).chain(groups).chain(gone).chain(routers).chain(others).max().map(Generation::of)
    }
}

/// Whether `update` changes `known`. If only its revision is newer, that revision is stored.
fn is_change<T: PartialEq>(known: Option<&mut VersionedState<T>>, update: &VersionedState<T>) -> bool {
    match known {
        None => true,
        Some(known) if known.revision >= update.revision => false,
        Some(known) if known.value == update.value => {
            known.revision = update.revision;
            false
        }
        Some(_) => true,
    }
}

/// Applies `update` if it is newer.
fn update_if_newer<T>(known: &mut VersionedState<T>, update: &VersionedState<T>) {
    if known.revision < update.revision {
        *known = VersionedState { revision: update.revision, value: Arc::clone(&update.value) };
    }
}

/// The logged network state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetworkStore {
    pub(crate) networks: BTreeMap<NetworkId, VersionedState<NetworkSpec>>,
    ports: BTreeMap<NetworkId, BTreeMap<PortId, VersionedState<PortState>>>,
    groups: BTreeMap<GroupId, VersionedState<GroupState>>,
    routers: BTreeMap<String, VersionedState<RouterState>>,
}

impl NetworkStore {
    pub(crate) fn network_changed(&mut self, update: &VersionedState<NetworkSpec>) -> bool {
        is_change(self.networks.get_mut(&update.value.id), update)
    }

    pub(crate) fn port_changed(&mut self, update: &VersionedState<PortState>) -> bool {
        let known = self.ports.get_mut(&update.value.network).and_then(|ports| ports.get_mut(&update.value.id));
        is_change(known, update)
    }

    pub(crate) fn group_changed(&mut self, update: &VersionedState<GroupState>) -> bool {
        is_change(self.groups.get_mut(&update.value.id), update)
    }

    pub(crate) fn group_is_removable(&self, group: GroupId, revision: u64) -> bool {
        self.groups.get(&group).is_some_and(|known| known.revision < revision)
    }

    pub(crate) fn has_port(&self, network: NetworkId, port: PortId) -> bool {
        self.ports.get(&network).is_some_and(|ports| ports.contains_key(&port))
    }

    /// Finds an IP or MAC address of `guest`'s new `ports` that another guest here has on the same network: the
    /// network, the address and that guest. The cell never assigns an address twice, but after a restore it may not
    /// know that guest.
    pub(crate) fn address_conflict(
        &self,
        guest: GuestId,
        ports: &[VersionedState<PortState>],
    ) -> Option<(NetworkId, String, GuestId)> {
        ports.iter().map(|port| &port.value).find_map(|wanted| {
            let others = self.ports.get(&wanted.network)?.values().map(|port| &port.value);
            others.filter(|other| other.guest != guest).find_map(|other| {
                let address =
                    other.addresses.iter().find(|net| wanted.addresses.iter().any(|own| own.addr() == net.addr()));
                let mac = (other.mac == wanted.mac).then(|| other.mac.clone());
                let conflict = address.map(|net| net.addr().to_string()).or(mac)?;
                Some((wanted.network, conflict, other.guest))
            })
        })
    }

    pub(crate) fn network(&mut self, update: &VersionedState<NetworkSpec>) {
        update_if_newer(self.networks.entry(update.value.id).or_insert_with(|| update.clone()), update);
    }

    pub(crate) fn port(&mut self, update: &VersionedState<PortState>) {
        let ports = self.ports.entry(update.value.network).or_default();
        update_if_newer(ports.entry(update.value.id).or_insert_with(|| update.clone()), update);
    }

    pub(crate) fn group(&mut self, update: &VersionedState<GroupState>) {
        update_if_newer(self.groups.entry(update.value.id).or_insert_with(|| update.clone()), update);
    }

    pub(crate) fn router_changed(&mut self, update: &VersionedState<RouterState>) -> bool {
        is_change(self.routers.get_mut(&update.value.id), update)
    }

    pub(crate) fn router(&mut self, update: &VersionedState<RouterState>) {
        update_if_newer(self.routers.entry(update.value.id.clone()).or_insert_with(|| update.clone()), update);
    }

    /// The local networks that the router connects.
    pub(crate) fn joined_by(&self, router: &str) -> BTreeSet<NetworkId> {
        self.networks
            .values()
            .filter(|network| has_interface(&network.value, router))
            .map(|network| network.value.id)
            .collect()
    }

    /// The local networks affected by the port locations of `network`: itself, and those that share a router with it.
    pub(crate) fn concerned_by(&self, network: NetworkId) -> BTreeSet<NetworkId> {
        let routers = self.routers.values().filter(|router| router.value.networks.contains(&network));
        routers.flat_map(|router| self.joined_by(&router.value.id)).chain([network]).collect()
    }

    /// `network` and all networks that share a router with it.
    pub(crate) fn behind_routers_of(&self, network: NetworkId) -> BTreeSet<NetworkId> {
        let routers = self.routers.values().filter(|router| router.value.networks.contains(&network));
        routers.flat_map(|router| router.value.networks.iter().copied()).chain([network]).collect()
    }

    pub(crate) fn group_gone(&mut self, group: GroupId) {
        self.groups.remove(&group);
    }

    pub(crate) fn network_gone(&mut self, network: NetworkId) {
        self.networks.remove(&network);
        self.ports.remove(&network);
    }

    /// Forgets the ports of a removed guest.
    pub(crate) fn guest_gone(&mut self, spec: &GuestSpec) {
        spec.nics.iter().for_each(|nic| self.nic_gone(nic));
    }

    /// Forgets the port of a removed NIC.
    pub(crate) fn nic_gone(&mut self, nic: &Nic) {
        let Some(ports) = self.ports.get_mut(&nic.network) else { return };
        ports.remove(&nic.port);
        if ports.is_empty() {
            self.ports.remove(&nic.network);
        }
    }

    /// Forgets groups that no port refers to, because their removal notice may have been lost, and routers that connect
    /// no local network.
    pub(crate) fn forget_unnamed(&mut self) {
        let networks = &self.networks;
        self.routers.retain(|id, _| networks.values().any(|network| has_interface(&network.value, id)));
        let named: BTreeSet<GroupId> = self.all_ports().flat_map(|port| groups_named(&port.value)).collect();
        self.groups.retain(|group, _| named.contains(group));
    }

    /// The networks with ports whose rules refer to `group`.
    pub(crate) fn networks_naming(&self, group: GroupId) -> BTreeSet<NetworkId> {
        let names = |port: &VersionedState<PortState>| groups_named(&port.value).any(|named| named == group);
        self.ports.iter().filter(|(_, ports)| ports.values().any(names)).map(|(network, _)| *network).collect()
    }

    /// A network assembled for the driver, if the node has its description.
    pub(crate) fn assemble(&self, network: NetworkId, version: u64, cache: &RemoteCache) -> Option<NetworkState> {
        let spec = Arc::clone(&self.networks.get(&network)?.value);
        let ports = self.ports.get(&network).into_iter().flat_map(BTreeMap::values);
        let ports = ports.map(|port| Arc::clone(&port.value)).collect();
        let groups = self.groups.iter().map(|(id, group)| (*id, Arc::clone(&group.value))).collect();
        let interfaces: BTreeSet<&str> = spec.routers.iter().map(|interface| &*interface.router).collect();
        let remote = cache.of(network, interfaces.into_iter().filter_map(|router| self.routers.get(router)));
        Some(NetworkState { version, spec, ports, groups, remote })
    }

    /// The entries that reproduce this state. Ports must follow the guests that they belong to.
    pub(crate) fn live_networks(&self) -> impl Iterator<Item = Entry> {
        let groups = self.groups.values().cloned().map(Entry::Group);
        let routers = self.routers.values().cloned().map(Entry::Router);
        self.networks.values().cloned().map(Entry::Network).chain(groups).chain(routers)
    }

    /// The entries of the network and the port of `nic`, as far as they are known.
    pub(crate) fn nic_entries(&self, nic: &Nic) -> impl Iterator<Item = Entry> + use<> {
        let port = self.ports.get(&nic.network).and_then(|ports| ports.get(&nic.port));
        self.networks.get(&nic.network).cloned().map(Entry::Network).into_iter().chain(port.cloned().map(Entry::Port))
    }

    pub(crate) fn live_ports(&self) -> impl Iterator<Item = Entry> {
        self.all_ports().cloned().map(Entry::Port)
    }

    fn all_ports(&self) -> impl Iterator<Item = &VersionedState<PortState>> {
        self.ports.values().flat_map(BTreeMap::values)
    }
}

fn has_interface(network: &NetworkSpec, router: &str) -> bool {
    network.routers.iter().any(|interface| interface.router == router)
}

fn groups_named(port: &PortState) -> impl Iterator<Item = GroupId> {
    port.rules.iter().filter_map(|rule| match rule.remote {
        Remote::Group(group) => Some(group),
        Remote::Any | Remote::Prefix(_) => None,
    })
}
