//! Encryption between nodes: one WireGuard device, which carries all VXLAN traffic.
//!
//! The device is created on the host, where its UDP socket stays. Before its first use it moves into a namespace, which then
//! has the VXLAN socket and its [guard](crate::guard) too: the host's firewall neither filters them nor can flush their rules.
//! A device that has carried traffic on the host stays there until the next boot, since a move would interrupt its networks.
//!
//! The node's private key is created on the node and never written to disk; the cell distributes the public key.
//! An existing device with the right name is reused, regardless of its implementation (`wireguard-go` serves where the
//! kernel has none).

mod former_peers;
mod rotation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use driver::Underlay;
use driver::underlay::{Peer, Tunnel};
use ipnet::IpNet;
use parking_lot::Mutex;

use crate::error::NetError;
use crate::names::Tag;
use crate::rtnetlink::{self, Change, Link, LinkType, Route, RouteFilter, Setting, Verb};
use crate::sys::has_ipv6;
use crate::{devices, netns, programs};

/// The bytes that VXLAN over IPv6 adds to a packet.
pub(crate) const VXLAN_OVERHEAD: u16 = 70;
/// The MTU of the largest network. A router without interfaces has none of its own.
const NETWORK_MTU_MAX: u16 = 9000;
/// Peers per `wg` command.
const PEERS_PER_COMMAND: usize = 64;
/// How long a new key waits for the underlay that has it. A node without networks receives none.
const UNDERLAY_WAIT_MAX: Duration = Duration::from_secs(10);

/// An agent's WireGuard device.
#[derive(Default)]
pub(crate) struct Device {
    /// The configuration that this process last applied.
    applied: Mutex<Option<Arc<Underlay>>>,
    next_key: rotation::NextKey,
    former_peers: Mutex<former_peers::FormerPeers>,
}

/// The namespace of the device, unless it is on the host.
pub(crate) fn find_namespace(tag: &Tag) -> Option<String> {
    Some(tag.tunnel_namespace()).filter(|name| netns::path(name).exists())
}

/// The device, wherever it is.
pub(crate) fn find_link(tag: &Tag) -> Result<Option<Link>, NetError> {
    rtnetlink::link(find_namespace(tag).as_deref(), &tag.tunnel())
}

/// Moves the device into its namespace, unless it is there.
fn isolate(tag: &Tag) -> Result<(), NetError> {
    let namespace = tag.tunnel_namespace();
    let device = tag.tunnel();
    netns::ensure(&namespace)?;
    if rtnetlink::link(Some(&namespace), &device)?.is_none() {
        create_on_host(&device)?;
        rtnetlink::apply(None, &[Change::SetLink(&device, vec![Setting::Namespace(&namespace)])])?;
    }
    Ok(())
}

fn create_on_host(device: &str) -> Result<(), NetError> {
    if rtnetlink::link(None, device)?.is_some() {
        return Ok(());
    }
    rtnetlink::apply(None, &[Change::AddLink(device, Vec::new(), LinkType::WireGuard)])
}

/// The time of the last handshake with each other host, by its address inside the tunnel; 0: none.
#[cfg(test)]
pub(crate) fn list_handshakes(tag: &Tag) -> Result<BTreeMap<IpAddr, u64>, NetError> {
    let dump = wg(tag, &["show", &tag.tunnel(), "dump"], "")?;
    // Peer fields: key, preshared key, endpoint, allowed IPs, last handshake and counters.
    let of_peer = |line: &str| {
        let mut parts = line.split('\t').skip(3);
        Some((parts.next()?.split('/').next()?.parse().ok()?, parts.next()?.parse().ok()?))
    };
    Ok(dump.lines().skip(1).filter_map(of_peer).collect())
}

/// Removes the device.
pub(crate) fn remove(owns: impl Fn(&str) -> bool) -> Result<(), NetError> {
    let all = rtnetlink::links(None)?;
    let changes: Vec<_> = all.keys().filter(|name| owns(name)).map(|name| Change::DeleteLink(name)).collect();
    rtnetlink::apply(None, &changes)
}

