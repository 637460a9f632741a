//! Brings a volume that no server has to other storage. It has had its new type since the request was accepted.
//!
//! `Copy` (call): a node that reaches both places copies the data. `Switch` (store): from here on the copy is the volume, and has its room. `Erase` (call): what
//! it was before goes. Undone, the copy goes, and the volume has its old type.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, Step, StepCx, StepError, StepTime, Workflow};
use placement::Node;
use placement::claim::Manifest;
use proto::agent::v1::{Copy as CopyOrder, Erase as EraseOrder, perform_request::Act};
use proto::volume::state::v1::VolumeWork;
use store::{Record, Txn};
use volumes::{KindId, Volume};

use super::forget;
use crate::fields::uuid;
use crate::guest::disk;
use crate::operation::{VERSION, VOLUME_MOVE};
use crate::room;
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> =
        vec![Box::new(Copy(context.clone())), Box::new(Switch), Box::new(Erase(context.clone())), Box::new(End)];
    Workflow::new(VOLUME_MOVE, VERSION, 2, steps, MoveConclusion)
}

/// The volume as it is to be.
fn moved(volume: &Volume, asked: &VolumeWork) -> Volume {
    let pool = (!asked.pool.is_empty()).then(|| asked.pool.clone());
    Volume { pool, node: Some(asked.node.clone()), ..volume.clone() }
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
        let ((volume, _), asked) = (super::own(cx).await?, super::asked(cx)?);
        let order = CopyOrder {
            from: crate::fields::bytes(volume.id.as_uuid()),
            volume: Some((&disk(&moved(&volume, &asked), <_>::default(), true, (false, 0))).into()),
            from_pool: Some(volume.pool.clone().unwrap_or_default()),
        };
        common::order_about(&self.0, cx, &asked.node, volume.id.as_uuid(), Act::Copy(order)).await?.tried(cx)?;
        Ok(Advance::nothing())
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), asked) = (super::own(cx).await?, super::asked(cx)?);
        let order = Act::Erase(EraseOrder { pool: asked.pool });
        common::order_about(&self.0, cx, &asked.node, volume.id.as_uuid(), order).await?.insisted()?;
        Ok(Advance::nothing())
    }
}

struct Switch;

#[async_trait]
impl Step<()> for Switch {
    fn name(&self) -> &'static str {
        "switch over"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, revision), asked) = (super::own(cx).await?, super::asked(cx)?);
        let next = Volume { fault: None, updated: cx.cx.world().wall(), ..moved(&volume, &asked) };
        let switched = cx.view.read(|reader| {
            let mut txn = Txn::new();
            if volume.host().is_some() {
                placement::claim::release(reader, volume.consumer(), &mut txn)?;
            }
            if let Some(host) = next.host() {
                let (node, _) = reader.get::<Node>(&host)?.ok_or_else(|| StepError::refused("its host is gone"))?;
                let mut room = Manifest::new(reader);
                room::take(&mut room, &next, &node).map_err(StepError::refused)?;
                txn.merge(room.finish());
            }
            let zone = Some(volumes::zone::of(reader, &volume)?);
            txn.replace(next.key(), revision, Volume { zone, ..next.clone() }.encode());
            Ok::<_, StepError>(txn)
        });
        Ok(Advance::Done(switched.await??))
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        // Nothing after it is undone.
        Ok(Advance::nothing())
    }
}

struct Erase(Context);

#[async_trait]
impl Step<()> for Erase {
    fn name(&self) -> &'static str {
        "remove what it was"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let ((volume, _), asked) = (super::own(cx).await?, super::asked(cx)?);
        if forget::is_there(cx, &asked.node).await? {
            let order = Act::Erase(EraseOrder { pool: asked.source_pool });
            common::order_about(&self.0, cx, &asked.node, volume.id.as_uuid(), order).await?.insisted()?;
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

struct MoveConclusion;

#[async_trait]
impl Conclusion<()> for MoveConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut (), _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(&self, cx: &StepCx, _state: &(), outcome: &Outcome, _times: &[StepTime]) -> Result<Txn, StepError> {
        let Outcome::Failed(reason) = outcome else { return Ok(Txn::new()) };
        let ((volume, revision), asked) = (super::own(cx).await?, super::asked(cx)?);
        let kind = (!asked.kind.is_empty()).then(|| uuid(&asked.kind)).transpose();
        let kind = kind.map_err(StepError::fatal)?.map(KindId::from_uuid);
        let before = Volume { kind, fault: Some(reason.clone()), ..volume.clone() };
        let restored = cx.view.read(|reader| {
            let mut txn = Txn::new();
            txn.replace(before.key(), revision, before.encode());
            volumes::recharge(reader, &mut txn, &volume, &before).map(|()| txn)
        });
        Ok(restored.await??)
    }
}
