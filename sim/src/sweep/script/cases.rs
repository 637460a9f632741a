//! The cases, and their names.

use super::{
    BalancerCase, Change, Data, DedicatedCase, DeviceCase, IsolationCase, ManyVolumes, NfsCase, OutageCase,
    ProviderCase, RelocationCase, RemovedNodeCase, RootDiskCase, ScheduleCase, ServerBackupCase, StoppedRollbackCase,
    StreamedCase, TakeoverCase, TrunkCase, UndoCase, Wide,
};

/// A case to sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Script {
    /// A server is created.
    Boot,
    /// A server is created when no node has capacity for it.
    BootWithoutCapacity,
    /// A running server is deleted.
    Delete,
    /// A server is deleted while it is being built.
    DeleteDuringBoot,
    /// A server is stopped.
    Stop,
    /// A stopped server is started.
    Start,
    /// Soft reboot: the guest OS is asked to shut down, and the server is started again.
    Reboot,
    /// Hard reboot.
    RebootHard,
    /// A server is paused.
    Pause,
    /// A paused server is unpaused.
    Unpause,
    /// A server is deleted while it is being stopped.
    DeleteDuringStop,
    /// A server's disk is uploaded as an image.
    Snapshot,
    /// A server is deleted while its disk is being uploaded.
    DeleteDuringSnapshot,
    /// Two servers are created atomically.
    BootTogether,
    /// A server is created with so many NICs that claiming and releasing them takes several transactions.
    BootWide,
    /// Such a server is deleted.
    DeleteWide,
    /// A server is created with anti-affinity to another that is still being scheduled.
    BootAntiAffinity,
    /// A guest posts its password.
    PostPassword,
    /// Image data is imported from the web.
    Import,
    /// Image data is imported from staging.
    ImportStaged,
    /// A volume that has no data yet is attached.
    Attach,
    /// A volume that has data is attached.
    AttachAgain,
    /// A volume is detached.
    Detach,
    /// An attached volume is extended.
    Extend,
    /// A detached volume is deleted.
    DeleteVolume,
    /// A server is deleted, and its volume with it.
    DeleteWithVolume,
    /// A server is deleted during a volume attach.
    DeleteDuringAttach,
    /// A server is deleted while its delete-on-termination volume is being extended.
    DeleteDuringExtend,
    /// A server is deleted during a volume detach: the volume survives despite delete-on-termination.
    DeleteDuringDetach,
    /// A server is created with a boot volume and a second volume.
    BootFromVolume,
    /// Such a server is deleted while it is being built.
    DeleteDuringBootFromVolume,
    /// A server is created that boots from a snapshot.
    BootFromSnapshot,
    /// Such a server is deleted while it is being built.
    DeleteDuringBootFromSnapshot,
    /// A pool volume is attached on a different host than before.
    AttachElsewhere,
    /// A pool volume is detached from a server whose host is temporarily unreachable.
    DetachFromUnreachable,
    /// The same, and meanwhile it is attached to a server on another host.
    AttachFromUnreachable,
    /// A volume on one host's local disk is attached to a server on another host.
    AttachRemote,
    /// Such a remote volume is extended.
    ExtendRemote,
    /// A remote volume is deleted with its server.
    DeleteWithRemote,
    /// A remote volume is detached from a server whose host is temporarily unreachable, and meanwhile attached to a
    /// server on the volume's own host.
    ReattachRemoteLocally,
    /// A detached volume is migrated from a local disk to a pool.
    MigrateToPool,
    /// A detached volume is migrated from a pool to a local disk.
    MigrateToDisk,
    /// The same, and another volume fills that disk while the data is copied.
    MigrateToFullDisk,
    /// A snapshot is taken of an attached volume.
    Copy,
    /// The same, and the server is deleted with its volume meanwhile.
    DeleteDuringCopy,
    /// A detached volume is cloned.
    CloneDetached,
    /// A detached volume is uploaded as an image.
    Upload,
    /// A volume that has no data yet is uploaded as an image.
    UploadUnallocated,
    /// A detached volume is reverted to its snapshot.
    Revert,
    /// The volume of a stopped server is reverted to its snapshot.
    RevertAttached,
    /// A volume is force-detached, without asking the guest OS.
    ForceDetach,
    /// The volume of a running server is backed up.
    BackUp,
    /// The same before `upgrade finish`.
    BackUpDuringUpgrade,
    /// A detached volume is restored from its backup.
    Restore,
    /// A NIC is attached.
    Plug,
    /// A NIC is detached.
    Unplug,
    /// A server is deleted during a NIC attach.
    DeleteDuringPlug,
    /// A server is deleted during a NIC detach.
    DeleteDuringUnplug,
    /// A port that was not created for its server is deleted.
    DeletePort,
    /// A server is deleted while such a port is deleted.
    DeleteDuringDeletePort,
    /// A server is reconfigured or migrated.
    Change(Change),
    /// Stored data is replaced, migrated or damaged.
    Data(Data),
    /// A reservation or a node's report exceeds one transaction.
    Wide(Wide),
    /// A server has dedicated CPUs.
    Dedicated(DedicatedCase),
    /// A server has a PCI device.
    Device(DeviceCase),
    /// A server's root disk is in a pool.
    RootDisk(RootDiskCase),
    /// A host without a fence device is isolated.
    Isolation(IsolationCase),
    /// A server has a volume in an NFS pool.
    Nfs(NfsCase),
    /// An attached volume migrates.
    Relocation(RelocationCase),
    /// A server stops or is lost without a request.
    Outage(OutageCase),
    /// A node is removed during an operation.
    RemovedNode(RemovedNodeCase),
    /// A backup is streamed or restored.
    Streamed(StreamedCase),
    /// A server's volumes exceed one transaction.
    ManyVolumes(ManyVolumes),
    /// All disks of a server are copied.
    ServerBackup(ServerBackupCase),
    /// A stopped server is rolled back to such a copy.
    StoppedRollback(StoppedRollbackCase),
    /// A backup policy is due.
    Schedule(ScheduleCase),
    /// A load balancer changes, or its node does.
    Balancer(BalancerCase),
    /// A server's port is the parent of a trunk.
    Trunk(TrunkCase),
    /// The shared network is a provider network.
    Provider(ProviderCase),
    /// A project of another cloud is imported.
    Takeover(TakeoverCase),
    /// Deleted resources are restored or released.
    Undo(UndoCase),
}

