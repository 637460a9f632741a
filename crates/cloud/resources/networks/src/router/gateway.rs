//! A router's external gateway: a port on an external network.
//!
//! The port belongs to no project and counts against no quota. As with interfaces, changing the gateway also writes the
//! router's record.

use store::{Reader, Record, Revision};

use super::{Gateway, Router, check_overlap};
use crate::error::{InputError, NetError, RoutingError};
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{NetworkId, QosPolicyId, RouterId, SubnetId};
use crate::network::Network;
use crate::plan::{self, Plan};
use crate::port::{self, FixedIp, Holder, IpRequest, NewPort, Port};
use crate::qos;
use crate::standard::no_project;
use crate::subnet::Subnet;

/// Operations that [`extend_gateways`] adds to a transaction per router: its record, its port, the address, and shared
/// keys.
const EXTENSION_OPERATIONS: usize = 8;

/// The requested gateway of a router.
#[derive(Clone, Debug)]
pub struct GatewayRequest {
    /// The external network.
    pub network: NetworkId,
    /// Whether SNAT is enabled for servers without a floating IP. `None` means enabled.
    pub snat: Option<bool>,
    /// The router's external addresses. `None` allocates one of each IP version that the network has.
    pub addresses: Option<Vec<IpRequest>>,
    /// Its own QoS policy. `None` retains the current one, and `Some(None)` removes it.
    pub qos_policy: Option<Option<QosPolicyId>>,
}

impl GatewayRequest {
    /// A gateway on `network`, with the defaults.
    pub fn on(network: NetworkId) -> GatewayRequest {
        GatewayRequest { network, snat: None, addresses: None, qos_policy: None }
    }
}

/// A router's gateway port.
pub fn gateway_port(reader: &Reader<'_>, id: RouterId) -> Result<Option<Port>, NetError> {
    Ok(found(reader, id)?.map(|(port, _)| port))
}

fn found(reader: &Reader<'_>, id: RouterId) -> Result<Option<(Port, Revision)>, NetError> {
    Ok(plan::ports(reader, PortTerm::Gateway(id))?.into_iter().next())
}

/// Sets or clears the gateway of `router`. The caller writes its record.
pub(super) fn set(plan: &mut Plan<'_>, router: &mut Router, wanted: Option<&GatewayRequest>) -> Result<(), NetError> {
    let Some(wanted) = wanted else { return clear(plan, router) };
    permit(plan, wanted)?;
    // As in Neutron, the policy outlives a change of the network.
    let mut qos_policy = router.qos_policy();
    if let Some(policy) = wanted.qos_policy {
        qos::assign(plan, NetResourceKind::Router, &mut qos_policy, policy)?;
    }
    let (network, revision) = plan::visible::<Network>(plan.reader, plan.requester, &wanted.network)?;
    if !network.external {
        return Err(InputError::of_router(format!("Network {} is not an external network.", network.id)));
    }
    plan.txn.unchanged(network.key(), revision);
    let subnets = plan.subnets(network.id)?;
    let addresses = wanted.addresses.as_deref();
    check_addresses(plan, addresses.unwrap_or_default(), &subnets)?;
    match (found(plan.reader, router.id)?, addresses) {
        (Some((port, _)), None) if port.network == network.id => {}
        (Some((mut port, revision)), Some(addresses)) if port.network == network.id => {
            port::change_addresses(plan, &network, &mut port, addresses)?;
            plan.save(&mut port, revision);
        }
        (Some(_) | None, _) => {
            clear(plan, router)?;
            for (subnet, _) in &subnets {
                check_overlap(plan, router, subnet)?;
            }
            let new = NewPort {
                fixed_ips: addresses.map(<[IpRequest]>::to_vec),
                groups: Some(Vec::new()),
                port_security: Some(false),
                ..NewPort::on(network.id)
            };
            port::build(plan, &network, no_project(), new, Holder::Gateway(router.id))?;
        }
    }
    router.gateway = Some(Gateway { network: network.id, snat: wanted.snat.unwrap_or(true), qos_policy });
    Ok(())
}

