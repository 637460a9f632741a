//! Makes the first listing of a small store as slow as that of a large one, so that requests and commits meet a loading view.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use store::port::Snapshot;
use store::{Entry, Key, KeyRange, Page, ReadError, Revision, Store};
use world::World;

use super::paths::{FETCHED_WHILE_LOADING, PathCounts};

/// The entries of the first pages, each of which is delayed. They grow, so that a store of any size has several.
const SLOW_PAGES: [usize; 8] = [4, 8, 16, 32, 64, 128, 256, 512];

/// One process's store.
pub(crate) struct SlowLoad {
    store: Arc<dyn Store>,
    world: World,
    pause: Duration,
    paths: Arc<PathCounts>,
    /// Alive while the first listing runs.
    listing: OnceLock<Weak<()>>,
}

impl SlowLoad {
    /// Delays each slow page by one random span below `pause_max`.
    pub(crate) fn new(world: &World, store: Arc<dyn Store>, pause_max: Duration, paths: &Arc<PathCounts>) -> SlowLoad {
        let pause = Duration::from_micros(world.random_below(pause_max.as_micros() as u64));
        SlowLoad { store, world: world.clone(), pause, paths: Arc::clone(paths), listing: OnceLock::new() }
    }
}

#[async_trait]
impl store::double::Double for SlowLoad {
    fn real(&self) -> &dyn Store {
        &*self.store
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        if self.listing.get().is_some_and(|listing| listing.strong_count() > 0) {
            self.paths.count(FETCHED_WHILE_LOADING);
        }
        self.store.range(range, limit).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let inner = self.store.snapshot().await?;
        let running = Arc::new(());
        if self.listing.set(Arc::downgrade(&running)).is_err() {
            return Ok(inner);
        }
        let world = self.world.clone();
        Ok(Box::new(SlowSnapshot { inner, world, pause: self.pause, pages: 0, unsent: Vec::new(), _running: running }))
    }
}

struct SlowSnapshot {
    inner: Box<dyn Snapshot>,
    world: World,
    pause: Duration,
    /// The pages sent so far.
    pages: usize,
    unsent: Vec<(Key, Entry)>,
    _running: Arc<()>,
}

#[async_trait]
impl Snapshot for SlowSnapshot {
    fn revision(&self) -> Revision {
        self.inner.revision()
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        if self.unsent.is_empty() {
            self.unsent = self.inner.next().await?;
        }
        let mut entries = self.unsent.len();
        if let Some(limit) = SLOW_PAGES.get(self.pages) {
            self.world.sleep(self.pause).await;
            entries = entries.min(*limit);
        }
        self.pages += 1;
        Ok(self.unsent.drain(..entries).collect())
    }

    fn skip(&mut self, range: &KeyRange) {
        self.inner.skip(range);
    }
}
