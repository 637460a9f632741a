//! Scripts that reconfigure or migrate a server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driver_fake::{DriverCall, Latency};
use migration::NewMigration;
use node_spec::MigrationControl;
use parking_lot::Mutex;
use servers::migration::{MigrationStage, MigrationType};
use servers::{Migration, Rebuild, Server, ServerAction, ServerChange, VmState};

use super::create::{ServerVariant, create_with};
use super::disks::{self, VolumeAction};
use super::{cx, firmware, id_of, outcome_of};
use crate::cell::{Cell, Daemon, IMAGE, LARGER, caller};
use crate::churn::Oracle;
use crate::sweep::trial;

/// Half the transfer time of a guest whose migration is aborted.
const TRANSFER_TIME: Duration = Duration::from_secs(2);
/// How long a host stays off.
const OFF: Duration = Duration::from_secs(90);

/// How a server changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// Live migration.
    Live,
    /// Live migration with a volume on the host's local disk.
    LiveWithVolume,
    /// Live migration with a pool volume.
    LiveInPool,
    /// A live migration is aborted.
    Abort,
    /// Cold migration of a stopped server with a volume.
    Cold,
    /// The server is resized.
    Resize,
    /// A cold migration is confirmed.
    Confirm,
    /// A cold migration is reverted.
    Revert,
    /// A resize is reverted.
    RevertResize,
    /// The server is rebuilt.
    Rebuild,
    /// The server and its boot volume are rebuilt.
    RebuildVolume,
    /// The server boots from a rescue disk.
    Rescue,
    /// The server boots from its own disk again.
    Unrescue,
    /// The server is suspended to disk.
    Suspend,
    /// The server is resumed.
    Resume,
    /// The server is shelved.
    Shelve,
    /// The server is unshelved.
    Unshelve,
    /// The server's host is drained.
    Drain,
    /// The server's host has become a spare, and a rebalance empties it.
    Rebalance,
    /// The server's host, which resumes guests on boot, is powered off and fenced, and returns later.
    Fence,
    /// The same, and the operator repeats the request with other options during the evacuation.
    FenceAgain,
    /// The server is evacuated from a host that is only unreachable and returns later.
    Unfenced,
    /// Live migration, right after the guest has written to its TPM.
    LiveWithTpm,
    /// The same for a cold migration.
    ColdWithTpm,
    /// The same before the server is shelved; it is unshelved afterwards.
    ShelveWithTpm,
    /// A server with a TPM is evacuated, and its fenced host returns with another TPM state.
    FenceWithTpm,
}

/// One request.
#[derive(Clone, Debug)]
enum Request {
    /// `true`: name the other node as the destination.
    Migrate(MigrationType, bool),
    Change(ServerChange),
    Revert,
    Abort,
    Drain,
    Spare,
    Rebalance,
    /// The node (default: the server's), and the number of concurrent evacuations.
    Fence(Option<String>, u32),
}

