//! The workflows on servers.
//!
//! - `server.boot`: claim, build, activate. - `server.delete`: destroy, then release all resources.
//! - `server.power`: start, stop, reboot, pause, unpause. - `server.snapshot`: upload the disk as an image.
//! - `server.change`: rebuild, rescue, suspend and similar. - `server.shelve`: off its host, into an image.
//! - `server.move`: migrate or resize. - `server.clear`: delete the stale copy. - `node.drain`, `.fence`: many
//!   migrations.
//! - `volume.attach`, `.detach`, `.extend`, `.copy`, `.upload`, `.backup`, `.restore`, `.delete`: the same for disks that outlive
//!   servers.
//! - `port.attach`, `.detach`: attach and detach NICs.

mod boot;
mod change;
mod clear;
mod common;
mod delete;
mod drain_node;
mod migrate;
mod port;
mod power;
mod shelve;
mod snapshot;
mod volume;

use std::sync::Arc;
use std::time::Duration;

use coordinator::Workflow;
use nodes::NodeSessions;
use rpc::Target;
use secrets::Vault;

use crate::fence::Fencer;

/// How long a graceful guest shutdown may take.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(60);

/// The steps' dependencies besides the store and the peers.
#[derive(Clone)]
pub struct Context {
    /// The nodes connected to this coordinator.
    pub sessions: Arc<NodeSessions>,
    /// The scheduler.
    pub scheduler: Target,
    /// Addresses chosen by this process and not yet committed.
    pub picks: networks::Picks,
    /// Decrypts the keys of encrypted volumes.
    pub vault: Vault,
    /// Powers off nodes.
    pub fencer: Arc<dyn Fencer>,
}

/// All workflows on servers.
pub fn all(context: &Context) -> Vec<Workflow> {
    let others = [delete::workflow(context), power::workflow(context), snapshot::workflow(context)];
    boot::workflows(context)
        .into_iter()
        .chain(others)
        .chain([
            change::workflow(context),
            shelve::workflow(context),
            migrate::workflow(context),
            clear::workflow(context),
        ])
        .chain(drain_node::workflows(context))
        .chain(volume::workflows(context))
        .chain(port::workflows(context))
        .collect()
}