impl Script {
    /// All scripts that are swept.
    pub fn all() -> impl Iterator<Item = Script> {
        let all = Script::PLAIN.into_iter().chain(Change::ALL.map(Script::Change));
        let all =
            all.chain([ManyVolumes::Boot, ManyVolumes::DeleteDuringBoot, ManyVolumes::Live].map(Script::ManyVolumes));
        let all = all.chain(DedicatedCase::ALL.map(Script::Dedicated));
        let all = all.chain(DeviceCase::ALL.map(Script::Device));
        let all = all.chain(ServerBackupCase::ALL.map(Script::ServerBackup));
        let all = all.chain(StoppedRollbackCase::ALL.map(Script::StoppedRollback));
        let all = all.chain(ScheduleCase::ALL.map(Script::Schedule));
        let all = all.chain(RootDiskCase::ALL.map(Script::RootDisk));
        let all = all.chain(IsolationCase::ALL.map(Script::Isolation));
        let all = all.chain(NfsCase::ALL.map(Script::Nfs));
        let all = all.chain(OutageCase::ALL.map(Script::Outage));
        let all = all.chain(RelocationCase::ALL.map(Script::Relocation));
        let all = all.chain(StreamedCase::ALL.map(Script::Streamed));
        let all = all.chain(BalancerCase::ALL.map(Script::Balancer));
        let all = all.chain(TrunkCase::ALL.map(Script::Trunk));
        let all = all.chain(ProviderCase::ALL.map(Script::Provider));
        let all = all.chain(TakeoverCase::ALL.map(Script::Takeover));
        let all = all.chain(UndoCase::ALL.map(Script::Undo));
        all.chain(Data::ALL.map(Script::Data)).chain(Wide::ALL.map(Script::Wide))
    }

