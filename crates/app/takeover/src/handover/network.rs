//! Fences, restores and deletes a project's resources in Neutron.
//!
//! The fence deletes nothing: it disables ports, routers and the project's own physical networks, and disassociates
//! floating IPs. With OVN, ports on networks of both clouds also lose their addresses. Each change names the revision that was read, so a request that arrives late has no effect.

mod addresses;
mod deletion;
mod resource;
#[cfg(test)]
mod tests;
mod vacancy;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::HandoverError;
use crate::document::{Document, Inventory, ItemKind};
use crate::json::{get_list, get_text};
use crate::neutron::{EXTERNAL_PORT, IS_NEEDED, IS_OF_AMPHORA, IS_ON_OVERLAY, is_physical};
use crate::source::Source;
use resource::{Resource, find_difference, raise_revision};
use vacancy::Vacancy;

pub use addresses::{hand_over_range, reserve_addresses, return_addresses};
pub use deletion::{DELETE_ORDER, delete};

/// The time in which an agent must apply a change.
const AGENT_WAIT_MAX: Duration = Duration::from_secs(120);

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
    let mut fence = disable(resource, body);
    if is_filtered_by_flows(body) {
        fence.remove_port_security(body);
    }
    gateway.into_iter().chain([fence]).collect()
}

/// Whether the firewall of an Open vSwitch agent filters this port of a physical network. Its flows outlast the server, and
/// divert the frames that other servers of that host send to the port's MAC address.
fn is_filtered_by_flows(port: &Value) -> bool {
    let has_flows = port["binding:vif_details"]["ovs_hybrid_plug"] == false && port["port_security_enabled"] == true;
    has_flows && port[IS_ON_OVERLAY] != true
}

fn find_gateway(document: &Document) -> Option<Resource<'_>> {
    Resource::new(ItemKind::Port, document.body[EXTERNAL_PORT]["id"].as_str()?)
        .filter(|_| document.kind == ItemKind::Router)
}

impl Fence<'_> {
    /// Makes the agent delete the flows of `port`. One request changes all attributes, so the port is never enabled without them.
    fn remove_port_security(&mut self, port: &Value) {
        self.closed["port_security_enabled"] = false.into();
        self.original["port_security_enabled"] = true.into();
        for name in
            ["security_groups", "allowed_address_pairs"].into_iter().filter(|name| !get_list(port, name).is_empty())
        {
            self.closed[name] = json!([]);
            self.original[name] = port[name].clone();
        }
    }

    /// Whether it changes anything: the resource may have been disabled already.
    fn is_effective(&self) -> bool {
        find_difference(&self.original, &self.closed).is_some()
    }

    /// Sets `wanted` unless the resource has it. Returns whether the resource exists.
    fn ensure(&self, source: &Source, wanted: &Value) -> Result<bool, HandoverError> {
        self.resource.update(source, |current| {
            Ok(find_difference(current, wanted).map(|_| raise_revision(current, wanted.clone())))
        })
    }

    fn close(&self, source: &Source) -> Result<(), HandoverError> {
        if !self.is_effective() {
            return self.ensure(source, &self.closed).map(drop);
        }
        // Even a closed fence gets a new revision, which invalidates the pending request of an interrupted rollback.
        self.resource.write(source, |_| self.closed.clone()).map(drop)
    }

    /// Returns whether the resource exists.
    fn open(&self, source: &Source) -> Result<bool, HandoverError> {
        if !self.is_effective() {
            return self.ensure(source, &self.original);
        }
        // A failed request may have closed it only in the data plane, which nothing but a real change repairs.
        self.ensure(source, &self.closed)?;
        self.resource.write(source, |_| self.original.clone())
    }

    /// Sends its attributes with their present values.
    fn rehearse(&self, source: &Source) -> Result<(), HandoverError> {
        let names = || self.original.as_object().into_iter().flat_map(Map::keys);
        self.resource
            .write(source, |current| names().map(|name| (name.clone(), current[name].clone())).collect())
            .map(drop)
    }
}

