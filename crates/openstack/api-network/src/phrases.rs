//! Neutron's wording of conflicts and missing resources, by which clients recognize them.
//!
//! These errors also appear in other APIs, so their own text is neutral. Here it follows Neutron's phrase, and adds the
//! cause and the fix. A phrase omits the ids that the error does not have.

use networks::{NetError, NetResourceKind, RoutingError};

/// The message of `error` in this API.
pub(crate) fn describe(error: &NetError) -> String {
    if let NetError::Item { number, count, error } = error {
        return format!("Item {number} of {count}: {}", describe(error));
    }
    if let NetError::NotFound { kind, id } = error {
        let is_of_group = matches!(kind, NetResourceKind::SecurityGroup | NetResourceKind::SecurityRule);
        let predicate = if is_of_group { "does not exist" } else { "could not be found." };
        return capitalize(format!("{kind} {id} {predicate}"));
    }
    match find_phrase(error) {
        Some(phrase) => format!("{phrase}. {}", capitalize(error.to_string())),
        None => error.to_string(),
    }
}

fn capitalize(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others have Neutron's wording, or Neutron has no fixed one")]
fn find_phrase(error: &NetError) -> Option<String> {
    Some(match error {
        NetError::InUse { kind, id, .. } => return find_in_use_phrase(*kind, id),
        NetError::Routing(error) => return find_routing_phrase(error),
        NetError::AddressInUse(address) => format!("IP address {address} already allocated in subnet"),
        NetError::MacInUse(mac) => format!("The mac address {mac} is in use"),
        NetError::NoAddress(_) => "No more IP addresses available on network".to_owned(),
        NetError::GatewayInUse { gateway, port } => {
            format!("Current gateway ip {gateway} already in use by port {port}")
        }
        NetError::RuleExists(id) => format!("Security group rule already exists. Rule id is {id}"),
        NetError::PolicyExists => "An RBAC policy already exists with those values".to_owned(),
        _ => return None,
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "Neutron also says only that the others are in use")]
fn find_in_use_phrase(kind: NetResourceKind, id: &str) -> Option<String> {
    let unable = format!("Unable to complete operation on {kind} {id}");
    Some(match kind {
        NetResourceKind::Network | NetResourceKind::Port => unable,
        NetResourceKind::Subnet => format!("{unable}: One or more ports have an IP allocation from this subnet"),
        NetResourceKind::Router => format!("Router {id} still has ports"),
        NetResourceKind::SecurityGroup => format!("Security Group {id} in use"),
        NetResourceKind::Policy => "RBAC policy cannot be removed because other objects depend on it".to_owned(),
        _ => return None,
    })
}

fn find_routing_phrase(error: &RoutingError) -> Option<String> {
    let required = |subnet: &str, users: &str| {
        format!("Router interface for subnet {subnet} cannot be deleted, as it is required by one or more {users}")
    };
    Some(match error {
        RoutingError::NoInterface(port) => format!("Router does not have an interface with id {port}"),
        RoutingError::NoInterfaceInSubnet(subnet) => format!("Router has no interface on subnet {subnet}"),
        RoutingError::InterfaceNeededByRoute(subnet) => required(subnet, "routes"),
        RoutingError::InterfaceNeededByFloatingIp(subnet) => required(subnet, "floating IPs"),
        RoutingError::GatewayNeeded(router) => {
            format!("Gateway cannot be updated for router {router}, since it is required by one or more floating IPs")
        }
        RoutingError::NoRouter { external, .. } => format!("External network {external} is not reachable from subnet"),
        RoutingError::HasFloatingIp { .. } => {
            "Cannot associate floating IP, as that fixed IP already has a floating IP".to_owned()
        }
        RoutingError::HasForwardings(address) => format!("Floating IP {address} in use by Port Forwarding resources"),
        RoutingError::PortHasFloatingIp { .. } => {
            "Cannot create port forwarding, as that port already has a binding floating IP".to_owned()
        }
        RoutingError::ExternalInUse(id) => format!("External network {id} cannot be updated to be made non-external"),
        RoutingError::SegmentInUse(_)
        | RoutingError::Route { .. }
        | RoutingError::TooManyRoutes(_)
        | RoutingError::SubnetMismatch { .. }
        | RoutingError::NotAssociated(_)
        | RoutingError::Associated(_)
        | RoutingError::Bad(_)
        | RoutingError::DefaultExists => return None,
    })
}
