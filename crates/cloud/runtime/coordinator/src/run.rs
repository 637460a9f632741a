//! The shell: finds the operations that this coordinator owns and drives each to its end.
//!
//! When a coordinator starts, it takes over the operations of earlier incarnations: it raises the epoch of each in its
//! first turn, so that any command that the earlier process still has in flight is rejected. One watch reports
//! operations that begin, end or are aborted. It also takes over operations of dead coordinators ([`crate::takeover`]
//! decides which, and when). Operations are independent; [`crate::queue`] decides which make progress.

mod admit;
mod drive;
mod floor;
mod foreground;
mod order;
mod replay;
mod take;
#[cfg(test)]
mod tests;
mod transition;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use names::Directory;
use parking_lot::Mutex;
use planted::Bug;
use recording::{RecordedView, Recorder};
use rpc::Peers;
use signing::Signatures;
use store::{CommitError, CompleteView, Key, KeyRange, Reader, Record, Revision, Txn, WatchError};
use telemetry::Ring;
use throttle::{BudgetSettings, Report, RetryBudget};
use tokio::sync::{Notify, Semaphore};
use world::World;

use crate::floor::FloorSource;
use crate::name::{Incarnation, Name, Owner};
use crate::period::AuthorityHash;
use crate::queue::{Participant, Queues};
use crate::record::{self, JournalEntry, Operation, OperationId, PREFIX};
use crate::takeover::TakeOver;
use crate::workflow::Workflow;

use admit::Admitter;
use foreground::Spawner;
pub use replay::Replayer;

/// How long to wait after a failure before asking the store again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Operations resume soon after an outage of the store, however many wait.
const STORE_RETRIES: BudgetSettings = BudgetSettings { slow: Duration::from_millis(250), ..BudgetSettings::DEFAULT };

/// Options of a coordinator.
#[derive(Clone)]
pub struct Options {
    /// Its name, which operations have as their owner.
    pub owner: String,
    /// The most operations that have a turn, and the most that have a command in progress.
    pub concurrent: usize,
    /// Verifies operations, and signs their commands and follow-ups.
    pub signatures: Signatures,
    /// Records its operations.
    pub recorder: Option<Arc<Recorder>>,
    /// A runtime whose tasks do not wait behind those of busy projects. The operations of quiet projects start there.
    pub foreground: Option<World>,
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
    /// Whether it waits for its turn, or for a command slot.
    pub queued: bool,
}

struct ActiveOperation {
    changed: Arc<Notify>,
    participant: Arc<Participant>,
    attempt: Attempt,
    /// A start was requested while the operation's task was already running, and that task may have read it too early.
    again: bool,
}

/// The outside as a transition sees it: recorded while the transition has a tape.
struct RecordedContext {
    world: World,
    view: RecordedView,
    peers: Arc<dyn Peers>,
}

