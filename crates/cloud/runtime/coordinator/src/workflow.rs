//! The parts of a workflow.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use node_spec::{Failure, failure};
use planted::Bug;
use prost::Message;
use recording::RecordedView;
use rpc::{Peers, Verdict};
use signing::Signer;
use signing::operation::SignedOperation;
use store::{DecodeError, ReadError, Reader, Revision, Txn};
use telemetry::Cx;
use world::Mono;
use world::{Wall, inputs};

use crate::floor::{EndedOperations, FloorSource};
use crate::queue::{CommandSlot, Participant};
use crate::record::{Epoch, OperationId};

/// The kind of effect that a step has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Only the store, through the transaction that it returns.
    Store,
    /// Another process, by a call that may be sent again. Its end is journalled with the next step's transaction.
    Call,
}

/// The context of a step. A step takes the store, peers, time and randomness only from here, so that it can be replayed.
pub struct StepCx {
    /// Trace, request id and deadline.
    pub cx: Cx,
    /// The operation.
    pub operation: OperationId,
    /// The age of the operation: the revision that created it.
    pub created: Revision,
    /// The owner's fencing token.
    pub epoch: Epoch,
    /// The resource that the operation changes.
    pub subject: String,
    /// The number for commands to other processes.
    pub command_number: u32,
    /// The workflow's input.
    pub input: Bytes,
    /// The store, for reading.
    pub view: RecordedView,
    /// Other processes.
    pub peers: Arc<dyn Peers>,
    /// Whether a command of this step may have been sent before this attempt, by this owner or an earlier one.
    pub maybe_sent: bool,
    /// Whether the operation was restored from a backup: its progress after the backup is unknown, and nodes may be
    /// ahead of it.
    pub restored: bool,
    /// Why the operation is being undone, while it is.
    pub failure: Option<Failure>,
    /// The operation's verified signature; `None` if it was created before signatures were required.
    pub signature: Option<Arc<SignedOperation>>,
    /// Signs as this coordinator.
    pub signer: Arc<Signer>,
    /// Guards to hold until the outcome of this attempt's transaction is known.
    pub(crate) guards: parking_lot::Mutex<Vec<Box<dyn std::any::Any + Send>>>,
    /// See [`StepCx::read_own_writes`].
    pub(crate) read_after: Option<Revision>,
    pub(crate) step_began: Mono,
    pub(crate) unreachable_since: Option<Mono>,
    pub(crate) participant: Arc<Participant>,
    pub(crate) floor: FloorSource,
}

impl StepCx {
    /// Reads a state that includes the operation's last commit, without a request to the store. A retry reads the newest
    /// state.
    ///
    /// Later commits of other writers may be missing. So a step that follows a call or a wait needs a precondition on
    /// each record that they may have changed.
    pub fn read_own_writes<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> impl Future<Output = Result<T, ReadError>> {
        self.view.read_after(self.read_after, read)
    }

    /// The operations that are known to have ended.
    pub fn ended_operations(&self) -> EndedOperations {
        let older = || EndedOperations { floor: self.created.as_u64(), gaps: Vec::new() };
        inputs::read("oldest operation", || (self.floor)().unwrap_or_else(older))
    }

