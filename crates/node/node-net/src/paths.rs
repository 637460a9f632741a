//! Probes the paths to the hosts that share networks with this one: at first contact, when replies stop, and repeatedly
//! while packets are lost. A host's firewall or a switch may drop all packets, or only large ones, and nothing else
//! would report that.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{NetworkId, NetworkState, PortTable, Underlay, Watcher};
use parking_lot::Mutex;
use tokio::sync::Notify;
use world::{Mono, World};

use crate::locations::Counts;
use crate::sys::off_thread;
use crate::tunnel::{self, Traffic, VXLAN_OVERHEAD};
use crate::{NodeNet, echo};

/// The other host may learn of this one a little later.
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(3);
const REPROBE_INTERVAL: Duration = Duration::from_secs(30);
/// How often traffic counters are checked for unanswered traffic. The check sends nothing.
const TRAFFIC_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum lifetime of WireGuard session keys.
const KEY_LIFETIME: Duration = Duration::from_secs(180);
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
    /// No packet passes.
    Blocked,
}

/// A host that shares a network with this one.
#[derive(Clone, Debug)]
struct PeerPath {
    address: IpAddr,
    /// Whether it must answer probes. Without encryption its firewall may legitimately drop them.
    is_encrypted: bool,
    /// The largest packet size sent to it.
    bytes: u16,
    status: PathStatus,
    tries: u32,
    due: Option<Mono>,
    traffic: Traffic,
    /// When a WireGuard handshake with it was last observed.
    last_handshake: Mono,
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

/// The paths from this host to others.
#[derive(Default)]
pub(crate) struct Paths {
    state: Mutex<State>,
    changed: Notify,
}

impl Paths {
    /// Starts probing, and notifies `watcher` of changes.
    pub(crate) fn watch(self: &Arc<Self>, world: &World, node: &Arc<NodeNet>, watcher: &Arc<dyn Watcher>) {
        let first = self.state.lock().watcher.replace(Arc::clone(watcher)).is_none();
        if first {
            let (paths, node, world) = (Arc::downgrade(self), Arc::downgrade(node), world.clone());
            world.clone().spawn("paths to other hosts", async move { run(paths, node, world).await });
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
                let address = peer.now.map(|peer| peer.vxlan_endpoint.ip());
                if peers.get(peer.name).is_some_and(|path| Some(path.address) != address) {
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
                address: peer.vxlan_endpoint.ip(),
                is_encrypted: peer.tunnel.is_some(),
                bytes,
                status: path.map_or(PathStatus::Unknown, |path| path.status),
                tries: 0,
                due: Some(now + FIRST_PROBE_DELAY),
                traffic: Traffic::default(),
                last_handshake: now,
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
        let problems: Vec<String> = state.peers.iter().filter_map(|(name, path)| path.problem(name)).collect();
        let more = problems.len().saturating_sub(NAMED_MAX);
        let rest = (more > 0).then(|| format!("and {more} more like these"));
        let parts: Vec<String> = problems.into_iter().take(NAMED_MAX).chain(rest).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Schedules a probe of each host that was sent traffic since the last check and seems not to have received it: it
    /// sent nothing back, or only handshake initiations.
    fn compare(&self, now: Mono, counted: &BTreeMap<IpAddr, Traffic>) {
        for path in self.state.lock().peers.values_mut() {
            let Some(traffic) = counted.get(&path.address).copied() else { continue };
            let before = std::mem::replace(&mut path.traffic, traffic);
            if traffic.last_handshake != before.last_handshake {
                path.last_handshake = now;
            }
            let is_silent = traffic.received == before.received || now.since(path.last_handshake) > KEY_LIFETIME;
            if traffic.sent > before.sent && is_silent {
                path.due = path.due.or(Some(now));
            }
        }
    }

    /// Whether any host has traffic counters.
    fn has_counters(&self) -> bool {
        self.state.lock().peers.values().any(|path| path.is_encrypted)
    }

    /// The next host to probe, and when.
    fn next(&self) -> Option<(Mono, String, PeerPath)> {
        let state = self.state.lock();
        let due = state.peers.iter().filter_map(|(name, path)| Some((path.due?, name, path)));
        due.min_by_key(|(due, ..)| *due).map(|(due, name, path)| (due, name.clone(), path.clone()))
    }

    /// Records the result of a probe, and notifies the watcher if the report changes.
    fn record_probe(&self, now: Mono, name: &str, probed: &PeerPath, status: PathStatus) {
        let mut state = self.state.lock();
        let Some(path) = state.peers.get_mut(name).filter(|known| known.address == probed.address) else { return };
        let before = path.problem(name);
        path.tries = if status == PathStatus::Open { 0 } else { path.tries + 1 };
        if status == PathStatus::Open || path.tries >= TRIES {
            path.status = status;
        }
        if path.bytes == probed.bytes {
            path.due = (status != PathStatus::Open)
                .then_some(now + if path.tries < TRIES { FIRST_PROBE_DELAY } else { REPROBE_INTERVAL });
        }
        let watcher = if path.problem(name) == before { None } else { state.watcher.clone() };
        drop(state);
        if let Some(watcher) = watcher {
            watcher.changed();
        }
    }
}

impl PeerPath {
    fn problem(&self, name: &str) -> Option<String> {
        match self.status {
            PathStatus::Unknown | PathStatus::Open => None,
            PathStatus::MtuLimited(bytes) => Some(format!("packets of {bytes} bytes are lost on the way to {name}")),
            PathStatus::Blocked if self.is_encrypted => Some(format!("nothing gets through to {name}")),
            PathStatus::Blocked => None,
        }
    }
}

/// Must not keep `node` alive: a dropped driver releases the ports of its networks' services.
async fn run(weak: Weak<Paths>, node: Weak<NodeNet>, world: World) {
    let mut probe_id: u16 = 0;
    let mut next_check = world.now() + TRAFFIC_CHECK_INTERVAL;
    while let Some(paths) = weak.upgrade() {
        let now = world.now();
        if now >= next_check {
            next_check = now + TRAFFIC_CHECK_INTERVAL;
            let Some(node) = node.upgrade() else { return };
            match off_thread("count traffic", move || tunnel::traffic(node.tag())).await {
                Ok(counted) => paths.compare(now, &counted),
                Err(error) => tracing::debug!(%error, "the traffic with other hosts cannot be counted"),
            }
        }
        let next = paths.next();
        let Some((_, name, path)) = next.as_ref().filter(|(due, ..)| *due <= now) else {
            let check = paths.has_counters().then_some(next_check);
            let wake = next.iter().map(|(due, ..)| *due).chain(check).min();
            match wake {
                Some(wake) => drop(world.timeout(wake.since(now), paths.changed.notified()).await),
                None => paths.changed.notified().await,
            }
            continue;
        };
        probe_id = probe_id.wrapping_add(1);
        let (address, bytes) = (path.address, path.bytes);
        let probed = off_thread("probe a host", move || Ok(status(address, bytes, probe_id))).await;
        paths.record_probe(world.now(), name, path, probed.unwrap_or(PathStatus::Blocked));
    }
}

fn status(address: IpAddr, bytes: u16, id: u16) -> PathStatus {
    // A packet that this host cannot send counts as lost.
    let passes = |bytes| echo::answers(address, bytes, id).unwrap_or(false);
    match () {
        () if passes(bytes) => PathStatus::Open,
        () if passes(SMALL) => PathStatus::MtuLimited(bytes),
        () => PathStatus::Blocked,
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
        paths.register(Mono::START, &network(1350, &["n2", "n3", "n4"]));
        assert_eq!((paths.describe(), paths.next().is_some()), (None, true));
        let lost = |name: &str| match name {
            "n2" => PathStatus::Open,
            "n3" => PathStatus::MtuLimited(1420),
            _ => PathStatus::Blocked,
        };
        probe_all(&paths, lost);
        let expected = "packets of 1420 bytes are lost on the way to n3; nothing gets through to n4";
        assert_eq!(paths.describe().as_deref(), Some(expected));
        probe_all(&paths, |_| PathStatus::Open);
        assert_eq!((paths.describe(), paths.next().is_none()), (None, true), "all are open, and probing has stopped");
        paths.register(Mono::START, &network(8850, &["n2", "n3", "n4"]));
        assert!(paths.next().is_some(), "a larger MTU triggers a new probe");
    }

    #[test]
    fn silent_host_is_probed_again() {
        let paths = Paths::default();
        paths.register(Mono::START, &network(1350, &["n2"]));
        probe_all(&paths, |_| PathStatus::Open);
        let count = |seconds, handshake, sent, received| {
            let traffic = Traffic { received, sent, last_handshake: handshake };
            let now = Mono::START + Duration::from_secs(seconds);
            paths.compare(now, &[("fd00::7".parse().unwrap(), traffic)].into());
            let is_probed = paths.next().is_some();
            probe_all(&paths, |_| PathStatus::Open);
            is_probed
        };
        let counted = [count(30, 7, 10, 10), count(60, 7, 10, 10), count(90, 7, 20, 11), count(120, 7, 30, 11)];
        assert_eq!(counted, [false, false, false, true]);
        // The peer initiates handshakes, and does not receive the responses.
        assert_eq!([count(200, 7, 40, 12), count(230, 7, 50, 13), count(260, 8, 60, 14)], [false, true, false]);
        assert!(!count(600, 8, 60, 14), "nothing was sent");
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
