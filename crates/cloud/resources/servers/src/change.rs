//! Rebuilds, rescues, suspends or resumes a server, or confirms its resize: one command to its node, one record of the
//! result.
//!
//! `Change` (call): the command. `RollBack` (call): restores the guest's previous configuration if the change failed, and
//! puts the local disks that a rebuild has replaced into the recycle bin.
//! `RecordState` (store). The server goes into error only if the rollback fails too, as after a rebuild that had
//! already replaced the disk. A failed unrescue leaves it rescued.

pub(crate) mod accept;
mod replaced_volumes;
pub(crate) mod restore;
pub(crate) mod restore_request;
pub(crate) mod shelve;

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::{CommandOutcome, VERSION};
use node_spec::message::encode_guest;
use node_spec::{Failure, failure};
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{DiskChange, GuestState, Reconfigure, Start, Suspend};
use proto::compute::state::v1::{ServerOperation, ServerOperationState};
use store::{Reader, Record, Txn};
use volumes::{Origin, VolumeRecord, qos};

use crate::change::accept::root_volume;
use crate::migration::{Migration, MigrationStage};
use crate::operation::{CHANGE, CHANGE_RETAINING_ROOT};
use crate::power::ActionConclusion;
use crate::recycle::replaced::ReplacedDisks;
use crate::server::{Content, Fault, Server, State, Task};
use crate::step::{self, Context};

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(CHANGE, VERSION)
        .step(Change(context.clone()))
        .no_return()
        .step(RollBack(context.clone()))
        .step(RecordState)
        .build(ChangeConclusion)
}

