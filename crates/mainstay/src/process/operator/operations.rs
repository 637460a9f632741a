//! Works, as operators see them.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::record::{Event, busy_key, id_in, next_key};
use coordinator::{JournalEntry, Work, WorkId};
use futures_util::future::join_all;
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use rpc::Channel;
use servers::ServerId;
use store::{Reader, Record};
use telemetry::Cx;
use tonic::Status;

use super::Inner;
use super::lookup::{damaged, missing, server_named};
use super::trace::ANSWER_WAIT_MAX;

const LIST_BYTES_MAX: usize = 64 << 20;

/// All works, oldest first.
pub(super) fn all(inner: &Inner, reader: &Reader<'_>) -> Vec<wire::Work> {
    let mut works: Vec<Work> = reader.all::<Work>().filter_map(Result::ok).map(|(work, _)| work).collect();
    works.sort_by_key(|work| work.accepted);
    works.iter().map(|work| describe(inner, reader, work)).collect()
}

/// A client of the coordinator with this name, unless that is this one or is not alive.
pub(super) fn other_owner(inner: &Inner, name: &str) -> Option<OperatorServiceClient<Channel>> {
    let listing = inner.directory.of(Role::Coordinator).into_iter().find(|it| it.who.name == name)?;
    let target = listing.target().filter(|_| listing.who != inner.own && listing.status == names::Status::Alive)?;
    let cx = Cx::root(&inner.ring, None, inner.ring.world().now() + ANSWER_WAIT_MAX);
    Some(OperatorServiceClient::new(inner.peers.channel(&target, &cx)).max_decoding_message_size(LIST_BYTES_MAX))
}

/// Adds the step and the failures to the works of other coordinators: only an owner knows them. One that does not answer adds nothing.
pub(super) async fn ask_owners(inner: &Inner, works: &mut [wire::Work]) {
    let owners: BTreeSet<&str> = works.iter().map(|work| work.owner.as_str()).collect();
    let asked = owners.into_iter().map(async |owner| {
        let told = other_owner(inner, owner)?.list_work(wire::ListWorkRequest { own: true }).await.ok()?;
        // An earlier release tells of all.
        Some(told.into_inner().works.into_iter().filter(|work| work.owner == owner).collect::<Vec<_>>())
    });
    let told = join_all(asked.collect::<Vec<_>>()).await.into_iter().flatten().flatten();
    let mut told: BTreeMap<String, wire::Work> = told.map(|work| (work.id.clone(), work)).collect();
    for work in works {
        if let Some(known) = told.remove(&work.id) {
            *work = known;
        }
    }
}

fn describe(inner: &Inner, reader: &Reader<'_>, work: &Work) -> wire::Work {
    let attempt = inner.coordinator.get().and_then(|coordinator| coordinator.attempt(work.id)).unwrap_or_default();
    let runs = reader.entry(&busy_key(&work.subject)).and_then(id_in) == Some(work.id);
    wire::Work {
        id: work.id.to_string(),
        kind: work.kind.clone(),
        subject: work.subject.clone(),
        owner: work.owner.clone(),
        epoch: work.epoch.as_u64(),
        accepted_us: work.accepted.as_micros(),
        request_id: work.request_id.clone(),
        step: attempt.step.to_owned(),
        undoing: attempt.undoing,
        failures: attempt.failures,
        error: attempt.error.unwrap_or_default(),
        abort: work.abort.clone().unwrap_or_default(),
        waiting: !runs,
        taken_from: work.taken_from.clone().unwrap_or_default(),
    }
}

/// The operation with this id, or the only one in progress for the server with this id or name.
pub(super) fn find(reader: &Reader<'_>, wanted: &str) -> Result<Work, Status> {
    let get = |id: &WorkId| Ok::<_, Status>(reader.get::<Work>(id).map_err(damaged)?.map(|(work, _)| work));
    if let Ok(id) = wanted.parse::<WorkId>()
        && let Some(work) = get(&id)?
    {
        return Ok(work);
    }
    let server = match wanted.parse::<ServerId>() {
        // Its record may be gone already while it is being deleted.
        Ok(id) => id.to_string(),
        Err(_) => server_named(reader, wanted)?.ok_or_else(|| missing("operation or server", wanted))?,
    };
    let keys = [busy_key(&server), next_key(&server)];
    let ids: Vec<WorkId> = keys.iter().filter_map(|key| reader.entry(key).and_then(id_in)).collect();
    let none = || Status::not_found(format!("there is no operation {wanted} in progress"));
    match ids.as_slice() {
        [] => Err(none()),
        [id] => get(id)?.ok_or_else(none),
        [..] => {
            let ids: Vec<String> = ids.iter().map(WorkId::to_string).collect();
            let text =
                format!("several operations are for the server {wanted}; give the id of one: {}", ids.join(", "));
            Err(Status::invalid_argument(text))
        }
    }
}

/// One work with its journal.
pub(super) fn show(inner: &Inner, reader: &Reader<'_>, wanted: &str) -> Result<wire::ShowWorkResponse, Status> {
    let work = find(reader, wanted)?;
    let names = inner.coordinator.get().map(|coordinator| coordinator.step_names(&work)).unwrap_or_default();
    let entries = reader.range(JournalEntry::of(work.id)).enumerate();
    let lines = entries.filter_map(|(number, (_, entry))| {
        let (entry, _) = JournalEntry::decode_entry(entry).ok()?;
        let (event, reason) = match entry.event {
            Event::Done => ("done", String::new()),
            Event::Progress => ("progress", String::new()),
            Event::Undone => ("undone", String::new()),
            Event::Failed { reason, .. } => ("failed", reason),
        };
        Some(wire::JournalLine {
            number: u32::try_from(number).unwrap_or(u32::MAX),
            event: event.to_owned(),
            step: u32::try_from(entry.step).unwrap_or(u32::MAX),
            at_us: entry.at.as_micros(),
            epoch: entry.epoch,
            reason,
            step_name: names.get(entry.step).copied().unwrap_or_default().to_owned(),
        })
    });
    Ok(wire::ShowWorkResponse { journal: lines.collect(), work: Some(describe(inner, reader, &work)) })
}
