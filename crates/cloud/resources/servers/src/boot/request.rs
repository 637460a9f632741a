//! A request for new servers, as submitted.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::local_disks::BlankDiskRequest;
use crate::server::{Access, Hints, Nic};
use crate::user_data::File;

/// The NICs of a new server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NicRequest {
    /// One NIC on the only network that the project may use, if there is one.
    Auto,
    /// No NICs.
    Nothing,
    /// The listed NICs.
    Nics(Vec<Nic>),
}

/// Options for the local disks of a new server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskRequest {
    /// The device tag by which the guest identifies the disk.
    pub tag: Option<String>,
    /// The disk bus, overriding the image's.
    pub bus: Option<String>,
    /// The size in GiB that the root disk must at least have.
    pub gib: Option<u64>,
    /// Whether the mapping describes the image as a CD-ROM, in which case `bus` is that of the CD-ROM.
    pub is_cdrom: bool,
    /// Its ephemeral and swap disks.
    pub blank: Vec<BlankDiskRequest>,
    /// The server snapshot or backup that has its own disks. The create request sets this from its image.
    pub copied_from: Option<images::ImageId>,
}

/// A volume requested for a new server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeRequest {
    /// The volume's source.
    pub source: VolumeSource,
    /// Whether the server boots from it.
    pub is_root: bool,
    /// Whether the guest has it as a CD-ROM.
    pub is_cdrom: bool,
    /// Its position in the boot order, from 0; `None`: a root volume is first, and any other is not tried.
    pub boot_index: Option<u16>,
    /// Whether it is deleted with the server.
    pub delete_on_termination: bool,
    /// The device tag by which the guest identifies the volume.
    pub tag: Option<String>,
    /// The device name that the API shows.
    pub device: Option<String>,
    /// The disk bus, overriding the server's default.
    pub bus: Option<String>,
}

/// The source of a new server's volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeSource {
    /// The volume with this id.
    Existing(String),
    /// A volume created with the server.
    New {
        /// The source image; `None` for an empty volume.
        image: Option<String>,
        /// Its size in GiB; for a CD-ROM, 0 means that of its image.
        gib: u64,
        /// The id or name of the volume type; `None` for the built-in type.
        volume_type: Option<String>,
    },
    /// A volume created with the server, from a backup.
    Backup {
        /// The backup's id.
        id: String,
        /// Size in GiB; at least the backup's.
        gib: Option<u64>,
        /// The id or name of the volume type; `None` for the built-in type.
        volume_type: Option<String>,
    },
    /// A volume created with the server, from a snapshot.
    Snapshot {
        /// The snapshot's id.
        id: String,
        /// Size in GiB; defaults to the snapshot's.
        gib: Option<u64>,
        /// The id or name of the volume type; defaults to the snapshot's.
        volume_type: Option<String>,
    },
}

/// A request for new servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewServer {
    /// Name; with several servers, each gets a suffix `-1`, `-2`, …
    pub name: String,
    /// Description.
    pub description: Option<String>,
    /// The flavor's id; empty: that of the server backup.
    pub flavor: String,
    /// The image's id; ignored if the server boots from a volume.
    pub image: String,
    /// Options for the disk created from the image.
    pub disk: DiskRequest,
    /// Its volumes.
    pub volumes: Vec<VolumeRequest>,
    /// The name of the caller's key pair.
    pub key_name: Option<String>,
    /// NICs.
    pub nics: NicRequest,
    /// Names or ids of security groups; empty: the default one.
    pub security_groups: Vec<String>,
    /// User data, decoded.
    pub user_data: Bytes,
    /// Files for the guest.
    pub files: Vec<File>,
    /// The administrator password for guests with a config drive; empty for none.
    pub admin_password: String,
    /// Metadata.
    pub metadata: BTreeMap<String, String>,
    /// Config drive.
    pub config_drive: bool,
    /// Availability zone.
    pub zone: Option<String>,
    /// Host, for administrators.
    pub host: Option<String>,
    /// Host name in the guest; derived from the name if not given.
    pub host_name: Option<String>,
    /// The server group's id.
    pub group: Option<String>,
    /// Scheduler hints.
    pub hints: Hints,
    /// The reservation that supplies its capacity.
    pub reservation: Option<String>,
    /// Tags.
    pub tags: Vec<String>,
    /// The access addresses set by the owner.
    pub access: Access,
    /// Whether to grow the partition to fill the disk.
    pub auto_disk_config: bool,
    /// Minimum number of servers.
    pub min_count: u32,
    /// Maximum number of servers.
    pub max_count: u32,
}
