//! The origin of a record that was imported from another cloud.

use auth::ProjectId;
use bytes::Bytes;
use proto::identity::state::v1 as stored;
use store::{About, AuditClass, DecodeError, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};

use super::Project;

/// Names a resource of another cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// Identifies that cloud.
    pub source: String,
    /// The resource's id there.
    pub id: String,
}

/// Distinguishes an imported record from a foreign one, and its local changes from those of the source.
///
/// It outlives its record, so that a repeated import cannot undo a deletion. The import deletes it once neither cloud has
/// the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportMark {
    /// The record's table, followed by its id in the source.
    pub id: String,
    /// Identifies the source.
    pub source: String,
    /// The encoded record as the source last showed it, without secrets.
    pub baseline: Bytes,
    /// Whether it is a project that is not cut over.
    pub is_staged: bool,
    /// Whether the source has deleted it, and it was retained here.
    pub is_orphan: bool,
}

impl ImportMark {
    /// The mark of a record that the source shows as `baseline`.
    pub fn new<R: Record>(provenance: &Provenance, baseline: &R) -> ImportMark {
        ImportMark {
            id: format!("{}{}", R::TABLE, provenance.id),
            source: provenance.source.clone(),
            baseline: baseline.encode(),
            is_staged: false,
            is_orphan: false,
        }
    }

    /// The mark of the `R` with this id in the source.
    pub fn find<R: Record>(reader: &Reader<'_>, id: &str) -> Result<Option<ImportMark>, DecodeError> {
        Ok(reader.get::<ImportMark>(&format!("{}{id}", R::TABLE))?.map(|(mark, _)| mark))
    }

    /// Adds it to `txn`, unless it is stored already.
    pub fn save(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecodeError> {
        match reader.get::<ImportMark>(&self.id)? {
            Some((stored, _)) if stored == *self => {}
            Some((_, revision)) => _ = txn.replace(self.key(), revision, self.encode()),
            None => _ = txn.create(self.key(), self.encode()),
        }
        Ok(())
    }

    /// Adds its deletion to `txn`.
    pub fn delete(&self, reader: &Reader<'_>, txn: &mut Txn) {
        if let Some(entry) = reader.entry(&self.key()) {
            txn.remove(self.key(), entry.modified);
        }
    }
}

/// Whether `project` is imported, and still runs in its source.
pub fn is_staged(reader: &Reader<'_>, project: &ProjectId) -> Result<bool, DecodeError> {
    Ok(ImportMark::find::<Project>(reader, project.as_str())?.is_some_and(|mark| mark.is_staged))
}

/// Copies the listed fields from `source` to `current`, except those in which `current` has left its `baseline`.
#[macro_export]
macro_rules! merge_fields {
    ($current:ident, $baseline:ident, $source:expr; $($field:ident),+) => {
        $(if $current.$field == $baseline.$field {
            $current.$field.clone_from(&$source.$field);
        })+
    };
}

impl Record for ImportMark {
    const TABLE: &'static str = "import-mark/";
    const ABOUT: About<ImportMark> = About::new("mark of an import", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::ImportMark;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }

    fn to_stored(&self) -> stored::ImportMark {
        let ImportMark { id, source, baseline, is_staged, is_orphan } = self.clone();
        stored::ImportMark { id, source, baseline, is_staged, is_orphan }
    }

    fn from_stored(stored: stored::ImportMark) -> Result<ImportMark, String> {
        let stored::ImportMark { id, source, baseline, is_staged, is_orphan } = stored;
        Ok(ImportMark { id, source, baseline, is_staged, is_orphan })
    }
}
