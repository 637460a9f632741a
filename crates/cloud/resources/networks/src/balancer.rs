//! A load balancer's ports: fragments for the transactions that create, place and delete it.
//!
//! It has a VIP port, and a port on each further subnet that has members. They are bound to its node like a server's.
//! The caller writes or requires the load balancer's record in the same transaction, which orders these changes.

use std::net::IpAddr;

use node_spec::{BalancerId, Direction, Protocol, Remote, Rule};
use store::{Reader, Record, Revision, Txn};
use world::Wall;

use crate::error::NetError;
use crate::floating;
use crate::keys::PortTerm;
use crate::kind::NetResourceKind;
use crate::name::{NetworkId, PortId, ProjectId, QosPolicyId, SubnetId};
use crate::plan::{self, Plan, Requester};
use crate::port::{self, BalancerPortRole, FixedIp, Holder, IpRequest, NewPort, Port};
use crate::qos;
use crate::quota::{self, Resource};
use crate::record::port::{BALANCER, balancer_device};
use crate::record::subnet::Subnet;
use crate::server::{free_port, permit_address};

/// The requested VIP of a load balancer. It needs a port, a subnet or a network; the given fields must agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VipRequest {
    /// An existing port without a device.
    pub port: Option<PortId>,
    /// The network.
    pub network: Option<NetworkId>,
    /// The subnet. Without it, IPv4 is preferred.
    pub subnet: Option<SubnetId>,
    /// The address.
    pub address: Option<IpAddr>,
    /// The QoS policy of the VIP port. Without it, an existing port retains its own.
    pub qos_policy: Option<QosPolicyId>,
}

impl VipRequest {
    fn allows(&self, fixed: &FixedIp) -> bool {
        self.subnet.is_none_or(|subnet| subnet == fixed.subnet) && self.address.is_none_or(|it| it == fixed.address)
    }
}

/// Creates or adopts the unbound VIP port of a new load balancer of `project`. Returns it, and the VIP. A created port
/// has the `additional` addresses too.
pub fn claim_vip(
    plan: &mut Plan<'_>,
    balancer: BalancerId,
    project: &ProjectId,
    request: &VipRequest,
    additional: &[IpRequest],
) -> Result<(Port, FixedIp), NetError> {
    let port = match request.port {
        Some(id) => adopt(plan, balancer, id, BalancerPortRole::AdoptedVip, request.qos_policy)?,
        None => create_vip(plan, balancer, project, request, additional)?,
    };
    if let Some(network) = request.network.filter(|network| *network != port.network) {
        return Err(NetError::Invalid(format!("The VIP's port or subnet is not on the network {network}.")));
    }
    let is_primary = |fixed: &FixedIp| request.subnet.is_some() || !requests_subnet(additional, fixed.subnet);
    let mut allowed = port.fixed_ips.iter().copied().filter(|fixed| request.allows(fixed) && is_primary(fixed));
    let refusal = match (allowed.next(), allowed.next()) {
        (Some(vip), None) => return Ok((port.clone(), vip)),
        // A new port lists the VIP before the additional ones.
        (Some(vip), Some(_)) if request.port.is_none() => return Ok((port.clone(), vip)),
        (Some(_), Some(_)) => "has several addresses: choose one with vip_subnet_id or vip_address",
        (None, _) => "has no address that matches the request",
    };
    Err(NetError::Invalid(format!("The VIP port {} {refusal}.", port.id)))
}

fn requests_subnet(requests: &[IpRequest], subnet: SubnetId) -> bool {
    requests.iter().any(|request| request.subnet == Some(subnet))
}

/// Attaches the unbound VIP port of a restored load balancer. The port exists, and has claimed its quota.
pub fn attach_vip(
    plan: &mut Plan<'_>,
    balancer: BalancerId,
    id: PortId,
    role: BalancerPortRole,
) -> Result<Port, NetError> {
    // A port outlives its load balancer while a node that may have its addresses is unreachable.
    if let Some((port, revision)) = ports_of(plan.reader, balancer)?.into_iter().find(|(port, _)| port.id == id) {
        let port = Port { holder: Holder::Balancer { balancer, node: None, role }, ..port };
        plan.txn.replace(port.key(), revision, port.encode());
        return Ok(port);
    }
    adopt(plan, balancer, id, role, None)
}

/// Attaches an imported port, in any state of its import, as the unbound VIP port of an imported load balancer.
pub fn attach_imported_vip(plan: &mut Plan<'_>, balancer: BalancerId, id: PortId) -> Result<Port, NetError> {
    let (mut port, revision) = plan::owned::<Port>(plan.reader, plan.requester, &id)?;
    if !port.device_id().is_empty() {
        return Err(NetError::in_use(
            NetResourceKind::Port,
            &id,
            format!("it is attached to the device {}", port.device_id()),
        ));
    }
    // As an adopted port it outlasts the load balancer, with its floating IP, so that a rollback can be reversed.
    port.holder = Holder::Balancer { balancer, node: None, role: BalancerPortRole::AdoptedVip };
    plan.txn.replace(port.key(), revision, port.encode());
    Ok(port)
}

