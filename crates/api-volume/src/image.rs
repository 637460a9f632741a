//! `os-volume_upload_image`: the data of a volume becomes that of a new image.

use api::body::{Name, OrNull, Text, Truth};
use api::time::iso_micro;
use api::{Fault, RequestCx};
use images::{Change, ContainerFormat, DiskFormat, ImageId, Viewer, Visibility};
use serde_json::{Value, json};
use store::Rides;
use volumes::Shelf;

use crate::common::Who;
use crate::seen::{Seen, Status};
use crate::{BlockStorage, fault};

/// What is said of the image that a volume started from, beside the image's own properties.
const OWN: [&str; 8] =
    ["image_id", "image_name", "checksum", "container_format", "disk_format", "min_disk", "min_ram", "size"];

api::body! {
    /// An image to be made of a volume.
    pub(crate) struct Upload {
        "image_name" => name: Name,
        /// What the image's file is to be: `raw`, the usual one, `qcow2`, `vmdk`, `vdi`, `vhd` or `vhdx`.
        "disk_format" => format: OrNull<Text<0, 255>>,
        /// Only `bare`.
        "container_format" => container: OrNull<Text<0, 255>>,
        /// Whether a server may have the volume. The image is what is on it at one moment.
        "force" => force: OrNull<Truth>,
        "visibility" => visibility: OrNull<Text<0, 255>> = since(3, 1),
        "protected" => protected: OrNull<Truth> = since(3, 1),
    }
}

fn format(said: Option<&str>) -> Result<DiskFormat, Fault> {
    let said = said.filter(|said| !said.is_empty()).unwrap_or("raw").to_lowercase();
    let known = DiskFormat::from_name(&said).filter(|format| *format != DiskFormat::Iso);
    known.ok_or_else(|| Fault::bad_request(format!("A volume cannot become an image of the format {said:.64}.")))
}

/// The image's record first: the work names it. If the volume cannot be uploaded, the record goes again.
pub(crate) async fn upload(
    cloud: &BlockStorage,
    cx: &RequestCx,
    who: &Who,
    volume: &str,
    asked: Upload,
    id: Option<ImageId>,
) -> Result<Value, Fault> {
    let seen = cloud.volumes.read(|reader| Seen::find(reader, who, (Shelf::Volumes, volume))).await??;
    let seen = seen.ok_or_else(|| fault::missing(Shelf::Volumes, volume))?;
    let format = format(asked.format.as_deref())?;
    if asked.container.as_ref().is_some_and(|container| !container.is_empty() && container != "bare") {
        return Err(Fault::bad_request("A volume becomes an image in the container format bare only."));
    }
    let mut changes = vec![
        Change::Name(Some(asked.name.clone())),
        Change::DiskFormat(Some(format)),
        Change::ContainerFormat(Some(ContainerFormat::Bare)),
    ];
    if let Some(said) = &asked.visibility {
        let known = Visibility::from_name(said);
        let wrong = || {
            Fault::bad_request(format!(
                "An image's visibility is private, shared, community or public, not {said:.64}."
            ))
        };
        changes.push(Change::Visibility(known.ok_or_else(wrong)?));
    }
    changes.extend(asked.protected.map(Change::Protected));
    // Its system starts on the same hardware only.
    let properties = seen.volume.system().into_iter().filter(|(name, _)| !OWN.contains(&name.as_str()));
    changes.extend(properties.map(|(name, value)| Change::SetProperty(name, value)));
    let owner = images::Project::new(who.project()?.as_str());
    let viewer = Viewer { project: Some(owner.clone()), admin: who.is_admin(), writes: true };
    let images = cloud.images.riding(None);
    let image = match (images.create(&viewer, owner, id, changes).await, id) {
        // An earlier try has left it.
        (Err(images::ImageError::Exists), Some(id)) => id,
        (made, _) => made.map_err(fault::image)?.id,
    };
    let (call, mut span) = cloud.open(cx, "os-volume_upload_image", volume);
    let asked_for = (image, format);
    let accepted = cloud.servers.upload_volume(&call, who, volume, asked_for, asked.force.unwrap_or(false)).await;
    if let Err(error) = span.note(accepted) {
        if let Err(error) = std::sync::Arc::new(images).withdraw(&viewer, image).await {
            tracing::warn!(%error, %image, "the record of an image that is not made is left to its owner");
        }
        return Err(fault::accept(error));
    }
    let volume = &seen.volume;
    Ok(json!({ "os-volume_upload_image": {
        "id": volume.id.to_string(),
        "updated_at": iso_micro(volume.updated),
        "status": Status::Uploading.word(),
        "display_description": volume.description,
        "size": volume.gib,
        "volume_type": { "id": seen.kind.id.to_string(), "name": seen.kind.name },
        "image_id": image.to_string(),
        "container_format": "bare",
        "disk_format": format.name(),
        "image_name": asked.name,
    } }))
}
