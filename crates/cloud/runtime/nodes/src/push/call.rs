//! The calls to one node: a query of its sync position, or a push with the descriptions that are read from the view.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::Settings;
use networks::affected::Topic;
use networks::router_nodes::KnownIndex;
use networks::{GroupId, NetworkId, PortId, RouterId};
use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use rpc::{Peers, Target};
use signing::command::Basis;
use store::{CompleteView, Reader};
use telemetry::{Cx, Ring};
use world::ids::uuid::Uuid;

use crate::description::{self, MetadataOf, NodeDescriptions, PushedPort};
use crate::sessions::NodeSessions;

/// Timeout after which a call is retried.
pub(super) const CALL_WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum ports per message.
const PORTS_AT_ONCE: usize = 256;

/// The content of a push, independent of later changes.
pub(super) struct PreparedPush {
    /// The first request, without the descriptions that are read from the view.
    pub(super) request: wire::ApplyNetworksRequest,
    pub(super) routers: BTreeMap<RouterId, KnownIndex>,
    pub(super) networks: BTreeSet<NetworkId>,
    pub(super) ports: Vec<PushedPort>,
    /// The node's sync position afterwards, if the push makes it fully current.
    pub(super) known: Option<wire::KnownNetworks>,
}

/// A node's answer. It may name anything, since agents are not trusted.
pub(super) enum Answer {
    /// The revision that it is current to.
    Known(u64),
    /// It has applied a push.
    Applied {
        skipped: SkippedParts,
        /// The routers that it runs as their dedicated gateway node.
        dedicated: BTreeSet<RouterId>,
    },
}

/// The parts of a push that a node has not applied.
#[derive(Default, PartialEq)]
pub(super) struct SkippedParts {
    /// The ports whose guest it does not know.
    pub(super) unknown: BTreeSet<PortId>,
    /// The ports that do not match their summaries.
    pub(super) ports: BTreeSet<PortId>,
    /// The topics for which it needs a complete update.
    pub(super) topics: BTreeSet<Topic>,
}

/// Calls nodes.
pub(super) struct NodeCaller {
    pub(super) view: CompleteView,
    pub(super) ring: Arc<Ring>,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) sessions: Arc<NodeSessions>,
    pub(super) settings: Arc<Settings>,
    pub(super) metadata: MetadataOf,
}

impl NodeCaller {
    /// Pushes to `node`, or without a push queries it.
    pub(super) async fn call(&self, node: &str, push: Option<PreparedPush>) -> Result<Answer, rpc::Error> {
        let target = self.sessions.target(node).ok_or_else(|| rpc::Error::not_now("the node has disconnected"))?;
        let Some(PreparedPush { mut request, mut routers, mut networks, ports, mut known }) = push else {
            // An empty request needs no signature.
            return Ok(Answer::Known(self.send(&target, wire::ApplyNetworksRequest::default()).await?.known));
        };
        let mut unsent = ports.as_slice();
        let mut skipped = SkippedParts::default();
        loop {
            let chunk = &unsent[..unsent.len().min(PORTS_AT_ONCE)];
            if !(chunk.is_empty() && routers.is_empty() && networks.is_empty()) {
                let described = self.view.read(|reader| self.describe(reader, node, &routers, &networks, chunk)).await;
                let (of_routers, on_node) = described.map_err(|error| rpc::Error::not_now(error.to_string()))?;
                unsent = &unsent[on_node.ports_handled..];
                request.routers.extend(of_routers);
                request.networks = on_node.networks;
                request.ports = on_node.ports;
                request.port_summaries = on_node.port_summaries;
            }
            let is_last = unsent.is_empty();
            if is_last && skipped == SkippedParts::default() {
                request.known = known.take();
            }
            // The signature covers the digests of the updates instead of their content.
            let updates = std::mem::take(&mut request.updates);
            let signature = self.sessions.sign_batched(node, &request, Basis::Reason("network update")).await;
            (request.updates, request.signature) = (updates, signature);
            let answer = self.send(&target, std::mem::take(&mut request)).await?;
            skipped.ports.extend(ids(&answer.ports_behind).map(PortId::from_uuid));
            skipped.unknown.extend(ids(&answer.ports_unknown).map(PortId::from_uuid));
            skipped.topics.extend(ids(&answer.networks_behind).map(NetworkId::from_uuid).map(Topic::Network));
            skipped.topics.extend(ids(&answer.groups_behind).map(GroupId::from_uuid).map(Topic::Group));
            if is_last {
                let dedicated = answer.dedicated_routers.iter().filter_map(|id| id.parse().ok()).collect();
                return Ok(Answer::Applied { skipped, dedicated });
            }
            routers.clear();
            networks.clear();
        }
    }

    fn describe(
        &self,
        reader: &Reader<'_>,
        node: &str,
        routers: &BTreeMap<RouterId, KnownIndex>,
        networks: &BTreeSet<NetworkId>,
        ports: &[PushedPort],
    ) -> (Vec<wire::RouterState>, NodeDescriptions) {
        let routers = description::routers(reader, node, routers, &self.settings)
            .inspect_err(|error| tracing::error!(%node, %error, "a router cannot be described"));
        let on_node = description::on_node(reader, node, networks, ports, self.metadata)
            .inspect_err(|error| tracing::error!(%node, %error, "a network cannot be described"))
            .unwrap_or_else(|_| NodeDescriptions { ports_handled: ports.len(), ..NodeDescriptions::default() });
        (routers.unwrap_or_default(), on_node)
    }

    async fn send(
        &self,
        target: &Target,
        request: wire::ApplyNetworksRequest,
    ) -> Result<wire::ApplyNetworksResponse, rpc::Error> {
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + CALL_WAIT_MAX);
        let mut client = AgentServiceClient::new(self.peers.channel(target, &cx));
        Ok(client.apply_networks(request).await.map_err(rpc::Error::from)?.into_inner())
    }
}

fn ids(ids: &[Bytes]) -> impl Iterator<Item = Uuid> {
    ids.iter().filter_map(|id| Uuid::from_slice(id).ok())
}
