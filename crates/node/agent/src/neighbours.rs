//! Saves each node's view of other nodes for the next host boot, so that its networks reach other hosts before any
//! coordinator is available.
//!
//! Updates are appended to a log as they were received, and replaced by snapshots once most of the log is outdated.
//!
//! Coordinators resend this state whenever a node connects, so it is written late, and may be slightly stale or missing.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent_core::{RemoteSnapshot, RemoteUpdate};
use bytes::Bytes;
use node_spec::message::{self, all, decode_error};
use parking_lot::Mutex;
use prost::Message;
use proto::agent::state::v1::Neighbours;
use proto::agent::v1::{ApplyNetworksRequest, SharedUpdate, shared_update::Subject};
use tokio::sync::Notify;
use world::{DiskError, Log, World};

use crate::wire;

/// The log of all nodes of the process.
const LOG: &str = "neighbours.wal";
/// Changes are batched for this long; otherwise creating hundreds of servers would cause hundreds of writes.
const DEBOUNCE: Duration = Duration::from_secs(10);
/// Updates of this size are written without waiting.
const BATCH_BYTES: usize = 2 << 20;
/// More updates than this are dropped in favour of snapshots: the disk does not keep up.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// A node whose view is saved.
pub(crate) trait RemoteView: Send + Sync {
    /// Its whole view.
    fn snapshot(&self) -> RemoteSnapshot;
    /// An estimate of the saved size of that.
    fn snapshot_bytes(&self) -> usize;
}

/// The log record of a call's remote state.
pub(crate) struct SavedUpdate(Bytes);

impl SavedUpdate {
    /// The remote state in `request`, whose encoded location updates are `updates`; `None`: it has none.
    pub(crate) fn of(node: &str, request: &ApplyNetworksRequest, updates: Vec<Bytes>) -> Option<SavedUpdate> {
        (request.underlay.is_some() || !updates.is_empty()).then(|| {
            let (node, underlay) = (node.to_owned(), request.underlay.clone());
            let record = Neighbours { node, underlay, locations: Vec::new(), updates, is_update: true };
            SavedUpdate(record.encode_to_vec().into())
        })
    }
}

type NamedView = (String, Arc<dyn RemoteView>);

enum Member {
    /// In the log but not started in this process.
    Inactive(Vec<Bytes>),
    Active(Weak<dyn RemoteView>),
}

#[derive(Default)]
struct Pending {
    records: Vec<Bytes>,
    bytes: usize,
    /// Whether the log lacks changes that are not among `records`.
    needs_snapshots: bool,
    /// Whether this process has received an update.
    has_received: bool,
}

/// The saved view of each node of the process.
pub(crate) struct NeighbourStore {
    log: Arc<dyn Log>,
    members: Mutex<BTreeMap<String, Member>>,
    pending: Mutex<Pending>,
    changed: Notify,
    /// Ends the wait for further changes.
    flush: Notify,
}

impl NeighbourStore {
    pub(crate) async fn open(world: &World) -> Result<Arc<NeighbourStore>, DiskError> {
        let (log, records) = world.disk().open_log(LOG).await?;
        let mut saved: BTreeMap<String, Vec<Bytes>> = BTreeMap::new();
        for record in records {
            match Neighbours::decode(record.clone()) {
                Ok(known) if known.is_update => saved.entry(known.node).or_default().push(record),
                Ok(known) => drop(saved.insert(known.node, vec![record])),
                Err(error) => tracing::warn!(%error, "the saved state of other nodes cannot be read"),
            }
        }
        let store = Arc::new(NeighbourStore {
            log,
            members: Mutex::new(saved.into_iter().map(|(node, records)| (node, Member::Inactive(records))).collect()),
            pending: Mutex::default(),
            changed: Notify::new(),
            flush: Notify::new(),
        });
        let (writer, world) = (Arc::clone(&store), world.clone());
        world.clone().spawn("agent neighbours", async move { writer.write(&world).await });
        Ok(store)
    }

    /// The last saved view of `node`, which has not joined yet.
    pub(crate) fn load(&self, node: &str) -> RemoteSnapshot {
        let records = match self.members.lock().get(node) {
            Some(Member::Inactive(records)) => records.clone(),
            Some(Member::Active(_)) | None => Vec::new(),
        };
        decode_snapshot(node, records).unwrap_or_else(|error| {
            tracing::warn!(node, %error, "this release cannot decode the saved state of other nodes");
            RemoteSnapshot::default()
        })
    }

