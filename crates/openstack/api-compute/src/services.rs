//! Compute services, under Nova's names: one `nova-compute` per node, and one service per coordinator and scheduler.
//! Each is up while its process is alive.

use std::sync::Arc;

use api::body::{LenientBool, OrNull, Text};
use api::{
    Body, Caller, Dialect, Fault, Json, Microversion, Param, Parameters, Path, QueryParams, RequestCx, Routes, Support,
};
use names::{Listing, Status};
use pki::Role;
use placement::Node;
use serde_json::{Value, json};
use world::ids::uuid::Uuid;

use crate::body_types::{Choice, OneOf};
use crate::common::{self, Call, number_of};
use crate::presence::{presence, updated_at};
use crate::{Compute, fault};

const BINARY: &str = "nova-compute";

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-services", list)
        .put("/os-services/{what}", update)
        .delete("/os-services/{what}", delete)
        .is(Support::Refused)
}

/// The id of a node's `nova-compute`.
pub(crate) fn service_id(node: &Node, version: Microversion) -> Value {
    if version.at_least(2, 53) { json!(node.id.to_string()) } else { json!(number_of(&node.id)) }
}

/// Whether new servers are placed on a node.
pub(crate) fn status_word(node: &Node) -> &'static str {
    if node.exclusion().is_none() { "enabled" } else { "disabled" }
}

/// The operator's reason, or else the error of the node's self-check, with Nova's prefix for automatic disabling.
pub(crate) fn disabled_reason(node: &Node) -> Option<String> {
    let failure = || node.health().self_check_failure.map(|error| format!("AUTO: cannot start guests: {error}"));
    node.disabled.clone().filter(|reason| !reason.is_empty()).or_else(failure)
}

fn shown(cloud: &Compute, node: &Node, status: Option<&Status>, version: Microversion) -> Value {
    let mut out = json!({
        "id": service_id(node, version),
        "binary": BINARY,
        "host": node.name,
        "zone": node.zone,
        "status": status_word(node),
        "state": if status == Some(&Status::Alive) { "up" } else { "down" },
        "updated_at": updated_at(cloud, status),
        "disabled_reason": disabled_reason(node),
    });
    if version.at_least(2, 11) {
        out["forced_down"] = Value::Bool(false);
    }
    out
}

/// Nova's binary names for these roles.
const CENTRAL: [(Role, &str); 2] = [(Role::Coordinator, "nova-conductor"), (Role::Scheduler, "nova-scheduler")];

/// The zone of control plane processes.
pub(crate) const INTERNAL_ZONE: &str = "internal";

/// The cell's control plane processes, with their Nova binary names.
pub(crate) fn central_processes(cloud: &Compute) -> Vec<(Arc<Listing>, &'static str)> {
    let of = |(role, binary): &(Role, &'static str)| {
        let binary = *binary;
        cloud.directory.of(*role).into_iter().map(move |listing| (listing, binary))
    };
    CENTRAL.iter().flat_map(of).collect()
}

/// The control plane processes, rendered as services.
fn central(cloud: &Compute, version: Microversion) -> Vec<Value> {
    let show = |(listing, binary): (Arc<Listing>, &str)| {
        let id = central_id(binary, &listing.identity.name);
        let mut out = json!({
            "id": if version.at_least(2, 53) { json!(id.to_string()) } else { json!(number_of(&id)) },
            "binary": binary,
            "host": listing.identity.name,
            "zone": INTERNAL_ZONE,
            "status": "enabled",
            "state": if listing.status == Status::Alive { "up" } else { "down" },
            "updated_at": updated_at(cloud, Some(&listing.status)),
            "disabled_reason": null,
        });
        if version.at_least(2, 11) {
            out["forced_down"] = Value::Bool(false);
        }
        out
    };
    central_processes(cloud).into_iter().map(show).collect()
}

/// An id derived from the names, so that every process returns the same one.
fn central_id(binary: &str, host: &str) -> Uuid {
    let hash = |seed: u64| {
        let bytes = binary.bytes().chain(*b"/").chain(host.bytes());
        bytes.fold(seed, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    };
    let bits = u128::from(hash(0xcbf2_9ce4_8422_2325)) << 64 | u128::from(hash(0x8422_2325_cbf2_9ce4));
    world::ids::uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
}

/// All nodes, or the one with this name.
async fn hosts(cloud: &Compute, name: Option<&str>) -> Result<Vec<Node>, Fault> {
    let found = cloud.view.read(|reader| match name {
        Some(name) => reader.get::<Node>(name).map(|found| found.map(|(node, _)| node).into_iter().collect()),
        None => reader.all::<Node>().map(|found| found.map(|(node, _)| node)).collect::<Result<Vec<_>, _>>(),
    });
    Ok(found.await??)
}

/// Query parameters of the service list. Since 2.75 any other is rejected.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("host", "The name of a host."),
        Param::new("binary", "`nova-compute`, `nova-conductor` or `nova-scheduler`."),
    ];
}

/// `GET /os-services`
async fn list(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-services:list")?;
    common::check_known_params::<ListParameters>(&pairs, cx.microversion, 75)?;
    let (host, binary) = (common::last(&pairs, "host"), common::last(&pairs, "binary"));
    let found = if binary.is_none_or(|binary| binary == BINARY) { hosts(&cloud, host).await? } else { Vec::new() };
    let presence = presence(&cloud);
    let mut all: Vec<_> =
        found.iter().map(|node| shown(&cloud, node, presence.get(&node.name), cx.microversion)).collect();
    let mut others = central(&cloud, cx.microversion);
    others.retain(|one| {
        host.is_none_or(|host| one["host"] == host) && binary.is_none_or(|binary| one["binary"] == binary)
    });
    all.extend(others);
    Ok(Json(json!({ "services": all })))
}

