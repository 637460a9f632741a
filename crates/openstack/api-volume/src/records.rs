//! Creating, showing, updating and deleting a volume.

use api::body::{IgnoredMembers, LenientBool, Nullable, OrBlank, OrNull, Text, UnsupportedMember};
use api::{Body, Fault, Json, One, Param, Parameters, Path, QueryParams, RequestCx};
use http::StatusCode;
use serde_json::{Value, json};
use volumes::{Change, NewCopy, NewVolume, ResourceKind};

use crate::collection::{Collection, VolumeCollection};
use crate::common::{Call, Id, ScopedCaller, admin, flag};
use crate::fields::{Label, Metadata, Size};
use crate::hints::SchedulerHints;
use crate::{BlockStorage, fault, wire};

api::body! {
    /// A volume to create.
    pub(crate) struct NewVolumeFields {
        /// The size in GiB. Required unless the source is another volume, a snapshot or a backup.
        "size" => gib: OrNull<Size>,
        "name" => name: OrNull<Label>,
        "description" => description: OrNull<Label>,
        /// The older name of `name`.
        "display_name" => display_name: OrNull<Label>,
        /// The older name of `description`.
        "display_description" => display_description: OrNull<Label>,
        /// The id or the name of the source image; without one the volume is empty.
        "imageRef" => image: OrBlank<Text<0, 255>>,
        /// The same as `imageRef`.
        "image_id" => image_id: OrBlank<Text<0, 255>>,
        "availability_zone" => zone: OrBlank<Text<0, 255>>,
        /// The name or the id of its type.
        "volume_type" => volume_type: OrBlank<Text<0, 255>>,
        "metadata" => metadata: OrNull<Metadata>,
        /// The id of the source snapshot.
        "snapshot_id" => snapshot: OrBlank<Text<0, 255>>,
        /// The id of the source volume.
        "source_volid" => source: OrBlank<Text<0, 255>>,
        "source_replica" => _replica: UnsupportedMember,
        /// The id of the source backup.
        "backup_id" => backup: OrBlank<Text<0, 255>>,
        "consistencygroup_id" => _consistency_group: UnsupportedMember,
        "group_id" => _group: UnsupportedMember,
        /// Must be false.
        "multiattach" => multiattach: OrBlank<LenientBool>,
        /// Ignored, as in Cinder.
        "*" => _others: IgnoredMembers = until(3, 53),
    }
}

api::body! {
    /// The body of a request for a volume.
    pub(crate) struct NewVolumeBody {
        "volume" => volume: NewVolumeFields,
        "OS-SCH-HNT:scheduler_hints" => hints: OrNull<SchedulerHints>,
    }
}

api::body! {
    /// The attributes of a volume to change.
    pub(crate) struct VolumeUpdate in "volume" {
        "name" => name: Nullable<Label>,
        "description" => description: Nullable<Label>,
        /// The older name of `name`.
        "display_name" => display_name: Nullable<Label>,
        /// The older name of `description`.
        "display_description" => display_description: Nullable<Label>,
        /// All of its metadata.
        "metadata" => metadata: OrNull<Metadata>,
    }
}

/// The response to a create or update, without extension attributes.
pub(crate) async fn write_response<S: Collection>(
    cloud: &BlockStorage,
    cx: &RequestCx,
    caller: &ScopedCaller,
    id: &str,
) -> Result<Json<Value>, Fault> {
    let Json(mut shown) = shown::<S>(cloud, cx, caller, id).await?;
    for (_, resource) in shown.as_object_mut().into_iter().flatten() {
        *resource = wire::without_extensions(resource.take());
    }
    Ok(Json(shown))
}

/// A volume or a snapshot as the caller sees it now.
async fn shown<S: Collection>(
    cloud: &BlockStorage,
    cx: &RequestCx,
    caller: &ScopedCaller,
    id: &str,
) -> Result<Json<Value>, Fault> {
    let info = cloud.find(caller, (S::RESOURCE_KIND, id)).await?;
    let name = S::PLURAL.trim_end_matches('s');
    Ok(Json(json!({ name: wire::detail(cx, caller, &info) })))
}

