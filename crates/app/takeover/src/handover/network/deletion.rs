//! Deletes the imported resources in Neutron. One that a resource of the source still uses stays there, fenced.

use serde_json::{Value, json};

use super::resource::Resource;
use crate::document::{Document, ItemKind};
use crate::handover::HandoverError;
use crate::json::{get_list, get_text};
use crate::neutron::{FORWARDINGS, INTERFACES, IS_NEEDED, is_physical};
use crate::source::Source;

/// The order of the deletions, which follow those of the servers.
pub const DELETE_ORDER: &[ItemKind] = &[
    ItemKind::FloatingIp,
    ItemKind::Trunk,
    ItemKind::Router,
    ItemKind::Port,
    ItemKind::Subnet,
    ItemKind::Network,
    ItemKind::SecurityGroup,
    ItemKind::AddressGroup,
    ItemKind::SubnetPool,
    ItemKind::AddressScope,
    ItemKind::QosPolicy,
];

/// Deletes an imported resource, unless the source still needs it.
pub fn delete(source: &Source, original: &Document) -> Result<(), HandoverError> {
    // Neutron would give the VLAN of a deleted network to another project, whose guests would then reach those here.
    let is_retained = original.body[IS_NEEDED] == true || is_physical(&original.body);
    let Some(resource) = Resource::of(original).filter(|_| !is_retained) else { return Ok(()) };
    match delete_with_parts(source, resource, original) {
        Err(HandoverError::Source(error)) if is_in_use(original.kind, error.status()) => {
            Err(HandoverError::Retained { resource: resource.to_string(), cause: error.to_string() })
        }
        other => other,
    }
}

fn is_in_use(kind: ItemKind, status: Option<u16>) -> bool {
    // Neutron reports a pool that has subnets as a bad request.
    status == Some(409) || (kind == ItemKind::SubnetPool && status == Some(400))
}

fn delete_with_parts(source: &Source, resource: Resource<'_>, original: &Document) -> Result<(), HandoverError> {
    let Some(current) = resource.read(source)? else { return Ok(()) };
    let device = get_text(&current, "device_id");
    // Neutron would unplug another server, or delete subnets that were not imported.
    let has_new_device = !device.is_empty() && device != get_text(&original.body, "device_id");
    if has_new_device || !get_list(&current, "subnets").is_empty() {
        return Ok(());
    }
    for forwarding in get_list(&original.body, FORWARDINGS) {
        source.delete(resource.to_call().segment("port_forwardings").segment(get_text(forwarding, "id")))?;
    }
    if original.kind == ItemKind::Router {
        remove_interfaces(source, resource, get_list(&original.body, INTERFACES))?;
    } else if original.kind == ItemKind::Trunk {
        // A disabled trunk cannot be deleted. Its state has no effect on traffic.
        resource.update(source, |trunk| {
            Ok((trunk["admin_state_up"] == false).then(|| json!({ "admin_state_up": true })))
        })?;
    }
    source.delete(resource.to_call())?;
    Ok(())
}

fn remove_interfaces(source: &Source, router: Resource<'_>, ports: &[Value]) -> Result<(), HandoverError> {
    router.update(source, |current| Ok((!get_list(current, "routes").is_empty()).then(|| json!({ "routes": [] }))))?;
    for port in ports {
        match source.put(router.to_call().segment("remove_router_interface"), &json!({ "port_id": port })) {
            Err(error) if error.status() != Some(404) => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}
