//! The ports of the node's guests, indexed so that no change or lookup reads the other ports.
//!
//! A subport is stored only while its parent is, and lists it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use driver::hardware::FlavorLimits;
use driver::qos::PortQos;
use driver::{GroupId, GuestId, GuestSpec, NetworkId, PortId, PortState, Remote, SharedVec, VersionedState};
use world::ids::uuid::Uuid;

use crate::relation::Relation;

#[derive(Clone, Debug)]
struct LocalPort {
    state: VersionedState<PortState>,
    /// Its position in the list of its network.
    position: usize,
}

/// The logged ports of a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalPorts {
    ports: BTreeMap<(NetworkId, PortId), LocalPort>,
    /// The ports of each network, as the driver gets them.
    lists: BTreeMap<NetworkId, SharedVec<Arc<PortState>>>,
    /// The ports that are subports.
    subports: BTreeSet<(NetworkId, PortId)>,
    /// The ports by the hashes of their IP and MAC addresses.
    addresses: BTreeSet<(u32, PortId)>,
    /// The number of rules in each network that refer to a group.
    references: BTreeMap<(NetworkId, GroupId), u32>,
    /// The networks with such rules.
    naming: Relation<GroupId, NetworkId>,
    /// The NIC limits of the guests whose flavors have any.
    limits: BTreeMap<GuestId, PortQos>,
}

impl LocalPorts {
    pub(crate) fn get(&self, network: NetworkId, port: PortId) -> Option<&VersionedState<PortState>> {
        self.ports.get(&(network, port)).map(|port| &port.state)
    }

    /// Whether `update` changes its port. If only its revision is newer, that revision is stored.
    pub(crate) fn is_changed_by(&mut self, update: &VersionedState<PortState>) -> bool {
        let Some(LocalPort { state, .. }) = self.ports.get_mut(&(update.value.network, update.value.id)) else {
            return true;
        };
        if state.value == update.value {
            state.revision = state.revision.max(update.revision);
        }
        state.revision < update.revision
    }

