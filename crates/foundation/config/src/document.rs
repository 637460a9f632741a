//! All configured values, and which of them this release understands.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pki::KeyHash;

use crate::key::Spec;
use crate::keys;
use crate::scope::{ConfigLocation, Scope};
use crate::value::Value;

/// A key at a scope, which identifies one value. This release may not know the key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// The key's name.
    pub key: String,
    /// The scope.
    pub scope: Scope,
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key, self.scope)
    }
}

/// A configured value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// The version of the key's schema that it was written under.
    pub schema: u32,
    /// The value as text.
    pub text: String,
}

/// All configured values, by key and scope.
pub type Values = BTreeMap<Slot, StoredValue>;

/// The whole configuration, as of one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document {
    /// The store's revision of the newest change of values, refused keys or the format level; 0: there was none.
    pub revision: u64,
    /// All values.
    pub values: Values,
    /// Revoked keys of removed members: they are sent with the configuration, because that reaches every process.
    pub refused: BTreeSet<KeyHash>,
    /// The format level of the cell, sent along for the same reason.
    pub format: proto::release::Format,
}

/// Why this release does not apply a configured value. It is kept nevertheless, for releases that do understand it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnappliedReason {
    /// No such key.
    #[error("this release has no such key")]
    UnknownKey,
    /// A schema of a later release.
    #[error("it has version {found} of the key's schema, and this release knows up to version {known}")]
    LaterSchema {
        /// The value's schema version.
        found: u32,
        /// The newest version that this release knows.
        known: u32,
    },
    /// The key is not set at such a scope in this release.
    #[error("this release does not set this key at such a scope")]
    WrongScope,
    /// The value is not one that this release allows.
    #[error("this release accepts {0}")]
    WrongValue(String),
}

/// The value in `slot`, as this release understands it.
pub fn understand(slot: &Slot, configured: &StoredValue) -> Result<(&'static Spec, Value), UnappliedReason> {
    let spec = keys::find(&slot.key).ok_or(UnappliedReason::UnknownKey)?;
    if configured.schema > spec.schema {
        return Err(UnappliedReason::LaterSchema { found: configured.schema, known: spec.schema });
    }
    if !slot.scope.level().is_some_and(|level| spec.levels.contains(&level)) {
        return Err(UnappliedReason::WrongScope);
    }
    let value = spec
        .read(configured.schema, &configured.text)
        .ok_or_else(|| UnappliedReason::WrongValue(spec.kind.allowed()))?;
    Ok((spec, value))
}

/// The values of a document that this release understands, for queries.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    values: BTreeMap<&'static str, BTreeMap<Scope, Value>>,
}

impl Layers {
    /// The values of `document` that this release understands.
    pub fn of(document: &Document) -> Layers {
        let mut layers = Layers::default();
        for (slot, configured) in &document.values {
            if let Ok((spec, value)) = understand(slot, configured) {
                layers.values.entry(spec.name).or_default().insert(slot.scope.clone(), value);
            }
        }
        layers
    }

    /// The value of `spec` at `location`, and the scope that sets it; `None`: the default.
    pub fn winner(&self, spec: &Spec, location: &ConfigLocation) -> (Value, Option<Scope>) {
        let won = self.values.get(spec.name).and_then(|set| {
            location.scopes().find_map(|scope| set.get(&scope).map(|value| (value.clone(), Some(scope))))
        });
        won.unwrap_or_else(|| (spec.default(), None))
    }
}

#[cfg(test)]
mod tests {
    use pki::Role;

    use super::*;

    fn document(set: &[(&str, &str, u32, &str)]) -> Document {
        let slot = |key: &str, scope: &str| Slot { key: key.into(), scope: Scope::from_text(scope) };
        let configured = |schema, text: &str| StoredValue { schema, text: text.into() };
        let values =
            set.iter().map(|(key, scope, schema, text)| (slot(key, scope), configured(*schema, text))).collect();
        Document { revision: 1, values, ..Document::default() }
    }

    fn check(set: &[(&str, &str)], location: &ConfigLocation, expected: (&str, &str)) {
        let set: Vec<_> = set.iter().map(|(scope, text)| ("rpc.calls_max", *scope, 1, *text)).collect();
        let layers = Layers::of(&document(&set));
        let spec = keys::CALLS_MAX.spec();
        let (value, scope) = layers.winner(spec, location);
        let scope = scope.map_or("default".to_owned(), |scope| scope.to_string());
        assert_eq!((spec.kind.write(&value).as_str(), scope.as_str()), expected, "{set:?} at {location:?}");
    }

    #[test]
    fn most_specific_scope_wins() {
        let all =
            ConfigLocation { zone: Some("z".into()), roles: [Role::Api, Role::Store].into(), node: Some("n".into()) };
        let mut set =
            vec![("node/n", "101"), ("role/store", "102"), ("role/api", "103"), ("zone/z", "104"), ("cell", "105")];
        let elsewhere = [("node/m", "1001"), ("role/agent", "1002"), ("zone/y", "1003")];
        set.extend(elsewhere);
        check(&set, &all, ("101", "node/n"));
        check(&set[1..], &all, ("102", "role/store"));
        check(&set[2..], &all, ("103", "role/api"));
        check(&set[3..], &all, ("104", "zone/z"));
        check(&set[4..], &all, ("105", "cell"));
        check(&set[5..], &all, ("4096", "default"));
        check(&set, &ConfigLocation::default(), ("105", "cell"));
    }

    #[test]
    fn unknown_values_are_not_applied() {
        let unknown = document(&[
            ("rpc.calls_max", "cell", 2, "100"),
            ("rpc.calls_max", "node/n", 1, "many"),
            ("rpc.calls_max", "planet/mars", 1, "100"),
            ("rpc.colour", "cell", 1, "red"),
            ("dns.ttl_seconds", "node/n", 1, "5"),
        ]);
        let layers = Layers::of(&unknown);
        let location = ConfigLocation { node: Some("n".into()), ..ConfigLocation::default() };
        for spec in keys::TABLE {
            assert_eq!(layers.winner(spec, &location), (spec.default(), None), "{}", spec.name);
        }
        let why: Vec<String> = unknown
            .values
            .iter()
            .map(|(slot, configured)| understand(slot, configured).expect_err("not understood").to_string())
            .collect();
        assert!(why[1].contains("version 2") && why[2].contains("from 64 to"), "{why:?}");
        assert!(why[4].contains("no such key"), "{why:?}");
    }
}
