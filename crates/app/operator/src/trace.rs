//! Traces a request through all processes: the spans in their ring buffers and those retained of failed
//! operations, joined with the durable action records.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use pki::Role;
use proto::operator::v1 as wire;
use proto::telemetry::v1::telemetry_service_client::TelemetryServiceClient;
use proto::telemetry::v1::{FindSpansRequest, Span};
use rpc::Target;
use servers::list::{Existence, ListEntry, ListScope, in_order};
use servers::{Action, BY_REQUEST, DeletedServer, ServerId};
use store::Reader;
use telemetry::{Cx, Query, TraceId};
use tonic::Status;
use world::Wall;

use crate::context::{ANSWER_WAIT_MAX, CONCURRENT_QUERIES_MAX, Context};
use crate::lookup::{balancer, is_id, server_named};

/// Of several deleted servers with one name, so many are searched for a failure.
const DELETED_SERVERS_MAX: usize = 20;

/// Everything that is known of a request, by its id, or of a server or a load balancer, by its id or name.
pub(crate) async fn gather(context: &Context, wanted: &str) -> Result<wire::GetTraceResponse, Status> {
    let now = context.ring.world().wall();
    let read = context.view.read_or_peek(|reader| {
        let is_named = !is_id(wanted.strip_prefix("req-").unwrap_or(wanted));
        let server = if is_named { server_named(reader, wanted)? } else { None };
        let existing = match server {
            None if is_named => balancer(reader, wanted)?.map(|balancer| balancer.id.to_string()),
            found => found,
        };
        let found = existing.or_else(|| is_named.then(|| deleted_server_named(reader, wanted, now)).flatten());
        let subject = found.unwrap_or_else(|| wanted.to_owned());
        Ok::<_, Status>((actions_of(reader, &subject), subject))
    });
    let (actions, subject) = read.await.0?;
    let subject = subject.as_str();
    let mut traces: BTreeSet<TraceId> = actions.iter().map(|action| action.trace).collect();
    let query =
        |trace: Option<TraceId>| Query { trace, request: Some(subject.to_owned()), subject: Some(subject.to_owned()) };
    let mut spans: Vec<Span> = context.ring.find_with_archived(&query(None));
    let found: BTreeSet<TraceId> = spans.iter().filter_map(trace_of).collect();
    for trace in traces.difference(&found) {
        spans.extend(context.ring.find_with_archived(&Query { trace: Some(*trace), ..Query::default() }));
    }
    traces.extend(found);
    let mut silent = Vec::new();
    let others = context.others().into_iter().filter(|target| holds_spans(target.role));
    let queries = others.map(|target| {
        let traces = &traces;
        async move {
            let found = spans_of(context, &target, subject, traces).await;
            (target, found)
        }
    });
    let mut answers = stream::iter(queries).buffer_unordered(CONCURRENT_QUERIES_MAX);
    while let Some((target, found)) = answers.next().await {
        match found {
            Ok(found) => spans.extend(found),
            Err(_) => silent.push(target.to_string()),
        }
    }
    silent.sort();
    let mut seen = BTreeSet::new();
    spans.retain(|span| seen.insert((span.trace.clone(), span.id)));
    spans.sort_by_key(|span| (span.start_us, span.id));
    Ok(wire::GetTraceResponse { spans, actions: actions.into_iter().map(action_to_wire).collect(), silent })
}

fn trace_of(span: &Span) -> Option<TraceId> {
    <[u8; 16]>::try_from(&span.trace[..]).ok().map(|bytes| TraceId(u128::from_be_bytes(bytes)))
}

/// The id of the newest deleted server with this name that had a failed action, or else of the newest.
fn deleted_server_named(reader: &Reader<'_>, name: &str, now: Wall) -> Option<String> {
    let is_named = |entry: &ListEntry<'_>| entry.name == name;
    let deleted = in_order(reader, Existence::Deleted, ListScope::All, None, now, is_named).flatten();
    let ids: Vec<String> = deleted.take(DELETED_SERVERS_MAX).map(|server| server.id.to_string()).collect();
    let has_failed = |id: &&String| actions_of(reader, id).iter().any(|action| action.message.is_some());
    ids.iter().find(has_failed).or(ids.first()).cloned()
}

fn actions_of(reader: &Reader<'_>, subject: &str) -> Vec<Action> {
    if let Ok(server) = subject.parse::<ServerId>() {
        if let Ok(Some((DeletedServer(_, actions), _))) = reader.get::<DeletedServer>(&server) {
            return actions.into_iter().rev().collect();
        }
        let found = reader.range(Action::of(server)).filter_map(|(_, entry)| store::Record::decode_entry(entry).ok());
        return found.map(|(action, _)| action).collect();
    }
    reader.by::<Action>(BY_REQUEST, subject).filter_map(Result::ok).map(|(action, _)| action).collect()
}

fn action_to_wire(action: Action) -> wire::Action {
    let step = |step: servers::ActionStep| wire::Step {
        name: step.name,
        start_us: step.start.as_micros(),
        took_us: step.took_us,
        error: step.error.unwrap_or_default().to_string(),
        undo: step.undo,
    };
    wire::Action {
        request_id: action.request_id,
        server: action.server.to_string(),
        action: action.action,
        start_us: action.start.as_micros(),
        finish_us: action.finish.map_or(0, |finish| finish.as_micros()),
        message: action.message.unwrap_or_default().to_string(),
        steps: action.steps.into_iter().map(step).collect(),
    }
}

/// Another process's spans for `subject` or `traces`.
async fn spans_of(
    context: &Context,
    target: &Target,
    subject: &str,
    traces: &BTreeSet<TraceId>,
) -> Result<Vec<Span>, rpc::Error> {
    let request = |trace: Option<&TraceId>| FindSpansRequest {
        trace: trace.map(|trace| trace.0.to_be_bytes().to_vec().into()).unwrap_or_default(),
        request_id: subject.to_owned(),
        subject: subject.to_owned(),
    };
    let wanted: Vec<Option<&TraceId>> = if traces.is_empty() { vec![None] } else { traces.iter().map(Some).collect() };
    let mut spans = Vec::new();
    for trace in wanted {
        spans.extend(find_spans(context, target, request(trace)).await?);
    }
    Ok(spans)
}

async fn find_spans(context: &Context, target: &Target, request: FindSpansRequest) -> Result<Vec<Span>, rpc::Error> {
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
    let mut client = TelemetryServiceClient::new(context.peers.channel(target, &cx));
    Ok(client.find_spans(request).await.map_err(rpc::Error::from)?.into_inner().spans)
}

/// Whether processes of `role` hold spans. The match is exhaustive, so a new role forces a decision here.
fn holds_spans(role: Role) -> bool {
    match role {
        Role::Control
        | Role::Store
        | Role::Api
        | Role::Coordinator
        | Role::Scheduler
        | Role::Liveness
        | Role::Names
        | Role::Agent => true,
        Role::Operator => false,
    }
}
