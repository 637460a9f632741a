//! Cell-internal information, fetched from a coordinator with the same RPCs as the operator CLI.
//!
//! Tenants may run three queries about resources that the APIs show them, and read their project's audit log, usage and
//! backup schedules. Their responses name no node.

mod audit_entries;
pub(crate) mod bundle;
mod disk_moves;
mod download;
mod host_tasks;
mod limit;
mod logins;
mod nodes;
mod operators;
mod projects;
mod schedules;
mod scope;
mod server_counts;
mod setup;
mod status;
mod usage_report;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use proto::operator::v1 as wire;
use proto::operator::v1::forecast_service_client::ForecastServiceClient;
use proto::operator::v1::inventory_service_client::InventoryServiceClient;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use proto::operator::v1::placements_service_client::PlacementsServiceClient;
use proto::operator::v1::reach_service_client::ReachServiceClient;
use proto::scheduler::v1::{Decision, SimulateResponse};
use proto::upgrade::v1::upgrade_service_client::UpgradeServiceClient;
use rpc::{Channel, Target};
use serde_json::{Value, json};
use telemetry::Cx;
use world::Mono;

use crate::elevation::SERVERS;
use crate::error::ConsoleError;
use crate::visitor::{FullOperator, Operator, Visitor};
use crate::{Console, gate};

const RPC_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The most servers that a tenant may simulate, so that it cannot probe the cell's size.
const TENANTS_COUNT_MAX: u32 = 20;

type Cell = State<Arc<Console>>;
type JsonResult<T> = Result<Json<T>, ConsoleError>;

/// A handler that proxies an operator's request to a coordinator.
macro_rules! passed_on {
    ($client:ident, $call:ident, $question:ty) => {
        async |State(console): Cell, _: Operator, Query(question): Query<$question>| -> JsonResult<_> {
            let mut client = $client::new(channel(&console)).max_decoding_message_size(RESPONSE_BYTES_MAX);
            let response = response_of(&console, client.$call(question)).await?;
            Ok(Json(response.into_inner()))
        }
    };
}

pub(crate) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/nodes", get(passed_on!(OperatorServiceClient, list_nodes, wire::ListNodesRequest)))
        .route("/operations", get(passed_on!(OperatorServiceClient, list_work, wire::ListWorkRequest)))
        .route("/operation", get(passed_on!(OperatorServiceClient, show_work, wire::ShowWorkRequest)))
        .route("/trace", get(passed_on!(OperatorServiceClient, get_trace, wire::GetTraceRequest)))
        .route("/audit", post(passed_on!(OperatorServiceClient, audit, wire::AuditRequest)))
        .route("/why-not", get(passed_on!(PlacementsServiceClient, judge_placement, wire::JudgePlacementRequest)))
        .route("/pools", get(passed_on!(InventoryServiceClient, list_pools, wire::ListPoolsRequest)))
        .route("/volumes", get(passed_on!(InventoryServiceClient, list_stored_volumes, wire::ListStoredVolumesRequest)))
        .route("/upgrade", get(passed_on!(UpgradeServiceClient, get_status, proto::upgrade::v1::GetStatusRequest)))
        .route("/forecasts", get(passed_on!(ForecastServiceClient, list_forecasts, wire::ListForecastsRequest)))
        .route("/retry", post(retry))
        .route("/why", get(explain_placement))
        .route("/what-if", get(simulate))
        .route("/reach", get(reach))
        .route("/server-counts", get(server_counts::count))
        .merge(status::routes())
        .merge(setup::routes())
        .merge(host_tasks::routes())
        .merge(disk_moves::routes())
        .merge(projects::routes())
        .merge(nodes::routes())
        .merge(logins::routes())
        .merge(operators::routes())
        .merge(audit_entries::routes())
        .merge(usage_report::routes())
        .merge(schedules::routes())
        .merge(bundle::routes())
}

fn channel(console: &Console) -> Channel {
    channel_until(console, console.world.now() + RPC_TIMEOUT)
}

fn channel_until(console: &Console, deadline: Mono) -> Channel {
    console.peers.channel(&console.coordinator, &Cx::root(&console.ring, None, deadline))
}

/// Runs a call that the role `api` may not make, with the rights that the gateway gives to commands. The caller has authorized it.
async fn call_as_operator<T, E: Into<rpc::Error>, F: Future<Output = Result<T, E>> + Send>(
    console: &Console,
    target: &Target,
    timeout: Duration,
    call: impl FnOnce(Channel) -> F,
) -> Result<T, rpc::Error> {
    let peers = (console.operator_peers)()?;
    let deadline = console.world.now() + timeout;
    let channel = peers.channel(target, &Cx::root(&console.ring, None, deadline));
    response_until(console, deadline, Box::pin(call(channel))).await
}

/// Awaits a call on a [`channel`], whose own deadline does not cover a response that stalls after its head.
async fn response_of<T, E: Into<rpc::Error>>(
    console: &Console,
    call: impl Future<Output = Result<T, E>> + Send,
) -> Result<T, rpc::Error> {
    response_until(console, console.world.now() + RPC_TIMEOUT, Box::pin(call)).await
}

async fn response_until<T, E: Into<rpc::Error>>(
    console: &Console,
    deadline: Mono,
    call: impl Future<Output = Result<T, E>> + Send,
) -> Result<T, rpc::Error> {
    match console.world.timeout_at(deadline, Box::pin(call)).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(rpc::Error::unknown("the coordinator did not respond in time")),
    }
}

