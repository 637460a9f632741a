//! The forecast service: the effect of host failures on servers.
//!
//! `migration::forecast` predicts the evacuations after a fence. This module adds whether the fence would happen without
//! an operator ([`automatic`]), and checks the spare nodes ([`margin`]).

mod automatic;
mod margin;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use migration::forecast::NodeForecast;
use migration::node_plan::{Cause, ServerPlan};
use migration::planner::PlannedServer;
use placement::Node;
use proto::operator::v1 as wire;
use proto::operator::v1::forecast_service_server::{ForecastService, ForecastServiceServer};
use servers::State;
use servers::local_disks::has_local_data;
use store::Reader;
use telemetry::problems::Problem;
use tonic::{Request, Response, Status};

use self::automatic::{FenceConditions, NO_FENCE_DEVICE, Obstacle};
use crate::context::{Context, Operator, unavailable};
use crate::maintenance::nodes_up;

/// The status shows an older forecast rather than wait longer for a new one.
const STATUS_WAIT_MAX: Duration = Duration::from_millis(300);
/// The same for a request that asks only for the forecast.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(7);
/// The cause for a server that runs again without its data, which is not a recovery.
const REBUILT_EMPTY: &str = "rebuilt-empty";

impl Operator {
    /// The forecast service.
    pub fn forecasts(&self) -> ForecastServiceServer<impl ForecastService + use<>> {
        ForecastServiceServer::new(self.clone())
    }
}

/// The totals for the status.
pub(crate) async fn summarize(context: &Context) -> Option<wire::ForecastSummary> {
    list(context, STATUS_WAIT_MAX).await.summary
}

/// The problems of the spare nodes. A cell without any computes nothing.
pub(crate) async fn find_problems(context: &Context) -> Vec<Problem> {
    let mut spares = context.view.peek(read_nodes);
    spares.retain(|node| node.is_spare);
    if spares.is_empty() {
        return Vec::new();
    }
    let up = nodes_up(&context.directory);
    let mut problems = context.view.peek(|reader| margin::check_spares(reader, &spares, &up));
    if let Some(forecast) =
        context.status.forecasts.get(&context.view, context.ring.world(), &up, STATUS_WAIT_MAX).await
    {
        problems.extend(margin::check_coverage(&spares, &forecast.nodes));
    }
    problems
}

fn read_nodes(reader: &Reader<'_>) -> Vec<Node> {
    reader.all::<Node>().filter_map(Result::ok).map(|(node, _)| node).collect()
}

async fn list(context: &Context, wait_max: Duration) -> wire::ListForecastsResponse {
    let world = context.ring.world();
    let revision = context.view.revision();
    let up = nodes_up(&context.directory);
    let Some(forecast) = context.status.forecasts.get(&context.view, world, &up, wait_max).await else {
        return wire::ListForecastsResponse::default();
    };
    let fencing = FenceConditions::of(context);
    let nodes: Vec<_> = forecast.nodes.iter().map(|node| describe_node(node, &fencing)).collect();
    let mut causes = BTreeMap::new();
    for (cause, count) in nodes.iter().flat_map(|node| &node.causes) {
        *causes.entry(cause.clone()).or_default() += count;
    }
    let summary = wire::ForecastSummary {
        servers: nodes.iter().map(|node| node.servers).sum(),
        recovered: nodes.iter().map(|node| node.recovered).sum(),
        causes,
        spare_nodes: nodes.iter().filter(|node| node.is_spare).map(|node| node.name.clone()).collect(),
        is_outdated: !forecast.covers(revision, &up),
        age_seconds: world.now().since(forecast.finished).as_secs(),
    };
    wire::ListForecastsResponse { summary: Some(summary), nodes }
}

fn describe_node(forecast: &NodeForecast, fencing: &FenceConditions<'_>) -> wire::NodeForecast {
    let NodeForecast { node, evacuated, rebuilt, need_power_off, stranded } = forecast;
    let mut described = wire::NodeForecast {
        name: node.name.clone(),
        zone: node.zone.clone(),
        is_spare: node.is_spare,
        servers: evacuated + stranded.values().sum::<u64>(),
        recovered: evacuated - rebuilt,
        causes: stranded.iter().map(|(cause, count)| (cause.name().to_owned(), *count)).collect(),
    };
    if *evacuated > 0
        && let Some(obstacle) = fencing.find_obstacle(node, std::slice::from_ref(node))
    {
        described.recovered = 0;
        described.causes.insert(obstacle.cause.to_owned(), *evacuated);
    } else if *need_power_off > 0 && fencing.isolates(node) {
        described.recovered = evacuated - need_power_off;
        described.causes.insert(NO_FENCE_DEVICE.to_owned(), *need_power_off);
    } else if *rebuilt > 0 {
        described.causes.insert(REBUILT_EMPTY.to_owned(), *rebuilt);
    }
    described
}