/// The rebuild of a server whose root volume enters the recycle bin.
pub(crate) fn retaining_workflow(context: &Context) -> Workflow {
    Workflow::builder(CHANGE, CHANGE_RETAINING_ROOT)
        .undoable(shelve::Stop(context.clone()))
        .step(restore::Confirm)
        .undoable(replaced_volumes::RetainRootVolume(context.clone()))
        .step(Change(context.clone()))
        .no_return()
        .step(RollBack(context.clone()))
        .step(RecordState)
        .build(RetainingConclusion)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeKind {
    Rebuild,
    Rescue,
    Unrescue,
    Suspend,
    Resume,
    Confirm,
}

impl ChangeKind {
    fn of(input: &ServerOperation) -> Result<ChangeKind, StepError> {
        Ok(match input.action.as_str() {
            "rebuild" => ChangeKind::Rebuild,
            "rescue" => ChangeKind::Rescue,
            "unrescue" => ChangeKind::Unrescue,
            "suspend" => ChangeKind::Suspend,
            "resume" => ChangeKind::Resume,
            "confirmResize" => ChangeKind::Confirm,
            other => {
                return Err(StepError::refused(failure!(
                    HostNeedsUpgrade,
                    "this release does not know the action {other}"
                )));
            }
        })
    }

    /// The server's record after the change.
    fn next(self, server: &Server, input: &ServerOperation) -> Server {
        let content = input.content.clone().map(Content::from_stored);
        match (self, content) {
            (ChangeKind::Rebuild, Some(Content { traits, hardware, .. })) if server.boots_from_volume() => {
                Server { content: Content { traits, hardware, ..server.content.clone() }, ..server.clone() }
            }
            (ChangeKind::Rebuild, Some(content)) => Server { content, ..server.clone() },
            (ChangeKind::Rescue, Some(image)) => {
                let state = State::Rescued { image: Box::new(image), is_off: server.state.is_off() };
                Server { state, ..server.clone() }
            }
            (ChangeKind::Unrescue | ChangeKind::Confirm, _) => {
                Server { state: server.state.to_ordinary(), ..server.clone() }
            }
            (ChangeKind::Rebuild | ChangeKind::Rescue | ChangeKind::Suspend | ChangeKind::Resume, _) => server.clone(),
        }
    }
}

/// The record of a server's boot volume after a rebuild with another image.
fn new_root(reader: &Reader<'_>, server: &Server, input: &ServerOperation) -> Result<Option<VolumeRecord>, StepError> {
    let Some(content) = input.content.clone().map(Content::from_stored) else { return Ok(None) };
    let Content { image, sha256, format, packed, is_streamed, size_bytes, virtual_bytes, .. } = content;
    let origin = Origin {
        image,
        sha256,
        format,
        packed,
        size_bytes,
        virtual_bytes,
        is_streamed,
        image_metadata: input.properties.clone(),
    };
    let root = root_volume(reader, server).map_err(StepError::refused)?;
    // A root disk in a pool is as large as its image if the flavor has no disk size.
    let needed = if server.content.is_in_pool { virtual_bytes.div_ceil(1 << 30) } else { 0 };
    Ok(root.map(|root| VolumeRecord {
        gib: root.gib.max(needed),
        image: Some(origin),
        properties: None,
        ..root.without_pending_snapshot()
    }))
}

/// Nothing to undo: only a deletion of the server aborts it, and the node executes that command after this one.
struct Change(Context);

#[async_trait]
impl Step<ServerOperationState> for Change {
    const NAME: &'static str = "change guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let ((server, node), input) = (step::placed_server(cx).await?, step::input(cx)?);
        let kind = ChangeKind::of(&input)?;
        let retain_as = encode_guest(ReplacedDisks::of_operation(cx, &server)?.map(|disks| disks.id.guest()));
        let (next, restart) = (
            kind.next(&server, &input),
            Reconfigure { starts: true, grace_ms: step::grace_ms(&server), retain_as, ..Reconfigure::default() },
        );
        let send = async |action| step::send_unless_fenced(&self.0, cx, &node, action).await;
        let reconfigure =
            async |options| step::reconfigure(&self.0, cx, &node, (&next, &input.admin_password), options).await;
        let outcome = match kind {
            // The node may have newer data, which the rebuild was not meant to discard.
            ChangeKind::Rebuild if cx.restored => {
                return Err(StepError::refused(failure!(
                    CloudRestored,
                    "the cell was restored from a backup meanwhile"
                )));
            }
            ChangeKind::Rebuild if input.content.is_some() => {
                let root = cx.view.read(|reader| {
                    let Some(root) = new_root(reader, &server, &input)? else { return Ok(None) };
                    let by = (true, volumes::attachment::epoch(reader, root.id));
                    let mut disk = volumes::node::disk(&root, qos::limits_of(reader, &root)?, true, by);
                    disk.bus = reader.get::<volumes::Attachment>(&root.id)?.map(|(it, _)| it.bus).unwrap_or_default();
                    disk.encryption.iter_mut().for_each(|options| options.encrypts_source = true);
                    Ok::<_, StepError>(Some((&disk).into()))
                });
                // Its own disk is left as by a deletion, but writes to volumes need a graceful shutdown.
                let attached = cx.view.read(|reader| step::attached(reader, server.id)).await??;
                let has_volumes = attached.len() > usize::from(server.content.is_in_pool);
                let grace_ms = if has_volumes { restart.grace_ms } else { 0 };
                let disk = DiskChange::Rebuild.into();
                reconfigure(Reconfigure { disk, root: root.await??, starts: input.runs, grace_ms, ..restart }).await?
            }
            ChangeKind::Rebuild => {
                let has_local_disks = !server.flavor.local_disks.is_empty();
                let disk = if has_local_disks { DiskChange::RecreateLocal } else { DiskChange::Unspecified };
                reconfigure(Reconfigure { disk: disk.into(), starts: input.runs, ..restart }).await?
            }
            ChangeKind::Rescue | ChangeKind::Unrescue => {
                step::unless_fenced(cx, &node, reconfigure(restart).await?).await?
            }
            ChangeKind::Suspend => send(Action::Suspend(Suspend {})).await?,
            ChangeKind::Resume => send(Action::Start(Start {})).await?,
            ChangeKind::Confirm => send(Action::Migration((&node_spec::MigrationStep::Confirm).into())).await?,
        };
        match outcome {
            CommandOutcome::Refused(reason)
                if matches!(kind, ChangeKind::Rebuild | ChangeKind::Rescue | ChangeKind::Unrescue) =>
            {
                // The response to an earlier stop would hide a rollback that fails.
                state.guest_state = GuestState::Unspecified as u32;
                (state.last_error, state.last_cause) = reason.into_fields()
            }
            CommandOutcome::Done(_) | CommandOutcome::Refused(_) | CommandOutcome::Unreachable(_) => {
                step::record_response(state, &outcome.done_or_fail(cx)?)
            }
        }
        Ok(Advance::nothing())
    }
}

struct RollBack(Context);

