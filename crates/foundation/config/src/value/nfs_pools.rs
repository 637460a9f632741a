//! A configuration value that maps NFS pools to the directories where nodes have mounted them.

use std::collections::BTreeMap;
use std::fmt;

use super::physnets::is_plain;
use super::pools::{LOCAL, NAME_MAX};

const PATH_BYTES_MAX: usize = 200;

/// Directories by pool: `archive:/mnt/archive, fast:/mnt/fast`. No two pools have the same directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NfsPools(BTreeMap<String, String>);

impl NfsPools {
    pub(crate) fn parse(text: &str) -> Option<NfsPools> {
        let mut directories = BTreeMap::new();
        for part in text.split(',').filter(|_| !text.trim().is_empty()) {
            let (name, path) = part.split_once(':')?;
            let (name, path) = (name.trim(), path.trim().trim_end_matches('/'));
            let is_name = is_plain(name, NAME_MAX) && !name.eq_ignore_ascii_case(LOCAL);
            let is_path = path.starts_with('/') && path.len() <= PATH_BYTES_MAX && !path.contains(char::is_control);
            // Spaces instead of commas would make one path of several pools.
            if !is_name || !is_path || path.contains(':') || directories.values().any(|other| other == path) {
                return None;
            }
            if directories.insert(name.to_owned(), path.to_owned()).is_some() {
                return None;
            }
        }
        Some(NfsPools(directories))
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// All of them: name and directory.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, path)| (name.as_str(), path.as_str()))
    }
}

impl fmt::Display for NfsPools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.all().map(|(name, path)| format!("{name}:{path}")).collect();
        f.write_str(&all.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pool_has_its_own_absolute_directory() {
        let canonical = |text: &str| NfsPools::parse(text).map(|pools| pools.to_string());
        assert_eq!(canonical(" ").as_deref(), Some(""));
        assert_eq!(canonical(" b : /mnt/b/ ,a:/mnt/my a").as_deref(), Some("a:/mnt/my a, b:/mnt/b"));
        for bad in ["a", "/mnt/a", "a:mnt", "a:/", "Local:/a", "a:/a, a:/b", "a:/a, b:/a/", "a:/a b:/b", "a:filer:/a"] {
            assert_eq!(canonical(bad), None, "{bad}");
        }
    }
}
