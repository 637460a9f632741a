//! Drives one operation from the position in its journal to its end: queues for turns, performs and records
//! [transitions](super::transition), and backs off between them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use planted::Bug;
use prost::Message;
use proto::recording::v1 as recorded;
use proto::work::state::v1 as stored;
use recording::{OperationRecording, Tape};
use signing::Refusal;
use store::{DecodeError, Reader, Record, Revision};
use tokio::sync::Notify;
use world::origin::Origin;

use super::admit::Admission;
use super::transition::{BACKOFF_FIRST, Continuation, Machine, STALE, trace_of};
use super::{Attempt, Coordinator, order};
use crate::progress::{NextStep, Progress};
use crate::queue::{Lane, Participant};
use crate::record::{self, Event, JournalEntry, Operation, OperationId};
use crate::workflow::StepTime;

/// The backoff between attempts doubles from [`BACKOFF_FIRST`] to this.
const BACKOFF_LAST: Duration = Duration::from_secs(5);
/// A step that has failed more often is stuck: it is logged, its recording is saved, and its retries lose their priority.
const FAILURES_TRANSIENT_MAX: u32 = 3;
/// An operation with many transactions queues again after this many.
const TRANSITIONS_PER_TURN: u32 = 8;

/// Why a drive stops before its operation has ended.
#[derive(Debug)]
enum StopReason {
    /// The operation has ended or belongs to another owner.
    Lost,
}

struct Drive<'a> {
    machine: Machine<'a>,
    /// The transitions in the current turn.
    transitions: u32,
    recording: Option<OperationRecording>,
}

