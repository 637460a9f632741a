//! Determines which nodes' descriptions a commit may have changed, so that only those are rebuilt and pushed.
//!
//! A commit contains a record's new value but not its old one, so a [`Tracker`] remembers each port's location,
//! security groups and source addresses. It is fed every commit in order and is otherwise pure. The caller opens it on
//! a view's state and then watches the store from that revision.
//!
//! A newly bound port is not described to its own node, since the command that creates its guest does that. A migrated
//! one is, since it may have changed after that command.
//!
//! The locations of a network's ports and the members of a group are [topics](Topic): their changes are recorded once, not
//! per node, and sent as differences. The ranges of an address group are tracked as the members of a group.

mod activation;
mod assignment;
mod associations;
mod changes;
mod dedicated_gateways;
mod forwardings;
mod history;
mod load;
mod maps;
mod node_plan;
mod qos;
mod released;
mod summaries;
mod topics;
mod tracked;
mod trunks;
mod uplinks;
mod writes;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use ipnet::IpNet;
use proto::agent::v1 as wire;
use store::{Batch, Event, Key, Record};
use world::ids::uuid::Uuid;

use crate::address_group::AddressGroup;
use crate::floating::FloatingIp;
use crate::group::{Remote, SecurityGroup};
use crate::name::{AddressGroupId, FloatingIpId, GroupId, NetworkId, PortId, QosPolicyId, RouterId, SubnetId};
use crate::network::Network;
use crate::port::Port;
use crate::qos::QosPolicy;
use crate::router::Router;
use crate::router_nodes::{RouterNodes, parse_page_id};
use crate::segment::Segment;
use crate::subnet::Subnet;

use activation::Activations;
pub use activation::ResourcesByNode;
use assignment::{Assignment, ChangedPage};
use associations::Associations;
pub use changes::{ChangeMark, ChangeSet, NodeChanges, NodeName, Topic, Urgency};
pub use load::TrackedRecords;
use maps::{decrease_in, increase, remove};
pub use node_plan::NodePlan;
use qos::QosUsers;
use topics::{Subject, Topics};
use tracked::{Profiles, TrackedPort};
use trunks::Subports;
use uplinks::Uplinks;
use writes::{Described, ResourceWrites};

/// Tracks the locations and group memberships of ports.
#[derive(Debug, Default)]
pub struct Tracker {
    /// The revision of the last commit.
    revision: u64,
    ports: HashMap<PortId, TrackedPort>,
    profiles: Profiles,
    /// The ports of each node's guests. All other uses of a node's name share its key.
    on_node: BTreeMap<NodeName, BTreeSet<PortId>>,
    topics: Topics,
    /// Per group and node, the number of references to the group by the groups of ports.
    referencing: BTreeMap<GroupId, BTreeMap<NodeName, u32>>,
    /// The groups that a group's rules reference.
    remotes: BTreeMap<GroupId, Vec<GroupId>>,
    writes: ResourceWrites,
    uplinks: Uplinks,
    interfaces: BTreeMap<RouterId, BTreeMap<NetworkId, u32>>,
    routers: BTreeMap<NetworkId, BTreeMap<RouterId, u32>>,
    assignments: BTreeMap<RouterId, Assignment>,
    /// Floating IP associations.
    floating: Associations,
    /// The routers of the floating IPs that have port forwardings.
    forwarding: BTreeMap<FloatingIpId, RouterId>,
    qos: QosUsers,
    subports: Subports,
    activations: Activations,
}

impl Tracker {
    /// Adds to `out` those of `networks` that `node` has, with their ports.
    pub fn resend_networks(&self, node: &NodeName, networks: &BTreeSet<NetworkId>, out: &mut ChangeSet) {
        for (id, port) in self.ports_on(node).filter(|(_, port)| networks.contains(&port.profile.network)) {
            let parts = out.on(node, Urgency::Prompt);
            parts.networks.insert(port.profile.network);
            parts.ports.insert(id);
        }
    }

    /// One NIC of a server on `node` for each of `networks` that has any.
    pub fn pick_nics(&self, node: &str, mut networks: BTreeSet<NetworkId>) -> BTreeSet<PortId> {
        let wanted = networks.len();
        let nics = self.ports_on(node).filter(|(_, port)| port.profile.has_server);
        nics.filter(|(_, port)| networks.remove(&port.profile.network)).take(wanted).map(|(id, _)| id).collect()
    }

