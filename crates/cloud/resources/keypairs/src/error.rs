//! Why a key pair request fails.

use store::{CommitError, DecideError, DecodeError, ReadError};

/// Why a key pair request fails. The message is meant for the client.
#[derive(Debug, thiserror::Error)]
pub enum KeyPairError {
    /// The user has no key pair with this name.
    #[error("Keypair {0} could not be found.")]
    NotFound(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The user already has a key pair with this name.
    #[error("Key pair '{0}' already exists.")]
    Exists(String),
    /// The user's quota would be exceeded.
    #[error("Quota exceeded, too many key pairs.")]
    OverQuota,
    /// A limit on stored records would be exceeded.
    #[error("{0}")]
    RecordLimit(String),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// A transient failure; the request can be retried.
    #[error("{0}")]
    Busy(String),
}

impl From<DecideError> for KeyPairError {
    fn from(error: DecideError) -> KeyPairError {
        let reason = match error {
            DecideError::Unreadable(error) => return error.into(),
            DecideError::Contended(_) => return KeyPairError::Busy(store::CONTENDED.into()),
            DecideError::Refused(CommitError::OverLimit { .. }) => return KeyPairError::OverQuota,
            DecideError::Refused(CommitError::Invalid(error)) => return KeyPairError::Invalid(error.refusal()),
            DecideError::RecordLimit(text) => return KeyPairError::RecordLimit(text),
            DecideError::Refused(_) => store::UNWRITABLE,
            DecideError::Unknown(_) => store::UNDECIDED,
        };
        tracing::warn!(%error, "a request could not be committed");
        KeyPairError::Busy(reason.into())
    }
}

impl From<ReadError> for KeyPairError {
    fn from(error: ReadError) -> KeyPairError {
        tracing::warn!(%error, "a request could not read the store");
        KeyPairError::Busy(error.for_tenants().into())
    }
}