    const PLAIN: [Script; 60] = [
        Script::Boot,
        Script::BootWithoutCapacity,
        Script::Delete,
        Script::DeleteDuringBoot,
        Script::Stop,
        Script::Start,
        Script::Reboot,
        Script::RebootHard,
        Script::Pause,
        Script::Unpause,
        Script::DeleteDuringStop,
        Script::Snapshot,
        Script::DeleteDuringSnapshot,
        Script::BootTogether,
        Script::BootWide,
        Script::DeleteWide,
        Script::BootAntiAffinity,
        Script::PostPassword,
        Script::Import,
        Script::ImportStaged,
        Script::Attach,
        Script::AttachAgain,
        Script::Detach,
        Script::Extend,
        Script::DeleteVolume,
        Script::DeleteWithVolume,
        Script::DeleteDuringAttach,
        Script::DeleteDuringExtend,
        Script::DeleteDuringDetach,
        Script::BootFromVolume,
        Script::DeleteDuringBootFromVolume,
        Script::BootFromSnapshot,
        Script::DeleteDuringBootFromSnapshot,
        Script::AttachElsewhere,
        Script::DetachFromUnreachable,
        Script::AttachFromUnreachable,
        Script::AttachRemote,
        Script::ExtendRemote,
        Script::DeleteWithRemote,
        Script::ReattachRemoteLocally,
        Script::MigrateToPool,
        Script::MigrateToDisk,
        Script::MigrateToFullDisk,
        Script::Copy,
        Script::DeleteDuringCopy,
        Script::CloneDetached,
        Script::Upload,
        Script::UploadUnallocated,
        Script::Revert,
        Script::RevertAttached,
        Script::ForceDetach,
        Script::BackUp,
        Script::BackUpDuringUpgrade,
        Script::Restore,
        Script::Plug,
        Script::Unplug,
        Script::DeleteDuringPlug,
        Script::DeleteDuringUnplug,
        Script::DeletePort,
        Script::DeleteDuringDeletePort,
    ];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Script::Change(change) => change.name(),
            Script::Data(data) => data.name(),
            Script::ManyVolumes(many) => many.name(),
            Script::Balancer(case) => case.name(),
            Script::Trunk(case) => case.name(),
            Script::Provider(case) => case.name(),
            Script::Takeover(case) => case.name(),
            Script::Undo(case) => case.name(),
            Script::Dedicated(case) => case.name(),
            Script::Device(case) => case.name(),
            Script::RootDisk(case) => case.name(),
            Script::Isolation(case) => case.name(),
            Script::Nfs(case) => case.name(),
            Script::Outage(case) => case.name(),
            Script::Relocation(case) => case.name(),
            Script::RemovedNode(case) => case.name(),
            Script::Streamed(case) => case.name(),
            Script::Schedule(case) => case.name(),
            Script::ServerBackup(case) => case.name(),
            Script::StoppedRollback(case) => case.name(),
            Script::Wide(wide) => wide.name(),
            Script::Boot => "boot",
            Script::BootWithoutCapacity => "boot-without-room",
            Script::Delete => "delete",
            Script::DeleteDuringBoot => "delete-during-boot",
            Script::Stop => "stop",
            Script::Start => "start",
            Script::Reboot => "reboot",
            Script::RebootHard => "reboot-hard",
            Script::Pause => "pause",
            Script::Unpause => "unpause",
            Script::DeleteDuringStop => "delete-during-stop",
            Script::Snapshot => "snapshot",
            Script::DeleteDuringSnapshot => "delete-during-snapshot",
            Script::BootTogether => "boot-together",
            Script::BootWide => "boot-wide",
            Script::DeleteWide => "delete-wide",
            Script::BootAntiAffinity => "boot-bound",
            Script::PostPassword => "post-password",
            Script::Import => "import",
            Script::ImportStaged => "import-staged",
            Script::Attach => "attach",
            Script::AttachAgain => "attach-again",
            Script::Detach => "detach",
            Script::Extend => "extend",
            Script::DeleteVolume => "delete-volume",
            Script::DeleteWithVolume => "delete-with-volume",
            Script::DeleteDuringAttach => "delete-during-attach",
            Script::DeleteDuringExtend => "delete-during-extend",
            Script::DeleteDuringDetach => "delete-during-detach",
            Script::BootFromVolume => "boot-from-volume",
            Script::DeleteDuringBootFromVolume => "delete-during-boot-from-volume",
            Script::BootFromSnapshot => "boot-from-snapshot",
            Script::DeleteDuringBootFromSnapshot => "delete-during-boot-from-snapshot",
            Script::AttachElsewhere => "attach-elsewhere",
            Script::DetachFromUnreachable => "detach-from-away",
            Script::AttachFromUnreachable => "attach-from-away",
            Script::AttachRemote => "borrow",
            Script::ExtendRemote => "extend-borrowed",
            Script::DeleteWithRemote => "delete-with-borrowed",
            Script::ReattachRemoteLocally => "attach-from-borrower",
            Script::MigrateToPool => "move-to-pool",
            Script::MigrateToDisk => "move-to-disk",
            Script::MigrateToFullDisk => "move-to-full-disk",
            Script::Copy => "copy",
            Script::DeleteDuringCopy => "delete-during-copy",
            Script::CloneDetached => "copy-alone",
            Script::Upload => "upload",
            Script::UploadUnallocated => "upload-unmade",
            Script::Revert => "revert",
            Script::RevertAttached => "revert-attached",
            Script::ForceDetach => "cut-off",
            Script::BackUp => "back-up",
            Script::BackUpDuringUpgrade => "back-up-during-upgrade",
            Script::Restore => "restore",
            Script::Plug => "plug",
            Script::Unplug => "unplug",
            Script::DeleteDuringPlug => "delete-during-plug",
            Script::DeleteDuringUnplug => "delete-during-unplug",
            Script::DeletePort => "delete-port",
            Script::DeleteDuringDeletePort => "delete-during-delete-port",
        }
    }
}

impl From<Script> for String {
    fn from(script: Script) -> String {
        script.name().to_owned()
    }
}

impl TryFrom<String> for Script {
    type Error = String;

    fn try_from(name: String) -> Result<Script, String> {
        name.parse()
    }
}

impl std::str::FromStr for Script {
    type Err = String;

    fn from_str(name: &str) -> Result<Script, String> {
        Script::all().find(|script| script.name() == name).ok_or_else(|| {
            let names: Vec<&str> = Script::all().map(Script::name).collect();
            format!("there is no such case; there are {}", names.join(", "))
        })
    }
}
