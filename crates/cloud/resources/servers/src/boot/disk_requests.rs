//! The volumes of a new server: each exists already or is created, and is assigned to the server before it is placed.
//!
//! The accepting commit has the first batch. The boot adds [the others](super::further_volumes).

use std::collections::BTreeMap;
use std::time::Duration;

use auth::Caller;
use images::Image;
use node_spec::hardware::Bus;
use placement::node::has_zone;
use store::{Op, Reader, Record, Txn};
use telemetry::Cx;
use volumes::server_backup::{RestoredVolume, add_restored_volume};
use volumes::{Attachment, AttachmentId, NewVolume, Phase, ResourceKind, VolumeId, VolumeRecord};

use super::request::{NewServer, VolumeRequest, VolumeSource};
use crate::accept::error::AcceptError;
use crate::accept::limits::require_within_quota;
use crate::flavor::Flavor;
use crate::server::Server;
use crate::volume::accept::available_volume;
use crate::volume::bus::{self, BusRequest, VOLUMES_MAX, VolumeSlots};
use crate::volume::cdrom;

/// The volumes that one transaction adds.
pub(crate) const BATCH_VOLUMES_MAX: usize = 8;
/// Volumes of different types and images fill a transaction sooner. The rest is for one more volume, and the server.
const BATCH_OPERATIONS: usize = 48;
/// The same for bytes: each volume has a copy of its image's properties.
const BATCH_BYTES: usize = 64 * 1024;

/// Whether `txn`, which adds this many volumes, takes no further one.
pub(super) fn is_batch_full(txn: &Txn, volumes: usize) -> bool {
    let bytes: usize = txn.ops.iter().map(|op| if let Op::Put(_, value) = op { value.len() } else { 0 }).sum();
    volumes >= BATCH_VOLUMES_MAX || txn.operations() >= BATCH_OPERATIONS || bytes >= BATCH_BYTES
}

/// Rejects requests that are invalid regardless of the cell's state.
pub(super) fn check(new: &NewServer) -> Result<(), AcceptError> {
    if new.volumes.len() > VOLUMES_MAX {
        return Err(AcceptError::Invalid(format!(
            "Block Device Mapping is Invalid: a server has at most {VOLUMES_MAX} volumes."
        )));
    }
    for volume in &new.volumes {
        bus::parse(volume.bus.as_deref())?;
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
    let requested = bus::parse(root.map_or(local, |root| root.bus.as_deref()))?;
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
pub(super) struct AssignedVolumes<'a> {
    /// Those that its boot must add, in order.
    pub(super) further: Vec<&'a VolumeRequest>,
    /// The host that they tie the server to.
    pub(super) host: Option<String>,
}

/// Validates all requested volumes of `server`, and adds the first batch to `txn`.
pub(super) fn assign_volumes<'a>(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    requests: &'a [VolumeRequest],
    txn: &mut Txn,
) -> Result<AssignedVolumes<'a>, AcceptError> {
    let mut assigner = VolumeAssigner::new(cx, caller, server, Vec::new());
    let mut further = Vec::new();
    let mut trial = Txn::new();
    let root_first = requests.iter().filter(|it| it.is_root).chain(requests.iter().filter(|it| !it.is_root));
    for (position, request) in root_first.enumerate() {
        if !request.is_root && is_batch_full(txn, position) {
            assigner.add(reader, request, &mut trial)?;
            further.push(request);
        } else {
            assigner.add(reader, request, txn)?;
        }
    }
    cdrom::check_controllers(server, &assigner.attachments)?;
    if !further.is_empty() {
        require_within_quota(reader, trial.merge(txn.clone()))?;
    }
    Ok(AssignedVolumes { further, host: assigner.host })
}

/// Gives a new server one volume after the other.
pub(super) struct VolumeAssigner<'a> {
    cx: &'a Cx,
    caller: &'a Caller,
    server: &'a Server,
    attachments: Vec<Attachment>,
    /// The host of the snapshots so far.
    host: Option<String>,
}

impl<'a> VolumeAssigner<'a> {
    /// For a server that has these attachments.
    pub(super) fn new(cx: &'a Cx, caller: &'a Caller, server: &'a Server, attachments: Vec<Attachment>) -> Self {
        VolumeAssigner { cx, caller, server, attachments, host: None }
    }

