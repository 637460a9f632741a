//! Keeps the allocation ratios and reservations of connected nodes in sync with the configuration.
//!
//! A change is written to the provider of each connected node, one commit per node. Disconnected nodes are updated when
//! they reconnect. A node that changes zones is updated too, since the zone may have its own values.

use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use futures_util::future::{Either, select};
use placement::Node;
use store::{Record, Revision, View, Watch, WatchError};
use world::World;

use crate::enrol;
use crate::sessions::NodeSessions;

/// Attempts to update one node, and the pause between them. After that it waits for the next change.
const TRIES: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Watches the configuration and node records for the lifetime of the process.
pub fn follow(world: &World, view: &Arc<View>, sessions: &Arc<NodeSessions>, settings: &Arc<Settings>) {
    let (world, view) = (world.clone(), Arc::clone(view));
    let (sessions, settings) = (Arc::clone(sessions), Arc::clone(settings));
    world.clone().spawn("node inventory sync", async move {
        let mut configured = settings.revision();
        let mut seen = view.revision();
        loop {
            all(&world, &view, &settings, &sessions).await;
            match watch(&world, &view, &settings, &sessions, &mut seen, configured).await {
                Ok(revision) => configured = revision,
                Err(WatchError::Compacted { .. }) => seen = view.revision(),
                Err(WatchError::Closed { .. }) => world.sleep(RETRY_PAUSE).await,
            }
        }
    });
}

/// Updates nodes whose records change, until the configuration changes.
async fn watch(
    world: &World,
    view: &View,
    settings: &Settings,
    sessions: &NodeSessions,
    seen: &mut Revision,
    configured: u64,
) -> Result<u64, WatchError> {
    let mut records = view.store().watch(&Node::all(), *seen).await?;
    let mut changed = Box::pin(settings.changed(configured));
    loop {
        let names = match select(changed, Box::pin(names(&mut *records, seen))).await {
            Either::Left((revision, _)) => return Ok(revision),
            Either::Right((names, rest)) => {
                changed = rest;
                names?
            }
        };
        for name in names.iter().filter(|name| sessions.target(name).is_some()) {
            update_node(world, view, settings, name).await;
        }
    }
}

/// The nodes whose records change next.
async fn names(records: &mut dyn Watch, seen: &mut Revision) -> Result<Vec<String>, WatchError> {
    let batches = records.next().await?;
    let mut names = Vec::new();
    for batch in &batches {
        *seen = batch.revision;
        let keys = batch.events.iter().map(|event| event.key.to_text().into_owned());
        names.extend(keys.filter_map(|key| key.strip_prefix(Node::TABLE).map(str::to_owned)));
    }
    Ok(names)
}

async fn all(world: &World, view: &View, settings: &Settings, sessions: &Arc<NodeSessions>) {
    for node in sessions.all() {
        update_node(world, view, settings, &node).await;
    }
}

