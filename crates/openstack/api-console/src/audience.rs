//! The subscriber of a live stream, and the store changes that it may be notified of.

use auth::{ProjectId, UserId};
use identity::relevance::concerns;
use store::{Entry, Event, Reader, Table};
use volumes::VolumeRecord;

use crate::visitor::Visitor;

/// How to find the tenants that are notified of a record.
#[derive(Clone, Copy)]
enum Ownership {
    /// Projects may share it, so all are notified.
    Shared,
    /// Its event data names its project. A deleted record has none, so all are notified.
    InEventData,
    /// A part of its key is the id of its project or user.
    InKey,
    /// Its key is the id of a volume.
    OfVolume,
    /// It is derived from role assignments.
    ByRoles,
}

/// The tables, by name, that tenants are notified of in addition to those of servers.
const TABLES: [(&str, Ownership); 15] = [
    ("image", Ownership::Shared),
    ("flavor", Ownership::Shared),
    ("network", Ownership::Shared),
    ("subnet", Ownership::Shared),
    ("volume", Ownership::InEventData),
    ("router", Ownership::InEventData),
    ("security group", Ownership::InEventData),
    ("floating IP", Ownership::InEventData),
    ("key pair", Ownership::InKey),
    ("quota", Ownership::InKey),
    ("network quota", Ownership::InKey),
    ("attachment of a volume", Ownership::OfVolume),
    ("project", Ownership::ByRoles),
    ("role assignment", Ownership::ByRoles),
    ("membership", Ownership::ByRoles),
];

/// The subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    Operator,
    /// A user that may read everything in a project.
    Tenant {
        project: ProjectId,
        user: UserId,
    },
    /// Any other user; it receives no notifications.
    Unprivileged,
}

impl Audience {
    pub(crate) fn of(Visitor { caller, operator, .. }: &Visitor) -> Audience {
        match caller.project() {
            _ if operator.is_some() => Audience::Operator,
            Ok(project) if caller.may_see(project) && caller.access_rules.is_empty() => {
                Audience::Tenant { project: project.clone(), user: caller.user_id.clone() }
            }
            Ok(_) | Err(_) => Audience::Unprivileged,
        }
    }

    pub(crate) fn sees_project(&self, id: &str) -> bool {
        match self {
            Audience::Operator => true,
            Audience::Tenant { project, .. } => project.as_str() == id,
            Audience::Unprivileged => false,
        }
    }

    /// Whether it is notified of `event`, a change in `table`.
    pub(crate) fn sees_change(&self, reader: &Reader<'_>, table: &Table, Event { key, entry }: &Event) -> bool {
        let Audience::Tenant { project, user } = self else {
            return *self == Audience::Operator && table.prefix != store::Key::AUDIT_ENTRIES;
        };
        let Some((_, ownership)) = TABLES.iter().find(|(name, _)| *name == table.name) else { return false };
        let text = key.to_text();
        let id = &text[table.prefix.len()..];
        let is_own = |owner: String| owner == project.as_str();
        match ownership {
            Ownership::Shared => true,
            Ownership::InEventData => entry.as_ref().and_then(|it| project_in_event_data(table, it)).is_none_or(is_own),
            Ownership::InKey => id.split('/').any(|part| part == project.as_str() || part == user.as_str()),
            // If the volume is deleted too, that change is reported instead.
            Ownership::OfVolume => project_of_volume(reader, id).is_some_and(is_own),
            Ownership::ByRoles => concerns(reader, key, user, project).unwrap_or(false),
        }
    }
}

fn project_in_event_data(table: &Table, entry: &Entry) -> Option<String> {
    (table.data)(entry.record()?).into_iter().find(|(name, _)| *name == "project_id")?.1
}

fn project_of_volume(reader: &Reader<'_>, id: &str) -> Option<String> {
    Some(reader.get::<VolumeRecord>(&id).ok()??.0.project.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_exist_and_event_data_names_a_project() {
        for (name, ownership) in TABLES {
            let table = records::tables().find(|table| table.name == name).expect(name);
            assert!(
                !matches!(ownership, Ownership::InEventData) || (table.members)().contains(&"project_id"),
                "{name}"
            );
        }
    }
}
