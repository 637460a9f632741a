//! The workflows on volumes, one in each module. The subject of each is one volume, snapshot or backup. Attaching and
//! detaching are workflows of `servers`.
//!
//! An attached server may be deleted meanwhile. Its node then reports that it has no such guest.

mod adopt;
pub mod backup;
mod copy;
mod delete;
mod erase;
mod extend;
pub mod forget;
pub mod migrate;
mod reimage;
pub mod relocate;
pub mod replaced;
mod restore;
mod retype;
mod revert;
pub mod step;
pub mod upload;

use std::sync::Arc;

use coordinator::Workflow;
use coordinator::workflow::refusal_fault;
use node_spec::VolumeId;
use nodes::NodeSessions;
use secrets::Vault;
use store::{Reader, Record, Txn};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::message::{FailedAction, MessageId, UserMessage};
use crate::server::ServerLookup;
use crate::volume::VolumeRecord;

/// The steps' dependencies besides the store and the peers.
#[derive(Clone)]
pub struct Context {
    /// The nodes connected to this coordinator.
    pub sessions: Arc<NodeSessions>,
    /// Encrypts the keys of encrypted volumes.
    pub vault: Vault,
    /// The servers that volumes are attached to.
    pub servers: Arc<dyn ServerLookup>,
}

/// All workflows of this crate.
pub fn all(context: &Context) -> Vec<Workflow> {
    let workflows = [
        adopt::workflow(context),
        extend::workflow(context),
        copy::workflow(context),
        upload::workflow(context),
        backup::workflow(context),
        backup::streamed::workflow(context),
        restore::workflow(context),
        restore::first_version(context),
        migrate::workflow(context),
        migrate::attached(context),
        revert::workflow(context),
        reimage::workflow(context),
        delete::workflow(context),
        erase::workflow(context),
        retype::workflow(context),
        retype::attached(context),
        forget::workflow(context),
    ];
    workflows.into_iter().map(|workflow| workflow.with_refusal_handler(record_refusal)).collect()
}

/// Sets the fault of a volume whose operation was refused, unless it has one. An administrator can clear it.
fn record_refusal(reader: &Reader<'_>, subject: &str, now: Wall, txn: &mut Txn) {
    let Ok(id) = subject.parse::<VolumeId>() else { return };
    if let Ok(Some((volume, revision))) = reader.get::<VolumeRecord>(&id)
        && volume.fault.is_none()
    {
        let failed = VolumeRecord { fault: Some(refusal_fault()), updated: now, ..volume };
        txn.replace(failed.key(), revision, failed.encode());
        // A handler has no source of randomness. A volume has one refusal per revision.
        let message = MessageId::from_uuid(Uuid::from_u128(id.as_uuid().as_u128() ^ u128::from(revision.as_u64())));
        UserMessage::new(message, &failed, FailedAction::Unknown, &refusal_fault(), now).add(reader, txn);
    }
}
