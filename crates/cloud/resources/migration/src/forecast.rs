//! Predicts the evacuations that follow when nodes are fenced, with the planner that a fence uses.
//!
//! The view is locked for one node at a time, so a forecast of a busy cell mixes nearby revisions.
//!
//! Out of scope: whether the nodes would be fenced automatically, which depends on a coordinator's files.

use std::collections::{BTreeMap, BTreeSet};

use placement::Node;
use servers::Server;
use servers::local_disks::has_local_data;
use store::{CompleteView, DecodeError, Reader};
use volumes::volume::BY_HOST;
use volumes::{Attachment, VolumeRecord};
use world::World;

use crate::node_plan::{Cause, Reason, ServerPlan};
use crate::planner::{PlannedServer, Planner};

/// The counts for the loss of one node.
#[derive(Clone, Debug)]
pub struct NodeForecast {
    /// The node.
    pub node: Node,
    /// The number of its servers that are evacuated.
    pub evacuated: u64,
    /// The number of those that start without the data of their local disks.
    pub rebuilt: u64,
    /// The number of those evacuated that an isolation would leave behind.
    pub need_power_off: u64,
    /// The number of the servers that stay, by cause.
    pub stranded: BTreeMap<Cause, u64>,
}

/// The forecast for the loss of each single node in `up`, by name.
pub async fn lose_each(
    world: &World,
    view: &CompleteView,
    up: &BTreeSet<String>,
) -> Result<Vec<NodeForecast>, DecodeError> {
    let mut planner = Planner::load(view, up);
    let mut nodes: Vec<Node> = planner.nodes().cloned().collect();
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let mut forecasts = Vec::new();
    for node in nodes {
        let mut forecast =
            NodeForecast { node, evacuated: 0, rebuilt: 0, need_power_off: 0, stranded: BTreeMap::new() };
        for planned in evacuate(&mut planner, view, &forecast.node.name)? {
            match planned.plan {
                ServerPlan::Migrates(_) => {
                    forecast.evacuated += 1;
                    forecast.rebuilt += u64::from(has_local_data(&planned.server));
                    if forecast.node.facts.contains_key(node_spec::lease::FACT) {
                        let obstacle = view.peek(|reader| crate::isolation::find_obstacle(reader, &planned.server))?;
                        forecast.need_power_off += u64::from(obstacle.is_some());
                    }
                }
                ServerPlan::Busy(_) => *forecast.stranded.entry(Cause::State).or_default() += 1,
                ServerPlan::Stays(cause, _) => *forecast.stranded.entry(cause).or_default() += 1,
            }
        }
        forecasts.push(forecast);
        planner.plan.clear();
        planner.pace(world).await;
    }
    Ok(forecasts)
}

/// The plan for each affected server if the nodes in `lost` fail together. That includes the servers on other nodes
/// that lose a volume.
pub async fn lose(
    world: &World,
    view: &CompleteView,
    up: &BTreeSet<String>,
    lost: &BTreeSet<String>,
) -> Result<Vec<PlannedServer>, DecodeError> {
    let mut planner = Planner::load(view, &(up - lost));
    let mut affected = Vec::new();
    let mut importers = Vec::new();
    for node in lost {
        affected.extend(evacuate(&mut planner, view, node)?);
        importers.extend(view.peek(|reader| find_importers(reader, node))?);
        planner.pace(world).await;
    }
    let mut listed: BTreeSet<_> = affected.iter().map(|planned| planned.server.id).collect();
    affected.extend(importers.into_iter().filter(|planned| listed.insert(planned.server.id)));
    Ok(affected)
}

fn evacuate(planner: &mut Planner, view: &CompleteView, node: &str) -> Result<Vec<PlannedServer>, DecodeError> {
    let reason = Reason::Fence { rebuild: false };
    let mut servers = view.peek(|reader| planner.describe(reader, node, reason, reader.revision().as_u64()))?;
    planner.assign(&mut servers);
    Ok(servers)
}

/// The servers to which `node` exports a volume.
fn find_importers(reader: &Reader<'_>, node: &str) -> Result<Vec<PlannedServer>, DecodeError> {
    let mut importers = Vec::new();
    for found in reader.by::<VolumeRecord>(BY_HOST, node) {
        let (volume, _) = found?;
        if let Some((attachment, _)) = reader.get::<Attachment>(&volume.id)?
            && attachment.export.is_some()
            && let Some((server, _)) = reader.get::<Server>(&attachment.server.into())?
        {
            let plan =
                ServerPlan::Stays(Cause::LocalVolume, format!("the data of its volume {} is on {node}", volume.id));
            importers.push(PlannedServer { server, plan, destination: None, demand: None });
        }
    }
    Ok(importers)
}
