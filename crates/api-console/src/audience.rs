//! Who listens to a stream, and which changes in the store are theirs to hear of.

use identity::concern::concerns;
use identity::{ProjectId, UserId};
use store::{Entry, Event, Reader, Table};
use volumes::Volume;

use crate::visitor::Visitor;

/// How the tenants who hear of a record are found.
#[derive(Clone, Copy)]
enum Whose {
    /// Projects may share it, so all hear.
    Anybodys,
    /// Its events name its project. Of a removed one that is not known any more, and all hear.
    InFacts,
    /// A part of its key is the id of its project or user.
    InKey,
    /// Its key is the id of a volume.
    OfVolume,
    /// It follows from roles.
    ByRoles,
}

/// The tables, by name, that tenants hear of besides those of servers.
const TABLES: [(&str, Whose); 15] = [
    ("image", Whose::Anybodys),
    ("flavor", Whose::Anybodys),
    ("network", Whose::Anybodys),
    ("subnet", Whose::Anybodys),
    ("volume", Whose::InFacts),
    ("router", Whose::InFacts),
    ("security group", Whose::InFacts),
    ("floating IP", Whose::InFacts),
    ("key pair", Whose::InKey),
    ("quota", Whose::InKey),
    ("network quota", Whose::InKey),
    ("attachment of a volume", Whose::OfVolume),
    ("project", Whose::ByRoles),
    ("role assignment", Whose::ByRoles),
    ("membership", Whose::ByRoles),
];

/// Who listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    Operator,
    /// Who may read everything in a project.
    Tenant {
        project: ProjectId,
        user: UserId,
    },
    /// Who may not even that.
    Stranger,
}

impl Audience {
    pub(crate) fn of(Visitor { caller, operator, .. }: &Visitor) -> Audience {
        match caller.project() {
            _ if operator.is_some() => Audience::Operator,
            Ok(project) if caller.may_see(project) && caller.access_rules.is_empty() => {
                Audience::Tenant { project: project.clone(), user: caller.user_id.clone() }
            }
            Ok(_) | Err(_) => Audience::Stranger,
        }
    }

    pub(crate) fn hears_of_project(&self, id: &str) -> bool {
        match self {
            Audience::Operator => true,
            Audience::Tenant { project, .. } => project.as_str() == id,
            Audience::Stranger => false,
        }
    }

    /// Whether it is told that `table` has changed, when `event` is that change.
    pub(crate) fn hears_of(&self, reader: &Reader<'_>, table: &Table, Event { key, entry }: &Event) -> bool {
        let Audience::Tenant { project, user } = self else { return *self == Audience::Operator };
        let Some((_, whose)) = TABLES.iter().find(|(name, _)| *name == table.name) else { return false };
        let text = key.to_text();
        let id = &text[table.prefix.len()..];
        let is_own = |owner: String| owner == project.as_str();
        match whose {
            Whose::Anybodys => true,
            Whose::InFacts => entry.as_ref().and_then(|it| project_in_facts(table, it)).is_none_or(is_own),
            Whose::InKey => id.split('/').any(|part| part == project.as_str() || part == user.as_str()),
            // If the volume is gone too, that is told.
            Whose::OfVolume => project_of_volume(reader, id).is_some_and(is_own),
            Whose::ByRoles => concerns(reader, key, user, project).unwrap_or(false),
        }
    }
}

fn project_in_facts(table: &Table, entry: &Entry) -> Option<String> {
    (table.data)(entry.record()?).into_iter().find(|(name, _)| *name == "project_id")?.1
}

fn project_of_volume(reader: &Reader<'_>, id: &str) -> Option<String> {
    Some(reader.get::<Volume>(&id).ok()??.0.project.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_exist_and_those_found_by_facts_name_a_project() {
        for (name, whose) in TABLES {
            let table = records::tables().find(|table| table.name == name).expect(name);
            assert!(!matches!(whose, Whose::InFacts) || (table.members)().contains(&"project_id"), "{name}");
        }
    }
}
