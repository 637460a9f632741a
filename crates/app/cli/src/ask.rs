//! Operator commands: sent over RPC, printed as tables or JSON.

mod config;
mod members;
mod placements;
mod reach;
mod reservations;
pub(super) mod status;
mod verify;
mod waterfall;

use std::time::Duration;

use anyhow::bail;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::{Response, Status};

use super::args::{Audit, ClientArgs, Output};
use super::client::{Cell, Connection, Process};
use super::colours::Colours;
use super::request::{MembersRequest, Request};
use super::stdout;
use super::{host_only, table};

/// Timeout for a response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Timeout for an audit, in which every control process reads the whole store.
const AUDIT_WAIT_MAX: Duration = Duration::from_secs(600);
/// The status and the lists of a large cell exceed the default limit.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Sends the request and prints the response.
pub fn run(ask: &ClientArgs, request: Request) -> anyhow::Result<()> {
    let cell = if matches!(request, Request::Members(MembersRequest::CreateToken(_))) {
        host_only::open_cell(ask, "token create")?
    } else if matches!(request, Request::Members(MembersRequest::Approve(_))) {
        host_only::open_cell(ask, "node approve")?
    } else {
        Cell::select(ask)?
    };
    send_and_print(&cell, ask.output, request)
}

/// Runs an audit and prints its findings. Returns `true` if there are none and every node and view was compared.
pub fn audit(args: &Audit) -> anyhow::Result<bool> {
    let output = args.ask.output;
    let cell = Cell::select(&args.ask)?;
    let verified = args.verify_data.then(|| verify::run(&cell, args.rate, output)).transpose()?;
    let found = cell.run(fetch_audit)?;
    let text = table::audit(&found);
    let mut value = audit_json(&found);
    let is_intact = verified.as_ref().is_none_or(verify::VerifyReport::is_intact);
    if let Some(verified) = verified {
        value["verified"] = verified.to_json();
    }
    stdout::write(&match output {
        Output::Table if is_intact => text,
        Output::Table => text.replace(table::NO_PROBLEMS, ""),
        Output::Json => serde_json::to_string_pretty(&value)? + "\n",
    })?;
    Ok(is_intact && found.findings.is_empty() && found.silent.is_empty())
}

pub(super) async fn fetch_audit(connection: &Connection) -> anyhow::Result<wire::AuditResponse> {
    let coordinator = connection.coordinator().await?;
    coordinator.reply(connect(&coordinator, AUDIT_WAIT_MAX).audit(wire::AuditRequest {}).await)
}

/// The nodes without the removed ones, which are listed while they have servers.
pub(super) async fn fetch_member_nodes(connection: &Connection) -> anyhow::Result<Vec<wire::Node>> {
    Ok(fetch_nodes(connection).await?.nodes.into_iter().filter(|node| !node.endpoint.is_empty()).collect())
}

pub(super) async fn fetch_nodes(connection: &Connection) -> anyhow::Result<wire::ListNodesResponse> {
    let coordinator = connection.coordinator().await?;
    coordinator.reply(connect(&coordinator, ANSWER_WAIT_MAX).list_nodes(wire::ListNodesRequest {}).await)
}

/// Makes one call to the operator service of any coordinator.
pub(super) fn call<T>(
    cell: &Cell,
    send: impl AsyncFnOnce(OperatorServiceClient<Channel>) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    cell.run(async |connection| {
        let coordinator = connection.coordinator().await?;
        coordinator.reply(send(connect(&coordinator, ANSWER_WAIT_MAX)).await)
    })
}

