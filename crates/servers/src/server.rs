//! A server: what is kept of it, and where it stands.

pub mod hints;
mod stored;

use std::collections::BTreeMap;

use identity::{ProjectId, UserId};
use images::{Image, ImageId};
use networks::{NetError, Port, PortId, PortRequest};
use node_spec::NO_HASH;
use node_spec::hardware::Words;
use store::{DecodeError, Reader};
use world::Wall;

use crate::flavor::Flavor;
pub use hints::Hints;

ids::uuid_id! {
    /// A server; the same bits name its guest and its claim.
    pub struct ServerId;
}

impl ServerId {
    /// The same thing, as its node sees it.
    pub fn guest(self) -> node_spec::GuestId {
        node_spec::GuestId::from_uuid(*self.as_uuid())
    }

    /// The same thing, as placement sees it.
    pub fn consumer(self) -> placement::ConsumerId {
        placement::ConsumerId::from_uuid(*self.as_uuid())
    }
}

/// Where a server stands; Nova's `vm_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmState {
    /// Being built.
    Building,
    /// Runs.
    Active,
    /// Does not run.
    Stopped,
    /// Is held.
    Paused,
    /// Could not be built, or has failed.
    Error,
    /// Has another size or host, which its owner confirms or reverts.
    Resized,
    /// Started from another image, with its own disk beside that.
    Rescued,
    /// Its memory is on its host's disk.
    Suspended,
    /// Is on no host; its disk is kept as an image.
    Shelved,
}

impl VmState {
    /// Those in which a server has a guest.
    pub const ON_A_HOST: [VmState; 7] = [
        VmState::Active,
        VmState::Stopped,
        VmState::Paused,
        VmState::Error,
        VmState::Resized,
        VmState::Rescued,
        VmState::Suspended,
    ];

    /// Whether the first releases know it.
    pub const fn is_plain(self) -> bool {
        match self {
            VmState::Building | VmState::Active | VmState::Stopped | VmState::Paused | VmState::Error => true,
            VmState::Resized | VmState::Rescued | VmState::Suspended | VmState::Shelved => false,
        }
    }
}

/// What is being done to a server; Nova's `task_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// A host is being looked for and the guest built.
    Spawning,
    /// It is being stopped.
    PoweringOff,
    /// It is being started.
    PoweringOn,
    /// It is being restarted, its system asked first.
    Rebooting,
    /// It is being restarted without asking.
    RebootingHard,
    /// It is being held.
    Pausing,
    /// It is being released.
    Unpausing,
    /// Its disk is being uploaded as an image.
    Snapshotting,
    /// It is being deleted.
    Deleting,
    /// It moves while it runs.
    Migrating,
    /// It moves while it does not, or gets another size.
    Resizing,
    /// That is being confirmed.
    Confirming,
    /// That is being reverted.
    Reverting,
    /// It begins anew, here or on another host.
    Rebuilding,
    /// It is being started from another image.
    Rescuing,
    /// It is being started from its own disk again.
    Unrescuing,
    /// Its memory is being written.
    Suspending,
    /// It is being read.
    Resuming,
    /// It is leaving its host.
    Shelving,
    /// It is getting one again.
    Unshelving,
}

impl Task {
    /// Those that the first releases know.
    const PLAIN: [Task; 9] = [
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

    const CHANGING: [Task; 11] = [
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
    ];

    /// The word that the API uses and the store keeps.
    pub const fn as_str(self) -> &'static str {
        match self {
            Task::Spawning => "spawning",
            Task::PoweringOff => "powering-off",
            Task::PoweringOn => "powering-on",
            Task::Rebooting => "rebooting",
            Task::RebootingHard => "rebooting_hard",
            Task::Pausing => "pausing",
            Task::Unpausing => "unpausing",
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
        }
    }

    /// The task with this word.
    pub fn named(word: &str) -> Option<Task> {
        Task::PLAIN.into_iter().chain(Task::CHANGING).find(|task| task.as_str() == word)
    }
}

/// Why a server is in error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// As an HTTP status.
    pub code: u16,
    /// What happened.
    pub message: String,
    /// When.
    pub at: Wall,
}

/// A server that its node holds without having been asked to: the node's disk is full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// In which of its runs; said of an earlier one it means nothing.
    pub run: u64,
    /// Why, for people.
    pub reason: String,
}

/// A network card as requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// The port behind it: one that exists, or one to be made.
    pub port: PortRequest,
    /// By which the guest finds it.
    pub tag: Option<String>,
}

impl Card {
    /// One without a tag.
    pub fn plain(port: PortRequest) -> Card {
        Card { port, tag: None }
    }
}

