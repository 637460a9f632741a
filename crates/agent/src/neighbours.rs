//! What the nodes of this process know of others, for the next boot of the machine: their networks are to lead to other hosts
//! although no coordinator may be there yet.
//!
//! Coordinators tell it anew whenever a node comes, so it is written seldom, and may be a little old or missing.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent_core::Others;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::agent::state::v1::Neighbours;
use tokio::sync::Notify;
use world::{DiskError, Log, World};

use crate::node::Node;
use crate::wire::{self, BadMessage};

/// The log that holds one record a node.
const LOG: &str = "neighbours.wal";
/// News is gathered this long: where hundreds of servers are made, it would be written hundreds of times.
const GATHER: Duration = Duration::from_secs(10);

/// The record of each node of the process.
pub(crate) struct Memory {
    log: Arc<dyn Log>,
    nodes: Mutex<BTreeMap<String, Bytes>>,
    /// Nodes that have learnt something since.
    learnt: Mutex<BTreeMap<String, Weak<Node>>>,
    news: Notify,
}

impl Memory {
    pub(crate) async fn open(world: &World) -> Result<Arc<Memory>, DiskError> {
        let (log, records) = world.disk().open_log(LOG).await?;
        let nodes = records.into_iter().filter_map(|record| {
            let read = Neighbours::decode(record.clone());
            let read = read.inspect_err(|error| tracing::warn!(%error, "what was known of other nodes cannot be read"));
            read.ok().map(|known| (known.node, record))
        });
        let memory =
            Arc::new(Memory { log, nodes: Mutex::new(nodes.collect()), learnt: Mutex::default(), news: Notify::new() });
        let (writer, world) = (Arc::clone(&memory), world.clone());
        world.clone().spawn("agent neighbours", async move { writer.write(&world).await });
        Ok(memory)
    }

    /// What `node` knew when this was written last.
    pub(crate) fn recall(&self, node: &str) -> Others {
        let record = self.nodes.lock().get(node).cloned().unwrap_or_default();
        let known = Neighbours::decode(record).unwrap_or_default();
        others(known).unwrap_or_else(|error| {
            tracing::warn!(node, %error, "what was known of other nodes makes no sense to this release");
            Others::default()
        })
    }

    /// Keeps what `node` knows, soon.
    pub(crate) fn keep(&self, node: &Arc<Node>) {
        self.learnt.lock().insert(node.name().to_owned(), Arc::downgrade(node));
        self.news.notify_one();
    }

    fn gather(&self) -> Vec<Bytes> {
        let learnt = std::mem::take(&mut *self.learnt.lock());
        let mut nodes = self.nodes.lock();
        for (name, node) in learnt.into_iter().filter_map(|(name, node)| Some((name, node.upgrade()?))) {
            let Others { underlay, places } = node.others();
            let places = places.iter().map(Into::into).collect();
            let known = Neighbours { node: name.clone(), underlay: Some((&underlay).into()), places };
            nodes.insert(name, known.encode_to_vec().into());
        }
        nodes.values().cloned().collect()
    }

    async fn write(&self, world: &World) {
        let mut written: Vec<Bytes> = self.nodes.lock().values().cloned().collect();
        loop {
            self.news.notified().await;
            world.sleep(GATHER).await;
            let known = self.gather();
            if known == written {
                continue;
            }
            match self.log.rewrite(known.clone()).await {
                Ok(()) => written = known,
                // Without room the old ones stand until there is more to keep.
                Err(DiskError::Full { .. }) => {}
                Err(error @ DiskError::Failed { .. }) => {
                    tracing::warn!(%error, "what nodes know of others is not kept for the next boot");
                    return;
                }
            }
        }
    }
}

fn others(known: Neighbours) -> Result<Others, BadMessage> {
    Ok(Others {
        underlay: known.underlay.map(TryInto::try_into).transpose()?.unwrap_or_default(),
        places: wire::all(known.places)?,
    })
}
