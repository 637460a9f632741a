//! The node's desired network state: received in parts as they change, and assembled for the driver.
//!
//! A part is accepted if its cell revision is newer than the known one. The same content under a newer revision is not
//! a change: only the revision is updated, and only in memory, where being ahead of the log can only reject more
//! updates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driver::trunk::TrunkPeer;
use driver::{GroupId, GroupState, GuestId, GuestSpec, NetworkId, NetworkSpec, NetworkState, Nic, PortId, PortState};
use node_spec::summary::{GroupSummary, PortSummary};
use node_spec::{GroupChange, RouterState, VersionedState};

use crate::entry::Entry;
use crate::ids::Generation;
use crate::left_routers::LeftRouters;
use crate::local_ports::LocalPorts;
use crate::relation::Relation;
use crate::remote::{RemoteCache, RemoteUpdate};

/// Descriptions received outside a command. Resources not named are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Descriptions {
    /// Networks, without their ports.
    pub networks: Vec<VersionedState<NetworkSpec>>,
    /// Ports of guests of this node.
    pub ports: Vec<VersionedState<PortState>>,
    /// Further ports, which the node probably has.
    pub port_summaries: Vec<PortSummary>,
    /// Groups whose members it probably has.
    pub group_summaries: Vec<GroupSummary>,
    /// All members of groups.
    pub groups: Vec<VersionedState<GroupState>>,
    /// Differences in the members of groups.
    pub group_changes: Vec<GroupChange>,
    /// Groups that no rule here refers to, as of these revisions.
    pub groups_gone: Vec<(GroupId, u64)>,
    /// Routers that connect networks on this node.
    pub routers: Vec<VersionedState<RouterState>>,
    /// The state of other nodes.
    pub remote: RemoteUpdate,
}

impl Descriptions {
    /// The cell generation that produced them; `None`: they are empty.
    pub(crate) fn generation(&self) -> Option<Generation> {
        let networks = self.networks.iter().map(|update| update.revision);
        let ports = self.ports.iter().map(|update| update.revision);
        let groups = self.groups.iter().map(|update| update.revision);
        let gone = self.groups_gone.iter().map(|(_, revision)| *revision);
        let routers = self.routers.iter().map(|update| update.revision);
        let changes = self.group_changes.iter().map(|change| change.revision);
        let underlay = self.remote.underlay.iter().map(|update| update.revision);
        let others = underlay.chain(self.remote.locations.iter().map(|update| update.revision));
        networks
            .chain(ports)
            .chain(groups)
            .chain(changes)
            .chain(self.port_summaries.iter().map(|summary| summary.span.revision))
            .chain(self.group_summaries.iter().map(|summary| summary.span.revision))
            .chain(gone)
            .chain(routers)
            .chain(others)
            .max()
            .map(Generation::of)
    }
}

/// The resources that do not match their summaries.
#[derive(Default)]
pub(crate) struct Mismatches {
    pub(crate) ports: Vec<PortId>,
    pub(crate) groups: Vec<GroupId>,
}

/// The handling of a [`GroupChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupDecision {
    /// The members already reflect it.
    Known,
    /// It starts after the known revision, or the group is unknown.
    Behind,
    /// It changes the members.
    Log,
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

/// The content of `copy` as a description of `revision`. An even newer copy retains its own.
fn confirm<T>(copy: &VersionedState<T>, revision: u64) -> VersionedState<T> {
    VersionedState { revision: revision.max(copy.revision), value: Arc::clone(&copy.value) }
}

/// The logged network state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetworkStore {
    pub(crate) networks: BTreeMap<NetworkId, VersionedState<NetworkSpec>>,
    ports: LocalPorts,
    groups: BTreeMap<GroupId, VersionedState<GroupState>>,
    routers: BTreeMap<String, VersionedState<RouterState>>,
    /// The local networks with an interface of each router.
    interfaces: Relation<String, NetworkId>,
    /// The routers that connect each network, local or not.
    routed_by: Relation<NetworkId, String>,
    /// The routers whose dedicated gateway node this is, each with the network that the node joins for it.
    pub(crate) gateway_networks: BTreeMap<String, NetworkId>,
    left_routers: LeftRouters,
}