/// Runs the operations of one owner.
pub struct Coordinator {
    view: CompleteView,
    ring: Arc<Ring>,
    recorded: RecordedContext,
    directory: Arc<Directory>,
    /// May contain several versions of a workflow: operations finish under the version that they began with.
    workflows: Vec<Workflow>,
    options: Options,
    admitter: Arc<Admitter>,
    active: Mutex<BTreeMap<OperationId, ActiveOperation>>,
    queues: Arc<Queues>,
    spawner: Spawner,
    floor: FloorSource,
    /// Paces the retries of all operations while the store does not answer.
    store_retries: RetryBudget,
    /// The same for steps that fail.
    step_retries: RetryBudget,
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
        view: &CompleteView,
        ring: &Arc<Ring>,
        peers: &Arc<dyn Peers>,
        directory: &Arc<Directory>,
        workflows: Vec<Workflow>,
        options: Options,
    ) -> Arc<Coordinator> {
        let coordinator = Coordinator::new(view, ring, peers, directory, workflows, options);
        let running = Arc::clone(&coordinator);
        ring.world().spawn("coordinator", async move { running.run().await });
        coordinator
    }

    fn new(
        view: &CompleteView,
        ring: &Arc<Ring>,
        peers: &Arc<dyn Peers>,
        directory: &Arc<Directory>,
        workflows: Vec<Workflow>,
        options: Options,
    ) -> Arc<Coordinator> {
        let (world, peers) = (recording::world_of(ring.world()), recording::peers(peers));
        Arc::new(Coordinator {
            view: view.clone(),
            ring: Arc::clone(ring),
            recorded: RecordedContext { world, view: RecordedView::new(view), peers },
            directory: Arc::clone(directory),
            workflows,
            queues: Queues::start(ring.world(), options.concurrent),
            spawner: Spawner::new(ring.world(), options.foreground.clone()),
            floor: floor::source(view),
            store_retries: RetryBudget::new(STORE_RETRIES),
            step_retries: RetryBudget::default(),
            take_over: Mutex::new(TakeOver::new(&options.owner)),
            orphans_changed: Notify::new(),
            admitter: Admitter::new(ring.world(), view, options.signatures.clone()),
            options,
            active: Mutex::default(),
            name: Mutex::default(),
            named: Semaphore::new(0),
        })
    }

    /// Completes when another process has taken the name. This one then drives no operations any more and must end. If it is
    /// started again it takes the name back, so that in the end a running process has it.
    pub async fn lost_its_name(&self) {
        let _closed = self.named.acquire().await;
    }

    /// Changes [`Options::concurrent`]. Turns and commands in progress are not interrupted.
    pub fn set_operations_max(&self, operations: usize) {
        self.queues.set_ceiling(operations);
    }

    /// Lets this many operations use the store at once, however slow it is, within [`Options::concurrent`].
    pub fn set_turns_min(&self, turns: usize) {
        self.queues.set_turns_min(turns);
    }

    /// Records in `report` the load of its queues, and the projects whose operations wait for long.
    pub fn report_to(&self, report: &Report) {
        self.queues.report_to(report);
    }

    /// Refuses new operations that are signed under these CAs. Operations that exist already are unaffected.
    pub fn retire_authorities(&self, authorities: BTreeSet<AuthorityHash>) {
        self.admitter.retire(authorities);
    }

    /// The state of an operation that runs here.
    pub fn attempt(&self, operation: OperationId) -> Option<Attempt> {
        let attempt =
            |active: &ActiveOperation| Attempt { queued: active.participant.is_queued(), ..active.attempt.clone() };
        self.active.lock().get(&operation).map(attempt)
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
        let mut seen = self.begin_own().await;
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

    /// Drives every operation of this name. Returns the revision up to which all operations are known.
    async fn begin_own(self: &Arc<Self>) -> Revision {
        let (operations, seen) = self.own_operations().await;
        order::fair_order(operations, |operation| self.workflow(operation)).into_iter().for_each(|id| self.begin(id));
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
                    self.store_retries.wait(self.ring.world(), RETRY_BACKOFF).await;
                }
            }
        }
    }

    /// Starts operations that are not being driven yet, and rechecks those that are. Used when the watch has missed
    /// changes.
    async fn resync(self: &Arc<Self>) -> Revision {
        let seen = self.begin_own().await;
        // Some may have ended meanwhile, driven by another coordinator.
        if !planted::is(Bug::GoesOnAfterAGap) {
            self.active.lock().values().for_each(|active| active.changed.notify_one());
        }
        self.admitter.missed_changes();
        self.take_over.lock().reset();
        self.orphans_changed.notify_one();
        seen
    }

    async fn own_operations(&self) -> (Vec<(Operation, OperationId)>, Revision) {
        loop {
            let listed = self.view.read_skipping_unreadable(|reader| {
                let operations = reader.all::<Operation>().filter_map(|found| match found {
                    Ok((operation, _)) => {
                        let id = operation.id;
                        (operation.owner == self.options.owner).then_some((operation, id))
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
            self.store_retries.wait(self.ring.world(), RETRY_BACKOFF).await;
        }
    }

    fn notice(self: &Arc<Self>, key: &Key, entry: Option<&store::Entry>) {
        let text = key.to_text();
        if text.starts_with("w/busy/") {
            if let Some(operation) = entry.and_then(record::id_in).filter(|id| !self.has_other_owner(*id)) {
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

    /// Whether the view shows the operation as another coordinator's. Loading it to find that out would ask the store for
    /// its newest revision. If it passes to this coordinator later, the watch reports that change of its record.
    fn has_other_owner(&self, id: OperationId) -> bool {
        let found = self.view.peek(|reader| reader.shared::<Operation>(&id));
        matches!(found, Ok(Some((operation, _))) if operation.owner != self.options.owner)
    }

    fn begin(self: &Arc<Self>, operation: OperationId) {
        if self.name.lock().is_none() {
            return;
        }
        let (changed, participant) = {
            let mut active = self.active.lock();
            if let Some(running) = active.get_mut(&operation) {
                running.again = true;
                return;
            }
            let (changed, participant) = (Arc::new(Notify::new()), Participant::new(&self.queues));
            let new = ActiveOperation {
                changed: Arc::clone(&changed),
                participant: Arc::clone(&participant),
                attempt: Attempt::default(),
                again: false,
            };
            active.insert(operation, new);
            (changed, participant)
        };
        let coordinator = Arc::clone(self);
        let flow = self.view.peek(|reader| {
            let (found, _) = reader.shared::<Operation>(&operation).ok()??;
            Some(participant.classify(&found).flow.clone())
        });
        self.spawner.spawn(flow, async move {
            loop {
                coordinator.await_first_turn(operation, &changed, &participant).await;
                // Boxed, so that a queued operation needs little memory.
                Box::pin(drive::drive(&coordinator, operation, &changed, &participant)).await;
                participant.end_turn();
                if coordinator.settled(operation) {
                    return;
                }
            }
        });
    }

    /// Waits for the turn in which an operation is verified and loaded. Returns at once if the view does not show it as
    /// an operation of this coordinator.
    async fn await_first_turn(&self, id: OperationId, changed: &Notify, participant: &Participant) {
        let lane = |reader: &Reader<'_>| {
            let (operation, _) = reader.shared::<Operation>(&id).ok()??;
            (operation.owner == self.options.owner).then(|| {
                let workflow = self.workflow(&operation);
                let is_urgent = order::is_urgent(participant.classify(&operation), &operation, workflow);
                order::lane(is_urgent, reader.range(JournalEntry::of(id)).next().is_some())
            })
        };
        // An abort changes the lane.
        while let Some(lane) = self.view.peek(lane) {
            if let Either::Left(_) = select(pin!(participant.take_turn(lane)), pin!(changed.notified())).await {
                return;
            }
        }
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
        self.workflows.iter().find(|flow| flow.version == operation.version && flow.kind == operation.kind)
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
