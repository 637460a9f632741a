//! Volume and snapshot proxy API, for microversions before 2.36. It shares its logic with the block storage API, which
//! shows more fields.

use std::sync::Arc;

use api::body::{ByName, Count, IgnoredMembers, LenientBool, OrBlank, OrNull, Text};
use api::time::rfc3339;
use api::{Body, Caller, Dialect, Fault, Json, One, Param, Parameters, Path, QueryParams, Repeat, Routes, Support};
use http::StatusCode;
use nodes::DEFAULT_ZONE;
use serde_json::{Value, json};
use servers::AcceptError;
use store::{DecodeError, Reader, Record};
use volumes::{
    Attachment, CopyOf, GIB_MAX, NewCopy, NewSnapshot, NewVolume, Phase, ResourceKind, VolumeRecord, VolumeStatus,
    volume_type,
};

use crate::common::{self, Call, LIMIT, until};
use crate::{Compute, fault};

/// The first microversion without these paths.
const UNTIL: u16 = 36;
const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .post("/os-assisted-volume-snapshots", refuse_assisted_snapshot, Repeat::harmless())
        .is(Support::Refused)
        .delete("/os-assisted-volume-snapshots/{id}", refuse_assisted_snapshot)
        .is(Support::Refused)
        .get("/os-volumes", list::<Disks>)
        .post("/os-volumes", create, Repeat::creates(VolumeRecord::TABLE, StatusCode::OK))
        .get("/os-volumes/detail", list::<Disks>)
        .get("/os-volumes/{id}", show::<Disks>)
        .delete("/os-volumes/{id}", delete::<Disks>)
        .get("/os-snapshots", list::<Snapshots>)
        .post("/os-snapshots", snapshot, Repeat::creates(VolumeRecord::TABLE, StatusCode::OK))
        .get("/os-snapshots/detail", list::<Snapshots>)
        .get("/os-snapshots/{id}", show::<Snapshots>)
        .delete("/os-snapshots/{id}", delete::<Snapshots>)
}

/// The resource that a path serves.
trait ProxyResource: Send + Sync + 'static {
    const RESOURCE_KIND: ResourceKind;
    const ONE: &'static str;
    const MANY: &'static str;
    fn shown(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<Value, DecodeError>;
}

struct Disks;
struct Snapshots;

impl ProxyResource for Disks {
    const RESOURCE_KIND: ResourceKind = ResourceKind::Volumes;
    const ONE: &'static str = "volume";
    const MANY: &'static str = "volumes";

    fn shown(reader: &Reader<'_>, volume: &VolumeRecord) -> Result<Value, DecodeError> {
        let attachment = reader.get::<Attachment>(&volume.id)?.map(|(attachment, _)| attachment);
        let status = VolumeStatus::of(reader, volume, attachment.as_ref());
        let attached = attachment.filter(|attachment| attachment.phase != Phase::Attaching);
        let attachments = attached.map_or_else(
            // Nova's form for an unattached volume.
            || json!([{}]),
            |attachment| {
                let (volume, server) = (attachment.volume.to_string(), attachment.server.to_string());
                json!([{ "id": volume, "volumeId": volume, "serverId": server, "device": attachment.device }])
            },
        );
        let snapshot = volume.copy_of().and_then(CopyOf::snapshot).map(|id| id.to_string());
        Ok(json!({
            "id": volume.id.to_string(),
            "status": status.as_str(),
            "size": volume.gib,
            "displayName": volume.name,
            "displayDescription": volume.description,
            "availabilityZone": volume.zone.as_deref().unwrap_or(DEFAULT_ZONE),
            "createdAt": rfc3339(volume.created),
            "volumeType": volume_type::of(reader, volume.volume_type)?.name,
            "snapshotId": snapshot,
            "metadata": volume.metadata,
            "attachments": attachments,
        }))
    }
}

impl ProxyResource for Snapshots {
    const RESOURCE_KIND: ResourceKind = ResourceKind::Snapshots;
    const ONE: &'static str = "snapshot";
    const MANY: &'static str = "snapshots";

    fn shown(reader: &Reader<'_>, snapshot: &VolumeRecord) -> Result<Value, DecodeError> {
        Ok(json!({
            "id": snapshot.id.to_string(),
            "volumeId": snapshot.snapshot_of().map(|volume| volume.to_string()),
            "status": VolumeStatus::of(reader, snapshot, None).as_str(),
            "size": snapshot.gib,
            "createdAt": rfc3339(snapshot.created),
            "displayName": snapshot.name,
            "displayDescription": snapshot.description,
        }))
    }
}

fn to_fault(error: impl Into<AcceptError>) -> Fault {
    fault::accept(error.into())
}

/// Query parameters of the lists.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[LIMIT, Param::new("offset", "The number of entries to skip.")];
}

