//! Chooses the migrations of a rebalance. As in a drain, running servers migrate live and stopped ones cold.

use std::collections::BTreeSet;

use store::{CompleteView, DecodeError};
use world::World;

use crate::node_plan::Reason;
use crate::planner::{PlannedServer, Planner};

/// The search ends after this many of the fullest nodes had no server that could migrate.
const FRUITLESS_NODES_MAX: usize = 200;

/// The plan of a rebalance.
#[derive(Debug, Default)]
pub struct Proposal {
    /// The servers that leave a spare node.
    pub from_spares: Vec<PlannedServer>,
    /// The servers that migrate to an emptier node.
    pub from_full_nodes: Vec<PlannedServer>,
    /// The servers that cannot leave a spare node.
    pub stranded: Vec<PlannedServer>,
    /// Whether the limit has cut the plan short.
    pub has_more: bool,
}

/// Plans at most `limit` migrations among the nodes in `up`.
pub async fn propose(
    world: &World,
    view: &CompleteView,
    up: &BTreeSet<String>,
    limit: usize,
) -> Result<Proposal, DecodeError> {
    let mut planner = Planner::load(view, up);
    planner.may_use_spare = false;
    let mut proposal = Proposal::default();
    let spares: Vec<String> = planner.nodes().filter(|node| node.is_spare).map(|node| node.name.clone()).collect();
    for spare in spares {
        let mut servers = describe(&mut planner, view, &spare)?;
        planner.assign(&mut servers);
        proposal.from_spares.extend(servers.extract_if(.., |planned| planned.destination.is_some()));
        proposal.stranded.extend(servers);
        planner.pace(world).await;
    }
    // A hint `same_host` names older servers, which have to arrive first.
    proposal.from_spares.sort_by_key(|planned| (planned.is_deferred(), planned.server.created.sort_key()));
    proposal.has_more = proposal.from_spares.len() > limit;
    proposal.from_spares.truncate(limit);

    let mut fruitless = BTreeSet::new();
    while !proposal.has_more
        && fruitless.len() < FRUITLESS_NODES_MAX
        && let Some(source) = planner.plan.find_overloaded(&fruitless)
    {
        let name = planner.plan.hosts().name(source).to_string();
        match relieve(&mut planner, view, &name, &proposal.from_full_nodes)? {
            None => {
                fruitless.insert(source);
            }
            Some(_) if proposal.from_spares.len() + proposal.from_full_nodes.len() == limit => proposal.has_more = true,
            Some(planned) => proposal.from_full_nodes.push(planned),
        }
        planner.pace(world).await;
    }
    Ok(proposal)
}

fn describe(planner: &mut Planner, view: &CompleteView, node: &str) -> Result<Vec<PlannedServer>, DecodeError> {
    view.peek(|reader| planner.describe(reader, node, Reason::Drain, reader.revision().as_u64()))
}

/// The best further migration from `node`, if any helps.
fn relieve(
    planner: &mut Planner,
    view: &CompleteView,
    node: &str,
    chosen: &[PlannedServer],
) -> Result<Option<PlannedServer>, DecodeError> {
    let mut servers = describe(planner, view, node)?;
    // An optional migration must not separate the servers that a hint `same_host` has joined.
    let named = servers.iter().flat_map(|planned| planned.server.hints.beside.iter().copied());
    let fixed: BTreeSet<_> = named.chain(chosen.iter().map(|planned| planned.server.id)).collect();
    servers.retain(|planned| planned.demand.is_some() && !fixed.contains(&planned.server.id));
    let demands: Vec<_> = servers.iter().filter_map(|planned| planned.demand.clone()).collect();
    let relief = planner.plan.relieve(&demands);
    Ok(relief.map(|(at, destination)| PlannedServer { destination: Some(destination), ..servers.swap_remove(at) }))
}
