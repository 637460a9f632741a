//! A volume: what is kept of it. Snapshots and backups of volumes are kept alike.

use std::collections::BTreeMap;

use ::bytes::Bytes;
use identity::{ProjectId, UserId};
use images::{Content, DiskFormat, ImageId};
use node_spec::VolumeId;
use placement::quota;
use proto::volume::state::v1 as stored;
use store::{About, Events, Key, Record, WrittenBy};
use world::Wall;

use crate::attachment::Attachment;
use crate::encryption::Sealed;
use crate::fields::{bytes, given, uuid, uuid_if_given};
use crate::kind::KindId;

/// The most GiB of a volume: the most that clients can write.
pub const GIB_MAX: u64 = i32::MAX as u64;

/// The quota of volumes, of a project.
pub const VOLUMES: &str = "volumes";
/// The quota of snapshots.
pub const SNAPSHOTS: &str = "snapshots";
/// The quota of backups.
pub const BACKUPS: &str = "backups";
/// The quota of the size of all backups together.
pub const BACKUP_GIGABYTES: &str = "backup_gigabytes";
/// The most GiB of a single one.
pub const PER_VOLUME: &str = "per_volume_gigabytes";
/// The quota of the size of volumes and snapshots together.
pub const GIGABYTES: &str = "gigabytes";

/// Finds volumes and snapshots by their type.
pub(crate) const BY_KIND: &str = "volume by type";
/// Finds the snapshots of a volume by its id, and its backups by [`backups_of`] it.
pub const BY_ORIGINAL: &str = "snapshot by volume";

/// Finds the volumes and snapshots whose data is on the disk of a node.
pub const BY_HOST: &str = "volume by host";

/// The quota of `resource` for one type of volumes.
pub fn of_kind(resource: &str, kind: KindId) -> String {
    format!("{resource}_{kind}")
}

/// Whether this is such a quota, or one of all types.
pub fn is_quota(resource: &str) -> bool {
    [VOLUMES, SNAPSHOTS, GIGABYTES, BACKUPS, BACKUP_GIGABYTES]
        .iter()
        .any(|plain| resource.strip_prefix(plain).is_some_and(|rest| rest.is_empty() || rest.starts_with('_')))
}

/// Volumes, snapshots and backups are kept alike, and are apart for everybody who asks for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shelf {
    /// What servers can have.
    Volumes,
    /// What volumes were at a moment.
    Snapshots,
    /// The same, kept apart from them: as images.
    Backups,
}

/// What a volume was copied from. The copy does not need it any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOf {
    /// Another volume.
    Volume(VolumeId),
    /// A snapshot.
    Snapshot(VolumeId),
}

/// The image that a volume starts from, by its content: later changes of the image do not matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The image's id, as the API shows it.
    pub image: String,
    /// SHA-256, lower-case hexadecimal.
    pub sha256: String,
    /// What the file is.
    pub format: DiskFormat,
    /// Whether the disk is packed in the file.
    pub packed: bool,
    /// Bytes of the file.
    pub size_bytes: u64,
    /// Bytes of the disk.
    pub virtual_bytes: u64,
    /// What the image API shows of it.
    pub shown: BTreeMap<String, String>,
}

impl Origin {
    /// The data of an image, and what is shown of that.
    pub fn of(image: ImageId, format: DiskFormat, content: &Content, shown: BTreeMap<String, String>) -> Origin {
        Origin {
            image: image.to_string(),
            sha256: content.sha256.to_string(),
            format,
            packed: content.packed,
            size_bytes: content.size_bytes,
            virtual_bytes: content.virtual_bytes,
            shown,
        }
    }