/// `GET /os-volumes` and `GET /os-snapshots`, with and without `/detail`
async fn list<S: ProxyResource>(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, UNTIL)?;
    let (limit, offset) = common::window(&pairs, PAGE_ENTRIES_MAX)?;
    common::require_role(&caller, "reader", "os_compute_api:os-volumes")?;
    let project = caller.project()?;
    let found = cloud.volumes.read(|reader| {
        let all = volumes::list::in_order(reader, S::RESOURCE_KIND, Some(project), None, true);
        let page = all.skip(offset).take(limit).map(|volume| S::shown(reader, &volume?));
        page.collect::<Result<Vec<_>, DecodeError>>()
    });
    Ok(Json(json!({ S::MANY: found.await?? })))
}

async fn show_response<S: ProxyResource>(cloud: &Compute, caller: &Caller, id: &str) -> Result<Json<Value>, Fault> {
    let found = cloud.volumes.read(|reader| {
        let found = volumes::visible_in(reader, caller, (S::RESOURCE_KIND, id))?;
        found.map(|(volume, _)| S::shown(reader, &volume)).transpose()
    });
    let shown = found.await??.ok_or_else(|| to_fault(volumes::missing(S::RESOURCE_KIND, id)))?;
    Ok(Json(json!({ S::ONE: shown })))
}

/// `GET /os-volumes/{id}` and `GET /os-snapshots/{id}`
async fn show<S: ProxyResource>(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, UNTIL)?;
    show_response::<S>(&cloud, &caller, &id).await
}

/// `DELETE /os-volumes/{id}` and `DELETE /os-snapshots/{id}`
async fn delete<S: ProxyResource>(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
) -> Result<StatusCode, Fault> {
    until(cx.microversion, UNTIL)?;
    let (call, mut span) = cloud.open(&cx, "delete a volume", Some(&id));
    span.note(cloud.volumes.delete_volume(&call, &caller, (S::RESOURCE_KIND, &id)).await).map_err(to_fault)?;
    Ok(StatusCode::ACCEPTED)
}

api::body! {
    /// A volume to create.
    struct CreateVolume in "volume" {
        /// GiB.
        "size" => gib: Count<1, { GIB_MAX as i64 }>,
        "display_name" => name: OrNull<Text<0, 255>>,
        "display_description" => description: OrNull<Text<0, 255>>,
        /// The name or the id of its type.
        "volume_type" => kind: OrBlank<Text<0, 255>>,
        "metadata" => metadata: OrNull<ByName<Text<0, 255>, 255>>,
        /// The id of the source snapshot.
        "snapshot_id" => snapshot: OrBlank<Text<0, 255>>,
        "availability_zone" => zone: OrBlank<Text<0, 255>>,
    }
}

/// `POST /os-volumes`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(request): Body<One<CreateVolume>>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, UNTIL)?;
    let (name, description) = (request.name.clone().unwrap_or_default(), request.description.clone());
    let (kind, metadata, zone) =
        (request.kind.clone(), request.metadata.clone().unwrap_or_default(), request.zone.clone());
    let gib = request.gib.unsigned_abs();
    let created = match &request.snapshot {
        None => {
            let new = NewVolume {
                name,
                description,
                gib,
                image: None,
                zone,
                volume_type: kind,
                metadata,
                ..NewVolume::default()
            };
            cloud.volumes.create(&caller, &new).await.map_err(to_fault)?
        }
        Some(snapshot) => {
            let new =
                NewCopy { name, description, gib: Some(gib), volume_type: kind, metadata, zone, ..NewCopy::default() };
            let (call, mut span) = cloud.open(&cx, "create a volume", Some(snapshot));
            let created = cloud.volumes.copy_volume(&call, &caller, (ResourceKind::Snapshots, snapshot), &new).await;
            span.note(created).map_err(to_fault)?
        }
    };
    show_response::<Disks>(&cloud, &caller, &created.id.to_string()).await
}

api::body! {
    /// A snapshot to create.
    struct CreateSnapshot in "snapshot" {
        "volume_id" => volume: Text<0, 255>,
        "display_name" => name: OrNull<Text<0, 255>>,
        "display_description" => description: OrNull<Text<0, 255>>,
        /// Whether the volume may be attached. The snapshot is a point-in-time copy.
        "force" => force: OrNull<LenientBool>,
        /// Ignored; older clients send it.
        "metadata" => _metadata: IgnoredMembers,
    }
}

/// `POST /os-snapshots`
async fn snapshot(
    Call { cloud, cx, caller }: Call,
    Body(request): Body<One<CreateSnapshot>>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, UNTIL)?;
    let new = NewSnapshot {
        name: request.name.clone().unwrap_or_default(),
        description: request.description.clone(),
        force: request.force.unwrap_or(false),
        ..NewSnapshot::default()
    };
    let (call, mut span) = cloud.open(&cx, "snapshot a volume", Some(&request.volume));
    let created = span.note(cloud.volumes.snapshot(&call, &caller, &request.volume, &new).await).map_err(to_fault)?;
    show_response::<Snapshots>(&cloud, &caller, &created.id.to_string()).await
}

/// `/os-assisted-volume-snapshots`, which only Cinder's drivers call.
async fn refuse_assisted_snapshot(_caller: Caller) -> Result<(), Fault> {
    Err(Fault::not_implemented("Assisted snapshots are not supported. Use `openstack volume snapshot create --force`."))
}
