//! Restricts which nodes may send VXLAN traffic of which network to this node: host rules in a separate nftables table.
//!
//! A node may send into a network only if it has ports there, and no node may use the MAC address of a port on another
//! node. So a compromised node reaches no network that it does not have, and cannot impersonate another node's guest.
//! The kernel's sets are compared and changed by element, so traffic never waits for this process, not even during its
//! start. Networks change concurrently, and each locks this table only while its own elements change.
//!
//! The table also answers [probes](crate::vxlan_probe).
//!
//! The host's ruleset belongs to its owner, who may flush it at any time. The table is then restored from memory.

pub(crate) mod events;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use driver::Underlay;
use parking_lot::Mutex;
use serde_json::Value;

use crate::error::NetError;
use crate::names::{Mac, Tag};
use crate::netlink::elements::{Change, Element};
use crate::netlink::octets;
use crate::nft;
use crate::vxlan_probe::Stage;

/// The VNI of a network or router.
pub(crate) type Segment = u32;

/// An element of one of the table's sets, without the VNI.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    /// This node may send into the network.
    Sender(IpAddr),
    /// This node may send from this MAC address.
    SenderMac(IpAddr, Mac),
    /// No other node may send from this MAC address.
    BoundMac(Mac),
}

/// The names are released, and stay for compatibility.
const SETS: [&str; 3] = ["senders", "stations", "placed"];

impl Entry {
    fn set(self) -> &'static str {
        match self {
            Entry::Sender(_) => "senders",
            Entry::SenderMac(..) => "stations",
            Entry::BoundMac(_) => "placed",
        }
    }

    fn element(self, segment: Segment) -> Element {
        let [_, network @ ..] = segment.to_be_bytes();
        match self {
            Entry::Sender(address) => Element::of(&[&octets(address), &network]),
            Entry::SenderMac(address, mac) => Element::of(&[&octets(address), &network, &mac.0]),
            Entry::BoundMac(mac) => Element::of(&[&network, &mac.0]),
        }
    }
}

type Entries = BTreeSet<Entry>;

/// The local VXLAN endpoint, and the only device on which its traffic may arrive, if restricted.
type VxlanEndpoint = (SocketAddr, Option<String>);

/// The entries of the table for one IP version.
#[derive(Debug)]
struct GuardTable {
    table: String,
    /// `None`: an earlier process wrote the chains, for an unknown address.
    vxlan_endpoint: Option<VxlanEndpoint>,
    segments: BTreeMap<Segment, Entries>,
    /// Whether the kernel's table may differ, after an error or a change by another program.
    is_suspect: bool,
}

impl GuardTable {
    /// Makes the kernel's table equal to this one. An intact table is only read.
    fn restore(&mut self) -> Result<(), NetError> {
        self.is_suspect = true;
        let mut found = read(self.table.clone())?;
        let Some(endpoint) = &self.vxlan_endpoint else {
            // Without a network, this process has nothing of its own in it.
            *self = found;
            return Ok(());
        };
        if nft::count_rules(&self.table)? != count_rules(endpoint) {
            tracing::warn!(table = self.table, "another program has removed the rules of the overlay; restoring them");
            // With empty sets they drop all frames, so there is no moment in which they accept too many.
            nft::apply(None, &chains(&self.table, endpoint))?;
        }
        let none = Entries::new();
        let segments: BTreeSet<Segment> = found.segments.keys().chain(self.segments.keys()).copied().collect();
        for segment in segments {
            found.replace(segment, self.segments.get(&segment).unwrap_or(&none))?;
        }
        self.is_suspect = false;
        Ok(())
    }

    /// Removes and adds these entries for `segment`.
    fn change(&mut self, segment: Segment, gone: &[Entry], new: &[Entry]) -> Result<(), NetError> {
        let mut change = Change::of(&self.table);
        for set in SETS {
            let element = |entry: &Entry| (entry.set() == set).then(|| entry.element(segment));
            change.delete(set, gone.iter().filter_map(element));
            change.add(set, new.iter().filter_map(element));
        }
        let applied = change.apply().inspect_err(|_| self.is_suspect = true);
        applied.map_err(NetError::io(format!("change the rules of the table {}", self.table)))?;
        let entries = self.segments.entry(segment).or_default();
        gone.iter().for_each(|entry| _ = entries.remove(entry));
        entries.extend(new);
        if entries.is_empty() {
            self.segments.remove(&segment);
        }
        Ok(())
    }

