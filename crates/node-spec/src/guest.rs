//! A guest as its node builds and runs it.

use proto::agent::v1 as message;

use crate::hardware::Words;
use crate::message::{Result, Unreadable, all, bytes, id, small, unreadable};
use crate::moves::{Arrival, Stand};
use crate::network::NetworkId;
use crate::port::PortId;
use crate::volume::Volume;

ids::uuid_id! {
    /// A guest; the same bits as the server's id in the API.
    pub struct GuestId;
}

/// Formats that are told, never probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageFormat {
    /// The disk as it is.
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
    /// A CD or DVD: guests have it as such, beside an empty disk.
    Iso,
}

/// An image by content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageRef {
    /// SHA-256 of the stored file, in lower-case hexadecimal: the name in every cache.
    pub sha256: String,
    /// Its format, as verified at upload.
    pub format: ImageFormat,
    /// Bytes of the stored file.
    pub size_bytes: u64,
    /// Bytes of the disk that it describes.
    pub virtual_size_bytes: u64,
    /// Whether the disk is packed in the file: compressed, or in an archive.
    pub packed: bool,
}

/// One network card.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nic {
    /// The port behind it.
    pub port: PortId,
    /// The network that the port is on.
    pub network: NetworkId,
    /// Its hardware address, lower case with colons.
    pub mac: String,
    /// The network's MTU in bytes.
    pub mtu: u16,
}

/// All that a node needs to build and run a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestSpec {
    /// Its id.
    pub id: GuestId,
    /// Its name, for people.
    pub name: String,
    /// Virtual processors.
    pub vcpus: u32,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Size of its root disk in GiB; 0: as large as the image.
    pub disk_gib: u64,
    /// What its root disk starts from.
    pub image: ImageRef,
    /// Its cards, in the order in which the guest sees them.
    pub nics: Vec<Nic>,
    /// The document `openstack/latest/meta_data.json`, complete.
    pub meta_data: String,
    /// The document `openstack/latest/network_data.json`, complete.
    pub network_data: String,
    /// User data as given, decoded.
    pub user_data: Vec<u8>,
    /// Contents that `meta_data` names by number, as [`content_path`] has it.
    pub contents: Vec<Vec<u8>>,
    /// Whether it gets a config drive beside the metadata service.
    pub config_drive: bool,
    /// What its image and flavor ask for: read by [`crate::Hardware::from_words`] where it is given.
    pub hardware: Words,
    /// Its volumes, in the order in which they came.
    pub volumes: Vec<Volume>,
    /// The revision at which it was decided that it runs on this node; 0: it was first built here.
    pub seat: u64,
    /// Where it is in a move.
    pub stand: Stand,
    /// The image from which it starts instead, with its own disk beside that.
    pub rescue: Option<ImageRef>,
    /// Whether its disk stands alone: the image under it is not to be had any more.
    pub is_flat: bool,
}

/// In place of the hash of an image where a guest has no disk of its own: nodes of earlier releases want one.
pub const NO_HASH: &str = "0000000000000000000000000000000000000000000000000000000000000000";

impl GuestSpec {
    /// Whether it has a disk of its own.
    pub fn has_disk(&self) -> bool {
        self.root_volume().is_none() && self.image.sha256 != NO_HASH
    }

    /// What is known of the move by which it comes, while it may not run.
    pub fn arrival(&self) -> Option<&Arrival> {
        match &self.stand {
            Stand::Arriving(arrival) => Some(arrival),
            Stand::Here | Stand::Left(_) => None,
        }
    }

    /// The volume that it boots from, if it has no disk of its own.
    pub fn root_volume(&self) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.is_root)
    }
}

/// Contents of one guest: a directory of its config drive has room for so many.
pub const CONTENTS_MAX: usize = 16;

/// Where the guest finds the content with this number, below `openstack/` and with a slash before it.
pub fn content_path(number: usize) -> String {
    format!("/content/{number:04}")
}

