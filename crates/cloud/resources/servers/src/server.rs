//! A server's record.

pub mod hints;
mod imported;
pub mod outage;
mod state;
mod stored;

use std::collections::BTreeMap;

use auth::{ProjectId, UserId};
use images::{Image, ImageId};
use networks::{NetError, Port, PortId, PortRequest};
use node_spec::NO_HASH;
use node_spec::hardware::Properties;
use store::{DecodeError, Reader};
use world::Wall;

use crate::flavor::Flavor;
pub use hints::Hints;
pub use imported::{ImportStage, NovaIdentity};
pub use outage::{DesiredPower, Outage, OutageStage};
pub(crate) use state::GuestPower;
pub use state::{Fault, Loss, Stall, State, VmState};

world::uuid_id! {
    /// A server's id, which is also the id of its guest and of its claim's consumer.
    pub struct ServerId;
}

impl ServerId {
    /// The id of its guest on the node.
    pub fn guest(self) -> node_spec::GuestId {
        node_spec::GuestId::from_uuid(*self.as_uuid())
    }

    /// Its consumer id in placement.
    pub fn consumer(self) -> placement::ConsumerId {
        placement::ConsumerId::from_uuid(*self.as_uuid())
    }
}

impl From<node_spec::GuestId> for ServerId {
    fn from(guest: node_spec::GuestId) -> ServerId {
        ServerId::from_uuid(*guest.as_uuid())
    }
}

/// The task in progress on a server; Nova's `task_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// It is being scheduled and built.
    Spawning,
    /// It is being stopped.
    PoweringOff,
    /// It is being started.
    PoweringOn,
    /// It is being rebooted gracefully.
    Rebooting,
    /// It is being hard-rebooted.
    RebootingHard,
    /// It is being paused.
    Pausing,
    /// It is being unpaused.
    Unpausing,
    /// Its disk is being uploaded as an image.
    Snapshotting,
    /// It is being deleted.
    Deleting,
    /// It is being live-migrated.
    Migrating,
    /// It is being cold-migrated or resized.
    Resizing,
    /// A resize is being confirmed.
    Confirming,
    /// A resize is being reverted.
    Reverting,
    /// It is being rebuilt or evacuated.
    Rebuilding,
    /// It is being booted from a rescue image.
    Rescuing,
    /// It is being started from its own disk again.
    Unrescuing,
    /// Its memory is being saved to disk.
    Suspending,
    /// Its memory is being restored from disk.
    Resuming,
    /// It is being shelved.
    Shelving,
    /// Its ISO image is being ejected. Format 5.
    EjectingImage,
    /// It is being unshelved.
    Unshelving,
    /// It is being restored from the recycle bin, in the state [`State::Restoring`].
    Restoring,
}

impl Task {
    /// Those that change neither its host nor its disks.
    const PLAIN: [Task; 10] = [
        Task::EjectingImage,
        Task::Spawning,
        Task::PoweringOff,
        Task::PoweringOn,
        Task::Rebooting,
        Task::RebootingHard,
        Task::Pausing,
        Task::Unpausing,
        Task::Snapshotting,
        Task::Deleting,
    ];

    const CHANGING: [Task; 12] = [
        Task::Migrating,
        Task::Resizing,
        Task::Confirming,
        Task::Reverting,
        Task::Rebuilding,
        Task::Rescuing,
        Task::Unrescuing,
        Task::Suspending,
        Task::Resuming,
        Task::Shelving,
        Task::Unshelving,
        Task::Restoring,
    ];

    /// The name used in the API and in the store.
    pub const fn as_str(self) -> &'static str {
        match self {
            Task::Spawning => "spawning",
            Task::PoweringOff => "powering-off",
            Task::PoweringOn => "powering-on",
            Task::Rebooting => "rebooting",
            Task::RebootingHard => "rebooting_hard",
            Task::Pausing => "pausing",
            Task::Unpausing => "unpausing",
            Task::EjectingImage => "ejecting_image",
            Task::Snapshotting => "image_uploading",
            Task::Deleting => "deleting",
            Task::Migrating => "migrating",
            Task::Resizing => "resize_migrating",
            Task::Confirming => "resize_confirming",
            Task::Reverting => "resize_reverting",
            Task::Rebuilding => "rebuilding",
            Task::Rescuing => "rescuing",
            Task::Unrescuing => "unrescuing",
            Task::Suspending => "suspending",
            Task::Resuming => "resuming",
            Task::Shelving => "shelving",
            Task::Unshelving => "unshelving",
            Task::Restoring => "restoring",
        }
    }

    /// The task with this name.
    pub fn named(word: &str) -> Option<Task> {
        Task::PLAIN.into_iter().chain(Task::CHANGING).find(|task| task.as_str() == word)
    }
}

