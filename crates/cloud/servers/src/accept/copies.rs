//! Copies of volumes: snapshots, clones of a snapshot or volume, and uploads to images.
//!
//! A copy is full and independent, and is stored on the host that has the source's data. Copying a volume without data
//! needs no operation.

use std::collections::BTreeMap;

use auth::Caller;
use images::{DiskFormat, ImageId};
use node_spec::EXPORT_BYTES_MAX;
use placement::Node;
use placement::claim::Manifest;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::volume::BY_ORIGINAL;
use volumes::{
    Attachment, CopyOf, ResourceKind, Storage, Volume, VolumeEncryption, VolumeId, VolumeTypeId, backend_mismatch,
    storage, volume_type,
};

use super::volumes::{own, require_data, require_no_operation};
use super::{AcceptError, Servers};
use crate::fields::bytes;
use crate::operation::{
    VOLUME_BACKUP, VOLUME_COPY, VOLUME_DELETE, VOLUME_MIGRATE, VOLUME_RESTORE, VOLUME_RETYPE, VOLUME_REVERT,
    VOLUME_UPLOAD,
};
use crate::server::{Server, Task};
use crate::{content, volume_claim};

/// Operations during which a volume's data is incomplete.
const INCOMPLETE_DATA_OPERATIONS: [&str; 7] =
    [VOLUME_COPY, VOLUME_BACKUP, VOLUME_RESTORE, VOLUME_REVERT, VOLUME_RETYPE, VOLUME_MIGRATE, VOLUME_DELETE];

/// A request for a snapshot or a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewSnapshot {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// Whether the volume may be attached to a server.
    pub force: bool,
}

/// A request to create a volume from another volume, a snapshot or a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewCopy {
    /// The id to assign; `None` generates one.
    pub id: Option<VolumeId>,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Size in GiB; defaults to the source's.
    pub gib: Option<u64>,
    /// The id or name of the volume type; defaults to the source's.
    pub volume_type: Option<String>,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// The availability zone; defaults to the source's.
    pub zone: Option<String>,
}

