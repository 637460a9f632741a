//! A store whose commits sometimes have an unknown outcome, like every store behind a network.
//!
//! A commit with an unknown outcome may have been applied, may be lost, or may still be in transit and be applied
//! later, after its sender has given up or died. Once a later commit of the same sender has been answered, it is no
//! longer applied: the port guarantees that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use store::{CommitError, Revision, Store, Txn};

use crate::exec::{Exec, Process};

/// The actual fate of a commit whose outcome is reported as unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// It is applied.
    Happened,
    /// It is lost.
    Lost,
    /// It is applied this many nanoseconds later, if its preconditions hold then and its sender has not been answered
    /// since.
    Late(u64),
}

/// The fault for the next commit; shared by the clients of one store.
#[derive(Default)]
pub struct Doubts {
    next: Mutex<Option<Doubt>>,
}

impl Doubts {
    /// Injects `doubt` into the next commit.
    pub fn next(&self, doubt: Doubt) {
        *self.next.lock() = Some(doubt);
    }

    /// Takes the fault, if there is one and the request `is_write`.
    pub(super) fn take_if(&self, is_write: impl FnOnce() -> bool) -> Option<Doubt> {
        self.next.lock().take_if(|_| is_write())
    }

    /// Clears the fault.
    pub fn heal(&self) {
        *self.next.lock() = None;
    }
}

/// One process's connection to a store.
pub struct LossyStore {
    store: Arc<dyn Store>,
    doubts: Arc<Doubts>,
    exec: Exec,
    /// The process that carries commits in transit, which outlive their sender.
    in_transit: Process,
    /// Commits that were answered.
    answered: Arc<AtomicU64>,
}

impl LossyStore {
    /// A connection to `store`; late commits are carried by `in_transit`.
    pub fn new(store: Arc<dyn Store>, doubts: &Arc<Doubts>, exec: &Exec, in_transit: Process) -> LossyStore {
        LossyStore { store, doubts: Arc::clone(doubts), exec: exec.clone(), in_transit, answered: Arc::default() }
    }
}

#[async_trait]
impl store::double::Double for LossyStore {
    fn real(&self) -> &dyn Store {
        &*self.store
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let doubt = self.doubts.next.lock().take();
        let unknown = || Err(CommitError::Unknown { reason: "simulated: the response was lost".into() });
        match doubt {
            None => {
                let outcome = self.store.commit(txn).await;
                if !matches!(outcome, Err(CommitError::Unknown { .. })) {
                    self.answered.fetch_add(1, Ordering::Relaxed);
                }
                outcome
            }
            Some(Doubt::Lost) => unknown(),
            Some(Doubt::Happened) => {
                let _not_told = self.store.commit(txn).await;
                unknown()
            }
            Some(Doubt::Late(span)) => {
                let (store, exec, process) = (Arc::clone(&self.store), self.exec.clone(), self.in_transit);
                let (answered, before) = (Arc::clone(&self.answered), self.answered.load(Ordering::Relaxed));
                let late = async move {
                    exec.sleep(process, span).await;
                    if answered.load(Ordering::Relaxed) != before {
                        return;
                    }
                    let outcome = store.commit(txn).await;
                    exec.note("store", "late", &format!("a late commit has arrived: {outcome:?}"));
                };
                self.exec.spawn(process, Box::pin(late));
                unknown()
            }
        }
    }
}
