//! The parts of a workflow.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use planted::Bug;
use prost::Message;
use rpc::{Peers, Verdict};
use store::{DecodeError, ReadError, Revision, Txn, View};
use telemetry::Cx;
use world::Wall;

use crate::record::{Epoch, OperationId};

/// The kind of effect that a step has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Only the store, through the transaction that it returns.
    Store,
    /// Another process, by a call that may be sent again. Its end is journalled with the next step's transaction.
    Call,
}

/// The context of a step.
pub struct StepCx {
    /// Trace, request id and deadline.
    pub cx: Cx,
    /// The operation.
    pub operation: OperationId,
    /// The age of the operation: the revision that created it.
    pub created: Revision,
    /// The age of the oldest unfinished operation.
    pub floor: Revision,
    /// The owner's fencing token.
    pub epoch: Epoch,
    /// The resource that the operation changes.
    pub subject: String,
    /// The number for commands to other processes.
    pub command_number: u32,
    /// The workflow's input.
    pub input: Bytes,
    /// The store, for reading.
    pub view: Arc<View>,
    /// Other processes.
    pub peers: Arc<dyn Peers>,
    /// Whether a command of this step may have been sent before this attempt, by this owner or an earlier one.
    pub maybe_sent: bool,
    /// Whether the operation was restored from a backup: its progress after the backup is unknown, and nodes may be
    /// ahead of it.
    pub restored: bool,
    /// Why the operation is being undone, while it is.
    pub failure: Option<String>,
    /// Guards to hold until the outcome of this attempt's transaction is known.
    pub(crate) guards: parking_lot::Mutex<Vec<Box<dyn std::any::Any + Send>>>,
}

impl StepCx {
    /// Holds `guard` until the outcome of this attempt's transaction is known: picks of free addresses, for example.
    pub fn hold(&self, guard: impl std::any::Any + Send) {
        self.guards.lock().push(Box::new(guard));
    }
}

/// How far a step, or its undo, got.
///
/// A transaction has a [limited size](crate::record::STEP_OPS_MAX). A change whose size depends on a user is therefore
/// made in parts. Each part leaves a state from which the step continues, forward or back.
pub enum Advance {
    /// It is done, with this change of the store.
    Done(Txn),
    /// It is not done: commit this part, and run the step again.
    Again(Txn),
}

impl Advance {
    /// Done, without any change of the store.
    pub fn nothing() -> Advance {
        Advance::Done(Txn::new())
    }
}

/// Why a step did not succeed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StepError {
    /// It has failed permanently. `clean` means that it left no effect. `resume` is the step to undo down to and
    /// continue from.
    #[error("{reason}")]
    Failed {
        /// Human-readable; becomes the fault that a tenant sees.
        reason: String,
        /// This step left no effect.
        clean: bool,
        /// The step to continue from, if the operation need not fail.
        resume: Option<usize>,
    },
    /// It did not succeed this time, and can be tried again.
    #[error("{reason}")]
    Retry {
        /// A human-readable reason.
        reason: String,
        /// Whether a command may have reached another process, and may have taken effect or still take effect.
        unknown: bool,
    },
}

impl StepError {
    /// Fails the operation; this step may have had an effect.
    pub fn fatal(reason: impl std::fmt::Display) -> StepError {
        StepError::Failed { reason: reason.to_string(), clean: false, resume: None }
    }

    /// Fails the operation; this step had no effect.
    pub fn refused(reason: impl std::fmt::Display) -> StepError {
        StepError::Failed { reason: reason.to_string(), clean: true, resume: None }
    }
}

impl From<ReadError> for StepError {
    fn from(error: ReadError) -> StepError {
        StepError::Retry { reason: error.to_string(), unknown: false }
    }
}

impl From<DecodeError> for StepError {
    fn from(error: DecodeError) -> StepError {
        StepError::fatal(error)
    }
}

impl From<rpc::Error> for StepError {
    fn from(error: rpc::Error) -> StepError {
        match error.verdict {
            Verdict::No => StepError::refused(error.reason),
            Verdict::NotNow => StepError::Retry { reason: error.reason, unknown: false },
            Verdict::Unknown if planted::is(Bug::UnknownIsNo) => StepError::refused(error.reason),
            Verdict::Unknown => StepError::Retry { reason: error.reason, unknown: true },
        }
    }
}

/// One step of a workflow whose state is `S`.
#[async_trait]
pub trait Step<S>: Send + Sync {
    /// Its human-readable name.
    fn name(&self) -> &'static str;

    /// The kind of effect that it has.
    fn effect(&self) -> Effect;

