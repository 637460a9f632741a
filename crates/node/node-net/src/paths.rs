//! Probes the paths to the hosts that share networks with this one. A host's firewall or a switch may begin to drop all
//! packets, only large ones or only VXLAN at any time, and nothing else would report that.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{NetworkId, NetworkState, PortTable, Underlay, Watcher};
use parking_lot::Mutex;
use tokio::sync::Notify;
use world::{Mono, World};

use crate::error::NetError;
use crate::locations::Counts;
use crate::sys::off_thread;
use crate::tunnel::VXLAN_OVERHEAD;
use crate::{echo, netns, vxlan_probe};

/// The other host may learn of this one a little later.
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(3);
const REPROBE_INTERVAL: Duration = Duration::from_secs(15);
/// With many hosts, the interval grows to this much for each.
const INTERVAL_PER_HOST: Duration = Duration::from_millis(100);
/// A failure is reported after this many probes.
const TRIES: u32 = 3;
/// A packet size that passes any path.
const SMALL: u16 = 100;
/// The maximum number of hosts named in a report; further ones are only counted.
const NAMED_MAX: usize = 5;

/// The status of the path to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathStatus {
    /// Not known yet.
    Unknown,
    /// All packets pass.
    Open,
    /// Only packets smaller than this pass.
    MtuLimited(u16),
    /// The host's firewall drops VXLAN.
    Filtered,
    /// No packet passes.
    Blocked,
}

/// A host that shares a network with this one.
#[derive(Clone, Debug)]
struct PeerPath {
    endpoint: SocketAddr,
    /// Whether it must answer probes. Without encryption its firewall may legitimately drop them.
    is_encrypted: bool,
    /// The largest packet size sent to it.
    bytes: u16,
    status: PathStatus,
    tries: u32,
    due: Mono,
}

/// The hosts of one network.
#[derive(Default)]
struct NetworkHosts {
    locations: PortTable,
    hosts: Counts<Arc<str>>,
    /// The largest packet size sent to them.
    bytes: u16,
}

#[derive(Default)]
struct State {
    /// The newest one.
    underlay: Arc<Underlay>,
    networks: BTreeMap<NetworkId, NetworkHosts>,
    peers: BTreeMap<String, PeerPath>,
    watcher: Option<Arc<dyn Watcher>>,
}

impl State {
    /// No probe would find this: the kernel fragments echo requests, but not VXLAN over IPv6.
    fn describe_oversized_network(&self) -> Option<String> {
        let mtu = self.underlay.unencrypted_mtu.filter(|_| self.underlay.own.is_some_and(|own| own.is_ipv6()))?;
        let has_peer = |network: &NetworkHosts| network.hosts.keys().any(|host| self.peers.contains_key(&**host));
        let (id, _) = self.networks.iter().find(|(_, network)| network.bytes > mtu && has_peer(network))?;
        Some(format!(
            "network {id} loses its largest packets, which unencrypted IPv6 between hosts cannot carry: lower its MTU to {}, or \
             run `mainstay config unset network.encryption`",
            mtu.saturating_sub(VXLAN_OVERHEAD)
        ))
    }
}

/// The paths from this host to others.
#[derive(Default)]
pub(crate) struct Paths {
    state: Mutex<State>,
    changed: Notify,
    /// The namespace that the tunnel may be in.
    tunnel_namespace: String,
}

impl Paths {
    pub(crate) fn new(tunnel_namespace: String) -> Paths {
        Paths { tunnel_namespace, ..Paths::default() }
    }

    /// Starts probing, and notifies `watcher` of changes.
    pub(crate) fn watch(self: &Arc<Self>, world: &World, watcher: &Arc<dyn Watcher>) {
        let first = self.state.lock().watcher.replace(Arc::clone(watcher)).is_none();
        if first {
            world.spawn("paths to other hosts", run(Arc::downgrade(self), world.clone()));
        }
    }