/// A NIC as requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nic {
    /// Its port: an existing one, or one to be created.
    pub port: PortRequest,
    /// The device tag by which the guest identifies the NIC.
    pub tag: Option<String>,
}

impl Nic {
    /// A NIC without a tag.
    pub fn plain(port: PortRequest) -> Nic {
        Nic { port, tag: None }
    }
}

/// The image content that a server was created from; later changes to the image do not affect it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The image's id, for the API.
    pub image: String,
    /// SHA-256, lower-case hexadecimal.
    pub sha256: String,
    /// The file's format.
    pub format: images::DiskFormat,
    /// Whether the disk is packed in it: compressed, or in an archive.
    pub packed: bool,
    /// Whether it is a streamed backup, whose hash is that of its manifest.
    pub is_streamed: bool,
    /// Size of the file in bytes.
    pub size_bytes: u64,
    /// Virtual size of the disk in bytes.
    pub virtual_bytes: u64,
    /// The traits that its host must have.
    pub traits: Vec<String>,
    /// The hardware that its image and flavor ask for ([`crate::hardware`]).
    pub hardware: Properties,
    /// Whether the server's disk has no backing image: it was migrated after its image was deleted.
    pub is_flat: bool,
    /// Whether the server's disk is a hidden volume in a pool.
    pub is_in_pool: bool,
}

impl Content {
    /// The same with the data of `image`; `None` if it has none.
    pub(crate) fn with_data_of(&self, image: &Image) -> Option<Content> {
        let (content, format) = (image.content()?, image.disk_format?);
        Some(Content {
            sha256: content.sha256.to_string(),
            format,
            packed: content.packed,
            is_streamed: images::packs::is_streamed(image),
            size_bytes: image.file_bytes()?,
            virtual_bytes: content.virtual_bytes,
            is_flat: false,
            ..self.clone()
        })
    }

    /// The content for rebuilding the disk; `None` if the image was deleted.
    pub fn for_rebuild(&self, reader: &Reader<'_>) -> Result<Option<Content>, DecodeError> {
        Ok(reader.get_by_text::<Image>(&self.image)?.and_then(|(image, _)| self.with_data_of(&image)))
    }

    /// The content of a server that boots from a volume, and has no disk of its own.
    pub(crate) fn of_volume() -> Content {
        Content {
            image: String::new(),
            sha256: NO_HASH.to_owned(),
            format: images::DiskFormat::Raw,
            packed: false,
            is_streamed: false,
            size_bytes: 0,
            virtual_bytes: 0,
            traits: Vec::new(),
            hardware: Properties::new(),
            is_flat: false,
            is_in_pool: false,
        }
    }
}

/// A server.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Its id.
    pub id: ServerId,
    /// The project that owns it.
    pub project: ProjectId,
    /// The user that created it.
    pub user: UserId,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Its state.
    pub state: State,
    /// The task in progress.
    pub task: Option<Task>,
    /// A copy of its flavor, taken when the server was created.
    pub flavor: Flavor,
    /// The image content that its disk was created from.
    pub content: Content,
    /// Name and public key of its key pair.
    pub key: Option<(String, String)>,
    /// Metadata that its owner set.
    pub metadata: BTreeMap<String, String>,
    /// Security groups as requested: (id, name).
    pub security_groups: Vec<(String, String)>,
    /// NICs as requested.
    pub nics: Vec<Nic>,
    /// The NICs' ports in the same order, set by the commit that completes the boot. Empty before that, and if an
    /// earlier release built the server: see [`crate::ports_of`].
    pub ports: Vec<PortId>,
    /// The node that it is on.
    pub node: Option<String>,
    /// The number of its last run.
    pub run: u64,
    /// The progress of its automatic restart, which spans several states.
    pub outage: Option<Box<Outage>>,
    /// The image that has its disk while it is shelved.
    pub shelved_image: Option<ImageId>,
    /// Whether it has user data (stored in a separate record).
    pub has_user_data: bool,
    /// Whether it has injected files (stored with the user data).
    pub has_files: bool,
    /// Whether it gets a config drive.
    pub config_drive: bool,
    /// The host name in the guest.
    pub host_name: String,
    /// The requested availability zone.
    pub zone: Option<String>,
    /// The requested host.
    pub requested_host: Option<String>,
    /// Its scheduler hints.
    pub hints: Hints,
    /// The device tag by which the guest identifies its disk.
    pub disk_tag: Option<String>,
    /// Its server group's id.
    pub group: Option<String>,
    /// Whether it is counted among the members of that group.
    pub counted_in_group: bool,
    /// When it was created.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
    /// When it first ran.
    pub launched: Option<Wall>,
    /// When it was deleted; set only in a tombstone ([`crate::DeletedServer`]).
    pub terminated: Option<Wall>,
    /// Its index among the servers of one request.
    pub launch_index: u32,
    /// The id shared by all servers of its create request.
    pub reservation: String,
    /// The id of the reservation that supplied its capacity, if any.
    pub capacity_reservation: Option<String>,
    /// Tags.
    pub tags: Vec<String>,
    /// Whether it is locked, and why.
    pub locked: Option<String>,
    /// Whether a user of another project locked it, in which case its owner cannot unlock it.
    pub locked_by_admin: bool,
    /// The access addresses set by the owner; nothing is derived from them.
    pub access: Access,
    /// Whether to grow the partition to fill the disk; only stored and shown.
    pub auto_disk_config: bool,
    /// The encrypted password that its guest has posted; empty if none.
    pub password: String,
    /// The stage of its import, until that is committed.
    pub import: Option<ImportStage>,
    /// Set if Nova has run its guest.
    pub nova: Option<Box<NovaIdentity>>,
    /// Its machine type, CPU model and device addresses, as its node has last reported them. Only drivers decode it.
    pub machine: String,
    /// Its last periods in the recycle bin, which are not usage.
    pub bin_periods: Vec<std::ops::Range<Wall>>,
}

