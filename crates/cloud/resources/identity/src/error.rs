//! Errors of identity operations.

/// A query or a change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The resource does not exist.
    #[error("Could not find {kind}: {id}.")]
    NotFound {
        /// The resource kind.
        kind: &'static str,
        /// The requested id or name.
        id: String,
    },
    /// The name is taken.
    #[error("Conflict occurred attempting to store {kind} - Duplicate entry found with name {name}.")]
    Duplicate {
        /// The resource kind.
        kind: &'static str,
        /// The name.
        name: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request is valid, but not allowed.
    #[error("{0}")]
    Refused(String),
    /// The password queue is full; nothing was changed.
    #[error("too many passwords are being checked at the moment, try again soon")]
    Busy,
    /// This process has no key to sign tokens with.
    #[error("this process cannot sign tokens: {0}")]
    Signing(String),
    /// Stored user credentials cannot be encrypted or decrypted.
    #[error("credentials cannot be used now: {0}")]
    Encryption(String),
    /// The store is unavailable.
    #[error(transparent)]
    Read(#[from] store::ReadError),
    /// The change is valid, but the commit failed or its outcome is unknown.
    #[error(transparent)]
    Undecided(#[from] store::DecideError),
    /// The store contains a record that this release cannot decode.
    #[error(transparent)]
    Damaged(#[from] store::DecodeError),
}

impl Error {
    pub(crate) fn not_found(kind: &'static str, id: impl std::fmt::Display) -> Error {
        Error::NotFound { kind, id: id.to_string() }
    }

    pub(crate) fn duplicate(kind: &'static str, name: impl Into<String>) -> Error {
        Error::Duplicate { kind, name: name.into() }
    }
}

impl From<secrets::VaultError> for Error {
    fn from(error: secrets::VaultError) -> Error {
        Error::Encryption(error.0)
    }
}
