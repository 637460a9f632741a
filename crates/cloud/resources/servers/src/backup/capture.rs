//! Fixes the moment of a server backup.
//!
//! The volumes' backups are started first, and wait. Then the guest is quiesced, each volume is captured on its own node,
//! and the guest is released: by the copy of its root disk, if that is a file. If the quiesce has held, the backups get their
//! captures; otherwise the attempt is repeated. If the operation ends without that, the backups fail by themselves.

use crate::fence::Fence;
use async_trait::async_trait;
use auth::UserId;
use coordinator::{Advance, Effect, OperationId, Step, StepCx, StepError, Workflow};
use dispatch::{Owners, VERSION};
use images::Image;
use node_spec::CaptureId;
use placement::Node;
use proto::agent::v1::Snapshot;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::ServerImageState;
use store::{Reader, Txn};
use telemetry::Cx;
use volumes::workflow::backup::{capture, set_capture};
use volumes::{VolumeError, VolumeRecord};
use world::ids::uuid::Uuid;

use super::adopt::AdoptDisks;
use super::quiesce::{QuiesceGuest, ReleaseGuest, StartAssembly};
use super::step::{COPIES_PER_TXN, Input, VolumeCopy, copy_name, is_busy, source, wait_for};
use crate::accept::limits::require_within_quota;

use crate::operation::BACKUP;
use crate::server::Server;
use crate::step::{self, Context};
use store::fields::uuid;

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(BACKUP, VERSION)
        .step(AddBackups)
        .undoable(QuiesceGuest(context.clone()))
        .step(CaptureDisks(context.clone()))
        .step(ReleaseGuest { context: context.clone(), repeat_from: Some(1) })
        .step(AssignCaptures)
        .build(StartAssembly)
}

/// The version of a backup whose local root disk is streamed as a volume.
pub(super) const STREAMS_ROOT: u32 = 2;

pub(super) fn streaming_workflow(context: &Context) -> Workflow {
    Workflow::builder(BACKUP, STREAMS_ROOT)
        .undoable(AdoptDisks(context.clone()))
        .step(AddBackups)
        .undoable(QuiesceGuest(context.clone()))
        .step(CaptureDisks(context.clone()))
        .step(ReleaseGuest { context: context.clone(), repeat_from: Some(2) })
        .step(AssignCaptures)
        .step(AwaitRoot)
        .build(StartAssembly)
}

/// Adds to `txn` the backup of one volume, which waits for the capture by `operation`.
pub(super) fn add_backup(
    (cx, owners): (&Cx, &Owners),
    reader: &Reader<'_>,
    txn: &mut Txn,
    (image, user, operation): (&Image, &UserId, OperationId),
    it: VolumeCopy,
) -> Result<(), VolumeError> {
    let found = reader.get::<VolumeRecord>(&it.volume)?;
    let (volume, revision) = found.ok_or_else(|| VolumeError::NotFound(it.volume.to_string()))?;
    let new = volumes::NewBackup {
        location: volumes::BackupLocation::default(),
        id: it.copy,
        user: user.clone(),
        name: copy_name(image, "backup"),
        description: None,
        metadata: <_>::default(),
        is_incremental: true,
        captured_by: Some(operation),
        server_backup: Some(image.id),
        is_automatic: image.is_automatic(),
    };
    volumes::add_backup(cx, reader, owners, txn, (&volume, revision), &new).map(drop)
}

/// The id of a volume's capture in the current attempt.
fn capture_id(state: &ServerImageState, it: VolumeCopy) -> Result<CaptureId, StepError> {
    let quiesce = uuid(&state.quiesce).map_err(StepError::fatal)?;
    Ok(CaptureId::from_uuid(Uuid::from_u128(quiesce.as_u128() ^ it.copy.as_uuid().as_u128())))
}

