//! Events of server requests and their outcomes. They are derived from action records, which are written when a request
//! is accepted and when it ends; a deletion ends when the server's record is removed.

use bus::Draft;
use serde_json::{Map, Value, json};
use servers::action::Action;
use servers::{DeletedServer, Server, ServerId};
use store::{Op, Reader, Record, Txn};
use world::Wall;

use crate::events::last_of;
use crate::events::types::EventType;

/// The prefix of these event types.
const PREFIX: &str = "compute.instance";
/// The action that ends with the removal of the server's record.
const DELETE: &str = "delete";

/// The server actions: Nova's name, its word in notifications, and a human-readable description.
pub(crate) const ACTIONS: [(&str, &str, &str); 29] = [
    ("create", "create", "create the server"),
    (DELETE, "delete", "delete the server"),
    ("restore", "restore", "restore the server from the recycle bin"),
    ("start", "power_on", "start the server"),
    ("stop", "power_off", "stop the server"),
    ("reboot", "reboot", "reboot the server"),
    ("pause", "pause", "pause the server"),
    ("unpause", "unpause", "unpause the server"),
    ("createImage", "snapshot", "create an image of the server"),
    ("createBackup", "backup", "back up the server"),
    ("createSnapshot", "snapshot", "take a snapshot of the server"),
    ("ejectImage", "eject_image", "eject the server's ISO image"),
    ("rebuild", "rebuild", "rebuild the server"),
    ("rescue", "rescue", "rescue the server"),
    ("unrescue", "unrescue", "end the server's rescue"),
    ("suspend", "suspend", "suspend the server"),
    ("resume", "resume", "resume the server"),
    ("shelve", "shelve", "shelve the server"),
    ("unshelve", "unshelve", "unshelve the server"),
    ("resize", "resize", "resize the server"),
    ("confirmResize", "resize_confirm", "confirm the server's resize"),
    ("revertResize", "resize_revert", "revert the server's resize"),
    ("migrate", "migrate", "cold-migrate the server"),
    ("live-migration", "live_migration", "live-migrate the server"),
    ("live_migration_cancel", "live_migration_abort", "abort the server's live migration"),
    ("live_migration_force_complete", "live_migration_force_complete", "force the server's live migration to complete"),
    ("evacuate", "evacuate", "evacuate the server"),
    ("lock", "lock", "lock the server"),
    ("unlock", "unlock", "unlock the server"),
];

/// Unrequested changes that are also recorded as actions: the event, and its cause.
const UNREQUESTED: [(&str, &str); 3] = [
    ("power_off.error", "the server stopped by itself"),
    ("pause.error", "the server's host had to pause it"),
    ("unpause.end", "the server continues after its host had to pause it"),
];