/// Sends one request of each kind that fences `originals`, and changes no value. A source that refuses one then fails before the
/// downtime.
pub fn rehearse(source: &Source, originals: &Inventory) -> Result<(), HandoverError> {
    let mut rehearsed = BTreeSet::new();
    for original in originals.iter() {
        let fences: Vec<Fence<'_>> = list_fences(original).into_iter().filter(Fence::is_effective).collect();
        if rehearsed.insert((original.kind, fences.len())) {
            fences.iter().try_for_each(|fence| fence.rehearse(source))?;
        }
    }
    originals.iter().find_map(Vacancy::of).map_or(Ok(()), |vacancy| vacancy.rehearse(source))
}

/// Makes the source stop answering for the addresses of `original`.
pub fn fence(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if original.kind == ItemKind::AddressRange {
        return addresses::reserve(source, original);
    }
    for fence in list_fences(original) {
        fence.close(source)?;
    }
    Vacancy::of(original).map_or(Ok(()), |vacancy| vacancy.vacate(source))?;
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
        let Some(current) = resource.read(source)? else { continue };
        let has_addresses = Vacancy::of(original).is_some_and(|vacancy| !vacancy.is_vacant(&current));
        if let Some(name) = find_difference(&current, &closed).or(has_addresses.then_some("address")) {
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
    // Octavia replaces amphorae by itself.
    let Some(resource) = Resource::of(original).filter(|_| original.body[IS_OF_AMPHORA] != true) else { return Ok(()) };
    for resource in [resource].into_iter().chain(find_gateway(original)) {
        resource.read(source)?.ok_or_else(|| HandoverError::Missing { resource: resource.to_string() })?;
    }
    Ok(())
}

/// Whether a rollback omits `original` because it, or its port, was deleted with a server or an amphora.
fn is_obsolete(source: &Source, original: &Document) -> Result<bool, HandoverError> {
    let port = match original.kind == ItemKind::FloatingIp {
        true => Resource::new(ItemKind::Port, get_text(&original.body, "port_id")),
        false => Resource::of(original).filter(|_| original.body[IS_OF_AMPHORA] == true),
    };
    Ok(port.map(|port| port.read(source)).transpose()?.is_some_and(|found| found.is_none()))
}

/// Gives the fenced attributes their original values. It interrupts the traffic of a resource that has them already.
pub fn restore(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if is_obsolete(source, original)? {
        return Ok(());
    }
    Vacancy::of(original).map_or(Ok(()), |vacancy| vacancy.restore(source))?;
    // The router comes first, so that it is restored even if its gateway was deleted.
    for fence in list_fences(original).iter().rev() {
        if !fence.open(source)? {
            return Err(HandoverError::Missing { resource: fence.resource.to_string() });
        }
    }
    Ok(())
}

/// Checks that a restored resource has its original attributes, and waits until it is active if it was. Call it when the servers run.
pub fn confirm(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if is_obsolete(source, original)? {
        return Ok(());
    }
    for Fence { resource, original: wanted, .. } in list_fences(original) {
        let before =
            Some(&original.body[EXTERNAL_PORT]).filter(|port| port["id"] == resource.id()).unwrap_or(&original.body);
        let subject = format!("{resource} to be active again (--abandon {} ends that wait)", original.id);
        source.wait_until(&subject, AGENT_WAIT_MAX, || {
            let Some(current) = resource.read(source)? else { return Ok(Some(())) };
            let has_addresses = Vacancy::of(original).is_none_or(|vacancy| vacancy.is_restored(&current));
            if let Some(name) = find_difference(&current, &wanted).or((!has_addresses).then_some("address")) {
                let cause = format!("its {name} is not the original one. Repeat the rollback");
                return Err(HandoverError::Breached { resource: resource.to_string(), cause });
            }
            // The port of a deleted server stays down.
            let is_expected = before["status"] == "ACTIVE" && current["device_id"] == before["device_id"];
            Ok((!is_expected || current["status"] == "ACTIVE").then_some(()))
        })?;
    }
    Ok(())
}