/// Makes the VIP port of an imported load balancer one that is deleted with it.
pub fn own_imported_vip(plan: &mut Plan<'_>, balancer: BalancerId) -> Result<(), NetError> {
    for (mut port, revision) in ports_of(plan.reader, balancer)? {
        if let Holder::Balancer { role: role @ BalancerPortRole::AdoptedVip, .. } = &mut port.holder {
            *role = BalancerPortRole::CreatedVip;
            plan.txn.replace(port.key(), revision, port.encode());
        }
    }
    Ok(())
}

fn adopt(
    plan: &mut Plan<'_>,
    balancer: BalancerId,
    id: PortId,
    role: BalancerPortRole,
    qos_policy: Option<QosPolicyId>,
) -> Result<Port, NetError> {
    let (mut port, revision) = free_port(plan.reader, plan.requester, id)?;
    crate::trunk::refuse_parent(&port)?;
    if port.is_direct {
        return Err(NetError::Invalid(format!(
            "The port {id} is of binding:vnic_type 'direct', and cannot be a VIP port."
        )));
    }
    if qos_policy.is_some() {
        qos::set_on_port(plan, &mut port, qos_policy)?;
    }
    port.holder = Holder::Balancer { balancer, node: None, role };
    plan.save(&mut port, revision);
    Ok(port)
}

fn create_vip(
    plan: &mut Plan<'_>,
    balancer: BalancerId,
    project: &ProjectId,
    request: &VipRequest,
    additional: &[IpRequest],
) -> Result<Port, NetError> {
    let network = match (request.subnet, request.network) {
        (Some(subnet), _) => usable_network_of(plan, subnet)?,
        (None, Some(network)) => network,
        (None, None) => {
            return Err(NetError::Invalid("The VIP needs vip_port_id, vip_subnet_id or vip_network_id.".into()));
        }
    };
    let network = plan.usable_network(network)?;
    permit_address(plan.requester, &network, request.address)?;
    additional.iter().try_for_each(|wanted| permit_address(plan.requester, &network, wanted.address))?;
    let mut choices = vec![IpRequest { subnet: request.subnet, address: request.address }];
    if request.subnet.is_none() && request.address.is_none() {
        let mut subnets = plan.subnets(network.id)?;
        subnets.retain(|(subnet, _)| !requests_subnet(additional, subnet.id));
        subnets.sort_by_key(|(subnet, _)| subnet.ip_version());
        choices = subnets.iter().map(|(subnet, _)| IpRequest { subnet: Some(subnet.id), address: None }).collect();
    }
    quota::claim(plan.reader, &mut plan.txn, project, Resource::Port, 1)?;
    let holder = Holder::Balancer { balancer, node: None, role: BalancerPortRole::CreatedVip };
    let mut refused = NetError::Invalid(format!("The network {} has no subnet for the VIP.", network.id));
    for wanted in choices {
        let mut new = new_port(network.id, format!("octavia-lb-{balancer}"), wanted);
        new.fixed_ips.get_or_insert_default().extend_from_slice(additional);
        new.qos_policy = request.qos_policy;
        match port::build(plan, &network, project.clone(), new, holder.clone()) {
            Err(error @ (NetError::NoAddress(_) | NetError::Invalid(_))) => refused = error,
            other => return other,
        }
    }
    Err(refused)
}

/// The network of a subnet, if the caller may create ports on it.
fn usable_network_of(plan: &Plan<'_>, subnet: SubnetId) -> Result<NetworkId, NetError> {
    let missing = || NetError::missing(NetResourceKind::Subnet, &subnet);
    let (found, _) = plan.reader.shared::<Subnet>(&subnet)?.ok_or_else(missing)?;
    match plan::usable(plan.reader, plan.requester, found.network) {
        Err(NetError::NotFound { .. }) => Err(missing()),
        other => other.map(|_| found.network),
    }
}

/// The network of a subnet on which a load balancer of `project` is to reach members. Its port there is created with the
/// project's rights, also if an administrator has named the subnet.
pub fn member_network_of(plan: &Plan<'_>, project: &ProjectId, subnet: SubnetId) -> Result<NetworkId, NetError> {
    let network = usable_network_of(plan, subnet)?;
    let owner = Requester { project: project.clone(), admin: false };
    let refusal = match plan::usable(plan.reader, &owner, network) {
        Err(NetError::NotFound { .. } | NetError::Forbidden(_)) => {
            format!("its network is not shared with the project {project}. Share it, or choose another subnet")
        }
        Err(error) => return Err(error),
        Ok(_) if plan.reader.shared::<Subnet>(&subnet)?.is_some_and(|(it, _)| !it.is_for(BALANCER)) => {
            format!("its service_types lack {BALANCER}. Choose another subnet")
        }
        Ok(_) => return Ok(network),
    };
    Err(NetError::Invalid(format!("The load balancer cannot use the subnet {subnet}: {refusal}.")))
}

