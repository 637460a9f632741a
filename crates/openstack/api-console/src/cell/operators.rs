//! The users and groups with the operator role, through the RPCs of `mainstay operator`.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::role_service_client::RoleServiceClient;
use rpc::{Channel, Target};
use telemetry::Cx;

use super::{Cell, JsonResult, RPC_TIMEOUT, response_of};
use crate::Console;
use crate::visitor::{FullOperator, Operator, confirm_rights};

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/operators", get(list).post(add)).route("/operators/remove", post(remove))
}

fn connect(console: &Console) -> RoleServiceClient<Channel> {
    let cx = Cx::root(&console.ring, None, console.world.now() + RPC_TIMEOUT);
    RoleServiceClient::new(console.peers.channel(&Target::any(Role::Api), &cx))
}

async fn list(State(console): Cell, _: Operator) -> JsonResult<wire::ListOperatorsResponse> {
    let response = response_of(&console, connect(&console).list_operators(wire::ListOperatorsRequest {})).await?;
    Ok(Json(response.into_inner()))
}

async fn add(
    State(console): Cell,
    _: FullOperator,
    Json(request): Json<wire::AddOperatorRequest>,
) -> JsonResult<wire::AddOperatorResponse> {
    confirm_rights(&console).await?;
    Ok(Json(response_of(&console, connect(&console).add_operator(request)).await?.into_inner()))
}

async fn remove(
    State(console): Cell,
    _: FullOperator,
    Json(request): Json<wire::RemoveOperatorRequest>,
) -> JsonResult<wire::RemoveOperatorResponse> {
    confirm_rights(&console).await?;
    Ok(Json(response_of(&console, connect(&console).remove_operator(request)).await?.into_inner()))
}