    /// The network of a port.
    pub fn find_network(&self, port: PortId) -> Option<NetworkId> {
        Some(self.ports.get(&port)?.profile.network)
    }

    /// A node's complete state, to be pushed when it reconnects.
    pub fn all_on(&self, node: &str) -> NodeChanges {
        let mut parts = NodeChanges::default();
        for (id, port) in self.ports_on(node) {
            parts.ports.insert(id);
            if parts.networks.insert(port.profile.network) {
                self.add_remote_state(port.profile.network, &mut parts);
            }
            let remotes = port.profile.groups.iter().filter_map(|group| self.remotes.get(group)).flatten();
            parts.complete.extend(remotes.copied().map(Topic::Group));
        }
        parts
    }

    /// The routers that join the networks of `node`.
    pub fn routers_on(&self, node: &str) -> BTreeSet<RouterId> {
        self.networks_on(node).into_iter().flat_map(|network| self.routers_of(network)).collect()
    }

    /// The networks that a router joins.
    pub fn joined_by(&self, router: RouterId) -> impl Iterator<Item = NetworkId> {
        self.interfaces.get(&router).into_iter().flat_map(BTreeMap::keys).copied()
    }

    /// The nodes that have a network.
    pub fn nodes_with(&self, network: NetworkId) -> impl Iterator<Item = &NodeName> {
        self.topics.nodes(network)
    }

    /// The nodes that run a router, once for each of its networks that they have.
    pub fn nodes_running(&self, router: RouterId) -> impl Iterator<Item = &NodeName> {
        self.joined_by(router).flat_map(|network| self.topics.nodes(network))
    }

    /// All routers with an interface or with stored nodes.
    pub fn routers(&self) -> BTreeSet<RouterId> {
        self.interfaces.keys().chain(self.assignments.keys()).copied().collect()
    }

    /// The nodes that need a topic, some perhaps repeatedly: those that have a network or one that a router joins to it,
    /// and those whose rules reference a group.
    pub fn subscribers(&self, topic: Topic) -> impl Iterator<Item = &NodeName> {
        let (networks, referencing) = match topic {
            Topic::Network(network) => (self.routed_to(network), None),
            Topic::Group(group) => (BTreeSet::new(), self.referencing.get(&group)),
        };
        let reaching = networks.into_iter().flat_map(|network| self.topics.nodes(network));
        reaching.chain(referencing.into_iter().flat_map(BTreeMap::keys))
    }

    /// Whether `node` needs a topic.
    pub fn is_subscriber(&self, topic: Topic, node: &str) -> bool {
        match topic {
            Topic::Network(network) => self.routed_to(network).into_iter().any(|it| self.has_network(node, it)),
            Topic::Group(group) => self.referencing.get(&group).is_some_and(|nodes| nodes.contains_key(node)),
        }
    }

    /// Whether a guest of `node` has a port on `network`.
    pub fn has_network(&self, node: &str, network: NetworkId) -> bool {
        self.topics.has_node(network, node)
    }

    /// The allowed source addresses of the members of `group`, sorted and deduplicated.
    pub fn members(&self, group: GroupId) -> Vec<IpNet> {
        self.topics.members(group).collect()
    }

    /// The start of the difference for a node that has all changes of `topic` up to `revision`; 0: it needs a complete
    /// update.
    pub fn base(&self, topic: Topic, revision: u64) -> u64 {
        self.topics.base(topic, revision)
    }

    /// The update of a network's ports since a [base](Tracker::base), without peers.
    pub fn locations(&self, network: NetworkId, since: u64) -> wire::LocationUpdate {
        self.locations_with_peers(network, since, |_, _| {})
    }

    /// The same with peers, each of which `write_peer` appends.
    pub fn locations_with_peers(
        &self,
        network: NetworkId,
        since: u64,
        write_peer: impl FnMut(&str, &mut Vec<u8>),
    ) -> wire::LocationUpdate {
        let (update, changed) = self.topics.location_update(&self.ports, network, (since, self.revision), write_peer);
        let has_all_routers = changed.is_none();
        let routers = self.router_updates(network, changed).into_iter().map(Into::into).collect();
        wire::LocationUpdate { routers, has_all_routers, ..update }
    }

