//! The workflows over volumes: each about one volume, some with a server.
//!
//! - `volume.attach`: the volume gets its place if it has none, the node plugs it in, the server has it.
//! - `volume.detach`: the guest lets go of it, then it is free. - `volume.extend`: room, then the data grows.
//! - `volume.copy`: a volume or a snapshot gets the data of another. - `volume.upload`: an image gets it.
//! - `volume.backup`: an image that is kept for a backup gets it. - `volume.restore`: a volume has the data of a backup.
//! - `volume.revert`: it has that of a snapshot. - `volume.migrate`: the data goes to the disk of another node.
//! - `volume.move`: the data goes to other storage. - `volume.delete`: the data goes, then the record. - [`place`]: where the data of a volume is.
//! - `volume.forget`: nodes are told of an attachment that has ended. - [`lend`]: a volume for a server on another node.
//!
//! A server may be deleted meanwhile. Its node then has no such guest, and says so.

mod attach;
mod backup;
mod copy;
mod detach;
mod erase;
pub(super) mod forget;
mod grow;
pub(super) mod lend;
pub(super) mod migrate;
pub(super) mod place;
mod restore;
mod revert;
mod shift;
pub(super) mod upload;

use coordinator::{Advance, StepCx, StepError, Workflow};
use ids::uuid::Uuid;
use node_spec::VolumeId;
use prost::Message;
use proto::volume::state::v1::VolumeWork;
use store::{Record, Revision, Txn};
use volumes::{Attachment, Phase, Volume};

use super::Context;
use crate::fields::uuid;
use crate::reach;
use crate::server::{Server, ServerId};

pub(super) fn workflows(context: &Context) -> [Workflow; 13] {
    [
        attach::workflow(context),
        detach::workflow(context),
        grow::workflow(context),
        copy::workflow(context),
        upload::workflow(context),
        backup::workflow(context),
        restore::workflow(context),
        restore::first_version(context),
        migrate::workflow(context),
        revert::workflow(context),
        erase::workflow(context),
        shift::workflow(context),
        forget::workflow(context),
    ]
}

/// Whom an order is about that leaves a volume where it is: the guest that has it, or itself if none does.
async fn holder(cx: &StepCx, volume: &Volume) -> Result<Uuid, StepError> {
    let held = cx.view.read(|reader| reader.get::<Attachment>(&volume.id)).await??;
    // A node that lends a volume sees to it by itself.
    let held = held.filter(|(attachment, _)| attachment.phase != Phase::Coming && attachment.loan.is_none());
    // One that is shelved has no guest.
    let has_guest = |server| {
        cx.view.peek(|reader| reader.get::<Server>(server)).is_ok_and(|it| it.is_none_or(|(it, _)| it.node.is_some()))
    };
    let held = held.as_ref().filter(|(attachment, _)| has_guest(&attachment.server));
    Ok(held.map_or(*volume.id.as_uuid(), |(attachment, _)| *attachment.server.as_uuid()))
}

/// Whom an order is about that reads a volume: where it is in a pool, no guest has to do with that.
async fn reading(cx: &StepCx, volume: &Volume) -> Result<Uuid, StepError> {
    if volume.pool.is_some() { Ok(*volume.id.as_uuid()) } else { holder(cx, volume).await }
}

/// Another node for what is to be done about a volume in a pool that no server has, if its node is away. What may have been done there
/// already stays there, unless it `insists`: then several may do it.
async fn moved(
    context: &Context,
    cx: &StepCx,
    (volume, revision): (&Volume, Revision),
    insists: bool,
) -> Result<Option<Advance>, StepError> {
    let (Some(pool), Some(node)) = (&volume.pool, &volume.node) else { return Ok(None) };
    if context.attendance.target(node).is_some() || (cx.maybe_sent && !insists) {
        return Ok(None);
    }
    let able = cx.view.read(|reader| match reader.entry(&Attachment::key_of(&volume.id)) {
        Some(_) => Ok(Vec::new()),
        None => reach::nodes(reader, pool),
    });
    let there = context.attendance.all();
    let other = able.await??.into_iter().find(|node| there.contains(node));
    Ok(other.map(|other| {
        let mut txn = Txn::new();
        txn.replace(volume.key(), revision, Volume { node: Some(other), ..volume.clone() }.encode());
        Advance::Again(txn)
    }))
}

/// Ends a call step with a journal entry of its own. Otherwise the next call could have its effect, and after a crash this step
/// could run again and fail, as if nothing had followed it.
async fn journalled(cx: &StepCx) -> Result<Advance, StepError> {
    let ((volume, revision), mut txn) = (own(cx).await?, Txn::new());
    txn.replace(volume.key(), revision, volume.encode());
    Ok(Advance::Done(txn))
}

/// The volume that the work is about.
fn subject(cx: &StepCx) -> Result<VolumeId, StepError> {
    cx.subject.parse().map_err(StepError::fatal)
}

/// What was asked.
fn asked(cx: &StepCx) -> Result<VolumeWork, StepError> {
    VolumeWork::decode(cx.input.clone()).map_err(StepError::fatal)
}

/// The server that the volume comes to or leaves.
fn server(cx: &StepCx) -> Result<ServerId, StepError> {
    uuid(&asked(cx)?.server).map(ServerId::from_uuid).map_err(StepError::fatal)
}

/// The volume's record; nothing if that has gone with its server.
async fn volume(cx: &StepCx) -> Result<Option<(Volume, Revision)>, StepError> {
    let id = subject(cx)?;
    Ok(cx.view.read(|reader| reader.get::<Volume>(&id)).await??)
}

/// The same where nothing can be done without it.
async fn own(cx: &StepCx) -> Result<(Volume, Revision), StepError> {
    volume(cx).await?.ok_or_else(|| StepError::refused("the volume is gone"))
}

/// Its attachment to the server that this work is about; nothing if that has gone with the server.
async fn attachment(cx: &StepCx) -> Result<Option<(Attachment, Revision)>, StepError> {
    let (id, server) = (subject(cx)?, server(cx)?);
    let found = cx.view.read(|reader| reader.get::<Attachment>(&id)).await??;
    Ok(found.filter(|(attachment, _)| attachment.server == server.guest()))
}
