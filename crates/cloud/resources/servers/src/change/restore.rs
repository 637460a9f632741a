//! Rolls all disks of a server, and its firmware state, back to one of its backups or snapshots.
//!
//! After the backup is verified, the server leaves its host as in a shelve, and its records are reset to the backup. It is
//! then an ordinary shelved server, which the operation [`PLACE`] unshelves. So a failure from there on loses nothing.
//!
//! A server that its host has lost takes the same path without a backup: with a new root disk for a rebuild, and with its
//! volumes for a hard reboot.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::{OperationRequest, VERSION};
use images::{Image, ImageId, needed, packs};
use node_spec::{Failure, FailureCode, failure};
use prost::Message;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::compute::state::v1::PlannedMigration;
use proto::compute::state::v1::{MigrateOperation, ServerOperation, ServerOperationState};
use store::{Reader, Record, Txn};
use volumes::server_backup::reset_to_backup;
use volumes::workflow::step::{abandon_refill, has_good_replica};
use volumes::{VolumeId, VolumeRecord};

use super::{replaced_volumes, shelve};
use crate::backup_manifest::BackupManifest;
use crate::firmware_state;
use crate::migration::Migration;
use crate::operation::{PLACE, RESTORE};
use crate::own_disks;
use crate::server::{Content, Server, Task};
use crate::step::{self, Context};
use store::fields::{bytes, uuid};

/// The blobs that are verified between two journal entries.
const VERIFY_BATCH: u32 = 64;

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(RESTORE, VERSION)
        .step(Verify(context.clone()))
        .undoable(shelve::Stop(context.clone()))
        .step(Confirm)
        .no_return()
        .step(shelve::Destroy(context.clone()))
        .step(ConfirmResize)
        .step(shelve::Release)
        .step(ResetVolumes(context.clone()))
        .step(DetachLostVolumes)
        .step(ResetServer)
        .build(StartPlacement)
}

/// Whether the server of a backup is being restored from it.
pub(crate) fn is_reading(reader: &Reader<'_>, manifest: &BackupManifest) -> bool {
    let running =
        coordinator::record::running(reader, &manifest.server.to_string()).filter(|(it, _)| it.kind == RESTORE);
    let input = running.and_then(|(operation, _)| ServerOperation::decode(operation.input).ok());
    input.is_some_and(|input| input.image == bytes(manifest.image.as_uuid()))
}

fn image_id(cx: &StepCx) -> Result<ImageId, StepError> {
    uuid(&step::input(cx)?.image).map(ImageId::from_uuid).map_err(StepError::fatal)
}

fn content_missing() -> StepError {
    StepError::refused(failure!(BackupContentMissing, "the content of the backup is missing, damaged or unreachable"))
}

fn read_backup(reader: &Reader<'_>, id: VolumeId) -> Result<VolumeRecord, StepError> {
    Ok(reader.get::<VolumeRecord>(&id)?.ok_or_else(content_missing)?.0)
}

struct Verify(Context);

#[async_trait]
impl Step<ServerOperationState> for Verify {
    const NAME: &'static str = "verify the backup";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let volumes = step::backup_volumes(cx)?;
        let position = state.verified_disks as usize;
        if position > volumes.len() || step::input(cx)?.image.is_empty() {
            return Ok(Advance::nothing());
        }
        if let Some(volume) = volumes.get(position)
            && let Some(begun) = Box::pin(fetch_snapshot(&self.0, cx, volume.backup)).await?
        {
            return Ok(Advance::Again(begun));
        }
        let blobs = cx.view.read(|reader| {
            // The root disk follows the volumes.
            let image = match volumes.get(position) {
                Some(volume) => read_backup(reader, volume.backup)?.backing_image().map(str::to_owned),
                None => Some(image_id(cx)?.to_string()),
            };
            let Some(image) = image else { return Ok(Vec::new()) };
            let (image, _) = reader.get_by_text::<Image>(&image)?.ok_or_else(content_missing)?;
            Ok::<_, StepError>(packs::blobs(reader, &image))
        });
        let blobs = blobs.await??;
        for blob in blobs.iter().skip(state.verified_blobs as usize).take(VERIFY_BATCH as usize) {
            if !has_good_replica(cx, *blob).await? {
                return Err(content_missing());
            }
        }
        state.verified_blobs += VERIFY_BATCH;
        if state.verified_blobs as usize >= blobs.len() {
            state.verified_disks += 1;
            state.verified_blobs = 0;
        }
        Ok(Advance::Again(Txn::new()))
    }
}

