//! Sweep scripts: the requests that trigger each workflow, and races between workflows.

mod balancing;
mod cases;
mod changes;
mod contents;
mod create;
mod data;
mod dedicated;
mod devices;
pub(crate) mod disks;
mod firmware;
mod isolations;
mod many_volumes;
mod nfs;
mod nics;
pub(crate) mod outages;
mod provider_networks;
mod relocations;
mod removed_nodes;
mod root_disks;
mod schedules;
mod server_backups;
mod stopped_rollbacks;
mod streamed;
mod takeovers;
#[cfg(test)]
mod tests;
mod trunks;
mod undos;
mod wide;

use std::sync::Arc;

pub use balancing::BalancerCase;
pub use cases::Script;
pub use changes::Change;
use contents::{has_own_image, import, snapshot};
use create::{ServerVariant, create, create_anti_affine, create_together, create_wide, create_with};
pub use data::Data;
pub use dedicated::DedicatedCase;
pub use devices::DeviceCase;
use disks::VolumeAction;
use driver::PostOutcome;
pub use isolations::IsolationCase;
pub use many_volumes::ManyVolumes;
pub use nfs::NfsCase;
pub use outages::OutageCase;
use parking_lot::Mutex;
pub use provider_networks::ProviderCase;
pub use relocations::RelocationCase;
pub use removed_nodes::RemovedNodeCase;
pub use root_disks::RootDiskCase;
pub use schedules::ScheduleCase;
pub use server_backups::ServerBackupCase;
use servers::{AcceptError, Server, ServerAction};
pub use stopped_rollbacks::StoppedRollbackCase;
use store::{KeyRange, Record};
pub use streamed::StreamedCase;
pub use takeovers::TakeoverCase;
use telemetry::Cx;
pub use trunks::TrunkCase;
pub use undos::UndoCase;
pub use wide::Wide;

use super::trial;
use crate::cell::{Answer, Cell, Control, caller};
use crate::churn::{Acceptance, Oracle};

/// Request timeout.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(30);
/// The password that a guest posts, the number of attempts, and the pause between them.
const PASSWORD: &str = "encrypted";
const POSTS: usize = 20;
/// Time after which a volume stored elsewhere is released by an unreachable host; the host stays down for longer.
const FREED: std::time::Duration = std::time::Duration::from_secs(50);
const POST_PAUSE: std::time::Duration = std::time::Duration::from_secs(5);
/// Servers that fill both nodes of the cell.
const FULL: usize = 8;

impl Script {
    /// Whether its cell has the current format level. The others test what only an unfinished upgrade can meet.
    pub(super) const fn is_upgraded(self) -> bool {
        !matches!(self, Script::BackUpDuringUpgrade | Script::StoppedRollback(StoppedRollbackCase::Unwritten))
    }

    /// Whether it tests deletions that erase at once. The other cases have the recycle bin of a new cell.
    pub(super) fn has_no_bin(self) -> bool {
        matches!(
            self,
            Script::Delete
                | Script::DeleteVolume
                | Script::DeleteWithVolume
                | Script::RemovedNode(_)
                | Script::Data(Data::DeleteDuringClone)
                | Script::Streamed(StreamedCase::Deleted)
        )
    }

