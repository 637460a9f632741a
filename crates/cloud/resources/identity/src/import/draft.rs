//! The decision that all imported records share: create, merge, skip or refuse.

use auth::ProjectId;
use store::{Key, Reader, Record, Txn};

use crate::error::Error;
use crate::record::import_mark::is_staged;
use crate::record::{ImportMark, Provenance};
use crate::service::Identity;

/// The transaction that imports one record.
pub(super) struct Draft<'a, 'r> {
    pub(super) identity: &'a Identity,
    pub(super) provenance: &'a Provenance,
    pub(super) reader: &'a Reader<'r>,
    pub(super) txn: Txn,
}

impl Draft<'_, '_> {
    /// The record's mark, if it is from the same source.
    pub(super) fn find_mark<R: Record>(&self) -> Result<Option<ImportMark>, Error> {
        let mark = ImportMark::find::<R>(self.reader, &self.provenance.id)?;
        Ok(mark.filter(|mark| mark.source == self.provenance.source))
    }
}

/// The source's version of a record. `insert` and `merge` return the baseline for its mark.
pub(super) trait Importable {
    type Local: Record + Clone + PartialEq;
    /// Whether the record waits for a cutover.
    const IS_STAGED: bool = false;
    /// Whether the record consists of its key, so that an existing one is never foreign.
    const IS_RELATION: bool = false;

    fn local_key(&self) -> Key;

    fn insert(&self, draft: &mut Draft<'_, '_>) -> Result<Self::Local, Error>;

    /// Applies the source's changes since `baseline` to `current`.
    fn merge(
        &self,
        _draft: &mut Draft<'_, '_>,
        _current: &mut Self::Local,
        baseline: Self::Local,
    ) -> Result<Self::Local, Error> {
        Ok(baseline)
    }

    /// Whether a record with its id that was not imported is the same thing nevertheless.
    fn is_same_as(&self, _existing: &Self::Local) -> bool {
        false
    }

    /// The only project to which it gives access.
    fn project(&self) -> Option<&ProjectId> {
        None
    }

    fn import(&self, draft: &mut Draft<'_, '_>) -> Result<(), Error> {
        let reader = draft.reader;
        let stored = reader.entry(&self.local_key()).map(<Self::Local>::decode_entry).transpose()?;
        let baseline = match (stored, draft.find_mark::<Self::Local>()?) {
            (None, None) => self.insert(draft)?,
            (None, Some(_)) => match self.project() {
                Some(project) if is_staged(reader, project)? => self.insert(draft)?,
                Some(_) | None => return Ok(()),
            },
            // Two relations of the source can be one here. Without a mark, the second would undo a local revocation.
            (Some((existing, _)), None) if Self::IS_RELATION => existing,
            (Some((existing, _)), None) if self.is_same_as(&existing) => return Ok(()),
            (Some(_), None) => {
                let text =
                    "a resource of this cell has its id, and was not imported from this source. Delete that first";
                return Err(Error::Refused(text.to_owned()));
            }
            (Some((current, revision)), Some(mark)) => {
                let mut merged = current.clone();
                let baseline = self.merge(draft, &mut merged, <Self::Local>::decode(&mark.baseline)?)?;
                if merged != current {
                    draft.txn.replace(self.local_key(), revision, merged.encode());
                }
                baseline
            }
        };
        let mark = ImportMark { is_staged: Self::IS_STAGED, ..ImportMark::new(draft.provenance, &baseline) };
        Ok(mark.save(reader, &mut draft.txn)?)
    }
}
