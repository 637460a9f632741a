//! The stored record of a volume, a snapshot or a backup. All three share one table and one message.

use std::collections::BTreeMap;

use ::bytes::Bytes;
use auth::{ProjectId, UserId};
use images::{Content, DiskFormat, ImageId};
use node_spec::pool::{Fencing, capabilities};
use node_spec::{Failure, VolumeId};
use placement::quota;
use proto::volume::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Events, Key, OwnerField, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use crate::attachment::Attachment;
use crate::encryption::VolumeEncryption;
use crate::import_state::{Import, ImportState};
use crate::resource::{Backup, BackupLocation, CopyOf, Hints, Resource, ResourceKind, Snapshot, Volume};
use crate::volume_type::VolumeTypeId;
use store::fields::{bytes, non_empty, optional_uuid, uuid};

/// The maximum size of a volume in GiB: the largest that clients can express.
pub const GIB_MAX: u64 = i32::MAX as u64;

/// The quota on a project's number of volumes.
pub const VOLUMES: &str = "volumes";
/// The quota of snapshots.
pub const SNAPSHOTS: &str = "snapshots";
/// The quota of backups.
pub const BACKUPS: &str = "backups";
/// The quota of the size of all backups together.
pub const BACKUP_GIGABYTES: &str = "backup_gigabytes";
/// The quota on the size of a single volume, in GiB.
pub const PER_VOLUME: &str = "per_volume_gigabytes";
/// The quota of the size of volumes and snapshots together.
pub const GIGABYTES: &str = "gigabytes";

/// Finds volumes and snapshots by their type.
pub(crate) const BY_VOLUME_TYPE: &str = "volume by type";
/// Finds the snapshots of a volume by its id, and its backups by [`backups_of`] it.
pub const BY_ORIGINAL: &str = "snapshot by volume";

/// Finds the volumes and snapshots whose data is on the disk of a node.
pub const BY_HOST: &str = "volume by host";

/// The name of the quota of `resource` for one volume type.
pub fn type_quota(resource: &str, volume_type: VolumeTypeId) -> String {
    format!("{resource}_{volume_type}")
}

/// Whether this is a volume quota, per type or overall.
pub fn is_quota(resource: &str) -> bool {
    [VOLUMES, SNAPSHOTS, GIGABYTES, BACKUPS, BACKUP_GIGABYTES]
        .iter()
        .any(|plain| resource.strip_prefix(plain).is_some_and(|rest| rest.is_empty() || rest.starts_with('_')))
}

/// A volume's source image, identified by its content: later changes to the image do not affect it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The image's id, as the API shows it.
    pub image: String,
    /// SHA-256, lower-case hexadecimal.
    pub sha256: String,
    /// The file's format.
    pub format: DiskFormat,
    /// Whether the disk is packed in the file.
    pub packed: bool,
    /// Size of the file in bytes.
    pub size_bytes: u64,
    /// Virtual size of the disk in bytes.
    pub virtual_bytes: u64,
    /// Whether it is a streamed backup, whose file is its manifest.
    pub is_streamed: bool,
    /// The image's attributes and properties, as the image API shows them.
    pub image_metadata: BTreeMap<String, String>,
}

impl Origin {
    /// The origin for the content of `image`, with its metadata.
    pub fn of(
        image: &images::Image,
        format: DiskFormat,
        content: &Content,
        image_metadata: BTreeMap<String, String>,
    ) -> Origin {
        Origin {
            image: image.id.to_string(),
            sha256: content.sha256.to_string(),
            format,
            packed: content.packed,
            size_bytes: content.size_bytes,
            virtual_bytes: content.virtual_bytes,
            is_streamed: images::packs::is_streamed(image),
            image_metadata,
        }
    }

    /// The origin for an image whose data is not uploaded yet.
    pub fn pending(image: ImageId, format: DiskFormat, image_metadata: BTreeMap<String, String>) -> Origin {
        let (image, sha256) = (image.to_string(), String::new());
        Origin {
            image,
            sha256,
            format,
            packed: false,
            size_bytes: 0,
            virtual_bytes: 0,
            is_streamed: false,
            image_metadata,
        }
    }
}

/// A failed attempt to migrate a volume. The volume is intact, so its owner does not see this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedMigration {
    /// The revision at which the attempt began.
    pub revision: u64,
    /// Why it failed.
    pub reason: String,
}

