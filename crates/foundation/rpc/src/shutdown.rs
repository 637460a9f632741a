//! Graceful shutdown: a process accepts no new calls, finishes those in progress, and then closes its connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, watch};

/// The stage of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Calls are accepted.
    Serving,
    /// New calls are refused with that reason. Existing connections are closed when their calls have ended.
    Draining,
    /// No call is in progress. No connection is accepted, and endless streams are terminated.
    Closed,
}

/// The stage, the calls in progress, and the connections. Cloning shares it.
#[derive(Clone)]
pub(crate) struct Shutdown(Arc<Inner>);

struct Inner {
    stage: watch::Sender<Stage>,
    calls: Arc<Count>,
    connections: Arc<Count>,
}

impl Shutdown {
    pub(crate) fn new() -> Shutdown {
        let (stage, _) = watch::channel(Stage::Serving);
        Shutdown(Arc::new(Inner { stage, calls: Arc::default(), connections: Arc::default() }))
    }

    /// Advances to `stage`; never back.
    pub(crate) fn advance_to(&self, stage: Stage) {
        self.0.stage.send_if_modified(|now| std::mem::replace(now, stage.max(*now)) < stage);
    }

    pub(crate) fn is_draining(&self) -> bool {
        *self.0.stage.borrow() >= Stage::Draining
    }

    /// Completes when `stage` is reached.
    pub(crate) async fn reached(self, stage: Stage) {
        let mut now = self.0.stage.subscribe();
        // `self` holds the sender, so this cannot fail.
        let _never_fails = now.wait_for(|now| *now >= stage).await;
    }

    /// The calls in progress. Count a new call first, and check afterwards whether it is still permitted; otherwise it could
    /// begin between the last check here and the end.
    pub(crate) fn calls(&self) -> &Arc<Count> {
        &self.0.calls
    }

    /// Connections that are open, or about to be.
    pub(crate) fn connections(&self) -> &Arc<Count> {
        &self.0.connections
    }
}

/// Counts items in progress.
#[derive(Default)]
pub(crate) struct Count {
    now: AtomicUsize,
    /// Notified whenever the count reaches zero.
    none: Notify,
}

impl Count {
    /// Adds one, until the returned guard is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> CountGuard {
        self.now.fetch_add(1, Ordering::SeqCst);
        CountGuard(Arc::clone(self))
    }

    /// Completes when the count is zero.
    pub(crate) async fn none(&self) {
        loop {
            let mut none = std::pin::pin!(self.none.notified());
            none.as_mut().enable();
            if self.now.load(Ordering::SeqCst) == 0 {
                return;
            }
            none.await;
        }
    }
}

/// Decrements the count when dropped.
pub(crate) struct CountGuard(Arc<Count>);

impl Drop for CountGuard {
    fn drop(&mut self) {
        if self.0.now.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.none.notify_waiters();
        }
    }
}
