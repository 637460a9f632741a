//! Puts the data that a rebuild or a rollback replaces in volumes into the recycle bin, as deleted volumes with new ids.
//!
//! The request decides which volumes are retained, so that every copy that a node makes gets its entry. As for a deletion,
//! data that is lost or does not fit is no reason to refuse the request.

use std::time::Duration;

use async_trait::async_trait;
use coordinator::{Advance, Effect, StepCx, StepError, UndoableStep};
use dispatch::CommandOutcome;
use node_spec::{Failure, FailureCode, failure};
use proto::agent::v1::{Erase, perform_request::Action};
use proto::compute::state::v1::{ReplacedVolume, ServerOperation, ServerOperationState};
use proto::release::Format;
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::workflow::replaced::{describe_copy, send_copy};
use volumes::{VolumeId, VolumeRecord, deleted};
use world::World;

use crate::recycle::retention::Retention;
use crate::server::Server;
use crate::step::{self, Context, disks};
use store::fields::{bytes, uuid};

/// Leaves space for the suffix within the API's 255 characters.
const NAME_CHARS_MAX: usize = 230;
const REFUSAL_BACKOFF: Duration = Duration::from_secs(20);
/// How long a restore repeats a copy that its node refuses.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(600);

/// Adds to the otherwise complete `input` of a rebuild or a rollback the volumes that the bin admits.
pub(super) fn plan(
    world: &World,
    reader: &Reader<'_>,
    server: &Server,
    input: &mut ServerOperation,
) -> Result<(), DecodeError> {
    if !store_format::mark::has_format(reader, Format::V5) {
        return Ok(());
    }
    let replaces_root = input.image.is_empty() && input.content.is_some();
    for (attachment, _) in step::attached(reader, server.id)? {
        let id = bytes(attachment.volume.as_uuid());
        let is_in_backup = input.volumes.iter().filter_map(|it| it.attachment.as_ref()).any(|it| it.volume == id);
        if (is_in_backup || (replaces_root && attachment.is_root))
            && let Some((volume, _)) = reader.get::<VolumeRecord>(&attachment.volume)?
            // The server loses that volume itself.
            && !volume.is_local_server_disk()
            // Such a volume has no data that the rollback would replace.
            && volume.awaited_snapshot().is_none()
            && deleted::is_restorable(reader, &volume)
            && let Some(mut entry) = recycle_bin::new_entry(world, reader, deleted::describe(&volume))
        {
            deleted::save(reader, &mut entry, &volume)?;
            if recycle_bin::admits(reader, &entry) {
                let retention_seconds = entry.retention.as_secs();
                let copy = bytes(VolumeId::random(world).as_uuid());
                input.replaced_volumes.push(ReplacedVolume { volume: id, copy, retention_seconds });
            }
        }
    }
    Ok(())
}

/// The copy that an operation makes next.
struct PendingCopy {
    original: VolumeRecord,
    revision: Revision,
    copy: VolumeRecord,
    retention_seconds: u64,
}

impl PendingCopy {
    /// Skips the volumes that no longer have data.
    async fn find(
        context: &Context,
        cx: &StepCx,
        state: &mut ServerOperationState,
    ) -> Result<Option<PendingCopy>, StepError> {
        let input = step::input(cx)?;
        let action = if input.image.is_empty() { "rebuild" } else { "rollback" };
        while let Some(replaced) = input.replaced_volumes.get(state.retained_volumes as usize) {
            let id = VolumeId::from_uuid(uuid(&replaced.volume).map_err(StepError::fatal)?);
            let copy_id = VolumeId::from_uuid(uuid(&replaced.copy).map_err(StepError::fatal)?);
            if let Some((original, revision)) = disks::read_idle(cx, id).await?
                && let Some(node) = disks::find_data_node(context, cx, &original).await?
            {
                let (server, _) = step::required_server(cx).await?;
                let name = if original.is_server_disk() || original.name.is_empty() {
                    format!("{}-volume", server.name)
                } else {
                    original.name.clone()
                };
                let name = format!("{name:.NAME_CHARS_MAX$}-before-{action}");
                let copy = VolumeRecord { node: Some(node), ..describe_copy(&original, copy_id, name) };
                return Ok(Some(PendingCopy {
                    original,
                    revision,
                    copy,
                    retention_seconds: replaced.retention_seconds,
                }));
            }
            state.retained_volumes += 1;
        }
        Ok(None)
    }

