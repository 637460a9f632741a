//! The shell: finds the operations that this coordinator owns and drives each to its end.
//!
//! When a coordinator starts, it takes over the operations of earlier incarnations: it raises the epoch of each, so
//! that any command that the earlier process still has in flight is rejected. From then on, one watch reports
//! operations that begin, end or are aborted. It also takes over operations of dead coordinators ([`crate::takeover`]
//! decides which, and when). Operations are independent; a bounded number makes progress at a time.

mod admit;
mod drive;
mod take;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use names::Directory;
use parking_lot::Mutex;
use planted::Bug;
use rpc::Peers;
use signing::Signatures;
use store::{CommitError, Key, KeyRange, Record, Revision, Txn, View, WatchError};
use telemetry::Ring;
use tokio::sync::{Notify, Semaphore};
use world::permits::Permits;

use crate::name::{Incarnation, Name, Owner};
use crate::period::AuthorityHash;
use crate::record::{self, JournalEntry, Operation, OperationId, PREFIX};
use crate::takeover::TakeOver;
use crate::workflow::Workflow;

use admit::Admitter;

/// How long to wait after a failure before asking the store again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Options of a coordinator.
#[derive(Clone)]
pub struct Options {
    /// Its name, which operations have as their owner.
    pub owner: String,
    /// Operations that may make progress at the same time.
    pub concurrent: usize,
    /// Verifies operations, and signs their commands and follow-ups.
    pub signatures: Signatures,
}

/// The present state of an operation, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The step that it has reached.
    pub step: &'static str,
    /// Whether that step is being undone.
    pub undoing: bool,
    /// How often the step was tried without success.
    pub failures: u32,
    /// The last error.
    pub error: Option<String>,
}

#[derive(Default)]
struct ActiveOperation {
    changed: Arc<Notify>,
    attempt: Attempt,
    /// A start was requested while the operation's task was already running, and that task may have read it too early.
    again: bool,
}

/// Runs the operations of one owner.
pub struct Coordinator {
    view: Arc<View>,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    directory: Arc<Directory>,
    /// May contain several versions of a workflow: operations finish under the version that they began with.
    workflows: Vec<Workflow>,
    options: Options,
    admitter: Arc<Admitter>,
    active: Mutex<BTreeMap<OperationId, ActiveOperation>>,
    permits: Permits,
    /// The name, while this process has it.
    name: Mutex<Option<Name>>,
    /// Closed when another process has taken the name.
    named: Semaphore,
    /// Operations of dead coordinators.
    take_over: Mutex<TakeOver>,
    /// Notified when one of those has changed.
    orphans_changed: Notify,
}

impl Coordinator {
    /// Takes over the operations of earlier incarnations, and those of coordinators that `directory` reports as dead, and runs
    /// until the process ends.
    pub fn start(
        view: &Arc<View>,
        ring: &Arc<Ring>,
        peers: &Arc<dyn Peers>,
        directory: &Arc<Directory>,
        workflows: Vec<Workflow>,
        options: Options,
    ) -> Arc<Coordinator> {
        let coordinator = Arc::new(Coordinator {
            view: Arc::clone(view),
            ring: Arc::clone(ring),
            peers: Arc::clone(peers),
            directory: Arc::clone(directory),
            workflows,
            permits: Permits::new(options.concurrent),
            take_over: Mutex::new(TakeOver::new(&options.owner)),
            orphans_changed: Notify::new(),
            admitter: Admitter::new(ring.world(), view, options.signatures.clone()),
            options,
            active: Mutex::default(),
            name: Mutex::default(),
            named: Semaphore::new(0),
        });
        let running = Arc::clone(&coordinator);
        ring.world().spawn("coordinator", async move { running.run().await });
        coordinator
    }

    /// Completes when another process has taken the name. This one then drives no operations any more and must end. If it is
    /// started again it takes the name back, so that in the end a running process has it.
    pub async fn lost_its_name(&self) {
        let _closed = self.named.acquire().await;
    }

    /// The limit of operations that make progress at the same time. It can be changed at any time.
    pub fn concurrency_limit(&self) -> &Permits {
        &self.permits
    }