/// Stands among the words for hardware if a guest has contents. A node of a release without them would leave them out, and a
/// guest does not start from a document that names what is not there; but every node refuses words that it does not know.
const HAS_CONTENTS: &str = "contents";
/// The same for volumes.
const HAS_VOLUMES: &str = "volumes";
/// The same for a guest that moves or has moved, or is rescued.
const HAS_CHANGED: &str = "changed";

impl From<&GuestSpec> for message::GuestSpec {
    fn from(spec: &GuestSpec) -> message::GuestSpec {
        let mut hardware = spec.hardware.clone();
        let is_plain = spec.stand == Stand::Here && spec.rescue.is_none() && !spec.is_flat;
        let lacked =
            [(HAS_CONTENTS, spec.contents.is_empty()), (HAS_VOLUMES, spec.volumes.is_empty()), (HAS_CHANGED, is_plain)];
        let present = lacked.into_iter().filter(|(_, is_empty)| !is_empty);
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
            seat: spec.seat,
            stand: (&spec.stand).into(),
            rescue: spec.rescue.as_ref().map(Into::into),
            is_flat: spec.is_flat,
        }
    }
}

impl TryFrom<message::GuestSpec> for GuestSpec {
    type Error = Unreadable;
    fn try_from(mut spec: message::GuestSpec) -> Result<GuestSpec> {
        spec.hardware.retain(|name, _| ![HAS_CONTENTS, HAS_VOLUMES, HAS_CHANGED].contains(&name.as_str()));
        if spec.contents.len() > CONTENTS_MAX {
            return Err(unreadable(format!("{} contents of one guest", spec.contents.len())));
        }
        Ok(GuestSpec {
            id: GuestId::from_uuid(id(&spec.id)?),
            name: spec.name,
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            disk_gib: spec.disk_gib,
            image: spec.image.ok_or_else(|| unreadable("a guest without an image"))?.try_into()?,
            nics: all(spec.nics)?,
            meta_data: spec.meta_data,
            network_data: spec.network_data,
            user_data: spec.user_data.into(),
            config_drive: spec.config_drive,
            hardware: spec.hardware,
            contents: spec.contents.into_iter().map(Into::into).collect(),
            volumes: all(spec.volumes)?,
            seat: spec.seat,
            stand: spec.stand.map(TryInto::try_into).transpose()?.unwrap_or_default(),
            rescue: spec.rescue.map(TryInto::try_into).transpose()?,
            is_flat: spec.is_flat,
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
        }
    }
}

impl TryFrom<message::ImageFormat> for ImageFormat {
    type Error = Unreadable;
    fn try_from(format: message::ImageFormat) -> Result<ImageFormat> {
        Ok(match format {
            message::ImageFormat::Raw => ImageFormat::Raw,
            message::ImageFormat::Qcow2 => ImageFormat::Qcow2,
            message::ImageFormat::Vmdk => ImageFormat::Vmdk,
            message::ImageFormat::Vhd => ImageFormat::Vhd,
            message::ImageFormat::Vhdx => ImageFormat::Vhdx,
            message::ImageFormat::Vdi => ImageFormat::Vdi,
            message::ImageFormat::Iso => ImageFormat::Iso,
            message::ImageFormat::Unspecified => return Err(unreadable("an image of a format that is not told")),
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
    type Error = Unreadable;
    fn try_from(image: message::ImageRef) -> Result<ImageRef> {
        let format = image.format().try_into()?;
        // The hash becomes a file name in the cache.
        if image.sha256.len() != 64 || !image.sha256.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(unreadable("an image without a SHA-256"));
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
    type Error = Unreadable;
    fn try_from(nic: message::Nic) -> Result<Nic> {
        Ok(Nic {
            port: PortId::from_uuid(id(&nic.port)?),
            network: NetworkId::from_uuid(id(&nic.network)?),
            mac: nic.mac,
            mtu: small(nic.mtu)?,
        })
    }
}
