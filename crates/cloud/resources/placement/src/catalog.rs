//! Names of resource classes and traits: the standard ones built into every cell, and custom ones that placement API
//! clients create and delete.
//!
//! A provider can use only known names, and a custom name in use cannot be deleted. Two keys resolve races between the
//! two, for any number of names. A commit that *uses* custom names increments a counter and requires that no name was
//! deleted since its read; a commit that *deletes* one rewrites the last-deletion record and requires the counter to be
//! unchanged. So uses do not conflict with each other, and a deletion conflicts with any concurrent use.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::Bytes;
use proto::placement::state::v1 as stored;
use store::{
    About, AuditRank, AuditSummary, DecodeError, Key, KeyRange, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy,
};
use world::Wall;

use crate::provider::{NAME_CHARS_MAX, is_custom};
use crate::provider::{ProviderTerm, any_with_term};
use crate::refusal::Refusal;

/// Incremented whenever custom names are assigned to providers.
pub(crate) const NAME_USES: Key = Key::from_static(b"p/names-taken-up");
/// Holds the name that was removed last.
const REMOVED: Key = Key::from_static(b"p/name-removed");

/// The catalog that a name belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatalogKind {
    /// Resource classes.
    Class,
    /// Traits.
    Trait,
}

/// The classes of os-resource-classes, in its order.
static CLASSES: LazyLock<Vec<&str>> = LazyLock::new(|| include_str!("catalog/classes.txt").lines().collect());
/// The traits of os-traits, sorted.
static TRAITS: LazyLock<Vec<&str>> = LazyLock::new(|| include_str!("catalog/traits.txt").lines().collect());

impl CatalogKind {
    /// A human-readable name.
    pub const fn name(self) -> &'static str {
        match self {
            CatalogKind::Class => "resource class",
            CatalogKind::Trait => "trait",
        }
    }

    /// Persisted.
    const fn word(self) -> &'static str {
        match self {
            CatalogKind::Class => "class",
            CatalogKind::Trait => "trait",
        }
    }

    /// The standard names.
    pub fn standard(self) -> &'static [&'static str] {
        match self {
            CatalogKind::Class => &CLASSES,
            CatalogKind::Trait => &TRAITS,
        }
    }

    /// Whether `name` is one of the standard ones.
    pub fn is_standard(self, name: &str) -> bool {
        match self {
            CatalogKind::Class => CLASSES.contains(&name),
            CatalogKind::Trait => TRAITS.binary_search(&name).is_ok(),
        }
    }

    /// Whether it is known.
    pub fn is_known(self, reader: &Reader<'_>, name: &str) -> bool {
        self.is_standard(name) || (is_custom(name) && reader.entry(&self.key(name)).is_some())
    }

    /// The custom names that begin with `start`, in order.
    pub fn custom(self, reader: &Reader<'_>, start: &str) -> Result<Vec<CustomName>, DecodeError> {
        if start.len() > NAME_CHARS_MAX {
            return Ok(Vec::new());
        }
        let prefix = format!("{}{}/{start}", CustomName::TABLE, self.word());
        let found = reader.range(KeyRange::prefix(prefix.as_bytes()));
        found.map(|(_, entry)| Ok(CustomName::decode_entry(entry)?.0)).collect()
    }

    /// The custom name, if there is one.
    pub fn find(self, reader: &Reader<'_>, name: &str) -> Result<Option<CustomName>, DecodeError> {
        let found = if is_custom(name) { reader.entry(&self.key(name)) } else { None };
        found.map(|entry| Ok(CustomName::decode_entry(entry)?.0)).transpose()
    }

    fn key(self, name: &str) -> Key {
        CustomName::key_of_text(&format_args!("{}/{name}", self.word()))
    }

    fn index_term(self, name: &str) -> ProviderTerm<'_> {
        match self {
            CatalogKind::Class => ProviderTerm::Class(name),
            CatalogKind::Trait => ProviderTerm::Trait(name),
        }
    }

    fn unknown(self, name: &str) -> Refusal {
        match self {
            CatalogKind::Class => Refusal::NoClass(name.to_owned()),
            CatalogKind::Trait => Refusal::NoTraits(vec![name.to_owned()]),
        }
    }

    fn in_use(self, verb: &'static str, name: &str) -> Refusal {
        match self {
            CatalogKind::Class => Refusal::ClassInUse { verb, name: name.to_owned() },
            CatalogKind::Trait => Refusal::TraitInUse(name.to_owned()),
        }
    }
}

/// A custom name, created and deleted by clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CustomName {
    /// Whether it is a class or a trait.
    pub kind: CatalogKind,
    /// The name.
    pub name: String,
    /// When it was created.
    pub created: Wall,
}

impl Record for CustomName {
    const TABLE: &'static str = "p/custom/";
    const ABOUT: About<CustomName> = About::<Self>::new("custom name", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(550), |stored| AuditSummary::named(stored.name));
    type Stored = stored::CustomName;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.kind.word(), self.name)
    }

    fn to_stored(&self) -> stored::CustomName {
        stored::CustomName {
            kind: self.kind.word().into(),
            name: self.name.clone(),
            created_us: self.created.as_micros(),
        }
    }

    fn from_stored(stored: stored::CustomName) -> Result<CustomName, String> {
        let kind = [CatalogKind::Class, CatalogKind::Trait].into_iter().find(|kind| kind.word() == stored.kind);
        let kind = kind.ok_or_else(|| format!("{:?} is neither a class nor a trait", stored.kind))?;
        Ok(CustomName { kind, name: stored.name, created: Wall::from_micros(stored.created_us) })
    }
}

