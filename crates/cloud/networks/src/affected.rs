//! Determines which nodes' descriptions a commit may have changed, so that only those are rebuilt and pushed.
//!
//! A commit contains a record's new value but not its old one, so a [`Tracker`] remembers each port's location,
//! security groups and source addresses. It is fed every commit in order and is otherwise pure. The caller opens it on
//! a view's state and then watches the store from that revision.
//!
//! A newly bound port is not reported for its own node, since the command that creates its guest describes it, but only
//! for other nodes that can reach it. Group membership changes are reported separately: in a large group each new port
//! changes the ingress rules of all others, and a new member can tolerate a short delay, so those pushes may be
//! batched.

mod activation;
mod associations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use node_spec::PortLocation;
use store::{Batch, Event, Key, Reader, Record};
use world::ids::uuid::Uuid;

use crate::error::NetError;
use crate::floating::FloatingIp;
use crate::group::{Remote, SecurityGroup};
use crate::name::{FloatingIpId, GroupId, NetworkId, PortId, RouterId, SubnetId};
use crate::network::Network;
use crate::port::{Holder, Port};
use crate::record::dhcp::plain_domain;
use crate::router::Router;
use crate::router_nodes::RouterNodes;
use crate::segment::Segment;
use crate::subnet::Subnet;

use activation::Activations;
pub use activation::ResourcesByNode;
use associations::Associations;

/// A node's name.
pub type NodeName = Arc<str>;

/// The state that may have to be resent to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeChanges {
    /// Networks, excluding their ports.
    pub networks: BTreeSet<NetworkId>,
    /// Ports of the node's guests.
    pub ports: BTreeSet<PortId>,
    /// Groups whose members it must know.
    pub groups: BTreeSet<GroupId>,
    /// Groups that its rules no longer reference.
    pub unreferenced: BTreeSet<GroupId>,
    /// Routers that join its networks.
    pub routers: BTreeSet<RouterId>,
    /// Ports that are, or were, on other nodes, each with its network.
    pub locations: BTreeSet<(NetworkId, PortId)>,
    /// Networks for which it needs all remote ports.
    pub remote_networks: BTreeSet<NetworkId>,
    /// Whether it needs the VXLAN endpoints of the nodes.
    pub underlay: bool,
}

impl NodeChanges {
    /// Merges in a later change.
    pub fn merge(&mut self, later: NodeChanges) {
        self.networks.extend(later.networks);
        self.ports.extend(later.ports);
        self.groups.retain(|group| !later.unreferenced.contains(group));
        self.unreferenced.retain(|group| !later.groups.contains(group));
        self.groups.extend(later.groups);
        self.unreferenced.extend(later.unreferenced);
        self.routers.extend(later.routers);
        self.locations.extend(later.locations);
        self.remote_networks.extend(later.remote_networks);
        self.underlay |= later.underlay;
    }
}

/// Descriptions that may have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// To be pushed promptly.
    pub nodes: BTreeMap<NodeName, NodeChanges>,
    /// Groups whose membership changed. Pushed to all nodes whose rules reference them; may be batched.
    pub members: BTreeSet<GroupId>,
    /// Routers whose set of nodes may have changed. This is stored, not pushed.
    pub router_nodes: BTreeSet<RouterId>,
}

impl ChangeSet {
    /// Whether nothing has to be pushed.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.members.is_empty()
    }

    /// Merges in a later change.
    pub fn merge(&mut self, later: ChangeSet) {
        for (node, parts) in later.nodes {
            self.nodes.entry(node).or_default().merge(parts);
        }
        self.members.extend(later.members);
        self.router_nodes.extend(later.router_nodes);
    }

    fn on(&mut self, node: &NodeName) -> &mut NodeChanges {
        self.nodes.entry(Arc::clone(node)).or_default()
    }
}

