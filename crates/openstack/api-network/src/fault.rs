//! Maps domain errors to Neutron faults. This is the only place that assigns their HTTP status.

use api::Fault;
use http::StatusCode;
use networks::{
    DefaultGroupError, GroupError, InputError, NetError, NetResourceKind, PoolError, PortError, PortSecurityError,
    Provider, RoutingError, TrunkError,
};

use crate::phrases;

/// The Neutron fault for an error.
pub(crate) fn fault(error: NetError) -> Fault {
    let text = phrases::describe(&error);
    match error {
        NetError::NotFound { kind, .. } => Fault::not_found(text).kind(not_found(kind)),
        NetError::Invalid(_) | NetError::BulkTooLarge { .. } => Fault::bad_request(text).kind("InvalidInput"),
        NetError::Input(error) => Fault::bad_request(text).kind(name_input_error(&error)),
        NetError::Forbidden(_) => Fault::forbidden(text),
        NetError::Unsupported(_) => Fault::not_implemented(text),
        NetError::Changed { .. } => {
            Fault::new(StatusCode::PRECONDITION_FAILED, text).kind("RevisionNumberConstraintFailed")
        }
        NetError::InUse { kind, .. } => Fault::conflict(text).kind(in_use(kind)),
        NetError::AddressInUse(_) => Fault::conflict(text).kind("IpAddressAlreadyAllocated"),
        NetError::MacInUse(_) => Fault::conflict(text).kind("MacAddressInUse"),
        NetError::NoAddress(_) => Fault::conflict(text).kind("IpAddressGenerationFailure"),
        NetError::NoSubnetFor { .. } => Fault::conflict(text).kind("IpAddressGenerationFailureNoMatchingSubnet"),
        NetError::Overlap(_) => Fault::conflict(text).kind("OverlappingAllocationPools"),
        NetError::GatewayInPool { .. } => Fault::conflict(text).kind("GatewayConflictWithAllocationPools"),
        NetError::GatewayInUse { .. } => Fault::conflict(text).kind("GatewayIpInUse"),
        NetError::RuleExists(_) => Fault::conflict(text).kind("SecurityGroupRuleExists"),
        NetError::PolicyExists => Fault::conflict(text).kind("DuplicateRbacPolicy"),
        NetError::QosRuleExists(_) => Fault::conflict(text).kind("QoSRulesConflict"),
        NetError::QosRatesConflict { .. } => Fault::conflict(text).kind("QoSRuleParameterConflict"),
        NetError::QosRuleNotSupported { kind: NetResourceKind::Network, .. } => {
            Fault::conflict(text).kind("QosRuleNotSupportedByNetwork")
        }
        NetError::QosRuleNotSupported { .. } => Fault::conflict(text).kind("QosRuleNotSupported"),
        NetError::DefaultQosPolicyExists(_) => Fault::conflict(text).kind("QoSPolicyDefaultAlreadyExists"),
        NetError::DefaultGroup(error) => Fault::conflict(text).kind(match error {
            DefaultGroupError::Exists => "SecurityGroupDefaultAlreadyExists",
            DefaultGroupError::Rename => "SecurityGroupCannotUpdateDefault",
            DefaultGroupError::Removal => "SecurityGroupCannotRemoveDefault",
        }),
        NetError::PortSecurity(error) => Fault::conflict(text).kind(match error {
            PortSecurityError::Groups => "PortSecurityPortHasSecurityGroup",
            PortSecurityError::AllowedPairs => "AddressPairAndPortSecurityRequired",
        }),
        NetError::Port(PortError::OfService { .. }) => Fault::conflict(text).kind("ServicePortInUse"),
        NetError::Port(PortError::Bound(..)) => Fault::conflict(text).kind("PortBound"),
        NetError::Port(PortError::Attached { .. }) => Fault::conflict(text).kind("PortInUse"),
        NetError::SharingNeeded(_) => Fault::conflict(text).kind("InvalidSharedSetting"),
        NetError::Group(GroupError::MixedStatefulness { .. }) => Fault::conflict(text).kind("SecurityGroupConflict"),
        NetError::Group(GroupError::DuplicateRule) => Fault::conflict(text).kind("DuplicateSecurityGroupRuleInPost"),
        NetError::Group(GroupError::AddressesExist { .. }) => Fault::bad_request(text).kind("AddressesAlreadyExist"),
        NetError::Group(GroupError::AddressesMissing { .. }) => Fault::not_found(text).kind("AddressesNotFound"),
        NetError::Pool(error) => pool(&error, text),
        NetError::Routing(error) => routing(&error, text),
        NetError::Trunk(error) => trunk(&error, text),
        NetError::AmbiguousNetwork => Fault::conflict(text).kind("NetworkAmbiguous"),
        NetError::OverQuota(_) | NetError::RecordLimit(_) => Fault::over_quota(text).kind("OverQuota"),
        NetError::Item { error, .. } => {
            let mut fault = fault(*error);
            fault.message = text;
            fault
        }
        NetError::Busy(_) => Fault::unavailable(text),
        NetError::Damaged(reason) => Fault::from(reason),
        NetError::Refused(_) => Fault::internal(text),
    }
}

