//! The commands that need root on a control host: their plans, their start and their progress.
//!
//! A command outlasts the page and this process. Its host retains its output, so any API process can show the progress.

use std::sync::Arc;
use std::time::Duration;

use auth::OperatorAccess;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::future::join_all;
use http::StatusCode;
use members::host::{Host, HostState};
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::host_task_service_client::HostTaskServiceClient;
use rpc::Target;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Cell, JsonResult, call_as_operator};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::{FullOperator, Operator, Visitor, confirm_rights};

/// A plan inspects every host. The page waits for 70 seconds.
const PLAN_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/host-tasks", get(list).post(start))
        .route("/host-tasks/plan", post(plan))
        .route("/disks", get(list_disks))
}

struct ControlHost {
    name: String,
    /// `None`: its control process accepts no calls.
    target: Option<Target>,
}

/// Hosts with nodes come first, since only they have Ceph's monitors. All API processes have the same order.
async fn list_control_hosts(console: &Console) -> Result<Vec<ControlHost>, ConsoleError> {
    let hosts = console.servers.view().peek_or_fetch(|reader| reader.all().flatten().map(|(host, _)| host).collect());
    let mut hosts: Vec<Host> = hosts.await.map_err(ConsoleError::unavailable)?;
    hosts.retain(|host| host.state == HostState::Joined);
    hosts.sort_by_key(|host| host.node.is_none());
    let listings = console.directory.of(Role::Coordinator);
    let describe = |host: Host| {
        let control = host.control?;
        let listing = listings.iter().find(|listing| listing.identity.name == control && listing.takes_calls());
        Some(ControlHost { name: host.name, target: listing.and_then(|listing| listing.target()) })
    };
    Ok(hosts.into_iter().filter_map(describe).collect())
}

async fn choose_target(console: &Console) -> Result<Target, ConsoleError> {
    let text = "This needs a running control host. Run `mainstay host setup` on the first one.";
    let found = list_control_hosts(console).await?.into_iter().find_map(|host| host.target);
    found.ok_or_else(|| ConsoleError(StatusCode::CONFLICT, text.to_owned()))
}

async fn request_plan(console: &Console, task: wire::HostTask) -> Result<wire::PlanHostTaskResponse, ConsoleError> {
    let request = wire::PlanHostTaskRequest { task: Some(task) };
    let call = async |channel| HostTaskServiceClient::new(channel).plan_host_task(request).await;
    Ok(call_as_operator(console, &choose_target(console).await?, PLAN_TIMEOUT, call).await?.into_inner())
}

/// A plan can show the hosts' configuration files, so read-only operators get none.
async fn plan(
    State(console): Cell,
    _: FullOperator,
    Json(task): Json<wire::HostTask>,
) -> JsonResult<wire::PlanHostTaskResponse> {
    confirm_rights(&console).await?;
    Ok(Json(request_plan(&console, task).await?))
}

/// `mainstay storage status`
async fn list_disks(State(console): Cell, _: Operator) -> JsonResult<Value> {
    let task = wire::HostTask { command: "storage status".to_owned(), ..wire::HostTask::default() };
    let output = request_plan(&console, task).await?.output;
    serde_json::from_str(&output).map(Json).map_err(|_| ConsoleError(StatusCode::CONFLICT, output))
}

#[derive(Deserialize)]
struct Confirmation {
    task: wire::HostTask,
    digest: String,
}

async fn start(State(console): Cell, _: FullOperator, Json(confirmed): Json<Confirmation>) -> JsonResult<()> {
    // The host that runs a command may be another one than is chosen now, as while that reboots.
    if let Some(host) = read_tasks(&console).await?.into_iter().find(HostProgress::is_running) {
        let text = format!("Another command is running on {}. Wait for its end.", host.name);
        return Err(ConsoleError(StatusCode::CONFLICT, text));
    }
    confirm_rights(&console).await?;
    world::origin::acts_on(&format!("mainstay {:.64}", confirmed.task.command));
    let actor = world::origin::current_operator().unwrap_or_default();
    let request = wire::StartHostTaskRequest {
        task: Some(confirmed.task),
        digest: confirmed.digest,
        operator: actor.id.trim_start_matches("operator/").to_owned(),
        started_us: console.world.wall().as_micros(),
    };
    let call = async |channel| HostTaskServiceClient::new(channel).start_host_task(request).await;
    call_as_operator(&console, &choose_target(&console).await?, PLAN_TIMEOUT, call).await?;
    Ok(Json(()))
}

struct HostProgress {
    name: String,
    /// `None`: the host does not answer.
    task: Option<wire::GetHostTaskResponse>,
}

impl HostProgress {
    fn is_running(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.state == "running")
    }
}

async fn read_tasks(console: &Console) -> Result<Vec<HostProgress>, ConsoleError> {
    let read = async |host: ControlHost| {
        let Some(target) = host.target else { return HostProgress { name: host.name, task: None } };
        let call = async |channel| HostTaskServiceClient::new(channel).get_host_task(wire::GetHostTaskRequest {}).await;
        let task = match call_as_operator(console, &target, PROGRESS_TIMEOUT, call).await {
            Ok(response) => Some(response.into_inner()),
            // It runs none.
            Err(error) if error.verdict == rpc::Verdict::No => Some(wire::GetHostTaskResponse::default()),
            Err(_) => None,
        };
        HostProgress { name: host.name, task }
    };
    Ok(join_all(list_control_hosts(console).await?.into_iter().map(read)).await)
}

/// The output repeats the plan, so this too is for full operators. It needs no quorum, which a reboot may interrupt.
async fn list(State(console): Cell, visitor: Visitor) -> JsonResult<Value> {
    visitor.require(OperatorAccess::Full)?;
    let hosts = read_tasks(&console).await?.into_iter().map(|host| json!({ "name": host.name, "task": host.task }));
    Ok(Json(json!({ "hosts": hosts.collect::<Value>() })))
}
