//! A server's volumes when it is placed on a node: allocated, exported and attached with it, and released on failure.

use coordinator::{STEP_OPS_MAX, StepCx, StepError};
use placement::Node;
use placement::claim::Manifest;
use proto::agent::v1::Build;
use store::{DecodeError, Reader, Record, Revision, Txn};
use volumes::allocation::{self, AllocationError, KeySource};
use volumes::workflow::forget;
use volumes::{Attachment, Phase, VolumeId, VolumeRecord, export, refund};

use super::{Context, attached};
use crate::server::ServerId;
use store::fields::bytes;

/// Transaction operations that deallocate one volume.
const DEALLOCATE_OPERATIONS: usize = 7;

/// The same for releasing one, which may start an operation or refund quotas.
const FREE_OPERATIONS: usize = 12;
/// The volumes that one transaction allocates or marks: as many as an accepting commit has, with a root disk in a pool.
const BATCH: usize = 9;

/// Allocates the next batch of the server's volumes on `node`, in `txn` and `manifest`. Returns whether there were any.
pub(crate) fn allocate(
    (keys, reader): (&KeySource<'_>, &Reader<'_>),
    id: ServerId,
    node: &Node,
    manifest: &mut Manifest<'_>,
    txn: &mut Txn,
) -> Result<bool, AllocationError> {
    let mut allocated = 0;
    for attachment in attached(reader, id)? {
        if allocated < BATCH {
            allocated += usize::from(allocation::allocate((keys, reader), attachment, node, manifest, txn)?);
        } else if let Some((volume, _)) = reader.get::<VolumeRecord>(&attachment.0.volume)? {
            // A node that only a later batch rejects would cost the boot one of its few attempts.
            allocation::check_node(reader, node, &volume)?;
        }
    }
    Ok(allocated > 0)
}

