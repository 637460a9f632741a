//! Tells nodes that an attachment has ended: the one that lends the volume, and that of the server if it was away, since its guest may still
//! have the disk. Another server may have got the volume meanwhile.
//!
//! `Tell` (call): the volume is not lent any more, and the guest loses its disk, unless there is a later attachment. Only forward, for as long
//! as it takes.

use async_trait::async_trait;
use coordinator::record::Work;
use coordinator::{Accept, Advance, Effect, Step, StepCx, StepError, WorkId, Workflow};
use node_spec::Loan;
use placement::Node;
use prost::Message;
use proto::agent::v1::{Detach, perform_request::Act};
use proto::volume::state::v1::VolumeWork;
use store::{Reader, Txn};
use volumes::{Attachment, Volume};

use super::erase::DeleteConclusion;
use crate::fields::{bytes, uuid};
use crate::guest::turn;
use crate::operation::{FOR_EVER, VERSION, VOLUME_FORGET};
use crate::workflow::Context;
use crate::workflow::common;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<()>>> = vec![Box::new(Tell(context.clone())), Box::new(End)];
    Workflow::new(VOLUME_FORGET, VERSION, 0, steps, DeleteConclusion)
}

/// What goes with the removal of `attachment`, whose server has let go of the volume: if that is lent, its node is told.
pub(in crate::workflow) fn ended(cx: &StepCx, reader: &Reader<'_>, attachment: &Attachment) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    let volume = reader.get::<Volume>(&attachment.volume)?.filter(|_| attachment.loan.is_some());
    if let Some((volume, _)) = volume {
        begin(cx, reader, (&volume, attachment), false, &mut txn)?;
    }
    Ok(txn)
}

/// Adds to `txn` that nodes are to be told, as soon as they are there, that `attachment` is over. `was_away`: that of the server too.
pub(in crate::workflow) fn begin(
    cx: &StepCx,
    reader: &Reader<'_>,
    (volume, attachment): (&Volume, &Attachment),
    was_away: bool,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let node = volume.node_by(attachment).filter(|_| was_away);
    let lender = volume.host().filter(|_| attachment.loan.is_some());
    let input = VolumeWork {
        server: bytes(attachment.server.as_uuid()),
        source: bytes(volume.id.as_uuid()),
        node: node.unwrap_or_default().to_owned(),
        turn: turn(reader, volume.id),
        lender: lender.unwrap_or_default().to_owned(),
        ..VolumeWork::default()
    };
    begin_beside(cx, reader, (VOLUME_FORGET, attachment.id.to_string()), &input, txn)
}

/// Adds to `txn` an operation that goes on by itself. Whoever runs the present one runs it.
pub(in crate::workflow) fn begin_beside(
    cx: &StepCx,
    reader: &Reader<'_>,
    (kind, subject): (&'static str, String),
    input: &impl Message,
    txn: &mut Txn,
) -> Result<(), StepError> {
    let (work, _) = reader.get::<Work>(&cx.work)?.ok_or_else(|| StepError::fatal("the work is gone"))?;
    let accept = Accept {
        id: WorkId::random(cx.cx.world()),
        kind,
        version: VERSION,
        subject,
        input: input.encode_to_vec().into(),
        budget: FOR_EVER,
        owner: work.owner,
        life: work.life,
        generation: reader.revision().generation(),
    };
    accept.begin(&cx.cx, txn);
    Ok(())
}

struct Tell(Context);

#[async_trait]
impl Step<()> for Tell {
    fn name(&self) -> &'static str {
        "tell its nodes"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let asked = super::asked(cx)?;
        if is_there(cx, &asked.lender).await? {
            let volume = uuid(&asked.source).map_err(StepError::fatal)?;
            let over = Act::Lend((&Loan { turn: asked.turn, key: None, node: String::new() }).into());
            common::order_about(&self.0, cx, &asked.lender, &volume, over).await?.insisted()?;
        }
        if is_there(cx, &asked.node).await? {
            let order = Act::Detach(Detach { volume: asked.source, grace_ms: 0, erase: false, turn: asked.turn });
            common::order_about(&self.0, cx, &asked.node, super::server(cx)?.as_uuid(), order).await?.insisted()?;
        }
        Ok(Advance::nothing())
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// Whether a node is named, and belongs to the cell.
pub(in crate::workflow) async fn is_there(cx: &StepCx, node: &String) -> Result<bool, StepError> {
    let found = cx.view.read(|reader| reader.get::<Node>(node)).await??;
    Ok(found.is_some_and(|(node, _)| !node.is_retired()))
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
