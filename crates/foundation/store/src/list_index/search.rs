//! The text of a search box, read as a part of a name, as an id and as an address. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::list_index::summary::{Column, Summary};

/// Fewer digits would match unrelated ids in a large cell.
const ID_DIGITS_MIN: usize = 8;
const ID_DIGITS_MAX: usize = 32;
const MAC_DIGITS: usize = 12;

/// A search. No character of it has a special meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// The text, with its case folded.
    text: String,
    /// The first digits of an id, without hyphens.
    id_digits: Option<String>,
    /// An IP address as responses write it, and whether it is whole.
    ip: Option<(String, bool)>,
    mac: Option<String>,
}

impl Search {
    /// Parses the text of a search; `None` if it is blank.
    pub fn parse(text: &str) -> Option<Search> {
        let text = fold(Some(text.trim()).filter(|text| !text.is_empty())?);
        let id_digits = hex_digits(text.trim_end_matches(['…', '.']), &['-'])
            .filter(|digits| (ID_DIGITS_MIN..=ID_DIGITS_MAX).contains(&digits.len()));
        let whole = whole_ip(&text);
        let mac = hex_digits(&text, &[':', '-', '.']).filter(|digits| digits.len() == MAC_DIGITS && whole.is_none());
        let mac = mac.map(|digits| [0_usize, 2, 4, 6, 8, 10].map(|at| &digits[at..at + 2]).join(":"));
        let ip = match whole {
            Some(address) => Some((address.to_canonical().to_string(), true)),
            None => begins_an_ip(&text).then(|| (text.clone(), false)),
        };
        Some(Search { text, id_digits, ip, mac })
    }

    /// The text, if it can only be a part of a name.
    pub fn only_name(&self) -> Option<&str> {
        (self.id_digits.is_none() && !self.is_address()).then_some(self.text.as_str())
    }

    /// Whether the text can be an address.
    pub fn is_address(&self) -> bool {
        self.ip.is_some() || self.mac.is_some()
    }

    /// The start of the hyphenated UUIDs that match.
    pub fn id_prefix(&self) -> Option<String> {
        let mut prefix = self.id_digits.clone()?;
        for at in [8, 13, 18, 23] {
            if at < prefix.len() {
                prefix.insert(at, '-');
            }
        }
        Some(prefix)
    }

    /// The IP address as responses write it, and whether it is whole or only the start of one.
    pub fn ip(&self) -> Option<(&str, bool)> {
        self.ip.as_ref().map(|(text, is_whole)| (text.as_str(), *is_whole))
    }

    /// The MAC address as responses write it.
    pub fn mac(&self) -> Option<&str> {
        self.mac.as_deref()
    }

    /// Whether a resource matches by its name or its id.
    pub fn matches(&self, name: &str, id: &str) -> bool {
        self.matches_name(name) || self.matches_id_digits(id) || id.eq_ignore_ascii_case(&self.text)
    }

    /// The same for a resource whose id is a UUID. The id is read only if it can match.
    pub fn matches_summary(&self, summary: Summary<'_>) -> bool {
        self.matches_name(summary.get(Column::NAME))
            || (self.id_digits.is_some() && self.matches_id_digits(summary.id()))
    }

    /// Whether an IP address matches. The prefix length of a range is ignored.
    pub fn matches_ip(&self, address: &str) -> bool {
        self.ip().is_some_and(|(text, is_whole)| {
            address.strip_prefix(text).is_some_and(|rest| !is_whole || rest.is_empty() || rest.starts_with('/'))
        })
    }

    fn matches_name(&self, name: &str) -> bool {
        if !name.is_ascii() {
            return fold(name).contains(&self.text);
        }
        name.as_bytes().windows(self.text.len()).any(|part| part.eq_ignore_ascii_case(self.text.as_bytes()))
    }

    fn matches_id_digits(&self, id: &str) -> bool {
        let has = |digits: &String| id.bytes().filter(|byte| *byte != b'-').take(digits.len()).eq(digits.bytes());
        self.id_digits.as_ref().is_some_and(has)
    }
}

