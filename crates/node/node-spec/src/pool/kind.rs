//! The kinds of pools, and what the cell may assume about each.
//!
//! The id of a pool shows its kind, so every record and command does, regardless of the configuration. The id of a Ceph pool
//! is its name, or `openstack:NAME` if OpenStack uses it too. The id of an NFS pool is `nfs:NAME`. No name has a colon.

pub(super) const NFS_PREFIX: &str = "nfs";
pub(super) const OPENSTACK_PREFIX: &str = "openstack";

/// The storage system behind a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolKind {
    /// RBD images.
    Ceph,
    /// qcow2 layers on an NFS share.
    Nfs,
    /// A prefix that this release does not know. No node can use the pool.
    Unknown,
}

/// What excludes the previous writer of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// The storage rejects it after a later attachment. So the volume can leave an unreachable host.
    Storage,
    /// Only its host. The volume leaves when the host has confirmed the detach, or is fenced.
    Host,
}

/// The properties of a kind of pool. None has a default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Its `storage_protocol` in the API.
    pub protocol: &'static str,
    /// What excludes a previous writer.
    pub fencing: Fencing,
    /// Whether a volume in use is copied without the QEMU that has it open.
    pub copies_without_guest: bool,
    /// Whether its volumes are files on a network mount. A node can lose that mount, any access may hang, and the page
    /// cache is stale after a migration.
    pub is_mounted: bool,
}

impl PoolKind {
    /// The kind of the pool with this id.
    pub fn of(pool: &str) -> PoolKind {
        match pool.split_once(':') {
            None | Some((OPENSTACK_PREFIX, _)) => PoolKind::Ceph,
            Some((NFS_PREFIX, _)) => PoolKind::Nfs,
            Some(_) => PoolKind::Unknown,
        }
    }

    /// Its properties.
    pub const fn capabilities(self) -> Capabilities {
        match self {
            PoolKind::Ceph => Capabilities {
                protocol: "ceph",
                fencing: Fencing::Storage,
                copies_without_guest: true,
                is_mounted: false,
            },
            PoolKind::Nfs => {
                Capabilities { protocol: "nfs", fencing: Fencing::Host, copies_without_guest: false, is_mounted: true }
            }
            PoolKind::Unknown => Capabilities {
                protocol: "unknown",
                fencing: Fencing::Host,
                copies_without_guest: false,
                is_mounted: false,
            },
        }
    }
}

/// The properties of the pool with this id.
pub fn capabilities(pool: &str) -> Capabilities {
    PoolKind::of(pool).capabilities()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ceph_releases_a_volume_from_an_unfenced_host() {
        for (pool, fencing) in [
            ("fast", Fencing::Storage),
            ("nfs", Fencing::Storage),
            ("openstack:volumes", Fencing::Storage),
            ("nfs:filer", Fencing::Host),
            ("lvm:san", Fencing::Host),
        ] {
            assert_eq!(capabilities(pool).fencing, fencing, "{pool}");
        }
    }
}
