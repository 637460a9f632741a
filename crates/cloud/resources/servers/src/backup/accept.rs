//! Accepts a server backup, a server snapshot, or the image of a server that boots from a volume.

use std::collections::BTreeMap;

use auth::{Caller, UserId};
use dispatch::{OperationRequest, Owners};
use images::assembled::{self, BLOCK_DEVICE_MAPPING};
use images::{Change, DiskFormat, Image, ImageError, ImageId, needed};
use node_spec::OwnDisk;
use proto::compute::state::v1::{self as stored, ServerImageOperation};
use proto::release::Format;
use serde_json::{Value, json};
use store::{Reader, Record, Revision, Txn};
use store_format::mark::has_format;
use telemetry::Cx;
use volumes::Phase;
use volumes::{Attachment, VolumeId, VolumeRecord};

use super::step::VolumeCopy;
use super::{capture, snapshots};
use crate::accept::Servers;
use crate::accept::access::{changeable, require_allowed, require_attachments_idle};
use crate::accept::error::AcceptError;
use crate::accept::limits::require_within_quota;
use crate::action::Action;
use crate::backup_manifest::{BackupManifest, BackupNic, BackupVolume};
use crate::disk_changes::adoption;
use crate::operation::TAKE_SNAPSHOT;
use crate::operation::{BACKUP, SNAPSHOT_VOLUMES};
use crate::own_disks;
use crate::server::{Server, Task};
use crate::transition::ActionKind;
use crate::volume::accept::attached_to;
use crate::volume::bus::root_device;
use store::fields::bytes;

/// Nova's name of the action.
pub(super) const CREATE_BACKUP: &str = "createBackup";

/// The image property, with the value `true`, by which clients list server snapshots.
pub const SNAPSHOT_PROPERTY: &str = "mainstay_server_snapshot";

/// A request for a server backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewBackup {
    /// The id of its image.
    pub image: ImageId,
    /// The image's name.
    pub name: String,
    /// Such as `daily`. Only backups of one type replace each other.
    pub backup_type: String,
    /// Further properties of the image.
    pub properties: BTreeMap<String, String>,
    /// How many backups of this type to retain; `None`: all.
    pub keep: Option<u32>,
    /// Whether the cell takes it, outside the owner's quotas and control.
    pub is_automatic: bool,
}

/// A request for a server snapshot, or for the image of a server that boots from a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewImage {
    /// Its id.
    pub image: ImageId,
    /// Its name.
    pub name: String,
    /// Its further properties.
    pub properties: BTreeMap<String, String>,
}

impl Servers {
    /// Accepts a backup of all disks of a server.
    pub async fn back_up(&self, cx: &Cx, caller: &Caller, id: &str, new: &NewBackup) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            accept(cx, reader, &self.owners, txn, changeable(reader, caller, id)?, &caller.user_id, new)
        })
        .await
    }

    /// Accepts a snapshot of all disks of a server, to which it can revert.
    pub async fn take_snapshot(&self, cx: &Cx, caller: &Caller, id: &str, new: &NewImage) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let server = changeable(reader, caller, id)?;
            if !has_format(reader, Format::V5) {
                let text =
                    "Server snapshots are available when the cloud's upgrade is finished. Create a backup instead.";
                return Err(AcceptError::Conflict(text.to_owned()));
            }
            let request = Request { image: new.clone(), kind: CopyKind::Snapshot, user: &caller.user_id };
            begin(cx, reader, &self.owners, txn, server, request)
        })
        .await
    }

    /// Accepts an image with a snapshot of each volume of a server that boots from a volume.
    pub async fn snapshot_volumes(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        new: &NewImage,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let server = changeable(reader, caller, id)?;
            if !server.0.boots_from_volume() {
                return Err(AcceptError::Invalid(format!("Server {id} does not boot from a volume.")));
            }
            let request = Request { image: new.clone(), kind: CopyKind::VolumeImage, user: &caller.user_id };
            begin(cx, reader, &self.owners, txn, server, request)
        })
        .await
    }
}