/// Whether new servers may be placed on a host.
#[derive(Clone, Copy, Debug)]
enum ServiceStatus {
    Enabled,
    Disabled,
}

impl Choice for ServiceStatus {
    const WORDS: &'static str = "^(enabled|disabled)$";
    fn of(word: &str) -> Option<ServiceStatus> {
        match word {
            "enabled" => Some(ServiceStatus::Enabled),
            "disabled" => Some(ServiceStatus::Disabled),
            _ => None,
        }
    }
}

api::body! {
    /// A service update. Since 2.53 the path names the service; before, the path names the action and the body names
    /// the service.
    struct ServiceUpdate {
        "status" => placing: Option<OneOf<ServiceStatus>> = since(2, 53),
        "disabled_reason" => reason: OrNull<Text<1, 255>>,
        /// Must be false.
        "forced_down" => forced_down: Option<LenientBool> = since(2, 11),
        /// Required.
        "host" => host: Option<Text<1, 255>> = until(2, 53),
        /// Required; must be `nova-compute`.
        "binary" => binary: Option<Text<1, 255>> = until(2, 53),
    }
}

/// `PUT /os-services/{id}` since 2.53; before that `PUT /os-services/{verb}`.
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(id_or_verb): Path<String>,
    Body(request): Body<ServiceUpdate>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-services:update")?;
    if cx.microversion.at_least(2, 53) {
        by_id(&cloud, &cx, &id_or_verb, request).await
    } else {
        by_verb(&cloud, &cx, &id_or_verb, request).await
    }
}

async fn by_id(cloud: &Compute, cx: &RequestCx, id: &str, request: ServiceUpdate) -> Result<Json<Value>, Fault> {
    let found = cloud.view.read(|reader| nodes::by_id(reader, id)).await??;
    let node = found.ok_or_else(|| Fault::not_found(format!("Service {id} could not be found.")))?;
    if request.forced_down == Some(true) {
        return Err(fault::not_yet("force a service down"));
    }
    let disabled = match (request.placing, request.reason) {
        (Some(ServiceStatus::Disabled), reason) => Some(reason.unwrap_or_default()),
        (Some(ServiceStatus::Enabled), None) => None,
        (Some(ServiceStatus::Enabled), Some(_)) => {
            return Err(Fault::bad_request("Specifying disabled_reason when status is enabled is not allowed."));
        }
        // No service is ever forced down.
        (None, None) if request.forced_down.is_some() => {
            let status = presence(cloud).remove(&node.name);
            return Ok(Json(json!({ "service": shown(cloud, &node, status.as_ref(), cx.microversion) })));
        }
        (None, _) => {
            return Err(Fault::bad_request(
                "No updates were requested. Fields 'status' or 'forced_down' should be specified.",
            ));
        }
    };
    let node = set(cloud, cx, &node.name, disabled.as_deref()).await?;
    let status = presence(cloud).remove(&node.name);
    Ok(Json(json!({ "service": shown(cloud, &node, status.as_ref(), cx.microversion) })))
}

async fn by_verb(cloud: &Compute, cx: &RequestCx, verb: &str, request: ServiceUpdate) -> Result<Json<Value>, Fault> {
    let missing = |name: &str| Fault::bad_request(format!("'{name}' is a required property"));
    let is_force = verb == "force-down" && cx.microversion.at_least(2, 11);
    let disabled = match verb {
        "enable" => None,
        "disable" => Some(String::new()),
        "disable-log-reason" => Some(request.reason.ok_or_else(|| missing("disabled_reason"))?),
        _ if is_force => None,
        _ => return Err(Fault::not_found("Unknown action")),
    };
    let host = request.host.ok_or_else(|| missing("host"))?;
    let binary = request.binary.ok_or_else(|| missing("binary"))?;
    if request.forced_down == Some(true) {
        return Err(fault::not_yet("force a service down"));
    }
    if binary != BINARY {
        return Err(Fault::not_found(format!("Could not find binary {binary} on host {host}.")));
    }
    if is_force {
        request.forced_down.ok_or_else(|| missing("forced_down"))?;
        let found = cloud.view.read(|reader| reader.get::<Node>(&host)).await??;
        found.ok_or_else(|| Fault::not_found(format!("Could not find binary {binary} on host {host}.")))?;
        return Ok(Json(json!({ "service": { "host": host, "binary": BINARY, "forced_down": false } })));
    }
    let node = set(cloud, cx, &host, disabled.as_deref()).await?;
    let mut out = json!({
        "host": node.name, "binary": BINARY, "status": status_word(&node),
    });
    if let Some(reason) = disabled_reason(&node) {
        out["disabled_reason"] = json!(reason);
    }
    Ok(Json(json!({ "service": out })))
}

async fn set(cloud: &Compute, cx: &RequestCx, name: &str, disabled: Option<&str>) -> Result<Node, Fault> {
    let (call, mut span) = cloud.open(cx, "PUT /os-services", Some(name));
    span.note(cloud.hosts.disable(&call, name, disabled).await).map_err(fault::host)
}

/// `DELETE /os-services/{id}`
async fn delete(caller: Caller) -> Result<(), Fault> {
    common::admin(&caller, "os_compute_api:os-services:delete")?;
    Err(fault::not_yet("delete a compute service"))
}
