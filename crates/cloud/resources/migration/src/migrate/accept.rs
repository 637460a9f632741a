//! Accepting migrations and resizes. A server has at most one open migration.

use std::time::Duration;

use auth::Caller;
use coordinator::record::busy_key;
use dispatch::{FOREVER, OperationRequest};
use images::{DiskFormat, Image};
use node_spec::MigrationControl;
use placement::{Node, quota};
use proto::compute::state::v1::{MigrateOperation, PlannedMigration};
use servers::accept::access::{attached_subjects, changeable, require_allowed, require_attachments_idle, visible};
use servers::accept::{note_action, note_done};
use servers::flavor::Flavor;
use servers::migration::{Migration, MigrationId, MigrationStage, MigrationType, quota_increase};
use servers::operation::{MIGRATE, own_boot_budget, restore_budget};
use servers::server::{Content, Server, Task};
use servers::transition::ActionKind;
use servers::{AcceptError, hardware};
use store::{DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::{Attachment, Phase, VolumeRecord, attachment};

use crate::node_plan::{Cause, ServerPlan};
use crate::service::Migrations;

/// Maximum number of migration records retained per server.
const HISTORY_MAX: usize = 20;
const GIB: u64 = 1 << 30;

/// A request to migrate a server.
#[derive(Clone, Debug, PartialEq)]
pub struct NewMigration {
    /// The type of migration.
    pub migration_type: MigrationType,
    /// The destination; `None` lets the scheduler choose.
    pub host: Option<String>,
    /// The destination that is tried before the scheduler chooses.
    pub planned: Option<PlannedMigration>,
    /// For a resize: the id of the new flavor.
    pub flavor: Option<String>,
    /// For an unshelve: the server's new availability zone, or none.
    pub zone: Option<Option<String>>,
    /// The server's new `auto_disk_config` setting.
    pub auto_disk_config: Option<bool>,
    /// Whether the server stays powered off on the destination.
    pub stays_off: bool,
    /// For the config drive of a server that is rebuilt from its image.
    pub admin_password: String,
}

impl NewMigration {
    /// A migration to any host with capacity.
    pub fn of_type(migration_type: MigrationType) -> NewMigration {
        NewMigration {
            migration_type,
            host: None,
            planned: None,
            flavor: None,
            zone: None,
            auto_disk_config: None,
            stays_off: false,
            admin_password: String::new(),
        }
    }
}

impl Migrations {
    /// Accepts a request to migrate or resize a server.
    pub async fn migrate_server(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        new: &NewMigration,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, id)?;
            require_allowed(&server, new.migration_type.action_kind())?;
            match migration_blocker(reader, &server, new.migration_type)? {
                Some(ServerPlan::Busy(why) | ServerPlan::Stays(_, why)) => {
                    return Err(AcceptError::Conflict(format!(
                        "Cannot '{}' instance {id}: {why}",
                        new.migration_type.action()
                    )));
                }
                Some(ServerPlan::Migrates(_)) | None => {}
            }
            if let Some(zone) = &new.zone {
                server.zone.clone_from(zone);
            }
            server.auto_disk_config = new.auto_disk_config.unwrap_or(server.auto_disk_config);
            check_destination(reader, &server, new.host.as_deref())?;
            let flavor =
                new.flavor.as_deref().map(|flavor| resize_flavor(reader, caller, &server, flavor)).transpose()?;
            note_action(cx, caller, &server, new.migration_type.action(), txn);
            let request = MigrationRequest { new, flavor, user: caller.user_id.to_string() };
            begin(cx, reader, txn, (server, revision), request)?.assign(cx, reader, &self.owners)?.begin(cx, txn);
            Ok(())
        })
        .await
    }

    /// Accepts a request to revert a server to its previous flavor and host.
    pub async fn revert_resize(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, revision) = changeable(reader, caller, id)?;
            require_allowed(&server, ActionKind::RevertResize)?;
            let not_resized = || AcceptError::Invalid("Instance has not been resized.".into());
            let (migration, migration_revision) = Migration::open(reader, server.id)?.ok_or_else(not_resized)?;
            if !caller.is_admin() {
                require_source_in_service(reader, &migration, txn)?;
            }
            let input = MigrateOperation { number: migration.number, ..MigrateOperation::default() };
            let reverting = Migration { stage: MigrationStage::Reverting, reason: None, ..migration };
            reverting.write(reader, (migration_revision, cx.world().wall()), txn)?;
            note_action(cx, caller, &server, "revertResize", txn);
            let budget = own_boot_budget(&server);
            let operation = start(cx, reader, txn, (server, revision), (Task::Reverting, budget, input))?;
            operation.assign(cx, reader, &self.owners)?.begin(cx, txn);
            Ok(())
        })
        .await
    }

    /// Requests that a running live migration be aborted or forced to complete.
    pub async fn control_migration(
        &self,
        cx: &Cx,
        caller: &Caller,
        (id, number): (&str, u64),
        options: MigrationControl,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (server, _) = visible(reader, caller, id)?;
            let missing = || AcceptError::NotFound { kind: "Migration", id: number.to_string() };
            let (mut migration, revision) = Migration::numbered(reader, server.id, number)?.ok_or_else(missing)?;
            if migration.migration_type != MigrationType::Live || migration.stage.is_over() {
                let (migration_type, stage) = (migration.migration_type.as_str(), migration.stage.as_str());
                let text = format!(
                    "Migration {number} is a {migration_type} and {stage}: only a live migration in progress \
                     can be changed."
                );
                return Err(AcceptError::Invalid(text));
            }
            migration.options = MigrationControl {
                abort: migration.options.abort || options.abort,
                force: migration.options.force || options.force,
            };
            migration.write(reader, (revision, cx.world().wall()), txn)?;
            let action = if options.abort { "live_migration_cancel" } else { "live_migration_force_complete" };
            note_done(cx, caller, &server, action, txn);
            Ok(())
        })
        .await
    }
}