    /// The update of a group's members since a [base](Tracker::base).
    pub fn member_update(&self, group: GroupId, since: u64) -> wire::MemberUpdate {
        self.topics.member_update(group, since, self.revision)
    }

    /// Frees the changes up to `revision`. A node that lacks any of them gets a complete update.
    pub fn forget_changes(&mut self, revision: u64) {
        self.topics.forget(revision);
    }

    /// The revision of the last commit.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether a change of `key` can affect a tracker.
    pub fn follows(key: &Key) -> bool {
        const TABLES: &[&str] = &[
            Port::TABLE,
            SecurityGroup::TABLE,
            AddressGroup::TABLE,
            Network::TABLE,
            Subnet::TABLE,
            Router::TABLE,
            RouterNodes::TABLE,
            FloatingIp::TABLE,
            QosPolicy::TABLE,
            Segment::TABLE,
        ];
        TABLES.iter().any(|table| key.as_bytes().starts_with(table.as_bytes()))
    }

    /// Applies one commit. An undecodable record counts as unchanged here; building the description reports the error.
    pub fn apply(&mut self, batch: &Batch, out: &mut ChangeSet) {
        self.revision = batch.revision.as_u64();
        out.revision = self.revision;
        let mut pages: BTreeMap<RouterId, Vec<ChangedPage>> = BTreeMap::new();
        for event in &batch.events {
            let Some((router, number)) = id_text::<RouterNodes>(&event.key).and_then(parse_page_id) else {
                self.event(event, out);
                continue;
            };
            let bytes = event.entry.as_ref().and_then(store::Entry::record);
            if let Ok(page) = bytes.map(|bytes| RouterNodes::decode(bytes)).transpose() {
                pages.entry(router).or_default().push((number, page.map(|page| (page, batch.revision))));
            }
            // The commit may have only a part of the changes, and an earlier release drops fields that it does not know.
            out.router_nodes.insert(router);
        }
        for (router, pages) in pages {
            self.assign(router, &pages, out);
        }
    }

    /// Records that the last commit has changed the endpoint of `node`, which the updates of its networks carry.
    pub fn endpoint_changed(&mut self, node: &str, out: &mut ChangeSet) {
        let name = self.node_name(node);
        for network in self.networks_on(node) {
            self.topics.record(network, Subject::Peer(Arc::clone(&name)), Urgency::Batched, out);
        }
    }

    fn ports_on(&self, node: &str) -> impl Iterator<Item = (PortId, &TrackedPort)> {
        self.on_node.get(node).into_iter().flatten().filter_map(|id| Some((*id, self.ports.get(id)?)))
    }

    fn networks_on(&self, node: &str) -> BTreeSet<NetworkId> {
        self.ports_on(node).map(|(_, port)| port.profile.network).collect()
    }

    /// The bound ports of a network or group, with their nodes.
    fn bound_ports(&self, topic: Topic) -> impl Iterator<Item = (PortId, &NodeName)> {
        self.topics.ports(topic).filter_map(|id| Some((*id, self.ports.get(id)?.node.as_ref()?)))
    }

    fn routers_of(&self, network: NetworkId) -> impl Iterator<Item = RouterId> {
        self.routers.get(&network).into_iter().flat_map(BTreeMap::keys).copied()
    }

    /// `network`, and those that a router joins to it.
    fn routed_to(&self, network: NetworkId) -> BTreeSet<NetworkId> {
        self.routers_of(network).flat_map(|router| self.joined_by(router)).chain([network]).collect()
    }

    /// The remote state needed by a node that has `network`: routers, and the locations of reachable ports.
    fn add_remote_state(&self, network: NetworkId, parts: &mut NodeChanges) {
        parts.routers.extend(self.routers_of(network));
        parts.complete.extend(self.routed_to(network).into_iter().map(Topic::Network));
    }

    fn node_name(&self, node: &str) -> NodeName {
        self.on_node.get_key_value(node).map_or_else(|| node.into(), |(name, _)| Arc::clone(name))
    }

    fn track(&mut self, port: Port, modified: u64) -> TrackedPort {
        let node = match port.subport() {
            Some(subport) => self.node_of(subport.parent),
            None => port.tap_node().map(|node| self.node_name(node)),
        };
        self.profiles.track(port, node, modified)
    }

