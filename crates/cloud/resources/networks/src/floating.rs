//! Floating IPs: external addresses associated with ports behind a router.
//!
//! The address belongs to a port on the external network that has no project. The association is in the floating IP's
//! own record. Each change of it also writes the target port's record, so that a concurrent port deletion conflicts,
//! and updates the router's counter `fip-use/<router>`, so that a concurrent removal of an interface or the gateway
//! conflicts.

pub mod forwarding;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use node_spec::FloatingAddress;
use store::{Op, Reader, Record, Revision, Txn};

use crate::domain;
use crate::error::{InputError, NetError, RoutingError};
use crate::keys::{self, FLOATING, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{FloatingIpId, NetworkId, PortId, ProjectId, QosPolicyId, RouterId, SubnetId};
use crate::network::Network;
use crate::plan::{self, Plan, Requester};
use crate::port::{self, Holder, IpRequest, NewPort, Port};
use crate::qos;
use crate::quota::{self, Resource};
use crate::router::{self, Router};
use crate::standard::{Standard, no_project};
use crate::subnet::Subnet;

pub use crate::keys::FloatingTerm;
pub use crate::record::floating::{FloatingIp, Target};

/// The requested association of a floating IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetRequest {
    /// The port.
    pub port: PortId,
    /// The port's fixed IP. `None` selects its only one.
    pub fixed: Option<IpAddr>,
}

/// A floating IP to create.
#[derive(Clone, Debug)]
pub struct NewFloatingIp {
    /// The external network.
    pub network: NetworkId,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// The subnet to allocate from.
    pub subnet: Option<SubnetId>,
    /// The address; `None`: any.
    pub address: Option<IpAddr>,
    /// Its association.
    pub target: Option<TargetRequest>,
    /// The DNS name of the address.
    pub dns_name: String,
    /// The domain of that name.
    pub dns_domain: String,
    /// Tags.
    pub tags: BTreeSet<String>,
    /// Its own QoS policy.
    pub qos_policy: Option<QosPolicyId>,
}

impl NewFloatingIp {
    /// Any address of `network`, unassociated.
    pub fn of(network: NetworkId) -> NewFloatingIp {
        NewFloatingIp {
            network,
            description: String::new(),
            project: None,
            subnet: None,
            address: None,
            target: None,
            dns_name: String::new(),
            dns_domain: String::new(),
            tags: BTreeSet::new(),
            qos_policy: None,
        }
    }
}

/// Changes to a floating IP.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Description.
    pub description: Option<String>,
    /// The association. `Some(None)` disassociates.
    pub target: Option<Option<TargetRequest>>,
    /// Its own QoS policy. `Some(None)` removes it.
    pub qos_policy: Option<Option<QosPolicyId>>,
}

/// A floating IP mapping: the external address, the fixed IP, and the router between them.
pub type FloatingMapping = (Ipv4Addr, Ipv4Addr, RouterId);

/// The floating IPs that are associated with a port, or forward to it.
pub fn list_to_port(reader: &Reader<'_>, port: PortId) -> Result<Vec<FloatingIp>, NetError> {
    Ok(by_term(reader, FloatingTerm::Port(port))?.into_iter().map(|(ip, _)| ip).collect())
}

/// The floating IP mappings of a port.
pub fn of_port(reader: &Reader<'_>, port: PortId) -> Result<Vec<FloatingMapping>, NetError> {
    Ok(by_term(reader, FloatingTerm::Port(port))?.iter().filter_map(|(ip, _)| mapping(ip)).collect())
}

/// The mappings on `router` whose port is unbound or on a node without an uplink.
pub(crate) fn for_gateway_node(
    reader: &Reader<'_>,
    router: RouterId,
    has_uplink: impl Fn(&str) -> bool,
) -> Result<Vec<FloatingAddress>, NetError> {
    let mut mappings = Vec::new();
    for (ip, _) in by_term(reader, FloatingTerm::Router(router))? {
        let Some(target) = &ip.target else { continue };
        let port = reader.shared::<Port>(&target.port)?;
        let node = port.map(|(port, _)| crate::trunk::node_of(reader, &port)).transpose()?.flatten();
        if !node.as_deref().is_some_and(&has_uplink) {
            mappings.extend(describe(reader, &ip)?);
        }
    }
    Ok(mappings)
}

/// The mappings of a port, for its node.
pub(crate) fn for_port_node(reader: &Reader<'_>, port: PortId) -> Result<Vec<FloatingAddress>, NetError> {
    list_to_port(reader, port)?.iter().filter_map(|ip| describe(reader, ip).transpose()).collect()
}