/// A volume, a snapshot or a backup, with the fields that they share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeRecord {
    /// Its id.
    pub id: VolumeId,
    /// Which of the three it is, with the fields that only that one has.
    pub resource: Resource,
    /// The project that owns it.
    pub project: ProjectId,
    /// The user that created it.
    pub user: UserId,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Its size in GiB.
    pub gib: u64,
    /// Its source image; `None` if it starts empty.
    pub image: Option<Origin>,
    /// The node that has its data; `None` if it was never attached. For a volume in a pool, the node that last used it.
    pub node: Option<String>,
    /// The pool that has or will have its data; `None` for its node's disk.
    pub pool: Option<String>,
    /// Its availability zone, which never changes. Release 0.1.0 stored it only if the request named it.
    pub zone: Option<String>,
    /// Metadata that its owner set.
    pub metadata: BTreeMap<String, String>,
    /// Whether servers may boot from it.
    pub bootable: bool,
    /// Why its last operation failed.
    pub fault: Option<Failure>,
    /// Whether it is a failed copy: it has no data, and cannot be attached.
    pub is_failed_copy: bool,
    /// Its type; `None` for the built-in type.
    pub volume_type: Option<VolumeTypeId>,
    /// The encryption of its data; `None` if it is unencrypted or has no data yet.
    pub encryption: Option<VolumeEncryption>,
    /// Image metadata set by its owner, which replaces that of its source image.
    pub properties: Option<BTreeMap<String, String>>,
    /// The last attempt to migrate it to another node, if that failed.
    pub failed_migration: Option<FailedMigration>,
    /// Its import from another cloud, until that is committed.
    pub import: Option<Box<Import>>,
    /// When it was created.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
}

impl VolumeRecord {
    /// An unnamed, empty volume without a location.
    pub fn minimal(id: VolumeId, project: ProjectId, user: UserId, gib: u64, created: Wall) -> VolumeRecord {
        VolumeRecord {
            id,
            resource: Resource::Volume(Volume::default()),
            project,
            user,
            name: String::new(),
            description: None,
            gib,
            image: None,
            node: None,
            pool: None,
            zone: None,
            metadata: BTreeMap::new(),
            bootable: false,
            fault: None,
            is_failed_copy: false,
            volume_type: None,
            encryption: None,
            properties: None,
            failed_migration: None,
            import: None,
            created,
            updated: created,
        }
    }

    /// The id of the image that is the only copy of its content: that of a backup, or of a volume that no server has used yet.
    pub fn backing_image(&self) -> Option<&str> {
        let is_backed = !self.is_failed_copy && self.pending_snapshot().is_none() && self.node.is_none();
        self.image.as_ref().filter(|_| is_backed).map(|origin| origin.image.as_str())
    }

    /// Its quota charges: (resource, amount).
    pub fn charges(&self) -> Vec<(String, u64)> {
        if self.is_server_disk() || self.is_automatic_backup() {
            return Vec::new();
        }
        let counted = match self.resource_kind() {
            ResourceKind::Volumes => VOLUMES,
            ResourceKind::Snapshots => SNAPSHOTS,
            ResourceKind::Backups => BACKUPS,
        };
        let per_type = self.volume_type.map(|volume_type| (type_quota(counted, volume_type), 1));
        let sizes = self.size_quotas().into_iter().map(|resource| (resource, self.gib));
        [(counted.to_owned(), 1)].into_iter().chain(per_type).chain(sizes).collect()
    }

    /// The quotas that its size counts against.
    pub fn size_quotas(&self) -> Vec<String> {
        let per_type = self.volume_type.map(|volume_type| type_quota(GIGABYTES, volume_type));
        let whole = if self.resource_kind() == ResourceKind::Backups { BACKUP_GIGABYTES } else { GIGABYTES };
        [whole.to_owned()].into_iter().chain(per_type).collect()
    }

    /// Whether it is a volume, a snapshot or a backup.
    pub fn resource_kind(&self) -> ResourceKind {
        match self.resource {
            Resource::Volume(_) => ResourceKind::Volumes,
            Resource::Snapshot(_) => ResourceKind::Snapshots,
            Resource::Backup(_) => ResourceKind::Backups,
        }
    }

    /// The volume, unless this is a snapshot or a backup.
    pub fn as_volume(&self) -> Option<&Volume> {
        if let Resource::Volume(volume) = &self.resource { Some(volume) } else { None }
    }

    /// The backup, if this is one.
    pub fn as_backup(&self) -> Option<&Backup> {
        if let Resource::Backup(backup) = &self.resource { Some(backup) } else { None }
    }

