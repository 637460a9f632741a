//! The sequence of phases, and the actions of each. Pure.

use secrets::VaultError;
use store::{CommitError, DecideError, DecodeError, ReadError};
use world::Wall;

use super::record::{Journal, Phase, Progress};
use crate::action::Action;

/// The longest id of a journal, or name of a set.
const NAME_BYTES_MAX: usize = 128;

/// Why a journal was not read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalError {
    /// A newer run has begun.
    #[error("another run of `mainstay import` has replaced this one")]
    Fenced,
    /// The request is not possible in the journal's state.
    #[error("{0}")]
    Refused(String),
    /// The store or the vault is unavailable, or the outcome is unknown. Repeat the request.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ReadError> for JournalError {
    fn from(error: ReadError) -> JournalError {
        JournalError::Unavailable(error.to_string())
    }
}

impl From<VaultError> for JournalError {
    fn from(error: VaultError) -> JournalError {
        JournalError::Unavailable(error.0)
    }
}

impl From<DecodeError> for JournalError {
    fn from(error: DecodeError) -> JournalError {
        JournalError::Refused(error.to_string())
    }
}

impl From<DecideError> for JournalError {
    fn from(error: DecideError) -> JournalError {
        if let DecideError::Refused(CommitError::Invalid(invalid)) = &error {
            return JournalError::Refused(invalid.to_string());
        }
        JournalError::Unavailable(error.to_string())
    }
}

impl From<JournalError> for tonic::Status {
    fn from(error: JournalError) -> tonic::Status {
        match error {
            JournalError::Fenced => tonic::Status::aborted(error.to_string()),
            JournalError::Refused(reason) => tonic::Status::failed_precondition(reason),
            JournalError::Unavailable(reason) => tonic::Status::unavailable(reason),
        }
    }
}

/// The request for a new run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Begin {
    /// The journal's id.
    pub journal: String,
    /// Identifies the source cloud.
    pub source: String,
    /// The ids of the projects.
    pub projects: Vec<String>,
    /// The phase to begin or resume.
    pub phase: Phase,
    /// The epoch that the caller has read; 0 if there was no journal.
    pub epoch: u64,
    /// The operator's options, as JSON without secrets.
    pub options: String,
}

impl Begin {
    /// The journal that follows `previous`.
    pub(super) fn apply(&self, previous: Option<Journal>, nonce: u64, now: Wall) -> Result<Journal, JournalError> {
        check_name(&self.journal)?;
        if previous.as_ref().map_or(0, |journal| journal.epoch) != self.epoch {
            return Err(JournalError::Fenced);
        }
        let mut journal = Journal {
            id: self.journal.clone(),
            source: self.source.clone(),
            projects: self.projects.clone(),
            phase: self.phase,
            epoch: self.epoch + 1,
            options: self.options.clone(),
            progress: Progress::default(),
            is_closed: false,
            updated: now,
            sets: Vec::new(),
            nonce,
            sequence: 0,
        };
        journal.projects.sort();
        let previous = previous.filter(|previous| !previous.is_rolled_back());
        if let Some(cause) = find_obstacle(previous.as_ref(), &journal) {
            return Err(JournalError::Refused(format!("the {} of {} cannot begin: {cause}", self.phase, self.journal)));
        }
        if let Some(previous) = previous {
            if previous.phase == self.phase && !previous.progress.is_finished {
                journal.progress.step = previous.progress.step;
            }
            journal.progress.notes = previous.progress.notes;
            journal.sets = previous.sets;
        }
        Ok(journal)
    }
}

fn find_obstacle(previous: Option<&Journal>, next: &Journal) -> Option<&'static str> {
    let Some(previous) = previous else {
        return matches!(next.phase, Phase::Rollback | Phase::Commit).then_some("it has not been cut over");
    };
    if previous.source != next.source {
        return Some("it was begun with another source cloud. Select that source");
    }
    if previous.projects != next.projects {
        return Some("it was begun with other projects. Name those, or roll them back first");
    }
    match (previous.phase, next.phase) {
        (Phase::Prepare, Phase::Prepare) | (Phase::Cutover | Phase::Rollback, Phase::Cutover | Phase::Rollback) => None,
        (Phase::Prepare, _) | (_, Phase::Prepare) => Some("shared resources and projects have separate journals"),
        (Phase::Cutover, Phase::Commit) if previous.progress.is_finished => None,
        (Phase::Cutover | Phase::Rollback, Phase::Commit) => Some("its cutover is not complete. Run the cutover first"),
        (Phase::Commit, Phase::Commit) if !previous.is_closed => None,
        (Phase::Commit, _) => Some("it has been committed"),
    }
}

impl Phase {
    /// Refuses an action that would give a disk two writers, or end the way back early.
    pub fn permit(self, action: Action) -> Result<(), JournalError> {
        let is_permitted = match action {
            Action::Create | Action::Verify => true,
            Action::Adopt | Action::Activate => self != Phase::Rollback,
            Action::Deactivate | Action::ReturnDisks | Action::Withdraw => self != Phase::Commit,
            Action::Commit => matches!(self, Phase::Prepare | Phase::Commit),
        };
        let refusal = || JournalError::Refused(format!("`{}` is not possible during a {self}", action.audit_name()));
        is_permitted.then_some(()).ok_or_else(refusal)
    }
}

/// Refuses a name that could not be one part of a key.
pub(super) fn check_name(name: &str) -> Result<(), JournalError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/');
    if is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(JournalError::Refused(format!(
        "a name in the journal has 1 to {NAME_BYTES_MAX} ASCII characters, and no slash"
    )))
}
