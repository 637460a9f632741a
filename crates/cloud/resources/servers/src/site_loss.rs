//! Brings servers and volumes back after the loss of all hosts and pools.
//!
//! The restored records are corrected before the cell starts, so it never looks for the old data on new hosts. Each server is
//! then an ordinary lost one, which a rollback repairs.

use placement::Node;
use proto::compute::state::v1::ServerOperation;
use store::{DecodeError, Reader, Record, Txn};
use telemetry::Cx;
use volumes::server_backup::reset_to_backup;
use volumes::{Attachment, VolumeId, VolumeRecord};
use world::Wall;

use crate::accept::error::AcceptError;
use crate::accept::{Servers, lost};
use crate::action::Action;
use crate::change::restore_request::{self, Purpose};
use crate::fence::Fence;
use crate::operation::RESTORE;
use crate::outage;
use crate::recovery::rules::is_busy;
use crate::server::{DesiredPower, Server, ServerId, Task};
use crate::transition::ActionKind;

/// The future of a volume or a snapshot whose data was in the lost site.
#[derive(Clone, Debug)]
pub struct LostVolume {
    /// Its id.
    pub id: VolumeId,
    /// The backup that populates it; `None`: its data stays lost.
    pub backup: Option<VolumeId>,
    /// Its pool in the new site; `None`: a host's disk.
    pub pool: Option<String>,
}

/// Adds to `txn` that the volume no longer has its old data. It changes only a volume that still has a node.
pub fn abandon_volume(reader: &Reader<'_>, txn: &mut Txn, lost: &LostVolume, now: Wall) -> Result<(), DecodeError> {
    let found = reader.get::<VolumeRecord>(&lost.id)?;
    let Some((volume, revision)) = found.filter(|(volume, _)| volume.node.is_some()) else { return Ok(()) };
    // A local disk of a server exists only on that server's host, so the rollback creates another.
    let is_local_disk = volume.is_server_disk() && lost.pool.is_none();
    let backup =
        lost.backup.filter(|_| !is_local_disk).map(|id| reader.get::<VolumeRecord>(&id)).transpose()?.flatten();
    if let Some((backup, _)) = backup {
        return reset_to_backup(reader, txn, lost.id, &backup, now);
    }
    if volume.pool.is_none() {
        return Ok(());
    }
    if volume.is_server_disk()
        && let Some((root, _)) = reader.get::<Attachment>(&volume.id)?
        && let Some((mut server, revision)) = reader.get::<Server>(&root.server.into())?
    {
        server.content.is_in_pool = false;
        txn.replace(server.key(), revision, server.encode());
    }
    // It now counts as a disk of a removed host. In a new pool of the same name, nothing would show its loss.
    let on_host = VolumeRecord { pool: None, ..volume };
    txn.replace(on_host.key(), revision, on_host.encode());
    Ok(())
}

/// Adds to `txn` the new pool of a volume that has no storage yet.
pub fn assign_pool(reader: &Reader<'_>, txn: &mut Txn, lost: &LostVolume) -> Result<(), DecodeError> {
    if let Some((volume, revision)) = reader.get::<VolumeRecord>(&lost.id)?
        && volume.node.is_none()
        && volume.pool != lost.pool
    {
        let moved = VolumeRecord { pool: lost.pool.clone(), ..volume };
        txn.replace(moved.key(), revision, moved.encode());
    }
    Ok(())
}

/// Adds to `txn` that a node is off.
pub fn abandon_node(txn: &mut Txn, node: &Node, now: Wall) {
    let by = "a recovery".to_owned();
    let fence = Fence { node: node.name.clone(), incarnation: node.incarnation, by, at: now, is_isolation: false };
    txn.put(fence.key(), fence.encode());
}

/// Adds to `txn` the loss of a server. One that an operation may still change is marked by the running cell.
pub fn abandon_server(reader: &Reader<'_>, txn: &mut Txn, id: ServerId, now: Wall) -> Result<(), DecodeError> {
    if let Some((mut server, revision)) = reader.get::<Server>(&id)?
        && server.node.is_some()
        && matches!(server.task, None | Some(Task::Snapshotting))
    {
        outage::mark_lost(&mut server, outage::describe_loss(true, "its site was lost"), now);
        txn.replace(server.key(), revision, server.encode());
    }
    Ok(())
}

/// The progress of a server's recovery.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The server; `None`: it was deleted.
    pub server: Option<Server>,
    /// Whether it is lost, and has no operation.
    pub is_lost: bool,
    /// Whether it is lost, or has an operation.
    pub is_pending: bool,
    /// Why its last action has failed.
    pub failure: Option<String>,
}

impl Progress {
    /// That of one server.
    pub fn read(reader: &Reader<'_>, id: ServerId) -> Result<Progress, DecodeError> {
        let Some((server, _)) = reader.get::<Server>(&id)? else { return Ok(Progress::default()) };
        let node = reader.get::<Node>(server.node.as_deref().unwrap_or_default())?;
        let is_on_old_node = node.is_some_and(|(node, _)| node.is_retired());
        let is_busy = is_busy(reader, &server);
        let actions = reader.range(Action::of(id)).filter_map(|(_, entry)| Action::decode_entry(entry).ok());
        let latest = actions.max_by_key(|(_, revision)| *revision);
        Ok(Progress {
            is_lost: server.is_lost() && !is_busy,
            is_pending: server.is_lost() || is_busy || is_on_old_node,
            failure: latest.and_then(|(action, _)| Some(action.message?.to_string())),
            server: Some(server),
        })
    }
}

/// Begins the rollback of a lost server to `backup`, or places it again with the volumes that it has. Any other server is left
/// alone, so a repeated request discards no data.
pub async fn recover(servers: &Servers, cx: &Cx, id: ServerId, backup: Option<&str>) -> Result<(), AcceptError> {
    let decision = servers.decide(cx, |reader, txn| {
        let found = reader.get::<Server>(&id)?.filter(|(server, _)| server.is_lost() && !is_busy(reader, server));
        let Some((mut server, revision)) = found else { return Ok(()) };
        let action = ActionKind::Rebuild.name();
        let runs = server.desired_power() != DesiredPower::Off;
        let mut input = ServerOperation { action: action.to_owned(), runs, ..ServerOperation::default() };
        match backup {
            Some(image) => drop(restore_request::plan(cx, reader, &server, image, Purpose::Recovery, &mut input, txn)?),
            None if server.has_local_root() => {
                return Err(AcceptError::Conflict(format!("Server {id} has lost its root disk, and needs a backup.")));
            }
            None => {}
        }
        lost::check_repair(reader, &server, &input)?;
        server.task = Some(Task::Rebuilding);
        server.updated = cx.world().wall();
        txn.replace(server.key(), revision, server.encode());
        servers.new_operation(cx, reader, &server, RESTORE, &input)?.begin(cx, txn);
        let action = Action::begun(cx, &server, action);
        txn.put(action.key(), action.encode());
        Ok(())
    });
    decision.await
}
