//! The errors of the key manager. They begin with Barbican's phrases, and never contain a payload.

use secrets::VaultError;
use store::{DecideError, DecodeError, ReadError};

use crate::id::{Reference, SecretId};

/// Why a request was not executed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The secret or container does not exist.
    #[error("{}", describe_missing(.0))]
    NotFound(Reference),
    /// The second step of the secret's creation has not happened.
    #[error("Sorry but your secret has no payload. Add one with `openstack secret update {0} PAYLOAD`.")]
    NoPayload(SecretId),
    /// An order, a consumer, an entry, a metadata key or a quota does not exist.
    #[error("{0}")]
    PartNotFound(&'static str),
    /// The caller lacks a right.
    #[error("This attempt is not allowed - please review your user/project privileges. It needs {needs}.")]
    Forbidden {
        /// The missing right.
        needs: &'static str,
    },
    /// A member of the request is invalid.
    #[error("Provided object does not match schema: {reason}. Invalid property: '{property}'")]
    Invalid {
        /// The member.
        property: &'static str,
        /// The cause and the fix.
        reason: &'static str,
    },
    /// The request would overwrite existing data.
    #[error("{0}")]
    Conflict(&'static str),
    /// A payload or a record would exceed its size.
    #[error("Provided information too large to process: {part} may have at most {bytes_max} bytes.")]
    TooLarge {
        /// The oversized data.
        part: &'static str,
        /// Its limit.
        bytes_max: usize,
    },
    /// The project's quota is exhausted.
    #[error(
        "Creation not allowed because a quota has been reached: the project may have {limit} {resource}. Delete some, or \
         ask an administrator to raise the quota."
    )]
    OverQuota {
        /// The quota's name.
        resource: &'static str,
        /// Its value.
        limit: u64,
    },
    /// Too many key pairs are being generated.
    #[error("Too many keys are being generated. Try again in a moment.")]
    Busy,
    /// The vault lacks its key.
    #[error(transparent)]
    Vault(#[from] VaultError),
    /// The store cannot be read, has refused the commit, or has not answered.
    #[error(transparent)]
    Store(#[from] DecideError),
    /// A record cannot be decoded.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
}

impl Error {
    /// Whether the cause is in the cell, and not in the request.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Error::Busy | Error::Vault(_) | Error::Store(_) | Error::Damaged(_))
    }
}

fn describe_missing(reference: &Reference) -> String {
    match reference {
        Reference::Secret(_) => format!("Secret not found. {reference} does not exist, or has expired."),
        Reference::Container(_) => format!("Secrets container not found. {reference} does not exist."),
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Error {
        Error::Store(error.into())
    }
}

impl From<auth::NoProject> for Error {
    fn from(_: auth::NoProject) -> Error {
        Error::Forbidden { needs: "a token for a project" }
    }
}

/// A text is not the name of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the type is unknown")]
pub struct UnknownName;

/// Parses a field of a stored record. The error is that of [`store::Record::from_stored`].
pub(crate) fn parse_stored<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not a valid id or type"))
}
