//! Routing in the namespace of a load balancer.
//!
//! The main table leads to members: the subnets of the ports, their host routes, and a default route. The VIP port takes
//! precedence. Replies to clients use a table of their own, with only the VIP port, since the anti-spoofing rules of any
//! other port would drop them.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use driver::{NetworkSpec, Subnet};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::error::NetError;
use crate::rtnetlink::{self, Change, Route, RouteFilter, Verb};
use crate::sys::has_ipv6;

/// The routing table of replies to clients.
const REPLY_TABLE: u32 = 100;
/// The mark of forwarded replies, which get the VIP as their source only after routing.
const REPLY_MARK: u32 = 0x0100_0000;
/// The priority of the policy rule for that mark. The rules for the VIPs follow.
const MARK_PRIORITY: u32 = 100;
/// The range of the metadata service, which a balancer must not reach.
const LINK_LOCAL: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16));

/// A port in a balancer's namespace.
pub(crate) struct AttachedPort {
    pub(crate) device: String,
    pub(crate) addresses: Vec<IpNet>,
    pub(crate) network: Arc<NetworkSpec>,
}

impl AttachedPort {
    /// The subnets in which it has an address.
    fn subnets(&self) -> impl Iterator<Item = &Subnet> {
        self.network.subnets.iter().filter(|subnet| self.addresses.iter().any(|own| subnet.cidr.contains(&own.addr())))
    }

    /// The host routes of those subnets, then the routes to their gateways.
    fn routes(&self) -> impl Iterator<Item = Route> {
        let default = |subnet: &Subnet| subnet.gateway.map(|gateway| (any(gateway.is_ipv6()), gateway));
        let all =
            self.subnets().flat_map(|subnet| subnet.routes.iter().copied()).chain(self.subnets().filter_map(default));
        all.filter(|(to, hop)| to.addr().is_ipv6() == hop.is_ipv6()).map(|(to, hop)| Route {
            gateway: (!hop.is_unspecified()).then_some(hop),
            ..Route::new(to.trunc(), Some(&self.device))
        })
    }
}

fn any(ipv6: bool) -> IpNet {
    if ipv6 { Ipv6Net::default().into() } else { Ipv4Net::default().into() }
}

/// The routes for `ports`, by table and destination. The first port is the VIP port.
fn wanted(ports: &[AttachedPort]) -> BTreeMap<(u32, IpNet), Route> {
    // The kernel has routes for these.
    let is_connected = |to: IpNet| ports.iter().flat_map(|port| &port.addresses).any(|own| own.trunc() == to);
    let to_members = ports.iter().flat_map(|port| port.routes());
    let mut all: Vec<Route> = to_members.filter(|it| !is_connected(it.to) && !LINK_LOCAL.contains(&it.to)).collect();
    all.push(Route::new(LINK_LOCAL, None));
    if let Some(vip) = ports.first() {
        let on_link = vip.network.subnets.iter().map(|subnet| Route::new(subnet.cidr.trunc(), Some(&vip.device)));
        all.extend(on_link.chain(vip.routes()).map(|route| Route { table: REPLY_TABLE, ..route }));
    }
    // In reverse, so that the first route to a destination wins.
    let supported = all.into_iter().rev().filter(|route| route.to.addr().is_ipv4() || has_ipv6());
    let mut routes = BTreeMap::new();
    for route in supported {
        routes.insert((route.table, route.to), route);
    }
    routes
}

/// Applies the routes and policy rules that are missing, and removes the routes that are not wanted.
pub(crate) fn ensure(namespace: &str, vips: &[IpAddr], ports: &[AttachedPort]) -> Result<(), NetError> {
    let mut missing = wanted(ports);
    let mut changes = Vec::new();
    for ipv6 in [false, true].into_iter().filter(|ipv6| !ipv6 || has_ipv6()) {
        for found in rtnetlink::routes(Some(namespace), ipv6, RouteFilter::Static)? {
            let key = (found.table, found.to);
            match missing.get(&key).map(|route| route.device == found.device && route.gateway == found.gateway) {
                Some(true) => drop(missing.remove(&key)),
                Some(false) => {}
                None => changes
                    .push(Change::Route(Verb::Delete, Route { table: found.table, ..Route::new(found.to, None) })),
            }
        }
        let priorities = rtnetlink::rule_priorities(namespace, ipv6)?;
        if !priorities.contains(&MARK_PRIORITY) {
            changes.push(Change::AddRule { ipv6, priority: MARK_PRIORITY, mark: Some(REPLY_MARK), table: REPLY_TABLE });
        }
        for (vip, priority) in vips.iter().zip(MARK_PRIORITY + 1..) {
            if vip.is_ipv6() == ipv6 && !priorities.contains(&priority) {
                changes.push(Change::AddSourceRule { source: *vip, priority, table: REPLY_TABLE });
            }
        }
    }
    rtnetlink::apply(Some(namespace), &changes)?;
    for route in missing.into_values() {
        match rtnetlink::apply(Some(namespace), &[Change::Route(Verb::Replace, route)]) {
            // A tenant may name any next hop, including the VIP. A guest would skip that route too.
            Err(NetError::Io { source, .. }) if source.kind() == ErrorKind::InvalidInput => {
                tracing::warn!(namespace, error = %source, "a load balancer cannot use a route of its subnet");
            }
            result => result?,
        }
    }
    Ok(())
}

/// The rules that mark forwarded replies.
pub(crate) fn ruleset() -> String {
    format!(
        "table inet mainstay_routing
delete table inet mainstay_routing
table inet mainstay_routing {{
  chain replies {{
    type filter hook prerouting priority mangle;
    ct direction reply ct status dnat meta mark set {REPLY_MARK:#010x}
  }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::samples;

    #[test]
    fn vip_port_has_the_default_route_and_all_replies() {
        let port = |number: u16, routes: &[(&str, &str)]| {
            let mut network = samples::network(number);
            let subnets = &mut samples::spec(&mut network).subnets;
            subnets.truncate(1);
            subnets[0].routes = routes.iter().map(|(to, hop)| (to.parse().unwrap(), hop.parse().unwrap())).collect();
            let addresses = vec![network.ports[0].addresses[0]];
            AttachedPort { device: format!("b{number}"), addresses, network: network.spec }
        };
        let ignored = [("169.254.169.254/32", "198.19.2.9"), ("198.19.1.0/24", "198.19.2.9")];
        let ports = [port(1, &[]), port(2, &[ignored[0], ignored[1], ("10.0.0.0/8", "198.19.2.9")])];
        let line = |route: Route| {
            let hop = route.gateway.map(|hop| hop.to_string()).unwrap_or_default();
            format!("{} {} {} {hop}", route.table, route.to, route.device.as_deref().unwrap_or("unreachable"))
        };
        let expected = [
            "100 0.0.0.0/0 b1 198.19.1.1",
            "100 198.19.1.0/24 b1 ",
            "254 0.0.0.0/0 b1 198.19.1.1",
            "254 10.0.0.0/8 b2 198.19.2.9",
            "254 169.254.0.0/16 unreachable ",
        ];
        assert_eq!(wanted(&ports).into_values().map(line).collect::<Vec<_>>(), expected);
    }
}
