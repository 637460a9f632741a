//! The cell's status: counts from the store, and each process's health report.

use futures_util::future::join3;
use futures_util::{StreamExt, stream};
use names::Listing;
use pki::Role;
use proto::health::v1 as health;
use proto::health::v1::health_service_client::HealthServiceClient;
use proto::operator::v1 as wire;
use rpc::Target;
use store::{Record, Staleness};
use telemetry::Cx;

use crate::context::{ANSWER_WAIT_MAX, CONCURRENT_QUERIES_MAX, Context};
use crate::{content, operations, overload};

/// Queries all processes concurrently, so unresponsive ones delay the response by one timeout in total.
pub(crate) async fn of(context: &Context) -> wire::GetStatusResponse {
    let counted = context.view.read_or_peek(|reader| {
        let servers = reader.range(servers::Server::all()).count();
        let nodes = reader.range(placement::Node::all()).count();
        (reader.revision().as_u64(), servers, nodes, operations::all(context, reader))
    });
    let ((revision, servers, node_count, mut operations), stale) = counted.await;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let listed = context.directory.all();
    let checks = listed.into_iter().map(|listing| async move {
        let mut answer = match listing.target() {
            _ if listing.identity == context.own => Some(Ok(context.health.answer())),
            Some(target) if !listing.status.is_final() => Some(check(context, &target).await),
            Some(_) | None => None,
        };
        let report = answer.as_mut().and_then(|answer| answer.as_mut().ok());
        // An agent is not trusted to name tenants.
        let report = report.filter(|_| listing.identity.role != Role::Agent);
        let limited = report.map(|report| std::mem::take(&mut report.limited)).unwrap_or_default();
        (process(context, &listing, answer), (listing.identity.to_string(), limited))
    });
    let checks = stream::iter(checks).buffer_unordered(CONCURRENT_QUERIES_MAX).unzip();
    let ((mut processes, reports), (), ()): ((Vec<wire::Process>, Vec<_>), _, _) =
        join3(checks, context.space.measure(), operations::ask_owners(context, &mut operations)).await;
    let mut limited = overload::merge(reports, context.ring.world().wall());
    let space = context.space.assess();
    let store = context.view.peek(|reader| {
        overload::add_names(reader, &mut limited);
        overload::store_size(reader, &space)
    });
    let own = context.own.to_string();
    processes.sort_by_key(|process| (process.identity != own, process.identity.clone()));
    let agents = context.directory.of(Role::Agent);
    let up = agents.iter().filter(|listing| listing.status == names::Status::Alive).count();
    let mut problems =
        problems(stale.as_ref(), &processes, operations.iter().filter(|operation| operation.failures > 0).count());
    problems.extend(overload::problems(&space, &store));
    problems.extend(context.view.peek(|reader| nodes::underlay::concerns(reader, &context.settings)));
    problems.extend(concerns(context));
    let (images_lacking, lost) = content::status(context);
    problems.extend(lost);
    wire::GetStatusResponse {
        cell: context.cell.clone(),
        release: context.release.to_owned(),
        revision,
        processes,
        works: count(operations.len()),
        works_failing: count(operations.iter().filter(|operation| operation.failures > 0).count()),
        servers: count(servers),
        nodes_up: count(up),
        config: context.view.peek(config::source::document).revision,
        nodes: count(node_count),
        generation: context.view.revision().generation().as_u64(),
        as_of_us: as_of_us(stale.as_ref()),
        troubles: problems,
        images_lacking,
        format: context.view.peek(store_format::mark::level).0.number(),
        last_audit: context.last_audit.lock().clone(),
        store: Some(store),
        limited,
    }
}

/// The time from which a response may be stale; 0 if it is current.
pub(crate) fn as_of_us(stale: Option<&Staleness>) -> u64 {
    stale.map_or(0, |stale| stale.as_of.as_micros())
}

/// The cell's problems, each with a suggested fix.
fn problems(stale: Option<&Staleness>, processes: &[wire::Process], failing: usize) -> Vec<String> {
    let store = stale.map(|stale| {
        format!(
            "the store does not answer ({}): nothing can be changed, but guests and their networks keep running; check that most \
             of its members run and reach each other; the cell then continues by itself",
            stale.reason
        )
    });
    let gone = processes.iter().filter(|process| !process.up && process.status != "left").map(|process| {
        let why = if process.evidence.is_empty() { &process.error } else { &process.evidence };
        format!("{} does not answer ({why}): check its host, and start it again there or elsewhere", process.identity)
    });
    let reported = processes
        .iter()
        .flat_map(|process| process.troubles.iter().map(|problem| format!("{}: {problem}", process.identity)));
    let operations = (failing > 0).then(|| {
        format!("{failing} operations fail and are retried: `mainstay operation list` names them, `operation show ID` says why")
    });
    store.into_iter().chain(gone).chain(reported).chain(operations).collect()
}

/// Node conditions that need an operator's attention.
fn concerns(context: &Context) -> Vec<String> {
    let refused = context.sessions.all_refused().into_iter();
    let mut lines: Vec<_> = refused.map(|(node, reason)| format!("{node} was refused: {reason}")).collect();
    let unmet = context.view.peek(servers::needs::unmet).unwrap_or_default().into_iter();
    lines.extend(unmet.map(|((node, lost), count)| {
        format!(
            "{node} does not have {lost} any more, and {count} servers there rely on it: they keep running; \
         migrate or rebuild them"
        )
    }));
    lines.extend(context.view.peek(servers::reports::stalled).into_iter().map(|((node, why), waiting)| {
        format!("{} servers on {node} wait, such as {}: {why}", waiting.len(), waiting[0])
    }));
    for node in context.sessions.all() {
        let unknown = context.sessions.unknown_guests(&node).into_iter();
        lines.extend(unknown.map(|guest| {
            format!(
                "{node} has the guest {}, which the cell does not know; it is kept",
                crate::nodes::describe_unknown_guest(&guest)
            )
        }));
    }
    lines
}

async fn check(context: &Context, target: &Target) -> Result<health::CheckResponse, rpc::Error> {
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
    let mut client = HealthServiceClient::new(context.peers.channel(target, &cx));
    Ok(client.check(health::CheckRequest {}).await.map_err(rpc::Error::from)?.into_inner())
}

/// One row: a process's listing, with its health report or the error.
fn process(
    context: &Context,
    listing: &Listing,
    answer: Option<Result<health::CheckResponse, rpc::Error>>,
) -> wire::Process {
    let known = wire::Process {
        identity: listing.identity.to_string(),
        roles: listing.roles.iter().map(Role::to_string).collect(),
        endpoint: match listing.identity == context.own {
            true => String::new(),
            false => listing.endpoints.get(Listing::RPC).cloned().unwrap_or_default(),
        },
        release: listing.release.clone(),
        status: listing.status.name().to_owned(),
        evidence: listing.status.evidence(),
        since_us: listing.status.since().map_or(0, |since| since.as_micros()),
        config: listing.config,
        zone: listing.zone.clone(),
        machine: listing.machine.clone(),
        load: listing.load,
        ..wire::Process::default()
    };
    match answer {
        Some(Ok(reported)) => wire::Process {
            up: true,
            serving: reported.status() == health::ServingStatus::Serving,
            roles: reported.roles,
            release: reported.release,
            uptime_us: reported.uptime_us,
            views_loaded: reported.views_loaded,
            revision: reported.revision,
            view_entries: reported.view_entries,
            metrics: reported.metrics,
            troubles: reported.problems,
            ..known
        },
        Some(Err(error)) => wire::Process { error: error.reason, ..known },
        None => known,
    }
}
