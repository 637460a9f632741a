//! Performs a recorded transition again, with the same code and the recorded inputs.
//!
//! Every input is either ready at once or never, so a replay needs no runtime and takes no time.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use names::Directory;
use node_spec::Failure;
use pki::Identity;
use prost::Message;
use proto::recording::v1 as recorded;
use proto::work::state::v1 as stored;
use recording::{Tape, offline};
use store::{CompleteView, Index, Record, Revision};
use telemetry::Ring;
use tokio::sync::Notify;
use world::Mono;

use super::transition::{Machine, trace_of};
use super::{Coordinator, Options};
use crate::progress::{NextStep, Progress};
use crate::queue::Participant;
use crate::record::Operation;
use crate::workflow::Workflow;

/// How often a transition is polled before it counts as waiting for an input that the recording lacks.
const POLLS_MAX: usize = 16;
/// The most journal entries that their keys allow.
const ENTRIES_MAX: u32 = 1_000_000;

/// A coordinator without a store, peers or keys.
pub struct Replayer {
    coordinator: Arc<Coordinator>,
    indexes: Vec<Index>,
}

impl Replayer {
    /// A replayer of `workflows`, whose steps use `indexes`.
    pub fn new(workflows: Vec<Workflow>, indexes: Vec<Index>) -> Replayer {
        let world = offline::world();
        let view = CompleteView::detached(&world, indexes.clone());
        let identity: Identity = "spiffe://replay/coordinator/replay".parse().expect("this is a valid identity");
        let signatures = signing::simulated::signatures(&world, identity);
        let options =
            Options { owner: "replay".to_owned(), concurrent: 1024, signatures, recorder: None, foreground: None };
        let ring = Ring::new(&world, "replay");
        let coordinator = Coordinator::new(&view, &ring, &offline::peers(), &Directory::new(), workflows, options);
        Replayer { coordinator, indexes }
    }

    /// The workflow of a recording.
    ///
    /// # Errors
    /// If the recording is damaged, or this release lacks the workflow.
    pub fn workflow(&self, recording: &recorded::Recording) -> Result<&Workflow, String> {
        self.load(recording).map(|(_, workflow)| workflow)
    }

    /// Performs a transition of `recording`, and returns its events. It has no position after it if it waits for an input that
    /// the recording lacks.
    ///
    /// # Errors
    /// As [`Replayer::workflow`].
    pub fn replay(
        &self,
        recording: &recorded::Recording,
        transition: &recorded::Transition,
    ) -> Result<recorded::Transition, String> {
        let (operation, workflow) = self.load(recording)?;
        let before = transition.before.clone().unwrap_or_default();
        let (changed, participant) = (Notify::new(), Participant::new(&self.coordinator.queues));
        participant.classify(&operation);
        let mut machine = Machine {
            coordinator: &self.coordinator,
            workflow,
            changed: &changed,
            signature: None,
            read_after: None,
            revision: Revision::from_u64(before.revision),
            created: Revision::from_u64(before.created),
            progress: Progress::from_recorded(workflow.steps.len(), &before).restored(operation.restores),
            ahead: before.ahead_step.map(|step| (step as usize, before.ahead_state.clone())),
            maybe_sent: before.maybe_sent,
            current_step: None,
            unreachable_since: None,
            give_up_at: Mono::from_nanos(before.give_up_ns),
            failures: before.failures,
            times: Vec::new(),
            participant: &participant,
            has_journalled_failure: false,
            key: operation.key(),
            trace: trace_of(&self.coordinator, &operation),
            operation: Operation {
                abort: before.abort.clone().map(|text| Failure::from_fields(text, before.abort_cause.clone())),
                ..operation
            },
        };
        let is_unknown_step = match machine.next() {
            NextStep::Run(step) | NextStep::Undo(step) => step >= workflow.steps.len(),
            NextStep::Succeed | NextStep::Fail(_) => false,
        };
        if is_unknown_step || before.entries >= ENTRIES_MAX {
            return Err(format!("transition {} is at a position that the workflow does not have", transition.number));
        }
        let tape = Tape::replaying(transition, &self.indexes);
        let has_ended = {
            let mut running = pin!(Tape::scope(Some(Arc::clone(&tape)), machine.transition()));
            let mut context = Context::from_waker(Waker::noop());
            let mut poll = || (0..POLLS_MAX).any(|_| running.as_mut().poll(&mut context).is_ready());
            poll()
                || (tape.was_interrupted() && {
                    changed.notify_one();
                    poll()
                })
        };
        Ok(recorded::Transition { after: has_ended.then(|| machine.position()), ..tape.snapshot() })
    }

    fn load(&self, recording: &recorded::Recording) -> Result<(Operation, &Workflow), String> {
        let stored = stored::Operation::decode(recording.operation.clone()).map_err(|error| error.to_string());
        let operation = stored.and_then(Operation::from_stored);
        let operation = operation.map_err(|error| format!("the record of the operation is damaged: {error}"))?;
        let workflow = self.coordinator.workflow(&operation).ok_or_else(|| {
            format!(
                "this release lacks version {} of the workflow {:?}. Use the release that made the recording",
                operation.version, operation.kind
            )
        })?;
        Ok((operation, workflow))
    }
}
