//! The specification from which a node builds and runs a guest.

use proto::agent::v1 as message;

use crate::assignment::Assignment;
use crate::hardware::Properties;
use crate::ids::{GuestId, NetworkId, PortId};
use crate::local_disk::LocalDisk;
use crate::message::{DecodeError, Result, all, bytes, decode_error, id, to_u16};
use crate::migration::{IncomingMigration, MigrationState};
use crate::volume::Volume;

/// Image formats. A format is always declared, never probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageFormat {
    /// A raw disk.
    Raw,
    /// QEMU's copy-on-write format, version 2 or 3.
    Qcow2,
    /// VMware's VMDK.
    Vmdk,
    /// Microsoft's VHD.
    Vhd,
    /// Microsoft's VHDX.
    Vhdx,
    /// VirtualBox's VDI.
    Vdi,
    /// A CD or DVD: attached to the guest as such, next to an empty disk.
    Iso,
    /// A streamed backup, whose file is its manifest.
    Backup,
}

/// A content-addressed image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageRef {
    /// SHA-256 of the stored file, in lower-case hexadecimal: the file name in every cache.
    pub sha256: String,
    /// Its format, as verified at upload.
    pub format: ImageFormat,
    /// Size of the stored file in bytes.
    pub size_bytes: u64,
    /// Size of the virtual disk in bytes.
    pub virtual_size_bytes: u64,
    /// Whether the file is compressed or an archive.
    pub packed: bool,
}

impl ImageRef {
    /// Whether it is a streamed backup, which is restored instead of fetched.
    pub fn is_streamed_backup(&self) -> bool {
        self.format == ImageFormat::Backup
    }
}

/// A NIC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nic {
    /// The port that backs it.
    pub port: PortId,
    /// The network that the port is on.
    pub network: NetworkId,
    /// Its MAC address, lower case with colons.
    pub mac: String,
    /// The network's MTU in bytes.
    pub mtu: u16,
}

/// Everything a node needs to build and run a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestSpec {
    /// Its id.
    pub id: GuestId,
    /// Its display name.
    pub name: String,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Size of its root disk in GiB; 0: as large as the image.
    pub disk_gib: u64,
    /// The image of its root disk.
    pub image: ImageRef,
    /// Its NICs, in the order in which the guest sees them.
    pub nics: Vec<Nic>,
    /// The document `openstack/latest/meta_data.json`, complete.
    pub meta_data: String,
    /// The document `openstack/latest/network_data.json`, complete.
    pub network_data: String,
    /// User data, decoded.
    pub user_data: Vec<u8>,
    /// Injected files, which `meta_data` refers to by number (see [`content_path`]).
    pub contents: Vec<Vec<u8>>,
    /// Whether it gets a config drive in addition to the metadata service.
    pub config_drive: bool,
    /// Hardware properties from its image and flavor; parsed by [`crate::Hardware::from_properties`] at the point of
    /// use.
    pub hardware: Properties,
    /// Its ephemeral and swap disks, in the order in which the guest sees them.
    pub local_disks: Vec<LocalDisk>,
    /// Its volumes, in attachment order.
    pub volumes: Vec<Volume>,
    /// The revision at which it was placed on this node; 0: it was first built here.
    pub placement_epoch: u64,
    /// Its migration state.
    pub migration_state: MigrationState,
    /// The rescue image that it boots from, with its own disk as a second disk.
    pub rescue: Option<ImageRef>,
    /// Whether its disk has no backing file, because the base image is no longer available.
    pub is_flat: bool,
    /// The resources of its node that are assigned to it.
    pub assignment: Assignment,
}

/// Placeholder image hash for a guest without a local disk: nodes of earlier releases require a hash.
pub const NO_HASH: &str = "0000000000000000000000000000000000000000000000000000000000000000";