fn describe(reader: &Reader<'_>, ip: &FloatingIp) -> Result<Option<FloatingAddress>, NetError> {
    let Some(target) = ip.live_target() else { return Ok(None) };
    Ok(Some(FloatingAddress {
        address: ip.address.into(),
        fixed: target.fixed.into(),
        router: target.router.to_string(),
        qos: qos::describe_external(reader, ip.qos_policy, ip.network)?,
    }))
}

fn mapping(ip: &FloatingIp) -> Option<FloatingMapping> {
    ip.target.as_ref().map(|to| (ip.address, to.fixed, to.router))
}

/// The floating IP with this address that `requester` may change.
pub fn at(reader: &Reader<'_>, requester: &Requester, address: IpAddr) -> Result<FloatingIp, NetError> {
    let found = match address {
        IpAddr::V4(address) => by_term(reader, FloatingTerm::Address(address))?,
        IpAddr::V6(_) => Vec::new(),
    };
    let own = found.into_iter().map(|(ip, _)| ip).find(|ip| requester.owns(&ip.standard.project));
    own.ok_or_else(|| NetError::missing(NetResourceKind::FloatingIp, &address))
}

/// Whether any floating IP is associated with a port of `project`.
pub fn serves(reader: &Reader<'_>, project: &ProjectId) -> bool {
    reader.keys_by(FLOATING, &FloatingTerm::Served(project).text()).next().is_some()
}

/// The floating IPs indexed under `term`.
pub(crate) fn by_term(reader: &Reader<'_>, term: FloatingTerm<'_>) -> Result<Vec<(FloatingIp, Revision)>, NetError> {
    Ok(reader.by::<FloatingIp>(FLOATING, &term.text()).collect::<Result<_, _>>()?)
}

/// Creates a floating IP.
pub fn create(plan: &mut Plan<'_>, new: NewFloatingIp) -> Result<FloatingIp, NetError> {
    let project = plan.requester.owner_of_new(new.project.clone())?;
    domain::check_host_name(&new.dns_name)?;
    domain::check(&new.dns_domain)?;
    if new.address.is_some() && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may choose the address of a floating IP".into()));
    }
    let (network, revision) = plan::visible::<Network>(plan.reader, plan.requester, &new.network)?;
    if !network.external {
        return Err(InputError::of_floating_ip(format!("Network {} is not a valid external network.", network.id)));
    }
    plan.txn.unchanged(network.key(), revision);
    quota::claim(plan.reader, &mut plan.txn, &project, Resource::FloatingIp, 1)?;
    let id = FloatingIpId::from_uuid(plan.draw_id());
    let wanted = IpRequest { subnet: new.subnet, address: new.address };
    let (port, address) = allocate_address(plan, &network, id, wanted)?;
    let mut standard = Standard::new(String::new(), new.description, project, plan.now());
    plan::change_tags(&mut standard.tags, |tags| *tags = new.tags)?;
    let (dns_name, dns_domain) = (new.dns_name, new.dns_domain);
    let mut ip = FloatingIp {
        id,
        standard,
        network: network.id,
        port,
        address,
        target: None,
        forwardings: Vec::new(),
        dns_name,
        dns_domain,
        qos_policy: None,
    };
    qos::assign(plan, NetResourceKind::FloatingIp, &mut ip.qos_policy, new.qos_policy)?;
    if let Some(wanted) = &new.target {
        let target = find_target(plan, &ip, wanted)?;
        associate(plan, &mut ip, Some(target))?;
    }
    plan.txn.create(ip.key(), ip.encode());
    Ok(ip)
}

/// Creates the port that holds the address.
fn allocate_address(
    plan: &mut Plan<'_>,
    network: &Network,
    id: FloatingIpId,
    wanted: IpRequest,
) -> Result<(PortId, Ipv4Addr), NetError> {
    let subnets = plan.subnets(network.id)?;
    router::check_addresses(plan, &[wanted], &subnets)?;
    let is_any = wanted == IpRequest::default();
    if is_any && subnets.iter().all(|(subnet, _)| subnet.ip_version() != 4) {
        return Err(InputError::of_floating_ip(format!("Network {} does not contain any IPv4 subnet.", network.id)));
    }
    let fixed_ips = (!is_any).then(|| vec![wanted]);
    let new = NewPort { fixed_ips, groups: Some(Vec::new()), ..NewPort::on(network.id) };
    let port = port::build(plan, network, no_project(), new, Holder::Floating(id))?;
    match port.fixed_ips.first().map(|fixed| fixed.address) {
        Some(IpAddr::V4(address)) => Ok((port.id, address)),
        Some(IpAddr::V6(_)) => Err(InputError::of_floating_ip("Floating IPs are IPv4 addresses.")),
        None => Err(NetError::NoSubnetFor { network: network.id, device_owner: port.device_owner() }),
    }
}

