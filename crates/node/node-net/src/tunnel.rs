//! Encryption between nodes: one WireGuard device on the host, which carries all VXLAN traffic.
//!
//! The node's private key is created with the device and never leaves the kernel; the cell distributes the public key.
//! An existing device with the right name is reused, regardless of its implementation (`wireguard-go` serves where the
//! kernel has none).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use driver::Underlay;
use driver::underlay::Tunnel;
use parking_lot::Mutex;

use crate::error::NetError;
use crate::names::Tag;
use crate::sys::has_ipv6;
use crate::{programs, tools};

/// Peers per `wg` command.
const PEERS_PER_COMMAND: usize = 64;

/// An agent's WireGuard device, and the configuration that this process last applied.
#[derive(Default)]
pub(crate) struct Device(Mutex<Option<Arc<Underlay>>>);

/// The node's public key, creating the device if needed. An error explains why encryption is unavailable on this node.
pub(crate) fn key(tag: &Tag) -> Result<String, NetError> {
    if !has_ipv6() {
        // Inside the tunnel, nodes have IPv6 addresses derived from their keys.
        return Err(NetError::Config("the kernel of this host has no IPv6".into()));
    }
    let device = tag.tunnel();
    if tools::link(None, &device)?.is_none() {
        tools::ip(&["link", "add", "name", &device, "type", "wireguard"])?;
    }
    let known = wg(&["show", &device, "public-key"], "")?;
    // An unset key is shown as all zeros in base64.
    if !matches!(known.trim(), "(none)" | "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=") {
        return Ok(known.trim().to_owned());
    }
    let private = wg(&["genkey"], "")?;
    wg(&["set", &device, "private-key", "/dev/stdin"], &private)?;
    Ok(wg(&["show", &device, "public-key"], "")?.trim().to_owned())
}

/// The output of `wg show dump`: one line for the device and one per peer.
pub(crate) fn dump(tag: &Tag) -> Result<String, NetError> {
    wg(&["show", &tag.tunnel(), "dump"], "")
}

/// Removes the device.
pub(crate) fn remove(owns: impl Fn(&str) -> bool) -> Result<(), NetError> {
    let all = tools::links(None)?;
    let lines: Vec<String> =
        all.keys().filter(|name| owns(name)).map(|name| format!("link delete dev {name}")).collect();
    tools::ip_batch(None, &lines)
}

impl Device {
    /// Sets the device's peers to exactly those of `underlay`, if the underlay is encrypted.
    pub(crate) fn ensure(&self, tag: &Tag, underlay: &Arc<Underlay>) -> Result<(), NetError> {
        let Some((own, port)) = underlay.own.zip(underlay.tunnel_port) else { return Ok(()) };
        let mut applied = self.0.lock();
        if applied.as_ref().is_some_and(|applied| applied == underlay) {
            return Ok(());
        }
        *applied = None;
        let device = tag.tunnel();
        let link = tools::link(None, &device)?.unwrap_or_default();
        let address = (own.ip(), if own.is_ipv4() { 32 } else { 128 });
        let mut lines: Vec<String> = link
            .addresses
            .iter()
            .filter(|known| **known != address)
            .map(|(known, length)| format!("address delete {known}/{length} dev {device}"))
            .collect();
        if !link.addresses.contains(&address) {
            lines.push(format!("address add {}/{} dev {device}", address.0, address.1));
        }
        lines.push(format!("link set dev {device} up"));
        tools::ip_batch(None, &lines)?;
        wg(&["set", &device, "listen-port", &port.to_string()], "")?;
        self::peers(&device, underlay)?;
        let wanted: BTreeSet<String> =
            underlay.peers.values().map(|peer| peer.vxlan_endpoint.ip().to_string()).collect();
        let known = tools::routes(None, "-6", &["dev", &device, "proto", "static"])?;
        let known: BTreeSet<String> = known.into_iter().map(|route| route.dst).collect();
        let change = |verb, peer: &String| format!("route {verb} {peer} dev {device} proto static");
        let gone = known.difference(&wanted).map(|peer| change("delete", peer));
        let routes: Vec<String> = gone.chain(wanted.difference(&known).map(|peer| change("add", peer))).collect();
        tools::ip_batch(None, &routes)?;
        *applied = Some(Arc::clone(underlay));
        Ok(())
    }
}

fn peers(device: &str, underlay: &Underlay) -> Result<(), NetError> {
    let wanted: BTreeMap<&str, (SocketAddr, IpAddr)> = underlay
        .peers
        .values()
        .filter_map(|peer| {
            peer.tunnel.as_ref().map(|Tunnel { key, endpoint }| (&**key, (*endpoint, peer.vxlan_endpoint.ip())))
        })
        .collect();
    let dump = wg(&["show", device, "dump"], "")?;
    // Peer fields: key, preshared key, endpoint, allowed IPs and counters. The first line is the device itself.
    let known: BTreeMap<&str, (Option<SocketAddr>, &str)> = dump
        .lines()
        .skip(1)
        .filter_map(|line| {
            let mut parts = line.split('\t');
            let (key, endpoint, allowed) = (parts.next()?, parts.nth(1)?, parts.next()?);
            Some((key, (endpoint.parse().ok(), allowed)))
        })
        .collect();
    let mut changes: Vec<Vec<String>> = Vec::new();
    for key in known.keys().filter(|key| !wanted.contains_key(*key)) {
        changes.push(["peer", key, "remove"].map(str::to_owned).into());
    }
    for (key, (endpoint, address)) in wanted {
        let allowed = format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 });
        if known.get(key) != Some(&(Some(endpoint), &*allowed)) {
            let words = ["peer", key, "endpoint", &endpoint.to_string(), "allowed-ips", &allowed];
            changes.push(words.map(str::to_owned).into());
        }
    }
    for some in changes.chunks(PEERS_PER_COMMAND) {
        let words: Vec<&str> = ["set", device].into_iter().chain(some.iter().flatten().map(String::as_str)).collect();
        wg(&words, "")?;
    }
    Ok(())
}

fn wg(words: &[&str], input: &str) -> Result<String, NetError> {
    programs::run(None, "wg", words, input)
}
