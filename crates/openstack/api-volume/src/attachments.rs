//! Attachments, which only the compute API changes.

use std::sync::Arc;

use api::paging::{PAGE_ENTRIES_MAX, next_url};
use api::time::iso_micro;
use api::{Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Routes, Support};
use http::Uri;
use serde_json::{Value, json};
use store::{DecodeError, Reader};
use volumes::attachment::{BY_ID, BY_SERVER};
use volumes::list::position_of;
use volumes::{Attachment, Phase, VolumeRecord};

use crate::BlockStorage;
use crate::common::{Call, Id, ScopedCaller, check_known_params, flag, last, since};
use crate::query::{PAGE, number};

/// The microversion that added attachments.
const SINCE: u16 = 27;

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    Routes::new(Dialect::Cinder)
        .get(&format!("{at}/attachments"), list)
        .get(&format!("{at}/attachments/detail"), list)
        .get(&format!("{at}/attachments/{{id}}"), show)
        .delete(&format!("{at}/attachments/{{id}}"), delete)
        .is(Support::Refused)
}

/// The query parameters of the attachment list, which begins with the newest volume.
pub(crate) struct AttachmentListParameters;

impl Parameters for AttachmentListParameters {
    const ALL: &'static [Param] = &[
        Param::new("all_tenants", "Attachments of all projects. Ignored unless the caller is an administrator."),
        Param::new("project_id", "The project, with `all_tenants`."),
        Param::new("volume_id", "The volume."),
        Param::new("instance_id", "The server."),
        Param::new("status", "The status."),
        Param::new("attach_status", "The same."),
        PAGE[0],
        PAGE[1],
        PAGE[2],
    ];
}

fn status(attachment: &Attachment) -> &'static str {
    match attachment.phase {
        Phase::Attaching => "attaching",
        Phase::Attached => "attached",
        Phase::Detaching => "detaching",
    }
}

fn shown((attachment, volume): &(Attachment, VolumeRecord), is_detailed: bool) -> Value {
    let mut out = json!({
        "id": attachment.id.to_string(),
        "volume_id": attachment.volume.to_string(),
        "instance": attachment.server.to_string(),
        "status": status(attachment),
    });
    if is_detailed {
        out["attached_at"] = json!(iso_micro(attachment.since));
        out["detached_at"] = Value::Null;
        out["attach_mode"] = json!(if volume.is_read_only() { "ro" } else { "rw" });
        // No client connects to a volume itself.
        out["connection_info"] = json!({});
    }
    out
}

/// The attachment with its volume, if the caller may see that.
fn with_volume(
    reader: &Reader<'_>,
    caller: &ScopedCaller,
    attachment: Attachment,
) -> Result<Option<(Attachment, VolumeRecord)>, Fault> {
    let volume = volumes::visible(reader, caller, &attachment.volume.to_string())?;
    Ok(volume.map(|(volume, _)| (attachment, volume)))
}

/// The attachment with this id and its volume, if the caller may see that.
fn find(reader: &Reader<'_>, caller: &ScopedCaller, id: &str) -> Result<(Attachment, VolumeRecord), Fault> {
    let found = reader.by::<Attachment>(BY_ID, &id.to_ascii_lowercase()).next().transpose()?;
    found.map_or(Ok(None), |(attachment, _)| with_volume(reader, caller, attachment))?.ok_or_else(|| missing(id))
}

/// The attachments of a server, in the order of the list.
fn of_server(reader: &Reader<'_>, server: &str) -> Result<Vec<Attachment>, DecodeError> {
    let mut all = Vec::new();
    for found in reader.by::<Attachment>(BY_SERVER, server) {
        let (attachment, _) = found?;
        let volume = reader.get::<VolumeRecord>(&attachment.volume)?;
        all.push((volume.map(|(volume, _)| position_of(&volume)), attachment));
    }
    all.sort_by(|one, other| other.0.cmp(&one.0));
    Ok(all.into_iter().map(|(_, attachment)| attachment).collect())
}

