//! Cases in which deleted resources are restored or released. Whatever the fault, repeating the undo must bring back all
//! that was not released. The late and repeated commands of the sweep arrive after that.

use std::sync::Arc;
use std::time::Duration;

use balancers::Balancer;
use driver_fake::{DriverCall, Fault};
use networks::network::{self, NewNetwork};
use networks::router::{self, Interface, NewRouter};
use networks::subnet::{self, NewSubnet, Range};
use networks::{NetError, Network, Networks, Plan, Port, Requester, Router, Subnet};
use parking_lot::Mutex;
use recycle_bin::{BinEntry, GIB};
use servers::{Server, VmState};
use store::Record;
use undo::UndoError;
use volumes::{Attachment, VolumeRecord};

use super::create::{ServerVariant, create_with};
use super::disks::{self, VolumeAction};
use super::{cx, delete, firmware};
use crate::cell::{Answer, Cell, Daemon, PROJECT, caller};
use crate::churn::{Oracle, balancing};
use crate::content::records;
use crate::recycling;
use crate::sweep::trial;

/// More than the failures of two lasting faults.
const ATTEMPTS_MAX: u32 = 20;
/// The pause after an attempt grows by this much, so that the last attempts follow the sweep's pause of the store.
const BACKOFF_STEP: Duration = Duration::from_secs(10);
/// Time for a commit that is in flight.
const LATE_COMMIT: Duration = Duration::from_secs(1);
/// Longer than the rest of a preparation.
const RETENTION_SHORT: Duration = Duration::from_secs(120);
/// An undo that is requested this long before the expiry wins, unless a fault delays it.
const HEAD_START: Duration = Duration::from_millis(300);
/// Shorter than a restore and than an erase.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const POLLS_MAX: usize = 2000;

/// A case of the recycle bin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UndoCase {
    /// A server with a TPM is deleted and restored.
    Server,
    /// The same for a server whose only disks are volumes, which are deleted with it.
    ServerOnVolumes,
    /// A volume in a pool is detached, deleted, and restored into its running server.
    Volume,
    /// A deleted volume is restored with its snapshot and its backup.
    Copies,
    /// A deleted network is restored with its subnet and its router.
    Network,
    /// A load balancer is deleted and restored.
    Balancer,
    /// The first restore of a server fails on its node.
    FailedStart,
    /// A server and its volume expire during their undo.
    Expiry,
    /// A server is purged during its restore.
    Purge,
    /// A full disk releases a server and its volume, and their undo comes too late.
    Pressure,
}

