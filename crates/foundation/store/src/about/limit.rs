//! The limit that each table declares, and the owner against which its records count.
//!
//! A declaration names its configuration key. The view [tallies](crate::tally) the records of each owner, and a
//! [`Limiter`] compares that with the configured values before [`View::decide`](crate::View::decide) commits.

use prost::encoding::decode_varint;

use crate::port::{Key, Txn};
use crate::view::Reader;

/// The records of a [history](RecordLimit::History) or of an [expiring](RecordLimit::Expiring) table that an owner may
/// have although its domain has reached its limit.
pub const RESERVED_RECORDS: u64 = 16;

/// The unit in which bytes count against a limit. Rounding up pays for a record's index entries and claims.
const BLOCK_BYTES: u64 = 512;

/// Whether an OpenStack quota is set for the owner with this id.
pub type HasQuota = fn(&Reader<'_>, &str) -> bool;

/// Given the key and value of a new record, the oldest records of its history that must be deleted for the history to
/// have at most this many. The new record is not stored yet, and counts as one.
pub type Surplus = fn(&Reader<'_>, &Key, &[u8], usize) -> Vec<Key>;

/// Chooses at most `count` of the `surplus` keys for the commit that writes `new`.
///
/// The choice depends on `new`. If concurrent commits all deleted the oldest keys, they would add more than they delete.
pub fn draw_surplus(mut surplus: Vec<Key>, new: &Key, count: usize) -> Vec<Key> {
    if surplus.len() > count {
        // Not the standard library's hash, which may change: a replay in a later release must choose the same keys.
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31);
        let first = new.as_bytes().iter().fold(0, mix) % surplus.len() as u64;
        surplus.rotate_left(usize::try_from(first).unwrap_or(0));
        surplus.truncate(count);
    }
    surplus
}

/// The bound on the records of a table. Each `setting` is a configuration key.
#[derive(Clone, Copy, Debug)]
pub enum RecordLimit {
    /// Only administrators, operators and the cell's own processes create records.
    Operators,
    /// Another record bounds them, as the text describes: `one per volume`.
    Parent(&'static str),
    /// An OpenStack quota bounds their number. Bytes count against the owner.
    Quota {
        /// The quota.
        name: &'static str,
        /// The owner.
        owner: OwnerField,
        /// The bytes of each record that do not count, so that raising the quota is sufficient for ordinary records.
        free_bytes: u64,
    },
    /// Only their bytes are limited, with the other records of the owner.
    Bytes(OwnerField),
    /// Their number per owner is limited. Bytes count against the owner.
    Count {
        /// The maximum.
        setting: &'static str,
        /// The owner.
        owner: OwnerField,
        /// Finds the OpenStack quota that replaces the maximum.
        has_quota: Option<HasQuota>,
    },
    /// The records are owners themselves. Their number per domain is limited, except for administrators, and the bytes of
    /// their own records count against that domain too.
    Owners {
        /// The maximum.
        setting: &'static str,
        /// The kind of owner that each record is.
        kind: OwnerKind,
        /// The domain.
        domain: OwnerField,
    },
    /// Their number per owner is limited, and they are deleted some time after they expire.
    Expiring {
        /// The maximum.
        setting: &'static str,
        /// The owner.
        owner: OwnerField,
    },
    /// A new record is never refused: it replaces the oldest.
    History {
        /// The maximum length.
        setting: &'static str,
        /// The owner.
        owner: OwnerField,
        /// Finds the records to delete.
        surplus: Surplus,
    },
    /// A bounded counter, which the commit hook that adds the record charges.
    Counter {
        /// The counter's limit.
        setting: &'static str,
        /// The owner.
        owner: OwnerField,
    },
    /// A history that is bounded for the whole cell too, and pruned in the background.
    Pruned {
        /// The maximum length per owner.
        setting: &'static str,
        /// The owner.
        owner: OwnerField,
    },
}

impl RecordLimit {
    /// The location of a record's owner.
    pub const fn owner(&self) -> Option<&OwnerField> {
        match self {
            RecordLimit::Operators | RecordLimit::Parent(_) => None,
            RecordLimit::Quota { owner, .. }
            | RecordLimit::Bytes(owner)
            | RecordLimit::Count { owner, .. }
            | RecordLimit::Owners { domain: owner, .. }
            | RecordLimit::Expiring { owner, .. }
            | RecordLimit::History { owner, .. }
            | RecordLimit::Counter { owner, .. }
            | RecordLimit::Pruned { owner, .. } => Some(owner),
        }
    }

    /// The configuration key that changes the limit.
    pub const fn setting(&self) -> Option<&'static str> {
        match self {
            RecordLimit::Operators | RecordLimit::Parent(_) | RecordLimit::Quota { .. } | RecordLimit::Bytes(_) => None,
            RecordLimit::Count { setting, .. }
            | RecordLimit::Owners { setting, .. }
            | RecordLimit::Expiring { setting, .. }
            | RecordLimit::History { setting, .. }
            | RecordLimit::Counter { setting, .. }
            | RecordLimit::Pruned { setting, .. } => Some(setting),
        }
    }

    /// The bytes of a record that do not count against its owner. `None`: no bytes count, because tenants cannot delete
    /// such records.
    pub const fn free_bytes(&self) -> Option<u64> {
        match self {
            RecordLimit::Quota { free_bytes, .. } => Some(*free_bytes),
            RecordLimit::Bytes(_) | RecordLimit::Count { .. } | RecordLimit::Owners { .. } => Some(0),
            RecordLimit::Operators
            | RecordLimit::Parent(_)
            | RecordLimit::Expiring { .. }
            | RecordLimit::History { .. }
            | RecordLimit::Counter { .. }
            | RecordLimit::Pruned { .. } => None,
        }
    }

    /// The bytes that count against the owner of a record of this size.
    pub(crate) fn charge(&self, bytes: u64) -> u64 {
        self.free_bytes().map_or(0, |free| bytes.saturating_sub(free).next_multiple_of(BLOCK_BYTES))
    }
}

/// The kinds of owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnerKind {
    /// A project.
    Project,
    /// A user, or a group of users.
    User,
    /// A domain.
    Domain,
}

