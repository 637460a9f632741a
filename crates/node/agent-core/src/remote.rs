//! The node's cache of other nodes: their endpoints, their indexes in routers, and the ports that its networks have on them.
//!
//! It is not in the log. After an agent restart the coordinators send it again; until then the driver leaves its
//! existing setup in place. After a host boot that setup is gone, and the last saved snapshot must suffice.
//!
//! Each network has one revision. A difference applies only to a copy that has reached its start; otherwise the node
//! reports that it is behind, and receives all ports.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use driver::{NetworkId, PortId, RemoteRouter};
use node_spec::location::RouterUpdates;
use node_spec::underlay::{PeerChanges, PeerTable};
use node_spec::{
    LocationTable, LocationUpdate, PortCount, PortLocation, RemoteState, RouterNodeTables, RouterState, Underlay,
    UpdateBase, VersionedState,
};

/// The number of networks that this node has left whose port locations it retains. A port may be added while the last
/// previous one is being removed. The coordinators then consider the node to have had the network throughout, and send
/// only changes.
const LEFT_MAX: usize = 64;

/// The usual sizes of a saved port, and of a saved peer or empty network.
const PORT_BYTES: usize = 64;
const ITEM_BYTES: usize = 128;

/// The ports of one network on other nodes.
#[derive(Clone, Debug, Default)]
struct RemotePorts {
    revision: u64,
    table: LocationTable,
    routers: RouterNodeTables,
    /// Whether it is from a saved snapshot of format 2. Differences then lack their base in `routers`.
    lacks_routers: bool,
}

impl RemotePorts {
    /// Whether the difference `update`, which starts at `since`, makes this copy current.
    fn is_base_of(&self, update: &LocationUpdate, since: u64) -> bool {
        !self.lacks_routers
            && self.revision >= since
            && update.summary().is_none_or(|summary| summary.matches(self.revision, self.table.ports(), &self.routers))
    }

    /// Returns whether anything changed.
    fn update_routers(&mut self, routers: &RouterUpdates) -> bool {
        self.lacks_routers = *routers == RouterUpdates::Absent;
        match routers {
            RouterUpdates::Complete(all) => self.routers.replace(all),
            RouterUpdates::Changed(changed) => self.routers.change(changed),
            RouterUpdates::Absent => self.routers.replace(&[]),
        }
    }
}

/// The remote state in one call of a coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteUpdate {
    /// The node's own endpoints.
    pub underlay: Option<Underlay>,
    /// Updates of ports on other nodes.
    pub locations: Vec<LocationUpdate>,
}

/// A snapshot of the cache, in the form in which coordinators send it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteSnapshot {
    /// The endpoints of the nodes.
    pub underlay: Underlay,
    /// All ports that this node's networks have on other nodes.
    pub locations: Vec<LocationUpdate>,
    /// The updates that were received afterwards, in order.
    pub later: Vec<RemoteUpdate>,
}

/// The effect of a [`RemoteUpdate`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RemoteChanges {
    /// Networks whose remote ports have changed.
    pub(crate) changed: Vec<NetworkId>,
    /// Networks whose differences start after the cached revision.
    pub(crate) behind: Vec<NetworkId>,
    pub(crate) peers: PeerChanges,
}

/// The cached state of other nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemoteCache {
    peers: PeerTable,
    /// The networks of which a complete update has arrived.
    networks: BTreeMap<NetworkId, RemotePorts>,
    /// Oldest first.
    left: VecDeque<NetworkId>,
}

impl RemoteCache {
    /// Restores the cache from a snapshot, for the networks that are still `needed`.
    pub(crate) fn from_snapshot(snapshot: &RemoteSnapshot, needed: impl Fn(NetworkId) -> bool) -> RemoteCache {
        let mut cache = RemoteCache { peers: PeerTable::new(snapshot.underlay.clone()), ..RemoteCache::default() };
        let later = snapshot.later.iter().map(|update| (&update.underlay, &update.locations));
        for (underlay, locations) in [(&None, &snapshot.locations)].into_iter().chain(later) {
            let locations = locations.iter().filter(|update| needed(update.network));
            cache.apply(underlay.clone(), locations);
        }
        cache
    }

