//! Migrates a detached volume to another backend. It has had its new type since the request was accepted.
//!
//! `Copy` (call): a node that reaches both backends copies the data. `Switch` (store): the copy becomes the volume, and
//! gets its claim. `Erase` (call): erases the old data. Undo erases the copy, and restores the old type.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use placement::Node;
use placement::claim::Manifest;
use proto::agent::v1::{Copy as CopyOrder, Erase as EraseOrder, perform_request::Action};
use proto::volume::state::v1::VolumeOperation;
use store::{Record, Txn};
use volumes::{Volume, VolumeTypeId};

use super::forget;
use crate::fields::uuid;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_RETYPE};
use crate::volume_claim;
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> =
        vec![Box::new(Copy(context.clone())), Box::new(Switch), Box::new(Erase(context.clone())), Box::new(End)];
    Workflow::new(VOLUME_RETYPE, VERSION, 2, steps, RetypeConclusion)
}

/// The volume's record after the migration.
fn retyped(volume: &Volume, input: &VolumeOperation) -> Volume {
    let pool = (!input.pool.is_empty()).then(|| input.pool.clone());
    Volume { pool, node: Some(input.node.clone()), ..volume.clone() }
}

struct Copy(Context);

#[async_trait]
impl Step<()> for Copy {
    fn name(&self) -> &'static str {
        "copy the data"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), input) = (super::required_volume(cx).await?, super::input(cx)?);
        let command = CopyOrder {
            from: crate::fields::bytes(volume.id.as_uuid()),
            volume: Some((&disk(&retyped(&volume, &input), <_>::default(), true, (false, 0))).into()),
            from_pool: Some(volume.pool.clone().unwrap_or_default()),
        };
        common::send_command_for(&self.0, cx, &input.node, volume.id.as_uuid(), Action::Copy(command))
            .await?
            .done_or_fail(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), input) = (super::required_volume(cx).await?, super::input(cx)?);
        let command = Action::Erase(EraseOrder { pool: input.pool });
        common::send_command_for(&self.0, cx, &input.node, volume.id.as_uuid(), command).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct Switch;

#[async_trait]
impl Step<()> for Switch {
    fn name(&self) -> &'static str {
        "switch backend"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, revision), input) = (super::required_volume(cx).await?, super::input(cx)?);
        let next = Volume { fault: None, updated: cx.cx.world().wall(), ..retyped(&volume, &input) };
        let switched = cx.view.read(|reader| {
            let mut txn = Txn::new();
            if volume.host().is_some() {
                placement::claim::release(reader, volume.consumer(), &mut txn)?;
            }
            if let Some(host) = next.host() {
                let (node, _) =
                    reader.get::<Node>(&host)?.ok_or_else(|| StepError::refused("its host no longer exists"))?;
                let mut manifest = Manifest::new(reader);
                volume_claim::take(&mut manifest, &next, &node).map_err(StepError::refused)?;
                txn.merge(manifest.finish());
            }
            let zone = Some(volumes::zone::of(reader, &volume)?);
            txn.replace(next.key(), revision, Volume { zone, ..next.clone() }.encode());
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(switched.await??))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // This step is the point of no return.
        Ok(Advance::nothing())
    }
}

struct Erase(Context);

#[async_trait]
impl Step<()> for Erase {
    fn name(&self) -> &'static str {
        "erase old data"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), input) = (super::required_volume(cx).await?, super::input(cx)?);
        if forget::is_member(cx, &input.node).await? {
            let command = Action::Erase(EraseOrder { pool: input.source_pool });
            common::send_command_for(&self.0, cx, &input.node, volume.id.as_uuid(), command).await?.done_or_retry()?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct End;

#[async_trait]
impl Step<()> for End {
    fn name(&self) -> &'static str {
        "end"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

struct RetypeConclusion;

#[async_trait]
impl Conclusion<()> for RetypeConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let Outcome::Failed(reason) = outcome else { return Ok(Txn::new()) };
        let ((volume, revision), input) = (super::required_volume(cx).await?, super::input(cx)?);
        let volume_type = (!input.volume_type.is_empty()).then(|| uuid(&input.volume_type)).transpose();
        let volume_type = volume_type.map_err(StepError::fatal)?.map(VolumeTypeId::from_uuid);
        let before = Volume { volume_type, fault: Some(reason.clone()), ..volume.clone() };
        let restored = cx.view.read(|reader| {
            let mut txn = Txn::new();
            txn.replace(before.key(), revision, before.encode());
            volumes::recharge(reader, &mut txn, &volume, &before).map(|()| txn)
        });
        Ok(restored.await??)
    }
}
