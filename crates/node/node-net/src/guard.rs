//! Restricts which nodes may send VXLAN traffic of which network to this node: an nftables table beside the VXLAN socket.
//!
//! A node may send into a network only if it has ports there, and no node may use the MAC address of a port on another
//! node. So a compromised node reaches no network that it does not have, and cannot impersonate another node's guest.
//! The kernel's sets are compared and changed by element, so traffic never waits for this process, not even during its
//! start. Networks change concurrently, and each locks this table only while its own elements change.
//!
//! The table also answers [probes](crate::vxlan_probe).
//!
//! With encryption it is in the [tunnel's](crate::tunnel) namespace. Otherwise it is in the host's ruleset, whose owner may flush
//! that at any time; it is then restored from memory.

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
use crate::vxlan_probe::Stage;
use crate::{netns, nft, tunnel};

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

/// This node's VXLAN socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VxlanEndpoint {
    pub(crate) address: SocketAddr,
    /// With encryption, the only device on which its traffic may arrive.
    tunnel: Option<String>,
    /// `None`: it is on the host.
    pub(crate) namespace: Option<String>,
}

/// The entries of the table for one IP version.
#[derive(Debug)]
struct GuardTable {
    table: String,
    namespace: Option<String>,
    /// `None`: an earlier process wrote the chains, for an unknown address.
    vxlan_endpoint: Option<VxlanEndpoint>,
    /// The chains as `nft` has listed them after they were written; `None`: they must be written again.
    listing: Option<String>,
    segments: BTreeMap<Segment, Entries>,
    /// Whether the kernel's table may differ, after an error or a change by another program.
    is_suspect: bool,
}

impl GuardTable {
    fn write_chains(&mut self, endpoint: VxlanEndpoint) -> Result<(), NetError> {
        nft::apply(self.namespace.as_deref(), &chains(&self.table, &endpoint))?;
        self.listing = Some(nft::list_rules(self.namespace.as_deref(), &self.table)?);
        self.vxlan_endpoint = Some(endpoint);
        Ok(())
    }

