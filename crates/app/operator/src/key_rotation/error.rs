//! The failures of a rotation's steps.

use store::{DecideError, DecodeError, ReadError};

/// A step did not take effect, or that is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RotationError {
    /// The step is not permitted in this state.
    #[error("{0}")]
    Refused(String),
    /// A record cannot be decoded.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
    /// The commit did not happen, or its outcome is unknown.
    #[error(transparent)]
    Undecided(#[from] DecideError),
}

impl From<ReadError> for RotationError {
    fn from(error: ReadError) -> RotationError {
        RotationError::Undecided(error.into())
    }
}

impl From<RotationError> for tonic::Status {
    fn from(error: RotationError) -> tonic::Status {
        tonic::Status::from(match error {
            RotationError::Refused(_) | RotationError::Unreadable(_) => rpc::Error::no(error),
            RotationError::Undecided(DecideError::Unknown(_)) => rpc::Error::unknown(error),
            RotationError::Undecided(_) => rpc::Error::not_now(error),
        })
    }
}
