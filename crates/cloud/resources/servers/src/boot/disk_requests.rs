//! The volumes of a new server: each exists already or is created, and is assigned to the server from the start.

use std::collections::BTreeMap;

use auth::Caller;
use images::Image;
use node_spec::hardware::Bus;
use placement::node::has_zone;
use proto::release::Format;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::server_backup::{RestoredVolume, add_restored_volume};
use volumes::{Attachment, AttachmentId, NewVolume, Phase, ResourceKind, VolumeId, VolumeRecord};

use super::request::{NewServer, VolumeRequest, VolumeSource};
use crate::accept::error::AcceptError;
use crate::flavor::Flavor;
use crate::server::Server;
use crate::volume::accept::available_volume;
use crate::volume::bus::{self, VolumeSlots};
use crate::volume::cdrom;

/// A server's initial volumes are placed with it, and one transaction fits this many.
pub(crate) const VOLUMES_MAX: usize = 8;

/// Rejects requests that are invalid regardless of the cell's state.
pub(super) fn check(new: &NewServer) -> Result<(), AcceptError> {
    if new.volumes.len() > VOLUMES_MAX {
        return Err(AcceptError::Invalid(format!(
            "A server can be created with at most {VOLUMES_MAX} volumes. Attach the others when it is active."
        )));
    }
    for volume in &new.volumes {
        bus::parse(volume.bus.as_deref(), volume.is_root || volume.is_cdrom)?;
    }
    let is_existing = |volume: &VolumeRequest| matches!(volume.source, VolumeSource::Existing(_));
    if new.max_count > 1 && new.volumes.iter().any(is_existing) {
        return Err(AcceptError::Invalid("Cannot attach one or more volumes to multiple instances".into()));
    }
    Ok(())
}

/// Rejects a flavor that overrides the `disk_bus` of the boot disk's mapping.
pub(super) fn check_root_bus(new: &NewServer, flavor: &Flavor) -> Result<(), AcceptError> {
    let root = new.volumes.iter().find(|volume| volume.is_root);
    let local = new.disk.bus.as_deref().filter(|_| !new.disk.is_cdrom);
    let requested = bus::parse(root.map_or(local, |root| root.bus.as_deref()), true)?;
    let Some((requested, spec)) = requested.zip(flavor.extra_specs.get("hw:disk_bus")) else { return Ok(()) };
    if Bus::parse("hw:disk_bus", spec) == Ok(requested) {
        return Ok(());
    }
    Err(AcceptError::Invalid(format!(
        "The disk_bus {} conflicts with the extra spec hw:disk_bus={spec} of the flavor. Omit disk_bus, or choose \
         another flavor.",
        requested.word()
    )))
}

/// The image properties of a server's boot volume, with the bus of its mapping. An empty one gets those of the volume
/// that the installer boots from.
pub(super) fn root_properties(
    reader: &Reader<'_>,
    caller: &Caller,
    root: &VolumeRequest,
    all: &[VolumeRequest],
) -> Result<BTreeMap<String, String>, AcceptError> {
    let others = all.iter().filter(|it| !it.is_root && it.boot_index.is_some() && !is_blank(it));
    let mut properties = match (source_properties(reader, caller, root), others.min_by_key(|it| it.boot_index)) {
        (Ok(own), Some(installer)) if own.is_empty() && installer.is_cdrom => {
            source_properties(reader, caller, installer).unwrap_or(own)
        }
        (Err(_), Some(installer)) if is_blank(root) || root.boot_index.is_some() => {
            source_properties(reader, caller, installer)?
        }
        (own, _) => own?,
    };
    properties.extend(root.bus.clone().map(|value| (bus::PROPERTY.to_owned(), value)));
    Ok(properties)
}

fn is_blank(volume: &VolumeRequest) -> bool {
    matches!(volume.source, VolumeSource::New { image: None, .. })
}

