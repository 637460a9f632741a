//! The billable size of a stored record: the one definition for changes and inventories.

use audit_log::{Resource, Usage};
use balancers::Balancer;
use bytes::Bytes;
use identity::record::Project;
use images::Image;
use networks::FloatingIp;
use prost::Message;
use proto::compute::state::v1::VmState;
use servers::Server;
use store::{Key, Reader, Record};
use volumes::{ResourceKind, VolumeRecord, VolumeTypeId};

const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;

/// The type of a billable resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResourceType {
    FloatingIp,
    Image,
    Balancer,
    Server,
    Volume,
    Snapshot,
    Backup,
}

impl ResourceType {
    /// One type for each table with billable records, in key order.
    pub(crate) const TABLES: [ResourceType; 5] = [
        ResourceType::FloatingIp,
        ResourceType::Image,
        ResourceType::Balancer,
        ResourceType::Server,
        ResourceType::Volume,
    ];

    /// Its name in the log.
    fn name(self) -> &'static str {
        match self {
            ResourceType::FloatingIp => "floating IP",
            ResourceType::Image => "image",
            ResourceType::Balancer => "load balancer",
            ResourceType::Server => "server",
            ResourceType::Volume => "volume",
            ResourceType::Snapshot => "snapshot",
            ResourceType::Backup => "backup",
        }
    }

    pub(crate) fn named(name: &str) -> Option<ResourceType> {
        let mut all = ResourceType::TABLES.into_iter().chain([ResourceType::Snapshot, ResourceType::Backup]);
        all.find(|it| it.name() == name)
    }

    /// The key prefix of its records.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            ResourceType::FloatingIp => FloatingIp::TABLE,
            ResourceType::Image => Image::TABLE,
            ResourceType::Balancer => Balancer::TABLE,
            ResourceType::Server => Server::TABLE,
            ResourceType::Volume | ResourceType::Snapshot | ResourceType::Backup => VolumeRecord::TABLE,
        }
    }

    /// The type among [`ResourceType::TABLES`] that shares its table, and so its ids.
    pub(crate) fn table(self) -> ResourceType {
        if matches!(self, ResourceType::Snapshot | ResourceType::Backup) { ResourceType::Volume } else { self }
    }

    /// The table of `key`, if it has billable records.
    pub(crate) fn table_of(key: &Key) -> Option<ResourceType> {
        ResourceType::TABLES.into_iter().find(|table| key.as_bytes().starts_with(table.prefix().as_bytes()))
    }

    /// The resource of this type that is stored under `key`.
    pub(crate) fn resource(self, key: &Key, project_id: String) -> Resource {
        let id = key.to_text().strip_prefix(self.prefix()).unwrap_or_default().to_owned();
        Resource { r#type: self.name().to_owned(), id, project_id, ..Resource::default() }
    }
}

/// Whether the table with this prefix has billable records.
pub fn is_billed(prefix: &str) -> bool {
    ResourceType::TABLES.iter().any(|table| table.prefix() == prefix)
}

/// The price class of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Class {
    None,
    Flavor(Bytes),
    VolumeType(Option<VolumeTypeId>),
}

/// Everything about a resource that affects its bill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    resource_type: ResourceType,
    project: Bytes,
    vcpus: u64,
    memory_mib: u64,
    bytes: u64,
    class: Class,
}

impl Size {
    /// The size of a record in `table`; `None` if it is not billable.
    pub(crate) fn of(table: ResourceType, value: &Bytes) -> Option<Size> {
        let storage = |resource_type, project: &str, bytes, class| {
            let project = Bytes::copy_from_slice(project.as_bytes());
            Size { resource_type, project, vcpus: 0, memory_mib: 0, bytes, class }
        };
        match table {
            ResourceType::Server => server_size(value),
            ResourceType::Balancer => {
                Some(storage(table, Balancer::decode(value).ok()?.project.as_str(), 0, Class::None))
            }
            ResourceType::FloatingIp => {
                Some(storage(table, FloatingIp::decode(value).ok()?.standard.project.as_str(), 0, Class::None))
            }
            ResourceType::Image => {
                // A retained image has the data of a backup or a volume, which is billed itself.
                let image = Image::decode(value).ok().filter(|image| !images::needed::is_retained(image))?;
                Some(storage(table, image.owner.as_str(), image.file_bytes()?, Class::None))
            }
            ResourceType::Volume | ResourceType::Snapshot | ResourceType::Backup => {
                let volume = VolumeRecord::decode(value).ok().filter(|volume| !volume.is_failed_copy)?;
                if volume.is_server_disk() {
                    // It is billed with its server, or with the image of its server backup.
                    return None;
                }
                let (resource_type, class) = match volume.resource_kind() {
                    ResourceKind::Volumes => (ResourceType::Volume, Class::VolumeType(volume.volume_type)),
                    ResourceKind::Snapshots => (ResourceType::Snapshot, Class::VolumeType(volume.volume_type)),
                    ResourceKind::Backups => (ResourceType::Backup, Class::None),
                };
                Some(storage(resource_type, volume.project.as_str(), volume.gib.saturating_mul(GIB), class))
            }
        }
    }