impl Servers {
    /// Accepts a request to snapshot a volume.
    pub async fn snapshot(
        &self,
        cx: &Cx,
        caller: &Caller,
        volume: &str,
        new: &NewSnapshot,
    ) -> Result<Volume, AcceptError> {
        let id = VolumeId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let (from, revision) = own(reader, caller, (ResourceKind::Volumes, volume))?;
            require_detached_or_forced(reader, &from, new.force)?;
            exclude_deletion_with_server(reader, &from, txn)?;
            let snapshot = Volume {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: new.metadata.clone(),
                snapshot_of: Some(from.id),
                ..new_copy_record(cx, caller, id, &from)
            };
            self.copy(cx, reader, txn, (&from, revision), snapshot)
        })
        .await
    }

    /// Accepts a request to create a volume from the volume, snapshot or backup `of`.
    pub async fn copy_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        (resource_kind, of): (ResourceKind, &str),
        new: &NewCopy,
    ) -> Result<Volume, AcceptError> {
        let id = new.id.unwrap_or_else(|| VolumeId::random(cx.world()));
        self.decide(cx, |reader, txn| {
            let (from, revision) = own(reader, caller, (resource_kind, of))?;
            let gib = new.gib.unwrap_or(from.gib);
            if gib < from.gib {
                let text = format!(
                    "Invalid input received: a copy of {} GiB needs at least that size, not {gib} GiB.",
                    from.gib
                );
                return Err(AcceptError::Invalid(text));
            }
            let Storage { volume_type: kind, pool } = match (&new.volume_type, resource_kind) {
                (None, ResourceKind::Volumes | ResourceKind::Snapshots) => {
                    Storage { volume_type: from.volume_type, pool: from.pool.clone() }
                }
                (kind, _) => storage(reader, txn, caller, kind.as_deref())?,
            };
            if from.node.is_some() {
                require_same_encryption(reader, &from, kind)?;
            }
            if from.node.is_some() && pool != from.pool {
                return Err(AcceptError::Invalid(backend_mismatch(&from, pool.as_deref())));
            }
            let metadata = if new.metadata.is_empty() { &from.source_metadata } else { &new.metadata };
            let copy = Volume {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: metadata.clone(),
                gib,
                volume_type: kind,
                pool,
                zone: Some(new.zone.clone().map_or_else(|| volumes::zone::of(reader, &from), Ok)?),
                copy_of: match resource_kind {
                    ResourceKind::Volumes => Some(CopyOf::Volume(from.id)),
                    ResourceKind::Snapshots => Some(CopyOf::Snapshot(from.id)),
                    ResourceKind::Backups => None,
                },
                ..new_copy_record(cx, caller, id, &from)
            };
            self.copy(cx, reader, txn, (&from, revision), copy)
        })
        .await
    }

    fn copy(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        txn: &mut Txn,
        (from, revision): (&Volume, Revision),
        copy: Volume,
    ) -> Result<Volume, AcceptError> {
        require_complete(reader, from)?;
        txn.unchanged(from.key(), revision);
        let input = VolumeOperation { source: bytes(from.id.as_uuid()), ..VolumeOperation::default() };
        if let Some(name) = from.host() {
            let node = reader.get::<Node>(&name)?.map(|(node, _)| node);
            let node = node.ok_or_else(|| AcceptError::Conflict(format!("the host {name} no longer exists")))?;
            if let Some(zone) = copy.zone.as_ref().filter(|zone| **zone != node.zone && copy.zone != from.zone) {
                let text =
                    format!("A copy is created where the data is, in the availability zone {}, not {zone}.", node.zone);
                return Err(AcceptError::Invalid(text));
            }
            let mut manifest = Manifest::new(reader);
            let claimed = volume_claim::take(&mut manifest, &copy, &node);
            claimed.map_err(|error| {
                AcceptError::Conflict(format!("a copy is created on the host that has the data, {name}: {error}"))
            })?;
            txn.merge(manifest.finish());
        }
        if from.node.is_some() {
            self.on_volume(cx, reader, &copy, VOLUME_COPY, &input)?.begin(cx, txn);
        }
        volumes::insert(reader, txn, &copy)?;
        Ok(copy)
    }

    /// Accepts a request to upload a volume to `image`, which is waiting for its data.
    pub async fn upload_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        volume: &str,
        (image, format): (ImageId, DiskFormat),
        force: bool,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, (ResourceKind::Volumes, volume))?;
            require_no_operation(reader, &volume)?;
            require_complete(reader, &volume)?;
            require_detached_or_forced(reader, &volume, force)?;
            let will_be_encrypted = volume.node.is_none() && volume_type::of(reader, volume.volume_type)?.encryption.is_some();
            if volume.encryption.is_some() || will_be_encrypted {
                let text = format!("The volume {} is encrypted, and images are not.", volume.id);
                return Err(AcceptError::Invalid(text));
            }
            if matches!(format, DiskFormat::Raw | DiskFormat::Iso) && volume.gib > EXPORT_BYTES_MAX >> 30 {
                return Err(AcceptError::Invalid(format!(
                    "Volume {} has {} GiB, and an image can have {} GiB. Use the disk format qcow2, which omits unused space.",
                    volume.id,
                    volume.gib,
                    EXPORT_BYTES_MAX >> 30
                )));
            }
            txn.unchanged(volume.key(), revision);
            let input =
                VolumeOperation { image: bytes(image.as_uuid()), format: format.name().to_owned(), ..VolumeOperation::default() };
            self.on_volume(cx, reader, &volume, VOLUME_UPLOAD, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}

