//! The I/O shell of the takeover: feeds the state machine, makes the attempts that it requests, and drives the
//! operations taken over.
//!
//! It sleeps until the list of coordinators changes, an orphaned operation changes, or the state machine's timer
//! expires. That timer runs only while there is an orphaned operation.

use std::sync::Arc;

use futures_util::future::select;
use planted::Bug;
use store::{CommitError, Entry, Reader, Record, Revision, Txn};

use super::{Coordinator, RETRY_BACKOFF, order, transition};
use crate::record::{JournalEntry, Operation, OperationId};
use crate::takeover::{AttemptResult, CoordinatorList, ObservedOperation};

/// An operation as it is in the store.
struct StoredOperation {
    operation: Operation,
    revision: Revision,
    mark: Revision,
}

impl StoredOperation {
    fn observed(&self) -> ObservedOperation {
        ObservedOperation { operation: self.operation.id, owner: self.operation.owner.clone(), mark: self.mark }
    }
}

/// The newest revision of an operation's record, written at `revision`, and its journal.
fn mark(reader: &Reader<'_>, operation: OperationId, revision: Revision) -> Revision {
    reader.range(JournalEntry::of(operation)).map(|(_, entry)| entry.modified).max().unwrap_or_default().max(revision)
}

impl Coordinator {
    /// Takes over operations without a live owner, until the process ends.
    pub(super) async fn take_over_from_others(self: Arc<Self>) {
        let world = self.ring.world().clone();
        loop {
            let changes = self.directory.control_changes();
            let is_changed = self.take_over.lock().members(CoordinatorList::from_directory(&self.directory));
            if is_changed {
                self.scan_orphans().await;
            }
            let plan = self.take_over.lock().poll(world.now());
            for attempt in plan.take {
                let coordinator = Arc::clone(&self);
                world.spawn("take over", async move { coordinator.attempt_to_take(attempt).await });
            }
            let directory_changed = std::pin::pin!(self.directory.control_changed(changes));
            let orphans_changed = std::pin::pin!(self.orphans_changed.notified());
            let due = std::pin::pin!(async {
                match plan.again {
                    Some(when) => world.sleep_until(when).await,
                    None => std::future::pending().await,
                }
            });
            let _whichever_comes_first = select(select(directory_changed, orphans_changed), due).await;
        }
    }

    /// Reports every operation whose owner is not alive to the state machine, in the order in which they are to be taken.
    async fn scan_orphans(&self) {
        let is_abandoned = |owner: &str| self.take_over.lock().is_abandoned(owner);
        let observed = loop {
            let read = self.view.read_skipping_unreadable(|reader| {
                let operations = reader
                    .all::<Operation>()
                    .filter_map(Result::ok)
                    .filter(|(operation, _)| is_abandoned(&operation.owner));
                let found = operations.map(|(operation, revision)| {
                    let stored = StoredOperation { mark: mark(reader, operation.id, revision), operation, revision };
                    let observed = stored.observed();
                    (stored.operation, observed)
                });
                found.collect::<Vec<_>>()
            });
            match read.await {
                Ok(observed) => break observed,
                Err(error) => tracing::warn!(%error, "cannot look for operations without an owner yet; retrying"),
            }
            self.ring.world().sleep(RETRY_BACKOFF).await;
        };
        let observed = order::fair_order(observed, |operation| self.workflow(operation));
        let (now, mut machine) = (self.ring.world().now(), self.take_over.lock());
        for observed in observed {
            machine.observed(now, observed);
        }
    }

    /// Called when an operation's record was written or removed.
    pub(super) fn notice_operation(self: &Arc<Self>, id: OperationId, entry: Option<&Entry>) {
        let Some(entry) = entry else {
            self.admitter.operation_ended(id);
            return self.take_over.lock().ended(id);
        };
        let Some(Ok(operation)) = entry.record().map(|value| self.view.decoded::<Operation>(value)) else { return };
        let owner = operation.owner.clone();
        let (now, own) = (self.ring.world().now(), owner == self.options.owner);
        // The driver of an operation need not be notified of its creation, only of a later change by another process.
        if entry.modified > entry.created {
            let driven = self.active.lock().get(&id).map(|active| Arc::clone(&active.changed));
            match driven {
                Some(changed) => {
                    changed.notify_one();
                    if !own {
                        self.take_over.lock().lost(now, id);
                    }
                }
                // Taken by a commit whose outcome was unknown.
                None if own => self.begin(id),
                None => {}
            }
        }
        let observed = ObservedOperation { operation: id, owner, mark: entry.modified };
        if self.take_over.lock().observed(now, observed) {
            self.orphans_changed.notify_one();
        }
    }

