//! Copies of volumes: snapshots, clones of a snapshot or volume, and uploads to images.
//!
//! A copy is full and independent, and is stored on the host that has the source's data. Copying a volume without data
//! needs no operation.

use std::collections::BTreeMap;

use auth::{Caller, UserId};
use images::{DiskFormat, ImageId};
use node_spec::VolumeId;
use placement::Node;
use placement::claim::Manifest;
use proto::volume::state::v1::VolumeOperation;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use crate::access::changeable;
use crate::charge::insert;
use crate::check::{
    backend_mismatch, require_committed, require_complete, require_detached_or_forced, require_no_operation,
    require_same_encryption,
};
use crate::create::{Storage, storage};
use crate::operation::{self, VOLUME_COPY, VOLUME_UPLOAD};
use crate::resource::{CopyOf, Resource, ResourceKind, Snapshot, Volume};
use crate::{Attachment, VolumeEncryption, VolumeError, VolumeRecord, Volumes, claim, volume_type, zone};
use store::fields::bytes;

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
    /// Its scheduler hints.
    pub hints: crate::Hints,
}

impl Volumes {
    /// Accepts a request to snapshot a volume.
    pub async fn snapshot(
        &self,
        cx: &Cx,
        caller: &Caller,
        volume: &str,
        new: &NewSnapshot,
    ) -> Result<VolumeRecord, VolumeError> {
        let id = VolumeId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let (from, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            require_detached_or_forced(reader, &from, new.force)?;
            exclude_deletion_with_server(self, reader, &from, txn)?;
            let resource = Resource::Snapshot(Snapshot { volume: from.id, server_snapshot: None });
            let snapshot = VolumeRecord {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: new.metadata.clone(),
                ..new_copy_record(cx, &caller.user_id, id, &from, resource)
            };
            add_copy((cx, &self.owners), reader, txn, (&from, revision), snapshot, false)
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
    ) -> Result<VolumeRecord, VolumeError> {
        let id = new.id.unwrap_or_else(|| VolumeId::random(cx.world()));
        self.decide(cx, |reader, txn| {
            let (from, revision) = changeable(reader, caller, (resource_kind, of))?;
            crate::deleted::require_unused_id(reader, id)?;
            let gib = new.gib.unwrap_or(from.gib);
            if gib < from.gib {
                let text = format!(
                    "Invalid input received: a copy of {} GiB needs at least that size, not {gib} GiB.",
                    from.gib
                );
                return Err(VolumeError::Invalid(text));
            }
            let named = new.volume_type.as_deref();
            let Storage { volume_type, pool } = storage_of_copy(reader, txn, caller, &from, named)?;
            crate::change::check_policy(reader, &BTreeMap::new(), &new.metadata)?;
            let backup = from.as_backup().filter(|_| new.metadata.is_empty());
            let metadata = backup.map_or(&new.metadata, |backup| &backup.volume_metadata);
            let copy_of = match resource_kind {
                ResourceKind::Volumes => Some(CopyOf::Volume(from.id)),
                ResourceKind::Snapshots => Some(CopyOf::Snapshot(from.id)),
                ResourceKind::Backups => None,
            };
            let mut copy = VolumeRecord {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: metadata.clone(),
                gib,
                volume_type,
                pool,
                zone: Some(new.zone.clone().map_or_else(|| zone::of(reader, &from), Ok)?),
                ..new_copy_record(
                    cx,
                    &caller.user_id,
                    id,
                    &from,
                    Resource::Volume(Volume { copy_of, ..Volume::default() }),
                )
            };
            crate::hints::apply(reader, txn, caller, &new.hints, &mut copy)?;
            add_copy((cx, &self.owners), reader, txn, (&from, revision), copy, false)
        })
        .await
    }

    /// Accepts a request to upload a volume to `image`, which is waiting for its data.
    pub async fn upload_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        volume: &str,
        (image, format): (ImageId, DiskFormat),
        force: bool,
    ) -> Result<(), VolumeError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = changeable(reader, caller, (ResourceKind::Volumes, volume))?;
            require_no_operation(reader, &volume)?;
            require_complete(reader, &volume)?;
            require_detached_or_forced(reader, &volume, force)?;
            let will_be_encrypted =
                volume.node.is_none() && volume_type::of(reader, volume.volume_type)?.encryption.is_some();
            if volume.encryption.is_some() || will_be_encrypted {
                let text = format!("Volume {} is encrypted, and cannot be uploaded as an image.", volume.id);
                return Err(VolumeError::Invalid(text));
            }
            txn.unchanged(volume.key(), revision);
            let input = VolumeOperation {
                image: bytes(image.as_uuid()),
                format: format.name().to_owned(),
                ..VolumeOperation::default()
            };
            operation::new(cx, reader, &self.owners, volume.id, VOLUME_UPLOAD, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}

/// The type and the backend of a copy of `from`: those of the `named` type, or else those of a volume or snapshot.
fn storage_of_copy(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    from: &VolumeRecord,
    named: Option<&str>,
) -> Result<Storage, VolumeError> {
    if named.is_none() && from.as_backup().is_none() {
        return Ok(Storage { volume_type: from.volume_type, pool: from.pool.clone() });
    }
    let has_data = from.node.is_some();
    let chosen = storage(reader, txn, Some(caller), named, from.pool.as_deref().filter(|_| has_data))?;
    // A volume that was restored from an encrypted backup is encrypted, whatever its type.
    if has_data && chosen.volume_type != from.volume_type {
        require_same_encryption(reader, from, chosen.volume_type)?;
    }
    if has_data && chosen.pool != from.pool {
        return Err(VolumeError::Invalid(backend_mismatch(from, chosen.pool.as_deref())));
    }
    Ok(chosen)
}

/// Adds to `txn` the record of `copy`, its claim, and the operation that copies its data.
fn add_copy(
    (cx, owners): (&Cx, &dispatch::Owners),
    reader: &Reader<'_>,
    txn: &mut Txn,
    (from, revision): (&VolumeRecord, Revision),
    copy: VolumeRecord,
    is_quiesced: bool,
) -> Result<VolumeRecord, VolumeError> {
    require_complete(reader, from)?;
    if copy.snapshot_of().is_some() {
        // A rollback would leave it without its volume.
        require_committed(from)?;
    }
    crate::pool::require_space(reader, copy.pool.as_deref())?;
    txn.unchanged(from.key(), revision);
    let input = VolumeOperation { source: bytes(from.id.as_uuid()), is_quiesced, ..VolumeOperation::default() };
    if let Some(name) = from.host() {
        let node = reader.get::<Node>(name)?.map(|(node, _)| node);
        let node =
            node.ok_or_else(|| VolumeError::Conflict(format!("Host {name}, which has the data, no longer exists.")))?;
        if let Some(zone) = copy.zone.as_ref().filter(|zone| **zone != node.zone && copy.zone != from.zone) {
            let text = format!("The source is in availability zone {}, and cannot be copied to {zone}.", node.zone);
            return Err(VolumeError::Invalid(text));
        }
        let mut manifest = Manifest::new(reader);
        let claimed = claim::take(&mut manifest, &copy, &node);
        claimed.map_err(|error| {
            VolumeError::Conflict(format!("The copy must be created on host {name}, which has the data: {error}"))
        })?;
        txn.merge(manifest.finish());
    }
    if from.node.is_some() {
        operation::new(cx, reader, owners, copy.id, VOLUME_COPY, &input)?.begin(cx, txn);
    }
    insert(reader, txn, &copy)?;
    Ok(copy)
}

/// The snapshot of a volume in an image of its server.
pub struct QuiescedSnapshot<'a> {
    /// Its id.
    pub id: VolumeId,
    /// Its name.
    pub name: String,
    /// The user that takes it.
    pub user: &'a UserId,
    /// See [`Snapshot::server_snapshot`].
    pub server_snapshot: Option<ImageId>,
}

