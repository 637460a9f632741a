//! All records of a process in memory: one watch feeds it, indexes find records by other fields, reads are linearizable.
//!
//! A read asks the store for its newest revision and waits until this view has applied it; then it uses only the view.
//! So a list does not scan the store, and every process sees the writes of the others.
//! An engine in this process answers a commit only after the view has applied it, so there a read rarely waits.
//!
//! The view applies whole commits in order, so a reader never sees half a transaction. When the store no longer has the history
//! that the view needs next, or its watch has a gap, the view lists everything again and replaces its state at once.
//! It does the same if a [comparison](View::compare) with the store finds a difference.
//!
//! A view can be read before it is loaded: it then fetches the keys that the read needs, and the result is as correct
//! as any other ([`pages`]). A large table that a read needs is loaded ahead of the others.
//!
//! Data that neither keys nor terms find quickly enough may be kept in a form of its own beside the entries ([`Derived`]).
//!
//! All watches through the view share the view's own watch, so a process has only one.
//!
//! Values stay in their stored bytes, shared with the engine if it is in this process, and are decoded when read. The
//! records that were decoded last are shared ([`Reader::shared`]).

mod attempts;
mod cache;
mod changes;
mod compare;
mod complete;
mod decide;
mod index;
mod last_changes;
mod loading;
mod pages;
mod postings;
mod read_set;
mod reader;
mod relay;
mod reload;
pub mod request;
mod schema;
mod state;
pub mod tally;
mod unreadable;
mod walk;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use parking_lot::{Mutex, RwLock};
use throttle::RetryBudget;
use tokio::sync::Notify;
use world::World;

use self::attempts::ReadAttempts;
use self::cache::Caching;
use self::changes::Changes;
use self::reload::Reloads;
use self::schema::{PreparedChange, Schema};
use crate::about::limit::Limiter;
use crate::commit_hook::{CommitObserver, ObservedStore};
use crate::port::{Batch, ExposedRevision, KeyRange, ReadError, Revision, Store, Watch, WatchError};
use crate::table::{DecodeError, Record};

pub use compare::{DIFFERENCES_MAX, TableDifference, ViewComparison};
pub use complete::{CompleteView, Staleness};
pub use decide::{DECIDE_TIMEOUT, DecideError, DecideOutcome, Writer};
pub use index::{Derived, Index, IndexJoin, Terms};
pub use read_set::ReadSet;
pub use reader::Reader;
pub(crate) use relay::{Relay, watch};
pub use reload::ReloadCause;
pub use state::State;
pub use unreadable::TableOf;
pub use walk::{Source, merged};

/// How long a read waits for the view to catch up before it fails.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(10);

/// The most changes for which a view keeps a buffer between commits.
const BUFFERED_CHANGES_MAX: usize = 1024;

/// The view. Share it in an [`Arc`].
pub struct View {
    world: World,
    store: Arc<dyn Store>,
    /// The store, for the view's own reads.
    plain: Arc<dyn Store>,
    /// The store, for other callers.
    observed: Arc<ObservedStore>,
    schema: Arc<Schema>,
    limiter: OnceLock<Arc<dyn Limiter>>,
    resends: RetryBudget,
    conflicts: RetryBudget,
    inner: RwLock<State>,
    /// The state's revision, and whether it is complete. Written under its lock, and read without.
    revision: AtomicU64,
    is_complete: AtomicBool,
    /// Set if the view's latest watch is synchronous.
    exposed: Mutex<Option<ExposedRevision>>,
    changes: Changes,
    reloads: Reloads,
    /// The empty buffer of [`View::apply`]. A new one of that size would cause page faults.
    prepared: Mutex<Vec<PreparedChange>>,
    relay: Arc<Relay>,
    advanced: Notify,
    /// Notified when a caller waits for the load.
    load_requested: Arc<Notify>,
    /// Notified when a read needs a large range, and when the load ends.
    range_requested: Arc<Notify>,
    /// Entries loaded so far.
    loaded_entries: AtomicUsize,
    /// When the view was last known to be current, in microseconds of the wall clock.
    confirmed: AtomicU64,
}

impl View {
    /// Lists everything, then follows the store as long as the view is in use. Returns when the view is complete.
    pub async fn open(world: &World, store: Arc<dyn Store>, indexes: Vec<Index>) -> Result<Arc<View>, ReadError> {
        let view = View::over(world, store, State::empty, indexes);
        view.list().await?;
        loading::follow(&view);
        Ok(view)
    }

    /// Returns at once, with a view that can be read. It loads as soon as a caller waits for that, with [`View::complete`] or a
    /// large read; if the store does not answer, it keeps trying.
    pub fn opening(world: &World, store: Arc<dyn Store>, indexes: Vec<Index>) -> Arc<View> {
        let view = View::over(world, store, State::unknown, indexes);
        loading::begin(&view);
        view
    }