    /// Takes the snapshots of `node` from `view` from here on.
    pub(crate) fn join(&self, node: &str, view: Weak<dyn RemoteView>) {
        self.members.lock().insert(node.to_owned(), Member::Active(view));
    }

    /// Schedules saving an update. A node's updates must be passed in the order in which it applies them.
    pub(crate) fn save_soon(&self, SavedUpdate(record): SavedUpdate) {
        let mut pending = self.pending.lock();
        if pending.bytes > PENDING_BYTES_MAX {
            pending.needs_snapshots = true;
        } else {
            let was_full = pending.bytes >= BATCH_BYTES;
            // The agent's log lacks the nodes of routers, and so does a snapshot of format 2 in a converted cell.
            let is_first = !std::mem::replace(&mut pending.has_received, true);
            pending.bytes += record.len();
            pending.records.push(record);
            if is_first || (!was_full && pending.bytes >= BATCH_BYTES) {
                self.flush.notify_one();
            }
        }
        self.changed.notify_one();
    }

    /// The started nodes, and the records of the others. `None`: a node is gone, because the process is shutting down.
    fn members(&self) -> Option<(Vec<NamedView>, Vec<Bytes>)> {
        let (mut active, mut retained) = (Vec::new(), Vec::new());
        for (node, member) in self.members.lock().iter() {
            match member {
                Member::Inactive(records) => retained.extend(records.iter().cloned()),
                Member::Active(view) => active.push((node.clone(), view.upgrade()?)),
            }
        }
        Some((active, retained))
    }

    fn snapshots(&self) -> Option<impl Iterator<Item = Bytes> + Send + use<>> {
        let (active, retained) = self.members()?;
        let encode = |(node, view): NamedView| encode_snapshot(node, view.snapshot());
        Some(retained.into_iter().chain(active.into_iter().map(encode)))
    }

    fn snapshots_bytes(&self) -> u64 {
        let (active, retained) = self.members().unwrap_or_default();
        let sizes = active.iter().map(|(_, view)| view.snapshot_bytes()).chain(retained.iter().map(Bytes::len));
        sizes.sum::<usize>() as u64
    }

    async fn write(&self, world: &World) {
        let mut live_bytes = 0;
        loop {
            self.changed.notified().await;
            let _elapsed = world.timeout(DEBOUNCE, self.flush.notified()).await;
            let Pending { records, needs_snapshots, .. } = {
                let mut pending = self.pending.lock();
                let next = Pending { has_received: pending.has_received, ..Pending::default() };
                std::mem::replace(&mut *pending, next)
            };
            if records.is_empty() && !needs_snapshots {
                continue;
            }
            // A log that has grown with the networks holds nothing outdated.
            if agent_core::rewrite_due(self.log.bytes(), live_bytes) {
                live_bytes = self.snapshots_bytes();
            }
            let written = if needs_snapshots || agent_core::rewrite_due(self.log.bytes(), live_bytes) {
                drop(records);
                let Some(snapshots) = self.snapshots() else { return };
                let written = self.log.rewrite_from(Box::new(snapshots)).await;
                live_bytes = live_bytes.max(self.log.bytes());
                written
            } else {
                self.log.append(records).await
            };
            match written {
                Ok(()) => {}
                // On a full disk the old records remain until the next change.
                Err(DiskError::Full { .. }) => self.pending.lock().needs_snapshots = true,
                Err(error @ DiskError::Failed { .. }) => {
                    tracing::warn!(%error, "the state of other nodes cannot be saved for the next boot");
                    return;
                }
            }
        }
    }
}

fn encode_snapshot(node: String, snapshot: RemoteSnapshot) -> Bytes {
    let mut record = Neighbours { node, underlay: Some((&snapshot.underlay).into()), ..Neighbours::default() };
    for update in snapshot.locations {
        let subject = Some(Subject::Locations(update.into_message()));
        record.updates.push(SharedUpdate { subject }.encode_to_vec().into());
    }
    record.encode_to_vec().into()
}

fn decode_snapshot(node: &str, records: Vec<Bytes>) -> message::Result<RemoteSnapshot> {
    let mut snapshot = RemoteSnapshot::default();
    for record in records {
        let known = Neighbours::decode(record).map_err(|error| decode_error(error.to_string()))?;
        let underlay = known.underlay.map(TryInto::try_into).transpose()?;
        let mut locations = all(known.locations)?;
        locations.extend(wire::shared_updates(node, known.updates)?.locations);
        if known.is_update {
            snapshot.later.push(RemoteUpdate { underlay, locations });
        } else {
            (snapshot.underlay, snapshot.locations) = (underlay.unwrap_or_default(), locations);
        }
    }
    Ok(snapshot)
}