/// Brings a snapshot from the disk of another host to that of the server. Returns the commit that begins its migration.
async fn fetch_snapshot(context: &Context, cx: &StepCx, id: VolumeId) -> Result<Option<Txn>, StepError> {
    let (server, _) = step::required_server(cx).await?;
    // A lost server is placed on the host of its snapshot instead.
    let Some(node) = server.node.as_ref().filter(|_| !server.is_lost()) else { return Ok(None) };
    let begin = |reader: &Reader<'_>| {
        let (snapshot, revision) = reader.get::<VolumeRecord>(&id)?.ok_or_else(content_missing)?;
        if snapshot.host().is_some() && coordinator::record::running(reader, &id.to_string()).is_some() {
            return Ok(None);
        }
        if snapshot.host().is_none_or(|host| host == node) {
            return Ok(Some(None));
        }
        if let Some(failed) = snapshot.failed_migration.as_ref().filter(|it| it.revision >= cx.created.as_u64()) {
            let reason = failure!(SnapshotUnreachable, "its snapshot cannot be copied to {node}: {}", failed.reason);
            return Err(StepError::refused(reason));
        }
        let mut txn = Txn::new();
        volumes::workflow::migrate::begin(
            &context.volumes(),
            cx,
            reader,
            ((snapshot, revision), node.clone()),
            &mut txn,
        )?;
        Ok(Some(Some(txn)))
    };
    crate::backup::wait_for(cx, begin).await
}

/// Journals the stop before any command copies or erases data.
pub(super) struct Confirm;

#[async_trait]
impl Step<ServerOperationState> for Confirm {
    const NAME: &'static str = "confirm restore";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        // The nodes may have newer data, which the request was not meant to discard.
        if cx.restored {
            return Err(StepError::refused(failure!(CloudRestored, "the cell was restored from a backup meanwhile")));
        }
        let (server, revision) = step::required_server(cx).await?;
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        Ok(Advance::Done(txn))
    }
}

/// A resized server that was lost retains its new flavor: a revert needs its disks.
struct ConfirmResize;

#[async_trait]
impl Step<ServerOperationState> for ConfirmResize {
    const NAME: &'static str = "confirm resize";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let next = cx.view.read(|reader| Migration::confirm_open(reader, id, cx.cx.world().wall())).await??;
        Ok(next.map_or_else(Advance::nothing, Advance::Again))
    }
}

/// Retains or erases one volume in each round.
struct ResetVolumes(Context);

#[async_trait]
impl Step<ServerOperationState> for ResetVolumes {
    const NAME: &'static str = "reset volumes to backup";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        if let Some(retained) = Box::pin(replaced_volumes::retain_next(&self.0, cx, state)).await? {
            return Ok(retained);
        }
        let position = state.reset_volumes as usize;
        let Some(VolumeReset { id, source }) = cx.view.read(|reader| find_reset(cx, reader, position)).await?? else {
            return Ok(Advance::nothing());
        };
        if let Some((volume, revision)) = step::disks::read_idle(cx, id).await?
            && let Some(node) = step::disks::find_data_node(&self.0, cx, &volume).await?
        {
            if cx.restored {
                state.reset_volumes += 1;
                return Ok(Advance::Again(abandon_refill(volume, revision)));
            }
            let erase = Action::Erase(wire::Erase { pool: volume.pool.unwrap_or_default() });
            dispatch::send(&self.0.sessions, cx, &node, id, erase).await?.done_or_retry()?;
        }
        let (server, _) = step::required_server(cx).await?;
        // An own disk on a host gets a new volume.
        let attachment = step::backup_volumes(cx)?.into_iter().nth(position).map(|volume| volume.attachment);
        let attachment = attachment.filter(|it| own_disks::is_own(&server.content, it));
        let reset = cx.view.read(|reader| {
            let mut txn = Txn::new();
            let now = cx.cx.world().wall();
            match attachment.as_ref().filter(|it| reader.entry(&it.key()).is_none()) {
                Some(new) => own_disks::add_copy(&mut txn, &server, new, &source, now),
                None => reset_to_backup(reader, &mut txn, id, &source, now)?,
            }
            Ok::<_, StepError>(txn)
        });
        let txn = reset.await??;
        state.reset_volumes += 1;
        Ok(Advance::Again(txn))
    }
}

/// A volume that gets other data.
struct VolumeReset {
    id: VolumeId,
    /// Its backup, or its own record with a new image.
    source: VolumeRecord,
}

fn find_reset(cx: &StepCx, reader: &Reader<'_>, position: usize) -> Result<Option<VolumeReset>, StepError> {
    if let Some(volume) = step::backup_volumes(cx)?.get(position) {
        return Ok(Some(VolumeReset { id: volume.attachment.volume, source: read_backup(reader, volume.backup)? }));
    }
    let input = step::input(cx)?;
    let rebuilt = reader.get::<Server>(&step::subject(cx)?)?.filter(|_| input.image.is_empty() && position == 0);
    let Some((server, _)) = rebuilt else { return Ok(None) };
    Ok(super::new_root(reader, &server, &input)?.map(|source| VolumeReset { id: source.id, source }))
}

