//! The failure of an action on one item. Each domain's module converts its own errors.

use serde::{Deserialize, Serialize};
use store::{CommitError, DecideError, DecodeError, ReadError};

use crate::key::Key;

/// Why an action on an item failed. A text names the cause and the fix; the report adds the item's key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportError {
    /// The cell does not accept the item.
    #[error("{0}")]
    Refused(String),
    /// Another resource has its id, name or address.
    #[error("{0}")]
    Conflict(String),
    /// An operation has ended without success. The action can be repeated when the cause is fixed.
    #[error("{0}")]
    Failed(String),
    /// The action is impossible at present, is still running, or has an unknown outcome. Repeat it.
    #[error("{0}")]
    Unavailable(String),
    /// It was not attempted, because the action failed on an item that precedes it.
    #[error("it waits for {0}, which has failed")]
    Blocked(Key),
}

impl From<ReadError> for ImportError {
    fn from(error: ReadError) -> ImportError {
        ImportError::Unavailable(error.to_string())
    }
}

impl From<DecodeError> for ImportError {
    fn from(error: DecodeError) -> ImportError {
        ImportError::Failed(error.to_string())
    }
}

impl From<DecideError> for ImportError {
    fn from(error: DecideError) -> ImportError {
        match error {
            DecideError::Refused(CommitError::Invalid(invalid)) => ImportError::Refused(invalid.refusal()),
            DecideError::Refused(CommitError::OverLimit { .. }) | DecideError::RecordLimit(_) => {
                ImportError::Refused(error.to_string())
            }
            DecideError::Refused(_)
            | DecideError::Unreadable(_)
            | DecideError::Contended(_)
            | DecideError::Unknown(_) => ImportError::Unavailable(error.to_string()),
        }
    }
}
