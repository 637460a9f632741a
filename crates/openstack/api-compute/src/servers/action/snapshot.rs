//! `createImage`, `createBackup` and `createSnapshot`: an image of a server's root disk, or of all its disks.

use api::Fault;
use api::body::{Name, Text};
use axum::response::Response;
use images::{Change, ContainerFormat, DiskFormat, Image, ImageError, ImageId, Status, Viewer};
use servers::ServerAction;
use servers::backup::{NewBackup, NewImage};
use store::Hookable;

use super::{ActionContext, image_response};
use crate::body_types::{Amount, Metadata};
use crate::fault;
use crate::metadata::check_items;
use crate::servers::records::with_server;

type Properties = std::collections::BTreeMap<String, String>;

api::body! {
    /// The actions `createImage` and `createSnapshot`.
    pub(super) struct Snapshot {
        "name" => name: Name,
        /// Properties of the image.
        "metadata" => properties: Option<Metadata>,
    }
}

api::body! {
    /// The `createBackup` action: an image that replaces older backups of the server.
    pub(super) struct Backup {
        "name" => name: Name,
        /// Such as `daily`. Only backups of one type replace each other.
        "backup_type" => kind: Text<0, 255>,
        /// The number of backups to retain, including this one.
        "rotation" => keep: Amount<0>,
        /// Properties of the image.
        "metadata" => properties: Option<Metadata>,
    }
}

impl ActionContext<'_> {
    pub(super) async fn create_backup(&self, request: Backup, id: Option<ImageId>) -> Result<Response, Fault> {
        let keep = Some(u32::try_from(request.keep).unwrap_or(u32::MAX));
        let (image, properties) = self.new_image(id, request.properties).await?;
        let new =
            NewBackup { image, name: request.name, backup_type: request.kind, properties, keep, is_automatic: false };
        let (call, mut span) = self.cloud.open(self.cx, "createBackup", Some(self.id));
        span.note(self.cloud.servers.back_up(&call, self.caller, self.id, &new).await).map_err(fault::accept)?;
        Ok(image_response(self.cx, image))
    }

    pub(super) async fn create_snapshot(&self, request: Snapshot, id: Option<ImageId>) -> Result<Response, Fault> {
        let (image, properties) = self.new_image(id, request.properties).await?;
        let new = NewImage { image, name: request.name, properties };
        let (call, mut span) = self.cloud.open(self.cx, "createSnapshot", Some(self.id));
        span.note(self.cloud.servers.take_snapshot(&call, self.caller, self.id, &new).await).map_err(fault::accept)?;
        Ok(image_response(self.cx, image))
    }

    pub(super) async fn create_image(&self, request: Snapshot, id: Option<ImageId>) -> Result<Response, Fault> {
        if !with_server(self.cloud, self.caller, self.id, |_, server| Ok(server.boots_from_volume())).await? {
            return self.snapshot_to_image(request, id).await;
        }
        let (image, properties) = self.new_image(id, request.properties).await?;
        let new = NewImage { image, name: request.name, properties };
        let (call, mut span) = self.cloud.open(self.cx, "createImage", Some(self.id));
        span.note(self.cloud.servers.snapshot_volumes(&call, self.caller, self.id, &new).await)
            .map_err(fault::accept)?;
        Ok(image_response(self.cx, image))
    }

    /// The id and the requested properties of the image of a whole server.
    async fn new_image(
        &self,
        id: Option<ImageId>,
        properties: Option<Properties>,
    ) -> Result<(ImageId, Properties), Fault> {
        let properties = properties.unwrap_or_default();
        check_items(self.cloud, self.caller, properties.len()).await?;
        Ok((id.unwrap_or_else(|| ImageId::random(&self.cloud.world)), properties))
    }

    /// Creates the image record first, because the operation refers to it. Deletes the record if the server rejects the
    /// action.
    async fn snapshot_to_image(&self, request: Snapshot, id: Option<ImageId>) -> Result<Response, Fault> {
        let server = with_server(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        let mut changes = vec![
            Change::Name(Some(request.name)),
            Change::DiskFormat(Some(DiskFormat::Qcow2)),
            Change::ContainerFormat(Some(ContainerFormat::Bare)),
            Change::SetProperty("image_type".into(), "snapshot".into()),
            Change::SetProperty("instance_uuid".into(), server.id.to_string()),
            Change::SetProperty("base_image_ref".into(), server.content.image.clone()),
        ];
        // The guest OS boots only on the same virtual hardware.
        let hardware = server.content.hardware.iter();
        changes.extend(hardware.map(|(name, value)| Change::SetProperty(name.clone(), value.clone())));
        let properties = request.properties.unwrap_or_default();
        check_items(self.cloud, self.caller, properties.len()).await?;
        changes.extend(properties.into_iter().map(|(name, value)| Change::SetProperty(name, value)));
        let owner = images::Project::new(self.caller.project()?.as_str());
        let quota_check = self.cloud.images.read(|reader| images::quota::check_data_quota(reader, &owner)).await?;
        quota_check.map_err(fault::image)?;
        let viewer = Viewer { project: Some(owner), admin: self.caller.is_admin(), writes: true };
        let (call, mut span) = self.cloud.open(self.cx, "createImage", Some(self.id));
        let created = span.note(self.create_queued_image(&viewer, id, changes).await).map_err(fault::image)?;
        let action = ServerAction::Snapshot { image: created.id };
        if let Err(error) = span.note(self.cloud.servers.request_action(&call, self.caller, self.id, &action).await) {
            if let Err(error) = self.cloud.images.with_commit_hook(None).withdraw(&viewer, created.id).await {
                warn_orphaned_image(&error, &created.id);
            }
            return Err(fault::accept(error));
        }
        Ok(image_response(self.cx, created.id))
    }

    /// Creates the image record of a snapshot. Does not commit the request: a retry reuses the record of an earlier
    /// attempt.
    async fn create_queued_image(
        &self,
        viewer: &Viewer,
        id: Option<ImageId>,
        changes: Vec<Change>,
    ) -> Result<Image, ImageError> {
        let owner = images::Project::new(self.caller.project().map_or("", |project| project.as_str()));
        let images = self.cloud.images.with_commit_hook(None);
        match (images.create(viewer, owner, id, changes).await, id) {
            (Err(ImageError::Exists), Some(id)) => {
                let existing = images.get(viewer, id).await?;
                let same_server = existing.properties.get("instance_uuid").is_some_and(|server| server == self.id);
                if same_server && matches!(existing.status, Status::Queued) {
                    Ok(existing)
                } else {
                    Err(ImageError::Exists)
                }
            }
            (created, _) => created,
        }
    }
}

fn warn_orphaned_image(error: &ImageError, id: &images::ImageId) {
    tracing::warn!(%error, image = %id, "cannot delete the image record of a failed snapshot; its owner must delete it");
}
