//! The updates of topics in one round. Each is encoded and hashed once, however many nodes receive it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use networks::NetworkId;
use networks::affected::{NodeChanges, Topic, Tracker};
use node_spec::location::batch_ports;
use prost::Message;
use proto::agent::v1 as wire;
use proto::agent::v1::shared_update::Subject;

use crate::underlay::Endpoints;

/// The updates that were built from one state of the tracker, by subject and start revision.
#[derive(Default)]
pub(super) struct Updates {
    /// Each with its digest.
    packed: BTreeMap<(Topic, u64), (Bytes, [u8; 32])>,
    /// The part of each network's summary that is the same for all nodes.
    summaries: BTreeMap<NetworkId, Option<wire::LocationUpdate>>,
}

impl Updates {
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
            let build = || encode(tracker, endpoints, topic, since);
            let (update, digest) = self.packed.entry((topic, since)).or_insert_with(build);
            request.updates.push(update.clone());
            digests.extend_from_slice(digest.as_slice());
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

fn encode(tracker: &Tracker, endpoints: &Endpoints, topic: Topic, since: u64) -> (Bytes, [u8; 32]) {
    let subject = match topic {
        Topic::Network(network) => {
            let mut update =
                tracker.locations_with_peers(network, since, |node, into| endpoints.write_peer(node, into));
            batch_ports(&mut update);
            Subject::Locations(update)
        }
        Topic::Group(group) => Subject::Members(tracker.member_update(group, since)),
    };
    let encoded = wire::SharedUpdate { subject: Some(subject) }.encode_to_vec();
    let digest = signing::sha256(&encoded);
    (encoded.into(), digest)
}
