//! The network state that nodes have confirmed to this coordinator, and the stream that carries it to API processes.
//!
//! A confirmation lists exceptions, so it is almost empty for a node that is in sync. It is in memory only: each session
//! starts with a push that covers the node's whole state, whose success confirms everything again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use networks::affected::NodeName;
use parking_lot::Mutex;
use prost::Message;
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::network_status_service_server::{NetworkStatusService, NetworkStatusServiceServer};
use tokio::sync::Notify;
use tonic::{Request, Response, Status};
use world::ids::uuid::Uuid;

/// The size above which further nodes go into the next message.
const MESSAGE_BYTES: usize = 256 * 1024;

/// The state of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmation {
    /// Whether the node has applied its complete state since it connected.
    pub is_synced: bool,
    /// The ports, routers and floating IPs that it has not applied.
    pub unconfirmed: BTreeSet<Uuid>,
    /// The routers whose gateway node it is.
    pub gateways: BTreeSet<Uuid>,
}

impl Confirmation {
    /// Whether the node has applied this port, router or floating IP, provided that it has received it at all.
    pub fn covers(&self, id: &Uuid) -> bool {
        self.is_synced && !self.unconfirmed.contains(id)
    }

    fn to_wire(&self, node: &str) -> wire::NodeConfirmation {
        let ids = |ids: &BTreeSet<Uuid>| ids.iter().map(|id| Bytes::copy_from_slice(id.as_bytes())).collect();
        wire::NodeConfirmation {
            node: node.to_owned(),
            is_synced: self.is_synced,
            unconfirmed: ids(&self.unconfirmed),
            gateways: ids(&self.gateways),
        }
    }
}

impl From<&wire::NodeConfirmation> for Confirmation {
    fn from(sent: &wire::NodeConfirmation) -> Confirmation {
        let ids = |ids: &[Bytes]| ids.iter().filter_map(|id| Uuid::from_slice(id).ok()).collect();
        Confirmation { is_synced: sent.is_synced, unconfirmed: ids(&sent.unconfirmed), gateways: ids(&sent.gateways) }
    }
}

/// The confirmations of all nodes, numbered by their last change.
#[derive(Default)]
pub struct Confirmations {
    published: Mutex<PublishedState>,
    changed: Notify,
}

#[derive(Default)]
struct PublishedState {
    /// The store revision that the confirmations account for.
    revision: u64,
    /// Each node's confirmation, or `None` once it has disconnected, with the number of that change.
    nodes: BTreeMap<NodeName, (u64, Option<Confirmation>)>,
    by_number: BTreeMap<u64, NodeName>,
}

/// The part of the confirmations that one stream has sent.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Position {
    number: u64,
    revision: u64,
}

impl Confirmations {
    /// Replaces the confirmations of some nodes. All others still hold at `revision`.
    pub(crate) fn publish(&self, revision: u64, changes: impl IntoIterator<Item = (NodeName, Option<Confirmation>)>) {
        let mut published = self.published.lock();
        published.revision = revision;
        for (node, confirmation) in changes {
            if published.nodes.get(&node).and_then(|(_, known)| known.as_ref()) == confirmation.as_ref() {
                continue;
            }
            let number = published.by_number.last_key_value().map_or(0, |(number, _)| *number) + 1;
            published.by_number.insert(number, Arc::clone(&node));
            if let Some((earlier, _)) = published.nodes.insert(node, (number, confirmation)) {
                published.by_number.remove(&earlier);
            }
        }
        drop(published);
        self.changed.notify_waiters();
    }

    /// Withdraws all confirmations.
    pub(crate) fn clear(&self) {
        let published = self.published.lock();
        let (revision, nodes) = (published.revision, published.nodes.keys().cloned().collect::<Vec<_>>());
        drop(published);
        self.publish(revision, nodes.into_iter().map(|node| (node, None)));
    }

    /// The messages for one API process: all confirmations, then each change. A slow reader skips intermediate states.
    pub fn watch(self: &Arc<Self>) -> impl Stream<Item = wire::WatchConfirmationsResponse> + Send + use<> {
        futures_util::stream::unfold((Arc::clone(self), Position::default()), |(all, mut position)| async move {
            let message = all.next(&mut position).await;
            Some((message, (all, position)))
        })
    }

    async fn next(&self, position: &mut Position) -> wire::WatchConfirmationsResponse {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let before = *position;
            let message = self.after(position);
            if *position != before {
                return message;
            }
            changed.await;
        }
    }

    /// The next changes after `position`, which is advanced past them.
    fn after(&self, position: &mut Position) -> wire::WatchConfirmationsResponse {
        let published = self.published.lock();
        let (mut message, mut bytes) = (wire::WatchConfirmationsResponse::default(), 0);
        for (number, node) in published.by_number.range((Bound::Excluded(position.number), Bound::Unbounded)) {
            if bytes > MESSAGE_BYTES {
                return message;
            }
            match published.nodes.get(node).and_then(|(_, confirmation)| confirmation.as_ref()) {
                Some(confirmation) => {
                    let sent = confirmation.to_wire(node);
                    bytes += sent.encoded_len();
                    message.nodes.push(sent);
                }
                None => {
                    bytes += node.len();
                    message.disconnected.push(node.to_string());
                }
            }
            position.number = *number;
        }
        (message.revision, position.revision) = (published.revision, published.revision);
        message
    }
}

struct Service(Arc<Confirmations>);

/// The service that streams `confirmations`.
pub fn service(confirmations: &Arc<Confirmations>) -> NetworkStatusServiceServer<impl NetworkStatusService + use<>> {
    NetworkStatusServiceServer::new(Service(Arc::clone(confirmations)))
}

#[async_trait::async_trait]
impl NetworkStatusService for Service {
    type WatchConfirmationsStream =
        Pin<Box<dyn Stream<Item = Result<wire::WatchConfirmationsResponse, Status>> + Send>>;

    async fn watch_confirmations(
        &self,
        _request: Request<wire::WatchConfirmationsRequest>,
    ) -> Result<Response<Self::WatchConfirmationsStream>, Status> {
        Ok(Response::new(Box::pin(futures_util::StreamExt::map(self.0.watch(), Ok))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn synced(gateways: u128) -> Confirmation {
        let gateways = (0..gateways).map(Uuid::from_u128).collect();
        Confirmation { is_synced: true, gateways, ..Confirmation::default() }
    }

    #[test]
    fn stream_carries_only_changes() {
        let (all, mut position) = (Confirmations::default(), Position::default());
        all.publish(5, [("a".into(), Some(synced(0))), ("b".into(), Some(synced(1)))]);
        let first = all.after(&mut position);
        assert_eq!((first.revision, first.nodes.len()), (5, 2));
        assert_eq!(Confirmation::from(&first.nodes[1]), synced(1));
        all.publish(6, [("a".into(), Some(synced(0))), ("b".into(), None), ("c".into(), None)]);
        let second = all.after(&mut position);
        assert_eq!((second.revision, second.nodes.len(), second.disconnected), (6, 0, vec!["b".to_owned()]));
    }

    #[test]
    fn revision_follows_the_last_part_of_a_large_state() {
        let (all, mut position) = (Confirmations::default(), Position::default());
        all.publish(9, (0..5000).map(|number| (format!("n{number}").into(), Some(synced(4)))));
        let (first, second) = (all.after(&mut position), all.after(&mut position));
        assert_eq!((first.revision, second.revision), (0, 9));
        assert_eq!(first.nodes.len() + second.nodes.len(), 5000);
    }
}
