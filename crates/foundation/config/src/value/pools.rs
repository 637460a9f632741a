//! A configuration value that lists Ceph pools.

use std::collections::BTreeSet;
use std::fmt;

use super::physnets::is_plain;

/// The maximum length of a pool's name here.
pub(super) const NAME_MAX: usize = 64;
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