impl Change {
    pub(super) const ALL: [Change; 26] = [
        Change::Live,
        Change::LiveWithVolume,
        Change::LiveInPool,
        Change::Abort,
        Change::Cold,
        Change::Resize,
        Change::Confirm,
        Change::Revert,
        Change::RevertResize,
        Change::Rebuild,
        Change::RebuildVolume,
        Change::Rescue,
        Change::Unrescue,
        Change::Suspend,
        Change::Resume,
        Change::Shelve,
        Change::Unshelve,
        Change::Drain,
        Change::Rebalance,
        Change::Fence,
        Change::FenceAgain,
        Change::Unfenced,
        Change::LiveWithTpm,
        Change::ColdWithTpm,
        Change::ShelveWithTpm,
        Change::FenceWithTpm,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Change::Live => "move-live",
            Change::LiveWithVolume => "move-live-with-volume",
            Change::LiveInPool => "move-live-in-pool",
            Change::Abort => "move-aborted",
            Change::Cold => "move-cold",
            Change::Resize => "resize",
            Change::Confirm => "move-confirmed",
            Change::Revert => "move-reverted",
            Change::RevertResize => "resize-reverted",
            Change::Rebuild => "rebuild",
            Change::RebuildVolume => "rebuild-volume",
            Change::Rescue => "rescue",
            Change::Unrescue => "unrescue",
            Change::Suspend => "suspend",
            Change::Resume => "resume",
            Change::Shelve => "shelve",
            Change::Unshelve => "unshelve",
            Change::Drain => "drain",
            Change::Rebalance => "rebalance",
            Change::Fence => "fence",
            Change::FenceAgain => "fence-again",
            Change::Unfenced => "evacuate-unfenced",
            Change::LiveWithTpm => "migrate-live-with-tpm",
            Change::ColdWithTpm => "migrate-cold-with-tpm",
            Change::ShelveWithTpm => "shelve-with-tpm",
            Change::FenceWithTpm => "fence-with-tpm",
        }
    }

    fn has_tpm(self) -> bool {
        matches!(self, Change::LiveWithTpm | Change::ColdWithTpm | Change::ShelveWithTpm | Change::FenceWithTpm)
    }

    /// The preparatory request, and the request under test.
    fn requests(self) -> (Option<Request>, Request) {
        let rebuild = Rebuild { image: IMAGE.to_owned(), replaces_volume: true, ..Rebuild::default() };
        let rescue = Request::Change(ServerChange::Rescue { image: None, admin_password: String::new() });
        let (cold, resize) =
            (Request::Migrate(MigrationType::Cold, true), Request::Migrate(MigrationType::Resize, false));
        match self {
            Change::Live | Change::LiveWithVolume | Change::LiveInPool | Change::LiveWithTpm | Change::Abort => {
                (None, Request::Migrate(MigrationType::Live, false))
            }
            Change::Cold | Change::ColdWithTpm => (None, cold),
            Change::Resize => (None, resize),
            Change::Confirm => (Some(cold), Request::Change(ServerChange::ConfirmResize)),
            Change::Revert => (Some(cold), Request::Revert),
            Change::RevertResize => (Some(resize), Request::Revert),
            Change::Rebuild | Change::RebuildVolume => {
                (None, Request::Change(ServerChange::Rebuild(Box::new(rebuild))))
            }
            Change::Rescue => (None, rescue),
            Change::Unrescue => (Some(rescue), Request::Change(ServerChange::Unrescue)),
            Change::Suspend => (None, Request::Change(ServerChange::Suspend)),
            Change::Resume => (Some(Request::Change(ServerChange::Suspend)), Request::Change(ServerChange::Resume)),
            Change::Shelve | Change::ShelveWithTpm => (None, Request::Change(ServerChange::Shelve)),
            Change::Unshelve => {
                (Some(Request::Change(ServerChange::Shelve)), Request::Migrate(MigrationType::Unshelve, false))
            }
            Change::Drain => (None, Request::Drain),
            Change::Rebalance => (Some(Request::Spare), Request::Rebalance),
            Change::Fence | Change::FenceAgain | Change::FenceWithTpm => (None, Request::Fence(None, 2)),
            Change::Unfenced => (None, Request::Migrate(MigrationType::Evacuation, false)),
        }
    }

    pub(super) async fn prepare(self, cell: &Cell, oracle: &Mutex<Oracle>) {
        let variant = if self.has_tpm() {
            firmware::create_flavor(cell).await;
            ServerVariant::WithTpm
        } else if self == Change::RebuildVolume {
            ServerVariant::OnVolumes
        } else {
            ServerVariant::Plain
        };
        create_with(cell, oracle, "it", variant).await;
        let is_in_pool = matches!(self, Change::LiveInPool | Change::Fence);
        if is_in_pool || matches!(self, Change::LiveWithVolume | Change::Cold | Change::Revert | Change::Unshelve) {
            if is_in_pool {
                disks::create_in_pool(cell).await
            } else {
                disks::create(cell).await
            }
            let _checked_at_the_end = trial::wait_idle(cell).await;
            disks::ask(cell, oracle, VolumeAction::Attach).await;
        }
        let _checked_at_the_end = trial::wait_idle(cell).await;
        if self == Change::Cold {
            super::ask(cell, oracle, ServerAction::Stop).await;
        }
        if self == Change::FenceWithTpm {
            firmware::write(cell, test_server(cell), firmware::SECRET);
            cell.outside.sleep(TRANSFER_TIME).await;
        }
        if matches!(self, Change::Rebuild | Change::Fence | Change::FenceAgain | Change::FenceWithTpm) {
            let server = test_server(cell).expect("no fault is injected yet");
            let content = cell.machine.write_disk(server.id.guest()).expect("its guest runs");
            oracle.lock().replaced_disk = server.node.map(|node| (node, content));
        }
        if let (Some(before), _) = self.requests() {
            send(cell, oracle, before).await;
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        let host = test_server(cell).and_then(|server| server.node);
        if self == Change::FenceAgain {
            let starting = Latency { min: TRANSFER_TIME, spread: Duration::ZERO };
            cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Start, starting)]));
        }
        if matches!(self, Change::Fence | Change::FenceAgain | Change::FenceWithTpm) {
            oracle.lock().resumes = true;
            switch_off(cell);
        } else if self == Change::Unfenced {
            disks::make_unreachable(cell, Some("it"));
        }
        if self.has_tpm() {
            let secret = if self == Change::FenceWithTpm { "stale" } else { firmware::SECRET };
            firmware::write(cell, test_server(cell), secret);
        }
        let sending = Latency {
            min: if self == Change::Abort { 2 * TRANSFER_TIME } else { Duration::ZERO },
            spread: Duration::ZERO,
        };
        cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Send, sending)]));
        send(cell, oracle, self.requests().1).await;
        if self == Change::Abort {
            cell.outside.sleep(TRANSFER_TIME / 2).await;
            send(cell, oracle, Request::Abort).await;
        } else if self == Change::FenceAgain {
            cell.outside.sleep(TRANSFER_TIME).await;
            send(cell, oracle, Request::Fence(host, 1)).await;
        } else if self == Change::ShelveWithTpm {
            let _checked_at_the_end = trial::wait_idle(cell).await;
            send(cell, oracle, Request::Migrate(MigrationType::Unshelve, false)).await;
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let (state, stage) = match self {
            Change::Live
            | Change::LiveWithVolume
            | Change::LiveInPool
            | Change::Drain
            | Change::Rebalance
            | Change::Fence
            | Change::FenceAgain
            | Change::LiveWithTpm
            | Change::ShelveWithTpm
            | Change::FenceWithTpm
            | Change::Unshelve => (VmState::Active, Some(MigrationStage::Completed)),
            Change::Abort => (VmState::Active, Some(MigrationStage::Cancelled)),
            Change::Unfenced => (VmState::Active, Some(MigrationStage::Failed)),
            Change::Cold | Change::ColdWithTpm | Change::Resize => (VmState::Resized, Some(MigrationStage::Finished)),
            Change::Confirm => (VmState::Active, Some(MigrationStage::Confirmed)),
            Change::Revert | Change::RevertResize => (VmState::Active, Some(MigrationStage::Reverted)),
            Change::Rebuild | Change::RebuildVolume | Change::Unrescue | Change::Resume => (VmState::Active, None),
            Change::Rescue => (VmState::Rescued, None),
            Change::Suspend => (VmState::Suspended, None),
            Change::Shelve => (VmState::Shelved, None),
        };
        let (server, last) = (test_server(cell)?, disks::all::<Migration>(cell).pop());
        let has_new_run = !matches!(self, Change::Rebuild | Change::RebuildVolume | Change::Unrescue) || server.run > 1;
        // Otherwise a late report from the run that received the migration would show the server as running.
        let knows_its_run = self != Change::Cold || server.run > 0;
        let has_expected_result = server.state.kind() == state
            && knows_its_run
            && has_new_run
            && stage.is_none_or(|stage| last.as_ref().is_some_and(|test_server| test_server.stage == stage));
        (!has_expected_result)
            .then(|| format!("the server is {} in run {}, after {last:?}", server.vm_state(), server.run))
            .or_else(|| self.has_tpm().then(|| firmware::missed(cell, &server)).flatten())
    }
}