    fn over(
        world: &World,
        store: Arc<dyn Store>,
        state: fn(&Arc<Schema>, Revision) -> State,
        indexes: Vec<Index>,
    ) -> Arc<View> {
        let relay = Arc::new(Relay::default());
        let observed =
            ObservedStore { store: Arc::clone(&store), relay: Arc::clone(&relay), observer: OnceLock::new() };
        let observed = Arc::new(observed);
        let schema = Arc::new(Schema::new(indexes));
        let state = state(&schema, Revision::ZERO);
        Arc::new(View {
            world: world.clone(),
            store: Arc::clone(&observed) as Arc<dyn Store>,
            observed,
            plain: store,
            schema,
            limiter: OnceLock::new(),
            resends: RetryBudget::new(decide::RESENDS),
            conflicts: RetryBudget::new(decide::CONFLICTS),
            revision: AtomicU64::new(0),
            is_complete: AtomicBool::new(state.pages.is_none()),
            inner: RwLock::new(state),
            exposed: Mutex::default(),
            changes: Changes::default(),
            reloads: Reloads::default(),
            prepared: Mutex::default(),
            relay,
            advanced: Notify::new(),
            load_requested: Arc::default(),
            range_requested: Arc::default(),
            loaded_entries: AtomicUsize::new(0),
            confirmed: AtomicU64::new(0),
        })
    }

    /// Whether everything is loaded.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }

    /// How many entries have been loaded so far. (The total is known only at the end.)
    pub fn loaded_entries(&self) -> usize {
        self.loaded_entries.load(Ordering::Relaxed)
    }

    /// Starts the load, and waits for its end.
    async fn request_load(&self) {
        self.load_requested.notify_one();
        self.loaded().await;
    }

    /// Waits for the end of the load, without starting it.
    async fn loaded(&self) {
        loop {
            let mut advanced = std::pin::pin!(self.advanced.notified());
            advanced.as_mut().enable();
            if self.is_complete() {
                return;
            }
            advanced.await;
        }
    }