    /// Sets exactly these entries for `segment`.
    fn replace(&mut self, segment: Segment, wanted: &Entries) -> Result<(), NetError> {
        let none = Entries::new();
        let (gone, new) = difference(self.segments.get(&segment).unwrap_or(&none), wanted);
        self.change(segment, &gone, &new)
    }
}

/// The entries to remove and to add.
fn difference(had: &Entries, wanted: &Entries) -> (Vec<Entry>, Vec<Entry>) {
    (had.difference(wanted).copied().collect(), wanted.difference(had).copied().collect())
}

/// The entries for `senders`: node addresses, each with one of that node's MAC addresses.
fn entries(senders: impl Iterator<Item = (IpAddr, Option<Mac>)>) -> Entries {
    let of_sender = |(at, mac): (IpAddr, Option<Mac>)| {
        let source = mac.map(|mac| [Entry::SenderMac(at, mac), Entry::BoundMac(mac)]);
        [Entry::Sender(at)].into_iter().chain(source.into_iter().flatten())
    };
    senders.flat_map(of_sender).collect()
}

/// A node's VXLAN endpoint and, with encryption, the only device on which its traffic may arrive.
pub(crate) fn vxlan_endpoint(tag: &Tag, underlay: &Underlay) -> Option<VxlanEndpoint> {
    Some((underlay.own?, underlay.tunnel_port.map(|_| tag.tunnel())))
}

/// The rules of one agent. It adopts the kernel's entries at first, since guests are using them.
#[derive(Default)]
pub(crate) struct Guard(Mutex<Option<GuardTable>>);

impl Guard {
    /// Allows exactly `senders` to send into `segment`, each from its own MAC addresses.
    pub(crate) fn allow(
        &self,
        tag: &Tag,
        vxlan_endpoint: VxlanEndpoint,
        segment: Segment,
        senders: impl Iterator<Item = (IpAddr, Option<Mac>)>,
    ) -> Result<(), NetError> {
        let wanted = entries(senders);
        let mut cached = self.0.lock();
        let ipv6 = vxlan_endpoint.0.is_ipv6();
        if cached.as_ref().is_none_or(|known| known.table != tag.host_table(ipv6)) {
            // Each IP version has its own table; the other version's table would drop traffic that this one accepts.
            let other = tag.host_table(!ipv6);
            remove(|table| table == other)?;
        }
        let known = load(&mut cached, tag.host_table(ipv6))?;
        if known.vxlan_endpoint.as_ref() != Some(&vxlan_endpoint) {
            nft::apply(None, &chains(&known.table, &vxlan_endpoint))?;
            known.vxlan_endpoint = Some(vxlan_endpoint);
        }
        known.replace(segment, &wanted)
    }

    /// Applies the difference between the senders `before` and `now` for `segment`. False: the kernel's state is
    /// unknown, or something else has changed.
    pub(crate) fn update(
        &self,
        vxlan_endpoint: &VxlanEndpoint,
        segment: Segment,
        before: impl Iterator<Item = (IpAddr, Option<Mac>)>,
        now: impl Iterator<Item = (IpAddr, Option<Mac>)>,
    ) -> Result<bool, NetError> {
        let (gone, new) = difference(&entries(before), &entries(now));
        let mut cached = self.0.lock();
        let is_current =
            |known: &&mut GuardTable| !known.is_suspect && known.vxlan_endpoint.as_ref() == Some(vxlan_endpoint);
        let Some(known) = cached.as_mut().filter(is_current) else { return Ok(false) };
        known.change(segment, &gone, &new)?;
        Ok(true)
    }

    /// Blocks all senders into `segment`, whose device used this IP version.
    pub(crate) fn close(&self, tag: &Tag, ipv6: bool, segment: Segment) -> Result<(), NetError> {
        load(&mut self.0.lock(), tag.host_table(ipv6))?.replace(segment, &Entries::new())
    }

    /// Restores the table, which another program may have changed.
    fn restore(&self) -> Result<(), NetError> {
        self.0.lock().as_mut().map_or(Ok(()), GuardTable::restore)
    }
}

