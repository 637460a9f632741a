//! The description of a server that is imported.

use std::collections::BTreeMap;
use std::fmt;

use auth::{Caller, ProjectId, UserId};
use networks::PortId;
use node_spec::hardware::Bus;
use volumes::{AttachmentId, VolumeId};
use world::Wall;

use crate::boot::request::NewServer;
use crate::flavor::Flavor;
use crate::server::{NovaIdentity, Server, ServerId};

/// The state in which an activation leaves a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportedPower {
    /// Its guest runs.
    Running,
    /// It has a node, and its guest has never run there.
    Off,
    /// It has no node.
    Shelved,
}

/// The location of a root disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootDisk {
    /// The root attachment is a boot volume.
    Volume,
    /// The root attachment is a hidden volume in a pool.
    Pool,
    /// It is local, and arrives as the server's [`images::disk_copy`] before the activation.
    Copy,
}

/// A NIC, whose port exists and is free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedNic {
    /// The port.
    pub port: PortId,
    /// The device tag.
    pub tag: Option<String>,
    /// Whether the port is deleted with the server.
    pub is_created_for_server: bool,
}

/// The attachment of a volume that exists and is free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedAttachment {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment's id, if it had one.
    pub id: Option<AttachmentId>,
    /// The time of the attachment, if that is known.
    pub since: Option<Wall>,
    /// The device name, such as `/dev/vdb`.
    pub device: String,
    /// The bus.
    pub bus: Bus,
    /// The device tag.
    pub tag: Option<String>,
    /// Whether the server boots from the volume.
    pub is_root: bool,
    /// Whether the guest has it as a CD-ROM.
    pub is_cdrom: bool,
    /// Whether the volume is deleted with the server.
    pub delete_on_termination: bool,
}

/// A server with the attributes that a create request cannot give. Its user, flavor, image and key pair need not exist.
#[derive(Clone)]
pub struct ImportedServer {
    /// Its id.
    pub id: ServerId,
    /// Its project.
    pub project: ProjectId,
    /// Its creator.
    pub user: UserId,
    /// The create request, without NICs and volumes.
    pub new: NewServer,
    /// Its copy of its flavor.
    pub flavor: Flavor,
    /// The properties of the image that its root disk was created from.
    pub image_properties: BTreeMap<String, String>,
    /// The public key of its key pair; empty if that is unknown.
    pub public_key: String,
    /// The encrypted password that its guest has posted.
    pub password: String,
    /// The location of its root disk.
    pub root_disk: RootDisk,
    /// Whether its ephemeral and swap disks are among its volumes, so that it gets no empty ones.
    pub has_local_disks_as_volumes: bool,
    /// Its NICs, in the guest's order.
    pub nics: Vec<ImportedNic>,
    /// Its volumes, in the API's order.
    pub attachments: Vec<ImportedAttachment>,
    /// Its state after the activation.
    pub power: ImportedPower,
    /// Whether it is locked, and why.
    pub locked: Option<String>,
    /// Whether only an administrator can unlock it.
    pub locked_by_admin: bool,
    /// The time of its creation.
    pub created: Wall,
    /// The time of its first start.
    pub launched: Option<Wall>,
    /// The id of its create request.
    pub reservation: String,
    /// Its index among the servers of that request.
    pub launch_index: u32,
    /// Its guest's names, if Nova has run it.
    pub nova: Option<NovaIdentity>,
    /// Whether it is charged even to a project that is over its quota.
    pub may_exceed_quota: bool,
}

impl ImportedServer {
    /// Whether `server`, which has the same id, is the result of this import.
    pub fn is_stored_as(&self, server: &Server) -> bool {
        server.project == self.project && server.created == self.created
    }

    pub(super) fn to_caller(&self) -> Caller {
        Caller::without_token(self.user.clone(), self.project.clone(), &["admin", "member", "reader"])
    }
}

/// Omits user data and metadata.
impl fmt::Debug for ImportedServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ImportedServer({})", self.id)
    }
}