/// Adds to `txn` the creation of a custom name.
///
/// # Errors
/// If the name exists.
pub fn create(
    reader: &Reader<'_>,
    kind: CatalogKind,
    name: &str,
    now: Wall,
    txn: &mut Txn,
) -> Result<CustomName, Refusal> {
    if kind.is_known(reader, name) {
        return Err(Refusal::NameExists { kind: kind.name(), name: name.to_owned() });
    }
    let custom = CustomName { kind, name: name.to_owned(), created: now };
    txn.create(custom.key(), custom.encode());
    Ok(custom)
}

/// Adds to `txn` the creation of any missing custom names that a node reports. `txn` already holds the changes to the
/// node's providers: if it stays empty, no guard against a concurrent deletion is needed.
pub fn ensure_exist<'a>(
    reader: &Reader<'_>,
    names: impl IntoIterator<Item = (CatalogKind, &'a str)>,
    now: Wall,
    txn: &mut Txn,
) {
    let custom: BTreeSet<(CatalogKind, &str)> = names.into_iter().filter(|(_, name)| is_custom(name)).collect();
    for &(kind, name) in custom.iter().filter(|(kind, name)| reader.entry(&kind.key(name)).is_none()) {
        let record = CustomName { kind, name: name.to_owned(), created: now };
        txn.create(record.key(), record.encode());
    }
    if !txn.ops.is_empty() {
        record_use(reader, custom.into_iter().map(|(_, name)| name), txn);
    }
}

/// Adds to `txn` the deletion of a custom name.
///
/// # Errors
/// If the name is unknown, standard, or in use by a provider.
pub fn remove(reader: &Reader<'_>, kind: CatalogKind, name: &str, txn: &mut Txn) -> Result<(), Refusal> {
    withdraw(reader, kind, name, "delete", txn)
}

/// Adds to `txn` the renaming of an unused custom name.
///
/// # Errors
/// See [`remove`] and [`create`].
pub fn rename(
    reader: &Reader<'_>,
    kind: CatalogKind,
    name: &str,
    to: &str,
    now: Wall,
    txn: &mut Txn,
) -> Result<CustomName, Refusal> {
    if name == to && kind.find(reader, name)?.is_some() {
        return Ok(CustomName { kind, name: name.to_owned(), created: now });
    }
    withdraw(reader, kind, name, "update", txn)?;
    create(reader, kind, to, now, txn)
}

fn withdraw(
    reader: &Reader<'_>,
    kind: CatalogKind,
    name: &str,
    verb: &'static str,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    if kind.is_standard(name) {
        return Err(Refusal::Standard { verb, kind: kind.name(), name: name.to_owned() });
    }
    let key = kind.key(name);
    let entry = reader.entry(&key).filter(|_| is_custom(name)).ok_or_else(|| kind.unknown(name))?;
    if any_with_term(reader, kind.index_term(name)) {
        return Err(kind.in_use(verb, name));
    }
    txn.remove(key, entry.modified);
    txn.counter_is(NAME_USES, reader.counter(&NAME_USES));
    require_no_removal(reader, txn);
    txn.put(REMOVED, Bytes::copy_from_slice(name.as_bytes()));
    Ok(())
}

/// Adds to `txn` the guard for assigning `names`, which were looked up in `reader`, to a provider.
pub(crate) fn record_use<'a>(reader: &Reader<'_>, mut names: impl Iterator<Item = &'a str>, txn: &mut Txn) {
    if names.any(is_custom) {
        txn.add(NAME_USES, 1, None);
        require_no_removal(reader, txn);
    }
}

/// Requires that no name has been removed since `reader`.
fn require_no_removal(reader: &Reader<'_>, txn: &mut Txn) {
    txn.as_read(REMOVED, reader.revision_of(&REMOVED));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::CUSTOM;

    #[test]
    fn custom_names_differ_from_standard_ones() {
        assert_eq!((CatalogKind::Class.standard().len(), CatalogKind::Class.standard()[0]), (21, "VCPU"));
        assert!(CatalogKind::Trait.standard().is_sorted() && CatalogKind::Trait.standard().len() > 370);
        assert!(
            CatalogKind::Trait.is_standard("HW_CPU_X86_AVX2") && !CatalogKind::Trait.is_standard("HW_CPU_X86_AVX2 ")
        );
        for kind in [CatalogKind::Class, CatalogKind::Trait] {
            assert!(!kind.standard().iter().any(|name| is_custom(name) || name.is_empty()));
        }
        let longest = format!("CUSTOM_{}", "X".repeat(NAME_CHARS_MAX - CUSTOM.len()));
        for (name, custom) in [
            ("CUSTOM_A_1", true),
            (longest.as_str(), true),
            (&format!("{longest}X"), false),
            ("CUSTOM_", false),
            ("CUSTOM_a", false),
            ("CUSTOM_Ä", false),
            ("MY_OWN", false),
        ] {
            assert_eq!(is_custom(name), custom, "{name}");
        }
        let custom = CustomName { kind: CatalogKind::Trait, name: "CUSTOM_A".into(), created: Wall::from_micros(7) };
        assert_eq!(CustomName::decode(&custom.encode()), Ok(custom));
    }
}