/// Adds a backup of `server` to `txn`, without checking permissions or the server's lock.
pub fn accept(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &Owners,
    txn: &mut Txn,
    server: (Server, Revision),
    user: &UserId,
    new: &NewBackup,
) -> Result<(), AcceptError> {
    let image = NewImage { image: new.image, name: new.name.clone(), properties: new.properties.clone() };
    begin(cx, reader, owners, txn, server, Request { image, kind: CopyKind::Backup(new), user })
}

struct Request<'a> {
    image: NewImage,
    kind: CopyKind<'a>,
    user: &'a UserId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyKind<'a> {
    Backup(&'a NewBackup),
    Snapshot,
    /// Nova's image of a server that boots from a volume.
    VolumeImage,
}

impl<'a> CopyKind<'a> {
    fn as_backup(self) -> Option<&'a NewBackup> {
        if let CopyKind::Backup(backup) = self { Some(backup) } else { None }
    }
}

/// A volume of the server, and the id of its copy.
struct Disk {
    attachment: Attachment,
    volume: VolumeRecord,
    copy: VolumeId,
}

impl Disk {
    fn to_stored(&self) -> stored::VolumeCopy {
        stored::VolumeCopy { volume: bytes(self.volume.id.as_uuid()), copy: bytes(self.copy.as_uuid()) }
    }
}

fn begin(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &Owners,
    txn: &mut Txn,
    (mut server, revision): (Server, Revision),
    request: Request<'_>,
) -> Result<(), AcceptError> {
    let (kind, action_kind) = match request.kind {
        CopyKind::Backup(_) => (BACKUP, ActionKind::CreateBackup),
        CopyKind::Snapshot => (TAKE_SNAPSHOT, ActionKind::CreateSnapshot),
        CopyKind::VolumeImage => (SNAPSHOT_VOLUMES, ActionKind::CreateImage),
    };
    require_allowed(&server, action_kind)?;
    let action = action_kind.name();
    require_attachments_idle(reader, &server, txn)?;
    let mut disks = disks(cx, reader, &server, request.kind)?;
    // The image itself has the data of a local root disk, so neither its manifest nor its mapping names that.
    let is_image_data = |disk: &Disk| request.kind.as_backup().is_some() && disk.volume.is_local_server_disk();
    let root = disks.iter().position(is_image_data).map(|position| disks.remove(position));
    let now = cx.world().wall();
    let id = request.image.image;
    let is_server_snapshot = request.kind == CopyKind::Snapshot;
    if request.kind != CopyKind::VolumeImage {
        let manifest = describe(reader, &server, &disks, id)?;
        txn.create(manifest.key(), manifest.encode());
    }
    let owner = images::Project::new(server.project.as_str());
    let is_automatic = request.kind.as_backup().is_some_and(|backup| backup.is_automatic);
    assembled::add_queued(reader, txn, (id, owner), attributes(&server, &disks, &request), is_automatic, now)
        .map_err(image_error)?;

    let all_disks = || disks.iter().chain(&root);
    let input = ServerImageOperation {
        server: bytes(server.id.as_uuid()),
        image: bytes(id.as_uuid()),
        user: request.user.to_string(),
        volumes: disks.iter().map(Disk::to_stored).collect(),
        root: root.as_ref().map(Disk::to_stored),
        keep: request.kind.as_backup().and_then(|backup| backup.keep),
        adopted: all_disks()
            .map(|disk| &disk.attachment)
            .filter(|it| it.phase == Phase::Attaching)
            .map(Attachment::to_stored)
            .collect(),
        is_server_snapshot,
        ..ServerImageOperation::default()
    };
    let mut operation = OperationRequest::new(kind, server.id, &input);
    if root.is_some() {
        operation.version = capture::STREAMS_ROOT;
    }
    if root.is_some() || !input.adopted.is_empty() {
        operation.budget = dispatch::FOREVER;
    }
    let operation = all_disks().fold(operation, |operation, disk| operation.covering(disk.volume.id.as_uuid()));
    let operation = operation.assign(cx, reader, owners)?;

    // The operation adds the copies, which can exceed one transaction. A trial shows whether they would be refused.
    let mut trial = Txn::new();
    let mut image: Image = needed::new_retained(id, DiskFormat::Qcow2, now);
    image.properties.extend(is_automatic.then(|| (assembled::AUTOMATIC.to_owned(), String::new())));
    for disk in all_disks() {
        let it = VolumeCopy { volume: disk.volume.id, copy: disk.copy };
        match request.kind.as_backup() {
            // A file has no record yet, and no earlier backup.
            Some(_) if disk.attachment.phase == Phase::Attaching => {}
            Some(_) => {
                capture::add_backup((cx, owners), reader, &mut trial, (&image, request.user, operation.id()), it)?
            }
            None => {
                let snapshot = snapshots::describe_snapshot(&image, request.user, it.copy, is_server_snapshot);
                volumes::add_quiesced_snapshot(cx, reader, owners, &mut trial, (&disk.volume, revision), snapshot)?;
            }
        }
    }
    require_within_quota(reader, &trial)?;

    operation.begin(cx, txn);
    (server.task, server.updated) = (Some(Task::Snapshotting), now);
    txn.replace(server.key(), revision, server.encode());
    let action = Action { user: request.user.to_string(), ..Action::begun(cx, &server, action) };
    txn.put(action.key(), action.encode());
    Ok(())
}

