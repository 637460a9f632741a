//! Maps domain errors to Octavia's status codes.

use api::Fault;
use balancers::{BalancerError, ObjectKind};
use networks::NetError;

/// The fault for an error.
pub(crate) fn fault(error: BalancerError) -> Fault {
    let text = error.to_string();
    match error {
        BalancerError::NotFound { .. } => Fault::not_found(text),
        BalancerError::Invalid(_) => Fault::bad_request(text),
        // As from a provider of Octavia that lacks a feature.
        BalancerError::Unsupported(_) => Fault::not_implemented(text),
        BalancerError::Forbidden(_) => Fault::forbidden(text),
        BalancerError::Conflict(_) => Fault::conflict(text),
        BalancerError::OverQuota(_) | BalancerError::Limit(_) => Fault::over_quota(text),
        BalancerError::Network(error) => of_network(&error, text),
        BalancerError::Unresolved(_) => Fault::internal(text),
    }
}

/// Errors about a network, subnet or port concern an attribute of the request, so an unknown id is a 400.
#[expect(clippy::wildcard_enum_match_arm, reason = "most of Neutron's errors cannot occur for a VIP")]
fn of_network(error: &NetError, text: String) -> Fault {
    match error {
        NetError::Busy(_) => Fault::unavailable(text),
        NetError::Damaged(_) | NetError::Refused(_) => Fault::internal(text),
        NetError::Forbidden(_) => Fault::forbidden(text),
        NetError::OverQuota(_) | NetError::RecordLimit(_) => Fault::over_quota(text),
        NetError::InUse { .. } | NetError::AddressInUse(_) | NetError::NoAddress(_) => Fault::conflict(text),
        NetError::Unsupported(_) => Fault::not_implemented(text),
        _ => Fault::bad_request(text),
    }
}

/// The fault for an unknown id.
pub(crate) fn missing(kind: ObjectKind, id: &str) -> Fault {
    fault(BalancerError::missing(kind, &format!("{id:.64}")))
}
