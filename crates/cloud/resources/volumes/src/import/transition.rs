//! The next transition of an imported volume or snapshot, and its transaction.

use dispatch::{OperationRequest, Owners};
use node_spec::adoption::{AdoptionId, AdoptionStep};
use prost::Message;
use proto::volume::state::v1::{VolumeAdoption, VolumeOperation};
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use crate::attachment::Attachment;
use crate::backup_history::require_no_backup;
use crate::check::snapshots_of;
use crate::error::VolumeError;
use crate::import_state::{Import, ImportState};
use crate::operation::{self, VOLUME_DELETE, VOLUME_IMPORT};
use crate::volume::{Origin, VolumeRecord};
use crate::{charge, create};

/// The condition that the importer wants to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A node has checked the image.
    Verified,
    /// The image belongs to the cell. The caller has stopped its previous writer.
    Adopted,
    /// Servers can use it.
    Active,
    /// Servers cannot use it. Its data remains.
    Inactive,
    /// The image belongs to OpenStack. The caller has stopped its server.
    HandedBack,
    /// Its record and its copied data are deleted too.
    Withdrawn,
    /// It is an ordinary volume or snapshot.
    Committed,
}

impl Goal {
    pub(super) fn is_reversal(self) -> bool {
        matches!(self, Goal::Inactive | Goal::HandedBack | Goal::Withdrawn)
    }
}

/// The result of a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The goal is reached.
    Reached,
    /// An operation is running. If it fails, it sets [`Import::failure`].
    Running,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Nothing,
    Execute(AdoptionStep),
    Enter(ImportState),
    ClaimCopy,
    Remove,
    Commit,
    Refuse(&'static str),
}

/// The next transition for an RBD image.
fn next_for_image(goal: Goal, state: ImportState, is_snapshot: bool) -> Next {
    use ImportState::{Active, Adopted, Adopting, Returning, Staged, Verified};
    match (goal, state) {
        (Goal::Verified | Goal::Adopted, Staged) => Next::Execute(AdoptionStep::Probe),
        (Goal::Verified, _) => Next::Nothing,
        // No server needs a snapshot, so it is cloned and removed outside the downtime.
        (Goal::Adopted | Goal::HandedBack, _) if is_snapshot => Next::Nothing,
        (Goal::Active, Staged | Verified | Adopting | Returning) if !is_snapshot => {
            Next::Refuse("Its image has not been adopted. Repeat the cutover.")
        }
        // Its id may be marked as handed back, so that is completed before a new adoption.
        (Goal::Adopted | Goal::Active, Returning)
        | (Goal::HandedBack | Goal::Withdrawn, Adopting | Adopted | Active | Returning) => {
            Next::Execute(AdoptionStep::HandBack)
        }
        (Goal::Adopted | Goal::Active, Staged | Verified | Adopting) => Next::Execute(AdoptionStep::Adopt),
        (Goal::Active, Adopted) => Next::Enter(Active),
        (Goal::Inactive, Active) => Next::Enter(Adopted),
        (Goal::Withdrawn, Staged | Verified) => Next::Remove,
        (Goal::Committed, _) => Next::Commit,
        (Goal::Adopted | Goal::Active | Goal::Inactive | Goal::HandedBack, _) => Next::Nothing,
    }
}

/// The next transition for copied data.
fn next_for_copy(goal: Goal, state: ImportState) -> Next {
    match (goal, state) {
        (Goal::Active, ImportState::Staged) => Next::ClaimCopy,
        (Goal::Active, ImportState::Adopted) => Next::Enter(ImportState::Active),
        (Goal::Inactive, ImportState::Active) => Next::Enter(ImportState::Adopted),
        (Goal::Withdrawn, _) => Next::Remove,
        (Goal::Committed, _) => Next::Commit,
        (Goal::Verified | Goal::Adopted | Goal::Active | Goal::Inactive | Goal::HandedBack, _) => Next::Nothing,
    }
}

pub(super) struct Transition<'a, 'r> {
    pub(super) cx: &'a Cx,
    pub(super) reader: &'a Reader<'r>,
    pub(super) owners: &'a Owners,
    pub(super) volume: VolumeRecord,
    pub(super) revision: Revision,
}

impl Transition<'_, '_> {
    pub(super) fn plan(mut self, goal: Goal, txn: &mut Txn) -> Result<Progress, VolumeError> {
        let Some(import) = self.volume.import.as_deref().cloned() else {
            if goal.is_reversal() {
                return Err(VolumeError::Conflict("Its import has been committed, and cannot be reversed.".into()));
            }
            return Ok(Progress::Reached);
        };
        // Before any transition, so that no image is handed back under a server that was not withdrawn.
        if goal == Goal::Withdrawn {
            self.require_unused(txn)?;
        }
        let import = Import { failure: None, ..import };
        let next = match import.source {
            Some(_) => next_for_image(goal, import.state, self.volume.snapshot_of().is_some()),
            None => next_for_copy(goal, import.state),
        };
        match next {
            Next::Nothing => {}
            Next::Refuse(cause) => return Err(VolumeError::Conflict(cause.into())),
            Next::Execute(step) => return self.execute(step, import, txn),
            Next::Remove => return self.remove(import, txn),
            Next::Commit => return self.commit(import, txn),
            Next::Enter(state) => {
                if state == ImportState::Active {
                    // An interrupted rollback may be erasing its copy.
                    self.require_idle()?;
                }
                self.save(Some(Import { state, ..import }), txn);
            }
            Next::ClaimCopy => {
                let image = images::disk_copy::claim(self.reader, txn, *self.volume.id.as_uuid());
                let image = image.map_err(|error| VolumeError::Conflict(error.to_string()))?;
                let image_metadata = self.volume.image_metadata();
                self.volume.image = Some(Origin { image_metadata, ..create::origin(&image, self.volume.gib)? });
                self.save(Some(Import { state: ImportState::Active, ..import }), txn);
            }
        }
        Ok(Progress::Reached)
    }