    /// See [`Backup::is_automatic`].
    pub fn is_automatic_backup(&self) -> bool {
        self.as_backup().is_some_and(|backup| backup.is_automatic)
    }

    /// The volume of which it is a snapshot.
    pub fn snapshot_of(&self) -> Option<VolumeId> {
        if let Resource::Snapshot(snapshot) = &self.resource { Some(snapshot.volume) } else { None }
    }

    /// The image of the server snapshot that it belongs to.
    pub fn server_snapshot(&self) -> Option<ImageId> {
        if let Resource::Snapshot(snapshot) = &self.resource { snapshot.server_snapshot } else { None }
    }

    /// The volume without which this snapshot cannot exist.
    pub fn required_original(&self) -> Option<VolumeId> {
        self.snapshot_of().filter(|_| self.server_snapshot().is_none())
    }

    /// The image of the server backup or the server snapshot that it belongs to.
    pub(crate) fn part_of(&self) -> Option<ImageId> {
        self.server_snapshot().or_else(|| self.as_backup()?.server_backup)
    }

    /// The volume of which it is a backup.
    pub fn backup_of(&self) -> Option<VolumeId> {
        Some(self.as_backup()?.volume)
    }

    /// The source of a cloned volume, or the snapshot that a backup was read from.
    pub fn copy_of(&self) -> Option<CopyOf> {
        self.as_volume().map_or_else(|| self.as_backup()?.snapshot.map(CopyOf::Snapshot), |volume| volume.copy_of)
    }

    /// See [`Volume::pending_snapshot`].
    pub fn pending_snapshot(&self) -> Option<VolumeId> {
        self.as_volume()?.pending_snapshot
    }

    /// Its pending snapshot, as long as it has no storage of its own.
    pub fn awaited_snapshot(&self) -> Option<VolumeId> {
        self.pending_snapshot().filter(|_| self.node.is_none())
    }

    /// The same record, to be populated from `source` if that is a snapshot with data.
    #[must_use]
    pub(crate) fn with_source(mut self, source: &VolumeRecord) -> VolumeRecord {
        if let Resource::Volume(volume) = &mut self.resource
            && source.snapshot_of().is_some()
            && source.node.is_some()
        {
            volume.pending_snapshot = Some(source.id);
        }
        self
    }

    /// The same record, no longer to be populated from a snapshot.
    #[must_use]
    pub fn without_pending_snapshot(mut self) -> VolumeRecord {
        if let Resource::Volume(volume) = &mut self.resource {
            volume.pending_snapshot = None;
        }
        self
    }

    /// Whether it is being imported, and its data may be absent or belong to the other cloud.
    pub fn is_staged(&self) -> bool {
        self.import.as_ref().is_some_and(|import| import.state != ImportState::Active)
    }

    /// Whether it is a read-only volume.
    pub fn is_read_only(&self) -> bool {
        self.as_volume().is_some_and(|volume| volume.is_read_only == Some(true))
    }

    /// This volume without allocated storage, to be populated from a backup or from a snapshot without data.
    pub(crate) fn restored_from(&self, source: &VolumeRecord, now: Wall) -> VolumeRecord {
        // As in Cinder, only a volume without a name gets the original's.
        let named = source.as_backup().filter(|backup| self.name.is_empty() && !backup.volume_name.is_empty());
        VolumeRecord {
            name: named.map_or(&self.name, |backup| &backup.volume_name).clone(),
            description: self.description.clone().or_else(|| named?.volume_description.clone()),
            image: source.image.clone(),
            encryption: source.encryption.clone(),
            bootable: source.bootable,
            properties: source.properties.clone(),
            metadata: source.as_backup().map_or_else(|| self.metadata.clone(), |it| self.restored_metadata(it)),
            node: None,
            is_failed_copy: false,
            fault: None,
            updated: now,
            ..self.without_data()
        }
    }