impl GuestSpec {
    /// The image hash of a blank disk: the SHA-256 of no bytes.
    pub const BLANK_HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    /// A guest with one vCPU, 128 MiB of memory, a root disk of 1 GiB, and no other devices.
    pub fn minimal(id: GuestId, name: String, image: ImageRef) -> GuestSpec {
        GuestSpec {
            id,
            name,
            vcpus: 1,
            memory_mib: 128,
            disk_gib: 1,
            image,
            nics: Vec::new(),
            meta_data: String::new(),
            network_data: String::new(),
            user_data: Vec::new(),
            contents: Vec::new(),
            config_drive: false,
            hardware: Properties::default(),
            local_disks: Vec::new(),
            volumes: Vec::new(),
            placement_epoch: 0,
            migration_state: MigrationState::default(),
            rescue: None,
            is_flat: false,
            assignment: Assignment::default(),
        }
    }

    /// Whether it has a local root disk.
    pub fn has_disk(&self) -> bool {
        self.root_volume().is_none() && self.image.sha256 != NO_HASH
    }

    /// Whether its own disk began empty, without any image.
    pub fn has_blank_disk(&self) -> bool {
        self.is_flat && self.image.sha256 == Self::BLANK_HASH
    }

    /// Its incoming migration, while it is not yet allowed to run.
    pub fn incoming_migration(&self) -> Option<&IncomingMigration> {
        match &self.migration_state {
            MigrationState::Incoming(incoming) => Some(incoming),
            MigrationState::Resident | MigrationState::Departed(_) => None,
        }
    }

    /// Its boot volume, if it has no local root disk.
    pub fn root_volume(&self) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.is_root)
    }
}

/// The maximum number of injected files per guest: the capacity of one config drive directory.
pub const CONTENTS_MAX: usize = 16;

/// The path of the injected file with this number, below `openstack/` and with a leading slash.
pub fn content_path(number: usize) -> String {
    format!("/content/{number:04}")
}

/// Marker in the hardware properties of a guest with injected files. A node of a release without that feature would
/// omit the files, and a guest does not boot from metadata that refers to missing files; but every node rejects unknown
/// properties.
const HAS_CONTENTS: &str = "contents";
/// The marker for volumes.
const HAS_VOLUMES: &str = "volumes";
/// The marker for a guest that is migrating, has migrated, or is in rescue.
const HAS_CHANGED: &str = "changed";

