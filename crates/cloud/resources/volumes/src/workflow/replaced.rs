//! The copy that retains the data of a volume before a rebuild or a rollback of its server replaces that.
//!
//! It is a clone in the same backend, so it takes constant time. It has no record: it is created as a deleted volume.

use coordinator::{StepCx, StepError};
use dispatch::CommandOutcome;
use node_spec::VolumeId;
use proto::agent::v1::{self as wire, perform_request::Action};

use super::{Context, step};
use crate::encryption::VolumeEncryption;
use crate::node::detached_disk;
use crate::resource::{CopyOf, Resource, Volume};
use crate::volume::VolumeRecord;
use store::fields::bytes;

/// The copy of `original`. It has the original's age, by which the bin ranks it.
pub fn describe_copy(original: &VolumeRecord, id: VolumeId, name: String) -> VolumeRecord {
    // The copy of a root disk in a pool is an ordinary volume, whose source the API does not know.
    let copy_of = (!original.is_server_disk()).then_some(CopyOf::Volume(original.id));
    let mut copy = VolumeRecord {
        id,
        name,
        resource: Resource::Volume(Volume { copy_of, ..Volume::default() }),
        encryption: original.encryption.clone().map(|it| VolumeEncryption { is_new: false, ..it }),
        fault: None,
        failed_migration: None,
        ..original.clone()
    };
    copy.metadata.remove(crate::backup_policy::KEY);
    copy
}

/// Commands the node of `copy` to create its data.
pub async fn send_copy(
    context: &Context,
    cx: &StepCx,
    original: &VolumeRecord,
    copy: &VolumeRecord,
) -> Result<CommandOutcome, StepError> {
    let subject = step::read_subject(context, cx, original).await?;
    let volume = Some(detached_disk(copy, true));
    let command = Action::Copy(wire::Copy { from: bytes(original.id.as_uuid()), volume, from_pool: None });
    dispatch::send(&context.sessions, cx, copy.node.as_deref().unwrap_or_default(), subject, command).await
}
