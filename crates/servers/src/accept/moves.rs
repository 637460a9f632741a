//! Servers that are to move, or to get another size. One migration of a server is open at a time.

use std::time::Duration;

use coordinator::record::busy_key;
use coordinator::{Accept, WorkId};
use identity::Caller;
use images::{DiskFormat, Image};
use node_spec::Wish;
use node_spec::orders::Level;
use placement::{Node, quota};
use prost::Message;
use proto::compute::state::v1::MoveWork;
use store::{DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::{Attachment, Phase, Volume, attachment};

use super::access::{in_state, visible};
use super::{AcceptError, Servers, changeable, note_action};
use crate::emptying::Fate;
use crate::flavor::Flavor;
use crate::migration::{Migration, MigrationId, Stage, Way, beyond};
use crate::operation::{FOR_EVER, MOVE, VERSION, own_boot_budget};
use crate::server::{Content, Server, Task, VmState};
use crate::{hardware, reach};

/// Migrations that are remembered of one server.
const REMEMBERED_MAX: usize = 20;
const GIB: u64 = 1 << 30;

/// A request that a server shall move.
#[derive(Clone, Debug, PartialEq)]
pub struct NewMove {
    /// How.
    pub way: Way,
    /// Where to; nothing: a scheduler chooses.
    pub host: Option<String>,
    /// Of a resize: the id of the flavor.
    pub flavor: Option<String>,
    /// Of a server that comes from the shelf: the availability zone that it is to be in from now on, or none.
    pub zone: Option<Option<String>>,
    /// Whether its owner wants its partition grown, from now on.
    pub auto_disk_config: Option<bool>,
    /// Whether it is not started where it arrives.
    pub stays_off: bool,
    /// For the config drive of a server that begins anew.
    pub admin_password: String,
}

impl NewMove {
    /// To wherever there is room.
    pub fn by(way: Way) -> NewMove {
        NewMove {
            way,
            host: None,
            flavor: None,
            zone: None,
            auto_disk_config: None,
            stays_off: false,
            admin_password: String::new(),
        }
    }
}

impl Servers {
    /// Accepts that a server shall move, or get another size.
    pub async fn move_server(&self, cx: &Cx, caller: &Caller, id: &str, new: &NewMove) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, id)?;
            let allowed: &[VmState] = match new.way {
                Way::Live => &[VmState::Active, VmState::Paused],
                Way::Cold | Way::Resize => &[VmState::Active, VmState::Stopped],
                Way::Evacuation => &VmState::ON_A_HOST,
                Way::Unshelve => &[VmState::Shelved],
            };
            in_state(new.way.action(), &server, allowed)?;
            match obstacle(reader, &server, new.way)? {
                Some(Fate::Busy(why) | Fate::Stays(why)) => {
                    return Err(AcceptError::Conflict(format!("Cannot '{}' instance {id}: {why}", new.way.action())));
                }
                Some(Fate::Moves(_)) | None => {}
            }
            if let Some(zone) = &new.zone {
                server.zone.clone_from(zone);
            }
            server.auto_disk_config = new.auto_disk_config.unwrap_or(server.auto_disk_config);
            check_place(reader, &server, new.host.as_deref())?;
            let flavor =
                new.flavor.as_deref().map(|flavor| other_flavor(reader, caller, &server, flavor)).transpose()?;
            note_action(cx, caller, &server, new.way.action(), txn);
            let owner = |id| self.owner_of(reader, id, MOVE, VERSION);
            let asked = Asked { new, flavor, user: caller.user_id.to_string() };
            begin(cx, reader, txn, (server, revision), asked, owner)
        })
        .await
    }

    /// Accepts that a server shall have the size and the host that it had before.
    pub async fn revert_resize(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, revision) = changeable(reader, caller, id)?;
            in_state("revertResize", &server, &[VmState::Resized])?;
            let unmoved = || AcceptError::Invalid("Instance has not been resized.".into());
            let (migration, seen) = Migration::open(reader, server.id)?.ok_or_else(unmoved)?;
            let input = MoveWork { number: migration.number, ..MoveWork::default() };
            let reverting = Migration { stage: Stage::Reverting, reason: None, ..migration };
            reverting.write(reader, (seen, cx.world().wall()), txn)?;
            note_action(cx, caller, &server, "revertResize", txn);
            let owner = |id| self.owner_of(reader, id, MOVE, VERSION);
            let budget = own_boot_budget(&server);
            start(cx, reader, txn, (server, revision), (Task::Reverting, budget, input), owner)
        })
        .await
    }

    /// Says what is wished of a live migration that is under way.
    pub async fn steer(
        &self,
        cx: &Cx,
        caller: &Caller,
        (id, number): (&str, u64),
        wish: Wish,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, _) = visible(reader, caller, id)?;
            let missing = || AcceptError::NotFound { kind: "Migration", id: number.to_string() };
            let (mut migration, revision) = Migration::numbered(reader, server.id, number)?.ok_or_else(missing)?;
            if migration.way != Way::Live || migration.stage.is_over() {
                let (way, stage) = (migration.way.word(), migration.stage.word());
                let text =
                    format!("Migration {number} is a {way} and {stage}: only a live one under way can be changed.");
                return Err(AcceptError::Invalid(text));
            }
            migration.wish =
                Wish { abort: migration.wish.abort || wish.abort, force: migration.wish.force || wish.force };
            migration.write(reader, (revision, cx.world().wall()), txn)?;
            let action = if wish.abort { "live_migration_cancel" } else { "live_migration_force_complete" };
            super::note_done(cx, caller, &server, action, txn);
            Ok(())
        })
        .await
    }
}