/// The page that a query requests, and whether more attachments follow.
fn page(
    reader: &Reader<'_>,
    caller: &ScopedCaller,
    pairs: &[(String, String)],
) -> Result<(Vec<(Attachment, VolumeRecord)>, bool), Fault> {
    let id = |name| last(pairs, name).map(str::to_ascii_lowercase);
    let (volume, server, own) = (id("volume_id"), id("instance_id"), caller.project()?.as_str());
    let project = if flag(pairs, "all_tenants")? && caller.is_admin() { last(pairs, "project_id") } else { Some(own) };
    let marker = last(pairs, "marker").filter(|marker| !marker.is_empty());
    let from = marker.map(|marker| find(reader, caller, marker)).transpose()?.map(|(_, volume)| position_of(&volume));
    let candidates: Box<dyn Iterator<Item = Result<Attachment, DecodeError>> + '_> = match (&volume, &server) {
        (Some(volume), _) => Box::new(reader.get_by_text::<Attachment>(volume)?.into_iter().map(|(it, _)| Ok(it))),
        (None, Some(server)) => Box::new(of_server(reader, server)?.into_iter().map(Ok)),
        (None, None) => {
            let Ok(scope) = project.map(str::parse::<auth::ProjectId>).transpose() else {
                return Ok((Vec::new(), false));
            };
            Box::new(volumes::list::attachments(reader, scope.as_ref(), from.as_deref()))
        }
    };
    let (mut offset, limit) = (number(pairs, "offset", 0)?, number(pairs, "limit", PAGE_ENTRIES_MAX)?);
    let is_in_scope = |(_, volume): &(Attachment, VolumeRecord)| {
        project.is_none_or(|project| project == volume.project.as_str())
            && from.as_ref().is_none_or(|from| position_of(volume) < *from)
    };
    let mut found = Vec::new();
    for attachment in candidates {
        let attachment = attachment?;
        let is_match = server.as_ref().is_none_or(|server| *server == attachment.server.to_string())
            && ["status", "attach_status"]
                .iter()
                .all(|name| last(pairs, name).is_none_or(|it| it == status(&attachment)));
        let visible = if is_match { with_volume(reader, caller, attachment)? } else { None };
        match visible.filter(is_in_scope) {
            Some(_) if offset > 0 => offset -= 1,
            Some(_) if found.len() == limit.min(PAGE_ENTRIES_MAX) => return Ok((found, true)),
            entry => found.extend(entry),
        }
    }
    Ok((found, false))
}

fn missing(id: &str) -> Fault {
    Fault::not_found(format!("Volume attachment {id:.64} could not be found."))
}

/// `GET /attachments` and `GET /attachments/detail`
async fn list(
    Call { cloud, cx, caller }: Call,
    uri: Uri,
    QueryParams { pairs, .. }: QueryParams<AttachmentListParameters>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, SINCE)?;
    check_known_params::<AttachmentListParameters>(&pairs, cx.microversion)?;
    let (page, has_more) = cloud.volumes.read(|reader| page(reader, &caller, &pairs)).await??;
    let is_detailed = uri.path().ends_with("/detail");
    let mut out = json!({ "attachments": page.iter().map(|entry| shown(entry, is_detailed)).collect::<Vec<_>>() });
    if let Some((attachment, _)) = page.last().filter(|_| has_more) {
        let pairs: Vec<_> = pairs.iter().filter(|(name, _)| name != "offset").cloned().collect();
        let href = next_url(&format!("{}{}", cx.platform.public_url, uri.path()), &pairs, &attachment.id.to_string());
        out["attachments_links"] = json!([{ "rel": "next", "href": href }]);
    }
    Ok(Json(out))
}

/// `GET /attachments/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    since(cx.microversion, SINCE)?;
    let found = cloud.volumes.read(|reader| find(reader, &caller, &id)).await??;
    Ok(Json(json!({ "attachment": shown(&found, true) })))
}

/// `DELETE /attachments/{id}`: every attachment is a server's, and Cinder too leaves those to the compute API.
async fn delete(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<(), Fault> {
    since(cx.microversion, SINCE)?;
    let (attachment, _) = cloud.volumes.read(|reader| find(reader, &caller, &id)).await??;
    Err(Fault::conflict(format!(
        "Volume {} is attached to server {}. Use `openstack server remove volume`.",
        attachment.volume, attachment.server
    )))
}
