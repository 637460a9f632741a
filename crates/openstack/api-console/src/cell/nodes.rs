//! A node's page: its details, the effect of its loss, and its drain and fence.
//!
//! A coordinator checks each request and runs it as an operation, which needs neither the page nor this process afterwards.
//! The call carries the operator's origin, so the audit log and the signature name the operator.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use proto::maintenance::v1 as wire;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use proto::operator::v1::forecast_service_client::ForecastServiceClient;
use proto::operator::v1::inventory_service_client::InventoryServiceClient;
use proto::operator::v1::{ForecastLossRequest, ForecastLossResponse, ShowNodeRequest, ShowNodeResponse};
use rpc::Channel;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Cell, JsonResult, RESPONSE_BYTES_MAX, channel, response_of};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::{FullOperator, Operator};

/// The number of concurrent migrations, as for the command.
const CONCURRENCY_DEFAULT: u32 = 2;
/// The most rows of a plan in one response.
const ROWS_MAX: usize = 500;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/node", get(show))
        .route("/plan", get(plan))
        .route("/loss", get(forecast_loss))
        .route("/drain", post(drain))
        .route("/undrain", post(undrain))
        .route("/fence", post(fence))
}

fn maintenance(console: &Console) -> MaintenanceServiceClient<Channel> {
    MaintenanceServiceClient::new(channel(console)).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

async fn show(
    State(console): Cell,
    _: Operator,
    Query(request): Query<ShowNodeRequest>,
) -> JsonResult<ShowNodeResponse> {
    let unknown = format!("There is no node {:.64}. Choose one from the list of nodes.", request.node);
    let mut client = InventoryServiceClient::new(channel(&console)).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let shown = response_of(&console, client.show_node(request)).await?.into_inner();
    if shown.node.is_some() { Ok(Json(shown)) } else { Err(ConsoleError(StatusCode::NOT_FOUND, unknown)) }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LossQuery {
    /// Nodes and zones, separated by commas.
    lose: String,
}

async fn forecast_loss(
    State(console): Cell,
    _: Operator,
    Query(query): Query<LossQuery>,
) -> JsonResult<ForecastLossResponse> {
    let request = ForecastLossRequest { lose: query.lose.split(',').map(str::to_owned).collect() };
    let mut client = ForecastServiceClient::new(channel(&console)).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let mut loss = response_of(&console, client.forecast_loss(request)).await?.into_inner();
    loss.servers.truncate(ROWS_MAX);
    Ok(Json(loss))
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Action {
    Drain,
    Return,
    Fence,
    FenceRebuild,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlanQuery {
    node: String,
    action: Action,
    /// The revision at which the action began.
    #[serde(default)]
    since: u64,
}

#[derive(Serialize)]
struct PlanRow {
    kind: String,
    id: String,
    name: String,
    plan: String,
    why: String,
    destination: String,
}

async fn plan(State(console): Cell, _: Operator, Query(query): Query<PlanQuery>) -> JsonResult<Value> {
    let reason = match query.action {
        Action::Drain => wire::Reason::Drain,
        Action::Return => wire::Reason::Return,
        Action::Fence => wire::Reason::Fence,
        Action::FenceRebuild => wire::Reason::FenceRebuild,
    };
    let request = wire::PlanRequest { node: query.node, reason: reason.into(), since: query.since };
    let mut client = maintenance(&console);
    let response = response_of(&console, client.plan(request)).await?.into_inner();
    Ok(Json(plan_to_json(response)))
}

/// One list for all kinds of resources. Those that need the operator's attention come first, so that they are not cut.
fn plan_to_json(response: wire::PlanResponse) -> Value {
    let row = |kind: &str, id, name, plan, why| PlanRow {
        kind: kind.to_owned(),
        id,
        name,
        plan,
        why,
        destination: String::new(),
    };
    let mut rows: Vec<PlanRow> = Vec::new();
    rows.extend(
        response
            .servers
            .into_iter()
            .map(|it| PlanRow { destination: it.destination, ..row("server", it.server, it.name, it.fate, it.why) }),
    );
    rows.extend(response.volumes.into_iter().map(|it| row(it.kind.as_str(), it.id, it.name, it.plan, it.why)));
    rows.extend(response.balancers.into_iter().map(|it| row("load balancer", it.id, it.name, it.plan, it.why)));
    let count_of = |plan: &str| rows.iter().filter(|it| it.plan == plan).count();
    let (count, staying, with_servers) = (rows.len(), count_of("stays"), count_of("with-server"));
    let remaining = count - staying - with_servers;
    rows.sort_by_key(|it| (it.plan != "stays", it.plan != "busy"));
    rows.truncate(ROWS_MAX);
    json!({
        "rows": rows,
        "count": count,
        "remaining": remaining,
        "staying": staying,
        "revision": response.revision,
        "under_way": response.is_under_way,
        "waits_for": response.waits_for,
        "fence_levels": response.fence_levels,
        "fence_problems": response.fence_problems,
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DrainQuery {
    node: String,
    concurrency: Option<u32>,
}

async fn drain(State(console): Cell, _: FullOperator, Query(query): Query<DrainQuery>) -> JsonResult<()> {
    let request = wire::DrainRequest { node: query.node, at_once: query.concurrency.unwrap_or(CONCURRENCY_DEFAULT) };
    let mut client = maintenance(&console);
    response_of(&console, client.drain(request)).await?;
    Ok(Json(()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UndrainQuery {
    node: String,
    concurrency: Option<u32>,
    #[serde(default)]
    migrate_back: bool,
}

async fn undrain(State(console): Cell, _: FullOperator, Query(query): Query<UndrainQuery>) -> JsonResult<()> {
    let concurrency = query.concurrency.unwrap_or(CONCURRENCY_DEFAULT);
    // On the wire, 0 means that no server migrates back.
    if concurrency == 0 {
        return Err(ConsoleError::bad_request("The number of concurrent migrations must be at least 1."));
    }
    let back_at_once = if query.migrate_back { concurrency } else { 0 };
    let mut client = maintenance(&console);
    response_of(&console, client.undrain(wire::UndrainRequest { node: query.node, back_at_once })).await?;
    Ok(Json(()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FenceQuery {
    node: String,
    concurrency: Option<u32>,
    #[serde(default)]
    powered_off: bool,
    #[serde(default)]
    rebuild: bool,
}

async fn fence(State(console): Cell, _: FullOperator, Query(query): Query<FenceQuery>) -> JsonResult<()> {
    let operator = world::origin::current_operator().unwrap_or_default().name;
    let request = wire::FenceRequest {
        node: query.node,
        by: if query.powered_off { format!("the operator {operator}") } else { String::new() },
        rebuild: query.rebuild,
        at_once: query.concurrency.unwrap_or(CONCURRENCY_DEFAULT),
    };
    let mut client = maintenance(&console);
    response_of(&console, client.fence(request)).await?;
    Ok(Json(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_plan_is_cut_but_shows_servers_that_stay() {
        let server = |fate: &str| wire::PlannedServer { fate: fate.to_owned(), ..wire::PlannedServer::default() };
        let mut planned = vec![server("live-migration"); ROWS_MAX];
        planned.extend([server("busy"), server("stays")]);
        let shown = plan_to_json(wire::PlanResponse { servers: planned, ..wire::PlanResponse::default() });
        assert_eq!([&shown["rows"][0]["plan"], &shown["rows"][1]["plan"]], [&json!("stays"), &json!("busy")]);
        assert_eq!(shown["rows"].as_array().unwrap().len(), ROWS_MAX);
        assert_eq!([&shown["remaining"], &shown["staying"]], [&json!(ROWS_MAX + 1), &json!(1)]);
    }
}
