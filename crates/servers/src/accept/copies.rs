//! Copies of volumes: snapshots, volumes that start from one or from another volume, and images.
//!
//! A copy is whole and stands for itself, on the host that has the data of what it is made from. A volume without data has copies
//! without data: these cost no work.

use std::collections::BTreeMap;

use identity::Caller;
use images::{DiskFormat, ImageId};
use node_spec::EXPORT_BYTES_MAX;
use placement::Node;
use placement::claim::Manifest;
use proto::volume::state::v1::VolumeWork;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::volume::BY_ORIGINAL;
use volumes::{Attachment, CopyOf, KindId, Sealed, Shelf, Storage, Volume, VolumeId, elsewhere, kind, storage};

use super::volumes::{own, still, whole};
use super::{AcceptError, Servers};
use crate::fields::bytes;
use crate::operation::{
    VOLUME_BACKUP, VOLUME_COPY, VOLUME_DELETE, VOLUME_MIGRATE, VOLUME_MOVE, VOLUME_RESTORE, VOLUME_REVERT,
    VOLUME_UPLOAD,
};
use crate::server::{Server, Task};
use crate::{content, room};

/// What is done to a volume while its data is not there as a whole.
const IN_PARTS: [&str; 7] =
    [VOLUME_COPY, VOLUME_BACKUP, VOLUME_RESTORE, VOLUME_REVERT, VOLUME_MOVE, VOLUME_MIGRATE, VOLUME_DELETE];

/// A request for a snapshot or a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewSnapshot {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// Whether a server may have the volume.
    pub force: bool,
}

/// A request for a volume that starts from another one, from a snapshot or from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewCopy {
    /// The id that it is to have; nothing: a new one.
    pub id: Option<VolumeId>,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Its size in GiB; nothing: that of what it starts from.
    pub gib: Option<u64>,
    /// The id or name of its type; nothing: that of what it starts from.
    pub kind: Option<String>,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// The availability zone; nothing: that of what it starts from.
    pub zone: Option<String>,
}

