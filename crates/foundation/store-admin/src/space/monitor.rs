//! The latest measurement of the engine, and the refusals that follow from it.
//!
//! Users' writes and operators' queries trigger measurements, at most one per [`INTERVAL`]. They run in the background. A write
//! waits for one only after a pause in the writes, or while writes are refused, and never for long.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use store::View;
use store::tally::Usage;
use throttle::{Report, Subject};
use tokio::sync::oneshot;
use world::{Mono, World};

use crate::space::policy::{Assessment, Capacity, WriteTotals, size_of};

/// The minimum time between two measurements. etcd updates its sizes every 100 ms.
const INTERVAL: Duration = Duration::from_millis(250);
/// A write waits for a new measurement if the last one began this long ago.
const OUTDATED_AFTER: Duration = Duration::from_secs(2);
/// How long a write waits for a measurement.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(100);
/// The timeout of a measurement. The previous one then remains in effect.
const MEASURE_WAIT_MAX: Duration = Duration::from_millis(1500);
/// A crowded etcd is compacted at least this often while it is measured.
const COMPACTION_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The names of the limits in the [`Report`].
const SIZE_LIMIT: &str = "store-size";
const HISTORY_LIMIT: &str = "store-history";

/// The text for a user whose create is refused.
const FULL: &str = "The cell's store is full, so resources cannot be created or enlarged. Existing ones keep working, and can be \
                    deleted. Delete unused resources, or ask the operator to check `mainstay status`.";

/// The engine behind a store.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Its capacity; `None` if that cannot be measured now.
    async fn measure(&self) -> Option<Capacity>;

    /// Removes the history that exists now, if the engine stores any. May take some seconds.
    async fn compact(&self) {}
}

/// The space of a process's store.
pub struct Monitor {
    world: World,
    backend: Arc<dyn Backend>,
    report: Report,
    view: OnceLock<Weak<View>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    configured: u64,
    capacity: Capacity,
    /// When the last measurement began.
    begun: Option<Mono>,
    /// Whether the last measurement causes refusals.
    is_short: bool,
    /// The bytes that this process has sent to the store: in all, before the last measurement began, and certainly included in
    /// `capacity`.
    written: WriteTotals,
    written_before: WriteTotals,
    written_measured: WriteTotals,
    compaction: Compaction,
}

#[derive(Default)]
struct Compaction {
    is_running: bool,
    begun: Option<Mono>,
    /// The least that etcd has used beyond the size of the records since then. Only the excess over it is known to be history.
    overhead_min: u64,
}

impl State {
    fn age(&self, now: Mono) -> Duration {
        self.begun.map_or(Duration::MAX, |begun| now.since(begun))
    }

    /// Whether a compaction is due; if so, it counts as begun.
    fn begin_compaction(&mut self, now: Mono, size: u64) -> bool {
        let (Some(quota), last) = (self.capacity.quota(), &mut self.compaction) else { return false };
        let overhead = quota.in_use.saturating_sub(size);
        last.overhead_min = last.overhead_min.min(overhead);
        let is_due = overhead >= last.overhead_min + quota.compaction_gain()
            || last.begun.is_none_or(|begun| now.since(begun) >= COMPACTION_INTERVAL_MAX);
        if last.is_running || !is_due || !quota.is_crowded() {
            return false;
        }
        *last = Compaction { is_running: true, begun: Some(now), overhead_min: overhead };
        true
    }
}

impl Monitor {
    /// Monitors `backend`, without a configured limit so far. Refusals are counted in `report`.
    pub fn new(world: &World, backend: Arc<dyn Backend>, report: &Report) -> Arc<Monitor> {
        let state = Mutex::new(State { configured: u64::MAX, ..State::default() });
        Arc::new(Monitor { world: world.clone(), backend, report: report.clone(), view: OnceLock::new(), state })
    }

    /// Sets the view that knows the size of the records.
    pub fn attach(&self, view: &Arc<View>) {
        let _first_stays = self.view.set(Arc::downgrade(view));
    }

    /// Sets the configured limit, in bytes.
    pub fn set_limit(&self, bytes: u64) {
        self.state.lock().configured = bytes;
    }

