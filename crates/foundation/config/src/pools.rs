//! The configured Ceph pools, as read from the store.

use std::collections::BTreeSet;

use store::Reader;

use crate::document::Layers;
use crate::key::FromValue;
use crate::scope::ConfigLocation;
pub use crate::value::LOCAL;
use crate::value::Pools;
use crate::{keys, source};

/// The pools that any node may reach in the state that `reader` shows.
pub fn known(reader: &Reader<'_>) -> BTreeSet<String> {
    source::values_anywhere(reader, &keys::POOLS).into_iter().flat_map(Pools::into_names).collect()
}

/// The pools that the node at `location` can access.
pub fn at(reader: &Reader<'_>, location: &ConfigLocation) -> Pools {
    let layers = Layers::of(&source::document(reader));
    Pools::from_value(&layers.winner(keys::POOLS.spec(), location).0).unwrap_or_default()
}

/// The default pool for new volumes whose type names no backend; `None`: the hosts' local disks.
pub fn default_pool(reader: &Reader<'_>) -> Option<String> {
    let layers = Layers::of(&source::document(reader));
    let named = Pools::from_value(&layers.winner(keys::DEFAULT_POOL.spec(), &ConfigLocation::default()).0);
    named.unwrap_or_default().into_names().into_iter().next()
}
