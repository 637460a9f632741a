//! Routers on this node: one namespace each, with an interface in every network that it joins.
//!
//! An interface is a veth pair, with one end on the network's bridge and the other in the router's namespace. Each
//! network creates its own interfaces, in any order. A router's namespace is created with its first interface and
//! deleted with its last.
//!
//! Routers are distributed (DVR): every node with one of a router's networks runs the router, with the same addresses
//! (`router/across.rs`). The rest of the router's state arrives with each of its networks, and the newest description
//! wins.

mod across;
mod announcer;
mod blocks;
mod claims;
pub(crate) mod connections;
pub(crate) mod fencing;
mod floating;
mod forwarding;
mod interfaces;
pub(crate) mod neighbours;
mod outside;
mod qos;
mod redirects;
mod relay;
mod routes;
mod shared;
mod sync;
pub(crate) mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use driver::connection::Connection;
use driver::{NetworkId, NetworkState, RouterState, Underlay};

use crate::devices;
use crate::error::NetError;
use crate::guard::Guard;
use crate::locks::Locks;
use crate::names::{Mac, Tag};
use crate::plan::Plan;
use crate::rtnetlink::{self, Link, Links};
use crate::service::Services;
use crate::tunnel;

use announcer::Announcer;
use sync::AppliedState;
use tables::Tables;

/// An agent's routers, by id. Networks are ensured concurrently, and one may remove a router's last interface while
/// another adds one, so a router is locked while it changes.
#[derive(Default)]
pub(crate) struct Routers {
    all: Locks<String, RouterRecord>,
    /// Whether this process knows of no router left without interfaces.
    swept: AtomicBool,
}

/// The state that this process has applied for a router.
#[derive(Default)]
struct RouterRecord {
    /// Revision of the last description.
    revision: u64,
    /// The inputs of the last full sync.
    applied: Option<AppliedState>,
    /// The external addresses announced to neighbours, with the MAC address used.
    announced: BTreeSet<(IpAddr, Mac)>,
    announcer: Announcer,
    /// Whether its uplink has QoS rules.
    has_qos: bool,
}

impl RouterRecord {
    fn is_blank(&self) -> bool {
        self.revision == 0 && self.applied.is_none() && self.announced.is_empty() && self.announcer.is_blank()
    }
}

/// The parts of the agent that routers use.
pub(crate) struct Agent<'a> {
    pub(crate) tag: &'a Tag,
    pub(crate) guard: &'a Guard,
    pub(crate) tunnel: &'a tunnel::Device,
    pub(crate) services: &'a Services,
}

/// A router's desired state and its local devices.
struct Router<'a> {
    namespace: &'a str,
    state: &'a RouterState,
    /// Its other nodes, by index.
    nodes: &'a BTreeMap<u16, String>,
    underlay: &'a Underlay,
    /// Addresses of ports on other nodes, each with its node, in order.
    locations: &'a [(IpAddr, Arc<str>)],
    links: &'a Links,
}

impl Router<'_> {
    /// Whether all its nodes have spare SNAT blocks and redirects. They come with format 3, as network peers do.
    fn has_redirects(&self) -> bool {
        self.state.has_network_peers
    }

    /// The MTU between its nodes: the largest that can enter. A packet too large for an interface is rejected on that
    /// interface's node, which knows the connection and thus where to send the ICMP error.
    fn mtu(&self) -> u16 {
        let inside = inner_ends(self.links).filter_map(|(_, link)| u16::try_from(link.mtu).ok());
        inside.chain(self.state.gateway.iter().map(|gateway| gateway.mtu)).max().unwrap_or(u16::MAX)
    }

    /// The interface whose subnet contains `address`.
    fn interface_to(&self, address: IpAddr) -> Option<&str> {
        let has = |link: &Link| link.addresses.iter().any(|own| own.contains(&address));
        inner_ends(self.links).find(|(_, link)| has(link)).map(|(name, _)| name.as_str())
    }
}

/// The router-side ends of a router's interfaces.
fn inner_ends(links: &Links) -> impl Iterator<Item = (&String, &Link)> {
    links.iter().filter(|(name, _)| name.len() == 15 && name.starts_with('l'))
}

impl Routers {
    /// Applies the plan's router state for a network, and removes the interfaces in `found` that are not in the plan.
    pub(crate) fn ensure(
        &self,
        agent: &Agent<'_>,
        namespace: &str,
        plan: &Plan<'_>,
        found: &Links,
    ) -> Result<(), NetError> {
        let stale = devices::stale_interfaces(Some(plan), found);
        let joined = joined(plan);
        self.remove_interfaces(agent, (plan.id(), namespace), &stale, found, &joined)?;
        for id in joined {
            self.with(id, |known| {
                for interface in plan.interfaces.iter().filter(|interface| interface.router == *id) {
                    interfaces::ensure(agent.tag, namespace, plan, interface, found)?;
                }
                known.announcer.set_ports(plan.id(), plan.described_ports);
                let router = agent.tag.router(id);
                let mut tables = Tables::read(&router)?;
                let desired = plan.remote.routers.get(id);
                let fresh = desired.is_some_and(|desired| desired.locations.is_some());
                match desired {
                    Some(desired) => sync::ensure(agent, known, desired, &plan.remote.underlay, &mut tables)?,
                    None => known.applied = None,
                }
                tables.ensure(&floating::table(plan.id(), &floating::of(plan, id)))?;
                fencing::remove_former(&mut tables, plan.id(), plan.ports.iter().map(|port| port.state))?;
                // First, so that a new address stays unreachable if its limits fail.
                known.has_qos = qos::ensure(&router, &mut tables)?;
                outside::set_addresses(agent, &router, known, &tables, fresh)
            })?;
        }
        Ok(())
    }

