//! The kinds of resources that a project owns. Lists, purges and the rollback of a takeover derive from [`KINDS`].
//!
//! A table declares its owner and its quota in `Record::ABOUT`. The crate `records` does not compile while a table that
//! projects own is missing here.

mod delete;
mod list;

use auth::ProjectId;
use balancers::Balancer;
use images::Image;
use key_manager::{Container, EncryptedPayload, Secret};
use networks::keys::{self, FloatingTerm, PortTerm};
use networks::{
    AddressGroup, AddressScope, FloatingIp, Network, Policy, Port, QosPolicy, Router, SecurityGroup, Subnet,
    SubnetPool, Trunk,
};
use recycle_bin::EntryKind;
use servers::{Server, ServerGroup, UserData};
use store::{Reader, Record};
use volumes::{ResourceKind as VolumeKind, VolumeRecord};

use crate::error::ImportError;
use crate::key::{ItemKind, Key};

pub use delete::{PendingRequest, Target};
pub use list::{Listing, Resource};

/// The declaration of a kind.
pub struct ResourceKind {
    /// Its name.
    pub kind: ItemKind,
    /// The table of its records, and then those of their parts.
    pub tables: &'static [&'static str],
    /// The kinds that it can prevent from being deleted, or that are deleted with it.
    pub uses: &'static [ItemKind],
    /// Whether `mainstay usage` reports it.
    pub is_billed: bool,
    /// The effect of a new one on the rollback of a takeover.
    pub rollback: Rollback,
    /// Lists those of a project.
    pub list: fn(&Reader<'_>, &ProjectId) -> Listing,
    /// `None`: it has no undo, so a purge leaves it. It is erased with its project.
    pub deletion: Option<Deletion>,
}

/// A deletion that can be undone.
pub struct Deletion {
    /// The entry that it leaves in the recycle bin.
    pub entry: EntryKind,
    /// Requests it. An operation may remove the record later.
    pub request: fn(Target<'_>) -> PendingRequest<'_>,
}

/// The effect on a takeover's rollback of a resource that was created since the cutover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollback {
    /// It would keep running here, or hold addresses that the source can allocate again.
    Blocks,
    /// It is listed as a loss.
    Listed,
    /// A takeover treats it as an attribute of another resource.
    Omitted,
}

