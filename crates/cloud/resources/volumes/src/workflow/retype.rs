//! Migrates a detached volume to another backend. It has had its new type since the request was accepted.
//!
//! `Copy` (call): a node that reaches both backends copies the data. `Switch` (store): the copy becomes the volume, and
//! gets its claim. `Erase` (call): erases the old data. Undo erases the copy, and restores the old type.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow};
use dispatch::VERSION;
use placement::Node;
use placement::claim::Manifest;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::{Record, Txn};

use super::Context;
use super::relocate::{self, Route};
use super::step::{self, End};
use crate::charge::recharge;
use crate::message::FailedAction;
use crate::node::detached_disk;
use crate::operation::VOLUME_RETYPE;
use crate::resource::Resource;
use crate::volume::FailedMigration;
use crate::volume::VolumeRecord;
use crate::volume_type::VolumeTypeId;
use crate::{claim, zone};
use store::fields::{bytes, optional_uuid};

pub(super) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(VOLUME_RETYPE, VERSION)
        .undoable(Copy(context.clone()))
        .step(Switch)
        .no_return()
        .step(Erase(context.clone()))
        .step(End)
        .build(step::WithMessage(FailedAction::Retype, RetypeConclusion))
}

/// The version for an attached volume.
pub(super) fn attached(context: &Context) -> Workflow {
    let route = |cx: &StepCx| {
        let VolumeOperation { node, pool, source_pool, exporter, .. } = step::input(cx)?;
        Ok(Route { node, pool, source_pool, exporter })
    };
    relocate::workflow(context, VOLUME_RETYPE, route, step::WithMessage(FailedAction::Retype, RetypeConclusion))
}

/// The volume's record after the migration.
fn retyped(volume: &VolumeRecord, input: &VolumeOperation) -> VolumeRecord {
    let pool = (!input.pool.is_empty()).then(|| input.pool.clone());
    VolumeRecord { pool, node: Some(input.node.clone()), ..volume.clone() }
}

struct Copy(Context);

#[async_trait]
impl UndoableStep<()> for Copy {
    const NAME: &'static str = "copy the data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), input) = (step::required_volume(cx).await?, step::input(cx)?);
        let command = wire::Copy {
            from: bytes(volume.id.as_uuid()),
            volume: Some(detached_disk(&retyped(&volume, &input), true)),
            from_pool: Some(volume.pool.clone().unwrap_or_default()),
        };
        dispatch::send(&self.0.sessions, cx, &input.node, volume.id, Action::Copy(command)).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // After a restore of the cell, the copy may be the volume's only data.
        if cx.restored {
            return Ok(Advance::nothing());
        }
        let ((volume, _), input) = (step::required_volume(cx).await?, step::input(cx)?);
        let command = Action::Erase(wire::Erase { pool: input.pool });
        dispatch::send(&self.0.sessions, cx, &input.node, volume.id, command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct Switch;

#[async_trait]
impl Step<()> for Switch {
    const NAME: &'static str = "switch backend";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, revision), input) = (step::required_volume(cx).await?, step::input(cx)?);
        let next = VolumeRecord { fault: None, updated: cx.cx.world().wall(), ..retyped(&volume, &input) };
        let switched = cx.view.read(|reader| {
            let mut txn = Txn::new();
            if volume.host().is_some() {
                placement::claim::release(reader, volume.consumer(), &mut txn)?;
            }
            if let Some(host) = next.host() {
                let (node, _) =
                    reader.get::<Node>(host)?.ok_or_else(|| StepError::refused("its host no longer exists"))?;
                let mut manifest = Manifest::new(reader);
                claim::take(&mut manifest, &next, &node).map_err(StepError::refused)?;
                txn.merge(manifest.finish());
            }
            let zone = Some(zone::of(reader, &volume)?);
            txn.replace(next.key(), revision, VolumeRecord { zone, ..next.clone() }.encode());
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(switched.await??))
    }
}

struct Erase(Context);

#[async_trait]
impl Step<()> for Erase {
    const NAME: &'static str = "erase old data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), input) = (step::required_volume(cx).await?, step::input(cx)?);
        // After a restore of the cell, the volume may be back in that backend.
        if !cx.restored && dispatch::is_member(cx, &input.node).await? {
            let command = Action::Erase(wire::Erase { pool: input.source_pool });
            dispatch::send(&self.0.sessions, cx, &input.node, volume.id, command).await?.done_or_retry()?;
        }
        Ok(Advance::nothing())
    }
}

struct RetypeConclusion;

#[async_trait]
impl Conclusion<()> for RetypeConclusion {
    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let ((volume, revision), input) = (step::required_volume(cx).await?, step::input(cx)?);
        let volume_type = optional_uuid(&input.volume_type).map_err(StepError::fatal)?.map(VolumeTypeId::from_uuid);
        let failure = if let Outcome::Failed(reason) = outcome { Some(reason.clone()) } else { None };
        let recorded = cx.view.read(|reader| {
            let (mut next, mut txn) = (volume.clone(), Txn::new());
            if let Resource::Volume(details) = &mut next.resource {
                details.retype_succeeded = Some(failure.is_none());
            }
            if failure.is_some() {
                next.volume_type = volume_type;
                let reason = failure.as_ref().map(ToString::to_string).unwrap_or_default();
                next.failed_migration = Some(FailedMigration { revision: cx.created.as_u64(), reason });
                // The data is intact, unless a node that was removed had switched the guest to its copy.
                if reader.get::<Node>(&input.node)?.is_none() {
                    next.fault.clone_from(&failure);
                }
                recharge(reader, &mut txn, &volume, &next)?;
            }
            txn.replace(next.key(), revision, next.encode());
            Ok::<_, StepError>(txn)
        });
        recorded.await?
    }
}
