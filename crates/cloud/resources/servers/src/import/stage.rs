//! Creates the records of an imported server. One commit suffices for all its ports and its first volumes.

use std::time::Duration;

use coordinator::record::busy_key;
use networks::{Picks, Plan, Port, PortRequest, Requester, ServerNeeds};
use node_spec::Hardware;
use placement::{Claim, quota};
use store::{DecodeError, Reader, Record, Txn};
use telemetry::Cx;
use volumes::{Attachment, AttachmentId, Phase, VolumeRecord};

use super::request::{ImportedServer, RootDisk};
use crate::accept::Servers;
use crate::accept::charge::charge;
use crate::accept::error::AcceptError;
use crate::accept::update::check_size;
use crate::boot::accept::{check_resources, derive_dns_name, record, store_user_data};
use crate::boot::disk_requests::BATCH_VOLUMES_MAX;
use crate::boot::nics;
use crate::boot::resolve::{ServerParts, resolve_hardware};
use crate::deleted::DeletedServer;
use crate::flavor::Flavor;
use crate::local_disks;
use crate::migration::Migration;
use crate::server::{Content, ImportStage, Nic, Server, ServerId, State};
use crate::volume::bus::{BusRequest, VolumeSlots};
use crate::volume::cdrom;

/// The content hash of a root disk that is based on no image of this cell. No node receives it.
pub(super) const FOREIGN_HASH: &str = "ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff";

/// Creates the missing records of `imported`. It needs no node.
pub async fn stage(servers: &Servers, cx: &Cx, imported: &ImportedServer) -> Result<(), AcceptError> {
    while !servers.decide(cx, |reader, txn| stage_batch(cx, reader, imported, txn)).await? {}
    Ok(())
}

/// The part of an earlier server with this id that the cell has not released yet.
pub fn find_remnant(reader: &Reader<'_>, id: ServerId) -> Result<Option<String>, DecodeError> {
    let fix = "Wait for that node, or remove it with `mainstay node remove`";
    // Its removal would erase the volumes that it names, and their ids return too.
    if let Some(copy) = Migration::of(reader, id)?.into_iter().find_map(|(migration, _)| migration.stale_copy) {
        return Ok(Some(format!("an earlier copy of it is still on the node {}. {fix}", copy.node)));
    }
    // Its release would erase the disks of this id.
    if recycle_bin::find_latest(reader, recycle_bin::EntryKind::Server, id)?.is_some() {
        return Ok(Some(
            "a server with its id is in the recycle bin. Remove that with `mainstay bin purge`".to_owned(),
        ));
    }
    let keys = [busy_key(&id.to_string()), Claim::key_of(&id.consumer())];
    let is_deleting = keys.iter().any(|key| reader.entry(key).is_some());
    Ok(is_deleting.then(|| format!("its node has not confirmed its earlier deletion. {fix}")))
}

/// Returns whether `txn` completes the server.
fn stage_batch(cx: &Cx, reader: &Reader<'_>, imported: &ImportedServer, txn: &mut Txn) -> Result<bool, AcceptError> {
    let Some((server, revision)) = reader.get::<Server>(&imported.id)? else {
        let server = add_server(cx, reader, imported, txn)?;
        return attach_volumes(cx, reader, imported, &server, txn);
    };
    if !imported.is_stored_as(&server) {
        return Err(AcceptError::Conflict(format!("a server of the project {} has its id", server.project)));
    }
    if server.import != Some(ImportStage::Staged) {
        return Ok(true);
    }
    if server.task.is_some() {
        return Err(AcceptError::Busy("it is being withdrawn".to_owned()));
    }
    let is_complete = attach_volumes(cx, reader, imported, &server, txn)?;
    if !txn.ops.is_empty() {
        // Written, so that a concurrent withdrawal sees the volumes.
        txn.replace(server.key(), revision, server.encode());
    }
    Ok(is_complete)
}

