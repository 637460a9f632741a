//! Finds the records that belong to some resources, by following the ids in their redacted forms.

use std::collections::{BTreeSet, VecDeque};

use coordinator::Operation;
use diagnostics::Part;
use networks::keys::{FLOATING, FloatingTerm, PORTS, PortTerm};
use serde_json::{Value, json};
use servers::{Action, Migration, ServerId};
use store::{CompleteView, Entry, Key, KeyRange, Reader, Record};

pub(super) type StoreEntry = (Key, Entry);

/// The tables whose keys are ids.
pub(super) const BY_ID: [&str; 23] = [
    "srv/server/",
    "srv/deleted/",
    "srv/group/",
    "srv/reservation/",
    "p/claim/",
    "port/",
    "net/",
    "subnet/",
    "sg/",
    "address-group/",
    "router/",
    "floatingip/",
    "net-qos/",
    "trunk/",
    "lb/balancer/",
    "lb/members/",
    "lb/health/",
    "vol/attachment/",
    "vol/volume/",
    "vol/type/",
    "image/",
    "project/",
    "quota/limits/",
];

/// A server refers to a port, which refers to a floating IP, which refers to a router.
const DEPTH_MAX: u32 = 3;
const CHILDREN_MAX: usize = 100;
const RECORDS_MAX: usize = 5000;
const IDS_PER_TURN: usize = 64;

pub(super) fn copy_range(reader: &Reader<'_>, range: KeyRange, limit: usize) -> Vec<StoreEntry> {
    reader.range(range).take(limit).map(|(key, entry)| (key.clone(), entry.clone())).collect()
}

/// The redacted entry. `operation` is the owner of a journal entry.
pub(super) fn render(key: &Key, entry: &Entry, operation: Option<&Operation>) -> Value {
    let (kind, id) = operation.map(|operation| (&*operation.kind, operation.id.to_string())).unwrap_or_default();
    let value = match entry.record() {
        Some(record) => records::REDACTOR.record_json(kind, &id, key.as_bytes(), record),
        None => entry.counter().into(),
    };
    let key = String::from_utf8_lossy(&records::REDACTOR.key(key.as_bytes())).into_owned();
    json!({ "key": key, "revision": entry.modified.as_u64(), "value": value })
}

/// The ids of the ports and volumes of `server`.
pub(super) fn attached_to(reader: &Reader<'_>, server: ServerId) -> Vec<String> {
    let (port_term, volume_term) = (PortTerm::Server(server.guest()).text(), server.to_string());
    let keys = reader.keys_by(PORTS, &port_term).chain(reader.keys_by(volumes::attachment::BY_SERVER, &volume_term));
    keys.filter_map(last_segment).collect()
}

fn last_segment(key: &Key) -> Option<String> {
    key.to_text().rsplit('/').next().map(str::to_owned)
}

/// The entries of the resource `id`, and the ids of the resources that refer to it.
fn lookup(reader: &Reader<'_>, id: &str) -> (Vec<StoreEntry>, Vec<String>) {
    let one = |table: &str| copy_range(reader, KeyRange::one(&Key::from(format!("{table}{id}"))), 1);
    let (mut entries, mut referrers): (Vec<StoreEntry>, _) = (BY_ID.into_iter().flat_map(one).collect(), Vec::new());
    if let Ok(server) = id.parse::<ServerId>() {
        let migrations = KeyRange::prefix(format!("{}{server}/", Migration::TABLE).as_bytes());
        entries
            .extend([Action::of(server), migrations].into_iter().flat_map(|all| copy_range(reader, all, CHILDREN_MAX)));
        referrers.extend(attached_to(reader, server));
    }
    if let Ok(port) = id.parse() {
        let term = FloatingTerm::Port(port).text();
        referrers.extend(reader.keys_by(FLOATING, &term).filter_map(last_segment));
        let term = PortTerm::Subports(port).text();
        referrers.extend(reader.keys_by(PORTS, &term).take(CHILDREN_MAX).filter_map(last_segment));
    }
    (entries, referrers)
}

fn ids_in(value: &Value, ids: &mut Vec<String>) {
    let is_id =
        |text: &str| [32, 36].contains(&text.len()) && text.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
    match value {
        Value::String(text) if is_id(text) => ids.push(text.clone()),
        Value::Array(values) => values.iter().for_each(|value| ids_in(value, ids)),
        Value::Object(values) => values.values().for_each(|value| ids_in(value, ids)),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// The rendered records of `subjects`, and then those that they refer to.
pub(super) async fn records(view: &CompleteView, subjects: &[String], part: &mut Part) -> Vec<Value> {
    let mut pending: VecDeque<(String, u32)> = subjects.iter().map(|id| (id.clone(), 0)).collect();
    let (mut seen, mut records, mut bytes) = (BTreeSet::new(), Vec::new(), 0);
    while let Some((id, depth)) = pending.pop_front() {
        if !seen.insert(id.clone()) {
            continue;
        }
        // Other files need space too, and JSON is larger than the stored form.
        if records.len() >= RECORDS_MAX || bytes > part.bytes_left() / 8 || part.is_late() {
            part.omit(format_args!("cell/records.jsonl is limited to {} records; use --server", records.len()));
            break;
        }
        let (entries, mut ids) = view.peek(|reader| lookup(reader, &id));
        for (key, entry) in entries {
            let record = render(&key, &entry, None);
            ids_in(&record["value"], &mut ids);
            bytes += entry.record().map_or(0, |stored| stored.len());
            records.push(record);
        }
        if depth < DEPTH_MAX {
            pending.extend(ids.into_iter().map(|id| (id, depth + 1)));
        }
        if seen.len() % IDS_PER_TURN == 0 {
            part.pause().await;
        }
    }
    records
}
