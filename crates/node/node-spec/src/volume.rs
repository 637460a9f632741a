//! A volume as seen by its server's node.

use std::collections::BTreeMap;

use proto::agent::v1 as message;

use crate::OwnDisk;
use crate::guest::ImageRef;
use crate::hardware::Bus;
use crate::ids::VolumeId;
use crate::message::{DecodeError, Result, bytes, id, to_u16};
use crate::pool::PoolKind;

/// The fact by which a node reports support for volumes in Ceph pools. Its value is the release of the node's Ceph
/// client.
pub const CEPH: &str = "ceph";

/// A disk that outlives the guests it is attached to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its id, which guests see as the disk's serial number.
    pub id: VolumeId,
    /// Its size in GiB.
    pub gib: u64,
    /// Its source image; `None`: it starts empty.
    pub image: Option<ImageRef>,
    /// Whether it has no data yet, so the node creates it. A missing volume that had data is never recreated.
    pub fresh: bool,
    /// Whether the guest boots from it, in which case the guest has no other root disk.
    pub is_root: bool,
    /// I/O limits per second, by Cinder's names, such as `read_iops_sec`. An absent key means no limit.
    pub limits: BTreeMap<String, u64>,
    /// The shared pool that stores its data; `None`: the node's local disk.
    pub pool: Option<String>,
    /// With a pool: the increasing number of this attachment. A higher attachment epoch fences the previous writer.
    pub attachment_epoch: u64,
    /// While it is fresh: the volume in the same location from which its data is copied.
    pub copy_of: Option<VolumeId>,
    /// The same for a source in another location.
    pub foreign_source: Option<VolumeLocation>,
    /// The node that exports it over NBD; `None`: its data is in a pool or on the node's local disk.
    pub exporter: Option<Exporter>,
    /// Its encryption; `None`: unencrypted.
    pub encryption: Option<Encryption>,
    /// Whether it is read-only for the guest.
    pub is_read_only: bool,
    /// The bus of its disk. Before format 4, a data volume is on virtio or SCSI.
    pub bus: Bus,
    /// Whether the guest has it as a CD-ROM.
    pub is_cdrom: bool,
    /// Its position in the boot order, from 0; `None`: a root volume is first, and any other is not tried.
    pub boot_index: Option<u16>,
    /// Whether it is one of the guest's own disks, whose size and bus follow the guest's specification.
    pub is_server_disk: bool,
    /// The disk whose device it has; `None`: that of a volume. Attaching it adopts the file of that disk.
    pub own_disk: Option<OwnDisk>,
}

/// A volume's encryption parameters. The key is sent with each command and never logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// AES-XTS key size in bits: 256 or 512.
    pub bits: u32,
    /// Whether the volume's source is unencrypted, so that the node must encrypt it.
    pub encrypts_source: bool,
}

/// The fact by which a node reports support for encrypted volumes.
pub const ENCRYPTION: &str = "volume_encryption";

/// The node that exports a volume over NBD to a guest on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exporter {
    /// The node.
    pub node: String,
    /// The address of its NBD server.
    pub host: String,
    /// The port of its NBD server.
    pub port: u16,
    /// The key that the guest must present, hexadecimal.
    pub key: String,
}

/// An NBD export of a node's local volume to a guest on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeExport {
    /// The increasing number of the guest's attachment. It revokes the export of any earlier attachment.
    pub attachment_epoch: u64,
    /// The key shared with the guest, hexadecimal; `None`: the export has ended.
    pub key: Option<String>,
    /// The guest's node.
    pub node: String,
}

/// A volume and the location of its data.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeLocation {
    /// The volume.
    pub volume: VolumeId,
    /// Its pool; `None`: the node's local disk.
    pub pool: Option<String>,
}

impl VolumeLocation {
    /// Its pool, encoded for a message as the source of `copy`; `None`: both are in the same location.
    pub fn source_pool_for(&self, copy: &Volume) -> Option<String> {
        (self.pool != copy.pool).then(|| self.pool.clone().unwrap_or_default())
    }
}

impl Volume {
    /// An existing, writable data volume on the local disk.
    pub fn minimal(id: VolumeId, gib: u64) -> Volume {
        Volume {
            id,
            gib,
            image: None,
            fresh: false,
            is_root: false,
            limits: BTreeMap::new(),
            pool: None,
            attachment_epoch: 0,
            copy_of: None,
            exporter: None,
            encryption: None,
            is_read_only: false,
            bus: Bus::default(),
            is_cdrom: false,
            boot_index: None,
            is_server_disk: false,
            own_disk: None,
            foreign_source: None,
        }
    }

    /// The location of this copy's source, decoded from a message.
    pub fn copied_from(&self, volume: VolumeId, source_pool: Option<String>) -> VolumeLocation {
        VolumeLocation { volume, pool: source_pool.map_or_else(|| self.pool.clone(), pool) }
    }

    /// The location of its data.
    pub fn location(&self) -> VolumeLocation {
        VolumeLocation { volume: self.id, pool: self.pool.clone() }
    }

    /// Whether its data is on the local disk of the guest's node.
    pub fn is_local(&self) -> bool {
        self.pool.is_none() && self.exporter.is_none()
    }

