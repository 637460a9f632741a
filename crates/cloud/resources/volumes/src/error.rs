//! Errors for volume requests, worded for the tenant.

use node_spec::{Failure, failure};
use placement::quota;
use store::{CommitError, DecideError, DecodeError, ReadError};

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// There is no such volume, or the caller may not see it.
    #[error("Volume {0} could not be found.")]
    NotFound(String),
    /// A resource other than a volume does not exist.
    #[error("{resource} {id} could not be found.")]
    Missing {
        /// The kind of resource.
        resource: &'static str,
        /// Its id or name.
        id: String,
    },
    /// The name is already in use, or the request conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The caller lacks permission.
    #[error("{0}")]
    Forbidden(String),
    /// The volume has changed since the caller read it.
    #[error("The volume has changed since it was read.")]
    Changed,
    /// The project's quota would be exceeded.
    #[error("Quota exceeded for {resource}: Requested {wanted}, but already used {used} of {limit} {resource}")]
    OverQuota {
        /// The resource.
        resource: String,
        /// The requested amount.
        wanted: u64,
        /// The amount in use.
        used: u64,
        /// The limit.
        limit: u64,
    },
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

impl From<DecideError> for VolumeError {
    fn from(undecided: DecideError) -> VolumeError {
        match undecided {
            DecideError::Unreadable(error) => error.into(),
            DecideError::Contended(_) => VolumeError::Busy(store::CONTENDED.into()),
            DecideError::Refused(CommitError::OverLimit { key, current, delta, limit }) => {
                let resource = quota::parse_used_key(&key).map_or_else(|| key.to_string(), |(_, resource)| resource);
                VolumeError::OverQuota { resource, wanted: delta.unsigned_abs(), used: current, limit }
            }
            DecideError::Refused(CommitError::Invalid(error)) => VolumeError::Invalid(error.refusal()),
            DecideError::Refused(error) => {
                tracing::warn!(%error, "a change of a volume could not be committed");
                VolumeError::Busy(store::UNWRITABLE.into())
            }
            DecideError::RecordLimit(text) => VolumeError::RecordLimit(text),
            DecideError::Unknown(reason) => {
                tracing::warn!(reason, "a change of a volume could not be decided");
                VolumeError::Busy(store::UNDECIDED.into())
            }
        }
    }
}

impl From<ReadError> for VolumeError {
    fn from(error: ReadError) -> VolumeError {
        tracing::warn!(%error, "a request could not read the store");
        VolumeError::Busy(error.for_tenants().into())
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Failure {
        let is_over_quota = matches!(error, VolumeError::OverQuota { .. } | VolumeError::RecordLimit(_));
        if is_over_quota { failure!(QuotaExceeded, "{error}") } else { error.to_string().into() }
    }
}