fn add_server(cx: &Cx, reader: &Reader<'_>, imported: &ImportedServer, txn: &mut Txn) -> Result<Server, AcceptError> {
    if let Some(remnant) = find_remnant(reader, imported.id)? {
        return Err(AcceptError::Conflict(remnant));
    }
    let mut server = describe(cx, reader, imported)?;
    check_size(&server, 0)?;
    check_resources(reader, &server)?;
    // Before any port counts as created for it: each was charged when it was imported.
    charge(reader, &quota::effective_limits(reader, server.project.as_str())?, &server, txn)?;
    if imported.may_exceed_quota {
        quota::allow_excess(txn);
    }
    txn.merge(attach_ports(cx, reader, imported, &mut server)?);
    txn.absent(busy_key(&server.id.to_string())).create(server.key(), server.encode());
    store_user_data(&server, &imported.new, txn);
    // Lists with deleted servers would show it twice.
    let tombstone = DeletedServer::key_of(&server.id);
    if reader.entry(&tombstone).is_some() {
        txn.delete(tombstone);
    }
    Ok(server)
}

fn describe(cx: &Cx, reader: &Reader<'_>, imported: &ImportedServer) -> Result<Server, AcceptError> {
    let new = &imported.new;
    let content = describe_content(reader, imported)?;
    let local_disks = match imported.has_local_disks_as_volumes {
        true => Vec::new(),
        false => {
            local_disks::plan(&imported.flavor, &content.hardware, &new.disk.blank).map_err(AcceptError::Invalid)?
        }
    };
    crate::pci::check_classes(&imported.flavor).map_err(AcceptError::Invalid)?;
    let parts = ServerParts {
        flavor: Flavor { local_disks, ..imported.flavor.clone() },
        content,
        key: new.key_name.clone().map(|name| (name, imported.public_key.clone())),
        groups: Vec::new(),
        nics: imported.nics.iter().map(|nic| Nic { port: PortRequest::Port(nic.port), tag: nic.tag.clone() }).collect(),
        hints: new.hints.clone(),
    };
    nics::check(&parts.nics, 1)?;
    let position = (imported.id, imported.launch_index, imported.reservation.as_str());
    Ok(Server {
        state: State::Shelved,
        task: None,
        import: Some(ImportStage::Staged),
        machine: String::new(),
        bin_periods: Vec::new(),
        nova: imported.nova.clone().map(Box::new),
        ports: imported.nics.iter().map(|nic| nic.port).collect(),
        created: imported.created,
        launched: imported.launched.or(Some(imported.created)),
        locked: imported.locked.clone(),
        locked_by_admin: imported.locked_by_admin,
        password: imported.password.clone(),
        ..record(cx, &imported.to_caller(), imported.project.clone(), new, parts, position)
    })
}

fn describe_content(reader: &Reader<'_>, imported: &ImportedServer) -> Result<Content, AcceptError> {
    let mut content = resolve_hardware(reader, &imported.image_properties, &imported.flavor)?;
    if imported.root_disk != RootDisk::Volume {
        content.image.clone_from(&imported.new.image);
        content.sha256 = FOREIGN_HASH.to_owned();
        content.is_in_pool = imported.root_disk == RootDisk::Pool;
    }
    if imported.nova.is_some() {
        // Nova's config drive is a CD. As a virtio disk it would take the name of the first volume.
        let bus = cdrom::choose_bus(None, &Hardware::from_properties(&content.hardware).unwrap_or_default())?;
        content.hardware.insert(cdrom::PROPERTY.to_owned(), bus.word().to_owned());
    }
    Ok(content)
}