/// The tracked state of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TrackedPort {
    network: NetworkId,
    node: Option<NodeName>,
    is_enabled: bool,
    router: Option<RouterId>,
    /// The router whose gateway port it is.
    gateway_of: Option<RouterId>,
    groups: Vec<GroupId>,
    /// Its allowed source addresses, which it contributes to its groups' member sets.
    source_ranges: Vec<IpNet>,
    /// Its location, for other nodes.
    location: Option<Arc<PortLocation>>,
}

/// Tracks the locations and group memberships of ports.
#[derive(Debug, Default)]
pub struct Tracker {
    ports: BTreeMap<PortId, TrackedPort>,
    /// The ports of each node's guests.
    on_node: BTreeMap<NodeName, BTreeSet<PortId>>,
    on_network: BTreeMap<NetworkId, BTreeSet<PortId>>,
    /// How many ports of a network are on a node.
    locations: BTreeMap<NetworkId, BTreeMap<NodeName, usize>>,
    /// The ports in a group.
    members: BTreeMap<GroupId, BTreeSet<PortId>>,
    /// Per group and node, the number of ports whose rules reference the group.
    referencing: BTreeMap<GroupId, BTreeMap<NodeName, usize>>,
    /// The groups that a group's rules reference.
    remotes: BTreeMap<GroupId, BTreeSet<GroupId>>,
    subnets: BTreeMap<SubnetId, NetworkId>,
    interfaces: BTreeMap<RouterId, BTreeMap<NetworkId, usize>>,
    routers: BTreeMap<NetworkId, BTreeMap<RouterId, usize>>,
    /// Floating IP associations.
    floating: Associations,
    activations: Activations,
}

impl Tracker {
    /// Builds a tracker from this state.
    pub fn open(reader: &Reader<'_>) -> Result<Tracker, NetError> {
        let mut tracker = Tracker::default();
        let mut ignored = ChangeSet::default();
        for found in reader.all::<SecurityGroup>() {
            let (group, _) = found?;
            tracker.group(group.id, Some(&group), &mut ignored);
        }
        for found in reader.all::<Subnet>() {
            let (subnet, _) = found?;
            tracker.subnets.insert(subnet.id, subnet.network);
        }
        for found in reader.all::<Port>() {
            let (port, _) = found?;
            tracker.note_port(port.id, Some(tracked(&port)), &mut ignored);
        }
        for found in reader.all::<FloatingIp>() {
            let (ip, _) = found?;
            tracker.floating.note(ip.id, ip.target.map(|to| (to.port, to.router)));
        }
        for found in reader.all::<RouterNodes>() {
            let (nodes, _) = found?;
            tracker.activations.note_router_nodes(nodes.router, Some(&nodes), &mut ignored);
        }
        // The complete state, which each node receives first, confirms them.
        tracker.take_activated();
        Ok(tracker)
    }

    /// A node's complete state, to be pushed when it reconnects.
    pub fn all_on(&self, node: &str) -> NodeChanges {
        let mut parts = NodeChanges::default();
        for id in self.on_node.get(node).into_iter().flatten() {
            let Some(tracked) = self.ports.get(id) else { continue };
            parts.networks.insert(tracked.network);
            parts.ports.insert(*id);
            parts.groups.extend(tracked.groups.iter().filter_map(|group| self.remotes.get(group)).flatten().copied());
        }
        for network in parts.networks.clone() {
            self.add_remote_state(network, &mut parts);
        }
        parts
    }

    /// The remote state needed by a node that has `network`: routers, and the locations of reachable ports.
    fn add_remote_state(&self, network: NetworkId, parts: &mut NodeChanges) {
        parts.remote_networks.insert(network);
        for router in self.routers.get(&network).into_iter().flat_map(BTreeMap::keys) {
            parts.routers.insert(*router);
            parts.remote_networks.extend(self.joined_by(*router));
        }
    }

    /// The networks that a router joins.
    pub fn joined_by(&self, router: RouterId) -> impl Iterator<Item = NetworkId> {
        self.interfaces.get(&router).into_iter().flat_map(BTreeMap::keys).copied()
    }

