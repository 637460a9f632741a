//! Compares the inventory of a node that has connected with the records, and corrects these differences.
//!
//! - A server whose guest or root disk is missing, or whose host was removed, goes into error until they return.
//! - A server whose guest was stopped by a command without a response is shown as stopped, or as suspended.
//! - A server whose guest boots from a rescue disk is shown as rescued.
//! - A volume whose data is missing on its host gets a fault, so that its owner sees `error`. The fault ends if the data returns.
//! - The volumes that a node has yet to write for a stopped server are written.
//! - An unknown guest that the node no longer has is removed from its session.
//! - In a cell that was restored from a backup, the records follow servers and volumes that migrated after that backup. The
//!   evidence is that one node has the guest or the data, and the node on record does not. Claims on PCI devices and
//!   NUMA cells follow the node's log.
//!
//! Records are read before the inventories, and each commit requires them to be unchanged and without an operation. So a
//! difference that an operation causes is never corrected. No data is removed here, and every coordinator may do the same.

mod claims;
mod follow;
mod lost;
mod placed;
mod rescued;
mod stopped;
pub(crate) mod unwritten;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::record::busy_key;
use futures_util::StreamExt;
use node_spec::{Failure, FailureCode};
use nodes::{NodeSessions, SessionId};
use placement::Node;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::{InventoryGuest, TakeStockRequest};
use rpc::Peers;
use store::{CompleteView, Generation, Reader, Record, Revision, Txn};
use telemetry::{Cx, Ring};
use volumes::content::NOT_ON_HOST;
use volumes::volume::BY_HOST;
use volumes::{Attachment, VolumeRecord};
use world::Mono;
use world::ids::uuid::Uuid;

use self::placed::PlacedServer;
use crate::accept::Servers;
use crate::location::BY_NODE;

/// The backoff before an unfinished comparison is retried. It doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(20);
const INVENTORY_BYTES_MAX: usize = 64 << 20;
const CONCURRENT_NODES: usize = 8;
/// The time between two comparisons after a burst. A coordinator's start makes all nodes due, though hardly any has
/// changed, and each costs a TLS handshake and a decode of its servers while requests are waiting.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(10);
const BURST_NODES: u32 = 16;

/// Limits the rate of comparisons.
struct Pacer {
    /// When the comparisons so far would have ended, at one per interval.
    busy_until: Mono,
}

impl Pacer {
    /// Counts a comparison, and returns its delay.
    fn reserve(&mut self, now: Mono) -> Duration {
        self.busy_until = self.busy_until.max(now) + COMPARISON_INTERVAL;
        self.busy_until.since(now).saturating_sub(COMPARISON_INTERVAL * BURST_NODES)
    }
}

struct Reconciler {
    view: CompleteView,
    servers: Servers,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    sessions: Arc<NodeSessions>,
}

/// Why a comparison has to be retried. All errors are handled this way.
struct DeferReason(String);

impl<E: std::error::Error> From<E> for DeferReason {
    fn from(error: E) -> DeferReason {
        DeferReason(error.to_string())
    }
}

/// The guests and the volume data on a node.
struct Inventory {
    guests: BTreeMap<Uuid, InventoryGuest>,
    volumes: BTreeSet<Uuid>,
    /// The guests that have their root disk.
    disks: BTreeSet<Uuid>,
    /// The deleted guests whose disks it retains.
    retained: BTreeSet<Uuid>,
}

/// Starts the reconciler of a coordinator.
pub fn start(
    view: &CompleteView,
    servers: Servers,
    ring: &Arc<Ring>,
    peers: &Arc<dyn Peers>,
    sessions: &Arc<NodeSessions>,
) {
    ring.world().spawn("servers of removed nodes", lost::follow_removals(ring.world().clone(), view.clone()));
    let view = view.clone();
    let peers = Arc::clone(peers);
    let sessions = Arc::clone(sessions);
    ring.world()
        .spawn("inventory reconciler", Reconciler { view, servers, ring: Arc::clone(ring), peers, sessions }.run());
}

