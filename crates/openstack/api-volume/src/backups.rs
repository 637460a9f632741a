//! Backups: point-in-time copies of volumes, stored separately.

use std::sync::Arc;

use api::body::{LenientBool, Nullable, OrBlank, OrNull, Text};
use api::{Body, Dialect, Fault, IdempotentId, Json, One, Path, Repeat, RequestCx, Routes};
use http::StatusCode;
use serde_json::{Value, json};
use store::Record;
use volumes::{BackupLocation, BackupOptions, Change, NewCopy, NewSnapshot, ResourceKind, VolumeId, VolumeRecord};

use crate::collection::BackupCollection;
use crate::common::{Call, Id, ScopedCaller, since};
use crate::fields::{Label, Metadata};
use crate::records::update_attributes;
use crate::{BlockStorage, fault, list, records, snapshots, wire};

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let path = |rest: &str| format!("{at}/backups{rest}");
    let restore = path("/{id}/restore");
    Routes::new(Dialect::Cinder)
        .get(&path(""), list::brief::<BackupCollection>)
        .post(&path(""), create, Repeat::creates(VolumeRecord::TABLE, StatusCode::ACCEPTED))
        .get(&path("/detail"), list::detail::<BackupCollection>)
        .get(&path("/{id}"), records::show::<BackupCollection>)
        .put(&path("/{id}"), update)
        .delete(&path("/{id}"), snapshots::delete::<BackupCollection>)
        .post(&restore, restore_backup, Repeat::custom())
        .replay(&restore, replay_restore)
        .post(
            &path("/{id}/action"),
            snapshots::run_action::<BackupCollection>,
            Repeat::status_only(StatusCode::ACCEPTED),
        )
}

api::body! {
    /// A backup to create.
    struct NewBackup in "backup" {
        /// The volume.
        "volume_id" => volume: Text<0, 255>,
        /// A snapshot of the volume to back up instead of its current data.
        "snapshot_id" => snapshot: OrBlank<Text<0, 255>>,
        "name" => name: OrNull<Label>,
        "description" => description: OrNull<Label>,
        /// Only stored and shown: there is one backup store.
        "container" => container: OrBlank<Label>,
        /// Whether to store only the changes since the volume's latest backup. Any backup can be deleted at any time.
        "incremental" => incremental: OrNull<LenientBool>,
        /// Whether the volume may be attached. The backup is a point-in-time copy.
        "force" => force: OrNull<LenientBool>,
        "metadata" => metadata: OrNull<Metadata> = since(3, 43),
        /// Only stored and shown: backups can be restored in any zone.
        "availability_zone" => zone: OrBlank<Label> = since(3, 51),
    }
}

/// The response to creating or updating a backup.
async fn brief_response(
    cloud: &BlockStorage,
    cx: &RequestCx,
    caller: &ScopedCaller,
    id: &str,
) -> Result<Json<Value>, Fault> {
    let info = cloud.find(caller, (ResourceKind::Backups, id)).await?;
    Ok(Json(json!({ "backup": wire::brief(cx, &info) })))
}

/// `POST /backups`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(request): Body<One<NewBackup>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let new = NewSnapshot {
        name: request.name.unwrap_or_default(),
        description: request.description.filter(|text| !text.is_empty()),
        metadata: request.metadata.unwrap_or_default(),
        force: request.force.unwrap_or(false),
    };
    let location = BackupLocation { container: request.container, zone: request.zone };
    let options = BackupOptions { is_incremental: request.incremental.unwrap_or(false), location };
    let (resource_kind, of) = match &request.snapshot {
        Some(snapshot) => (ResourceKind::Snapshots, snapshot),
        None => (ResourceKind::Volumes, &request.volume),
    };
    let (call, mut span) = cloud.open(&cx, "POST /backups", of);
    let created = cloud.volumes.back_up(&call, &caller, (resource_kind, of), &new, options).await;
    let created = span.note(created).map_err(fault::volume)?;
    Ok((StatusCode::ACCEPTED, brief_response(&cloud, &cx, &caller, &created.id.to_string()).await?))
}

api::body! {
    /// The attributes of a backup to change.
    struct BackupUpdate in "backup" {
        "name" => name: Nullable<Label>,
        "description" => description: Nullable<Label>,
        /// All of its metadata.
        "metadata" => metadata: OrNull<Metadata> = since(3, 43),
    }
}

/// `PUT /backups/{id}`
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
    Body(changed): Body<One<BackupUpdate>>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 9)?;
    let change = Change {
        name: changed.name.map(Option::unwrap_or_default),
        description: changed.description,
        metadata: changed.metadata,
        ..Change::default()
    };
    update_attributes::<BackupCollection>(&cloud, &cx, &caller, &id, change).await?;
    brief_response(&cloud, &cx, &caller, &id).await
}

api::body! {
    /// Where a backup is to be restored.
    struct Restore in "restore" {
        /// A detached volume, whose data is overwritten. If omitted, a new volume is created.
        "volume_id" => volume: OrBlank<Text<0, 255>>,
        /// The name of a new volume. If omitted, it gets the name and the description of the original.
        "name" => name: OrNull<Label>,
    }
}

fn restoring(backup: &str, volume: &str, name: &str) -> (StatusCode, Json<Value>) {
    let shown = json!({ "restore": { "backup_id": backup, "volume_id": volume, "volume_name": name } });
    (StatusCode::ACCEPTED, Json(shown))
}

/// The name and the description of the volume that a restore creates.
async fn labels_of_new(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    request: &Restore,
    backup: &str,
) -> Result<(String, Option<String>), Fault> {
    if let Some(name) = request.name.clone().filter(|name| !name.is_empty()) {
        return Ok((name, None));
    }
    let found = cloud.find(caller, (ResourceKind::Backups, backup)).await?.volume;
    let original = found.as_backup().map(|it| (it.volume_name.clone(), it.volume_description.clone()));
    let (name, description) = original.unwrap_or_default();
    Ok((if name.is_empty() { format!("restore_backup_{backup}") } else { name }, description))
}

/// `POST /backups/{id}/restore`
async fn restore_backup(
    Call { cloud, cx, caller }: Call,
    IdempotentId(key): IdempotentId,
    Path(Id { id }): Path<Id>,
    Body(request): Body<One<Restore>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let (call, mut span) = cloud.open(&cx, "POST /backups/{id}/restore", &id);
    let volume = match &request.volume {
        Some(volume) => cloud.volumes.restore(&call, &caller, &id, volume).await,
        None => {
            let (name, description) = labels_of_new(&cloud, &caller, &request, &id).await?;
            let new = NewCopy { id: key.map(VolumeId::from_uuid), name, description, ..NewCopy::default() };
            cloud.volumes.copy_volume(&call, &caller, (ResourceKind::Backups, &id), &new).await
        }
    };
    let volume = span.note(volume).map_err(fault::volume)?;
    Ok(restoring(&id, &volume.id.to_string(), &volume.name))
}

/// Replays `POST /backups/{id}/restore` for a repeated request.
async fn replay_restore(
    Call { cloud, caller, .. }: Call,
    IdempotentId(key): IdempotentId,
    Path(Id { id }): Path<Id>,
    Body(request): Body<One<Restore>>,
) -> (StatusCode, Json<Value>) {
    let created = key.map(|key| VolumeId::from_uuid(key).to_string()).unwrap_or_default();
    let volume = request.volume.as_deref().unwrap_or(&created);
    // The volume may have been deleted since.
    let name = cloud.find(&caller, (ResourceKind::Volumes, volume)).await.map(|info| info.volume.name);
    restoring(&id, volume, &name.unwrap_or_default())
}
