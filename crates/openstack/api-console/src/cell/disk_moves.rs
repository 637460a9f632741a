//! The move of one server's disks, through the RPC of `mainstay storage move`. The page repeats it until no disk moves.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::routing::post;
use axum::{Json, Router};
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use proto::maintenance::v1::{MoveDisksRequest, MovedDisk};
use serde::Deserialize;
use serde_json::{Value, json};
use servers::ServerId;

use super::{Cell, JsonResult, RPC_TIMEOUT, call_as_operator};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::FullOperator;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/move-disks", post(move_disks))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MoveQuery {
    server: String,
    to: String,
    /// The revision after that of the confirmed plan. Without it, nothing changes.
    since: Option<u64>,
}

async fn move_disks(State(console): Cell, _: FullOperator, Query(query): Query<MoveQuery>) -> JsonResult<Value> {
    let server: ServerId =
        query.server.parse().map_err(|_| ConsoleError::bad_request("The server's id is invalid."))?;
    let request = MoveDisksRequest {
        destination: query.to,
        server: server.to_string(),
        is_plan_only: query.since.is_none(),
        since: query.since.unwrap_or_default(),
        ..MoveDisksRequest::default()
    };
    let call = async |channel| MaintenanceServiceClient::new(channel).move_disks(request).await;
    let plan = call_as_operator(&console, &console.coordinator, RPC_TIMEOUT, call).await?.into_inner();
    let to_json = |disk: MovedDisk| json!({ "device": disk.device, "gib": disk.gib, "source": disk.source, "state": disk.state, "why": disk.why });
    Ok(Json(json!({ "disks": plan.disks.into_iter().map(to_json).collect::<Value>(), "revision": plan.revision })))
}
