//! The updates of topics in one round. Each is encoded and hashed once, however many nodes receive it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use networks::affected::{NodeChanges, Topic, Tracker};
use networks::{GroupId, NetworkId};
use node_spec::location::batch_ports;
use node_spec::message::bytes;
use node_spec::packed::{self, PackedPort};
use prost::Message;
use proto::agent::v1 as wire;
use proto::agent::v1::shared_update::Subject;
use proto::release::Format;

use crate::underlay::Endpoints;

/// The first format level with packed updates.
pub(super) const PACKED_FORMAT: Format = Format::new(3);

/// The updates that were built from one state of the tracker, by subject and start revision.
pub(super) struct Updates {
    pub(super) is_packed: bool,
    format: Format,
    /// Each with its digest.
    packed: BTreeMap<(Topic, u64), (Bytes, [u8; 32])>,
    /// The part of each network's summary that is the same for all nodes.
    summaries: BTreeMap<NetworkId, Option<wire::LocationUpdate>>,
    /// The unpacked forms, for format 2.
    locations: BTreeMap<(NetworkId, u64), wire::NetworkPortLocations>,
    groups: BTreeMap<GroupId, wire::GroupState>,
}

impl Updates {
    pub(super) fn new(format: Format) -> Updates {
        let is_packed = format >= PACKED_FORMAT;
        Updates {
            is_packed,
            format,
            packed: BTreeMap::new(),
            summaries: BTreeMap::new(),
            locations: BTreeMap::new(),
            groups: BTreeMap::new(),
        }
    }

    /// A request with the topics of `parts`, for a node that has all their changes up to revision `after`.
    pub(super) fn request(
        &mut self,
        (tracker, endpoints): (&Tracker, &Endpoints),
        node: &str,
        parts: &NodeChanges,
        after: u64,
    ) -> wire::ApplyNetworksRequest {
        let (mut request, mut digests) = (wire::ApplyNetworksRequest::default(), Vec::new());
        let mut summarized = BTreeSet::new();
        let mut complete = parts.complete.clone();
        for &topic in parts.summarized.difference(&parts.complete) {
            let added = match topic {
                Topic::Group(group) => {
                    tracker.summarize_group(group).map(|summary| request.group_summaries.push(summary))
                }
                Topic::Network(network) => self.encode_summary(tracker, endpoints, network, node).map(|update| {
                    digests.extend_from_slice(&signing::sha256(&update));
                    request.updates.push(update);
                }),
            };
            match added {
                Some(()) => summarized.insert(topic),
                None => complete.insert(topic),
            };
        }
        // A difference would add nothing to a summary: a node that lacks its changes does not match.
        for &topic in complete.union(&parts.differences).filter(|topic| !summarized.contains(*topic)) {
            let since = if complete.contains(&topic) { 0 } else { tracker.base(topic, after) };
            match topic {
                Topic::Network(_) | Topic::Group(_) if self.is_packed => {
                    let build = || encode(tracker, endpoints, topic, since, self.format);
                    let (update, digest) = self.packed.entry((topic, since)).or_insert_with(build);
                    request.updates.push(update.clone());
                    digests.extend_from_slice(digest.as_slice());
                }
                Topic::Network(network) => {
                    let build = || unpack(&tracker.locations(network, since));
                    request
                        .locations
                        .push(for_node(self.locations.entry((network, since)).or_insert_with(build), node));
                }
                Topic::Group(group) => {
                    let build = || whole_group(tracker.member_update(group, 0));
                    request.groups.push(self.groups.entry(group).or_insert_with(build).clone());
                }
            }
        }
        request.update_digests = digests.into();
        request
    }

    /// The encoded summary of `network` for `node`.
    fn encode_summary(
        &mut self,
        tracker: &Tracker,
        endpoints: &Endpoints,
        network: NetworkId,
        node: &str,
    ) -> Option<Bytes> {
        let build = || {
            let update = tracker.summarize_locations(network)?;
            // A node's record is written for many reasons. Sending it is cheaper than a mismatch of all its networks.
            let mut peers = Vec::new();
            for peer in tracker.nodes_with(network).filter(|peer| endpoints.is_newer(peer, update.since)) {
                endpoints.write_peer(peer, &mut peers);
            }
            Some(wire::LocationUpdate { peers: peers.into(), ..update })
        };
        let mut update = self.summaries.entry(network).or_insert_with(build).clone()?;
        update.summary.as_mut()?.remote_ports = tracker.count_remote_ports(network, node);
        Some(wire::SharedUpdate { subject: Some(Subject::Locations(update)) }.encode_to_vec().into())
    }
}

fn encode(tracker: &Tracker, endpoints: &Endpoints, topic: Topic, since: u64, format: Format) -> (Bytes, [u8; 32]) {
    let subject = match topic {
        Topic::Network(network) => {
            let mut update =
                tracker.locations_with_peers(network, since, |node, into| endpoints.write_peer(node, into));
            if format >= Format::V4 {
                batch_ports(&mut update);
            }
            Subject::Locations(update)
        }
        Topic::Group(group) => Subject::Members(tracker.member_update(group, since)),
    };
    let encoded = wire::SharedUpdate { subject: Some(subject) }.encode_to_vec();
    let digest = signing::sha256(&encoded);
    (encoded.into(), digest)
}

fn whole_group(update: wire::MemberUpdate) -> wire::GroupState {
    let wire::AddressSet { hosts_v4, hosts_v6, ranges } = update.added.unwrap_or_default();
    wire::GroupState { id: update.group, revision: update.revision, hosts_v4, hosts_v6, ranges }
}

fn unpack(update: &wire::LocationUpdate) -> wire::NetworkPortLocations {
    let name = |position: usize| update.names.get(position).cloned().unwrap_or_default();
    let octets = |address: IpAddr| match address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };
    let location = |port: PackedPort<'_>| wire::PortLocation {
        port: bytes(port.port.as_uuid()),
        node: name(port.node),
        mac: Bytes::copy_from_slice(&port.mac),
        addresses: port.addresses.iter().map(octets).collect(),
        host_name: port.host_name.to_owned(),
        domain: name(port.domain),
        project: name(port.project),
    };
    wire::NetworkPortLocations {
        network: update.network.clone(),
        revision: update.revision,
        is_complete: update.since == 0,
        ports: packed::ports(update).flatten().map(location).collect(),
        removed: packed::removed(update).into_iter().flatten().map(|port| bytes(port.as_uuid())).collect(),
    }
}

/// The unpacked form lists only the ports of other nodes. One that has migrated to the receiver counts as removed.
fn for_node(all: &wire::NetworkPortLocations, node: &str) -> wire::NetworkPortLocations {
    let own = all.ports.iter().filter(|port| port.node == node && !all.is_complete).map(|port| &port.port);
    wire::NetworkPortLocations {
        network: all.network.clone(),
        revision: all.revision,
        is_complete: all.is_complete,
        ports: all.ports.iter().filter(|port| port.node != node).cloned().collect(),
        removed: all.removed.iter().chain(own).cloned().collect(),
    }
}