/// An image's content, as the server starts from it: later changes of the image do not matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The image's id, for the API.
    pub image: String,
    /// SHA-256, lower-case hexadecimal.
    pub sha256: String,
    /// What the file is.
    pub format: images::DiskFormat,
    /// Whether the disk is packed in it: compressed, or in an archive.
    pub packed: bool,
    /// Bytes of the file.
    pub size_bytes: u64,
    /// Bytes of the disk.
    pub virtual_bytes: u64,
    /// What its host must be able to do.
    pub traits: Vec<String>,
    /// The hardware that its image and flavor ask for ([`crate::hardware`]).
    pub hardware: Words,
    /// Whether the server's disk stands alone: it has moved since its image has gone.
    pub is_flat: bool,
}

impl Content {
    /// The same with the data that `image` has; nothing if it has none.
    pub(crate) fn with_data_of(&self, image: &Image) -> Option<Content> {
        let (content, format) = (image.content()?, image.disk_format?);
        Some(Content {
            sha256: content.sha256.to_string(),
            format,
            packed: content.packed,
            size_bytes: content.size_bytes,
            virtual_bytes: content.virtual_bytes,
            is_flat: false,
            ..self.clone()
        })
    }

    /// What a disk would start from that begins anew; nothing if the image is gone.
    pub(crate) fn anew(&self, reader: &Reader<'_>) -> Result<Option<Content>, DecodeError> {
        Ok(reader.get::<Image>(&self.image)?.and_then(|(image, _)| self.with_data_of(&image)))
    }