impl NetworkStore {
    /// Replaces the matching summaries in `update` by the descriptions that they stand for. These then supersede late
    /// commands and entries that are being logged, as if they had been sent.
    pub(crate) fn expand_summaries(&self, update: &mut Descriptions) -> Mismatches {
        let mut mismatches = Mismatches::default();
        for summary in std::mem::take(&mut update.port_summaries) {
            match self.ports.get(summary.network, summary.port).filter(|copy| summary.matches(copy)) {
                Some(copy) => update.ports.push(confirm(copy, summary.span.revision)),
                None => mismatches.ports.push(summary.port),
            }
        }
        for summary in std::mem::take(&mut update.group_summaries) {
            match self.groups.get(&summary.group).filter(|copy| summary.matches(copy)) {
                Some(copy) => update.groups.push(confirm(copy, summary.span.revision)),
                None => mismatches.groups.push(summary.group),
            }
        }
        mismatches
    }

    pub(crate) fn network_changed(&mut self, update: &VersionedState<NetworkSpec>) -> bool {
        is_change(self.networks.get_mut(&update.value.id), update)
    }

    pub(crate) fn port_changed(&mut self, update: &VersionedState<PortState>) -> bool {
        self.ports.is_changed_by(update)
    }

    pub(crate) fn group_changed(&mut self, update: &VersionedState<GroupState>) -> bool {
        is_change(self.groups.get_mut(&update.value.id), update)
    }

    /// Decides a difference. If the members already reflect it, its revision is stored, unless another update of the
    /// group `is_being_logged`.
    pub(crate) fn decide_group_change(&mut self, change: &GroupChange, is_being_logged: bool) -> GroupDecision {
        match self.groups.get_mut(&change.group) {
            Some(known) if known.revision >= change.revision => GroupDecision::Known,
            Some(known) if known.revision >= change.since => {
                if is_being_logged || !change.is_reflected_in(&known.value.members) {
                    return GroupDecision::Log;
                }
                known.revision = change.revision;
                GroupDecision::Known
            }
            Some(_) | None => GroupDecision::Behind,
        }
    }

    /// Applies a logged difference. Its start is not checked again: the log lacks revisions that changed nothing.
    pub(crate) fn change_group(&mut self, change: &GroupChange) {
        if let Some(known) = self.groups.get_mut(&change.group).filter(|known| known.revision < change.revision) {
            known.revision = change.revision;
            change.apply_to(&mut Arc::make_mut(&mut known.value).members);
        }
    }

    pub(crate) fn group_is_removable(&self, group: GroupId, revision: u64) -> bool {
        self.groups.get(&group).is_some_and(|known| known.revision < revision)
    }

    pub(crate) fn has_port(&self, network: NetworkId, port: PortId) -> bool {
        self.ports.get(network, port).is_some()
    }

    pub(crate) fn has_subport_on(&self, network: NetworkId) -> bool {
        self.ports.has_subport_on(network)
    }

    /// Whether the logged parent of `subport` lists it.
    pub(crate) fn has_parent_of(&self, subport: &PortState) -> bool {
        self.ports.parent_of(subport).is_some()
    }

    /// The subports that `parent` lists, and that are not logged as such.
    pub(crate) fn missing_subports(&self, parent: &PortState) -> impl Iterator<Item = TrunkPeer> {
        parent.subports().iter().copied().filter(move |listed| {
            self.ports.get(listed.network, listed.port).is_none_or(|logged| !parent.is_parent_of(&logged.value))
        })
    }

    /// The network of `nic`, and those of its subports.
    pub(crate) fn networks_of(&self, nic: &Nic) -> impl Iterator<Item = NetworkId> + use<> {
        let subports = self.ports.subports_of(nic.network, nic.port);
        std::iter::once(nic.network).chain(subports.into_iter().map(|subport| subport.value.network))
    }

    /// The network of `update`, and those of the subports that it changes.
    pub(crate) fn networks_changed_by(&self, update: &PortState) -> impl Iterator<Item = NetworkId> + use<> {
        let subports = self.ports.subports_changed_by(update);
        std::iter::once(update.network).chain(subports.into_iter().map(|subport| subport.value.network))
    }

