//! The ports of each network and the members of each group, and their updates: complete, or as a difference.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use ipnet::IpNet;
use node_spec::message::bytes;
use node_spec::packed::{LocationWriter, PackedPort, address_set};
use proto::agent::v1 as wire;

use super::changes::{ChangeSet, NodeName, Topic, Urgency};
use super::history::History;
use super::maps::{decrease, increase};
use super::released::ReleasedAddresses;
use super::tracked::TrackedPort;
use crate::name::{GroupId, NetworkId, PortId, RouterId};

/// The subject of a change in a network.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Port(PortId),
    /// A node that has joined the network or changed its endpoint.
    Peer(NodeName),
    /// An index in one of its routers.
    RouterNode(RouterId, u16),
    /// The set of its routers.
    Routers,
}

/// The indexes that a difference includes, in order; `None`: all.
pub(super) type ChangedIndexes = Option<Vec<(RouterId, u16)>>;

/// A network with bound ports.
#[derive(Debug)]
struct TrackedNetwork {
    ports: BTreeSet<PortId>,
    /// The number of its ports on each node.
    nodes: BTreeMap<NodeName, u32>,
    history: History<Subject>,
}

/// A group with members or bound ports.
#[derive(Debug)]
struct TrackedGroup {
    /// Its bound ports.
    ports: BTreeSet<PortId>,
    /// The number of ports that contribute each address; 1 in an address group.
    members: BTreeMap<IpNet, u32>,
    history: History<IpNet>,
}

impl TrackedGroup {
    fn new(revision: u64) -> TrackedGroup {
        TrackedGroup { ports: BTreeSet::new(), members: BTreeMap::new(), history: History::new(revision) }
    }
}

/// All topics.
#[derive(Debug, Default)]
pub(super) struct Topics {
    networks: BTreeMap<NetworkId, TrackedNetwork>,
    groups: BTreeMap<GroupId, TrackedGroup>,
    /// The topics that may have entries in their history.
    recent: BTreeSet<Topic>,
    released: ReleasedAddresses,
}

impl Topics {
    /// The nodes with ports on `network`.
    pub(super) fn nodes(&self, network: NetworkId) -> impl Iterator<Item = &NodeName> {
        self.networks.get(&network).into_iter().flat_map(|tracked| tracked.nodes.keys())
    }

    pub(super) fn has_node(&self, network: NetworkId, node: &str) -> bool {
        self.networks.get(&network).is_some_and(|tracked| tracked.nodes.contains_key(node))
    }

    /// The bound ports of a network or group.
    pub(super) fn ports(&self, topic: Topic) -> impl Iterator<Item = &PortId> {
        let ports = match topic {
            Topic::Network(network) => self.networks.get(&network).map(|tracked| &tracked.ports),
            Topic::Group(group) => self.groups.get(&group).map(|tracked| &tracked.ports),
        };
        ports.into_iter().flatten()
    }

    pub(super) fn members(&self, group: GroupId) -> impl Iterator<Item = IpNet> {
        self.groups.get(&group).into_iter().flat_map(|tracked| tracked.members.keys().copied())
    }

    /// Binds a port. Returns whether it is the first of its network on that node.
    pub(super) fn bind(&mut self, id: PortId, network: NetworkId, node: &NodeName, out: &mut ChangeSet) -> bool {
        let tracked = self.networks.entry(network).or_insert_with(|| TrackedNetwork {
            ports: BTreeSet::new(),
            nodes: BTreeMap::new(),
            history: History::new(out.revision),
        });
        tracked.ports.insert(id);
        let is_first = increase(&mut tracked.nodes, node);
        if is_first {
            self.record(network, Subject::Peer(Arc::clone(node)), Urgency::Batched, out);
        }
        is_first
    }

    /// Ends a binding; `stays`: the port has a new one in the same network. Returns whether it was the last on that node.
    pub(super) fn unbind(&mut self, id: PortId, network: NetworkId, node: &NodeName, stays: bool) -> bool {
        let Some(tracked) = self.networks.get_mut(&network) else { return false };
        if !stays {
            tracked.ports.remove(&id);
        }
        let is_last = decrease(&mut tracked.nodes, node);
        if tracked.nodes.is_empty() {
            self.networks.remove(&network);
        }
        is_last
    }

