//! Why something is not done to a volume, in words for the tenant.

use placement::quota;
use store::{CommitError, DecodeError, ReadError, Undecided};

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// There is no such volume, or the caller may not see it.
    #[error("Volume {0} could not be found.")]
    NotFound(String),
    /// There is no such thing beside volumes.
    #[error("{what} {id} could not be found.")]
    Missing {
        /// What it is.
        what: &'static str,
        /// Its id or name.
        id: String,
    },
    /// Its name is another one's.
    #[error("{0}")]
    Taken(String),
    /// It makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// The caller may not.
    #[error("{0}")]
    Forbidden(String),
    /// The caller has read something that is no longer so.
    #[error("The volume has changed since it was read.")]
    Changed,
    /// The project has as much as it may have.
    #[error("Quota exceeded: the project may have {limit} {resource}, has {used}, and {wanted} more are asked for.")]
    OverQuota {
        /// Of what.
        resource: String,
        /// How much was asked for.
        wanted: u64,
        /// How much it has.
        used: u64,
        /// How much it may have.
        limit: u64,
    },
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// Not now; the same may be asked again.
    #[error("{0}")]
    Busy(String),
}

impl From<Undecided> for VolumeError {
    fn from(undecided: Undecided) -> VolumeError {
        match undecided {
            Undecided::Unreadable(error) => error.into(),
            Undecided::Contended(_) => VolumeError::Busy(store::CONTENDED.into()),
            Undecided::Refused(CommitError::OverLimit { key, current, delta, limit }) => {
                let resource = quota::parse_used_key(&key).map_or_else(|| key.to_string(), |(_, resource)| resource);
                VolumeError::OverQuota { resource, wanted: delta.unsigned_abs(), used: current, limit }
            }
            Undecided::Refused(CommitError::Invalid(error)) => VolumeError::Invalid(error.refusal()),
            Undecided::Refused(error) => {
                tracing::warn!(%error, "a change of a volume could not be committed");
                VolumeError::Busy(store::UNWRITABLE.into())
            }
            Undecided::Unknown(reason) => {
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
