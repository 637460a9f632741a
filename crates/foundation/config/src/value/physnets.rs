//! A configuration value that maps physical networks to host bridges.

use std::collections::BTreeMap;
use std::fmt;

/// The maximum length of a bridge's name, as limited by Linux.
const BRIDGE_MAX: usize = 15;
/// The maximum length of a physical network's name.
const NAME_MAX: usize = 64;

/// Bridges by physical network: `physnet1:br-ex, physnet2:br-lan`. No two networks have the same bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Physnets(BTreeMap<String, String>);

impl Physnets {
    pub(crate) fn parse(text: &str) -> Option<Physnets> {
        let mut bridges = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|_| !text.trim().is_empty()) {
            let (name, bridge) = part.split_once(':')?;
            let (name, bridge) = (name.trim(), bridge.trim());
            let is_taken = bridges.values().any(|other| other == bridge);
            if !is_plain(name, NAME_MAX) || !is_plain(bridge, BRIDGE_MAX) || is_taken {
                return None;
            }
            if bridges.insert(name.to_owned(), bridge.to_owned()).is_some() {
                return None;
            }
        }
        Some(Physnets(bridges))
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The bridge of a physical network.
    pub fn bridge(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// All of them: name and bridge.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, bridge)| (name.as_str(), bridge.as_str()))
    }
}

/// Whether a name has only letters, digits, `-`, `_` and `.`, and does not start with `.` or `-`.
pub(crate) fn is_plain(name: &str, most: usize) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=most).contains(&name.len()) && name.bytes().all(plain) && !name.starts_with(['.', '-'])
}

impl fmt::Display for Physnets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.all().map(|(name, bridge)| format!("{name}:{bridge}")).collect();
        f.write_str(&all.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, canonical: Option<&str>) {
        let found = Physnets::parse(text);
        assert_eq!(found.as_ref().map(Physnets::to_string).as_deref(), canonical, "{text:?}");
    }

    #[test]
    fn each_physical_network_has_a_bridge_of_its_own() {
        check("", Some(""));
        check(" lan:br-lan ,physnet1 : br-ex", Some("lan:br-lan, physnet1:br-ex"));
        assert_eq!(Physnets::parse("lan:br-lan").unwrap().bridge("lan"), Some("br-lan"));
        for bad in ["lan", "lan:", ":br0", "lan:br0,", "lan:br0, lan:br1", "lan:br0, dmz:br0", "lan:a bridge", "lan:.."]
        {
            check(bad, None);
        }
        check("lan:sixteen-letters1", None);
        check("lan:fifteen-letters", Some("lan:fifteen-letters"));
    }
}
