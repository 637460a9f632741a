//! The subscriber of a live stream, and the store changes that it may be notified of.
//!
//! Every stream examines every commit, so owners are read in place: no record of another project is decoded.

use auth::{ProjectId, UserId};
use identity::relevance::concerns;
use servers::Server;
use store::{Batch, Entry, Event, Key, Reader, Record, Table};
use volumes::VolumeRecord;

use crate::visitor::Visitor;

/// How to find the tenants that are notified of a record.
#[derive(Clone, Copy)]
enum Ownership {
    /// Projects may share it, so all are notified.
    Shared,
    /// Its table declares the field with its project or user. A deleted or transferred record has lost that owner, but its
    /// commit also changes the owner's quota counter or the claim of its name.
    InField,
    /// A part of its key is the id of its project or user.
    InKey,
    /// Its key ends with the id of a record in one of the tables with these prefixes.
    OfParent(&'static [&'static str]),
    /// Its value contains the ids of the projects that it concerns.
    InValue,
    /// It is derived from role assignments.
    ByRoles,
}

const OF_VOLUME: Ownership = Ownership::OfParent(&[VolumeRecord::TABLE]);

/// The tables, by name, that tenants are notified of in addition to those of servers.
const TABLES: [(&str, Ownership); 32] = [
    ("image", Ownership::Shared),
    ("flavor", Ownership::Shared),
    ("network", Ownership::Shared),
    ("subnet", Ownership::Shared),
    ("volume type", Ownership::Shared),
    ("default quota", Ownership::Shared),
    ("default network quota", Ownership::Shared),
    ("copy outside the site", Ownership::Shared),
    ("volume", Ownership::InField),
    ("port", Ownership::InField),
    ("router", Ownership::InField),
    ("security group", Ownership::InField),
    ("floating IP", Ownership::InField),
    ("load balancer", Ownership::InField),
    ("member list of a pool", Ownership::InField),
    ("application credential", Ownership::InField),
    ("secret", Ownership::InField),
    ("secret container", Ownership::InField),
    ("key pair", Ownership::InKey),
    ("quota", Ownership::InKey),
    ("network quota", Ownership::InKey),
    ("load balancer quota", Ownership::InKey),
    ("volume message", Ownership::InKey),
    ("attachment of a volume", OF_VOLUME),
    ("backup schedule", Ownership::OfParent(&[VolumeRecord::TABLE, Server::TABLE])),
    ("health of a load balancer", Ownership::OfParent(&["lb/balancer/"])),
    ("audit log entry", Ownership::InValue),
    ("recycle bin entry", Ownership::InValue),
    // A consumed entry has no value, so the run that restores it reports that change.
    ("undo", Ownership::InKey),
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

    /// Whether `entry` may be one of its records. A record contains its project's id as text.
    pub(crate) fn may_see_record(&self, entry: &Entry) -> bool {
        let Audience::Tenant { project, .. } = self else { return *self == Audience::Operator };
        let id = project.as_str().as_bytes();
        let starts_with_id = |rest: &[u8]| rest.first() == id.first() && rest.starts_with(id);
        entry.record().is_some_and(|value| (0..value.len()).any(|start| starts_with_id(&value[start..])))
    }

    /// Whether the table with this prefix has a record with this id that belongs to one of its projects.
    pub(crate) fn sees_record(&self, reader: &Reader<'_>, prefix: &str, id: &str) -> bool {
        let key = Key::from([prefix, id].concat());
        let owner = reader.entry(&key).and_then(|entry| owner_of(records::table_of(key.as_bytes())?, &key, entry));
        owner.is_some_and(|project| self.sees_project(project))
    }

    /// Whether a key in `batch` has the id of this tenant's project or user.
    pub(crate) fn has_key_in(&self, batch: &Batch) -> bool {
        batch.events.iter().any(|event| self.is_in_key(&event.key))
    }

    fn is_in_key(&self, key: &Key) -> bool {
        key.as_bytes().split(|byte| *byte == b'/').any(|part| self.has_id(part))
    }

    fn has_id(&self, id: &[u8]) -> bool {
        let Audience::Tenant { project, user } = self else { return false };
        id == project.as_str().as_bytes() || id == user.as_str().as_bytes()
    }

    /// Whether it is notified of a change in `table`. `has_key` is [`Audience::has_key_in`] the change's batch.
    pub(crate) fn sees_change(&self, reader: &Reader<'_>, table: &Table, event: &Event, has_key: bool) -> bool {
        let Audience::Tenant { project, user } = self else {
            return *self == Audience::Operator && table.prefix != Key::AUDIT_ENTRIES;
        };
        let Some((_, ownership)) = TABLES.iter().find(|(name, _)| *name == table.name) else { return false };
        let (key, entry) = (&event.key, event.entry.as_ref());
        match ownership {
            Ownership::Shared => true,
            Ownership::InField => {
                has_key || entry.and_then(|it| owner_of(table, key, it)).is_some_and(|id| self.has_id(id.as_bytes()))
            }
            Ownership::InKey => self.is_in_key(key),
            // If the parent is deleted too, that change is reported instead.
            Ownership::OfParent(prefixes) => {
                prefixes.iter().any(|prefix| self.sees_record(reader, prefix, store::list_index::id_in(key)))
            }
            Ownership::InValue => entry.is_some_and(|it| self.may_see_record(it)),
            Ownership::ByRoles => concerns(reader, key, user, project).unwrap_or(false),
        }
    }
}

fn owner_of<'a>(table: &Table, key: &'a Key, entry: &'a Entry) -> Option<&'a str> {
    table.limit.owner()?.find(&key.as_bytes()[table.prefix.len()..], entry.record()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_exist_and_declare_their_owners() {
        let has_owner = |table: &Table| table.limit.owner().is_some();
        for (name, ownership) in TABLES {
            let table = records::tables().find(|table| table.name == name).expect(name);
            assert!(!matches!(ownership, Ownership::InField) || has_owner(table), "{name}");
            if let Ownership::OfParent(prefixes) = ownership {
                assert!(prefixes.iter().all(|it| records::table_of(it.as_bytes()).is_some_and(has_owner)), "{name}");
            }
        }
    }
}