    /// Records a change in `network`.
    pub(super) fn record(&mut self, network: NetworkId, subject: Subject, urgency: Urgency, out: &mut ChangeSet) {
        if let Some(tracked) = self.networks.get_mut(&network) {
            tracked.history.record(out.revision, subject, tracked.ports.len() + 2 * tracked.nodes.len());
            self.recent.insert(Topic::Network(network));
        }
        out.topic(Topic::Network(network), urgency);
    }

    /// Updates the groups of a port.
    pub(super) fn regroup(
        &mut self,
        id: PortId,
        before: Option<&TrackedPort>,
        now: Option<&TrackedPort>,
        out: &mut ChangeSet,
    ) {
        // A port that stays bound has a guest, which gains or loses access with the change.
        let stays_bound = before.and_then(TrackedPort::binding).is_some() && now.is_some_and(|now| now.node.is_some());
        // The range of an address pair may include other running guests.
        let had_pairs = before.is_some_and(|before| !before.profile.pairs.is_empty());
        let urgency = if stays_bound || had_pairs { Urgency::Prompt } else { Urgency::Batched };
        if let Some(before) = before
            && urgency == Urgency::Batched
            && now.is_none_or(|now| !now.is_member_like(before))
        {
            self.released.record(before, out.revision);
        }
        for group in now.map(|now| self.released.reuse(now)).unwrap_or_default() {
            out.topic(Topic::Group(group), Urgency::Prompt);
        }
        // The new state is counted first, so that an address that both have does not change.
        for (port, is_new) in [(now, true), (before, false)] {
            let Some(port) = port else { continue };
            for group in &port.profile.groups {
                let tracked = self.groups.entry(*group).or_insert_with(|| TrackedGroup::new(out.revision));
                if now.is_some_and(|now| now.node.is_some() && now.profile.groups.contains(group)) {
                    tracked.ports.insert(id);
                } else {
                    tracked.ports.remove(&id);
                }
                for range in port.source_ranges() {
                    let members = &mut tracked.members;
                    let is_change = if is_new { increase(members, &range) } else { decrease(members, &range) };
                    if is_change {
                        tracked.history.record(out.revision, range, tracked.members.len());
                        self.recent.insert(Topic::Group(*group));
                        out.topic(Topic::Group(*group), urgency);
                    }
                }
                if tracked.members.is_empty() && tracked.ports.is_empty() {
                    self.groups.remove(group);
                }
            }
        }
    }

    /// Replaces the ranges of an address group.
    pub(super) fn set_addresses(&mut self, group: GroupId, ranges: &BTreeSet<IpNet>, out: &mut ChangeSet) {
        let tracked = self.groups.entry(group).or_insert_with(|| TrackedGroup::new(out.revision));
        let before: BTreeSet<IpNet> = tracked.members.keys().copied().collect();
        tracked.members = ranges.iter().map(|range| (*range, 1)).collect();
        for range in before.symmetric_difference(ranges) {
            tracked.history.record(out.revision, *range, ranges.len());
        }
        if ranges.is_empty() {
            self.groups.remove(&group);
        }
        if before != *ranges {
            self.recent.insert(Topic::Group(group));
            out.topic(Topic::Group(group), Urgency::Prompt);
        }
    }

    /// Drops the changes up to `revision`.
    pub(super) fn forget(&mut self, revision: u64) {
        self.released.forget(revision);
        self.recent.retain(|topic| match topic {
            Topic::Network(id) => self.networks.get_mut(id).is_some_and(|tracked| tracked.history.forget(revision)),
            Topic::Group(id) => self.groups.get_mut(id).is_some_and(|tracked| tracked.history.forget(revision)),
        });
    }

    /// Sets the last write of a topic that was just loaded.
    pub(super) fn backdate(&mut self, topic: Topic, revision: u64) {
        let last_write = match topic {
            Topic::Network(id) => self.networks.get_mut(&id).map(|tracked| &mut tracked.history.last_write),
            Topic::Group(id) => self.groups.get_mut(&id).map(|tracked| &mut tracked.history.last_write),
        };
        if let Some(last_write) = last_write {
            *last_write = revision;
        }
    }

