//! An entry as a server returns it, and the attributes that users and groups have in common. Pure.

use super::dn;
use super::error::Refusal;

/// The most memory that the entries of one list may take: enough for a million users.
pub(super) const LIST_BYTES_MAX: usize = 1 << 30;
/// The approximate overhead of one value in memory.
const VALUE_OVERHEAD_BYTES: usize = 48;
const NAME_CHARS_MAX: usize = 255;
const TEXT_BYTES_MAX: usize = 1024;

/// The time of the last change, in the standard's and in Active Directory's attribute.
pub(super) const MODIFIED: [&str; 2] = ["modifyTimestamp", "whenChanged"];
/// The ids that servers assign. They survive a rename, and are never reused.
pub(super) const PERMANENT_IDS: [&str; 4] = [GUID, "ipaUniqueID", "nsUniqueId", "entryUUID"];
pub(super) const GUID: &str = "objectGUID";
pub(super) const SID: &str = "objectSid";

/// Whether the server guarantees that no two entries have the same value.
pub(super) fn is_permanent_id(attribute: &str) -> bool {
    PERMANENT_IDS.iter().any(|known| known.eq_ignore_ascii_case(attribute))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attribute {
    pub(super) name: String,
    pub(super) values: Vec<Vec<u8>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) dn: String,
    pub(super) attributes: Vec<Attribute>,
}

impl Entry {
    pub(super) fn values(&self, name: &str) -> &[Vec<u8>] {
        // Beside a range, Active Directory returns the plain attribute without values.
        let found = self.attributes.iter().find(|it| it.name.eq_ignore_ascii_case(name) && !it.values.is_empty());
        found.map_or(&[], |attribute| &attribute.values)
    }

    pub(super) fn texts(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.values(name).iter().filter_map(|value| str::from_utf8(value).ok())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.values(name).first()?).ok()
    }

    pub(super) fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }

    /// A free text, shortened. Empty if the attribute is ignored or absent.
    pub(super) fn read_free_text(&self, attribute: Option<&String>) -> String {
        let text = attribute.and_then(|name| self.text(name)).unwrap_or_default();
        text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
    }

    /// Of several values, that in the DN, or else the least: replicas may order them differently.
    pub(super) fn read_name(&self, attribute: &str) -> Result<String, Refusal> {
        let name = if self.values(attribute).len() > 1 {
            let own = dn::first_value(&self.dn).map(|value| dn::fold(&value));
            self.texts(attribute).min_by_key(|name| (Some(dn::fold(name)) != own, *name))
        } else {
            self.text(attribute)
        };
        let is_valid =
            |name: &&str| (1..=NAME_CHARS_MAX).contains(&name.chars().count()) && !name.contains(char::is_control);
        let name = name.map(str::trim).filter(is_valid);
        name.map(str::to_owned).ok_or_else(|| Refusal::MissingAttribute(attribute.to_owned()))
    }

    /// The text from which Keystone derives the id.
    pub(super) fn read_local_id(&self, attribute: &str) -> Result<String, Refusal> {
        let id = match self.values(attribute) {
            [] => None,
            [value] => Some(format_value(attribute, value)),
            [_, _, ..] => dn::first_value(&self.dn),
        };
        id.filter(|id| !id.is_empty()).ok_or_else(|| Refusal::MissingAttribute(attribute.to_owned()))
    }

    /// The time of its last change as the number YYYYMMDDhhmmss, or 0.
    pub(super) fn read_modified(&self) -> u64 {
        MODIFIED.iter().find_map(|name| self.text(name)?.get(..14)?.parse().ok()).unwrap_or(0)
    }

    /// Its approximate size in memory.
    pub(super) fn weigh(&self) -> usize {
        let mut bytes = self.dn.len() + VALUE_OVERHEAD_BYTES;
        for attribute in &self.attributes {
            bytes += attribute.name.len() + VALUE_OVERHEAD_BYTES * (1 + attribute.values.len());
            bytes += attribute.values.iter().map(Vec::len).sum::<usize>();
        }
        bytes
    }
}

/// A value as text. Sixteen binary bytes are a GUID, whose first three fields are little-endian.
pub(super) fn format_value(attribute: &str, value: &[u8]) -> String {
    match (str::from_utf8(value), <[u8; 16]>::try_from(value)) {
        (text, Ok(mut guid)) if text.is_err() || attribute.eq_ignore_ascii_case(GUID) => {
            for field in [0..4, 4..6, 6..8] {
                guid[field].reverse();
            }
            [0..4, 4..6, 6..8, 8..10, 10..16].map(|field| hex::encode(&guid[field])).join("-")
        }
        (Ok(text), _) if !attribute.eq_ignore_ascii_case(SID) => text.to_owned(),
        _ => hex::encode(value),
    }
}