    /// Makes the kernel's table equal to this one. An intact table is only read.
    fn restore(&mut self) -> Result<(), NetError> {
        self.is_suspect = true;
        let mut found = read(self.namespace.clone(), self.table.clone())?;
        let Some(endpoint) = self.vxlan_endpoint.clone() else {
            // Without a network, this process has nothing of its own in it.
            *self = found;
            return Ok(());
        };
        let listing = nft::list_rules(self.namespace.as_deref(), &self.table).ok();
        if listing.is_none() || listing != self.listing {
            tracing::warn!(table = self.table, "another program has changed the rules of the overlay; restoring them");
            // With empty sets they drop all frames, so there is no moment in which they accept too many.
            self.write_chains(endpoint)?;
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
        let applied =
            netns::enter(self.namespace.as_deref(), || change.apply()).inspect_err(|_| self.is_suspect = true);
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

/// A node's VXLAN endpoint. The tunnel must have been set up for `underlay`.
pub(crate) fn vxlan_endpoint(tag: &Tag, underlay: &Underlay) -> Option<VxlanEndpoint> {
    Some(VxlanEndpoint {
        address: underlay.own?,
        tunnel: underlay.tunnel_port.map(|_| tag.tunnel()),
        namespace: underlay.tunnel_port.and_then(|_| tunnel::find_namespace(tag)),
    })
}

/// The rules of one agent. It adopts the kernel's entries at first, since guests are using them.
#[derive(Default)]
pub(crate) struct Guard {
    table: Mutex<Option<GuardTable>>,
    /// Why the last restore has failed.
    failure: Mutex<Option<String>>,
}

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
        let mut cached = self.table.lock();
        let table = tag.host_table(vxlan_endpoint.address.is_ipv6());
        let namespace = vxlan_endpoint.namespace.clone();
        if cached.as_ref().is_none_or(|known| known.table != table || known.namespace != namespace) {
            // A table of the other IP version would drop traffic that this one accepts, and one elsewhere is outdated.
            let is_own = |name: &str| [false, true].into_iter().any(|ipv6| name == tag.host_table(ipv6));
            for location in BTreeSet::from([None, tunnel::find_namespace(tag)]) {
                remove(location.as_deref(), |name| is_own(name) && (name != table || location != namespace))?;
            }
            *cached = Some(read(namespace, table)?);
        }
        let known = cached.as_mut().expect("it was read above");
        if known.is_suspect {
            known.restore()?;
        }
        if known.vxlan_endpoint.as_ref() != Some(&vxlan_endpoint) {
            known.write_chains(vxlan_endpoint)?;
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
        let mut cached = self.table.lock();
        let is_current =
            |known: &&mut GuardTable| !known.is_suspect && known.vxlan_endpoint.as_ref() == Some(vxlan_endpoint);
        let Some(known) = cached.as_mut().filter(is_current) else { return Ok(false) };
        known.change(segment, &gone, &new)?;
        Ok(true)
    }

    /// Blocks all senders into `segment`, whose device used this IP version.
    pub(crate) fn close(&self, tag: &Tag, ipv6: bool, segment: Segment) -> Result<(), NetError> {
        let table = tag.host_table(ipv6);
        let mut cached = self.table.lock();
        if cached.is_none() {
            let isolated = tunnel::find_namespace(tag);
            let is_isolated = isolated.is_some() && nft::tables(isolated.as_deref())?.contains(&table);
            *cached = Some(read(isolated.filter(|_| is_isolated), table.clone())?);
        }
        // The table of the other IP version was removed.
        let Some(known) = cached.as_mut().filter(|known| known.table == table) else { return Ok(()) };
        if known.is_suspect {
            known.restore()?;
        }
        known.replace(segment, &Entries::new())
    }

    /// Restores the table, which another program may have changed. If that `has_replaced` it, as from a saved ruleset, the
    /// last listing may already be of the replacement.
    fn restore(&self, has_replaced: bool) -> Result<(), NetError> {
        let mut cached = self.table.lock();
        let Some(known) = cached.as_mut().filter(|known| known.namespace.is_none()) else { return Ok(()) };
        if has_replaced {
            known.listing = None;
        }
        let restored = known.restore();
        *self.failure.lock() = restored.as_ref().err().map(ToString::to_string);
        restored
    }

    /// Describes a table that cannot be restored.
    pub(crate) fn describe_problem(&self) -> Option<String> {
        let failure = self.failure.lock().clone()?;
        Some(format!("the rules that restrict VXLAN's senders were removed, and cannot be restored: {failure}"))
    }
}

/// Removes the tables of agents.
pub(crate) fn remove(namespace: Option<&str>, owns: impl Fn(&str) -> bool) -> Result<(), NetError> {
    let tables: Vec<String> = nft::tables(namespace)?.into_iter().filter(|table| owns(table)).collect();
    let lines: Vec<String> = tables.iter().map(|table| format!("delete table inet {table}\n")).collect();
    if lines.is_empty() { Ok(()) } else { nft::apply(namespace, &lines.concat()) }
}

/// Reads the table that an earlier process installed.
fn read(namespace: Option<String>, table: String) -> Result<GuardTable, NetError> {
    let mut segments: BTreeMap<Segment, Entries> = BTreeMap::new();
    if nft::tables(namespace.as_deref())?.contains(&table) {
        for set in SETS {
            for (segment, entry) in nft::elements(namespace.as_deref(), &table, set)?.iter().filter_map(|it| entry(it))
            {
                segments.entry(segment).or_default().insert(entry);
            }
        }
    }
    Ok(GuardTable { table, namespace, vxlan_endpoint: None, listing: None, segments, is_suspect: false })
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

/// The script that creates the table and rewrites its chains. The sets keep their elements.
fn chains(table: &str, endpoint: &VxlanEndpoint) -> String {
    let family = if endpoint.address.is_ipv4() { "ip" } else { "ip6" };
    let port = endpoint.address.port();
    let guarded = endpoint.tunnel.iter().map(|tunnel| format!("iifname != {tunnel} udp dport {port} drop\n    "));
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