/// All kinds. Each precedes those that it uses, so this is the order of a purge.
pub const KINDS: &[ResourceKind] = &[
    ResourceKind {
        kind: ItemKind::LoadBalancer,
        tables: &[Balancer::TABLE, "lb/members/", "lb/tls/"],
        uses: &[ItemKind::Port, ItemKind::Subnet, ItemKind::Container, ItemKind::Secret],
        is_billed: true,
        rollback: Rollback::Blocks,
        list: list::balancers,
        deletion: Some(Deletion { entry: EntryKind::Balancer, request: delete::balancer }),
    },
    ResourceKind {
        kind: ItemKind::Server,
        tables: &[Server::TABLE, UserData::TABLE],
        uses: &[ItemKind::ServerGroup, ItemKind::Volume, ItemKind::Image, ItemKind::Port, ItemKind::Trunk],
        is_billed: true,
        rollback: Rollback::Blocks,
        list: list::servers,
        deletion: Some(Deletion { entry: EntryKind::Server, request: delete::server }),
    },
    ResourceKind {
        kind: ItemKind::ServerGroup,
        tables: &[ServerGroup::TABLE],
        uses: &[],
        is_billed: false,
        rollback: Rollback::Listed,
        list: list::server_groups,
        deletion: Some(Deletion { entry: EntryKind::ServerGroup, request: delete::server_group }),
    },
    ResourceKind {
        kind: ItemKind::Snapshot,
        tables: &[VolumeRecord::TABLE],
        uses: &[ItemKind::Volume],
        is_billed: true,
        rollback: Rollback::Listed,
        list: |reader, project| list::volumes(reader, project, VolumeKind::Snapshots),
        deletion: Some(Deletion {
            entry: EntryKind::Snapshot,
            request: |target| delete::volume(target, VolumeKind::Snapshots),
        }),
    },
    ResourceKind {
        kind: ItemKind::Volume,
        tables: &[VolumeRecord::TABLE],
        uses: &[ItemKind::Image, ItemKind::VolumeBackup],
        is_billed: true,
        rollback: Rollback::Listed,
        list: |reader, project| list::volumes(reader, project, VolumeKind::Volumes),
        deletion: Some(Deletion {
            entry: EntryKind::Volume,
            request: |target| delete::volume(target, VolumeKind::Volumes),
        }),
    },
    ResourceKind {
        kind: ItemKind::Image,
        tables: &[Image::TABLE],
        uses: &[ItemKind::VolumeBackup],
        is_billed: true,
        rollback: Rollback::Listed,
        list: list::images,
        deletion: Some(Deletion { entry: EntryKind::Image, request: delete::image }),
    },
    ResourceKind {
        kind: ItemKind::VolumeBackup,
        tables: &[VolumeRecord::TABLE],
        uses: &[],
        is_billed: true,
        rollback: Rollback::Listed,
        list: |reader, project| list::volumes(reader, project, VolumeKind::Backups),
        deletion: Some(Deletion {
            entry: EntryKind::Backup,
            request: |target| delete::volume(target, VolumeKind::Backups),
        }),
    },
    ResourceKind {
        kind: ItemKind::FloatingIp,
        tables: &[FloatingIp::TABLE],
        uses: &[ItemKind::Router, ItemKind::Port],
        is_billed: true,
        rollback: Rollback::Blocks,
        list: |reader, project| {
            list::indexed::<FloatingIp>(reader, project, keys::FLOATING, &FloatingTerm::Project(project).text())
        },
        deletion: Some(Deletion {
            entry: EntryKind::FloatingIp,
            request: |target| delete::in_batches(target, delete::floating_ip),
        }),
    },
    ResourceKind {
        kind: ItemKind::Trunk,
        tables: &[Trunk::TABLE],
        uses: &[ItemKind::Port],
        is_billed: false,
        rollback: Rollback::Blocks,
        list: |reader, project| list::indexed::<Trunk>(reader, project, keys::TRUNKS, project.as_str()),
        deletion: Some(Deletion { entry: EntryKind::Trunk, request: delete::trunk }),
    },
    ResourceKind {
        kind: ItemKind::Router,
        tables: &[Router::TABLE],
        uses: &[ItemKind::Port, ItemKind::Network],
        is_billed: false,
        rollback: Rollback::Blocks,
        list: |reader, project| list::indexed::<Router>(reader, project, keys::ROUTERS, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::Router,
            request: |target| delete::in_batches(target, delete::router),
        }),
    },
    ResourceKind {
        kind: ItemKind::Port,
        tables: &[Port::TABLE],
        uses: &[ItemKind::Subnet, ItemKind::SecurityGroup, ItemKind::QosPolicy],
        is_billed: false,
        rollback: Rollback::Blocks,
        list: |reader, project| list::indexed::<Port>(reader, project, keys::PORTS, &PortTerm::Project(project).text()),
        deletion: Some(Deletion { entry: EntryKind::Port, request: |target| delete::in_batches(target, delete::port) }),
    },
    ResourceKind {
        kind: ItemKind::Network,
        tables: &[Network::TABLE],
        uses: &[ItemKind::Subnet, ItemKind::QosPolicy, ItemKind::RbacPolicy],
        is_billed: false,
        rollback: Rollback::Listed,
        list: |reader, project| list::indexed::<Network>(reader, project, keys::NETWORKS, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::Network,
            request: |target| delete::in_batches(target, delete::network),
        }),
    },
    ResourceKind {
        kind: ItemKind::Subnet,
        tables: &[Subnet::TABLE],
        uses: &[ItemKind::SubnetPool],
        is_billed: false,
        rollback: Rollback::Blocks,
        list: |reader, project| list::indexed::<Subnet>(reader, project, keys::SUBNETS, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::Subnet,
            request: |target| delete::in_batches(target, delete::subnet),
        }),
    },
    ResourceKind {
        kind: ItemKind::SecurityGroup,
        tables: &[SecurityGroup::TABLE],
        uses: &[ItemKind::AddressGroup, ItemKind::RbacPolicy],
        is_billed: false,
        rollback: Rollback::Listed,
        list: list::security_groups,
        deletion: Some(Deletion {
            entry: EntryKind::SecurityGroup,
            request: |target| delete::in_batches(target, delete::security_group),
        }),
    },
    ResourceKind {
        kind: ItemKind::AddressGroup,
        tables: &[AddressGroup::TABLE],
        uses: &[ItemKind::RbacPolicy],
        is_billed: false,
        rollback: Rollback::Listed,
        list: |reader, project| list::indexed::<AddressGroup>(reader, project, keys::ADDRESS_GROUPS, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::AddressGroup,
            request: |target| delete::in_batches(target, delete::address_group),
        }),
    },
    ResourceKind {
        kind: ItemKind::SubnetPool,
        tables: &[SubnetPool::TABLE],
        uses: &[ItemKind::AddressScope, ItemKind::RbacPolicy],
        is_billed: false,
        rollback: Rollback::Listed,
        list: |reader, project| list::indexed::<SubnetPool>(reader, project, keys::POOLS, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::SubnetPool,
            request: |target| delete::in_batches(target, delete::subnet_pool),
        }),
    },
    ResourceKind {
        kind: ItemKind::AddressScope,
        tables: &[AddressScope::TABLE],
        uses: &[ItemKind::RbacPolicy],
        is_billed: false,
        rollback: Rollback::Listed,
        list: |reader, project| list::indexed::<AddressScope>(reader, project, keys::SCOPES, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::AddressScope,
            request: |target| delete::in_batches(target, delete::address_scope),
        }),
    },
    ResourceKind {
        kind: ItemKind::QosPolicy,
        tables: &[QosPolicy::TABLE],
        uses: &[ItemKind::RbacPolicy],
        is_billed: false,
        rollback: Rollback::Listed,
        list: |reader, project| list::indexed::<QosPolicy>(reader, project, keys::QOS_POLICIES, project.as_str()),
        deletion: Some(Deletion {
            entry: EntryKind::QosPolicy,
            request: |target| delete::in_batches(target, delete::qos_policy),
        }),
    },
    ResourceKind {
        kind: ItemKind::RbacPolicy,
        tables: &[Policy::TABLE],
        uses: &[],
        is_billed: false,
        rollback: Rollback::Omitted,
        list: list::policies,
        deletion: Some(Deletion {
            entry: EntryKind::RbacPolicy,
            request: |target| delete::in_batches(target, delete::policy),
        }),
    },
    ResourceKind {
        kind: ItemKind::Container,
        tables: &[Container::TABLE, key_manager::Order::TABLE],
        uses: &[ItemKind::Secret],
        is_billed: false,
        rollback: Rollback::Listed,
        list: list::secrets::<Container>,
        deletion: None,
    },
    ResourceKind {
        kind: ItemKind::Secret,
        tables: &[Secret::TABLE, EncryptedPayload::TABLE],
        uses: &[],
        is_billed: false,
        rollback: Rollback::Listed,
        list: list::secrets::<Secret>,
        deletion: None,
    },
];