impl Reconciler {
    async fn run(self) {
        // The nodes that were not compared in their current session.
        let mut due: BTreeMap<String, SessionId> = BTreeMap::new();
        // The sessions whose comparison has succeeded.
        let mut compared: BTreeMap<String, SessionId> = BTreeMap::new();
        let (mut seen, mut pause) = (0, RETRY_MIN);
        let world = self.ring.world();
        let mut pacer = Pacer { busy_until: world.now() };
        loop {
            let (changes, changed) = self.sessions.changes_after(seen);
            seen = changes;
            for (node, session) in changed {
                due.remove(&node);
                if compared.get(&node) != session.as_ref() {
                    compared.remove(&node);
                    due.extend(session.map(|session| (node, session)));
                }
            }
            let this = &self;
            let results = futures_util::stream::iter(std::mem::take(&mut due)).map(|(node, session)| {
                let delay = if this.is_paced(&node) { pacer.reserve(world.now()) } else { Duration::ZERO };
                async move {
                    if !delay.is_zero() {
                        world.sleep(delay).await;
                    }
                    let result = this.compare(&node).await;
                    if let Err(DeferReason(reason)) = &result {
                        tracing::info!(node, reason, "cannot reconcile a node's inventory yet");
                    }
                    (node, session, result.is_ok())
                }
            });
            let results: Vec<_> = results.buffered(CONCURRENT_NODES).collect().await;
            for (node, session, is_done) in results {
                let target = if is_done { &mut compared } else { &mut due };
                target.insert(node, session);
            }
            if due.is_empty() {
                self.sessions.changed(seen).await;
                pause = RETRY_MIN;
            } else {
                let _changed_or_due = world.timeout(pause, self.sessions.changed(seen)).await;
                pause = (pause * 2).min(RETRY_MAX);
            }
        }
    }

    /// The comparison of a node without servers costs next to nothing.
    fn is_paced(&self, node: &str) -> bool {
        self.view.peek(|reader| reader.count_by(BY_NODE, node) > 0)
    }

    async fn compare(&self, node: &str) -> Result<(), DeferReason> {
        let is_restored = self.view.revision().generation() > Generation::FIRST;
        let followed = if is_restored { self.follow(node).await } else { Ok(()) };
        let volumes = self.mark_missing_volumes(node).await;
        let servers = self.compare_servers(node).await;
        let unknown = self.forget_absent_guests(node).await;
        servers.and(volumes).and(followed).and(unknown)
    }

    async fn compare_servers(&self, node: &str) -> Result<(), DeferReason> {
        if self.view.peek(|reader| reader.keys_by(BY_NODE, node).next().is_none()) {
            return Ok(());
        }
        let placed = self.view.read_skipping_unreadable(|reader| PlacedServer::all_on(reader, node)).await?;
        let inventory = self.inventory(node).await?;
        // First, so that an unwritten boot volume does not count as lost.
        let written = self.write_volumes(node, &inventory).await;
        // Before a lost server is found, and starts again. A second correction of one server needs another comparison.
        let rescued = self.record_rescues(&placed, &inventory).await;
        let suspended = self.record_suspensions(&placed, &inventory).await;
        let lost = self.mark_lost_servers(&placed, &inventory).await;
        let stopped = self.record_stops(node, &placed, &inventory).await;
        written.and(rescued).and(suspended).and(lost).and(stopped)
    }

    /// A deletion can finish between a node's session request and its handling. That guest then has no record, and
    /// would be shown as unknown for the whole session.
    async fn forget_absent_guests(&self, node: &str) -> Result<(), DeferReason> {
        // Before the inventory, which says nothing about the guests that a later session adds.
        let unknown = self.sessions.unknown_guests(node);
        if unknown.is_empty() {
            return Ok(());
        }
        let inventory = self.inventory(node).await?;
        let is_absent = |guest: &String| Uuid::parse_str(guest).is_ok_and(|id| !inventory.guests.contains_key(&id));
        let absent: BTreeSet<String> = unknown.into_iter().map(|it| it.guest).filter(is_absent).collect();
        self.sessions.recognize(node, |guest| absent.contains(guest));
        Ok(())
    }

