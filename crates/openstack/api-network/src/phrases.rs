//! Neutron's wording of conflicts and missing resources, by which clients recognize them.
//!
//! These errors also appear in other APIs, so their own text is neutral. Here it follows Neutron's phrase, and adds the
//! cause and the fix. A phrase omits the ids that the error does not have.

use networks::{GroupError, InputError, NetError, NetResourceKind, RoutingError};

/// The message of `error` in this API.
pub(crate) fn describe(error: &NetError) -> String {
    if let NetError::Item { number, count, error } = error {
        return format!("Item {number} of {count}: {}", describe(error));
    }
    if let NetError::NotFound { kind, id } = error {
        return describe_missing(*kind, id);
    }
    if let NetError::Invalid(reason) = error {
        return format!("Invalid input for operation: {reason}");
    }
    if let NetError::Input(InputError::Request { resource, reason }) = error {
        return format!("Bad {resource} request: {reason}");
    }
    match find_phrase(error) {
        Some(phrase) => format!("{phrase}. {}", capitalize(error.to_string())),
        None => error.to_string(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others have the usual wording")]
fn describe_missing(kind: NetResourceKind, id: &str) -> String {
    capitalize(match kind {
        NetResourceKind::SecurityGroup | NetResourceKind::SecurityRule => format!("{kind} {id} does not exist"),
        NetResourceKind::Zone => format!("AvailabilityZone {id} could not be found."),
        NetResourceKind::PortForwarding => format!("Port Forwarding {id} could not be found."),
        NetResourceKind::QosRule => format!("QoS rule {id} for policy could not be found."),
        NetResourceKind::Policy => format!("RBAC policy of type unknown with ID {id} not found"),
        _ => format!("{kind} {id} could not be found."),
    })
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
        NetError::MacInUse(mac) => format!("Unable to complete operation for network. The mac address {mac} is in use"),
        NetError::NoAddress(_) => "No more IP addresses available on network".to_owned(),
        NetError::GatewayInUse { gateway, port } => {
            format!("Current gateway ip {gateway} already in use by port {port}")
        }
        NetError::RuleExists(id) => format!("Security group rule already exists. Rule id is {id}"),
        NetError::NoSubnetFor { network, device_owner } => {
            format!(
                "No valid service subnet for the given device owner, network {network}, service type {device_owner}"
            )
        }
        NetError::QosRuleExists(id) => format!("Rule conflicts with rule {id} which already exists in QoS Policy"),
        NetError::Group(GroupError::MixedStatefulness { .. }) => {
            "Error Cannot apply both stateful and stateless security groups on the same port at the same time while \
             attempting the operation"
                .to_owned()
        }
        NetError::PolicyExists => "An RBAC policy already exists with those values".to_owned(),
        _ => return None,
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "Neutron also says only that the others are in use")]
fn find_in_use_phrase(kind: NetResourceKind, id: &str) -> Option<String> {
    let unable = format!("Unable to complete operation on {kind} {id}");
    Some(match kind {
        NetResourceKind::Network | NetResourceKind::Port | NetResourceKind::AddressScope => unable,
        NetResourceKind::Subnet => format!("{unable}: One or more ports have an IP allocation from this subnet"),
        NetResourceKind::Router => format!("Router {id} still has ports"),
        NetResourceKind::SecurityGroup => format!("Security Group {id} in use"),
        NetResourceKind::Policy => {
            "RBAC policy on object cannot be removed because other objects depend on it".to_owned()
        }
        NetResourceKind::AddressGroup => format!("Address group {id} is in use on one or more security group rules"),
        NetResourceKind::QosPolicy => format!("QoS Policy {id} is used by other resources"),
        _ => return None,
    })
}

fn find_routing_phrase(error: &RoutingError) -> Option<String> {
    let required = |subnet: &str, users: &str| {
        format!(
            "Router interface for subnet {subnet} on router cannot be deleted, as it is required by one or more {users}"
        )
    };
    Some(match error {
        RoutingError::NoInterface(port) => format!("Router does not have an interface with id {port}"),
        RoutingError::NoInterfaceInSubnet(subnet) => format!("Router has no interface on subnet {subnet}"),
        RoutingError::InterfaceNeededByRoute(subnet) => required(subnet, "routes"),
        RoutingError::InterfaceNeededByFloatingIp(subnet) => required(subnet, "floating IPs"),
        RoutingError::GatewayNeeded(router) => {
            format!(
                "Gateway cannot be updated for router {router}, since a gateway to external network is required by one \
             or more floating IPs"
            )
        }
        RoutingError::NoRouter { external, .. } => format!("External network {external} is not reachable from subnet"),
        RoutingError::HasFloatingIp { fixed, .. } => format!(
            "Cannot associate floating IP with port using fixed IP {fixed}, as that fixed IP already has a floating IP \
             on external network"
        ),
        RoutingError::HasForwardings(address) => format!("Floating IP {address} in use by Port Forwarding resources"),
        RoutingError::PortHasFloatingIp { port, .. } => format!(
            "Cannot create port forwarding to floating IP with port {port} using fixed IP, as that port already has a \
             binding floating IP"
        ),
        RoutingError::ExternalInUse(id) => format!(
            "External network {id} cannot be updated to be made non-external, since it has existing gateway ports"
        ),
        RoutingError::SegmentInUse(_)
        | RoutingError::Route { .. }
        | RoutingError::TooManyRoutes(_)
        | RoutingError::SubnetMismatch { .. }
        | RoutingError::NotAssociated(_)
        | RoutingError::Associated(_)
        | RoutingError::MtuTooSmall { .. }
        | RoutingError::DefaultExists => return None,
    })
}
