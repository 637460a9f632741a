//! A volume that has snapshots is not deleted with its server.

use store::{Reader, Record, Txn};
use volumes::check::snapshots_of;
use volumes::{Attachment, VolumeError};

use crate::server::ServerId;
use crate::step;

/// The number of attachments that one transaction changes.
const BATCH: usize = 16;

/// Clears `delete_on_termination` of the next batch of such volumes in `txn`.
///
/// The commit that accepts the deletion has the first batch. From then on, the volumes that still have the flag cannot
/// get new snapshots, so the operation does the rest before it deletes anything.
pub(super) fn volumes_with_snapshots(reader: &Reader<'_>, id: ServerId, txn: &mut Txn) -> Result<(), VolumeError> {
    let mut changed = 0;
    for (attachment, revision) in step::attached(reader, id)? {
        if changed < BATCH && attachment.delete_on_termination && !snapshots_of(reader, attachment.volume)?.is_empty() {
            txn.replace(
                attachment.key(),
                revision,
                Attachment { delete_on_termination: false, is_spared: true, ..attachment }.encode(),
            );
            changed += 1;
        }
    }
    Ok(())
}