fn new_port(network: NetworkId, name: String, address: IpRequest) -> NewPort {
    NewPort { name, fixed_ips: Some(vec![address]), groups: Some(Vec::new()), ..NewPort::on(network) }
}

/// Creates the port through which a load balancer on `node` reaches its members on `subnet`.
pub fn claim_member_port(
    plan: &mut Plan<'_>,
    balancer: BalancerId,
    project: &ProjectId,
    subnet: SubnetId,
    node: &str,
) -> Result<Port, NetError> {
    let network = usable_network_of(plan, subnet)?;
    let network = plan.usable_network(network)?;
    let address = IpRequest { subnet: Some(subnet), address: None };
    let new = new_port(network.id, format!("octavia-lb-member-{balancer}"), address);
    let holder = Holder::Balancer { balancer, node: Some(node.to_owned()), role: BalancerPortRole::Members };
    port::build(plan, &network, project.clone(), new, holder)
}

/// A load balancer's ports: the VIP port, then the others by age.
pub fn ports_of(reader: &Reader<'_>, balancer: BalancerId) -> Result<Vec<(Port, Revision)>, NetError> {
    let mut ports = plan::ports(reader, PortTerm::Device(&balancer_device(balancer)))?;
    // Users can give their own ports the same device id.
    ports.retain(|(port, _)| port.balancer().is_some());
    ports.sort_by_key(|(port, _)| (port.balancer(), port.standard.created.sort_key(), port.id));
    Ok(ports)
}

/// Sets or removes the QoS policy of a load balancer's VIP port. Its node follows the port's record.
pub fn set_vip_qos_policy(
    plan: &mut Plan<'_>,
    balancer: BalancerId,
    policy: Option<QosPolicyId>,
) -> Result<(), NetError> {
    let vip = ports_of(plan.reader, balancer)?.into_iter().next();
    let (mut port, revision) =
        vip.ok_or_else(|| NetError::missing(NetResourceKind::Port, &balancer_device(balancer)))?;
    if port.qos_policy != policy {
        qos::set_on_port(plan, &mut port, policy)?;
        plan.save(&mut port, revision);
    }
    Ok(())
}

/// Binds a load balancer's port to `node`, or unbinds it.
pub fn bind(txn: &mut Txn, (mut port, revision): (Port, Revision), node: Option<&str>, now: Wall) {
    if let Holder::Balancer { node: bound, .. } = &mut port.holder {
        *bound = node.map(str::to_owned);
    }
    port.standard.touch(now);
    txn.replace(port.key(), revision, port.encode());
}

/// Disassociates the floating IPs of a port that is deleted with its load balancer. A user's port retains them.
pub fn disassociate(reader: &Reader<'_>, txn: &mut Txn, port: &Port) -> Result<(), NetError> {
    if matches!(port.holder, Holder::Balancer { role: BalancerPortRole::AdoptedVip, .. }) {
        return Ok(());
    }
    floating::disassociate(reader, txn, port.id, |_| true)
}

/// Deletes a load balancer's port, or returns it to the user who created it. Call only when no node can still use its
/// addresses.
pub fn release(
    reader: &Reader<'_>,
    txn: &mut Txn,
    (mut port, revision): (Port, Revision),
    now: Wall,
) -> Result<(), NetError> {
    let Some((_, role)) = port.balancer() else { return Ok(()) };
    disassociate(reader, txn, &port)?;
    match role {
        BalancerPortRole::CreatedVip => {
            quota::release(txn, &port.standard.project, Resource::Port, 1);
            port::remove(txn, &port, revision);
        }
        BalancerPortRole::Members => port::remove(txn, &port, revision),
        BalancerPortRole::AdoptedVip => {
            port.holder = Holder::Free { device_id: String::new(), device_owner: String::new() };
            port.standard.touch(now);
            txn.replace(port.key(), revision, port.encode());
        }
    }
    Ok(())
}

/// The rules of a load balancer's ports. They pass all traffic, since its listeners decide which clients are served.
pub(crate) fn rules() -> Vec<Rule> {
    let both =
        |direction| [false, true].map(|ipv6| Rule { direction, ipv6, protocol: Protocol::Any, remote: Remote::Any });
    let mut rules: Vec<Rule> = [Direction::Ingress, Direction::Egress].into_iter().flat_map(both).collect();
    rules.sort_unstable();
    rules
}
