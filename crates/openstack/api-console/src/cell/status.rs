//! The data of the operator's overview: the response of `mainstay status`, and the protection of all servers.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use backup_schedule::Subject;
use backup_schedule::automatic::BackupSummary;
use backup_schedule::protection::OffsiteCopy;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use serde::Serialize;
use serde_json::{Value, json};
use telemetry::problems::{Notice, Severity, merge_notices};

use super::{Cell, JsonResult, RESPONSE_BYTES_MAX, channel, response_of};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::Operator;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/status", get(show)).route("/protection", get(count_protected))
}

#[derive(Serialize)]
struct StatusResponse {
    #[serde(flatten)]
    status: wire::GetStatusResponse,
    notices: Vec<Value>,
    /// The time of the records at the destination of `mainstay backup setup`.
    offsite_copy_us: Option<u64>,
}

async fn show(State(console): Cell, _: Operator) -> JsonResult<StatusResponse> {
    let mut client = OperatorServiceClient::new(channel(&console)).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let status = response_of(&console, client.get_status(wire::GetStatusRequest {})).await?.into_inner();
    let notices = status.problems.iter().filter(|problem| problem.severity == Severity::Notice.name()).cloned();
    let notices: Vec<Notice> =
        notices.map(|wire::Problem { kind, subject, message, .. }| Notice { kind, subject, message }).collect();
    let notices = merge_notices(&notices).into_iter().map(|it| json!({ "kind": it.kind, "message": it.message }));
    let copy = console.servers.view().try_peek(|reader| OffsiteCopy::read(reader).ok().flatten()).ok().flatten();
    let offsite_copy_us = copy.map(|(copy, _)| copy.taken.as_micros());
    Ok(Json(StatusResponse { status, notices: notices.collect(), offsite_copy_us }))
}

/// The totals of `mainstay backup status`. It reads this process's view, and so works while the store is down.
async fn count_protected(State(console): Cell, _: Operator) -> JsonResult<Value> {
    let time = console.world.time();
    let listed = console.servers.view().peek_or_fetch(|reader| BackupSummary::list(reader, time)).await;
    let mut servers = listed.map_err(ConsoleError::unavailable)?.map_err(ConsoleError::unavailable)?;
    servers.retain(|summary| matches!(summary.subject, Subject::Server(_)));
    let copies: Vec<u64> = servers.iter().filter_map(|summary| Some(summary.offsite?.as_micros())).collect();
    Ok(Json(json!({
        "servers": servers.len(),
        "on_local_disks": servers.iter().filter(|summary| !summary.survives_host).count(),
        "with_offsite_copy": copies.len(),
        "oldest_copy_us": copies.iter().min(),
    })))
}
