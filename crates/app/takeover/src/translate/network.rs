//! Translates Neutron's resources into the records that the cell is to have.

mod attributes;
mod layer2;
mod policies;
mod port;
mod routing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use importer::network::{AddressItem, Item, ResourceItem};
use networks::import::Blueprint;
use networks::quota::{Quota, Resource};
use serde_json::Value;

use crate::document::{Document, Inventory, ItemKind, Key};
use crate::findings::Findings;
use crate::json::{get_list, get_text};
use crate::members::{Members, Refusal};
use crate::neutron::{EXTERNAL_PORT, INTERFACES, IS_OF_AMPHORA, LINKS, STAYS, stays};
use crate::options::Options;
use attributes::{Translation, read_pools};

pub(super) fn translate(
    document: &Document,
    options: &Options,
    findings: &mut Findings,
) -> Result<Vec<importer::Item>, Refusal> {
    if let Some(reason) = document.body[STAYS].as_str() {
        findings.leave(document, reason);
        return Ok(Vec::new());
    }
    if document.body[IS_OF_AMPHORA] == true {
        findings.leave(document, "it belongs to an amphora, and is deleted with that by the commit");
        return Ok(Vec::new());
    }
    for (other, reason) in document.body[LINKS].as_object().into_iter().flatten() {
        findings.link(document, other, reason.as_str().unwrap_or_default());
    }
    let members = Members::new(&document.body);
    let mut translation = Translation { document, findings };
    let items = if document.kind == ItemKind::NetworkQuota {
        vec![Item::Quota(read_quota(&members, &mut translation)?)]
    } else if document.kind == ItemKind::AddressRange {
        vec![Item::Addresses(AddressItem {
            id: document.id.clone(),
            subnet: members.parse("subnet_id")?,
            owner: members.parse("project_id")?,
            ranges: read_pools(&members, "ranges")?,
            is_in_use: document.project.is_some(),
        })]
    } else {
        let blueprint = read_blueprint(&members, options, &mut translation)?;
        translation.leave_unread(&members);
        split(blueprint, &members, &mut translation)?
    };
    Ok(items.into_iter().map(Into::into).collect())
}

#[expect(clippy::wildcard_enum_match_arm, reason = "most kinds belong to other services")]
fn read_blueprint(
    members: &Members<'_>,
    options: &Options,
    translation: &mut Translation<'_>,
) -> Result<Blueprint, Refusal> {
    match translation.document.kind {
        ItemKind::AddressScope => layer2::read_scope(members, translation).map(Blueprint::AddressScope),
        ItemKind::SubnetPool => layer2::read_pool(members, translation).map(Blueprint::SubnetPool),
        ItemKind::Network => layer2::read_network(members, options, translation).map(Blueprint::Network),
        ItemKind::Subnet => layer2::read_subnet(members, translation).map(Blueprint::Subnet),
        ItemKind::QosPolicy => policies::read_qos_policy(members, translation).map(Blueprint::QosPolicy),
        ItemKind::AddressGroup => policies::read_address_group(members, translation).map(Blueprint::AddressGroup),
        ItemKind::SecurityGroup => policies::read_security_group(members, translation).map(Blueprint::SecurityGroup),
        ItemKind::Port => port::read_port(members, translation).map(Blueprint::Port),
        ItemKind::Trunk => port::read_trunk(members, translation),
        ItemKind::Router => routing::read_router(members, translation),
        ItemKind::FloatingIp => routing::read_floating_ip(members, translation).map(Blueprint::FloatingIp),
        _ => Err(Refusal::new("it is imported only as a part of another resource")),
    }
}

/// The item of the record, and that of its rules or routes.
fn split(blueprint: Blueprint, members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Vec<Item>, Refusal> {
    let interfaces = members.list(INTERFACES)?.iter().filter_map(Value::as_str).map(|id| Key::new(ItemKind::Port, id));
    let is_shared = translation.document.project.is_none();
    let describe =
        |blueprint, prerequisites| ResourceItem { blueprint, policies: Vec::new(), is_shared, prerequisites };
    let mut part = None;
    let mut prerequisites = Vec::new();
    if let Blueprint::SecurityGroup(group) = &blueprint {
        part = Some(describe(Blueprint::Rules(group.clone()), Vec::new()));
    } else if let Blueprint::Router { router, .. } = &blueprint {
        part = (!router.routes.is_empty()).then(|| describe(Blueprint::Routes(router.clone()), interfaces.collect()));
    } else if let Blueprint::FloatingIp(_) = &blueprint {
        let fixed_ips = get_list(members.get(EXTERNAL_PORT), "fixed_ips");
        prerequisites.extend(
            fixed_ips.iter().map(|fixed| Key::new(ItemKind::Subnet, get_text(fixed, "subnet_id"))).chain(interfaces),
        );
    }
    let policies = policies::read_rbac_policies(members, &blueprint, translation)?;
    let whole = ResourceItem { policies, ..describe(blueprint, prerequisites) };
    Ok([whole].into_iter().chain(part).map(|item| Item::Resource(Box::new(item))).collect())
}

fn read_quota(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Quota, Refusal> {
    let given = Members::new(members.get("limits"));
    given.ignore(&["project_id", "tenant_id"]);
    let mut limits = BTreeMap::new();
    for resource in Resource::ALL {
        // A negative limit means none.
        limits.extend(given.number::<i64>(resource.name())?.map(|limit| (resource, u64::try_from(limit).ok())));
    }
    // The defaults of other resources are the source's configuration, and not the project's.
    for name in given.list_unread().into_iter().filter(|name| *given.get(name) != members.get("defaults")[*name]) {
        translation.leave(format_args!("its limit of {name} is not imported"));
    }
    Ok(Quota { project: translation.document.id.parse().map_err(Refusal::new)?, limits })
}

/// Refuses the bound ports of servers that are not cut over with them, since the fence would disconnect those.
pub(super) fn review(inventory: &Inventory, _options: &Options, findings: &mut Findings) {
    for port in inventory.of_kind(ItemKind::Port).filter(|port| !stays(port) && port.body[IS_OF_AMPHORA] != true) {
        let server = get_text(&port.body, "device_id");
        let is_nic = get_text(&port.body, "device_owner").starts_with("compute:") && port.body["status"] == "ACTIVE";
        if is_nic && !server.is_empty() && inventory.get(ItemKind::Server, server).is_none() {
            findings.refuse(
                port,
                format_args!(
                    "its device {server} is not among the imported servers. Detach the port, or leave it behind"
                ),
            );
        }
    }
}

/// Whether Nova has created a port for the server, and would delete it with that. No API shows it, and the guess errs
/// towards retaining the port.
pub fn is_created_by_nova(port: &Document, server: &Document) -> bool {
    let is_plain = port.name().is_empty()
        && get_text(&port.body, "description").is_empty()
        && get_list(&port.body, "tags").is_empty();
    // Both are in UTC, and in a form of ISO 8601 that sorts as text.
    is_plain && get_text(&port.body, "created_at") >= get_text(&server.body, "created")
}
