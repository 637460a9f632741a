//! Drives one operation from the position in its journal to its end.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use origin::Origin;
use planted::Bug;
use signing::Refusal;
use signing::operation::SignedOperation;
use store::{CommitError, Key, Record, Revision, Txn};
use telemetry::Cx;
use tokio::sync::Notify;
use world::Mono;

use super::admit::Admission;
use super::{Attempt, Coordinator, order};
use crate::progress::{NextStep, Progress};
use crate::queue::{Lane, Participant};
use crate::record::{self, Event, JournalEntry, Operation, OperationId};
use crate::workflow::{Advance, Effect, Outcome, StepCx, StepError, StepTime, Workflow};

/// The timeout of one attempt of a step. After that it is resent, and joins the call in progress.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// The backoff between attempts doubles from the first to the last of these.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
const BACKOFF_LAST: Duration = Duration::from_secs(5);
/// Why a step is run again.
const STALE: &str = "the data that the step read has changed";
/// How many conflicts in a row a step may have; after that, its operation may fail once its timeout has expired.
const STALE_MAX: u32 = 10;
/// A step that has failed more often is stuck: it is logged, and its retries lose their priority.
const FAILURES_TRANSIENT_MAX: u32 = 3;
/// An operation with many transactions queues again after this many.
const TRANSITIONS_PER_TURN: u32 = 8;
/// Maximum stored length of a reason: it goes into records of limited size.
const REASON_BYTES_MAX: usize = 4096;
/// Maximum number of attempt times retained: the first ones, and the newest.
const TIMES_MAX: usize = 128;

/// Why a drive stops before its operation has ended.
#[derive(Debug)]
enum StopReason {
    /// The operation has ended or belongs to another owner.
    Lost,
}

/// The result of a commit after which the drive continues.
#[derive(Debug)]
enum CommitOutcome {
    Yes,
    /// Data that the step read has changed: run it again.
    Stale,
    /// Another process changed the operation itself: read it again.
    OperationChanged,
    /// No store accepts such a transaction, so a retry is pointless.
    Impossible(String),
}

struct Drive<'a> {
    coordinator: &'a Arc<Coordinator>,
    workflow: &'a Workflow,
    changed: &'a Notify,
    operation: Operation,
    /// The operation's signature, if it is valid.
    signature: Option<Arc<SignedOperation>>,
    revision: Revision,
    created: Revision,
    progress: Progress,
    /// Steps that are done but not journalled yet: calls, whose end is journalled with the next transaction.
    ahead: Option<(usize, Bytes)>,
    maybe_sent: bool,
    give_up_at: Mono,
    failures: u32,
    times: Vec<StepTime>,
    participant: &'a Arc<Participant>,
    transitions: u32,
}

/// Drives `id` until it has ended, or until it belongs to another owner.
pub(super) async fn drive(
    coordinator: &Arc<Coordinator>,
    id: OperationId,
    changed: &Notify,
    participant: &Arc<Participant>,
) {
    let Some(mut drive) = load(coordinator, id, changed, participant).await else { return };
    let origin = Origin::background(&drive.operation.kind, format!("part of operation {id}"));
    loop {
        match origin::scope(Arc::clone(&origin), drive.advance()).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(StopReason::Lost) => {
                tracing::info!(operation = %id, "this operation has ended, or another owner has taken it over");
                // If another coordinator has taken the operation, this one stops driving it. If another incarnation of
                // this name has it, then either that one has the name too, and this process learns that it must exit;
                // or that one has ended, and this process continues the operation. Stopping in that case would leave
                // the operation without an owner.
                match load(coordinator, id, changed, participant).await {
                    Some(again) => drive = again,
                    None => return,
                }
            }
        }
    }
}