    fn event(&mut self, event: &Event, out: &mut ChangeSet) {
        let bytes = event.entry.as_ref().and_then(store::Entry::record);
        let written = bytes.map(|_| self.revision);
        if let Some(id) = id_of::<Port, PortId>(&event.key) {
            if let Ok(port) = bytes.map(|bytes| Port::decode(bytes)).transpose() {
                self.qos.ports.note(id, port.as_ref().and_then(|port| port.qos_policy));
                self.port(id, port, out);
            }
        } else if let Some(id) = id_of::<SecurityGroup, GroupId>(&event.key) {
            let group = bytes.and_then(|bytes| SecurityGroup::decode(bytes).ok());
            self.writes.note(Described::Group(id), written);
            self.group(id, group.as_ref(), out);
        } else if let Some(id) = id_of::<AddressGroup, AddressGroupId>(&event.key) {
            if let Ok(group) = bytes.map(|bytes| AddressGroup::decode(bytes)).transpose() {
                self.topics.set_addresses(id.on_nodes(), &group.map(|group| group.addresses).unwrap_or_default(), out);
            }
        } else if let Some(id) = id_of::<Network, NetworkId>(&event.key) {
            if let Ok(network) = bytes.map(|bytes| Network::decode(bytes)).transpose() {
                self.set_network_qos(id, network.as_ref().and_then(|network| network.qos_policy), out);
                self.uplinks.network(id, network, out);
            }
            self.writes.note(Described::Network(id), written);
            self.network_and_ports(id, out);
        } else if let Some(id) = id_of::<Subnet, SubnetId>(&event.key) {
            let subnet = bytes.map(|bytes| Subnet::decode(bytes)).transpose().ok();
            if let Some(network) = subnet.and_then(|subnet| self.uplinks.subnet(id, subnet.as_ref(), out)) {
                self.writes.note_part(Described::Network(network), self.revision);
                self.network_and_ports(network, out);
            }
        } else if let Some(id) = id_of::<Router, RouterId>(&event.key) {
            if let Ok(router) = bytes.map(|bytes| Router::decode(bytes)).transpose() {
                self.qos.note_router(id, router.as_ref());
                self.release_router(router.as_ref(), out);
            }
            self.writes.note(Described::Router(id), written);
            for network in self.joined_by(id) {
                self.network(network, out);
            }
            out.router(id, Urgency::Prompt);
        } else if let Some(id) = id_of::<FloatingIp, FloatingIpId>(&event.key) {
            if let Ok(ip) = bytes.map(|bytes| FloatingIp::decode(bytes)).transpose() {
                if self.qos.note_floating_ip(id, ip.as_ref()) {
                    self.resend_floating_ip(id, out);
                }
                self.forwardings_changed(id, ip.as_ref().and_then(FloatingIp::forwarding_router), out);
                self.release_floating_ip(ip.as_ref(), out);
                self.floating(id, ip.as_ref().and_then(FloatingIp::live_target).map(|to| (to.port, to.router)), out);
            }
        } else if let Some(id) = id_of::<QosPolicy, QosPolicyId>(&event.key) {
            if let Ok(policy) = bytes.map(|bytes| QosPolicy::decode(bytes)).transpose()
                && self.qos.note_policy(id, policy.as_ref())
            {
                self.qos_policy_changed(id, out);
            }
        } else if let Some(owner) = id_of::<Segment, Uuid>(&event.key) {
            // A segment may be created after its owner, which is a network or a router.
            self.network(NetworkId::from_uuid(owner), out);
            out.router(RouterId::from_uuid(owner), Urgency::Prompt);
        }
    }

    /// A port's node receives its floating IPs. A router's nodes receive those whose port is unbound or on a node without
    /// an uplink.
    fn floating(&mut self, id: FloatingIpId, now: Option<(PortId, RouterId)>, out: &mut ChangeSet) {
        let before = self.floating.note(id, now);
        if before == now {
            return;
        }
        for (port, router) in before.into_iter().chain(now) {
            self.writes.note_part(Described::Router(router), self.revision);
            self.resend_association(port, router, out);
        }
        if let Some(target) = now {
            self.activate_floating_ip(id, target, out);
        }
    }

    fn resend_association(&self, port: PortId, router: RouterId, out: &mut ChangeSet) {
        let node = self.ports.get(&port).and_then(|port| port.node.as_ref());
        out.floating_ip(router, node);
        if let Some(node) = node {
            out.on(node, Urgency::Prompt).ports.insert(port);
        }
    }

