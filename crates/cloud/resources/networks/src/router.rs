//! Routers and their interfaces.
//!
//! An interface is a port attached to the router. Adding one also writes the router's record, so that concurrent
//! additions conflict with each other and with the router's deletion.

mod gateway;
mod routes;

use std::net::IpAddr;

use store::{Reader, Record, Revision};

use crate::address;
use crate::error::{InputError, NetError, PortError, RoutingError};
use crate::floating::{self, FloatingTerm};
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{PortId, ProjectId, RouterId, SubnetId};
use crate::network::Network;
use crate::plan::{self, Plan};
use crate::port::{self, IpRequest, NewPort};
use crate::port::{Holder, Port};
use crate::quota::{self, Resource};
use crate::record::policy::{Object, Target};
use crate::router_nodes::RouterNodes;
use crate::segment;
use crate::sharing;
use crate::standard::Standard;
use crate::subnet::Subnet;

pub use crate::record::router::{Gateway, ROUTES_MAX, Router};
pub(crate) use gateway::check_addresses;
pub use gateway::{GatewayRequest, extend_gateways, gateway_port};
pub use routes::{Route, add_routes, remove_routes};

/// A router's interface: a port and one of its subnets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    /// By its subnet.
    Subnet(SubnetId),
    /// By its port.
    Port(PortId),
}

/// A router to create.
#[derive(Clone, Debug)]
pub struct NewRouter {
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Availability zone hints.
    pub zone_hints: Vec<String>,
    /// Its external gateway.
    pub gateway: Option<GatewayRequest>,
}

impl Default for NewRouter {
    fn default() -> NewRouter {
        NewRouter {
            name: String::new(),
            description: String::new(),
            project: None,
            admin_state_up: true,
            zone_hints: Vec::new(),
            gateway: None,
        }
    }
}

/// Changes to a router.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Administrative state.
    pub admin_state_up: Option<bool>,
    /// Its external gateway. `Some(None)` removes it.
    pub gateway: Option<Option<GatewayRequest>>,
    /// The new static routes, replacing all others.
    pub routes: Option<Vec<Route>>,
}

/// Creates a router.
pub fn create(plan: &mut Plan<'_>, new: NewRouter) -> Result<Router, NetError> {
    let project = plan.requester.owner_of_new(new.project)?;
    let mut router = Router {
        id: RouterId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, new.description, project, plan.now()),
        admin_state_up: new.admin_state_up,
        zone_hints: new.zone_hints,
        gateway: None,
        routes: Vec::new(),
    };
    gateway::set(plan, &mut router, new.gateway.as_ref())?;
    quota::claim(plan.reader, &mut plan.txn, &router.standard.project, Resource::Router, 1)?;
    segment::allocate(plan, *router.id.as_uuid())?;
    plan.txn.create(router.key(), router.encode());
    Ok(router)
}

/// Changes a router.
pub fn update(plan: &mut Plan<'_>, id: RouterId, change: Change) -> Result<Router, NetError> {
    let (mut router, revision) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    let routing_changed = change.gateway.is_some() || change.routes.is_some();
    if let Some(wanted) = &change.gateway {
        gateway::set(plan, &mut router, wanted.as_ref())?;
    }
    router.routes = change.routes.unwrap_or(router.routes);
    if routing_changed {
        routes::check(plan, &router)?;
    }
    router.standard.name = change.name.unwrap_or(router.standard.name);
    router.standard.description = change.description.unwrap_or(router.standard.description);
    router.admin_state_up = change.admin_state_up.unwrap_or(router.admin_state_up);
    plan.save(&mut router, revision);
    Ok(router)
}

/// Deletes a router without interfaces, with its gateway.
pub fn delete(plan: &mut Plan<'_>, id: RouterId) -> Result<(), NetError> {
    let (mut router, revision) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    if let Some((port, _)) = plan::ports(plan.reader, PortTerm::Router(id))?.first() {
        let by = format!("the port {} is one of its interfaces", port.id);
        return Err(NetError::in_use(NetResourceKind::Router, &id, by));
    }
    gateway::clear(plan, &mut router)?;
    let uses = keys::floating_use(id);
    if plan.reader.entry(&uses).is_some() {
        plan.txn.delete(uses);
    }
    quota::release(&mut plan.txn, &router.standard.project, Resource::Router, 1);
    segment::release(plan, id.as_uuid())?;
    if let Some((router_nodes, revision)) = plan.reader.get::<RouterNodes>(&id)? {
        plan.txn.remove(router_nodes.key(), revision);
    }
    plan.txn.remove(router.key(), revision);
    Ok(())
}

