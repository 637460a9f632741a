//! The volumes that come with a server: placed with it, handed over with it, and free again if it comes to nothing.

use coordinator::{StepCx, StepError};
use placement::Node;
use placement::claim::Manifest;
use proto::agent::v1::Build;
use store::{DecodeError, Reader, Record, Txn};
use volumes::{Attachment, Phase, Volume};

use crate::accept::volumes::refund;
use crate::fields::bytes;
use crate::guest::turn;
use crate::server::ServerId;
use crate::workflow::Context;
use crate::workflow::common::attached;
use crate::workflow::volume::place::{self, Keys, Misplaced};
use crate::workflow::volume::{forget, lend};

/// Adds to `txn` and to `room` that the server's volumes without a place get theirs on `node`. Returns whether there are such.
pub(super) fn place(
    (keys, reader): (&Keys<'_>, &Reader<'_>),
    id: ServerId,
    node: &Node,
    room: &mut Manifest<'_>,
    txn: &mut Txn,
) -> Result<bool, Misplaced> {
    let mut any = false;
    for attachment in attached(reader, id)? {
        any |= place::give((keys, reader), attachment, node, room, txn)?;
    }
    Ok(any)
}

/// Takes the places back that [`place`] gave; nothing if there are none.
pub(in crate::workflow) fn displace(reader: &Reader<'_>, id: ServerId) -> Result<Option<Txn>, DecodeError> {
    let mut txn = Txn::new();
    for attachment in attached(reader, id)? {
        place::take_back(reader, attachment, &mut txn)?;
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// The server's volumes that other nodes lend, each with the number of its attachment.
async fn borrowed(cx: &StepCx, id: ServerId) -> Result<Vec<(u64, Volume, Attachment)>, StepError> {
    let borrowed = cx.view.read(|reader| {
        let mut borrowed = Vec::new();
        for (attachment, _) in attached(reader, id)?.into_iter().filter(|(attachment, _)| attachment.loan.is_some()) {
            let volume = reader.get::<Volume>(&attachment.volume)?;
            borrowed.extend(volume.map(|(volume, _)| (turn(reader, volume.id), volume, attachment)));
        }
        Ok::<_, DecodeError>(borrowed)
    });
    Ok(borrowed.await??)
}

/// Has the next of them lent, but for the first, which [`borrow`] sees to. Returns whether there was one: then the step has to journal
/// `lent` and run again, since a node takes two orders with one number for the same.
pub(in crate::workflow) async fn lend_ahead(
    context: &Context,
    cx: &StepCx,
    id: ServerId,
    lent: &mut u32,
) -> Result<bool, StepError> {
    let Some((turn, volume, attachment)) = borrowed(cx, id).await?.into_iter().nth(*lent as usize + 1) else {
        return Ok(false);
    };
    lend::lend(context, cx, (&volume, &attachment), turn).await?;
    *lent += 1;
    Ok(true)
}

/// Has other nodes lend those of the server's volumes that are on their disks, and says so in the order to build it.
pub(in crate::workflow) async fn borrow(
    context: &Context,
    cx: &StepCx,
    (id, node): (ServerId, &str),
    order: &mut Build,
) -> Result<(), StepError> {
    // A server that is moving may come to where a volume is.
    let elsewhere = borrowed(cx, id).await?.into_iter().filter(|(_, volume, _)| volume.host() != Some(node));
    for (turn, volume, attachment) in elsewhere {
        let lender = lend::lend(context, cx, (&volume, &attachment), turn).await?;
        let named = bytes(volume.id.as_uuid());
        let all = order.spec.iter_mut().flat_map(|spec| &mut spec.volumes);
        all.filter(|disk| disk.id == named).for_each(|disk| disk.lender = lender.as_ref().map(Into::into));
    }
    Ok(())
}

/// The host that has the data of the server's volumes: that of the one that it boots from, or another. Any host will do, and this one needs
/// nobody to lend them.
pub(super) fn near(reader: &Reader<'_>, id: ServerId) -> Result<Option<String>, DecodeError> {
    let mut all = attached(reader, id)?;
    all.sort_by_key(|(attachment, _)| !attachment.is_root);
    for (attachment, _) in all {
        let volume = reader.get::<Volume>(&attachment.volume)?;
        if let Some(host) = volume.and_then(|(volume, _)| volume.host().map(str::to_owned)) {
            return Ok(Some(host));
        }
    }
    Ok(None)
}

/// Adds to `txn` that the server has its volumes.
pub(super) fn hand_over(reader: &Reader<'_>, id: ServerId, txn: &mut Txn) -> Result<(), DecodeError> {
    for (attachment, revision) in attached(reader, id)? {
        let next = Attachment { phase: Phase::There, is_fresh: false, ..attachment };
        txn.replace(next.key(), revision, next.encode());
    }
    Ok(())
}

/// Adds to `txn` that other servers can have them. Those that were made for this one alone go.
pub(super) fn free(cx: &StepCx, reader: &Reader<'_>, id: ServerId, txn: &mut Txn) -> Result<(), StepError> {
    for (attachment, revision) in attached(reader, id)? {
        txn.remove(attachment.key(), revision);
        txn.merge(forget::ended(cx, reader, &attachment)?);
        // One that should have got the data of a snapshot is nothing without it.
        let is_own = |volume: &Volume| attachment.is_new && (attachment.goes_with_server || volume.awaits.is_some());
        let found = reader.get::<Volume>(&attachment.volume)?;
        let volume = found.filter(|(volume, _)| is_own(volume) && volume.node.is_none());
        if let Some((volume, revision)) = volume {
            txn.remove(volume.key(), revision);
            refund(&volume, txn);
        }
    }
    Ok(())
}