/// Reverses [`allocate`] for the next batch of volumes; `None` if none is left.
pub fn deallocate(reader: &Reader<'_>, id: ServerId) -> Result<Option<Txn>, DecodeError> {
    let mut txn = Txn::new();
    for attachment in attached(reader, id)? {
        if txn.operations() + DEALLOCATE_OPERATIONS > STEP_OPS_MAX {
            break;
        }
        allocation::deallocate(reader, attachment, &mut txn)?;
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// The server's volumes that other nodes export, each with its attachment epoch.
async fn remote_volumes(cx: &StepCx, id: ServerId) -> Result<Vec<(u64, VolumeRecord, Attachment)>, StepError> {
    let remote_volumes = cx.view.read(|reader| {
        let mut remote_volumes = Vec::new();
        for (attachment, _) in attached(reader, id)?.into_iter().filter(|(attachment, _)| attachment.export.is_some()) {
            let volume = reader.get::<VolumeRecord>(&attachment.volume)?;
            remote_volumes
                .extend(volume.map(|(volume, _)| (volumes::attachment::epoch(reader, volume.id), volume, attachment)));
        }
        Ok::<_, DecodeError>(remote_volumes)
    });
    Ok(remote_volumes.await??)
}

/// Exports the next remote volume, except the first, which [`add_exports`] handles. Returns whether there was one: the
/// step must then journal `exported` and run again, because a node treats two commands with the same number as
/// duplicates.
pub async fn export_next(context: &Context, cx: &StepCx, id: ServerId, exported: &mut u32) -> Result<bool, StepError> {
    let Some((attachment_epoch, volume, attachment)) =
        remote_volumes(cx, id).await?.into_iter().nth(*exported as usize + 1)
    else {
        return Ok(false);
    };
    Box::pin(export::export_volume(&context.volumes(), cx, (&volume, &attachment), attachment_epoch)).await?;
    *exported += 1;
    Ok(true)
}

/// Exports the server's volumes that are on other nodes' disks, and adds the exports to the build command.
pub async fn add_exports(
    context: &Context,
    cx: &StepCx,
    (id, node): (ServerId, &str),
    command: &mut Build,
) -> Result<(), StepError> {
    // A migrating server may arrive on a volume's host.
    let elsewhere = remote_volumes(cx, id).await?.into_iter().filter(|(_, volume, _)| volume.host() != Some(node));
    for (attachment_epoch, volume, attachment) in elsewhere {
        let exporter = export::export_volume(&context.volumes(), cx, (&volume, &attachment), attachment_epoch).await?;
        let named = bytes(volume.id.as_uuid());
        let all = command.spec.iter_mut().flat_map(|spec| &mut spec.volumes);
        all.filter(|disk| disk.id == named).for_each(|disk| disk.exporter = exporter.as_ref().map(Into::into));
    }
    Ok(())
}

/// The host with the data of the server's boot volume, or else of another volume. Any host works, but this one needs no
/// export.
pub fn preferred_host(reader: &Reader<'_>, id: ServerId) -> Result<Option<String>, DecodeError> {
    let mut all = attached(reader, id)?;
    all.sort_by_key(|(attachment, _)| !attachment.is_root);
    for (attachment, _) in all {
        let volume = reader.get::<VolumeRecord>(&attachment.volume)?;
        let Some((volume, _)) = volume else { continue };
        let source = allocation::find_pending_snapshot(reader, &volume)?;
        let host = volume.host().or(source.as_ref().and_then(VolumeRecord::host)).map(str::to_owned);
        if let Some(host) = host.or_else(|| volumes::hints::required_host(reader, &volume)) {
            return Ok(Some(host));
        }
    }
    Ok(None)
}

/// The record of a volume. The step is retried while that has an operation.
pub(crate) async fn read_idle(cx: &StepCx, id: VolumeId) -> Result<Option<(VolumeRecord, Revision)>, StepError> {
    let found = cx.view.read(|reader| {
        if coordinator::record::running(reader, &id.to_string()).is_some() {
            return Err(StepError::Retry { reason: format!("the volume {id} is busy").into(), unknown: true });
        }
        Ok(reader.get::<VolumeRecord>(&id)?)
    });
    found.await?
}

/// The node that copies or erases the data of `volume`; `None` if it has none.
pub(crate) async fn find_data_node(
    context: &Context,
    cx: &StepCx,
    volume: &VolumeRecord,
) -> Result<Option<String>, StepError> {
    let Some(node) = &volume.node else { return Ok(None) };
    if dispatch::is_member(cx, node).await? {
        return Ok(Some(node.clone()));
    }
    let Some(pool) = &volume.pool else { return Ok(None) };
    find_pool_node(context, cx, pool).await.map(Some)
}

/// A connected node that reaches `pool`.
pub(crate) async fn find_pool_node(context: &Context, cx: &StepCx, pool: &str) -> Result<String, StepError> {
    let connected = context.sessions.all();
    let found = cx.view.read(|reader| {
        let mut nodes = connected.iter().filter_map(|name| reader.get::<Node>(name).ok().flatten());
        nodes.find(|(node, _)| volumes::reach::pool_obstacle(reader, node, pool).is_none()).map(|(node, _)| node.name)
    });
    let reason = format!("no connected node reaches the pool {pool}").into();
    found.await?.ok_or(StepError::Retry { reason, unknown: true })
}

/// Marks the next batch of the server's volumes as attached in `txn`. Returns whether that was the last.
pub(crate) fn mark_attached(reader: &Reader<'_>, id: ServerId, txn: &mut Txn) -> Result<bool, DecodeError> {
    let mut pending = attached(reader, id)?;
    pending.retain(|(attachment, _)| attachment.phase != Phase::Attached);
    let is_last = pending.len() <= BATCH;
    for (attachment, revision) in pending.into_iter().take(BATCH) {
        let next = Attachment { phase: Phase::Attached, is_fresh: false, ..attachment };
        txn.replace(next.key(), revision, next.encode());
    }
    Ok(is_last)
}

/// Releases the server's volumes in `txn`, and deletes those created only for it.
pub(crate) fn free(cx: &StepCx, reader: &Reader<'_>, id: ServerId, txn: &mut Txn) -> Result<(), StepError> {
    attached(reader, id)?.iter().try_for_each(|(attachment, revision)| free_one(cx, reader, attachment, *revision, txn))
}

/// The same for as many volumes as fit into one transaction, which is empty if none is left.
pub(crate) fn free_batch(cx: &StepCx, reader: &Reader<'_>, id: ServerId) -> Result<Txn, StepError> {
    let mut txn = Txn::new();
    for (attachment, revision) in attached(reader, id)? {
        if txn.operations() + FREE_OPERATIONS > STEP_OPS_MAX {
            break;
        }
        free_one(cx, reader, &attachment, revision, &mut txn)?;
    }
    Ok(txn)
}

fn free_one(
    cx: &StepCx,
    reader: &Reader<'_>,
    attachment: &Attachment,
    revision: Revision,
    txn: &mut Txn,
) -> Result<(), StepError> {
    txn.remove(attachment.key(), revision);
    txn.merge(forget::ended(cx, reader, attachment)?);
    // A volume that was to be populated from a snapshot is useless without that data.
    let is_own = |volume: &VolumeRecord| {
        attachment.is_new && (attachment.delete_on_termination || volume.pending_snapshot().is_some())
    };
    let found = reader.get::<VolumeRecord>(&attachment.volume)?;
    let volume = found.filter(|(volume, _)| is_own(volume) && volume.node.is_none());
    if let Some((volume, revision)) = volume {
        txn.remove(volume.key(), revision);
        refund(&volume, txn);
    }
    Ok(())
}