    /// Finds an IP or MAC address of `guest`'s new `ports` that another guest here has on the same network: the
    /// network, the address and that guest. The cell never assigns an address twice, but after a restore it may not
    /// know that guest.
    pub(crate) fn address_conflict(
        &self,
        guest: GuestId,
        ports: &[VersionedState<PortState>],
    ) -> Option<(NetworkId, String, GuestId)> {
        ports.iter().find_map(|wanted| {
            let (address, other) = self.ports.conflict(guest, &wanted.value)?;
            Some((wanted.value.network, address, other))
        })
    }

    pub(crate) fn network(&mut self, update: &VersionedState<NetworkSpec>) {
        let id = update.value.id;
        if self.networks.get(&id).is_none_or(|known| known.revision < update.revision) {
            self.remove_network_spec(id);
            update.value.routers.iter().for_each(|interface| self.interfaces.insert(interface.router.clone(), id));
            self.networks.insert(id, update.clone());
        }
    }

    fn remove_network_spec(&mut self, network: NetworkId) {
        if let Some(known) = self.networks.remove(&network) {
            for interface in known.value.routers.iter() {
                self.interfaces.remove(&interface.router, &network);
                self.left_routers.push(&interface.router);
            }
        }
    }

    pub(crate) fn port(&mut self, update: &VersionedState<PortState>) {
        self.ports.set(update);
    }

    pub(crate) fn group(&mut self, update: &VersionedState<GroupState>) {
        update_if_newer(self.groups.entry(update.value.id).or_insert_with(|| update.clone()), update);
    }

    pub(crate) fn router_changed(&mut self, update: &VersionedState<RouterState>) -> bool {
        self.left_routers.refresh(&update.value.id);
        is_change(self.routers.get_mut(&update.value.id), update)
    }

    pub(crate) fn router(&mut self, update: &VersionedState<RouterState>) {
        let id = &update.value.id;
        if self.routers.get(id).is_none_or(|known| known.revision < update.revision) {
            self.remove_router(id);
            update.value.networks.iter().for_each(|network| self.routed_by.insert(*network, id.clone()));
            self.gateway_networks.extend(update.value.gateway_network.map(|network| (id.clone(), network)));
            self.routers.insert(id.clone(), update.clone());
        }
    }

    fn remove_router(&mut self, id: &str) {
        self.gateway_networks.remove(id);
        if let Some(known) = self.routers.remove(id) {
            known.value.networks.iter().for_each(|network| self.routed_by.remove(network, &known.value.id));
        }
    }

    /// The routers that the node has left, and whose descriptions still give it an index.
    pub(crate) fn list_unreleased_routers(&self) -> impl Iterator<Item = &String> {
        let unused = self.left_routers.iter().filter(|id| self.interfaces.get(id.as_str()).is_empty());
        unused.filter(|id| self.routers.get(*id).is_some_and(|router| router.value.node_index.is_some()))
    }

    /// The networks that `update` removes from its router.
    pub(crate) fn list_detached_networks(&self, update: &RouterState) -> Vec<NetworkId> {
        let before = self.routers.get(&update.id).into_iter().flat_map(|router| &router.value.networks);
        before.filter(|network| !update.networks.contains(network)).copied().collect()
    }

    /// Forgets the routers that the node left longest ago.
    pub(crate) fn forget_left_routers(&mut self) {
        let is_unused =
            |router: &str| self.interfaces.get(router).is_empty() && !self.gateway_networks.contains_key(router);
        let surplus = self.left_routers.take_surplus(is_unused);
        for router in surplus {
            self.remove_router(&router);
        }
    }

    /// Whether the node joins `network` as the dedicated gateway node of a router.
    pub(crate) fn is_gateway_network(&self, network: NetworkId) -> bool {
        self.routed_by.get(&network).iter().any(|router| self.gateway_networks.get(router) == Some(&network))
    }

    /// The local networks that the router connects.
    pub(crate) fn joined_by(&self, router: &str) -> BTreeSet<NetworkId> {
        self.interfaces.get(router).iter().copied().collect()
    }

    /// The local networks affected by the port locations of `network`: itself, and those that share a router with it.
    pub(crate) fn concerned_by(&self, network: NetworkId) -> impl Iterator<Item = NetworkId> {
        let routed = self.routed_by.get(&network).iter().flat_map(move |router| self.interfaces.get(router.as_str()));
        routed.copied().chain(self.networks.contains_key(&network).then_some(network))
    }

