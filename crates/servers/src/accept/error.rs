//! Why a request is refused, in words for the tenant.

use placement::quota;
use store::{CommitError, DecodeError, ReadError, Undecided};
use volumes::VolumeError;

use crate::server::ServerId;

/// Why a request is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// There is no such thing, or the caller may not see it.
    #[error("{kind} {id} could not be found.")]
    NotFound {
        /// What it is.
        kind: &'static str,
        /// Its id.
        id: String,
    },
    /// It makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// Not in this state.
    #[error("Cannot '{action}' instance {server} while it is in {attribute} {state}")]
    WrongState {
        /// What was asked.
        action: &'static str,
        /// Of which server.
        server: ServerId,
        /// Which attribute stands against it.
        attribute: &'static str,
        /// Its value.
        state: &'static str,
    },
    /// It is locked.
    #[error("Instance {0} is locked")]
    Locked(ServerId),
    /// The project has as much as it may have.
    #[error("Quota exceeded for {resources}: Requested {wanted}, but already used {used} of {limit} {resources}")]
    OverQuota {
        /// Of what.
        resources: String,
        /// How much was asked for.
        wanted: u64,
        /// How much it holds.
        used: u64,
        /// How much it may hold.
        limit: u64,
    },
    /// The caller may not.
    #[error("{0}")]
    Forbidden(String),
    /// It is there already, or something else stands against it now.
    #[error("{0}")]
    Conflict(String),
    /// A part of the request about networks.
    #[error(transparent)]
    Network(#[from] networks::NetError),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// Not now; the same may be asked again.
    #[error("{0}")]
    Busy(String),
}

impl From<VolumeError> for AcceptError {
    fn from(error: VolumeError) -> AcceptError {
        match error {
            VolumeError::NotFound(id) => AcceptError::NotFound { kind: "Volume", id },
            VolumeError::Missing { what, id } => AcceptError::NotFound { kind: what, id },
            VolumeError::Taken(text) => AcceptError::Conflict(text),
            VolumeError::Invalid(text) => AcceptError::Invalid(text),
            VolumeError::Forbidden(text) => AcceptError::Forbidden(text),
            VolumeError::Changed => AcceptError::Conflict(error.to_string()),
            VolumeError::OverQuota { resource, wanted, used, limit } => {
                AcceptError::OverQuota { resources: resource, wanted, used, limit }
            }
            VolumeError::Damaged(error) => AcceptError::Damaged(error),
            VolumeError::Busy(text) => AcceptError::Busy(text),
        }
    }
}

impl From<Undecided> for AcceptError {
    fn from(undecided: Undecided) -> AcceptError {
        match undecided {
            Undecided::Unreadable(error) => error.into(),
            Undecided::Contended(_) => AcceptError::Busy(store::CONTENDED.into()),
            Undecided::Refused(CommitError::OverLimit { key, current, delta, limit }) => {
                match quota::parse_used_key(&key) {
                    Some((_, resources)) => {
                        AcceptError::OverQuota { resources, wanted: delta.unsigned_abs(), used: current, limit }
                    }
                    None => networks::NetError::of_commit(CommitError::OverLimit { key, current, delta, limit }).into(),
                }
            }
            Undecided::Refused(CommitError::Invalid(error)) => AcceptError::Invalid(error.refusal()),
            Undecided::Refused(error) => {
                tracing::warn!(%error, "a request could not be committed");
                AcceptError::Busy(store::UNWRITABLE.into())
            }
            Undecided::Unknown(reason) => {
                tracing::warn!(reason, "a request could not be decided");
                AcceptError::Busy(store::UNDECIDED.into())
            }
        }
    }
}

impl From<ReadError> for AcceptError {
    fn from(error: ReadError) -> AcceptError {
        tracing::warn!(%error, "a request could not read the store");
        AcceptError::Busy(error.for_tenants().into())
    }
}