fn attach_ports(
    cx: &Cx,
    reader: &Reader<'_>,
    imported: &ImportedServer,
    server: &mut Server,
) -> Result<Txn, AcceptError> {
    let requester = Requester { project: server.project.clone(), admin: true };
    // No address is picked.
    let mut plan = Plan::new(reader, cx.world(), &Picks::default(), &requester);
    let host_name = derive_dns_name(server);
    let needs = ServerNeeds { host_name: &host_name, ..ServerNeeds::minimal(server.id.guest(), &[]) };
    for ((position, wanted), nic) in (0..).zip(&imported.nics).zip(&mut server.nics) {
        let missing = || AcceptError::NotFound { kind: "Port", id: wanted.port.to_string() };
        let (port, _) = reader.get::<Port>(&wanted.port)?.ok_or_else(missing)?;
        // Such a port is refunded to the server's project, and gets no virtual function.
        let is_own = wanted.is_created_for_server && port.standard.project == requester.project && !port.is_direct;
        networks::import::attach_port(&mut plan, &needs, port.id, position, is_own)?;
        if is_own {
            nic.port = PortRequest::Network { network: port.network, fixed_ip: None };
        }
    }
    Ok(plan.finish().0)
}

/// Adds the next batch of attachments. Returns whether it is the last.
fn attach_volumes(
    cx: &Cx,
    reader: &Reader<'_>,
    imported: &ImportedServer,
    server: &Server,
    txn: &mut Txn,
) -> Result<bool, AcceptError> {
    let mut written = 0;
    for attachment in describe_attachments(cx, reader, imported, server)? {
        if written == BATCH_VOLUMES_MAX {
            return Ok(false);
        }
        let id = attachment.volume;
        match reader.get::<Attachment>(&id)? {
            Some((stored, _)) if stored.server != attachment.server => {
                return Err(AcceptError::Conflict(format!(
                    "its volume {id} is attached to the server {}",
                    stored.server
                )));
            }
            Some((stored, _)) if stored.delete_on_termination == attachment.delete_on_termination => continue,
            // An interrupted withdrawal has cleared the flag.
            Some((stored, revision)) => {
                let restored = Attachment { delete_on_termination: attachment.delete_on_termination, ..stored };
                txn.replace(restored.key(), revision, restored.encode());
            }
            None => {
                let missing = || AcceptError::NotFound { kind: "Volume", id: id.to_string() };
                let (volume, revision) = reader.get::<VolumeRecord>(&id)?.ok_or_else(missing)?;
                if volume.project != server.project {
                    return Err(AcceptError::Invalid(format!(
                        "its volume {id} belongs to another project. Detach the volume, or transfer it"
                    )));
                }
                txn.unchanged(volume.key(), revision).create(attachment.key(), attachment.encode());
            }
        }
        written += 1;
    }
    Ok(true)
}

/// Validates all attachments against the limits of their buses.
fn describe_attachments(
    cx: &Cx,
    reader: &Reader<'_>,
    imported: &ImportedServer,
    server: &Server,
) -> Result<Vec<Attachment>, AcceptError> {
    let mut all: Vec<Attachment> = Vec::new();
    for wanted in &imported.attachments {
        if all.iter().any(|other| other.volume == wanted.volume) {
            return Err(AcceptError::Invalid(format!("its volume {} is attached twice. Detach it", wanted.volume)));
        }
        let slots = VolumeSlots::of(reader, server, &all);
        let requested = Some(wanted.bus);
        let bus = match wanted.is_cdrom {
            true => slots.choose_cdrom_bus(requested)?,
            false => slots.choose_bus(BusRequest { requested, is_root: wanted.is_root, is_read_only: false })?,
        };
        let since = wanted.since.unwrap_or(server.created);
        // It orders the attachments.
        let since = all.last().map_or(since, |previous| since.later(previous.since + Duration::from_micros(1)));
        all.push(Attachment {
            volume: wanted.volume,
            id: wanted.id.unwrap_or_else(|| AttachmentId::random(cx.world())),
            server: server.id.guest(),
            phase: Phase::Attached,
            delete_on_termination: wanted.delete_on_termination,
            tag: wanted.tag.clone(),
            device: wanted.device.clone(),
            bus,
            is_root: wanted.is_root,
            is_cdrom: wanted.is_cdrom,
            boot_index: None,
            since,
            is_new: false,
            is_fresh: false,
            is_spared: false,
            own_disk: None,
            export: None,
            attachment_epoch: 0,
        });
    }
    cdrom::check_controllers(server, &all)?;
    Ok(all)
}
