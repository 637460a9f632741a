//! The latest forecast of all nodes. A request starts a new computation in the background if the cell has changed, so
//! nothing runs in a cell that is idle or unobserved.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use migration::forecast::{NodeForecast, lose_each};
use parking_lot::Mutex;
use store::{CompleteView, Revision};
use world::{Mono, World};

/// A computation is followed by a pause of this many times its duration, which limits it to a tenth of a core.
const PAUSE_FACTOR: u32 = 9;

/// One computation's result.
pub(crate) struct CellForecast {
    pub(crate) nodes: Vec<NodeForecast>,
    pub(crate) finished: Mono,
    duration: Duration,
    revision: Revision,
    up: BTreeSet<String>,
}

impl CellForecast {
    /// Whether it includes all commits until `revision`, and assumes these nodes to be up.
    pub(crate) fn covers(&self, revision: Revision, up: &BTreeSet<String>) -> bool {
        self.revision >= revision && self.up == *up
    }

    fn pause_end(&self) -> Mono {
        self.finished + self.duration * PAUSE_FACTOR
    }
}

/// The cache.
#[derive(Default)]
pub(crate) struct ForecastCache {
    latest: Arc<Mutex<Option<Arc<CellForecast>>>>,
    /// The task that computes holds it.
    computing: Arc<tokio::sync::Mutex<()>>,
}

impl ForecastCache {
    /// A current forecast if one is ready within `wait_max`, or else the latest.
    pub(crate) async fn get(
        &self,
        view: &CompleteView,
        world: &World,
        up: &BTreeSet<String>,
        wait_max: Duration,
    ) -> Option<Arc<CellForecast>> {
        let previous = self.latest.lock().clone();
        if previous.as_ref().is_some_and(|forecast| forecast.covers(view.revision(), up)) {
            return previous;
        }
        let now = world.now();
        let start = previous.as_ref().map_or(now, |forecast| forecast.pause_end().max(now));
        self.refresh(view.clone(), world.clone(), up.clone(), start);
        if previous.is_none_or(|forecast| start + forecast.duration <= now + wait_max) {
            drop(world.timeout(wait_max, self.computing.lock()).await);
        }
        self.latest.lock().clone()
    }

    /// Computes a forecast from `start` on, unless a computation is pending.
    fn refresh(&self, view: CompleteView, world: World, up: BTreeSet<String>, start: Mono) {
        let Ok(computing) = Arc::clone(&self.computing).try_lock_owned() else { return };
        let latest = Arc::clone(&self.latest);
        world.clone().spawn("forecast", async move {
            world.sleep_until(start).await;
            // The time to load the view must not lengthen the pause.
            let began = world.now();
            let revision = view.revision();
            match lose_each(&world, &view, &up).await {
                Ok(nodes) => {
                    let finished = world.now();
                    *latest.lock() =
                        Some(Arc::new(CellForecast { nodes, finished, duration: finished.since(began), revision, up }));
                }
                Err(error) => tracing::warn!(%error, "cannot forecast host failures"),
            }
            drop(computing);
        });
    }
}

#[cfg(test)]
mod tests {
    use placement::{Node, ProviderId};
    use store::{Record, Txn, View};

    use super::*;

    #[test]
    fn forecast_is_computed_again_only_after_a_change() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), records::indexes()).await.unwrap();
            let view = view.complete().await;
            let cache = ForecastCache::default();
            let up = BTreeSet::from(["n1".to_owned()]);
            let wait = Duration::from_secs(60);
            let first = cache.get(&view, &world, &up, wait).await.unwrap();
            assert!(Arc::ptr_eq(&first, &cache.get(&view, &world, &up, wait).await.unwrap()));

            let node = Node { endpoint: "n1".to_owned(), ..Node::new("n1", ProviderId::random(&world)) };
            let mut txn = Txn::new();
            txn.create(node.key(), node.encode());
            view.store().commit(txn).await.unwrap();
            view.read(|_| ()).await.unwrap();
            assert_eq!(cache.get(&view, &world, &up, wait).await.unwrap().nodes.len(), 1);
            assert_eq!(cache.get(&view, &world, &BTreeSet::new(), wait).await.unwrap().nodes.len(), 0);
        });
    }
}