    async fn send(&self, context: &Context, cx: &StepCx) -> Result<CommandOutcome, StepError> {
        send_copy(&context.volumes(), cx, &self.original, &self.copy).await
    }

    /// The commit of its entry.
    async fn record(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let recorded = cx.view.read(|reader| {
            let retention = Retention::new(cx, reader, step::subject(cx)?, self.retention_seconds);
            let retention = retention.ok_or_else(|| StepError::fatal("the replaced volumes have no retention"))?;
            let mut entry = retention.create_entry(reader, deleted::describe(&self.copy));
            entry.set_cause(deleted::DeletionCause::Replacement);
            // After the backup from which the cell was restored, an undo may have put the copy in use.
            entry.is_pinned = cx.restored;
            deleted::save(reader, &mut entry, &self.copy)?;
            let mut txn = Txn::new();
            // A rotation of the secrets key may have rewritten the volume's key.
            txn.unchanged(self.original.key(), self.revision).create(entry.key(), entry.encode());
            Ok::<_, StepError>(txn)
        });
        let txn = recorded.await??;
        state.retained_volumes += 1;
        Ok(Advance::Again(txn))
    }

    fn skip(&self, state: &mut ServerOperationState, reason: &Failure) -> Advance {
        tracing::warn!(volume = %self.original.id, %reason, "the replaced data of a volume is not retained");
        state.retained_volumes += 1;
        Advance::Again(Txn::new())
    }
}

/// Whether a copy has failed because the data is damaged, or its storage is full. Replacing the data may repair both.
fn is_unretainable(reason: &Failure) -> bool {
    matches!(reason.code(), FailureCode::DataMissing | FailureCode::NoSpace)
}

/// Retains the next volume of a restore, which can no longer fail. Returns `None` if none is left.
pub(super) async fn retain_next(
    context: &Context,
    cx: &StepCx,
    state: &mut ServerOperationState,
) -> Result<Option<Advance>, StepError> {
    let Some(pending) = PendingCopy::find(context, cx, state).await? else { return Ok(None) };
    Ok(Some(match pending.send(context, cx).await?.answered()? {
        Ok(_) => pending.record(cx, state).await?,
        Err(reason) if is_unretainable(&reason) || cx.time_in_step() > REFUSAL_TIMEOUT => pending.skip(state, &reason),
        Err(_) => {
            // A node stores its refusals: only the command after another journal entry gets another response.
            cx.cx.world().sleep(REFUSAL_BACKOFF).await;
            Advance::Again(Txn::new())
        }
    }))
}

/// Retains the root volume of a stopped guest before its rebuild. The entry stays if the rebuild then fails.
pub(super) struct RetainRootVolume(pub(super) Context);

#[async_trait]
impl UndoableStep<ServerOperationState> for RetainRootVolume {
    const NAME: &'static str = "retain root volume";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if cx.restored {
            return Err(StepError::refused(failure!(CloudRestored, "the cell was restored from a backup meanwhile")));
        }
        let Some(pending) = PendingCopy::find(&self.0, cx, state).await? else { return Ok(Advance::nothing()) };
        let outcome = pending.send(&self.0, cx).await?;
        if let CommandOutcome::Refused(reason) = &outcome
            && is_unretainable(reason)
        {
            return Ok(pending.skip(state, reason));
        }
        outcome.done_or_fail(cx)?;
        pending.record(cx, state).await
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        // In a restored cell, the copy may be in use.
        if !cx.restored
            && let Some(PendingCopy { copy, .. }) = PendingCopy::find(&self.0, cx, state).await?
        {
            let erase = Action::Erase(Erase { pool: copy.pool.unwrap_or_default() });
            dispatch::send(&self.0.sessions, cx, &copy.node.unwrap_or_default(), copy.id, erase)
                .await?
                .done_or_retry()?;
        }
        Ok(Advance::nothing())
    }
}