    /// Registers the hosts that `network` is on.
    pub(crate) fn register(&self, now: Mono, network: &NetworkState) {
        let mut state = self.state.lock();
        let State { underlay, networks, peers, .. } = &mut *state;
        // Hosts that may need a new probe, each with a packet size.
        let mut candidates: Vec<(Arc<str>, u16)> = Vec::new();
        let mut changed = false;
        let described = &network.remote.underlay;
        if !described.peers.is_older_than(&underlay.peers) {
            for peer in described.peers.differences(&underlay.peers) {
                let endpoint = peer.now.map(|peer| peer.vxlan_endpoint);
                if peers.get(peer.name).is_some_and(|path| Some(path.endpoint) != endpoint) {
                    peers.remove(peer.name);
                    changed = true;
                }
                let shared = networks.values().filter(|network| network.hosts.contains(peer.name));
                candidates.extend(shared.map(|network| (peer.name.into(), network.bytes)));
            }
            *underlay = Arc::clone(described);
        }
        let (known, bytes) =
            (networks.entry(network.spec.id).or_default(), network.spec.mtu.saturating_add(VXLAN_OVERHEAD));
        let locations = network.remote.locations.clone().unwrap_or_default();
        let diff = locations.differences(&known.locations);
        diff.removed.into_iter().for_each(|location| known.hosts.remove(location.node));
        for location in diff.added {
            candidates.push((Arc::clone(&location.node), bytes));
            known.hosts.add(location.node);
        }
        if known.bytes != bytes {
            candidates.extend(known.hosts.keys().map(|host| (Arc::clone(host), bytes)));
        }
        (known.locations, known.bytes) = (locations, bytes);
        for (name, bytes) in candidates {
            let Some(peer) = underlay.peers.get(&name) else { continue };
            let path = peers.get(&*name);
            if path.is_some_and(|path| path.bytes >= bytes) {
                continue;
            }
            let fresh = PeerPath {
                endpoint: peer.vxlan_endpoint,
                is_encrypted: peer.tunnel.is_some(),
                bytes,
                status: path.map_or(PathStatus::Unknown, |path| path.status),
                tries: 0,
                due: now + FIRST_PROBE_DELAY,
            };
            peers.insert(name.to_string(), fresh);
            changed = true;
        }
        if changed {
            self.changed.notify_one();
        }
    }

    /// Forgets a network that was removed from this host.
    pub(crate) fn unregister(&self, network: NetworkId) {
        self.state.lock().networks.remove(&network);
    }

    /// Describes the paths that lose packets; `None`: no such path is known.
    pub(crate) fn describe(&self) -> Option<String> {
        let state = self.state.lock();
        let paths = state.peers.iter().filter_map(|(name, path)| path.problem(name));
        let problems: Vec<String> = state.describe_oversized_network().into_iter().chain(paths).collect();
        let more = problems.len().saturating_sub(NAMED_MAX);
        let rest = (more > 0).then(|| format!("and {more} more like these"));
        let parts: Vec<String> = problems.into_iter().take(NAMED_MAX).chain(rest).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// The next host to probe.
    fn next(&self) -> Option<(String, PeerPath)> {
        let state = self.state.lock();
        state.peers.iter().min_by_key(|(_, path)| path.due).map(|(name, path)| (name.clone(), path.clone()))
    }

    /// Forgets a host that no longer shares a network with this one, and so need not answer. Returns whether it did.
    fn forget_if_unrelated(&self, name: &str) -> bool {
        let mut state = self.state.lock();
        if state.networks.values().any(|network| network.hosts.contains(name)) {
            return false;
        }
        let problem = state.peers.remove(name).and_then(|path| path.problem(name));
        let watcher = problem.and(state.watcher.clone());
        drop(state);
        if let Some(watcher) = watcher {
            watcher.changed();
        }
        true
    }

    /// Records the result of a probe, and notifies the watcher if the report changes.
    fn record_probe(&self, now: Mono, name: &str, probed: &PeerPath, status: PathStatus) {
        let mut state = self.state.lock();
        let interval = REPROBE_INTERVAL.max(INTERVAL_PER_HOST * u32::try_from(state.peers.len()).unwrap_or(u32::MAX));
        let Some(path) = state.peers.get_mut(name).filter(|known| known.endpoint == probed.endpoint) else { return };
        let before = path.problem(name);
        path.tries = if status == PathStatus::Open { 0 } else { path.tries.saturating_add(1) };
        if status == PathStatus::Open || path.tries >= TRIES {
            path.status = status;
        }
        if path.bytes == probed.bytes {
            let delay = match path.tries {
                1..TRIES => FIRST_PROBE_DELAY,
                // A report should end soon after its repair.
                TRIES.. if path.problem(name).is_some() => interval / 3,
                _ => interval,
            };
            path.due = now + delay;
        }
        let watcher = if path.problem(name) == before { None } else { state.watcher.clone() };
        drop(state);
        if let Some(watcher) = watcher {
            watcher.changed();
        }
    }
}

impl PeerPath {
    /// Blocks for seconds if packets are lost.
    fn probe(&self, id: u16) -> PathStatus {
        // A packet that this host cannot send counts as lost.
        let passes = |bytes| echo::answers(self.endpoint.ip(), bytes, id).unwrap_or(false);
        let status = match () {
            () if passes(self.bytes) => PathStatus::Open,
            () if passes(SMALL) => return PathStatus::MtuLimited(self.bytes),
            () if self.is_encrypted => return PathStatus::Blocked,
            () => PathStatus::Blocked,
        };
        if vxlan_probe::is_filtered(self.endpoint, self.bytes).unwrap_or(false) { PathStatus::Filtered } else { status }
    }

