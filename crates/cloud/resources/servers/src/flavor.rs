//! Flavors. A server embeds a copy of its flavor, so updating or deleting a flavor affects no server.

mod local_disk;

use std::collections::{BTreeMap, BTreeSet};

use auth::ProjectId;
use proto::compute::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy};

pub use local_disk::LocalDisk;
use store::fields::parsed;

/// A server size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flavor {
    /// Its id.
    pub id: String,
    /// Its name, unique.
    pub name: String,
    /// vCPUs.
    pub vcpus: u32,
    /// Memory in MiB.
    pub ram_mib: u64,
    /// Root disk in GiB; 0: as large as the image.
    pub disk_gib: u64,
    /// Ephemeral disk in GiB.
    pub ephemeral_gib: u64,
    /// Swap in MiB.
    pub swap_mib: u64,
    /// In a server's copy: the disks into which the ephemeral and swap space is divided.
    pub local_disks: Vec<LocalDisk>,
    /// RX/TX factor in thousandths.
    pub rxtx_milli: u32,
    /// Whether all projects may use it.
    pub public: bool,
    /// Whether it may not be used for new servers.
    pub disabled: bool,
    /// Its description.
    pub description: Option<String>,
    /// Extra specs.
    pub extra_specs: BTreeMap<String, String>,
    /// Projects that may use it if it is not public.
    pub access: BTreeSet<ProjectId>,
}

impl Flavor {
    /// A public flavor with default settings.
    pub fn plain(id: &str, name: &str, vcpus: u32, ram_mib: u64, disk_gib: u64) -> Flavor {
        Flavor {
            id: id.to_owned(),
            name: name.to_owned(),
            vcpus,
            ram_mib,
            disk_gib,
            rxtx_milli: 1000,
            public: true,
            ..Flavor::default()
        }
    }

    /// Whether `project` may use it.
    pub fn usable_by(&self, project: Option<&ProjectId>) -> bool {
        self.public || project.is_some_and(|project| self.access.contains(project))
    }
}

impl Record for Flavor {
    const TABLE: &'static str = "srv/flavor/";
    const ABOUT: About<Flavor> = About::<Self>::new("flavor", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(420), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Flavor;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn to_stored(&self) -> stored::Flavor {
        stored::Flavor {
            id: self.id.clone(),
            name: self.name.clone(),
            vcpus: self.vcpus,
            ram_mib: self.ram_mib,
            disk_gib: self.disk_gib,
            ephemeral_gib: self.ephemeral_gib,
            swap_mib: self.swap_mib,
            local_disks: self.local_disks.iter().map(LocalDisk::to_stored).collect(),
            rxtx_milli: self.rxtx_milli,
            public: self.public,
            disabled: self.disabled,
            description: self.description.clone(),
            extra_specs: self.extra_specs.clone(),
            access: self.access.iter().map(ToString::to_string).collect(),
        }
    }

    fn from_stored(stored: stored::Flavor) -> Result<Flavor, String> {
        Ok(Flavor {
            id: stored.id,
            name: stored.name,
            vcpus: stored.vcpus,
            ram_mib: stored.ram_mib,
            disk_gib: stored.disk_gib,
            ephemeral_gib: stored.ephemeral_gib,
            swap_mib: stored.swap_mib,
            local_disks: stored.local_disks.into_iter().map(LocalDisk::from_stored).collect::<Result<_, _>>()?,
            rxtx_milli: stored.rxtx_milli,
            public: stored.public,
            disabled: stored.disabled,
            description: stored.description,
            extra_specs: stored.extra_specs,
            access: stored.access.iter().map(|project| parsed(project)).collect::<Result<_, _>>()?,
        })
    }
}
