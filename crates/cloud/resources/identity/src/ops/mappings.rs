//! Mappings. A change applies to each user at the next login.

use serde_json::Value;
use store::{Record, Txn};

use crate::check::NAME_CHARS_MAX;
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::mapping::{RuleError, SchemaVersion};
use crate::record::Mapping;
use crate::service::Identity;

impl From<RuleError> for Error {
    fn from(error: RuleError) -> Error {
        Error::Invalid(error.to_string())
    }
}

/// The operations on mappings.
#[derive(Clone, Copy)]
pub struct Mappings<'a> {
    identity: &'a Identity,
}

impl<'a> Mappings<'a> {
    /// The mappings of this cell.
    pub fn new(identity: &'a Identity) -> Mappings<'a> {
        Mappings { identity }
    }

    /// Validates and stores a new mapping.
    pub async fn create(&self, mapping: &Mapping) -> Result<(), Error> {
        let id = mapping.id.as_str();
        let is_printable = !id.contains(|letter: char| letter == '/' || letter.is_control());
        if !is_printable || !(1..=NAME_CHARS_MAX).contains(&id.chars().count()) {
            let text = format!("The id of a mapping has 1 to {NAME_CHARS_MAX} printable characters, and no slash.");
            return Err(Error::Invalid(text));
        }
        mapping.compile()?;
        let created = self.identity.change(|reader| {
            if reader.entry(&mapping.key()).is_some() {
                return Err(Error::duplicate(Mapping::KIND, id));
            }
            let mut txn = Txn::new();
            txn.create(mapping.key(), mapping.encode());
            Decision::plain(txn, ())
        });
        created.await
    }

    /// Replaces the rules, and the schema version if one is given.
    pub async fn update(&self, id: &str, rules: &Value, version: Option<SchemaVersion>) -> Result<Mapping, Error> {
        let current = self.identity.get::<Mapping>(Mapping::KIND, id).await?;
        let mapping = Mapping::new(id, rules, version.unwrap_or(current.schema_version));
        self.overwrite(None, &mapping).await?;
        Ok(mapping)
    }

    /// Stores `new` if the stored mapping is still `old`, and returns whether it was.
    pub async fn replace(&self, old: &Mapping, new: &Mapping) -> Result<bool, Error> {
        self.overwrite(Some(old), new).await
    }

    async fn overwrite(&self, expected: Option<&Mapping>, mapping: &Mapping) -> Result<bool, Error> {
        mapping.compile()?;
        let written = self.identity.change(|reader| {
            let (current, revision) = require::<Mapping>(reader, Mapping::KIND, &mapping.id)?;
            if expected.is_some_and(|expected| *expected != current) {
                return Decision::nothing(false);
            }
            let mut txn = Txn::new();
            if current != *mapping {
                txn.replace(mapping.key(), revision, mapping.encode());
            }
            Decision::plain(txn, true)
        });
        written.await
    }

    /// Deletes a mapping. Protocols that name it refuse logins until it is created again.
    pub async fn delete(&self, id: &str) -> Result<(), Error> {
        let deleted = self.identity.change(|reader| {
            let (mapping, revision) = require::<Mapping>(reader, Mapping::KIND, id)?;
            let mut txn = Txn::new();
            txn.remove(mapping.key(), revision);
            Decision::plain(txn, ())
        });
        deleted.await
    }
}