    /// The networks that a router joins, each with the nodes that have it.
    pub fn nodes_of(&self, router: RouterId) -> BTreeMap<NetworkId, BTreeSet<&str>> {
        let locations = self.joined_by(router).filter_map(|network| Some((network, self.locations.get(&network)?)));
        locations.map(|(network, nodes)| (network, nodes.keys().map(|node| &**node).collect())).collect()
    }

    /// All routers with an interface.
    pub fn routers(&self) -> BTreeSet<RouterId> {
        self.interfaces.iter().filter(|(_, networks)| !networks.is_empty()).map(|(router, _)| *router).collect()
    }

    /// A port's location, if it is bound to a node.
    pub fn location(&self, port: PortId) -> Option<&Arc<PortLocation>> {
        self.ports.get(&port)?.location.as_ref()
    }

    /// The locations of all ports of a network.
    pub fn locations(&self, network: NetworkId) -> impl Iterator<Item = &Arc<PortLocation>> {
        self.on_network.get(&network).into_iter().flatten().filter_map(|port| self.location(*port))
    }

    /// The nodes whose rules reference `group`.
    pub fn nodes_referencing(&self, group: GroupId) -> impl Iterator<Item = &NodeName> {
        self.referencing.get(&group).into_iter().flat_map(BTreeMap::keys)
    }

    /// The allowed source addresses of the members of `group`, sorted and deduplicated.
    pub fn members(&self, group: GroupId) -> Vec<IpNet> {
        let ports = self.members.get(&group).into_iter().flatten().filter_map(|id| self.ports.get(id));
        let mut members: Vec<IpNet> = ports.flat_map(|tracked| tracked.source_ranges.iter().copied()).collect();
        members.sort_unstable();
        members.dedup();
        members
    }

    /// Applies one commit. An undecodable record counts as unchanged here; building the description reports the error.
    pub fn apply(&mut self, batch: &Batch) -> ChangeSet {
        let mut affected = ChangeSet::default();
        for event in &batch.events {
            self.event(event, &mut affected);
        }
        affected
    }

    fn event(&mut self, event: &Event, out: &mut ChangeSet) {
        let bytes = event.entry.as_ref().and_then(store::Entry::record);
        if let Some(id) = id_of::<Port, PortId>(&event.key) {
            match bytes.map(|bytes| Port::decode(bytes)) {
                None => self.port(id, None, out),
                Some(Ok(port)) => self.port(id, Some(tracked(&port)), out),
                Some(Err(_)) => {}
            }
        } else if let Some(id) = id_of::<SecurityGroup, GroupId>(&event.key) {
            let group = bytes.and_then(|bytes| SecurityGroup::decode(bytes).ok());
            self.group(id, group.as_ref(), out);
        } else if let Some(id) = id_of::<Network, NetworkId>(&event.key) {
            self.network_and_ports(id, out);
        } else if let Some(id) = id_of::<Subnet, SubnetId>(&event.key) {
            let known = match bytes.map(|bytes| Subnet::decode(bytes)) {
                None => self.subnets.remove(&id),
                Some(Ok(subnet)) => {
                    self.subnets.insert(id, subnet.network);
                    Some(subnet.network)
                }
                Some(Err(_)) => None,
            };
            if let Some(network) = known {
                self.network_and_ports(network, out);
            }
        } else if let Some(id) = id_of::<Router, RouterId>(&event.key) {
            for network in self.joined_by(id) {
                self.network(network, out);
            }
            self.router(id, out);
        } else if let Some(id) = id_of::<RouterNodes, RouterId>(&event.key) {
            self.router(id, out);
            if let Ok(nodes) = bytes.map(|bytes| RouterNodes::decode(bytes)).transpose() {
                self.activations.note_router_nodes(id, nodes.as_ref(), out);
            }
            // A coordinator of an earlier release drops fields that it does not know.
            out.router_nodes.insert(id);
        } else if let Some(id) = id_of::<FloatingIp, FloatingIpId>(&event.key) {
            match bytes.map(|bytes| FloatingIp::decode(bytes)) {
                None => self.floating(id, None, out),
                Some(Ok(ip)) => self.floating(id, ip.target.map(|to| (to.port, to.router)), out),
                Some(Err(_)) => {}
            }
        } else if let Some(owner) = id_of::<Segment, Uuid>(&event.key) {
            // A segment may be created after its owner, which is a network or a router.
            self.network(NetworkId::from_uuid(owner), out);
            self.router(RouterId::from_uuid(owner), out);
        }
    }