/// Rejects a revert to a disabled node: after a drain, the operator may power it off.
fn require_source_in_service(reader: &Reader<'_>, migration: &Migration, txn: &mut Txn) -> Result<(), AcceptError> {
    let source = migration.source.as_deref().filter(|_| migration.source != migration.destination);
    let Some((node, revision)) = source.map(|name| reader.get::<Node>(name)).transpose()?.flatten() else {
        return Ok(());
    };
    if node.disabled.is_some() {
        return Err(AcceptError::Conflict(format!(
            "Cannot 'revertResize' instance {}: its previous host is out of service. Confirm the resize, or ask an \
             administrator to revert it.",
            migration.server
        )));
    }
    txn.unchanged(node.key(), revision);
    Ok(())
}

/// Why a server currently cannot undergo this type of migration.
pub(crate) fn migration_blocker(
    reader: &Reader<'_>,
    server: &Server,
    migration_type: MigrationType,
) -> Result<Option<ServerPlan>, DecodeError> {
    let stays = |cause: Cause, why: String| Ok(Some(ServerPlan::Stays(cause, why)));
    if server.is_in_handover() {
        return stays(Cause::State, "its import is unfinished: complete its cutover or its rollback".into());
    }
    if server.node.is_none() && migration_type != MigrationType::Unshelve {
        return stays(Cause::State, "it is on no host".into());
    }
    if migration_type == MigrationType::Live && servers::pci::has_devices(reader, server) {
        return stays(
            Cause::Device,
            "it has PCI devices, which cannot be migrated live: stop it, or migrate it cold".into(),
        );
    }
    if let Some(key) = attached_subjects(reader, server)?.iter().find(|part| reader.entry(&busy_key(part)).is_some()) {
        return Ok(Some(ServerPlan::Busy(format!("an operation is in progress on its volume or port {key}"))));
    }
    for found in reader.by::<Attachment>(attachment::BY_SERVER, &server.id.to_string()) {
        let (attachment, _) = found?;
        // An evacuation replaces the server's own disks.
        let volume = reader.get::<VolumeRecord>(&attachment.volume)?.filter(|(it, _)| !it.is_server_disk());
        let host = volume.and_then(|(volume, _)| volume.host().map(str::to_owned));
        if attachment.phase != Phase::Attached {
            return Ok(Some(ServerPlan::Busy(format!("its volume {} is attaching or detaching", attachment.volume))));
        }
        if migration_type == MigrationType::Evacuation && host == server.node {
            return stays(Cause::LocalVolume, format!("the data of its volume {} is on this host", attachment.volume));
        }
    }
    let is_gone = |content: &Content| Ok::<_, DecodeError>(content.for_rebuild(reader)?.is_none());
    let needs_image = server.has_local_root()
        && (migration_type == MigrationType::Evacuation || server.content.format == DiskFormat::Iso);
    if needs_image && migration_type != MigrationType::Unshelve && is_gone(&server.content)? {
        return stays(Cause::Image, format!("it needs its image {}, which no longer exists", server.content.image));
    }
    Ok(None)
}