/// The volume that the current step handles next.
async fn find_next(cx: &StepCx, input: &Input, state: &ServerImageState) -> Result<Option<VolumeCopy>, StepError> {
    Ok(cx.view.read(|reader| input.list_existing(reader).get(state.handled as usize).copied()).await?)
}

/// One in each commit: the backups of all volumes can exceed a transaction.
struct AddBackups;

#[async_trait]
impl Step<ServerImageState> for AddBackups {
    const NAME: &'static str = "add volume backups";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        let Some(next) = find_next(cx, &input, state).await? else { return Ok(Advance::nothing()) };
        let user: UserId = input.stored.user.parse().map_err(StepError::undecodable)?;
        let added = cx.view.read(|reader| {
            let (mut txn, (image, _), owners) = (Txn::new(), input.queued_image(reader)?, Owners::of_step(cx, reader)?);
            add_backup((&cx.cx, &owners), reader, &mut txn, (&image, &user, cx.operation), next)
                .map_err(StepError::refused)?;
            require_within_quota(reader, &txn).map_err(StepError::refused)?;
            Ok::<_, StepError>(txn)
        });
        let txn = added.await??;
        state.handled += 1;
        Ok(Advance::Again(txn))
    }
}

/// Nothing to undo: a volume's backup deletes unused captures, and the root disk's image belongs to the attempt.
struct CaptureDisks(Context);

#[async_trait]
impl Step<ServerImageState> for CaptureDisks {
    const NAME: &'static str = "capture the disks";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        if let Some(next) = find_next(cx, &Input::of(cx)?, state).await? {
            let (volume, _) = cx.view.read(|reader| source(reader, next.volume)).await??;
            capture(&self.0.volumes(), cx, &volume, capture_id(state, next)?).await?;
            state.handled += 1;
            return Ok(Advance::Again(Txn::new()));
        }
        if !state.root_image.is_empty() {
            let (_, node) = step::placed_server(cx).await?;
            let upload = Action::Snapshot(Snapshot { image: state.root_image.clone() });
            step::send_unless_fenced(&self.0, cx, &node, upload).await?.done_or_fail(cx)?;
        }
        Ok(Advance::nothing())
    }
}

struct AssignCaptures;

#[async_trait]
impl Step<ServerImageState> for AssignCaptures {
    const NAME: &'static str = "assign captures to backups";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        // The previous step has counted all volumes. This one counts down.
        let end = (state.handled as usize).min(input.volumes.len());
        let start = end.saturating_sub(COPIES_PER_TXN);
        let assigned = cx.view.read(|reader| {
            let mut txn = Txn::new();
            input.queued_image(reader)?;
            for it in &input.volumes[start..end] {
                set_capture(reader, it.copy, capture_id(state, *it)?, &mut txn)?;
            }
            if start == 0 {
                input.copy_firmware_state(reader, &mut txn)?;
            }
            Ok::<_, StepError>(txn)
        });
        let txn = assigned.await??;
        state.handled = start as u32;
        Ok(if start == 0 { Advance::Done(txn) } else { Advance::Again(txn) })
    }
}

/// The server stays busy until its root disk is stored, because a rebuild, a migration or a shelve would end that backup.
struct AwaitRoot;

#[async_trait]
impl Step<ServerImageState> for AwaitRoot {
    const NAME: &'static str = "wait for the root disk";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        let Some(root) = input.root else { return Ok(Advance::nothing()) };
        let has_ended = |reader: &Reader<'_>| {
            let node = reader.get::<Server>(&input.server)?.and_then(|(server, _)| server.node).unwrap_or_default();
            // The backup waits for a lost node, which must not delay the server's evacuation.
            let is_member = reader.get::<Node>(&node)?.is_some_and(|(node, _)| !node.is_retired());
            let is_lost = !is_member || Fence::of(reader, &node)?.is_some();
            Ok((is_lost || !is_busy(reader, root.copy)).then_some(Advance::nothing()))
        };
        wait_for(cx, has_ended).await
    }
}
