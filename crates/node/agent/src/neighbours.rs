//! Saves each node's view of other nodes for the next host boot, so that its networks reach other hosts before any
//! coordinator is available.
//!
//! Coordinators resend this state whenever a node connects, so it is written rarely, and may be slightly stale or
//! missing.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent_core::RemoteSnapshot;
use bytes::Bytes;
use node_spec::message::{self, all};
use parking_lot::Mutex;
use prost::Message;
use proto::agent::state::v1::Neighbours;
use tokio::sync::Notify;
use world::{DiskError, Log, World};

use crate::node::Node;

/// The log that holds one record per node.
const LOG: &str = "neighbours.wal";
/// Changes are batched for this long; otherwise creating hundreds of servers would cause hundreds of writes.
const DEBOUNCE: Duration = Duration::from_secs(10);

/// The record of each node of the process.
pub(crate) struct NeighbourStore {
    log: Arc<dyn Log>,
    nodes: Mutex<BTreeMap<String, Bytes>>,
    /// Nodes whose view has changed since the last write.
    dirty: Mutex<BTreeMap<String, Weak<Node>>>,
    changed: Notify,
}

impl NeighbourStore {
    pub(crate) async fn open(world: &World) -> Result<Arc<NeighbourStore>, DiskError> {
        let (log, records) = world.disk().open_log(LOG).await?;
        let nodes = records.into_iter().filter_map(|record| {
            let read = Neighbours::decode(record.clone());
            let read =
                read.inspect_err(|error| tracing::warn!(%error, "the saved state of other nodes cannot be read"));
            read.ok().map(|known| (known.node, record))
        });
        let store = Arc::new(NeighbourStore {
            log,
            nodes: Mutex::new(nodes.collect()),
            dirty: Mutex::default(),
            changed: Notify::new(),
        });
        let (writer, world) = (Arc::clone(&store), world.clone());
        world.clone().spawn("agent neighbours", async move { writer.write(&world).await });
        Ok(store)
    }

    /// The last saved view of `node`.
    pub(crate) fn load(&self, node: &str) -> RemoteSnapshot {
        let record = self.nodes.lock().get(node).cloned().unwrap_or_default();
        let known = Neighbours::decode(record).unwrap_or_default();
        decode_snapshot(known).unwrap_or_else(|error| {
            tracing::warn!(node, %error, "this release cannot decode the saved state of other nodes");
            RemoteSnapshot::default()
        })
    }

    /// Schedules saving the view of `node`.
    pub(crate) fn save_soon(&self, node: &Arc<Node>) {
        self.dirty.lock().insert(node.name().to_owned(), Arc::downgrade(node));
        self.changed.notify_one();
    }

    fn gather(&self) -> Vec<Bytes> {
        let dirty = std::mem::take(&mut *self.dirty.lock());
        let mut nodes = self.nodes.lock();
        for (name, node) in dirty.into_iter().filter_map(|(name, node)| Some((name, node.upgrade()?))) {
            let RemoteSnapshot { underlay, locations } = node.remote_snapshot();
            let locations = locations.iter().map(Into::into).collect();
            let known = Neighbours { node: name.clone(), underlay: Some((&underlay).into()), locations };
            nodes.insert(name, known.encode_to_vec().into());
        }
        nodes.values().cloned().collect()
    }

    async fn write(&self, world: &World) {
        let mut written: Vec<Bytes> = self.nodes.lock().values().cloned().collect();
        loop {
            self.changed.notified().await;
            world.sleep(DEBOUNCE).await;
            let known = self.gather();
            if known == written {
                continue;
            }
            match self.log.rewrite(known.clone()).await {
                Ok(()) => written = known,
                // On a full disk the old records remain until the next change.
                Err(DiskError::Full { .. }) => {}
                Err(error @ DiskError::Failed { .. }) => {
                    tracing::warn!(%error, "the state of other nodes cannot be saved for the next boot");
                    return;
                }
            }
        }
    }
}

fn decode_snapshot(known: Neighbours) -> message::Result<RemoteSnapshot> {
    Ok(RemoteSnapshot {
        underlay: known.underlay.map(TryInto::try_into).transpose()?.unwrap_or_default(),
        locations: all(known.locations)?,
    })
}