/// `POST /volumes`
pub(crate) async fn create(
    Call { cloud, cx, caller }: Call,
    Body(NewVolumeBody { volume: request, hints }): Body<NewVolumeBody>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    if request.multiattach == Some(true) {
        return Err(Fault::not_implemented("The attribute multiattach is not supported by this cloud."));
    }
    let name = request.name.or(request.display_name).unwrap_or_default();
    let description = request.description.or(request.display_description).filter(|text| !text.is_empty());
    let metadata = request.metadata.unwrap_or_default();
    let gib = request.gib.map(i64::unsigned_abs);
    let (zone, volume_type) = (request.zone, request.volume_type);
    let hints = crate::hints::resolve(&cloud, &caller, hints).await?;
    let copied = [
        (ResourceKind::Snapshots, request.snapshot),
        (ResourceKind::Volumes, request.source),
        (ResourceKind::Backups, request.backup),
    ];
    let mut copied: Vec<_> = copied.into_iter().filter_map(|(resource_kind, id)| Some((resource_kind, id?))).collect();
    let mut image = request.image_id.or(request.image);
    if cx.microversion.at_least(3, 46)
        && let Some(id) = &image
        && let Some(snapshot) = crate::server_image::boot_snapshot(&cloud, &caller, id).await?
    {
        copied.push((ResourceKind::Snapshots, snapshot));
        image = None;
    }
    let created = match (copied.as_slice(), image) {
        ([], image) => {
            let gib = gib.ok_or_else(|| Fault::bad_request("Invalid volume: 'size' must be specified."))?;
            let new = NewVolume { name, description, gib, image, zone, volume_type, metadata, hints };
            cloud.volumes.create(&caller, &new).await.map_err(fault::volume)?
        }
        ([(resource_kind, id)], None) => {
            let new = NewCopy { id: None, name, description, gib, volume_type, metadata, zone, hints };
            let (call, mut span) = cloud.open(&cx, "POST /volumes", id);
            span.note(cloud.volumes.copy_volume(&call, &caller, (*resource_kind, id), &new).await)
                .map_err(fault::volume)?
        }
        ([_, ..], _) => {
            let one = "A volume can have only one source: a snapshot, another volume, a backup or an image.";
            return Err(Fault::bad_request(one));
        }
    };
    Ok((StatusCode::ACCEPTED, write_response::<VolumeCollection>(&cloud, &cx, &caller, &created.id.to_string()).await?))
}

/// `GET /volumes/{id}` and `GET /snapshots/{id}`
pub(crate) async fn show<S: Collection>(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
) -> Result<Json<Value>, Fault> {
    shown::<S>(&cloud, &cx, &caller, &id).await
}

/// `PUT /volumes/{id}`
pub(crate) async fn update(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
    Body(changed): Body<One<VolumeUpdate>>,
) -> Result<Json<Value>, Fault> {
    let change = Change {
        name: changed.name.or(changed.display_name).map(Option::unwrap_or_default),
        description: changed.description.or(changed.display_description),
        metadata: changed.metadata,
        ..Change::default()
    };
    update_attributes::<VolumeCollection>(&cloud, &cx, &caller, &id, change).await
}

/// Updates the attributes of a volume or a snapshot, and returns it.
pub(crate) async fn update_attributes<S: Collection>(
    cloud: &BlockStorage,
    cx: &RequestCx,
    caller: &ScopedCaller,
    id: &str,
    change: Change,
) -> Result<Json<Value>, Fault> {
    if change == Change::default() && cx.microversion.at_least(3, 53) {
        return Err(Fault::bad_request("The request has no attribute to update."));
    }
    cloud.update(caller, (S::RESOURCE_KIND, id), change).await?;
    write_response::<S>(cloud, cx, caller, id).await
}

/// The query parameters of a deletion.
pub(crate) struct DeleteParameters;

impl Parameters for DeleteParameters {
    const ALL: &'static [Param] = &[
        Param::new("cascade", "Deletes its snapshots too."),
        Param::new("force", "For administrators. A running operation on the volume still has to finish first."),
    ];
}

/// `DELETE /volumes/{id}`
pub(crate) async fn delete(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
    QueryParams { pairs, .. }: QueryParams<DeleteParameters>,
) -> Result<StatusCode, Fault> {
    if cx.microversion.at_least(3, 23) && flag(&pairs, "force")? {
        admin(&caller)?;
    }
    let (call, mut span) = cloud.open(&cx, VolumeCollection::DELETE_ROUTE, &id);
    let deleted = match flag(&pairs, "cascade")? {
        true => cloud.volumes.delete_with_snapshots(&call, &caller, &id).await,
        false => cloud.volumes.delete_volume(&call, &caller, (ResourceKind::Volumes, &id)).await,
    };
    span.note(deleted).map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}
