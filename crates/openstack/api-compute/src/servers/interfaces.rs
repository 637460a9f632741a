//! Attaching and detaching the NICs of an existing server.
//!
//! Clients expect a NIC to be present once the attach call returns. So the response waits for the node, up to a
//! timeout: a slower attach continues, and the list shows its state.

use std::time::Duration;

use api::body::{List, OrNull};
use api::{Body, Caller, Fault, Json, One, Path, RequestCx};
use http::StatusCode;
use networks::{NetworkId, Port, PortId, PortRequest};
use serde_json::{Value, json};
use servers::{AcceptError, Action, NewNic, VmState, is_attaching};
use store::{Reader, Record};

use super::failure;
use super::records::{gather, with_server};
use super::render::{Depth, Renderer};
use crate::body_types::{Id, Ip, Tag};
use crate::common::{self, Call};
use crate::{Compute, fault};

/// How long the response waits for the NIC to be attached.
const ATTACH_WAIT_MAX: Duration = Duration::from_secs(25);

api::body! {
    /// A NIC to attach, by port or by network. With neither, the project's only network is used.
    pub(crate) struct AttachRequest in "interfaceAttachment" {
        "port_id" => port: OrNull<Id<PortId>>,
        "net_id" => network: OrNull<Id<NetworkId>>,
        /// One address on the named network.
        "fixed_ips" => fixed_ips: Option<List<FixedIpRequest>>,
        /// The device tag by which the guest identifies the NIC.
        "tag" => tag: OrNull<Tag> = since(2, 49),
    }
}

api::body! {
    /// A fixed IP for the NIC.
    pub(crate) struct FixedIpRequest {
        "ip_address" => address: Ip,
    }
}

/// Validates the request.
fn requested_nic(new: AttachRequest) -> Result<NewNic, Fault> {
    let mut fixed = new.fixed_ips.unwrap_or_default().into_iter();
    let fixed_ip = fixed.next().map(|fixed| fixed.address);
    let port = match (new.port, new.network) {
        _ if fixed.next().is_some() => return Err(Fault::bad_request("fixed_ips: only one address can be given.")),
        (Some(_), Some(_)) => return Err(Fault::bad_request("Must not input both network_id and port_id")),
        (_, None) if fixed_ip.is_some() => {
            return Err(Fault::bad_request("Must input network_id when request IP address"));
        }
        (Some(port), None) => Some(PortRequest::Port(port)),
        (None, Some(network)) => Some(PortRequest::Network { network, fixed_ip }),
        (None, None) => None,
    };
    Ok(NewNic { port, tag: new.tag })
}

fn shown(reader: &Reader<'_>, port: &Port, tag: Option<&str>, active: bool, cx: &RequestCx) -> Value {
    let fixed = |fixed: &networks::FixedIp| json!({ "subnet_id": fixed.subnet.to_string(), "ip_address": fixed.address.to_string() });
    let state = match active {
        _ if is_attaching(reader, port.id) => "BUILD",
        true => "ACTIVE",
        false => "DOWN",
    };
    let mut out = json!({
        "port_state": state,
        "fixed_ips": port.shown_ips().iter().map(fixed).collect::<Vec<_>>(),
        "port_id": port.id.to_string(),
        "net_id": port.network.to_string(),
        "mac_addr": port.mac.to_string(),
    });
    if cx.microversion.at_least(2, 70) {
        out["tag"] = json!(tag);
    }
    out
}

async fn all(cloud: &Compute, cx: &RequestCx, caller: &Caller, id: &str) -> Result<Vec<Value>, Fault> {
    let mut around = Renderer::new(cx, caller, Depth::Update);
    let server = gather(cloud, caller, &mut around, id).await?;
    let is_unreachable = server.server.node.as_deref().is_some_and(|node| failure::is_unreachable(cloud, node));
    let active = matches!(server.server.state.kind(), VmState::Active | VmState::Paused) && !is_unreachable;
    let ports: Vec<&Port> = server.ports().collect();
    let shown = cloud.view.read(|reader| {
        let one = |(at, port): (usize, &&Port)| shown(reader, port, server.server.tag_of(at, port), active, cx);
        ports.iter().enumerate().map(one).collect()
    });
    Ok(shown.await?)
}

