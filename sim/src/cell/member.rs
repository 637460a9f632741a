//! A process's membership, as the binary assembles it: its session, the directory, and its peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use liveness::core::{Settings, WatchFilter};
use liveness::{Instance, Options, Session, SessionOptions};
use names::{BalancedPeers, Directory, Listing, LocalProcess};
use pki::{Identity, Role};
use rpc::{Peers, Target};
use telemetry::Ring;
use world::World;

use super::Cell;
use crate::exec::Process;

/// Liveness probes are rare here, since a run lasts for days; liveness has its own simulation.
const ASK_EVERY: Duration = Duration::from_secs(6 * 3600);

/// The handles of a process that has joined the cell.
pub(super) struct Member {
    pub(super) session: Arc<Session>,
    pub(super) directory: Arc<Directory>,
    pub(super) peers: Arc<dyn Peers>,
}

/// The liveness instance of `own`.
pub(super) fn instance(
    cell: &Cell,
    process: Process,
    world: &World,
    ring: &Arc<Ring>,
    own: &Identity,
) -> Arc<Instance> {
    let options = Options {
        own: own.clone(),
        settings: Settings { ask_every: ASK_EVERY, ..Settings::default() },
        peers: cell.net.peers(process, own.clone()),
        prober: cell.net.prober(&own.name),
        ring: Arc::clone(ring),
        bootstrap: cell.size.control.bootstrap(),
    };
    Instance::start(world, options)
}

/// Opens the process's liveness session.
pub(super) fn join(
    cell: &Cell,
    process: Process,
    world: &World,
    ring: &Arc<Ring>,
    own: Identity,
    roles: BTreeSet<Role>,
    watch: WatchFilter,
) -> Member {
    let raw = cell.net.peers(process, own.clone());
    let local = roles.contains(&Role::Liveness);
    let mut listing = Listing::new(own.clone(), roles.clone(), own.name.clone());
    listing.serving = false;
    if roles.contains(&Role::Api) {
        // Image services must agree on each other's machines, or each retains its own surplus replica.
        listing.machine.clone_from(&own.name);
    }
    let offer = SessionOptions {
        listing,
        watch,
        local: local.then(|| Target { role: Role::Liveness, name: own.name.clone(), endpoint: String::new() }),
        bootstrap: cell.size.control.bootstrap(),
        peers: Arc::clone(&raw),
        prober: cell.net.prober(&own.name),
        ring: Arc::clone(ring),
        configured: Box::new(|_| {}),
    };
    let session = Session::start(world, offer);
    let directory = Arc::clone(session.directory());
    let here = LocalProcess { identity: own, roles, zone: String::new() };
    let peers: Arc<dyn Peers> = BalancedPeers::new(raw, &directory, here);
    Member { session, directory, peers }
}

impl Member {
    /// Announces that this process accepts calls.
    pub(super) fn serving(&self) {
        self.session.report(|listing| listing.serving = true);
    }
}
