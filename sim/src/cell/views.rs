//! Faults and checks of the control processes' views: watches that lose commits, and comparisons with the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rpc::Peers;
use store::Store;
use store::double::LossyWatches;
use telemetry::Ring;

use crate::exec::{Exec, Process};

/// A coordinator, as the caller of comparisons.
#[derive(Clone)]
pub(crate) struct Auditor {
    pub(crate) process: Process,
    pub(crate) ring: Arc<Ring>,
    pub(crate) peers: Arc<dyn Peers>,
}

/// The state that a scenario shares with the control processes.
#[derive(Default)]
pub(crate) struct Views {
    loses_commit: Arc<AtomicBool>,
    /// The coordinator that started last. It may have died.
    pub(crate) auditor: Mutex<Option<Auditor>>,
}

impl Views {
    /// Arms or clears the fault: the next remote view that is sent several commits at once loses the first.
    pub(crate) fn set_losing(&self, is_losing: bool) {
        self.loses_commit.store(is_losing, Ordering::Relaxed);
    }

    /// `store` with that fault, to be served to other processes.
    pub(super) fn wrap(&self, exec: &Exec, store: &Arc<dyn Store>) -> Arc<dyn Store> {
        let loses_commit = Arc::clone(&self.loses_commit);
        let exec = exec.clone();
        Arc::new(LossyWatches::new(Arc::clone(store), move |batches| {
            if batches.len() > 1 && loses_commit.swap(false, Ordering::Relaxed) {
                let lost = batches.remove(0);
                exec.note("store", "watch", &format!("r{} is lost", lost.revision));
            }
        }))
    }
}
