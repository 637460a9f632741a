//! Decides whether a watch has missed changes. Pure.
//!
//! Every commit writes the head after its data. etcd counts these writes, so a missing commit skips a number. The head's value
//! counts the events of its commit, which reveals a missing part.

use crate::keys;
use crate::wire::mvccpb::KeyValue;

/// A commit, as the head describes it. All zero before the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommitStamp {
    /// Its etcd revision.
    pub(crate) revision: u64,
    /// Its position among the cell's commits. Unlike the revision, it does not rise with other writes to etcd.
    pub(crate) sequence: u64,
    /// The least number of data keys that it has changed.
    events_min: u64,
}

/// The evidence that a watch has missed changes. Revisions are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Gap {
    #[error("the history is compacted at revision {0} or later")]
    Compacted(u64),
    #[error("a commit before revision {0} is missing")]
    MissingCommit(u64),
    #[error("a part of revision {0} is missing")]
    PartialCommit(u64),
    #[error("revision {0} does not arrive")]
    Stalled(u64),
}

impl CommitStamp {
    pub(crate) fn of(head: &KeyValue) -> CommitStamp {
        CommitStamp {
            revision: keys::number(head.mod_revision),
            sequence: keys::number(head.version),
            events_min: head.value.first_chunk().copied().map_or(0, u64::from_be_bytes),
        }
    }

    /// Checks that this commit follows the one with the sequence number `previous`, and is complete with `events` events.
    pub(crate) fn check(self, previous: u64, events: u64) -> Result<(), Gap> {
        if self.sequence != previous + 1 {
            Err(Gap::MissingCommit(self.revision))
        } else if events < self.events_min {
            Err(Gap::PartialCommit(self.revision))
        } else {
            Ok(())
        }
    }
}
