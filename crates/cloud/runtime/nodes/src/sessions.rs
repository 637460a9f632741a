//! The nodes connected to this process: their open streams and agent endpoints. In memory only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use node_spec::{BalancerId, GuestId};
use parking_lot::Mutex;
use pki::Role;
use rpc::Target;
use signing::Signer;
use signing::command::{Basis, SignedCommand};
use tokio::sync::{Notify, Semaphore};
use world::inputs;

use crate::confirmation::Confirmations;
use crate::guests::UnknownGuest;

/// How long an operation waits for an agent that may be restarting or reconnecting, before it gives up on the node. It
/// covers the agent's start, a session request that times out, and the longest backoff.
pub const RESTART_GRACE: Duration = Duration::from_secs(30);

/// The nodes connected to this process.
#[derive(Default)]
pub struct NodeSessions {
    nodes: Mutex<Nodes>,
    changed: Notify,
    /// Signs the commands to them.
    signer: Option<Arc<Signer>>,
    confirmations: Arc<Confirmations>,
}

#[derive(Default)]
struct Nodes {
    /// All open streams per node, by connection number. A call from a previous agent incarnation may be served after
    /// one from the current incarnation, and end later: neither must hide the other.
    connected: BTreeMap<String, BTreeMap<u64, AgentStream>>,
    /// The node of each connection number.
    by_number: BTreeMap<u64, String>,
    /// The initial guests of all streams, with their connection numbers.
    by_guest: BTreeSet<(GuestId, u64)>,
    /// Nodes that were rejected, and why. Those accepted later are in `connected`.
    refused: BTreeMap<String, String>,
    /// The nodes that commands have waited for. Each semaphore is closed when its node connects.
    awaited: BTreeMap<String, Arc<Semaphore>>,
    /// The nodes whose session requests have queued. Each semaphore is closed when a command waits for its node.
    queued: BTreeMap<String, Arc<Semaphore>>,
    /// The number of connects and disconnects so far.
    changes: u64,
    /// The number of each node's last change, and the reverse.
    last_change: BTreeMap<String, u64>,
    by_change: BTreeMap<u64, String>,
}

impl Nodes {
    /// The newest of the streams of `node`.
    fn newest(&self, node: &str) -> Option<&AgentStream> {
        self.find_newest(node).map(|(_, stream)| stream)
    }

    /// The same with its connection number. A dead agent's request may complete after that of its successor.
    fn find_newest(&self, node: &str) -> Option<(&u64, &AgentStream)> {
        self.connected.get(node)?.iter().max_by_key(|(number, stream)| (stream.incarnation, **number))
    }

    fn session(&self, node: &str) -> Option<SessionId> {
        let (number, stream) = self.find_newest(node)?;
        Some(SessionId {
            number: *number,
            incarnation: stream.incarnation,
            synced_revision: stream.guests.synced_revision,
        })
    }

    /// Counts a connect or disconnect of `node`, and returns its number.
    fn note_change(&mut self, node: &str) -> u64 {
        self.changes += 1;
        if let Some(earlier) = self.last_change.insert(node.to_owned(), self.changes) {
            self.by_change.remove(&earlier);
        }
        self.by_change.insert(self.changes, node.to_owned());
        self.changes
    }
}

/// Identifies one connection of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionId {
    /// Changes with every reconnect.
    number: u64,
    /// The agent's incarnation, if it reports one.
    pub(crate) incarnation: Option<u64>,
    /// See [`InitialGuests::synced_revision`].
    pub(crate) synced_revision: u64,
}

/// The stream of a connected agent.
#[derive(Clone, Debug)]
struct AgentStream {
    endpoint: String,
    incarnation: Option<u64>,
    guests: InitialGuests,
}

/// The guests and load balancers that a node reported when it connected.
#[derive(Clone, Debug, Default)]
pub(crate) struct InitialGuests {
    /// In order.
    pub(crate) all: Vec<GuestId>,
    pub(crate) unknown: Vec<UnknownGuest>,
    pub(crate) balancers: BTreeSet<BalancerId>,
    /// The revision up to which the agent had their complete network state; 0: none, or it does not say.
    pub(crate) synced_revision: u64,
}

impl NodeSessions {
    /// Starts with no connected nodes, for a process that sends no commands.
    pub fn new() -> Arc<NodeSessions> {
        Arc::new(NodeSessions::default())
    }

    /// The same for a process that signs commands with `signer`.
    pub fn signed_by(signer: &Arc<Signer>) -> Arc<NodeSessions> {
        Arc::new(NodeSessions { signer: Some(Arc::clone(signer)), ..NodeSessions::default() })
    }

    /// The network state that the nodes have confirmed.
    pub fn confirmations(&self) -> &Arc<Confirmations> {
        &self.confirmations
    }

