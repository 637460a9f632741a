//! The configured volume pools, as read from the store.
//!
//! The id of a Ceph pool is its name, or `openstack:NAME` if OpenStack uses it too. The id of an NFS pool is `nfs:NAME`.

use std::collections::BTreeSet;

use store::Reader;

use crate::document::Layers;
use crate::key::FromValue;
use crate::scope::{ConfigLocation, Scope};
use crate::stored::ValueRecord;
pub use crate::value::LOCAL;
use crate::value::{NfsPools, Pools};
use crate::{keys, source};

fn nfs_id(name: &str) -> String {
    format!("nfs:{name}")
}

fn nfs_ids(pools: &NfsPools) -> impl Iterator<Item = String> {
    pools.all().map(|(name, _)| nfs_id(name))
}

fn openstack_id(name: &str) -> String {
    format!("openstack:{name}")
}

fn openstack_ids(pools: Pools) -> impl Iterator<Item = String> {
    pools.into_names().into_iter().map(|name| openstack_id(&name))
}

/// The ids of the pools that any node may reach in the state that `reader` shows.
pub fn known(reader: &Reader<'_>) -> BTreeSet<String> {
    let ceph = source::values_anywhere(reader, &keys::POOLS).into_iter().flat_map(Pools::into_names);
    let shared = source::values_anywhere(reader, &keys::OPENSTACK_POOLS).into_iter().flat_map(openstack_ids);
    ceph.chain(shared).chain(source::values_anywhere(reader, &keys::NFS_POOLS).iter().flat_map(nfs_ids)).collect()
}

/// The id of the pool that an operator has named. If several kinds have the name, it is a Ceph pool.
pub fn id_of(reader: &Reader<'_>, name: &str) -> String {
    let known = known(reader);
    let ids = [name.to_owned(), openstack_id(name), nfs_id(name)];
    ids.into_iter().find(|id| known.contains(id)).unwrap_or_else(|| name.to_owned())
}

/// The ids of the pools that the node at `location` can access.
pub fn at(reader: &Reader<'_>, location: &ConfigLocation) -> BTreeSet<String> {
    let layers = Layers::of(&source::document(reader));
    let ceph = Pools::from_value(&layers.winner(keys::POOLS.spec(), location).0).unwrap_or_default();
    let nfs = NfsPools::from_value(&layers.winner(keys::NFS_POOLS.spec(), location).0).unwrap_or_default();
    let shared = Pools::from_value(&layers.winner(keys::OPENSTACK_POOLS.spec(), location).0).unwrap_or_default();
    ceph.into_names().into_iter().chain(openstack_ids(shared)).chain(nfs_ids(&nfs)).collect()
}

/// The pool for the root disks of new servers; `None`: the hosts' local disks. Allocates nothing in that case.
pub fn root_disk_pool(reader: &Reader<'_>) -> Option<String> {
    let spec = keys::ROOT_DISK_POOL.spec();
    let (set, _) = reader.get_by_text::<ValueRecord>(&format_args!("{}@{}", spec.name, Scope::Cell)).ok()??;
    let named = Pools::from_value(&spec.read(set.configured.schema, &set.configured.text)?)?;
    named.into_names().into_iter().next().map(|name| id_of(reader, &name))
}

/// The default pool for new volumes whose type names no backend; `None`: the hosts' local disks.
pub fn default_pool(reader: &Reader<'_>) -> Option<String> {
    let layers = Layers::of(&source::document(reader));
    let named = Pools::from_value(&layers.winner(keys::DEFAULT_POOL.spec(), &ConfigLocation::default()).0);
    named.unwrap_or_default().into_names().into_iter().next().map(|name| id_of(reader, &name))
}
