//! The problems of nodes that are up: their guests, capabilities and networks.

use members::Member;
use pki::Role;
use servers::Server;
use servers::failing_nodes::FailingNode;
use store::Reader;
use telemetry::problems::{AffectedServer, Problem, ProblemKind};

use crate::context::Context;
use crate::nodes::describe_unknown_guest;
use crate::reports::bounded;

/// The most unknown guests of one node that are named.
const GUESTS_NAMED_MAX: usize = 20;

pub(super) fn all(context: &Context) -> Vec<Problem> {
    let (view, now) = (&context.view, context.ring.world().wall());
    let is_up = |node: &str| context.sessions.target(node).is_some();
    let mut problems = view.peek(|reader| nodes::underlay::problems(reader, &context.settings, is_up));
    problems.extend(view.peek(|reader| servers::failing_nodes::all(reader, now)).iter().map(failing));
    problems.extend(view.peek(stalled));
    problems.extend(view.peek(slow_io));
    for (node, reason) in context.sessions.all_refused() {
        problems.push(of(ProblemKind::NodeRefused, &node, format!("{node} was refused: {reason}")));
    }
    for ((node, lost), count) in view.peek(servers::needs::unmet).unwrap_or_default() {
        let message = format!(
            "{node} does not have {lost} any more, and {count} servers there rely on it: they keep running; migrate or \
             rebuild them"
        );
        problems.push(of(ProblemKind::NodeCapabilityLost, &node, message).affecting(count, []));
    }
    for lowering in view.peek(placement::cpu_model::lowerings) {
        problems.push(of(ProblemKind::CpuModelLowered, &lowering.nodes[0], lowering.to_string()));
    }
    for node in context.sessions.all() {
        let unknown = context.sessions.unknown_guests(&node);
        for guest in unknown.iter().take(GUESTS_NAMED_MAX) {
            let guest = bounded(&describe_unknown_guest(guest));
            let message = format!("{node} has the guest {guest}, which the cell does not know; it is kept");
            problems.push(of(ProblemKind::UnknownGuest, &node, message));
        }
        if let more @ 1.. = unknown.len().saturating_sub(GUESTS_NAMED_MAX) {
            let message = format!("{node} has {more} more unknown guests: `mainstay node list` names them");
            problems.push(of(ProblemKind::UnknownGuest, &node, message));
        }
    }
    problems
}

fn of(kind: ProblemKind, node: &str, message: String) -> Problem {
    Problem::new(kind, Member::id_of(Role::Agent, node), message)
}

fn failing(node: &FailingNode) -> Problem {
    let kind = if node.is_excluded { ProblemKind::NodeCannotStartGuests } else { ProblemKind::NodeBuildsFailing };
    let servers = node.servers.iter().map(|(id, name)| AffectedServer { id: id.clone(), name: name.clone() });
    of(kind, &node.node, node.to_string()).affecting(node.servers.len(), servers)
}

fn slow_io(reader: &Reader<'_>) -> Vec<Problem> {
    let nodes = reader.all::<placement::Node>().flatten().filter(|(node, _)| !node.is_retired());
    let problem = |node: placement::Node| {
        let message = format!("{} has {}", node.name, node.io_fallbacks()?);
        Some(of(ProblemKind::NodeSlowIo, &node.name, message))
    };
    nodes.filter_map(|(node, _)| problem(node)).collect()
}

fn stalled(reader: &Reader<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for ((node, why), waiting) in servers::reports::stalled(reader) {
        let Some(first) = waiting.first() else { continue };
        let message = format!("{} servers on {node} wait, such as {first}: {}", waiting.len(), bounded(&why));
        let servers = waiting.iter().filter_map(|id| reader.get::<Server>(id).ok().flatten());
        let servers = servers.map(|(server, _)| AffectedServer { id: server.id.to_string(), name: server.name });
        problems.push(of(ProblemKind::ServersStalled, &node, message).affecting(waiting.len(), servers));
    }
    problems
}
