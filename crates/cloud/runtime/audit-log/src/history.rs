//! Describes the operations that a commit ends, for the history of operations.
//!
//! An operation ends when its record is deleted. The description is part of that commit's audit log entry, so every operation
//! of every workflow has exactly one, and none costs a commit. Its actor comes from the operation's signed claims.

use prost::Message;
use prost::bytes::Bytes;
use proto::audit::state::v1::{Actor, ActorType, Entry, Outcome, Resource};
use proto::compute::state::v1::{MigrateOperation, Migration, NodeOperation, Server, ServerOperation};
use proto::signing::v1::OperationClaims;
use store::audit::{self, decode, uuid};
use store::{Key, Op, Txn};
use world::origin::Origin;

use crate::catalog;
use crate::entry::{resource, truncated};
use crate::resources::{Describer, build_key, starts_operation};

/// The maximum length of a failure's reason.
const REASON_BYTES_MAX: usize = 1024;
/// The most resources that are listed besides the subject.
const RELATED_MAX: usize = 8;
/// The tables in which the resources of operations are.
const SUBJECT_TABLES: [&str; 5] =
    [audit::SERVERS, catalog::VOLUMES, catalog::PORTS, catalog::BALANCERS, catalog::IMAGES];

/// The fields of the stored message `Operation` that its description needs. Most of the record is a certificate.
#[derive(Clone, PartialEq, Message)]
struct Operation {
    #[prost(bytes = "bytes", tag = "1")]
    id: Bytes,
    #[prost(string, tag = "2")]
    kind: String,
    #[prost(string, tag = "4")]
    subject: String,
    #[prost(bytes = "bytes", tag = "5")]
    input: Bytes,
    #[prost(string, tag = "8")]
    request_id: String,
    #[prost(string, tag = "10")]
    owner: String,
    #[prost(string, tag = "12")]
    abort: String,
    #[prost(uint64, tag = "13")]
    accepted_us: u64,
    #[prost(message, optional, tag = "18")]
    signature: Option<SignedClaims>,
}

/// The message `SignedOperation` without the signature, which the coordinator has verified.
#[derive(Clone, PartialEq, Message)]
struct SignedClaims {
    #[prost(bytes = "bytes", tag = "1")]
    claims: Bytes,
}

/// The fields that the stored messages `User` and `Project` share.
#[derive(Clone, PartialEq, Message)]
struct QualifiedName {
    #[prost(string, tag = "2")]
    domain_id: String,
    #[prost(string, tag = "3")]
    name: String,
}

/// The name in the stored message `Domain`.
#[derive(Clone, PartialEq, Message)]
struct DomainName {
    #[prost(string, tag = "2")]
    name: String,
}

/// The way in which an operation has ended.
enum Ending {
    Succeeded,
    Failed(String),
    Cancelled(String),
    /// It was removed without being run.
    Refused,
}

/// One description for each operation whose record `txn` deletes.
pub(crate) fn describe_ended(describer: &Describer<'_>, txn: &Txn, origin: Option<&Origin>) -> Vec<Entry> {
    let deletions = txn.ops.iter().filter(|op| matches!(op, Op::Delete(_)) && is_in(op.key(), catalog::OPERATIONS));
    let operations = deletions.filter_map(|op| read_fields::<Operation>(describer, op.key()));
    operations.map(|operation| describe(describer, txn, &operation, find_ending(txn, &operation, origin))).collect()
}

/// Decodes the record under `key` before the commit. Its `bytes` fields share the stored value.
fn read_fields<M: Message + Default>(describer: &Describer<'_>, key: &Key) -> Option<M> {
    let value = describer.reader.entry(key)?.record()?;
    let (_version, message) = value.split_first()?;
    M::decode(value.slice_ref(message)).ok()
}

fn is_in(key: &Key, table: &str) -> bool {
    key.as_bytes().starts_with(table.as_bytes())
}

fn find_ending(txn: &Txn, operation: &Operation, origin: Option<&Origin>) -> Ending {
    let announced = origin.and_then(|origin| origin.operation_end.lock().clone());
    match announced.filter(|end| end.id[..] == operation.id[..]) {
        Some(end) if operation.abort.is_empty() => end.failure.map_or(Ending::Succeeded, Ending::Failed),
        // After the point of no return, an aborted operation still succeeds.
        Some(end) => end.failure.map_or(Ending::Succeeded, Ending::Cancelled),
        None if starts_operation(txn) => Ending::Cancelled("a later operation replaced it before it began".to_owned()),
        None => Ending::Refused,
    }
}