    /// Runs `read` on a state that is at least as new as this call.
    ///
    /// Before the view is loaded, `read` may run several times on states that lack keys it needs; those results are
    /// dropped. A read that needs much waits some seconds for it to be loaded, and then fails with that reason.
    ///
    /// It also fails if `read` has met a record that this process cannot decode, unless it calls [`Reader::skip_unreadable`].
    /// Within a [request], it fails if the caller has lost a right in that state. After that request has
    /// committed, any state with its commit suffices if the store does not answer.
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        let mut attempts = ReadAttempts::new(self);
        loop {
            if let Err(error) = attempts.prepare().await {
                attempts.excuse(error)?;
            }
            let state = self.inner.read();
            let reader = Reader::new(&state);
            let found = read(&reader);
            if attempts.check(reader)? {
                return Ok(found);
            }
        }
    }

    /// [`View::read`] with [`Reader::skip_unreadable`].
    pub async fn read_skipping_unreadable<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        self.read(skipping_unreadable(read)).await
    }

    fn confirm(&self) {
        self.confirmed.store(self.world.wall().as_micros(), Ordering::Relaxed);
    }

    /// The newest revision that the view has applied.
    pub fn revision(&self) -> Revision {
        Revision::from_u64(self.revision.load(Ordering::SeqCst))
    }

    /// [`Reader::decoded`], without the view's lock.
    pub fn decoded<R: Record + Send + Sync>(&self, value: &Bytes) -> Result<Arc<R>, DecodeError> {
        self.schema.cache.decoded(value)
    }

    /// Waits until the view has applied `revision`.
    pub async fn reach(&self, revision: Revision) -> Result<(), ReadError> {
        if self.revision() >= revision {
            return Ok(());
        }
        let wait = async {
            loop {
                let mut advanced = std::pin::pin!(self.advanced.notified());
                advanced.as_mut().enable();
                if self.revision() >= revision {
                    return;
                }
                advanced.await;
            }
        };
        self.world.timeout(CATCH_UP_WAIT_MAX, wait).await.map_err(|_| ReadError {
            reason: format!(
                "this process has read the store up to revision {} only, not yet {revision}",
                self.revision()
            ),
        })
    }

    /// Waits for the next commit that the view applies after `seen`, and returns the view's revision.
    pub async fn advanced(&self, seen: Revision) -> Revision {
        loop {
            let mut advanced = std::pin::pin!(self.advanced.notified());
            advanced.as_mut().enable();
            let revision = self.revision();
            if revision > seen {
                return revision;
            }
            advanced.await;
        }
    }

    /// [`View::advanced`] for commits that change a key under one of `prefixes`. It may also return after other commits.
    ///
    /// The end of the load counts as a change.
    pub async fn changed(&self, prefixes: &'static [&'static str], seen: Revision) -> Revision {
        let subscription = self.changes.subscribe(prefixes, || self.revision());
        if self.is_complete() {
            subscription.changed_after(seen).await;
        } else if seen == Revision::ZERO {
            self.loaded().await;
        } else {
            select(std::pin::pin!(subscription.changed_after(seen)), std::pin::pin!(self.loaded())).await;
        }
        self.revision()
    }

    /// The store behind this view: for commits, for reads of a single key without the view, and for watches, which share the
    /// view's own.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// Passes every later transaction that is committed through this view to `observer`. Only the first observer is
    /// accepted.
    pub fn set_commit_observer(&self, observer: Arc<dyn CommitObserver>) {
        let _first_stays = self.observed.observer.set(observer);
    }

    /// Passes the transaction of every later [decision](View::decide) to `limiter`. Only the first limiter is accepted.
    pub fn set_limiter(&self, limiter: Arc<dyn Limiter>) {
        let _first_stays = self.limiter.set(limiter);
    }

    /// The newest revision of the store, which must not be behind this view.
    async fn head(&self) -> Result<Revision, ReadError> {
        // Before the request: the view may advance while it is in progress.
        let seen = self.revision();
        let head = match self.plain.head_now() {
            Some(head) => head,
            None => self.plain.head().await?,
        };
        check_continuity(seen, head)?;
        Ok(head)
    }

    /// Whether the view is known, without waiting, to have every commit that any caller has seen.
    fn is_current(&self) -> bool {
        let applied = self.revision();
        let has_exposed = || self.exposed.lock().as_ref().is_some_and(|exposed| exposed.is_at_most(applied));
        // A store that is closed, or behind the view, must fail the read.
        self.plain.head_now().is_some_and(|head| head == applied || (head > applied && has_exposed()))
    }

    /// Opens the watch that feeds the view. Commits may wait for it, so it must be polled until it is dropped.
    async fn open_watch(&self) -> Result<Box<dyn Watch>, WatchError> {
        let mut watch = self.plain.watch(&KeyRange::all(), self.revision()).await?;
        // Reads that have to request the head would gain nothing.
        if self.plain.head_now().is_some() {
            *self.exposed.lock() = watch.make_synchronous();
        }
        Ok(watch)
    }

    fn apply(&self, batches: &[Arc<Batch>]) {
        let Some(last) = batches.last() else { return };
        let mut changes = std::mem::take(&mut *self.prepared.lock());
        changes.reserve(batches.iter().map(|batch| batch.events.len()).sum());
        for event in batches.iter().flat_map(|batch| &batch.events) {
            changes.push(self.schema.prepare(event.key.clone(), event.entry.clone(), Caching::Retain));
        }
        let mut inner = self.inner.write();
        inner.set_all(changes.drain(..));
        batches.iter().for_each(|batch| inner.last_changes.record(batch));
        inner.revision = last.revision;
        self.revision.store(last.revision.as_u64(), Ordering::SeqCst);
        drop(inner);
        changes.shrink_to(BUFFERED_CHANGES_MAX);
        *self.prepared.lock() = changes;
        self.confirm();
        self.relay.publish(batches);
        self.changes.publish(batches);
        self.advanced.notify_waiters();
    }

    /// Replaces the state. The view then follows the store from its revision.
    fn replace(&self, mut state: State) {
        let revision = state.revision;
        let mut inner = self.inner.write();
        state.incarnation = inner.incarnation + 1;
        self.revision.store(revision.as_u64(), Ordering::SeqCst);
        self.is_complete.store(state.pages.is_none(), Ordering::SeqCst);
        // The old state is freed after the lock is released, because that takes a while.
        let _before = std::mem::replace(&mut *inner, state);
        drop(inner);
        self.relay.begin(revision);
        self.changes.publish_all(revision);
        self.advanced.notify_waiters();
    }
}

fn skipping_unreadable<T>(read: impl Fn(&Reader<'_>) -> T) -> impl Fn(&Reader<'_>) -> T {
    move |reader| {
        reader.skip_unreadable();
        read(reader)
    }
}

/// Checks that a store at revision `now` can be the one that a view has followed up to `seen`. Otherwise none of its
/// data may be used.
fn check_continuity(seen: Revision, now: Revision) -> Result<(), ReadError> {
    let (before, generation) = (seen.generation(), now.generation());
    let reason = if now >= seen {
        return Ok(());
    } else if generation < before {
        format!(
            "the store is of generation {generation}, and this process has seen generation {before} of the \
             cell: this is an old store that the cell has abandoned. Start this process with the cell's \
             current store"
        )
    } else {
        format!(
            "the store is at revision {now}, and this process has seen revision {seen} of the cell: the store was emptied or \
             set back. Stop all processes of the cell, and restore it from a backup"
        )
    };
    Err(ReadError { reason })
}

impl Drop for View {
    fn drop(&mut self) {
        self.relay.end();
        self.range_requested.notify_one();
    }
}

#[cfg(test)]
mod tests;