fn source_properties(
    reader: &Reader<'_>,
    caller: &Caller,
    root: &VolumeRequest,
) -> Result<BTreeMap<String, String>, AcceptError> {
    match &root.source {
        VolumeSource::Existing(id) => {
            let (volume, _) = volumes::visible(reader, caller, id)?.ok_or_else(|| missing_volume(id))?;
            if !volume.bootable {
                return Err(AcceptError::Invalid(format!("Block Device {id} is not bootable.")));
            }
            Ok(volume.image_metadata())
        }
        VolumeSource::Snapshot { id, .. } => {
            let snapshot = volumes::visible_in(reader, caller, (ResourceKind::Snapshots, id))?;
            let (snapshot, _) = snapshot.ok_or_else(|| missing_snapshot(id))?;
            if !snapshot.bootable {
                return Err(AcceptError::Invalid(format!("Block Device {id} is not bootable.")));
            }
            Ok(snapshot.image_metadata())
        }
        VolumeSource::Backup { id, .. } => Ok(backup(reader, caller, id)?.0.image_metadata()),
        VolumeSource::New { image: Some(image), .. } => {
            // A missing or invisible image is rejected when the volume is created.
            let id: Option<images::ImageId> = image.parse().ok();
            let found = id.map(|id| reader.get::<Image>(&id)).transpose()?.flatten();
            Ok(found.map(|(image, _)| image.properties).unwrap_or_default())
        }
        VolumeSource::New { image: None, .. } => Err(AcceptError::Invalid(
            "Block Device Mapping is Invalid: a server cannot boot from an empty disk. Add a CD-ROM with a boot_index."
                .into(),
        )),
    }
}

