//! Attachments, which only the compute API changes.

use std::sync::Arc;

use api::paging::{PAGE_ENTRIES_MAX, next_url};
use api::time::iso_micro;
use api::{Dialect, Fault, Json, Param, Parameters, Path, QueryParams, RequestCx, Routes};
use axum::extract::State;
use http::Uri;
use serde_json::{Value, json};
use store::Reader;
use volumes::attachment::{BY_ID, BY_SERVER};
use volumes::{Attachment, Phase, VolumeRecord};

use crate::BlockStorage;
use crate::collection::VolumeCollection;
use crate::common::{Cloud, Id, ScopedCaller, check_known_params, flag, last, since};
use crate::query::{PAGE, Query, number};

/// The microversion that added attachments.
const SINCE: u16 = 27;

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    Routes::new(Dialect::Cinder)
        .get(&format!("{at}/attachments"), list)
        .get(&format!("{at}/attachments/detail"), list)
        .get(&format!("{at}/attachments/{{id}}"), show)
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

/// The attachments that match a query, without paging.
fn matching(
    reader: &Reader<'_>,
    cx: &RequestCx,
    caller: &ScopedCaller,
    pairs: &[(String, String)],
) -> Result<Vec<(Attachment, VolumeRecord)>, Fault> {
    let id = |name| last(pairs, name).map(str::to_ascii_lowercase);
    let (volume, server) = (id("volume_id"), id("instance_id"));
    let candidates: Vec<Attachment> = match (&volume, &server) {
        (Some(volume), _) => reader.get::<Attachment>(volume)?.map(|(it, _)| it).into_iter().collect(),
        (None, Some(server)) => {
            reader.by::<Attachment>(BY_SERVER, server).map(|found| found.map(|(it, _)| it)).collect::<Result<_, _>>()?
        }
        (None, None) => {
            let is_scope = |(name, _): &&(String, String)| name == "all_tenants" || name == "project_id";
            let scope: Vec<_> = pairs.iter().filter(is_scope).cloned().collect();
            let all = Query::parse::<VolumeCollection>(caller, &scope, cx.microversion)?.all(reader)?;
            all.into_iter().filter_map(|info| info.attachment).collect()
        }
    };
    let own = caller.project()?.as_str();
    let project = if flag(pairs, "all_tenants")? && caller.is_admin() { last(pairs, "project_id") } else { Some(own) };
    let mut found = Vec::new();
    for attachment in candidates {
        let is_match = server.as_ref().is_none_or(|server| *server == attachment.server.to_string())
            && ["status", "attach_status"]
                .iter()
                .all(|name| last(pairs, name).is_none_or(|it| it == status(&attachment)));
        let visible = if is_match { with_volume(reader, caller, attachment)? } else { None };
        found.extend(visible.filter(|(_, volume)| project.is_none_or(|project| project == volume.project.as_str())));
    }
    found.sort_by_cached_key(|(_, volume)| std::cmp::Reverse(volumes::list::position_of(volume)));
    Ok(found)
}

fn missing(id: &str) -> Fault {
    Fault::not_found(format!("Volume attachment {id:.64} could not be found."))
}

/// `GET /attachments` and `GET /attachments/detail`
async fn list(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: ScopedCaller,
    uri: Uri,
    QueryParams { pairs, .. }: QueryParams<AttachmentListParameters>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, SINCE)?;
    check_known_params::<AttachmentListParameters>(&pairs, cx.microversion)?;
    let all = cloud.volumes.read(|reader| matching(reader, &cx, &caller, &pairs)).await??;
    let first = match last(&pairs, "marker").filter(|marker| !marker.is_empty()) {
        Some(marker) => all.iter().position(|(it, _)| it.id.to_string() == marker).ok_or_else(|| missing(marker))? + 1,
        None => 0,
    };
    let rest = all.get(first.saturating_add(number(&pairs, "offset", 0)?)..).unwrap_or_default();
    let page = &rest[..rest.len().min(number(&pairs, "limit", PAGE_ENTRIES_MAX)?).min(PAGE_ENTRIES_MAX)];
    let is_detailed = uri.path().ends_with("/detail");
    let mut out = json!({ "attachments": page.iter().map(|entry| shown(entry, is_detailed)).collect::<Vec<_>>() });
    if let Some((attachment, _)) = page.last().filter(|_| page.len() < rest.len()) {
        let pairs: Vec<_> = pairs.iter().filter(|(name, _)| name != "offset").cloned().collect();
        let href = next_url(&format!("{}{}", cx.platform.public_url, uri.path()), &pairs, &attachment.id.to_string());
        out["attachments_links"] = json!([{ "rel": "next", "href": href }]);
    }
    Ok(Json(out))
}

/// `GET /attachments/{id}`
async fn show(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: ScopedCaller,
    Path(Id { id }): Path<Id>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, SINCE)?;
    let term = id.to_ascii_lowercase();
    let found = cloud.volumes.read(|reader| {
        let found = reader.by::<Attachment>(BY_ID, &term).next().transpose()?;
        found.map_or(Ok(None), |(attachment, _)| with_volume(reader, &caller, attachment))
    });
    Ok(Json(json!({ "attachment": shown(&found.await??.ok_or_else(|| missing(&id))?, true) })))
}