/// Whether a new resource of this kind prevents the rollback of a takeover.
pub fn blocks_rollback(kind: ItemKind) -> bool {
    KINDS.iter().any(|it| it.kind == kind && it.rollback == Rollback::Blocks)
}

/// The resources of `project` that an undo or the rollback of a takeover must account for.
pub fn list_keys(reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<Key>, ImportError> {
    let mut keys = Vec::new();
    for declared in KINDS.iter().filter(|it| it.rollback != Rollback::Omitted) {
        // The command of the previous release cannot decode the key manager's kinds.
        if declared.deletion.is_some() || store_format::mark::has_format(reader, proto::release::Format::V5) {
            let is_part = |it: &Resource| declared.kind == ItemKind::Port && is_member_port(reader, &it.id);
            let own = (declared.list)(reader, project)?.into_iter().filter(|it| !it.is_in_source && !is_part(it));
            keys.extend(own.map(|it| Key::new(declared.kind, it.id)));
        }
    }
    Ok(keys)
}

/// A load balancer creates and deletes these by itself.
fn is_member_port(reader: &Reader<'_>, id: &str) -> bool {
    let port = reader.get_by_text::<Port>(id).ok().flatten();
    port.is_some_and(|(port, _)| matches!(port.balancer(), Some((_, networks::BalancerPortRole::Members))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_precedes_those_that_it_uses() {
        for (position, declared) in KINDS.iter().enumerate() {
            for used in declared.uses {
                assert!(KINDS[position + 1..].iter().any(|later| later.kind == *used), "{} uses {used}", declared.kind);
            }
        }
    }

    #[test]
    fn each_resource_of_the_bin_has_a_kind() {
        // Key pairs belong to users.
        let is_owned =
            |entry: &&EntryKind| !entry.is_connection() && !matches!(entry, EntryKind::KeyPair | EntryKind::Project);
        for entry in EntryKind::ALL.iter().filter(is_owned) {
            assert!(KINDS.iter().filter_map(|it| it.deletion.as_ref()).any(|it| it.entry == *entry), "{entry}");
        }
    }
}