    /// Called when an operation's journal was written.
    pub(super) fn notice_journal(&self, key: &str, entry: Option<&Entry>) {
        let mut machine = self.take_over.lock();
        if machine.is_idle() {
            return;
        }
        let operation = key.split('/').next().and_then(|operation| operation.parse::<OperationId>().ok());
        if let (Some(operation), Some(entry)) = (operation, entry)
            && machine.journal_changed(self.ring.world().now(), operation, entry.modified)
        {
            self.orphans_changed.notify_one();
        }
    }

    async fn attempt_to_take(self: &Arc<Self>, observed: ObservedOperation) {
        let operation = observed.operation;
        let result = self.take(&observed).await;
        let taken = result == AttemptResult::Taken;
        self.take_over.lock().attempted(self.ring.world().now(), operation, result);
        self.orphans_changed.notify_one();
        if taken {
            self.begin(operation);
        }
    }

    /// Takes an operation over, if it is still in the state that was seen.
    async fn take(&self, observed: &ObservedOperation) -> AttemptResult {
        let id = observed.operation;
        let read = self.view.read_skipping_unreadable(|reader| {
            let found = reader.get::<Operation>(&id).ok().flatten();
            found.map(|(operation, revision)| StoredOperation { mark: mark(reader, id, revision), operation, revision })
        });
        let found = match read.await {
            Ok(Some(found)) if self.knows(&found.operation) => found,
            Ok(_) => return AttemptResult::Nothing,
            Err(_) => return AttemptResult::NotNow,
        };
        if found.observed() != *observed {
            return AttemptResult::Moved(found.observed());
        }
        let Some(name) = self.name.lock().clone() else { return AttemptResult::Nothing };
        let generation = self.view.revision().generation();
        let taken = taken(&found.operation, &self.options.owner, name.incarnation(), generation);
        let mut txn = Txn::new();
        name.bind(&mut txn);
        if planted::is(Bug::TakesOverUnchecked) {
            txn.put(taken.key(), taken.encode());
        } else {
            txn.replace(taken.key(), found.revision, taken.encode());
        }
        let (_, mut span) = transition::trace_of(self, &taken).span("take over");
        match span.note(self.view.store().commit(txn).await) {
            Ok(revision) => {
                // The operation is queued from the view. If that is behind, it is loaded without a turn.
                let _behind = self.view.reach(revision).await;
                let (from, epoch) = (&observed.owner, taken.epoch.as_u64());
                tracing::info!(operation = %id, subject = taken.subject, from, epoch, "took over an operation");
                AttemptResult::Taken
            }
            Err(CommitError::Conflict { key, .. }) if self.loses_name(&key) => AttemptResult::Nothing,
            Err(CommitError::Conflict { .. }) => AttemptResult::Lost,
            // If it happened after all, the watch reports an operation of this coordinator.
            Err(error) => {
                tracing::info!(operation = %id, %error, "cannot take over an operation yet; retrying");
                AttemptResult::NotNow
            }
        }
    }

    fn knows(&self, operation: &Operation) -> bool {
        self.workflow(operation).is_some()
    }
}

/// `operation` as an operation of another owner.
fn taken(
    operation: &Operation,
    owner: &str,
    incarnation: crate::name::Incarnation,
    generation: store::Generation,
) -> Operation {
    let epoch =
        if planted::is(Bug::TakesUnderTheOldEpoch) { operation.epoch } else { operation.epoch.raised(generation) };
    Operation {
        owner: owner.to_owned(),
        incarnation,
        epoch,
        taken_from: Some(operation.owner.clone()),
        ..operation.clone()
    }
}
