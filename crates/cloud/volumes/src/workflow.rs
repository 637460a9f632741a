//! The workflows on volumes, one in each module. The subject of each is one volume, snapshot or backup. Attaching and
//! detaching are workflows of `servers`.
//!
//! An attached server may be deleted meanwhile. Its node then reports that it has no such guest.

mod backup;
mod copy;
mod delete;
mod extend;
pub mod forget;
pub mod migrate;
mod restore;
mod retype;
mod revert;
pub mod step;
pub mod upload;

use std::sync::Arc;

use coordinator::Workflow;
use nodes::NodeSessions;
use secrets::Vault;

use crate::server::ServerLookup;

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
    vec![
        extend::workflow(context),
        copy::workflow(context),
        upload::workflow(context),
        backup::workflow(context),
        restore::workflow(context),
        restore::first_version(context),
        migrate::workflow(context),
        revert::workflow(context),
        delete::workflow(context),
        retype::workflow(context),
        forget::workflow(context),
    ]
}
