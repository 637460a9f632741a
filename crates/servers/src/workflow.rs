//! The workflows over servers.
//!
//! - `server.boot`: claim all, then build, then hand over. - `server.delete`: destroy, then return all.
//! - `server.power`: start, stop, reboot, pause, unpause. - `server.snapshot`: upload the disk as an image.
//! - `server.change`: rebuild, rescue, suspend, and their like. - `server.shelve`: off its host, into an image.
//! - `server.move`: to another host or size. - `server.clear`: what that has left behind. - `node.drain`, `.fence`: many of these.
//! - `volume.attach`, `.detach`, `.extend`, `.copy`, `.upload`, `.backup`, `.restore`, `.delete`: the same for disks that outlive
//!   servers.
//! - `port.attach`, `.detach`: network cards that come to servers and leave them.

mod boot;
mod change;
mod clear;
mod common;
mod delete;
mod empty;
mod moving;
mod port;
mod power;
mod shelve;
mod snapshot;
mod volume;

use std::sync::Arc;
use std::time::Duration;

use coordinator::Workflow;
use identity::Vault;
use nodes::Attendance;
use rpc::Target;

use crate::fence::Fencer;

/// How long a guest's system may take to shut down when asked.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(60);

/// What the steps need beside the store and the peers.
#[derive(Clone)]
pub struct Context {
    /// Which nodes attend this coordinator.
    pub attendance: Arc<Attendance>,
    /// The scheduler.
    pub scheduler: Target,
    /// Addresses chosen by this process and not yet committed.
    pub picks: networks::Picks,
    /// What opens the keys of encrypted volumes.
    pub vault: Vault,
    /// What cuts the power of nodes.
    pub fencer: Arc<dyn Fencer>,
}

/// All workflows over servers.
pub fn all(context: &Context) -> Vec<Workflow> {
    let others = [delete::workflow(context), power::workflow(context), snapshot::workflow(context)];
    boot::workflows(context)
        .into_iter()
        .chain(others)
        .chain([
            change::workflow(context),
            shelve::workflow(context),
            moving::workflow(context),
            clear::workflow(context),
        ])
        .chain(empty::workflows(context))
        .chain(volume::workflows(context))
        .chain(port::workflows(context))
        .collect()
}
