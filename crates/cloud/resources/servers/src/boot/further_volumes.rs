//! The step that adds those volumes of a new server that did not fit into the accepting commit.
//!
//! The request was validated as a whole, so this fails only if another request has taken a volume or the quota since.

use async_trait::async_trait;
use auth::Caller;
use coordinator::{Advance, Effect, StepCx, StepError, UndoableStep};
use node_spec::failure;
use proto::compute::state::v1::{ServerOperationState, VolumeMapping};
use store::{Reader, Txn};

use super::disk_requests::{VolumeAssigner, is_batch_full};
use super::request::{VolumeRequest, VolumeSource};
use crate::accept::error::AcceptError;
use crate::accept::limits::require_within_quota;
use crate::step::{self, disks};
use crate::volume::accept::visible_attachments;

pub(super) struct AddVolumes;

#[async_trait]
impl UndoableStep<ServerOperationState> for AddVolumes {
    const NAME: &'static str = "add volumes";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let (server, _) = step::required_server(cx).await?;
        let further = step::input(cx)?.further_volumes.unwrap_or_default();
        let role = if further.is_admin { "admin" } else { "member" };
        let caller = Caller::without_token(server.user.clone(), server.project.clone(), &[role, "reader"]);
        let left = further.mappings.into_iter().skip(state.added_volumes as usize);
        let left = left.map(decode).collect::<Result<Vec<_>, _>>()?;
        if left.is_empty() {
            return Ok(Advance::nothing());
        }
        let add_batch = |reader: &Reader<'_>| {
            let mut assigner = VolumeAssigner::new(&cx.cx, &caller, &server, visible_attachments(reader, &server)?);
            let mut txn = Txn::new();
            let mut added = 0_u32;
            for request in &left {
                assigner.add(reader, request, &mut txn)?;
                added += 1;
                if is_batch_full(&txn, added as usize) {
                    break;
                }
            }
            require_within_quota(reader, &txn).map(|()| (txn, added))
        };
        let (txn, added) = cx.view.read(add_batch).await?.map_err(classify)?;
        state.added_volumes += added;
        Ok(Advance::Again(txn))
    }

    /// Also releases the volumes of the accepting commit: a boot never resumes before this step.
    async fn undo(&self, cx: &StepCx, _state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let txn = cx.view.read(|reader| disks::free_batch(cx, reader, id)).await??;
        Ok(if txn.ops.is_empty() { Advance::nothing() } else { Advance::Again(txn) })
    }
}

fn classify(error: AcceptError) -> StepError {
    if matches!(error, AcceptError::NotFound { .. } | AcceptError::Invalid(_) | AcceptError::Conflict(_)) {
        return StepError::fatal(failure!(MappedVolumeUnavailable, "{error}"));
    }
    StepError::fatal(error)
}

/// The stored form of a request for a volume other than the boot volume.
pub(super) fn encode(request: &VolumeRequest) -> VolumeMapping {
    let describe = |source_type: &str, source, gib, volume_type| VolumeMapping {
        source_type: source_type.to_owned(),
        source,
        gib,
        volume_type,
        is_cdrom: request.is_cdrom,
        boot_index: request.boot_index.map(Into::into),
        delete_on_termination: request.delete_on_termination,
        tag: request.tag.clone(),
        bus: request.bus.clone(),
    };
    match request.source.clone() {
        VolumeSource::Existing(id) => describe("volume", id, None, None),
        VolumeSource::Snapshot { id, gib, volume_type } => describe("snapshot", id, gib, volume_type),
        VolumeSource::Backup { id, gib, volume_type } => describe("backup", id, gib, volume_type),
        VolumeSource::New { image: Some(id), gib, volume_type } => describe("image", id, Some(gib), volume_type),
        VolumeSource::New { image: None, gib, volume_type } => describe("blank", String::new(), Some(gib), volume_type),
    }
}

fn decode(mapping: VolumeMapping) -> Result<VolumeRequest, StepError> {
    let VolumeMapping { source: id, gib, volume_type, .. } = mapping;
    let source = match mapping.source_type.as_str() {
        "volume" => VolumeSource::Existing(id),
        "snapshot" => VolumeSource::Snapshot { id, gib, volume_type },
        "backup" => VolumeSource::Backup { id, gib, volume_type },
        "image" => VolumeSource::New { image: Some(id), gib: gib.unwrap_or_default(), volume_type },
        "blank" => VolumeSource::New { image: None, gib: gib.unwrap_or_default(), volume_type },
        other => return Err(StepError::fatal(format!("a volume has the unknown source type {other}"))),
    };
    Ok(VolumeRequest {
        source,
        is_root: false,
        is_cdrom: mapping.is_cdrom,
        boot_index: mapping.boot_index.map(u16::try_from).transpose().map_err(StepError::undecodable)?,
        delete_on_termination: mapping.delete_on_termination,
        tag: mapping.tag,
        device: None,
        bus: mapping.bus,
    })
}
