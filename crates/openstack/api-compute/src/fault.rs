//! Maps every error of the cloud layer to its HTTP status.

use api::Fault;
use images::{ChangeError, ImageError};
use keypairs::KeyPairError;
use networks::NetError;
use nodes::HostError;
use servers::AcceptError;

pub(crate) fn accept(error: AcceptError) -> Fault {
    let message = error.to_string();
    match error {
        AcceptError::NotFound { .. } | AcceptError::NotAttached { .. } => Fault::not_found(message),
        AcceptError::Invalid(_) => Fault::bad_request(message),
        AcceptError::WrongState { .. }
        | AcceptError::Unplaced { .. }
        | AcceptError::Locked(_)
        | AcceptError::Conflict(_) => Fault::conflict(message),
        AcceptError::OverQuota { ref resources, limit, .. } => Fault::over_quota(match resources.as_str() {
            "metadata_items" => format!("Maximum number of metadata items exceeds {limit}"),
            "server_groups" => "Quota exceeded, too many server groups.".to_owned(),
            "server_group_members" => "Quota exceeded, too many servers in group".to_owned(),
            _ => message,
        }),
        AcceptError::Forbidden(_) => Fault::forbidden(message),
        AcceptError::Network(error) => network(error),
        AcceptError::RecordLimit(text) => Fault::over_quota(text),
        AcceptError::Damaged(error) => error.into(),
        AcceptError::Backlog(refusal) => Fault::too_many_requests(message, refusal.retry_after),
        AcceptError::Busy(reason) => Fault::unavailable(reason),
    }
}

/// Errors of a key pair request.
pub(crate) fn key_pair(error: KeyPairError) -> Fault {
    let message = error.to_string();
    match error {
        KeyPairError::NotFound(_) => Fault::not_found(message),
        KeyPairError::Invalid(_) => Fault::bad_request(message),
        KeyPairError::Exists(_) => Fault::conflict(message),
        KeyPairError::OverQuota | KeyPairError::RecordLimit(_) => Fault::over_quota(message),
        KeyPairError::Damaged(error) => error.into(),
        KeyPairError::Busy(reason) => Fault::unavailable(reason),
    }
}

/// Errors of changing a host or an aggregate.
pub(crate) fn host(error: HostError) -> Fault {
    let message = error.to_string();
    match error {
        HostError::NotFound { .. } => Fault::not_found(message),
        HostError::Invalid(_) => Fault::bad_request(message),
        HostError::Conflict(_) => Fault::conflict(message),
        HostError::Damaged(error) => error.into(),
        HostError::Busy(reason) => Fault::unavailable(reason),
    }
}

/// Networking errors in a server request. The request names the resources, so a missing one is a 400.
pub(crate) fn network(error: NetError) -> Fault {
    let message = error.to_string();
    match error {
        NetError::NotFound { .. }
        | NetError::Invalid(_)
        | NetError::Input(_)
        | NetError::Unsupported(_)
        | NetError::AddressInUse(_)
        | NetError::Overlap(_)
        | NetError::GatewayInPool { .. }
        | NetError::PortSecurity(_)
        | NetError::BulkTooLarge { .. }
        | NetError::Pool(_)
        | NetError::Routing(_)
        | NetError::DefaultGroup(_) => Fault::bad_request(message),
        NetError::Forbidden(_) | NetError::OverQuota(_) | NetError::RecordLimit(_) => Fault::forbidden(message),
        // Clients match Nova's phrase.
        NetError::InUse { kind: networks::NetResourceKind::Port, id, by } => {
            Fault::conflict(format!("Port {id} is still in use. Reason: {by}."))
        }
        NetError::InUse { .. }
        | NetError::Group(_)
        | NetError::Trunk(_)
        | NetError::Port(_)
        | NetError::SharingNeeded(_)
        | NetError::Changed { .. }
        | NetError::MacInUse(_)
        | NetError::NoAddress(_)
        | NetError::NoSubnetFor { .. }
        | NetError::GatewayInUse { .. }
        | NetError::RuleExists(_)
        | NetError::QosRuleExists(_)
        | NetError::QosRatesConflict { .. }
        | NetError::QosRuleNotSupported { .. }
        | NetError::DefaultQosPolicyExists(_)
        | NetError::PolicyExists => Fault::conflict(message),
        NetError::AmbiguousNetwork => {
            Fault::conflict("Multiple possible networks found, use a Network ID to be more specific.")
        }
        NetError::Item { error, .. } => network(*error),
        NetError::Busy(reason) => Fault::unavailable(reason),
        NetError::Damaged(error) => error.into(),
        NetError::Refused(reason) => Fault::internal(reason),
    }
}

/// Errors of a create request: a missing resource that it references is a 400.
pub(crate) fn create(error: AcceptError) -> Fault {
    if matches!(error, AcceptError::NotFound { .. }) { Fault::bad_request(error.to_string()) } else { accept(error) }
}

/// The maximum number of characters of a value that an error quotes.
const QUOTED_CHARS_MAX: usize = 128;

/// A member of a body has the right form and an impossible value.
pub(crate) fn invalid(name: &str, value: impl std::fmt::Display, why: &str) -> Fault {
    let value: String = value.to_string().chars().take(QUOTED_CHARS_MAX).collect();
    Fault::bad_request(format!("Invalid input for field/attribute {name}. Value: {value}. {why}"))
}

/// The error for an unsupported feature.
pub(crate) fn not_yet(feature: &str) -> Fault {
    Fault::not_implemented(format!("This cloud cannot {feature} yet."))
}

/// Errors of reading or changing an image.
pub(crate) fn image(error: ImageError) -> Fault {
    let message = error.to_string();
    match error {
        ImageError::NotFound => Fault::not_found(message),
        ImageError::Exists => Fault::conflict(message),
        ImageError::OverLimit { .. } | ImageError::RecordLimit(_) => Fault::over_quota(message),
        ImageError::Protected
        | ImageError::Change(ChangeError::Forbidden | ChangeError::AdminOnly { .. } | ChangeError::TooMany { .. }) => {
            Fault::forbidden(message)
        }
        ImageError::Change(
            ChangeError::HasData { .. }
            | ChangeError::Status { .. }
            | ChangeError::NotShared { .. }
            | ChangeError::Invalid { .. }
            | ChangeError::Missing { .. }
            | ChangeError::MemberTwice { .. },
        ) => Fault::bad_request(message),
        ImageError::Damaged(error) => error.into(),
        ImageError::Unavailable { reason } => Fault::unavailable(reason),
    }
}