    /// The time since this coordinator's first attempt at the step. It begins again after a takeover.
    pub fn time_in_step(&self) -> Duration {
        let elapsed = || u64::try_from(self.cx.world().now().since(self.step_began).as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(inputs::read("time in step", elapsed))
    }

    /// For how long this coordinator's attempts at the step have all been retried because a host is unreachable. Unlike
    /// [`StepCx::time_in_step`], it excludes earlier batches, and outages of the store, during which no agent can connect.
    pub fn time_unreachable(&self) -> Duration {
        let elapsed = |since| u64::try_from(self.cx.world().now().since(since).as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(inputs::read("time unreachable", || self.unreachable_since.map_or(0, elapsed)))
    }

    /// Holds `guard` until the outcome of this attempt's transaction is known: picks of free addresses, for example.
    pub fn hold(&self, guard: impl std::any::Any + Send) {
        self.guards.lock().push(Box::new(guard));
    }

    /// Passes the operation's turn to the next one. A step calls it before it waits for a node, a timer, a program or another
    /// operation, and then continues without a turn.
    pub fn end_turn(&self) {
        self.participant.end_turn();
    }

    /// Ends the operation's turn, and waits until a command may be sent to `node`.
    pub async fn command_slot(&self, node: &str) -> CommandSlot {
        self.participant.command_slot(node).await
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
        /// The failure, whose code selects the fault that a tenant sees.
        reason: Failure,
        /// This step left no effect.
        clean: bool,
        /// The step to continue from, if the operation need not fail.
        resume: Option<usize>,
    },
    /// It did not succeed this time, and can be tried again.
    #[error("{reason}")]
    Retry {
        /// The failure, which fails the operation once its time is up.
        reason: Failure,
        /// Whether a command may have reached another process, and may have taken effect or still take effect.
        unknown: bool,
    },
}

impl StepError {
    /// Its text and its code.
    pub fn failure(&self) -> Failure {
        let (StepError::Failed { reason, .. } | StepError::Retry { reason, .. }) = self;
        reason.clone()
    }

    /// Fails the operation; this step may have had an effect.
    pub fn fatal(reason: impl Into<Failure>) -> StepError {
        StepError::Failed { reason: reason.into(), clean: false, resume: None }
    }

    /// Fails the operation with the general code, because stored data cannot be read.
    pub fn undecodable(error: impl std::error::Error) -> StepError {
        StepError::fatal(error.to_string())
    }

    /// Fails the operation; this step had no effect.
    pub fn refused(reason: impl Into<Failure>) -> StepError {
        StepError::Failed { reason: reason.into(), clean: true, resume: None }
    }

    /// Retries the step; this attempt had no effect.
    pub fn retry(reason: impl Into<Failure>) -> StepError {
        StepError::Retry { reason: reason.into(), unknown: false }
    }
}

impl From<ReadError> for StepError {
    fn from(error: ReadError) -> StepError {
        StepError::retry(error.to_string())
    }
}

impl From<DecodeError> for StepError {
    fn from(error: DecodeError) -> StepError {
        StepError::undecodable(error)
    }
}

impl From<rpc::Error> for StepError {
    fn from(error: rpc::Error) -> StepError {
        let reason = Failure::from_details(error.reason, &error.details);
        match error.verdict {
            Verdict::No => StepError::refused(reason),
            Verdict::NotNow => StepError::Retry { reason, unknown: false },
            Verdict::Unknown if planted::is(Bug::UnknownIsNo) => StepError::refused(reason),
            Verdict::Unknown => StepError::Retry { reason, unknown: true },
        }
    }
}

/// A step that has nothing to undo, of a workflow whose state is `S`.
#[async_trait]
pub trait Step<S>: Send + Sync {
    /// Its human-readable name.
    const NAME: &'static str;
    /// The kind of effect that it has.
    const EFFECT: Effect;

    /// Performs the step. Must be idempotent: it may be run again with the same command number at any time.
    async fn run(&self, cx: &StepCx, state: &mut S) -> Result<Advance, StepError>;
}

/// A step whose effect is removed when the operation fails before its point of no return.
#[async_trait]
pub trait UndoableStep<S>: Send + Sync {
    /// Its human-readable name.
    const NAME: &'static str;
    /// The kind of effect that it has.
    const EFFECT: Effect;

    /// Performs the step. Must be idempotent: it may be run again with the same command number at any time.
    async fn run(&self, cx: &StepCx, state: &mut S) -> Result<Advance, StepError>;

    /// Removes the step's effect, whether all, a part or none of it was done. Retried until it succeeds.
    async fn undo(&self, cx: &StepCx, state: &mut S) -> Result<Advance, StepError>;
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All steps are done.
    Succeeded,
    /// Everything is undone, for this reason.
    Failed(Failure),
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
    pub error: Option<Failure>,
}

/// A workflow's additions to the transactions that fail or end an operation.
#[async_trait]
pub trait Conclusion<S: Send + Sync>: Send + Sync {
    /// Committed with the journal entry that fails the operation, before the undo: the changes that the user sees
    /// immediately.
    async fn failing(&self, _cx: &StepCx, _state: &mut S, _reason: &Failure) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    /// Committed with the end of the operation. [`RecordedView::read_again`] suffices for the records that the
    /// operation or its request has written.
    async fn ended(&self, _cx: &StepCx, _state: &S, _outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }
}

/// The conclusion of an operation that writes nothing when it fails or ends.
pub struct NoConclusion;

impl<S: Send + Sync> Conclusion<S> for NoConclusion {}

/// The failure that a tenant sees when an operation is refused.
pub fn refusal_fault() -> Failure {
    failure!(SignatureInvalid, "the operation was refused because its signature is not valid. Contact your operator")
}

/// Records the failure on the given subject, in the transaction that frees it from a refused operation. The operation
/// may be forged, so a handler must not destroy anything.
pub type RefusalHandler = fn(&Reader<'_>, &str, Wall, &mut Txn);

/// A workflow with the type of its state hidden.
pub struct Workflow {
    /// Its name, stored with each operation.
    pub kind: &'static str,
    /// Its version, stored with each operation.
    pub version: u32,
    /// The point of no return: the first step that is never undone; the number of steps if there is none.
    pub no_return: usize,
    pub(crate) steps: Vec<ListedStep>,
    pub(crate) conclusion: Box<dyn EncodedConclusion>,
    pub(crate) on_refusal: Option<RefusalHandler>,
}

impl Workflow {
    /// Sets the handler for refused operations of this kind.
    #[must_use]
    pub fn with_refusal_handler(self, handler: RefusalHandler) -> Workflow {
        Workflow { on_refusal: Some(handler), ..self }
    }

    /// Starts the list of a workflow's steps. Journals store a step's position, so the list is fixed for a version.
    pub fn builder<S>(kind: &'static str, version: u32) -> WorkflowBuilder<S> {
        WorkflowBuilder { kind, version, no_return: None, steps: Vec::new(), state: PhantomData }
    }

    /// The names of its steps, in their order.
    pub fn step_names(&self) -> Vec<&'static str> {
        self.steps.iter().map(|step| step.name).collect()
    }

    /// Whether the step at this position has an undo.
    pub fn has_undo(&self, step: usize) -> bool {
        self.steps.get(step).is_some_and(|step| step.has_undo)
    }
}

/// Lists the steps of a workflow whose state is `S`.
#[must_use]
pub struct WorkflowBuilder<S> {
    kind: &'static str,
    version: u32,
    no_return: Option<usize>,
    steps: Vec<ListedStep>,
    state: PhantomData<S>,
}

impl<S: Message + Default + 'static> WorkflowBuilder<S> {
    /// Appends a step that has nothing to undo.
    pub fn step<T: Step<S> + 'static>(mut self, step: T) -> Self {
        let body = Box::new(WithoutUndo(step, PhantomData));
        self.steps.push(ListedStep { name: T::NAME, effect: T::EFFECT, has_undo: false, body });
        self
    }

