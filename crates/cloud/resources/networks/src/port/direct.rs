//! The rules for direct ports, whose NIC is an SR-IOV virtual function. Their traffic goes straight to the physical
//! network, so nodes can neither filter it nor change the function's settings while its guest runs.

use super::Port;
use crate::error::NetError;
use crate::kind::NetResourceKind;
use crate::network::Network;

/// Rejects the settings that a direct port cannot obey.
pub(super) fn check(port: &Port, network: &Network) -> Result<(), NetError> {
    let refusal = if !port.is_direct {
        return Ok(());
    } else if network.provider.is_none() {
        "needs a flat or VLAN provider network, and this network is an overlay"
    } else if port.trunk.is_some() || port.subport().is_some() {
        "cannot be in a trunk, because its traffic bypasses the host"
    } else if !port.groups.is_empty() {
        "cannot have security groups, because its traffic bypasses the host: remove them"
    } else if !port.allowed_pairs.is_empty() {
        "cannot have allowed_address_pairs: disable its port security to allow other MAC addresses"
    } else if !port.dhcp.options.is_empty() || !port.dhcp.options_v6.is_empty() {
        "cannot have extra_dhcp_opts, because it gets no DHCP"
    } else if port.qos_policy.or(network.qos_policy).is_some() {
        "cannot obey a QoS policy, because its traffic bypasses the host: remove that of the port or its network"
    } else if !port.admin_state_up {
        "cannot be disabled with admin_state_up"
    } else {
        return Ok(());
    };
    Err(NetError::Invalid(format!("A port of binding:vnic_type 'direct' {refusal}.")))
}

/// Rejects a change that the NIC of an attached port could not follow.
pub(super) fn check_change(port: &Port, is_direct: bool, port_security: bool) -> Result<(), NetError> {
    let Some(server) = port.server() else { return Ok(()) };
    let attribute = if is_direct != port.is_direct {
        "binding:vnic_type"
    } else if is_direct && port_security != port.port_security {
        "port_security_enabled"
    } else {
        return Ok(());
    };
    let why = format!("its {attribute} cannot change while it is attached to the server {server}");
    Err(NetError::in_use(NetResourceKind::Port, &port.id, why))
}