/// Maps all characters that differ only in case to one of them.
fn fold(text: &str) -> String {
    let lower = |character: char| character.to_lowercase().next().unwrap_or(character);
    let folded = text.chars().map(lower).map(|character| {
        // A letter may have two lower-case forms, such as sigma.
        let mut upper = character.to_uppercase();
        upper.next().filter(|_| upper.next().is_none()).map_or(character, lower)
    });
    folded.collect()
}

/// `text` without `separators`, if the rest is hexadecimal.
fn hex_digits(text: &str, separators: &[char]) -> Option<String> {
    Some(text.replace(separators, "")).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// An address, also with brackets, a port, a zone, a prefix length or leading zeros.
fn whole_ip(text: &str) -> Option<IpAddr> {
    let bare = text.split(['/', '%']).next()?.trim_matches(['[', ']']);
    let padded = || {
        let parts: Vec<u8> = bare.split('.').map(|part| part.parse::<u8>().ok()).collect::<Option<_>>()?;
        Some(IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(parts).ok()?)))
    };
    let with_port = || text.parse::<SocketAddr>().ok().map(|socket| socket.ip());
    bare.parse::<IpAddr>().ok().or_else(padded).or_else(with_port)
}

/// Whether `text` is an address up to its first separator at least.
fn begins_an_ip(text: &str) -> bool {
    let is_v4 = text.find('.').is_some_and(|at| at > 0) && text.bytes().all(|it| it == b'.' || it.is_ascii_digit());
    is_v4 || (text.find(':') == Some(4) && text.bytes().all(|it| it == b':' || it.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "30d4be7b-12ab-4cde-8f01-23456789abcd";

    fn search(text: &str) -> Search {
        Search::parse(text).unwrap()
    }

    #[test]
    fn names_match_literally_in_any_case() {
        assert_eq!(Search::parse(" \t"), None);
        for (text, name, expected) in [
            (" wEb ", "my-WEB-1", true),
            ("w.b", "web", false),
            ("(a*%", "x(A*%)", true),
            ("web-12", "web-1", false),
            ("ÜBER", "darüber", true),
            ("οδος", "ΟΔΟΣ 1", true),
            ("ẞ", "Straße", true),
            ("ß", "Strasse", false),
            ("KISS", "Kiſs", true),
        ] {
            assert_eq!(search(text).matches(name, ID), expected, "{text}");
        }
    }

    #[test]
    fn ids_match_by_their_first_eight_digits() {
        for text in ["30D4BE7B", "30d4be7b-…", "30d4be7b...", "30d4be7b12a", ID, &ID.replace('-', "")] {
            let found = search(text);
            assert!(found.matches("", ID) && found.matches("", &ID.replace('-', "")), "{text}");
            assert!(ID.starts_with(&found.id_prefix().unwrap()) && found.only_name().is_none(), "{text}");
        }
        for text in ["30d4be7", "30d4be7c", "12ab-4cde", "--------"] {
            assert!(!search(text).matches("", ID), "{text}");
        }
        assert!(search("Tiny").matches("", "tiny"));
    }

    #[test]
    fn addresses_match_in_any_spelling() {
        for (texts, matching, other) in [
            ("10.0.0.1 010.000.000.001 10.0.0.1/24 10.0.0.1:22 ::ffff:10.0.0.1", "10.0.0.1", "10.0.0.12"),
            ("FD00:0:0:0:0:0:0:1 [fd00::0001] [fd00::1]:22 fd00::1%eth0", "fd00::1", "fd00::12"),
            ("10. 10.0.0. 10.0.0.0", "10.0.0.0/24", "110.0.0.0/24"),
            ("FD00: fd00:1", "fd00:1::5", "fd01:1::5"),
        ] {
            for text in texts.split(' ') {
                assert!(search(text).matches_ip(matching) && !search(text).matches_ip(other), "{text}");
            }
        }
        for text in ["FA:16:3E:00:0A:01", "fa-16-3e-00-0a-01", "fa16.3e00.0a01", "fa163e000a01"] {
            assert_eq!(search(text).mac(), Some("fa:16:3e:00:0a:01"), "{text}");
        }
        assert_eq!(search("Web.1").only_name(), Some("web.1"));
    }
}