/// Why a server cannot move in this way, as things stand.
pub(crate) fn obstacle(reader: &Reader<'_>, server: &Server, way: Way) -> Result<Option<Fate>, DecodeError> {
    let stays = |why: String| Ok(Some(Fate::Stays(why)));
    match &server.node {
        Some(node) if let Err(why) = reach::understands(reader, node, Level::Moves) => return stays(why),
        None if way != Way::Unshelve => return stays("it is on no host".into()),
        Some(_) | None => {}
    }
    if let Some(key) = parts(reader, server)?.iter().find(|part| reader.entry(&busy_key(part)).is_some()) {
        return Ok(Some(Fate::Busy(format!("something is being done to its volume or port {key}"))));
    }
    for found in reader.by::<Attachment>(attachment::BY_SERVER, &server.id.to_string()) {
        let (attachment, _) = found?;
        let host = reader.get::<Volume>(&attachment.volume)?.and_then(|(volume, _)| volume.host().map(str::to_owned));
        if attachment.phase != Phase::There {
            return Ok(Some(Fate::Busy(format!("its volume {} is coming or leaving", attachment.volume))));
        }
        if way == Way::Evacuation && host == server.node {
            return stays(format!("the data of its volume {} is on this host", attachment.volume));
        }
    }
    let is_gone = |content: &Content| Ok::<_, DecodeError>(content.anew(reader)?.is_none());
    let needs_image =
        !server.boots_from_volume() && (way == Way::Evacuation || server.content.format == DiskFormat::Iso);
    if needs_image && way != Way::Unshelve && is_gone(&server.content)? {
        return stays(format!("it needs its image {}, which is gone", server.content.image));
    }
    Ok(None)
}

/// The subjects of operations that would change what a server has: its volumes and its ports.
fn parts(reader: &Reader<'_>, server: &Server) -> Result<Vec<String>, DecodeError> {
    let id = server.id.to_string();
    let volumes = reader.by::<Attachment>(attachment::BY_SERVER, &id);
    let mut parts = volumes.map(|found| Ok(found?.0.volume.to_string())).collect::<Result<Vec<_>, DecodeError>>()?;
    let ports = networks::ports_of(reader, server.id.guest()).unwrap_or_default();
    parts.extend(ports.iter().map(|(port, _)| port.id.to_string()));
    Ok(parts)
}

/// Adds to `txn` that nothing is being done to the volumes and ports of a server, and refuses if something is.
pub(super) fn undisturbed(reader: &Reader<'_>, server: &Server, txn: &mut Txn) -> Result<(), AcceptError> {
    for part in parts(reader, server)? {
        if reader.entry(&busy_key(&part)).is_some() {
            let text = format!(
                "Something is being done to the volume or port {part} of the server; try again when it is over"
            );
            return Err(AcceptError::Conflict(text));
        }
        txn.absent(busy_key(&part));
    }
    Ok(())
}

fn check_place(reader: &Reader<'_>, server: &Server, host: Option<&str>) -> Result<(), AcceptError> {
    let is_in_zone = |node: &Node| server.zone.as_ref().is_none_or(|zone| *zone == node.zone);
    let Some(host) = host else {
        let is_known = reader.all::<Node>().filter_map(Result::ok).any(|(node, _)| is_in_zone(&node));
        let unknown = || AcceptError::Invalid("The requested availability zone is not available".into());
        return is_known.then_some(()).ok_or_else(unknown);
    };
    let node = reader.get::<Node>(&host)?.map(|(node, _)| node).filter(|node| !node.is_retired());
    let node = node.ok_or_else(|| AcceptError::Invalid(format!("Compute host {host:.64} could not be found.")))?;
    if server.node.as_deref() == Some(host) {
        return Err(AcceptError::Invalid(format!("The server is on {host} already.")));
    }
    if !is_in_zone(&node) {
        return Err(AcceptError::Conflict(format!(
            "{host} is not in the availability zone that the server must be in."
        )));
    }
    Ok(())
}