impl UndoCase {
    pub(crate) const ALL: [UndoCase; 10] = [
        UndoCase::Server,
        UndoCase::ServerOnVolumes,
        UndoCase::Volume,
        UndoCase::Copies,
        UndoCase::Network,
        UndoCase::Balancer,
        UndoCase::FailedStart,
        UndoCase::Expiry,
        UndoCase::Purge,
        UndoCase::Pressure,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            UndoCase::Server => "undo-server",
            UndoCase::ServerOnVolumes => "undo-on-volumes",
            UndoCase::Volume => "undo-volume",
            UndoCase::Copies => "undo-copies",
            UndoCase::Network => "undo-network",
            UndoCase::Balancer => "undo-balancer",
            UndoCase::FailedStart => "undo-failed-start",
            UndoCase::Expiry => "undo-expiry",
            UndoCase::Purge => "undo-purge",
            UndoCase::Pressure => "undo-pressure",
        }
    }

    /// Whether a release competes with the undo, so that either may win.
    fn is_race(self) -> bool {
        matches!(self, UndoCase::Expiry | UndoCase::Purge | UndoCase::Pressure)
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        Box::pin(self.create(cell, oracle)).await;
        if self != UndoCase::ServerOnVolumes {
            recycling::write_root_disks(cell, oracle);
        }
        if !self.is_race() {
            expect_return(cell, oracle);
        }
        if self == UndoCase::Expiry {
            recycling::set_retention(cell, RETENTION_SHORT).await;
        }
        match self {
            UndoCase::Server | UndoCase::ServerOnVolumes | UndoCase::Volume | UndoCase::Balancer => {}
            UndoCase::Copies => delete_with_copies(cell, oracle).await,
            UndoCase::Network => delete_network(cell).await,
            UndoCase::FailedStart | UndoCase::Expiry | UndoCase::Purge | UndoCase::Pressure => {
                delete(cell, oracle).await
            }
        }
    }

    async fn create(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        match self {
            UndoCase::Network => create_network(cell).await,
            UndoCase::Balancer => balancing::send(cell, balancing::creation(cell, false)).await,
            UndoCase::Server => {
                firmware::create_flavor(cell).await;
                create_with(cell, oracle, "it", ServerVariant::WithTpm).await;
                settle(cell).await;
                firmware::write(cell, records::<Server>(cell).pop(), firmware::SECRET);
            }
            UndoCase::ServerOnVolumes => create_with(cell, oracle, "it", ServerVariant::OnVolumes).await,
            UndoCase::Expiry | UndoCase::Pressure => {
                create_with(cell, oracle, "it", ServerVariant::WithScsiVolume).await
            }
            UndoCase::FailedStart | UndoCase::Purge => create_with(cell, oracle, "it", ServerVariant::Plain).await,
            UndoCase::Volume => {
                create_with(cell, oracle, "it", ServerVariant::Plain).await;
                disks::create_in_pool(cell).await;
                request_in_turn(cell, oracle, &[VolumeAction::Attach]).await;
            }
            UndoCase::Copies => {
                create_with(cell, oracle, "it", ServerVariant::Plain).await;
                disks::create(cell).await;
                request_in_turn(cell, oracle, &[VolumeAction::Attach, VolumeAction::Snapshot, VolumeAction::BackUp])
                    .await;
            }
        }
        settle(cell).await;
    }

    pub(super) async fn execute(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        match self {
            UndoCase::Server | UndoCase::ServerOnVolumes => delete(cell, oracle).await,
            UndoCase::Volume => request_in_turn(cell, oracle, &[VolumeAction::Detach, VolumeAction::Delete]).await,
            UndoCase::Balancer => {
                balancing::send(cell, records::<Balancer>(cell).pop().map(|it| balancing::deletion(it.id))).await;
            }
            UndoCase::Copies | UndoCase::Network => {}
            UndoCase::FailedStart => {
                cell.machine.faults(|faults| faults.fail(DriverCall::Start, Fault::Refused("no memory".into()), 1));
            }
            UndoCase::Expiry => {
                let waits =
                    records::<BinEntry>(cell).into_iter().map(|entry| cell.outside.time().wait_for(entry.expires));
                let wait = waits.min().unwrap_or_default();
                cell.outside.sleep(wait.saturating_sub(HEAD_START)).await;
                recycling::request_undo(cell, oracle, None).await;
                // The entries of a failed restore or of another deletion expire too.
                settle(cell).await;
                cell.outside.sleep(RETENTION_SHORT * 2).await;
            }
            UndoCase::Purge => {
                recycling::request_undo(cell, oracle, None).await;
                await_transition(cell).await;
                recycling::purge(cell, recycling::list_entries(cell)).await;
            }
            UndoCase::Pressure => {
                cell.nodes().iter().for_each(|node| cell.machine.set_disk_shortfall(node, 2 * GIB));
                await_transition(cell).await;
                recycling::request_undo(cell, oracle, None).await;
                cell.nodes().iter().for_each(|node| cell.machine.set_disk_shortfall(node, 0));
            }
        }
        if !self.is_race() {
            repeat_undo(cell, oracle).await;
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let servers = records::<Server>(cell);
        let running = servers.iter().filter(|server| server.state.kind() == VmState::Active).count();
        let expected = usize::from(!matches!(self, UndoCase::Network | UndoCase::Balancer | UndoCase::Pressure));
        let left: Vec<_> =
            records::<BinEntry>(cell).into_iter().filter(|it| it.has_data() || !self.is_race()).collect();
        if running != expected || !left.is_empty() {
            return Some(format!("{running} servers run, and the recycle bin has {left:?}"));
        }
        let undos = records::<undo::UndoRun>(cell).len();
        if self != UndoCase::Pressure && undos != 1 + usize::from(self == UndoCase::FailedStart) {
            return Some(format!("it took {undos} undos"));
        }
        servers.first().filter(|_| self == UndoCase::Server).and_then(|server| firmware::missed(cell, server))
    }
}

async fn settle(cell: &Cell) {
    let _checked_at_the_end = trial::wait_idle(cell).await;
}

/// Records that all present resources and attachments must exist at the end.
fn expect_return(cell: &Cell, oracle: &Mutex<Oracle>) {
    let tables = [
        Server::all(),
        VolumeRecord::all(),
        Attachment::all(),
        Network::all(),
        Subnet::all(),
        Port::all(),
        Router::all(),
        Balancer::all(),
    ];
    let entries = tables.iter().flat_map(|table| cell.store.durable().range(table, usize::MAX).entries);
    oracle.lock().restorable = entries.map(|(key, _)| key).collect();
}

