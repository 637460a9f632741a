//! The location of the cell's store: embedded in one process, or on etcd, which every control process uses directly.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The location of the cell's store, written as `embedded` or `etcd:URL,URL`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum StoredAt {
    /// In the home of the process with the role store.
    #[default]
    Embedded,
    /// On etcd, with these client URLs. They are sorted, so the same members compare equal.
    Etcd(Vec<String>),
}

impl StoredAt {
    /// Whether one process holds the store for all others.
    pub fn is_embedded(&self) -> bool {
        *self == StoredAt::Embedded
    }
}

impl fmt::Display for StoredAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoredAt::Embedded => f.write_str("embedded"),
            StoredAt::Etcd(members) => write!(f, "etcd:{}", members.join(",")),
        }
    }
}

impl FromStr for StoredAt {
    type Err = String;

    fn from_str(text: &str) -> Result<StoredAt, String> {
        let expected = || format!("{text:?} is not a store: use embedded, or etcd:https://HOST:2379,https://…");
        if text == "embedded" {
            return Ok(StoredAt::Embedded);
        }
        let mut members: Vec<String> =
            text.strip_prefix("etcd:").ok_or_else(expected)?.split(',').map(str::to_owned).collect();
        members.sort_unstable();
        let is_url = |member: &String| {
            let rest = member.strip_prefix("https://").or_else(|| member.strip_prefix("http://"));
            rest.is_some_and(|rest| {
                rest.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
            })
        };
        if members.iter().all(is_url) { Ok(StoredAt::Etcd(members)) } else { Err(expected()) }
    }
}

impl TryFrom<String> for StoredAt {
    type Error = String;

    fn try_from(text: String) -> Result<StoredAt, String> {
        text.parse()
    }
}

impl From<StoredAt> for String {
    fn from(location: StoredAt) -> String {
        location.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_round_trips_through_text() {
        for text in ["embedded", "etcd:https://10.0.0.1:2379", "etcd:http://[::1]:2379,https://a:1"] {
            assert_eq!(text.parse::<StoredAt>().map(|location| location.to_string()), Ok(text.to_owned()));
        }
        for text in ["", "etcd", "etcd:", "etcd:10.0.0.1:2379", "etcd:https://a", "etcd:https://:1", "sqlite:x"] {
            assert!(
                text.parse::<StoredAt>().is_err_and(|message| message.contains("etcd:https://HOST:2379")),
                "{text}"
            );
        }
    }
}
