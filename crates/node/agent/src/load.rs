//! Records the load of a node and its guests for the console's graphs: measures them periodically, into bounded buffers.
//!
//! `reading` turns counters into rates, `ring` stores them, and `history` decides where the gaps are; these three are
//! pure. `saved` carries the buffers over a restart of the agent or a power loss.
//!
//! Measurements bypass the core, so they are not logged, recorded or ordered with commands. Only the binary starts them:
//! a simulated node has no recorder.

mod history;
mod reading;
mod ring;
mod saved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use driver::{GuestId, GuestSpec};
use parking_lot::{Mutex, MutexGuard};
use proto::agent::v1::{LoadHistory, LoadPeriod};
use tokio::sync::{Notify, Semaphore, oneshot};

use self::history::{History, INTERVAL, INTERVAL_MIN, Subject};
use self::reading::{Reading, Size};
pub use self::saved::LoadRecorders;
use crate::node::Node;

/// The guests that are measured at once. Unresponsive QEMU processes delay their batch by one second in all.
const BATCH_GUESTS_MAX: usize = 256;
/// The time between the two readings of a first point.
const FIRST_POINT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a reader waits for a first point.
const FIRST_POINT_WAIT_MAX: Duration = Duration::from_millis(1500);
/// The first points that are measured at once. Tenants cause them, and a measurement can hang in the kernel.
const FIRST_POINTS_MAX: usize = 16;

/// Records the load of one node and its guests.
pub struct LoadRecorder {
    node: Arc<Node>,
    history: Mutex<History>,
    first_points: Arc<Semaphore>,
    /// Notified when a graph was read. The recorders of a process share it, as they share their file.
    viewed: OnceLock<Arc<Notify>>,
}

impl LoadRecorder {
    pub(crate) fn new(node: &Arc<Node>) -> Arc<LoadRecorder> {
        let history = Mutex::new(History::new(node.world.now(), node.world.wall()));
        let first_points = Arc::new(Semaphore::new(FIRST_POINTS_MAX));
        Arc::new(LoadRecorder { node: Arc::clone(node), history, first_points, viewed: OnceLock::new() })
    }

    /// The history of `guest`, or of the node. One without a current point, such as a new guest, is measured first.
    pub(crate) async fn read(self: &Arc<Self>, guest: Option<GuestId>, period: LoadPeriod) -> LoadHistory {
        let (subject, world) = (guest.map_or(Subject::Node, Subject::Guest), &self.node.world);
        let is_current = self.history().current(subject).is_some();
        if !is_current && let Ok(permit) = Arc::clone(&self.first_points).try_acquire_owned() {
            let (recorder, (sender, measured)) = (Arc::clone(self), oneshot::channel());
            world.spawn("agent first load point", async move {
                recorder.record_first_point(subject).await;
                drop(permit);
                let _reader_left = sender.send(());
            });
            let _measured_or_not = world.timeout(FIRST_POINT_WAIT_MAX, measured).await;
        }
        let history = self.history().read(subject, period);
        if let Some(viewed) = self.viewed.get().filter(|_| !history.points.is_empty()) {
            viewed.notify_one();
        }
        history
    }

    /// The history, with its clock set to the present.
    fn history(&self) -> MutexGuard<'_, History> {
        let mut history = self.history.lock();
        history.advance(self.node.world.now(), self.node.world.wall());
        history
    }

    /// Starts the periodic measurements. The node has its own task: a file system that hangs must not stop the guests'.
    fn start(self: &Arc<Self>) {
        let world = &self.node.world;
        // The nodes of one process must not all measure at the same moment.
        let first = world.now() + Duration::from_millis(world.random_below(INTERVAL.as_secs() * 1000));
        for is_for_guests in [false, true] {
            let recorder = Arc::clone(self);
            world.spawn("agent load", async move {
                let (world, mut due) = (&recorder.node.world, first);
                loop {
                    world.sleep_until(due).await;
                    let begun = world.now();
                    if is_for_guests {
                        recorder.record_guests().await;
                    } else if let Some(reading) = recorder.measure(Subject::Node).await {
                        recorder.history().record(Subject::Node, reading);
                    }
                    due = (begun + INTERVAL).max(world.now() + INTERVAL_MIN);
                }
            });
        }
    }

    async fn record_guests(&self) {
        let guests: Vec<GuestId> = self.node.reports().iter().filter(|it| it.known).map(|it| it.guest).collect();
        self.history().retain_guests(&guests.iter().copied().collect::<BTreeSet<_>>());
        for batch in guests.chunks(BATCH_GUESTS_MAX) {
            let readings = self.measure_guests(batch).await;
            self.history().record_guests(batch, &readings);
        }
    }

    async fn record_first_point(&self, subject: Subject) {
        let Some(first) = self.measure(subject).await else { return };
        self.node.world.sleep(FIRST_POINT_INTERVAL).await;
        if let Some(second) = self.measure(subject).await {
            self.history().record_pair(subject, first, second);
        }
    }

    async fn measure(&self, subject: Subject) -> Option<Reading> {
        match subject {
            Subject::Guest(guest) => self.measure_guests(&[guest]).await.remove(&guest),
            Subject::Node => {
                let measured = self.node.config.driver.hypervisor.node_stats().await;
                let stats =
                    measured.inspect_err(|error| tracing::debug!(%error, "the node cannot be measured")).ok()?;
                Some(Reading::of_node(self.node.world.now(), &stats))
            }
        }
    }

    /// The readings of those of `guests` that have a process.
    async fn measure_guests(&self, guests: &[GuestId]) -> BTreeMap<GuestId, Reading> {
        let specs: Vec<Arc<GuestSpec>> = guests.iter().filter_map(|guest| self.node.described(*guest)).collect();
        let measured = self.node.config.driver.hypervisor.guest_stats(&specs).await;
        let measured = measured.inspect_err(|error| tracing::debug!(%error, "guests cannot be measured"));
        let sizes: BTreeMap<GuestId, Size> = specs.iter().map(|spec| (spec.id, Size::of_guest(spec))).collect();
        let now = self.node.world.now();
        let readings = measured.unwrap_or_default().into_iter().filter_map(|stats| {
            let size = *sizes.get(&stats.guest)?;
            Some((stats.guest, Reading::of_guest(now, size, &stats)))
        });
        readings.collect()
    }
}