async fn load<'a>(
    coordinator: &'a Arc<Coordinator>,
    id: OperationId,
    changed: &'a Notify,
    participant: &'a Arc<Participant>,
) -> Option<Drive<'a>> {
    let (mut operation, mut revision) = coordinator.reload(id).await?;
    if operation.owner != coordinator.options.owner {
        return None;
    }
    if operation.incarnation != coordinator.incarnation()? && !planted::is(Bug::DrivesOtherIncarnation) {
        // It was assigned to an earlier incarnation of this name, by a process that may not know that this one has
        // replaced it.
        coordinator.raise(operation, revision).await;
        (operation, revision) = coordinator.reload(id).await?;
        if operation.owner != coordinator.options.owner || operation.incarnation != coordinator.incarnation()? {
            return None;
        }
    }
    let on_refusal = coordinator.workflow(&operation).and_then(|workflow| workflow.on_refusal);
    let admission = coordinator.admitter.admit(id, &operation, revision, on_refusal).await;
    let Admission::Run(signature) = admission else { return None };
    let Some(workflow) = coordinator.workflow(&operation) else {
        tracing::error!(
            operation = %id, kind = operation.kind, version = operation.version,
            "this release does not know the workflow of this operation; it is not run"
        );
        return None;
    };
    let journal = loop {
        match coordinator.view.read_skipping_unreadable(|reader| read_journal(reader, id)).await {
            Ok(Some(found)) => break found,
            Ok(None) => return None,
            Err(_) => coordinator.store_retries.wait(coordinator.ring.world(), super::RETRY_BACKOFF).await,
        }
    };
    let (journal, created, runs) = journal;
    if !runs {
        return None;
    }
    let left = journal.last().map_or(operation.budget_ms, |entry| entry.left_ms);
    let times = journal.iter().map(|entry| StepTime {
        name: workflow.steps[entry.step].name,
        undo: entry.event == Event::Undone,
        start: entry.at,
        took: Duration::ZERO,
        error: None,
    });
    // Its time budget begins now.
    participant.take_waited();
    Some(Drive {
        times: times.collect(),
        progress: Progress::replay(workflow.steps.len(), &journal).restored(operation.restores),
        give_up_at: coordinator.ring.world().now() + Duration::from_millis(left),
        // An earlier owner may have begun the step that comes next.
        maybe_sent: !journal.is_empty() || !operation.epoch.is_first(),
        coordinator,
        workflow,
        changed,
        signature,
        revision,
        created,
        ahead: None,
        failures: 0,
        participant,
        transitions: 0,
        operation,
    })
}

/// The context of the request that `operation` is for, as its trace shows it.
pub(super) fn trace_of(coordinator: &Coordinator, operation: &Operation) -> Cx {
    let ring = &coordinator.ring;
    let request = (!operation.request_id.is_empty()).then(|| operation.request_id.as_str().into());
    let deadline = ring.world().now() + ATTEMPT_MAX;
    Cx::continued(ring, operation.trace, operation.span, request, deadline)
        .about(&operation.subject)
        .within(&operation.id)
}

/// The journal, the age of the operation, and whether it is the one that holds its subject.
fn read_journal(reader: &store::Reader<'_>, id: OperationId) -> Option<(Vec<JournalEntry>, Revision, bool)> {
    let entry = reader.entry(&Operation::key_of(&id))?;
    let (operation, _) = Operation::decode_entry(entry).ok()?;
    let journal = match record::journal(reader, id) {
        Ok(journal) => journal,
        Err(error) => {
            tracing::error!(operation = %id, %error, "cannot read the journal of an operation; it is not run");
            return None;
        }
    };
    let runs = reader.entry(&record::busy_key(&operation.subject)).and_then(record::id_in) == Some(id);
    Some((journal, operation.began_at(entry), runs))
}