fn name_input_error(error: &InputError) -> &'static str {
    match error {
        InputError::Attribute { .. } | InputError::ForeignProject | InputError::QuotaBelowUsage { .. } => {
            "HTTPBadRequest"
        }
        InputError::Request { .. } => "BadRequest",
        InputError::Pool(..) => "InvalidAllocationPool",
        InputError::PoolOutOfBounds(..) => "OutOfBoundsAllocationPool",
        InputError::TooManyNameServers(_) => "DNSNameServersExhausted",
        InputError::TooManyHostRoutes(_) => "HostRoutesExhausted",
        InputError::ServiceType(_) => "InvalidSubnetServiceType",
        InputError::NotInNetwork(_) => "InvalidIpForNetwork",
        InputError::NotInSubnet(..) => "InvalidIpForSubnet",
        InputError::AutomaticAddress(..) => "AllocationOnAutoAddressSubnet",
        InputError::TooManyPairs(_) => "AllowedAddressPairExhausted",
        InputError::DuplicatePair(..) => "DuplicateAddressPairInRequest",
        InputError::GroupsWithoutPortSecurity => "PortSecurityAndIPRequiredForSecurityGroups",
        InputError::Ethertype(_) => "SecurityGroupRuleInvalidEtherType",
        InputError::Protocol(_) => "SecurityGroupRuleInvalidProtocol",
        InputError::Ipv6Protocol(_) => "SecurityGroupEthertypeConflictWithProtocol",
        InputError::PrefixVersion(..) => "SecurityGroupRuleParameterConflict",
        InputError::PortsWithoutProtocol => "SecurityGroupProtocolRequiredWithPorts",
        InputError::ProtocolWithoutPorts(_) => "SecurityGroupInvalidProtocolForPort",
        InputError::Port(_) => "SecurityGroupInvalidPortValue",
        InputError::PortRange => "SecurityGroupInvalidPortRange",
        InputError::IcmpValue(..) => "SecurityGroupInvalidIcmpValue",
        InputError::IcmpCodeWithoutType(_) => "SecurityGroupMissingIcmpType",
    }
}

fn routing(error: &RoutingError, text: String) -> Fault {
    let (fault, kind): (fn(String) -> Fault, _) = match error {
        RoutingError::SegmentInUse(Provider { vlan: None, .. }) => (Fault::conflict, "FlatNetworkInUse"),
        RoutingError::SegmentInUse(Provider { vlan: Some(_), .. }) => (Fault::conflict, "VlanIdInUse"),
        RoutingError::Route { .. } => (Fault::bad_request, "InvalidRoutes"),
        RoutingError::MtuTooSmall { .. } => (Fault::conflict, "NetworkMTUSubnetConflict"),
        RoutingError::TooManyRoutes(_) => (Fault::bad_request, "RoutesExhausted"),
        RoutingError::NoInterface(_) => (Fault::not_found, "RouterInterfaceNotFound"),
        RoutingError::NoInterfaceInSubnet(_) => (Fault::not_found, "RouterInterfaceNotFoundForSubnet"),
        RoutingError::SubnetMismatch { .. } => (Fault::bad_request, "SubnetMismatchForPort"),
        RoutingError::InterfaceNeededByRoute(_) => (Fault::conflict, "RouterInterfaceInUseByRoute"),
        RoutingError::NoRouter { .. } => (Fault::not_found, "ExternalGatewayForFloatingIPNotFound"),
        RoutingError::HasFloatingIp { .. } | RoutingError::Associated(_) => {
            (Fault::conflict, "FloatingIPPortAlreadyAssociated")
        }
        RoutingError::NotAssociated(_) => (Fault::conflict, "Conflict"),
        RoutingError::HasForwardings(_) => (Fault::conflict, "FipInUseByPortForwarding"),
        RoutingError::PortHasFloatingIp { .. } => (Fault::conflict, "PortHasBindingFloatingIP"),
        RoutingError::GatewayNeeded(_) => (Fault::conflict, "RouterExternalGatewayInUseByFloatingIp"),
        RoutingError::InterfaceNeededByFloatingIp(_) => (Fault::conflict, "RouterInterfaceInUseByFloatingIP"),
        RoutingError::ExternalInUse(_) => (Fault::conflict, "ExternalNetworkInUse"),
        RoutingError::DefaultExists => (Fault::conflict, "DefaultExternalNetworkExists"),
    };
    fault(text).kind(kind)
}

fn trunk(error: &TrunkError, text: String) -> Fault {
    let (fault, kind): (fn(String) -> Fault, _) = match error {
        TrunkError::Disabled(_) => (Fault::conflict, "TrunkDisabled"),
        TrunkError::ParentInUse(..) => (Fault::conflict, "ParentPortInUse"),
        TrunkError::SubportInUse(..) => (Fault::conflict, "TrunkPortInUse"),
        TrunkError::DuplicateVlan(..) => (Fault::conflict, "DuplicateSubPort"),
        TrunkError::Mtu { .. } => (Fault::conflict, "SubPortMtuGreaterThanTrunkPortMtu"),
        TrunkError::UnsupportedHost(_) => (Fault::conflict, "SubPortBindingError"),
        TrunkError::NoSubport(..) => (Fault::not_found, "SubPortNotFound"),
        TrunkError::IsParent(..) => (Fault::conflict, "PortInUseAsTrunkParent"),
        TrunkError::IsSubport(..) => (Fault::conflict, "PortInUseAsSubPort"),
    };
    fault(text).kind(kind)
}