/// The flavor with this id, if `server` can have it.
fn other_flavor(reader: &Reader<'_>, caller: &Caller, server: &Server, id: &str) -> Result<Flavor, AcceptError> {
    let invalid = |text: &str| Err(AcceptError::Invalid(text.to_owned()));
    let flavor = reader.get::<Flavor>(&id)?.map(|(flavor, _)| flavor);
    let Some(flavor) = flavor.filter(|flavor| caller.is_admin() || flavor.usable_by(Some(&server.project))) else {
        return invalid(&format!("Flavor {id:.64} could not be found."));
    };
    if flavor.id == server.flavor.id {
        return invalid("When resizing, instances must change flavor!");
    }
    let bytes =
        |flavor: &Flavor| if flavor.disk_gib == 0 { server.content.virtual_bytes } else { flavor.disk_gib * GIB };
    if !server.boots_from_volume() && bytes(&flavor) < bytes(&server.flavor) {
        return invalid("The flavor's disk is smaller than the server's, and a disk is never made smaller.");
    }
    let image = reader.get::<Image>(&server.content.image)?;
    if image.is_some_and(|(image, _)| flavor.ram_mib < u64::from(image.min_ram_mib)) {
        return invalid("Flavor's memory is too small for requested image.");
    }
    hardware::of(&server.content.hardware, &flavor.extra_specs).map_err(AcceptError::Invalid)?;
    Ok(flavor)
}

/// A move, and who asks for it.
pub(crate) struct Asked<'a> {
    pub(crate) new: &'a NewMove,
    pub(crate) flavor: Option<Flavor>,
    /// Empty: an operator, or the cell. Nobody confirms such a move.
    pub(crate) user: String,
}

/// Adds to `txn` the migration of a server, and its operation, for which `owner` names a coordinator.
pub(crate) fn begin(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    (mut server, revision): (Server, Revision),
    Asked { new, flavor, user }: Asked<'_>,
    owner: impl FnOnce(WorkId) -> Result<String, AcceptError>,
) -> Result<(), AcceptError> {
    let (now, new_flavor) = (cx.world().wall(), flavor.unwrap_or_else(|| server.flavor.clone()));
    let mut earlier = Migration::of(reader, server.id)?;
    if let Some((open, seen)) = earlier.pop().filter(|(last, _)| !last.stage.is_over()) {
        // Its host has died before its owner has said anything.
        Migration { stage: Stage::Confirmed, ..open }.write(reader, (seen, now), txn)?;
        server.state = if server.is_off { VmState::Stopped } else { VmState::Active };
    }
    let spent = earlier.iter().rev().skip(REMEMBERED_MAX - 2).filter(|(old, _)| old.remains.is_none());
    for (old, seen) in spent.take(2) {
        txn.remove(old.key(), *seen);
    }
    let migration = Migration {
        id: MigrationId::random(cx.world()),
        server: server.id,
        number: reader.revision().as_u64(),
        project: server.project.clone(),
        awaits_confirmation: matches!(new.way, Way::Cold | Way::Resize) && !user.is_empty(),
        user,
        way: new.way,
        stage: Stage::Accepted,
        source: server.node.clone(),
        destination: None,
        wanted: new.host.clone(),
        seat: 0,
        extra: beyond(&server.flavor, &new_flavor),
        old_flavor: server.flavor.clone(),
        new_flavor,
        claims: Vec::new(),
        remains: None,
        sent: <_>::default(),
        wish: Wish::default(),
        ended_run: 0,
        reason: None,
        created: now,
        updated: now,
    };
    let limits = quota::in_force(reader, server.project.as_str())?;
    migration.charges().for_each(|(resource, amount)| limits.charge(resource, amount, txn));
    txn.create(migration.key(), migration.encode());
    let (task, budget) = match new.way {
        Way::Live => (Task::Migrating, own_boot_budget(&server)),
        Way::Cold | Way::Resize => (Task::Resizing, own_boot_budget(&server)),
        Way::Unshelve => (Task::Unshelving, own_boot_budget(&server)),
        // It waits for a fence.
        Way::Evacuation => (Task::Rebuilding, FOR_EVER),
    };
    let (stays_off, admin_password) = (new.stays_off, new.admin_password.clone());
    let input = MoveWork { number: migration.number, stays_off, admin_password, ..MoveWork::default() };
    start(cx, reader, txn, (server, revision), (task, budget, input), owner)
}

fn start(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    (mut server, revision): (Server, Revision),
    (task, budget, input): (Task, Duration, MoveWork),
    owner: impl FnOnce(WorkId) -> Result<String, AcceptError>,
) -> Result<(), AcceptError> {
    undisturbed(reader, &server, txn)?;
    (server.task, server.updated) = (Some(task), cx.world().wall());
    txn.replace(server.key(), revision, server.encode());
    let id = WorkId::random(cx.world());
    let input = MoveWork { server: crate::fields::bytes(server.id.as_uuid()), ..input };
    let accept = super::accept_for(reader, (id, owner(id)?), (MOVE, server.id.to_string()), &input.encode_to_vec());
    Accept { budget, ..accept }.begin(cx, txn);
    Ok(())
}
