//! The workflows on volumes. The subject of each is one volume; some also involve a server.
//!
//! - `volume.attach`: allocates storage if needed, the node hot-plugs the volume, then it is marked attached.
//! - `volume.detach`: the guest releases it, then it is available. - `volume.extend`: claims capacity, then grows the
//!   data.
//! - `volume.copy`: copies the data to another volume or snapshot. - `volume.upload`: uploads it as an image.
//! - `volume.backup`: uploads it to the backup's image. - `volume.restore`: overwrites it with a backup.
//! - `volume.revert`: overwrites it with a snapshot. - `volume.migrate`: migrates the data to the disk of another node.
//! - `volume.move`: migrates the data to another backend. - `volume.delete`: erases the data, then deletes the record.
//!   - [`allocation`]: the location of a volume's data.
//! - `volume.forget`: notifies nodes that an attachment has ended. - [`export`]: exports a volume to a server on
//!   another node.
//!
//! A server may be deleted meanwhile. Its node then reports that it has no such guest.

pub(super) mod allocation;
mod attach;
mod backup;
mod copy;
mod detach;
mod erase;
pub(super) mod export;
pub(super) mod forget;
mod grow;
pub(super) mod migrate;
mod restore;
mod retype;
mod revert;
pub(super) mod upload;

use coordinator::{Advance, StepCx, StepError, Workflow};
use node_spec::VolumeId;
use prost::Message;
use proto::volume::state::v1::VolumeOperation;
use store::{Record, Revision, Txn};
use volumes::{Attachment, Phase, Volume};
use world::ids::uuid::Uuid;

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
        retype::workflow(context),
        forget::workflow(context),
    ]
}

/// The subject of a command that does not relocate a volume: the guest that has it attached, or else the volume itself.
async fn command_subject(cx: &StepCx, volume: &Volume) -> Result<Uuid, StepError> {
    let held = cx.view.read(|reader| reader.get::<Attachment>(&volume.id)).await??;
    // A node that exports a volume handles it without a guest.
    let held = held.filter(|(attachment, _)| attachment.phase != Phase::Attaching && attachment.export.is_none());
    // A shelved server has no guest.
    let has_guest = |server| {
        cx.view.peek(|reader| reader.get::<Server>(server)).is_ok_and(|it| it.is_none_or(|(it, _)| it.node.is_some()))
    };
    let held = held.as_ref().filter(|(attachment, _)| has_guest(&attachment.server));
    Ok(held.map_or(*volume.id.as_uuid(), |(attachment, _)| *attachment.server.as_uuid()))
}

/// The subject of a command that reads a volume. For a volume in a pool, no guest is involved.
async fn read_subject(cx: &StepCx, volume: &Volume) -> Result<Uuid, StepError> {
    if volume.pool.is_some() { Ok(*volume.id.as_uuid()) } else { command_subject(cx, volume).await }
}

/// Reassigns a detached pool volume to another node if its own is unreachable. A command that may already have been
/// sent stays with its node, unless `is_idempotent` allows several nodes to execute it.
async fn reassign_node(
    context: &Context,
    cx: &StepCx,
    (volume, revision): (&Volume, Revision),
    is_idempotent: bool,
) -> Result<Option<Advance>, StepError> {
    let (Some(pool), Some(node)) = (&volume.pool, &volume.node) else { return Ok(None) };
    if context.sessions.target(node).is_some() || (cx.maybe_sent && !is_idempotent) {
        return Ok(None);
    }
    let capable = cx.view.read(|reader| match reader.entry(&Attachment::key_of(&volume.id)) {
        Some(_) => Ok(Vec::new()),
        None => reach::nodes(reader, pool),
    });
    let connected = context.sessions.all();
    let other = capable.await??.into_iter().find(|node| connected.contains(node));
    Ok(other.map(|other| {
        let mut txn = Txn::new();
        txn.replace(volume.key(), revision, Volume { node: Some(other), ..volume.clone() }.encode());
        Advance::Again(txn)
    }))
}

/// Ends a call step with a journal entry of its own. Otherwise the next call could have its effect, and after a crash this step
/// could run again and fail, as if nothing had followed it.
async fn journalled(cx: &StepCx) -> Result<Advance, StepError> {
    let ((volume, revision), mut txn) = (required_volume(cx).await?, Txn::new());
    txn.replace(volume.key(), revision, volume.encode());
    Ok(Advance::Done(txn))
}

/// The volume that the operation is about.
fn subject(cx: &StepCx) -> Result<VolumeId, StepError> {
    cx.subject.parse().map_err(StepError::fatal)
}

/// The operation's input.
fn input(cx: &StepCx) -> Result<VolumeOperation, StepError> {
    VolumeOperation::decode(cx.input.clone()).map_err(StepError::fatal)
}

/// The server that the volume is attached to or detached from.
fn server(cx: &StepCx) -> Result<ServerId, StepError> {
    uuid(&input(cx)?.server).map(ServerId::from_uuid).map_err(StepError::fatal)
}

/// The volume's record; `None` if it was deleted with its server.
async fn volume(cx: &StepCx) -> Result<Option<(Volume, Revision)>, StepError> {
    let id = subject(cx)?;
    Ok(cx.view.read(|reader| reader.get::<Volume>(&id)).await??)
}

/// The same, but a missing record is an error.
async fn required_volume(cx: &StepCx) -> Result<(Volume, Revision), StepError> {
    volume(cx).await?.ok_or_else(|| StepError::refused("the volume no longer exists"))
}

/// Its attachment to this operation's server; `None` if it was deleted with the server.
async fn attachment(cx: &StepCx) -> Result<Option<(Attachment, Revision)>, StepError> {
    let (id, server) = (subject(cx)?, server(cx)?);
    let found = cx.view.read(|reader| reader.get::<Attachment>(&id)).await??;
    Ok(found.filter(|(attachment, _)| attachment.server == server.guest()))
}