    /// A snapshot of the whole cache, for persisting.
    pub(crate) fn snapshot(&self) -> RemoteSnapshot {
        let whole = |(network, known): (&NetworkId, &RemotePorts)| {
            let mut update = LocationUpdate::of_table(*network, known.revision, known.table.ports());
            update.routers = RouterUpdates::Complete(known.routers.to_updates());
            update
        };
        let (underlay, locations) = ((**self.peers.underlay()).clone(), self.networks.iter().map(whole).collect());
        RemoteSnapshot { underlay, locations, later: Vec::new() }
    }

    /// An estimate of the size of a saved snapshot.
    pub(crate) fn snapshot_bytes(&self) -> usize {
        let bytes = |known: &RemotePorts| known.table.ports().len() * PORT_BYTES + known.routers.packed_bytes();
        let networks: usize = self.networks.values().map(bytes).sum();
        networks + (self.networks.len() + self.peers.underlay().peers.iter().count()) * ITEM_BYTES
    }

    /// Applies the newer parts of an update.
    pub(crate) fn apply<'u>(
        &mut self,
        underlay: Option<Underlay>,
        locations: impl IntoIterator<Item = &'u LocationUpdate>,
    ) -> RemoteChanges {
        if let Some(underlay) = underlay {
            self.peers.set_underlay(underlay);
        }
        let mut changes = RemoteChanges::default();
        for update in locations {
            update.peers.iter().for_each(|peer| self.peers.describe(peer));
            let known = self.networks.get(&update.network);
            let cached = known.map(|known| known.revision);
            match (update.base, cached) {
                (UpdateBase::Since(_), Some(cached)) if cached >= update.revision => continue,
                (UpdateBase::Complete, Some(cached)) if cached > update.revision => continue,
                (UpdateBase::Since(since), _) if known.is_none_or(|known| !known.is_base_of(update, since)) => {
                    changes.behind.push(update.network);
                    continue;
                }
                (UpdateBase::Complete | UpdateBase::Since(_), _) => {}
            }
            let (known, peers) = (self.networks.entry(update.network).or_default(), &mut self.peers);
            known.revision = update.revision;
            let has_changed = known.table.apply(update, |node, count| match count {
                PortCount::Raised(ports) => peers.acquire(node, ports),
                PortCount::Lowered => peers.release(node),
            });
            if known.update_routers(&update.routers) || has_changed || cached.is_none() {
                changes.changed.push(update.network);
            }
        }
        changes.peers = self.peers.finish();
        changes
    }

    /// Notes the moment at which all `needed` networks have arrived, and so all peers. Returns whether that affects the
    /// tunnel.
    pub(crate) fn note_completion(&mut self, mut needed: impl Iterator<Item = NetworkId>) -> bool {
        if self.peers.is_complete() || !needed.all(|network| self.networks.contains_key(&network)) {
            return false;
        }
        self.peers.mark_complete();
        self.peers.finish().membership
    }

    /// The location of `port` of `network`, if known.
    pub(crate) fn location(&self, network: NetworkId, port: PortId) -> Option<PortLocation> {
        self.networks.get(&network)?.table.get(port)
    }

    /// Notes that this node has left `network`. The oldest such networks are forgotten, unless they are `needed` again.
    pub(crate) fn leave(&mut self, network: NetworkId, needed: impl Fn(NetworkId) -> bool) {
        self.left.retain(|left| *left != network);
        self.left.push_back(network);
        while self.left.len() > LEFT_MAX
            && let Some(oldest) = self.left.pop_front()
        {
            if !needed(oldest)
                && let Some(known) = self.networks.remove(&oldest)
            {
                // The next update drops the peers that are left without a port.
                known.table.ports().iter().for_each(|location| self.peers.release(&location.node));
            }
        }
    }

    /// The remote state of `network`, which `routers` connect.
    pub(crate) fn of<'r>(
        &self,
        network: NetworkId,
        routers: impl Iterator<Item = &'r VersionedState<RouterState>>,
    ) -> RemoteState {
        let ports = |network: &NetworkId| self.networks.get(network).map(|known| known.table.ports().clone());
        let remote_router = |router: &VersionedState<RouterState>| {
            let RouterState { id, networks, has_network_peers, .. } = &*router.value;
            let table = |network: &NetworkId| self.networks.get(network)?.routers.get(id).cloned();
            let nodes: Option<Vec<_>> = networks.iter().map(table).collect();
            // Locations without the router's nodes would make the driver remove its routes to them.
            let has_nodes = nodes.is_some() || !has_network_peers;
            let locations = if has_nodes { networks.iter().map(ports).collect() } else { None };
            (id.clone(), RemoteRouter { state: router.clone(), locations, nodes })
        };
        RemoteState {
            underlay: Arc::clone(self.peers.underlay()),
            locations: ports(&network),
            routers: routers.map(remote_router).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use node_spec::RouterNodeUpdate;
    use node_spec::UpdateBase::{Complete, Since};
    use world::ids::uuid::Uuid;

    use super::*;

    fn port(number: u128) -> PortId {
        PortId::from_uuid(Uuid::from_u128(number))
    }

    fn network(number: u128) -> NetworkId {
        NetworkId::from_uuid(Uuid::from_u128(number))
    }

    fn update(base: UpdateBase, revision: u64, ports: &[(u128, &str)], gone: &[u128]) -> LocationUpdate {
        let location = |(number, node): &(u128, &str)| PortLocation::minimal(port(*number), (*node).into(), [2; 6]);
        let ports: Vec<_> = ports.iter().map(location).collect();
        LocationUpdate::new(network(1), base, revision, &ports, &gone.iter().copied().map(port).collect::<Vec<_>>())
    }

    fn apply(cache: &mut RemoteCache, update: LocationUpdate) -> &'static str {
        let changes = cache.apply(None, [&update]);
        match (changes.changed.len(), changes.behind.len()) {
            (0, 0) => "same",
            (0, _) => "behind",
            _ => "changed",
        }
    }

    /// The nodes of the ports 1 to 3.
    fn nodes(cache: &RemoteCache) -> String {
        let node = |number| cache.location(network(1), port(number)).map_or("-".into(), |it| it.node.to_string());
        (1..=3).map(node).collect()
    }

    #[test]
    fn difference_needs_a_copy_that_has_reached_its_start() {
        let mut cache = RemoteCache::default();
        assert_eq!(apply(&mut cache, update(Since(3), 4, &[(1, "a")], &[])), "behind");
        assert_eq!(apply(&mut cache, update(Complete, 5, &[], &[])), "changed", "even without ports");
        assert_eq!(apply(&mut cache, update(Since(6), 7, &[(1, "a")], &[])), "behind");
        assert_eq!(apply(&mut cache, update(Since(5), 6, &[], &[])), "same");
        assert_eq!(apply(&mut cache, update(Since(6), 7, &[(1, "a")], &[])), "changed");
        assert_eq!(apply(&mut cache, update(Since(4), 9, &[(1, "a"), (2, "b")], &[3])), "changed");
        assert_eq!(nodes(&cache), "ab-");
    }

    #[test]
    fn stale_updates_are_ignored() {
        let mut cache = RemoteCache::default();
        apply(&mut cache, update(Complete, 5, &[(1, "a"), (2, "a")], &[]));
        assert_eq!(apply(&mut cache, update(Since(5), 9, &[(1, "b")], &[2])), "changed");
        for base in [Since(5), Complete] {
            assert_eq!(apply(&mut cache, update(base, 7, &[(1, "a"), (2, "a")], &[])), "same");
        }
        assert_eq!(nodes(&cache), "b--");
        assert_eq!(apply(&mut cache, update(Complete, 10, &[(3, "c")], &[])), "changed");
        assert_eq!(nodes(&cache), "--c");
    }

    #[test]
    fn snapshot_is_restored_with_later_updates() {
        let mut cache = RemoteCache::default();
        apply(&mut cache, update(Complete, 5, &[(1, "a"), (2, "a")], &[]));
        apply(&mut cache, update(Since(5), 9, &[(1, "b")], &[]));
        let mut snapshot = cache.snapshot();
        snapshot.later.push(RemoteUpdate { underlay: None, locations: vec![update(Since(9), 10, &[(3, "c")], &[2])] });
        assert_eq!(nodes(&RemoteCache::from_snapshot(&snapshot, |_| true)), "b-c");
        assert_eq!(nodes(&RemoteCache::from_snapshot(&snapshot, |_| false)), "---");
    }

    /// The peers that the driver gets for a router on the network; `None`: it keeps its setup.
    fn peers(cache: &RemoteCache, listed: Option<&str>) -> Option<String> {
        let state = RouterState {
            gateway_network: None,
            id: "r".to_owned(),
            segment: None,
            networks: vec![network(1)],
            node_index: Some(1),
            peers: listed.map(|node| (9, node.to_owned())).into_iter().collect(),
            has_network_peers: listed.is_none(),
            gateway: None,
            routes: Vec::new(),
            finders: BTreeMap::new(),
        };
        let router = cache.of(network(1), [&VersionedState::new(1, state)].into_iter()).routers.remove("r")?;
        router
            .locations
            .is_some()
            .then(|| router.peers().iter().map(|(at, node)| [at.to_string(), node.clone()].concat()).collect())
    }

    #[test]
    fn router_nodes_arrive_with_the_locations() {
        let with = |base, revision, routers: RouterUpdates| {
            let mut update = update(base, revision, &[], &[]);
            update.routers = routers;
            update
        };
        let nodes = |nodes: &[(u16, &str)]| vec![RouterNodeUpdate::new("r".to_owned(), nodes.iter().copied())];
        let changed = |since| with(Since(since), since + 1, RouterUpdates::Changed(nodes(&[(2, ""), (3, "b")])));
        let mut cache = RemoteCache::default();
        apply(&mut cache, with(Complete, 5, RouterUpdates::Absent));
        assert_eq!((peers(&cache, Some("x")).as_deref(), peers(&cache, None)), (Some("9x"), None));
        assert_eq!(apply(&mut cache, changed(5)), "behind", "a copy of format 2 is no base");

        let all = RouterUpdates::Complete(nodes(&[(1, "own"), (2, "a")]));
        assert_eq!(apply(&mut cache, with(Complete, 6, all)), "changed");
        assert_eq!(peers(&cache, None).as_deref(), Some("2a"));
        assert_eq!([6, 7].map(|since| apply(&mut cache, changed(since))), ["changed", "same"]);
        assert_eq!(peers(&cache, Some("x")).as_deref(), Some("3b"), "a list in a description may be outdated");

        let mut snapshot = cache.snapshot();
        let saved = snapshot.locations.remove(0).into_message();
        snapshot.locations.push(LocationUpdate::decode(saved, "own").unwrap());
        assert_eq!(peers(&RemoteCache::from_snapshot(&snapshot, |_| true), None).as_deref(), Some("3b"));
    }

    #[test]
    fn locations_are_retained_after_leaving_a_network() {
        let mut cache = RemoteCache::default();
        let networks: Vec<NetworkId> = (0..=LEFT_MAX as u128 + 1).map(network).collect();
        for network in &networks {
            let mut whole = update(Complete, 5, &[(1, "a")], &[]);
            whole.network = *network;
            apply(&mut cache, whole);
            cache.leave(*network, |network| network == networks[1]);
        }
        let known = networks.iter().filter(|network| cache.location(**network, port(1)).is_some()).count();
        assert_eq!((known, cache.location(networks[0], port(1))), (networks.len() - 1, None), "one is needed again");
    }
}