impl Device {
    /// The node's public key, creating the device if needed. An error explains why encryption is unavailable on this node.
    pub(crate) fn read_key(&self, tag: &Tag) -> Result<String, NetError> {
        if !has_ipv6() {
            // Inside the tunnel, nodes have IPv6 addresses derived from their keys.
            return Err(NetError::Config("the kernel of this host has no IPv6".into()));
        }
        // A device that is being moved would be created twice.
        let _applied = self.applied.lock();
        let device = tag.tunnel();
        match find_namespace(tag) {
            Some(_) => isolate(tag)?,
            None => create_on_host(&device)?,
        }
        let known = wg(tag, &["show", &device, "public-key"], "")?;
        // An unset key is shown as all zeros in base64.
        if !matches!(known.trim(), "(none)" | "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=") {
            return Ok(known.trim().to_owned());
        }
        let private = wg(tag, &["genkey"], "")?;
        wg(tag, &["set", &device, "private-key", "/dev/stdin"], &private)?;
        Ok(wg(tag, &["show", &device, "public-key"], "")?.trim().to_owned())
    }

    /// Replaces the key. `report` sends the public key to the cell, and the result is the same key.
    pub(crate) fn replace_key(&self, tag: &Tag, report: impl FnOnce(&str)) -> Result<String, NetError> {
        let wait = if self.applied.lock().is_some() { UNDERLAY_WAIT_MAX } else { Duration::ZERO };
        self.next_key.rotate(tag, wait, report)
    }

    /// Returns whether `underlay` needs the device and it is down, which deletes its address and routes. The next
    /// `ensure` then configures it completely.
    pub(crate) fn invalidate_if_down(&self, tag: &Tag, underlay: &Underlay) -> Result<bool, NetError> {
        if underlay.own.and(underlay.tunnel_port).is_none() {
            return Ok(false);
        }
        let mut applied = self.applied.lock();
        let is_down = find_link(tag)?.is_some_and(|link| !link.up);
        if is_down {
            *applied = None;
        }
        Ok(is_down)
    }

    /// Raises the device's MTU until it carries the frames of a network with `network_mtu`. The kernel does not fragment
    /// VXLAN over IPv6, and would drop them. WireGuard's own packets are fragmented if the underlay needs that.
    pub(crate) fn raise_mtu(&self, tag: &Tag, underlay: &Underlay, network_mtu: u16) -> Result<(), NetError> {
        if underlay.own.and(underlay.tunnel_port).is_none() {
            return Ok(());
        }
        let needed = u32::from(network_mtu.min(NETWORK_MTU_MAX) + VXLAN_OVERHEAD);
        let device = tag.tunnel();
        // A concurrent network could lower it again.
        let _applied = self.applied.lock();
        if find_link(tag)?.is_some_and(|link| link.mtu < needed) {
            rtnetlink::apply(find_namespace(tag).as_deref(), &[Change::SetLink(&device, vec![Setting::Mtu(needed)])])?;
        }
        Ok(())
    }