fn backup(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<(VolumeRecord, store::Revision), AcceptError> {
    let found = volumes::visible_in(reader, caller, (ResourceKind::Backups, id))?;
    found.filter(|(backup, _)| caller.project().is_ok_and(|project| *project == backup.project)).ok_or_else(|| {
        AcceptError::Invalid(format!("Block Device Mapping is Invalid: the project has no backup {id}."))
    })
}

fn missing_snapshot(id: &str) -> AcceptError {
    AcceptError::Invalid(format!("Block Device Mapping is Invalid: failed to get snapshot {id}."))
}

fn missing_volume(id: &str) -> AcceptError {
    AcceptError::Invalid(format!("Block Device Mapping is Invalid: failed to get volume {id}."))
}

/// The volumes of a new server.
pub(super) struct AssignedVolumes {
    /// In the order of the requests.
    pub(super) attachments: Vec<Attachment>,
    /// The host that they tie the server to.
    pub(super) host: Option<String>,
}

/// Adds the requested volumes of `server` to `txn`.
pub(super) fn assign_volumes(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    requests: &[VolumeRequest],
    txn: &mut Txn,
) -> Result<AssignedVolumes, AcceptError> {
    let mut attachments: Vec<Attachment> = Vec::new();
    let mut host: Option<String> = None;
    // Before format 3 only the root volume boots. The store then refuses a request that depends on more.
    let has_boot_order = || {
        requests.iter().any(|it| it.is_cdrom || (it.is_root && is_blank(it)))
            || store_format::mark::has_format(reader, Format::V3)
    };
    for request in requests {
        let mut source = None;
        let (volume, is_new) = match &request.source {
            VolumeSource::Existing(id) => (existing_volume(reader, caller, server, id, txn)?, false),
            VolumeSource::Backup { id, gib, volume_type } => {
                let ((backup, revision), volume_type) = (backup(reader, caller, id)?, volume_type.as_deref());
                let new = RestoredVolume {
                    id: VolumeId::random(cx.world()),
                    gib: *gib,
                    volume_type,
                    is_root: request.is_root,
                    user: &caller.user_id,
                };
                (add_restored_volume(reader, txn, Some(caller), (&backup, revision), (new, server.created))?, true)
            }
            VolumeSource::Snapshot { id, gib, volume_type } => {
                let (snapshot, copy) = clone_snapshot(cx, reader, caller, (id, *gib, volume_type.as_deref()), txn)?;
                if snapshot.project != server.project {
                    return Err(AcceptError::Invalid(format!(
                        "Block Device Mapping is Invalid: the snapshot {id} belongs to another project than the server."
                    )));
                }
                source = snapshot.host().map(str::to_owned);
                (copy, true)
            }
            VolumeSource::New { image, gib, volume_type: kind } => {
                let gib = if *gib == 0 && request.is_cdrom { cdrom::gib_for(reader, image.as_deref())? } else { *gib };
                let (image, kind) = (image.clone(), kind.clone());
                let zone = server.zone.clone().filter(|zone| has_zone(reader, zone));
                let new = NewVolume { gib, image, volume_type: kind, zone, ..NewVolume::default() };
                let made = (VolumeId::random(cx.world()), server.created);
                (volumes::new_volume(reader, txn, caller, &new, made)?, true)
            }
        };
        if attachments.iter().any(|other| other.volume == volume.id) {
            return Err(AcceptError::Invalid(format!("The volume {} was named twice.", volume.id)));
        }
        // A snapshot is cloned on its own host. An existing volume can be exported to other hosts.
        match (&host, &source) {
            (Some(one), Some(other)) if one != other => {
                return Err(AcceptError::Conflict(format!(
                    "the volume {} starts from a snapshot on the host {other}, but another volume from a \
                     snapshot on {one}",
                    volume.id
                )));
            }
            (Some(_), _) => {}
            (None, _) => host = source,
        }
        let slots = VolumeSlots::of(reader, server, &attachments);
        let bus = match request.is_cdrom {
            true => cdrom::bus(request.bus.as_deref(), &server.content.hardware)?,
            false => slots.bus(bus::parse(request.bus.as_deref(), request.is_root)?, request.is_root)?,
        };
        if matches!(bus, Bus::Ide | Bus::Sata) && !request.is_cdrom && volume.is_read_only() {
            return Err(AcceptError::Invalid(format!(
                "The volume {} is read-only, which the disk_bus {} does not support. Use virtio or scsi.",
                volume.id,
                bus.word()
            )));
        }
        let attachment = Attachment {
            volume: volume.id,
            id: AttachmentId::random(cx.world()),
            server: server.id.guest(),
            phase: Phase::Attaching,
            delete_on_termination: request.delete_on_termination,
            tag: request.tag.clone(),
            device: if request.is_cdrom { cdrom::device(&attachments) } else { slots.device(bus, request.is_root)? },
            bus,
            is_root: request.is_root,
            is_cdrom: request.is_cdrom,
            boot_index: request.boot_index.filter(|_| has_boot_order()),
            since: server.created,
            is_new,
            is_fresh: false,
            export: None,
            attachment_epoch: 0,
        };
        txn.create(attachment.key(), attachment.encode());
        attachments.push(attachment);
    }
    cdrom::check_controllers(server, &attachments)?;
    Ok(AssignedVolumes { attachments, host })
}

/// Adds to `txn` a volume that is populated from a snapshot on its server's host. Returns the snapshot and the volume.
fn clone_snapshot(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    (id, gib, volume_type): (&str, Option<u64>, Option<&str>),
    txn: &mut Txn,
) -> Result<(VolumeRecord, VolumeRecord), AcceptError> {
    let found = volumes::changeable(reader, caller, (ResourceKind::Snapshots, id))
        .map_err(AcceptError::from)
        .map_err(|error| if matches!(error, AcceptError::NotFound { .. }) { missing_snapshot(id) } else { error });
    let (snapshot, revision) = found?;
    let copy = volumes::clone_snapshot(cx, reader, caller, (&snapshot, revision), (gib, volume_type), txn)?;
    Ok((snapshot, copy))
}

fn existing_volume(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    id: &str,
    txn: &mut Txn,
) -> Result<VolumeRecord, AcceptError> {
    let found = available_volume(reader, caller, server, id)
        .map_err(|error| if matches!(error, AcceptError::NotFound { .. }) { missing_volume(id) } else { error });
    let (volume, revision) = found?;
    txn.unchanged(volume.key(), revision);
    Ok(volume)
}