/// The location of the owner's id in a stored record. It is read for every change, without decoding the record.
#[derive(Clone, Copy, Debug)]
pub struct OwnerField {
    /// The kind of owner.
    pub kind: OwnerKind,
    /// The location.
    pub location: OwnerLocation,
}

/// The possible locations of an owner's id.
#[derive(Clone, Copy, Debug)]
pub enum OwnerLocation {
    /// A string field of the stored message: the field numbers, from the outermost message.
    Field(&'static [u64]),
    /// A part of the key after the table's prefix, counted from 0. Parts are separated by `/`.
    KeyPart(usize),
    /// A function finds it in a value that is not a message.
    Value(fn(&[u8]) -> Option<&str>),
}

impl OwnerField {
    /// The project in the field with these numbers.
    pub const fn project(path: &'static [u64]) -> OwnerField {
        OwnerField { kind: OwnerKind::Project, location: OwnerLocation::Field(path) }
    }

    /// The user in the field with these numbers.
    pub const fn user(path: &'static [u64]) -> OwnerField {
        OwnerField { kind: OwnerKind::User, location: OwnerLocation::Field(path) }
    }

    /// The domain in the field with these numbers.
    pub const fn domain(path: &'static [u64]) -> OwnerField {
        OwnerField { kind: OwnerKind::Domain, location: OwnerLocation::Field(path) }
    }

    /// The owner in a [part](OwnerLocation::KeyPart) of the key.
    pub const fn in_key(kind: OwnerKind, part: usize) -> OwnerField {
        OwnerField { kind, location: OwnerLocation::KeyPart(part) }
    }

    /// The owner of the record with this id and value. A record of an earlier release may have none.
    pub fn find<'a>(&self, id: &'a [u8], value: &'a [u8]) -> Option<&'a str> {
        let owner = match self.location {
            OwnerLocation::Field(path) => {
                let message = value.get(1..)?;
                str::from_utf8(path.iter().try_fold(message, |message, number| field(message, *number))?).ok()?
            }
            OwnerLocation::KeyPart(part) => str::from_utf8(id).ok()?.split('/').nth(part)?,
            OwnerLocation::Value(find) => find(value)?,
        };
        Some(owner).filter(|owner| !owner.is_empty())
    }
}

/// The content of the length-delimited field `number` of a protobuf message.
fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    loop {
        let tag = decode_varint(&mut message).ok()?;
        let length = match tag & 7 {
            0 => decode_varint(&mut message).ok().map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(decode_varint(&mut message).ok()?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (content, rest) = message.split_at_checked(length)?;
        if tag == (number << 3) | 2 {
            return Some(content);
        }
        message = rest;
    }
}

/// Enforces the limits of all tables.
pub trait Limiter: Send + Sync {
    /// Adds to `txn` the deletions that trim its histories, or refuses it with a text for the tenant. It runs under the
    /// view's lock, on the state on which `txn` was decided.
    fn enforce(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), String>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_is_found_behind_fields_of_every_type() {
        // The version; a varint, a fixed64 and a fixed32; a message as field 4, with the strings 1 and 3.
        let value = b"\x01\x08\xac\x02\x1112345678\x1d1234\x22\x09\x0a\x01x\x1a\x04blue";
        let find = |path, value| OwnerField::project(path).find(b"", value);
        assert_eq!([find(&[4, 3], value), find(&[4, 1], value)], [Some("blue"), Some("x")]);
        assert_eq!([find(&[1], value), find(&[5], value), find(&[4, 2], value)], [None; 3]);
        for length in 0..value.len() {
            assert_eq!(find(&[4, 3], &value[..length]), None, "{length}");
        }
        assert_eq!(OwnerField::in_key(OwnerKind::User, 1).find(b"user/ann/project", b""), Some("ann"));
    }
}