fn pool(error: &PoolError, text: String) -> Fault {
    let (fault, kind): (fn(String) -> Fault, _) = match error {
        PoolError::NoPrefixes => (Fault::bad_request, "EmptySubnetPoolPrefixList"),
        PoolError::MixedVersions => (Fault::bad_request, "PrefixVersionMismatch"),
        PoolError::Lengths(_) => (Fault::bad_request, "IllegalSubnetPoolPrefixBounds"),
        PoolError::Prefixes(_) => (Fault::bad_request, "IllegalSubnetPoolPrefixUpdate"),
        PoolError::HasSubnets(_) => (Fault::bad_request, "SubnetPoolDeleteError"),
        PoolError::Quota(_) => (Fault::over_quota, "SubnetPoolQuotaExceeded"),
        PoolError::TooLarge { .. } => (Fault::bad_request, "MinPrefixSubnetAllocationError"),
        PoolError::TooSmall { .. } => (Fault::bad_request, "MaxPrefixSubnetAllocationError"),
        // Neutron returns 500 here, as if it were a server error.
        PoolError::Exhausted(_) | PoolError::NotFree(_) => (Fault::conflict, "SubnetAllocationError"),
        PoolError::Affinity => (Fault::bad_request, "NetworkSubnetPoolAffinityError"),
        PoolError::ScopeAffinity => (Fault::bad_request, "NetworkAddressScopeAffinityError"),
        PoolError::ScopeOverlap(_) => (Fault::conflict, "AddressScopePrefixConflict"),
        PoolError::ScopeVersion(_) => (Fault::bad_request, "IllegalSubnetPoolIpVersionAssociationToAddressScope"),
        PoolError::InForeignScope(_) => (Fault::bad_request, "IllegalSubnetPoolUpdate"),
        PoolError::ScopeStaysShared(_) => (Fault::bad_request, "AddressScopeUpdateError"),
    };
    fault(text).kind(kind)
}

pub(crate) fn not_found(kind: NetResourceKind) -> &'static str {
    match kind {
        NetResourceKind::Network => "NetworkNotFound",
        NetResourceKind::Subnet => "SubnetNotFound",
        NetResourceKind::Port => "PortNotFound",
        NetResourceKind::SecurityGroup => "SecurityGroupNotFound",
        NetResourceKind::SecurityRule => "SecurityGroupRuleNotFound",
        NetResourceKind::AddressGroup => "AddressGroupNotFound",
        NetResourceKind::Router => "RouterNotFound",
        NetResourceKind::FloatingIp => "FloatingIPNotFound",
        NetResourceKind::SubnetPool => "SubnetPoolNotFound",
        NetResourceKind::AddressScope => "AddressScopeNotFound",
        NetResourceKind::PortForwarding => "PortForwardingNotFound",
        NetResourceKind::QosPolicy => "QosPolicyNotFound",
        NetResourceKind::QosRule => "QosRuleNotFound",
        NetResourceKind::Trunk => "TrunkNotFound",
        NetResourceKind::Zone => "AvailabilityZoneNotFound",
        NetResourceKind::Agent => "AgentNotFound",
        NetResourceKind::Policy => "RbacPolicyNotFound",
        NetResourceKind::ServiceProvider => "ServiceProviderNotFound",
    }
}

fn in_use(kind: NetResourceKind) -> &'static str {
    match kind {
        NetResourceKind::Network => "NetworkInUse",
        NetResourceKind::Subnet => "SubnetInUse",
        NetResourceKind::Port => "PortInUse",
        NetResourceKind::SecurityGroup => "SecurityGroupInUse",
        NetResourceKind::SecurityRule => "SecurityGroupRuleInUse",
        NetResourceKind::AddressGroup => "AddressGroupInUse",
        NetResourceKind::Router => "RouterInUse",
        NetResourceKind::Policy => "RbacPolicyInUse",
        NetResourceKind::SubnetPool => "SubnetPoolInUse",
        NetResourceKind::AddressScope => "AddressScopeInUse",
        NetResourceKind::QosPolicy => "QosPolicyInUse",
        NetResourceKind::Trunk => "TrunkInUse",
        NetResourceKind::FloatingIp
        | NetResourceKind::PortForwarding
        | NetResourceKind::QosRule
        | NetResourceKind::Zone
        | NetResourceKind::Agent
        | NetResourceKind::ServiceProvider => "InUse",
    }
}

/// The fault for an unknown id in a path.
pub(crate) fn missing(kind: NetResourceKind, id: &str) -> Fault {
    let id: String = id.chars().take(64).collect();
    fault(NetError::NotFound { kind, id })
}