/// Changes a floating IP.
pub fn update(plan: &mut Plan<'_>, id: FloatingIpId, change: Change) -> Result<FloatingIp, NetError> {
    let (mut ip, revision) = plan::owned::<FloatingIp>(plan.reader, plan.requester, &id)?;
    if let Some(wanted) = &change.target {
        let target = wanted.as_ref().map(|wanted| find_target(plan, &ip, wanted)).transpose()?;
        associate(plan, &mut ip, target)?;
    }
    if let Some(policy) = change.qos_policy {
        qos::assign(plan, NetResourceKind::FloatingIp, &mut ip.qos_policy, policy)?;
    }
    ip.standard.description = change.description.unwrap_or(ip.standard.description);
    plan.save(&mut ip, revision);
    Ok(ip)
}

/// Deletes a floating IP without port forwardings, even if it is associated.
pub fn delete(plan: &mut Plan<'_>, id: FloatingIpId) -> Result<(), NetError> {
    let (ip, revision) = plan::owned::<FloatingIp>(plan.reader, plan.requester, &id)?;
    remove(plan, ip, revision)
}

/// [`delete`] for a caller whose right is established.
pub(crate) fn remove(plan: &mut Plan<'_>, mut ip: FloatingIp, revision: Revision) -> Result<(), NetError> {
    if !ip.forwardings.is_empty() {
        return Err(RoutingError::HasForwardings(ip.address).into());
    }
    associate(plan, &mut ip, None)?;
    if let Some((port, revision)) = plan.reader.get::<Port>(&ip.port)? {
        port::remove(&mut plan.txn, &port, revision);
    }
    quota::release(&mut plan.txn, &ip.standard.project, Resource::FloatingIp, 1);
    plan.txn.remove(ip.key(), revision);
    Ok(())
}

/// The requested port with its IPv4 address and that address's subnet, if a floating IP may map to it.
fn find_address(plan: &Plan<'_>, wanted: &TargetRequest) -> Result<(Port, SubnetId, Ipv4Addr), NetError> {
    let (port, _) = plan::visible::<Port>(plan.reader, plan.requester, &wanted.port)?;
    let bad = |text: String| Err(InputError::of_floating_ip(text));
    if !plan.requester.owns(&port.standard.project) {
        return bad(format!(
            "Cannot process floating IP association with Port {}, since that port is owned by a different project.",
            port.id
        ));
    }
    if port.holder.is_external() || matches!(port.holder, Holder::Router(_)) {
        return bad(format!("The port {} belongs to a router: a floating IP cannot be associated with it.", port.id));
    }
    if port.is_direct {
        return bad(format!("The port {} is of binding:vnic_type 'direct', and cannot have a floating IP.", port.id));
    }
    let matching = port.fixed_ips.iter().filter(|fixed| wanted.fixed.is_none_or(|wanted| fixed.address == wanted));
    let mut own = matching.filter_map(|fixed| match fixed.address {
        IpAddr::V4(address) => Some((fixed.subnet, address)),
        IpAddr::V6(_) => None,
    });
    let (subnet, fixed) = match (own.next(), own.next(), wanted.fixed) {
        (Some(only), None, _) => only,
        (None, _, Some(address)) => return bad(format!("Port {} does not have fixed ip {address}.", port.id)),
        (None, _, None) => return bad(format!("The port {} has no IPv4 address.", port.id)),
        (Some(_), Some(_), _) => {
            return bad(format!("The port {} has several IPv4 addresses: name one as fixed_ip_address.", port.id));
        }
    };
    Ok((port, subnet, fixed))
}

