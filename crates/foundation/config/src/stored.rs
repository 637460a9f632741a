//! The tables: values, the head, and the history. Only this module converts between their stored and in-memory forms.

use bytes::Bytes;
use proto::config::state::v1 as stored;
use store::{
    About, AuditClass, AuditRank, AuditSummary, Entry, Key, Record, RecordLimit, Redaction, Revision, WrittenBy,
};
use world::Wall;

use crate::document::{Slot, StoredValue};
use crate::scope::Scope;

/// A value that is set. The change that unsets it removes this record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ValueRecord {
    pub(crate) slot: Slot,
    pub(crate) configured: StoredValue,
}

impl Record for ValueRecord {
    const TABLE: &'static str = "config/value/";
    const ABOUT: About<ValueRecord> =
        About::<Self>::new("configuration value", WrittenBy::Cell, RecordLimit::Operators)
            .with_redaction(Redaction::Included)
            .audited(AuditRank(410), |stored| AuditSummary::named(stored.key));
    type Stored = stored::Value;
    type Id = Slot;

    fn id(&self) -> String {
        self.slot.to_string()
    }

    fn to_stored(&self) -> stored::Value {
        stored::Value {
            key: self.slot.key.clone(),
            scope: self.slot.scope.to_string(),
            schema: self.configured.schema,
            text: self.configured.text.clone(),
        }
    }

    fn from_stored(stored: stored::Value) -> Result<ValueRecord, String> {
        let slot = Slot { key: stored.key, scope: Scope::from_text(&stored.scope) };
        Ok(ValueRecord { slot, configured: StoredValue { schema: stored.schema, text: stored.text } })
    }
}

/// The head of the configuration. Every change rewrites it, and nothing else does: so there is only one change at a time, and
/// the revision of this record is that of the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// The number of the newest change.
    pub(crate) changes: u64,
    /// The revision of the newest change that was removed from the history.
    pub(crate) forgotten: Revision,
}

impl Head {
    /// There is only one.
    pub(crate) const ID: &'static str = "cell";
}

impl Record for Head {
    const TABLE: &'static str = "config/head/";
    const ABOUT: About<Head> = About::new("configuration head", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .with_audit_class(AuditClass::Internal);
    type Stored = stored::Head;
    type Id = str;

    fn id(&self) -> String {
        Head::ID.to_owned()
    }

    fn to_stored(&self) -> stored::Head {
        stored::Head { changes: self.changes, forgotten: self.forgotten.as_u64() }
    }

    fn from_stored(stored: stored::Head) -> Result<Head, String> {
        Ok(Head { changes: stored.changes, forgotten: Revision::from_u64(stored.forgotten) })
    }
}

/// One value's change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The key and scope of the value.
    pub slot: Slot,
    /// The old value.
    pub old: Option<StoredValue>,
    /// The new value.
    pub new: Option<StoredValue>,
}

/// A change of the configuration. Its revision is that of its record (in the store in which it was made), which is written
/// once, and removed by the change that comes [`crate::plan::HISTORY_MAX`] later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Its number.
    pub number: u64,
    /// When, by the clock of the process that made it; informational only.
    pub at: Wall,
    /// The author.
    pub author: String,
    /// The changed values.
    pub lines: Vec<Line>,
    /// The revision that it restored, if it is a rollback.
    pub rolled_back_to: Option<u64>,
    /// A random token by which its writer recognizes it.
    pub token: [u8; 16],
    /// The revision at which it was made, if that was in another store: a copy of the store has revisions of its own.
    pub original_revision: Option<Revision>,
}

impl Record for Change {
    const TABLE: &'static str = "config/change/";
    const ABOUT: About<Change> = About::new("configuration change", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Internal);
    type Stored = stored::Change;
    type Id = str;

    fn id(&self) -> String {
        Change::id_of(self.number)
    }

    fn to_stored(&self) -> stored::Change {
        let configured =
            |configured: &StoredValue| stored::StoredValue { schema: configured.schema, text: configured.text.clone() };
        let line = |line: &Line| stored::Line {
            key: line.slot.key.clone(),
            scope: line.slot.scope.to_string(),
            old: line.old.as_ref().map(configured),
            new: line.new.as_ref().map(configured),
        };
        stored::Change {
            number: self.number,
            at_us: self.at.as_micros(),
            author: self.author.clone(),
            lines: self.lines.iter().map(line).collect(),
            rolled_back_to: self.rolled_back_to,
            token: Bytes::copy_from_slice(&self.token),
            original_revision: self.original_revision.map(Revision::as_u64),
        }
    }

    fn from_stored(stored: stored::Change) -> Result<Change, String> {
        let configured =
            |configured: stored::StoredValue| StoredValue { schema: configured.schema, text: configured.text };
        let line = |line: stored::Line| Line {
            slot: Slot { key: line.key, scope: Scope::from_text(&line.scope) },
            old: line.old.map(configured),
            new: line.new.map(configured),
        };
        Ok(Change {
            number: stored.number,
            at: Wall::from_micros(stored.at_us),
            author: stored.author,
            lines: stored.lines.into_iter().map(line).collect(),
            rolled_back_to: stored.rolled_back_to,
            token: stored.token.as_ref().try_into().map_err(|_| "its token is not 16 bytes".to_owned())?,
            original_revision: stored.original_revision.map(Revision::from_u64),
        })
    }
}

impl Change {
    /// Padded, so that the keys are in the order of the changes.
    pub(crate) fn id_of(number: u64) -> String {
        format!("{number:020}")
    }

    /// Its revision, given that of its record.
    pub(crate) fn revision(&self, modified: Revision) -> Revision {
        self.original_revision.unwrap_or(modified)
    }
}

/// The record under `key` as the copy of a store must have it; `None`: unchanged. The history keeps its old revisions, because
/// rollbacks ask for them. The head gets a new one, which is newer than any that a process has seen.
///
/// # Errors
/// If it cannot be read.
pub fn carry(key: &Key, entry: &Entry) -> Result<Option<Bytes>, String> {
    if !key.as_bytes().starts_with(Change::TABLE.as_bytes()) {
        return Ok(None);
    }
    let read = Change::decode_entry(entry);
    let (change, modified) = read.map_err(|error| format!("the configuration change {key} cannot be read: {error}"))?;
    let made = Some(change.revision(modified));
    Ok(Some(Change { original_revision: made, ..change }.encode()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip() {
        let slot = Slot { key: "k".into(), scope: Scope::Node("n".into()) };
        let configured = StoredValue { schema: 3, text: "höre".into() };
        let set = ValueRecord { slot: slot.clone(), configured: configured.clone() };
        assert_eq!(ValueRecord::decode(&set.encode()), Ok(set));
        let head = Head { changes: 7, forgotten: Revision::from_u64(5) };
        assert_eq!(Head::decode(&head.encode()), Ok(head));
        let change = Change {
            number: 8,
            at: Wall::from_micros(9),
            author: "operator/admin".into(),
            lines: vec![
                Line { slot: slot.clone(), old: None, new: Some(configured.clone()) },
                Line { slot, old: Some(configured), new: None },
            ],
            rolled_back_to: Some(0),
            token: [4; 16],
            original_revision: Some(Revision::from_u64(6)),
        };
        assert_eq!(Change::decode(&change.encode()), Ok(change));
    }
}