/// Gives routers an address in a subnet newly added to their external network, if they have none of its IP version.
/// Returns true when all are done; call again until then. After a crash in between, the remaining routers stay
/// unchanged until an administrator assigns them an address.
pub fn extend_gateways(plan: &mut Plan<'_>, id: SubnetId) -> Result<bool, NetError> {
    let Some((subnet, _)) = plan.reader.get::<Subnet>(&id)? else { return Ok(true) };
    let network = plan.reader.get::<Network>(&subnet.network)?;
    let Some((network, _)) = network.filter(|(network, _)| network.external) else { return Ok(true) };
    let is_alike = |fixed: &FixedIp| fixed.address.is_ipv4() == subnet.cidr.addr().is_ipv4();
    for (mut port, revision) in plan::ports(plan.reader, PortTerm::Network(network.id))? {
        let Holder::Gateway(router) = port.holder else { continue };
        if port.fixed_ips.iter().any(is_alike) || !subnet.is_for(&port.device_owner()) {
            continue;
        }
        let Some((router, seen)) = plan.reader.get::<Router>(&router)? else { continue };
        if check_overlap(plan, &router, &subnet).is_err() {
            continue;
        }
        if !plan.has_capacity(EXTENSION_OPERATIONS) {
            return Ok(false);
        }
        let existing = port.fixed_ips.iter().map(|it| IpRequest { subnet: Some(it.subnet), address: Some(it.address) });
        let wanted: Vec<_> = existing.chain([IpRequest { subnet: Some(id), address: None }]).collect();
        match port::change_addresses(plan, &network, &mut port, &wanted) {
            Ok(()) => {}
            // No address is left for the other routers either.
            Err(NetError::NoAddress(_)) => return Ok(true),
            Err(error) => return Err(error),
        }
        plan.save(&mut port, revision);
        super::touch(plan, &router, seen);
    }
    Ok(true)
}

fn permit(plan: &Plan<'_>, wanted: &GatewayRequest) -> Result<(), NetError> {
    let special = [(wanted.snat.is_some(), "enable_snat"), (wanted.addresses.is_some(), "external_fixed_ips")];
    match special.iter().find(|(requested, _)| *requested && !plan.requester.admin) {
        Some((_, name)) => Err(NetError::Forbidden(format!("only an administrator may set {name} of a gateway"))),
        None => Ok(()),
    }
}

/// Checks that the named subnets exist, and that no address is a subnet's own gateway.
pub(crate) fn check_addresses(
    plan: &Plan<'_>,
    addresses: &[IpRequest],
    subnets: &[(Subnet, Revision)],
) -> Result<(), NetError> {
    for wanted in addresses {
        if let Some(id) = &wanted.subnet
            && subnets.iter().all(|(subnet, _)| subnet.id != *id)
        {
            // Another project's subnet is reported like a missing one.
            plan::visible::<Subnet>(plan.reader, plan.requester, id)?;
        }
        if let Some(address) = wanted.address
            && subnets.iter().any(|(subnet, _)| subnet.gateway == Some(address))
        {
            return Err(InputError::of_router(format!("{address} is the gateway of the external network itself.")));
        }
    }
    Ok(())
}

/// Removes the gateway, if any. The caller writes the router's record.
pub(super) fn clear(plan: &mut Plan<'_>, router: &mut Router) -> Result<(), NetError> {
    if let Some((port, revision)) = found(plan.reader, router.id)? {
        let uses = keys::floating_use(router.id);
        if plan.reader.counter(&uses) > 0 {
            return Err(RoutingError::GatewayNeeded(router.id.to_string()).into());
        }
        plan.txn.counter_is(uses, 0);
        port::remove(&mut plan.txn, &port, revision);
    }
    router.gateway = None;
    Ok(())
}

/// Checks that `subnet` does not overlap the gateway's network.
pub(super) fn check_external_overlap(plan: &Plan<'_>, router: &Router, subnet: &Subnet) -> Result<(), NetError> {
    let Some(gateway) = &router.gateway else { return Ok(()) };
    for (other, _) in plan.subnets(gateway.network)? {
        super::check_disjoint(&other, subnet)?;
    }
    Ok(())
}
