//! The errors of operations on images.

use store::{DecideError, DecodeError, ReadError};

use crate::rules::ChangeError;

/// Why an operation on an image failed.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// There is no such image, as far as the viewer can tell.
    #[error("no such image")]
    NotFound,
    /// The id is taken.
    #[error("an image with this id exists or has existed: choose another id, or omit it")]
    Exists,
    /// It must be unprotected first.
    #[error("the image is protected: clear that before deleting it")]
    Protected,
    /// The project is over its quota.
    #[error("quota exceeded for {resource}: requested {more}, but already used {used} of {limit}")]
    OverLimit {
        /// The limit's name.
        resource: &'static str,
        /// The limit.
        limit: u64,
        /// The current usage.
        used: u64,
        /// The requested amount, as far as it is known.
        more: u64,
    },
    /// A limit on stored records would be exceeded.
    #[error("{0}")]
    RecordLimit(String),
    /// The rules refuse it.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The record cannot be decoded.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// The store is unavailable, or the outcome is unknown.
    #[error("{reason}")]
    Unavailable {
        /// The cause.
        reason: String,
    },
}

impl From<DecideError> for ImageError {
    fn from(undecided: DecideError) -> ImageError {
        let reason = match undecided {
            DecideError::Unreadable(error) => return error.into(),
            DecideError::Contended(_) => "the image kept changing",
            DecideError::RecordLimit(text) => return ImageError::RecordLimit(text),
            DecideError::Refused(_) => store::UNWRITABLE,
            DecideError::Unknown(_) => store::UNDECIDED,
        };
        tracing::warn!(error = %undecided, "a change to an image failed");
        ImageError::Unavailable { reason: reason.into() }
    }
}

impl From<ReadError> for ImageError {
    fn from(error: ReadError) -> ImageError {
        tracing::warn!(%error, "a request could not read the store");
        ImageError::Unavailable { reason: error.for_tenants().into() }
    }
}

/// Why an update failed.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError<E> {
    /// The caller rejected the change after seeing the image.
    #[error("the requested change does not apply to the image")]
    Rejected(E),
    /// The image.
    #[error(transparent)]
    Image(#[from] ImageError),
}
