//! Errors of load balancer requests.

use networks::NetError;
use store::{CommitError, DecideError, DecodeError, ReadError};

use crate::id::ObjectKind;
use crate::keys;
use crate::tls::PendingLookups;

/// Why a request was not executed. The messages are for tenants; each variant names Octavia's status code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BalancerError {
    /// 404: the object does not exist.
    #[error("{kind} {id} not found.")]
    NotFound {
        /// Its kind.
        kind: ObjectKind,
        /// Its id.
        id: String,
    },
    /// 400: the request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// 501: Octavia has this feature, and this cloud does not.
    #[error("{0}")]
    Unsupported(String),
    /// 403: the caller may not do this.
    #[error("{0}")]
    Forbidden(String),
    /// 409: the request conflicts with an existing object.
    #[error("{0}")]
    Conflict(String),
    /// 403: the project's quota is exhausted.
    #[error("Quota has been met for resources: {0}")]
    OverQuota(ObjectKind),
    /// 403: a limit of one balancer, or on stored records, would be exceeded.
    #[error("{0}")]
    Limit(String),
    /// The request is valid so far, and must be decided again with the contents of its references.
    #[error("The certificates of the request have not been read.")]
    Unresolved(PendingLookups),
    /// The VIP port cannot be claimed, or the store has failed ([`NetError::Busy`], [`NetError::Damaged`] and
    /// [`NetError::Refused`]).
    #[error(transparent)]
    Network(#[from] NetError),
}

impl BalancerError {
    /// The error for an object that does not exist.
    pub fn missing(kind: ObjectKind, id: &impl ToString) -> BalancerError {
        BalancerError::NotFound { kind, id: id.to_string() }
    }

    /// An invalid request, with the phrase of Octavia's `ValidationException`.
    pub fn validation(detail: impl std::fmt::Display) -> BalancerError {
        BalancerError::Invalid(format!("Validation failure: {detail}"))
    }

    pub(crate) fn invalid(text: impl Into<String>) -> BalancerError {
        BalancerError::Invalid(text.into())
    }
}

impl From<DecideError> for BalancerError {
    fn from(error: DecideError) -> BalancerError {
        if let DecideError::Refused(CommitError::OverLimit { key, delta, .. }) = &error
            && *delta > 0
            && let Some(kind) = keys::counted_kind(key)
        {
            return BalancerError::OverQuota(kind);
        }
        if let DecideError::RecordLimit(text) = error {
            return BalancerError::Limit(text);
        }
        BalancerError::Network(error.into())
    }
}

impl From<ReadError> for BalancerError {
    fn from(error: ReadError) -> BalancerError {
        BalancerError::Network(error.into())
    }
}

impl From<DecodeError> for BalancerError {
    fn from(error: DecodeError) -> BalancerError {
        BalancerError::Network(error.into())
    }
}