    /// Adds the volume and its attachment to `txn`.
    pub(super) fn add(
        &mut self,
        reader: &Reader<'_>,
        request: &VolumeRequest,
        txn: &mut Txn,
    ) -> Result<(), AcceptError> {
        let VolumeRequest { is_root, is_cdrom, .. } = *request;
        let volume = self.find_or_create(reader, request, txn)?;
        if self.attachments.iter().any(|other| other.volume == volume.id) {
            return Err(AcceptError::Invalid(format!("The volume {} was named twice.", volume.id)));
        }
        let slots = VolumeSlots::of(reader, self.server, &self.attachments);
        let requested = bus::parse(request.bus.as_deref())?;
        let bus = match is_cdrom {
            true => slots.choose_cdrom_bus(requested)?,
            false => slots.choose_bus(BusRequest { requested, is_root, is_read_only: volume.is_read_only() })?,
        };
        if matches!(bus, Bus::Ide | Bus::Sata) && !is_cdrom && volume.is_read_only() {
            return Err(AcceptError::Invalid(format!(
                "The volume {} is read-only, which the disk_bus {} does not support. Use virtio, scsi or usb.",
                volume.id,
                bus.word()
            )));
        }
        let attachment = Attachment {
            volume: volume.id,
            id: AttachmentId::random(self.cx.world()),
            server: self.server.id.guest(),
            phase: Phase::Attaching,
            delete_on_termination: request.delete_on_termination,
            tag: request.tag.clone(),
            device: if is_cdrom { cdrom::device(&self.attachments) } else { slots.device(bus, is_root)? },
            bus,
            is_root,
            is_cdrom,
            boot_index: request.boot_index,
            // It orders the attachments.
            since: self.server.created + Duration::from_micros(self.attachments.len() as u64),
            is_new: !matches!(request.source, VolumeSource::Existing(_)),
            is_fresh: false,
            is_spared: false,
            own_disk: None,
            export: None,
            attachment_epoch: 0,
        };
        txn.create(attachment.key(), attachment.encode());
        self.attachments.push(attachment);
        Ok(())
    }

    fn find_or_create(
        &mut self,
        reader: &Reader<'_>,
        request: &VolumeRequest,
        txn: &mut Txn,
    ) -> Result<VolumeRecord, AcceptError> {
        let VolumeAssigner { cx, caller, server, .. } = *self;
        match &request.source {
            VolumeSource::Existing(id) => existing_volume(reader, caller, server, id, txn),
            VolumeSource::Backup { id, gib, volume_type } => {
                let (backup, revision) = backup(reader, caller, id)?;
                let new = RestoredVolume {
                    id: VolumeId::random(cx.world()),
                    gib: *gib,
                    volume_type: volume_type.as_deref(),
                    is_root: request.is_root,
                    user: &caller.user_id,
                };
                Ok(add_restored_volume(reader, txn, Some(caller), (&backup, revision), (new, server.created))?)
            }
            VolumeSource::Snapshot { id, gib, volume_type } => {
                let (snapshot, copy) = clone_snapshot(cx, reader, caller, (id, *gib, volume_type.as_deref()), txn)?;
                if snapshot.project != server.project {
                    return Err(AcceptError::Invalid(format!(
                        "Block Device Mapping is Invalid: the snapshot {id} belongs to another project than the server."
                    )));
                }
                // A snapshot is cloned on its own host. An existing volume can be exported to other hosts.
                let Some(host) = snapshot.host() else { return Ok(copy) };
                let first = self.host.get_or_insert_with(|| host.to_owned());
                if first != host {
                    return Err(AcceptError::Conflict(format!(
                        "the volume {} starts from a snapshot on the host {host}, but another volume from a \
                         snapshot on {first}",
                        copy.id
                    )));
                }
                Ok(copy)
            }
            VolumeSource::New { image, gib, volume_type } => {
                let new = NewVolume {
                    gib: if *gib == 0 && request.is_cdrom { cdrom::gib_for(reader, image.as_deref())? } else { *gib },
                    image: image.clone(),
                    volume_type: volume_type.clone(),
                    zone: server.zone.clone().filter(|zone| has_zone(reader, zone)),
                    ..NewVolume::default()
                };
                Ok(volumes::new_volume(reader, txn, caller, &new, (VolumeId::random(cx.world()), server.created))?)
            }
        }
    }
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