fn connect(coordinator: &Process, wait_max: Duration) -> OperatorServiceClient<Channel> {
    OperatorServiceClient::new(coordinator.channel(wait_max)).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

pub(super) fn send_and_print(cell: &Cell, output: Output, request: Request) -> anyhow::Result<()> {
    let (text, value) = cell.run(async |connection| Box::pin(render_answer(connection, request)).await)?;
    stdout::print(output, &text, &value)
}

/// Sends the request, and renders the response as text and as JSON. A command that decides anything makes a typed call.
async fn render_answer(connection: &Connection, request: Request) -> anyhow::Result<(String, Value)> {
    let world = connection.world();
    let colours = Colours::of_stdout();
    let coordinator = connection.coordinator().await?;
    let mut client = connect(&coordinator, ANSWER_WAIT_MAX);
    let failed = |status: Status| coordinator.error(status);
    Ok(match request {
        Request::Operations => {
            let wire::ListWorkResponse { works: operations, as_of_us } =
                client.list_work(wire::ListWorkRequest::default()).await.map_err(failed)?.into_inner();
            (
                table::as_of(as_of_us, world.wall()) + &table::operations(&operations, colours),
                Value::Array(operations.iter().map(operation_json).collect()),
            )
        }
        Request::Operation(id) => {
            let shown = client.show_work(wire::ShowWorkRequest { id }).await.map_err(failed)?.into_inner();
            (table::operation(&shown), operation_detail_json(&shown))
        }
        Request::Retry(name_or_id) => {
            // The operation may be identified by its server.
            let shown = client.show_work(wire::ShowWorkRequest { id: name_or_id }).await.map_err(failed)?.into_inner();
            let id = shown.work.unwrap_or_default().id;
            client.retry_work(wire::RetryWorkRequest { id: id.clone(), own: false }).await.map_err(failed)?;
            (format!("retrying operation {id}\n"), json!({ "id": id }))
        }
        Request::Nodes => {
            let wire::ListNodesResponse { nodes, as_of_us } =
                client.list_nodes(wire::ListNodesRequest {}).await.map_err(failed)?.into_inner();
            (
                table::as_of(as_of_us, world.wall()) + &table::nodes(&nodes, world.wall(), colours),
                Value::Array(nodes.iter().map(node_json).collect()),
            )
        }
        Request::Node(name) => {
            let list = client.list_nodes(wire::ListNodesRequest {}).await.map_err(failed)?.into_inner();
            let Some(node) = list.nodes.iter().find(|node| node.name == name) else {
                bail!("there is no node {name:?}: `mainstay node list` names them");
            };
            (table::as_of(list.as_of_us, world.wall()) + &table::describe_node(node, world.wall()), node_json(node))
        }
        Request::RotateKeys { revoke_tokens } => {
            let request = wire::RotateTokenKeysRequest { void_tokens: revoke_tokens };
            let rotated = client.rotate_token_keys(request).await.map_err(failed)?.into_inner();
            (table::rotated(&rotated), rotated_json(&rotated))
        }
        Request::Members(request) => {
            let channel = coordinator.channel(ANSWER_WAIT_MAX);
            members::ask(channel, request, world.wall(), colours).await.map_err(failed)?
        }
        Request::Reservations(request) => {
            let channel = coordinator.channel(reservations::ANSWER_WAIT_MAX);
            reservations::ask(channel, request, world.wall()).await.map_err(failed)?
        }
        Request::Placements(request) => {
            let channel = coordinator.channel(ANSWER_WAIT_MAX);
            placements::ask(channel, request, world.wall()).await.map_err(failed)?
        }
        Request::Reach(request) => reach::ask(coordinator.channel(ANSWER_WAIT_MAX), request).await.map_err(failed)?,
        Request::Config(request) => config::ask(&mut client, request).await.map_err(failed)?,
        Request::Trace(subject) => {
            let request = wire::GetTraceRequest { subject: subject.clone() };
            let trace = client.get_trace(request).await.map_err(failed)?.into_inner();
            if trace.spans.is_empty() && trace.actions.is_empty() {
                bail!(
                    "no record or recent span refers to {subject}; specify the name or id of a server, or a \
                     request id from the header X-Openstack-Request-Id"
                );
            }
            (waterfall::draw(&trace), trace_json(&trace))
        }
    })
}

fn operation_json(operation: &wire::Operation) -> Value {
    json!({
        "id": operation.id, "kind": operation.kind, "subject": operation.subject, "owner": operation.owner, "epoch": operation.epoch,
        "accepted_us": operation.accepted_us, "request_id": operation.request_id, "step": operation.step, "undoing": operation.undoing,
        "failures": operation.failures, "error": operation.error, "abort": operation.abort, "waiting": operation.waiting,
        "queued": operation.queued, "taken_from": operation.taken_from,
    })
}

fn operation_detail_json(shown: &wire::ShowWorkResponse) -> Value {
    let line = |line: &wire::JournalLine| {
        json!({ "number": line.number, "event": line.event, "step": line.step, "at_us": line.at_us,
                "epoch": line.epoch, "reason": line.reason })
    };
    let journal: Vec<Value> = shown.journal.iter().map(line).collect();
    json!({ "work": shown.work.as_ref().map(operation_json), "journal": journal })
}

fn audit_json(found: &wire::AuditResponse) -> Value {
    let finding = |finding: &wire::Finding| {
        json!({ "kind": finding.kind, "about": finding.about, "text": finding.text, "behind": finding.behind,
                "next": finding.next })
    };
    let silent = |silent: &wire::SilentNode| json!({ "node": silent.node, "reason": silent.reason });
    json!({
        "revision": found.revision, "accounts": found.accounts, "entries": found.entries, "compared": found.compared,
        "views": found.views, "skipped_views": found.skipped_views.iter().map(silent).collect::<Vec<_>>(),
        "silent": found.silent.iter().map(silent).collect::<Vec<_>>(),
        "findings": found.findings.iter().map(finding).collect::<Vec<_>>(), "under_way": found.under_way,
    })
}

fn rotated_json(rotated: &wire::RotateTokenKeysResponse) -> Value {
    json!({ "kept": rotated.kept, "removed": rotated.removed })
}

fn node_json(node: &wire::Node) -> Value {
    let amount =
        |amount: &wire::Amount| json!({ "class": amount.class, "used": amount.used, "capacity": amount.capacity });
    json!({
        "name": node.name, "up": node.up, "endpoint": node.endpoint, "hypervisor": node.hypervisor, "zone": node.zone,
        "disabled": node.disabled, "servers": node.servers, "release": node.release,
        "status": node.status, "evidence": node.evidence, "since_us": node.since_us, "machine": node.machine,
        "unknown_guests": node.unknown_guests, "refused": node.refused, "self_check_failure": node.self_check_failure,
        "amounts": node.amounts.iter().map(amount).collect::<Vec<_>>(),
    })
}

fn trace_json(trace: &wire::GetTraceResponse) -> Value {
    let span = |span: &proto::telemetry::v1::Span| {
        json!({
            "trace": hex::encode(&span.trace), "id": format!("{:016x}", span.id), "parent": format!("{:016x}", span.parent),
            "name": span.name, "process": span.process, "start_us": span.start_us, "took_us": span.took_us,
            "request_id": span.request_id, "subject": span.subject, "work": span.work, "error": span.error,
        })
    };
    let step = |step: &wire::Step| {
        json!({ "name": step.name, "start_us": step.start_us, "took_us": step.took_us, "error": step.error,
                "undo": step.undo })
    };
    let action = |action: &wire::Action| {
        json!({
            "request_id": action.request_id, "server": action.server, "action": action.action,
            "start_us": action.start_us, "finish_us": action.finish_us, "message": action.message,
            "steps": action.steps.iter().map(step).collect::<Vec<_>>(),
        })
    };
    json!({
        "spans": trace.spans.iter().map(span).collect::<Vec<_>>(),
        "actions": trace.actions.iter().map(action).collect::<Vec<_>>(), "silent": trace.silent,
    })
}