    /// The metadata of `backup`'s volume, unless that had none. The backup policy stays this volume's own.
    fn restored_metadata(&self, backup: &Backup) -> BTreeMap<String, String> {
        if backup.volume_metadata.is_empty() {
            return self.metadata.clone();
        }
        let restored = backup.volume_metadata.iter().filter(|(key, _)| *key != crate::backup_policy::KEY);
        let items = restored.chain(self.metadata.get_key_value(crate::backup_policy::KEY));
        items.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// This volume without allocated storage, to be populated from `image`.
    pub(crate) fn reimaged(&self, image: Origin, now: Wall) -> VolumeRecord {
        VolumeRecord {
            image: Some(image),
            encryption: None,
            bootable: true,
            properties: None,
            is_failed_copy: false,
            fault: None,
            updated: now,
            ..self.without_data()
        }
    }

    /// This volume after its data was erased. Scheduler hints apply only to its first host.
    fn without_data(&self) -> VolumeRecord {
        let mut next = self.clone().without_pending_snapshot();
        if let (Some(_), Resource::Volume(volume)) = (next.node.take(), &mut next.resource) {
            volume.hints = Hints::default();
        }
        next
    }

    /// Its effective image metadata.
    pub fn image_metadata(&self) -> BTreeMap<String, String> {
        let of_image = self.image.as_ref().map(|image| &image.image_metadata);
        self.properties.as_ref().or(of_image).cloned().unwrap_or_default()
    }

    /// The node whose disk its data is on.
    pub fn host(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| self.pool.is_none())
    }

    /// Whether its pool cannot fence a writer, so that it leaves an unreachable host only when that host is fenced.
    pub fn needs_host_fence(&self) -> bool {
        self.pool.as_deref().is_some_and(|pool| capabilities(pool).fencing == Fencing::Host)
    }

    /// The node of the server in `attachment`.
    pub fn server_node<'a>(&'a self, attachment: &'a Attachment) -> Option<&'a str> {
        attachment.export.as_ref().map(|export| export.importer.as_str()).or(self.node.as_deref())
    }

    /// Its consumer id in placement.
    pub fn consumer(&self) -> placement::ConsumerId {
        placement::ConsumerId::from_uuid(*self.id.as_uuid())
    }
}

impl Backup {
    /// The fields of a new backup of `from`, a volume or a snapshot.
    pub fn of(reader: &store::Reader<'_>, from: &VolumeRecord) -> Backup {
        let original = from.snapshot_of().and_then(|id| Some(reader.get::<VolumeRecord>(&id).ok()??.0));
        let volume = original.as_ref().unwrap_or(from);
        Backup {
            server_backup: None,
            is_automatic: false,
            volume: from.snapshot_of().unwrap_or(from.id),
            snapshot: from.snapshot_of().map(|_| from.id),
            capture: None,
            snapshot_created: from.snapshot_of().map(|_| from.created),
            location: BackupLocation::default(),
            is_server_disk: volume.is_local_server_disk(),
            volume_metadata: volume.metadata.clone(),
            volume_name: volume.name.clone(),
            volume_description: volume.description.clone(),
        }
    }
}