fn describe(describer: &Describer<'_>, txn: &Txn, operation: &Operation, ending: Ending) -> Entry {
    // The claims of a refused operation may be forged, so they must not blame a user.
    let signature = operation.signature.as_ref().filter(|_| !matches!(ending, Ending::Refused));
    let claims = signature.and_then(|signed| OperationClaims::decode(signed.claims.clone()).ok());
    let actor = claims.as_ref().map(|claims| find_actor(describer, claims));
    let claims = claims.unwrap_or_default();
    let entry = Entry {
        id: operation.id.clone(),
        started_us: operation.accepted_us,
        process: truncated(&operation.owner),
        actor,
        request_id: truncated(&operation.request_id),
        action: truncated(
            format!("{} {}", operation.kind, find_variant(txn, operation).unwrap_or_default()).trim_end(),
        ),
        trigger: truncated(if claims.reason.is_empty() { &claims.action } else { &claims.reason }),
        resources: find_resources(describer, operation, &claims),
        ..Entry::default()
    };
    let finish = |outcome: Outcome, reason: &str| Entry {
        outcome: outcome.into(),
        reason: reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned(),
        ..entry
    };
    match ending {
        Ending::Succeeded => finish(Outcome::Success, ""),
        Ending::Failed(reason) => finish(Outcome::Failure, &reason),
        Ending::Cancelled(reason) => finish(Outcome::Cancelled, &reason),
        Ending::Refused => finish(Outcome::Denied, "its signature is not valid"),
    }
}

/// The request that a workflow with several purposes has served: `reboot`, or `live-migration from a to b`.
fn find_variant(txn: &Txn, operation: &Operation) -> Option<String> {
    match operation.kind.as_str() {
        "server.boot" | "server.power" | "server.change" => {
            Some(ServerOperation::decode(operation.input.clone()).ok()?.action)
        }
        "node.drain" => NodeOperation::decode(operation.input.clone()).ok()?.migrate_back.then(|| "undrain".to_owned()),
        "server.move" => txn.ops.iter().filter(|op| is_in(op.key(), catalog::MIGRATIONS)).find_map(|op| {
            let Op::Put(_, value) = op else { return None };
            let migration: Migration = decode(value)?;
            let name_node =
                |word: &str, node: &str| if node.is_empty() { String::new() } else { format!(" {word} {node}") };
            Some(
                [migration.kind, name_node("from", &migration.source), name_node("to", &migration.destination)]
                    .concat(),
            )
        }),
        _ => None,
    }
}

fn find_actor(describer: &Describer<'_>, claims: &OperationClaims) -> Actor {
    let id = truncated(&claims.actor);
    if !claims.is_user && claims.operator_user_id.is_empty() {
        return match claims.actor.strip_prefix("operator/") {
            Some(name) => Actor {
                r#type: ActorType::Operator.into(),
                id,
                name: truncated(name),
                unix_user: truncated(&claims.unix_user),
                ..Actor::default()
            },
            None => Actor { r#type: ActorType::Process.into(), id, ..Actor::default() },
        };
    }
    let actor_type = if claims.is_user { ActorType::User } else { ActorType::Operator };
    let user_id = truncated(&claims.operator_user_id);
    // A user that was deleted meanwhile has only its id.
    let user_key = build_key(audit::USERS, if claims.is_user { &id } else { &user_id });
    let user: QualifiedName = read_fields(describer, &user_key).unwrap_or_default();
    let domain: DomainName = read_fields(describer, &build_key(catalog::DOMAINS, &user.domain_id)).unwrap_or_default();
    let project_key = build_key(audit::PROJECTS, &claims.project);
    let project: QualifiedName = read_fields(describer, &project_key).unwrap_or_default();
    Actor {
        r#type: actor_type.into(),
        id,
        name: truncated(&user.name),
        domain: truncated(&domain.name),
        project_id: truncated(&claims.project),
        project_name: truncated(&project.name),
        user_id,
        ..Actor::default()
    }
}

/// The subject, the other resources that the operation acts on, and the operation itself, so that its id finds it.
fn find_resources(describer: &Describer<'_>, operation: &Operation, claims: &OperationClaims) -> Vec<Resource> {
    let find = |id: &str| SUBJECT_TABLES.iter().find_map(|table| describer.find(table, id));
    let subject = match operation.kind.as_str() {
        // Their subject is not the server, which other operations may change meanwhile.
        "server.clear" | "server.place" => {
            uuid(&MigrateOperation::decode(operation.input.clone()).unwrap_or_default().server)
        }
        _ => operation.subject.clone(),
    };
    let mut resources = match subject.split_once(':') {
        Some((_, node)) => vec![describer.find_or_id(catalog::NODES, node)],
        None => Vec::from_iter(find(&subject).or_else(|| find_deleted_server(describer, &subject))),
    };
    let related = claims.related.iter().take(RELATED_MAX).map(|id| uuid(id));
    resources.extend(related.filter(|id| *id != subject).filter_map(|id| find(&id)));
    if resources.is_empty() {
        resources.push(resource(operation.kind.split('.').next().unwrap_or_default(), &subject, ""));
    }
    resources.push(resource("operation", &uuid(&operation.id), ""));
    resources
}

/// A server's record is removed before its deletion ends, if its node is down or the deletion needs several commits.
fn find_deleted_server(describer: &Describer<'_>, id: &str) -> Option<Resource> {
    let key = build_key(catalog::DELETED_SERVERS, id);
    let server: Server = decode(describer.value(&key)?)?;
    Some(Resource { project_id: truncated(&server.project), ..resource("server", id, &server.name) })
}