    async fn mark_missing_volumes(&self, node: &str) -> Result<(), DeferReason> {
        if self.view.peek(|reader| reader.keys_by(BY_HOST, node).next().is_none()) {
            return Ok(());
        }
        let hosted = self.view.read_skipping_unreadable(|reader| {
            let volumes = reader.by::<VolumeRecord>(BY_HOST, node).flatten();
            volumes.map(|found| (is_busy(reader, &found.0), found)).collect::<Vec<_>>()
        });
        let hosted = hosted.await?;
        let inventory = self.inventory(node).await?;
        let mut is_complete = true;
        for (was_busy, (volume, revision)) in hosted {
            let is_missing = !inventory.volumes.contains(volume.id.as_uuid());
            if is_missing == (volume.fault.as_deref() == Some(NOT_ON_HOST)) {
                continue;
            }
            let marked = VolumeRecord {
                fault: is_missing.then(|| Failure::new(FailureCode::DataMissing, NOT_ON_HOST)),
                ..volume
            };
            let commit = self.commit(|reader, txn| {
                require_idle(reader, (&marked, revision), txn)?;
                txn.replace(marked.key(), revision, marked.encode());
                Ok(())
            });
            is_complete &= !was_busy && commit.await.is_ok();
        }
        if is_complete { Ok(()) } else { Err(DeferReason("a volume differs from its record, and is busy".into())) }
    }

    fn open_client(&self, node: &str) -> Result<AgentServiceClient<rpc::Channel>, DeferReason> {
        let target = self.sessions.target(node).ok_or_else(|| DeferReason(format!("node {node} is not connected")))?;
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + ANSWER_WAIT_MAX);
        let client = AgentServiceClient::new(self.peers.channel(&target, &cx));
        Ok(client.max_decoding_message_size(INVENTORY_BYTES_MAX))
    }

    async fn inventory(&self, node: &str) -> Result<Inventory, DeferReason> {
        let mut client = self.open_client(node)?;
        let response = client.take_stock(TakeStockRequest::default()).await.map_err(rpc::Error::from)?.into_inner();
        let guests = response.guests.into_iter().filter_map(|it| Some((Uuid::from_slice(&it.guest).ok()?, it)));
        let volumes = response.volumes.iter().filter_map(|id| Uuid::from_slice(id).ok());
        let disks = response.disks.iter().filter_map(|id| Uuid::from_slice(id).ok());
        let retained = response.retained.iter().filter_map(|id| Uuid::from_slice(id).ok()).collect();
        Ok(Inventory { retained, disks: disks.collect(), guests: guests.collect(), volumes: volumes.collect() })
    }

    async fn commit(
        &self,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<(), DeferReason>,
    ) -> Result<(), DeferReason> {
        self.view.decide(decide).await.map(drop)
    }
}

fn record_of(reader: &Reader<'_>, node: &str) -> Result<Node, DeferReason> {
    Ok(reader.get::<Node>(node)?.ok_or_else(|| DeferReason(format!("node {node} has no record")))?.0)
}

/// The subjects of the operations that can create, migrate or erase the data of `volume`.
fn subjects(reader: &Reader<'_>, volume: &VolumeRecord) -> Vec<String> {
    let server = reader.get::<Attachment>(&volume.id).ok().flatten().map(|(it, _)| it.server.to_string());
    [volume.id.to_string()].into_iter().chain(server).collect()
}

fn is_busy(reader: &Reader<'_>, volume: &VolumeRecord) -> bool {
    subjects(reader, volume).iter().any(|subject| reader.entry(&busy_key(subject)).is_some())
}

/// Fails if `volume` has changed since `revision` or is busy, and makes the same a precondition of `txn`.
fn require_idle(
    reader: &Reader<'_>,
    (volume, revision): (&VolumeRecord, Revision),
    txn: &mut Txn,
) -> Result<(), DeferReason> {
    let is_unchanged = reader.entry(&volume.key()).is_some_and(|entry| entry.modified == revision);
    if !is_unchanged || is_busy(reader, volume) {
        return Err(DeferReason(format!("volume {} is busy", volume.id)));
    }
    for subject in subjects(reader, volume) {
        txn.absent(busy_key(&subject));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_after_a_burst_are_paced() {
        let mut pacer = Pacer { busy_until: Mono::START };
        // A long pause permits no larger burst.
        for now in [Mono::START, Mono::START + RETRY_MAX] {
            let delays = Vec::from_iter((0..500).map(|_| pacer.reserve(now)));
            assert_eq!(delays.iter().filter(|delay| delay.is_zero()).count(), 16);
            assert_eq!(delays.iter().filter(|delay| **delay <= Duration::from_secs(1)).count(), 116);
        }
    }
}