/// Rewrites the inventories of `node` from the current configuration.
pub(crate) async fn update_node(world: &World, view: &View, settings: &Settings, node: &str) {
    for _ in 0..TRIES {
        match enrol::replan(world, view, settings, node).await {
            Ok(()) => return,
            Err(error) => tracing::warn!(node, error, "failed to update the inventories of a node, will retry"),
        }
        world.sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use config::{Document, Scope, Slot, StoredValue};
    use placement::Provider;
    use placement::provider::{MEMORY_MB, VCPU};
    use proto::coordinator::v1::SessionRequest;
    use store::Txn;

    use super::*;
    use crate::enrol::{Enrolment, enrol};

    const ENOUGH: Duration = Duration::from_secs(10);

    struct Cell {
        world: World,
        view: Arc<View>,
        sessions: Arc<NodeSessions>,
        settings: Arc<Settings>,
        revision: u64,
        set: BTreeMap<Slot, StoredValue>,
    }

    async fn cell() -> Cell {
        let world = world_sim::world();
        let store = Arc::new(store::memory::open(&world));
        let view = View::open(&world, store, placement::indexes()).await.unwrap();
        let (sessions, settings) = (NodeSessions::new(), Settings::defaults());
        Cell { world, view, sessions, settings, revision: 0, set: BTreeMap::new() }
    }

    impl Cell {
        async fn connects(&self, node: &str) -> u64 {
            let Cell { world, view, sessions, settings, .. } = self;
            let request = SessionRequest { vcpus: 10, memory_mib: 1000, disk_gib: 10, ..SessionRequest::default() };
            assert_eq!(enrol(world, view, settings, node, &request).await, Ok(Enrolment::Yes));
            view.read(|_| ()).await.expect("the view shows the enrolled node");
            sessions.arrived(node, "here:1", None, <_>::default())
        }

        fn sets(&mut self, key: &str, scope: &str, text: &str) {
            let slot = Slot { key: key.into(), scope: Scope::from_text(scope) };
            self.set.insert(slot, StoredValue { schema: 1, text: text.into() });
            self.revision += 1;
            self.settings.take(Document { revision: self.revision, values: self.set.clone(), ..Document::default() });
        }

        fn shown(&self, node: &str) -> (Node, Revision, [u64; 2], u64) {
            self.view.try_complete().unwrap().peek(|reader| {
                let (node, revision) = reader.get::<Node>(node).unwrap().expect("the node");
                let (provider, _) = reader.get::<Provider>(&node.provider).unwrap().expect("its provider");
                let of = |class: &str| provider.inventories[class].clone();
                let granted = of(VCPU).granted();
                (node, revision, [of(VCPU).capacity(), of(MEMORY_MB).capacity()], granted)
            })
        }

        /// Waits until the vCPU and memory capacities have these values.
        async fn becomes(&self, node: &str, expected: [u64; 2]) {
            let view = &self.view;
            let wait = async {
                loop {
                    let seen = view.revision();
                    if self.shown(node).2 == expected {
                        return;
                    }
                    view.advanced(seen).await;
                }
            };
            let reached = self.world.timeout(ENOUGH, wait).await;
            assert!(reached.is_ok(), "{node}: {:?}, not {expected:?}", self.shown(node).2);
        }

        async fn set_zone(&self, node: &str, zone: &str) {
            let (node, revision, ..) = self.shown(node);
            let node = Node { zone: zone.into(), ..node };
            let mut txn = Txn::new();
            txn.replace(node.key(), revision, node.encode());
            let revision = self.view.store().commit(txn).await.unwrap();
            self.view.reach(revision).await.unwrap();
        }
    }

    #[test]
    fn overcommitment_follows_the_nodes_configuration() {
        world_sim::run(async {
            let mut cell = cell().await;
            follow(&cell.world, &cell.view, &cell.sessions, &cell.settings);
            cell.connects("n1").await;
            let stream = cell.connects("n2").await;
            assert_eq!((cell.shown("n1").2, cell.shown("n1").3), ([160, 1000], 160), "the defaults");
            cell.sessions.left("n2", stream);

            cell.sets("compute.vcpu_ratio", "cell", "2");
            cell.sets("compute.reserved_memory_mib", "cell", "100");
            cell.becomes("n1", [20, 900]).await;
            assert_eq!(cell.shown("n1").3, 160, "the earlier capacity is remembered, since it may still be allocated");
            assert_eq!(cell.shown("n2").2, [160, 1000], "it is disconnected");
            cell.connects("n2").await;
            assert_eq!(cell.shown("n2").2, [20, 900]);

            cell.sets("compute.vcpu_ratio", "node/n2", "1.5");
            cell.becomes("n2", [15, 900]).await;
            cell.sets("compute.vcpu_ratio", "zone/east", "3");
            cell.sets("compute.memory_ratio", "zone/east", "1.1");
            cell.set_zone("n1", "east").await;
            cell.set_zone("n2", "east").await;
            cell.becomes("n1", [30, 990]).await;
            cell.becomes("n2", [15, 990]).await;
            cell.sets("compute.reserved_memory_mib", "node/n1", "5000");
            cell.becomes("n1", [30, 0]).await;
            cell.sets("compute.vcpu_ratio", "zone/east", "32");
            cell.becomes("n1", [320, 0]).await;
            assert_eq!(cell.shown("n1").3, 320, "the capacity was raised above its earlier maximum");
        });
    }

    #[test]
    fn unchanged_inventory_is_not_rewritten() {
        world_sim::run(async {
            let mut cell = cell().await;
            cell.connects("n1").await;
            let Cell { world, view, settings, .. } = &cell;
            let before = view.revision();
            update_node(world, view, settings, "n1").await;
            update_node(world, view, settings, "unknown").await;
            assert_eq!(view.revision(), before);
            cell.sets("compute.vcpu_ratio", "node/n2", "1");
            cell.connects("n1").await;
            assert_eq!(cell.view.revision(), before);
        });
    }
}