/// The nodes that `names` mean, by name. A node has precedence over a zone of the same name.
fn resolve(mut nodes: Vec<Node>, names: &[String]) -> Result<Vec<Node>, Status> {
    nodes.retain(|node| !node.is_retired());
    let mut lost = BTreeSet::new();
    for name in names.iter().map(|name| name.trim()).filter(|name| !name.is_empty()) {
        let zone = name.strip_prefix("zone:").unwrap_or(name);
        if nodes.iter().any(|node| node.name == name) {
            lost.insert(name.to_owned());
        } else if nodes.iter().any(|node| node.zone == zone) {
            lost.extend(nodes.iter().filter(|node| node.zone == zone).map(|node| node.name.clone()));
        } else {
            return Err(Status::not_found(format!(
                "there is no node or zone {name:.64}: `mainstay node list` shows them"
            )));
        }
    }
    if lost.is_empty() {
        return Err(Status::invalid_argument("the name of a node or a zone is missing"));
    }
    nodes.retain(|node| lost.contains(&node.name));
    Ok(nodes)
}

fn describe_server(planned: PlannedServer, obstacle: Option<&Obstacle>) -> wire::ServerForecast {
    let destination = planned.host().unwrap_or_default().to_owned();
    let PlannedServer { server, plan, .. } = planned;
    let node = server.node.clone().unwrap_or_default();
    let is_off = server.state.is_off() || server.state == State::Suspended;
    let (outcome, cause, why) = match (plan, obstacle) {
        (ServerPlan::Stays(cause @ Cause::LocalDisk, _), _) => ("down", cause.name(), format!("its disk is on {node}")),
        (ServerPlan::Stays(cause, why), _) => ("down", cause.name(), why),
        (ServerPlan::Busy(why), _) => ("waits", Cause::State.name(), format!("an operation has to end first: {why}")),
        (ServerPlan::Migrates(_), Some(obstacle)) => ("waits", obstacle.cause, obstacle.why.clone()),
        (ServerPlan::Migrates(_), None) if has_local_data(&server) => {
            ("rebuilt", REBUILT_EMPTY, format!("it has HA_Enabled, and starts without the data of its disks on {node}"))
        }
        (ServerPlan::Migrates(_), None) if is_off && !server.should_run() => {
            ("stays-off", "", "it is not running now".to_owned())
        }
        (ServerPlan::Migrates(_), None) => ("restarts", "", String::new()),
    };
    wire::ServerForecast {
        id: server.id.to_string(),
        name: server.name,
        project: server.project.to_string(),
        node,
        outcome: outcome.to_owned(),
        destination,
        cause: cause.to_owned(),
        why,
    }
}

#[async_trait::async_trait]
impl ForecastService for Operator {
    async fn list_forecasts(
        &self,
        _: Request<wire::ListForecastsRequest>,
    ) -> Result<Response<wire::ListForecastsResponse>, Status> {
        // The forecast has to include the caller's latest change, which this view may not have applied yet.
        self.0.view.read_or_peek(|_| ()).await;
        Ok(Response::new(list(&self.0, REQUEST_WAIT_MAX).await))
    }

    async fn forecast_loss(
        &self,
        request: Request<wire::ForecastLossRequest>,
    ) -> Result<Response<wire::ForecastLossResponse>, Status> {
        let context = &*self.0;
        let nodes = context.view.read(read_nodes).await.map_err(unavailable)?;
        let lost = resolve(nodes, &request.into_inner().lose)?;
        let names: BTreeSet<String> = lost.iter().map(|node| node.name.clone()).collect();
        let up = nodes_up(&context.directory);
        let affected = migration::forecast::lose(context.ring.world(), &context.view, &up, &names).await;
        let affected = affected.map_err(|error| Status::failed_precondition(error.to_string()))?;

        let fencing = FenceConditions::of(context);
        let obstacles: BTreeMap<&str, Obstacle> =
            lost.iter().filter_map(|node| Some((node.name.as_str(), fencing.find_obstacle(node, &lost)?))).collect();
        let isolated: Vec<&str> = lost.iter().filter(|node| fencing.isolates(node)).map(|node| &*node.name).collect();
        let describe = |planned: PlannedServer| {
            let node = planned.server.node.as_deref().unwrap_or_default();
            let find_own =
                |reader: &Reader<'_>| migration::isolation::find_obstacle(reader, &planned.server).ok().flatten();
            let own = isolated.contains(&node).then(|| context.view.peek(find_own)).flatten();
            let own = own.map(|why| Obstacle { cause: NO_FENCE_DEVICE, why });
            let obstacle = obstacles.get(node).or(own.as_ref());
            describe_server(planned, obstacle)
        };
        let mut servers: Vec<_> = affected.into_iter().map(describe).collect();
        servers.sort_by_key(|server| (server.cause.is_empty(), !server.destination.is_empty()));
        let mut causes = BTreeMap::new();
        for server in servers.iter().filter(|server| !server.cause.is_empty()) {
            *causes.entry(server.cause.clone()).or_default() += 1;
        }
        Ok(Response::new(wire::ForecastLossResponse {
            nodes: names.into_iter().collect(),
            affected: servers.len() as u64,
            recovered: servers.iter().filter(|server| server.cause.is_empty()).count() as u64,
            causes,
            servers,
            warnings: fencing.check_quorum(&lost).into_iter().chain(fencing.check_storage(&lost)).collect(),
        }))
    }
}
