//! The refusals of requests about the recycle bin.

use store::{DecideError, DecodeError, ReadError};

/// Why a request has failed. The failure of a single item is a part of the plan or of the run instead.
#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    /// The request is malformed or ambiguous.
    #[error("{0}")]
    Invalid(String),
    /// It names an unknown project, resource or undo.
    #[error("{0}")]
    NotFound(String),
    /// The state of the bin or of the project forbids it.
    #[error("{0}")]
    Conflict(String),
    /// The store is unavailable.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record is unreadable.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The commit has failed, or its outcome is unknown.
    #[error(transparent)]
    Decide(#[from] DecideError),
}

impl From<UndoError> for tonic::Status {
    fn from(error: UndoError) -> tonic::Status {
        tonic::Status::from(match error {
            UndoError::Invalid(_) | UndoError::NotFound(_) | UndoError::Conflict(_) | UndoError::Decode(_) => {
                rpc::Error::no(error)
            }
            UndoError::Decide(DecideError::Unknown(_)) => rpc::Error::unknown(error),
            UndoError::Read(_) | UndoError::Decide(_) => rpc::Error::not_now(error),
        })
    }
}
