//! The operations and faults that a tenant draws, and their frequencies.

use rustix::io::Errno;

use super::faults::ObjectDamage;
use super::tenant::Tenant;

/// Each step first establishes its preconditions, with further operations.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(in crate::integrity) enum Step {
    Reattach,
    Snapshot,
    DeleteSnapshot,
    CloneVolume,
    CloneSnapshot,
    Revert,
    Extend,
    FullBackup,
    IncrementalBackup,
    Restore,
    RetypeAttached,
    RetypeDetached,
    LiveMigration,
    ColdMigration,
    Drain,
    ServerBackup,
    ServerSnapshot,
    CloneServer,
    MoveDisks,
    Suspend,
    Shelve,
    Reboot,
    UndoServer,
    UndoVolume,
    UndoCopies,
    KillExporter,
    KillCopyTool,
    KillDestination,
    WriteEio,
    WriteEnospc,
    WriteEdquot,
    FailMirror,
    FailRetype,
    FailColdFlush,
    LoseObject,
    FlipObject,
}

impl Step {
    /// The faults are declared last.
    pub(super) fn is_fault(self) -> bool {
        self as usize >= Step::KillExporter as usize
    }

    /// Steps that boot a guest are rare, because a boot takes as much CPU time as dozens of other operations.
    pub(super) fn weight(self) -> usize {
        match self {
            Step::ColdMigration | Step::Drain | Step::ServerBackup | Step::Shelve | Step::Reboot | Step::UndoServer => {
                1
            }
            Step::ServerSnapshot | Step::CloneServer => 1,
            Step::MoveDisks | Step::Suspend | Step::FailColdFlush | Step::LoseObject | Step::FlipObject => 2,
            Step::KillDestination | Step::FailMirror | Step::UndoVolume | Step::UndoCopies => 3,
            Step::WriteEio | Step::WriteEnospc | Step::WriteEdquot => 4,
            Step::KillExporter | Step::KillCopyTool | Step::FailRetype => 5,
            Step::Reattach | Step::CloneVolume | Step::CloneSnapshot | Step::FullBackup | Step::Restore => 5,
            Step::LiveMigration | Step::RetypeAttached | Step::RetypeDetached | Step::Revert | Step::DeleteSnapshot => {
                7
            }
            Step::Extend | Step::IncrementalBackup => 10,
            Step::Snapshot => 20,
        }
    }

    pub(super) fn perform(self, tenant: &mut Tenant<'_>) -> anyhow::Result<()> {
        let disk = &tenant.choose_volume();
        match self {
            Step::Reattach => tenant.detach(disk).and_then(|()| tenant.attach(disk)),
            Step::Snapshot => tenant.take_snapshot(disk).map(drop),
            Step::DeleteSnapshot => tenant.choose_snapshot().and_then(|snapshot| tenant.delete_snapshot(&snapshot)),
            Step::CloneVolume => tenant.clone_volume(disk),
            Step::CloneSnapshot => tenant.choose_snapshot().and_then(|snapshot| tenant.clone_snapshot(&snapshot)),
            Step::Revert => tenant.revert(disk),
            Step::Extend => tenant.extend(disk),
            Step::FullBackup => tenant.back_up(disk, false).map(drop),
            Step::IncrementalBackup => tenant.extend_backup_chain(disk),
            Step::Restore => tenant.restore_any(disk),
            Step::RetypeAttached => tenant.retype(disk),
            Step::RetypeDetached => tenant.while_detached(disk, |tenant| tenant.retype(disk)),
            Step::LiveMigration => tenant.migrate_live(),
            Step::ColdMigration => tenant.migrate_cold(),
            Step::Drain => tenant.drain(),
            Step::ServerBackup => tenant.back_up_and_roll_back(),
            Step::ServerSnapshot => tenant.snapshot_and_revert(),
            Step::CloneServer => tenant.clone_server(),
            Step::MoveDisks => tenant.move_disks(),
            Step::Suspend => tenant.suspend(),
            Step::Shelve => tenant.shelve(),
            Step::Reboot => tenant.reboot(),
            Step::UndoServer => tenant.undo_server(),
            Step::UndoVolume => tenant.undo_volume(disk),
            Step::UndoCopies => tenant.undo_copies(disk),
            Step::KillExporter => tenant.kill_exporter(),
            Step::KillCopyTool => tenant.kill_copy_tool(disk),
            Step::KillDestination => tenant.kill_destination(),
            Step::WriteEio => tenant.fail_write(disk, Errno::IO),
            Step::WriteEnospc => tenant.fail_write(disk, Errno::NOSPC),
            Step::WriteEdquot => tenant.fail_write(disk, Errno::DQUOT),
            Step::FailMirror => tenant.fail_mirror(disk),
            Step::FailRetype => tenant.fail_retype(disk),
            Step::FailColdFlush => tenant.fail_cold_flush(),
            Step::LoseObject => tenant.damage_object(disk, ObjectDamage::Loss),
            Step::FlipObject => tenant.damage_object(disk, ObjectDamage::BitFlip),
        }
    }
}