    /// The signature for sending `request`, whose signature field must be unset, to `node` once.
    pub fn sign(&self, node: &str, request: &impl prost::Name, basis: Basis<'_>) -> Option<SignedCommand> {
        Some(signing::command::sign(self.signer.as_deref()?, node, self.incarnation(node), request, basis))
    }

    /// As [`NodeSessions::sign`], with one signature for the commands that are sent at the same time.
    pub async fn sign_batched<R: prost::Name>(
        &self,
        node: &str,
        request: &R,
        basis: Basis<'_>,
    ) -> Option<SignedCommand> {
        let (signer, incarnation) = (self.signer.as_deref()?, self.incarnation(node));
        Some(signing::command::sign_batched(signer, node, incarnation, request, basis).await)
    }

    fn incarnation(&self, node: &str) -> u64 {
        self.nodes.lock().newest(node).and_then(|stream| stream.incarnation).unwrap_or(0)
    }

    /// The endpoint of the agent of `node`, if it is connected.
    pub fn target(&self, node: &str) -> Option<Target> {
        let endpoint = inputs::read("node address", || self.endpoint(node))?;
        Some(Target { role: Role::Agent, name: node.to_owned(), endpoint })
    }

    fn endpoint(&self, node: &str) -> Option<String> {
        self.nodes.lock().newest(node).map(|stream| stream.endpoint.clone())
    }

