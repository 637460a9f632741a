//! A value that names clients by the hashes of their public keys.

use std::collections::BTreeMap;
use std::fmt;

use pki::KeyHash;

/// The longest name of a client.
const NAME_BYTES_MAX: usize = 63;

/// The public keys of clients, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientKeys(pub BTreeMap<String, KeyHash>);

impl ClientKeys {
    /// Parses `NAME=HASH, NAME=HASH`, with each name once. A blank text has no clients.
    pub fn parse(text: &str) -> Option<ClientKeys> {
        let mut keys = BTreeMap::new();
        for entry in text.split(',').filter(|_| !text.trim().is_empty()) {
            let (name, hash) = entry.split_once('=')?;
            let name = name.trim();
            if !ClientKeys::is_name(name) || keys.insert(name.to_owned(), hash.trim().parse().ok()?).is_some() {
                return None;
            }
        }
        Some(ClientKeys(keys))
    }

    /// Whether `name` has 1 to 63 letters, digits, dots, hyphens and underscores.
    pub fn is_name(name: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
    }

    /// Whether a client has `key`.
    pub fn contains(&self, key: &KeyHash) -> bool {
        self.0.values().any(|known| known == key)
    }
}

impl fmt::Display for ClientKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<String> = self.0.iter().map(|(name, key)| format!("{name}={key}")).collect();
        f.write_str(&entries.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_have_unique_names_and_whole_hashes() {
        let (one, two) = ("ab".repeat(32), "CD".repeat(32));
        let parsed = ClientKeys::parse(&format!(" b = {two},a={one} ")).unwrap();
        assert_eq!(parsed.to_string(), format!("a={one}, b={}", two.to_lowercase()));
        assert!(parsed.contains(&KeyHash([0xcd; 32])) && !parsed.contains(&KeyHash([0; 32])));
        assert_eq!(ClientKeys::parse(" "), Some(ClientKeys::default()));
        for bad in [format!("a={one},a={two}"), format!("a b={one}"), format!("={one}"), "a=ab".to_owned(), one] {
            assert_eq!(ClientKeys::parse(&bad), None, "{bad}");
        }
    }
}
