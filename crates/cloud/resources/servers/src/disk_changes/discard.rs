//! Takes the volume of an own disk from its server, which gets a new disk or has stored this one as an image.
//!
//! Replaced data enters the recycle bin as an ordinary deleted volume, without a copy.

use std::time::Duration;

use coordinator::{StepCx, StepError};
use dispatch::OperationRequest;
use proto::volume::state::v1::VolumeOperation;
use recycle_bin::DeletionCause;
use store::{Reader, Record, Txn};
use volumes::deleted;
use volumes::operation::VOLUME_DELETE;
use volumes::workflow::forget;
use volumes::workflow::replaced::describe_copy;

use crate::own_disks::OwnVolume;
use crate::recycle::retention::Retention;
use crate::server::Server;

/// Leaves space for the suffixes within the API's 255 characters.
const NAME_CHARS_MAX: usize = 220;

/// The entry that a disk gets.
#[derive(Clone, Copy)]
pub struct EntryRequest {
    /// Follows the names of the server and of the disk in that of the volume.
    pub suffix: &'static str,
    /// The retention that the tenant's request has; `None`: no such request exists, and the entry is pinned.
    pub retention: Option<Duration>,
}

/// The transaction that removes `disk`, which no guest of `server` will use again. A retention of zero erases it.
pub fn discard(
    cx: &StepCx,
    reader: &Reader<'_>,
    server: &Server,
    disk: &OwnVolume,
    retained: EntryRequest,
) -> Result<Txn, StepError> {
    let OwnVolume { volume, attachment, .. } = disk;
    let mut txn = Txn::new();
    txn.remove(attachment.key(), disk.attachment_revision);
    if volume.node.is_none() {
        txn.remove(volume.key(), disk.revision);
        return Ok(txn);
    }
    let seconds = retained.retention.unwrap_or(recycle_bin::RETENTION_MAX).as_secs();
    let retention = Retention::new(cx, reader, server.id, seconds).filter(|_| deleted::is_restorable(reader, volume));
    let Some(retention) = retention else {
        let deletion = OperationRequest::new(VOLUME_DELETE, volume.id, &VolumeOperation::default());
        deletion.follow_up(cx, reader)?.begin(&cx.cx, &mut txn);
        return Ok(txn);
    };
    let disk_name = attachment.own_disk.unwrap_or(node_spec::OwnDisk::Root);
    let name = format!("{:.NAME_CHARS_MAX$}-{disk_name}-{}", server.name, retained.suffix);
    let copy = describe_copy(volume, volume.id, name);
    let mut entry = retention.create_entry(reader, deleted::describe(&copy));
    entry.set_cause(DeletionCause::Replacement);
    entry.is_pinned = retained.retention.is_none();
    deleted::save(reader, &mut entry, &copy)?;
    // No limit may refuse it: only its release erases the data.
    txn.remove(volume.key(), disk.revision).create(entry.key(), entry.encode());
    txn.merge(forget::ended(cx, reader, attachment)?);
    Ok(txn)
}
