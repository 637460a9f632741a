//! How the cell is: what its store holds, and what each of its processes says of itself.

use futures_util::future::join3;
use futures_util::{StreamExt, stream};
use names::Listing;
use pki::Role;
use proto::health::v1 as health;
use proto::health::v1::health_service_client::HealthServiceClient;
use proto::operator::v1 as wire;
use rpc::Target;
use store::{Record, Stale};
use telemetry::Cx;

use super::trace::{ANSWER_WAIT_MAX, ASKED_AT_ONCE_MAX};
use super::{Inner, content, operations};
use crate::process::RELEASE;

/// Asks every process at the same time: one that is silent delays the answer by its deadline, not by one for each.
pub(super) async fn of(inner: &Inner) -> wire::GetStatusResponse {
    let counted = inner.view.read_or_peek(|reader| {
        let servers = reader.range(servers::Server::all()).count();
        let nodes = reader.range(placement::Node::all()).count();
        (reader.revision().as_u64(), servers, nodes, operations::all(inner, reader))
    });
    let ((revision, servers, node_count, mut works), stale) = counted.await;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let listed = inner.directory.all();
    let asked = listed.into_iter().map(|listing| async move {
        let answer = match listing.target() {
            _ if listing.who == inner.own => Some(Ok(inner.health.answer())),
            Some(target) if !listing.status.is_final() => Some(check(inner, &target).await),
            Some(_) | None => None,
        };
        process(inner, &listing, answer)
    });
    let asked = stream::iter(asked).buffer_unordered(ASKED_AT_ONCE_MAX).collect();
    let (mut processes, room, ()): (Vec<wire::Process>, _, _) =
        join3(asked, room(inner), operations::ask_owners(inner, &mut works)).await;
    let own = inner.own.to_string();
    processes.sort_by_key(|process| (process.identity != own, process.identity.clone()));
    let agents = inner.directory.of(Role::Agent);
    let up = agents.iter().filter(|listing| listing.status == names::Status::Alive).count();
    let mut troubles = troubles(stale.as_ref(), &processes, works.iter().filter(|work| work.failures > 0).count());
    troubles.extend(room);
    troubles.extend(inner.view.peek(|reader| nodes::underlay::concerns(reader, &inner.settings)));
    troubles.extend(concerns(inner));
    let (images_lacking, lost) = content::status(inner);
    troubles.extend(lost);
    wire::GetStatusResponse {
        cell: inner.cell.clone(),
        release: RELEASE.to_owned(),
        revision,
        processes,
        works: count(works.len()),
        works_failing: count(works.iter().filter(|work| work.failures > 0).count()),
        servers: count(servers),
        nodes_up: count(up),
        config: inner.view.peek(config::source::document).revision,
        nodes: count(node_count),
        generation: inner.view.revision().generation().as_u64(),
        as_of_us: as_of_us(stale.as_ref()),
        troubles,
        images_lacking,
        format: inner.view.peek(store_format::mark::level).0.number(),
        last_audit: inner.last_audit.lock().clone(),
    }
}

/// Since when an answer may be out of date; 0: it is not.
pub(super) fn as_of_us(stale: Option<&Stale>) -> u64 {
    stale.map_or(0, |stale| stale.as_of.as_micros())
}

/// What is wrong, and what an operator can do about it.
fn troubles(stale: Option<&Stale>, processes: &[wire::Process], failing: usize) -> Vec<String> {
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
    let said = processes
        .iter()
        .flat_map(|process| process.troubles.iter().map(|trouble| format!("{}: {trouble}", process.identity)));
    let works = (failing > 0).then(|| {
        format!("{failing} operations fail and are retried: `mainstay work list` names them, `work show ID` says why")
    });
    store.into_iter().chain(gone).chain(said).chain(works).collect()
}

/// Whether etcd runs out of room.
async fn room(inner: &Inner) -> Option<String> {
    let asked = inner.ring.world().timeout(ANSWER_WAIT_MAX, inner.etcd.get()?.concern());
    let concern = asked.await.ok()??;
    Some(format!("{concern}; `mainstay quorum etcdctl` runs etcdctl with the rights for that"))
}

/// What a person should look at.
fn concerns(inner: &Inner) -> Vec<String> {
    let refused = inner.attendance.all_refused().into_iter();
    let mut lines: Vec<_> = refused.map(|(node, reason)| format!("{node} was refused: {reason}")).collect();
    let unmet = inner.view.peek(servers::needs::unmet).unwrap_or_default().into_iter();
    lines.extend(unmet.map(|((node, lost), count)| {
        format!("{node} does not have {lost} any more, and {count} servers there rely on it: they keep running; move or rebuild them")
    }));
    lines.extend(inner.view.peek(servers::reports::stalled).into_iter().map(|((node, why), waiting)| {
        format!("{} servers on {node} wait, such as {}: {why}", waiting.len(), waiting[0])
    }));
    for node in inner.attendance.all() {
        let unknown = inner.attendance.unknown_guests(&node).into_iter();
        lines.extend(unknown.map(|guest| {
            format!("{node} has the guest {}, which the cell does not know; it is kept", super::nodes::shown(&guest))
        }));
    }
    lines
}

async fn check(inner: &Inner, target: &Target) -> Result<health::CheckResponse, rpc::Error> {
    let cx = Cx::root(&inner.ring, None, inner.ring.world().now() + ANSWER_WAIT_MAX);
    let mut client = HealthServiceClient::new(inner.peers.channel(target, &cx));
    Ok(client.check(health::CheckRequest {}).await.map_err(rpc::Error::from)?.into_inner())
}

/// One row: what is known of a process, and what it says, or why it says nothing.
fn process(
    inner: &Inner,
    listing: &Listing,
    answer: Option<Result<health::CheckResponse, rpc::Error>>,
) -> wire::Process {
    let known = wire::Process {
        identity: listing.who.to_string(),
        roles: listing.roles.iter().map(Role::to_string).collect(),
        endpoint: match listing.who == inner.own {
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
        Some(Ok(said)) => wire::Process {
            up: true,
            serving: said.status() == health::ServingStatus::Serving,
            roles: said.roles,
            release: said.release,
            uptime_us: said.uptime_us,
            views_loaded: said.views_loaded,
            revision: said.revision,
            view_entries: said.view_entries,
            metrics: said.metrics,
            troubles: said.troubles,
            ..known
        },
        Some(Err(error)) => wire::Process { error: error.reason, ..known },
        None => known,
    }
}