    fn network(&self, network: NetworkId, out: &mut ChangeSet) {
        for node in self.topics.nodes(network) {
            out.on(node, Urgency::Prompt).networks.insert(network);
        }
    }

    /// Port descriptions also depend on the network: their address options, and whether traffic passes at all.
    fn network_and_ports(&self, network: NetworkId, out: &mut ChangeSet) {
        self.network(network, out);
        for (port, node) in self.bound_ports(Topic::Network(network)) {
            out.on(node, Urgency::Prompt).ports.insert(port);
        }
    }

    fn port(&mut self, id: PortId, port: Option<Port>, out: &mut ChangeSet) {
        let subport = port.as_ref().and_then(Port::subport);
        let new = port.map(|port| self.track(port, self.revision));
        self.replace_port(id, new, out);
        self.subport_changed(id, subport, out);
        self.follow_parent(id, out);
    }

    fn replace_port(&mut self, id: PortId, new: Option<TrackedPort>, out: &mut ChangeSet) {
        let old = self.ports.remove(&id);
        let (before, now) = (old.as_ref(), new.as_ref());
        for port in before.into_iter().chain(now) {
            let profile = &port.profile;
            self.writes.note_port(port, self.revision);
            if let Some(router) = profile.gateway_of {
                out.router(router, Urgency::Prompt);
                out.router_nodes.insert(router);
            }
            if profile.router.is_some() {
                self.network(profile.network, out);
            }
        }
        let is_first_on_node = self.count_port(id, before, now, out);
        if let Some((network, node)) = now.and_then(TrackedPort::binding) {
            if is_first_on_node {
                self.add_remote_state(network, out.on(node, urgency_of_binding(now)));
            }
            if before.is_some_and(|before| before.node.as_ref() == Some(node) || before.profile.has_server) {
                out.on(node, Urgency::Prompt).ports.insert(id);
            }
        }
        self.locate(id, before, now, out);
        self.route(before, now, out);
        if let Some(now) = now {
            self.activate_port(id, before, now, out);
        }
        if let Some(old) = old {
            self.profiles.release(old);
        }
        if let Some(new) = new {
            self.ports.insert(id, new);
        }
    }

    /// The effect of a port change on the nodes that reach it.
    fn locate(&mut self, id: PortId, before: Option<&TrackedPort>, now: Option<&TrackedPort>, out: &mut ChangeSet) {
        let (was, is) = (before.and_then(TrackedPort::binding), now.and_then(TrackedPort::binding));
        if before.zip(now).is_none_or(|(before, now)| !before.is_located_like(now)) {
            // Until other nodes know of a migration or a new address, traffic to a running guest is lost.
            let urgency = if was.is_some() && is.is_some() { Urgency::Prompt } else { urgency_of_binding(now) };
            for (network, _) in was.into_iter().chain(is) {
                self.topics.record(network, Subject::Port(id), urgency, out);
            }
        }
        if was != is {
            for (_, router) in self.floating.of_port(id) {
                before.into_iter().chain(now).for_each(|port| out.floating_ip(router, port.node.as_ref()));
            }
        }
    }

    /// The effect of a router interface that was added or removed.
    fn route(&self, before: Option<&TrackedPort>, now: Option<&TrackedPort>, out: &mut ChangeSet) {
        let interface = |port: Option<&TrackedPort>| {
            port.and_then(|port| port.profile.router.map(|router| (router, port.profile.network)))
        };
        let (was, is) = (interface(before), interface(now));
        if was == is {
            return;
        }
        for (router, network) in was.into_iter().chain(is) {
            out.router_nodes.insert(router);
            out.router(router, Urgency::Prompt);
            // After a removal, these nodes may no longer be among the router's.
            for node in self.topics.nodes(network) {
                out.on(node, Urgency::Prompt).routers.insert(router);
            }
        }
        if let Some((router, network)) = is {
            for node in self.topics.nodes(network) {
                self.add_remote_state(network, out.on(node, Urgency::Prompt));
            }
            for node in self.nodes_running(router) {
                out.on(node, Urgency::Prompt).add_complete(Topic::Network(network));
            }
        }
    }