/// Adds an interface; returns its port and the subnet.
pub fn add_interface(plan: &mut Plan<'_>, id: RouterId, by: Interface) -> Result<(Router, Port, SubnetId), NetError> {
    let (router, revision) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    let (port, subnet) = match by {
        Interface::Subnet(subnet) => add_by_subnet(plan, &router, subnet)?,
        Interface::Port(port) => add_by_port(plan, &router, port)?,
    };
    touch(plan, &router, revision);
    Ok((router, port, subnet))
}

fn touch(plan: &mut Plan<'_>, router: &Router, revision: Revision) {
    plan.save(&mut router.clone(), revision);
}

fn add_by_subnet(plan: &mut Plan<'_>, router: &Router, id: SubnetId) -> Result<(Port, SubnetId), NetError> {
    let (subnet, network) = usable_subnet(plan, id)?;
    let Some(gateway) = subnet.gateway else {
        return Err(InputError::of_router("Subnet for router interface must have a gateway IP"));
    };
    check_overlap(plan, router, &subnet)?;
    gateway::check_external_overlap(plan, router, &subnet)?;
    let wanted = IpRequest { subnet: Some(subnet.id), address: Some(gateway) };
    let new = NewPort { fixed_ips: Some(vec![wanted]), groups: Some(Vec::new()), ..NewPort::on(network.id) };
    let project = router.standard.project.clone();
    quota::claim(plan.reader, &mut plan.txn, &project, Resource::Port, 1)?;
    let port = port::build(plan, &network, project, new, Holder::Router(router.id))?;
    Ok((port, subnet.id))
}

fn add_by_port(plan: &mut Plan<'_>, router: &Router, id: PortId) -> Result<(Port, SubnetId), NetError> {
    let (mut port, revision) = plan::owned::<Port>(plan.reader, plan.requester, &id)?;
    if !port.device_id().is_empty() {
        return Err(PortError::Attached { port: id, network: port.network, device: port.device_id() }.into());
    }
    crate::trunk::refuse_parent(&port)?;
    if !plan.is_takeover() {
        plan::refuse_staged(&port)?;
    }
    if port.qos_policy.is_some() {
        return Err(InputError::of_router(format!(
            "The port {id} has a QoS policy, which a router interface cannot have. Remove it first."
        )));
    }
    if !floating::forwarding::to_port(plan.reader, id)?.is_empty() {
        return Err(NetError::in_use(NetResourceKind::Port, &id, "a floating IP forwards ports to it"));
    }
    let Some(first) = port.fixed_ips.first().map(|fixed| fixed.subnet) else {
        return Err(InputError::of_router("Router port must have at least one fixed IP"));
    };
    if port.fixed_ips.iter().filter(|fixed| fixed.address.is_ipv4()).count() > 1 {
        return Err(InputError::of_router("Cannot have multiple IPv4 subnets on router port"));
    }
    check_subnets(plan, router, &port)?;
    port.holder = Holder::Router(router.id);
    port.port_security = false;
    port.groups.clear();
    port.allowed_pairs.clear();
    plan.save(&mut port, revision);
    Ok((port, first))
}

/// Checks that the router can have the subnets of `port` in addition.
fn check_subnets(plan: &mut Plan<'_>, router: &Router, port: &Port) -> Result<(), NetError> {
    for fixed in &port.fixed_ips {
        let (subnet, _) = usable_subnet(plan, fixed.subnet)?;
        check_overlap(plan, router, &subnet)?;
        gateway::check_external_overlap(plan, router, &subnet)?;
    }
    Ok(())
}

/// The router's part of adding an interface whose `port` the caller writes.
pub(crate) fn admit_interface(plan: &mut Plan<'_>, id: RouterId, port: &Port) -> Result<(), NetError> {
    let (router, revision) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    check_subnets(plan, &router, port)?;
    touch(plan, &router, revision);
    Ok(())
}

/// Whether `project` may put a router on a subnet of another project's network.
pub(crate) fn may_route_foreign(reader: &Reader<'_>, project: &ProjectId, network: &Network, subnet: &Subnet) -> bool {
    // A router can intercept and forge the traffic of the network's guests, so sharing with all projects is not enough.
    let is_named = sharing::has(reader, Object::Network(network.id), &Target::Project(project.clone()));
    is_named || (network.shared && subnet.standard.project == *project)
}

/// A subnet on which the caller may put a router, until the commit.
fn usable_subnet(plan: &mut Plan<'_>, id: SubnetId) -> Result<(Subnet, Network), NetError> {
    let (subnet, _) = plan::visible::<Subnet>(plan.reader, plan.requester, &id)?;
    let (network, revision) = plan::visible::<Network>(plan.reader, plan.requester, &subnet.network)?;
    if plan.requester.owns(&network.standard.project) {
        return Ok((subnet, network));
    }
    if !may_route_foreign(plan.reader, &plan.requester.project, &network, &subnet) {
        return Err(InputError::of_router(format!(
            "Cannot add interface to router because subnet {id} is not owned by project making the request. Its \
             network needs an RBAC policy that names this project."
        )));
    }
    // A concurrent revocation writes the network's record.
    plan.txn.unchanged(network.key(), revision);
    Ok((subnet, network))
}