    pub(crate) fn resource_type(&self) -> ResourceType {
        self.resource_type
    }

    pub(crate) fn project(&self) -> String {
        String::from_utf8_lossy(&self.project).into_owned()
    }

    /// Its form in the log, with the names of its project and class, which may not outlive it.
    pub(crate) fn to_usage(&self, reader: &Reader<'_>, key: &Key) -> Usage {
        let project = self.project();
        let project_name =
            reader.shared_by_text::<Project>(&project).ok().flatten().map(|(project, _)| project.name.clone());
        let class = match &self.class {
            Class::None => String::new(),
            Class::Flavor(name) => String::from_utf8_lossy(name).into_owned(),
            Class::VolumeType(id) => volumes::volume_type::of(reader, *id).map(|it| it.name).unwrap_or_default(),
        };
        Usage {
            resource: Some(self.resource_type.resource(key, project)),
            vcpus: self.vcpus,
            memory_mib: self.memory_mib,
            bytes: self.bytes,
            class,
            project_name: project_name.unwrap_or_default(),
            ..Usage::default()
        }
    }
}

/// The billed fields of the stored message `Server`. Most commits of a busy cell write a server, and decoding only
/// these allocates nothing.
#[derive(Clone, PartialEq, Message)]
struct ServerFields {
    #[prost(bytes = "bytes", tag = "2")]
    project: Bytes,
    #[prost(int32, tag = "6")]
    state: i32,
    #[prost(message, optional, tag = "8")]
    flavor: Option<FlavorFields>,
    #[prost(message, optional, tag = "10")]
    content: Option<ContentFields>,
    #[prost(uint64, tag = "28")]
    launched_us: u64,
}

#[derive(Clone, PartialEq, Message)]
struct FlavorFields {
    #[prost(bytes = "bytes", tag = "2")]
    name: Bytes,
    #[prost(uint32, tag = "3")]
    vcpus: u32,
    #[prost(uint64, tag = "4")]
    ram_mib: u64,
    #[prost(uint64, tag = "5")]
    disk_gib: u64,
    #[prost(uint64, tag = "6")]
    ephemeral_gib: u64,
    #[prost(uint64, tag = "7")]
    swap_mib: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ContentFields {
    #[prost(bytes = "bytes", tag = "1")]
    sha256: Bytes,
}

/// A server is billable while it has capacity on a host: from its acceptance on, unless it is shelved or its build has
/// failed.
fn server_size(value: &Bytes) -> Option<Size> {
    let (_version, message) = value.split_first()?;
    let server = ServerFields::decode(value.slice_ref(message)).ok()?;
    let has_failed = server.state == i32::from(VmState::Error) && server.launched_us == 0;
    if has_failed || server.state == i32::from(VmState::Shelved) {
        return None;
    }
    let flavor = server.flavor?;
    let boots_from_volume = server.content.is_some_and(|content| content.sha256 == node_spec::NO_HASH);
    let disk_gib = flavor.ephemeral_gib.saturating_add(if boots_from_volume { 0 } else { flavor.disk_gib });
    Some(Size {
        resource_type: ResourceType::Server,
        project: server.project,
        vcpus: flavor.vcpus.into(),
        memory_mib: flavor.ram_mib,
        bytes: disk_gib.saturating_mul(GIB).saturating_add(flavor.swap_mib.saturating_mul(MIB)),
        class: Class::Flavor(flavor.name),
    })
}