/// The volumes of a server that its image has, including the files that first become volumes.
fn disks(cx: &Cx, reader: &Reader<'_>, server: &Server, kind: CopyKind<'_>) -> Result<Vec<Disk>, AcceptError> {
    let mut disks = Vec::new();
    let is_adopted = |file: &OwnDisk| match kind {
        CopyKind::Snapshot => true,
        CopyKind::Backup(_) => *file == OwnDisk::Root && has_format(reader, Format::V5),
        CopyKind::VolumeImage => false,
    };
    for file in own_disks::list_files(reader, server)?.into_iter().filter(is_adopted) {
        let attachment = adoption::plan(cx.world(), server, file);
        let volume = adoption::describe_volume(reader, server, &attachment);
        disks.push(Disk { attachment, volume, copy: VolumeId::random(cx.world()) });
    }
    // As in Nova, other images lack ephemeral disks.
    let is_included = |it: &Attachment| kind == CopyKind::Snapshot || it.is_root || it.own_disk.is_none();
    for attachment in attached_to(reader, server)?.into_iter().filter(is_included) {
        let found = reader.get::<VolumeRecord>(&attachment.volume)?;
        let (volume, _) =
            found.ok_or_else(|| AcceptError::NotFound { kind: "Volume", id: attachment.volume.to_string() })?;
        disks.push(Disk { attachment, volume, copy: VolumeId::random(cx.world()) });
    }
    // A new server names its devices in the order of the mappings.
    disks.sort_by_key(|Disk { attachment, .. }| {
        (!attachment.is_root, attachment.device.len(), attachment.device.clone())
    });
    Ok(disks)
}

