//! The lookups and steps that the workflows on volumes share.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime};
use dispatch::Subject;
use images::{BlobRef, verify};
use node_spec::pool::capabilities;
use node_spec::{Failure, GuestId, VolumeId, failure};
use prost::Message;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::{Record, Revision, Txn};

use super::Context;
use crate::attachment::{Attachment, Phase};
use crate::message::{FailedAction, MessageId, UserMessage};
use crate::reach;
use crate::volume::VolumeRecord;
use store::fields::uuid;

/// A verification may take minutes, so it holds a command slot instead of a turn. All of them count as one node.
const VERIFIER: &str = "image service";

/// The subject of a command that does not relocate a volume: the guest that has it attached, or else the volume itself.
pub(super) async fn command_subject(
    context: &Context,
    cx: &StepCx,
    volume: &VolumeRecord,
) -> Result<Subject, StepError> {
    let found = cx.view.read(|reader| reader.get::<Attachment>(&volume.id)).await??;
    // A node that exports a volume handles it without a guest.
    let local = found.filter(|(attachment, _)| attachment.phase != Phase::Attaching && attachment.export.is_none());
    // A shelved server has no guest.
    let has_guest = |id: &GuestId| {
        let server = cx.view.peek(|reader| context.servers.find(reader, *id));
        server.is_ok_and(|server| server.is_none_or(|server| server.has_node))
    };
    let guest = local.map(|(attachment, _)| attachment.server).filter(has_guest);
    Ok(guest.map_or(Subject::Volume(volume.id), Subject::Guest))
}

/// The subject of a command that reads a volume. Some pools need no guest for that.
pub(super) async fn read_subject(context: &Context, cx: &StepCx, volume: &VolumeRecord) -> Result<Subject, StepError> {
    if volume.pool.as_deref().is_some_and(|pool| capabilities(pool).copies_without_guest) {
        return Ok(Subject::Volume(volume.id));
    }
    command_subject(context, cx, volume).await
}

/// Reassigns a detached pool volume to another node if its own is unreachable, or has lost its mount. A command that may
/// already have been sent stays with its node, unless `is_idempotent` allows several nodes to execute it. In a pool that
/// cannot fence, that node must also be removed from the cell: a late execution could change the data of a later attachment.
pub(super) async fn reassign_node(
    context: &Context,
    cx: &StepCx,
    (volume, revision): (&VolumeRecord, Revision),
    is_idempotent: bool,
) -> Result<Option<Advance>, StepError> {
    let other = find_substitute(context, cx, volume, is_idempotent).await?;
    Ok(other.map(|node| Advance::Again(save(&VolumeRecord { node: Some(node), ..volume.clone() }, revision))))
}

/// The node that [`reassign_node`] chooses.
pub(super) async fn find_substitute(
    context: &Context,
    cx: &StepCx,
    volume: &VolumeRecord,
    is_idempotent: bool,
) -> Result<Option<String>, StepError> {
    let (Some(pool), Some(node)) = (&volume.pool, &volume.node) else { return Ok(None) };
    let is_connected = context.sessions.target(node).is_some();
    if cx.maybe_sent && (!is_idempotent || (volume.needs_host_fence() && dispatch::is_member(cx, node).await?)) {
        return Ok(None);
    }
    let is_mounted = capabilities(pool).is_mounted;
    if is_connected && (!is_mounted || cx.view.read(|reader| reach::has_access(reader, node, pool)).await??) {
        return Ok(None);
    }
    let capable = cx.view.read(|reader| match reader.entry(&Attachment::key_of(&volume.id)) {
        Some(_) => Ok(Vec::new()),
        None => reach::nodes(reader, pool),
    });
    let connected = context.sessions.all();
    Ok(capable.await??.into_iter().find(|other| other != node && connected.contains(other)))
}

