//! Links, addresses, routes, policy rules, neighbours and FDB entries: typed queries and changes over rtnetlink.
//!
//! Each call names a network namespace. `None` is the host, which is the namespace of the calling thread.

mod change;
mod query;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use ipnet::IpNet;
use netlink_packet_route::AddressFamily;

pub(crate) use change::{Change, LinkType, Setting, Verb, apply, apply_batch};
pub(crate) use query::{RouteFilter, bridge_vlans, fdb, link, links, neighbours, routes, rule_priorities};

use crate::error::NetError;
use crate::names::Mac;
use crate::netlink::NetlinkSocket;
use crate::netns;
use crate::sys::in_namespace;

/// The id of the main routing table.
pub(crate) const MAIN_TABLE: u32 = 254;

/// The devices of a namespace by name.
pub(crate) type Links = BTreeMap<String, Link>;

/// The VLAN ids of bridge ports, by device name.
pub(crate) type PortVlans = BTreeMap<String, Vec<RangeInclusive<u16>>>;

/// A device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    /// Its ifindex, which a later device of the same name does not have.
    pub(crate) index: u32,
    pub(crate) mac: Option<Mac>,
    pub(crate) mtu: u32,
    pub(crate) up: bool,
    /// Whether it is up, and its link is too.
    pub(crate) has_carrier: bool,
    pub(crate) master: Option<String>,
    pub(crate) alias: Option<String>,
    pub(crate) is_bridge: bool,
    /// Whether it is a bridge that filters and learns by VLAN.
    pub(crate) is_vlan_aware: bool,
    pub(crate) is_tap: bool,
    /// Whether it is a tap that a process has open.
    pub(crate) is_open_tap: bool,
    /// Its VLAN id, if it is a VLAN device.
    pub(crate) vlan: Option<u16>,
    /// Its parameters, if it is a VXLAN device.
    pub(crate) vxlan: Option<Vxlan>,
    /// Its addresses; of link-local IPv6 only that of the metadata service.
    pub(crate) addresses: BTreeSet<IpNet>,
}

impl Link {
    /// Whether it is up, and a port of `bridge`.
    pub(crate) fn is_up_on(&self, bridge: &str) -> bool {
        self.up && self.master.as_deref() == Some(bridge)
    }
}

/// The parameters of a VXLAN device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Vxlan {
    /// The VNI.
    pub(crate) id: u32,
    /// This node's address, and the UDP port.
    pub(crate) local: SocketAddr,
}

/// A route. Those that this agent writes are marked `proto static`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) to: IpNet,
    pub(crate) table: u32,
    /// The single device of a unicast route. A route that is added without one is `unreachable`.
    pub(crate) device: Option<String>,
    /// The next hop. It is added `onlink`: as a neighbour, regardless of the device's addresses.
    pub(crate) gateway: Option<IpAddr>,
    /// The preferred source address.
    pub(crate) source: Option<IpAddr>,
    pub(crate) metric: Option<u32>,
}

impl Route {
    /// A route in the main table, without a next hop.
    pub(crate) fn new(to: IpNet, device: Option<&str>) -> Route {
        Route { to, table: MAIN_TABLE, device: device.map(str::to_owned), gateway: None, source: None, metric: None }
    }
}

fn family(ipv6: bool) -> AddressFamily {
    if ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet }
}

/// Runs `action` with a socket in the namespace. `what` names the action in an error.
fn with_socket<T: Send>(
    namespace: Option<&str>,
    what: &str,
    action: impl FnOnce(&NetlinkSocket) -> io::Result<T> + Send,
) -> Result<T, NetError> {
    let run = || action(&NetlinkSocket::open(libc::NETLINK_ROUTE)?);
    let result = match namespace {
        Some(namespace) => in_namespace(&netns::path(namespace), run),
        None => run(),
    };
    result.map_err(|error| NetError::io(format!("{what} of {}", namespace.unwrap_or("the host")))(error))
}