fn check_destination(reader: &Reader<'_>, server: &Server, host: Option<&str>) -> Result<(), AcceptError> {
    let is_in_zone = |node: &Node| server.zone.as_ref().is_none_or(|zone| *zone == node.zone);
    let Some(host) = host else {
        let is_known = match &server.zone {
            Some(zone) => placement::node::has_zone(reader, zone),
            None => reader.range(Node::all()).next().is_some(),
        };
        let unknown = || AcceptError::Invalid("The requested availability zone is not available".into());
        return is_known.then_some(()).ok_or_else(unknown);
    };
    let node = reader.get::<Node>(host)?.map(|(node, _)| node).filter(|node| !node.is_retired());
    let node = node.ok_or_else(|| AcceptError::Invalid(format!("Compute host {host:.64} could not be found.")))?;
    if server.node.as_deref() == Some(host) {
        return Err(AcceptError::Invalid(format!("The server is on {host} already.")));
    }
    if !is_in_zone(&node) {
        return Err(AcceptError::Conflict(format!("{host} is not in the availability zone that the server requires.")));
    }
    if let Err(error) = servers::uplinks::of_server(reader, server)?.check(reader, &node) {
        return Err(AcceptError::Invalid(format!(
            "No valid host was found: {host} {error}. Connect it, or choose another host."
        )));
    }
    Ok(())
}

/// The flavor with this id, if `server` can be resized to it.
fn resize_flavor(reader: &Reader<'_>, caller: &Caller, server: &Server, id: &str) -> Result<Flavor, AcceptError> {
    let invalid = |text: &str| Err(AcceptError::Invalid(text.to_owned()));
    let flavor = reader.get::<Flavor>(id)?.map(|(flavor, _)| flavor);
    let Some(flavor) = flavor.filter(|flavor| caller.is_admin() || flavor.usable_by(Some(&server.project))) else {
        return invalid(&format!("Flavor {id:.64} could not be found."));
    };
    if flavor.id == server.flavor.id {
        return invalid("When resizing, instances must change flavor!");
    }
    let bytes =
        |flavor: &Flavor| if flavor.disk_gib == 0 { server.content.virtual_bytes } else { flavor.disk_gib * GIB };
    if !server.boots_from_volume() && bytes(&flavor) < bytes(&server.flavor) {
        return invalid("The flavor's disk is smaller than the server's, and disks cannot be shrunk.");
    }
    let image = reader.get_by_text::<Image>(&server.content.image)?;
    if image.is_some_and(|(image, _)| flavor.ram_mib < u64::from(image.min_ram_mib)) {
        return invalid("Flavor's memory is too small for requested image.");
    }
    hardware::of(&server.content.hardware, &flavor.extra_specs).map_err(AcceptError::Invalid)?;
    hardware::security::check_resize(&server.content.hardware, &flavor.extra_specs).map_err(AcceptError::Invalid)?;
    servers::cpu::check_resize(server, &flavor).map_err(AcceptError::Invalid)?;
    servers::numa::check(&flavor, &server.content.hardware).map_err(AcceptError::Invalid)?;
    let groups = Server { flavor: flavor.clone(), ..server.clone() }.request_groups(reader);
    servers::request_groups::check(&groups).map_err(AcceptError::Invalid)?;
    servers::pci::check(reader, &flavor, &server.nics).map_err(AcceptError::Invalid)?;
    require_pool_space(reader, server, &flavor)?;
    let devices: Vec<String> = servers::attached_to(reader, server)?.into_iter().map(|it| it.device).collect();
    let local_disks = servers::local_disks::after_resize(server, &flavor, &devices).map_err(AcceptError::Invalid)?;
    Ok(Flavor { local_disks, ..flavor })
}

/// Rejects a flavor that extends a root disk in a full pool.
fn require_pool_space(reader: &Reader<'_>, server: &Server, flavor: &Flavor) -> Result<(), AcceptError> {
    for root in servers::attached_to(reader, server)?.iter().filter(|it| it.is_root && server.content.is_in_pool) {
        let grown = reader.get::<VolumeRecord>(&root.volume)?.filter(|(disk, _)| disk.gib < flavor.disk_gib);
        volumes::pool::require_space(reader, grown.and_then(|(disk, _)| disk.pool).as_deref())?;
    }
    Ok(())
}

