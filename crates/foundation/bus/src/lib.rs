//! Best-effort events about the cloud, published after the change has been committed.
//!
//! An [`Event`] is a CloudEvent, signed by the process that committed the change. [`Bus::publish`] never blocks and
//! never fails: when the queue is full, events are dropped and counted. A lost event loses no state, and nothing in the
//! cell depends on one; a cell with [`NullBus`] works the same.
//!
//! - [`event`]: the format. [`sign`]: signing and verification.
//! - [`LocalBus`]: the bus of one process; subscribers receive the events published after they subscribe. [`nats`]:
//!   forwarding to NATS.
//!
//! Deliberately absent: delivery. There are no acknowledgements, no replay, and no order between processes.

pub mod event;
pub mod nats;
pub mod sign;

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use telemetry::metrics::{Counter, Metrics, table};
use tokio::sync::{Notify, broadcast};
use world::World;

pub use event::{Draft, Event};
pub use sign::{Signer, VerifyError, verify};

/// The maximum number of events that wait to be signed and sent.
pub const QUEUE_MAX: usize = 4096;
/// How many events an in-process subscriber may lag before it loses the oldest.
pub const LAG_MAX: usize = 1024;

/// A destination for events.
pub trait Bus: Send + Sync {
    /// Publishes an event. Never blocks; the event is dropped if the queue is full.
    fn publish(&self, draft: Draft);

    /// Whether an event would reach NATS or a subscriber. If not, it need not be built: see [`Bus::count_unsent`].
    fn has_receivers(&self) -> bool {
        true
    }

    /// Counts events as published that were not built, because the bus had no receivers.
    fn count_unsent(&self, _events: u64) {}

    /// Subscribes to this process's new signed events. `None`: this bus has none.
    fn subscribe(&self) -> Option<broadcast::Receiver<Arc<Event>>>;
}

/// The bus that drops everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullBus;

impl Bus for NullBus {
    fn publish(&self, _: Draft) {}

    fn has_receivers(&self) -> bool {
        false
    }

    fn subscribe(&self) -> Option<broadcast::Receiver<Arc<Event>>> {
        None
    }
}

/// A bounded queue between a producer that must not block and a consumer that may.
pub(crate) struct Queue<T> {
    waiting: Mutex<VecDeque<T>>,
    more: Notify,
}

impl<T> Queue<T> {
    pub(crate) fn new() -> Queue<T> {
        Queue { waiting: Mutex::new(VecDeque::new()), more: Notify::new() }
    }

    /// Returns `false` if the queue is full.
    pub(crate) fn push(&self, item: T) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= QUEUE_MAX {
            return false;
        }
        waiting.push_back(item);
        drop(waiting);
        self.more.notify_one();
        true
    }

    pub(crate) async fn next(&self) -> T {
        loop {
            let more = self.more.notified();
            if let Some(item) = self.waiting.lock().pop_front() {
                return item;
            }
            more.await;
        }
    }
}

/// The bus of this process.
pub struct LocalBus {
    drafts: Arc<Queue<Draft>>,
    events: broadcast::Sender<Arc<Event>>,
    has_remote: bool,
    counted: Counter,
}

impl LocalBus {
    /// Starts this process's bus. Events are signed by `signer`, and also forwarded to `remote`, if given.
    pub fn start(world: &World, metrics: &Metrics, signer: Signer, remote: Option<nats::Nats>) -> Arc<LocalBus> {
        let counted = metrics.counter(&table::BUS_EVENTS);
        let (events, _) = broadcast::channel(LAG_MAX);
        let (drafts, has_remote) = (Arc::new(Queue::new()), remote.is_some());
        let local = Arc::new(LocalBus { drafts, events: events.clone(), has_remote, counted: counted.clone() });
        let (drafts, own) = (Arc::clone(&local.drafts), world.clone());
        world.spawn("bus", async move {
            loop {
                let draft = drafts.next().await;
                if remote.is_none() && events.receiver_count() == 0 {
                    // There are no subscribers, so it need not be signed.
                    counted.count(&["published"]);
                    continue;
                }
                let Some(event) = signer.sign(&own, draft) else {
                    counted.count(&["unsigned"]);
                    continue;
                };
                let event = Arc::new(event);
                let is_queued = remote.as_ref().is_none_or(|remote| remote.send(Arc::clone(&event)));
                let _nobody_listens = events.send(event);
                counted.count(&[if is_queued { "published" } else { "dropped" }]);
            }
        });
        local
    }
}

impl Bus for LocalBus {
    fn publish(&self, draft: Draft) {
        if !self.drafts.push(draft) {
            self.counted.count(&["dropped"]);
        }
    }

    fn has_receivers(&self) -> bool {
        self.has_remote || self.events.receiver_count() > 0
    }

    fn count_unsent(&self, events: u64) {
        self.counted.add(&["published"], events);
    }

    fn subscribe(&self) -> Option<broadcast::Receiver<Arc<Event>>> {
        Some(self.events.subscribe())
    }
}