    /// A router's nodes receive the floating IPs whose port is unbound or on a node without an uplink.
    fn floating(&mut self, id: FloatingIpId, now: Option<(PortId, RouterId)>, out: &mut ChangeSet) {
        let before = self.floating.note(id, now);
        if before != now {
            before.iter().chain(&now).for_each(|(_, router)| self.router(*router, out));
            if let Some(target) = now {
                self.activate_floating_ip(id, target, out);
            }
        }
    }

    fn router(&self, router: RouterId, out: &mut ChangeSet) {
        for network in self.joined_by(router) {
            for node in self.locations.get(&network).into_iter().flat_map(BTreeMap::keys) {
                out.on(node).routers.insert(router);
            }
        }
    }

    fn network(&self, network: NetworkId, out: &mut ChangeSet) {
        for node in self.locations.get(&network).into_iter().flat_map(BTreeMap::keys) {
            out.on(node).networks.insert(network);
        }
    }

    /// Port descriptions also depend on the network: their address options, and whether traffic passes at all.
    fn network_and_ports(&self, network: NetworkId, out: &mut ChangeSet) {
        self.network(network, out);
        for node in self.locations.get(&network).into_iter().flat_map(BTreeMap::keys) {
            let there = self.on_node.get(node).into_iter().flatten();
            let on_it = there.filter(|id| self.ports.get(id).is_some_and(|tracked| tracked.network == network));
            out.on(node).ports.extend(on_it);
        }
    }

    fn port(&mut self, id: PortId, now: Option<TrackedPort>, out: &mut ChangeSet) {
        let before = self.ports.get(&id).cloned();
        for router in before.iter().chain(&now).filter_map(|tracked| tracked.gateway_of) {
            self.router(router, out);
            out.router_nodes.insert(router);
        }
        // First, so that a removed router interface is reported to the nodes that currently have it.
        for tracked in before.iter().chain(&now).filter(|tracked| tracked.router.is_some()) {
            self.network(tracked.network, out);
        }
        if let (Some(TrackedPort { node: Some(was), .. }), Some(TrackedPort { node: Some(is), .. })) = (&before, &now)
            && was == is
        {
            out.on(is).ports.insert(id);
        }
        let of_groups = |tracked: &Option<TrackedPort>| {
            tracked.as_ref().map(|tracked| (tracked.groups.clone(), tracked.source_ranges.clone()))
        };
        if of_groups(&before) != of_groups(&now) {
            out.members.extend(before.iter().chain(&now).flat_map(|tracked| tracked.groups.iter().copied()));
        }
        let after = now.clone();
        self.note_port(id, now, out);
        self.port_remote_effects(id, before.as_ref(), after.as_ref(), out);
        if let Some(after) = &after {
            self.activate_port(id, before.as_ref(), after, out);
        }
    }

