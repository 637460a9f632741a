//! The cases, and their names.

use super::{Change, Data};

/// A case to sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Script {
    /// A server is created.
    Boot,
    /// A server is created where there is no room for it.
    BootWithoutRoom,
    /// A server that runs is deleted.
    Delete,
    /// A server is deleted while it is being built.
    DeleteDuringBoot,
    /// A server is stopped.
    Stop,
    /// A stopped one is started.
    Start,
    /// Its system is asked to shut down, and it is started again.
    Reboot,
    /// The same without asking.
    RebootHard,
    /// A server is paused.
    Pause,
    /// A paused one goes on.
    Unpause,
    /// A server is deleted while it is being stopped.
    DeleteDuringStop,
    /// Its disk is uploaded as an image.
    Snapshot,
    /// A server is deleted while its disk is being uploaded.
    DeleteDuringSnapshot,
    /// Two servers are created together, or neither.
    BootTogether,
    /// A server is created that has so many cards that it takes several transactions to claim and to return them.
    BootWide,
    /// It is deleted.
    DeleteWide,
    /// A server is created that must not be where another one is, which still looks for a host.
    BootBound,
    /// A guest posts its password.
    PostPassword,
    /// An image gets its data from the web.
    Import,
    /// An image gets data that its owner has staged.
    ImportStaged,
    /// A server gets a volume that has no data yet.
    Attach,
    /// A server gets one that has.
    AttachAgain,
    /// It lets go of it.
    Detach,
    /// A volume grows that a server has.
    Extend,
    /// A volume is deleted that no server has any more.
    DeleteVolume,
    /// A server is deleted, and its volume with it.
    DeleteWithVolume,
    /// A server is deleted that is getting a volume.
    DeleteDuringAttach,
    /// A server is deleted whose volume grows, and goes with it.
    DeleteDuringExtend,
    /// A server is deleted that is letting go of a volume: that stays, whatever was said before.
    DeleteDuringDetach,
    /// A server is made that boots from a volume, with another one.
    BootFromVolume,
    /// Such a server is deleted while it is being made.
    DeleteDuringBootFromVolume,
    /// A server is made that boots from a snapshot.
    BootFromSnapshot,
    /// Such a server is deleted while it is being made.
    DeleteDuringBootFromSnapshot,
    /// A volume in a pool comes to a server on another host than that of the last one.
    AttachElsewhere,
    /// A volume in a pool is taken from a server whose host is away, and comes back later.
    DetachFromAway,
    /// The same, and a server on another host gets it meanwhile.
    AttachFromAway,
    /// A volume on the disk of one host comes to a server on another.
    Borrow,
    /// It grows there.
    ExtendBorrowed,
    /// It goes with that server.
    DeleteWithBorrowed,
    /// It is taken from that server, whose host is away and comes back later, and a server on its own host gets it meanwhile.
    AttachFromBorrower,
    /// A volume that no server has goes from the disk of its host to a pool.
    MoveToPool,
    /// The other way.
    MoveToDisk,
    /// The same, and another volume takes the room on that disk while the data is copied.
    MoveToFullDisk,
    /// A snapshot is made of a volume that a server has.
    Copy,
    /// The same, and the server is deleted with its volume meanwhile.
    DeleteDuringCopy,
    /// A volume is copied that no server has any more.
    CopyAlone,
    /// Such a volume becomes an image.
    Upload,
    /// So does one that has no data yet.
    UploadUnmade,
    /// A volume that no server has gets the data of its snapshot back.
    Revert,
    /// A volume is taken from a server whose system is not asked.
    CutOff,
    /// A backup is made of the volume of a server that runs.
    BackUp,
    /// A volume that no server has gets the data of its backup.
    Restore,
    /// A server gets one more network card.
    Plug,
    /// It lets go of one.
    Unplug,
    /// A server is deleted that is getting a network card.
    DeleteDuringPlug,
    /// A server is deleted that is letting go of one.
    DeleteDuringUnplug,
    /// A server changes, or moves.
    Change(Change),
    /// Stored data is replaced, migrated or harmed.
    Data(Data),
}

impl Script {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Script> {
        Script::PLAIN.into_iter().chain(Change::ALL.map(Script::Change)).chain(Data::ALL.map(Script::Data))
    }

    const PLAIN: [Script; 56] = [
        Script::Boot,
        Script::BootWithoutRoom,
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
        Script::BootBound,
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
        Script::DetachFromAway,
        Script::AttachFromAway,
        Script::Borrow,
        Script::ExtendBorrowed,
        Script::DeleteWithBorrowed,
        Script::AttachFromBorrower,
        Script::MoveToPool,
        Script::MoveToDisk,
        Script::MoveToFullDisk,
        Script::Copy,
        Script::DeleteDuringCopy,
        Script::CopyAlone,
        Script::Upload,
        Script::UploadUnmade,
        Script::Revert,
        Script::CutOff,
        Script::BackUp,
        Script::Restore,
        Script::Plug,
        Script::Unplug,
        Script::DeleteDuringPlug,
        Script::DeleteDuringUnplug,
    ];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Script::Change(change) => change.name(),
            Script::Data(data) => data.name(),
            Script::Boot => "boot",
            Script::BootWithoutRoom => "boot-without-room",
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
            Script::BootBound => "boot-bound",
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
            Script::DetachFromAway => "detach-from-away",
            Script::AttachFromAway => "attach-from-away",
            Script::Borrow => "borrow",
            Script::ExtendBorrowed => "extend-borrowed",
            Script::DeleteWithBorrowed => "delete-with-borrowed",
            Script::AttachFromBorrower => "attach-from-borrower",
            Script::MoveToPool => "move-to-pool",
            Script::MoveToDisk => "move-to-disk",
            Script::MoveToFullDisk => "move-to-full-disk",
            Script::Copy => "copy",
            Script::DeleteDuringCopy => "delete-during-copy",
            Script::CopyAlone => "copy-alone",
            Script::Upload => "upload",
            Script::UploadUnmade => "upload-unmade",
            Script::Revert => "revert",
            Script::CutOff => "cut-off",
            Script::BackUp => "back-up",
            Script::Restore => "restore",
            Script::Plug => "plug",
            Script::Unplug => "unplug",
            Script::DeleteDuringPlug => "delete-during-plug",
            Script::DeleteDuringUnplug => "delete-during-unplug",
        }
    }
}