fn find_target(plan: &mut Plan<'_>, ip: &FloatingIp, wanted: &TargetRequest) -> Result<Target, NetError> {
    if !ip.forwardings.is_empty() {
        return Err(RoutingError::HasForwardings(ip.address).into());
    }
    let (port, subnet, fixed) = find_address(plan, wanted)?;
    let others = by_term(plan.reader, FloatingTerm::Port(port.id))?;
    if let Some((other, _)) = others.iter().find(|(other, _)| !other.forwardings.is_empty()) {
        let (address, id) = (other.address, port.id);
        let text =
            format!("The floating IP {address} forwards ports to the port {id}. Delete those forwardings first.");
        return Err(InputError::of_floating_ip(text));
    }
    let has = |other: &FloatingIp| other.target.as_ref().is_some_and(|target| target.fixed == fixed);
    if let Some((other, _)) = others.iter().find(|(other, _)| other.id != ip.id && has(other)) {
        return Err(RoutingError::HasFloatingIp { fixed, floating: other.address }.into());
    }
    let router = router_between(plan, &port, subnet, ip.network)?;
    Ok(Target { port: port.id, project: port.standard.project, fixed, router })
}

/// The router between a subnet of the port and the external network. If there are several, the subnet's default
/// gateway.
fn router_between(
    plan: &mut Plan<'_>,
    port: &Port,
    subnet: SubnetId,
    external: NetworkId,
) -> Result<RouterId, NetError> {
    let gateway_ip = plan.reader.get::<Subnet>(&subnet)?.and_then(|(subnet, _)| subnet.gateway);
    let mut found: Option<(Router, Revision)> = None;
    for (router_port, _) in plan::ports(plan.reader, PortTerm::Interfaces(port.network))? {
        let Holder::Router(id) = router_port.holder else { continue };
        let Some(interface) = router_port.fixed_ips.iter().find(|fixed| fixed.subnet == subnet) else { continue };
        let router = plan.reader.get::<Router>(&id)?;
        let has_gateway = |router: &Router| router.gateway.is_some_and(|gateway| gateway.network == external);
        let Some(router) = router.filter(|(router, _)| has_gateway(router)) else { continue };
        if found.is_none() || Some(interface.address) == gateway_ip {
            found = Some(router);
        }
    }
    let Some((router, revision)) = found else {
        let (port, external) = (port.id.to_string(), external.to_string());
        return Err(RoutingError::NoRouter { port, external }.into());
    };
    plan.txn.unchanged(router.key(), revision);
    Ok(router.id)
}

/// Changes a floating IP's association. The caller writes the floating IP's own record.
fn associate(plan: &mut Plan<'_>, ip: &mut FloatingIp, to: Option<Target>) -> Result<(), NetError> {
    let before = std::mem::replace(&mut ip.target, to);
    if before == ip.target {
        return Ok(());
    }
    let deltas = before.iter().map(|target| (target, -1)).chain(ip.target.iter().map(|target| (target, 1)));
    let mut ports = BTreeSet::new();
    for (target, delta) in deltas {
        plan.txn.add(keys::floating_use(target.router), delta, None);
        ports.insert(target.port);
    }
    for id in ports {
        let Some((port, revision)) = plan.reader.get::<Port>(&id)? else { continue };
        if plan.txn.ops.iter().any(|op| *op.key() == port.key()) {
            return Err(InputError::of_floating_ip(format!(
                "Associate only one floating IP with the port {id} per request."
            )));
        }
        plan.txn.replace(port.key(), revision, port.encode());
    }
    Ok(())
}

/// Removes the associations with the port's addresses that are `gone`, and the port forwardings to them, in the commit
/// that removes those addresses. The floating IPs stay allocated.
pub(crate) fn disassociate(
    reader: &Reader<'_>,
    txn: &mut Txn,
    port: PortId,
    gone: impl Fn(IpAddr) -> bool,
) -> Result<(), NetError> {
    for (mut ip, revision) in by_term(reader, FloatingTerm::Port(port))? {
        // The commit may also remove another port that it forwards to.
        let key = ip.key();
        let written = txn.ops.iter().position(|op| *op.key() == key);
        if let Some(Op::Put(_, bytes)) = written.and_then(|index| txn.ops.get(index)) {
            ip = FloatingIp::decode(bytes)?;
        }
        let (Some(router), count) = (ip.router(), ip.forwardings.len()) else { continue };
        let is_gone = |target: &Target| target.port == port && gone(target.fixed.into());
        ip.forwardings.retain(|forwarding| !is_gone(&forwarding.target));
        if ip.target.take_if(|target| is_gone(target)).is_none() && ip.forwardings.len() == count {
            continue;
        }
        if ip.router().is_none() {
            txn.add(keys::floating_use(router), -1, None);
        }
        ip.standard.revision += 1;
        txn.ops.retain(|op| *op.key() != key);
        txn.replace(key, revision, ip.encode());
    }
    Ok(())
}