    /// The effect of a port change on other nodes, and the remote state that its own node needs.
    fn port_remote_effects(
        &self,
        id: PortId,
        before: Option<&TrackedPort>,
        after: Option<&TrackedPort>,
        out: &mut ChangeSet,
    ) {
        let location = |tracked: Option<&TrackedPort>| tracked.and_then(|tracked| tracked.location.clone());
        let (was, is) = (location(before), location(after));
        if was != is {
            // Its own node is notified only if the port migrated there from another.
            let own = is.as_ref().map(|is| &is.node).filter(|node| was.as_ref().is_none_or(|was| was.node == **node));
            for network in before.iter().chain(&after).map(|tracked| tracked.network).collect::<BTreeSet<_>>() {
                for node in self.nodes_reaching(network).filter(|node| own != Some(*node)) {
                    out.on(node).locations.insert((network, id));
                }
            }
        }
        if let Some(TrackedPort { network, node: Some(node), .. }) = after
            && before.is_none_or(|before| before.network != *network || before.node.as_ref() != Some(node))
            && self.locations.get(network).and_then(|nodes| nodes.get(node)) == Some(&1)
        {
            self.add_remote_state(*network, out.on(node));
        }
        let at =
            |tracked: Option<&TrackedPort>| tracked.and_then(|tracked| Some((tracked.network, tracked.node.clone()?)));
        if at(before) != at(after) {
            self.floating.of_port(id).for_each(|(_, router)| self.router(router, out));
            let networks = before.iter().chain(&after).map(|tracked| tracked.network);
            out.router_nodes.extend(networks.filter_map(|network| self.routers.get(&network)).flat_map(BTreeMap::keys));
        }
        let interface =
            |tracked: Option<&TrackedPort>| tracked.and_then(|tracked| Some((tracked.router?, tracked.network)));
        if interface(before) != interface(after) {
            for (router, network) in interface(before).into_iter().chain(interface(after)) {
                out.router_nodes.insert(router);
                for joined in self.joined_by(router).chain([network]).collect::<BTreeSet<_>>() {
                    for node in self.locations.get(&joined).into_iter().flat_map(BTreeMap::keys) {
                        let parts = out.on(node);
                        parts.routers.insert(router);
                        parts.remote_networks.extend(self.joined_by(router));
                    }
                }
            }
        }
    }

    /// The nodes that have `network`, or one that a router joins to it.
    fn nodes_reaching(&self, network: NetworkId) -> impl Iterator<Item = &NodeName> {
        let routers = self.routers.get(&network).into_iter().flat_map(BTreeMap::keys);
        let joined: BTreeSet<NetworkId> = routers.flat_map(|router| self.joined_by(*router)).chain([network]).collect();
        let nodes = joined.into_iter().filter_map(|network| self.locations.get(&network)).flat_map(BTreeMap::keys);
        nodes.collect::<BTreeSet<_>>().into_iter()
    }

    fn note_port(&mut self, id: PortId, now: Option<TrackedPort>, out: &mut ChangeSet) {
        // Count the new state first, so that groups referenced by both are not dropped in between.
        let before = self.ports.remove(&id);
        self.activations.note_port(id, before.as_ref(), now.as_ref());
        if let Some(now) = &now {
            self.count(now, true, out);
        }
        if let Some(before) = before {
            self.count(&before, false, out);
            let stays = |group: &GroupId| now.as_ref().is_some_and(|now| now.groups.contains(group));
            for group in before.groups.iter().filter(|group| !stays(group)) {
                remove(&mut self.members, group, &id);
            }
            if now.as_ref().is_none_or(|now| now.network != before.network) {
                remove(&mut self.on_network, &before.network, &id);
            }
            if let Some(node) = &before.node
                && now.as_ref().is_none_or(|now| now.node.as_ref() != Some(node))
            {
                remove(&mut self.on_node, node, &id);
            }
        }
        if let Some(now) = now {
            for group in &now.groups {
                self.members.entry(*group).or_default().insert(id);
            }
            self.on_network.entry(now.network).or_default().insert(id);
            if let Some(node) = &now.node {
                self.on_node.entry(Arc::clone(node)).or_default().insert(id);
            }
            self.ports.insert(id, now);
        }
    }

    fn count(&mut self, tracked: &TrackedPort, more: bool, out: &mut ChangeSet) {
        if let Some(node) = &tracked.node {
            count(self.locations.entry(tracked.network).or_default(), node, 1, more);
            for group in &tracked.groups {
                for remote in self.remotes.get(group).into_iter().flatten() {
                    count_reference(&mut self.referencing, *remote, node, 1, more, out);
                }
            }
        }
        if let Some(router) = tracked.router {
            count(self.interfaces.entry(router).or_default(), &tracked.network, 1, more);
            count(self.routers.entry(tracked.network).or_default(), &router, 1, more);
        }
    }