/// A member of the data of events, and how it is read.
type Fact<R> = (&'static str, fn(&R) -> Value);

/// The server fields in events.
const OF_SERVER: [Fact<Server>; 6] = [
    ("project_id", |it| json!(it.project.as_str())),
    ("name", |it| json!(it.name)),
    ("flavor", |it| json!(it.flavor.name)),
    ("image", |it| json!(it.content.image)),
    ("host", |it| json!(it.node)),
    ("state", |it| json!(it.status())),
];

/// The request fields in events.
const OF_ACTION: [Fact<Action>; 3] = [
    ("request_id", |it| json!(it.request_id)),
    ("trace", |it| json!(it.trace.to_string())),
    ("user_id", |it| json!(it.user)),
];

/// Why a request has failed.
const FAULT: &str = "fault";

/// All types of these events.
pub(crate) fn types() -> Vec<EventType> {
    let server = OF_SERVER.map(|(name, _)| name).to_vec();
    let request = [server.clone(), OF_ACTION.map(|(name, _)| name).to_vec()].concat();
    let failure = [request.clone(), vec![FAULT]].concat();
    let of_action = |(action, word, description): (&str, &str, &str)| {
        let event = |phase: &str, mut when: String, data: &[&'static str]| {
            let name = format!("{word}.{phase}");
            if let Some((_, happened)) = UNREQUESTED.iter().find(|(unrequested, _)| *unrequested == name) {
                when += &format!(" Also published if {happened}.");
            }
            EventType { name: format!("{PREFIX}.{name}"), when, data: data.to_vec() }
        };
        let start = event("start", format!("A request to {description} was accepted."), &request);
        if action == DELETE {
            return vec![start, event("end", "The server no longer exists for its tenant.".to_owned(), &server)];
        }
        let end = event("end", format!("A request to {description} has succeeded."), &request);
        vec![start, end, event("error", format!("A request to {description} has failed."), &failure)]
    };
    ACTIONS.into_iter().flat_map(of_action).collect()
}

/// Nova's notification word for an action.
fn verb(action: &str) -> &str {
    ACTIONS.iter().find(|(name, ..)| *name == action).map_or(action, |(_, word, _)| *word)
}

pub(crate) fn of(reader: &Reader<'_>, txn: &Txn, now: Wall) -> Vec<Draft> {
    txn.ops.iter().filter_map(|op| one(reader, txn, op, now)).collect()
}

/// Whether [`of`] derives an event from `op`.
pub(crate) fn has_event(op: &Op) -> bool {
    match op {
        Op::Put(key, _) => key.as_bytes().starts_with(Action::TABLE.as_bytes()),
        Op::Delete(key) => key.as_bytes().starts_with(Server::TABLE.as_bytes()),
        Op::Add { .. } => false,
    }
}

fn one(reader: &Reader<'_>, txn: &Txn, op: &Op, now: Wall) -> Option<Draft> {
    match op {
        Op::Put(key, value) if key.as_bytes().starts_with(Action::TABLE.as_bytes()) => {
            let mut action = Action::decode(value).ok()?;
            let key = key.to_text();
            let (id, request) = key.strip_prefix(Action::TABLE)?.split_once('/')?;
            (action.server, action.request_id) = (id.parse().ok()?, request.to_owned());
            let phase = match (&action.finish, &action.message) {
                (None, _) => "start",
                (Some(_), None) => "end",
                (Some(_), Some(_)) => "error",
            };
            let mut data = server_data(reader, txn, &action.server);
            data.extend(OF_ACTION.map(|(name, read)| (name.to_owned(), read(&action))));
            data.entry("project_id".to_owned()).or_insert_with(|| json!(action.project));
            if let Some(message) = action.message.as_deref() {
                data.insert(FAULT.to_owned(), json!(message));
            }
            let kind = format!("{PREFIX}.{}.{phase}", verb(&action.action));
            Some(Draft { kind, subject: action.server.to_string(), at: now, data })
        }
        Op::Delete(key) if key.as_bytes().starts_with(Server::TABLE.as_bytes()) => {
            let before = reader.entry(key).and_then(store::Entry::record)?;
            let data = described(&Server::decode(before).ok()?);
            let kind = format!("{PREFIX}.{}.end", verb(DELETE));
            Some(Draft { kind, subject: last_of(key), at: now, data })
        }
        Op::Put(..) | Op::Delete(_) | Op::Add { .. } => None,
    }
}

/// The end of a deletion, derived from the record of the deleted server.
pub(crate) fn deleted(op: &Op, now: Wall) -> Option<Draft> {
    let Op::Put(key, value) = op else { return None };
    let DeletedServer(server, _) =
        key.as_bytes().starts_with(DeletedServer::TABLE.as_bytes()).then(|| DeletedServer::decode(value))?.ok()?;
    let kind = format!("{PREFIX}.{}.end", verb(DELETE));
    Some(Draft { kind, subject: server.id.to_string(), at: now, data: described(&server) })
}

/// The server as it is after `txn`.
fn server_data(reader: &Reader<'_>, txn: &Txn, id: &ServerId) -> Map<String, Value> {
    let key = Server::key_of(id);
    let written = txn.ops.iter().find_map(|op| match op {
        Op::Put(put, value) if *put == key => Some(value),
        Op::Put(..) | Op::Delete(_) | Op::Add { .. } => None,
    });
    let current = written.or_else(|| reader.entry(&key).and_then(store::Entry::record));
    current.and_then(|bytes| Server::decode(bytes).ok()).map_or_else(Map::new, |server| described(&server))
}

fn described(server: &Server) -> Map<String, Value> {
    OF_SERVER.into_iter().map(|(name, read)| (name.to_owned(), read(server))).collect()
}