impl Drive<'_> {
    /// Performs the next transition. Returns `true` if the operation has ended.
    async fn advance(&mut self) -> Result<bool, StopReason> {
        let next = match &self.ahead {
            Some((step, _)) => NextStep::Run(step + 1),
            None => self.progress.next(),
        };
        if let (NextStep::Run(step) | NextStep::Undo(step), 0) = (&next, self.failures) {
            let (step, undoing) = (self.workflow.steps[*step].name, self.progress.undoing());
            self.coordinator.publish_attempt(self.operation.id, Attempt { step, undoing, ..Attempt::default() });
        }
        if !self.await_turn(&next).await {
            return self.reload().await.map(|()| false);
        }
        match next {
            NextStep::Run(step) if self.should_abort(step) => {
                let reason = self.operation.abort.clone().unwrap_or_default();
                self.journal_failure(step, !self.maybe_sent, None, reason).await?;
                Ok(false)
            }
            NextStep::Run(step) => self.run(step).await,
            NextStep::Undo(step) => self.undo(step).await.map(|()| false),
            NextStep::Fail(reason) => self.end(Txn::new(), None, Outcome::Failed(reason)).await,
            // The last step of every workflow changes the store and ends the operation; this is for a journal in which all
            // steps are done.
            NextStep::Succeed => self.end(Txn::new(), None, Outcome::Succeeded).await,
        }
    }

    /// Waits for a turn in which to perform `next`. Returns `false` if the operation was changed first.
    async fn await_turn(&mut self, next: &NextStep) -> bool {
        if self.transitions == TRANSITIONS_PER_TURN {
            self.participant.end_turn();
            self.transitions = 0;
        }
        self.transitions += 1;
        let turn = std::pin::pin!(self.participant.take_turn(self.lane(next)));
        let has_turn = matches!(select(turn, std::pin::pin!(self.changed.notified())).await, Either::Left(_));
        self.extend_budget();
        has_turn
    }

    fn lane(&self, next: &NextStep) -> Lane {
        let class = self.participant.classify(&self.operation);
        let (is_aborted, is_finishing) = match next {
            NextStep::Run(step) => (self.should_abort(*step), *step >= self.workflow.no_return),
            NextStep::Undo(_) | NextStep::Fail(_) | NextStep::Succeed => (false, true),
        };
        if self.failures > FAILURES_TRANSIENT_MAX && !is_aborted {
            return Lane::Normal;
        }
        let is_urgent = is_finishing || order::is_urgent(class, &self.operation, Some(self.workflow));
        order::lane(is_urgent, self.transitions > 1 || self.progress.entries > 0)
    }

    /// Time in a queue does not count against the operation's timeout.
    fn extend_budget(&mut self) {
        self.give_up_at = self.give_up_at + self.participant.take_waited();
    }

    fn should_abort(&self, step: usize) -> bool {
        self.operation.abort.is_some() && step < self.workflow.no_return
    }

    fn trace(&self) -> Cx {
        trace_of(self.coordinator, &self.operation)
    }

    fn cx(&self, step: usize, failure: Option<String>) -> StepCx {
        let coordinator = self.coordinator;
        StepCx {
            cx: self.trace(),
            operation: self.operation.id,
            created: self.created,
            floor: coordinator.floor.get(&coordinator.view).unwrap_or(self.created),
            epoch: self.operation.epoch,
            subject: self.operation.subject.clone(),
            command_number: self.progress.command_number(step),
            input: self.operation.input.clone(),
            view: Arc::clone(&coordinator.view),
            peers: Arc::clone(&coordinator.peers),
            maybe_sent: self.maybe_sent,
            restored: self.operation.restores > 0,
            failure,
            signature: self.signature.clone(),
            signer: Arc::clone(&coordinator.options.signatures.signer),
            guards: parking_lot::Mutex::default(),
            participant: Arc::clone(self.participant),
        }
    }

    fn state(&self) -> Bytes {
        self.ahead.as_ref().map_or_else(|| self.progress.state.clone(), |(_, state)| state.clone())
    }

    async fn run(&mut self, step: usize) -> Result<bool, StopReason> {
        let mut state = self.state();
        let workflow = self.workflow;
        let name = workflow.steps[step].name;
        let mut cx = self.cx(step, None);
        let (inside, mut span) = cx.cx.span(name);
        cx.cx = inside;
        let start = (cx.cx.world().wall(), cx.cx.world().now());
        let attempt = workflow.steps[step].body.run(&cx, &mut state);
        let result = match select(attempt, std::pin::pin!(self.changed.notified())).await {
            Either::Left((result, _)) => Some(span.note(result)),
            Either::Right(_) => None,
        };
        let Some(result) = result else {
            // Another process changed the operation while the step was running. The step's command may still take
            // effect.
            self.maybe_sent |= workflow.steps[step].effect == Effect::Call && !planted::is(Bug::ForgetsSentStep);
            self.reload().await?;
            return Ok(false);
        };
        let took = cx.cx.world().now().since(start.1);
        let error = result.as_ref().err().map(ToString::to_string);
        self.record_time(StepTime { name, undo: false, start: start.0, took, error });
        drop(span);
        self.extend_budget();
        // Until its commit succeeds, only this flag records that a call has taken effect.
        self.maybe_sent |= workflow.steps[step].effect == Effect::Call && result.is_ok();
        match result {
            Ok(Advance::Done(txn)) if workflow.steps[step].effect == Effect::Call && txn.ops.is_empty() => {
                self.ahead = Some((step, state));
                self.maybe_sent = false;
                self.failures = 0;
                Ok(false)
            }
            Ok(Advance::Done(txn)) if step + 1 == workflow.steps.len() => {
                self.end(txn, Some(state), Outcome::Succeeded).await
            }
            Ok(Advance::Done(txn)) => {
                let committed = self.journal(Event::Done, step, state, txn).await?;
                self.after_commit(step, committed).await.map(|()| false)
            }
            Ok(Advance::Again(txn)) => {
                let committed = self.journal(Event::Progress, step, state, txn).await?;
                self.after_commit(step, committed).await.map(|()| false)
            }
            Err(error) => self.failed(step, error).await.map(|()| false),
        }
    }

    /// Continues after the commit of a step that was run.
    async fn after_commit(&mut self, step: usize, committed: CommitOutcome) -> Result<(), StopReason> {
        match committed {
            CommitOutcome::Yes => self.failures = 0,
            CommitOutcome::Stale if self.failures < STALE_MAX => self.pause(STALE).await?,
            CommitOutcome::Stale => {
                self.failed(step, StepError::Retry { reason: STALE.into(), unknown: false }).await?
            }
            CommitOutcome::OperationChanged => self.reload().await?,
            CommitOutcome::Impossible(reason) => self.failed(step, StepError::fatal(reason)).await?,
        }
        Ok(())
    }

    /// Continues after a commit while undoing, which is retried until it succeeds.
    async fn after_undo_commit(&mut self, committed: CommitOutcome) -> Result<(), StopReason> {
        match committed {
            CommitOutcome::Yes => self.failures = 0,
            CommitOutcome::Stale => self.pause(STALE).await?,
            CommitOutcome::OperationChanged => self.reload().await?,
            CommitOutcome::Impossible(reason) => self.pause(&reason).await?,
        }
        Ok(())
    }

    /// Records how long an attempt took. For a step that is retried for days, only the first and the newest times are
    /// retained.
    fn record_time(&mut self, time: StepTime) {
        if self.times.len() >= TIMES_MAX {
            self.times.remove(TIMES_MAX / 2);
        }
        self.times.push(time);
    }

    async fn failed(&mut self, step: usize, error: StepError) -> Result<(), StopReason> {
        let gives_up_early = planted::is(Bug::ReturnIsPossible) && self.failures > 0;
        let forward_only = step >= self.workflow.no_return && !gives_up_early;
        let reason = error.to_string();
        match error {
            StepError::Failed { clean, resume, .. } if !forward_only => {
                self.journal_failure(step, clean, resume, reason).await
            }
            StepError::Failed { .. } => self.pause(&reason).await,
            StepError::Retry { unknown, .. } => {
                self.maybe_sent |= unknown;
                if !forward_only && (gives_up_early || self.coordinator.ring.world().now() >= self.give_up_at) {
                    return self.journal_failure(step, !self.maybe_sent, None, reason).await;
                }
                self.pause(&reason).await
            }
        }
    }

    /// Journals that `step` failed, together with the failure that the user sees immediately; the undo follows.
    async fn journal_failure(
        &mut self,
        step: usize,
        clean: bool,
        resume: Option<usize>,
        mut reason: String,
    ) -> Result<(), StopReason> {
        // Once an attempt has journalled progress, the step has had an effect, even if a later attempt reports a clean
        // failure.
        let clean = clean && !self.progress.is_partly(step);
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let mut state = self.state();
        let cx = self.cx(step, Some(reason.clone()));
        let txn = match resume {
            Some(_) => Ok(Txn::new()),
            None => self.workflow.conclusion.failing(&cx, &mut state, &reason).await,
        };
        let txn = match txn {
            Ok(txn) => txn,
            Err(error) => return self.pause(&error.to_string()).await,
        };
        let failed = Event::Failed { clean, resume, reason };
        let committed = match self.journal(failed.clone(), step, state, txn).await? {
            // Undoing must not depend on whether the failure can be recorded for the user.
            CommitOutcome::Impossible(_) => self.journal(failed, step, self.state(), Txn::new()).await?,
            committed @ (CommitOutcome::Yes | CommitOutcome::Stale | CommitOutcome::OperationChanged) => committed,
        };
        self.after_undo_commit(committed).await
    }

    async fn undo(&mut self, step: usize) -> Result<(), StopReason> {
        let mut state = self.progress.state.clone();
        let name = self.workflow.steps[step].name;
        let mut cx = self.cx(step, self.progress.reason().map(str::to_owned));
        let (inside, mut span) = cx.cx.span(name);
        cx.cx = inside;
        let start = (cx.cx.world().wall(), cx.cx.world().now());
        let attempt = self.workflow.steps[step].body.undo(&cx, &mut state);
        let result = match select(attempt, std::pin::pin!(self.changed.notified())).await {
            Either::Left((result, _)) => Some(span.note(result)),
            Either::Right(_) => None,
        };
        let Some(result) = result else {
            // Another process changed the operation, which may have another owner now. An undo is repeated until it succeeds,
            // however far it got.
            return self.reload().await;
        };
        let took = cx.cx.world().now().since(start.1);
        let error = result.as_ref().err().map(ToString::to_string);
        self.record_time(StepTime { name, undo: true, start: start.0, took, error });
        drop(span);
        let (event, txn) = match result {
            Ok(Advance::Done(txn)) => (Event::Undone, txn),
            Ok(Advance::Again(txn)) => (Event::Progress, txn),
            Err(_) if planted::is(Bug::UndoIsGivenUp) => (Event::Undone, Txn::new()),
            Err(error) => return self.pause(&error.to_string()).await,
        };
        let committed = self.journal(event, step, state, txn).await?;
        self.after_undo_commit(committed).await
    }

    /// Ends the operation, with the last step's change if there is one. Returns `true` if it has ended.
    async fn end(&mut self, txn: Txn, state: Option<Bytes>, outcome: Outcome) -> Result<bool, StopReason> {
        if self.shorten().await? {
            return Ok(false);
        }
        let state = state.unwrap_or_else(|| self.state());
        let failure = match &outcome {
            Outcome::Succeeded => None,
            Outcome::Failed(reason) => Some(reason.clone()),
        };
        let cx = self.cx(self.workflow.steps.len(), failure);
        let concluded = self.workflow.conclusion.ended(&cx, &state, &outcome, &self.times).await;
        let ending = self.coordinator.view.read(|reader| {
            let mut ending = Txn::new();
            record::end(reader, &self.operation, &mut ending);
            ending
        });
        let (conclusion, ending) = match (concluded, ending.await) {
            (Ok(conclusion), Ok(ending)) => (conclusion, ending),
            (Err(error), _) => return self.pause(&error.to_string()).await.map(|()| false),
            (_, Err(error)) => return self.pause(&error.to_string()).await.map(|()| false),
        };
        let mut all = txn;
        all.merge(conclusion);
        all.merge(ending);
        all.unchanged(self.operation.key(), self.revision);
        let committed = self.commit(all, None).await?;
        match (&committed, outcome) {
            (CommitOutcome::Yes, _) => Ok(true),
            (_, Outcome::Succeeded) => {
                self.after_commit(self.workflow.steps.len() - 1, committed).await.map(|()| false)
            }
            (_, Outcome::Failed(_)) => self.after_undo_commit(committed).await.map(|()| false),
        }
    }

    /// Removes unneeded entries of a journal that is too long to be removed with the end of the operation. Returns whether it
    /// did, or tried.
    async fn shorten(&mut self) -> Result<bool, StopReason> {
        let planned = self.coordinator.view.read(|reader| {
            let mut txn = Txn::new();
            record::shorten(reader, &self.operation, self.progress.since, &mut txn).then_some(txn)
        });
        let mut txn = match planned.await {
            Ok(Some(txn)) => txn,
            Ok(None) => return Ok(false),
            Err(error) => return self.pause(&error.to_string()).await.map(|()| true),
        };
        txn.unchanged(self.operation.key(), self.revision);
        let committed = self.commit(txn, None).await?;
        self.after_undo_commit(committed).await.map(|()| true)
    }

    async fn journal(
        &mut self,
        event: Event,
        step: usize,
        state: Bytes,
        mut txn: Txn,
    ) -> Result<CommitOutcome, StopReason> {
        let world = self.coordinator.ring.world();
        // Further progress of a store step replaces its previous progress entry, so that a journal does not grow with
        // the number of a user's resources. For calls each entry is a new one, because their commands are numbered by
        // the journal.
        let before = match event {
            Event::Progress if self.progress.is_partly(step) && self.workflow.steps[step].effect == Effect::Store => {
                self.progress.entries.checked_sub(1)
            }
            Event::Progress | Event::Done | Event::Undone | Event::Failed { .. } => None,
        };
        let entry = JournalEntry {
            operation: self.operation.id,
            number: before.unwrap_or(self.progress.entries),
            event,
            step,
            state,
            left_ms: u64::try_from(self.give_up_at.since(world.now()).as_millis()).unwrap_or(u64::MAX),
            at: world.wall(),
            epoch: self.operation.epoch.as_u64(),
        };
        if planted::is(Bug::JournalsAfterwards) && !txn.ops.is_empty() {
            match self.commit(std::mem::take(&mut txn), None).await? {
                CommitOutcome::Yes => {}
                other @ (CommitOutcome::Stale | CommitOutcome::OperationChanged | CommitOutcome::Impossible(_)) => {
                    return Ok(other);
                }
            }
        }
        if !planted::is(Bug::JournalsWithoutTheOperation) {
            txn.unchanged(self.operation.key(), self.revision);
        }
        let key = JournalEntry::key_at(entry.operation, entry.number);
        match before {
            None => txn.create(key, entry.encode()),
            Some(_) => match self.written(&key).await {
                Some(revision) => txn.replace(key, revision, entry.encode()),
                None => return Ok(CommitOutcome::OperationChanged),
            },
        };
        let committed = self.commit(txn, Some(&entry)).await?;
        if let CommitOutcome::Yes = committed {
            self.progress.apply(&entry);
            self.ahead = None;
            self.maybe_sent = false;
        }
        Ok(committed)
    }

    /// Commits, and repeats a transaction with an unknown outcome until the outcome is known.
    async fn commit(&mut self, txn: Txn, entry: Option<&JournalEntry>) -> Result<CommitOutcome, StopReason> {
        let number = entry.map_or(self.progress.entries, |entry| entry.number);
        let own = [self.operation.key(), JournalEntry::key_at(self.operation.id, number)];
        let mut unknown = false;
        let (_, mut span) = self.trace().span("commit");
        loop {
            match span.note(self.coordinator.view.store().commit(txn.clone()).await) {
                Ok(_) => {
                    self.coordinator.store_retries.succeeded();
                    self.coordinator.step_retries.succeeded();
                    return Ok(CommitOutcome::Yes);
                }
                Err(CommitError::Conflict { key, .. }) if own.contains(&key) || unknown => {
                    return if unknown && self.was_committed(entry).await? {
                        Ok(CommitOutcome::Yes)
                    } else {
                        Ok(CommitOutcome::OperationChanged)
                    };
                }
                Err(CommitError::Conflict { .. } | CommitError::OverLimit { .. }) => return Ok(CommitOutcome::Stale),
                Err(CommitError::Unknown { reason }) => {
                    unknown = true;
                    self.wait(&reason).await;
                }
                Err(CommitError::NotNow { reason }) => self.wait(&reason).await,
                Err(CommitError::Invalid(error)) => {
                    tracing::error!(
                        operation = %self.operation.id, %error,
                        "no store accepts the transaction of this step: the step fails"
                    );
                    return Ok(CommitOutcome::Impossible(format!(
                        "the change cannot be written: {}",
                        error.tenant_reason()
                    )));
                }
            }
        }
    }

    /// The revision at which the journal entry with this key was written, if it exists.
    async fn written(&self, key: &Key) -> Option<Revision> {
        loop {
            match self.coordinator.view.read(|reader| reader.entry(key).map(|entry| entry.modified)).await {
                Ok(revision) => return revision,
                Err(error) => self.wait(&error.to_string()).await,
            }
        }
    }

    /// Whether the commit with an unknown outcome happened: its journal entry exists, or the operation has ended.
    async fn was_committed(&self, entry: Option<&JournalEntry>) -> Result<bool, StopReason> {
        let id = self.operation.id;
        loop {
            let read = self.coordinator.view.read(|reader| match entry {
                Some(entry) => {
                    let stored = reader.entry(&JournalEntry::key_at(id, entry.number));
                    stored.and_then(store::Entry::record).is_some_and(|bytes| *bytes == entry.encode())
                }
                None => reader.entry(&Operation::key_of(&id)).is_none(),
            });
            match read.await {
                Ok(happened) => return Ok(happened),
                Err(error) => self.wait(&error.to_string()).await,
            }
        }
    }

    /// Reads the operation again after others changed it; stops if it has another owner now.
    async fn reload(&mut self) -> Result<(), StopReason> {
        let (operation, revision) = self.coordinator.reload(self.operation.id).await.ok_or(StopReason::Lost)?;
        let same = |operation: &Operation| (operation.owner.clone(), operation.incarnation, operation.epoch);
        if same(&operation) != same(&self.operation) {
            return Err(StopReason::Lost);
        }
        // The operation continues as it was verified: within an epoch, others may only abort it. The previous release drops
        // the signature when it does.
        self.operation.abort.clone_from(&operation.abort);
        self.operation.signature.clone_from(&operation.signature);
        if operation != self.operation && self.signature.is_some() {
            self.coordinator.admitter.report(self.operation.id, &self.operation, &Refusal::Altered);
        }
        self.revision = revision;
        Ok(())
    }

    /// Backs off before the next attempt; cut short when the operation is changed or a retry is requested.
    async fn pause(&mut self, reason: &str) -> Result<(), StopReason> {
        self.failures += 1;
        let backoff = BACKOFF_FIRST.saturating_mul(1 << self.failures.min(10).saturating_sub(1)).min(BACKOFF_LAST);
        if self.failures > FAILURES_TRANSIENT_MAX {
            tracing::info!(operation = %self.operation.id, failures = self.failures, reason, "a step keeps failing; retrying");
        }
        self.coordinator.publish_attempt(self.operation.id, self.attempt(reason));
        self.participant.end_turn();
        let world = self.coordinator.ring.world();
        // A first retry is free, so that one failing node does not slow the operations on others. A conflict is no failure of a
        // peer.
        let is_free = self.failures == 1 || reason == STALE;
        let pause = if is_free {
            throttle::jitter(world, backoff)
        } else {
            self.coordinator.step_retries.pause(world, backoff)
        };
        let sleep = world.sleep(pause);
        if let Either::Right(_) = select(sleep, std::pin::pin!(self.changed.notified())).await {
            self.reload().await?;
        }
        Ok(())
    }

    fn attempt(&self, reason: &str) -> Attempt {
        let step = match self.progress.next() {
            NextStep::Run(step) | NextStep::Undo(step) => self.workflow.steps[step].name,
            NextStep::Succeed | NextStep::Fail(_) => "end",
        };
        let (undoing, error) = (self.progress.undoing(), Some(reason.to_owned()));
        Attempt { step, undoing, failures: self.failures, error, queued: false }
    }

    async fn wait(&self, reason: &str) {
        tracing::debug!(operation = %self.operation.id, reason, "the store does not answer yet; retrying");
        self.coordinator.store_retries.wait(self.coordinator.ring.world(), BACKOFF_FIRST).await;
    }
}