/// Erases the data of `volume`, unless it has none, or its host was removed.
pub(super) async fn erase_data(context: &Context, cx: &StepCx, volume: VolumeRecord) -> Result<Advance, StepError> {
    let Some(node) = volume.node else { return Ok(Advance::nothing()) };
    if volume.pool.is_none() && !dispatch::is_member(cx, &node).await? {
        return Ok(Advance::nothing());
    }
    let command = Action::Erase(wire::Erase { pool: volume.pool.unwrap_or_default() });
    dispatch::send(&context.sessions, cx, &node, volume.id, command).await?.done_or_retry()?;
    Ok(Advance::nothing())
}

/// Whether a replica of `blob` can be read, and has the right checksum.
pub async fn has_good_replica(cx: &StepCx, blob: BlobRef) -> Result<bool, StepError> {
    let _slot = cx.command_slot(VERIFIER).await;
    let replicas = verify::rpc::verify_blob(cx.peers.as_ref(), &cx.cx, blob, verify::UNLIMITED).await;
    // A verification leaves nothing to undo, regardless of the call's outcome.
    let replicas = replicas.map_err(|error| StepError::retry(error.reason))?;
    Ok(verify::has_good_replica(&replicas))
}

/// Ends a call step with a journal entry of its own. Otherwise the next call could have its effect, and after a crash this step
/// could run again and fail, as if nothing had followed it.
pub(super) async fn journalled(cx: &StepCx) -> Result<Advance, StepError> {
    let (volume, revision) = required_volume(cx).await?;
    Ok(Advance::Done(save(&volume, revision)))
}

/// Puts a volume in error instead of replacing its data. In a restored cell, the operation may have ended after the backup, and
/// the volume then has newer data.
pub fn abandon_refill(volume: VolumeRecord, revision: Revision) -> Txn {
    let reason = failure!(CloudRestored, "the cell was restored from a backup meanwhile");
    world::origin::announce_operation_failure(&reason);
    // An earlier fault may record that the data is lost.
    let fault = volume.fault.clone().or(Some(reason));
    save(&VolumeRecord { fault, ..volume }, revision)
}

/// A transaction that replaces the record at `revision`.
pub(super) fn save(volume: &VolumeRecord, revision: Revision) -> Txn {
    let mut txn = Txn::new();
    txn.replace(volume.key(), revision, volume.encode());
    txn
}

/// The volume that the operation is about.
pub fn subject(cx: &StepCx) -> Result<VolumeId, StepError> {
    cx.subject.parse().map_err(StepError::fatal)
}

/// The operation's input.
pub fn input(cx: &StepCx) -> Result<VolumeOperation, StepError> {
    VolumeOperation::decode(cx.input.clone()).map_err(StepError::fatal)
}

/// The volume, snapshot or backup that the operation reads.
pub(super) fn source(cx: &StepCx) -> Result<VolumeId, StepError> {
    uuid(&input(cx)?.source).map(VolumeId::from_uuid).map_err(StepError::fatal)
}

/// The server that the volume is attached to or detached from.
pub fn server(cx: &StepCx) -> Result<GuestId, StepError> {
    uuid(&input(cx)?.server).map(GuestId::from_uuid).map_err(StepError::fatal)
}

/// The volume's record; `None` if it was deleted with its server.
pub async fn volume(cx: &StepCx) -> Result<Option<(VolumeRecord, Revision)>, StepError> {
    let id = subject(cx)?;
    Ok(cx.view.read(|reader| reader.get::<VolumeRecord>(&id)).await??)
}

/// The same, but a missing record is an error.
pub async fn required_volume(cx: &StepCx) -> Result<(VolumeRecord, Revision), StepError> {
    volume(cx).await?.ok_or_else(|| StepError::refused(failure!(VolumeNotFound, "the volume no longer exists")))
}