#[cfg(test)]
mod tests {
    use driver::{NetworkId, PortId, PortLocation};
    use node_spec::{LocationUpdate, UpdateBase};
    use world::ids::uuid::Uuid;

    use super::*;

    fn locations(base: UpdateBase, revision: u64, host_name_bytes: usize) -> LocationUpdate {
        let location = PortLocation {
            host_name: "h".repeat(host_name_bytes),
            ..PortLocation::minimal(PortId::from_uuid(Uuid::from_u128(2)), "n2".into(), [2; 6])
        };
        LocationUpdate::new(NetworkId::from_uuid(Uuid::from_u128(1)), base, revision, &[location], &[])
    }

    struct FixedView;

    impl RemoteView for FixedView {
        fn snapshot(&self) -> RemoteSnapshot {
            RemoteSnapshot { locations: vec![locations(UpdateBase::Complete, 50, 1)], ..RemoteSnapshot::default() }
        }

        fn snapshot_bytes(&self) -> usize {
            100
        }
    }

    fn difference(revision: u64, bytes: usize) -> SavedUpdate {
        let subject = Some(Subject::Locations(locations(UpdateBase::Since(1), revision, bytes).into_message()));
        let updates = vec![SharedUpdate { subject }.encode_to_vec().into()];
        SavedUpdate::of("n1", &ApplyNetworksRequest::default(), updates).unwrap()
    }

    /// Saves an update, and requests snapshots as a write to a full disk does.
    async fn save_snapshots(world: &World, store: &NeighbourStore) -> Vec<u64> {
        store.pending.lock().needs_snapshots = true;
        save(world, store, difference(49, 1)).await.1
    }

    /// Saves `update`. Returns the log's records, and the revisions of the snapshot and the updates in them.
    async fn save(world: &World, store: &NeighbourStore, update: SavedUpdate) -> (Vec<Neighbours>, Vec<u64>) {
        store.save_soon(update);
        world.sleep(DEBOUNCE * 2).await;
        let (_, records) = world.disk().open_log(LOG).await.unwrap();
        let saved = decode_snapshot("n1", records.clone()).unwrap();
        let updates = saved.locations.iter().chain(saved.later.iter().flat_map(|update| &update.locations));
        let records = records.into_iter().map(|record| Neighbours::decode(record).unwrap());
        (records.collect(), updates.map(|update| update.revision).collect())
    }

    #[test]
    fn only_the_first_update_is_written_at_once() {
        world_sim::run(async {
            let world = world_sim::world();
            let store = NeighbourStore::open(&world).await.unwrap();
            for revision in [51, 52] {
                store.save_soon(difference(revision, 1));
                world.sleep(DEBOUNCE / 2).await;
                assert_eq!(world.disk().open_log(LOG).await.unwrap().1.len(), 1);
            }
        });
    }

    #[test]
    fn saved_view_outlasts_its_node() {
        world_sim::run(async {
            let (world, view) = (world_sim::world(), Arc::new(FixedView));
            let store = NeighbourStore::open(&world).await.unwrap();
            store.join("n1", Arc::<FixedView>::downgrade(&view));
            assert_eq!(save_snapshots(&world, &store).await, [50]);
            drop(view);
            assert_eq!(save_snapshots(&world, &store).await, [50]);
        });
    }

    #[test]
    fn updates_are_appended_until_the_log_is_outdated() {
        world_sim::run(async {
            let (world, view) = (world_sim::world(), Arc::new(FixedView));
            let store = NeighbourStore::open(&world).await.unwrap();
            store.join("n1", Arc::<FixedView>::downgrade(&view));
            assert_eq!(save_snapshots(&world, &store).await, [50]);
            assert_eq!(save(&world, &store, difference(51, 1)).await.1, [50, 51]);
            assert_eq!(save(&world, &store, difference(52, BATCH_BYTES)).await.1, [50, 51, 52]);
            let (records, revisions) = save(&world, &store, difference(53, 1)).await;
            assert_eq!((records.len(), records[0].updates.len(), revisions), (1, 1, vec![50]));
        });
    }
}