/// A migration and its requester.
pub(crate) struct MigrationRequest<'a> {
    pub(crate) new: &'a NewMigration,
    pub(crate) flavor: Option<Flavor>,
    /// Empty for an operator or the cell itself. Such a migration needs no confirmation.
    pub(crate) user: String,
}

/// Adds to `txn` a server's migration, and returns the operation.
pub(crate) fn begin(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    (mut server, revision): (Server, Revision),
    MigrationRequest { new, flavor, user }: MigrationRequest<'_>,
) -> Result<OperationRequest, AcceptError> {
    let (now, new_flavor) = (cx.world().wall(), flavor.unwrap_or_else(|| server.flavor.clone()));
    let mut earlier = Migration::of(reader, server.id)?;
    if let Some((open, migration_revision)) = earlier.pop().filter(|(last, _)| !last.stage.is_over()) {
        // The host failed before the owner confirmed or reverted the previous migration.
        Migration { stage: MigrationStage::Confirmed, ..open }.write(reader, (migration_revision, now), txn)?;
        server.state = server.state.to_ordinary();
    }
    let expired = earlier.iter().rev().skip(HISTORY_MAX - 2).filter(|(old, _)| old.stale_copy.is_none());
    for (old, migration_revision) in expired.take(2) {
        txn.remove(old.key(), *migration_revision);
    }
    let migration = Migration {
        id: MigrationId::random(cx.world()),
        server: server.id,
        number: reader.revision().as_u64(),
        project: server.project.clone(),
        awaits_confirmation: matches!(new.migration_type, MigrationType::Cold | MigrationType::Resize)
            && !user.is_empty(),
        user,
        migration_type: new.migration_type,
        stage: MigrationStage::Accepted,
        source: server.node.clone(),
        destination: None,
        requested_host: new.host.clone(),
        placement_epoch: 0,
        extra: quota_increase(&server.flavor, &new_flavor),
        old_flavor: server.flavor.clone(),
        new_flavor,
        claims: Vec::new(),
        stale_copy: None,
        progress: <_>::default(),
        options: MigrationControl::default(),
        ended_run: 0,
        reason: None,
        created: now,
        updated: now,
    };
    let limits = quota::effective_limits(reader, server.project.as_str())?;
    migration.charges().for_each(|(resource, amount)| limits.charge(resource, amount, txn));
    txn.create(migration.key(), migration.encode());
    let (task, budget) = match new.migration_type {
        MigrationType::Live => (Task::Migrating, own_boot_budget(&server)),
        MigrationType::Cold | MigrationType::Resize => (Task::Resizing, own_boot_budget(&server)),
        // A server that is being restored retains its task.
        MigrationType::Unshelve => (
            server.task.unwrap_or(Task::Unshelving),
            own_boot_budget(&server) + restore_budget(unwritten_gib(reader, &server)?),
        ),
        // An evacuation waits for the node to be fenced.
        MigrationType::Evacuation => (Task::Rebuilding, FOREVER),
    };
    let (stays_off, admin_password) = (new.stays_off, new.admin_password.clone());
    let input = MigrateOperation {
        number: migration.number,
        stays_off,
        admin_password,
        planned: new.planned.clone(),
        ..MigrateOperation::default()
    };
    start(cx, reader, txn, (server, revision), (task, budget, input))
}

/// The size of the server's volumes that its next host populates from backups, snapshots or images.
fn unwritten_gib(reader: &Reader<'_>, server: &Server) -> Result<u64, AcceptError> {
    let mut gib = 0;
    for attachment in servers::attached_to(reader, server)? {
        let found = reader.get::<VolumeRecord>(&attachment.volume)?;
        gib += found
            .filter(|(volume, _)| volume.backing_image().is_some() || volume.awaited_snapshot().is_some())
            .map_or(0, |(volume, _)| volume.gib);
    }
    Ok(gib)
}

fn start(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    (mut server, revision): (Server, Revision),
    (task, budget, input): (Task, Duration, MigrateOperation),
) -> Result<OperationRequest, AcceptError> {
    require_attachments_idle(reader, &server, txn)?;
    (server.task, server.updated) = (Some(task), cx.world().wall());
    txn.replace(server.key(), revision, server.encode());
    let input = MigrateOperation { server: store::fields::bytes(server.id.as_uuid()), ..input };
    Ok(OperationRequest { budget, ..OperationRequest::new(MIGRATE, server.id, &input) })
}