impl Record for VolumeRecord {
    const TABLE: &'static str = "vol/volume/";
    const ABOUT: About<VolumeRecord> = About::<VolumeRecord>::new(
        "volume",
        WrittenBy::Both,
        RecordLimit::Quota { name: "volumes, snapshots, backups", owner: OwnerField::project(&[2]), free_bytes: 2048 },
    )
    .with_events(Events {
        kind: "volume",
        suffixes: ["create", "update", "delete"],
        data: &[
            ("project_id", |it| Some(it.project.to_string())),
            ("name", |it| Some(it.name.clone())),
            ("size", |it| Some(it.gib.to_string())),
            ("snapshot_of", |it| it.snapshot_of().map(|volume| volume.to_string())),
            ("backup_of", |it| it.backup_of().map(|volume| volume.to_string())),
        ],
    })
    .counted(|it| {
        let charges = it.charges().into_iter();
        charges.map(|(resource, amount)| (quota::used_key(it.project.as_str(), &resource), amount)).collect()
    })
    .with_redaction(Redaction::Included)
    .audited(AuditRank(10), |stored| {
        let kind = match (stored.snapshot_of.is_empty(), stored.backup_of.is_empty()) {
            (false, _) => Some("snapshot"),
            (true, false) => Some("backup"),
            (true, true) => None,
        };
        AuditSummary { kind, ..AuditSummary::of(stored.name, stored.project) }
    });
    type Stored = stored::Volume;
    type Id = VolumeId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Volume {
        let id = |id: Option<VolumeId>| id.map(|id| bytes(id.as_uuid())).unwrap_or_default();
        stored::Volume {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            user: self.user.to_string(),
            name: self.name.clone(),
            description: self.description.clone().unwrap_or_default(),
            gib: self.gib,
            image: self.image.as_ref().map(|image| stored::Origin {
                image: image.image.clone(),
                sha256: image.sha256.clone(),
                format: image.format.name().to_owned(),
                packed: image.packed,
                size_bytes: image.size_bytes,
                virtual_bytes: image.virtual_bytes,
                is_streamed: image.is_streamed,
                image_metadata: image.image_metadata.clone(),
            }),
            node: self.node.clone().unwrap_or_default(),
            zone: self.zone.clone().unwrap_or_default(),
            metadata: self.metadata.clone(),
            bootable: self.bootable,
            fault: self.fault.as_deref().unwrap_or_default().to_owned(),
            fault_cause: self.fault.as_ref().and_then(Failure::cause),
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
            snapshot_of: id(self.snapshot_of()),
            backup_of: id(self.backup_of()),
            server_snapshot: self.server_snapshot().map(|image| bytes(image.as_uuid())).unwrap_or_default(),
            server_backup: self
                .as_backup()
                .and_then(|it| it.server_backup)
                .map(|it| bytes(it.as_uuid()))
                .unwrap_or_default(),
            capture: self.as_backup().and_then(|it| it.capture).map(|it| bytes(it.as_uuid())).unwrap_or_default(),
            source_metadata: self.as_backup().map(|backup| backup.volume_metadata.clone()).unwrap_or_default(),
            source_name: self.as_backup().map(|backup| backup.volume_name.clone()).unwrap_or_default(),
            source_description: self.as_backup().and_then(|it| it.volume_description.clone()).unwrap_or_default(),
            backup_container: self.as_backup().and_then(|it| it.location.container.clone()).unwrap_or_default(),
            backup_zone: self.as_backup().and_then(|it| it.location.zone.clone()).unwrap_or_default(),
            snapshot_created_us: self.as_backup().and_then(|it| it.snapshot_created).map(Wall::as_micros),
            hints: self.as_volume().and_then(|volume| volume.hints.to_stored()),
            copy_of_volume: id(self.copy_of().and_then(CopyOf::volume)),
            copy_of_snapshot: id(self.copy_of().and_then(CopyOf::snapshot)),
            pending_snapshot: id(self.pending_snapshot()),
            is_failed_copy: self.is_failed_copy,
            volume_type: self.volume_type.map(|volume_type| bytes(volume_type.as_uuid())).unwrap_or_default(),
            pool: self.pool.clone().unwrap_or_default(),
            encryption: self.encryption.as_ref().map(Into::into),
            is_read_only: self.as_volume().and_then(|volume| volume.is_read_only),
            is_server_disk: self.is_server_disk(),
            is_automatic: self.is_automatic_backup(),
            pending_import: self.import.as_deref().map(Import::to_stored),
            retype_succeeded: self.as_volume().and_then(|volume| volume.retype_succeeded),
            properties: self.properties.clone().map(|items| stored::Properties { items }),
            failed_migration: (self.failed_migration.clone())
                .map(|FailedMigration { revision, reason }| stored::FailedMigration { revision, reason }),
        }
    }

