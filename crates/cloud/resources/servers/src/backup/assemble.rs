//! Completes the image of a whole server, or deletes it with all its parts. The operation's subject is the image.
//!
//! `Activate` waits for the volumes' copies, and activates the image in a commit that requires all of them. Otherwise it
//! records the reason, and `Discard` deletes them and fails the operation. `Rotate` deletes older backups.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use dispatch::{OperationRequest, VERSION};
use images::{Content, Image, Layout, Status, needed};
use node_spec::Failure;
use proto::compute::state::v1::ServerImageState;
use proto::volume::state::v1::VolumeOperation;
use recycle_bin::DeletionCause;
use store::fields::bytes;
use store::{Reader, Record, Txn};
use volumes::VolumeRecord;
use volumes::content::restore_from;
use volumes::operation::VOLUME_DELETE;
use world::Wall;

use super::step::{COPIES_PER_TXN, Input, is_busy, release_root_image, require_copied, root_image, wait_for};
use crate::operation::ASSEMBLE_IMAGE;
use crate::power::snapshot::replaced;
use crate::step;

pub(super) fn workflow() -> Workflow {
    Workflow::builder(ASSEMBLE_IMAGE, VERSION).step(Activate).step(Discard).no_return().step(Rotate).build(FinishAction)
}

struct Activate;

#[async_trait]
impl Step<ServerImageState> for Activate {
    const NAME: &'static str = "activate image";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        let has_ended =
            |reader: &Reader<'_>| Ok((!input.volumes.iter().any(|it| is_busy(reader, it.copy))).then_some(()));
        wait_for(cx, has_ended).await?;
        let now = cx.cx.world().wall();
        let activated = cx.view.read(|reader| activate(reader, &input, now)).await?;
        Ok(Advance::Done(activated.unwrap_or_else(|error| {
            (state.failure, state.cause) = error.failure().into_fields();
            Txn::new()
        })))
    }
}

fn activate(reader: &Reader<'_>, input: &Input, now: Wall) -> Result<Txn, StepError> {
    if !input.stored.failure.is_empty() {
        return Err(StepError::refused(Failure::from_fields(input.stored.failure.clone(), input.stored.cause.clone())));
    }
    let (mut txn, (image, revision)) = (Txn::new(), input.queued_image(reader)?);
    for (position, it) in input.volumes.iter().enumerate() {
        let (copy, revision) = require_copied(reader, *it)?;
        // Backups are deleted only with the image. An owner can delete a snapshot just as well after this commit.
        if position < COPIES_PER_TXN {
            txn.unchanged(copy.key(), revision);
        }
    }
    // The image with the data of a volume backup has the id of that backup.
    let root = input.root.map_or_else(|| input.stored.root_image.clone(), |root| bytes(root.copy.as_uuid()));
    let (content, layout) = if root.is_empty() {
        (Content::empty(), Layout::default())
    } else {
        let missing = || StepError::refused("the root disk was not uploaded");
        let (root, root_revision) = root_image(reader, &root)?.ok_or_else(missing)?;
        if input.root.is_some() {
            txn.unchanged(root.key(), root_revision);
        }
        (root.content().ok_or_else(missing)?.clone(), root.layout)
    };
    release_root_image(reader, &input.stored.root_image, &mut txn)?;
    // The owner may have changed the formats of the queued image.
    let (disk_format, container_format) = (Some(images::DiskFormat::Qcow2), Some(images::ContainerFormat::Bare));
    let active =
        Image { status: Status::Active(content), layout, disk_format, container_format, updated: now, ..image };
    txn.replace(active.key(), revision, active.encode());
    Ok(txn)
}

/// Does nothing if the image is active.
struct Discard;

#[async_trait]
impl Step<ServerImageState> for Discard {
    const NAME: &'static str = "delete incomplete image";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerImageState) -> Result<Advance, StepError> {
        if state.failure.is_empty() {
            return Ok(Advance::nothing());
        }
        let (input, handled) = (Input::of(cx)?, state.handled as usize);
        let txn = match input.volumes.get(handled) {
            Some(next) => cx.view.read(|reader| delete_copy(cx, reader, next.copy)).await??,
            None if handled == input.volumes.len() => cx.view.read(|reader| delete_image(cx, reader, &input)).await??,
            None => return Err(StepError::refused(Failure::from_fields(state.failure.clone(), state.cause.clone()))),
        };
        state.handled += 1;
        Ok(Advance::Again(txn))
    }
}

/// A copy that its owner has begun to use is left to that owner.
fn delete_copy(cx: &StepCx, reader: &Reader<'_>, id: volumes::VolumeId) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    let unused =
        reader.get::<VolumeRecord>(&id)?.filter(|_| !is_busy(reader, id) && restore_from(reader, id).is_none());
    match unused {
        Some((copy, revision)) if copy.node.is_none() => {
            txn.remove(copy.key(), revision);
            volumes::refund(&copy, &mut txn);
        }
        Some((copy, revision)) => {
            txn.unchanged(copy.key(), revision);
            let deletion = OperationRequest::new(VOLUME_DELETE, id, &VolumeOperation::default());
            deletion.follow_up(cx, reader)?.begin(&cx.cx, &mut txn);
        }
        None => {}
    }
    Ok(txn)
}

/// An image that has received its owner's data stays.
fn delete_image(cx: &StepCx, reader: &Reader<'_>, input: &Input) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    release_root_image(reader, &input.stored.root_image, &mut txn)?;
    super::delete_manifest(reader, input.image, &mut txn);
    if let Ok((image, revision)) = input.queued_image(reader) {
        let deleted = needed::disowned(Image { protected: false, ..image }, cx.cx.world().wall());
        txn.replace(deleted.key(), revision, deleted.encode());
    }
    Ok(txn)
}

/// One backup in each commit, the oldest first. Those that are being restored from stay until the next rotation.
struct Rotate;

#[async_trait]
impl Step<ServerImageState> for Rotate {
    const NAME: &'static str = "delete older backups";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ServerImageState) -> Result<Advance, StepError> {
        let input = Input::of(cx)?;
        let Some(keep) = input.stored.keep else { return Ok(Advance::nothing()) };
        let request_id = cx.cx.request().map_or("", |request| &request[..]);
        let cause = DeletionCause::Rotation { user: &input.stored.user, request_id };
        let deleted = cx.view.read(|reader| {
            let mut surplus = replaced(reader, input.image, keep as usize)?.into_iter().rev();
            Ok::<_, StepError>(surplus.find_map(|(image, revision)| {
                let mut txn = Txn::new();
                let is_deleted = !needed::is_retained(&image)
                    && super::delete(cx.cx.world(), reader, &mut txn, &image, revision, cause).is_ok();
                is_deleted.then_some(txn)
            }))
        });
        Ok(deleted.await??.map_or_else(Advance::nothing, Advance::Again))
    }
}

struct FinishAction;

#[async_trait]
impl Conclusion<ServerImageState> for FinishAction {
    async fn ended(
        &self,
        cx: &StepCx,
        _state: &ServerImageState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        step::finish_action_on(cx, Input::of(cx)?.server, outcome, times).await
    }
}