    /// Sets the device's peers to those of `underlay`, if the underlay is encrypted. Networks are applied concurrently, so
    /// an earlier version may arrive later; it is ignored.
    pub(crate) fn ensure(&self, tag: &Tag, underlay: &Arc<Underlay>) -> Result<(), NetError> {
        let Some((own, port)) = underlay.own.zip(underlay.tunnel_port) else { return Ok(()) };
        let mut applied = self.applied.lock();
        let is_covered =
            |applied: &Arc<Underlay>| Arc::ptr_eq(applied, underlay) || underlay.peers.is_older_than(&applied.peers);
        if applied.as_ref().is_some_and(is_covered) {
            return Ok(());
        }
        let device = tag.tunnel();
        self.former_peers.lock().update(underlay);
        let transport = |it: &Underlay| (it.own, it.tunnel_port, it.tunnel_mtu, it.peers.is_complete());
        // After a failure the device's state is unknown, so it is read again.
        if let Some(before) = applied.take().filter(|before| transport(before) == transport(underlay))
            && update_peers(tag, &before, underlay).unwrap_or_else(|error| {
                tracing::info!(%error, "cannot update single WireGuard peers; setting all of them");
                false
            })
        {
            rotation::start_handshakes(tag, &self.former_peers.lock().take_returned());
            *applied = Some(Arc::clone(underlay));
            return Ok(());
        }
        // Only a device that was configured has the port.
        let is_unused = || wg(tag, &["show", &device, "listen-port"], "").map(|found| found.trim() != port.to_string());
        if find_namespace(tag).is_some() || (underlay.may_isolate_tunnel && is_unused()?) {
            isolate(tag)?;
        }
        let namespace = find_namespace(tag);
        let namespace = namespace.as_deref();
        let link = find_link(tag)?.unwrap_or_default();
        let address = IpNet::from(own.ip());
        // The address derives from the key, so another address shows that the cell has the next key.
        let has_new_key = !link.addresses.contains(&address) && self.next_key.install(tag)?;
        let stale = link.addresses.iter().filter(|known| **known != address);
        let mut changes: Vec<_> = stale.map(|known| Change::Address(Verb::Delete, &device, *known)).collect();
        if !link.addresses.contains(&address) {
            changes.push(Change::Address(Verb::Add, &device, address));
        }
        // It is never lowered: a network that this process has not applied yet may need it.
        let mtu = underlay.tunnel_mtu.map(u32::from).filter(|mtu| *mtu > link.mtu).map(Setting::Mtu);
        changes.push(Change::SetLink(&device, mtu.into_iter().chain([Setting::Up]).collect()));
        rtnetlink::apply(namespace, &changes)?;
        wg(tag, &["set", &device, "listen-port", &port.to_string()], "")?;
        let interrupted = self::peers(tag, underlay, has_new_key)?;
        let mut wanted: BTreeSet<IpNet> = underlay.peers.values().map(route_to).collect();
        let found = rtnetlink::routes(namespace, true, RouteFilter::StaticOn(&device))?;
        if !underlay.peers.is_complete() {
            wanted.extend(found.iter().map(|route| route.to));
        }
        rtnetlink::apply(namespace, &devices::direct_routes(&device, Verb::Add, &found, &wanted))?;
        let returned = self.former_peers.lock().take_returned();
        rotation::start_handshakes(tag, &[interrupted, returned].concat());
        *applied = Some(Arc::clone(underlay));
        Ok(())
    }
}

/// Applies the differences between two underlays with the same own endpoints. Returns false, without a change, if two
/// peers have shared a key or an address that one of them loses.
fn update_peers(tag: &Tag, before: &Underlay, now: &Underlay) -> Result<bool, NetError> {
    let device = tag.tunnel();
    let differences = now.peers.differences(&before.peers);
    let removed: Vec<&Peer> = differences.iter().filter_map(|difference| difference.before).collect();
    let added: Vec<&Peer> = differences.iter().filter_map(|difference| difference.now).collect();
    let addresses: BTreeSet<IpNet> = removed.iter().copied().map(route_to).collect();
    // The address derives from the key, so equal keys have equal addresses.
    if !addresses.is_empty() && now.peers.values().any(|peer| addresses.contains(&route_to(peer))) {
        return Ok(false);
    }
    let removals = removed.iter().filter_map(|peer| Some(removal(&peer.tunnel.as_ref()?.key)));
    let additions = added.iter().filter_map(|peer| {
        let Tunnel { key, endpoint } = peer.tunnel.as_ref()?;
        Some(addition(key, *endpoint, peer.vxlan_endpoint.ip()))
    });
    set_peers(tag, &removals.chain(additions).collect::<Vec<_>>())?;
    let route = |verb, to| Change::Route(verb, Route::new(to, Some(&device)));
    let stale = addresses.into_iter().map(|to| route(Verb::Delete, to));
    let routes: Vec<_> = stale.chain(added.iter().map(|peer| route(Verb::Replace, route_to(peer)))).collect();
    rtnetlink::apply(find_namespace(tag).as_deref(), &routes)?;
    let replaced = differences.iter().filter_map(|difference| difference.before.and(difference.now));
    rotation::start_handshakes(tag, &replaced.map(|peer| peer.vxlan_endpoint.ip()).collect::<Vec<_>>());
    Ok(true)
}