    /// Waits until `node` is connected. The caller must apply its own timeout.
    pub async fn arrival(&self, node: &str) -> Target {
        let endpoint = inputs::wait("node connection", async {
            loop {
                let connected = {
                    let mut nodes = self.nodes.lock();
                    if let Some(stream) = nodes.newest(node) {
                        return stream.endpoint.clone();
                    }
                    if let Some(queued) = nodes.queued.remove(node) {
                        queued.close();
                    }
                    Arc::clone(nodes.awaited.entry(node.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(0))))
                };
                let _closed = connected.acquire().await;
            }
        });
        let endpoint = endpoint.await;
        Target { role: Role::Agent, name: node.to_owned(), endpoint }
    }

    /// Completes once a command has waited for `node` to connect.
    pub(crate) async fn wait_until_needed(&self, node: &str) {
        let needed = {
            let mut nodes = self.nodes.lock();
            if nodes.awaited.contains_key(node) {
                return;
            }
            Arc::clone(nodes.queued.entry(node.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(0))))
        };
        let _closed = needed.acquire().await;
    }

    /// All connected nodes.
    pub fn all(&self) -> Vec<String> {
        inputs::read("connected nodes", || self.nodes.lock().connected.keys().cloned().collect())
    }

    /// The number of connects and disconnects so far, and each node that had one after number `seen`, with its current
    /// connection.
    pub fn changes_after(&self, seen: u64) -> (u64, Vec<(String, Option<SessionId>)>) {
        let nodes = self.nodes.lock();
        let changed = nodes.by_change.range(seen.saturating_add(1)..);
        (nodes.changes, changed.map(|(_, node)| (node.clone(), nodes.session(node))).collect())
    }

    /// Guests on `node` that the cell does not know.
    pub fn unknown_guests(&self, node: &str) -> Vec<UnknownGuest> {
        self.nodes.lock().newest(node).map(|stream| stream.guests.unknown.clone()).unwrap_or_default()
    }

    /// Whether `node` is connected, and did not report `balancer` when it connected.
    pub fn lacked_balancer(&self, node: &str, balancer: BalancerId) -> bool {
        self.nodes.lock().newest(node).is_some_and(|stream| !stream.guests.balancers.contains(&balancer))
    }

    /// Removes the guests that match `is_known` from the unknown guests of `node`.
    pub fn recognize(&self, node: &str, is_known: impl Fn(&str) -> bool) {
        for stream in self.nodes.lock().connected.get_mut(node).into_iter().flat_map(BTreeMap::values_mut) {
            stream.guests.unknown.retain(|unknown| !is_known(&unknown.guest));
        }
    }

    /// The connected nodes that reported `guest` when they connected. It may have left them since.
    pub fn nodes_reporting(&self, guest: GuestId) -> Vec<String> {
        let nodes = self.nodes.lock();
        let if_newest = |(_, number): &(GuestId, u64)| {
            nodes.by_number.get(number).filter(|node| nodes.session(node).is_some_and(|it| it.number == *number))
        };
        let found: BTreeSet<&String> =
            nodes.by_guest.range((guest, 0)..=(guest, u64::MAX)).filter_map(if_newest).collect();
        inputs::read("nodes with the guest", || found.into_iter().cloned().collect())
    }

    /// Why `node` was rejected at its last connection attempt, if it was.
    pub fn refusal(&self, node: &str) -> Option<String> {
        self.nodes.lock().refused.get(node).cloned()
    }

    /// All nodes that were rejected at their last connection attempt.
    pub fn all_refused(&self) -> BTreeMap<String, String> {
        self.nodes.lock().refused.clone()
    }

    /// Waits until there have been more than `seen` connects and disconnects, and returns their number.
    pub async fn changed(&self, seen: u64) -> u64 {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let changes = self.nodes.lock().changes;
            if changes > seen {
                return changes;
            }
            changed.await;
        }
    }

    pub(crate) fn refused(&self, node: &str, reason: String) {
        self.nodes.lock().refused.insert(node.to_owned(), reason);
    }

    pub(crate) fn arrived(&self, node: &str, endpoint: &str, incarnation: Option<u64>, guests: InitialGuests) -> u64 {
        let mut nodes = self.nodes.lock();
        nodes.refused.remove(node);
        nodes.queued.remove(node);
        let number = nodes.note_change(node);
        nodes.by_number.insert(number, node.to_owned());
        nodes.by_guest.extend(guests.all.iter().map(|guest| (*guest, number)));
        let stream = AgentStream { endpoint: endpoint.to_owned(), incarnation, guests };
        nodes.connected.entry(node.to_owned()).or_default().insert(number, stream);
        let awaited = nodes.awaited.remove(node);
        drop(nodes);
        if let Some(awaited) = awaited {
            awaited.close();
        }
        self.changed.notify_waiters();
        number
    }

    pub(crate) fn left(&self, node: &str, number: u64) {
        let mut nodes = self.nodes.lock();
        let Some(streams) = nodes.connected.get_mut(node) else { return };
        let Some(stream) = streams.remove(&number) else { return };
        if streams.is_empty() {
            nodes.connected.remove(node);
        }
        nodes.by_number.remove(&number);
        for guest in stream.guests.all {
            nodes.by_guest.remove(&(guest, number));
        }
        nodes.note_change(node);
        drop(nodes);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_stream_never_hides_the_current_session() {
        let sessions = NodeSessions::new();
        let present = sessions.arrived("n1", "present:1", Some(2), InitialGuests::default());
        let late = sessions.arrived("n1", "earlier:1", Some(1), InitialGuests::default());
        assert_eq!(sessions.target("n1").map(|target| target.endpoint), Some("present:1".into()));
        sessions.left("n1", late);
        assert_eq!(sessions.target("n1").map(|target| target.endpoint), Some("present:1".into()));
        sessions.left("n1", present);
        assert_eq!(sessions.all(), Vec::<String>::new());
    }

    #[test]
    fn arrival_waits_for_a_session_that_lasts() {
        let sessions = NodeSessions::new();
        let mut arrival = std::pin::pin!(sessions.arrival("n1"));
        let mut poll = || futures_util::FutureExt::now_or_never(arrival.as_mut()).map(|target| target.endpoint);
        assert_eq!(poll(), None);
        sessions.arrived("n2", "other:1", Some(1), InitialGuests::default());
        sessions.left("n1", sessions.arrived("n1", "brief:1", Some(1), InitialGuests::default()));
        assert_eq!(poll(), None);
        sessions.arrived("n1", "lasting:1", Some(2), InitialGuests::default());
        assert_eq!(poll(), Some("lasting:1".into()));
    }

    #[test]
    fn only_the_newest_stream_of_a_node_reports_guests() {
        let sessions = NodeSessions::new();
        let guest = GuestId::from_uuid(world::ids::uuid::Uuid::from_u128(1));
        let arrive = |node: &str, all: &[GuestId]| {
            sessions.arrived(node, "at:1", Some(1), InitialGuests { all: all.to_vec(), ..InitialGuests::default() })
        };
        let (second, first) = (arrive("n2", &[guest]), arrive("n1", &[guest]));
        assert_eq!(sessions.nodes_reporting(guest), ["n1", "n2"]);
        let newer = arrive("n1", &[]);
        assert_eq!(sessions.nodes_reporting(guest), ["n2"]);
        sessions.left("n1", newer);
        sessions.left("n2", second);
        assert_eq!(sessions.nodes_reporting(guest), ["n1"]);
        sessions.left("n1", first);
        assert!(sessions.nodes.lock().by_guest.is_empty());
    }

    #[test]
    fn changes_name_each_changed_node_once() {
        let sessions = NodeSessions::new();
        let arrive = |node: &str| sessions.arrived(node, "at:1", Some(1), InitialGuests::default());
        let after = |seen| {
            let (count, nodes) = sessions.changes_after(seen);
            (count, nodes.into_iter().map(|(node, session)| (node, session.is_some())).collect::<Vec<_>>())
        };
        let (first, _, third) = (arrive("n1"), arrive("n2"), arrive("n3"));
        sessions.left("n1", first);
        sessions.left("n3", third);
        arrive("n3");
        assert_eq!(after(3), (6, vec![("n1".to_owned(), false), ("n3".to_owned(), true)]));
        assert_eq!((after(0).1.len(), after(6).1.len()), (3, 0));
    }
}
