//! The problems of the margin that an operator has requested by holding spare nodes.

use std::collections::BTreeSet;

use migration::forecast::NodeForecast;
use migration::node_plan::Cause;
use placement::Node;
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};

/// The spare nodes that are unavailable or in use.
pub(super) fn check_spares(reader: &Reader<'_>, spares: &[Node], up: &BTreeSet<String>) -> Vec<Problem> {
    let check = |node: &Node| {
        let name = &node.name;
        let fix = format!("or hold another node and run `mainstay node spare {name} --release`");
        let servers = reader.count_by(servers::BY_NODE, name);
        let state = match node.exclusion() {
            _ if !up.contains(name) => format!("is down: start it, {fix}"),
            Some(reason) => format!("is disabled ({reason}): enable it, {fix}"),
            None if servers > 0 => format!("is in use (servers: {servers}): `mainstay rebalance` empties it"),
            None => return None,
        };
        Some(Problem::new(
            ProblemKind::SpareCapacityLow,
            format!("agent/{name}"),
            format!("the spare node {name} {state}"),
        ))
    };
    spares.iter().filter_map(check).collect()
}

/// One problem for each zone that has a spare, and a node whose servers would not all find a host.
pub(super) fn check_coverage(spares: &[Node], forecasts: &[NodeForecast]) -> Vec<Problem> {
    // No spare helps against the other causes, such as a local disk.
    let is_short =
        |it: &&NodeForecast| [Cause::Capacity, Cause::NoHost].iter().any(|cause| it.stranded.contains_key(cause));
    let check = |zone: &str| {
        let mut uncovered = forecasts.iter().filter(|it| it.node.zone == zone).filter(is_short);
        let first = &uncovered.next()?.node.name;
        let others = match uncovered.count() {
            0 => String::new(),
            count => format!(" and of {count} more"),
        };
        let message = format!(
            "the spare capacity of the zone {zone} does not cover the loss of {first}{others}: `mainstay what-if --lose \
             {first}` shows why; run `mainstay rebalance`, or hold a larger or another node"
        );
        Some(Problem::new(ProblemKind::SpareCapacityLow, format!("zone/{zone}"), message))
    };
    let zones: BTreeSet<&str> = spares.iter().map(|node| node.zone.as_str()).collect();
    zones.into_iter().filter_map(check).collect()
}
