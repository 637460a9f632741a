//! The actions that each state of a server allows. Pure.
//!
//! Every request for an action is decided by [`decide`], and the reference page is generated from the same table.
//!
//! Out of scope: rights, locks, and conditions on a server's devices or host.

#[cfg(test)]
mod tests;

use crate::server::{Server, State, Task};

/// Declares an enum with the list of its variants, so that no variant can be missing from a table.
macro_rules! listed {
    ($(#[doc = $doc:literal])* $name:ident { $($variant:ident: $api_name:literal, $label:literal;)* }) => {
        $(#[doc = $doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = $label] $variant,)*
        }

        impl $name {
            /// All variants.
            pub const ALL: &'static [$name] = &[$($name::$variant),*];

            /// Its name in Nova's API, which several variants can share.
            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $api_name,)*
                }
            }

            /// Its name in the manual.
            pub const fn label(self) -> &'static str {
                match self {
                    $($name::$variant => $label,)*
                }
            }
        }
    };
}

listed! {
    /// The state of a server, as far as actions depend on it. Nova's `ERROR` has three meanings.
    ServerState {
        Building: "BUILD", "building";
        Active: "ACTIVE", "active";
        Stopped: "SHUTOFF", "stopped";
        Paused: "PAUSED", "paused";
        Suspended: "SUSPENDED", "suspended";
        Rescued: "RESCUE", "rescued";
        Resized: "VERIFY_RESIZE", "resized";
        Shelved: "SHELVED_OFFLOADED", "shelved";
        Failed: "ERROR", "failed";
        Lost: "ERROR", "lost";
        Unplaced: "ERROR", "never placed";
    }
}

listed! {
    /// An action on a server, without its arguments.
    ActionKind {
        Start: "start", "start";
        Stop: "stop", "stop";
        SoftReboot: "reboot", "reboot";
        HardReboot: "reboot", "hard reboot";
        Pause: "pause", "pause";
        Unpause: "unpause", "unpause";
        Suspend: "suspend", "suspend";
        Resume: "resume", "resume";
        Rescue: "rescue", "rescue";
        Unrescue: "unrescue", "unrescue";
        Shelve: "shelve", "shelve";
        Unshelve: "unshelve", "unshelve";
        Rebuild: "rebuild", "rebuild, roll back";
        Resize: "resize", "resize";
        ConfirmResize: "confirmResize", "confirm a resize";
        RevertResize: "revertResize", "revert a resize";
        Migrate: "migrate", "migrate cold";
        LiveMigrate: "live-migration", "migrate live";
        Evacuate: "evacuate", "evacuate";
        CreateImage: "createImage", "create an image";
        CreateBackup: "createBackup", "create a backup";
        CreateSnapshot: "createSnapshot", "take a snapshot";
        ChangePassword: "changePassword", "change the password";
        EjectImage: "ejectImage", "eject the image";
        AttachVolume: "attach_volume", "attach a volume";
        DetachVolume: "detach_volume", "detach a volume";
        UpdateVolume: "update_volume", "update an attachment";
        AttachInterface: "attach_interface", "attach a NIC";
        DetachInterface: "detach_interface", "detach a NIC";
        Delete: "delete", "delete";
    }
}

impl ServerState {
    /// The state of `server`.
    pub fn of(server: &Server) -> ServerState {
        match server.state {
            State::Building => ServerState::Building,
            State::Active(_) => ServerState::Active,
            State::Stopped => ServerState::Stopped,
            State::Paused(_) => ServerState::Paused,
            State::Suspended => ServerState::Suspended,
            State::Rescued { .. } => ServerState::Rescued,
            State::Resized { .. } => ServerState::Resized,
            State::Shelved | State::Restoring { .. } => ServerState::Shelved,
            State::Error(_) if server.node.is_none() => ServerState::Unplaced,
            State::Error(_) => ServerState::Failed,
            State::Lost(_) => ServerState::Lost,
        }
    }
}

impl ActionKind {
    /// The states that allow it. A new state allows only a deletion until it is added here.
    pub const fn list_states(self) -> &'static [ServerState] {
        use ServerState::{Active, Failed, Lost, Paused, Rescued, Resized, Shelved, Stopped, Suspended};
        match self {
            Self::Start => &[Stopped],
            Self::Stop => &[Active, Failed],
            Self::SoftReboot | Self::Pause | Self::Suspend | Self::ChangePassword => &[Active],
            Self::HardReboot => &[Active, Stopped, Paused, Suspended, Failed, Lost],
            Self::Unpause => &[Paused],
            Self::Resume => &[Suspended],
            Self::Rescue => &[Active, Stopped, Failed],
            Self::Unrescue => &[Rescued],
            Self::Shelve | Self::CreateImage | Self::CreateBackup | Self::CreateSnapshot => {
                &[Active, Stopped, Paused, Suspended]
            }
            Self::Unshelve => &[Shelved],
            Self::Rebuild => &[Active, Stopped, Failed, Lost],
            Self::Resize | Self::Migrate => &[Active, Stopped],
            Self::ConfirmResize | Self::RevertResize => &[Resized],
            Self::LiveMigrate => &[Active, Paused],
            Self::Evacuate => &[Active, Stopped, Paused, Suspended, Rescued, Resized, Failed, Lost],
            Self::AttachVolume | Self::DetachVolume | Self::UpdateVolume => {
                &[Active, Stopped, Paused, Resized, Shelved]
            }
            Self::AttachInterface | Self::DetachInterface | Self::EjectImage => &[Active, Stopped, Paused],
            Self::Delete => ServerState::ALL,
        }
    }

    /// Whether the rollback of an import can still return the server to its source afterwards.
    pub const fn is_reversible(self) -> bool {
        match self {
            Self::Start
            | Self::Stop
            | Self::SoftReboot
            | Self::HardReboot
            | Self::Pause
            | Self::Unpause
            | Self::Resume
            | Self::Rescue
            | Self::Unrescue
            | Self::Unshelve
            | Self::ConfirmResize
            | Self::RevertResize
            | Self::Migrate
            | Self::LiveMigrate
            | Self::Evacuate
            | Self::CreateImage
            | Self::CreateBackup
            | Self::ChangePassword => true,
            Self::Suspend
            | Self::CreateSnapshot
            | Self::EjectImage
            | Self::Shelve
            | Self::Rebuild
            | Self::Resize
            | Self::AttachVolume
            | Self::DetachVolume
            | Self::UpdateVolume
            | Self::AttachInterface
            | Self::DetachInterface
            | Self::Delete => false,
        }
    }

    /// Whether it aborts the operation of `task`. Otherwise it is refused meanwhile.
    const fn interrupts(self, task: Task) -> bool {
        matches!((self, task), (Self::Delete, _) | (Self::HardReboot, Task::Rebooting))
    }
}

/// Why a server does not allow an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Only the importer may act on it.
    Handover,
    /// Its import can be rolled back, which the action would prevent.
    Uncommitted,
    /// This task is in progress.
    Task(Task),
    /// It has this state.
    State(ServerState),
}

/// Decides whether `server` allows `action` now.
pub fn decide(server: &Server, action: ActionKind) -> Result<(), Refusal> {
    if server.is_in_handover() {
        return Err(Refusal::Handover);
    }
    if server.import.is_some() && !action.is_reversible() {
        return Err(Refusal::Uncommitted);
    }
    if let Some(task) = server.task.filter(|task| !action.interrupts(*task)) {
        return Err(Refusal::Task(task));
    }
    let state = ServerState::of(server);
    if action.list_states().contains(&state) { Ok(()) } else { Err(Refusal::State(state)) }
}
