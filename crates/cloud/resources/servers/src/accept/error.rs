//! Errors for rejected requests, worded for the tenant.

use node_spec::{Failure, failure};
use placement::quota;
use store::{CommitError, DecideError, DecodeError, ReadError};
use volumes::VolumeError;

use crate::server::ServerId;

/// Why a request is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The resource does not exist, or is not visible to the caller.
    #[error("{kind} {id} could not be found.")]
    NotFound {
        /// The kind of resource.
        kind: &'static str,
        /// Its id.
        id: String,
    },
    /// The volume exists, but the server does not have it. Clients recognize this sentence of Nova.
    #[error("Instance {server} is not attached to volume {volume}")]
    NotAttached {
        /// The server.
        server: ServerId,
        /// The volume.
        volume: volumes::VolumeId,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The action is not allowed in the server's state.
    #[error("Cannot '{action}' instance {server} while it is in {attribute} {state}")]
    WrongState {
        /// The requested action.
        action: &'static str,
        /// The server.
        server: ServerId,
        /// The attribute that prevents the action.
        attribute: &'static str,
        /// Its value.
        state: &'static str,
    },
    /// The action needs a host, and the server's build has failed before it had one.
    #[error("Cannot '{action}' instance {server} while it is in vm_state error: it is not on any host. Delete it.")]
    Unplaced {
        /// The requested action.
        action: &'static str,
        /// The server.
        server: ServerId,
    },
    /// The server is locked.
    #[error("Instance {0} is locked")]
    Locked(ServerId),
    /// The project's quota would be exceeded.
    #[error("Quota exceeded for {resources}: Requested {wanted}, but already used {used} of {limit} {resources}")]
    OverQuota {
        /// The resource.
        resources: String,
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
    /// The caller lacks permission.
    #[error("{0}")]
    Forbidden(String),
    /// The resource exists already, or the request conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
    /// An error in the networking part of the request.
    #[error(transparent)]
    Network(#[from] networks::NetError),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// The project or the cell has too many unfinished operations.
    #[error("{}", .0.message)]
    Backlog(dispatch::backlog::Refusal),
    /// A transient failure; the request can be retried.
    #[error("{0}")]
    Busy(String),
}

impl From<VolumeError> for AcceptError {
    fn from(error: VolumeError) -> AcceptError {
        match error {
            VolumeError::NotFound(id) => AcceptError::NotFound { kind: "Volume", id },
            VolumeError::Missing { resource: what, id } => AcceptError::NotFound { kind: what, id },
            VolumeError::Conflict(text) => AcceptError::Conflict(text),
            VolumeError::Invalid(text) => AcceptError::Invalid(text),
            VolumeError::Forbidden(text) => AcceptError::Forbidden(text),
            VolumeError::Changed => AcceptError::Conflict(error.to_string()),
            VolumeError::OverQuota { resource, wanted, used, limit } => {
                AcceptError::OverQuota { resources: resource, wanted, used, limit }
            }
            VolumeError::RecordLimit(text) => AcceptError::RecordLimit(text),
            VolumeError::Damaged(error) => AcceptError::Damaged(error),
            VolumeError::Busy(text) => AcceptError::Busy(text),
        }
    }
}

impl From<DecideError> for AcceptError {
    fn from(undecided: DecideError) -> AcceptError {
        match undecided {
            DecideError::Unreadable(error) => error.into(),
            DecideError::Contended(_) => AcceptError::Busy(store::CONTENDED.into()),
            DecideError::Refused(CommitError::OverLimit { key, current, delta, limit }) => {
                match quota::parse_used_key(&key) {
                    Some((_, resources)) => {
                        AcceptError::OverQuota { resources, wanted: delta.unsigned_abs(), used: current, limit }
                    }
                    None => networks::NetError::of_commit(CommitError::OverLimit { key, current, delta, limit }).into(),
                }
            }
            DecideError::Refused(CommitError::Invalid(error)) => AcceptError::Invalid(error.refusal()),
            DecideError::Refused(error) => {
                tracing::warn!(%error, "a request could not be committed");
                AcceptError::Busy(store::UNWRITABLE.into())
            }
            DecideError::RecordLimit(text) => AcceptError::RecordLimit(text),
            DecideError::Unknown(reason) => {
                tracing::warn!(reason, "a request could not be decided");
                AcceptError::Busy(store::UNDECIDED.into())
            }
        }
    }
}

impl From<dispatch::NoCoordinator> for AcceptError {
    fn from(error: dispatch::NoCoordinator) -> AcceptError {
        AcceptError::Busy(error.to_string())
    }
}

impl From<recycle_bin::StateError> for AcceptError {
    fn from(error: recycle_bin::StateError) -> AcceptError {
        AcceptError::Conflict(error.to_string())
    }
}

impl From<ReadError> for AcceptError {
    fn from(error: ReadError) -> AcceptError {
        tracing::warn!(%error, "a request could not read the store");
        AcceptError::Busy(error.for_tenants().into())
    }
}

impl From<AcceptError> for Failure {
    fn from(error: AcceptError) -> Failure {
        if let AcceptError::Network(error) = error {
            return error.into();
        }
        let is_over_quota = matches!(error, AcceptError::OverQuota { .. } | AcceptError::RecordLimit(_));
        if is_over_quota { failure!(QuotaExceeded, "{error}") } else { error.to_string().into() }
    }
}
