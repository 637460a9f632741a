//! Maps every error of the cloud layer to its HTTP status.

use api::Fault;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use images::{ChangeError, ImageError};
use servers::AcceptError;
use volumes::{ResourceKind, VolumeError};

/// Cinder's clients expect this status when a quota is exceeded.
fn over_quota(message: String) -> Fault {
    Fault::too_large(message).header(RETRY_AFTER, HeaderValue::from_static("0"))
}

pub(crate) fn volume(error: VolumeError) -> Fault {
    let message = error.to_string();
    match error {
        VolumeError::NotFound(_) | VolumeError::Missing { .. } => Fault::not_found(message),
        VolumeError::Conflict(_) => Fault::conflict(message),
        VolumeError::Invalid(_) => Fault::bad_request(message),
        VolumeError::Forbidden(_) => Fault::forbidden(message),
        VolumeError::Changed => Fault::new(StatusCode::PRECONDITION_FAILED, message).kind("preconditionFailed"),
        VolumeError::OverQuota { .. } | VolumeError::RecordLimit(_) => over_quota(message),
        VolumeError::Damaged(error) => error.into(),
        VolumeError::Busy(reason) => Fault::unavailable(reason),
    }
}

/// Errors of a forced detach, which is a request on the server.
pub(crate) fn server(error: AcceptError) -> Fault {
    let message = error.to_string();
    match error {
        AcceptError::NotFound { .. } | AcceptError::NotAttached { .. } => Fault::not_found(message),
        AcceptError::Invalid(_) => Fault::bad_request(message),
        AcceptError::WrongState { .. }
        | AcceptError::Unplaced { .. }
        | AcceptError::Locked(_)
        | AcceptError::Conflict(_) => Fault::conflict(message),
        AcceptError::OverQuota { .. } | AcceptError::RecordLimit(_) => over_quota(message),
        AcceptError::Forbidden(_) => Fault::forbidden(message),
        // No volume request involves networks.
        AcceptError::Network(error) => Fault::internal(error),
        AcceptError::Damaged(error) => error.into(),
        AcceptError::Backlog(refusal) => Fault::too_many_requests(message, refusal.retry_after),
        AcceptError::Busy(reason) => Fault::unavailable(reason),
    }
}

/// Errors of creating an image.
pub(crate) fn image(error: ImageError) -> Fault {
    let message = error.to_string();
    match error {
        ImageError::NotFound => Fault::not_found(message),
        ImageError::Exists => Fault::conflict(message),
        ImageError::OverLimit { .. } | ImageError::RecordLimit(_) => over_quota(message),
        ImageError::Protected | ImageError::Change(ChangeError::Forbidden | ChangeError::AdminOnly { .. }) => {
            Fault::forbidden(message)
        }
        ImageError::Change(_) => Fault::bad_request(message),
        ImageError::Damaged(error) => error.into(),
        ImageError::Unavailable { reason } => Fault::unavailable(reason),
    }
}

/// The error for a resource that does not exist, or that the caller may not see.
pub(crate) fn missing(resource_kind: ResourceKind, id: &str) -> Fault {
    volume(volumes::missing(resource_kind, id))
}