    /// Appends a step that has an undo.
    pub fn undoable<T: UndoableStep<S> + 'static>(mut self, step: T) -> Self {
        let body = Box::new(StateCodec(step, PhantomData));
        self.steps.push(ListedStep { name: T::NAME, effect: T::EFFECT, has_undo: true, body });
        self
    }

    /// Marks the point of no return: once the steps so far are done, the operation only goes forward.
    pub fn no_return(self) -> Self {
        WorkflowBuilder { no_return: Some(self.steps.len()), ..self }
    }

    /// The workflow.
    pub fn build(self, conclusion: impl Conclusion<S> + 'static) -> Workflow {
        let WorkflowBuilder { kind, version, no_return, steps, state } = self;
        let no_return = no_return.unwrap_or(steps.len());
        Workflow {
            kind,
            version,
            no_return,
            steps,
            conclusion: Box::new(StateCodec(conclusion, state)),
            on_refusal: None,
        }
    }
}

pub(crate) struct ListedStep {
    pub(crate) name: &'static str,
    pub(crate) effect: Effect,
    has_undo: bool,
    pub(crate) body: Box<dyn EncodedStep>,
}

/// A step with the state as bytes.
#[async_trait]
pub(crate) trait EncodedStep: Send + Sync {
    async fn run(&self, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError>;
    async fn undo(&self, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError>;
}

/// A conclusion with the state as bytes.
#[async_trait]
pub(crate) trait EncodedConclusion: Send + Sync {
    async fn failing(&self, cx: &StepCx, state: &mut Bytes, reason: &Failure) -> Result<Txn, StepError>;
    async fn ended(&self, cx: &StepCx, state: &Bytes, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError>;
}

/// Decodes and encodes the state `S` for an undoable step or a conclusion.
struct StateCodec<T, S>(T, PhantomData<S>);

/// The same for a step without undo.
struct WithoutUndo<T, S>(T, PhantomData<S>);

fn read<S: Message + Default>(state: &Bytes) -> Result<S, StepError> {
    S::decode(state.clone())
        .map_err(|error| StepError::Retry { reason: format!("damaged state: {error}").into(), unknown: true })
}

fn write<T>(result: T, typed: &impl Message, state: &mut Bytes) -> Result<T, StepError> {
    *state = typed.encode_to_vec().into();
    Ok(result)
}

#[async_trait]
impl<S: Message + Default, T: Step<S>> EncodedStep for WithoutUndo<T, S> {
    async fn run(&self, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError> {
        let mut typed: S = read(state)?;
        write(self.0.run(cx, &mut typed).await?, &typed, state)
    }

    async fn undo(&self, _cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError> {
        write(Advance::nothing(), &read::<S>(state)?, state)
    }
}

#[async_trait]
impl<S: Message + Default, T: UndoableStep<S>> EncodedStep for StateCodec<T, S> {
    async fn run(&self, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError> {
        let mut typed: S = read(state)?;
        write(self.0.run(cx, &mut typed).await?, &typed, state)
    }

    async fn undo(&self, cx: &StepCx, state: &mut Bytes) -> Result<Advance, StepError> {
        let mut typed: S = read(state)?;
        write(self.0.undo(cx, &mut typed).await?, &typed, state)
    }
}

#[async_trait]
impl<S: Message + Default, T: Conclusion<S>> EncodedConclusion for StateCodec<T, S> {
    async fn failing(&self, cx: &StepCx, state: &mut Bytes, reason: &Failure) -> Result<Txn, StepError> {
        let mut typed: S = read(state)?;
        write(self.0.failing(cx, &mut typed, reason).await?, &typed, state)
    }

    async fn ended(&self, cx: &StepCx, state: &Bytes, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        self.0.ended(cx, &read(state)?, outcome, times).await
    }
}
