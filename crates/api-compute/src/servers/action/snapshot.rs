//! `createImage`: an image of a server's disk.

use api::Fault;
use api::body::{Name, Text};
use axum::response::Response;
use images::{Change, ContainerFormat, DiskFormat, Image, ImageError, ImageId, Status, Viewer};
use servers::accept::ServerAction;
use store::Rides;

use super::{At, imaged};
use crate::fault;
use crate::kinds::{Amount, Metadata};
use crate::metadata::check_items;
use crate::servers::records::with;

api::body! {
    /// An image to be made of a server.
    pub(super) struct Snapshot {
        "name" => name: Name,
        /// Properties of the image.
        "metadata" => properties: Option<Metadata>,
    }
}

api::body! {
    /// An image that takes the place of older ones of the server.
    pub(super) struct Backup {
        "name" => name: Name,
        /// Such as `daily`. Only backups of one type replace each other.
        "backup_type" => kind: Text<0, 255>,
        /// How many of them are kept, with this one.
        "rotation" => keep: Amount<0>,
        /// Properties of the image.
        "metadata" => properties: Option<Metadata>,
    }
}

impl At<'_> {
    pub(super) async fn create_backup(&self, asked: Backup, id: Option<ImageId>) -> Result<Response, Fault> {
        if with(self.cloud, self.caller, self.id, |_, server| Ok(server.boots_from_volume())).await? {
            return Err(Fault::bad_request("Backup is not supported for volume-backed instances: back up the volume."));
        }
        let mut properties = asked.properties.unwrap_or_default();
        properties.extend([("image_type".to_owned(), "backup".to_owned()), ("backup_type".to_owned(), asked.kind)]);
        let keep = Some(u32::try_from(asked.keep).unwrap_or(u32::MAX));
        self.take_image(Snapshot { name: asked.name, properties: Some(properties) }, id, keep).await
    }

    pub(super) async fn create_image(&self, asked: Snapshot, id: Option<ImageId>) -> Result<Response, Fault> {
        self.take_image(asked, id, None).await
    }

    /// The image's record first: the work names it. If the server cannot be asked, the record goes again.
    async fn take_image(&self, asked: Snapshot, id: Option<ImageId>, keep: Option<u32>) -> Result<Response, Fault> {
        let server = with(self.cloud, self.caller, self.id, |_, server| Ok(server)).await?;
        let mut changes = vec![
            Change::Name(Some(asked.name)),
            Change::DiskFormat(Some(DiskFormat::Qcow2)),
            Change::ContainerFormat(Some(ContainerFormat::Bare)),
            Change::SetProperty("image_type".into(), "snapshot".into()),
            Change::SetProperty("instance_uuid".into(), server.id.to_string()),
            Change::SetProperty("base_image_ref".into(), server.content.image.clone()),
        ];
        // Its system starts on the same hardware only.
        let hardware = server.content.hardware.iter();
        changes.extend(hardware.map(|(name, value)| Change::SetProperty(name.clone(), value.clone())));
        let properties = asked.properties.unwrap_or_default();
        check_items(self.cloud, self.caller, properties.len()).await?;
        changes.extend(properties.into_iter().map(|(name, value)| Change::SetProperty(name, value)));
        let owner = images::Project::new(self.caller.project()?.as_str());
        let room = self.cloud.images.read(|reader| images::quota::has_room(reader, &owner)).await?;
        room.map_err(fault::image)?;
        let viewer = Viewer { project: Some(owner), admin: self.caller.is_admin(), writes: true };
        let (call, mut span) = self.cloud.open(self.cx, "createImage", Some(self.id));
        let made = span.note(self.empty_image(&viewer, id, changes).await).map_err(fault::image)?;
        let image = made.id;
        let ask = keep.map_or(ServerAction::Snapshot { image }, |keep| ServerAction::Backup { image, keep });
        if let Err(error) = span.note(self.cloud.servers.ask(&call, self.caller, self.id, &ask).await) {
            if let Err(error) = self.cloud.images.riding(None).withdraw(&viewer, made.id).await {
                tracing_left(&error, &made.id);
            }
            return Err(fault::accept(error));
        }
        Ok(imaged(self.cx, made.id))
    }

    /// The record of a snapshot's image. It decides nothing: who asks again finds the one that an earlier try has left.
    async fn empty_image(
        &self,
        viewer: &Viewer,
        id: Option<ImageId>,
        changes: Vec<Change>,
    ) -> Result<Image, ImageError> {
        let owner = images::Project::new(self.caller.project().map_or("", |project| project.as_str()));
        let images = self.cloud.images.riding(None);
        match (images.create(viewer, owner, id, changes).await, id) {
            (Err(ImageError::Exists), Some(id)) => {
                let left = images.get(viewer, id).await?;
                let of_this = left.properties.get("instance_uuid").is_some_and(|server| server == self.id);
                if of_this && matches!(left.status, Status::Queued) { Ok(left) } else { Err(ImageError::Exists) }
            }
            (made, _) => made,
        }
    }
}

fn tracing_left(error: &ImageError, id: &images::ImageId) {
    tracing::warn!(%error, image = %id, "the record of a snapshot that was not taken is left to its owner");
}