    /// The text with which the current request's create is refused, if the store is full with the `stored` entries. It does not
    /// use the view.
    pub fn refuse_create(&self, stored: Usage) -> Option<String> {
        let state = self.state.lock();
        if !state.capacity.is_full(size_of(stored), state.configured) {
            return None;
        }
        drop(state);
        self.count_refusal(SIZE_LIMIT);
        Some(FULL.to_owned())
    }

    /// The state according to the last measurement.
    pub fn assess(&self) -> Assessment {
        let size = self.size();
        let state = self.state.lock();
        Assessment { size, configured: state.configured, capacity: state.capacity.clone() }
    }

    /// Measures the engine, unless that was just done. The measurement continues if the result is dropped.
    pub fn measure(self: &Arc<Monitor>) -> impl Future<Output = ()> + use<> {
        let done = self.begin_measurement();
        async move {
            if let Some(done) = done {
                let _process_ends = done.await;
            }
        }
    }

    /// Whether a write would trigger a measurement.
    pub(crate) fn is_due(&self) -> bool {
        self.state.lock().age(self.world.now()) >= INTERVAL
    }

    /// Triggers a measurement for a user's write, and waits for it if the last one is unreliable.
    pub(crate) async fn prepare_write(self: &Arc<Monitor>) {
        let must_wait = {
            let state = self.state.lock();
            state.is_short || state.age(self.world.now()) >= OUTDATED_AFTER
        };
        let measured = self.measure();
        if must_wait {
            let _continues = self.world.timeout(WRITE_WAIT_MAX, measured).await;
        }
    }

    /// Counts a write of `bytes`, or refuses it. `may_refuse` is called only if space is short.
    pub(crate) fn admit_write(&self, bytes: u64, may_refuse: impl FnOnce() -> bool) -> bool {
        let mut state = self.state.lock();
        let unmeasured = state.written.since(state.written_measured);
        if state.capacity.quota().is_some_and(|quota| quota.refuses_write(bytes, unmeasured)) && may_refuse() {
            drop(state);
            self.count_refusal(HISTORY_LIMIT);
            return false;
        }
        state.written.add(bytes);
        true
    }

    fn begin_measurement(self: &Arc<Monitor>) -> Option<oneshot::Receiver<()>> {
        let (now, mut state) = (self.world.now(), self.state.lock());
        let age = state.age(now);
        if age < INTERVAL {
            return None;
        }
        // The writes of the last interval may still be in progress.
        let included = if age >= OUTDATED_AFTER { state.written } else { state.written_before };
        (state.begun, state.written_before) = (Some(now), state.written);
        drop(state);
        let (monitor, (done, measured)) = (Arc::clone(self), oneshot::channel());
        self.world.spawn("store space", async move {
            let capacity = monitor.world.timeout(MEASURE_WAIT_MAX, monitor.backend.measure()).await;
            let compacts = monitor.record(capacity.ok().flatten(), included);
            let _caller_left = done.send(());
            if compacts {
                monitor.backend.compact().await;
                monitor.state.lock().compaction.is_running = false;
            }
        });
        Some(measured)
    }

    /// Applies a measurement that has the first `included` written bytes. Returns whether a compaction must follow.
    fn record(&self, capacity: Option<Capacity>, included: WriteTotals) -> bool {
        let size = self.size();
        let mut state = self.state.lock();
        // Also after a failure: an engine that cannot be measured must not appear to fill up.
        state.written_measured = state.written_measured.max(included);
        let Some(capacity) = capacity else { return false };
        state.is_short = capacity.is_full(size, state.configured)
            || capacity.quota().is_some_and(|quota| quota.refuses_large_writes());
        state.capacity = capacity;
        state.begin_compaction(self.world.now(), size)
    }

    /// The size of all records; zero until the view is loaded. The state must not be locked: the view's lock comes first.
    fn size(&self) -> u64 {
        let view = self.view.get().and_then(Weak::upgrade);
        view.and_then(|view| view.try_complete().ok()?.peek(|reader| reader.tally().map(|tally| tally.total())))
            .map_or(0, size_of)
    }

    fn count_refusal(&self, limit: &'static str) {
        let Some(origin) = world::origin::current() else { return };
        let Some(actor) = origin.actor.get() else { return };
        let who = match actor.project_id.is_empty() {
            true => Subject::User(actor.id.clone()),
            false => Subject::Project(actor.project_id.clone()),
        };
        self.report.refused(self.world.now(), limit, who);
    }
}
