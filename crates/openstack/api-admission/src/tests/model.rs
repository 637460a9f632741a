//! A model of a cell on simulated time: two cores with one run queue, and a store with group commit.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use throttle::Report;
use world::{Mono, World};

use crate::{Admission, Cause, Class, Flow, Refusal, RetryState, Usage};

/// The processor time for receiving and answering any request, also a refused one.
const HTTP: Duration = Duration::from_micros(200);
/// The processor time of a read, and of a change both before and after its commit.
const WORK: Duration = Duration::from_micros(1900);
/// The changes per second that the cores allow.
pub(super) const CAPACITY: usize = 500;

struct State {
    /// When each core is next free.
    cores: [Mono; 2],
    flush: Duration,
    down_until: Mono,
    stopped: bool,
    outcomes: Vec<Outcome>,
}

#[derive(Clone)]
pub(super) struct Outcome {
    pub(super) flow: Flow,
    pub(super) latency: Duration,
    pub(super) refusal: Option<Cause>,
}

/// A client's reaction to `Retry-After`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manners {
    Obeys,
    Ignores,
}

#[derive(Clone)]
pub(super) struct Cell {
    pub(super) world: World,
    pub(super) admission: Admission,
    pub(super) report: Report,
    state: Arc<Mutex<State>>,
}

impl Cell {
    pub(super) fn new() -> Cell {
        let (world, report) = (world_sim::world(), Report::default());
        let state = State {
            cores: [Mono::START; 2],
            flush: Duration::from_millis(2),
            down_until: Mono::START,
            stopped: false,
            outcomes: Vec::new(),
        };
        Cell { admission: Admission::new(&world, &report, None), world, report, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn set_flush(&self, millis: u64) {
        self.state.lock().flush = Duration::from_millis(millis);
    }

    pub(super) fn stop_store(&self, seconds: u64) {
        self.state.lock().down_until = self.world.now() + Duration::from_secs(seconds);
    }

    pub(super) fn stop_clients(&self) {
        self.state.lock().stopped = true;
    }

    async fn compute(&self, span: Duration) {
        let end = {
            let mut state = self.state.lock();
            let core = state.cores.iter_mut().min().unwrap();
            *core = self.world.now().max(*core) + span;
            *core
        };
        self.world.sleep_until(end).await;
    }

    /// A commit waits for the running flush, and is part of the next one.
    async fn commit(&self) {
        let end = {
            let state = self.state.lock();
            let flush = u64::try_from(state.flush.as_nanos()).unwrap();
            (self.world.now().max(state.down_until).as_nanos() / flush + 2) * flush
        };
        self.world.sleep_until(Mono::from_nanos(end)).await;
    }

    pub(super) async fn request(&self, flow: &Flow, class: Class, retry: &RetryState) -> Result<(), Refusal> {
        let start = self.world.now();
        self.compute(HTTP).await;
        let result = match self.admission.admit(flow, class, Some(retry)).await {
            Ok(ticket) => {
                self.compute(WORK).await;
                if class != Class::Read {
                    self.commit().await;
                    self.compute(WORK).await;
                }
                ticket.finish(Usage { succeeded: true, ..Usage::default() });
                Ok(())
            }
            Err(refusal) => Err(refusal),
        };
        let (ended, refusal) = (self.world.now(), result.as_ref().err().map(|refusal| refusal.cause));
        self.state.lock().outcomes.push(Outcome { flow: flow.clone(), latency: ended - start, refusal });
        result
    }

    /// Starts clients that each send one request after the other, with `pause` between them.
    pub(super) fn clients(&self, count: usize, flow: &Flow, class: Class, manners: Manners, pause: Duration) {
        for _ in 0..count {
            let (cell, flow, retry) = (self.clone(), flow.clone(), RetryState::default());
            self.world.spawn("client", async move {
                // Connecting takes a while.
                cell.world.sleep(Duration::from_micros(cell.world.random_below(1_000_000))).await;
                while !cell.state.lock().stopped {
                    let wait = match cell.request(&flow, class, &retry).await {
                        Err(refusal) if manners == Manners::Obeys => refusal.retry_after,
                        Ok(()) | Err(_) => pause,
                    };
                    cell.world.sleep(wait).await;
                }
            });
        }
    }

    /// The requests that end in the next `seconds`.
    pub(super) async fn measure(&self, seconds: u64) -> Vec<Outcome> {
        self.state.lock().outcomes.clear();
        self.world.sleep(Duration::from_secs(seconds)).await;
        std::mem::take(&mut self.state.lock().outcomes)
    }
}