#[async_trait]
impl Step<ServerOperationState> for RollBack {
    const NAME: &'static str = "roll back guest";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if state.last_error.is_empty() && step::input(cx)?.retention_seconds == 0 {
            return Ok(Advance::nothing());
        }
        let (server, node) = step::placed_server(cx).await?;
        if !state.last_error.is_empty() {
            let options = Reconfigure { starts: step::input(cx)?.runs, ..Reconfigure::default() };
            let outcome = step::reconfigure(&self.0, cx, &node, (&server, ""), options).await?;
            if let Ok(response) = step::unless_fenced(cx, &node, outcome).await?.answered()? {
                step::record_response(state, &response);
            }
        }
        // A rebuild can also fail after it has replaced the disks.
        let Some(disks) = ReplacedDisks::of_operation(cx, &server)? else { return Ok(Advance::nothing()) };
        Ok(Advance::Done(disks.record(&self.0, cx, &node).await?))
    }
}

struct RecordState;

#[async_trait]
impl Step<ServerOperationState> for RecordState {
    const NAME: &'static str = "record guest state";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (id, input, now) = (step::subject(cx)?, step::input(cx)?, cx.cx.world().wall());
        let (kind, is_done) = (ChangeKind::of(&input)?, state.last_error.is_empty());
        let guest_state = state.guest_state.cast_signed();
        let recorded = cx.view.read(|reader| {
            let resize = Migration::open(reader, id)?.filter(|_| kind == ChangeKind::Confirm);
            if let Some((resize, revision)) = resize.as_ref().filter(|(it, _)| it.stale_copy.is_none())
                && let Some(txn) = resize.release_batch(reader, *revision)?
            {
                return Ok(Advance::Again(txn));
            }
            let mut txn = Txn::new();
            let (mut server, revision) = reader
                .get::<Server>(&id)?
                .ok_or_else(|| StepError::fatal(failure!(ServerNotFound, "the server no longer exists")))?;
            if is_done {
                if let Some(root) = new_root(reader, &server, &input)?.filter(|_| kind == ChangeKind::Rebuild) {
                    let seen_revision = reader.entry(&root.key()).map(|entry| entry.modified).unwrap_or_default();
                    txn.replace(root.key(), seen_revision, root.encode());
                }
                server = kind.next(&server, &input);
            }
            step::apply_guest_state(&mut server, guest_state, state.run);
            // A start after an error would boot the rescue disk that the node may still have, and show the server as active.
            if guest_state == GuestState::Unspecified as i32 && kind != ChangeKind::Unrescue {
                server.state = State::Error(Some(Fault::internal(step::last_error(state).unwrap_or_default(), now)));
            } else if kind == ChangeKind::Suspend {
                server.state = State::Suspended;
            }
            if let Some((resize, seen_revision)) = resize {
                let confirmed = Migration { stage: MigrationStage::Confirmed, ..resize };
                confirmed.write(reader, (seen_revision, now), &mut txn)?;
            }
            (server.task, server.updated) = (server.task.filter(|task| *task == Task::Deleting), now);
            txn.replace(server.key(), revision, server.encode());
            Ok(Advance::Done(txn))
        });
        recorded.await?
    }
}

/// The entry of the local disks that a failing rebuild may have replaced.
async fn retain_unconfirmed(cx: &StepCx) -> Result<Txn, StepError> {
    // A deletion or a timeout ends a rebuild without its node's response.
    if cx.maybe_sent
        && step::input(cx)?.retention_seconds > 0
        && let Some((server, _)) = step::server(cx).await?
        && let Some(disks) = ReplacedDisks::of_operation(cx, &server)?
    {
        return cx.view.read(|reader| disks.record_unconfirmed(cx, reader)).await?;
    }
    Ok(Txn::new())
}

struct ChangeConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for ChangeConclusion {
    async fn failing(&self, cx: &StepCx, state: &mut ServerOperationState, reason: &Failure) -> Result<Txn, StepError> {
        let mut txn = ActionConclusion.failing(cx, state, reason).await?;
        txn.merge(retain_unconfirmed(cx).await?);
        Ok(txn)
    }

    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let failed = step::last_error(state).map(Outcome::Failed);
        step::finish_action(cx, failed.as_ref().unwrap_or(outcome), times).await
    }
}

struct RetainingConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for RetainingConclusion {
    async fn failing(&self, cx: &StepCx, state: &mut ServerOperationState, _: &Failure) -> Result<Txn, StepError> {
        // The rebuild itself follows the copy.
        if state.retained_volumes == 0 { Ok(Txn::new()) } else { retain_unconfirmed(cx).await }
    }

    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        match outcome {
            Outcome::Succeeded => ChangeConclusion.ended(cx, state, outcome, times).await,
            // The undo of the stop has started the guest again.
            Outcome::Failed(_) => shelve::ShelveConclusion.ended(cx, state, outcome, times).await,
        }
    }
}