    /// Refuses new operations that are signed under these CAs. Operations that exist already are unaffected.
    pub fn retire_authorities(&self, authorities: BTreeSet<AuthorityHash>) {
        self.admitter.retire(authorities);
    }

    /// The state of an operation that runs here.
    pub fn attempt(&self, operation: OperationId) -> Option<Attempt> {
        self.active.lock().get(&operation).map(|active| active.attempt.clone())
    }

    /// The names of the steps of an operation, if this release knows its workflow.
    pub fn step_names(&self, operation: &Operation) -> Vec<&'static str> {
        self.workflow(operation).map(Workflow::step_names).unwrap_or_default()
    }

    /// Retries a stuck operation at once.
    pub fn retry(&self, operation: OperationId) {
        if let Some(active) = self.active.lock().get(&operation) {
            active.changed.notify_one();
        }
    }

    async fn run(self: Arc<Self>) {
        let own = Owner::new(self.ring.world(), &self.options.owner, &self.workflows);
        let name = Name::take(self.ring.world(), &self.view, &own).await;
        *self.name.lock() = Some(name);
        let mut seen = self.take_over_earlier().await;
        self.ring.world().spawn("take-over", Arc::clone(&self).take_over_from_others());
        self.ring.world().spawn("signing periods", Arc::clone(&self.admitter).begin_periods());
        loop {
            let error = match self.view.store().watch(&KeyRange::prefix(PREFIX.as_bytes()), seen).await {
                Ok(mut watch) => loop {
                    match watch.next().await {
                        Ok(batches) => {
                            for batch in batches {
                                seen = batch.revision;
                                batch.events.iter().for_each(|event| self.notice(&event.key, event.entry.as_ref()));
                            }
                        }
                        Err(error) => break error,
                    }
                },
                Err(error) => error,
            };
            if let WatchError::Compacted { .. } = error {
                seen = self.resync().await;
            }
            self.ring.world().sleep(RETRY_BACKOFF).await;
        }
    }

    /// Raises the epoch of every operation that an earlier incarnation owned, and drives it. Returns the revision up to which
    /// all operations are known.
    async fn take_over_earlier(self: &Arc<Self>) -> Revision {
        let (operations, seen) = self.own_operations().await;
        for (operation, revision) in operations {
            let id = operation.id;
            self.raise(operation, revision).await;
            self.begin(id);
        }
        seen
    }

    /// Assigns an operation of this name to this incarnation: raises its epoch, which fences any other process that
    /// acts under the current one.
    async fn raise(&self, operation: Operation, mut revision: Revision) {
        let generation = self.view.revision().generation();
        let raised = |operation: Operation, incarnation| Operation {
            epoch: operation.epoch.raised(generation),
            incarnation,
            ..operation
        };
        let mut operation = operation;
        loop {
            let Some(name) = self.name.lock().clone() else { return };
            let taken = raised(operation.clone(), name.incarnation());
            let mut txn = Txn::new();
            if !planted::is(Bug::SkipsTheName) {
                name.bind(&mut txn);
            }
            txn.replace(taken.key(), revision, taken.encode());
            match self.view.store().commit(txn).await {
                Ok(_) => return,
                Err(CommitError::Conflict { key, .. }) if self.loses_name(&key) => return,
                Err(CommitError::Conflict { .. }) => match self.reload(taken.id).await {
                    // A commit of ours with an unknown outcome did happen, or an abort came between.
                    Some((now, at)) if now.owner == self.options.owner => (operation, revision) = (now, at),
                    Some(_) | None => return,
                },
                Err(error) => {
                    tracing::warn!(operation = %taken.id, %error, "cannot take over an operation yet; retrying");
                    self.ring.world().sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }

    /// Starts operations that are not being driven yet, and rechecks those that are. Used when the watch has missed
    /// changes.
    async fn resync(self: &Arc<Self>) -> Revision {
        let (operations, seen) = self.own_operations().await;
        operations.iter().for_each(|(operation, _)| self.begin(operation.id));
        // Some may have ended meanwhile, driven by another coordinator.
        if !planted::is(Bug::GoesOnAfterAGap) {
            self.active.lock().values().for_each(|active| active.changed.notify_one());
        }
        self.admitter.missed_changes();
        self.take_over.lock().reset();
        self.orphans_changed.notify_one();
        seen
    }

    async fn own_operations(&self) -> (Vec<(Operation, Revision)>, Revision) {
        loop {
            let listed = self.view.read_skipping_unreadable(|reader| {
                let operations = reader.all::<Operation>().filter_map(|found| match found {
                    Ok((operation, revision)) => {
                        (operation.owner == self.options.owner).then_some((operation, revision))
                    }
                    Err(error) => {
                        tracing::error!(%error, "cannot read an operation; it is not run");
                        None
                    }
                });
                (operations.collect::<Vec<_>>(), reader.revision())
            });
            match listed.await {
                Ok(listed) => return listed,
                Err(error) => tracing::warn!(%error, "cannot list operations yet; retrying"),
            }
            self.ring.world().sleep(RETRY_BACKOFF).await;
        }
    }

    async fn reload(&self, id: OperationId) -> Option<(Operation, Revision)> {
        loop {
            match self.view.read_skipping_unreadable(|reader| reader.get::<Operation>(&id)).await {
                Ok(Ok(found)) => return found,
                Ok(Err(error)) => {
                    tracing::error!(operation = %id, %error, "cannot read an operation; it is not run");
                    return None;
                }
                Err(error) => tracing::warn!(%error, "cannot read an operation yet; retrying"),
            }
            self.ring.world().sleep(RETRY_BACKOFF).await;
        }
    }

    fn notice(self: &Arc<Self>, key: &Key, entry: Option<&store::Entry>) {
        let text = key.to_text();
        if text.starts_with("w/busy/") {
            if let Some(operation) = entry.and_then(record::id_in) {
                self.begin(operation);
            }
        } else if let Some(id) = text.strip_prefix(Operation::TABLE) {
            if let Ok(id) = id.parse() {
                self.notice_operation(id, entry);
            }
        } else if let Some(line) = text.strip_prefix(JournalEntry::TABLE) {
            self.notice_journal(line, entry);
        }
    }

    fn begin(self: &Arc<Self>, operation: OperationId) {
        if self.name.lock().is_none() {
            return;
        }
        let changed = {
            let mut active = self.active.lock();
            if let Some(running) = active.get_mut(&operation) {
                running.again = true;
                return;
            }
            Arc::clone(&active.entry(operation).or_default().changed)
        };
        let coordinator = Arc::clone(self);
        self.ring.world().spawn("work", async move {
            loop {
                drive::drive(&coordinator, operation, &changed).await;
                if coordinator.settled(operation) {
                    return;
                }
            }
        });
    }

    /// Forgets an operation that is no longer driven, unless a start was requested meanwhile.
    fn settled(&self, operation: OperationId) -> bool {
        let mut active = self.active.lock();
        match active.get_mut(&operation) {
            Some(running) if running.again => {
                running.again = false;
                false
            }
            Some(_) | None => {
                active.remove(&operation);
                true
            }
        }
    }

    /// The workflow of `operation`, if this release has that version of it.
    fn workflow(&self, operation: &Operation) -> Option<&Workflow> {
        self.workflows.iter().find(|flow| flow.kind == operation.kind && flow.version == operation.version)
    }

    /// The incarnation of this process; `None` once it has lost its name.
    fn incarnation(&self) -> Option<Incarnation> {
        self.name.lock().as_ref().map(Name::incarnation)
    }

    /// Whether a conflict on `key` means that another process has taken the name; this one then stops.
    fn loses_name(&self, key: &Key) -> bool {
        let mut name = self.name.lock();
        if name.take_if(|name| name.is_lost_by(key)).is_some() {
            tracing::error!(
                owner = self.options.owner,
                "another coordinator with the same name is running and has taken over: this process runs no operations any more"
            );
            self.named.close();
            return true;
        }
        false
    }

    fn publish_attempt(&self, operation: OperationId, attempt: Attempt) {
        if let Some(active) = self.active.lock().get_mut(&operation) {
            active.attempt = attempt;
        }
    }
}
