//! Compares who has which roles on a project in the source and in the cell, with groups, inheritance and implied roles.

use std::collections::{BTreeMap, BTreeSet};

use importer::Presence;
use serde_json::{Value, json};

use crate::cell::Cell;
use crate::document::{Document, Inventory, ItemKind};
use crate::json::get_text;
use crate::manifest::Manifest;
use crate::options::Options;
use crate::plan::PlanError;
use crate::source::{Call, Source, SourceError, parallel_map};
use crate::translate::identity::IS_SERVICE_USER;

/// The value of `--leave` that accepts the differences.
pub(crate) const CONSENT: &str = "logins";

/// A user whose access to a project differs.
pub(crate) struct Difference {
    pub(crate) project: String,
    pub(crate) text: String,
}

/// The differences for those `projects` that the cell has. `shared` has the source's users and roles.
pub(crate) fn compare(
    source: &Source,
    cell: &dyn Cell,
    shared: &Inventory,
    projects: &[String],
) -> Result<Vec<Difference>, PlanError> {
    let documents: Inventory =
        parallel_map(projects, |project| read_holders(source, shared, project))?.into_iter().collect();
    let options = Options::default();
    let manifest = Manifest::without_review(&documents, &options);
    let mut differences = Vec::new();
    for (entry, presence) in manifest.check(cell)? {
        if let Presence::Changed(texts) = presence {
            differences.extend(texts.into_iter().map(|text| Difference { project: entry.key.id.clone(), text }));
        }
    }
    Ok(differences)
}

fn list_assignments(source: &Source, shared: &Inventory, project: &str) -> Result<Vec<Value>, SourceError> {
    let call = Call::identity("role_assignments").query("effective", true).query("scope.project.id", project);
    match source.list(call.clone(), "role_assignments") {
        // Keystone cannot expand a directory's group that contains another. It can find the groups of each user.
        Err(error) if error.status() == Some(404) => {
            let users: Vec<&Document> = shared.of_kind(ItemKind::User).collect();
            let lists =
                parallel_map(&users, |user| source.list(call.clone().query("user.id", &user.id), "role_assignments"))?;
            Ok(lists.concat())
        }
        listed => listed,
    }
}

fn read_holders(source: &Source, shared: &Inventory, project: &str) -> Result<Document, SourceError> {
    let mut roles: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for assignment in list_assignments(source, shared, project)? {
        let role = shared.get(ItemKind::Role, get_text(&assignment["role"], "id"));
        // A domain's own role counts only through those that it implies.
        if let Some(role) = role.filter(|role| role.body["domain_id"].is_null())
            && assignment["scope"]["project"]["id"] == project
        {
            roles.entry(get_text(&assignment["user"], "id").to_owned()).or_default().insert(role.name());
        }
    }
    let mut users = json!({});
    for (id, roles) in roles {
        // The assignments of a user outlast its entry in a directory.
        let Some(user) = shared.get(ItemKind::User, &id) else { continue };
        let domain = shared.get(ItemKind::Domain, get_text(&user.body, "domain_id"));
        let is_enabled = [Some(user), domain].iter().flatten().all(|it| it.body["enabled"] != false);
        if is_enabled && user.body[IS_SERVICE_USER] != true {
            users[id] = json!({ "name": user.name(), "roles": roles });
        }
    }
    let body = json!({ "project": project, "users": users });
    Ok(Document { kind: ItemKind::RoleHolders, id: project.to_owned(), project: None, body })
}