fn route_to(peer: &Peer) -> IpNet {
    IpNet::from(peer.vxlan_endpoint.ip())
}

/// Sets all peers. Returns the addresses of those whose traffic a new key has interrupted: their own, or this node's.
/// Peers that an earlier process has added stay until the underlay is complete, since guests may be using them.
fn peers(tag: &Tag, underlay: &Underlay, has_new_key: bool) -> Result<Vec<IpAddr>, NetError> {
    let tunnels = underlay.peers.values().filter_map(|peer| Some((peer.tunnel.as_ref()?, peer.vxlan_endpoint.ip())));
    let wanted: BTreeMap<&str, (SocketAddr, IpAddr)> =
        tunnels.map(|(Tunnel { key, endpoint }, address)| (&**key, (*endpoint, address))).collect();
    let dump = wg(tag, &["show", &tag.tunnel(), "dump"], "")?;
    // Peer fields: key, preshared key, endpoint, allowed IPs and counters. The first line is the device itself.
    let lines = dump.lines().skip(1).map(|line| line.split('\t'));
    let peers = lines.filter_map(|mut parts| Some((parts.next()?, (parts.nth(1)?.parse().ok(), parts.next()?))));
    let known: BTreeMap<&str, (Option<SocketAddr>, &str)> = peers.collect();
    let in_use = dump.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>()).filter_map(|fields| {
        let (endpoint, sent) = (fields.get(2)?.parse().ok()?, *fields.get(6)?);
        (sent != "0").then_some((endpoint, *fields.first()?))
    });
    let in_use: BTreeMap<SocketAddr, &str> = in_use.collect();
    let mut interrupted = Vec::new();
    let mut changes: Vec<Vec<String>> = Vec::new();
    if underlay.peers.is_complete() {
        changes.extend(known.keys().filter(|key| !wanted.contains_key(*key)).map(|key| removal(key)));
    }
    for (key, (endpoint, address)) in wanted {
        if in_use.get(&endpoint).is_some_and(|previous| has_new_key || *previous != key) {
            interrupted.push(address);
        }
        let allowed = IpNet::from(address).to_string();
        if known.get(key) != Some(&(Some(endpoint), &*allowed)) {
            changes.push(addition(key, endpoint, address));
        }
    }
    set_peers(tag, &changes)?;
    Ok(interrupted)
}

fn removal(key: &str) -> Vec<String> {
    ["peer", key, "remove"].map(str::to_owned).into()
}

fn addition(key: &str, endpoint: SocketAddr, address: IpAddr) -> Vec<String> {
    let (endpoint, allowed) = (endpoint.to_string(), IpNet::from(address).to_string());
    ["peer", key, "endpoint", &endpoint, "allowed-ips", &allowed].map(str::to_owned).into()
}

fn set_peers(tag: &Tag, changes: &[Vec<String>]) -> Result<(), NetError> {
    let device = tag.tunnel();
    for some in changes.chunks(PEERS_PER_COMMAND) {
        let arguments: Vec<&str> =
            ["set", &device].into_iter().chain(some.iter().flatten().map(String::as_str)).collect();
        wg(tag, &arguments, "")?;
    }
    Ok(())
}

fn wg(tag: &Tag, arguments: &[&str], input: &str) -> Result<String, NetError> {
    programs::run(find_namespace(tag).as_deref(), "wg", arguments, input)
}
