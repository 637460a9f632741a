//! What becomes of each server of a node that is drained or fenced. Pure: the same plan is shown to the operator and carried out.

use store::{DecodeError, Reader, Revision};

use crate::accept::moves::obstacle;
use crate::location::{BY_NODE, Neighbours};
use crate::migration::{BY_SOURCE, Migration, Stage, Way};
use crate::server::{Server, VmState};

/// The item of metadata by which an owner asks that a server starts elsewhere first, also if its disk is lost. Masakari has the same.
pub const MARK: &str = "HA_Enabled";

/// Why servers move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The node is to be empty.
    Drain,
    /// Those that a drain has moved come back.
    Return,
    /// The node is off. `anew`: also those whose disk is lost with it start elsewhere, from their images.
    Fence {
        /// Whether they do.
        anew: bool,
    },
}

/// What becomes of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It moves in this way.
    Moves(Way),
    /// Something else is being done to it first.
    Busy(String),
    /// It stays, for this reason.
    Stays(String),
}

/// The servers that `reason` is about, in the order in which they move. What has failed after the revision `since` is not tried again.
pub fn plan(
    reader: &Reader<'_>,
    node: &str,
    reason: Reason,
    since: u64,
) -> Result<Vec<(Server, Revision, Fate)>, DecodeError> {
    let mut servers = match reason {
        Reason::Drain | Reason::Fence { .. } => reader.by::<Server>(BY_NODE, node).collect::<Result<Vec<_>, _>>()?,
        Reason::Return => drained(reader, node, since)?,
    };
    servers.sort_by_key(|(server, _)| (!is_marked(server), server.created));
    let planned = servers.into_iter().map(|(server, revision)| {
        let fate = fate(reader, &server, reason, since)?;
        Ok((server, revision, fate))
    });
    planned.collect()
}

/// The servers that a drain has moved from `node`, and that have not moved since.
fn drained(reader: &Reader<'_>, node: &str, since: u64) -> Result<Vec<(Server, Revision)>, DecodeError> {
    let mut found = Vec::new();
    for migration in reader.by::<Migration>(BY_SOURCE, node) {
        let (migration, _) = migration?;
        let later = Migration::of(reader, migration.server)?.into_iter().map(|(later, _)| later);
        let mut later = later.filter(|later| (migration.number + 1..since).contains(&later.number));
        let is_drained = migration.user.is_empty() && migration.way.has_source() && migration.stage == Stage::Completed;
        if is_drained && later.all(|later| matches!(later.stage, Stage::Failed | Stage::Cancelled)) {
            found.extend(reader.get::<Server>(&migration.server)?.filter(|(it, _)| it.node.as_deref() != Some(node)));
        }
    }
    Ok(found)
}

fn is_marked(server: &Server) -> bool {
    let is_yes = |value: &str| ["true", "yes", "1"].iter().any(|yes| value.trim().eq_ignore_ascii_case(yes));
    server.metadata.iter().any(|(name, value)| name.eq_ignore_ascii_case(MARK) && is_yes(value))
}

fn fate(reader: &Reader<'_>, server: &Server, reason: Reason, since: u64) -> Result<Fate, DecodeError> {
    if let Some(task) = server.task {
        return Ok(Fate::Busy(task.as_str().to_owned()));
    }
    let last = Migration::of(reader, server.id)?.pop().map(|(last, _)| last);
    let is_own = |last: &Migration| {
        last.number >= since && (last.way == Way::Evacuation) == matches!(reason, Reason::Fence { .. })
    };
    if let Some(why) = last.filter(is_own).and_then(|last| last.reason) {
        return Ok(Fate::Stays(why));
    }
    let stays = |why: &str| Ok(Fate::Stays(why.to_owned()));
    let way = match (reason, server.state) {
        (Reason::Fence { anew }, _) if anew || server.boots_from_volume() || is_marked(server) => Way::Evacuation,
        (Reason::Fence { .. }, _) => {
            return stays("its disk is on this host; with --anew it begins anew from its image");
        }
        (_, VmState::Active | VmState::Paused) => Way::Live,
        (_, VmState::Stopped) => Way::Cold,
        (_, VmState::Resized) => return stays("its owner has to confirm or revert a resize"),
        (_, VmState::Rescued) => return stays("it is being rescued: unrescue it"),
        (_, VmState::Suspended) => return stays("it is suspended: resume it"),
        (_, VmState::Building | VmState::Error | VmState::Shelved) => {
            return stays("it is in error: reboot or rebuild it");
        }
    };
    let neighbours = Neighbours::of_server(reader, server);
    if way != Way::Evacuation && neighbours.policy == "affinity" && !neighbours.members.is_empty() {
        return stays("it must be on one host with the others of its group");
    }
    Ok(obstacle(reader, server, way)?.unwrap_or(Fate::Moves(way)))
}
