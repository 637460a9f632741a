//! The journaled documents of projects that are cut over together, and actions on all of them in the source.

use std::convert::Infallible;

use super::error::PhaseError;
use super::parameters::Parameters;
use super::state::{Position, State};
use crate::cell::{Cell, CellError, Journal, Run};
use crate::copy::Disk;
use crate::document::{Document, Inventory, ItemKind, Key};
use crate::handover::{self, HandoverError};
use crate::manifest::Manifest;
use crate::source::{Source, parallel_map_on};

/// The name of the documents in the journal.
const SET: &str = "originals";
/// An action mostly waits for a guest, and each further round of actions adds a shutdown to the downtime.
const ACTIONS_MAX: usize = 64;

/// A function of [`handover`].
pub(super) type SourceAction = fn(&Source, &Document) -> Result<(), HandoverError>;

/// Projects with their imported resources, as the source showed them before the cutover changed them.
pub(super) struct Group {
    pub parameters: Parameters,
    pub documents: Inventory,
}

impl Group {
    pub(super) fn load(cell: &dyn Cell, journal: &Journal) -> Result<Group, PhaseError> {
        let documents = match State::decode(journal)?.position {
            Position::Unchanged | Position::Committed => Inventory::default(),
            // They are absent only after an interrupted `close`.
            Position::Returned => cell.load_documents(&journal.id, SET)?.unwrap_or_default(),
            Position::Frozen | Position::Staged | Position::Stopped | Position::Activated => {
                let documents = cell.load_documents(&journal.id, SET)?;
                documents.ok_or_else(|| PhaseError::Journal("it has no documents".to_owned()))?
            }
        };
        Ok(Group { parameters: Parameters::decode(journal)?, documents })
    }

    pub(super) fn save(&self, cell: &dyn Cell, run: &Run) -> Result<(), CellError> {
        cell.save_documents(run, SET, &self.documents)
    }

    pub(super) fn select(&self, is_wanted: impl Fn(&Document) -> bool) -> Group {
        Group { parameters: self.parameters.clone(), documents: self.documents.select(is_wanted) }
    }

    /// Fails if a document is refused, because a rollback would otherwise skip its running server.
    pub(super) fn translate(&self) -> Result<Manifest<'_>, PhaseError> {
        let manifest = Manifest::without_review(&self.documents, &self.parameters.options);
        if let Some(refusal) = manifest.findings.refusals().next() {
            return Err(PhaseError::Journal(format!("{} is refused: {}", refusal.key, refusal.text)));
        }
        Ok(manifest)
    }

    pub(super) fn list_projects(&self) -> Vec<&Document> {
        self.documents.of_kind(ItemKind::ProjectAccess).collect()
    }

    pub(super) fn list_copied_disks(&self) -> Vec<Disk> {
        [handover::compute::disks_to_copy(&self.documents), handover::volume::disks_to_copy(&self.documents)].concat()
    }

    /// The names of the copied disks that guests can write to.
    pub(super) fn list_writable_copies(&self) -> Vec<String> {
        let disks = self.list_copied_disks();
        disks.iter().filter(|disk| !matches!(disk, Disk::Snapshot { .. })).map(Disk::to_string).collect()
    }

    /// A phrase such as `2 servers`.
    pub(super) fn format_count(&self, kind: ItemKind) -> String {
        let count = self.documents.of_kind(kind).count();
        format!("{count} {kind}{}", if count == 1 { "" } else { "s" })
    }

    /// Attempts `action` for every document, so that one server that cannot start does not keep the others down.
    pub(super) fn collect_errors(
        &self,
        action: impl Fn(&Document) -> Result<(), HandoverError> + Sync,
    ) -> Vec<(Key, HandoverError)> {
        let documents: Vec<&Document> = self.documents.iter().collect();
        let Ok(errors) = parallel_map_on(ACTIONS_MAX, &documents, |document| {
            Ok::<_, Infallible>(action(document).err().map(|error| (document.key(), error)))
        });
        errors.into_iter().flatten().collect()
    }
}

/// Confirms that the source cannot use a resource, and has not changed it.
pub(super) fn verify_fence(source: &Source, original: &Document) -> Result<(), HandoverError> {
    handover::compute::verify(source, original)?;
    handover::volume::verify(source, original)?;
    handover::network::verify(source, original)
}
