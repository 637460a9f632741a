//! Reads Neutron. It lists the whole cloud even for one project, because any other may use that project's networks.

pub(crate) mod topology;

use std::collections::BTreeMap;

use serde_json::Value;

use super::balancer::Octavia;
use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::json::get_text;
use crate::neutron::{Collection, EXCLUSIVE, FORWARDINGS, SHARABLE, find_project};
use crate::options::Options;
use crate::source::{Call, Source, SourceError, parallel_map};

pub(super) fn read_shared(source: &Source, _options: &Options, inventory: &mut Inventory) -> Result<(), SourceError> {
    let all = read_sharable(source)?;
    inventory.extend(all.iter().filter(|document| document.project.is_none()).cloned());
    read_quotas(source, inventory)
}

pub(super) fn read_projects(
    source: &Source,
    options: &Options,
    projects: Projects<'_>,
    octavia: &Octavia,
    inventory: &mut Inventory,
) -> Result<(), SourceError> {
    // These come first, so that everything that they refer to is listed too.
    let mut exclusive = list_all(source, EXCLUSIVE)?;
    let mut all = read_sharable(source)?;
    read_forwardings(source, &mut exclusive)?;
    let amphora_ports = octavia.claim_ports(&mut exclusive);
    topology::add_exclusive(&mut all, exclusive, &options.leave);
    if uses_ovn(source)? {
        topology::mark_vacated(&mut all);
    }
    all.extend(amphora_ports);
    for document in all.iter() {
        match &document.project {
            Some(project) if projects.contains(project) => inventory.insert(document.clone()),
            // No cutover imports a port or a router without a project, but the plan names it.
            None if projects == Projects::All && EXCLUSIVE.iter().any(|it| it.kind == document.kind) => {
                inventory.insert(document.clone());
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

fn uses_ovn(source: &Source) -> Result<bool, SourceError> {
    let agents =
        if source.has_extension("agent")? { source.list(Call::network("agents"), "agents")? } else { Vec::new() };
    Ok(agents.iter().any(|agent| get_text(agent, "agent_type").starts_with("OVN")))
}

fn read_sharable(source: &Source) -> Result<Inventory, SourceError> {
    let documents = list_all(source, SHARABLE)?;
    let has_policies = source.has_extension("rbac-policies")?;
    let policies =
        if has_policies { source.list(Call::network("rbac-policies"), "rbac_policies")? } else { Vec::new() };
    Ok(topology::classify(documents, &policies, source.project_id()))
}

fn list_all(source: &Source, collections: &[Collection]) -> Result<Vec<Document>, SourceError> {
    let lists = parallel_map(collections, |collection| {
        if !collection.extension.is_empty() && !source.has_extension(collection.extension)? {
            return Ok(Vec::new());
        }
        let bodies = source.list(Call::network(collection.path), collection.plural)?;
        bodies.into_iter().map(|body| to_document(collection, body)).collect::<Result<Vec<Document>, SourceError>>()
    })?;
    Ok(lists.into_iter().flatten().collect())
}

fn to_document(collection: &Collection, body: Value) -> Result<Document, SourceError> {
    let id = body["id"].as_str().ok_or_else(|| SourceError::malformed(collection.path, "a resource has no id"))?;
    Ok(Document { kind: collection.kind, id: id.to_owned(), project: find_project(&body).map(str::to_owned), body })
}

/// A floating IP lists its port forwardings without their descriptions and ranges, and in Ussuri without their ids.
fn read_forwardings(source: &Source, documents: &mut [Document]) -> Result<(), SourceError> {
    if !source.has_extension("floating-ip-port-forwarding")? {
        return Ok(());
    }
    let may_forward = |ip: &Value| get_text(ip, "port_id").is_empty() && !get_text(ip, "router_id").is_empty();
    let floating_ips: Vec<&mut Document> =
        documents.iter_mut().filter(|it| it.kind == ItemKind::FloatingIp && may_forward(&it.body)).collect();
    let lists = parallel_map(&floating_ips, |ip| {
        match source.list(Call::network("floatingips").segment(&ip.id).segment("port_forwardings"), "port_forwardings")
        {
            // A project that is not frozen has deleted it meanwhile.
            Err(error) if error.status() == Some(404) => Ok(Vec::new()),
            listed => listed,
        }
    })?;
    for (ip, list) in floating_ips.into_iter().zip(lists) {
        ip.body[FORWARDINGS] = list.into();
    }
    Ok(())
}

/// Each project gets its effective limits, since the cell's defaults may differ from the source's.
fn read_quotas(source: &Source, inventory: &mut Inventory) -> Result<(), SourceError> {
    if !source.has_extension("quotas")? {
        return Ok(());
    }
    let defaults = source.get(Call::network("quotas").segment(source.project_id()).segment("default"))?;
    // This list has no pages.
    let listed = source.get(Call::network("quotas"))?;
    let overrides =
        listed["quotas"].as_array().ok_or_else(|| SourceError::malformed("quotas", "the list is missing"))?;
    let overrides: BTreeMap<&str, &Value> =
        overrides.iter().filter_map(|quota| Some((find_project(quota)?, quota))).collect();
    let describe = |project: &Document| {
        let limits = overrides.get(project.id.as_str()).copied().unwrap_or(&defaults["quota"]);
        let body = serde_json::json!({ "name": project.name(), "limits": limits, "defaults": defaults["quota"] });
        Document { kind: ItemKind::NetworkQuota, id: project.id.clone(), project: None, body }
    };
    let quotas: Vec<Document> = inventory.of_kind(ItemKind::Project).map(describe).collect();
    inventory.extend(quotas);
    inventory.insert(super::describe_defaults(source, "network", &defaults["quota"]));
    Ok(())
}
