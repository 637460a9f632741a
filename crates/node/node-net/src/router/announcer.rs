//! Announces the SNAT connections of local ports that need a redirect (`router/redirects.rs`).
//!
//! The kernel's table is the only record, so a restarted agent resumes from it. Announcements can be lost and redirects
//! expire, so a thread repeats them: quickly at first, and only while there are such connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use driver::connection::{CONNECTIONS_MAX, Connection};
use driver::{NetworkId, PortState, SharedVec};
use parking_lot::Mutex;
use socket2::Socket;

use super::Router;
use super::across::has_overlay;
use super::blocks::Blocks;
use super::outside::Uplink;
use super::redirects::{WITHDRAW, announcement, ttl_for};
use crate::names::{Mac, ROUTER_OVERLAY, router_node_mac};
use crate::netlink::conntrack::Conntrack;
use crate::netns;
use crate::sys::{frame_socket, in_namespace};
use crate::tracked::{Translation, snat_address};

/// The pause between rounds doubles from the first to the second, which is below the shortest lifetime of a redirect.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// Announcements are paced, so that they do not overflow a receiver's queue.
const BURST: usize = 128;
const BURST_PAUSE: Duration = Duration::from_millis(1);
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a router that announcements depend on.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Scope {
    namespace: String,
    router: String,
    address: Ipv4Addr,
    blocks: Blocks,
    node_index: u16,
    gateway_node: Option<u16>,
    /// The reachable nodes that may steer replies.
    peers: BTreeSet<u16>,
}

impl Scope {
    /// `None` if the router has no redirects, or no overlay to announce them on.
    pub(super) fn of(router: &Router<'_>, outside: Option<&Uplink<'_>>) -> Option<Scope> {
        let outside = outside.filter(|outside| outside.has_redirects && has_overlay(router))?;
        let gateway_node = outside.gateway.gateway_node;
        Some(Scope {
            namespace: router.namespace.to_owned(),
            router: router.state.id.clone(),
            address: snat_address(outside.gateway)?,
            blocks: outside.blocks,
            node_index: outside.node_index?,
            gateway_node,
            peers: outside.list_steering_nodes(),
        })
    }

    /// The node that receives a SNAT connection's replies without a redirect. `None` for other connections.
    fn default_receiver(&self, connection: &Connection) -> Option<u16> {
        let Translation::Source(address, port) = Translation::of(connection)? else { return None };
        self.blocks.owner(port).or(self.gateway_node).filter(|_| address == self.address)
    }
}

/// The state that an announcer shares with its thread.
#[derive(Default)]
struct SharedState {
    /// The local ports of the router's networks.
    ports: BTreeMap<NetworkId, SharedVec<Arc<PortState>>>,
    /// The fixed IPs whose connections the last round has announced.
    announced: BTreeSet<IpAddr>,
    /// Connections that have recently migrated here. If this node owns their port, an earlier redirect is withdrawn.
    arrived: Vec<Connection>,
}

/// The announcer of one router.
#[derive(Default)]
pub(super) struct Announcer {
    scope: Option<Scope>,
    shared: Arc<Mutex<SharedState>>,
    /// Dropping it ends the thread.
    thread: Option<Sender<()>>,
}

impl Announcer {
    pub(super) fn is_blank(&self) -> bool {
        self.scope.is_none() && self.shared.lock().ports.is_empty()
    }

    pub(super) fn set_scope(&mut self, scope: Option<Scope>) {
        if self.scope != scope {
            self.scope = scope;
            self.restart();
        }
    }

    pub(super) fn set_ports(&mut self, network: NetworkId, ports: &SharedVec<Arc<PortState>>) {
        let is_new = self.shared.lock().ports.insert(network, ports.clone()).is_none();
        if is_new {
            self.restart();
        }
    }

    pub(super) fn remove_network(&self, network: NetworkId) {
        self.shared.lock().ports.remove(&network);
    }

    /// Notes connections that have migrated to this node.
    pub(super) fn add(&mut self, connections: Vec<Connection>) {
        let earlier = std::mem::replace(&mut self.shared.lock().arrived, connections);
        self.shared.lock().arrived.extend(earlier.into_iter().take(CONNECTIONS_MAX));
        self.restart();
    }