/// A volume with snapshots outlives its server. This serializes a new snapshot with the deletion of that server.
fn exclude_deletion_with_server(reader: &Reader<'_>, volume: &Volume, txn: &mut Txn) -> Result<(), AcceptError> {
    let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)?.filter(|(it, _)| it.delete_on_termination) else {
        return Ok(());
    };
    let server = reader.get::<Server>(&attachment.server)?.filter(|(it, _)| it.task != Some(Task::Deleting));
    let deleted = || AcceptError::Conflict(format!("Volume {} is being deleted with its server.", volume.id));
    let (server, revision) = server.ok_or_else(deleted)?;
    txn.replace(server.key(), revision, server.encode());
    Ok(())
}

/// Rejects a source with missing or incomplete data.
pub(super) fn require_complete(reader: &Reader<'_>, from: &Volume) -> Result<(), AcceptError> {
    require_data(from)?;
    if let Some(why) = content::loss(reader, from) {
        let noun = from.resource_kind().noun();
        return Err(AcceptError::Invalid(format!(
            "The {noun} {} cannot be read: {why}. Contact your operator.",
            from.id
        )));
    }
    if from.pending_snapshot.is_some() && from.node.is_none() {
        return Err(AcceptError::Conflict(format!(
            "the volume {} has no data yet: it is populated when first attached to a server",
            from.id
        )));
    }
    match coordinator::record::running(reader, &from.id.to_string()) {
        Some((operation, _)) if INCOMPLETE_DATA_OPERATIONS.contains(&operation.kind.as_str()) => {
            require_no_operation(reader, from)
        }
        Some(_) | None => Ok(()),
    }
}

/// Rejects a volume type that differs from the volume in being encrypted or not: the data is not converted.
pub(super) fn require_same_encryption(
    reader: &Reader<'_>,
    volume: &Volume,
    kind: Option<VolumeTypeId>,
) -> Result<(), AcceptError> {
    let wanted = volume_type::of(reader, kind)?.encryption.is_some();
    if wanted == volume.encryption.is_some() {
        return Ok(());
    }
    let (is, are) = if wanted { ("is not", "are") } else { ("is", "are not") };
    Err(AcceptError::Invalid(format!(
        "The data of {} {is} encrypted, and volumes of this type {are}. Copy it to a new volume inside a server.",
        volume.id
    )))
}

/// The record of a copy of `from`, before the request's fields are applied.
pub(super) fn new_copy_record(cx: &Cx, caller: &Caller, id: VolumeId, from: &Volume) -> Volume {
    let now = cx.world().wall();
    let encryption =
        from.encryption.as_ref().map(|encryption| VolumeEncryption { is_new: false, ..encryption.clone() });
    Volume {
        encryption,
        id,
        user: caller.user_id.clone(),
        fault: None,
        snapshot_of: None,
        backup_of: None,
        source_metadata: BTreeMap::new(),
        copy_of: None,
        pending_snapshot: None,
        is_read_only: None,
        failed_migration: None,
        created: now,
        updated: now,
        ..from.clone()
    }
}

/// Rejects an attached volume unless `force` is set.
pub(super) fn require_detached_or_forced(reader: &Reader<'_>, volume: &Volume, force: bool) -> Result<(), AcceptError> {
    if !force && reader.get::<Attachment>(&volume.id)?.is_some() {
        let text = format!(
            "Invalid volume: Volume {} status must be available, but current status is: in-use. Use force to \
             proceed anyway.",
            volume.id
        );
        return Err(AcceptError::Invalid(text));
    }
    Ok(())
}

/// The snapshots of a volume that are not being deleted.
pub(super) fn snapshots_of(reader: &Reader<'_>, volume: VolumeId) -> Result<Vec<VolumeId>, AcceptError> {
    let mut found = Vec::new();
    for snapshot in reader.by::<Volume>(BY_ORIGINAL, &volume.to_string()) {
        let (snapshot, _) = snapshot?;
        let running = coordinator::record::running(reader, &snapshot.id.to_string());
        if running.is_none_or(|(operation, _)| operation.kind != VOLUME_DELETE) {
            found.push(snapshot.id);
        }
    }
    Ok(found)
}