/// Repeats the undo until the bin is empty, or until it is refused.
async fn repeat_undo(cell: &Cell, oracle: &Mutex<Oracle>) {
    for attempt in 1..=ATTEMPTS_MAX {
        if trial::wait_idle(cell).await.is_err() {
            return;
        }
        if attempt == 1 && recycling::list_entries(cell).is_empty() {
            // An API that resumes after a pause sends its commit, although the request has timed out.
            cell.outside.sleep(LATE_COMMIT).await;
            settle(cell).await;
        }
        let entries = recycling::list_entries(cell);
        // A paused store may still commit a deletion whose request has timed out.
        if entries.is_empty() && !cell.is_paused(Daemon::Store) {
            return;
        }
        let answer = recycling::request_undo(cell, oracle, None).await;
        // A detachment that has failed leaves an entry with nothing to restore.
        let is_refused = matches!(answer, Answer::Received(Err(UndoError::Conflict(_))));
        if is_refused && entries.iter().all(|id| id.kind.is_connection()) {
            return;
        }
        // A node that has failed repeatedly takes no guests for a while.
        cell.outside.sleep(BACKOFF_STEP * attempt).await;
    }
    oracle.lock().complaints.push(format!("{ATTEMPTS_MAX} undos have left {:?}", recycling::list_entries(cell)));
}

/// Waits until a restore or a release has begun, unless a fault delays that.
async fn await_transition(cell: &Cell) {
    for _ in 0..POLLS_MAX {
        if !records::<BinEntry>(cell).iter().all(BinEntry::is_retained) {
            return;
        }
        cell.outside.sleep(POLL_INTERVAL).await;
    }
}

async fn request_in_turn(cell: &Cell, oracle: &Mutex<Oracle>, actions: &[VolumeAction]) {
    for action in actions {
        settle(cell).await;
        disks::ask(cell, oracle, *action).await;
    }
}

async fn delete_with_copies(cell: &Cell, oracle: &Mutex<Oracle>) {
    for copy in records::<VolumeRecord>(cell).into_iter().filter(|record| record.as_volume().is_none()) {
        let answer = cell.ask(move |control| {
            Box::pin(async move {
                let id = copy.id.to_string();
                control.volumes.delete_volume(&cx(&control, "req-delete"), &caller(), (copy.resource_kind(), &id)).await
            })
        });
        assert!(matches!(answer.await, Answer::Received(Ok(()))), "no fault is injected yet");
    }
    request_in_turn(cell, oracle, &[VolumeAction::Detach, VolumeAction::Delete]).await;
}

async fn change_networks<T: Send + 'static>(
    cell: &Cell,
    change: impl Fn(&mut Plan<'_>) -> Result<T, NetError> + Send + Sync + 'static,
) -> T {
    let requester = Requester { project: PROJECT.parse().expect("a plain word is an id"), admin: false };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            Networks::new(control.ring.world(), Arc::clone(control.servers.view())).decide(&requester, change).await
        })
    });
    let Answer::Received(result) = answer.await else { panic!("no fault is injected yet") };
    result.expect("the request is valid")
}

async fn create_network(cell: &Cell) {
    let network = change_networks(cell, |plan| network::create(plan, NewNetwork::default())).await.id;
    let new = NewSubnet::minimal(network, Range::Own("10.1.0.0/24".parse().expect("a CIDR")));
    let subnet = change_networks(cell, move |plan| subnet::create(plan, new.clone())).await.id;
    let router = change_networks(cell, |plan| router::create(plan, NewRouter::default())).await.id;
    change_networks(cell, move |plan| router::add_interface(plan, router, Interface::Subnet(subnet))).await;
}

async fn delete_network(cell: &Cell) {
    let network = records::<Network>(cell).into_iter().find(|network| !network.shared).expect("it was created").id;
    let subnet = records::<Subnet>(cell).into_iter().find(|subnet| subnet.network == network).map(|subnet| subnet.id);
    let router = records::<Router>(cell).pop().expect("it was created").id;
    change_networks(cell, move |plan| router::remove_interface(plan, router, None, subnet)).await;
    change_networks(cell, move |plan| router::delete(plan, router)).await;
    change_networks(cell, move |plan| network::delete(plan, network)).await;
}
