//! Volume attachments of a server. Requests are accepted at once and run as an operation on the volume, whose state the
//! block storage API shows.

use api::body::{LenientBool, OrBlank, OrNull, Text};
use api::{Body, Caller, Fault, Json, Microversion, One, Param, Parameters, Path, QueryParams, ReplayInfo};
use http::StatusCode;
use serde_json::{Value, json};
use servers::NewAttachment;
use volumes::Attachment;

use crate::body_types::{Anything, Tag};
use crate::common::{self, Call, LIMIT};
use crate::{Compute, fault};

api::body! {
    /// A volume to attach.
    pub(crate) struct AttachRequest in "volumeAttachment" {
        "volumeId" => volume: Text<1, 255>,
        /// `/dev/sr0` or `/dev/cdrom` inserts the volume as a CD. Otherwise it is ignored, as with libvirt in Nova: the guest OS
        /// chooses the name. The response has the next free one.
        "device" => device: OrBlank<Text<1, 255>>,
        /// The device tag by which the guest identifies the volume.
        "tag" => tag: OrNull<Tag> = since(2, 49),
        /// Whether the volume is deleted with the server.
        "delete_on_termination" => delete_on_termination: Option<LenientBool> = since(2, 79),
    }
}

api::body! {
    /// An update to a volume attachment.
    pub(crate) struct AttachmentUpdate in "volumeAttachment" {
        /// Must be the attached volume: swapping is not supported.
        "volumeId" => volume: Text<1, 255>,
        /// Whether the volume is deleted with the server.
        "delete_on_termination" => delete_on_termination: Option<LenientBool> = since(2, 85),
        /// Has no effect.
        "id" => _id: Option<Anything> = since(2, 85),
        /// Has no effect.
        "device" => _device: Option<Anything> = since(2, 85),
        /// Has no effect.
        "serverId" => _server: Option<Anything> = since(2, 85),
        /// Has no effect.
        "tag" => _tag: Option<Anything> = since(2, 85),
    }
}

/// Query parameters of the attachment list.
pub(crate) struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[LIMIT, Param::new("offset", "The number of entries to skip.")];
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
        out["delete_on_termination"] = json!(attachment.delete_on_termination);
    }
    out
}

/// `GET /servers/{id}/os-volume_attachments`
pub(crate) async fn list(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let all = cloud.servers.attachments(&caller, &id).await.map_err(fault::accept)?;
    let (limit, offset) = common::window(&pairs, all.len())?;
    let shown: Vec<Value> =
        all.iter().skip(offset).take(limit).map(|attachment| shown(attachment, cx.microversion)).collect();
    Ok(Json(json!({ "volumeAttachments": shown })))
}

/// `GET /servers/{id}/os-volume_attachments/{volume}`
pub(crate) async fn show(
    Call { cloud, cx, caller }: Call,
    Path((id, volume)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let found = find(&cloud, &caller, &id, &volume).await?;
    Ok(Json(json!({ "volumeAttachment": shown(&found, cx.microversion) })))
}

async fn find(cloud: &Compute, caller: &Caller, id: &str, volume: &str) -> Result<Attachment, Fault> {
    let all = cloud.servers.attachments(caller, id).await.map_err(fault::accept)?;
    let found = all.into_iter().find(|attachment| attachment.volume.to_string().eq_ignore_ascii_case(volume));
    found.ok_or_else(|| {
        Fault::not_found(format!("volume_id not found: Instance {id} is not attached to volume {volume}"))
    })
}

/// `POST /servers/{id}/os-volume_attachments`
pub(crate) async fn attach(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(new): Body<One<AttachRequest>>,
) -> Result<Json<Value>, Fault> {
    super::failure::require_host(&cloud, &cx, &caller, &id, "attach_volume").await?;
    let new = NewAttachment {
        volume: new.volume,
        tag: new.tag,
        is_cdrom: new.device.as_deref().is_some_and(servers::is_cd_device),
        delete_on_termination: new.delete_on_termination.unwrap_or_default(),
    };
    let (call, mut span) = cloud.open(&cx, "POST /servers/{id}/os-volume_attachments", Some(&id));
    let attachment = span.note(cloud.servers.attach(&call, &caller, &id, &new).await).map_err(fault::accept)?;
    Ok(attach_response(&attachment, cx.microversion))
}

/// Nova never applied the change of 2.89 to this response, and Heat reads its `id`.
fn attach_response(attachment: &Attachment, version: Microversion) -> Json<Value> {
    Json(json!({ "volumeAttachment": shown(attachment, version.min(Microversion(2, 88))) }))
}

/// Replays `POST /servers/{id}/os-volume_attachments` for a repeated request.
pub(crate) async fn replay(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    replayed: ReplayInfo,
    Body(new): Body<One<AttachRequest>>,
) -> Result<Json<Value>, Fault> {
    // A request that names a backup has attached a new volume.
    let volume = replayed.ids().next().unwrap_or(&new.volume);
    Ok(attach_response(&find(&cloud, &caller, &id, volume).await?, cx.microversion))
}

/// `PUT /servers/{id}/os-volume_attachments/{volume}`
pub(crate) async fn update(
    Call { cloud, cx, caller }: Call,
    Path((id, volume)): Path<(String, String)>,
    Body(request): Body<One<AttachmentUpdate>>,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    let attached = cloud.servers.attachments(&caller, &id).await.map_err(fault::accept)?;
    if attached.iter().all(|attached| !attached.volume.to_string().eq_ignore_ascii_case(&volume)) {
        return Err(Fault::not_found(format!("Volume {volume:.64} could not be found.")));
    }
    if !request.volume.eq_ignore_ascii_case(&volume) {
        return Err(fault::not_yet("swap a server's volume for another one"));
    }
    let Some(delete_on_termination) = request.delete_on_termination else { return Ok(StatusCode::ACCEPTED) };
    let (call, mut span) = cloud.open(&cx, "PUT /servers/{id}/os-volume_attachments/{volume}", Some(&id));
    let result = cloud.servers.set_keep_on_termination(&call, &caller, &id, &volume, !delete_on_termination).await;
    span.note(result).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}

/// `DELETE /servers/{id}/os-volume_attachments/{volume}`
pub(crate) async fn detach(
    Call { cloud, cx, caller }: Call,
    Path((id, volume)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    let (call, mut span) = cloud.open(&cx, "DELETE /servers/{id}/os-volume_attachments/{volume}", Some(&id));
    span.note(cloud.servers.detach(&call, &caller, &id, &volume).await).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}
