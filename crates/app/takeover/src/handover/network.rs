//! Fences, restores and deletes a project's resources in Neutron.
//!
//! The fence deletes nothing: it disables ports, routers and the project's own physical networks, and disassociates
//! floating IPs. Each change names the revision that was read, so a request that arrives late has no effect.

mod addresses;
mod deletion;
mod resource;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};

use super::HandoverError;
use crate::document::{Document, ItemKind};
use crate::json::{get_list, get_text};
use crate::neutron::{EXTERNAL_PORT, IS_NEEDED, IS_ON_OVERLAY, is_physical};
use crate::source::Source;
use resource::{Resource, raise_revision};

pub use addresses::{hand_over_range, reserve_addresses, return_addresses};
pub use deletion::{DELETE_ORDER, delete};

/// The time in which an agent must remove a disabled router.
const AGENT_WAIT_MAX: Duration = Duration::from_secs(60);

/// The attributes by which one resource is fenced.
struct Fence<'a> {
    resource: Resource<'a>,
    closed: Value,
    original: Value,
}

fn list_fences(document: &Document) -> Vec<Fence<'_>> {
    let Some(resource) = Resource::of(document) else { return Vec::new() };
    let body = &document.body;
    if document.kind == ItemKind::FloatingIp {
        // Port forwardings would return with new ids. They end with their router and their ports.
        let original = json!({ "port_id": body["port_id"], "fixed_ip_address": body["fixed_ip_address"] });
        return vec![Fence { resource, closed: json!({ "port_id": null }), original }];
    }
    // Each request adds to the downtime, and an overlay whose routers and NICs are disabled reaches nothing.
    if body[IS_ON_OVERLAY] == true && !get_text(body, "device_owner").starts_with("compute:") {
        return Vec::new();
    }
    let disable = |resource, body: &Value| Fence {
        resource,
        closed: json!({ "admin_state_up": false }),
        original: json!({ "admin_state_up": body["admin_state_up"] }),
    };
    // That stops its DHCP agents, whose addresses the cell may allocate.
    let is_vacated = document.kind == ItemKind::Network && is_physical(body) && body[IS_NEEDED] != true;
    if !is_vacated && !matches!(document.kind, ItemKind::Port | ItemKind::Router) {
        return Vec::new();
    }
    // In OVN the switch answers ARP for a gateway. The router comes last, since its agent then unbinds that port.
    let gateway = find_gateway(document).map(|port| disable(port, &body[EXTERNAL_PORT]));
    gateway.into_iter().chain([disable(resource, body)]).collect()
}

fn find_gateway(document: &Document) -> Option<Resource<'_>> {
    Resource::new(ItemKind::Port, document.body[EXTERNAL_PORT]["id"].as_str()?)
        .filter(|_| document.kind == ItemKind::Router)
}

/// The first of the `wanted` attributes in which `current` differs.
fn find_difference<'a>(current: &Value, wanted: &'a Value) -> Option<&'a str> {
    wanted.as_object()?.iter().find(|(name, value)| current[name.as_str()] != **value).map(|(name, _)| name.as_str())
}

impl Fence<'_> {
    fn close(&self, source: &Source) -> Result<(), HandoverError> {
        // Even a closed fence gets a new revision, which invalidates the pending request of an interrupted rollback.
        let needs_revision = Cell::new(find_difference(&self.original, &self.closed).is_some());
        let updated = self.resource.update(source, |current| {
            let is_due = needs_revision.take() || find_difference(current, &self.closed).is_some();
            Ok(is_due.then(|| raise_revision(current, self.closed.clone())))
        });
        updated.map(drop)
    }

    fn open(&self, source: &Source) -> Result<(), HandoverError> {
        let exists = self
            .resource
            .update(source, |current| Ok(find_difference(current, &self.original).map(|_| self.original.clone())))?;
        if exists { Ok(()) } else { Err(HandoverError::Missing { resource: self.resource.to_string() }) }
    }
}

/// Makes the source stop answering for the addresses of `original`.
pub fn fence(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if original.kind == ItemKind::AddressRange {
        return addresses::reserve(source, original);
    }
    for fence in list_fences(original) {
        fence.close(source)?;
    }
    await_agents(source, original)
}

/// Waits until the agents of a router report its gateway as down. OVN reports nothing of that kind.
fn await_agents(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some((router, gateway)) = Resource::of(original).zip(find_gateway(original)) else { return Ok(()) };
    let subject = format!("the agents of {router} to release its gateway (remove it from any agent whose host is off)");
    source.wait_until(&subject, AGENT_WAIT_MAX, || {
        if gateway.read(source)?.is_none_or(|port| port["status"] != "ACTIVE")
            || !source.has_extension("l3_agent_scheduler")?
        {
            return Ok(Some(()));
        }
        let listed = source.find(router.to_call().segment("l3-agents"))?.unwrap_or_default();
        Ok(get_list(&listed, "agents").iter().all(|agent| agent["agent_type"] != "L3 agent").then_some(()))
    })
}

/// Checks that the fence is still closed. A deleted resource answers for nothing.
pub fn verify(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if original.kind == ItemKind::AddressRange {
        return addresses::verify(source, original);
    }
    for Fence { resource, closed, .. } in list_fences(original) {
        if let Some(name) = resource.read(source)?.and_then(|current| find_difference(&current, &closed)) {
            return Err(HandoverError::Breached {
                resource: resource.to_string(),
                cause: format!("its {name} was set again"),
            });
        }
    }
    Ok(())
}

/// Checks that a rollback can return to the resource.
pub fn check(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(resource) = Resource::of(original) else { return Ok(()) };
    for resource in [resource].into_iter().chain(find_gateway(original)) {
        resource.read(source)?.ok_or_else(|| HandoverError::Missing { resource: resource.to_string() })?;
    }
    Ok(())
}

/// Gives the fenced attributes their original values.
pub fn restore(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let target = Resource::new(ItemKind::Port, get_text(&original.body, "port_id"))
        .filter(|_| original.kind == ItemKind::FloatingIp);
    // The port of an abandoned server no longer exists, and Neutron would have ended the association too.
    if let Some(port) = target
        && port.read(source)?.is_none()
    {
        return Ok(());
    }
    // The router comes first, so that it is restored even if its gateway was deleted.
    list_fences(original).iter().rev().try_for_each(|fence| fence.open(source))
}