    /// Of a server that boots from a volume: it has no disk of its own.
    pub(crate) fn of_volume() -> Content {
        Content {
            image: String::new(),
            sha256: NO_HASH.to_owned(),
            format: images::DiskFormat::Raw,
            packed: false,
            size_bytes: 0,
            virtual_bytes: 0,
            traits: Vec::new(),
            hardware: Words::new(),
            is_flat: false,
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
    /// Who made it.
    pub user: UserId,
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Where it stands.
    pub state: VmState,
    /// What is being done to it.
    pub task: Option<Task>,
    /// Its size, as it was when the server was made.
    pub flavor: Flavor,
    /// What its disk started from.
    pub content: Content,
    /// Name and public key of its key pair.
    pub key: Option<(String, String)>,
    /// Metadata that its owner set.
    pub metadata: BTreeMap<String, String>,
    /// Security groups as requested: (id, name).
    pub security_groups: Vec<(String, String)>,
    /// Network cards as requested.
    pub cards: Vec<Card>,
    /// The ports behind them, in their order, from the commit on that hands over what was built. (None before, and none
    /// where an earlier release built it: see [`crate::ports_of`].)
    pub ports: Vec<PortId>,
    /// The node that it is on.
    pub node: Option<String>,
    /// The number of its last run.
    pub run: u64,
    /// Why its node holds it without having been asked to.
    pub stalled: Option<Stall>,
    /// Whether its guest does not run, while it is resized or rescued: those states do not say it.
    pub is_off: bool,
    /// What it starts from while it is rescued.
    pub rescue: Option<Content>,
    /// The image that has its disk while it is shelved.
    pub shelf: Option<ImageId>,
    /// Whether it has user data (kept beside it).
    pub has_user_data: bool,
    /// Whether it has files that were given for it (kept beside it, too).
    pub has_files: bool,
    /// Whether it gets a config drive.
    pub config_drive: bool,
    /// The host name in the guest.
    pub host_name: String,
    /// The availability zone that was asked for.
    pub zone: Option<String>,
    /// The host that was asked for.
    pub wanted_host: Option<String>,
    /// What else was said of its host.
    pub hints: Hints,
    /// By which its guest finds its disk.
    pub disk_tag: Option<String>,
    /// Its server group's id.
    pub group: Option<String>,
    /// Whether it is counted among the members of that group.
    pub counted_in_group: bool,
    /// Why it is in error.
    pub fault: Option<Fault>,
    /// When it was made.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
    /// When it first ran.
    pub launched: Option<Wall>,
    /// When it was deleted: only what is remembered of a deleted server has it ([`crate::DeletedServer`]).
    pub terminated: Option<Wall>,
    /// Its place among servers made by one request.
    pub launch_index: u32,
    /// The request that made it and others.
    pub reservation: String,
    /// The id of the reservation that its capacity was held by before it came, if one was.
    pub held_before: Option<String>,
    /// Tags.
    pub tags: Vec<String>,
    /// Whether it is locked, and why.
    pub locked: Option<String>,
    /// Whether somebody of another project has locked it: then its owner cannot unlock it.
    pub locked_by_admin: bool,
    /// The addresses that its owner says it is reached by; nothing is derived from them.
    pub access: Access,
    /// Whether its owner wants the disk's partition to be grown to the disk; kept and shown.
    pub auto_disk_config: bool,
    /// The password that its guest has posted, encrypted; empty: none.
    pub password: String,
}

/// The ports of a server, in the order of its cards: by their ids where the server names them, which a view can do that is
/// not loaded yet; else as the index of ports has them.
pub fn ports_of(reader: &Reader<'_>, server: &Server) -> Result<Vec<Port>, NetError> {
    let guest = server.id.guest();
    if server.ports.is_empty() && !server.cards.is_empty() {
        return Ok(networks::ports_of(reader, guest)?.into_iter().map(|(port, _)| port).collect());
    }
    let named = server.ports.iter().filter_map(|port| reader.get::<Port>(port).transpose());
    let named = named.map(|found| Ok(found?.0)).collect::<Result<Vec<_>, NetError>>()?;
    // One that it had may be somebody else's by now.
    Ok(named.into_iter().filter(|port| port.server() == Some(guest)).collect())
}

/// Addresses that a server's owner says it is reached by.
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
        match (self.state, self.task) {
            (VmState::Active, Some(Task::Rebooting)) => "REBOOT",
            (VmState::Active | VmState::Stopped, Some(Task::RebootingHard)) => "HARD_REBOOT",
            (_, Some(Task::Migrating)) => "MIGRATING",
            (_, Some(Task::Resizing)) => "RESIZE",
            (_, Some(Task::Reverting)) => "REVERT_RESIZE",
            (_, Some(Task::Rebuilding)) => "REBUILD",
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

    /// Whether it is moving or becoming another, or may soon move back.
    pub fn is_changing(&self) -> bool {
        self.state == VmState::Resized || self.task.is_some_and(|task| Task::CHANGING.contains(&task))
    }

    /// The same with another size.
    pub(crate) fn sized(&self, flavor: &Flavor) -> Server {
        // What the flavor asks for was checked when it was accepted.
        let hardware = crate::hardware::of(&self.content.hardware, &flavor.extra_specs);
        let content =
            Content { hardware: hardware.unwrap_or_else(|_| self.content.hardware.clone()), ..self.content.clone() };
        Server { flavor: flavor.clone(), content, ..self.clone() }
    }

    /// Whether it has no disk of its own.
    pub fn boots_from_volume(&self) -> bool {
        self.content.sha256 == NO_HASH
    }

    /// Nova's `vm_state`.
    pub fn vm_state(&self) -> &'static str {
        match self.state {
            _ if self.terminated.is_some() => "deleted",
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

    /// Why it stands still although it is to run.
    pub fn stall(&self) -> Option<&str> {
        let stalled = self.stalled.as_ref().filter(|stalled| stalled.run == self.run && self.state == VmState::Active);
        stalled.map(|stalled| &*stalled.reason)
    }

    /// Nova's `power_state`.
    pub fn power_state(&self) -> u8 {
        match self.state {
            _ if self.terminated.is_some() => 0,
            VmState::Active if self.stall().is_some() => 3,
            VmState::Active => 1,
            VmState::Paused => 3,
            VmState::Resized | VmState::Rescued if !self.is_off => 1,
            VmState::Stopped | VmState::Resized | VmState::Rescued | VmState::Shelved => 4,
            VmState::Suspended => 7,
            VmState::Building | VmState::Error => 0,
        }
    }

    /// What its project is charged for it, ports aside: (resource, amount).
    pub fn charges(&self) -> [(&'static str, u64); 3] {
        [("instances", 1), ("cores", u64::from(self.flavor.vcpus)), ("ram", self.flavor.ram_mib)]
    }

    /// Whether it has no host yet and will have one, if all goes well.
    pub fn is_coming(&self) -> bool {
        self.state == VmState::Building && self.node.is_none() && self.task != Some(Task::Deleting)
    }

    /// The tag of the card that `port` is behind; `at`: its place among the ports that the server has now.
    pub fn tag_of(&self, at: usize, port: &Port) -> Option<&str> {
        let named = || self.ports.iter().position(|id| *id == port.id);
        let card = if self.ports.is_empty() { Some(at) } else { named() };
        self.cards.get(card?)?.tag.as_deref()
    }

    /// The server group that counts it among its members.
    pub fn counting_group(&self) -> Option<&str> {
        self.group.as_deref().filter(|_| self.counted_in_group)
    }

    /// How many ports are made for it. Their quota is charged from the commit that accepts it, before they are there.
    pub fn made_ports(&self) -> u64 {
        self.cards.iter().filter(|card| matches!(card.port, PortRequest::Network { .. })).count() as u64
    }
}
