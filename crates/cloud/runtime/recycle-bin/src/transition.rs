//! The changes of an entry's state. Each adds to a transaction, and requires the revision at which the entry was read.

use store::{Record, Revision, Txn};

use crate::entry::{BinEntry, EntryId, EntryState, ReleaseReason};

/// The entry's state forbids a transition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// A restore has begun.
    #[error("{} {} is being restored. Wait until that has ended", .0.kind, .0.resource)]
    Restoring(EntryId),
    /// A release has begun.
    #[error("{} {} has left the recycle bin, and can no longer be restored", .0.kind, .0.resource)]
    Releasing(EntryId),
}

/// Protects a retained entry from release, for a restore that takes several commits.
pub fn begin_restore(txn: &mut Txn, entry: &BinEntry, revision: Revision) -> Result<(), StateError> {
    require_retained(entry)?;
    set_state(txn, entry, revision, EntryState::Restoring);
    Ok(())
}

/// Returns the entry of a failed restore to the bin. It does nothing in other states.
pub fn abort_restore(txn: &mut Txn, entry: &BinEntry, revision: Revision) {
    if entry.state == EntryState::Restoring {
        set_state(txn, entry, revision, EntryState::Retained);
    }
}

/// Deletes a retained or restoring entry, in the commit that makes its resource whole. Its owned keys remain.
pub fn consume(txn: &mut Txn, entry: &BinEntry, revision: Revision) -> Result<(), StateError> {
    if let EntryState::Releasing(_) = entry.state {
        return Err(StateError::Releasing(entry.id.clone()));
    }
    txn.remove(entry.key(), revision);
    Ok(())
}

/// Makes a deletion final. If the entry [needs an erase](BinEntry::needs_erase), the same commit must begin that operation.
/// Otherwise the release reconciler removes the entry, and logs it.
pub fn begin_release(
    txn: &mut Txn,
    entry: &BinEntry,
    revision: Revision,
    reason: ReleaseReason,
) -> Result<(), StateError> {
    require_retained(entry)?;
    set_state(txn, entry, revision, EntryState::Releasing(reason));
    Ok(())
}

/// Deletes an entry whose disks are erased, with its owned keys.
pub fn remove(txn: &mut Txn, entry: &BinEntry, revision: Revision) {
    txn.remove(entry.key(), revision);
    for key in &entry.owned_keys {
        txn.delete(key.clone());
    }
}

fn require_retained(entry: &BinEntry) -> Result<(), StateError> {
    match entry.state {
        EntryState::Retained => Ok(()),
        EntryState::Restoring => Err(StateError::Restoring(entry.id.clone())),
        EntryState::Releasing(_) => Err(StateError::Releasing(entry.id.clone())),
    }
}

fn set_state(txn: &mut Txn, entry: &BinEntry, revision: Revision, state: EntryState) {
    txn.replace(entry.key(), revision, BinEntry { state, ..entry.clone() }.encode());
}