    fn restart(&mut self) {
        self.thread = None;
        // A router without other nodes steers nothing. It may still hold the redirects to the node that a connection has left.
        let is_needed = |scope: &Scope| !scope.peers.is_empty() || !self.shared.lock().arrived.is_empty();
        let Some(scope) = self.scope.clone().filter(is_needed) else { return };
        let ((thread, stop), shared) = (mpsc::channel(), Arc::clone(&self.shared));
        match std::thread::Builder::new().name("snat-announcer".into()).spawn(move || run(&scope, &shared, &stop)) {
            Ok(_) => self.thread = Some(thread),
            Err(error) => tracing::warn!(%error, "cannot start announcing migrated SNAT connections"),
        }
    }
}

/// Waits, and returns whether the thread should continue.
fn continues(stop: &Receiver<()>, pause: Duration) -> bool {
    stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
}

fn run(scope: &Scope, shared: &Mutex<SharedState>, stop: &Receiver<()>) {
    let mut pause = PAUSE_MIN;
    loop {
        match round(scope, shared, stop) {
            Ok(0) => break,
            Ok(_) => {}
            // It was stopped during the round, and its devices may be deleted already.
            Err(_) if !continues(stop, Duration::ZERO) => break,
            Err(error) => tracing::warn!(router = scope.router, %error, "cannot announce migrated SNAT connections"),
        }
        // Only after a round that is later than the 15 seconds in which WireGuard replaces a dead session.
        if pause == PAUSE_MAX {
            shared.lock().arrived.clear();
        }
        if !continues(stop, pause) {
            break;
        }
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Sends each announcement once, and returns their number.
fn round(scope: &Scope, shared: &Mutex<SharedState>, stop: &Receiver<()>) -> io::Result<usize> {
    let path = netns::path(&scope.namespace);
    let table = in_namespace(&path, Conntrack::open)?;
    let (announcements, departed) = select(scope, table.dump()?, &mut shared.lock());
    departed.iter().try_for_each(|connection| table.delete(connection.protocol, connection.original))?;
    if announcements.is_empty() {
        return Ok(0);
    }
    let open = |device: &str| -> io::Result<Socket> {
        let socket = Socket::from(frame_socket(device, false)?);
        socket.set_nonblocking(false)?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok(socket)
    };
    let (mut overlay, mut loopback) = in_namespace(&path, || Ok((open(ROUTER_OVERLAY)?, open("lo")?)))?;
    let mac = |node_index| router_node_mac(&scope.router, ROUTER_OVERLAY, node_index);
    let (own, macs): (Mac, BTreeMap<u16, Mac>) =
        (mac(scope.node_index), scope.peers.iter().map(|peer| (*peer, mac(*peer))).collect());
    for burst in announcements.chunks(BURST) {
        for (connection, ttl) in burst {
            // This node may be the gateway node, or hold a redirect to an earlier node of the connection.
            loopback.write_all(&announcement(connection, *ttl, scope.node_index, (own, Mac([0; 6]))))?;
            let owner = scope.default_receiver(connection).filter(|owner| Some(*owner) != scope.gateway_node);
            for to in [scope.gateway_node, owner].iter().flatten().filter_map(|peer| macs.get(peer)) {
                // The next round repeats a packet that a full queue has dropped.
                let _dropped = overlay.write_all(&announcement(connection, *ttl, scope.node_index, (own, *to)));
            }
        }
        if !continues(stop, BURST_PAUSE) {
            break;
        }
    }
    Ok(announcements.len())
}

/// The connections to announce, each with its TTL, and the redirected connections of ports that have left this node.
fn select(
    scope: &Scope,
    tracked: Vec<Connection>,
    shared: &mut SharedState,
) -> (Vec<(Connection, u8)>, Vec<Connection>) {
    let addresses = shared.ports.values().flat_map(SharedVec::iter).flat_map(|port| &port.addresses);
    let local: BTreeSet<IpAddr> = addresses.map(ipnet::IpNet::addr).collect();
    let is_own = |connection: &Connection| scope.default_receiver(connection).map(|node| node == scope.node_index);
    let fixed = |connection: &Connection| connection.original.source.ip();
    let redirected = tracked.into_iter().filter(|connection| is_own(connection) == Some(false));
    let (current, mut departed): (Vec<_>, Vec<_>) =
        redirected.partition(|connection| local.contains(&fixed(connection)));
    departed.retain(|connection| shared.announced.contains(&fixed(connection)));
    shared.announced = current.iter().map(fixed).collect();
    // The owner of a port changes when the node that a connection has left also leaves the router.
    shared.arrived.retain(|it| is_own(it).is_some() && local.contains(&fixed(it)));
    let returned = shared.arrived.iter().filter(|it| is_own(it) == Some(true)).map(|it| (*it, WITHDRAW));
    let announcements = current.iter().map(|it| (*it, ttl_for(it))).chain(returned);
    (announcements.collect(), departed)
}
