//! How a view is loaded, kept up to date, and read meanwhile.
//!
//! A view that is opened at once begins with one request, for the newest revision. From there on it follows the store, while a
//! listing runs beside it. When the listing is complete, the commits since its revision are applied to it, and it replaces the
//! parts that were fetched. A listing that fails begins again; the fetched parts stay valid.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use world::World;

use super::pages::{MissingRanges, RANGE_ENTRIES_MAX};
use super::state::{Reader, State};
use super::{CATCH_UP_WAIT_MAX, View, check_continuity};
use crate::port::{Batch, KeyRange, ReadError, WatchError};

/// How long to wait after a failure before asking the store again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a read is retried after fetching its missing keys. Each round gets further; chains of references between
/// records are short.
const ROUNDS_MAX: usize = 24;
/// Ranges that are fetched at the same time.
const CONCURRENT_FETCHES_MAX: usize = 32;
/// The load pauses for this long after a read has fetched something: more reads will come, and their callers wait.
const LOAD_PAUSE: Duration = Duration::from_millis(5);
/// The maximum pause per page: the load has to finish, however many reads there are.
const LOAD_PAUSE_MAX: Duration = Duration::from_millis(20);
/// Entries that are inserted before yielding to other tasks.
const YIELD_INTERVAL: usize = 256;

impl View {
    /// Runs `read` on the current state, once all the keys that it needs are known.
    pub(super) async fn read_fetching<T>(&self, read: &impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        let (mut round, mut is_complete) = (0, false);
        loop {
            let missing = {
                let (found, missing) = self.inner.read().try_read(read);
                if missing.is_empty() || is_complete {
                    return found;
                }
                missing
            };
            round += 1;
            is_complete = self.load_missing(missing, round).await?;
        }
    }

    /// Fetches the keys that a read lacked. If they are too many, or after the last round, it waits for the whole state instead and
    /// returns true. Boxed, so that it is compiled once.
    fn load_missing(&self, missing: MissingRanges, round: usize) -> world::BoxFuture<'_, Result<bool, ReadError>> {
        Box::pin(async move {
            if let Some(ranges) = missing.ranges() {
                self.fetch(ranges).await?;
                if round < ROUNDS_MAX {
                    return Ok(false);
                }
            }
            self.world.timeout(CATCH_UP_WAIT_MAX, self.complete()).await.map_err(|_| self.still_loading())?;
            Ok(true)
        })
    }

    fn still_loading(&self) -> ReadError {
        let loaded = self.loaded_entries();
        ReadError {
            reason: format!("this process is still loading its views ({loaded} entries so far); try again soon"),
        }
    }

    async fn fetch(&self, ranges: impl Iterator<Item = KeyRange>) -> Result<(), ReadError> {
        *self.fetched.lock() = Some(self.world.now());
        let asked = ranges.map(|range| async move {
            let page = self.plain.range(&range, RANGE_ENTRIES_MAX).await?;
            Ok::<_, ReadError>((range, page))
        });
        let pages: Vec<_> = stream::iter(asked).buffer_unordered(CONCURRENT_FETCHES_MAX).try_collect().await?;
        let newest = pages.iter().map(|(_, page)| page.revision).max().unwrap_or_default();
        self.reach(newest).await?;
        let mut inner = self.inner.write();
        pages.into_iter().for_each(|(range, page)| inner.admit(range, page));
        *self.fetched.lock() = Some(self.world.now());
        Ok(())
    }

    /// Lets reads that fetch data go first.
    async fn yield_to_reads(&self) {
        let begun = self.world.now();
        while self.fetched.lock().is_some_and(|at| self.world.now() < at + LOAD_PAUSE)
            && self.world.now() < begun + LOAD_PAUSE_MAX
        {
            self.world.sleep(LOAD_PAUSE).await;
        }
    }

    /// Lists everything, and replaces the state with it.
    pub(super) async fn list(&self) -> Result<(), ReadError> {
        let fresh = self.snapshot().await?;
        let revision = fresh.revision();
        // The old state is freed after the lock is released, because that takes a while.
        let _before = std::mem::replace(&mut *self.inner.write(), fresh);
        self.relay.begin(revision);
        self.advanced.notify_waiters();
        self.confirm();
        Ok(())
    }

    /// Lists everything while the view follows the store, brings that up to date, and replaces the state with it.
    async fn load(&self) -> Result<(), ReadError> {
        let mut fresh = self.snapshot().await?;
        self.reach(fresh.revision()).await?;
        // Most of the commits since then are applied without the lock, so that readers need not wait.
        let missed = self.missed_by(&fresh);
        missed.iter().for_each(|batch| fresh.apply(batch));
        let _before = {
            let mut inner = self.inner.write();
            let Some(pages) = inner.pages() else { return Ok(()) };
            let rest = pages
                .since(fresh.revision())
                .expect("the listing began after the view, which retains all later commits");
            rest.iter().for_each(|batch| fresh.apply(batch));
            std::mem::replace(&mut *inner, fresh)
        };
        self.advanced.notify_waiters();
        Ok(())
    }

    fn missed_by(&self, fresh: &State) -> Vec<Arc<Batch>> {
        let inner = self.inner.read();
        inner.pages().and_then(|pages| pages.since(fresh.revision())).unwrap_or_default().to_vec()
    }

    async fn snapshot(&self) -> Result<State, ReadError> {
        let seen = self.revision();
        let mut snapshot = self.plain.snapshot().await?;
        check_continuity(seen, snapshot.revision())?;
        let mut fresh = State::empty(Arc::clone(&self.indexes), snapshot.revision());
        self.loaded_entries.store(0, Ordering::Relaxed);
        loop {
            let page = snapshot.next().await?;
            if page.is_empty() {
                fresh.settle();
                return Ok(fresh);
            }
            self.loaded_entries.fetch_add(page.len(), Ordering::Relaxed);
            let is_read = !self.is_complete();
            for (number, (key, entry)) in page.into_iter().enumerate() {
                fresh.set_entry(key, Some(entry));
                if is_read && number % YIELD_INTERVAL == 0 {
                    // Lets other tasks run: a store in this process never makes this one wait.
                    tokio::task::yield_now().await;
                }
            }
            self.yield_to_reads().await;
        }
    }

    /// Starts the view at the newest revision, without any entries.
    async fn start_at_head(&self) -> Result<(), ReadError> {
        let head = self.plain.head().await?;
        *self.inner.write() = State::unknown(Arc::clone(&self.indexes), head);
        self.relay.begin(head);
        self.advanced.notify_waiters();
        Ok(())
    }
}

