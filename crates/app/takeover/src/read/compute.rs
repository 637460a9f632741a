//! Reads Nova: flavors, key pairs and quotas; and the server groups and servers of projects.

mod nic_order;
mod server;

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::json::as_list;
use crate::options::Options;
use crate::source::{Call, Service, Source, SourceError, parallel_map};

pub(super) fn read_shared(source: &Source, _options: &Options, inventory: &mut Inventory) -> Result<(), SourceError> {
    let flavors = source.list(Call::compute("flavors/detail").query("is_public", "None"), "flavors")?;
    let flavors = parallel_map(&flavors, |flavor| read_flavor(source, flavor))?;
    for body in as_list(&source.find(Call::compute("os-aggregates"))?.unwrap_or_default()["aggregates"]) {
        inventory.insert(Document {
            kind: ItemKind::Aggregate,
            id: require_text(body, "uuid")?,
            project: None,
            body: body.clone(),
        });
    }
    let projects: Vec<&Document> = inventory.of_kind(ItemKind::Project).collect();
    let quotas = parallel_map(&projects, |project| read_quota(source, &project.id))?;
    // Nova has no list of all key pairs. The users of a directory may appear only in assignments.
    let assigned =
        inventory.of_kind(ItemKind::Assignment).filter_map(|assignment| assignment.body["user"]["id"].as_str());
    let users: BTreeSet<&str> =
        inventory.of_kind(ItemKind::User).map(|user| user.id.as_str()).chain(assigned).collect();
    let key_pairs = parallel_map(&Vec::from_iter(users), |user| read_key_pairs(source, user))?;
    for mut document in flavors.into_iter().chain(quotas.into_iter().flatten()).chain(key_pairs.into_iter().flatten()) {
        document.body["mainstay:source"] = source.fingerprint().into();
        inventory.insert(document);
    }
    inventory.insert(super::describe_defaults(source, "compute", &read_default_quotas(source)?));
    Ok(())
}

/// Those of Nova and Cinder, whose names differ. A policy may hide them.
fn read_default_quotas(source: &Source) -> Result<Value, SourceError> {
    let mut limits = Map::new();
    for service in [Service::Compute, Service::Volume].into_iter().filter(|service| source.has_service(*service)) {
        match source.get(Call::new(service, "os-quota-class-sets/default")) {
            Err(error) if error.status().is_some() => {}
            response => limits.extend(response?["quota_class_set"].as_object().cloned().unwrap_or_default()),
        }
    }
    Ok(limits.into())
}

pub(super) fn read_projects(
    source: &Source,
    options: &Options,
    projects: Projects<'_>,
    inventory: &mut Inventory,
) -> Result<(), SourceError> {
    let groups = Call::compute("os-server-groups").query("all_projects", "True").by_offset();
    for body in source.list(groups, "server_groups")? {
        let project = require_text(&body, "project_id")?;
        if projects.contains(&project) {
            let id = require_text(&body, "id")?;
            inventory.insert(Document { kind: ItemKind::ServerGroup, id, project: Some(project), body });
        }
    }
    let servers = server::read(source, options, projects, inventory)?;
    inventory.extend(servers);
    Ok(())
}

fn read_flavor(source: &Source, flavor: &Value) -> Result<Document, SourceError> {
    let id = require_text(flavor, "id")?;
    let mut body = flavor.clone();
    if body["os-flavor-access:is_public"] == false {
        let access =
            source.find(Call::compute("flavors").segment(&id).segment("os-flavor-access"))?.unwrap_or_default();
        body["mainstay:access"] =
            as_list(&access["flavor_access"]).iter().map(|entry| entry["tenant_id"].clone()).collect();
    }
    Ok(Document { kind: ItemKind::Flavor, id, project: None, body })
}

fn read_quota(source: &Source, project: &str) -> Result<Option<Document>, SourceError> {
    let body = match source.get(Call::compute("os-quota-sets").segment(project)) {
        // Nova's response for a project that was deleted meanwhile.
        Err(error) if error.status() == Some(400) => return Ok(None),
        response => response?["quota_set"].clone(),
    };
    require_text(&body, "id")?;
    Ok(Some(Document { kind: ItemKind::ComputeQuota, id: project.to_owned(), project: None, body }))
}

fn read_key_pairs(source: &Source, user: &str) -> Result<Vec<Document>, SourceError> {
    let mut documents = Vec::new();
    for entry in source.list(Call::compute("os-keypairs").query("user_id", user), "keypairs")? {
        let name = require_text(&entry["keypair"], "name")?;
        // The list lacks the creation time. A name such as `key.json` cannot be shown, because Nova reads a format in it.
        let shown = source.find(Call::compute("os-keypairs").segment(&name).query("user_id", user))?;
        let mut body = shown.filter(|shown| shown["keypair"]["name"] == name).unwrap_or(entry)["keypair"].clone();
        body["user_id"] = user.into();
        documents.push(Document { kind: ItemKind::KeyPair, id: format!("{user}/{name}"), project: None, body });
    }
    Ok(documents)
}

fn require_text(object: &Value, name: &str) -> Result<String, SourceError> {
    let text = object[name].as_str().map(str::to_owned);
    text.ok_or_else(|| SourceError::malformed("a list of Nova", format!("an entry has no {name}")))
}
