//! Takes snapshots of all volumes of a server at one moment.
//!
//! Each snapshot has its own operation, which runs while this one holds the guest quiesced. A snapshot cannot be taken
//! again, so the operation fails if the quiesce has not held.

use async_trait::async_trait;
use auth::UserId;
use coordinator::{Advance, Effect, Step, StepCx, StepError, Workflow};
use dispatch::{Owners, VERSION};
use images::Image;
use proto::compute::state::v1::ServerImageState;
use store::{Reader, Record, Txn};
use volumes::{QuiescedSnapshot, VolumeId};

use super::adopt::AdoptDisks;
use super::quiesce::{QuiesceGuest, ReleaseGuest, StartAssembly};
use super::step::{Input, copy_name, is_busy, require_copied, source, wait_for};
use crate::accept::limits::require_within_quota;
use crate::operation::SNAPSHOT_VOLUMES;
use crate::operation::TAKE_SNAPSHOT;
use crate::server::Server;
use crate::step::Context;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(SNAPSHOT_VOLUMES, VERSION)
        .undoable(QuiesceGuest(context.clone()))
        .step(TakeSnapshots)
        .step(ReleaseGuest { context: context.clone(), repeat_from: None })
        .step(End)
        .build(StartAssembly)
}

/// The same for a server snapshot.
pub(super) fn server_workflow(context: &Context) -> Workflow {
    Workflow::builder(TAKE_SNAPSHOT, VERSION)
        .undoable(AdoptDisks(context.clone()))
        .undoable(QuiesceGuest(context.clone()))
        .step(TakeSnapshots)
        .step(ReleaseGuest { context: context.clone(), repeat_from: None })
        .step(CopyFirmwareState)
        .build(StartAssembly)
}

/// Its commit also journals the release of the guest.
struct CopyFirmwareState;

#[async_trait]
impl Step<ServerImageState> for CopyFirmwareState {
    const NAME: &'static str = "copy firmware state";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        let copied = cx.view.read(|reader| {
            let mut txn = Txn::new();
            input.copy_firmware_state(reader, &mut txn).map(|()| Advance::Done(txn))
        });
        copied.await?
    }
}

/// The snapshot of one volume in `image`.
pub(super) fn describe_snapshot<'a>(
    image: &Image,
    user: &'a UserId,
    id: VolumeId,
    is_server_snapshot: bool,
) -> QuiescedSnapshot<'a> {
    QuiescedSnapshot {
        id,
        name: copy_name(image, "snapshot"),
        user,
        server_snapshot: is_server_snapshot.then_some(image.id),
    }
}

/// One after the other. Nothing to undo: the assembly deletes the snapshots of a failed image.
struct TakeSnapshots;

#[async_trait]
impl Step<ServerImageState> for TakeSnapshots {
    const NAME: &'static str = "take volume snapshots";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let (input, handled) = (Input::of(cx)?, state.handled as usize);
        if let Some(previous) = handled.checked_sub(1).and_then(|previous| input.volumes.get(previous)) {
            let copied = |reader: &Reader<'_>| {
                (!is_busy(reader, previous.copy)).then(|| require_copied(reader, *previous).map(drop)).transpose()
            };
            wait_for(cx, copied).await?;
        }
        let Some(next) = input.volumes.get(handled) else { return Ok(Advance::nothing()) };
        let user: UserId = input.stored.user.parse().map_err(StepError::undecodable)?;
        let added = cx.view.read(|reader| {
            let (mut txn, (image, _), owners) = (Txn::new(), input.queued_image(reader)?, Owners::of_step(cx, reader)?);
            let (volume, revision) = source(reader, next.volume)?;
            let snapshot = describe_snapshot(&image, &user, next.copy, input.stored.is_server_snapshot);
            volumes::add_quiesced_snapshot(&cx.cx, reader, &owners, &mut txn, (&volume, revision), snapshot)
                .map_err(StepError::refused)?;
            require_within_quota(reader, &txn).map_err(StepError::refused)?;
            // Written, so that a concurrent deletion of the server sees the snapshot.
            if let Some((server, revision)) = reader.get::<Server>(&input.server)? {
                txn.replace(server.key(), revision, server.encode());
            }
            Ok::<_, StepError>(txn)
        });
        let txn = added.await??;
        state.handled += 1;
        Ok(Advance::Again(txn))
    }
}

/// A last step without effect, whose commit journals the release.
struct End;

#[async_trait]
impl Step<ServerImageState> for End {
    const NAME: &'static str = "end";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, _cx: &StepCx, _state: &mut ServerImageState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}
