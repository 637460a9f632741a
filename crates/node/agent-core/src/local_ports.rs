//! The ports of the node's guests, indexed so that no change or lookup reads the other ports.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use driver::{GroupId, GuestId, NetworkId, PortId, PortState, Remote, SharedVec, VersionedState};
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
    /// The ports by the hashes of their IP and MAC addresses.
    addresses: BTreeSet<(u32, PortId)>,
    /// The number of rules in each network that refer to a group.
    references: BTreeMap<(NetworkId, GroupId), u32>,
    /// The networks with such rules.
    naming: Relation<GroupId, NetworkId>,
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
    pub(crate) fn conflict(&self, guest: GuestId, wanted: &PortState) -> Option<(String, GuestId)> {
        let with_hash = |hash| {
            self.addresses.range((hash, PortId::from_uuid(Uuid::nil()))..=(hash, PortId::from_uuid(Uuid::max())))
        };
        let candidates: BTreeSet<PortId> = address_hashes(wanted).flat_map(with_hash).map(|(_, port)| *port).collect();
        let others = candidates.into_iter().filter_map(|port| self.get(wanted.network, port)).map(|port| &port.value);
        others.filter(|other| other.guest != guest).find_map(|other| {
            let address =
                other.addresses.iter().find(|net| wanted.addresses.iter().any(|own| own.addr() == net.addr()));
            let mac = (other.mac == wanted.mac).then(|| other.mac.clone());
            Some((address.map(|net| net.addr().to_string()).or(mac)?, other.guest))
        })
    }

    /// Adds a port, or replaces an older state of it.
    pub(crate) fn set(&mut self, update: &VersionedState<PortState>) {
        let (port, network) = (&update.value, update.value.network);
        match self.get(network, port.id).map(|known| known.revision) {
            Some(revision) if revision >= update.revision => return,
            Some(_) => self.remove(network, port.id),
            None => {}
        }
        let list = self.lists.entry(network).or_default();
        self.ports.insert((network, port.id), LocalPort { state: update.clone(), position: list.len() });
        list.push(Arc::clone(port));
        self.addresses.extend(address_hashes(port).map(|hash| (hash, port.id)));
        for group in groups_named(port) {
            let rules = self.references.entry((network, group)).or_default();
            *rules += 1;
            if *rules == 1 {
                self.naming.insert(group, network);
            }
        }
    }

    pub(crate) fn remove(&mut self, network: NetworkId, id: PortId) {
        let Some(LocalPort { state, position }) = self.ports.remove(&(network, id)) else { return };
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