    /// Updates all indexes but `ports`. Returns whether the port is the first of its network on its node.
    fn count_port(
        &mut self,
        id: PortId,
        before: Option<&TrackedPort>,
        now: Option<&TrackedPort>,
        out: &mut ChangeSet,
    ) -> bool {
        self.activations.note_port(id, before, now);
        self.topics.regroup(id, before, now, out);
        // The new state is counted first, so that nothing that both have is dropped in between.
        for (port, is_new) in [(now, true), (before, false)] {
            let Some(TrackedPort { profile, node, .. }) = port else { continue };
            if let Some(node) = node {
                for remote in profile.groups.iter().filter_map(|group| self.remotes.get(group)).flatten() {
                    count_reference(&mut self.referencing, *remote, node, is_new, out);
                }
            }
            if let Some(router) = profile.gateway_of {
                self.uplinks.count(profile.network, router, is_new);
            }
            let Some(router) = profile.router else { continue };
            let is_change = if is_new {
                increase(self.interfaces.entry(router).or_default(), &profile.network);
                increase(self.routers.entry(profile.network).or_default(), &router)
            } else {
                decrease_in(&mut self.interfaces, &router, &profile.network);
                decrease_in(&mut self.routers, &profile.network, &router)
            };
            if is_change {
                self.attachment_changed(router, profile.network, out);
            }
        }
        let (was, is) = (before.and_then(TrackedPort::binding), now.and_then(TrackedPort::binding));
        if was == is {
            return false;
        }
        let is_first = is.is_some_and(|(network, node)| self.topics.bind(id, network, node, out));
        if let Some((network, node)) = was {
            remove(&mut self.on_node, node, &id);
            if self.topics.unbind(id, network, node, is.is_some_and(|(now, _)| now == network)) {
                self.membership_changed(network, node, out);
            }
        }
        if let Some((network, node)) = is {
            self.on_node.entry(Arc::clone(node)).or_default().insert(id);
            if is_first {
                self.membership_changed(network, node, out);
            }
        }
        is_first
    }

    fn group(&mut self, id: GroupId, now: Option<&SecurityGroup>, out: &mut ChangeSet) {
        let before = self.remotes.remove(&id).unwrap_or_default();
        let rules = now.into_iter().flat_map(|group| &group.rules);
        let remotes = rules.filter_map(|rule| match rule.remote {
            Remote::Group(remote) => Some(remote),
            Remote::AddressGroup(remote) => Some(remote.on_nodes()),
            Remote::Any | Remote::Prefix(_) => None,
        });
        let after: Vec<GroupId> = remotes.collect::<BTreeSet<_>>().into_iter().collect();
        let added = after.iter().filter(|remote| !before.contains(remote)).map(|remote| (*remote, true));
        let removed = before.iter().filter(|remote| !after.contains(remote)).map(|remote| (*remote, false));
        let changed: Vec<(GroupId, bool)> = added.chain(removed).collect();
        for port in self.topics.ports(Topic::Group(id)) {
            let Some(node) = self.ports.get(port).and_then(|port| port.node.as_ref()) else { continue };
            out.on(node, Urgency::Prompt).ports.insert(*port);
            for (remote, is_added) in &changed {
                count_reference(&mut self.referencing, *remote, node, *is_added, out);
            }
        }
        if !after.is_empty() {
            self.remotes.insert(id, after);
        }
    }
}

/// Adds or removes a reference to `group` by the rules of a port on `node`.
fn count_reference(
    referencing: &mut BTreeMap<GroupId, BTreeMap<NodeName, u32>>,
    group: GroupId,
    node: &NodeName,
    is_added: bool,
    out: &mut ChangeSet,
) {
    if is_added {
        if increase(referencing.entry(group).or_default(), node) {
            out.on(node, Urgency::Batched).add_complete(Topic::Group(group));
        }
    } else if decrease_in(referencing, &group, node) {
        out.on(node, Urgency::Batched).forget_group(group);
    }
}

fn id_of<R: Record, I: std::str::FromStr>(key: &Key) -> Option<I> {
    id_text::<R>(key)?.parse().ok()
}

fn id_text<R: Record>(key: &Key) -> Option<&str> {
    std::str::from_utf8(key.as_bytes().strip_prefix(R::TABLE.as_bytes())?).ok()
}

/// How soon nodes must learn of a port that was not bound before. A guest needs time to boot.
fn urgency_of_binding(port: Option<&TrackedPort>) -> Urgency {
    if port.is_some_and(|port| port.profile.is_urgent) { Urgency::Prompt } else { Urgency::Batched }
}
