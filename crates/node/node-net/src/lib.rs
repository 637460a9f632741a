//! Networking on one Linux node: applies a [`NetworkState`] to the kernel.
//!
//! Each network has its own network namespace, with a bridge that holds the taps of its ports. Gateway addresses and
//! the node's services (DHCP, router advertisements, DNS, metadata) live on that bridge. Networks are isolated from
//! each other, so their addresses may overlap. A router is also a namespace, with an interface in each network that it
//! joins. The namespace's nftables rules (`rules.rs`) filter guest traffic, and identify a guest by its tap, never by
//! packet contents.
//!
//! Every operation is an idempotent *ensure*: it compares with the current state and applies only the difference.
//! Nothing is stored on disk. Names derive from ids, so leftovers of a crash are found by name and adopted, completed
//! or removed. Guests keep their taps while this process is down; only DHCP, advertisements and metadata pause. After a
//! restart the caller ensures each network again.
//!
//! Calls use rtnetlink, run `nft`, and block for tens of milliseconds, so they belong on a blocking thread. Calls for
//! different networks may run concurrently. Ports, groups and other nodes change most often: only their differences are
//! sent to the kernel, and usually no program is run (`node/changes.rs`).
//!
//! A network can span nodes: its bridge has a VXLAN device (`overlay.rs`), and the host accepts only the traffic that
//! those nodes may send (`guard.rs`). Routers are distributed too (`router.rs`). A port's tracked connections migrate
//! with it (`node/connections.rs`). A port's bandwidth limits are queues on its tap (`shaping.rs`).
//!
//! A provider network has an uplink to a bridge of the host instead of the VXLAN device (`node/uplink.rs`).
//!
//! A subport of a trunk is a VLAN device on its parent's tap, which serves as a tap in its own network (`subports.rs`).
//!
//! A load balancer is a namespace too, with a veth pair for each of its ports (`node/balancers.rs`).
//!
//! Devices that another program removes or disconnects are restored (`monitor.rs`, `node/repair.rs`).
//!
//! Out of scope: deciding which ports, addresses and rules should exist (the control plane does that), and changing
//! devices that this agent did not create. Several agents of a cell may share a machine, each with its own part of
//! every network.

mod advert;
mod balancer_routes;
mod bridge_filter;
mod bridges;
mod devices;
mod dhcp;
mod dhcpv6;
mod echo;
mod error;
mod guard;
mod host;
#[cfg(any(test, feature = "lab"))]
pub mod lab;
pub mod lease;
mod locations;
mod locks;
mod metadata;
mod monitor;
mod names;
mod netlink;
mod netns;
mod network;
mod nft;
mod node;
mod overlay;
mod paths;
mod physical_link;
mod plan;
mod programs;
mod router;
mod rtnetlink;
mod rules;
mod service;
mod shaping;
mod subports;
mod sys;
mod tracked;
mod tunnel;
mod vxlan_probe;
mod zone;

#[cfg(test)]
mod tests;

use driver::{NetworkId, PortId};
use ipnet::IpNet;
use names::Tag;

pub use error::NetError;
pub use network::NodeNetwork;
pub use node::NodeNet;

#[cfg(doc)]
use driver::NetworkState;

/// Configuration for [`NodeNet::open`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Distinguishes this cell's devices from those of other cells on the machine: 1 to 4 lower-case letters or digits.
    /// Must not change during the lifetime of the cell's home.
    pub tag: String,
    /// The node name, which distinguishes this agent's devices from those of the cell's other agents on the machine.
    /// `None` for the only or first agent. Must not change during the node's lifetime, since guests keep their devices
    /// open.
    pub node: Option<String>,
}

/// A network that exists on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundNetwork {
    /// The network's id.
    pub id: NetworkId,
    /// The ports that have a tap on it.
    pub taps: Vec<PortId>,
}

/// The ranges that this machine already has or routes, excluding default routes. A network with host access must not
/// overlap any of them. Does not require root.
pub fn reached_by_host() -> Result<Vec<IpNet>, NetError> {
    Ok(host::specific_routes()?.iter().map(|route| route.to).collect())
}

/// Removes all namespaces and links created by agents of the cell with this tag. Used to tear down a cell after its
/// guests, load balancers and agents have stopped.
pub fn destroy_all(tag: &str) -> Result<(), NetError> {
    let alone = node::parse_tag(&Config { tag: tag.to_string(), node: None })?;
    let namespaces: Vec<(String, Tag)> =
        netns::list()?.into_iter().filter_map(|name| Tag::owner_of(tag, &name).map(|owner| (name, owner))).collect();
    let owns = |link: &String| alone.owns_link(link) || namespaces.iter().any(|(_, owner)| owner.owns_link(link));
    for link in rtnetlink::links(None)?.into_keys().filter(owns) {
        host::remove(&link)?;
    }
    for (namespace, _) in namespaces {
        netns::remove(&namespace)?;
    }
    tunnel::remove(|link| Tag::is_tunnel_of(tag, link))?;
    guard::remove(None, |table| Tag::is_host_table_of(tag, table))
}