impl Servers {
    /// Accepts that a snapshot of a volume shall be made.
    pub async fn snapshot(
        &self,
        cx: &Cx,
        caller: &Caller,
        volume: &str,
        new: &NewSnapshot,
    ) -> Result<Volume, AcceptError> {
        let id = VolumeId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let (from, revision) = own(reader, caller, (Shelf::Volumes, volume))?;
            free_or_forced(reader, &from, new.force)?;
            exclude_deletion_with_server(reader, &from, txn)?;
            let snapshot = Volume {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: new.metadata.clone(),
                snapshot_of: Some(from.id),
                ..copied(cx, caller, id, &from)
            };
            self.copy(cx, reader, txn, (&from, revision), snapshot)
        })
        .await
    }

    /// Accepts that a volume shall be made which starts as what `of` names, in the shelf that this is on.
    pub async fn copy_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        (shelf, of): (Shelf, &str),
        new: &NewCopy,
    ) -> Result<Volume, AcceptError> {
        let id = new.id.unwrap_or_else(|| VolumeId::random(cx.world()));
        self.decide(cx, |reader, txn| {
            let (from, revision) = own(reader, caller, (shelf, of))?;
            let gib = new.gib.unwrap_or(from.gib);
            if gib < from.gib {
                let text =
                    format!("Invalid input received: a copy of {} GiB needs at least as many, not {gib}.", from.gib);
                return Err(AcceptError::Invalid(text));
            }
            let Storage { kind, pool } = match (&new.kind, shelf) {
                (None, Shelf::Volumes | Shelf::Snapshots) => Storage { kind: from.kind, pool: from.pool.clone() },
                (kind, _) => storage(reader, txn, caller, kind.as_deref())?,
            };
            if from.node.is_some() {
                same_encryption(reader, &from, kind)?;
            }
            if from.node.is_some() && pool != from.pool {
                return Err(AcceptError::Invalid(elsewhere(&from, pool.as_deref())));
            }
            let metadata = if new.metadata.is_empty() { &from.kept_metadata } else { &new.metadata };
            let copy = Volume {
                name: new.name.clone(),
                description: new.description.clone(),
                metadata: metadata.clone(),
                gib,
                kind,
                pool,
                zone: Some(new.zone.clone().map_or_else(|| volumes::zone::of(reader, &from), Ok)?),
                copy_of: match shelf {
                    Shelf::Volumes => Some(CopyOf::Volume(from.id)),
                    Shelf::Snapshots => Some(CopyOf::Snapshot(from.id)),
                    Shelf::Backups => None,
                },
                ..copied(cx, caller, id, &from)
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
        complete(reader, from)?;
        txn.unchanged(from.key(), revision);
        let input = VolumeWork { source: bytes(from.id.as_uuid()), ..VolumeWork::default() };
        if let Some(name) = from.host() {
            let node = reader.get::<Node>(&name)?.map(|(node, _)| node);
            let node = node.ok_or_else(|| AcceptError::Conflict(format!("the host {name} is gone")))?;
            if let Some(zone) = copy.zone.as_ref().filter(|zone| **zone != node.zone && copy.zone != from.zone) {
                let text =
                    format!("A copy is made where the data is, in the availability zone {}, not {zone}.", node.zone);
                return Err(AcceptError::Invalid(text));
            }
            let mut room = Manifest::new(reader);
            let taken = room::take(&mut room, &copy, &node);
            taken.map_err(|error| {
                AcceptError::Conflict(format!("a copy is made on the host that has the data, {name}: {error}"))
            })?;
            txn.merge(room.finish());
        }
        if from.node.is_some() {
            self.on_volume(cx, reader, &copy, VOLUME_COPY, &input)?.begin(cx, txn);
        }
        volumes::enter(reader, txn, &copy)?;
        Ok(copy)
    }

    /// Accepts that the data of a volume shall become that of `image`, which awaits it.
    pub async fn upload_volume(
        &self,
        cx: &Cx,
        caller: &Caller,
        volume: &str,
        (image, format): (ImageId, DiskFormat),
        force: bool,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (volume, revision) = own(reader, caller, (Shelf::Volumes, volume))?;
            still(reader, &volume)?;
            complete(reader, &volume)?;
            free_or_forced(reader, &volume, force)?;
            let will_be_sealed = volume.node.is_none() && kind::of(reader, volume.kind)?.encryption.is_some();
            if volume.sealed.is_some() || will_be_sealed {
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
                VolumeWork { image: bytes(image.as_uuid()), format: format.name().to_owned(), ..VolumeWork::default() };
            self.on_volume(cx, reader, &volume, VOLUME_UPLOAD, &input)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}

/// A volume with snapshots outlives its server. This orders a new snapshot and the deletion of that server.
fn exclude_deletion_with_server(reader: &Reader<'_>, volume: &Volume, txn: &mut Txn) -> Result<(), AcceptError> {
    let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)?.filter(|(it, _)| it.goes_with_server) else {
        return Ok(());
    };
    let server = reader.get::<Server>(&attachment.server)?.filter(|(it, _)| it.task != Some(Task::Deleting));
    let deleted = || AcceptError::Conflict(format!("Volume {} is being deleted with its server.", volume.id));
    let (server, revision) = server.ok_or_else(deleted)?;
    txn.replace(server.key(), revision, server.encode());
    Ok(())
}

/// Refuses what has no data, or not all of it yet.
pub(super) fn complete(reader: &Reader<'_>, from: &Volume) -> Result<(), AcceptError> {
    whole(from)?;
    if let Some(why) = content::loss(reader, from) {
        let noun = from.shelf().noun();
        return Err(AcceptError::Invalid(format!(
            "The {noun} {} cannot be read: {why}. Contact your operator.",
            from.id
        )));
    }
    if from.awaits.is_some() && from.node.is_none() {
        return Err(AcceptError::Conflict(format!("the volume {} has no data yet: its first server gets it", from.id)));
    }
    match coordinator::record::running(reader, &from.id.to_string()) {
        Some((work, _)) if IN_PARTS.contains(&work.kind.as_str()) => still(reader, from),
        Some(_) | None => Ok(()),
    }
}

/// Refuses a type whose volumes are encrypted where this one is not, or the other way: its data stays as it is.
pub(super) fn same_encryption(reader: &Reader<'_>, volume: &Volume, kind: Option<KindId>) -> Result<(), AcceptError> {
    let wanted = kind::of(reader, kind)?.encryption.is_some();
    if wanted == volume.sealed.is_some() {
        return Ok(());
    }
    let (is, are) = if wanted { ("is not", "are") } else { ("is", "are not") };
    Err(AcceptError::Invalid(format!(
        "The data of {} {is} encrypted, and volumes of this type {are}. Copy it to a new volume inside a server.",
        volume.id
    )))
}

/// What a copy of `from` is before anybody has said something of it.
pub(super) fn copied(cx: &Cx, caller: &Caller, id: VolumeId, from: &Volume) -> Volume {
    let now = cx.world().wall();
    let sealed = from.sealed.as_ref().map(|sealed| Sealed { is_new: false, ..sealed.clone() });
    Volume {
        sealed,
        id,
        user: caller.user_id.clone(),
        fault: None,
        snapshot_of: None,
        backup_of: None,
        kept_metadata: BTreeMap::new(),
        copy_of: None,
        awaits: None,
        is_read_only: None,
        failed_migration: None,
        created: now,
        updated: now,
        ..from.clone()
    }
}

/// Refuses where a server has the volume, unless its owner says that this is meant.
pub(super) fn free_or_forced(reader: &Reader<'_>, volume: &Volume, force: bool) -> Result<(), AcceptError> {
    if !force && reader.get::<Attachment>(&volume.id)?.is_some() {
        let text = format!(
            "Invalid volume: Volume {} status must be available, but current status is: in-use. With force it is done anyway.",
            volume.id
        );
        return Err(AcceptError::Invalid(text));
    }
    Ok(())
}

/// The snapshots of a volume that nobody is deleting.
pub(super) fn snapshots_of(reader: &Reader<'_>, volume: VolumeId) -> Result<Vec<VolumeId>, AcceptError> {
    let mut found = Vec::new();
    for snapshot in reader.by::<Volume>(BY_ORIGINAL, &volume.to_string()) {
        let (snapshot, _) = snapshot?;
        let running = coordinator::record::running(reader, &snapshot.id.to_string());
        if running.is_none_or(|(work, _)| work.kind != VOLUME_DELETE) {
            found.push(snapshot.id);
        }
    }
    Ok(found)
}