    /// All ports, by network and id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &VersionedState<PortState>> {
        self.ports.values().map(|port| &port.state)
    }

    pub(crate) fn of_network(&self, network: NetworkId) -> SharedVec<Arc<PortState>> {
        self.lists.get(&network).cloned().unwrap_or_default()
    }

    pub(crate) fn has_subport_on(&self, network: NetworkId) -> bool {
        self.subports.range((network, PortId::from_uuid(Uuid::nil()))..).next().is_some_and(|(on, _)| *on == network)
    }

    /// The stored parent of `subport`, if it lists `subport`.
    pub(crate) fn parent_of(&self, subport: &PortState) -> Option<&PortState> {
        let parent = subport.parent()?;
        let parent = &*self.get(parent.network, parent.port)?.value;
        parent.is_parent_of(subport).then_some(parent)
    }

    /// The stored subports of a stored port.
    pub(crate) fn subports_of(&self, network: NetworkId, port: PortId) -> Vec<VersionedState<PortState>> {
        let listed = self.get(network, port).map_or(&[][..], |parent| parent.value.subports());
        let stored = listed.iter().filter_map(|subport| self.get(subport.network, subport.port));
        // It may have moved to another trunk already.
        stored.filter(|subport| subport.value.parent().is_some_and(|parent| parent.port == port)).cloned().collect()
    }

    /// The subports that `update` removes, or whose metadata it changes.
    pub(crate) fn subports_changed_by(&self, update: &PortState) -> Vec<VersionedState<PortState>> {
        let mut subports = self.subports_of(update.network, update.id);
        if !subports.is_empty()
            && self.get(update.network, update.id).is_some_and(|known| known.value.metadata == update.metadata)
        {
            subports.retain(|subport| !update.is_parent_of(&subport.value));
        }
        subports
    }

    /// The groups that rules in `network` refer to.
    pub(crate) fn groups_named_in(&self, network: NetworkId) -> impl Iterator<Item = GroupId> {
        let all = (network, GroupId::from_uuid(Uuid::nil()))..=(network, GroupId::from_uuid(Uuid::max()));
        self.references.range(all).map(|((_, group), _)| *group)
    }

    /// The networks with rules that refer to `group`.
    pub(crate) fn networks_naming(&self, group: GroupId) -> &[NetworkId] {
        self.naming.get(&group)
    }

    /// An IP or MAC address of `wanted` that a guest other than `guest` has on the same network, and that guest.
    /// Subports do not count: the cell releases their addresses before the node has removed them.
    pub(crate) fn conflict(&self, guest: GuestId, wanted: &PortState) -> Option<(String, GuestId)> {
        let with_hash = |hash| {
            self.addresses.range((hash, PortId::from_uuid(Uuid::nil()))..=(hash, PortId::from_uuid(Uuid::max())))
        };
        let candidates: BTreeSet<PortId> = address_hashes(wanted).flat_map(with_hash).map(|(_, port)| *port).collect();
        let others = candidates.into_iter().filter_map(|port| self.get(wanted.network, port)).map(|port| &port.value);
        others.filter(|other| other.guest != guest && other.parent().is_none()).find_map(|other| {
            let address =
                other.addresses.iter().find(|net| wanted.addresses.iter().any(|own| own.addr() == net.addr()));
            let mac = (other.mac == wanted.mac).then(|| other.mac.clone());
            Some((address.map(|net| net.addr().to_string()).or(mac)?, other.guest))
        })
    }

    /// Adds a port, or replaces an older state of it.
    pub(crate) fn set(&mut self, update: &VersionedState<PortState>) {
        let port = &*update.value;
        if self.get(port.network, port.id).is_some_and(|known| known.revision >= update.revision) {
            return;
        }
        let subports = self.subports_changed_by(port);
        self.replace(update);
        for subport in &subports {
            self.remove_one(subport.value.network, subport.value.id);
            self.replace(subport);
        }
    }

    /// Whether `spec` changes the limits of its guest's NICs.
    pub(crate) fn has_other_limits(&self, spec: &GuestSpec) -> bool {
        self.limits.get(&spec.id).copied() != FlavorLimits::of(&spec.hardware).nics()
    }

    /// Applies the limits of a guest's flavor to its present and later ports.
    pub(crate) fn set_limits(&mut self, spec: &GuestSpec) {
        if !self.has_other_limits(spec) {
            return;
        }
        self.remove_limits(spec.id);
        self.limits.extend(FlavorLimits::of(&spec.hardware).nics().map(|limits| (spec.id, limits)));
        for nic in &spec.nics {
            if let Some(port) = self.get(nic.network, nic.port).cloned() {
                self.replace(&port);
            }
        }
    }

    pub(crate) fn remove_limits(&mut self, guest: GuestId) {
        self.limits.remove(&guest);
    }

    fn apply_limits(&self, port: &Arc<PortState>) -> Arc<PortState> {
        let Some(limits) = self.limits.get(&port.guest) else { return Arc::clone(port) };
        let qos = port.qos.as_deref().copied().unwrap_or_default().limit_to(*limits);
        Arc::new(PortState { qos: Some(Box::new(qos)), ..(**port).clone() })
    }

    /// Stores a port, unless it is a subport that its parent does not list.
    fn replace(&mut self, update: &VersionedState<PortState>) {
        let (port, network) = (&update.value, update.value.network);
        let for_driver = match self.parent_of(port) {
            None if port.parent().is_some() => return,
            Some(parent) if port.metadata.iter().next().is_none() => {
                Arc::new(PortState { metadata: parent.metadata.clone(), ..(**port).clone() })
            }
            // A subport's traffic passes its parent's tap, where the flavor's limits apply.
            Some(_) => Arc::clone(port),
            None => self.apply_limits(port),
        };
        self.remove_one(network, port.id);
        let list = self.lists.entry(network).or_default();
        self.ports.insert((network, port.id), LocalPort { state: update.clone(), position: list.len() });
        list.push(for_driver);
        self.subports.extend(port.parent().map(|_| (network, port.id)));
        self.addresses.extend(address_hashes(port).map(|hash| (hash, port.id)));
        for group in groups_named(port) {
            let rules = self.references.entry((network, group)).or_default();
            *rules += 1;
            if *rules == 1 {
                self.naming.insert(group, network);
            }
        }
    }

    /// Removes a port with its subports.
    pub(crate) fn remove(&mut self, network: NetworkId, id: PortId) {
        for subport in self.subports_of(network, id) {
            self.remove_one(subport.value.network, subport.value.id);
        }
        self.remove_one(network, id);
    }

    fn remove_one(&mut self, network: NetworkId, id: PortId) {
        let Some(LocalPort { state, position }) = self.ports.remove(&(network, id)) else { return };
        self.subports.remove(&(network, id));
        if let Some(list) = self.lists.get_mut(&network) {
            list.swap_remove(position);
            if let Some(moved) = list.get(position).and_then(|moved| self.ports.get_mut(&(network, moved.id))) {
                moved.position = position;
            }
            if list.is_empty() {
                self.lists.remove(&network);
            }
        }
        for hash in address_hashes(&state.value) {
            self.addresses.remove(&(hash, id));
        }
        for group in groups_named(&state.value) {
            if let Entry::Occupied(mut rules) = self.references.entry((network, group)) {
                *rules.get_mut() -= 1;
                if *rules.get() == 0 {
                    rules.remove();
                    self.naming.remove(&group, &network);
                }
            }
        }
    }

    pub(crate) fn remove_network(&mut self, network: NetworkId) {
        self.of_network(network).iter().for_each(|port| self.remove(network, port.id));
    }
}

/// The order of the lists depends on the history, and does not count.
impl PartialEq for LocalPorts {
    fn eq(&self, other: &LocalPorts) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for LocalPorts {}

fn address_hashes(port: &PortState) -> impl Iterator<Item = u32> {
    fn hash(network: NetworkId, address: impl Hash) -> u32 {
        let mut hasher = DefaultHasher::new();
        (network.as_uuid(), address).hash(&mut hasher);
        hasher.finish() as u32
    }
    let network = port.network;
    port.addresses.iter().map(move |net| hash(network, net.addr())).chain([hash(network, &port.mac)])
}

fn groups_named(port: &PortState) -> impl Iterator<Item = GroupId> {
    port.rules.iter().filter_map(|rule| match rule.remote {
        Remote::Group(group) => Some(group),
        Remote::Any | Remote::Prefix(_) => None,
    })
}