    /// Creates the preconditions.
    pub(super) async fn prepare(self, cell: &Cell, others: usize, oracle: &Mutex<Oracle>) {
        let others = if self == Script::BootWithoutCapacity { FULL } else { others };
        for number in 0..others {
            create(cell, oracle, &format!("other-{number}")).await;
        }
        match self {
            Script::Boot
            | Script::BootTogether
            | Script::BootWide
            | Script::BootAntiAffinity
            | Script::DeleteDuringBoot
            | Script::BootFromVolume
            | Script::DeleteDuringBootFromVolume
            | Script::BootWithoutCapacity
            | Script::Import
            | Script::ImportStaged => {}
            Script::Change(change) => change.prepare(cell, oracle).await,
            Script::Data(data) => data.prepare(cell, oracle).await,
            Script::ManyVolumes(many) => many.prepare(cell, oracle).await,
            Script::Balancer(case) => case.prepare(cell).await,
            Script::Dedicated(case) => case.prepare(cell, oracle).await,
            Script::Device(case) => case.prepare(cell, oracle).await,
            Script::Trunk(case) => case.prepare(cell, oracle).await,
            Script::Provider(case) => case.prepare(cell, oracle).await,
            Script::Takeover(case) => case.prepare(cell, oracle).await,
            Script::Undo(case) => case.prepare(cell, oracle).await,
            Script::Isolation(case) => case.prepare(cell, oracle).await,
            Script::RootDisk(case) => case.prepare(cell, oracle).await,
            Script::Outage(case) => case.prepare(cell, oracle).await,
            Script::Relocation(case) => case.prepare(cell, oracle).await,
            Script::RemovedNode(case) => case.prepare(cell, oracle).await,
            Script::Nfs(case) => case.prepare(cell, oracle).await,
            Script::Streamed(case) => case.prepare(cell, oracle).await,
            Script::Schedule(case) => case.prepare(cell, oracle).await,
            Script::ServerBackup(case) => case.prepare(cell, oracle).await,
            Script::StoppedRollback(case) => case.prepare(cell, oracle).await,
            Script::Wide(wide) => wide.prepare(cell),
            Script::DeleteWide => create_wide(cell, oracle).await,
            Script::Delete
            | Script::PostPassword
            | Script::Stop
            | Script::Reboot
            | Script::RebootHard
            | Script::Pause
            | Script::DeleteDuringStop
            | Script::Snapshot
            | Script::DeleteDuringSnapshot => create(cell, oracle, "it").await,
            Script::Plug | Script::DeleteDuringPlug => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
            }
            Script::Unplug | Script::DeleteDuringUnplug => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                nics::plug(cell, oracle).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
            }
            Script::DeletePort | Script::DeleteDuringDeletePort => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                nics::plug_own_port(cell, oracle).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
            }
            Script::Revert => {
                create(cell, oracle, "it").await;
                disks::create(cell).await;
                for first in [VolumeAction::Attach, VolumeAction::Snapshot, VolumeAction::Detach] {
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                    disks::ask(cell, oracle, first).await;
                }
            }
            Script::RevertAttached => {
                create(cell, oracle, "it").await;
                disks::create(cell).await;
                for first in [VolumeAction::Attach, VolumeAction::Snapshot] {
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                    disks::ask(cell, oracle, first).await;
                }
                let _checked_at_the_end = trial::wait_idle(cell).await;
                ask(cell, oracle, ServerAction::Stop).await;
            }
            Script::Attach | Script::DeleteDuringAttach | Script::UploadUnallocated => {
                create(cell, oracle, "it").await;
                disks::create(cell).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
            }
            Script::BootFromSnapshot | Script::DeleteDuringBootFromSnapshot => {
                create(cell, oracle, "first").await;
                disks::create(cell).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                for first in [VolumeAction::Attach, VolumeAction::Snapshot] {
                    disks::ask_of(cell, oracle, "first", first).await;
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                }
            }
            Script::AttachElsewhere
            | Script::AttachRemote
            | Script::ExtendRemote
            | Script::DeleteWithRemote
            | Script::ReattachRemoteLocally => {
                create_anti_affine(cell, oracle).await;
                if self == Script::AttachElsewhere {
                    disks::create_in_pool(cell).await
                } else {
                    disks::create(cell).await
                }
                let _checked_at_the_end = trial::wait_idle(cell).await;
                for first in [VolumeAction::Attach, VolumeAction::Detach] {
                    disks::ask_of(cell, oracle, "first", first).await;
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                }
                if !matches!(self, Script::AttachElsewhere | Script::AttachRemote) {
                    let delete_on_termination = self == Script::DeleteWithRemote;
                    disks::ask(
                        cell,
                        oracle,
                        if delete_on_termination {
                            VolumeAction::AttachDeleteOnTermination
                        } else {
                            VolumeAction::Attach
                        },
                    )
                    .await;
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                }
            }
            Script::AttachFromUnreachable => {
                create_anti_affine(cell, oracle).await;
                disks::create_in_pool(cell).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                disks::ask_of(cell, oracle, "first", VolumeAction::Attach).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
            }
            Script::MigrateToPool | Script::MigrateToDisk | Script::MigrateToFullDisk => {
                create(cell, oracle, "it").await;
                disks::create_for_retype(cell, self != Script::MigrateToPool).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                for first in [VolumeAction::Attach, VolumeAction::Detach] {
                    disks::ask(cell, oracle, first).await;
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                }
            }
            Script::DetachFromUnreachable => {
                create(cell, oracle, "it").await;
                disks::create_in_pool(cell).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                disks::ask(cell, oracle, VolumeAction::Attach).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
            }
            Script::AttachAgain
            | Script::ForceDetach
            | Script::Detach
            | Script::Extend
            | Script::DeleteVolume
            | Script::DeleteWithVolume
            | Script::DeleteDuringExtend
            | Script::Copy
            | Script::DeleteDuringCopy
            | Script::CloneDetached
            | Script::Upload
            | Script::BackUp
            | Script::BackUpDuringUpgrade
            | Script::Restore
            | Script::DeleteDuringDetach => {
                create(cell, oracle, "it").await;
                disks::create(cell).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                let delete_on_termination = matches!(
                    self,
                    Script::DeleteWithVolume
                        | Script::DeleteDuringExtend
                        | Script::DeleteDuringDetach
                        | Script::DeleteDuringCopy
                );
                let first =
                    if delete_on_termination { VolumeAction::AttachDeleteOnTermination } else { VolumeAction::Attach };
                disks::ask(cell, oracle, first).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                let is_alone = matches!(
                    self,
                    Script::AttachAgain
                        | Script::DeleteVolume
                        | Script::CloneDetached
                        | Script::Upload
                        | Script::Restore
                );
                if is_alone {
                    disks::ask(cell, oracle, VolumeAction::Detach).await;
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                }
                // The backup is incremental, so it needs an earlier one.
                if matches!(self, Script::Restore | Script::BackUp | Script::BackUpDuringUpgrade) {
                    disks::ask(cell, oracle, VolumeAction::BackUp).await;
                    let _checked_at_the_end = trial::wait_idle(cell).await;
                }
            }
            Script::Start | Script::Unpause => {
                create(cell, oracle, "it").await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                ask(cell, oracle, if self == Script::Start { ServerAction::Stop } else { ServerAction::Pause }).await;
            }
        }
    }

    /// The expected outcome that a fault-free run failed to produce. Server states are checked elsewhere.
    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        match self {
            Script::Change(change) => change.missed(cell),
            Script::Data(data) => data.missed(cell),
            Script::ManyVolumes(many) => many.missed(cell),
            Script::Balancer(case) => case.missed(cell),
            Script::Dedicated(case) => case.missed(cell),
            Script::Device(case) => case.missed(cell),
            Script::Trunk(case) => case.missed(cell),
            Script::Provider(case) => case.missed(cell),
            Script::Takeover(case) => case.missed(cell),
            Script::Undo(case) => case.missed(cell),
            Script::Isolation(case) => case.missed(cell),
            Script::RootDisk(case) => case.missed(cell),
            Script::Outage(case) => case.missed(cell),
            Script::Relocation(case) => case.missed(cell),
            Script::RemovedNode(case) => case.missed(cell),
            Script::Nfs(case) => case.missed(cell),
            Script::Streamed(case) => case.missed(cell),
            Script::Schedule(case) => case.missed(cell),
            Script::ServerBackup(case) => case.missed(cell),
            Script::StoppedRollback(case) => case.missed(cell),
            Script::Wide(wide) => wide.missed(cell),
            Script::Snapshot if !has_own_image(cell) => Some("the disk was not uploaded".to_owned()),
            Script::PostPassword if !has_password(cell) => Some("the password was not stored".to_owned()),
            Script::BootAntiAffinity if !servers(cell).iter().all(|server| server.node.is_some()) => {
                Some("a server has no host, though there is one for each".to_owned())
            }
            Script::Import | Script::ImportStaged if !has_own_image(cell) => Some("no data was imported".to_owned()),
            Script::Attach
            | Script::AttachAgain
            | Script::AttachElsewhere
            | Script::AttachFromUnreachable
            | Script::AttachRemote
            | Script::ReattachRemoteLocally
                if !disks::has_expected_result(cell, VolumeAction::Attach) =>
            {
                Some("the volume is not attached".to_owned())
            }
            Script::DeleteDuringDetach if !disks::has_expected_result(cell, VolumeAction::Detach) => {
                Some("the volume was deleted with the server".to_owned())
            }
            Script::Revert if !disks::has_expected_result(cell, VolumeAction::Revert) => {
                Some("the volume was not reverted".to_owned())
            }
            Script::RevertAttached if !disks::has_reverted_in_place(cell) => {
                Some("the attached volume was not reverted".to_owned())
            }
            Script::Detach | Script::DetachFromUnreachable | Script::ForceDetach
                if !disks::has_expected_result(cell, VolumeAction::Detach) =>
            {
                Some("the volume is still attached".to_owned())
            }
            Script::Extend | Script::ExtendRemote if !disks::has_expected_result(cell, VolumeAction::Extend) => {
                Some("the volume was not extended".to_owned())
            }
            Script::BootFromVolume if !disks::has_expected_result(cell, VolumeAction::Attach) => {
                Some("the server's volumes are not attached".to_owned())
            }
            Script::BootFromSnapshot if !disks::has_copied(cell) => Some("the server has no copy".to_owned()),
            Script::DeleteVolume | Script::DeleteWithVolume | Script::DeleteWithRemote | Script::DeleteDuringExtend
                if !disks::has_expected_result(cell, VolumeAction::Delete) =>
            {
                Some("the volume still exists".to_owned())
            }
            Script::MigrateToPool | Script::MigrateToDisk
                if !disks::has_expected_result(cell, VolumeAction::Retype) =>
            {
                Some("the volume was not migrated".to_owned())
            }
            Script::MigrateToFullDisk if !disks::has_stayed(cell) => {
                Some("the volume migration was not rejected".to_owned())
            }
            Script::Copy if !disks::has_expected_result(cell, VolumeAction::Snapshot) => {
                Some("there is no snapshot".to_owned())
            }
            Script::CloneDetached if !disks::has_expected_result(cell, VolumeAction::Clone) => {
                Some("there is no copy".to_owned())
            }
            Script::Upload | Script::UploadUnallocated if !has_own_image(cell) => {
                Some("the volume was not uploaded".to_owned())
            }
            Script::BackUp | Script::BackUpDuringUpgrade if !disks::has_expected_result(cell, VolumeAction::BackUp) => {
                Some("there is no backup".to_owned())
            }
            Script::Restore if !disks::has_expected_result(cell, VolumeAction::Restore) => {
                Some("the volume was not restored".to_owned())
            }
            Script::Plug if nics::count(cell) != 2 => Some("the NIC is not attached".to_owned()),
            Script::Unplug if nics::count(cell) != 1 => Some("the NIC is still attached".to_owned()),
            Script::DeletePort if nics::count(cell) != 1 => Some("the NIC is still attached".to_owned()),
            Script::DeletePort | Script::DeleteDuringDeletePort if nics::has_own_port(cell) => {
                Some("the port still exists".to_owned())
            }
            Script::Copy
            | Script::UploadUnallocated
            | Script::Revert
            | Script::RevertAttached
            | Script::ForceDetach
            | Script::DeleteDuringCopy
            | Script::CloneDetached
            | Script::Upload
            | Script::BackUp
            | Script::BackUpDuringUpgrade
            | Script::Restore
            | Script::Plug
            | Script::Unplug
            | Script::DeleteDuringPlug
            | Script::DeleteDuringUnplug
            | Script::DeletePort
            | Script::DeleteDuringDeletePort
            | Script::Import
            | Script::ImportStaged
            | Script::Snapshot
            | Script::PostPassword
            | Script::Boot
            | Script::BootTogether
            | Script::BootWide
            | Script::BootAntiAffinity
            | Script::BootWithoutCapacity
            | Script::Delete
            | Script::DeleteWide
            | Script::DeleteDuringBoot
            | Script::Stop
            | Script::Start
            | Script::Reboot
            | Script::RebootHard
            | Script::Pause
            | Script::Unpause
            | Script::DeleteDuringStop
            | Script::DeleteDuringSnapshot
            | Script::DeleteDuringAttach
            | Script::DeleteDuringExtend
            | Script::DeleteDuringDetach
            | Script::BootFromVolume
            | Script::DeleteDuringBootFromVolume
            | Script::BootFromSnapshot
            | Script::DeleteDuringBootFromSnapshot
            | Script::AttachElsewhere
            | Script::DetachFromUnreachable
            | Script::AttachFromUnreachable
            | Script::AttachRemote
            | Script::ExtendRemote
            | Script::DeleteWithRemote
            | Script::ReattachRemoteLocally
            | Script::MigrateToPool
            | Script::MigrateToDisk
            | Script::MigrateToFullDisk
            | Script::Attach
            | Script::AttachAgain
            | Script::Detach
            | Script::Extend
            | Script::DeleteVolume
            | Script::DeleteWithVolume => None,
        }
    }

    /// Sends the requests under test.
    pub(super) async fn execute(self, cell: &Arc<Cell>, oracle: &Mutex<Oracle>) {
        match self {
            Script::Boot | Script::BootWithoutCapacity => create(cell, oracle, "it").await,
            Script::Change(change) => change.execute(cell, oracle).await,
            Script::Data(data) => data.execute(cell, oracle).await,
            Script::ManyVolumes(many) => many.execute(cell, oracle).await,
            Script::Balancer(case) => case.execute(cell).await,
            Script::Dedicated(case) => case.execute(cell, oracle).await,
            Script::Device(case) => case.execute(cell, oracle).await,
            Script::Trunk(case) => case.execute(cell, oracle).await,
            Script::Provider(case) => case.execute(cell, oracle).await,
            Script::Takeover(case) => case.execute(cell, oracle).await,
            Script::Undo(case) => case.execute(cell, oracle).await,
            Script::Isolation(case) => case.execute(cell, oracle).await,
            Script::RootDisk(case) => case.execute(cell, oracle).await,
            Script::Outage(case) => case.execute(cell, oracle).await,
            Script::Relocation(case) => case.execute(cell, oracle).await,
            Script::RemovedNode(case) => case.execute(cell, oracle).await,
            Script::Nfs(case) => case.execute(cell, oracle).await,
            Script::Streamed(case) => case.execute(cell, oracle).await,
            Script::Schedule(case) => case.execute(cell).await,
            Script::ServerBackup(case) => case.execute(cell, oracle).await,
            Script::StoppedRollback(case) => case.execute(cell, oracle).await,
            Script::Wide(wide) => wide.execute(cell).await,
            Script::BootTogether => create_together(cell, oracle).await,
            Script::BootWide => create_wide(cell, oracle).await,
            Script::BootAntiAffinity => create_anti_affine(cell, oracle).await,
            Script::Delete | Script::DeleteWide | Script::DeleteWithVolume | Script::DeleteWithRemote => {
                delete(cell, oracle).await;
            }
            Script::Attach | Script::AttachAgain | Script::AttachElsewhere | Script::AttachRemote => {
                disks::ask(cell, oracle, VolumeAction::Attach).await;
            }
            Script::DetachFromUnreachable => {
                disks::make_unreachable(cell, None);
                disks::ask(cell, oracle, VolumeAction::Detach).await;
            }
            Script::AttachFromUnreachable => {
                disks::make_unreachable(cell, Some("first"));
                disks::ask_of(cell, oracle, "first", VolumeAction::Detach).await;
                // By then the volume is released without its host, unless another fault intervened.
                cell.outside.sleep(FREED).await;
                disks::ask(cell, oracle, VolumeAction::Attach).await;
            }
            Script::ReattachRemoteLocally => {
                disks::make_unreachable(cell, Some("it"));
                disks::ask(cell, oracle, VolumeAction::Detach).await;
                cell.outside.sleep(FREED).await;
                disks::ask_of(cell, oracle, "first", VolumeAction::Attach).await;
            }
            Script::MigrateToPool | Script::MigrateToDisk => disks::ask(cell, oracle, VolumeAction::Retype).await,
            Script::MigrateToFullDisk => disks::retype_and_fill(cell, oracle).await,
            Script::Detach => disks::ask(cell, oracle, VolumeAction::Detach).await,
            Script::Extend | Script::ExtendRemote => disks::ask(cell, oracle, VolumeAction::Extend).await,
            Script::DeleteVolume => disks::ask(cell, oracle, VolumeAction::Delete).await,
            Script::Copy => disks::ask(cell, oracle, VolumeAction::Snapshot).await,
            Script::CloneDetached => disks::ask(cell, oracle, VolumeAction::Clone).await,
            Script::Upload | Script::UploadUnallocated => disks::upload(cell).await,
            Script::Revert | Script::RevertAttached => disks::ask(cell, oracle, VolumeAction::Revert).await,
            Script::ForceDetach => disks::ask(cell, oracle, VolumeAction::ForceDetach).await,
            Script::BackUp | Script::BackUpDuringUpgrade => disks::ask(cell, oracle, VolumeAction::BackUp).await,
            Script::Restore => disks::ask(cell, oracle, VolumeAction::Restore).await,
            Script::DeleteDuringCopy => {
                disks::ask(cell, oracle, VolumeAction::Snapshot).await;
                delete(cell, oracle).await;
            }
            Script::BootFromVolume => create_with(cell, oracle, "it", ServerVariant::OnVolumes).await,
            Script::DeleteDuringBootFromVolume => {
                create_with(cell, oracle, "it", ServerVariant::OnVolumes).await;
                delete(cell, oracle).await;
            }
            Script::BootFromSnapshot => create_with(cell, oracle, "it", ServerVariant::OnSnapshot).await,
            Script::DeleteDuringBootFromSnapshot => {
                create_with(cell, oracle, "it", ServerVariant::OnSnapshot).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringExtend => {
                disks::ask(cell, oracle, VolumeAction::Extend).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringDetach => {
                disks::ask(cell, oracle, VolumeAction::Detach).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringAttach => {
                disks::ask(cell, oracle, VolumeAction::Attach).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringBoot => {
                create(cell, oracle, "it").await;
                delete(cell, oracle).await;
            }
            Script::Plug => nics::plug(cell, oracle).await,
            Script::Unplug => nics::unplug(cell, oracle).await,
            Script::DeletePort => nics::delete_port(cell, oracle).await,
            Script::DeleteDuringDeletePort => {
                nics::delete_port(cell, oracle).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringPlug => {
                nics::plug(cell, oracle).await;
                delete(cell, oracle).await;
            }
            Script::DeleteDuringUnplug => {
                nics::unplug(cell, oracle).await;
                delete(cell, oracle).await;
            }
            Script::Stop => ask(cell, oracle, ServerAction::Stop).await,
            Script::Start => ask(cell, oracle, ServerAction::Start).await,
            Script::Reboot => ask(cell, oracle, ServerAction::Reboot { hard: false }).await,
            Script::RebootHard => ask(cell, oracle, ServerAction::Reboot { hard: true }).await,
            Script::Pause => ask(cell, oracle, ServerAction::Pause).await,
            Script::Unpause => ask(cell, oracle, ServerAction::Unpause).await,
            Script::DeleteDuringStop => {
                ask(cell, oracle, ServerAction::Stop).await;
                delete(cell, oracle).await;
            }
            Script::Snapshot => snapshot(cell, oracle).await,
            Script::PostPassword => post_password(cell, oracle).await,
            Script::Import => import(cell, false).await,
            Script::ImportStaged => import(cell, true).await,
            Script::DeleteDuringSnapshot => {
                snapshot(cell, oracle).await;
                delete(cell, oracle).await;
            }
        }
    }
}

fn servers(cell: &Cell) -> Vec<Server> {
    let page = cell.store.durable().range(&KeyRange::prefix(Server::TABLE.as_bytes()), usize::MAX);
    page.entries.iter().filter_map(|(_, entry)| Some(Server::decode_entry(entry).ok()?.0)).collect()
}

fn has_password(cell: &Cell) -> bool {
    servers(cell).iter().any(|server| server.password == PASSWORD)
}

/// Every workflow that the product's coordinator runs. Each must be triggered by some script.
pub fn workflows() -> Vec<coordinator::Workflow> {
    let scheduler = rpc::Target { role: pki::Role::Scheduler, name: String::new(), endpoint: String::new() };
    let sessions = nodes::NodeSessions::new();
    let context = servers::workflow::Context {
        sessions,
        scheduler,
        local_scheduler: None,
        picks: networks::Picks::default(),
        vault: secrets::Vault::new(|| Err("nothing is run here".to_owned())),
    };
    crate::cell::workflows(&context, &balancer_workflows::Context::default())
}

fn cx(control: &Control, request: &str) -> Cx {
    let deadline = control.ring.world().now() + DEADLINE;
    Cx::root(&control.ring, Some(request.into()), deadline)
}

/// The outcome that the client may rely on.
fn outcome_of<T>(answer: &Answer<Result<T, AcceptError>>) -> Acceptance {
    match answer {
        Answer::Down => Acceptance::No,
        Answer::Broken => Acceptance::Maybe,
        Answer::Received(Ok(_)) => Acceptance::Yes,
        Answer::Received(Err(AcceptError::Busy(_) | AcceptError::Network(networks::NetError::Busy(_)))) => {
            Acceptance::Maybe
        }
        Answer::Received(Err(_)) => Acceptance::No,
    }
}

fn id_of(oracle: &Mutex<Oracle>, name: &str) -> Option<String> {
    let known = oracle.lock().known(false);
    known.into_iter().find(|(known, _)| known == name).map(|(_, id)| id)
}

pub(super) async fn delete(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(id) = id_of(oracle, "it") else { return };
    oracle.lock().deleting("it", Acceptance::Maybe);
    let answer = cell
        .ask(move |control| {
            Box::pin(async move { control.servers.delete(&cx(&control, "req-delete"), &caller(), &id).await })
        })
        .await;
    cell.exec.note("client", "delete", &format!("{:?}", outcome_of(&answer)));
    oracle.lock().deleting("it", outcome_of(&answer));
}

async fn ask(cell: &Cell, oracle: &Mutex<Oracle>, ask: ServerAction) {
    let Some(id) = id_of(oracle, "it") else { return };
    let action_name = ask.name();
    let request = format!("req-{action_name}");
    let answer = cell
        .ask(move |control| {
            Box::pin(async move { control.servers.request_action(&cx(&control, &request), &caller(), &id, &ask).await })
        })
        .await;
    cell.exec.note("client", action_name, &format!("{:?}", outcome_of(&answer)));
}

/// Retries like a guest: until it gets an answer, for a limited time.
async fn post_password(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(id) = id_of(oracle, "it").and_then(|id| id.parse().ok()) else { return };
    for _ in 0..POSTS {
        let answer = match cell.machine.post(id, PASSWORD) {
            Some(posting) => cell.outside.timeout(DEADLINE, posting).await.unwrap_or(PostOutcome::Retry),
            None => PostOutcome::Retry,
        };
        cell.exec.note("guest", "password", &format!("{answer:?}"));
        match answer {
            PostOutcome::Stored => {
                let is_stored = has_password(cell) || oracle.lock().may_be_gone("it");
                return assert!(is_stored, "an acknowledged password was not stored");
            }
            PostOutcome::Conflict => panic!("there was no other password"),
            PostOutcome::Refused | PostOutcome::Retry => cell.outside.sleep(POST_PAUSE).await,
        }
    }
}