    fn problem(&self, name: &str) -> Option<String> {
        match self.status {
            PathStatus::Unknown | PathStatus::Open => None,
            PathStatus::MtuLimited(bytes) => Some(format!("packets of {bytes} bytes are lost on the way to {name}")),
            PathStatus::Filtered => {
                let device = if self.is_encrypted { " on its WireGuard device" } else { "" };
                Some(format!("the firewall of {name} drops UDP port {}{device}", self.endpoint.port()))
            }
            PathStatus::Blocked if self.is_encrypted => Some(format!("nothing gets through to {name}")),
            PathStatus::Blocked => None,
        }
    }
}

async fn run(weak: Weak<Paths>, world: World) {
    let mut probe_id: u16 = 0;
    while let Some(paths) = weak.upgrade() {
        let Some((name, path)) = paths.next() else {
            paths.changed.notified().await;
            continue;
        };
        let now = world.now();
        if path.due > now {
            let _either = world.timeout(path.due.since(now), paths.changed.notified()).await;
            continue;
        }
        if paths.forget_if_unrelated(&name) {
            continue;
        }
        probe_id = probe_id.wrapping_add(1);
        let probed = path.clone();
        let namespace = Some(paths.tunnel_namespace.clone()).filter(|it| path.is_encrypted && netns::path(it).exists());
        let probe = move || netns::enter(namespace.as_deref(), || Ok(probed.probe(probe_id)));
        let status = off_thread("probe a host", move || probe().map_err(NetError::io("probe a host"))).await;
        paths.record_probe(world.now(), &name, &path, status.unwrap_or(PathStatus::Blocked));
    }
}

#[cfg(test)]
mod tests {
    use driver::{NetworkSpec, PortLocation, RemoteState, Underlay, underlay};

    use super::*;
    use crate::tests::{hosts, samples};

    fn network(mtu: u16, hosts: &[&str]) -> NetworkState {
        let location = |(number, host): (usize, &&str)| {
            let port = samples::port(1, u8::try_from(number).unwrap());
            PortLocation { node: (*host).into(), ..hosts::port_location(&port, 0) }
        };
        let endpoint = "192.0.2.7:5011".parse().unwrap();
        let tunnel = Some(underlay::Tunnel { key: "k".into(), endpoint });
        let peer = underlay::Peer { vxlan_endpoint: "[fd00::7]:5010".parse().unwrap(), tunnel };
        let peers = hosts.iter().map(|host| ((*host).to_owned(), peer.clone())).collect();
        let remote = RemoteState {
            underlay: Arc::new(Underlay { peers, ..Underlay::default() }),
            locations: Some(hosts.iter().enumerate().map(location).collect()),
            ..RemoteState::default()
        };
        let plain = samples::network(1);
        let spec = NetworkSpec { mtu, ..(*plain.spec).clone() };
        NetworkState { spec: Arc::new(spec), remote, ..plain }
    }

    fn probe_all(paths: &Paths, status: impl Fn(&str) -> PathStatus) {
        for _ in 0..TRIES {
            let hosts = paths.state.lock().peers.clone();
            hosts.iter().for_each(|(name, path)| paths.record_probe(Mono::START, name, path, status(name)));
        }
    }

    #[test]
    fn packet_loss_is_reported_until_it_clears() {
        let paths = Paths::default();
        paths.register(Mono::START, &network(1350, &["n2", "n3", "n4", "n5"]));
        assert_eq!((paths.describe(), paths.next().is_some()), (None, true));
        let lost = |name: &str| match name {
            "n2" => PathStatus::Open,
            "n3" => PathStatus::MtuLimited(1420),
            "n4" => PathStatus::Blocked,
            _ => PathStatus::Filtered,
        };
        probe_all(&paths, lost);
        let expected = "packets of 1420 bytes are lost on the way to n3; nothing gets through to n4; \
                        the firewall of n5 drops UDP port 5010 on its WireGuard device";
        assert_eq!(paths.describe().as_deref(), Some(expected));
        probe_all(&paths, |_| PathStatus::Open);
        let due = || paths.next().map(|(_, path)| path.due.since(Mono::START));
        assert_eq!((paths.describe(), due()), (None, Some(REPROBE_INTERVAL)));
        paths.register(Mono::START, &network(8850, &["n2", "n3", "n4", "n5"]));
        assert_eq!(due(), Some(FIRST_PROBE_DELAY), "a larger MTU triggers a new probe");
    }

    #[test]
    fn host_that_has_left_all_networks_is_forgotten() {
        let paths = Paths::default();
        let mut state = network(1350, &["n2", "n3"]);
        paths.register(Mono::START, &state);
        probe_all(&paths, |_| PathStatus::Blocked);
        state.remote.locations = network(1350, &["n2"]).remote.locations;
        paths.register(Mono::START, &state);
        assert_eq!(["n2", "n3"].map(|name| paths.forget_if_unrelated(name)), [false, true]);
        assert_eq!(paths.describe().as_deref(), Some("nothing gets through to n2"));
    }

    #[test]
    fn further_unreachable_hosts_are_counted() {
        let paths = Paths::default();
        let names: Vec<String> = (10..30).map(|number| format!("n{number}")).collect();
        paths.register(Mono::START, &network(1350, &names.iter().map(String::as_str).collect::<Vec<_>>()));
        probe_all(&paths, |_| PathStatus::Blocked);
        assert!(paths.describe().is_some_and(|parts| parts.ends_with("to n14; and 15 more like these")));
    }
}
