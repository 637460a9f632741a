//! Disables, restores and deletes load balancers in Octavia.
//!
//! An amphora is fenced with its ports. Only the provider `ovn` needs more: its switches forward to the members by themselves.

use std::time::Duration;

use serde_json::{Value, json};

use super::HandoverError;
use crate::document::{Document, ItemKind};
use crate::json::get_text;
use crate::read::balancer::locate;
use crate::source::{Source, SourceError};

/// A deletion waits for Nova to delete the amphorae.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(900);
/// A failed change leaves the load balancer in error, so further requests would be sent until the timeout.
const REQUESTS_MAX: u32 = 3;

fn needs_fence(original: &Document) -> bool {
    original.kind == ItemKind::LoadBalancer
        && original.body["provider"] == "ovn"
        && original.body["admin_state_up"] == true
}

/// Makes the source stop forwarding the traffic to its VIP.
pub fn fence(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if needs_fence(original) { set_state(source, original, false) } else { Ok(()) }
}

/// Reverses [`fence`].
pub fn restore(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if needs_fence(original) { set_state(source, original, true) } else { Ok(()) }
}

/// Checks that a rollback can return to a load balancer.
pub fn check(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if original.kind == ItemKind::LoadBalancer && read(source, original)?.is_none() {
        return Err(HandoverError::Missing { resource: original.key().to_string() });
    }
    Ok(())
}

/// Deletes a load balancer with all its objects.
pub fn delete(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if original.kind != ItemKind::LoadBalancer {
        return Ok(());
    }
    let call = locate("loadbalancers").segment(&original.id).query("cascade", true);
    converge(source, original, |_| false, || source.delete(call.clone()).map(drop))
}

fn set_state(source: &Source, original: &Document, is_up: bool) -> Result<(), HandoverError> {
    let change = json!({ "loadbalancer": { "admin_state_up": is_up } });
    let is_done = |current: &Value| current["admin_state_up"] == is_up && current["provisioning_status"] == "ACTIVE";
    converge(source, original, is_done, || source.put(locate("loadbalancers").segment(&original.id), &change).map(drop))
}

fn read(source: &Source, original: &Document) -> Result<Option<Value>, SourceError> {
    let found = source.find(locate("loadbalancers").segment(&original.id))?.map(|mut it| it["loadbalancer"].take());
    Ok(found.filter(|current| current["provisioning_status"] != "DELETED"))
}

/// Calls `send` whenever Octavia is idle, until the load balancer is done or deleted.
fn converge(
    source: &Source,
    original: &Document,
    is_done: impl Fn(&Value) -> bool,
    send: impl Fn() -> Result<(), SourceError>,
) -> Result<(), HandoverError> {
    let mut requests = 0;
    source.wait_until(&format!("Octavia to apply a change of {}", original.key()), CHANGE_TIMEOUT, || {
        let Some(current) = read(source, original)?.filter(|current| !is_done(current)) else { return Ok(Some(())) };
        let status = get_text(&current, "provisioning_status");
        if status.starts_with("PENDING") {
            return Ok(None);
        }
        if requests == REQUESTS_MAX {
            let cause = format!(
                "Octavia has not applied a change, and its status is {status}. The log of its worker has the cause"
            );
            return Err(HandoverError::Failed { resource: original.key().to_string(), cause });
        }
        requests += 1;
        match send() {
            // A first copy of this request may have begun the change.
            Err(error) if error.status() != Some(409) => Err(error.into()),
            Ok(()) | Err(_) => Ok(None),
        }
    })
}
