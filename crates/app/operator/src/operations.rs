//! Operations, as operators see them.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::record::{Event, busy_key, id_in, next_key};
use coordinator::{JournalEntry, Operation, OperationId};
use futures_util::future::join_all;
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use rpc::Channel;
use servers::ServerId;
use store::{Reader, Record};
use telemetry::Cx;
use tonic::Status;

use crate::context::{ANSWER_WAIT_MAX, Context};
use crate::lookup::{damaged, missing, server_named};

const LIST_BYTES_MAX: usize = 64 << 20;

/// All operations, oldest first.
pub(crate) fn all(context: &Context, reader: &Reader<'_>) -> Vec<wire::Operation> {
    let mut operations: Vec<Operation> =
        reader.all::<Operation>().filter_map(Result::ok).map(|(operation, _)| operation).collect();
    operations.sort_by_key(|operation| operation.accepted.sort_key());
    operations.iter().map(|operation| describe(context, reader, operation)).collect()
}

/// A client of the coordinator with this name, unless that is this one or is not alive.
pub(crate) fn other_owner(context: &Context, name: &str) -> Option<OperatorServiceClient<Channel>> {
    let listing = context.directory.of(Role::Coordinator).into_iter().find(|it| it.identity.name == name)?;
    let target =
        listing.target().filter(|_| listing.identity != context.own && listing.status == names::Status::Alive)?;
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
    Some(OperatorServiceClient::new(context.peers.channel(&target, &cx)).max_decoding_message_size(LIST_BYTES_MAX))
}

/// Adds the step and the failures to other coordinators' operations, which only their owners know. An owner that does
/// not respond adds nothing.
pub(crate) async fn ask_owners(context: &Context, operations: &mut [wire::Operation]) {
    let owners: BTreeSet<&str> = operations.iter().map(|operation| operation.owner.as_str()).collect();
    let requests = owners.into_iter().map(async |owner| {
        let reported = other_owner(context, owner)?.list_work(wire::ListWorkRequest { own: true }).await.ok()?;
        Some(reported.into_inner().works)
    });
    let reported = join_all(requests.collect::<Vec<_>>()).await.into_iter().flatten().flatten();
    let mut reported: BTreeMap<String, wire::Operation> =
        reported.map(|operation| (operation.id.clone(), operation)).collect();
    for operation in operations {
        if let Some(known) = reported.remove(&operation.id) {
            *operation = known;
        }
    }
}

/// The operation that runs on `subject`.
pub(crate) fn running(context: &Context, reader: &Reader<'_>, subject: &str) -> Option<wire::Operation> {
    coordinator::record::running(reader, subject).map(|(operation, _)| describe(context, reader, &operation))
}

/// The owner of `operation` if it waits for its turn there, or else an empty string.
pub(crate) async fn queued_at(context: &Context, mut operation: Option<wire::Operation>) -> String {
    ask_owners(context, operation.as_mut_slice()).await;
    operation.filter(|operation| operation.queued).map(|operation| operation.owner).unwrap_or_default()
}

fn describe(context: &Context, reader: &Reader<'_>, operation: &Operation) -> wire::Operation {
    let attempt =
        context.coordinator.get().and_then(|coordinator| coordinator.attempt(operation.id)).unwrap_or_default();
    let runs = reader.entry(&busy_key(&operation.subject)).and_then(id_in) == Some(operation.id);
    wire::Operation {
        id: operation.id.to_string(),
        kind: operation.kind.clone(),
        subject: operation.subject.clone(),
        owner: operation.owner.clone(),
        epoch: operation.epoch.as_u64(),
        accepted_us: operation.accepted.as_micros(),
        request_id: operation.request_id.clone(),
        step: attempt.step.to_owned(),
        undoing: attempt.undoing,
        failures: attempt.failures,
        error: attempt.error.unwrap_or_default(),
        abort: operation.abort.as_deref().unwrap_or_default().to_owned(),
        waiting: !runs,
        queued: attempt.queued,
        taken_from: operation.taken_from.clone().unwrap_or_default(),
    }
}

/// The operation with this id, or the only one in progress for the server with this id or name.
pub(crate) fn find(reader: &Reader<'_>, name_or_id: &str) -> Result<Operation, Status> {
    let get = |id: &OperationId| {
        Ok::<_, Status>(reader.get::<Operation>(id).map_err(damaged)?.map(|(operation, _)| operation))
    };
    if let Ok(id) = name_or_id.parse::<OperationId>()
        && let Some(operation) = get(&id)?
    {
        return Ok(operation);
    }
    let server = match name_or_id.parse::<ServerId>() {
        // Its record may be gone already while it is being deleted.
        Ok(id) => id.to_string(),
        Err(_) => server_named(reader, name_or_id)?.ok_or_else(|| missing("operation or server", name_or_id))?,
    };
    let keys = [busy_key(&server), next_key(&server)];
    let ids: Vec<OperationId> = keys.iter().filter_map(|key| reader.entry(key).and_then(id_in)).collect();
    let none = || Status::not_found(format!("there is no operation {name_or_id} in progress"));
    match ids.as_slice() {
        [] => Err(none()),
        [id] => get(id)?.ok_or_else(none),
        [..] => {
            let ids: Vec<String> = ids.iter().map(OperationId::to_string).collect();
            let text = format!(
                "several operations are for the server {name_or_id}; specify the id of one: {}",
                ids.join(", ")
            );
            Err(Status::invalid_argument(text))
        }
    }
}

/// One operation with its journal.
pub(crate) fn show(context: &Context, reader: &Reader<'_>, name_or_id: &str) -> Result<wire::ShowWorkResponse, Status> {
    let operation = find(reader, name_or_id)?;
    let names = context.coordinator.get().map(|coordinator| coordinator.step_names(&operation)).unwrap_or_default();
    let entries = reader.range(JournalEntry::of(operation.id)).enumerate();
    let lines = entries.filter_map(|(number, (_, entry))| {
        let (entry, _) = JournalEntry::decode_entry(entry).ok()?;
        let (event, reason) = match entry.event {
            Event::Done => ("done", String::new()),
            Event::Progress => ("progress", String::new()),
            Event::Undone => ("undone", String::new()),
            Event::Failed { reason, .. } => ("failed", reason.to_string()),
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
    Ok(wire::ShowWorkResponse { journal: lines.collect(), work: Some(describe(context, reader, &operation)) })
}
