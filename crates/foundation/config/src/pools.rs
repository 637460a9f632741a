//! A configuration value that lists Ceph pools.

use std::collections::BTreeSet;
use std::fmt;

use store::Reader;

use crate::document::{self, Layers};
use crate::key::Typed;
use crate::keys;
use crate::physnets::is_plain;
use crate::scope::ConfigLocation;
use crate::source;

/// The maximum length of a pool's name here.
const NAME_MAX: usize = 64;
/// The reserved pool name for the hosts' local disks.
pub const LOCAL: &str = "local";

/// Names of pools: `volumes, archive`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pools(BTreeSet<String>);

impl Pools {
    pub(crate) fn parse(text: &str) -> Option<Pools> {
        let mut names = BTreeSet::new();
        for name in text.split(',').map(str::trim).filter(|_| !text.trim().is_empty()) {
            if !is_plain(name, NAME_MAX) || name.eq_ignore_ascii_case(LOCAL) || !names.insert(name.to_owned()) {
                return None;
            }
        }
        Some(Pools(names))
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether this one is among them.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// All of them.
    pub fn into_names(self) -> BTreeSet<String> {
        self.0
    }
}

impl fmt::Display for Pools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<&str> = self.0.iter().map(String::as_str).collect();
        f.write_str(&all.join(", "))
    }
}

/// The pools that any node may reach in the state that `reader` shows.
pub fn known(reader: &Reader<'_>) -> BTreeSet<String> {
    let values = source::document(reader).values;
    let of_key = values.iter().filter(|(slot, _)| slot.key == keys::POOLS.spec().name);
    let understood = of_key.filter_map(|(slot, configured)| document::understand(slot, configured).ok());
    understood.filter_map(|(_, value)| Pools::from_value(&value)).flat_map(Pools::into_names).collect()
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
    named.unwrap_or_default().0.into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_have_plain_names_and_none_twice() {
        let check = |text: &str, canonical: Option<&str>| {
            assert_eq!(Pools::parse(text).map(|pools| pools.to_string()).as_deref(), canonical, "{text:?}");
        };
        check("", Some(""));
        check(" volumes ,archive", Some("archive, volumes"));
        for bad in ["a b", "a,", "a, a", "local", "Local", "a/b", "a:b", "-a"] {
            check(bad, None);
        }
    }
}