/// Drives `id` until it has ended, or until it belongs to another owner.
pub(super) async fn drive(
    coordinator: &Arc<Coordinator>,
    id: OperationId,
    changed: &Notify,
    participant: &Arc<Participant>,
) {
    let Some(mut drive) = load(coordinator, id, changed, participant).await else { return };
    let origin = Origin::background(&drive.machine.operation.kind, format!("part of operation {id}"));
    loop {
        // Pinned in place: the future is large, and each wrapper would copy it.
        let advanced = world::origin::scope(Arc::clone(&origin), pin!(drive.advance())).await;
        match advanced {
            Ok(true) => return,
            Ok(false) => {}
            Err(StopReason::Lost) => {
                tracing::info!(operation = %id, "this operation has ended, or another owner has taken it over");
                if let Some(recording) = drive.recording.take() {
                    recording.set_outcome(recorded::Outcome::TakenOver);
                }
                // If another coordinator has taken the operation, this one stops driving it. If another incarnation of
                // this name has it, then either that one has the name too, and this process learns that it must exit;
                // or that one has ended, and this process continues the operation. Stopping in that case would leave
                // the operation without an owner.
                match Box::pin(load(coordinator, id, changed, participant)).await {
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
    let mut found = read_operation(coordinator, id).await?;
    if found.operation.owner != coordinator.options.owner {
        return None;
    }
    if found.operation.incarnation != coordinator.incarnation()? && !planted::is(Bug::DrivesOtherIncarnation) {
        // It was assigned to an earlier incarnation of this name, by a process that may not know that this one has
        // replaced it.
        Box::pin(coordinator.raise(found.operation, found.revision)).await;
        found = read_operation(coordinator, id).await?;
        let Operation { owner, incarnation, .. } = &found.operation;
        if *owner != coordinator.options.owner || *incarnation != coordinator.incarnation()? {
            return None;
        }
    }
    let OperationRecords { operation, encoded, revision, created, journal, holds_subject, read_at } = found;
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
    let journal = journal
        .inspect_err(|error| {
            tracing::error!(operation = %id, %error, "cannot read the journal of an operation; it is not run");
        })
        .ok()?;
    if !holds_subject {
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
    // An earlier owner may have begun the step that comes next.
    let has_predecessor = !journal.is_empty() || !operation.epoch.is_first();
    let recording =
        coordinator.options.recorder.as_ref().and_then(|recorder| recorder.begin(encoded, has_predecessor, describe));
    let machine = Machine {
        times: times.collect(),
        progress: Progress::replay(workflow.steps.len(), &journal).restored(operation.restores),
        current_step: None,
        unreachable_since: None,
        give_up_at: coordinator.ring.world().now() + Duration::from_millis(left),
        maybe_sent: has_predecessor,
        coordinator,
        workflow,
        changed,
        signature,
        revision,
        created,
        read_after: Some(read_at),
        ahead: None,
        failures: 0,
        participant,
        has_journalled_failure: false,
        key: Operation::key_of(&operation.id),
        trace: trace_of(coordinator, &operation),
        operation,
    };
    Some(Drive { machine, transitions: 0, recording })
}

/// The summary of an operation's recording, and its record without the signature.
fn describe(encoded: &[u8]) -> (recorded::Summary, Bytes) {
    let Ok(operation) = Operation::decode(encoded) else { return Default::default() };
    let unsigned = stored::Operation { signature: None, ..operation.to_stored() };
    let summary = recorded::Summary {
        operation: operation.id.to_string(),
        kind: operation.kind,
        subject: operation.subject,
        request_id: operation.request_id,
        trace: operation.trace.to_string(),
        coordinator: operation.owner,
        release: proto::release::VERSION.to_owned(),
        epoch: operation.epoch.as_u64(),
        ..recorded::Summary::default()
    };
    (summary, unsigned.encode_to_vec().into())
}

/// The records of an operation, at one revision of the store.
struct OperationRecords {
    operation: Operation,
    /// As it is stored.
    encoded: Bytes,
    revision: Revision,
    /// Its age.
    created: Revision,
    journal: Result<Vec<JournalEntry>, DecodeError>,
    holds_subject: bool,
    /// That revision of the store.
    read_at: Revision,
}

/// Waits for the store as long as necessary. Returns `None` if the operation has ended, or is unreadable.
async fn read_operation(coordinator: &Coordinator, id: OperationId) -> Option<OperationRecords> {
    let read = |reader: &Reader<'_>| {
        let Some(entry) = reader.entry_of::<Operation>(&id) else { return Ok(None) };
        let encoded = entry.record().cloned().unwrap_or_default();
        let operation = Arc::unwrap_or_clone(reader.decoded::<Operation>(&encoded)?);
        let revision = entry.modified;
        let holds_subject = reader.entry(&record::busy_key(&operation.subject)).and_then(record::id_in) == Some(id);
        let (created, journal) = (operation.began_at(entry), record::journal(reader, id));
        let read_at = reader.revision();
        let records = OperationRecords { operation, encoded, revision, created, journal, holds_subject, read_at };
        Ok::<_, DecodeError>(Some(records))
    };
    loop {
        match coordinator.view.read_skipping_unreadable(read).await {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => {
                tracing::error!(operation = %id, %error, "cannot read an operation; it is not run");
                return None;
            }
            Err(error) => tracing::warn!(%error, "cannot read an operation yet; retrying"),
        }
        coordinator.store_retries.wait(coordinator.ring.world(), super::RETRY_BACKOFF).await;
    }
}

impl Drive<'_> {
    /// Performs the next transition. Returns `true` if the operation has ended.
    async fn advance(&mut self) -> Result<bool, StopReason> {
        let machine = &self.machine;
        let next = machine.next();
        if let (NextStep::Run(step) | NextStep::Undo(step), 0) = (&next, machine.failures) {
            let (step, undoing) = (machine.workflow.steps[*step].name, machine.progress.undoing());
            machine.coordinator.publish_attempt(machine.operation.id, Attempt { step, undoing, ..Attempt::default() });
        }
        if !self.await_turn(&next).await {
            return self.reload().await.map(|()| false);
        }
        match self.transition().await {
            Continuation::Next => {}
            Continuation::Reload => self.reload().await?,
            Continuation::Retry(reason) => Box::pin(self.pause(&reason)).await?,
            Continuation::Ended => {
                let has_failed = self.machine.progress.undoing();
                if let Some(recording) = self.recording.take() {
                    let outcome = if has_failed { recorded::Outcome::Failed } else { recorded::Outcome::Succeeded };
                    recording.set_outcome(outcome);
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn transition(&mut self) -> Continuation {
        let tape = self.recording.as_ref().map(|recording| recording.begin_transition(self.machine.position()));
        let continuation = Tape::scope(tape, pin!(self.machine.transition())).await;
        if let Some(recording) = &mut self.recording {
            recording.end_transition(self.machine.position());
            if std::mem::take(&mut self.machine.has_journalled_failure) {
                recording.save();
            }
        }
        continuation
    }

    /// Waits for a turn in which to perform `next`. Returns `false` if the operation was changed first.
    async fn await_turn(&mut self, next: &NextStep) -> bool {
        let (participant, changed) = (self.machine.participant, self.machine.changed);
        if self.transitions == TRANSITIONS_PER_TURN {
            participant.end_turn();
            self.transitions = 0;
        }
        self.transitions += 1;
        let turn = pin!(participant.take_turn(self.lane(next)));
        let has_turn = matches!(select(turn, pin!(changed.notified())).await, Either::Left(_));
        self.machine.extend_budget();
        has_turn
    }

    fn lane(&self, next: &NextStep) -> Lane {
        let machine = &self.machine;
        let class = machine.participant.classify(&machine.operation);
        let (is_aborted, is_finishing) = match next {
            NextStep::Run(step) => (machine.should_abort(*step), *step >= machine.workflow.no_return),
            NextStep::Undo(_) | NextStep::Fail(_) | NextStep::Succeed => (false, true),
        };
        if machine.failures > FAILURES_TRANSIENT_MAX && !is_aborted {
            return Lane::Normal;
        }
        let is_urgent = is_finishing || order::is_urgent(class, &machine.operation, Some(machine.workflow));
        order::lane(is_urgent, self.transitions > 1 || machine.progress.entries > 0)
    }

    /// Reads the operation again after others changed it; stops if it has another owner now.
    async fn reload(&mut self) -> Result<(), StopReason> {
        let machine = &mut self.machine;
        let (operation, revision) = machine.coordinator.reload(machine.operation.id).await.ok_or(StopReason::Lost)?;
        let same = |operation: &Operation| (operation.owner.clone(), operation.incarnation, operation.epoch);
        if same(&operation) != same(&machine.operation) {
            return Err(StopReason::Lost);
        }
        // The operation continues as it was verified: within an epoch, others may only abort it. The previous release drops
        // the signature when it does.
        machine.operation.abort.clone_from(&operation.abort);
        machine.operation.signature.clone_from(&operation.signature);
        if operation != machine.operation && machine.signature.is_some() {
            machine.coordinator.admitter.report(machine.operation.id, &machine.operation, &Refusal::Altered);
        }
        machine.revision = revision;
        machine.read_after = None;
        Ok(())
    }

    /// Backs off before the next attempt; cut short when the operation is changed or a retry is requested.
    async fn pause(&mut self, reason: &str) -> Result<(), StopReason> {
        self.machine.failures += 1;
        self.machine.read_after = None;
        let Machine { coordinator, participant, changed, failures, .. } = self.machine;
        let id = self.machine.operation.id;
        let backoff = BACKOFF_FIRST.saturating_mul(1 << failures.min(10).saturating_sub(1)).min(BACKOFF_LAST);
        if failures > FAILURES_TRANSIENT_MAX {
            tracing::info!(operation = %id, failures, reason, "a step keeps failing; retrying");
            if let Some(recording) = self.recording.as_mut().filter(|_| failures.is_power_of_two() && reason != STALE) {
                recording.save();
            }
        }
        coordinator.publish_attempt(id, self.attempt(reason));
        participant.end_turn();
        let world = coordinator.ring.world();
        // A first retry is free, so that one failing node does not slow the operations on others. A conflict is no failure of a
        // peer.
        let is_free = failures == 1 || reason == STALE;
        let pause =
            if is_free { throttle::jitter(world, backoff) } else { coordinator.step_retries.pause(world, backoff) };
        let sleep = world.sleep(pause);
        if let Either::Right(_) = select(sleep, pin!(changed.notified())).await {
            self.reload().await?;
        }
        Ok(())
    }

    fn attempt(&self, reason: &str) -> Attempt {
        let Machine { progress, workflow, failures, .. } = &self.machine;
        let step = match progress.next() {
            NextStep::Run(step) | NextStep::Undo(step) => workflow.steps[step].name,
            NextStep::Succeed | NextStep::Fail(_) => "end",
        };
        Attempt {
            step,
            undoing: progress.undoing(),
            failures: *failures,
            error: Some(reason.to_owned()),
            queued: false,
        }
    }
}