fn check_overlap(plan: &Plan<'_>, router: &Router, subnet: &Subnet) -> Result<(), NetError> {
    for (port, _) in plan::ports(plan.reader, PortTerm::Router(router.id))? {
        for fixed in &port.fixed_ips {
            if let Some((other, _)) = plan.reader.get::<Subnet>(&fixed.subnet)? {
                check_disjoint(&other, subnet)?;
            }
        }
    }
    Ok(())
}

/// Checks that one router can have both subnets.
fn check_disjoint(existing: &Subnet, subnet: &Subnet) -> Result<(), NetError> {
    if existing.id == subnet.id {
        return Err(InputError::of_router(format!("Router already has a port on subnet {}", subnet.id)));
    }
    if address::overlap(&existing.cidr, &subnet.cidr) {
        return Err(InputError::of_router(format!(
            "Cidr {} of subnet {} overlaps with cidr {} of subnet {}",
            subnet.cidr, subnet.id, existing.cidr, existing.id
        )));
    }
    Ok(())
}

/// Checks that no floating IP maps through the router into `subnet`, and requires that until the commit.
fn check_without_floating(plan: &mut Plan<'_>, router: &Router, subnet: &Subnet) -> Result<(), NetError> {
    plan.require_unchanged(keys::floating_use(router.id));
    let floating_ips = floating::by_term(plan.reader, FloatingTerm::Router(router.id))?;
    let mut targets =
        floating_ips.iter().flat_map(|(ip, _)| ip.target.iter().chain(ip.forwardings.iter().map(|it| &it.target)));
    if targets.any(|target| subnet.cidr.contains(&IpAddr::V4(target.fixed))) {
        return Err(RoutingError::InterfaceNeededByFloatingIp(subnet.id.to_string()).into());
    }
    Ok(())
}

/// Removes an interface by port, by subnet, or by both, which must match. If only the subnet is given, a port with
/// addresses in other subnets stays. Returns the port's previous state and the subnet.
pub fn remove_interface(
    plan: &mut Plan<'_>,
    id: RouterId,
    by_port: Option<PortId>,
    by_subnet: Option<SubnetId>,
) -> Result<(Router, Port, SubnetId), NetError> {
    let (router, revision) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    let fits = |port: &Port| {
        by_port.is_none_or(|wanted| port.id == wanted)
            && by_subnet.is_none_or(|wanted| port.fixed_ips.iter().any(|fixed| fixed.subnet == wanted))
    };
    let interfaces = plan::ports(plan.reader, PortTerm::Router(id))?;
    let is_interface = interfaces.iter().any(|(port, _)| Some(port.id) == by_port);
    let found = interfaces.into_iter().find(|(port, _)| fits(port));
    let (Some((port, port_revision)), true) = (found, by_port.is_some() || by_subnet.is_some()) else {
        return Err(match (by_port, by_subnet) {
            (Some(port), Some(subnet)) if is_interface => {
                RoutingError::SubnetMismatch { port: port.to_string(), subnet: subnet.to_string() }.into()
            }
            (Some(port), _) => RoutingError::NoInterface(port.to_string()).into(),
            (None, Some(subnet)) => {
                plan::visible::<Subnet>(plan.reader, plan.requester, &subnet)?;
                RoutingError::NoInterfaceInSubnet(subnet.to_string()).into()
            }
            (None, None) => InputError::of_router("Either subnet_id or port_id must be specified"),
        });
    };
    let subnet = by_subnet.or_else(|| port.fixed_ips.first().map(|fixed| fixed.subnet));
    let subnet = subnet.ok_or_else(|| NetError::missing(NetResourceKind::Port, &port.id))?;
    let stays = by_port.is_none() && port.fixed_ips.iter().any(|fixed| fixed.subnet != subnet);
    for left in port.fixed_ips.iter().filter(|fixed| !stays || fixed.subnet == subnet) {
        if let Some((left, _)) = plan.reader.get::<Subnet>(&left.subnet)? {
            routes::check_unneeded(&router, &left)?;
            check_without_floating(plan, &router, &left)?;
        }
    }
    if stays {
        port::leave_subnet(plan, port.clone(), port_revision, subnet);
    } else {
        quota::release(&mut plan.txn, &port.standard.project, Resource::Port, 1);
        port::remove(&mut plan.txn, &port, port_revision);
        // Nothing else would show a restarted coordinator that the nodes of this network have lost a router.
        if let Some((network, revision)) = plan.reader.get::<Network>(&port.network)? {
            plan.txn.replace(network.key(), revision, network.encode());
        }
    }
    touch(plan, &router, revision);
    Ok((router, port, subnet))
}
