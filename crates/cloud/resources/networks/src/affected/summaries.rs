//! The [summaries](node_spec::summary) of topics. An empty topic has none, since its complete update is as small.

use node_spec::message::bytes;
use proto::agent::v1 as wire;

use super::Tracker;
use super::changes::Topic;
use crate::name::{GroupId, NetworkId};

impl Tracker {
    /// The summary of a group's members.
    pub fn summarize_group(&self, group: GroupId) -> Option<wire::GroupSummary> {
        Some(wire::GroupSummary {
            group: bytes(group.as_uuid()),
            since: self.topics.find_last_write(Topic::Group(group))?,
            revision: self.revision,
            members: self.topics.count_members(group) as u64,
        })
    }

    /// The summary of a network's port locations, without peers and without the number of
    /// [remote ports](Tracker::count_remote_ports), which depends on the receiver.
    pub fn summarize_locations(&self, network: NetworkId) -> Option<wire::LocationUpdate> {
        let since = self.topics.find_last_write(Topic::Network(network))?;
        let routers = self.router_updates(network, None).into_iter().map(wire::RouterNodeUpdate::from);
        let router_bytes = routers.map(|update| (update.router.len() + update.nodes.len()) as u64).sum();
        Some(wire::LocationUpdate {
            network: bytes(network.as_uuid()),
            since,
            revision: self.revision,
            summary: Some(wire::LocationSummary { remote_ports: 0, router_bytes }),
            ..wire::LocationUpdate::default()
        })
    }

    /// The number of ports that `network` has on other nodes than `node`.
    pub fn count_remote_ports(&self, network: NetworkId, node: &str) -> u64 {
        self.topics.count_remote_ports(network, node)
    }
}