/// The table with this name, as it is in the kernel.
fn load(cached: &mut Option<GuardTable>, table: String) -> Result<&mut GuardTable, NetError> {
    let known = match cached.take().filter(|known| known.table == table) {
        Some(known) => cached.insert(known),
        None => cached.insert(read(table)?),
    };
    if known.is_suspect {
        known.restore()?;
    }
    Ok(known)
}

/// Removes the rules of the agents of a cell.
pub(crate) fn remove(owns: impl Fn(&str) -> bool) -> Result<(), NetError> {
    let tables: Vec<String> = nft::tables_of_host()?.into_iter().filter(|table| owns(table)).collect();
    let lines: Vec<String> = tables.iter().map(|table| format!("delete table inet {table}\n")).collect();
    if lines.is_empty() { Ok(()) } else { nft::apply(None, &lines.concat()) }
}

/// Reads the table that an earlier process installed.
fn read(table: String) -> Result<GuardTable, NetError> {
    let mut known = GuardTable { table, vxlan_endpoint: None, segments: BTreeMap::new(), is_suspect: false };
    if !nft::tables_of_host()?.contains(&known.table) {
        return Ok(known);
    }
    for set in SETS {
        for element in nft::elements(&known.table, set)? {
            if let Some((segment, entry)) = entry(&element) {
                known.segments.entry(segment).or_default().insert(entry);
            }
        }
    }
    Ok(known)
}

/// Parses an element as `nft` shows it.
fn entry(element: &[Value]) -> Option<(Segment, Entry)> {
    let address = |value: &Value| value.as_str()?.parse().ok();
    let segment = |value: &Value| value.as_u64()?.try_into().ok();
    let mac = |value: &Value| {
        let [.., a, b, c, d, e, f] = value.as_u64()?.to_be_bytes();
        Some(Mac([a, b, c, d, e, f]))
    };
    match element {
        [at, network, source] => Some((segment(network)?, Entry::SenderMac(address(at)?, mac(source)?))),
        [first, second] if first.is_string() => Some((segment(second)?, Entry::Sender(address(first)?))),
        [first, second] => Some((segment(first)?, Entry::BoundMac(mac(second)?))),
        _ => None,
    }
}

/// The VNI in a VXLAN packet, and the source MAC address of the inner frame.
const SEGMENT: &str = "@th,96,24";
const SENDER: &str = "@th,176,48";
/// The VNI with the reserved byte behind it, which is 0 in every frame.
const PROBE: &str = "@th,96,32";
/// No firewall rejects with this code by default.
const ANSWER: &str = "reject with icmpx type no-route";

/// The number of rules that [`chains`] writes.
fn count_rules((_, tunnel): &VxlanEndpoint) -> usize {
    8 + usize::from(tunnel.is_some())
}

/// The script that creates the table and rewrites its chains. The sets keep their elements.
fn chains(table: &str, (own, tunnel): &VxlanEndpoint) -> String {
    let (family, port) = (if own.is_ipv4() { "ip" } else { "ip6" }, own.port());
    let guarded = tunnel.iter().map(|tunnel| format!("iifname != {tunnel} udp dport {port} drop\n    "));
    let guarded: String = guarded.collect();
    let before = Stage::BeforeFirewall as u8;
    let behind = Stage::BehindFirewall as u8;
    format!(
        "table inet {table} {{
  set senders {{ typeof {family} saddr . {SEGMENT}; }}
  set stations {{ typeof {family} saddr . {SEGMENT} . {SENDER}; }}
  set placed {{ typeof {SEGMENT} . {SENDER}; }}
  chain frames {{ }}
  chain arriving {{ type filter hook input priority -200; policy accept; }}
  chain admitted {{ type filter hook input priority 10000; policy accept; }}
}}
flush chain inet {table} admitted
flush chain inet {table} arriving
flush chain inet {table} frames
table inet {table} {{
  chain frames {{
    {PROBE} {before} {ANSWER}
    {PROBE} {behind} accept
    {family} saddr . {SEGMENT} != @senders drop
    {family} saddr . {SEGMENT} . {SENDER} @stations accept
    {SEGMENT} . {SENDER} @placed drop
    accept
  }}
  chain arriving {{
    {guarded}udp dport {port} goto frames
  }}
  chain admitted {{
    udp dport {port} {PROBE} {behind} {ANSWER}
  }}
}}
"
    )
}