/// Its attachment to this operation's server; `None` if it was deleted with the server.
pub async fn attachment(cx: &StepCx) -> Result<Option<(Attachment, Revision)>, StepError> {
    let (id, server) = (subject(cx)?, server(cx)?);
    let found = cx.view.read(|reader| reader.get::<Attachment>(&id)).await??;
    Ok(found.filter(|(attachment, _)| attachment.server == server))
}

/// A transaction that releases the volume's disk capacity.
pub(super) async fn release_claim(cx: &StepCx, volume: &VolumeRecord) -> Result<Txn, StepError> {
    let released = cx.view.read(|reader| {
        let mut txn = Txn::new();
        placement::claim::release(reader, volume.consumer(), &mut txn).map(|_| txn)
    });
    Ok(released.await??)
}

/// A last step without effect, whose commit journals the call before it.
pub(super) struct End;

#[async_trait]
impl<S: Send> Step<S> for End {
    const NAME: &'static str = "end";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, _cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// Makes the volume available for other operations again.
pub(super) struct ReleaseVolume;

#[async_trait]
impl<S: Send> Step<S> for ReleaseVolume {
    const NAME: &'static str = "release volume";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut S) -> Result<Advance, StepError> {
        // The volume may have been deleted with its server.
        let Some((volume, revision)) = volume(cx).await? else { return Ok(Advance::nothing()) };
        Ok(Advance::Done(save(&VolumeRecord { fault: None, ..volume }, revision)))
    }
}

/// A transaction that tells the project of the operation's volume that `action` failed. The message has the operation's id.
pub(super) async fn failure_message(cx: &StepCx, action: FailedAction, reason: &Failure) -> Result<Txn, StepError> {
    let id = subject(cx)?;
    let time = cx.cx.world().time();
    let now = time.estimate();
    let request_id = cx.cx.request().map(|request| request.to_string()).unwrap_or_default();
    let added = cx.view.read(|reader| {
        let mut txn = Txn::new();
        if let Some((volume, _)) = reader.get::<VolumeRecord>(&id)? {
            let message = UserMessage::new(MessageId::from_uuid(*cx.operation.as_uuid()), &volume, action, reason, now);
            UserMessage { request_id: request_id.clone(), ..message }.add(reader, &mut txn);
            crate::message::delete_expired(reader, time, &mut txn);
        }
        Ok::<_, StepError>(txn)
    });
    added.await?
}

/// Adds a user message about this action to the commit with which a conclusion ends a failed operation.
pub struct WithMessage<C>(pub FailedAction, pub C);

#[async_trait]
impl<S: Send + Sync, C: Conclusion<S>> Conclusion<S> for WithMessage<C> {
    async fn failing(&self, cx: &StepCx, state: &mut S, reason: &Failure) -> Result<Txn, StepError> {
        self.1.failing(cx, state, reason).await
    }

    async fn ended(&self, cx: &StepCx, state: &S, outcome: &Outcome, times: &[StepTime]) -> Result<Txn, StepError> {
        let mut txn = self.1.ended(cx, state, outcome, times).await?;
        if let Outcome::Failed(reason) = outcome {
            txn.merge(failure_message(cx, self.0, reason).await?);
        }
        Ok(txn)
    }
}

/// A conclusion that only notes a failure in the volume's record. The function gets the reason.
pub(super) struct OnFailure(pub(super) fn(&StepCx, VolumeRecord, Failure) -> VolumeRecord);

/// A failure leaves the volume's data unchanged, and is recorded as its fault.
pub(super) const RECORD_FAULT: OnFailure = OnFailure(|_, volume, why| VolumeRecord { fault: Some(why), ..volume });

#[async_trait]
impl<S: Send + Sync> Conclusion<S> for OnFailure {
    async fn ended(&self, cx: &StepCx, _state: &S, outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let (Outcome::Failed(reason), Some((volume, revision))) = (outcome, volume(cx).await?) else {
            return Ok(Txn::new());
        };
        Ok(save(&self.0(cx, volume, reason.clone()), revision))
    }
}
