//! Entries as JSON lines, for exports and `mainstay audit log --json`.

use std::fmt::Write;
use std::time::Duration;

use proto::audit::state::v1::{ActorType, Entry, Outcome, Resource, Usage};
use serde_json::{Value, json};
use time::OffsetDateTime;

/// RFC 3339 in UTC, with microseconds.
pub fn timestamp(micros: u64) -> String {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1000).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second, micro) = at.to_hms_micro();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{micro:06}Z", at.date())
}

/// The name of an outcome.
pub fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Unspecified => "unknown",
        Outcome::Success => "success",
        Outcome::Denied => "denied",
        Outcome::Failure => "failure",
        Outcome::Cancelled => "cancelled",
    }
}

/// The name of an actor's class.
pub fn actor_type(actor_type: ActorType) -> &'static str {
    match actor_type {
        ActorType::Unspecified => "anonymous",
        ActorType::User => "user",
        ActorType::Operator => "operator",
        ActorType::Process => "process",
    }
}

fn resource(resource: &Resource) -> Value {
    json!({ "type": resource.r#type, "id": resource.id, "name": resource.name, "project_id": resource.project_id,
            "detail": resource.detail })
}

fn usage(usage: &Usage) -> Value {
    json!({ "resource": usage.resource.as_ref().map(resource), "ended": usage.ended, "vcpus": usage.vcpus,
            "memory_mib": usage.memory_mib, "bytes": usage.bytes, "class": usage.class,
            "project_name": usage.project_name })
}

fn actor(entry: &Entry) -> Value {
    let actor = entry.actor.clone().unwrap_or_default();
    let mut object = json!({ "type": actor_type(actor.r#type()), "id": actor.id, "name": actor.name, "domain": actor.domain,
        "project_id": actor.project_id, "project_name": actor.project_name, "credential": actor.credential });
    for (name, value) in [("user_id", actor.user_id), ("unix_user", actor.unix_user)] {
        if !value.is_empty() {
            object[name] = value.into();
        }
    }
    object
}

/// The time from the acceptance of an ended operation to its end. Two hosts' clocks measure it, so it is only displayed.
pub fn duration(operation: &Entry) -> Duration {
    Duration::from_micros(operation.at_us.saturating_sub(operation.started_us))
}

/// One of the `ended_operations` of an entry.
pub fn ended_operation(operation: &Entry) -> Value {
    let (kind, variant) = operation.action.split_once(' ').unwrap_or((operation.action.as_str(), ""));
    let resources = operation.resources.iter().filter(|resource| resource.r#type != "operation");
    json!({
        "id": store::audit::uuid(&operation.id), "kind": kind, "variant": variant, "actor": actor(operation),
        "resources": resources.map(resource).collect::<Vec<_>>(),
        "started": timestamp(operation.started_us), "ended": timestamp(operation.at_us),
        "seconds": duration(operation).as_secs_f64(), "outcome": outcome(operation.outcome()), "reason": operation.reason,
        "trigger": operation.trigger, "request_id": operation.request_id, "coordinator": operation.process,
    })
}

/// An entry at `sequence`, which is 0 if it is not in a segment yet.
pub fn object(sequence: u64, entry: &Entry) -> Value {
    let operation = world::ids::uuid::Uuid::from_slice(&entry.operation).ok();
    let mut object = json!({
        "sequence": (sequence > 0).then_some(sequence), "id": hex::encode(&entry.id), "time": timestamp(entry.at_us),
        "process": entry.process, "client": entry.client, "request_id": entry.request_id, "action": entry.action,
        "actor": actor(entry), "resources": entry.resources.iter().map(resource).collect::<Vec<_>>(),
        "outcome": outcome(entry.outcome()), "reason": entry.reason, "count": entry.count.max(1),
        "operation": operation.map(|id| id.to_string()), "usage": entry.usage.iter().map(usage).collect::<Vec<_>>(),
    });
    if !entry.ended_operations.is_empty() {
        object["ended_operations"] = entry.ended_operations.iter().map(ended_operation).collect();
    }
    object
}

/// One line of printable ASCII, without the line break. Users' text can then neither end the line nor control a
/// terminal.
pub fn line(object: &Value) -> String {
    let text = object.to_string();
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if (' '..='~').contains(&character) {
            line.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            let _infallible = write!(line, "\\u{unit:04x}");
        }
    }
    line
}