    /// The data that an image awaits.
    pub fn to_come(image: ImageId, format: DiskFormat, shown: BTreeMap<String, String>) -> Origin {
        let (image, sha256) = (image.to_string(), String::new());
        Origin { image, sha256, format, packed: false, size_bytes: 0, virtual_bytes: 0, shown }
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

/// A disk that outlives the servers that have it, or a snapshot or a backup of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its id.
    pub id: VolumeId,
    /// The project that owns it.
    pub project: ProjectId,
    /// Who made it.
    pub user: UserId,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Its size in GiB.
    pub gib: u64,
    /// The image that it starts from; nothing: it is empty at first.
    pub image: Option<Origin>,
    /// The node that has its data; nothing: no server has had it yet. Of one in a pool: the last node that had to do with it.
    pub node: Option<String>,
    /// The pool that its data is in, or is to be in; nothing: the disk of its node.
    pub pool: Option<String>,
    /// Its availability zone, which never changes. Release 0.1.0 stored it only if the request named it.
    pub zone: Option<String>,
    /// Metadata that its owner set.
    pub metadata: BTreeMap<String, String>,
    /// Whether servers may boot from it.
    pub bootable: bool,
    /// Why the last thing that was done to it has failed.
    pub fault: Option<String>,
    /// The volume of which it is a snapshot.
    pub snapshot_of: Option<VolumeId>,
    /// The volume of which it is a backup. Its data is that of its image: it is never on a node.
    pub backup_of: Option<VolumeId>,
    /// Of a backup: the metadata of its volume, which restored ones get.
    pub kept_metadata: BTreeMap<String, String>,
    /// What it was copied from.
    pub copy_of: Option<CopyOf>,
    /// The snapshot whose data it gets when a node makes its own. No server has had it yet, and it goes if its first one comes to nothing.
    pub awaits: Option<VolumeId>,
    /// Whether it was to be a copy and has come to nothing: there is no data, and no server can have it.
    pub is_void: bool,
    /// Its type; nothing: the one that every cell has.
    pub kind: Option<KindId>,
    /// How its data is encrypted; nothing: it is not, or there is none yet.
    pub sealed: Option<Sealed>,
    /// Whether servers can only read it; nothing: its owner has never said.
    pub is_read_only: Option<bool>,
    /// What its owner says of the system on it, in place of what its image said.
    pub properties: Option<BTreeMap<String, String>>,
    /// The last attempt to migrate it to another node, if that failed.
    pub failed_migration: Option<FailedMigration>,
    /// When it was made.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
}

impl Shelf {
    /// The noun for one of its members.
    pub fn noun(self) -> &'static str {
        match self {
            Shelf::Volumes => "volume",
            Shelf::Snapshots => "snapshot",
            Shelf::Backups => "backup",
        }
    }
}

impl Volume {
    /// The id of the image that is the only copy of its content: that of a backup, or of a volume that no server has used yet.
    pub fn backing_image(&self) -> Option<&str> {
        let is_backed = !self.is_void && self.awaits.is_none() && self.node.is_none();
        self.image.as_ref().filter(|_| is_backed).map(|origin| origin.image.as_str())
    }

    /// What its project is charged for it: (resource, amount).
    pub fn charges(&self) -> Vec<(String, u64)> {
        let counted = match self.shelf() {
            Shelf::Volumes => VOLUMES,
            Shelf::Snapshots => SNAPSHOTS,
            Shelf::Backups => BACKUPS,
        };
        let of_its_kind = self.kind.map(|kind| (of_kind(counted, kind), 1));
        let sizes = self.sized().into_iter().map(|resource| (resource, self.gib));
        [(counted.to_owned(), 1)].into_iter().chain(of_its_kind).chain(sizes).collect()
    }

    /// The quotas that its size counts in.
    pub fn sized(&self) -> Vec<String> {
        let of_its_kind = self.kind.map(|kind| of_kind(GIGABYTES, kind));
        let whole = if self.shelf() == Shelf::Backups { BACKUP_GIGABYTES } else { GIGABYTES };
        [whole.to_owned()].into_iter().chain(of_its_kind).collect()
    }

    /// What it is.
    pub fn shelf(&self) -> Shelf {
        match (self.snapshot_of, self.backup_of) {
            (None, None) => Shelf::Volumes,
            (Some(_), _) => Shelf::Snapshots,
            (None, Some(_)) => Shelf::Backups,
        }
    }

    /// What is said of the system on it, as of an image.
    pub fn system(&self) -> BTreeMap<String, String> {
        let of_image = self.image.as_ref().map(|image| &image.shown);
        self.properties.as_ref().or(of_image).cloned().unwrap_or_default()
    }

    /// The node whose disk its data is on.
    pub fn host(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| self.pool.is_none())
    }

    /// The node of the server that has it by `attachment`.
    pub fn node_by<'a>(&'a self, attachment: &'a Attachment) -> Option<&'a str> {
        attachment.loan.as_ref().map(|loan| loan.by.as_str()).or(self.node.as_deref())
    }

    /// The same thing, as placement sees it.
    pub fn consumer(&self) -> placement::ConsumerId {
        placement::ConsumerId::from_uuid(*self.id.as_uuid())
    }
}