    fn group(&mut self, id: GroupId, now: Option<&SecurityGroup>, out: &mut ChangeSet) {
        let before = self.remotes.remove(&id).unwrap_or_default();
        let after: BTreeSet<GroupId> = now
            .into_iter()
            .flat_map(|group| &group.rules)
            .filter_map(|rule| match rule.remote {
                Remote::Group(remote) => Some(remote),
                Remote::Any | Remote::Prefix(_) => None,
            })
            .collect();
        let mut there: BTreeMap<NodeName, usize> = BTreeMap::new();
        for port in self.members.get(&id).into_iter().flatten() {
            if let Some(node) = self.ports.get(port).and_then(|tracked| tracked.node.as_ref()) {
                out.on(node).ports.insert(*port);
                count(&mut there, node, 1, true);
            }
        }
        for (node, ports) in &there {
            for remote in after.difference(&before) {
                count_reference(&mut self.referencing, *remote, node, *ports, true, out);
            }
            for remote in before.difference(&after) {
                count_reference(&mut self.referencing, *remote, node, *ports, false, out);
            }
        }
        if !after.is_empty() {
            self.remotes.insert(id, after);
        }
    }
}

/// Counts references to `group` by rules of ports on `node`.
fn count_reference(
    referencing: &mut BTreeMap<GroupId, BTreeMap<NodeName, usize>>,
    group: GroupId,
    node: &NodeName,
    ports: usize,
    more: bool,
    out: &mut ChangeSet,
) {
    let nodes = referencing.entry(group).or_default();
    let was = nodes.contains_key(node);
    count(nodes, node, ports, more);
    let mut change = NodeChanges::default();
    match (was, nodes.contains_key(node)) {
        (false, true) => drop(change.groups.insert(group)),
        (true, false) => drop(change.unreferenced.insert(group)),
        (true, true) | (false, false) => return,
    }
    if nodes.is_empty() {
        referencing.remove(&group);
    }
    out.on(node).merge(change);
}

fn count<K: Ord + Clone>(counts: &mut BTreeMap<K, usize>, key: &K, by: usize, more: bool) {
    if more {
        *counts.entry(key.clone()).or_default() += by;
    } else if let Some(left) = counts.get_mut(key) {
        *left = left.saturating_sub(by);
        if *left == 0 {
            counts.remove(key);
        }
    }
}

fn remove<K: Ord, V: Ord>(sets: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}

fn tracked(port: &Port) -> TrackedPort {
    let own = port.fixed_ips.iter().map(|fixed| IpNet::from(fixed.address));
    TrackedPort {
        network: port.network,
        node: port.node().map(Arc::from),
        is_enabled: port.admin_state_up,
        router: match port.holder {
            Holder::Router(router) => Some(router),
            Holder::Free { .. } | Holder::Server { .. } | Holder::Gateway(_) | Holder::Floating(_) => None,
        },
        gateway_of: match port.holder {
            Holder::Gateway(router) => Some(router),
            Holder::Free { .. } | Holder::Server { .. } | Holder::Router(_) | Holder::Floating(_) => None,
        },
        groups: port.groups.clone(),
        source_ranges: own.chain(port.allowed_pairs.iter().map(|pair| pair.address.trunc())).collect(),
        location: port.node().map(|node| {
            Arc::new(PortLocation {
                port: port.id,
                node: node.into(),
                mac: *port.mac.as_bytes(),
                addresses: port.fixed_ips.iter().map(|fixed| fixed.address).collect(),
                host_name: port.effective_host_name(),
                domain: plain_domain(&port.dhcp.domain).unwrap_or_default(),
                project: port.standard.project.to_string(),
            })
        }),
    }
}

fn id_of<R: Record, I: std::str::FromStr>(key: &Key) -> Option<I> {
    let text = std::str::from_utf8(key.as_bytes()).ok()?;
    text.strip_prefix(R::TABLE)?.parse().ok()
}
