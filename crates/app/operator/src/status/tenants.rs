//! The effect on tenants: their servers, volumes, routers and load balancers that do not serve because of the cell.

use balancers::{Balancer, health, query};
use config::Settings;
use names::Status;
use networks::router_nodes::StoredNodes;
use networks::{Network, Router};
use pki::Role;
use placement::Node;
use servers::Fence;
use servers::recovery::impact::{self, DESCRIBED_MAX, DownNode, DownNodes};
use store::Reader;
use telemetry::problems::{Fix, Impact, Problem, ProblemKind};

use crate::context::Context;
use crate::overload;
use crate::reports::bounded;

/// The effects, given the cell's other problems.
pub(super) fn all(context: &Context, nodes: &[Node], causes: &[Problem]) -> Vec<Problem> {
    let view = &context.view;
    let down = causes
        .iter()
        .filter(|cause| cause.kind == ProblemKind::NodeDown)
        .filter_map(|cause| cause.subject.strip_prefix("agent/"));
    let down: DownNodes = down.map(|name| (name.to_owned(), describe_node(context, name))).collect();
    let mut impacts = view.peek(|reader| impact::of_servers(reader, &down));
    impacts.extend(view.peek(|reader| impact::of_volumes(reader, nodes, &down)));
    impacts.extend(view.peek(|reader| of_balancers(reader, &down)));
    // An unreadable record is a problem of its own.
    impacts.extend(view.peek(super::provider_networks::find_disconnected_ports).unwrap_or_default());
    // Routers have no index by node, so a healthy cell does not read them.
    let affects_routers = [ProblemKind::NodeDown, ProblemKind::PhysicalNetworkMissing, ProblemKind::SettingInvalid];
    if causes.iter().any(|cause| affects_routers.contains(&cause.kind)) {
        view.peek(|reader| {
            let routers = reader.all::<Router>().flatten();
            impacts.extend(
                routers
                    .filter_map(|(router, _)| of_router(reader, &context.settings, router, &down))
                    .take(DESCRIBED_MAX),
            );
        });
    }
    add_start_times(context, &mut impacts);
    let with_project_name = |impact: Impact| {
        let project = view.peek(|reader| overload::names(reader, "project", &impact.project));
        Problem::from(Impact { project: project.map_or(impact.project, |(name, _)| name), ..impact })
    };
    impacts.into_iter().map(with_project_name).collect()
}

fn describe_node(context: &Context, name: &str) -> DownNode {
    let listing = context.directory.get(Role::Agent, name);
    let status = listing.as_ref().map(|listing| &listing.status);
    let since = status.and_then(Status::since);
    if let Ok(Some((fence, _))) = context.view.peek(|reader| Fence::or_isolation_of(reader, name)) {
        let fix = Fix::ReturnFencedNode { node: &name }.to_string();
        return DownNode { since, state: if fence.is_isolation { "is isolated" } else { "is fenced" }, fix };
    }
    let state =
        if status.is_some_and(Status::is_final) { "has no running agent, and may be off" } else { "does not answer" };
    DownNode { since, state, fix: Fix::StartAgent { node: &name }.to_string() }
}

fn of_balancers(reader: &Reader<'_>, down: &DownNodes) -> Vec<Impact> {
    let mut ids: Vec<_> = down
        .keys()
        .flat_map(|node| query::on_node(reader, node))
        .chain(query::not_running(reader))
        .chain(query::unplaced(reader))
        .collect();
    ids.sort();
    ids.dedup();
    let balancers = ids.iter().filter_map(|id| reader.get::<Balancer>(id).ok().flatten());
    balancers.filter_map(|(balancer, _)| of_balancer(reader, balancer, down)).take(DESCRIBED_MAX).collect()
}

fn of_balancer(reader: &Reader<'_>, balancer: Balancer, down: &DownNodes) -> Option<Impact> {
    // It has never served, or its tenant has turned it off.
    if balancer.applied_generation == 0 || balancer.deleting || !balancer.common.admin_state_up {
        return None;
    }
    let down_node = balancer.node.as_ref().and_then(|name| down.get(name));
    let cause = match (&balancer.node, down_node) {
        (None, _) => "no node can run it".to_owned(),
        (Some(name), Some(node)) => format!("its node {name} {}", node.state),
        (Some(name), None) => {
            format!("it does not run on {name}: {}", bounded(&health::of(reader, &balancer).ok()??.problem?))
        }
    };
    Some(Impact {
        kind: ProblemKind::BalancerDown,
        resource: "load balancer",
        id: balancer.id.to_string(),
        name: balancer.common.name,
        project: balancer.project.to_string(),
        since: down_node.and_then(|node| node.since),
        cause,
        fix: down_node.map_or_else(|| Fix::FailOver { balancer: &balancer.id }.to_string(), |node| node.fix.clone()),
    })
}

fn of_router(reader: &Reader<'_>, settings: &Settings, router: Router, down: &DownNodes) -> Option<Impact> {
    let gateway = router.gateway.as_ref().filter(|_| router.admin_state_up)?;
    let physical = reader.get::<Network>(&gateway.network).ok()??.0.provider?.physical;
    let stored = StoredNodes::of(reader, router.id).ok()??;
    let mut nodes: Vec<String> = stored.pages().flatten().flat_map(|page| page.nodes.clone().into_values()).collect();
    // Without servers it runs nowhere, and has no traffic.
    if nodes.is_empty() {
        return None;
    }
    nodes.retain(|node| nodes::underlay::bridge(reader, settings, node, &physical).is_some());
    if nodes.iter().any(|node| !down.contains_key(node)) {
        return None;
    }
    let last = nodes
        .iter()
        .filter_map(|name| down.get_key_value(name))
        .max_by_key(|(_, node)| node.since.map(world::Wall::sort_key));
    let cause = match last {
        Some((name, node)) => format!("its last gateway node {name} {}", node.state),
        None => format!("none of its nodes has a bridge to the physical network {physical}"),
    };
    Some(Impact {
        kind: ProblemKind::RouterDown,
        resource: "router",
        id: router.id.to_string(),
        name: router.standard.name,
        project: router.standard.project.to_string(),
        since: last.and_then(|(_, node)| node.since),
        cause,
        fix: last.map_or_else(|| Fix::RestoreBridge { physnet: &physical }.to_string(), |(_, node)| node.fix.clone()),
    })
}

/// An effect without a recorded start gets the time at which this process first saw it.
fn add_start_times(context: &Context, impacts: &mut [Impact]) {
    let now = context.ring.world().wall();
    let mut first_seen = context.status.first_seen.lock();
    let earlier = std::mem::take(&mut *first_seen);
    for impact in impacts.iter_mut().filter(|impact| impact.since.is_none()) {
        let since = earlier.get(&impact.id).copied().unwrap_or(now);
        first_seen.insert(impact.id.clone(), since);
        impact.since = Some(since);
    }
}