async fn one(cloud: &Compute, cx: &RequestCx, caller: &Caller, id: &str, port: &str) -> Result<Json<Value>, Fault> {
    let mut all = all(cloud, cx, caller, id).await?.into_iter();
    let found = all.find(|one| one["port_id"].as_str().is_some_and(|id| id.eq_ignore_ascii_case(port)));
    let found = found.ok_or_else(|| Fault::not_found(format!("Port {port} is not attached to instance {id}")))?;
    Ok(Json(json!({ "interfaceAttachment": found })))
}

/// `GET /servers/{id}/os-interface`
pub(crate) async fn list(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    Ok(Json(json!({ "interfaceAttachments": all(&cloud, &cx, &caller, &id).await? })))
}

/// `GET /servers/{id}/os-interface/{port}`
pub(crate) async fn show(
    Call { cloud, cx, caller }: Call,
    Path((id, port)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    one(&cloud, &cx, &caller, &id, &port).await
}

/// `POST /servers/{id}/os-interface`
pub(crate) async fn attach(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(new): Body<One<AttachRequest>>,
) -> Result<Json<Value>, Fault> {
    common::member(&caller)?;
    let nic = requested_nic(new)?;
    failure::require_host(&cloud, &cx, &caller, &id, "attach_interface").await?;
    let (call, mut span) = cloud.open(&cx, "POST /servers/{id}/os-interface", Some(&id));
    let port = span.note(cloud.servers.attach_port(&call, &caller, &id, &nic).await).map_err(attach_fault)?;
    cx.release_slot();
    let attached = async {
        loop {
            let (attaching, at) = cloud.view.read(|reader| (is_attaching(reader, port), reader.revision())).await?;
            if !attaching {
                return Ok::<_, Fault>(());
            }
            cloud.view.advanced(at).await;
        }
    };
    if let Ok(result) = cloud.world.timeout(ATTACH_WAIT_MAX, attached).await {
        result?;
    }
    match one(&cloud, &cx, &caller, &id, &port.to_string()).await {
        Ok(shown) => Ok(shown),
        Err(_) => Err(Fault::conflict(failure_reason(&cloud, &cx, &caller, &id).await?)),
    }
}

/// The reason why this request's NIC was not attached.
async fn failure_reason(cloud: &Compute, cx: &RequestCx, caller: &Caller, id: &str) -> Result<String, Fault> {
    let reason = with_server(cloud, caller, id, |reader, server| {
        let key = Action::key_for(server.id, &cx.request_id.to_string());
        let action = reader.entry(&key).map(Action::decode_entry).transpose()?;
        Ok(action.and_then(|(action, _)| action.message))
    });
    let reason = reason.await?.map(|reason| failure::reason_for(caller, &reason, &cx.request_id.to_string()));
    let reason = reason.unwrap_or_else(|| "it was detached again".to_owned());
    Ok(format!("Failed to attach network adapter device to {id}: {reason}"))
}

/// Maps a missing network resource to 404, and an address that is in use to 409.
fn attach_fault(error: AcceptError) -> Fault {
    if matches!(error, AcceptError::Network(networks::NetError::NotFound { .. })) {
        return Fault::not_found(error.to_string());
    }
    if matches!(error, AcceptError::Network(networks::NetError::AddressInUse(_))) {
        return Fault::conflict(error.to_string());
    }
    // Unlike a server's creation, an attach reports these as invalid requests.
    if matches!(error, AcceptError::Network(networks::NetError::AmbiguousNetwork | networks::NetError::NoAddress(_))) {
        return Fault::bad_request(fault::accept(error).message.clone());
    }
    fault::accept(error)
}

/// Replays `POST /servers/{id}/os-interface`: returns the requested NIC, or the newest on the same network.
pub(crate) async fn replay(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(new): Body<One<AttachRequest>>,
) -> Result<Json<Value>, Fault> {
    let is_match = |one: &Value| match (new.port, new.network) {
        (Some(port), _) => one["port_id"] == port.to_string(),
        (None, Some(network)) => one["net_id"] == network.to_string(),
        (None, None) => true,
    };
    let all = all(&cloud, &cx, &caller, &id).await?;
    let found = all.into_iter().rev().find(is_match);
    let found = found.ok_or_else(|| Fault::not_found("The network interface is not attached any more."))?;
    Ok(Json(json!({ "interfaceAttachment": found })))
}

/// `DELETE /servers/{id}/os-interface/{port}`
pub(crate) async fn detach(
    Call { cloud, cx, caller }: Call,
    Path((id, port)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    let (call, mut span) = cloud.open(&cx, "DELETE /servers/{id}/os-interface/{port}", Some(&id));
    span.note(cloud.servers.detach_port(&call, &caller, &id, &port).await).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}