    /// Updates the routers with their ports and nodes. Returns false if they need a full `ensure`.
    pub(crate) fn update(&self, agent: &Agent<'_>, plan: &Plan<'_>) -> Result<bool, NetError> {
        for id in joined(plan) {
            let is_updated = self.with(id, |known| {
                known.announcer.set_ports(plan.id(), plan.described_ports);
                let Some(desired) = plan.remote.routers.get(id) else { return Ok(true) };
                sync::update(agent, known, desired, &plan.remote.underlay)
            })?;
            if !is_updated {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether a router of the network has damaged devices. The next `ensure` then syncs it completely.
    pub(crate) fn invalidate_damaged(&self, tag: &Tag, plan: &Plan<'_>) -> Result<bool, NetError> {
        let mut is_damaged = false;
        for id in joined(plan) {
            self.with(id, |known| {
                let links = rtnetlink::links(Some(&tag.router(id)))?;
                let mut interfaces = plan.interfaces.iter().filter(|interface| interface.router == *id);
                let is_intact = interfaces.all(|interface| links.get(&interface.inside).is_some_and(|link| link.up))
                    && (!known.has_qos || links.get(qos::IFB).is_some_and(|link| link.up))
                    && known.applied.as_ref().map_or(Ok(true), |applied| applied.is_intact(tag, &links))?;
                if !is_intact {
                    known.applied = None;
                    // Another node may have answered for its addresses meanwhile.
                    known.announced.clear();
                    is_damaged = true;
                }
                Ok(())
            })?;
        }
        Ok(is_damaged)
    }

    /// Redirects the replies of connections that have migrated to this node with a port of `network`.
    pub(crate) fn announce(&self, router: &String, network: &NetworkState, connections: Vec<Connection>) {
        let shared = self.all.of(router);
        let mut known = shared.lock();
        known.announcer.set_ports(network.spec.id, &network.ports);
        known.announcer.add(connections);
    }

    /// Removes all router interfaces of a network that is about to be deleted.
    pub(crate) fn leave(&self, agent: &Agent<'_>, namespace: &str, network: NetworkId) -> Result<(), NetError> {
        let found = rtnetlink::links(Some(namespace))?;
        let stale = devices::stale_interfaces(None, &found);
        self.remove_interfaces(agent, (network, namespace), &stale, &found, &BTreeSet::new())?;
        self.sweep(agent)
    }

    /// Runs a closure with the router locked. After an error its kernel state is treated as unknown.
    fn with<T>(
        &self,
        id: &String,
        action: impl FnOnce(&mut RouterRecord) -> Result<T, NetError>,
    ) -> Result<T, NetError> {
        let shared = self.all.of(id);
        let mut known = shared.lock();
        let result = action(&mut known);
        if result.is_err() {
            known.applied = None;
            self.swept.store(false, Ordering::Relaxed);
        }
        let is_blank = known.is_blank();
        drop(known);
        if is_blank {
            self.all.forget(id, shared);
        }
        result
    }
}

/// The routers that join a network.
fn joined<'p>(plan: &'p Plan<'_>) -> BTreeSet<&'p String> {
    plan.interfaces.iter().map(|interface| &interface.router).collect()
}

/// The sysctls of a router's namespace.
const SETTINGS: &[(&str, &str)] = &[
    ("ipv4/ip_forward", "1"),
    ("ipv6/conf/all/forwarding", "1"),
    ("ipv6/conf/default/forwarding", "1"),
    // Routing to other nodes may be asymmetric.
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    // The router's other nodes send from its external address.
    ("ipv4/conf/all/accept_local", "1"),
    // Answer ARP only on the device that has the address.
    ("ipv4/conf/all/arp_ignore", "1"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
    ("ipv4/conf/all/accept_redirects", "0"),
    ("ipv4/conf/default/accept_redirects", "0"),
    ("ipv6/conf/default/accept_redirects", "0"),
    ("ipv6/conf/default/accept_ra", "0"),
    ("ipv6/conf/default/accept_dad", "0"),
    // Guests may have cached another MAC address for the gateway; notify them when an interface comes up.
    ("ipv4/conf/default/arp_notify", "1"),
    ("ipv6/conf/default/ndisc_notify", "1"),
];
