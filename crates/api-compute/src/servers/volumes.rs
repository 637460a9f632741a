//! The volumes of a server. What is asked here is accepted at once and done by an operation on the volume, whose state the block
//! storage API shows.

use api::body::{OrBlank, OrNull, Text, Truth};
use api::{Asked, Body, Caller, Fault, Json, Microversion, One, Param, Parameters, Path, RequestCx};
use axum::extract::State;
use http::StatusCode;
use serde_json::{Value, json};
use servers::accept::NewAttachment;
use volumes::Attachment;

use crate::common::{self, Cloud, LIMIT};
use crate::fault;
use crate::kinds::{Anything, Tag};

api::body! {
    /// A volume that the server shall have.
    pub(crate) struct New in "volumeAttachment" {
        "volumeId" => volume: Text<1, 255>,
        /// Shown, and otherwise without effect: the guest's system chooses the name.
        "device" => device: OrBlank<Text<1, 255>>,
        /// By which the guest finds it.
        "tag" => tag: OrNull<Tag> = since(2, 49),
        /// Whether the volume is deleted with the server.
        "delete_on_termination" => goes_with_server: Option<Truth> = since(2, 79),
    }
}

api::body! {
    /// What changes about a volume that the server has.
    pub(crate) struct Changed in "volumeAttachment" {
        /// The same volume: it cannot be exchanged for another one.
        "volumeId" => volume: Text<1, 255>,
        /// Whether the volume is deleted with the server.
        "delete_on_termination" => goes_with_server: Option<Truth> = since(2, 85),
        /// Without effect.
        "id" => _id: Option<Anything> = since(2, 85),
        /// Without effect.
        "device" => _device: Option<Anything> = since(2, 85),
        /// Without effect.
        "serverId" => _server: Option<Anything> = since(2, 85),
        /// Without effect.
        "tag" => _tag: Option<Anything> = since(2, 85),
    }
}

/// What the list can be asked for.
pub(crate) struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[LIMIT, Param::new("offset", "How many to leave out at the beginning.")];
}

fn shown(attachment: &Attachment, version: Microversion) -> Value {
    let (volume, server) = (attachment.volume.to_string(), attachment.server.to_string());
    let mut out = json!({ "volumeId": volume, "serverId": server, "device": attachment.device });
    if version.at_least(2, 89) {
        out["attachment_id"] = json!(attachment.id.to_string());
        out["bdm_uuid"] = json!(attachment.id.to_string());
    } else {
        out["id"] = json!(volume);
    }
    if version.at_least(2, 70) {
        out["tag"] = json!(attachment.tag);
    }
    if version.at_least(2, 79) {
        out["delete_on_termination"] = json!(attachment.goes_with_server);
    }
    out
}

/// `GET /servers/{id}/os-volume_attachments`
pub(crate) async fn list(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Path(id): Path<String>,
    Asked { pairs, .. }: Asked<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let all = cloud.servers.attachments(&caller, &id).await.map_err(fault::accept)?;
    let (limit, offset) = common::window(&pairs, all.len())?;
    let shown: Vec<Value> =
        all.iter().skip(offset).take(limit).map(|attachment| shown(attachment, cx.microversion)).collect();
    Ok(Json(json!({ "volumeAttachments": shown })))
}

/// `GET /servers/{id}/os-volume_attachments/{volume}`
pub(crate) async fn show(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Path((id, volume)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let all = cloud.servers.attachments(&caller, &id).await.map_err(fault::accept)?;
    let found = all.iter().find(|attachment| attachment.volume.to_string() == volume.to_lowercase());
    let found = found.ok_or_else(|| missing(&id, &volume))?;
    Ok(Json(json!({ "volumeAttachment": shown(found, cx.microversion) })))
}

fn missing(id: &str, volume: &str) -> Fault {
    Fault::not_found(format!("volume_id not found: {volume} is not attached to the server {id}"))
}

/// `POST /servers/{id}/os-volume_attachments`
pub(crate) async fn attach(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Path(id): Path<String>,
    Body(new): Body<One<New>>,
) -> Result<Json<Value>, Fault> {
    common::member(&caller)?;
    let new = NewAttachment {
        volume: new.volume,
        device: new.device,
        tag: new.tag,
        goes_with_server: new.goes_with_server.unwrap_or_default(),
    };
    let (call, mut span) = cloud.open(&cx, "POST /servers/{id}/os-volume_attachments", Some(&id));
    let made = span.note(cloud.servers.attach(&call, &caller, &id, &new).await).map_err(fault::accept)?;
    Ok(Json(json!({ "volumeAttachment": shown(&made, cx.microversion) })))
}

/// `PUT /servers/{id}/os-volume_attachments/{volume}`
pub(crate) async fn update(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Path((id, volume)): Path<(String, String)>,
    Body(changed): Body<One<Changed>>,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    if changed.volume != volume {
        let had = cloud.servers.attachments(&caller, &id).await.map_err(fault::accept)?;
        if had.iter().all(|had| had.volume.to_string() != volume) {
            return Err(Fault::not_found(format!("Volume {volume:.64} could not be found.")));
        }
        return Err(fault::not_yet("exchange a server's volume for another one"));
    }
    let Some(goes) = changed.goes_with_server else { return Ok(StatusCode::ACCEPTED) };
    let (call, mut span) = cloud.open(&cx, "PUT /servers/{id}/os-volume_attachments/{volume}", Some(&id));
    let kept = cloud.servers.keep_volume(&call, &caller, &id, &volume, !goes).await;
    span.note(kept).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}

/// `DELETE /servers/{id}/os-volume_attachments/{volume}`
pub(crate) async fn detach(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Path((id, volume)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    let (call, mut span) = cloud.open(&cx, "DELETE /servers/{id}/os-volume_attachments/{volume}", Some(&id));
    span.note(cloud.servers.detach(&call, &caller, &id, &volume).await).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}
