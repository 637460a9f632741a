//! Change notifications for pages: the kinds of resources to refetch, and the corresponding events.

use std::collections::{BTreeSet, VecDeque};

use bus::Draft;
use coordinator::record::BUSY;
use serde::Serialize;
use serde_json::{Value, json};
use servers::{Action, DeletedServer, Server};
use store::{Batch, Entry, Event, Reader, Record, Table};
use volumes::VolumeRecord;

use crate::audience::Audience;

/// With more servers than this in one message, every server counts as changed.
const SERVERS_MAX: usize = 100;
/// The maximum events per message; the newest are retained.
const EVENTS_MAX: usize = 50;

/// The prefixes of the event types that tenants receive for their project, and the data fields that they see.
const TENANTS_EVENTS: [&str; 9] =
    ["compute.", "volume.", "image.", "network.", "subnet.", "port.", "router.", "floatingip.", "security_group."];
const TENANTS_FIELDS: [&str; 3] = ["name", "state", "request_id"];

/// One message.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Notification {
    /// Names of tables, and `server/ID` or `server/*`.
    changed: BTreeSet<String>,
    events: VecDeque<Value>,
    /// The number of dropped events.
    missed: u64,
}

impl Notification {
    pub(crate) fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.events.is_empty()
    }

    pub(crate) fn of(name: &str) -> Notification {
        Notification { changed: [name.to_owned()].into(), ..Notification::default() }
    }

    pub(crate) fn add_changes(&mut self, audience: &Audience, reader: &Reader<'_>, batch: &Batch) {
        let has_key = audience.has_key_in(batch);
        for event in &batch.events {
            self.add_change(audience, reader, event, has_key);
        }
    }

    pub(crate) fn add_events(&mut self, audience: &Audience, events: Vec<Draft>) {
        self.events.extend(events.into_iter().filter_map(|draft| visible_event(audience, draft)));
        let too_many = self.events.len().saturating_sub(EVENTS_MAX);
        self.missed += self.events.drain(..too_many).count() as u64;
    }

    fn add_change(&mut self, audience: &Audience, reader: &Reader<'_>, event: &Event, has_key: bool) {
        let Event { key, entry } = event;
        // The status of a volume, a snapshot or a backup is derived from its running operation.
        if let Some(subject) = key.as_bytes().strip_prefix(BUSY.as_bytes())
            && audience.sees_record(reader, VolumeRecord::TABLE, &String::from_utf8_lossy(subject))
        {
            self.changed.insert(VolumeRecord::ABOUT.name.to_owned());
        }
        let Some(table) = records::table_of(key.as_bytes()) else { return };
        if [Server::TABLE, DeletedServer::TABLE, Action::TABLE].contains(&table.prefix) {
            let entry = entry.as_ref().filter(|entry| audience.may_see_record(entry));
            let project = entry.and_then(|entry| project_of_server(table, entry));
            if project.is_some_and(|project| audience.sees_project(&project)) {
                let text = key.to_text();
                let id = text[table.prefix.len()..].split('/').next().filter(|_| self.changed.len() < SERVERS_MAX);
                self.changed.extend(["server".to_owned(), format!("server/{}", id.unwrap_or("*"))]);
            }
        } else if audience.sees_change(reader, table, event, has_key) {
            self.changed.insert(table.name.to_owned());
        }
    }
}

/// Whether `audience` may see an event of `batch`. A record contains its project's id as text, so a tenant's stream
/// need not decode the commits of other projects.
pub(crate) fn may_have_events(audience: &Audience, batch: &Batch) -> bool {
    let written = || batch.events.iter().filter_map(|event| Some((event.key.as_bytes(), event.entry.as_ref()?)));
    // The event of an action has the project of its server.
    let lacks_server = |action: &[u8]| {
        let id = action.split(|byte| *byte == b'/').next();
        !written().any(|(key, _)| key.strip_prefix(Server::TABLE.as_bytes()) == id)
    };
    written().any(|(key, entry)| {
        audience.may_see_record(entry) || key.strip_prefix(Action::TABLE.as_bytes()).is_some_and(lacks_server)
    })
}

fn project_of_server(table: &Table, entry: &Entry) -> Option<String> {
    Some(match table.prefix {
        Server::TABLE => Server::decode_entry(entry).ok()?.0.project.to_string(),
        Action::TABLE => Action::decode_entry(entry).ok()?.0.project,
        _ => DeletedServer::decode_entry(entry).ok()?.0.0.project.to_string(),
    })
}

fn visible_event(audience: &Audience, Draft { kind, subject, at, mut data }: Draft) -> Option<Value> {
    if *audience != Audience::Operator {
        let is_own = audience.sees_project(data.get("project_id")?.as_str()?);
        (is_own && TENANTS_EVENTS.iter().any(|start| kind.starts_with(start))).then_some(())?;
        data.retain(|name, _| TENANTS_FIELDS.contains(&name.as_str()));
    }
    Some(json!({ "type": kind, "subject": subject, "at_us": at.as_micros(), "data": data }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_skips_commits_of_other_projects() {
        let tenant = Audience::Tenant { project: "own".parse().unwrap(), user: "u".parse().unwrap() };
        let event = |(key, value): &(&str, &'static str)| {
            let (value, revision) = (store::Value::Record((*value).into()), store::Revision::ZERO);
            Event { key: (*key).into(), entry: Some(Entry { value, created: revision, modified: revision }) }
        };
        let has_events = |audience: &Audience, records: &[(&str, &'static str)]| {
            may_have_events(
                audience,
                &Batch { revision: store::Revision::ZERO, events: records.iter().map(event).collect() },
            )
        };
        let foreign = [("srv/server/1", "of other"), ("srv/action/1/r", "of other")];
        assert!(!has_events(&tenant, &foreign));
        assert!(has_events(&Audience::Operator, &foreign));
        assert!(has_events(&tenant, &[("port/1", "of own")]));
        assert!(has_events(&tenant, &[("srv/server/1", "of other"), ("srv/action/2/r", "of admin")]));
    }

    #[test]
    fn message_keeps_the_newest_events_and_counts_the_rest() {
        let draft = |at| Draft {
            kind: "x".into(),
            subject: String::new(),
            at: world::Wall::from_micros(at),
            data: <_>::default(),
        };
        let mut notification = Notification::default();
        notification.add_events(&Audience::Operator, (0..500).map(draft).collect());
        assert_eq!(
            (notification.events.len(), notification.missed, &notification.events[0]["at_us"]),
            (EVENTS_MAX, 450, &json!(450))
        );
    }
}
