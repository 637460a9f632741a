//! The journaled facts from which cutover and rollback resume each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::PhaseError;
use crate::cell::Journal;

const NOTE: &str = "state";

/// The furthest point that a group has reached. It never decreases while the journal is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Position {
    /// Neither cloud has been changed.
    #[default]
    Unchanged,
    /// The projects are journaled. They may be disabled in the source, and records may be staged here.
    Frozen,
    /// All resources are journaled and staged. Servers may be locked or stopped, so the source is never read into
    /// documents again.
    Staged,
    /// The source has confirmed that all servers stopped. Addresses may be fenced there, and disks adopted or copied.
    Stopped,
    /// Guests may have run here. The copies are newer than the source's disks, and are never replaced.
    Activated,
    /// The source runs the projects again. Records and copies may be erased here.
    Returned,
    /// The commit is complete, apart from the removal of the journal's documents.
    Committed,
}

/// The state of a group, whatever its phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct State {
    pub position: Position,
    /// The cell has confirmed the release of all disks and addresses, and a rollback may have started servers in the source.
    pub is_released: bool,
    /// A rollback has restored the addresses in the source. Earlier releases cannot decode it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unfenced: bool,
    /// Distinguishes the copies from those of an earlier cutover. It is random, because a tenant who could predict the name
    /// of a temporary image could supply its data.
    pub attempt: u64,
}

impl State {
    pub(super) fn decode(journal: &Journal) -> Result<State, PhaseError> {
        let note = journal.progress.notes.get(NOTE);
        Ok(note.map(|note| serde_json::from_str(note)).transpose()?.unwrap_or_default())
    }

    pub(super) fn encode(self) -> Result<BTreeMap<String, String>, PhaseError> {
        Ok(BTreeMap::from([(NOTE.to_owned(), serde_json::to_string(&self)?)]))
    }

    pub(super) fn advance(&mut self, position: Position) {
        self.position = self.position.max(position);
    }
}
