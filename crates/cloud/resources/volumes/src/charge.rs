//! The quota charges of volumes, snapshots and backups. They change in the same commit as the record.

use placement::quota;
use store::{DecodeError, Reader, Record, Txn};

use crate::error::VolumeError;
use crate::volume::{PER_VOLUME, VolumeRecord};

/// Adds to `txn` a new record and its quota charges.
pub(crate) fn insert(reader: &Reader<'_>, txn: &mut Txn, volume: &VolumeRecord) -> Result<(), VolumeError> {
    if volume.as_volume().is_some() {
        check_size(&quota::effective_limits(reader, volume.project.as_str())?, volume.gib)?;
    }
    insert_of_any_size(reader, txn, volume)
}

/// The same without the quota on the size of one volume.
pub(crate) fn insert_of_any_size(reader: &Reader<'_>, txn: &mut Txn, volume: &VolumeRecord) -> Result<(), VolumeError> {
    let limits = quota::effective_limits(reader, volume.project.as_str())?;
    for (resource, amount) in volume.charges() {
        limits.charge(&resource, amount, txn);
    }
    txn.create(volume.key(), volume.encode());
    Ok(())
}

/// Adds to `txn` the change in quota charges between two versions of a volume.
pub(crate) fn recharge(
    reader: &Reader<'_>,
    txn: &mut Txn,
    before: &VolumeRecord,
    next: &VolumeRecord,
) -> Result<(), DecodeError> {
    let (had, wanted) = (before.charges(), next.charges());
    let limits = quota::effective_limits(reader, next.project.as_str())?;
    for (resource, amount) in wanted.iter().filter(|charge| !had.contains(charge)) {
        limits.charge(resource, *amount, txn);
    }
    for (resource, amount) in had.iter().filter(|charge| !wanted.contains(charge)) {
        quota::refund(next.project.as_str(), resource, *amount, txn);
    }
    Ok(())
}

/// Rejects a volume that exceeds the per-volume size quota.
pub(crate) fn check_size(limits: &quota::EffectiveLimits, gib: u64) -> Result<(), VolumeError> {
    match limits.limit(PER_VOLUME).filter(|limit| gib > *limit) {
        Some(limit) => Err(VolumeError::OverQuota { resource: PER_VOLUME.to_owned(), wanted: gib, used: 0, limit }),
        None => Ok(()),
    }
}

/// Adds the quota refund for `volume` to `txn`.
pub fn refund(volume: &VolumeRecord, txn: &mut Txn) {
    for (resource, amount) in volume.charges() {
        quota::refund(volume.project.as_str(), &resource, amount, txn);
    }
}