impl Record for Volume {
    const TABLE: &'static str = "vol/volume/";
    const ABOUT: About<Volume> = About::<Volume>::new("volume", WrittenBy::Both)
        .told(Events {
            kind: "volume",
            words: ["create", "update", "delete"],
            data: &[
                ("project_id", |it| Some(it.project.to_string())),
                ("name", |it| Some(it.name.clone())),
                ("size", |it| Some(it.gib.to_string())),
                ("snapshot_of", |it| it.snapshot_of.map(|volume| volume.to_string())),
                ("backup_of", |it| it.backup_of.map(|volume| volume.to_string())),
            ],
        })
        .counted(|it| {
            let charges = it.charges().into_iter();
            charges.map(|(resource, amount)| (quota::used_key(it.project.as_str(), &resource), amount)).collect()
        });
    type Stored = stored::Volume;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Volume {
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
                shown: image.shown.clone(),
            }),
            node: self.node.clone().unwrap_or_default(),
            zone: self.zone.clone().unwrap_or_default(),
            metadata: self.metadata.clone(),
            bootable: self.bootable,
            fault: self.fault.clone().unwrap_or_default(),
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
            snapshot_of: self.snapshot_of.map(|volume| bytes(volume.as_uuid())).unwrap_or_default(),
            backup_of: self.backup_of.map(|volume| bytes(volume.as_uuid())).unwrap_or_default(),
            kept_metadata: self.kept_metadata.clone(),
            copy_of_volume: match self.copy_of {
                Some(CopyOf::Volume(volume)) => bytes(volume.as_uuid()),
                Some(CopyOf::Snapshot(_)) | None => Bytes::new(),
            },
            copy_of_snapshot: match self.copy_of {
                Some(CopyOf::Snapshot(snapshot)) => bytes(snapshot.as_uuid()),
                Some(CopyOf::Volume(_)) | None => Bytes::new(),
            },
            awaits: self.awaits.map(|snapshot| bytes(snapshot.as_uuid())).unwrap_or_default(),
            is_void: self.is_void,
            kind: self.kind.map(|kind| bytes(kind.as_uuid())).unwrap_or_default(),
            pool: self.pool.clone().unwrap_or_default(),
            sealed: self.sealed.as_ref().map(Into::into),
            is_read_only: self.is_read_only,
            properties: self.properties.clone().map(|items| stored::Properties { items }),
            failed_migration: (self.failed_migration.clone())
                .map(|FailedMigration { revision, reason }| stored::FailedMigration { revision, reason }),
        }
    }

    fn from_stored(stored: stored::Volume) -> Result<Volume, String> {
        let id = |bytes: &Bytes| Ok::<_, String>(uuid_if_given(bytes)?.map(VolumeId::from_uuid));
        let copied = id(&stored.copy_of_volume)?.map(CopyOf::Volume);
        Ok(Volume {
            snapshot_of: id(&stored.snapshot_of)?,
            backup_of: id(&stored.backup_of)?,
            kept_metadata: stored.kept_metadata,
            copy_of: copied.or(id(&stored.copy_of_snapshot)?.map(CopyOf::Snapshot)),
            awaits: id(&stored.awaits)?,
            is_void: stored.is_void,
            kind: uuid_if_given(&stored.kind)?.map(KindId::from_uuid),
            sealed: stored.sealed.map(Into::into),
            is_read_only: stored.is_read_only,
            properties: stored.properties.map(|properties| properties.items),
            failed_migration: (stored.failed_migration)
                .map(|stored::FailedMigration { revision, reason }| FailedMigration { revision, reason }),
            id: VolumeId::from_uuid(uuid(&stored.id)?),
            project: stored.project.parse().map_err(|error| format!("its project: {error}"))?,
            user: stored.user.parse().map_err(|error| format!("its user: {error}"))?,
            name: stored.name,
            description: given(stored.description),
            gib: stored.gib,
            image: stored.image.map(origin).transpose()?,
            node: given(stored.node),
            pool: given(stored.pool),
            zone: given(stored.zone),
            metadata: stored.metadata,
            bootable: stored.bootable,
            fault: given(stored.fault),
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
        shown: image.shown,
    })
}

/// The image whose data it still needs, for [`images::needed`]: there is no other copy until a node has made the volume's own. While it
/// does, the volume has a place, and its attachment is fresh.
pub(crate) fn needed_image(volume: &Bytes, attachment: Option<&Bytes>) -> Vec<String> {
    let is_fresh = attachment.is_some_and(|bytes| Attachment::decode(bytes).is_ok_and(|it| it.is_fresh));
    let waits = |volume: &Volume| !volume.is_void && volume.awaits.is_none() && (volume.node.is_none() || is_fresh);
    let volume = Volume::decode(volume).ok().filter(waits);
    volume.and_then(|volume| volume.image).map(|origin| origin.image).into_iter().collect()
}

pub(crate) fn kinds(_: &Key, bytes: &Bytes) -> Vec<String> {
    let volume = Volume::decode(bytes).ok();
    volume.and_then(|volume| volume.kind).map(|kind| kind.to_string()).into_iter().collect()
}

pub(crate) fn hosts(_: &Key, bytes: &Bytes) -> Vec<String> {
    let volume = Volume::decode(bytes).ok();
    volume.and_then(|volume| volume.host().map(str::to_owned)).into_iter().collect()
}

pub(crate) fn originals(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(volume) = Volume::decode(bytes) else { return Vec::new() };
    let of = volume.snapshot_of.map(|original| original.to_string());
    of.or_else(|| volume.backup_of.map(backups_of)).into_iter().collect()
}

/// The term of [`BY_ORIGINAL`] for the backups of a volume.
pub fn backups_of(volume: VolumeId) -> String {
    format!("backups of {volume}")
}
