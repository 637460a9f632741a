//! Decides whether and how each server of a drained or fenced node migrates. Pure: the same plan is shown to the
//! operator and executed. [`crate::planner`] adds the destinations.

use servers::local_disks::has_local_data;
use servers::location::{BY_NODE, GroupPlacement};
use servers::migration::{BY_SOURCE, Migration, MigrationStage, MigrationType};
use servers::server::{Server, VmState};
use store::{DecodeError, Reader, Revision};

use crate::migrate::accept::migration_blocker;

/// The metadata key with which an owner requests priority evacuation, even without the server's local disks. Masakari uses
/// the same key.
pub const HA_KEY: &str = "HA_Enabled";

/// Why servers are migrated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The node is being drained.
    Drain,
    /// Drained servers are migrated back.
    Return,
    /// The node is powered off.
    Fence {
        /// Whether servers that lose their disk with the node are also evacuated, by rebuilding them from their images.
        rebuild: bool,
    },
    /// The node's lease has expired.
    Isolation,
}

impl Reason {
    /// Whether the servers leave without the node's help.
    pub const fn is_evacuation(self) -> bool {
        matches!(self, Reason::Fence { .. } | Reason::Isolation)
    }
}

/// The plan for one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerPlan {
    /// It undergoes this type of migration.
    Migrates(MigrationType),
    /// Another operation has to end first.
    Busy(String),
    /// It stays, for this reason.
    Stays(Cause, String),
}

/// The kind of reason for which a server cannot leave its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Its root disk or an ephemeral disk is on the node.
    LocalDisk,
    /// One of its volumes is on the disk of a node that is down.
    LocalVolume,
    /// The suitable nodes are full.
    Capacity,
    /// Its server group or a scheduler hint rules out the other nodes.
    Group,
    /// No other node is available and suitable.
    NoHost,
    /// It has devices that cannot migrate live.
    Device,
    /// Its image was deleted.
    Image,
    /// Its state, or that of its node, has to change first.
    State,
    /// Its migration has failed.
    Failed,
}

impl Cause {
    /// Its stable name in the output of commands.
    pub const fn name(self) -> &'static str {
        match self {
            Cause::LocalDisk => "local-disk",
            Cause::LocalVolume => "local-volume",
            Cause::Capacity => "capacity",
            Cause::Group => "group",
            Cause::NoHost => "no-host",
            Cause::Device => "device",
            Cause::Image => "image",
            Cause::State => "state",
            Cause::Failed => "failed",
        }
    }
}

/// The servers that `reason` affects, in migration order. A migration that failed after the revision `since` is not
/// retried.
pub fn plan(
    reader: &Reader<'_>,
    node: &str,
    reason: Reason,
    since: u64,
) -> Result<Vec<(Server, Revision, ServerPlan)>, DecodeError> {
    let mut servers = match reason {
        Reason::Drain | Reason::Fence { .. } | Reason::Isolation => {
            reader.by::<Server>(BY_NODE, node).collect::<Result<Vec<_>, _>>()?
        }
        Reason::Return => drained(reader, node, since)?,
    };
    servers.sort_by_key(|(server, _)| (!is_ha_enabled(server), server.created.sort_key()));
    let planned = servers.into_iter().map(|(server, revision)| {
        let server_plan = server_plan(reader, &server, reason, since)?;
        Ok((server, revision, server_plan))
    });
    planned.collect()
}

/// The servers that a revert would return to `node`, which retains their previous disks.
pub fn list_unconfirmed(reader: &Reader<'_>, node: &str) -> Result<Vec<String>, DecodeError> {
    let mut servers = Vec::new();
    for found in reader.by::<Migration>(BY_SOURCE, node) {
        let (migration, _) = found?;
        servers.extend((migration.stage == MigrationStage::Finished).then(|| migration.server.to_string()));
    }
    Ok(servers)
}

/// The servers that a drain migrated off `node`, and that have not migrated since.
fn drained(reader: &Reader<'_>, node: &str, since: u64) -> Result<Vec<(Server, Revision)>, DecodeError> {
    let mut found = Vec::new();
    for migration in reader.by::<Migration>(BY_SOURCE, node) {
        let (migration, _) = migration?;
        let later = Migration::of(reader, migration.server)?.into_iter().map(|(later, _)| later);
        let mut later = later.filter(|later| (migration.number + 1..since).contains(&later.number));
        let is_drained = migration.user.is_empty()
            && migration.migration_type.has_source()
            && migration.stage == MigrationStage::Completed;
        if is_drained && later.all(|later| matches!(later.stage, MigrationStage::Failed | MigrationStage::Cancelled)) {
            found.extend(reader.get::<Server>(&migration.server)?.filter(|(it, _)| it.node.as_deref() != Some(node)));
        }
    }
    Ok(found)
}

pub(crate) fn is_ha_enabled(server: &Server) -> bool {
    server.metadata.iter().any(|(name, value)| name.eq_ignore_ascii_case(HA_KEY) && world::boolean::is_true(value))
}

pub(crate) fn server_plan(
    reader: &Reader<'_>,
    server: &Server,
    reason: Reason,
    since: u64,
) -> Result<ServerPlan, DecodeError> {
    if let Some(task) = server.task {
        return Ok(ServerPlan::Busy(task.as_str().to_owned()));
    }
    let last = Migration::of(reader, server.id)?.pop().map(|(last, _)| last);
    let is_own = |last: &Migration| {
        last.number >= since && (last.migration_type == MigrationType::Evacuation) == reason.is_evacuation()
    };
    if let Some(why) = last.filter(is_own).and_then(|last| last.reason) {
        return Ok(ServerPlan::Stays(Cause::Failed, why));
    }
    let stays = |cause: Cause, why: &str| Ok(ServerPlan::Stays(cause, why.to_owned()));
    let migration_type = match (reason, server.state.kind()) {
        (Reason::Isolation, _) => match crate::isolation::find_obstacle(reader, server)? {
            Some(why) => return stays(Cause::State, &why),
            None => MigrationType::Evacuation,
        },
        (Reason::Fence { rebuild }, _) if rebuild || !has_local_data(server) || is_ha_enabled(server) => {
            MigrationType::Evacuation
        }
        (Reason::Fence { .. }, _) => {
            return stays(
                Cause::LocalDisk,
                "its disk is on this host; with --rebuild it is rebuilt from its image, and ephemeral disks are emptied",
            );
        }
        (_, VmState::Active | VmState::Paused) => MigrationType::Live,
        (_, VmState::Stopped) => MigrationType::Cold,
        (_, VmState::Resized) => return stays(Cause::State, "its owner has to confirm or revert a resize"),
        (_, VmState::Rescued) => return stays(Cause::State, "it is being rescued: unrescue it"),
        (_, VmState::Suspended) => return stays(Cause::State, "it is suspended: resume it"),
        (_, VmState::Building | VmState::Error | VmState::Shelved) => {
            return stays(Cause::State, "it is in error: reboot or rebuild it");
        }
    };
    if migration_type != MigrationType::Evacuation {
        let neighbours = GroupPlacement::of_server(reader, server);
        if neighbours.policy == "affinity" && !neighbours.members.is_empty() {
            return stays(Cause::Group, "it must be on one host with the others of its group");
        }
    }
    Ok(migration_blocker(reader, server, migration_type)?.unwrap_or(ServerPlan::Migrates(migration_type)))
}
