//! The MTU of a network, and the minimum that its subnets and ports need.

use crate::error::{NetError, RoutingError};
use crate::keys;
use crate::plan::Plan;
use crate::record::network::Network;

/// The minimum of IPv4 (RFC 791), and of the devices on nodes.
const MIN: u16 = 68;
/// The minimum of IPv6 (RFC 8200).
const IPV6_MIN: u16 = 1280;
/// The largest MTU that node devices support.
pub const MTU_MAX: u16 = 9000;

/// Checks the MTU of a network without subnets and ports. As in Neutron, it may be too small for any.
pub(super) fn check_range(mtu: u16) -> Result<u16, NetError> {
    if mtu > MTU_MAX {
        return Err(NetError::Invalid(format!("Requested MTU is too big, maximum is {MTU_MAX}.")));
    }
    Ok(mtu)
}

/// Checks that the network can carry packets of an IP version. A port needs at least that of version 4.
pub(crate) fn check_version(network: &Network, ip_version: u8) -> Result<(), NetError> {
    let min = if ip_version == 6 { IPV6_MIN } else { MIN };
    if network.mtu < min {
        return Err(RoutingError::MtuTooSmall { network: network.id.to_string(), min }.into());
    }
    Ok(())
}

/// Changes the MTU. The caller writes the network's record, as does a concurrent creation of a subnet.
pub(super) fn set(plan: &mut Plan<'_>, network: &mut Network, mtu: u16) -> Result<(), NetError> {
    network.mtu = check_range(mtu)?;
    for (subnet, _) in plan.subnets(network.id)? {
        check_version(network, subnet.ip_version())?;
    }
    if mtu < MIN {
        let ports = keys::network_use(network.id);
        if plan.reader.counter(&ports) > 0 {
            return check_version(network, 4);
        }
        plan.txn.counter_is(ports, 0);
    }
    Ok(())
}