/// Awaits a query that tenants may run too. They get the cause of a refusal, but not of an outage, which names hosts.
async fn response_for<T>(
    console: &Console,
    visitor: &Visitor,
    call: impl Future<Output = Result<T, impl Into<rpc::Error>>> + Send,
) -> Result<T, ConsoleError> {
    response_of(console, call).await.map_err(|error| match error.verdict {
        rpc::Verdict::NotNow | rpc::Verdict::Unknown if visitor.operator.is_none() => {
            ConsoleError::unavailable_to_tenant("This explanation", &error)
        }
        rpc::Verdict::No | rpc::Verdict::NotNow | rpc::Verdict::Unknown => error.into(),
    })
}

async fn retry(State(console): Cell, _: FullOperator, Query(request): Query<wire::RetryWorkRequest>) -> JsonResult<()> {
    tracing::info!(operation = request.id, "an operation is retried from the console");
    world::origin::acts_on(&request.id);
    response_of(&console, OperatorServiceClient::new(channel(&console)).retry_work(request)).await?;
    Ok(Json(()))
}

async fn explain_placement(
    State(console): Cell,
    visitor: Visitor,
    Query(request): Query<wire::ExplainPlacementRequest>,
) -> JsonResult<wire::ExplainPlacementResponse> {
    gate::require_visible(&console, &visitor, SERVERS, &request.server).await?;
    let mut client = PlacementsServiceClient::new(channel(&console));
    let response = response_for(&console, &visitor, client.explain_placement(request)).await?.into_inner();
    if visitor.operator.is_some() {
        return Ok(Json(response));
    }
    let when = |decision: &Decision| Decision { at_us: decision.at_us, ..Decision::default() };
    Ok(Json(wire::ExplainPlacementResponse {
        decisions: response.decisions.iter().map(when).collect(),
        required_traits: response.required_traits,
        forbidden_traits: response.forbidden_traits,
        hints: response.hints,
        ..wire::ExplainPlacementResponse::default()
    }))
}

async fn simulate(
    State(console): Cell,
    visitor: Visitor,
    Query(mut request): Query<wire::SimulatePlacementRequest>,
) -> JsonResult<Value> {
    if visitor.operator.is_none() {
        let project = visitor.caller.project().ok().filter(|project| visitor.caller.may_change(project));
        request.project = project.ok_or_else(|| ConsoleError::forbidden("This needs the role member."))?.to_string();
        if request.count > TENANTS_COUNT_MAX {
            return Err(ConsoleError(
                StatusCode::BAD_REQUEST,
                format!("Simulate at most {TENANTS_COUNT_MAX} servers."),
            ));
        }
        gate::require_visible(&console, &visitor, "/compute/v2.1/flavors", &request.flavor).await?;
        if !request.image.is_empty() {
            gate::require_visible(&console, &visitor, "/image/v2/images", &request.image).await?;
        }
    }
    let mut client = PlacementsServiceClient::new(channel(&console));
    let response = response_for(&console, &visitor, client.simulate_placement(request)).await?;
    let SimulateResponse { placed, refusals, .. } = response.into_inner().fit.unwrap_or_default();
    let fit: u32 = placed.values().sum();
    Ok(Json(match visitor.operator {
        Some(_) => json!({ "fit": fit, "placed": placed, "refusals": refusals }),
        None => json!({ "fit": fit, "placed": {}, "refusals": [] }),
    }))
}

async fn reach(
    State(console): Cell,
    visitor: Visitor,
    Query(request): Query<wire::ExplainReachRequest>,
) -> JsonResult<wire::ExplainReachResponse> {
    gate::require_visible(&console, &visitor, SERVERS, &request.from).await?;
    gate::require_visible(&console, &visitor, SERVERS, &request.to).await?;
    let mut client = ReachServiceClient::new(channel(&console));
    let response = response_for(&console, &visitor, client.explain_reach(request)).await?.into_inner();
    Ok(Json(if visitor.operator.is_some() { response } else { without_nodes(response) }))
}

fn without_nodes(mut response: wire::ExplainReachResponse) -> wire::ExplainReachResponse {
    const OF_HOSTS: &str = "the hosts of these servers are not set up for it; contact an operator";
    for end in response.from.iter_mut().chain(&mut response.to) {
        end.node.clear();
    }
    for stopped in response.tries.iter_mut().filter(|it| !it.reached && !it.stopped_by_tenants) {
        stopped.because = vec![OF_HOSTS.to_owned()];
    }
    response.hosts = response.hosts.first().map(|_| OF_HOSTS.to_owned()).into_iter().collect();
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_reach_response_hides_node_names() {
        let end = |node: &str| Some(wire::ReachEnd { node: node.to_owned(), ..wire::ReachEnd::default() });
        let tried = |reached, stopped_by_tenants, because: &str| wire::Reach {
            reached,
            stopped_by_tenants,
            because: vec![because.to_owned()],
            ..wire::Reach::default()
        };
        let response = without_nodes(wire::ExplainReachResponse {
            from: end("rack-7"),
            to: end(""),
            tries: vec![
                tried(true, false, "a rule"),
                tried(false, true, "no rule"),
                tried(false, false, "(rack-8) is far"),
            ],
            hosts: vec!["rack-9 lacks the port".to_owned()],
            traffic: String::new(),
        });
        assert!(!format!("{response:?}").contains("rack"), "{response:?}");
        let reasons: Vec<&str> = response.tries.iter().map(|it| it.because[0].as_str()).collect();
        assert_eq!(reasons, ["a rule", "no rule", &response.hosts[0]]);
    }
}