    /// The revision after which a topic can have changed only by removals; `None`: it is empty.
    pub(super) fn find_last_write(&self, topic: Topic) -> Option<u64> {
        let last_write = match topic {
            Topic::Network(id) => self.networks.get(&id)?.history.last_write,
            Topic::Group(id) => self.groups.get(&id)?.history.last_write,
        };
        // On the wire, 0 would mark a complete update.
        Some(last_write.max(1))
    }

    pub(super) fn count_members(&self, group: GroupId) -> usize {
        self.groups.get(&group).map_or(0, |tracked| tracked.members.len())
    }

    pub(super) fn count_remote_ports(&self, network: NetworkId, node: &str) -> u64 {
        let Some(tracked) = self.networks.get(&network) else { return 0 };
        tracked.ports.len() as u64 - u64::from(tracked.nodes.get(node).copied().unwrap_or(0))
    }

    pub(super) fn base(&self, topic: Topic, revision: u64) -> u64 {
        match topic {
            Topic::Network(id) => self.networks.get(&id).map_or(0, |tracked| tracked.history.base(revision)),
            Topic::Group(id) => self.groups.get(&id).map_or(0, |tracked| tracked.history.base(revision)),
        }
    }

    pub(super) fn member_update(&self, group: GroupId, since: u64, revision: u64) -> wire::MemberUpdate {
        let (added, removed) = match self.groups.get(&group).filter(|_| since > 0) {
            None => (address_set(self.members(group)), None),
            Some(tracked) => {
                let changed = tracked.history.after(since).into_iter().copied();
                let (added, removed): (Vec<_>, Vec<_>) = changed.partition(|range| tracked.members.contains_key(range));
                (address_set(added), (!removed.is_empty()).then(|| address_set(removed)))
            }
        };
        wire::MemberUpdate { group: bytes(group.as_uuid()), since, revision, added: Some(added), removed }
    }

    pub(super) fn location_update(
        &self,
        ports: &HashMap<PortId, TrackedPort>,
        network: NetworkId,
        (since, revision): (u64, u64),
        mut write_peer: impl FnMut(&str, &mut Vec<u8>),
    ) -> (wire::LocationUpdate, ChangedIndexes) {
        let (mut packer, mut peers, mut indexes) = (PortPacker::default(), Vec::new(), None);
        let mut add_port = |id: &PortId| packer.add(*id, ports.get(id).filter(|port| port.profile.network == network));
        match self.networks.get(&network) {
            None => {}
            Some(tracked) if since == 0 => {
                tracked.ports.iter().for_each(add_port);
                tracked.nodes.keys().for_each(|node| write_peer(node, &mut peers));
            }
            Some(tracked) => {
                let (mut changed, mut has_same_routers) = (Vec::new(), true);
                for subject in tracked.history.after(since) {
                    match subject {
                        Subject::Port(id) => add_port(id),
                        Subject::Peer(node) if tracked.nodes.contains_key(node) => write_peer(node, &mut peers),
                        Subject::Peer(_) => {}
                        Subject::RouterNode(router, index) => changed.push((*router, *index)),
                        Subject::Routers => has_same_routers = false,
                    }
                }
                indexes = has_same_routers.then_some(changed);
            }
        }
        (wire::LocationUpdate { peers: Bytes::from(peers), ..packer.writer.finish(network, since, revision) }, indexes)
    }
}

/// Writes ports, and each of their names once.
#[derive(Default)]
struct PortPacker<'a> {
    writer: LocationWriter,
    positions: HashMap<&'a str, usize>,
}

impl<'a> PortPacker<'a> {
    fn add(&mut self, id: PortId, port: Option<&'a TrackedPort>) {
        let Some((port, node)) = port.and_then(|port| Some((port, port.node.as_deref()?))) else {
            return self.writer.remove(id);
        };
        let [node, project, domain] = [node, port.profile.project.as_str(), port.profile.domain.as_str()]
            .map(|name| *self.positions.entry(name).or_insert_with(|| self.writer.name(name)));
        let (addresses, host_name) = port.unpack();
        self.writer.push(&PackedPort { port: id, mac: port.mac, node, project, domain, addresses, host_name });
    }
}
