//! The configuration of a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use driver::Driver;
use names::Directory;
use rpc::{Peers, Target};
use signing::{Refusals, Verifier};
use telemetry::Ring;
use world::BoxFuture;

use crate::files::Files;

/// The configuration of a node.
pub struct Config {
    /// Its name, as in its identity.
    pub name: String,
    /// Its RPC endpoint, as address:port; empty within one process or a simulation.
    pub endpoint: String,
    /// The boot id of its host.
    pub boot_id: String,
    /// Whether guests that ran when the host went down are restarted after it boots.
    pub resume_after_boot: bool,
    /// The release that this process runs.
    pub release: String,
    /// The driver that runs its guests.
    pub driver: Driver,
    /// The time between the self-checks of a healthy node.
    pub self_check_interval: Duration,
    /// Its connections to peers, under its own identity.
    pub peers: Arc<dyn Peers>,
    /// The directory in which it finds its coordinators.
    pub directory: Arc<Directory>,
    /// Completes when this process owns its name. Until then another process may be the node, so it connects to no
    /// coordinator.
    pub named: Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    /// The services that store image content.
    pub images: Vec<Target>,
    /// Its private directory for files being uploaded.
    pub scratch: PathBuf,
    /// The files of that directory, and of the driver's image cache.
    pub files: Arc<dyn Files>,
    /// Verifies the signatures of commands.
    pub verifier: Arc<Verifier>,
    /// Reports refused commands.
    pub refusals: Arc<Refusals>,
    /// The spans of the process.
    pub ring: Arc<Ring>,
}
