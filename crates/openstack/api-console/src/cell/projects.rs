//! The resources of a project, and their purge, through the RPCs of `mainstay project`. The page sends its plan in batches.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use pki::Role;
use proto::undo::v1 as wire;
use proto::undo::v1::undo_service_client::UndoServiceClient;
use rpc::{Channel, Target};

use super::{Cell, JsonResult, RESPONSE_BYTES_MAX, RPC_TIMEOUT, call_as_operator};
use crate::Console;
use crate::visitor::{FullOperator, Operator, confirm_rights};

/// The page waits for 70 seconds.
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/project", get(show)).route("/project/purge", post(purge))
}

fn connect(channel: Channel) -> UndoServiceClient<Channel> {
    UndoServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

async fn show(
    State(console): Cell,
    _: Operator,
    Query(request): Query<wire::ShowProjectRequest>,
) -> JsonResult<wire::ShowProjectResponse> {
    let call = async |channel| connect(channel).show_project(request).await;
    Ok(Json(call_as_operator(&console, &Target::any(Role::Api), RPC_TIMEOUT, call).await?.into_inner()))
}

async fn purge(
    State(console): Cell,
    _: FullOperator,
    Json(request): Json<wire::PurgeProjectRequest>,
) -> JsonResult<wire::PurgeProjectResponse> {
    confirm_rights(&console).await?;
    let call = async |channel| connect(channel).purge_project(request).await;
    Ok(Json(call_as_operator(&console, &Target::any(Role::Api), PURGE_TIMEOUT, call).await?.into_inner()))
}