    fn execute(self, step: AdoptionStep, mut import: Import, txn: &mut Txn) -> Result<Progress, VolumeError> {
        let input = VolumeAdoption { step: step.encode().into(), ..VolumeAdoption::default() };
        if self.running().is_some_and(|it| it.kind == VOLUME_IMPORT && it.input == input.encode_to_vec()) {
            return Ok(Progress::Running);
        }
        self.require_idle()?;
        match step {
            AdoptionStep::Adopt if import.state != ImportState::Adopting => {
                import.state = ImportState::Adopting;
                import.adoption = AdoptionId::random(self.cx.world());
            }
            AdoptionStep::HandBack => import.state = ImportState::Returning,
            AdoptionStep::Probe | AdoptionStep::Adopt | AdoptionStep::LeavePlaceholder => {}
        }
        let request = OperationRequest::new(VOLUME_IMPORT, self.volume.id, &input);
        let assigned = request.assign(self.cx, self.reader, self.owners);
        assigned.map_err(|error| VolumeError::Busy(error.to_string()))?.begin(self.cx, txn);
        self.save(Some(import), txn);
        Ok(Progress::Running)
    }

    fn remove(self, import: Import, txn: &mut Txn) -> Result<Progress, VolumeError> {
        if self.running().is_some_and(|operation| operation.kind == VOLUME_DELETE) {
            return Ok(Progress::Running);
        }
        self.require_idle()?;
        require_no_backup(self.reader, &self.volume)?;
        // No command to erase is ever sent for an adopted image.
        if import.source.is_some() || self.volume.node.is_none() {
            txn.remove(self.volume.key(), self.revision);
            charge::refund(&self.volume, txn);
            return Ok(Progress::Reached);
        }
        let input = VolumeOperation::default();
        operation::new(self.cx, self.reader, self.owners, self.volume.id, VOLUME_DELETE, &input)?.begin(self.cx, txn);
        self.save(Some(Import { state: ImportState::Adopted, ..import }), txn);
        Ok(Progress::Running)
    }

    fn commit(self, import: Import, txn: &mut Txn) -> Result<Progress, VolumeError> {
        if import.state != ImportState::Active {
            return Err(VolumeError::Conflict("Its import is not active. Finish the cutover first.".into()));
        }
        if import.source.is_some() && !snapshots_of(self.reader, self.volume.id)?.is_empty() {
            return self.execute(AdoptionStep::LeavePlaceholder, import, txn);
        }
        self.save(None, txn);
        Ok(Progress::Reached)
    }

    fn require_unused(&self, txn: &mut Txn) -> Result<(), VolumeError> {
        if let Some((attachment, _)) = self.reader.get::<Attachment>(&self.volume.id)? {
            return Err(VolumeError::Conflict(format!("Its server {} must be withdrawn first.", attachment.server)));
        }
        if let Some(snapshot) = snapshots_of(self.reader, self.volume.id)?.first() {
            return Err(VolumeError::Conflict(format!("Its snapshot {snapshot} must be withdrawn first.")));
        }
        if self.running().is_none() {
            txn.absent(Attachment::key_of(&self.volume.id));
        }
        Ok(())
    }

    fn require_idle(&self) -> Result<(), VolumeError> {
        match self.running() {
            Some(operation) => Err(VolumeError::Busy(format!("Its operation {} is still running.", operation.kind))),
            None => Ok(()),
        }
    }

    fn running(&self) -> Option<coordinator::Operation> {
        coordinator::record::running(self.reader, &self.volume.id.to_string()).map(|(operation, _)| operation)
    }

    fn save(self, import: Option<Import>, txn: &mut Txn) {
        let volume = VolumeRecord { import: import.map(Box::new), ..self.volume };
        txn.replace(volume.key(), self.revision, volume.encode());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_that_may_be_adopted_is_handed_back_first() {
        for state in [ImportState::Adopting, ImportState::Adopted, ImportState::Active, ImportState::Returning] {
            for is_snapshot in [false, true] {
                assert_eq!(next_for_image(Goal::Withdrawn, state, is_snapshot), Next::Execute(AdoptionStep::HandBack));
            }
        }
    }

    #[test]
    fn activation_never_takes_an_image_from_its_writer() {
        for state in [ImportState::Staged, ImportState::Verified, ImportState::Adopting, ImportState::Returning] {
            assert!(matches!(next_for_image(Goal::Active, state, false), Next::Refuse(_)), "{state:?}");
        }
    }
}