/// The ports of a server in NIC order. They are read by id if the record lists them, which works before the view is
/// fully loaded; otherwise from the port index.
pub fn ports_of(reader: &Reader<'_>, server: &Server) -> Result<Vec<Port>, NetError> {
    let guest = server.id.guest();
    if server.ports.is_empty() && !server.nics.is_empty() {
        return Ok(networks::ports_of(reader, guest)?.into_iter().map(|(port, _)| port).collect());
    }
    let named = server.ports.iter().filter_map(|port| reader.get::<Port>(port).transpose());
    let named = named.map(|found| Ok(found?.0)).collect::<Result<Vec<_>, NetError>>()?;
    // A former port may belong to another server by now.
    Ok(named.into_iter().filter(|port| port.server() == Some(guest)).collect())
}

/// The access addresses that a server's owner sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// IPv4.
    pub v4: Option<std::net::Ipv4Addr>,
    /// IPv6.
    pub v6: Option<std::net::Ipv6Addr>,
}

impl Server {
    /// The status that the API shows, derived as Nova derives it.
    pub fn status(&self) -> &'static str {
        if self.terminated.is_some() {
            return "DELETED";
        }
        match (self.state.kind(), self.task) {
            (VmState::Active, Some(Task::Rebooting)) => "REBOOT",
            (VmState::Active | VmState::Stopped, Some(Task::RebootingHard)) => "HARD_REBOOT",
            (_, Some(Task::Migrating)) => "MIGRATING",
            (_, Some(Task::Resizing)) => "RESIZE",
            (_, Some(Task::Reverting)) => "REVERT_RESIZE",
            (_, Some(Task::Rebuilding)) => "REBUILD",
            (_, Some(Task::Restoring)) => "BUILD",
            (VmState::Shelved, _) | (_, Some(Task::Unshelving)) => "SHELVED_OFFLOADED",
            (VmState::Resized, _) => "VERIFY_RESIZE",
            (VmState::Rescued, _) => "RESCUE",
            (VmState::Suspended, _) => "SUSPENDED",
            (VmState::Building, _) => "BUILD",
            (VmState::Active, _) => "ACTIVE",
            (VmState::Stopped, _) => "SHUTOFF",
            (VmState::Paused, _) => "PAUSED",
            (VmState::Error, _) => "ERROR",
        }
    }

    /// Whether a migration or another change such as a rebuild is in progress, or a resize may still be reverted.
    pub fn is_changing(&self) -> bool {
        self.state.kind() == VmState::Resized || self.task.is_some_and(|task| Task::CHANGING.contains(&task))
    }

    /// Whether only the importer may act on it, because another cloud may use its disks and addresses.
    pub fn is_in_handover(&self) -> bool {
        self.import.is_some_and(|stage| stage != ImportStage::Reversible)
    }

    /// The same server with another flavor.
    pub fn with_flavor(&self, flavor: &Flavor) -> Server {
        // The flavor's extra specs were validated when the request was accepted.
        let hardware = crate::hardware::stored(&self.content.hardware, &flavor.extra_specs);
        let content =
            Content { hardware: hardware.unwrap_or_else(|_| self.content.hardware.clone()), ..self.content.clone() };
        Server { flavor: flavor.clone(), content, ..self.clone() }
    }

    /// The same server without its requested host and its hints, which may name servers that are deleted by now.
    pub fn without_first_placement(&self) -> Server {
        Server { hints: Hints::default(), requested_host: None, ..self.clone() }
    }

    /// Whether it has no disk of its own.
    pub fn boots_from_volume(&self) -> bool {
        self.content.sha256 == NO_HASH
    }

    /// Whether its root disk is on its host, and not a volume or in a pool.
    pub fn has_local_root(&self) -> bool {
        !self.boots_from_volume() && !self.content.is_in_pool
    }

    /// Nova's `vm_state`.
    pub fn vm_state(&self) -> &'static str {
        match self.state.kind() {
            _ if self.terminated.is_some() => "deleted",
            _ if self.task == Some(Task::Restoring) => "building",
            VmState::Building => "building",
            VmState::Active => "active",
            VmState::Stopped => "stopped",
            VmState::Paused => "paused",
            VmState::Error => "error",
            VmState::Resized => "resized",
            VmState::Rescued => "rescued",
            VmState::Suspended => "suspended",
            VmState::Shelved => "shelved_offloaded",
        }
    }

    /// Why it is stalled although it should be running.
    pub fn stall(&self) -> Option<&Stall> {
        self.state.last_stall().filter(|stall| stall.run == self.run && self.state.kind() == VmState::Active)
    }

    /// Its outage, if that is in `stage`.
    pub fn outage_in(&self, stage: OutageStage) -> Option<&Outage> {
        self.outage.as_deref().filter(|outage| outage.stage == stage)
    }

    /// Whether its host lacks its guest or its root disk.
    pub fn is_lost(&self) -> bool {
        self.state.loss().is_some()
    }

    /// Whether its guest is off without its tenant's request.
    pub fn is_down(&self) -> bool {
        self.state.is_off() && self.outage_in(OutageStage::Down).is_some()
    }

    /// The power state that its tenant has asked for.
    pub fn desired_power(&self) -> DesiredPower {
        if let Some(outage) = self.outage_in(OutageStage::Down) {
            return outage.desired;
        }
        match &self.state {
            State::Lost(loss) => loss.desired,
            State::Building | State::Active(_) => DesiredPower::Running,
            State::Resized { is_off: false } | State::Rescued { is_off: false, .. } => DesiredPower::Running,
            State::Paused(_) => DesiredPower::Paused,
            State::Stopped | State::Resized { .. } | State::Rescued { .. } | State::Suspended => DesiredPower::Off,
            State::Shelved | State::Restoring { .. } | State::Error(_) => DesiredPower::Off,
        }
    }

    /// Whether its tenant wants it to run.
    pub fn should_run(&self) -> bool {
        self.desired_power() == DesiredPower::Running
    }

    /// Nova's `power_state`.
    pub fn power_state(&self) -> u8 {
        match self.state.kind() {
            _ if self.terminated.is_some() => 0,
            VmState::Active if self.stall().is_some() => 3,
            VmState::Active => 1,
            VmState::Paused => 3,
            VmState::Resized | VmState::Rescued if !self.state.is_off() => 1,
            VmState::Stopped | VmState::Resized | VmState::Rescued | VmState::Shelved => 4,
            VmState::Suspended => 7,
            VmState::Building | VmState::Error => 0,
        }
    }

    /// Its quota charges, except for ports: (resource, amount).
    pub fn charges(&self) -> [(&'static str, u64); 3] {
        [("instances", 1), ("cores", u64::from(self.flavor.vcpus)), ("ram", self.flavor.ram_mib)]
    }

    /// Whether it is still waiting to be placed on a host.
    pub fn awaits_placement(&self) -> bool {
        self.state.kind() == VmState::Building && self.node.is_none() && self.task != Some(Task::Deleting)
    }

    /// The tag of the NIC of `port`; `at` is the port's index among the server's current ports.
    pub fn tag_of(&self, at: usize, port: &Port) -> Option<&str> {
        let named = || self.ports.iter().position(|id| *id == port.id);
        let nic = if self.ports.is_empty() { Some(at) } else { named() };
        self.nics.get(nic?)?.tag.as_deref()
    }

    /// The server group that counts it among its members.
    pub fn counting_group(&self) -> Option<&str> {
        self.group.as_deref().filter(|_| self.counted_in_group)
    }

    /// How many ports are created for it. Their quota is charged by the commit that accepts the server, before they
    /// exist.
    pub fn created_ports(&self) -> u64 {
        self.nics.iter().filter(|nic| matches!(nic.port, PortRequest::Network { .. })).count() as u64
    }
}