impl From<&GuestSpec> for message::GuestSpec {
    fn from(spec: &GuestSpec) -> message::GuestSpec {
        let mut hardware = spec.hardware.clone();
        let is_plain = spec.migration_state == MigrationState::Resident && spec.rescue.is_none() && !spec.is_flat;
        let markers =
            [(HAS_CONTENTS, spec.contents.is_empty()), (HAS_VOLUMES, spec.volumes.is_empty()), (HAS_CHANGED, is_plain)];
        let present = markers.into_iter().filter(|(_, is_empty)| !is_empty);
        hardware.extend(present.map(|(name, _)| (name.to_owned(), "true".to_owned())));
        message::GuestSpec {
            id: bytes(spec.id.as_uuid()),
            name: spec.name.clone(),
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            disk_gib: spec.disk_gib,
            image: Some((&spec.image).into()),
            nics: spec.nics.iter().map(Into::into).collect(),
            meta_data: spec.meta_data.clone(),
            network_data: spec.network_data.clone(),
            user_data: spec.user_data.clone().into(),
            config_drive: spec.config_drive,
            hardware,
            contents: spec.contents.iter().map(|content| content.clone().into()).collect(),
            volumes: spec.volumes.iter().map(Into::into).collect(),
            placement_epoch: spec.placement_epoch,
            migration_state: (&spec.migration_state).into(),
            rescue: spec.rescue.as_ref().map(Into::into),
            is_flat: spec.is_flat,
            assignment: spec.assignment.message(),
            local_disks: spec.local_disks.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<message::GuestSpec> for GuestSpec {
    type Error = DecodeError;
    fn try_from(mut spec: message::GuestSpec) -> Result<GuestSpec> {
        spec.hardware.retain(|name, _| ![HAS_CONTENTS, HAS_VOLUMES, HAS_CHANGED].contains(&name.as_str()));
        if spec.contents.len() > CONTENTS_MAX {
            return Err(decode_error(format!("{} injected files in one guest", spec.contents.len())));
        }
        Ok(GuestSpec {
            id: GuestId::from_uuid(id(&spec.id)?),
            name: spec.name,
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            disk_gib: spec.disk_gib,
            image: spec.image.ok_or_else(|| decode_error("a guest without an image"))?.try_into()?,
            nics: all(spec.nics)?,
            meta_data: spec.meta_data,
            network_data: spec.network_data,
            user_data: spec.user_data.into(),
            config_drive: spec.config_drive,
            hardware: spec.hardware,
            contents: spec.contents.into_iter().map(Into::into).collect(),
            local_disks: all(spec.local_disks)?,
            volumes: all(spec.volumes)?,
            placement_epoch: spec.placement_epoch,
            migration_state: spec.migration_state.map(TryInto::try_into).transpose()?.unwrap_or_default(),
            rescue: spec.rescue.map(TryInto::try_into).transpose()?,
            is_flat: spec.is_flat,
            assignment: spec.assignment.map(Into::into).unwrap_or_default(),
        })
    }
}

impl From<ImageFormat> for message::ImageFormat {
    fn from(format: ImageFormat) -> message::ImageFormat {
        match format {
            ImageFormat::Raw => message::ImageFormat::Raw,
            ImageFormat::Qcow2 => message::ImageFormat::Qcow2,
            ImageFormat::Vmdk => message::ImageFormat::Vmdk,
            ImageFormat::Vhd => message::ImageFormat::Vhd,
            ImageFormat::Vhdx => message::ImageFormat::Vhdx,
            ImageFormat::Vdi => message::ImageFormat::Vdi,
            ImageFormat::Iso => message::ImageFormat::Iso,
            ImageFormat::Backup => message::ImageFormat::Backup,
        }
    }
}

impl TryFrom<message::ImageFormat> for ImageFormat {
    type Error = DecodeError;
    fn try_from(format: message::ImageFormat) -> Result<ImageFormat> {
        Ok(match format {
            message::ImageFormat::Raw => ImageFormat::Raw,
            message::ImageFormat::Qcow2 => ImageFormat::Qcow2,
            message::ImageFormat::Vmdk => ImageFormat::Vmdk,
            message::ImageFormat::Vhd => ImageFormat::Vhd,
            message::ImageFormat::Vhdx => ImageFormat::Vhdx,
            message::ImageFormat::Vdi => ImageFormat::Vdi,
            message::ImageFormat::Iso => ImageFormat::Iso,
            message::ImageFormat::Backup => ImageFormat::Backup,
            message::ImageFormat::Unspecified => return Err(decode_error("an image without a format")),
        })
    }
}

impl From<&ImageRef> for message::ImageRef {
    fn from(image: &ImageRef) -> message::ImageRef {
        message::ImageRef {
            sha256: image.sha256.clone(),
            format: message::ImageFormat::from(image.format).into(),
            size_bytes: image.size_bytes,
            virtual_size_bytes: image.virtual_size_bytes,
            packed: image.packed,
        }
    }
}

impl TryFrom<message::ImageRef> for ImageRef {
    type Error = DecodeError;
    fn try_from(image: message::ImageRef) -> Result<ImageRef> {
        let format = image.format().try_into()?;
        // The hash becomes a file name in the cache.
        if image.sha256.len() != 64 || !image.sha256.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(decode_error("an image without a SHA-256"));
        }
        Ok(ImageRef {
            sha256: image.sha256,
            format,
            size_bytes: image.size_bytes,
            virtual_size_bytes: image.virtual_size_bytes,
            packed: image.packed,
        })
    }
}

impl From<&Nic> for message::Nic {
    fn from(nic: &Nic) -> message::Nic {
        message::Nic {
            port: bytes(nic.port.as_uuid()),
            network: bytes(nic.network.as_uuid()),
            mac: nic.mac.clone(),
            mtu: nic.mtu.into(),
        }
    }
}

impl TryFrom<message::Nic> for Nic {
    type Error = DecodeError;
    fn try_from(nic: message::Nic) -> Result<Nic> {
        Ok(Nic {
            port: PortId::from_uuid(id(&nic.port)?),
            network: NetworkId::from_uuid(id(&nic.network)?),
            mac: nic.mac,
            mtu: to_u16(nic.mtu)?,
        })
    }
}