    fn from_stored(stored: stored::Volume) -> Result<VolumeRecord, String> {
        let id = |bytes: &Bytes| Ok::<_, String>(optional_uuid(bytes)?.map(VolumeId::from_uuid));
        let snapshot = id(&stored.copy_of_snapshot)?;
        let resource = match (id(&stored.snapshot_of)?, id(&stored.backup_of)?) {
            (Some(volume), _) => {
                let server_snapshot = optional_uuid(&stored.server_snapshot)?.map(ImageId::from_uuid);
                Resource::Snapshot(Snapshot { volume, server_snapshot })
            }
            (None, Some(volume)) => {
                let capture = optional_uuid(&stored.capture)?.map(node_spec::CaptureId::from_uuid);
                Resource::Backup(Backup {
                    volume,
                    snapshot,
                    server_backup: optional_uuid(&stored.server_backup)?.map(ImageId::from_uuid),
                    capture,
                    is_automatic: stored.is_automatic,
                    is_server_disk: stored.is_server_disk,
                    volume_name: stored.source_name,
                    volume_description: non_empty(stored.source_description),
                    volume_metadata: stored.source_metadata,
                    snapshot_created: stored.snapshot_created_us.map(Wall::from_micros),
                    location: BackupLocation {
                        container: non_empty(stored.backup_container),
                        zone: non_empty(stored.backup_zone),
                    },
                })
            }
            (None, None) => Resource::Volume(Volume {
                copy_of: id(&stored.copy_of_volume)?.map(CopyOf::Volume).or(snapshot.map(CopyOf::Snapshot)),
                pending_snapshot: id(&stored.pending_snapshot)?,
                is_read_only: stored.is_read_only,
                is_server_disk: stored.is_server_disk,
                retype_succeeded: stored.retype_succeeded,
                hints: stored.hints.map(Hints::from_stored).transpose()?.unwrap_or_default(),
            }),
        };
        let import = stored.pending_import.map(Import::from_stored).transpose().map_err(|error| error.to_string())?;
        Ok(VolumeRecord {
            resource,
            import: import.map(Box::new),
            is_failed_copy: stored.is_failed_copy,
            volume_type: optional_uuid(&stored.volume_type)?.map(VolumeTypeId::from_uuid),
            encryption: stored.encryption.map(Into::into),
            properties: stored.properties.map(|properties| properties.items),
            failed_migration: (stored.failed_migration)
                .map(|stored::FailedMigration { revision, reason }| FailedMigration { revision, reason }),
            id: VolumeId::from_uuid(uuid(&stored.id)?),
            project: stored.project.parse().map_err(|error| format!("its project: {error}"))?,
            user: stored.user.parse().map_err(|error| format!("its user: {error}"))?,
            name: stored.name,
            description: non_empty(stored.description),
            gib: stored.gib,
            image: stored.image.map(origin).transpose()?,
            node: non_empty(stored.node),
            pool: non_empty(stored.pool),
            zone: non_empty(stored.zone),
            metadata: stored.metadata,
            bootable: stored.bootable,
            fault: Failure::from_optional_fields(stored.fault, stored.fault_cause),
            created: Wall::from_micros(stored.created_us),
            updated: Wall::from_micros(stored.updated_us),
        })
    }
}

fn origin(image: stored::Origin) -> Result<Origin, String> {
    Ok(Origin {
        format: DiskFormat::from_name(&image.format)
            .ok_or_else(|| format!("an image of the format {:?}", image.format))?,
        image: image.image,
        sha256: image.sha256,
        packed: image.packed,
        size_bytes: image.size_bytes,
        virtual_bytes: image.virtual_bytes,
        is_streamed: image.is_streamed,
        image_metadata: image.image_metadata,
    })
}

/// The image whose data it still needs, for [`images::needed`]: there is no other copy until a node has populated the
/// volume. During that, the volume is allocated and its attachment is fresh. The first start of an imported server can be
/// repeated, so its copies are needed until the commit.
pub(crate) fn needed_image(volume: &Bytes, attachment: Option<&Bytes>) -> Vec<String> {
    let is_fresh = attachment.is_some_and(|bytes| Attachment::decode(bytes).is_ok_and(|it| it.is_fresh));
    let waits = |volume: &VolumeRecord| {
        !volume.is_failed_copy
            && volume.pending_snapshot().is_none()
            && (volume.node.is_none() || is_fresh || volume.import.is_some())
    };
    let volume = VolumeRecord::decode(volume).ok().filter(waits);
    volume.and_then(|volume| volume.image).map(|origin| origin.image).into_iter().collect()
}

pub(crate) fn volume_types(_: &Key, bytes: &Bytes) -> Vec<String> {
    VolumeRecord::decode(bytes).ok().and_then(|volume| Some(volume.volume_type?.to_string())).into_iter().collect()
}

pub(crate) fn hosts(_: &Key, bytes: &Bytes) -> Vec<String> {
    VolumeRecord::decode(bytes).ok().and_then(|volume| volume.host().map(str::to_owned)).into_iter().collect()
}

pub(crate) fn originals(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(volume) = VolumeRecord::decode(bytes) else { return Vec::new() };
    let original = volume.required_original().map(|original| original.to_string());
    let terms = [
        original.or_else(|| volume.backup_of().map(backups_of)),
        volume.part_of().map(parts_of),
        volume.pending_snapshot().map(clones_of),
    ];
    terms.into_iter().flatten().collect()
}

/// The term of [`BY_ORIGINAL`] for the volumes that a server's placement populates from a snapshot, or has populated.
pub(crate) fn clones_of(snapshot: VolumeId) -> String {
    format!("clones of {snapshot}")
}

/// The term of [`BY_ORIGINAL`] for the parts of a server backup or a server snapshot.
pub(crate) fn parts_of(image: ImageId) -> String {
    format!("parts of {image}")
}

/// The term of [`BY_ORIGINAL`] for the backups of a volume.
pub fn backups_of(volume: VolumeId) -> String {
    format!("backups of {volume}")
}