/// Adds to `txn` a snapshot of a volume whose server the calling operation has quiesced. Checks no permissions.
pub fn add_quiesced_snapshot(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &dispatch::Owners,
    txn: &mut Txn,
    (from, revision): (&VolumeRecord, Revision),
    QuiescedSnapshot { id, name, user, server_snapshot }: QuiescedSnapshot<'_>,
) -> Result<(), VolumeError> {
    let resource = Resource::Snapshot(Snapshot { volume: from.id, server_snapshot });
    // A volume that was installed from a CD-ROM is not marked as bootable, and a snapshot cannot be marked later.
    let is_root = reader.get::<Attachment>(&from.id)?.is_some_and(|(attachment, _)| attachment.is_root);
    let snapshot = VolumeRecord {
        name,
        bootable: from.bootable || is_root,
        description: None,
        metadata: BTreeMap::new(),
        ..new_copy_record(cx, user, id, from, resource)
    };
    add_copy((cx, owners), reader, txn, (from, revision), snapshot, true).map(drop)
}

/// Adds to `txn` a volume of a new server, which is populated from `snapshot` on the server's host.
pub fn clone_snapshot(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    (snapshot, revision): (&VolumeRecord, Revision),
    (gib, named_type): (Option<u64>, Option<&str>),
    txn: &mut Txn,
) -> Result<VolumeRecord, VolumeError> {
    require_complete(reader, snapshot)?;
    let Storage { volume_type, pool } = storage_of_copy(reader, txn, caller, snapshot, named_type)?;
    crate::pool::require_space(reader, pool.as_deref())?;
    let gib = gib.unwrap_or(snapshot.gib);
    if gib < snapshot.gib {
        let text = format!("Volume size {gib} GiB is smaller than the snapshot's {} GiB.", snapshot.gib);
        return Err(VolumeError::Invalid(text));
    }
    // Two volumes of one server may use the same snapshot.
    if !txn.ops.iter().any(|op| *op.key() == snapshot.key()) {
        txn.unchanged(snapshot.key(), revision);
    }
    let volume = Volume {
        copy_of: Some(CopyOf::Snapshot(snapshot.id)),
        pending_snapshot: snapshot.node.is_some().then_some(snapshot.id),
        is_read_only: None,
        is_server_disk: false,
        hints: crate::Hints::default(),
        retype_succeeded: None,
    };
    let copy = VolumeRecord {
        name: String::new(),
        description: None,
        metadata: BTreeMap::new(),
        gib,
        volume_type,
        pool,
        node: None,
        ..new_copy_record(cx, &caller.user_id, VolumeId::random(cx.world()), snapshot, Resource::Volume(volume))
    };
    insert(reader, txn, &copy)?;
    Ok(copy)
}