    /// Whether the port locations of `network` affect any local network.
    pub(crate) fn needs_locations_of(&self, network: NetworkId) -> bool {
        self.concerned_by(network).next().is_some()
    }

    /// All networks whose port locations affect a local network, some of them repeatedly.
    pub(crate) fn located_networks(&self) -> impl Iterator<Item = NetworkId> {
        let local =
            self.routers.values().filter(move |router| !self.interfaces.get(router.value.id.as_str()).is_empty());
        self.networks.keys().chain(local.flat_map(|router| &router.value.networks)).copied()
    }

    /// `network` and all networks that share a router with it.
    pub(crate) fn behind_routers_of(&self, network: NetworkId) -> BTreeSet<NetworkId> {
        let routers = self.routed_by.get(&network).iter().filter_map(|router| self.routers.get(router));
        routers.flat_map(|router| router.value.networks.iter().copied()).chain([network]).collect()
    }

    pub(crate) fn group_gone(&mut self, group: GroupId) {
        self.groups.remove(&group);
    }

    pub(crate) fn network_gone(&mut self, network: NetworkId) {
        self.remove_network_spec(network);
        self.ports.remove_network(network);
    }

    /// Applies the NIC limits of a new or changed guest.
    pub(crate) fn limit_nics(&mut self, spec: &GuestSpec) {
        self.ports.set_limits(spec);
    }

    /// The networks in which `spec` changes the limits of a NIC.
    pub(crate) fn networks_limited_by(&self, spec: &GuestSpec) -> impl Iterator<Item = NetworkId> {
        let is_changed = self.ports.has_other_limits(spec);
        spec.nics.iter().filter(move |_| is_changed).map(|nic| nic.network)
    }

    /// Forgets the ports of a removed guest.
    pub(crate) fn guest_gone(&mut self, spec: &GuestSpec) {
        spec.nics.iter().for_each(|nic| self.nic_gone(nic));
        self.ports.remove_limits(spec.id);
    }

    /// Forgets the port of a removed NIC.
    pub(crate) fn nic_gone(&mut self, nic: &Nic) {
        self.ports.remove(nic.network, nic.port);
    }

    /// Forgets groups that no port refers to, because their removal notice may have been lost, and routers that connect
    /// no local network.
    pub(crate) fn forget_unnamed(&mut self) {
        self.left_routers = LeftRouters::default();
        let unused = self.routers.keys().filter(|id| self.interfaces.get(id.as_str()).is_empty());
        let unused = unused.filter(|id| !self.gateway_networks.contains_key(*id));
        for id in unused.cloned().collect::<Vec<_>>() {
            self.remove_router(&id);
        }
        self.groups.retain(|group, _| !self.ports.networks_naming(*group).is_empty());
    }

    /// The networks with ports whose rules refer to `group`.
    pub(crate) fn networks_naming(&self, group: GroupId) -> BTreeSet<NetworkId> {
        self.ports.networks_naming(group).iter().copied().collect()
    }

    /// A network assembled for the driver, if the node has its description.
    pub(crate) fn assemble(&self, network: NetworkId, version: u64, cache: &RemoteCache) -> Option<NetworkState> {
        let spec = Arc::clone(&self.networks.get(&network)?.value);
        let ports = self.ports.of_network(network);
        let named = self.ports.groups_named_in(network);
        let groups = named.filter_map(|id| Some((id, Arc::clone(&self.groups.get(&id)?.value)))).collect();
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
        let port = self.ports.get(nic.network, nic.port);
        self.networks.get(&nic.network).cloned().map(Entry::Network).into_iter().chain(port.cloned().map(Entry::Port))
    }

    pub(crate) fn live_ports(&self) -> impl Iterator<Item = Entry> {
        parents_first(self.ports.iter()).cloned().map(Entry::Port)
    }
}

/// The ports in an order in which they can be stored.
pub(crate) fn parents_first<'a>(
    ports: impl Iterator<Item = &'a VersionedState<PortState>>,
) -> impl Iterator<Item = &'a VersionedState<PortState>> {
    let (subports, others): (Vec<_>, Vec<_>) = ports.partition(|port| port.value.parent().is_some());
    others.into_iter().chain(subports)
}