/// A volume without data would prevent the placement. It remains, in error, for a restore or a deletion.
struct DetachLostVolumes;

#[async_trait]
impl Step<ServerOperationState> for DetachLostVolumes {
    const NAME: &'static str = "detach lost volumes";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let detached = cx.view.read(|reader| {
            for (attachment, revision) in step::attached(reader, id)?.into_iter().filter(|(it, _)| !it.is_root) {
                let volume = reader.get::<VolumeRecord>(&attachment.volume)?;
                if volume.is_some_and(|(volume, _)| volumes::content::loss(reader, &volume).is_some()) {
                    let mut txn = Txn::new();
                    txn.remove(attachment.key(), revision);
                    return Ok(Advance::Again(txn));
                }
            }
            Ok(Advance::nothing())
        });
        detached.await?
    }
}

struct ResetServer;

#[async_trait]
impl Step<ServerOperationState> for ResetServer {
    const NAME: &'static str = "reset server to backup";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (mut server, revision) = step::required_server(cx).await?;
        let input = step::input(cx)?;
        let backup = if input.image.is_empty() { None } else { Some(image_id(cx)?) };
        server.content = match backup {
            Some(_) => Content::from_stored(input.content.unwrap_or_default()),
            None => super::ChangeKind::Rebuild.next(&server, &input).content,
        };
        let has_root_file = cx.view.read(|reader| own_disks::has_root_file(reader, &server)).await??;
        server.shelved_image = server.content.image.parse().ok().filter(|_| has_root_file);
        if cx.restored && cx.view.read(|reader| find_abandoned_volume(cx, reader)).await??.is_some() {
            // No placement follows. The conclusion shares this commit, so it cannot write the server too.
            server.task.take_if(|task| *task != Task::Deleting);
        }
        let reset = cx.view.read(|reader| {
            let mut txn = Txn::new();
            // If the image of a rebuild was deleted meanwhile, the placement fails with that cause.
            if let Some(image) = backup.or(server.shelved_image)
                && let Some((found, found_revision)) = reader.get::<Image>(&image)?
            {
                needed::need(&found, found_revision, &mut txn);
            }
            if let Some(image) = backup {
                firmware_state::copy(reader, firmware_state::id_in_backup(image), server.id, &mut txn)?;
            }
            txn.replace(server.key(), revision, server.encode());
            Ok(Advance::Done(txn))
        });
        reset.await?
    }
}

/// The fault of a volume that [`ResetVolumes`] has left unchanged in a restored cell.
fn find_abandoned_volume(cx: &StepCx, reader: &Reader<'_>) -> Result<Option<Failure>, StepError> {
    for (attachment, _) in step::attached(reader, step::subject(cx)?)? {
        let fault = reader.get::<VolumeRecord>(&attachment.volume)?.and_then(|(volume, _)| volume.fault);
        if let Some(fault) = fault.filter(|fault| fault.code() == FailureCode::CloudRestored) {
            return Ok(Some(fault));
        }
    }
    Ok(None)
}

struct StartPlacement;

#[async_trait]
impl Conclusion<ServerOperationState> for StartPlacement {
    async fn ended(
        &self,
        cx: &StepCx,
        state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let is_deleted = step::server(cx).await?.is_none_or(|(server, _)| server.task == Some(Task::Deleting));
        if is_deleted || matches!(outcome, Outcome::Failed(_)) {
            return shelve::ShelveConclusion.ended(cx, state, outcome, times).await;
        }
        if cx.restored
            && let Some(fault) = cx.view.read(|reader| find_abandoned_volume(cx, reader)).await??
        {
            // The placement would report success. The server's outage brings it back on a host instead.
            return step::finish_action(cx, &Outcome::Failed(fault), times).await;
        }
        let server = bytes(step::subject(cx)?.as_uuid());
        let request = step::input(cx)?;
        let input = MigrateOperation {
            server: server.clone(),
            stays_off: !request.runs,
            planned: (!state.node.is_empty()).then(|| PlannedMigration {
                server: server.clone(),
                destination: state.node.clone(),
                ..PlannedMigration::default()
            }),
            admin_password: request.admin_password,
            ..MigrateOperation::default()
        };
        // A subject has one operation at a time, so this commit cannot start the unshelve itself.
        let started = cx.view.read(|reader| {
            let mut txn = Txn::new();
            OperationRequest::new(PLACE, cx.operation, &input).follow_up(cx, reader)?.begin(&cx.cx, &mut txn);
            Ok(txn)
        });
        started.await?
    }
}
