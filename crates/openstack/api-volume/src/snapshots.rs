//! Snapshots: point-in-time copies of volumes.

use std::sync::Arc;

use api::body::{IgnoredMembers, LenientBool, Nullable, OrNull, RequiredOrNull, Text};
use api::{Body, Dialect, Fault, Json, One, Path, Repeat, ReplayPath, Routes};
use http::StatusCode;
use serde_json::Value;
use store::Record;
use volumes::{Change, NewSnapshot, VolumeRecord};

use crate::collection::{Collection, SnapshotCollection};
use crate::common::{Call, Id, admin};
use crate::fields::{Label, Metadata};
use crate::records::{update_attributes, write_response};
use crate::{BlockStorage, action, fault, list, metadata, records};

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let path = |rest: &str| format!("{at}/snapshots{rest}");
    let (metadata, item) = (path("/{id}/metadata"), path("/{id}/metadata/{key}"));
    Routes::new(Dialect::Cinder)
        .get(&path(""), list::brief::<SnapshotCollection>)
        .post(&path(""), create, Repeat::creates(VolumeRecord::TABLE, StatusCode::ACCEPTED))
        .get(&path("/detail"), list::detail::<SnapshotCollection>)
        .get(&path("/{id}"), records::show::<SnapshotCollection>)
        .put(&path("/{id}"), update)
        .delete(&path("/{id}"), delete::<SnapshotCollection>)
        .get(&metadata, metadata::list::<SnapshotCollection>)
        .post(&metadata, metadata::merge::<SnapshotCollection>, Repeat::updates(ReplayPath::Same))
        .put(&metadata, metadata::replace::<SnapshotCollection>)
        .get(&item, metadata::show::<SnapshotCollection>)
        .put(&item, metadata::set::<SnapshotCollection>)
        .delete(&item, metadata::remove::<SnapshotCollection>)
        .post(&path("/{id}/action"), run_action::<SnapshotCollection>, Repeat::status_only(StatusCode::ACCEPTED))
}

api::body! {
    /// A snapshot to create.
    struct NewSnapshotBody in "snapshot" {
        /// The volume.
        "volume_id" => volume: RequiredOrNull<Text<0, 255>>,
        "name" => name: OrNull<Label>,
        "description" => description: OrNull<Label>,
        /// The older name of `name`.
        "display_name" => display_name: OrNull<Label>,
        /// The older name of `description`.
        "display_description" => display_description: OrNull<Label>,
        /// Whether the volume may be attached; since 3.66 that is the default. The snapshot is a point-in-time copy.
        "force" => force: OrNull<LenientBool>,
        "metadata" => metadata: OrNull<Metadata>,
    }
}

/// `POST /snapshots`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(request): Body<One<NewSnapshotBody>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let volume = request.volume.ok_or_else(|| Fault::not_found("Volume None could not be found."))?;
    let new = NewSnapshot {
        name: request.name.or(request.display_name).unwrap_or_default(),
        description: request.description.or(request.display_description).filter(|text| !text.is_empty()),
        metadata: request.metadata.unwrap_or_default(),
        force: request.force.unwrap_or(cx.microversion.at_least(3, 66)),
    };
    let (call, mut span) = cloud.open(&cx, "POST /snapshots", &volume);
    let created = span.note(cloud.volumes.snapshot(&call, &caller, &volume, &new).await).map_err(fault::volume)?;
    Ok((
        StatusCode::ACCEPTED,
        write_response::<SnapshotCollection>(&cloud, &cx, &caller, &created.id.to_string()).await?,
    ))
}

api::body! {
    /// The attributes of a snapshot to change.
    struct SnapshotUpdate in "snapshot" {
        "name" => name: Nullable<Label>,
        "description" => description: Nullable<Label>,
        /// The older name of `name`.
        "display_name" => display_name: Nullable<Label>,
        /// The older name of `description`.
        "display_description" => display_description: Nullable<Label>,
    }
}

/// `PUT /snapshots/{id}`
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
    Body(changed): Body<One<SnapshotUpdate>>,
) -> Result<Json<Value>, Fault> {
    let change = Change {
        name: changed.name.or(changed.display_name).map(Option::unwrap_or_default),
        description: changed.description.or(changed.display_description),
        ..Change::default()
    };
    update_attributes::<SnapshotCollection>(&cloud, &cx, &caller, &id, change).await
}

/// `DELETE /{snapshots, backups}/{id}`
pub(crate) async fn delete<S: Collection>(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
) -> Result<StatusCode, Fault> {
    let (call, mut span) = cloud.open(&cx, S::DELETE_ROUTE, &id);
    let deleted = cloud.volumes.delete_volume(&call, &caller, (S::RESOURCE_KIND, &id)).await;
    span.note(deleted).map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}

api::body! {
    /// An action on a snapshot or a backup: exactly one member, whose name is the action. For administrators.
    pub(crate) struct Action {
        /// Between `available` and `error` only: other statuses are derived from the running operation.
        "os-reset_status" => reset: Option<Reset>,
        /// Cancels a backup that is being created. Any other running operation still has to finish first.
        "os-force_delete" => force_delete: Option<IgnoredMembers>,
    }
}

api::body! {
    /// The status to set.
    pub(crate) struct Reset {
        "status" => status: Text<1, 255>,
    }
}

/// `POST /{snapshots, backups}/{id}/action`
pub(crate) async fn run_action<S: Collection>(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
    Body(request): Body<Action>,
) -> Result<StatusCode, Fault> {
    admin(&caller)?;
    match request {
        Action { reset: Some(Reset { status }), force_delete: None } => {
            action::reset::<S>(&cloud, &caller, &id, Some(&status)).await.map(|()| StatusCode::ACCEPTED)
        }
        Action { reset: None, force_delete: Some(()) } => {
            let (call, mut span) = cloud.open(&cx, S::DELETE_ROUTE, &id);
            let deleted = cloud.volumes.force_delete(&call, &caller, (S::RESOURCE_KIND, &id)).await;
            span.note(deleted).map(|()| StatusCode::ACCEPTED).map_err(fault::volume)
        }
        Action { .. } => Err(Fault::bad_request("Malformed request body: exactly one action is expected")),
    }
}