fn describe(
    reader: &Reader<'_>,
    server: &Server,
    disks: &[Disk],
    image: ImageId,
) -> Result<BackupManifest, AcceptError> {
    // The server's own record has only the groups that it was created with.
    let ports = crate::server::ports_of(reader, server)?;
    let nics = ports.iter().enumerate().map(|(position, port)| BackupNic {
        network: port.network,
        security: networks::PortSecurity { is_enabled: port.port_security, groups: port.groups.clone() },
        tag: server.tag_of(position, port).map(str::to_owned),
    });
    let volumes = disks.iter().map(|disk| BackupVolume {
        attachment: disk.attachment.clone(),
        backup: disk.copy,
        volume_type: disk.volume.volume_type.map(|id| id.to_string()),
    });
    Ok(BackupManifest {
        image,
        server: server.id,
        project: server.project.clone(),
        flavor: server.flavor.id.clone(),
        content: server.content.clone(),
        key: server.key.clone(),
        metadata: server.metadata.clone(),
        config_drive: server.config_drive,
        nics: nics.collect(),
        volumes: volumes.collect(),
        // A second copy of the metadata could exceed the size of a record.
        original: has_format(reader, Format::V5).then(|| Box::new(Server { metadata: [].into(), ..server.clone() })),
    })
}

/// The name and the properties of the image.
fn attributes(server: &Server, disks: &[Disk], request: &Request<'_>) -> Vec<Change> {
    // The guest OS boots only on the same virtual hardware.
    let mut properties = server.content.hardware.clone();
    let mut set = |name: &str, value: String| properties.insert(name.to_owned(), value);
    set("instance_uuid", server.id.to_string());
    set("base_image_ref", server.content.image.clone());
    set("image_type", "snapshot".to_owned());
    properties.extend(request.image.properties.clone());
    let mut set = |name: &str, value: String| properties.insert(name.to_owned(), value);
    if request.kind == CopyKind::Snapshot {
        set(SNAPSHOT_PROPERTY, "true".to_owned());
    }
    if let Some(backup) = request.kind.as_backup() {
        set("image_type", "backup".to_owned());
        set("backup_type", backup.backup_type.clone());
    }
    if !disks.is_empty() {
        let source_type = if request.kind.as_backup().is_some() { "backup" } else { "snapshot" };
        let mappings = disks.iter().map(|disk| {
            // A new server gets these as its own disks, from the manifest.
            let is_local = request.kind == CopyKind::Snapshot && disk.volume.is_server_disk();
            mapping(disk, source_type, if is_local { "local" } else { "volume" })
        });
        set(BLOCK_DEVICE_MAPPING, Value::from_iter(mappings).to_string());
        set("bdm_v2", "True".to_owned());
        set("root_device_name", root_device(server).to_string());
    }
    let properties = properties.into_iter().map(|(name, value)| Change::SetProperty(name, value));
    [Change::Name(Some(request.image.name.clone()))].into_iter().chain(properties).collect()
}

/// A disk as an element of Nova's `block_device_mapping`.
fn mapping(Disk { attachment, volume, copy }: &Disk, source_type: &str, destination_type: &str) -> Value {
    let mut mapping = json!({
        "source_type": source_type,
        "destination_type": destination_type,
        "volume_size": volume.gib,
        "volume_type": volume.volume_type.map(|id| id.to_string()),
        "boot_index": attachment.boot_index.or(attachment.is_root.then_some(0)),
        "device_name": attachment.device,
        "device_type": if attachment.is_cdrom { "cdrom" } else { "disk" },
        "disk_bus": attachment.bus.word(),
        "delete_on_termination": attachment.delete_on_termination,
        "tag": attachment.tag,
    });
    mapping[format!("{source_type}_id")] = json!(copy.to_string());
    mapping
}

pub(super) fn image_error(error: ImageError) -> AcceptError {
    match error {
        ImageError::OverLimit { resource, limit, used, more } => {
            AcceptError::OverQuota { resources: resource.to_owned(), wanted: more, used, limit }
        }
        ImageError::RecordLimit(text) => AcceptError::RecordLimit(text),
        ImageError::Damaged(error) => AcceptError::Damaged(error),
        ImageError::Unavailable { .. } => AcceptError::Busy(error.to_string()),
        ImageError::Change(images::ChangeError::Status { .. })
        | ImageError::Exists
        | ImageError::Protected
        | ImageError::NotFound => AcceptError::Conflict(error.to_string()),
        ImageError::Change(_) => AcceptError::Invalid(error.to_string()),
    }
}
