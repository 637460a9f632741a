//! Static routes of a router, to ranges behind neighbouring routers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{ROUTES_MAX, Router, gateway};
use crate::error::{NetError, RoutingError};
use crate::keys::PortTerm;
use crate::name::RouterId;
use crate::plan::{self, Plan};
use crate::port::Port;
use crate::subnet::Subnet;

/// A destination and its next hop.
pub type Route = (IpNet, IpAddr);

fn is_like(one: &Route, other: &Route) -> bool {
    (one.0.trunc(), one.1) == (other.0.trunc(), other.1)
}

/// Adds routes to a router.
pub fn add_routes(plan: &mut Plan<'_>, id: RouterId, added: &[Route]) -> Result<Router, NetError> {
    change(plan, id, |routes| {
        let mut known: BTreeSet<Route> = routes.iter().map(|(range, hop)| (range.trunc(), *hop)).collect();
        routes.extend(added.iter().filter(|(range, hop)| known.insert((range.trunc(), *hop))));
    })
}

/// Removes routes, ignoring missing ones.
pub fn remove_routes(plan: &mut Plan<'_>, id: RouterId, removed: &[Route]) -> Result<Router, NetError> {
    change(plan, id, |routes| routes.retain(|existing| !removed.iter().any(|route| is_like(existing, route))))
}

fn change(plan: &mut Plan<'_>, id: RouterId, change: impl FnOnce(&mut Vec<Route>)) -> Result<Router, NetError> {
    let (mut router, revision) = plan::owned::<Router>(plan.reader, plan.requester, &id)?;
    let before = router.routes.clone();
    change(&mut router.routes);
    if router.routes != before {
        check(plan, &router)?;
        plan.save(&mut router, revision);
    }
    Ok(router)
}

/// Validates the router's static routes.
pub(super) fn check(plan: &Plan<'_>, router: &Router) -> Result<(), NetError> {
    if router.routes.len() > ROUTES_MAX {
        return Err(RoutingError::TooManyRoutes(router.routes.len()).into());
    }
    if router.routes.is_empty() {
        return Ok(());
    }
    let mut ports: Vec<Port> =
        plan::ports(plan.reader, PortTerm::Router(router.id))?.into_iter().map(|(port, _)| port).collect();
    let mut ranges = Vec::new();
    for fixed in ports.iter().flat_map(|interface| &interface.fixed_ips) {
        ranges.extend(plan.reader.get::<Subnet>(&fixed.subnet)?.map(|(subnet, _)| subnet.cidr));
    }
    if let Some(gateway) = &router.gateway {
        ranges.extend(plan.subnets(gateway.network)?.iter().map(|(subnet, _)| subnet.cidr));
        ports.extend(gateway::gateway_port(plan.reader, router.id)?.filter(|port| port.network == gateway.network));
    }
    for (position, (to, by)) in router.routes.iter().enumerate() {
        let is_own = ports.iter().flat_map(|port| &port.fixed_ips).any(|fixed| fixed.address == *by);
        let wrong = if router.routes.iter().take(position).any(|other| is_like(other, &(*to, *by))) {
            "it is listed twice"
        } else if to.addr().is_ipv4() != by.is_ipv4() {
            "its destination and next hop have different IP versions"
        } else if is_own {
            "the next hop is the router itself"
        } else if !ranges.iter().any(|range| range.contains(by)) {
            "the next hop is not in a subnet of the router's interfaces or gateway"
        } else {
            continue;
        };
        return Err(RoutingError::Route { route: format!("{to} via {by}"), wrong }.into());
    }
    Ok(())
}

/// Checks that no route needs the router's interface in `subnet`.
pub(super) fn check_unneeded(router: &Router, subnet: &Subnet) -> Result<(), NetError> {
    if router.routes.iter().any(|(_, by)| subnet.cidr.contains(by)) {
        return Err(RoutingError::InterfaceNeededByRoute(subnet.id.to_string()).into());
    }
    Ok(())
}