/// A volume with snapshots outlives its server. This serializes a new snapshot with the deletion of that server.
fn exclude_deletion_with_server(
    volumes: &Volumes,
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    txn: &mut Txn,
) -> Result<(), VolumeError> {
    let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)?.filter(|(it, _)| it.delete_on_termination) else {
        return Ok(());
    };
    let server = volumes.servers.find(reader, attachment.server)?.filter(|server| !server.is_deleting);
    let deleted = || VolumeError::Conflict(format!("Volume {} is being deleted with its server.", volume.id));
    let server = server.ok_or_else(deleted)?;
    txn.replace(server.key, server.revision, server.encoded);
    Ok(())
}

/// The record of a copy of `from`, before the request's fields are applied.
pub(super) fn new_copy_record(
    cx: &Cx,
    user: &UserId,
    id: VolumeId,
    from: &VolumeRecord,
    resource: Resource,
) -> VolumeRecord {
    let now = cx.world().wall();
    let encryption =
        from.encryption.as_ref().map(|encryption| VolumeEncryption { is_new: false, ..encryption.clone() });
    VolumeRecord {
        encryption,
        id,
        user: user.clone(),
        fault: None,
        resource,
        failed_migration: None,
        import: None,
        created: now,
        updated: now,
        ..from.clone()
    }
}
