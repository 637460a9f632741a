//! The reasons why a phase ends early.

use std::fmt;

use telemetry::problems::printable;

use crate::cell::CellError;
use crate::copy::CopyError;
use crate::document::Key;
use crate::handover::HandoverError;
use crate::hashes::HashFileError;
use crate::manifest::Failure;
use crate::plan::{PlanError, ProjectError};
use crate::source::SourceError;

/// One cause, such as an unreachable node, can fail thousands of items.
const LINES_MAX: usize = 50;

/// Why a phase is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum PhaseError {
    /// A call to the source failed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A call to the cell failed.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// An argument names no single project.
    #[error(transparent)]
    Project(#[from] ProjectError),
    /// The projects were not analysed.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The export of hashes does not fit the source.
    #[error(transparent)]
    Hashes(#[from] HashFileError),
    /// Disks or images were not copied.
    #[error("the copy is incomplete:{}", format_lines(.0))]
    Copy(Vec<CopyError>),
    /// Actions failed in the source.
    #[error("the source has not confirmed the step:{}", format_lines(.0))]
    Handover(Vec<HandoverError>),
    /// Actions failed in the cell.
    #[error("the cell has not confirmed the step:{}", format_lines(.0))]
    Import(Vec<Failure>),
    /// The plan has refusals.
    #[error("the cutover is refused. Fix these causes, or leave a resource in the source with --leave ID:{}", format_lines(.0))]
    Blocked(Vec<String>),
    /// Users would gain or lose access.
    #[error("the cutover would change who has access. Fix these causes, or accept them with --leave logins:{}", format_lines(.0))]
    Logins(Vec<String>),
    /// The project of a rehearsal could not be created.
    #[error("the rehearsal cannot create its project in the source: {0}")]
    Rehearsal(String),
    /// Linked projects were not named.
    #[error("these projects share resources with the named ones. Name them too; `plan` has the reasons:{}", format_lines(.0))]
    IncompleteGroup(Vec<String>),
    /// The named projects do not have the same journal.
    #[error("the cutover of {0} has begun without the other named projects. Name those in a separate command")]
    OtherGroup(String),
    /// The cell has no journal of shared resources.
    #[error("this cell has no resources of the source. Run `mainstay import openstack prepare` first")]
    NotPrepared,
    /// The cell's journals are for another cloud.
    #[error("this cell imports from another source cloud or region. Select the one that `prepare` used, with --source")]
    OtherSource,
    /// A resumed cutover was given other options.
    #[error("the cutover of {0} has begun with other options. Omit them, or roll it back first")]
    OtherOptions(String),
    /// The project has no finished cutover.
    #[error("project {0} is not cut over. See `mainstay import openstack status`")]
    NotCutOver(String),
    /// The point of no return has passed.
    #[error("{0} is committed, and cannot return to the source or be imported again")]
    Committed(String),
    /// A rollback would lose resources.
    #[error(
        "the source no longer has these resources, so a rollback would lose them:{}\nTo run the project here, use \
         `cutover`. To roll back without them, add{}",
        format_lines(.0),
        format_abandon_flags(.0)
    )]
    DeletedInSource(Vec<Key>),
    /// Resources that cannot return to the source depend on imported ones, or would stay live.
    #[error("these resources were created here, and cannot return to the source. Delete them first:{}", format_lines(.0))]
    CreatedHere(Vec<Key>),
    /// A commit could delete the only disks of servers or volumes.
    #[error(
        "these resources are lost here, and the source may have their only disks:{}\nRecover them, or use `rollback`. To \
         commit without their disks, delete them in the source first",
        format_lines(.0)
    )]
    LostHere(Vec<String>),
    /// The operator has not agreed.
    #[error("not confirmed. Answer yes at a terminal, or add --yes")]
    Declined,
    /// The journal is not as this release writes it.
    #[error("the journal cannot be used: {0}. Run the command with the release that began the takeover")]
    Journal(String),
}

impl From<HandoverError> for PhaseError {
    fn from(error: HandoverError) -> PhaseError {
        PhaseError::Handover(vec![error])
    }
}

impl From<CopyError> for PhaseError {
    fn from(error: CopyError) -> PhaseError {
        PhaseError::Copy(vec![error])
    }
}

impl From<serde_json::Error> for PhaseError {
    fn from(error: serde_json::Error) -> PhaseError {
        PhaseError::Journal(error.to_string())
    }
}

/// Fails with `error`, unless there are no `causes`.
pub(super) fn require_none<T>(causes: Vec<T>, error: fn(Vec<T>) -> PhaseError) -> Result<(), PhaseError> {
    if causes.is_empty() { Ok(()) } else { Err(error(causes)) }
}

fn format_lines(causes: &[impl fmt::Display]) -> String {
    let mut lines: Vec<String> = causes.iter().map(|cause| format!("\n  {}", printable(&cause.to_string()))).collect();
    lines.dedup();
    if lines.len() > LINES_MAX {
        let omitted = lines.split_off(LINES_MAX).len();
        lines.push(format!("\n  and {omitted} more"));
    }
    lines.concat()
}

fn format_abandon_flags(keys: &[Key]) -> String {
    keys.iter().flat_map(|key| [" --abandon ", &key.id]).collect()
}