    /// Whether its data is in this pool or, without one, on the local disk of the guest's node.
    pub fn is_stored_in(&self, pool: Option<&str>) -> bool {
        self.exporter.is_none() && self.pool.as_deref() == pool
    }

    /// The kind of its pool.
    pub fn pool_kind(&self) -> Option<PoolKind> {
        self.pool.as_deref().map(PoolKind::of)
    }

    /// Whether its data is on a network mount.
    pub fn is_on_mount(&self) -> bool {
        self.pool_kind().is_some_and(|kind| kind.capabilities().is_mounted)
    }

    /// Whether this is a later attachment of the same volume.
    pub fn supersedes(&self, other: &Volume) -> bool {
        self.id == other.id && self.attachment_epoch > other.attachment_epoch
    }
}

/// The size limit of one pack of a streamed backup.
pub const PACK_BYTES_MAX: u64 = 4 << 30;

/// The maximum number of packs that a streamed backup needs, including those of earlier backups.
pub const PACKS_MAX: usize = 65_536;

/// Decodes a pool name from a message; empty: none.
pub fn pool(named: String) -> Option<String> {
    (!named.is_empty()).then_some(named)
}

impl From<&Volume> for message::Volume {
    fn from(volume: &Volume) -> message::Volume {
        let foreign_source = volume.foreign_source.as_ref();
        let source = foreign_source.map(|source| source.volume).or(volume.copy_of);
        message::Volume {
            id: bytes(volume.id.as_uuid()),
            gib: volume.gib,
            image: volume.image.as_ref().map(Into::into),
            fresh: volume.fresh,
            is_root: volume.is_root,
            limits: volume.limits.clone(),
            pool: volume.pool.clone().unwrap_or_default(),
            attachment_epoch: volume.attachment_epoch,
            copy_of: source.map(|source| bytes(source.as_uuid())).unwrap_or_default(),
            copy_of_pool: foreign_source.map(|source| source.pool.clone().unwrap_or_default()),
            own_disk: OwnDisk::encode(volume.own_disk),
            exporter: volume.exporter.as_ref().map(Into::into),
            encryption: volume.encryption.map(|encryption| message::Encryption {
                bits: encryption.bits,
                encrypts_source: encryption.encrypts_source,
            }),
            is_read_only: volume.is_read_only,
            bus: volume.bus.encode(),
            is_cdrom: volume.is_cdrom,
            boot_index: volume.boot_index.map(Into::into),
            is_server_disk: volume.is_server_disk,
        }
    }
}

impl From<&Exporter> for message::Exporter {
    fn from(exporter: &Exporter) -> message::Exporter {
        let Exporter { node, host, port, key } = exporter.clone();
        message::Exporter { node, host, port: port.into(), key }
    }
}

impl From<&VolumeExport> for message::VolumeExport {
    fn from(export: &VolumeExport) -> message::VolumeExport {
        message::VolumeExport {
            attachment_epoch: export.attachment_epoch,
            key: export.key.clone().unwrap_or_default(),
            node: export.node.clone(),
        }
    }
}

impl From<message::VolumeExport> for VolumeExport {
    fn from(export: message::VolumeExport) -> VolumeExport {
        VolumeExport {
            attachment_epoch: export.attachment_epoch,
            key: (!export.key.is_empty()).then_some(export.key),
            node: export.node,
        }
    }
}

impl TryFrom<message::Exporter> for Exporter {
    type Error = DecodeError;
    fn try_from(exporter: message::Exporter) -> Result<Exporter> {
        let port =
            u16::try_from(exporter.port).map_err(|_| DecodeError(format!("an invalid port {}", exporter.port)))?;
        Ok(Exporter { node: exporter.node, host: exporter.host, port, key: exporter.key })
    }
}

impl TryFrom<message::Volume> for Volume {
    type Error = DecodeError;
    fn try_from(volume: message::Volume) -> Result<Volume> {
        let source = if volume.copy_of.is_empty() { None } else { Some(VolumeId::from_uuid(id(&volume.copy_of)?)) };
        let foreign_source = source.zip(volume.copy_of_pool);
        Ok(Volume {
            id: VolumeId::from_uuid(id(&volume.id)?),
            gib: volume.gib,
            image: volume.image.map(ImageRef::try_from).transpose()?,
            fresh: volume.fresh,
            is_root: volume.is_root,
            limits: volume.limits,
            pool: pool(volume.pool),
            attachment_epoch: volume.attachment_epoch,
            copy_of: source.filter(|_| foreign_source.is_none()),
            foreign_source: foreign_source.map(|(volume, name)| VolumeLocation { volume, pool: pool(name) }),
            own_disk: OwnDisk::decode(&volume.own_disk)?,
            exporter: volume.exporter.map(Exporter::try_from).transpose()?,
            encryption: volume
                .encryption
                .map(|encryption| Encryption { bits: encryption.bits, encrypts_source: encryption.encrypts_source }),
            is_read_only: volume.is_read_only,
            bus: Bus::decode(&volume.bus).map_err(DecodeError)?,
            is_cdrom: volume.is_cdrom,
            boot_index: volume.boot_index.map(to_u16).transpose()?,
            is_server_disk: volume.is_server_disk,
        })
    }
}