    /// Performs the step. Must be idempotent: it may be run again with the same command number at any time.
    async fn run(&self, cx: &StepCx, state: &mut S) -> Result<Advance, StepError>;

    /// Makes sure that nothing of it is left, whether all, a part or nothing of it was done. Retried until it succeeds.
    async fn undo(&self, cx: &StepCx, state: &mut S) -> Result<Advance, StepError>;
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All steps are done.
    Succeeded,
    /// Everything is undone, for this reason.
    Failed(String),
}

/// How long this owner's attempt at a step took: the durable skeleton of the trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepTime {
    /// The step.
    pub name: &'static str,
    /// Whether it was being undone.
    pub undo: bool,
    /// When it began.
    pub start: Wall,
    /// How long it took.
    pub took: Duration,
    /// The error, if it failed.
    pub error: Option<String>,
}

/// A workflow's additions to the transactions that fail or end an operation.
#[async_trait]
pub trait Conclusion<S>: Send + Sync {
    /// Committed with the journal entry that fails the operation, before the undo: the changes that the user sees
    /// immediately.
    async fn failing(&self, cx: &StepCx, state: &mut S, reason: &str) -> Result<Txn, StepError>;

    /// Committed with the end of the operation.
    async fn ended(&self, cx: &StepCx, state: &S, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError>;
}

/// A workflow with the type of its state hidden.
pub struct Workflow {
    /// Its name, stored with each operation.
    pub kind: &'static str,
    /// Its version, stored with each operation.
    pub version: u32,
    /// The point of no return: the first step that is never undone.
    pub no_return: usize,
    pub(crate) steps: Box<dyn Steps>,
}

impl Workflow {
    /// A workflow. `no_return` is the first step that is never undone; the number of steps if there is none.
    pub fn new<S: Message + Default + 'static>(
        kind: &'static str,
        version: u32,
        no_return: usize,
        steps: Vec<Box<dyn Step<S>>>,
        conclusion: impl Conclusion<S> + 'static,
    ) -> Workflow {
        Workflow { kind, version, no_return, steps: Box::new(TypedSteps { steps, conclusion: Box::new(conclusion) }) }
    }
}

impl Workflow {
    /// The names of its steps, in their order.
    pub fn step_names(&self) -> Vec<&'static str> {
        (0..self.steps.len()).map(|step| self.steps.name(step)).collect()
    }
}

struct TypedSteps<S> {
    steps: Vec<Box<dyn Step<S>>>,
    conclusion: Box<dyn Conclusion<S>>,
}

/// The steps with the state as bytes.
#[async_trait]
pub(crate) trait Steps: Send + Sync {
    fn len(&self) -> usize;
    fn name(&self, step: usize) -> &'static str;
    fn effect(&self, step: usize) -> Effect;
    async fn run(&self, step: usize, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError>;
    async fn undo(&self, step: usize, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError>;
    async fn failing(&self, cx: &StepCx, state: &mut Bytes, reason: &str) -> Result<Txn, StepError>;
    async fn ended(&self, cx: &StepCx, state: &Bytes, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError>;
}

fn read<S: Message + Default>(state: &Bytes) -> Result<S, StepError> {
    S::decode(state.clone())
        .map_err(|error| StepError::Retry { reason: format!("damaged state: {error}"), unknown: true })
}

#[async_trait]
impl<S: Message + Default + 'static> Steps for TypedSteps<S> {
    fn len(&self) -> usize {
        self.steps.len()
    }

    fn name(&self, step: usize) -> &'static str {
        self.steps[step].name()
    }

    fn effect(&self, step: usize) -> Effect {
        self.steps[step].effect()
    }

    async fn run(&self, step: usize, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError> {
        let mut typed: S = read(state)?;
        let advance = self.steps[step].run(cx, &mut typed).await?;
        *state = typed.encode_to_vec().into();
        Ok(advance)
    }

    async fn undo(&self, step: usize, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError> {
        let mut typed: S = read(state)?;
        let advance = self.steps[step].undo(cx, &mut typed).await?;
        *state = typed.encode_to_vec().into();
        Ok(advance)
    }

    async fn failing(&self, cx: &StepCx, state: &mut Bytes, reason: &str) -> Result<Txn, StepError> {
        let mut typed: S = read(state)?;
        let txn = self.conclusion.failing(cx, &mut typed, reason).await?;
        *state = typed.encode_to_vec().into();
        Ok(txn)
    }

    async fn ended(&self, cx: &StepCx, state: &Bytes, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        self.conclusion.ended(cx, &read(state)?, outcome, times).await
    }
}
