//! The node's cache of other nodes: their endpoints, and the ports that its networks have on them.
//!
//! It is not in the log. After an agent restart the coordinators send it again; until then the driver leaves its
//! existing setup in place. After a host boot that setup is gone, and the last saved snapshot must suffice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use driver::{NetworkId, PortId, RemoteRouter};
use node_spec::{PortLocation, PortLocations, RemoteState, RouterState, Underlay, VersionedState};

/// The number of tombstones stored per network, so that late updates of removed ports are recognized as stale.
const TOMBSTONES_MAX: usize = 256;

/// The number of networks that this node has left whose port locations it retains. A port may be added while the last
/// previous one is being removed. The coordinators then consider the node to have had the network throughout, and send
/// only changes.
const LEFT_MAX: usize = 64;

/// The ports of one network on other nodes.
#[derive(Clone, Debug, Default)]
struct RemotePorts {
    /// The revision of the newest complete update; 0: none yet.
    complete_revision: u64,
    locations: Arc<BTreeMap<PortId, Arc<PortLocation>>>,
    /// The revision of the newest update of each port, including removed ones.
    revisions: BTreeMap<PortId, u64>,
}

impl RemotePorts {
    /// Applies the newer parts of an update. Returns whether anything changed.
    fn apply(&mut self, update: &PortLocations) -> bool {
        let mut locations = (*self.locations).clone();
        let newer = |seen_revision: &BTreeMap<PortId, u64>, port: &PortId| {
            update.revision > seen_revision.get(port).copied().unwrap_or_default()
                && update.revision >= self.complete_revision
        };
        for location in update.ports.iter().filter(|location| newer(&self.revisions, &location.port)) {
            locations.insert(location.port, Arc::clone(location));
        }
        for port in update.removed.iter().filter(|port| newer(&self.revisions, port)) {
            locations.remove(port);
        }
        if update.is_complete && update.revision > self.complete_revision {
            let named: BTreeSet<PortId> = update.ports.iter().map(|location| location.port).collect();
            locations.retain(|port, _| named.contains(port) || !newer(&self.revisions, port));
            self.revisions.retain(|_, revision| *revision > update.revision);
        }
        for port in update.ports.iter().map(|location| &location.port).chain(&update.removed) {
            let seen_revision = self.revisions.entry(*port).or_default();
            *seen_revision = update.revision.max(*seen_revision);
        }
        let first = update.is_complete && self.complete_revision == 0;
        if update.is_complete {
            self.complete_revision = self.complete_revision.max(update.revision);
        }
        self.forget_oldest(&locations);
        let changed = locations != *self.locations;
        if changed {
            self.locations = Arc::new(locations);
        }
        changed || first
    }

    fn forget_oldest(&mut self, locations: &BTreeMap<PortId, Arc<PortLocation>>) {
        // The search visits every port, so it waits until there are too many tombstones.
        if self.revisions.len() <= locations.len() + TOMBSTONES_MAX {
            return;
        }
        let gone = self.revisions.iter().filter(|(port, _)| !locations.contains_key(port));
        let mut revisions: Vec<u64> = gone.map(|(_, revision)| *revision).collect();
        if revisions.len() > TOMBSTONES_MAX {
            revisions.sort_unstable();
            let oldest = revisions[revisions.len() - TOMBSTONES_MAX];
            self.revisions.retain(|port, revision| locations.contains_key(port) || *revision >= oldest);
        }
    }
}

/// A snapshot of the cache, in the form in which coordinators send it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteSnapshot {
    /// The endpoints of the other nodes.
    pub underlay: Underlay,
    /// All ports that this node's networks have on other nodes.
    pub locations: Vec<PortLocations>,
}

/// The cached state of other nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemoteCache {
    underlay: Arc<Underlay>,
    networks: BTreeMap<NetworkId, RemotePorts>,
    /// Oldest first.
    left: VecDeque<NetworkId>,
}

impl RemoteCache {
    /// Restores the cache from a snapshot.
    pub(crate) fn from_snapshot(snapshot: &RemoteSnapshot) -> RemoteCache {
        let mut cache = RemoteCache { underlay: Arc::new(snapshot.underlay.clone()), ..RemoteCache::default() };
        for locations in &snapshot.locations {
            cache.locations(locations);
        }
        cache
    }

    /// A snapshot of the whole cache, for persisting.
    pub(crate) fn snapshot(&self) -> RemoteSnapshot {
        let whole = |(network, known): (&NetworkId, &RemotePorts)| PortLocations {
            network: *network,
            revision: known.complete_revision,
            is_complete: true,
            ports: known.locations.values().cloned().collect(),
            removed: Vec::new(),
        };
        let known = self.networks.iter().filter(|(_, known)| known.complete_revision > 0);
        RemoteSnapshot { underlay: (*self.underlay).clone(), locations: known.map(whole).collect() }
    }

    /// Applies the nodes' endpoints. Returns whether they changed.
    pub(crate) fn underlay(&mut self, update: Underlay) -> bool {
        // At the same revision the later update wins: the configuration may have changed in between.
        let is_current = update.revision >= self.underlay.revision;
        let changed = is_current && Underlay { revision: update.revision, ..(*self.underlay).clone() } != update;
        if is_current {
            self.underlay = Arc::new(update);
        }
        changed
    }

    /// Applies port locations. Returns whether anything changed.
    pub(crate) fn locations(&mut self, update: &PortLocations) -> bool {
        self.networks.entry(update.network).or_default().apply(update)
    }

    /// The location of `port` of `network`, if known.
    pub(crate) fn location(&self, network: NetworkId, port: PortId) -> Option<&PortLocation> {
        self.networks.get(&network)?.locations.get(&port).map(|location| &**location)
    }

