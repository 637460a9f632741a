//! One transition of an operation: an attempt at a step or its undo, the decision about its result, and the commit.
//!
//! This is the code that a replay runs. It reaches the outside only through [`Coordinator::recorded`] and
//! [`world::inputs`], and all other state is in its [position](Machine::position).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use node_spec::{Failure, FailureCode};
use planted::Bug;
use proto::recording::v1::event::Kind;
use proto::recording::v1::{self as recorded, StepOutcome};
use recording::{CommitFailure, Tape};
use signing::operation::SignedOperation;
use store::{CommitError, Key, Record, Revision, Txn};
use telemetry::Cx;
use tokio::sync::Notify;
use world::{Mono, Wall, inputs};

use super::Coordinator;
use crate::progress::{NextStep, Progress, step_number};
use crate::queue::Participant;
use crate::record::{self, Ending, Event, JournalEntry, Operation};
use crate::workflow::{Advance, Effect, Outcome, StepCx, StepError, StepTime, Workflow};

/// The timeout of one attempt of a step. After that it is resent, and joins the call in progress.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// The first backoff between attempts.
pub(super) const BACKOFF_FIRST: Duration = Duration::from_millis(20);
/// Why a step is run again.
pub(super) const STALE: &str = "the data that the step read has changed";
/// How many conflicts in a row a step may have; after that, its operation may fail once its timeout has expired.
const STALE_MAX: u32 = 10;
/// Maximum stored length of a reason: it goes into records of limited size.
const REASON_BYTES_MAX: usize = 4096;
/// Maximum number of attempt times retained: the first ones, and the newest.
const TIMES_MAX: usize = 128;

/// The action that follows a transition.
pub(super) enum Continuation {
    /// The next transition.
    Next,
    /// Reading the operation again: another process has changed it.
    Reload,
    /// A backoff, for this reason, and another attempt.
    Retry(String),
    /// None: the operation has ended.
    Ended,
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

/// An operation's state in its coordinator.
pub(super) struct Machine<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) workflow: &'a Workflow,
    pub(super) changed: &'a Notify,
    pub(super) operation: Operation,
    /// The key of its record.
    pub(super) key: Key,
    /// See [`trace_of`].
    pub(super) trace: Cx,
    /// The operation's signature, if it is valid.
    pub(super) signature: Option<Arc<SignedOperation>>,
    pub(super) revision: Revision,
    pub(super) created: Revision,
    /// The revision of its last commit, or at which it was loaded. `None` after a retry or a change by another process:
    /// reads then ask the store for its newest revision.
    pub(super) read_after: Option<Revision>,
    pub(super) progress: Progress,
    /// Steps that are done but not journalled yet: calls, whose end is journalled with the next transaction.
    pub(super) ahead: Option<(usize, Bytes)>,
    pub(super) maybe_sent: bool,
    pub(super) give_up_at: Mono,
    /// The step of the last attempt, and when its first one began.
    pub(super) current_step: Option<(usize, Mono)>,
    /// See [`StepCx::time_unreachable`].
    pub(super) unreachable_since: Option<Mono>,
    pub(super) failures: u32,
    pub(super) times: Vec<StepTime>,
    pub(super) participant: &'a Arc<Participant>,
    /// Set when a failure is journalled.
    pub(super) has_journalled_failure: bool,
}

/// The context of the request that `operation` is for, as its trace shows it. It has the recorded world, and no deadline.
pub(super) fn trace_of(coordinator: &Coordinator, operation: &Operation) -> Cx {
    let request = (!operation.request_id.is_empty()).then(|| operation.request_id.as_str().into());
    let mut id = [0; 36];
    let id = operation.id.as_uuid().hyphenated().encode_lower(&mut id);
    Cx::continued(&coordinator.ring, operation.trace, operation.span, request, Mono::from_nanos(u64::MAX))
        .labelled(Some(&operation.subject), Some(id))
        .in_world(&coordinator.recorded.world)
}

