//! Builds a [`Tracker`] from the records of one revision.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use store::{Key, KeyRange, Reader, Record, Revision};

use super::Tracker;
use super::changes::{ChangeSet, NodeName, Topic};
use super::tracked::TrackedPort;
use super::writes::Described;
use crate::address_group::AddressGroup;
use crate::error::NetError;
use crate::floating::FloatingIp;
use crate::group::SecurityGroup;
use crate::keys;
use crate::name::{NetworkId, PortId};
use crate::network::Network;
use crate::port::{Holder, Port};
use crate::qos::QosPolicy;
use crate::router::Router;
use crate::router_nodes::RouterNodes;
use crate::subnet::Subnet;

/// The undecoded records that a [`Tracker`] starts from. Copying them blocks a view far shorter than decoding them.
#[derive(Debug)]
pub struct TrackedRecords {
    revision: u64,
    groups: Vec<(Bytes, Revision)>,
    address_groups: Vec<(Bytes, Revision)>,
    networks: Vec<(Bytes, Revision)>,
    subnets: Vec<(Bytes, Revision)>,
    ports: Vec<(Bytes, Revision)>,
    floating_ips: Vec<(Bytes, Revision)>,
    routers: Vec<(Bytes, Revision)>,
    /// The keys of the routers' [counters](keys::floating_use), which outlast a deleted floating IP.
    floating_uses: HashMap<Key, Revision>,
    qos_policies: Vec<Bytes>,
    router_nodes: Vec<(Bytes, Revision)>,
}

impl TrackedRecords {
    /// Copies them from this state.
    pub fn read(reader: &Reader<'_>) -> TrackedRecords {
        let all = |table: KeyRange| reader.range(table).filter_map(|(_, entry)| entry.record().cloned()).collect();
        let with_revisions = |table: KeyRange| {
            reader.range(table).filter_map(|(_, entry)| Some((entry.record()?.clone(), entry.modified))).collect()
        };
        let floating_uses = reader.range(KeyRange::prefix(keys::FLOATING_USES.as_bytes()));
        TrackedRecords {
            revision: reader.revision().as_u64(),
            groups: with_revisions(SecurityGroup::all()),
            address_groups: with_revisions(AddressGroup::all()),
            networks: with_revisions(Network::all()),
            subnets: with_revisions(Subnet::all()),
            ports: with_revisions(Port::all()),
            floating_ips: with_revisions(FloatingIp::all()),
            routers: with_revisions(Router::all()),
            floating_uses: floating_uses.map(|(key, entry)| (key.clone(), entry.modified)).collect(),
            qos_policies: all(QosPolicy::all()),
            router_nodes: with_revisions(RouterNodes::all()),
        }
    }
}

/// For each topic, the last write among the records that contribute to it.
#[derive(Default)]
struct LastWrites {
    topics: BTreeMap<Topic, Revision>,
    /// The last write of each trunk's parent port.
    parents: BTreeMap<PortId, Revision>,
    /// The network and the parent of each subport.
    subports: Vec<(NetworkId, PortId)>,
}

impl LastWrites {
    fn note(&mut self, topic: Topic, modified: Revision) {
        let last = self.topics.entry(topic).or_insert(modified);
        *last = modified.max(*last);
    }

    fn note_port(&mut self, port: &Port, modified: Revision) {
        for group in &port.groups {
            self.note(Topic::Group(*group), modified);
        }
        // An interface adds its router's node indexes to the network.
        if port.tap_node().is_some() || matches!(port.holder, Holder::Router(_) | Holder::Subport(_)) {
            self.note(Topic::Network(port.network), modified);
        }
        if port.trunk.is_some() {
            self.parents.insert(port.id, modified);
        }
        self.subports.extend(port.subport().map(|subport| (port.network, subport.parent)));
    }

    /// `loaded` is the revision of all records.
    fn finish(mut self, loaded: Revision) -> BTreeMap<Topic, Revision> {
        // A subport migrates by a write of its parent.
        for (network, parent) in std::mem::take(&mut self.subports) {
            let modified = self.parents.get(&parent).copied().unwrap_or(loaded);
            self.note(Topic::Network(network), modified);
        }
        self.topics
    }
}

impl Tracker {
    /// Builds a tracker from this state.
    pub fn open(reader: &Reader<'_>) -> Result<Tracker, NetError> {
        Tracker::load(TrackedRecords::read(reader))
    }