    /// Notes that this node has left `network`. The oldest such networks are forgotten, unless they are `needed` again.
    pub(crate) fn leave(&mut self, network: NetworkId, needed: impl Fn(NetworkId) -> bool) {
        self.left.retain(|left| *left != network);
        self.left.push_back(network);
        while self.left.len() > LEFT_MAX
            && let Some(oldest) = self.left.pop_front()
        {
            if !needed(oldest) {
                self.networks.remove(&oldest);
            }
        }
    }

    /// The remote state of `network`, which `routers` connect.
    pub(crate) fn of<'r>(
        &self,
        network: NetworkId,
        routers: impl Iterator<Item = &'r VersionedState<RouterState>>,
    ) -> RemoteState {
        let known = |network: &NetworkId| self.networks.get(network).filter(|known| known.complete_revision > 0);
        let remote_router = |router: &VersionedState<RouterState>| {
            let locations =
                router.value.networks.iter().map(|network| Some(known(network)?.locations.values().cloned()));
            let locations = locations.collect::<Option<Vec<_>>>().map(|all| all.into_iter().flatten().collect());
            (router.value.id.clone(), RemoteRouter { state: router.clone(), locations })
        };
        RemoteState {
            underlay: Arc::clone(&self.underlay),
            locations: known(&network).map(|known| Arc::clone(&known.locations)),
            routers: routers.map(remote_router).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use world::ids::uuid::Uuid;

    use super::*;

    fn port(number: u128) -> PortId {
        PortId::from_uuid(Uuid::from_u128(number))
    }

    fn location(number: u128, node: &str) -> Arc<PortLocation> {
        Arc::new(PortLocation {
            port: port(number),
            node: node.into(),
            mac: [2; 6],
            addresses: Vec::new(),
            host_name: String::new(),
            domain: String::new(),
            project: String::new(),
        })
    }

    fn update(revision: u64, whole: bool, ports: Vec<Arc<PortLocation>>, gone: &[u128]) -> PortLocations {
        let network = NetworkId::from_uuid(Uuid::from_u128(1));
        PortLocations {
            network,
            revision,
            is_complete: whole,
            ports,
            removed: gone.iter().copied().map(port).collect(),
        }
    }

    fn nodes(known: &RemotePorts) -> Vec<String> {
        known.locations.values().map(|location| location.node.to_string()).collect()
    }

    #[test]
    fn snapshot_is_restored_and_overridden_by_updates() {
        let mut cache = RemoteCache::default();
        cache.locations(&update(5, true, vec![location(1, "a"), location(2, "a")], &[]));
        cache.locations(&update(9, false, vec![location(1, "b")], &[]));
        let mut later = RemoteCache::from_snapshot(&cache.snapshot());
        assert_eq!(later.snapshot(), cache.snapshot());
        assert!(later.locations(&update(12, true, vec![location(2, "c")], &[])));
        assert_eq!(nodes(&later.networks[&update(1, true, vec![], &[]).network]), ["c"]);
    }

    #[test]
    fn locations_are_retained_after_leaving_a_network() {
        let mut cache = RemoteCache::default();
        let networks: Vec<NetworkId> =
            (0..=LEFT_MAX as u128 + 1).map(|it| NetworkId::from_uuid(Uuid::from_u128(it))).collect();
        for network in &networks {
            cache.locations(&PortLocations { network: *network, ..update(5, true, vec![location(1, "a")], &[]) });
            cache.leave(*network, |network| network == networks[1]);
        }
        let known = networks.iter().filter(|network| cache.location(**network, port(1)).is_some()).count();
        assert_eq!((known, cache.location(networks[0], port(1))), (networks.len() - 1, None), "one is needed again");
    }

    #[test]
    fn stale_port_update_is_ignored() {
        let mut known = RemotePorts::default();
        assert!(known.apply(&update(5, true, vec![location(1, "a"), location(2, "a")], &[])));
        assert!(known.apply(&update(9, false, vec![location(1, "b")], &[2])));
        assert!(!known.apply(&update(7, false, vec![location(1, "a"), location(2, "a")], &[])));
        assert_eq!(nodes(&known), ["b"]);
    }

    #[test]
    fn complete_update_removes_unlisted_ports() {
        let mut known = RemotePorts::default();
        known.apply(&update(5, true, vec![location(1, "a"), location(2, "a")], &[]));
        known.apply(&update(9, false, vec![location(3, "c")], &[]));
        assert!(known.apply(&update(8, true, vec![location(2, "a")], &[])), "port 1 is removed, port 3 is newer");
        assert_eq!(nodes(&known), ["a", "c"]);
        assert!(!known.apply(&update(6, false, vec![location(1, "a")], &[])), "older than the complete update");
        assert!(!known.apply(&update(6, true, vec![], &[])));
        assert_eq!(nodes(&known), ["a", "c"]);
    }

    #[test]
    fn first_empty_update_counts_as_a_change() {
        let mut known = RemotePorts::default();
        assert!(known.apply(&update(5, true, vec![], &[])));
        assert!(!known.apply(&update(6, true, vec![], &[])));
    }

    #[test]
    fn tombstones_are_bounded() {
        let mut known = RemotePorts::default();
        for number in 1..5000 {
            let revision = u64::try_from(number).unwrap();
            known.apply(&update(2 * revision, false, vec![location(number, "a")], &[]));
            known.apply(&update(2 * revision + 1, false, vec![], &[number]));
        }
        assert!(known.revisions.len() <= TOMBSTONES_MAX && known.locations.is_empty());
    }
}