/// Loads an empty view, once a caller waits for that, and keeps it up to date.
pub(super) fn begin(view: &Arc<View>) {
    let (world, weak, wanted) = (view.world.clone(), Arc::downgrade(view), Arc::clone(&view.load_requested));
    view.world.spawn("view", async move {
        if retry(&world, &weak, async |view: Arc<View>| view.start_at_head().await).await {
            let (own, loaded) = (world.clone(), weak.clone());
            world.spawn("load of the view", async move {
                wanted.notified().await;
                retry(&own, &loaded, async |view: Arc<View>| view.load().await).await;
            });
            keep_up(weak).await;
        }
    });
}

/// Retries `attempt` until it succeeds; `false`: the view is no longer in use.
async fn retry(world: &World, view: &Weak<View>, attempt: impl AsyncFn(Arc<View>) -> Result<(), ReadError>) -> bool {
    loop {
        let Some(view) = view.upgrade() else { return false };
        match attempt(view).await {
            Ok(()) => return true,
            // Readers get the reason meanwhile.
            Err(_) => world.sleep(throttle::jitter(world, RETRY_PAUSE)).await,
        }
    }
}

/// Keeps a complete view up to date.
pub(super) fn follow(view: &Arc<View>) {
    view.world.spawn("view", keep_up(Arc::downgrade(view)));
}

/// Keeps a view up to date until it is no longer in use (noticed with the next commit) or the process ends.
async fn keep_up(view: Weak<View>) {
    loop {
        let Some((world, compacted)) = follow_once(&view).await else { return };
        if compacted {
            let Some(view) = view.upgrade() else { return };
            if view.list().await.is_ok() {
                continue;
            }
        }
        world.sleep(throttle::jitter(&world, RETRY_PAUSE)).await;
    }
}

/// Follows one watch to its end; returns whether the history that is needed next is gone. `None`: the view is dropped.
async fn follow_once(view: &Weak<View>) -> Option<(World, bool)> {
    let (world, mut watch) = {
        let view = view.upgrade()?;
        let watch = view.plain.watch(&KeyRange::all(), view.revision()).await;
        (view.world.clone(), watch)
    };
    loop {
        let batches = match &mut watch {
            Ok(watch) => watch.next().await,
            Err(error) => Err(error.clone()),
        };
        match batches {
            // The view is held only while it is written, so that following does not keep an unused view alive.
            Ok(batches) => view.upgrade()?.apply(&batches),
            Err(WatchError::Compacted { .. }) => return Some((world, true)),
            Err(WatchError::Closed { .. }) => return Some((world, false)),
        }
    }
}

#[cfg(test)]
mod tests;
