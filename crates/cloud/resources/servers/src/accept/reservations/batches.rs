//! Plans the transactions that claim and release a reservation's slots.
//!
//! The reservation's record is the journal: each batch rewrites it with the slots that have a claim after the batch. So
//! the accounts balance at every commit, and any process can release the rest. Between batches its state keeps servers
//! from using it, and its expiry is the timeout after which coordinators release it.

use std::collections::BTreeSet;
use std::time::Duration;

use placement::batch::BatchBuilder;
use placement::{Claim, ClaimError, Holder, Manifest};
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::Wall;

use super::slots::Slot;
use crate::needs::Needs;
use crate::reservation::{CONSUMER, Reservation, ReservationState};

/// How long coordinators wait for the next batch of another process before they release the reservation.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_secs(20);
/// The operations of a batch for the reservation's record.
const RECORD_OPERATIONS: usize = 2;

/// The result of planning a batch of claims. Only the first variant changes the store.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClaimOutcome {
    /// This many of the pending slots are claimed.
    Claimed(usize),
    /// Others have claimed capacity on this host, which now fits `free` more slots.
    Shortage { host: usize, free: u32, reason: String },
    /// The reservation was released since the last batch.
    Interrupted,
}

/// Adds to `txn` the claims of as many of the `pending` slots as fit. `complete` is the record after the last batch; its
/// other slots are claimed already.
pub(super) fn claim(
    reader: &Reader<'_>,
    complete: &Reservation,
    needs: &Needs,
    pending: &[Slot],
    now: Wall,
    txn: &mut Txn,
) -> Result<ClaimOutcome, DecodeError> {
    let claimed = complete.slots.len() - pending.len();
    let revision = match reader.get::<Reservation>(&complete.id)? {
        None if claimed == 0 => None,
        Some((stored, revision)) if stored.state == ReservationState::Claiming && stored.slots.len() == claimed => {
            Some(revision)
        }
        Some(_) | None => return Ok(ClaimOutcome::Interrupted),
    };
    let (mut manifest, mut batch) = (Manifest::new(reader), BatchBuilder::new(RECORD_OPERATIONS));
    let mut count = 0;
    for slot in pending {
        let change = match claim_slot(reader, &mut manifest, complete, needs, slot) {
            Ok(change) => change,
            Err(ClaimError::Damaged(error)) => return Err(error),
            Err(error @ (ClaimError::NoCapacity { .. } | ClaimError::NoProvider(_))) => {
                let free = placement::fit::count(reader, slot.provider, &needs.resources, u32::MAX)?.count;
                let (free, _) = placement::groups::count(reader, slot.provider, &needs.groups, free)?;
                return Ok(ClaimOutcome::Shortage { host: slot.host, free, reason: error.to_string() });
            }
        };
        if !batch.add(change) {
            break;
        }
        count += 1;
    }
    let mut record = complete.clone();
    if batch.is_full() {
        let unclaimed: BTreeSet<_> = pending[count..].iter().map(|slot| slot.id).collect();
        record.slots.retain(|slot| !unclaimed.contains(slot));
        (record.state, record.expires) = (ReservationState::Claiming, now + BATCH_TIMEOUT);
    }
    txn.upsert(record.key(), revision, record.encode());
    txn.merge(batch.finish());
    Ok(ClaimOutcome::Claimed(count))
}

/// The claim of one slot, beside the earlier ones in `manifest`.
fn claim_slot(
    reader: &Reader<'_>,
    manifest: &mut Manifest<'_>,
    reservation: &Reservation,
    needs: &Needs,
    slot: &Slot,
) -> Result<Txn, ClaimError> {
    let claim = Claim {
        consumer: slot.id,
        holder: Holder::Consumer,
        allocations: manifest.divide(slot.provider, &needs.resources)?,
        groups: Vec::new(),
        project: reservation.project.to_string(),
        user: String::new(),
        consumer_type: CONSUMER.into(),
        changes: 0,
        client_updated: None,
    };
    let claim = claim.with_groups(manifest.select(slot.provider, &needs.groups)?);
    manifest.take_new(&claim)?;
    let mut alone = Manifest::new(reader);
    alone.take_new(&claim)?;
    Ok(alone.finish())
}

/// Adds to `txn` the release of as many slots as fit. Returns whether that was all, and deletes the reservation.
pub(super) fn release(
    reader: &Reader<'_>,
    (mut reservation, revision): (Reservation, Revision),
    now: Wall,
    txn: &mut Txn,
) -> Result<bool, DecodeError> {
    let mut batch = BatchBuilder::new(RECORD_OPERATIONS);
    while let Some(slot) = reservation.slots.last() {
        let mut change = Txn::new();
        placement::claim::release_guarded(reader, *slot, &mut change)?;
        if !batch.add(change) {
            break;
        }
        reservation.slots.pop();
    }
    let is_last = reservation.slots.is_empty();
    if is_last {
        txn.remove(reservation.key(), revision);
    } else {
        reservation.state = ReservationState::Releasing;
        reservation.expires = reservation.expires.earlier(now + BATCH_TIMEOUT);
        txn.replace(reservation.key(), revision, reservation.encode());
    }
    txn.merge(batch.finish());
    Ok(is_last)
}
