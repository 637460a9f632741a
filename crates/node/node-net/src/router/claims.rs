//! Anti-spoofing between a router's nodes: no node may send from the address of another node's port.
//!
//! A node may forward any traffic of its own guests, and the gateway node any external traffic. Only the address of a
//! known port must come from that port's node. The rules are fixed; the data that they match is in sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Router;
use super::across::Peer;
use super::tables::Table;
use crate::error::NetError;
use crate::names::{Mac, ROUTER_OVERLAY};
use crate::netlink::elements::{Change, Element};
use crate::netlink::octets;
use crate::netns;
use crate::sys::in_namespace;

const TABLE: &str = "claims";
/// For compatibility, `placed` names the remote addresses and `held` their allowed senders.
const SETS: [&str; 4] = ["placed_ip", "held_ip", "placed_ip6", "held_ip6"];

/// An element of the sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// The address belongs to a port on another node.
    Remote(IpAddr),
    /// The address may come from this MAC address, which that node has in the router.
    AllowedFrom(IpAddr, Mac),
}

/// All elements of the sets.
pub(super) type Claims = BTreeSet<Claim>;

impl Claim {
    fn set(&self) -> &'static str {
        match self {
            Claim::Remote(IpAddr::V4(_)) => "placed_ip",
            Claim::Remote(IpAddr::V6(_)) => "placed_ip6",
            Claim::AllowedFrom(IpAddr::V4(_), _) => "held_ip",
            Claim::AllowedFrom(IpAddr::V6(_), _) => "held_ip6",
        }
    }

    fn element(&self) -> Element {
        match self {
            Claim::Remote(address) => Element::of(&[&octets(*address)]),
            Claim::AllowedFrom(address, mac) => Element::of(&[&octets(*address), &mac.0]),
        }
    }
}

/// The rules that match the sending node against the source address. Empty without peers.
pub(super) fn table(peers: &[Peer]) -> Table {
    let mut text = String::new();
    if !peers.is_empty() {
        let families = [("ip", "ipv4_addr"), ("ip6", "ipv6_addr")];
        for (family, kind) in families {
            text += &format!("  set placed_{family} {{ type {kind}; }}\n");
            text += &format!("  set held_{family} {{ type {kind} . ether_addr; }}\n");
        }
        text += "  chain claiming {\n    type filter hook prerouting priority -360;\n";
        for (family, _) in families {
            text += &format!(
                "    iifname {ROUTER_OVERLAY} {family} saddr @placed_{family} \
                 {family} saddr . ether saddr != @held_{family} drop\n"
            );
        }
        text += "  }\n";
    }
    Table::new(&format!("inet {TABLE}"), text)
}

/// The desired contents of the sets.
pub(super) fn all(router: &Router<'_>, peers: &[Peer]) -> Claims {
    let macs: BTreeMap<u16, Mac> = peers.iter().map(|peer| (peer.node_index, peer.mac)).collect();
    let nodes = router.nodes.iter().filter_map(|(node_index, node)| Some((&**node, *macs.get(node_index)?)));
    let nodes: BTreeMap<&str, Mac> = nodes.collect();
    let mut claims = Vec::new();
    for (address, node) in router.locations {
        let Some(mac) = nodes.get(&**node) else { continue };
        claims.extend([Claim::Remote(*address), Claim::AllowedFrom(*address, *mac)]);
    }
    claims.into_iter().collect()
}

/// Clears and refills the sets.
pub(super) fn fill(namespace: &str, wanted: &Claims) -> Result<(), NetError> {
    let mut change = Change::of(TABLE);
    SETS.iter().for_each(|set| change.clear(set));
    apply(namespace, change, &Claims::new(), wanted)
}

/// Updates the sets from `had` to `wanted`.
pub(super) fn update(namespace: &str, had: &Claims, wanted: &Claims) -> Result<(), NetError> {
    if had == wanted { Ok(()) } else { apply(namespace, Change::of(TABLE), had, wanted) }
}

fn apply(namespace: &str, mut change: Change<'_>, had: &Claims, wanted: &Claims) -> Result<(), NetError> {
    for set in SETS {
        let element = |claim: &Claim| (claim.set() == set).then(|| claim.element());
        change.delete(set, had.difference(wanted).filter_map(element));
        change.add(set, wanted.difference(had).filter_map(element));
    }
    in_namespace(&netns::path(namespace), || change.apply())
        .map_err(NetError::io(format!("update the anti-spoofing sets of {namespace}")))
}
