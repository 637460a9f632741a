//! Volume transfers: one project creates a transfer, and another accepts it with the auth key.

use std::sync::Arc;

use api::body::{LenientBool, OrNull, Text};
use api::time::iso_micro;
use api::{Body, Dialect, Fault, Json, One, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::StatusCode;
use serde_json::{Value, json};
use store::{DecodeError, Reader, Record};
use volumes::{ResourceKind, Transfer, VolumeRecord};

use crate::common::{Call, Id, ScopedCaller, check_known_params, flag};
use crate::fields::Label;
use crate::{BlockStorage, fault};

/// The path since microversion 3.55.
const NEW: &str = "volume-transfers";
/// The path in all microversions.
const OLD: &str = "os-volume-transfer";

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let below = |prefix: &str| {
        let path = |rest: &str| format!("{at}/{prefix}{rest}");
        let accept = path("/{id}/accept");
        Routes::new(Dialect::Cinder)
            .get(&path(""), brief)
            .post(&path(""), create, Repeat::creates(Transfer::TABLE, StatusCode::ACCEPTED))
            .get(&path("/detail"), detail)
            .get(&path("/{id}"), show)
            .delete(&path("/{id}"), delete)
            .post(&accept, accept_transfer, Repeat::custom())
            .replay(&accept, replay_accept)
    };
    below(OLD).merge(below(NEW))
}

api::body! {
    /// A transfer to create.
    struct NewTransfer in "transfer" {
        /// The volume, which must be detached.
        "volume_id" => volume: Text<0, 255>,
        "name" => name: OrNull<Label>,
        /// Rejected for a volume with snapshots, which are always transferred with it.
        "no_snapshots" => no_snapshots: OrNull<LenientBool> = since(3, 55),
    }
}

api::body! {
    /// The request to accept a transfer.
    struct AcceptTransfer in "accept" {
        /// The auth key that was returned when the transfer was created.
        "auth_key" => key: Text<1, 255>,
    }
}

fn summary(cx: &RequestCx, transfer: &Transfer) -> Value {
    let id = transfer.volume.to_string();
    let url = &cx.platform.public_url;
    json!({ "id": id, "volume_id": id, "name": transfer.name, "links": [
        { "rel": "self", "href": format!("{url}/volume/v3/{OLD}/{id}") },
        { "rel": "bookmark", "href": format!("{url}/volume/{OLD}/{id}") },
    ] })
}

fn detailed(cx: &RequestCx, transfer: &Transfer, volume: &VolumeRecord) -> Value {
    let mut out = summary(cx, transfer);
    out["created_at"] = json!(iso_micro(transfer.created));
    if cx.microversion.at_least(3, 55) {
        out["no_snapshots"] = json!(false);
    }
    if cx.microversion.at_least(3, 57) {
        out["source_project_id"] = json!(volume.project.as_str());
        out["destination_project_id"] = Value::Null;
        out["accepted"] = json!(false);
    }
    out
}

/// The query parameters of the transfer list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] =
        &[Param::new("all_tenants", "Transfers of all projects. Ignored unless the caller is an administrator.")];
}

/// The transfers that the caller may see; with `all`, also those of other projects.
fn visible_transfers(
    reader: &Reader<'_>,
    caller: &ScopedCaller,
    all: bool,
) -> Result<Vec<(Transfer, VolumeRecord)>, DecodeError> {
    let own = caller.project.as_ref().map(|scope| &scope.id);
    let mut found = Vec::new();
    if all {
        for transfer in reader.all::<Transfer>() {
            let (transfer, _) = transfer?;
            let volume = volumes::visible_in(reader, caller, (ResourceKind::Volumes, &transfer.volume.to_string()))?;
            found.extend(volume.map(|(volume, _)| (transfer, volume)));
        }
    } else if own.is_some_and(|own| caller.may_see(own)) {
        for volume in volumes::list::in_order(reader, ResourceKind::Volumes, own, None, false) {
            let volume = volume?;
            found.extend(reader.get::<Transfer>(&volume.id)?.map(|(transfer, _)| (transfer, volume)));
        }
    }
    found.sort_by_key(|(transfer, _)| transfer.created.sort_key());
    Ok(found)
}

async fn list(
    cloud: &BlockStorage,
    cx: &RequestCx,
    caller: &ScopedCaller,
    pairs: &[(String, String)],
    form: impl Fn(&(Transfer, VolumeRecord)) -> Value,
) -> Result<Json<Value>, Fault> {
    check_known_params::<ListParameters>(pairs, cx.microversion)?;
    let all = flag(pairs, "all_tenants")? && caller.is_admin();
    let found = cloud.volumes.read(|reader| visible_transfers(reader, caller, all)).await??;
    Ok(Json(json!({ "transfers": found.iter().map(form).collect::<Vec<_>>() })))
}

/// `GET /os-volume-transfer`
async fn brief(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    list(&cloud, &cx, &caller, &pairs, |(transfer, _)| summary(&cx, transfer)).await
}

/// `GET /os-volume-transfer/detail`
async fn detail(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    list(&cloud, &cx, &caller, &pairs, |(transfer, volume)| detailed(&cx, transfer, volume)).await
}

/// `GET /os-volume-transfer/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    let found = cloud.volumes.read(|reader| visible_transfers(reader, &caller, true)).await??;
    let found = found.iter().find(|(transfer, _)| transfer.volume.to_string() == id.to_lowercase());
    let (transfer, volume) = found.ok_or_else(|| Fault::not_found(format!("Transfer {id:.64} could not be found.")))?;
    Ok(Json(json!({ "transfer": detailed(&cx, transfer, volume) })))
}

/// `POST /os-volume-transfer`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(request): Body<One<NewTransfer>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let (call, mut span) = cloud.open(&cx, "POST /os-volume-transfer", &request.volume);
    let (name, no_snapshots) = (request.name.clone().unwrap_or_default(), request.no_snapshots.unwrap_or(false));
    let created = cloud.volumes.create_transfer(&call, &caller, (&request.volume, &name), no_snapshots).await;
    let (transfer, key) = span.note(created).map_err(fault::volume)?;
    let found = cloud.volumes.read(|reader| volumes::visible(reader, &caller, &request.volume)).await??;
    let (volume, _) = found.ok_or_else(|| fault::missing(ResourceKind::Volumes, &request.volume))?;
    let mut shown = detailed(&cx, &transfer, &volume);
    shown["auth_key"] = json!(key);
    Ok((StatusCode::ACCEPTED, Json(json!({ "transfer": shown }))))
}

/// `DELETE /os-volume-transfer/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(Id { id }): Path<Id>) -> Result<StatusCode, Fault> {
    let (call, mut span) = cloud.open(&cx, "DELETE /os-volume-transfer/{id}", &id);
    span.note(cloud.volumes.delete_transfer(&call, &caller, &id).await).map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}

/// `POST /os-volume-transfer/{id}/accept`
async fn accept_transfer(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
    Body(request): Body<One<AcceptTransfer>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let (call, mut span) = cloud.open(&cx, "POST /os-volume-transfer/{id}/accept", &id);
    let accepted =
        span.note(cloud.volumes.accept_transfer(&call, &caller, &id, &request.key).await).map_err(fault::volume)?;
    Ok((StatusCode::ACCEPTED, Json(json!({ "transfer": summary(&cx, &accepted) }))))
}

/// Replays an accept for a repeated request. The transfer is deleted by then, so its name is omitted.
async fn replay_accept(Path(Id { id }): Path<Id>) -> (StatusCode, Json<Value>) {
    (StatusCode::ACCEPTED, Json(json!({ "transfer": { "id": id, "volume_id": id } })))
}
