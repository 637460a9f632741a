//! The effect of a drain on a node's load balancers. The crate `balancer-workflows` starts their failovers.

use balancers::Balancer;
use node_spec::balancer_instance::can_run_balancers;
use placement::Node;
use store::{DecodeError, Reader};

/// The load balancers on `node`.
pub fn on_node(reader: &Reader<'_>, node: &str) -> Result<Vec<Balancer>, DecodeError> {
    let placed = balancers::query::on_node(reader, node).into_iter();
    placed.filter_map(|id| reader.get::<Balancer>(&id).transpose()).map(|found| found.map(|(it, _)| it)).collect()
}

/// Whether another node can run the load balancers of `node`.
pub fn has_destination(reader: &Reader<'_>, node: &str, is_connected: impl Fn(&str) -> bool) -> bool {
    reader.all::<Node>().filter_map(Result::ok).any(|(other, _)| {
        let is_enabled = other.disabled.is_none() && !other.is_retired();
        other.name != node && is_enabled && can_run_balancers(&other.facts) && is_connected(&other.name)
    })
}