pub(super) fn test_server(cell: &Cell) -> Option<Server> {
    disks::all::<Server>(cell).into_iter().find(|server| server.name == "it")
}

/// Powers off the server's host, and powers it on again after a while.
pub(super) fn switch_off(cell: &Arc<Cell>) {
    let Some(host) = test_server(cell).and_then(|server| server.node) else { return };
    for who in cell.daemons().into_iter().filter(|who| cell.nodes_of(*who).contains(&host)) {
        let Daemon::Agent(number) = who else { continue };
        cell.resumes_guests(number);
        cell.boot(number);
        let back = Arc::clone(cell);
        cell.outside.spawn("the host comes back", async move {
            back.outside.sleep(OFF).await;
            back.start(who);
        });
    }
}

async fn send(cell: &Cell, oracle: &Mutex<Oracle>, request: Request) {
    let Some(id) = id_of(oracle, "it") else { return };
    let node = test_server(cell).and_then(|server| server.node).unwrap_or_default();
    let other = cell.nodes().into_iter().find(|other| *other != node);
    let number = disks::all::<Migration>(cell).pop().map_or(0, |last| last.number);
    let up = BTreeSet::from_iter(cell.nodes());
    let what = format!("{request:?}");
    let name = format!("req-{}", cell.exec.now());
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let (cx, caller, servers) = (cx(&control, &name), caller(), &control.servers);
            match request {
                Request::Migrate(migration_type, is_named) => {
                    let flavor = (migration_type == MigrationType::Resize).then(|| LARGER.to_owned());
                    let new = NewMigration {
                        flavor,
                        host: other.filter(|_| is_named),
                        ..NewMigration::of_type(migration_type)
                    };
                    control.migrations.migrate_server(&cx, &caller, &id, &new).await
                }
                Request::Change(change) => servers.change(&cx, &caller, &id, &change).await.map(drop),
                Request::Revert => control.migrations.revert_resize(&cx, &caller, &id).await,
                Request::Abort => {
                    control
                        .migrations
                        .control_migration(&cx, &caller, (&id, number), MigrationControl { abort: true, force: false })
                        .await
                }
                Request::Spare => control.migrations.set_spare(&cx, &node, true).await,
                Request::Rebalance => {
                    let proposal =
                        migration::rebalance::propose(cx.world(), &servers.view().complete().await, &up, 10).await?;
                    control.migrations.rebalance(&cx, &proposal, 2).await
                }
                Request::Drain => control.migrations.drain(&cx, &node, 2).await,
                Request::Fence(named, at_once) => {
                    control.migrations.fence(&cx, &named.unwrap_or(node), Some("an operator"), (true, at_once)).await
                }
            }
        })
    });
    let answer = answer.await;
    cell.exec.note("client", "change", &format!("{what}: {:?}", outcome_of(&answer)));
}