impl Machine<'_> {
    pub(super) fn next(&self) -> NextStep {
        match &self.ahead {
            Some((step, _)) => NextStep::Run(step + 1),
            None => self.progress.next(),
        }
    }

    /// The state from which a replay performs the next transition.
    pub(super) fn position(&self) -> recorded::Position {
        recorded::Position {
            revision: self.revision.as_u64(),
            created: self.created.as_u64(),
            abort: self.operation.abort.as_ref().map(Failure::to_string),
            abort_cause: self.operation.abort.as_ref().and_then(Failure::cause),
            ahead_step: self.ahead.as_ref().map(|(step, _)| step_number(*step)),
            ahead_state: self.ahead.as_ref().map(|(_, state)| state.clone()).unwrap_or_default(),
            maybe_sent: self.maybe_sent,
            give_up_ns: self.give_up_at.as_nanos(),
            failures: self.failures,
            ..self.progress.to_recorded()
        }
    }

    /// Performs the next transition. Rare paths are boxed, so that the future of the usual one is small.
    pub(super) async fn transition(&mut self) -> Continuation {
        world::origin::announce_transition(*self.operation.id.as_uuid().as_bytes());
        let continuation = match self.next() {
            NextStep::Run(step) if self.should_abort(step) => {
                let reason = self.operation.abort.clone().unwrap_or_default();
                Box::pin(self.journal_failure(step, !self.maybe_sent, None, reason)).await
            }
            NextStep::Run(step) => self.run(step).await,
            NextStep::Undo(step) => Box::pin(self.undo(step)).await,
            NextStep::Fail(reason) => self.end(Txn::new(), None, Outcome::Failed(reason)).await,
            // The last step of every workflow changes the store and ends the operation; this is for a journal in which all
            // steps are done.
            NextStep::Succeed => self.end(Txn::new(), None, Outcome::Succeeded).await,
        };
        if let Continuation::Retry(reason) = &continuation {
            Tape::decision(|| Kind::Retry(reason.clone()));
        }
        continuation
    }

    /// Time in a queue does not count against the operation's timeout.
    pub(super) fn extend_budget(&mut self) {
        let waited = || u64::try_from(self.participant.take_waited().as_nanos()).unwrap_or(u64::MAX);
        self.give_up_at = self.give_up_at + Duration::from_nanos(inputs::read("time in queues", waited));
    }

    pub(super) fn should_abort(&self, step: usize) -> bool {
        self.operation.abort.is_some() && step < self.workflow.no_return
    }

    fn cx(&self, step: usize, failure: Option<Failure>) -> StepCx {
        let coordinator = self.coordinator;
        StepCx {
            cx: self.trace.until(coordinator.ring.world().now() + ATTEMPT_MAX),
            operation: self.operation.id,
            created: self.created,
            floor: Arc::clone(&coordinator.floor),
            epoch: self.operation.epoch,
            subject: self.operation.subject.clone(),
            command_number: self.progress.command_number(step),
            input: self.operation.input.clone(),
            view: coordinator.recorded.view.clone(),
            peers: Arc::clone(&coordinator.recorded.peers),
            maybe_sent: self.maybe_sent,
            restored: self.operation.restores > 0,
            failure,
            signature: self.signature.clone(),
            signer: Arc::clone(&coordinator.options.signatures.signer),
            read_after: self.read_after,
            step_began: Mono::START,
            unreachable_since: self.unreachable_since,
            guards: parking_lot::Mutex::default(),
            participant: Arc::clone(self.participant),
        }
    }

    fn state(&self) -> Bytes {
        self.ahead.as_ref().map_or_else(|| self.progress.state.clone(), |(_, state)| state.clone())
    }

    /// Runs or undoes `step` once. Returns `None` if another process changed the operation meanwhile.
    async fn attempt(&mut self, step: usize, cx: &mut StepCx, state: &mut Bytes) -> Option<Result<Advance, StepError>> {
        let (listed, undo) = (&self.workflow.steps[step], self.progress.undoing());
        let (inside, mut span) = cx.cx.span(listed.name);
        cx.cx = inside;
        let start = (cx.cx.world().wall(), cx.cx.world().now());
        self.current_step.take_if(|(current, _)| *current != step);
        cx.step_began = self.current_step.get_or_insert((step, start.1)).1;
        let attempt = if undo { listed.body.undo(cx, state) } else { listed.body.run(cx, state) };
        let result = match select(attempt, pin!(self.changed.notified())).await {
            Either::Left((result, _)) => Some(span.note(result)),
            Either::Right(_) => None,
        };
        Tape::decision(|| Kind::Step(describe(result.as_ref())));
        let result = result?;
        let took = cx.cx.world().now().since(start.1);
        let is_unreachable =
            matches!(&result, Err(StepError::Retry { reason, .. }) if reason.code() == FailureCode::HostUnreachable);
        // From the end of the first attempt, which may have waited in a queue.
        self.unreachable_since = is_unreachable.then_some(self.unreachable_since.unwrap_or(start.1 + took));
        let error = result.as_ref().err().map(StepError::failure);
        self.record_time(StepTime { name: listed.name, undo, start: start.0, took, error });
        Some(result)
    }

    async fn run(&mut self, step: usize) -> Continuation {
        let (mut state, mut cx) = (self.state(), self.cx(step, None));
        let is_call = self.workflow.steps[step].effect == Effect::Call;
        let Some(result) = self.attempt(step, &mut cx, &mut state).await else {
            // The step's command may still take effect.
            self.maybe_sent |= is_call && !planted::is(Bug::ForgetsSentStep);
            return Continuation::Reload;
        };
        self.extend_budget();
        // Until its commit succeeds, only this flag records that a call has taken effect.
        self.maybe_sent |= is_call && result.is_ok();
        let (event, txn) = match result {
            Ok(Advance::Done(txn)) if is_call && txn.ops.is_empty() => {
                self.ahead = Some((step, state));
                self.maybe_sent = false;
                self.failures = 0;
                return Continuation::Next;
            }
            Ok(Advance::Done(txn)) if step + 1 == self.workflow.steps.len() => {
                return self.end(txn, Some(state), Outcome::Succeeded).await;
            }
            Ok(Advance::Done(txn)) => (Event::Done, txn),
            Ok(Advance::Again(txn)) => (Event::Progress, txn),
            Err(error) => return Box::pin(self.failed(step, error)).await,
        };
        let committed = self.journal(event, step, state, txn).await;
        self.after_commit(step, committed).await
    }

    /// Continues after the commit of a step that was run.
    async fn after_commit(&mut self, step: usize, committed: CommitOutcome) -> Continuation {
        let error = match committed {
            CommitOutcome::Stale if self.failures >= STALE_MAX => StepError::retry(STALE),
            CommitOutcome::Impossible(reason) => StepError::fatal(reason),
            CommitOutcome::Yes | CommitOutcome::Stale | CommitOutcome::OperationChanged => {
                return self.retry_unless_committed(committed);
            }
        };
        Box::pin(self.failed(step, error)).await
    }

    /// Continues after a commit that is retried until it succeeds, such as that of an undo.
    fn retry_unless_committed(&mut self, committed: CommitOutcome) -> Continuation {
        match committed {
            CommitOutcome::Yes => {
                self.failures = 0;
                Continuation::Next
            }
            CommitOutcome::Stale => Continuation::Retry(STALE.to_owned()),
            CommitOutcome::OperationChanged => Continuation::Reload,
            CommitOutcome::Impossible(reason) => Continuation::Retry(reason),
        }
    }

    /// Records how long an attempt took. For a step that is retried for days, only the first and the newest times are
    /// retained.
    fn record_time(&mut self, time: StepTime) {
        if self.times.len() >= TIMES_MAX {
            self.times.remove(TIMES_MAX / 2);
        }
        self.times.push(time);
    }

    /// The times of the attempts, through the tape: they are not part of the position.
    fn recorded_times(&self) -> Vec<StepTime> {
        let steps = &self.workflow.steps;
        let to_recorded = |time: &StepTime| recorded::StepTime {
            step: steps.iter().position(|step| step.name == time.name).map_or(0, step_number),
            undo: time.undo,
            start_us: time.start.as_micros(),
            took_ns: u64::try_from(time.took.as_nanos()).unwrap_or(u64::MAX),
            error: time.error.as_ref().map(Failure::to_string),
            cause: time.error.as_ref().and_then(Failure::cause),
        };
        let from_recorded = |time: recorded::StepTime| StepTime {
            name: steps.get(time.step as usize).map_or("", |step| step.name),
            undo: time.undo,
            start: Wall::from_micros(time.start_us),
            took: Duration::from_nanos(time.took_ns),
            error: time.error.map(|text| Failure::from_fields(text, time.cause)),
        };
        match Tape::step_times(|| recorded::StepTimes { times: self.times.iter().map(to_recorded).collect() }) {
            Some(recorded) => recorded.times.into_iter().map(from_recorded).collect(),
            None => self.times.clone(),
        }
    }

    async fn failed(&mut self, step: usize, error: StepError) -> Continuation {
        let gives_up_early = planted::is(Bug::ReturnIsPossible) && self.failures > 0;
        let forward_only = step >= self.workflow.no_return && !gives_up_early;
        let reason = error.failure();
        match error {
            StepError::Failed { clean, resume, .. } if !forward_only => {
                self.journal_failure(step, clean, resume, reason).await
            }
            StepError::Failed { .. } => Continuation::Retry(reason.to_string()),
            StepError::Retry { unknown, .. } => {
                self.maybe_sent |= unknown;
                if !forward_only && (gives_up_early || self.coordinator.recorded.world.now() >= self.give_up_at) {
                    return self.journal_failure(step, !self.maybe_sent, None, reason).await;
                }
                Continuation::Retry(reason.to_string())
            }
        }
    }

    /// Journals that `step` failed, together with the failure that the user sees immediately; the undo follows.
    async fn journal_failure(
        &mut self,
        step: usize,
        clean: bool,
        resume: Option<usize>,
        mut reason: Failure,
    ) -> Continuation {
        // Once an attempt has journalled progress, the step has had an effect, even if a later attempt reports a clean
        // failure.
        let clean = clean && !self.progress.is_partly(step);
        reason.truncate(REASON_BYTES_MAX);
        let mut state = self.state();
        let cx = self.cx(step, Some(reason.clone()));
        let txn = match resume {
            Some(_) => Ok(Txn::new()),
            None => self.workflow.conclusion.failing(&cx, &mut state, &reason).await,
        };
        let txn = match txn {
            Ok(txn) => txn,
            Err(error) => return Continuation::Retry(error.to_string()),
        };
        let failed = Event::Failed { clean, resume, reason };
        let committed = match self.journal(failed.clone(), step, state, txn).await {
            // Undoing must not depend on whether the failure can be recorded for the user.
            CommitOutcome::Impossible(_) => self.journal(failed, step, self.state(), Txn::new()).await,
            committed @ (CommitOutcome::Yes | CommitOutcome::Stale | CommitOutcome::OperationChanged) => committed,
        };
        self.has_journalled_failure |= matches!(committed, CommitOutcome::Yes);
        self.retry_unless_committed(committed)
    }

    async fn undo(&mut self, step: usize) -> Continuation {
        let mut state = self.progress.state.clone();
        let mut cx = self.cx(step, self.progress.reason().cloned());
        let (event, txn) = match self.attempt(step, &mut cx, &mut state).await {
            // The operation may have another owner now. An undo is repeated until it succeeds, however far it got.
            None => return Continuation::Reload,
            Some(Ok(Advance::Done(txn))) => (Event::Undone, txn),
            Some(Ok(Advance::Again(txn))) => (Event::Progress, txn),
            Some(Err(_)) if planted::is(Bug::UndoIsGivenUp) => (Event::Undone, Txn::new()),
            Some(Err(error)) => return Continuation::Retry(error.to_string()),
        };
        let committed = self.journal(event, step, state, txn).await;
        self.retry_unless_committed(committed)
    }

    /// Ends the operation, with the last step's change if there is one.
    async fn end(&mut self, txn: Txn, state: Option<Bytes>, outcome: Outcome) -> Continuation {
        // Only this owner writes the journal, and the operation that waits for the subject is a precondition.
        let view = &self.coordinator.recorded.view;
        let planned = view.read_after(self.read_after, |it| record::ending(it, &self.operation, self.progress.since));
        let ending = match planned.await {
            Ok(Ending::End(ending)) => ending,
            Ok(Ending::Shorten(mut shortened)) => {
                shortened.unchanged(self.key.clone(), self.revision);
                let committed = self.commit(shortened, None).await;
                return self.retry_unless_committed(committed);
            }
            Err(error) => return Continuation::Retry(error.to_string()),
        };
        let state = state.unwrap_or_else(|| self.state());
        let failure = match &outcome {
            Outcome::Succeeded => None,
            Outcome::Failed(reason) => Some(reason.clone()),
        };
        if let Some(reason) = &failure {
            world::origin::announce_operation_failure(reason);
        }
        let cx = self.cx(self.workflow.steps.len(), failure);
        let times = self.recorded_times();
        let conclusion = match self.workflow.conclusion.ended(&cx, &state, &outcome, &times).await {
            Ok(conclusion) => conclusion,
            Err(error) => return Continuation::Retry(error.to_string()),
        };
        let mut all = txn;
        all.merge(conclusion);
        all.merge(ending);
        all.unchanged(self.key.clone(), self.revision);
        let committed = self.commit(all, None).await;
        match (&committed, outcome) {
            (CommitOutcome::Yes, _) => Continuation::Ended,
            (_, Outcome::Succeeded) => self.after_commit(self.workflow.steps.len() - 1, committed).await,
            (_, Outcome::Failed(_)) => self.retry_unless_committed(committed),
        }
    }

    async fn journal(&mut self, event: Event, step: usize, state: Bytes, mut txn: Txn) -> CommitOutcome {
        let world = &self.coordinator.recorded.world;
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
            match self.commit(std::mem::take(&mut txn), None).await {
                CommitOutcome::Yes => {}
                other @ (CommitOutcome::Stale | CommitOutcome::OperationChanged | CommitOutcome::Impossible(_)) => {
                    return other;
                }
            }
        }
        if !planted::is(Bug::JournalsWithoutTheOperation) {
            txn.unchanged(self.key.clone(), self.revision);
        }
        let key = JournalEntry::key_at(entry.operation, entry.number);
        match before {
            None => txn.create(key, entry.encode()),
            Some(_) => match Box::pin(self.written(&key)).await {
                Some(revision) => txn.replace(key, revision, entry.encode()),
                None => return CommitOutcome::OperationChanged,
            },
        };
        let committed = self.commit(txn, Some(&entry)).await;
        if let CommitOutcome::Yes = committed {
            self.progress.apply(&entry);
            self.ahead = None;
            self.maybe_sent = false;
        }
        committed
    }

    /// Commits, and repeats a transaction with an unknown outcome until the outcome is known.
    async fn commit(&mut self, txn: Txn, entry: Option<&JournalEntry>) -> CommitOutcome {
        let number = entry.map_or(self.progress.entries, |entry| entry.number);
        let is_own = |key: &Key| *key == self.key || *key == JournalEntry::key_at(self.operation.id, number);
        let (mut unknown, mut is_resent) = (false, false);
        let (_, mut span) = self.trace.span("commit");
        loop {
            let is_first = !std::mem::replace(&mut is_resent, true);
            let live = async {
                let result = span.note(self.coordinator.view.store().commit_borrowed(&txn).await);
                if let Err(CommitError::Invalid(error)) = &result {
                    tracing::error!(
                        operation = %self.operation.id, %error,
                        "no store accepts the transaction of this step: the step fails"
                    );
                }
                self.read_after = result.as_ref().ok().copied();
                result
            };
            let committed = recording::commit(is_first.then_some(&txn), pin!(live)).await;
            match committed {
                Ok(()) => {
                    self.coordinator.store_retries.succeeded();
                    self.coordinator.step_retries.succeeded();
                    return CommitOutcome::Yes;
                }
                Err(CommitFailure::Conflict(key)) if is_own(&key) || unknown => {
                    let is_committed = unknown && Box::pin(self.was_committed(entry)).await;
                    return if is_committed { CommitOutcome::Yes } else { CommitOutcome::OperationChanged };
                }
                Err(CommitFailure::Conflict(_) | CommitFailure::OverLimit(_)) => return CommitOutcome::Stale,
                Err(CommitFailure::Unknown(reason)) => {
                    unknown = true;
                    self.wait(&reason).await;
                }
                Err(CommitFailure::NotNow(reason)) => self.wait(&reason).await,
                Err(CommitFailure::Invalid(reason)) => {
                    return CommitOutcome::Impossible(format!("the change cannot be written: {reason}"));
                }
            }
        }
    }

    /// The revision at which the journal entry with this key was written, if it exists.
    async fn written(&self, key: &Key) -> Option<Revision> {
        loop {
            let view = &self.coordinator.recorded.view;
            match view.read_after(self.read_after, |reader| reader.entry(key).map(|entry| entry.modified)).await {
                Ok(revision) => return revision,
                Err(error) => self.wait(&error.to_string()).await,
            }
        }
    }

    /// Whether the commit with an unknown outcome happened: its journal entry exists, or the operation has ended.
    async fn was_committed(&self, entry: Option<&JournalEntry>) -> bool {
        let id = self.operation.id;
        loop {
            let read = self.coordinator.recorded.view.read(|reader| match entry {
                Some(entry) => {
                    let stored = reader.entry(&JournalEntry::key_at(id, entry.number));
                    stored.and_then(store::Entry::record).is_some_and(|bytes| *bytes == entry.encode())
                }
                None => reader.entry(&Operation::key_of(&id)).is_none(),
            });
            match read.await {
                Ok(happened) => return happened,
                Err(error) => self.wait(&error.to_string()).await,
            }
        }
    }

    async fn wait(&self, reason: &str) {
        tracing::debug!(operation = %self.operation.id, reason, "the store does not answer yet; retrying");
        recording::backoff(self.coordinator.store_retries.wait(self.coordinator.ring.world(), BACKOFF_FIRST)).await;
    }
}

/// The result of an attempt, for a recording; `None`: it was interrupted.
fn describe(result: Option<&Result<Advance, StepError>>) -> recorded::StepResult {
    let (outcome, reason, may_have_effect, resume) = match result {
        None => (StepOutcome::Interrupted, "", false, None),
        Some(Ok(Advance::Done(_))) => (StepOutcome::Done, "", false, None),
        Some(Ok(Advance::Again(_))) => (StepOutcome::Again, "", false, None),
        Some(Err(StepError::Failed { reason, clean, resume })) => (StepOutcome::Failed, &**reason, !clean, *resume),
        Some(Err(StepError::Retry { reason, unknown })) => (StepOutcome::Retry, &**reason, *unknown, None),
    };
    let (outcome, reason, resume) = (outcome.into(), reason.to_owned(), resume.map(step_number));
    recorded::StepResult { outcome, reason, may_have_effect, resume }
}
