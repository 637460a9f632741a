//! Makes the files of a server's own disks volumes. No data is copied, and the guest keeps running.
//!
//! The records of a disk come first, with the phase `Attaching`. The node's response then confirms or removes them. Until it
//! has responded, only the node knows which form the disk has, so the operation neither ends nor times out.

use coordinator::{Advance, StepCx, StepError};
use dispatch::CommandOutcome;
use node_spec::{Failure, FailureCode, OwnDisk};
use proto::agent::v1::Attach;
use proto::agent::v1::perform_request::Action;
use store::{Reader, Record, Txn};
use volumes::{Attachment, AttachmentId, Phase, Resource, Volume, VolumeId, VolumeRecord};
use world::World;

use crate::own_disks::{OwnVolume, find_flavor_gib, list_volumes};
use crate::server::Server;
use crate::step::{self, Context};
use crate::volume::bus;
use crate::{guest, local_disks};

const GIB: u64 = 1 << 30;

/// The attachment that `disk` gets when it becomes a volume.
pub(crate) fn plan(world: &World, server: &Server, disk: OwnDisk) -> Attachment {
    let ephemeral = local_disks::describe(server).find(|it| OwnDisk::of(&it.spec) == Some(disk));
    Attachment {
        volume: VolumeId::random(world),
        id: AttachmentId::random(world),
        server: server.id.guest(),
        phase: Phase::Attaching,
        delete_on_termination: true,
        tag: None,
        bus: ephemeral.as_ref().map_or_else(|| bus::of_root(&server.content.hardware), |it| it.spec.bus),
        device: ephemeral.map_or_else(|| bus::root_device(server).to_owned(), |it| it.device),
        is_root: disk == OwnDisk::Root,
        is_cdrom: false,
        own_disk: Some(disk),
        boot_index: None,
        since: server.created,
        is_new: true,
        is_fresh: false,
        is_spared: false,
        export: None,
        attachment_epoch: 0,
    }
}

/// The record of the volume of a planned attachment.
pub(crate) fn describe_volume(reader: &Reader<'_>, server: &Server, attachment: &Attachment) -> VolumeRecord {
    // A flavor without a disk size gives the root disk that of its image.
    let gib = find_flavor_gib(server, attachment).filter(|gib| *gib > 0);
    let gib = gib.unwrap_or_else(|| server.content.virtual_bytes.div_ceil(GIB).max(1));
    let node = server.node.as_deref().and_then(|name| reader.get::<placement::Node>(name).ok().flatten());
    VolumeRecord {
        resource: Resource::Volume(Volume { is_server_disk: true, ..Volume::default() }),
        name: format!("{} disk", OwnDisk::encode(attachment.own_disk)),
        bootable: attachment.is_root,
        // A volume from one of its snapshots boots only on the same virtual hardware.
        properties: attachment.is_root.then(|| server.content.hardware.clone()),
        node: server.node.clone(),
        zone: node.map(|(node, _)| node.zone),
        ..VolumeRecord::minimal(attachment.volume, server.project.clone(), server.user.clone(), gib, server.created)
    }
}

/// The result of one round of an adoption.
pub(crate) enum Round {
    /// All planned disks are volumes.
    Complete,
    /// This commit precedes the next round.
    Advanced(Txn),
    /// A disk is still a file. The commit removes its records, and the operation then has to fail.
    Refused(Txn, Failure),
}

/// Creates the records of the next of the `planned` disks, or sends its command.
pub(crate) async fn advance(context: &Context, cx: &StepCx, planned: &[Attachment]) -> Result<Round, StepError> {
    let (server, node) = step::placed_server(cx).await?;
    if let Some(disk) = find_unconfirmed(cx, &server).await? {
        return match send(context, cx, &server, &disk).await? {
            CommandOutcome::Unreachable(reason) if cx.maybe_sent && dispatch::is_member(cx, &node).await? => {
                Err(StepError::Retry { reason, unknown: true })
            }
            CommandOutcome::Done(_) => Ok(Round::Advanced(confirm(disk))),
            CommandOutcome::Refused(reason) | CommandOutcome::Unreachable(reason) => {
                let txn = match find_reported_volume(&reason) {
                    Some(id) => cx.view.read(|reader| replace_id(reader, &disk, id)).await?,
                    None => remove(&disk),
                };
                Ok(Round::Refused(txn, reason))
            }
        };
    }
    let added = cx.view.read(|reader| {
        let attachment = planned.iter().find(|it| reader.entry(&it.key()).is_none())?;
        let volume = describe_volume(reader, &server, attachment);
        let mut txn = Txn::new();
        txn.create(volume.key(), volume.encode()).create(attachment.key(), attachment.encode());
        Some(txn)
    });
    Ok(added.await?.map_or(Round::Complete, Round::Advanced))
}

/// The undo of an interrupted round. An adoption is not reversed, so this only learns its outcome.
pub(crate) async fn settle(context: &Context, cx: &StepCx) -> Result<Advance, StepError> {
    let Some((server, _)) = step::server(cx).await? else { return Ok(Advance::nothing()) };
    let Some(disk) = find_unconfirmed(cx, &server).await? else { return Ok(Advance::nothing()) };
    let is_adopted = dispatch::is_member(cx, server.node.as_deref().unwrap_or_default()).await?
        && send(context, cx, &server, &disk).await?.answered()?.is_ok();
    Ok(Advance::Done(if is_adopted { confirm(disk) } else { remove(&disk) }))
}

async fn find_unconfirmed(cx: &StepCx, server: &Server) -> Result<Option<OwnVolume>, StepError> {
    let disks = cx.view.read(|reader| list_volumes(reader, server)).await??;
    Ok(disks.into_iter().find(|disk| disk.attachment.phase == Phase::Attaching))
}

async fn send(context: &Context, cx: &StepCx, server: &Server, disk: &OwnVolume) -> Result<CommandOutcome, StepError> {
    let described = cx.view.read(|reader| guest::describe_volume(reader, server, &disk.attachment, &disk.volume));
    let attach = Action::Attach(Attach { volume: Some((&described.await??).into()) });
    step::send_command(context, cx, server.node.as_deref().unwrap_or_default(), attach).await
}

/// The volume that a node already has for a disk: the cell was restored from a backup that precedes its adoption.
fn find_reported_volume(reason: &Failure) -> Option<VolumeId> {
    reason.cause().filter(|_| reason.code() == FailureCode::DiskIsVolume)?.values.first()?.parse().ok()
}

/// Stores the records of `disk` under the id that its node has reported. That must not name any other volume.
fn replace_id(reader: &Reader<'_>, disk: &OwnVolume, id: VolumeId) -> Txn {
    let mut txn = remove(disk);
    let volume = VolumeRecord { id, ..disk.volume.clone() };
    let attachment = Attachment { volume: id, phase: Phase::Attached, ..disk.attachment.clone() };
    if reader.entry(&volume.key()).is_none() && volumes::deleted::require_unused_id(reader, id).is_ok() {
        txn.create(volume.key(), volume.encode()).create(attachment.key(), attachment.encode());
    }
    txn
}

fn confirm(disk: OwnVolume) -> Txn {
    let attached = Attachment { phase: Phase::Attached, ..disk.attachment };
    let mut txn = Txn::new();
    txn.replace(attached.key(), disk.attachment_revision, attached.encode());
    txn
}

fn remove(disk: &OwnVolume) -> Txn {
    let mut txn = Txn::new();
    txn.remove(disk.attachment.key(), disk.attachment_revision).remove(disk.volume.key(), disk.revision);
    txn
}
