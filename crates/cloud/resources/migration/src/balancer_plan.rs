//! The effect of a drain on a node's load balancers. The crate `balancer-workflows` starts their failovers.

use balancers::Balancer;
use node_spec::balancer_instance::can_run_balancers;
use nodes::uplinks::Uplinks;
use placement::Node;
use store::{DecodeError, Reader};

/// The load balancers on `node`.
pub fn on_node(reader: &Reader<'_>, node: &str) -> Result<Vec<Balancer>, DecodeError> {
    let placed = balancers::query::on_node(reader, node).into_iter();
    placed.filter_map(|id| reader.get::<Balancer>(&id).transpose()).map(|found| found.map(|(it, _)| it)).collect()
}

/// The physical networks that any node of `balancer` must have: those of its VIP, and of the members that it has a port for.
pub fn find_required_uplinks(reader: &Reader<'_>, balancer: &Balancer) -> Uplinks {
    let find = || {
        let ports = networks::balancer::ports_of(reader, balancer.id).ok()?;
        let networks = || ports.iter().map(|(port, _)| port.network);
        // Most load balancers need none, and their members need not be read.
        Uplinks::of_networks(reader, networks()).ok().filter(|all| !all.is_empty())?;
        // A port without members lingers while its node is dead.
        let with_members = balancers::query::load(reader, balancer.id).ok()??.required_subnets();
        let needed =
            networks().filter(|network| *network == balancer.vip_network || with_members.contains_key(network));
        Uplinks::of_networks(reader, needed).ok()
    };
    // An unreadable record is reported by the step that binds the ports.
    find().unwrap_or_default()
}

/// Whether another node than its own can run `balancer`.
pub fn has_destination(reader: &Reader<'_>, balancer: &Balancer, is_connected: impl Fn(&str) -> bool) -> bool {
    let uplinks = find_required_uplinks(reader, balancer);
    reader.all::<Node>().filter_map(Result::ok).any(|(other, _)| {
        let is_enabled = other.disabled.is_none() && !other.is_retired();
        let is_suitable = can_run_balancers(&other.facts) && uplinks.check(reader, &other).is_ok();
        Some(&other.name) != balancer.node.as_ref() && is_enabled && is_suitable && is_connected(&other.name)
    })
}