    /// Builds a tracker from these records.
    pub fn load(records: TrackedRecords) -> Result<Tracker, NetError> {
        let revision = records.revision;
        let ports = HashMap::with_capacity(records.ports.len());
        let mut tracker = Tracker { revision, ports, ..Tracker::default() };
        let ignored = || ChangeSet { revision, ..ChangeSet::default() };
        let mut writes = LastWrites::default();
        for (bytes, modified) in records.groups {
            let group = SecurityGroup::decode(&bytes)?;
            tracker.group(group.id, Some(&group), &mut ignored());
            tracker.writes.note(Described::Group(group.id), Some(modified.as_u64()));
        }
        for (bytes, modified) in records.address_groups {
            let group = AddressGroup::decode(&bytes)?;
            writes.note(Topic::Group(group.id.on_nodes()), modified);
            tracker.topics.set_addresses(group.id.on_nodes(), &group.addresses, &mut ignored());
        }
        for (bytes, modified) in records.networks {
            let Ok(network) = Network::decode(&bytes) else { continue };
            tracker.writes.note(Described::Network(network.id), Some(modified.as_u64()));
            tracker.qos.networks.note(network.id, network.qos_policy);
            tracker.uplinks.network(network.id, Some(network), &mut ignored());
        }
        for (bytes, modified) in records.subnets {
            let subnet = Subnet::decode(&bytes)?;
            tracker.writes.note_part(Described::Network(subnet.network), modified.as_u64());
            tracker.uplinks.subnet(subnet.id, Some(&subnet), &mut ignored());
        }
        for (bytes, modified) in records.routers {
            let Ok(router) = Router::decode(&bytes) else { continue };
            let floating_use = records.floating_uses.get(&keys::floating_use(router.id));
            let last = floating_use.map_or(modified, |counted| modified.max(*counted));
            tracker.writes.note(Described::Router(router.id), Some(last.as_u64()));
            tracker.qos.note_router(router.id, Some(&router));
        }
        tracker.load_ports(records.ports, &mut writes)?;
        for (bytes, modified) in records.floating_ips {
            let ip = FloatingIp::decode(&bytes)?;
            if let Some(router) = ip.forwarding_router() {
                tracker.writes.note_part(Described::Router(router), modified.as_u64());
            }
            tracker.qos.note_floating_ip(ip.id, Some(&ip));
            tracker.forwarding.extend(ip.forwarding_router().map(|router| (ip.id, router)));
            tracker.floating.note(ip.id, ip.live_target().map(|to| (to.port, to.router)));
        }
        for policy in records.qos_policies.iter().filter_map(|bytes| QosPolicy::decode(bytes).ok()) {
            tracker.qos.note_policy(policy.id, Some(&policy));
        }
        for (bytes, modified) in records.router_nodes {
            let page = RouterNodes::decode(&bytes)?;
            let of_placeholder = page.dedicated_gateway.as_ref().map(|gateway| gateway.network);
            for network in tracker.joined_by(page.router).chain(of_placeholder) {
                writes.note(Topic::Network(network), modified);
            }
            tracker.load_page(page, modified, &mut ignored());
        }
        // The first push of each session confirms them.
        tracker.take_activated();
        tracker.forget_changes(revision);
        for (topic, modified) in writes.finish(Revision::from_u64(revision)) {
            tracker.topics.backdate(topic, modified.as_u64());
        }
        Ok(tracker)
    }

    fn load_ports(&mut self, records: Vec<(Bytes, Revision)>, writes: &mut LastWrites) -> Result<(), NetError> {
        let mut names: HashSet<NodeName> = HashSet::new();
        let mut ports = Vec::with_capacity(records.len());
        let mut subports = Vec::new();
        for (bytes, modified) in records {
            let port = Port::decode(&bytes)?;
            writes.note_port(&port, modified);
            self.qos.ports.note(port.id, port.qos_policy);
            if port.subport().is_some() {
                subports.push((port, modified));
                continue;
            }
            let node = port.tap_node().map(|node| names.get(node).cloned().unwrap_or_else(|| node.into()));
            names.extend(node.clone());
            ports.push((port.id, self.profiles.track(port, node, modified.as_u64())));
        }
        // Any order gives the same result. In this one, the indexes of a network stay in the CPU's cache, and a router
        // takes all nodes of a network in one pass.
        ports.sort_by_cached_key(|(_, port)| (port.profile.network, port.profile.router.is_some()));
        for (id, port) in ports {
            self.load_port(id, port);
        }
        // A subport is on the node of its parent, which is known by now.
        for (port, modified) in subports {
            let id = port.id;
            self.subports.note(id, port.subport());
            let tracked = self.track(port, modified.as_u64());
            self.load_port(id, tracked);
        }
        Ok(())
    }

    fn load_port(&mut self, id: PortId, port: TrackedPort) {
        let mut ignored = ChangeSet { revision: self.revision, ..ChangeSet::default() };
        self.writes.note_port(&port, port.modified);
        self.count_port(id, None, Some(&port), &mut ignored);
        self.ports.insert(id, port);
    }
}
