//! The plan and the progress of a rebalance, as messages.

use migration::node_plan::ServerPlan;
use migration::planner::PlannedServer;
use migration::rebalance::{Proposal, is_running};
use proto::maintenance::v1 as wire;
use servers::{Migration, Server};
use store::{DecodeError, Reader, Revision};
use tonic::Status;

/// The most migrations of one rebalance. A longer plan would be outdated before its end.
const MIGRATIONS_MAX: u32 = 200;

pub(super) fn check_limit(limit: u32) -> Result<usize, Status> {
    if !(1..=MIGRATIONS_MAX).contains(&limit) {
        return Err(Status::invalid_argument(format!("the number of migrations must be 1 to {MIGRATIONS_MAX}")));
    }
    Ok(limit as usize)
}

pub(super) fn describe(proposal: &Proposal, revision: Revision) -> wire::RebalanceResponse {
    let of_spares =
        proposal.from_spares.iter().chain(&proposal.stranded).map(|it| describe_server(it, "it is on a spare node"));
    let others = proposal.from_full_nodes.iter().map(|it| describe_server(it, "its node is fuller"));
    wire::RebalanceResponse {
        servers: of_spares.chain(others).collect(),
        has_more: proposal.has_more,
        revision: revision.as_u64(),
    }
}

fn describe_server(planned: &PlannedServer, purpose: &str) -> wire::RebalancedServer {
    let (state, why) = match &planned.plan {
        ServerPlan::Migrates(_) => ("planned", purpose.to_owned()),
        ServerPlan::Busy(why) => ("stays", format!("an operation has to end first: {why}")),
        ServerPlan::Stays(_, why) => ("stays", why.clone()),
    };
    wire::RebalancedServer {
        id: planned.server.id.to_string(),
        name: planned.server.name.clone(),
        source: planned.server.node.clone().unwrap_or_default(),
        destination: planned.host().unwrap_or_default().to_owned(),
        state: state.to_owned(),
        why,
    }
}

/// The current states of the servers in `plan`. Deleted ones are left out.
pub(super) fn read_progress(
    reader: &Reader<'_>,
    plan: &wire::RebalanceResponse,
) -> Result<wire::GetRebalanceResponse, DecodeError> {
    let is_under_way = is_running(reader);
    let mut servers = Vec::new();
    for mut listed in plan.servers.iter().cloned() {
        let Some((server, _)) = reader.get_by_text::<Server>(&listed.id)? else { continue };
        if server.node.as_ref() == Some(&listed.destination) {
            listed.state = "migrated".to_owned();
        } else if !is_under_way && !listed.destination.is_empty() {
            let last = Migration::of(reader, server.id)?.pop().filter(|(last, _)| last.number >= plan.revision);
            listed.state = "stays".to_owned();
            listed.why =
                last.and_then(|(last, _)| last.reason).unwrap_or_else(|| "it has changed since the plan".to_owned());
        }
        servers.push(listed);
    }
    Ok(wire::GetRebalanceResponse { servers, is_under_way })
}
